"""Tells which sockets can be read or written: with epoll, kqueue or select."""

import sys
from collections.abc import Iterable
from typing import Any

import gevent.monkey

from orchestration.load.sending.client import select


def _original(name: str) -> Any:
    """A member of the module `select` without gevent's changes; None if this system lacks it."""
    try:
        return gevent.monkey.get_original("select", name)
    except AttributeError:
        return None


_epoll, _kqueue, _kevent = map(_original, ("epoll", "kqueue", "kevent"))
# `select` takes at most 512 sockets on Windows, and elsewhere only those with numbers below 1,024.
MAX_CONNECTIONS = sys.maxsize if _epoll or _kqueue else 500

_READ, _WRITE = 1, 4  # EPOLLIN, EPOLLOUT
_KQ_READ, _KQ_WRITE = map(_original, ("KQ_FILTER_READ", "KQ_FILTER_WRITE"))
_KQ_ADD, _KQ_DELETE = map(_original, ("KQ_EV_ADD", "KQ_EV_DELETE"))


def make_watch(fds: Iterable[int]) -> EpollWatch | KqueueWatch | SelectWatch:
    """The best watch that the system has; `fds` are watched beside the sockets."""
    if _epoll:
        return EpollWatch(fds, _epoll())
    if _kqueue:
        return KqueueWatch(fds, _kqueue())
    return SelectWatch(fds)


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


class KqueueWatch:
    """As `EpollWatch`, on macOS."""

    def __init__(self, fds: Iterable[int], kqueue: Any) -> None:
        self._kqueue = kqueue
        self._filters: dict[int, int] = {}
        self.reads: list[int] = [*fds, kqueue.fileno()]
        self.writes: list[int] = []

    def add(self, fd: int) -> None:
        self._add_filter(fd, _KQ_WRITE)

    def read(self, fd: int) -> None:
        self.remove(fd)
        self._add_filter(fd, _KQ_READ)

    def write(self, fd: int) -> None:
        self.remove(fd)
        self._add_filter(fd, _KQ_WRITE)

    def remove(self, fd: int) -> None:
        self._kqueue.control([_kevent(fd, self._filters.pop(fd), _KQ_DELETE)], 0)

    def ready(self) -> list[tuple[int, int]]:
        return [(event.ident, 0) for event in self._kqueue.control(None, len(self._filters), 0)]

    def close(self) -> None:
        self._kqueue.close()

    def _add_filter(self, fd: int, kind: int) -> None:
        self._kqueue.control([_kevent(fd, kind, _KQ_ADD)], 0)
        self._filters[fd] = kind


class SelectWatch:
    """As `EpollWatch`, on Windows, for at most `MAX_CONNECTIONS` sockets."""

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
