"""A program that runs a user's command, and lets none of its processes outlive it.

It stops them once its standard input is closed, which also happens if its parent is killed. The
command has ended if its shell has failed, or if the shell has succeeded and no process is left: a
server may detach itself. The program then exits with the shell's exit code.
"""

import ctypes
import os
import secrets
import signal
import sys
import threading
import time
from contextlib import suppress
from typing import Final

import psutil

from orchestration.errors import of_signal
from orchestration.system import processes, user_command

POLL_S: Final = 0.05
# A process may start another one while it is being stopped.
STOP_ROUNDS: Final = 5
MARK_VARIABLE: Final = "QUORUMETER_KEEPER"
_PR_SET_CHILD_SUBREAPER: Final = 36


def keep(command: str) -> int:
    """Run the command until it ends or must stop, and return its exit code."""
    must_stop = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: must_stop.set())
    if sys.platform == "linux":  # orphans then become children of this process
        ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    mark = secrets.token_hex(16)
    shell = user_command.start(
        command, {MARK_VARIABLE: mark}, sys.stdout.buffer, shares_session=True
    )
    try:
        threading.Thread(target=_await_end_of_input, args=(must_stop,), daemon=True).start()
        _watch(shell, mark, must_stop)
    finally:
        for _ in range(STOP_ROUNDS):
            if not (members := _members(mark)):
                break
            processes.stop(members)
    shell.kill()
    exit_code = shell.wait()
    _reap_orphans(shell)
    return of_signal(-exit_code) if exit_code < 0 else exit_code


def _await_end_of_input(must_stop: threading.Event) -> None:
    os.read(sys.stdin.fileno(), 1)
    must_stop.set()


def _watch(shell: processes.Child, mark: str, must_stop: threading.Event) -> None:
    detached: list[processes.ProcessMark] = []
    while not must_stop.is_set() and shell.poll() in {None, 0}:
        _reap_orphans(shell)
        if shell.returncode == 0 and not any(map(processes.find_own, detached)):
            # Twice, because one search can miss a process that forks and exits meanwhile.
            detached = [*_members(mark), *_members(mark)]
            if not detached:
                return
        time.sleep(POLL_S)


def _members(mark: str) -> list[processes.ProcessMark]:
    """Return the command's running processes."""
    if psutil.LINUX:
        return [member for member in processes.descendants() if processes.find_own(member)]
    # Elsewhere, an orphan is identified by its session or by an inherited variable. A daemon leaves
    # the session. macOS hides the variables of system programs, and of those that set their title.
    members: set[processes.ProcessMark] = set()
    for process in psutil.process_iter():
        with suppress(psutil.Error, OSError):
            if _is_in_our_session(process.pid) or processes.has_variable(
                process, MARK_VARIABLE, mark
            ):
                members.update(processes.marks_of(processes.family(process)))
    return [member for member in members if processes.find_own(member)]


def _is_in_our_session(pid: int) -> bool:
    """Whether another process is in the session that this one leads."""
    # macOS lists its kernel as process 0, which getsid takes to mean the caller.
    return sys.platform != "win32" and pid not in {0, os.getpid()} and os.getsid(pid) == os.getpid()


def _reap_orphans(shell: processes.Child) -> None:
    if sys.platform == "linux":
        with suppress(ChildProcessError):
            flags = os.WEXITED | os.WNOHANG | os.WNOWAIT
            while (exited := os.waitid(os.P_ALL, 0, flags)) and exited.si_pid != shell.pid:
                os.waitpid(exited.si_pid, 0)


if __name__ == "__main__":
    sys.exit(keep(sys.argv[1]))
