"""Stand-ins for SSH, sudo and systemd, on which docs/examples/crash.sh runs."""

import os
import signal
import subprocess
from contextlib import contextmanager, suppress

from tests.cluster.drill.drills import wait_for
from tests.cluster.tool import ROOT

SCRIPT = ROOT / "docs/examples/crash.sh"
KILL, STOP, START = "kill --signal=KILL patroni", "stop patroni", "start patroni"
STAND_INS = {
    # As on another host, the command is outside the caller's process tree and group. All members
    # have one address, so `sh -a` exports the name of the member to systemctl.
    "ssh": """
        shift $(($# - 2))
        [ "$1" = 127.0.0.1 ] || exit 255
        exit "$(setsid --fork sh -c 'sh -ac "$0" >&2; echo $?' "$2")"
    """,
    "sudo": 'shift; exec "$@"',
    # The test owns the members' processes, so it does the work, and then removes the request.
    "systemctl": """
        echo "$member $*" >"$0.new" && mv "$0.new" "$0.request"
        timeout 90 sh -c 'while [ -e "$0" ]; do sleep 0.05; done' "$0.request"
    """,
}


class Hosts:
    """Carries out the script's calls of systemctl, and records them as (member, arguments)."""

    def __init__(self, folder, variables, carry_out):
        self._folder, self._carry_out, self.calls = folder, carry_out, []
        self.variables = {**os.environ, **variables}
        self.variables["PATH"] = f"{folder}{os.pathsep}{self.variables['PATH']}"
        for name, body in STAND_INS.items():
            self.install(name, body)

    def install(self, name, body):
        (self._folder / name).write_text(f"#!/bin/sh\n{body}\n")
        (self._folder / name).chmod(0o755)

    @property
    def actions(self):
        return [action for _, action in self.calls]

    def serve_until(self, condition, what):
        def holds():
            self._serve()
            return condition()

        wait_for(holds, what, 300)

    def _serve(self):
        request = self._folder / "systemctl.request"
        if not request.exists():
            return
        member, action = request.read_text().strip().split(" ", 1)
        self._carry_out(member, action)
        self.calls.append((member, action))
        request.unlink()

    @contextmanager
    def running_script(self, *arguments):
        with subprocess.Popen(
            [SCRIPT, *arguments],
            env=self.variables,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,
        ) as script:
            try:
                yield script
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(script.pid, signal.SIGKILL)

    def error_of_script(self, *arguments):
        with self.running_script(*arguments) as script:
            self.serve_until(lambda: script.poll() is not None, "the end of the script")
            assert script.returncode == 1
            return script.stderr.read()
