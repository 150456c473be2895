"""Tells an application's servers from its other processes, and whether its start has finished."""

import re
import time
from collections.abc import Collection
from contextlib import suppress
from pathlib import PurePath
from typing import Final

import psutil

# A server that only answers our polls, or watches its source files, uses less of a core.
BUSY_SHARE: Final = 0.15
# These programs only wait for the command that they have started.
_LAUNCHERS: Final = frozenset(
    {"sh", "ash", "bash", "dash", "zsh", "cmd", "npm", "npx", "pnpm", "yarn", "make", "uv", "go"}
)


def listeners(processes: Collection[psutil.Process]) -> dict[psutil.Process, set[tuple[str, int]]]:
    """Return the processes that listen, with their addresses."""
    addresses = {}
    for process in processes:
        # On Windows, psutil raises RuntimeError if sockets are opened while it reads.
        with suppress(psutil.Error, RuntimeError):
            sockets = process.net_connections("tcp")
            if own := {tuple(each.laddr) for each in sockets if each.status == "LISTEN"}:
                addresses[process] = own
    return addresses  # type: ignore[return-value]


class IdleWatch:
    """An application is idle while it consists only of servers that do no work.

    A process is part of a server if it listens, descends from one that does, or only launches it.
    A migration, a build or a ``sleep`` beside a server is therefore a start in progress. So is the
    server of ``cache & exec server``, although it is the parent of the cache.
    """

    def __init__(self) -> None:
        self._state: object = None
        self._since_s = time.monotonic()
        self._cpu_then_s = 0.0

    def idle_s(self, processes: Collection[psutil.Process], progress: object) -> float:
        """Return for how long the application has been idle. Call it about once per second.

        Args:
            progress: any change of this value shows work, such as new output.
        """
        now_s, state = time.monotonic(), (set(processes), progress)
        try:
            cpu_s = sum(sum(process.cpu_times()[:2]) for process in processes)
            is_only_servers = _is_only_servers(processes)
        except psutil.Error:  # a process has just exited
            cpu_s, is_only_servers = 0.0, False
        is_busy = cpu_s - self._cpu_then_s > BUSY_SHARE * max(now_s - self._since_s, 1.0)
        if is_busy or not is_only_servers or state != self._state:
            self._state, self._since_s, self._cpu_then_s = state, now_s, cpu_s
        return now_s - self._since_s


def _is_only_servers(processes: Collection[psutil.Process]) -> bool:
    parts: set[psutil.Process] = set()
    for server in listeners(processes):
        ancestors = [parent for parent in server.parents() if parent in processes]
        launchers = [parent for parent in ancestors if _is_launcher(parent, server)]
        parts.update([server, *launchers, *server.children(recursive=True)])
    return bool(parts) and parts.issuperset(processes)


def _is_launcher(ancestor: psutil.Process, server: psutil.Process) -> bool:
    """A wrapper or a reloader passes its last arguments on to the server."""
    if re.split(r"[ .]", ancestor.name().lower())[0] in _LAUNCHERS:
        return True
    arguments = server.cmdline()[1:]
    return bool(arguments) and ancestor.cmdline()[-len(arguments) :] == arguments


def side_processes(processes: Collection[psutil.Process]) -> set[psutil.Process]:
    """Return those that run beside the servers, such as a migration or a background worker.

    After ``migrate & exec server``, the migration is a child of the server. A server's own children
    differ from it in that they listen, repeat its command, or come from ``multiprocessing``.
    Without a visible server, as with a container, nothing is known to be beside it.
    """
    if not (servers := listeners(processes)):
        return set()
    side = set(processes).difference(servers)
    commands = []
    for server in servers:
        with suppress(psutil.Error):
            side.difference_update(server.parents())
            commands.append(_command_of(server))
    return {process for process in side if _runs_another_command(process, commands)}


def _runs_another_command(process: psutil.Process, commands: Collection[list[str]]) -> bool:
    try:
        words = _command_of(process)  # a zombie has none
    except psutil.Error:
        return False
    return bool(words) and words not in commands and "from multiprocessing" not in " ".join(words)


def _command_of(process: psutil.Process) -> list[str]:
    """Folders are left out, because the cluster of Node.js gives its workers absolute paths."""
    return [word if " " in word else PurePath(word).name for word in process.cmdline()]


def connections_to(port: int | None, processes: Collection[psutil.Process]) -> set[object]:
    """Return the local address of each connection that the processes have to a port."""
    addresses: set[object] = set()
    for process in processes:
        with suppress(psutil.Error, RuntimeError):
            sockets = process.net_connections("tcp")
            addresses.update(each.laddr for each in sockets if each.raddr[1:2] == (port,))
    return addresses
