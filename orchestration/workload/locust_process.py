"""Locust as a process: how it is started, stopped, and described after it has exited."""

import signal
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil

from orchestration.installation import why_locust_is_unsupported
from orchestration.system import processes
from orchestration.system.forking import ForkServer, Process
from orchestration.system.terminal import print_problem

Spawn = Callable[[Sequence[str], Mapping[str, str], Path, Sequence[int]], Process]
"""Starts a command with its environment, log file and cores, as `processes.spawn` does."""

TERMINATE_TIMEOUT_S = 3.0
# Locust comes first, because it applies gevent's patches.
PRELOAD = ("locust.main", "orchestration.load.preload")


@contextmanager
def locust_spawner(environment: Mapping[str, str] | None = None) -> Iterator[Spawn]:
    """Yield a function that starts Locust without spending a second on imports each time.

    With an ``environment``, the imports begin at once, so that they overlap a cluster's start.
    """
    # A failed trial has only one line for its cause, and the run continues after it.
    if unsupported := why_locust_is_unsupported():
        print_problem(unsupported)
    # A user's locustfile may leave files open, but it is run by another module, the launcher.
    with ForkServer(PRELOAD, closing=["locust"]) as server:
        if environment is not None:
            server.start(environment)
        yield server.spawn


def describe_exit(pid: int, exit_code: int) -> str:
    """A clause that says how Locust exited; an exit code of -9 means signal 9."""
    if exit_code >= 0:
        return f"Locust exited with code {exit_code}"
    with suppress(ValueError):
        killed = f"Locust (process {pid}) was killed by {signal.Signals(-exit_code).name}"
        is_kill = -exit_code == getattr(signal, "SIGKILL", None)
        return f"{killed} (possibly out of memory)" if is_kill else killed
    return f"Locust (process {pid}) was killed by signal {-exit_code}"


class LocustProcesses:
    """Locust's main process and the processes that it has forked."""

    def __init__(self, locust: Process) -> None:
        self._locust = locust
        self._parent = processes.mark(locust.pid)
        self._children: set[processes.ProcessMark] = set()
        # The children that generate load: forks that are seen twice, unlike a starting program.
        self._workers: set[processes.ProcessMark] = set()

    @property
    def pids(self) -> list[int]:
        return [self._locust.pid, *(mark.pid for mark in self._children)]

    def sample(self) -> None:
        """Record all children, because they cannot be found once their parent has exited."""
        with suppress(psutil.Error):
            locust = psutil.Process(self._locust.pid)
            for child in locust.children(recursive=True):
                mark = processes.mark(child.pid)
                if mark in self._children - self._workers and _is_fork(child, locust):
                    self._workers.add(mark)
                self._children.add(mark)

    def exited_children(self) -> list[int]:
        """The pids of load processes that have exited."""
        return sorted(mark.pid for mark in self._workers if processes.find(mark) is None)

    def stop(self) -> None:
        """Stop all processes, allowing them `TERMINATE_TIMEOUT_S` to write their results."""
        if self._locust.poll() is None:
            self.sample()
            self._locust.terminate()
            with suppress(subprocess.TimeoutExpired):
                self._locust.wait(TERMINATE_TIMEOUT_S)
        processes.stop([self._parent, *self._children])
        self._locust.wait()


def _is_fork(child: psutil.Process, parent: psutil.Process) -> bool:
    with suppress(psutil.Error):
        return child.ppid() == parent.pid and child.cmdline() == parent.cmdline()
    return False
