"""Tells which sockets can be read or written: with epoll on Linux, and with select elsewhere."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import gevent.monkey

from orchestration.load.sending.client import select

if TYPE_CHECKING:
    from collections.abc import Iterable


_READ, _WRITE = 1, 4


def make_watch(fds: Iterable[int]) -> EpollWatch | SelectWatch:
    """An `EpollWatch` if the system has epoll; `fds` are watched beside the sockets."""
    try:
        epoll: Any = gevent.monkey.get_original("select", "epoll")
    except AttributeError:
        return SelectWatch(fds)
    return EpollWatch(fds, epoll())


class EpollWatch:
    """Watches any number of sockets, by their file descriptors.

    `select` with `reads` and `writes` wakes up for any of them.
    """

    def __init__(self, fds: Iterable[int], epoll: Any) -> None:
        self._epoll = epoll
        self._poll = epoll.poll
        self.reads: list[int] = [*fds, epoll.fileno()]
        self.writes: list[int] = []

    def add(self, fd: int) -> None:
        """Watches a new socket, which can be written once it has connected."""
        self._epoll.register(fd, _WRITE)

    def read(self, fd: int) -> None:
        """From now on waits for data from this socket."""
        self._epoll.modify(fd, _READ)

    def write(self, fd: int) -> None:
        """From now on waits until this socket can take more data."""
        self._epoll.modify(fd, _WRITE)

    def remove(self, fd: int) -> None:
        """Must be called before the socket is closed."""
        self._epoll.unregister(fd)

    def ready(self) -> list[tuple[int, int]]:
        """The sockets that can be read or written now; the second number is epoll's."""
        events: list[tuple[int, int]] = self._poll(0)
        return events

    def close(self) -> None:
        self._epoll.close()


class SelectWatch:
    """As `EpollWatch`, on systems without epoll; it takes at most `MAX_CONNECTIONS` on Windows."""

    def __init__(self, fds: Iterable[int]) -> None:
        self._others = frozenset(fds)
        self.reads = [*fds]
        self.writes: list[int] = []

    def add(self, fd: int) -> None:
        self.writes.append(fd)

    def read(self, fd: int) -> None:
        self.writes.remove(fd)
        self.reads.append(fd)

    def write(self, fd: int) -> None:
        self.reads.remove(fd)
        self.writes.append(fd)

    def remove(self, fd: int) -> None:
        (self.writes if fd in self.writes else self.reads).remove(fd)

    def ready(self) -> list[tuple[int, int]]:
        readable, writable, _ = select(self.reads, self.writes, (), 0)
        return [(fd, 0) for fd in (*readable, *writable) if fd not in self._others]

    def close(self) -> None:
        pass
