"""Limits the number of connections from clients, and the time for which each may be idle or slow.

All connections are checked once a second, which costs less than a timer for each request.

A timeout can take effect up to two seconds late.
"""

import asyncio
import logging
from typing import Protocol

from kv_app.errors import NotAttemptedError, StoreError, TooManyInFlightError
from kv_app.server.request_limits import MAX_HEAD_BYTES

logger = logging.getLogger("kv_app.server.connections")

# Connections that are accepted above the client limit. Each may become a replication channel, which
# must be accepted however many clients there are.
MAX_GUESTS = 64
MAX_CHANNELS = 64
# Replication channels whose hello is not accepted yet.
MAX_NEW_CHANNELS = 64
RESERVED_CONNECTIONS = MAX_GUESTS + MAX_CHANNELS + MAX_NEW_CHANNELS
# All incomplete requests together may use as much memory as this many of the largest size.
UNFINISHED_REQUESTS = 64
# How long a connection may be idle while ``max_connections`` are open.
CROWDED_KEEP_ALIVE_S = 5.0
# If a client reads nothing of its response for this long, its connection is closed. A client that
# reads less than about 15 KB/s may look stalled, because the kernel's buffers hide its progress.
ANSWER_STALL_TIMEOUT_S = 60.0
# How long a refused client may continue sending. If the node closed the connection while data was
# arriving, the kernel would discard the response, and the client could not read why it was refused.
LINGER_S = 2.0
MAX_SWEEP_INTERVAL_S = 1.0
SWEEPS_PER_TIMEOUT = 4
# Connections that are checked per iteration of the event loop. A thousand checks take more than a
# millisecond, and requests wait meanwhile.
CHECKS_PER_TURN = 256


class Connection(Protocol):
    """A client's connection, as the guard sees it."""

    def check(self, now_s: float) -> None:
        """Closes the connection if its client has kept the node waiting for too long."""

    def refuse(self, error: StoreError) -> None:
        """Responds with an error and closes the connection."""

    def refuse_unfinished(self, error: StoreError) -> None:
        """Rejects an incomplete request, if there is one, and closes the connection."""


class Channel(Protocol):
    """A replication channel, as the guard sees it."""

    def abort(self) -> None:
        """Closes the channel at once."""


class ConnectionGuard:
    """Keeps the open connections of clients within their limits. Replication channels do not count.

    A connection above ``max_connections`` is a guest: it may become a replication channel or carry
    calls between nodes, and any other request on it is refused. A leader requests its channel as
    soon as it is connected. If there are too many guests, the oldest is therefore closed, since it
    is the least likely to be a leader's. The same applies to channels until their hello is
    accepted.

    Attributes:
        max_connections: How many connections of clients may be open.
        max_body_bytes: Longest body of a request.
        max_unfinished_bytes: Limit for the bytes of all incomplete requests together.
        read_timeout_s: Time in which a request has to arrive completely.
        keep_alive_s: How long a connection may currently be idle; less while clients use all slots.
        interval_s: Time between two checks of a connection.
        now_s: The clock for all timeouts. It advances by ``interval_s`` with each check, not with
            real time: so a pause of the node's own process is not held against its clients.
    """

    def __init__(
        self,
        *,
        max_connections: int,
        max_body_bytes: int,
        read_timeout_s: float,
        keep_alive_s: float,
    ) -> None:
        self.max_connections = max_connections
        self.max_body_bytes = max_body_bytes
        self.max_unfinished_bytes = UNFINISHED_REQUESTS * (max_body_bytes + MAX_HEAD_BYTES)
        self.read_timeout_s = read_timeout_s
        self.keep_alive_s = self._keep_alive_s = keep_alive_s
        self.interval_s = min(MAX_SWEEP_INTERVAL_S, read_timeout_s / SWEEPS_PER_TIMEOUT)
        self.now_s = 0.0
        self._connections: set[Connection] = set()
        self._guests: dict[Connection, None] = {}
        self._channels: set[Channel] = set()
        self._new_channels: dict[Channel, None] = {}
        self._unchecked: list[Connection] = []  # of the sweep in progress
        self._timer: asyncio.TimerHandle | None = None
        self._refused = 0
        self._unfinished_bytes = 0

    def __len__(self) -> int:
        return len(self._connections)

    def admit(self, connection: Connection, loop: asyncio.AbstractEventLoop) -> bool:
        """Counts a new connection, and checks it from now on; returns True if it is a guest."""
        if self._timer is None:
            self._timer = loop.call_later(self.interval_s, self._on_timer, loop)
        self._connections.add(connection)
        if len(self._connections) - len(self._guests) <= self.max_connections:
            return False
        self._guests[connection] = None
        if len(self._guests) > MAX_GUESTS:
            oldest = next(iter(self._guests))
            del self._guests[oldest]
            oldest.refuse(self.too_many())
        return True

    def release(self, connection: Connection) -> None:
        """Forgets a connection that ended or became a channel."""
        self._connections.discard(connection)
        self._guests.pop(connection, None)

    def welcome(self, guest: Connection) -> bool:
        """Makes a guest an ordinary connection; returns False if there is still no room."""
        if len(self._connections) - len(self._guests) >= self.max_connections:
            return False
        self._guests.pop(guest, None)
        return True

    def admit_channel(self, channel: Channel) -> None:
        """Counts a new channel; if there are too many, closes the oldest."""
        self._new_channels[channel] = None
        if len(self._new_channels) > MAX_NEW_CHANNELS:
            oldest = next(iter(self._new_channels))
            del self._new_channels[oldest]
            oldest.abort()

    def keep_channel(self, channel: Channel) -> None:
        """Notes that the hello of a channel was accepted."""
        if channel in self._new_channels:
            del self._new_channels[channel]
            self._channels.add(channel)

    def release_channel(self, channel: Channel) -> None:
        """Forgets a channel that ended."""
        self._new_channels.pop(channel, None)
        self._channels.discard(channel)

    def check_channels(self) -> None:
        """Raises NotAttemptedError if there is no room for another channel."""
        if len(self._channels) >= MAX_CHANNELS:
            raise self.too_many()

    def too_many(self) -> NotAttemptedError:
        """Returns the error for one connection too many."""
        self._refused += 1
        return NotAttemptedError(
            f"The node has reached its limit of client connections ({self.max_connections}). "
            "Close some connections, or increase MAX_CONNECTIONS.",
            reason="too_many_connections",
            limit="MAX_CONNECTIONS",
        )

    def hold(self, size: int) -> None:
        """Counts bytes of an incomplete request.

        Raises:
            TooManyInFlightError: All incomplete requests together are too large.
        """
        if self._unfinished_bytes + size > self.max_unfinished_bytes:
            raise TooManyInFlightError(
                f"The node's buffer for incomplete requests is full ({self._unfinished_bytes} "
                "bytes). Try again later, and send the request without pauses.",
                limit="UNFINISHED_REQUESTS",
            )
        self._unfinished_bytes += size

    def release_bytes(self, size: int) -> None:
        """Stops counting bytes that ``hold`` has counted."""
        self._unfinished_bytes -= size

    def refuse_unfinished(self, error: StoreError) -> None:
        for connection in tuple(self._connections):
            connection.refuse_unfinished(error)

    def sweep(self) -> None:
        """Checks all connections at once; the timer does it in steps."""
        self._begin_sweep()
        while self._unchecked:
            self._check_some()

    def _on_timer(self, loop: asyncio.AbstractEventLoop) -> None:
        self._timer = None
        if self._connections:
            self._timer = loop.call_later(self.interval_s, self._on_timer, loop)
            self._begin_sweep()
            self._continue_sweep(loop)

    def _continue_sweep(self, loop: asyncio.AbstractEventLoop) -> None:
        """Checks some connections now, and the others in later iterations of the event loop."""
        self._check_some()
        if self._unchecked:
            loop.call_soon(self._continue_sweep, loop)

    def _begin_sweep(self) -> None:
        self.now_s += self.interval_s
        self._unchecked = list(self._connections)
        self.keep_alive_s = self._keep_alive_s
        if len(self._connections) >= self.max_connections:
            self.keep_alive_s = min(CROWDED_KEEP_ALIVE_S, self._keep_alive_s)
        if self._refused:
            logger.warning(
                "The node refused connections (count: %d), because it had reached "
                "MAX_CONNECTIONS=%d.",
                self._refused,
                self.max_connections,
            )
            self._refused = 0

    def _check_some(self) -> None:
        for _ in range(min(CHECKS_PER_TURN, len(self._unchecked))):
            connection = self._unchecked.pop()
            if connection in self._connections:
                connection.check(self.now_s)
