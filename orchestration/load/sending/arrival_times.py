"""Asks Linux when data arrived at a socket (SO_TIMESTAMPNS).

A request ends at that time, not when this process reads the answer: so latencies do not include the
load generator's own work or its wait for a core.
"""

import socket
import struct
import sys
import time
from contextlib import suppress
from typing import Any

import gevent.monkey

from orchestration.load.sending.client import NS_PER_S, now_ns

_Socket: Any = gevent.monkey.get_original("socket", "socket")
READ_BYTES = 16 * 1024
# Python has no name for this option. Its message has seconds and nanoseconds, 64 bits each.
SO_TIMESTAMPNS = 35
unpack_time = struct.Struct("qq").unpack
# The size of the message with the arrival time of data; 0 on systems that do not record it.
TIME_BYTES = socket.CMSG_SPACE(16) if sys.platform == "linux" else 0
# A plain number, since combining flags takes a microsecond. Only Linux uses it.
_PEEK = int(socket.MSG_PEEK | getattr(socket, "MSG_DONTWAIT", 0))


def open_timestamp_socket() -> Any:
    """A socket that asks for arrival times; None if the system does not record them."""
    opened = _Socket(socket.AF_INET, socket.SOCK_DGRAM)
    try:
        if TIME_BYTES:
            opened.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
            return opened
    except OSError:
        pass
    opened.close()
    return None


class _BorrowedSocket(_Socket):  # type: ignore[misc]
    """Another object's socket, which this one never closes."""

    def __del__(self) -> None:
        self.detach()


class ArrivalTimes:
    """Tells when data arrived at sockets that a client library reads."""

    def __init__(self) -> None:
        self._timestamp_socket = open_timestamp_socket()
        self.are_recorded = self._timestamp_socket is not None
        self._sockets: dict[int, Any] = {}
        self._owners: dict[int, object] = {}
        self._buffers = (bytearray(READ_BYTES),)

    def watch(self, fd: int, owner: object) -> None:
        """Must be called before a request is sent. A new owner means that `fd` is a new socket."""
        if self._owners.get(fd) is owner or not self.are_recorded:
            return
        self._owners[fd] = owner
        self._sockets.pop(fd, None)
        with suppress(OSError):
            borrowed = _BorrowedSocket(fileno=fd)
            borrowed.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
            self._sockets[fd] = borrowed

    def of_unread(self, fd: int, sent_ns: int) -> int:
        """When the last unread data arrived; 0 if that is unknown, as on a Unix socket."""
        if (borrowed := self._sockets.get(fd)) is None:
            return 0
        try:
            _, messages, _, _ = borrowed.recvmsg_into(self._buffers, TIME_BYTES, _PEEK)
        except OSError:
            return 0  # the library finds the connection closed
        if not messages:
            return 0
        seconds, rest_ns = unpack_time(messages[0][2])
        age_ns: int = time.time_ns() - seconds * NS_PER_S - rest_ns
        arrived_ns = now_ns() - age_ns
        # The arrival time is wrong if the system's clock was set just now.
        return arrived_ns if age_ns >= 0 and arrived_ns >= sent_ns else 0

    def close(self) -> None:
        self._sockets.clear()
        self._owners.clear()
        if self._timestamp_socket is not None:
            self._timestamp_socket.close()
