"""Counts the writers' connections, and decides how many more a server gets. Does no I/O.

A write is *unanswered* while its server may still be working on it. It is *overtaken* once that
server has acknowledged a much later one. Its connection is then taken to be dead, and no longer
counts against the server's limits.

Nothing here is thread-safe: the lock of `Writers` guards it.
"""

from collections import defaultdict
from dataclasses import dataclass
from queue import SimpleQueue
from typing import Final, NamedTuple

MAX_POOL: Final = 8
# More writes would only use up the connections of a server whose commits are blocked.
MAX_UNANSWERED: Final = 12
# This many more, one at a time, test whether a server has lost those writes in a restart.
MAX_TRIALS: Final = 4


@dataclass(slots=True, eq=False)
class Pending:
    """A login or a write that has not ended. A login becomes a write when it gets a number."""

    start_ns: int
    is_fresh: bool
    # Whether an acknowledgment was overdue when the login began.
    is_urgent: bool = False
    # These are set when the write is sent.
    number: int = 0
    server: str = ""
    sent_ns: int = 0
    # Since when the server has been rejecting the writes of this connection as read-only.
    rejected_ns: int = 0
    # A former leader's write to look for afterward. It is reset to 0 if the server lacks it.
    sought: int = 0


Inbox = SimpleQueue[Pending | None]


class Idle(NamedTuple):
    """A connection whose thread waits for its next write, or for None to close it."""

    server: str
    inbox: Inbox
    rejected_ns: int = 0


class Pool:
    def __init__(self) -> None:
        self.idle: list[Idle] = []
        self.pending: set[Pending] = set()
        self._disrupted_ns = 0
        # By server: the writes that were sent until this time are overtaken.
        self._overtaken_ns: defaultdict[str, int] = defaultdict(int)
        # A server on which a write has timed out, and none has succeeded since.
        self._blocked_server: str | None = None

    @property
    def logins(self) -> int:
        return sum(not pending.number for pending in self.pending)

    @property
    def writes_in_flight(self) -> int:
        return len(self.pending) - self.logins

    def take_one_per_server(self) -> list[Idle]:
        """Remove and return each server's connection that has been idle the longest."""
        oldest = {connection.server: connection for connection in reversed(self.idle)}
        for connection in oldest.values():
            self.idle.remove(connection)
        return [*oldest.values()]

    def close_idle(self) -> None:
        while self.idle:
            self.idle.pop().inbox.put(None)

    def has_room(self, server: str) -> bool:
        """Whether another connection to this server may stay open.

        A new connection has no place until its write ends, so it cannot displace an older one.
        """
        idle = sum(connection.server == server for connection in self.idle)
        busy = sum(not write.is_fresh for write in self._unanswered(server))
        return idle + busy < MAX_POOL

    def may_add_write(self, server: str) -> bool:
        """Whether a new connection may add to this server's unanswered writes."""
        # A server can keep the connections of writes that timed out, so few may follow those.
        limit = 1 if server == self._blocked_server else MAX_UNANSWERED
        unanswered = self._unanswered(server)
        if all(write.sent_ns < self._disrupted_ns for write in unanswered):
            limit += MAX_TRIALS
        return len(unanswered) < limit

    def note_disruption(self, at_ns: int) -> None:
        """Note a failed login or a change of the leader, after which a server may be new."""
        self._disrupted_ns = max(self._disrupted_ns, at_ns)

    def note_timeout(self, write: Pending) -> None:
        if not self._is_overtaken(write):
            self._blocked_server = write.server

    def note_acknowledgment(self, server: str, *, overtaken_ns: int) -> None:
        if server == self._blocked_server:
            self._blocked_server = None
        self._overtaken_ns[server] = max(self._overtaken_ns[server], overtaken_ns)

    def _is_overtaken(self, write: Pending) -> bool:
        return write.sent_ns <= self._overtaken_ns[write.server]

    def _unanswered(self, server: str) -> list[Pending]:
        return [
            write
            for write in self.pending
            if write.server == server and not self._is_overtaken(write)
        ]
