"""Runs the `quorumeter` command to its end, in a fork of a process that has already imported it.

This saves one or two seconds of CPU time per command. `tests.suites` allows it for the extended
suite on Linux. The default suite, and tests that send a signal, start ordinary processes.

Usage in the fork: ``python -m tests.forked_commands FOLDER STDOUT MODULE ARGUMENTS``
"""

import os
import runpy
import signal
import subprocess
import sys
import threading
from contextlib import suppress
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

from orchestration.system.forking import ForkServer

PRELOAD = (
    "orchestration.cli.main",
    "orchestration.latency.sweep.command",
    "orchestration.failover.drill.command",
    "orchestration.failover.chaos.command",
    "orchestration.failover.rehearsal.command",
    "orchestration.decide.advise.command",
    "orchestration.decide.estimate.command",
    "orchestration.engines.kv.background",
    "orchestration.engines.postgres.local",
    "psycopg",
    "scipy.special",
    "matplotlib.figure",
    "matplotlib.backends.backend_agg",
    "matplotlib.backends.backend_svg",
)
# A process reads these when it starts, so they would have no effect in a fork.
STARTUP_VARIABLES = ("PYTHON", "LANG", "LC_", "TZ", "LD_", "COVERAGE_")
TIMEOUT_S = 300  # for a hang; a short run can take two minutes on a busy machine
_is_allowed = False


def allow(is_allowed):
    """Call this before each test, while the variables are still those of the session."""
    global _is_allowed  # noqa: PLW0603 - helpers that run commands have no access to the test
    _is_allowed = is_allowed
    _session_variables()


def run_to_end(command, environment, folder=None):
    """Like `subprocess.run`, for a command from `command_line`. Captures the output as text."""
    if _can_fork(environment):
        return _run_forked(command, environment, folder or Path.cwd())
    return subprocess.run(
        command,
        env=environment,
        cwd=folder,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )


def _can_fork(environment):
    # The server would end with the thread that starts it.
    if not _is_allowed or threading.current_thread() is not threading.main_thread():
        return False
    changed = environment.items() ^ _session_variables().items()
    return not any(name.startswith(STARTUP_VARIABLES) for name, _ in changed)


@cache
def _session_variables():
    return dict(os.environ)


@cache
def _server():
    return ForkServer(PRELOAD, _session_variables())


def _run_forked(command, environment, folder):
    with TemporaryDirectory() as scratch:
        stdout, stderr = Path(scratch, "stdout"), Path(scratch, "stderr")
        stdout.touch()
        arguments = [str(Path(folder).resolve()), str(stdout), *command[command.index("-m") + 1 :]]
        process = _server().spawn(
            [sys.executable, "-m", __name__, *arguments], environment, stderr, name="quorumeter"
        )
        try:
            exit_code = process.wait(TIMEOUT_S)
        finally:
            if process.returncode is None:
                with suppress(ProcessLookupError):
                    os.kill(process.pid, signal.SIGKILL)
        return subprocess.CompletedProcess(
            command, exit_code, stdout.read_text(), stderr.read_text()
        )


def _become_command(folder, stdout, module, *arguments):
    os.chdir(folder)
    with Path(stdout).open("ab") as file:
        os.dup2(file.fileno(), sys.stdout.fileno())
    sys.argv[1:] = arguments
    runpy.run_module(module, run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    _become_command(*sys.argv[1:])
