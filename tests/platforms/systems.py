"""Runs programs on this machine's own system, or with Python for Windows under Wine."""

import os
import select
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil

from tests.cluster.tool import MARK, Tool
from tests.packaging.user import build_distributions

# Most commands end within a minute. On a busy machine, a sweep repeats trials, which is no failure.
TIMEOUT_S = 600
HUNG = "no exit code in time"


def run_into(output, command, folder, variables):
    """Returns the exit code, or `HUNG` after `TIMEOUT_S`, so that the caller shows the output."""
    with suppress(subprocess.TimeoutExpired):
        return subprocess.run(
            command,
            cwd=folder,
            env=os.environ | {"NO_COLOR": "1"} | variables,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            timeout=TIMEOUT_S,
            check=False,
        ).returncode
    return HUNG


class Native:
    """The system that runs the tests, with the command of their environment."""

    python = sys.executable

    def __init__(self, home):
        self._tool = Tool(home)
        self.quorumeter = (shutil.which("quorumeter", path=sysconfig.get_path("scripts")),)

    def path(self, path):
        return str(path)

    def run(self, *command, state, exit_codes=(0,)):
        """Returns the output of a program, which must exit with one of these codes."""
        variables = {"QUORUMETER_STATE_DIR": str(state), MARK: self._tool.mark}
        with tempfile.TemporaryFile() as file:  # a background process could keep a pipe open
            exit_code = run_into(file, command, state, variables)
            file.seek(0)
            output = file.read().decode(errors="replace")
        assert exit_code in exit_codes, output
        return output

    @contextmanager
    def leaving_no_nodes(self):
        yield
        self._tool.assert_nothing_left()


class Wine:
    """Python for Windows, with the command that its pipx installs from the wheel.

    Wine is not Windows: what it lacks has tests that stand in for it, such as those of
    `tests/orchestration/load/programs/as_on_windows.py`.
    """

    def __init__(self, home, python):
        self.python, self._programs = python, home / "bin"
        wine = Path(python).with_name("wine")  # it does not make the checkout importable
        self.quorumeter = (wine, self._programs / "quorumeter.exe")
        _, wheel = build_distributions(home / "dist")
        base = wine.with_name("base")
        self.run(
            *(wine, base / "python.exe", "-m", "pipx", "install", self.path(wheel)),
            state=home,
            WINEPATH=self.path(base / "Lib/site-packages/bin"),  # pipx is faster if it finds uv
            PIPX_HOME=self.path(home),
            PIPX_BIN_DIR=self.path(self._programs),
        )

    def path(self, path):
        return "Z:" + str(path).replace("/", "\\")

    def run(self, *command, state, exit_codes=(0,), **variables):
        """Returns the output of a program, which must exit with one of these codes.

        The pipe is not read to its end, because background processes keep it open.
        """
        defaults = {"QUORUMETER_STATE_DIR": self.path(state), "WINEPATH": self.path(self._programs)}
        reader, writer = os.pipe()
        received = b""
        try:
            with ThreadPoolExecutor(1) as pool:
                program = pool.submit(run_into, writer, command, state, defaults | variables)
                has_ended = False
                while not has_ended:  # a full pipe would block the program
                    has_ended = program.done()
                    while select.select([reader], [], [], 0.1)[0]:
                        received += os.read(reader, 1 << 16)
        finally:
            os.close(reader)
            os.close(writer)
        output = received.decode(errors="replace")
        assert program.result() in exit_codes, f"{program.result()}\n{output}"
        return output

    @contextmanager
    def leaving_no_nodes(self):
        before = self._node_pids()
        yield
        assert self._node_pids() <= before

    def _node_pids(self):
        pids = set()
        for process in psutil.process_iter(["cmdline"]):
            words = [word.split("\\")[-1] for word in process.info["cmdline"] or []]
            if words[:3] == ["python.exe", "-m", "kv_app"]:
                pids.add(process.pid)
        return pids
