"""Imitates how macOS waits; to be imported before the load generator.

There is kqueue(2) instead of epoll, and a wait may last a quarter longer than requested.
"""

import errno
import select
from typing import NamedTuple
from unittest.mock import patch

READ, WRITE, ADD, DELETE = -1, -2, 1, 2
_select, _epoll = select.select, select.epoll


class Kevent(NamedTuple):
    ident: int
    filter: int = READ
    flags: int = ADD


class Kqueue:
    """Unlike in epoll, each filter of a socket is added and deleted separately."""

    def __init__(self):
        self._epoll = _epoll()
        self._masks = {}
        self.fileno, self.close = self._epoll.fileno, self._epoll.close

    def control(self, changes, max_events, timeout_s=None):
        for fd, kind, flags in changes or ():
            bit = select.EPOLLIN if kind == READ else select.EPOLLOUT
            before = self._masks.get(fd, 0)
            if flags == DELETE and not before & bit:
                raise OSError(errno.ENOENT, "The event could not be found")
            self._masks[fd] = before | bit if flags == ADD else before & ~bit
            if before:
                self._epoll.unregister(fd)
            if self._masks[fd]:
                self._epoll.register(fd, self._masks[fd])
        if not max_events:
            return []
        return [Kevent(fd) for fd, _ in self._epoll.poll(timeout_s, max_events)]


def select_on_macos(reads, writes, failures, timeout_s):
    return _select(reads, writes, failures, 1.25 * timeout_s)


del select.epoll
vars(select).update(select=select_on_macos, kqueue=Kqueue, kevent=Kevent)
vars(select).update(KQ_FILTER_READ=READ, KQ_FILTER_WRITE=WRITE, KQ_EV_ADD=ADD, KQ_EV_DELETE=DELETE)

with patch("sys.platform", "darwin"):
    from orchestration.load.contract import sleeping  # noqa: F401
from orchestration.load.sending import arrival_times  # noqa: E402

arrival_times.TIME_BYTES = 0
