"""The requests that wait until their entry is committed."""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Protocol

from kv_app.core.log import LogRecord
from kv_app.core.messages import Operation
from kv_app.errors import OutcomeUnknownError, StoreError


class Waiter(Protocol):
    """Waits for a commit: a future, or another object with these three methods."""

    def done(self) -> bool:
        """Returns whether the wait is over."""

    def set_result(self, result: None, /) -> None:
        """The entry is committed."""

    def set_exception(self, error: StoreError, /) -> None:
        """The outcome is unknown."""


class CommitWaits:
    """The requests, including retries, that are waiting for their write to commit.

    All have the same timeout, so they expire in the order in which they came: one timer for the
    oldest is enough.
    """

    def __init__(self, timeout_s: float, limit: int, now_ns: Callable[[], int]) -> None:
        """Creates an empty set.

        Args:
            timeout_s: How long a request waits.
            limit: How many requests may wait.
            now_ns: A monotonic clock.
        """
        self._loop = asyncio.get_running_loop()
        self._timeout_ns = int(timeout_s * 1e9)
        self._limit = limit
        self._now_ns = now_ns
        self._waiters: dict[int, list[Waiter]] = {}
        self._deadlines: deque[tuple[int, LogRecord, Waiter]] = deque()
        self._waiting = 0
        self._expiry: asyncio.TimerHandle | None = None
        self._over = ""  # why all waits were ended, once they were

    def __len__(self) -> int:
        return self._waiting

    async def wait(self, record: LogRecord) -> None:
        """Waits until a record is committed.

        Raises:
            OutcomeUnknownError: Its quorum did not acknowledge it within ``REQUEST_TIMEOUT``, or
                all waits were ended.
        """
        if record.committed:
            return
        future = self._loop.create_future()
        self.add(record, future)
        try:
            await future
        except asyncio.CancelledError:
            if future.cancelled():
                self._waiting -= 1
                self._forget(record.entry.seq, future)
            raise

    def add(self, record: LogRecord, waiter: Waiter) -> None:
        """Notifies a waiter when a record is committed, or when its outcome is unknown.

        Args:
            record: Not committed yet.
            waiter: The request to notify.

        Raises:
            OutcomeUnknownError: Too many requests are already waiting, or all waits were ended.
        """
        if self._over:
            raise unknown(record, self._over)
        if self._waiting >= self._limit:
            raise unknown(record, "too many requests are already waiting")
        if len(self._deadlines) >= 2 * self._limit:  # most are done, behind one that is not
            self._deadlines = deque(wait for wait in self._deadlines if not wait[2].done())
        while self._deadlines and self._deadlines[0][2].done():
            self._deadlines.popleft()
        self._waiters.setdefault(record.entry.seq, []).append(waiter)
        deadline_ns = self._now_ns() + self._timeout_ns
        self._deadlines.append((deadline_ns, record, waiter))
        if self._expiry is None:
            self._expire_at(deadline_ns)
        self._waiting += 1

    def resolve(self, seq: int) -> None:
        """Answers all requests that wait for a position: it is committed."""
        for waiter in self._waiters.pop(seq, ()):
            if not waiter.done():
                self._waiting -= 1
                waiter.set_result(None)

    def close(self, why: str = "the leader stopped") -> None:
        """Answers all requests that wait now or later: their outcome is unknown."""
        self._over = why
        if self._expiry is not None:
            self._expiry.cancel()
        for _, record, waiter in self._deadlines:
            if not waiter.done():
                self._waiting -= 1
                waiter.set_exception(unknown(record, why))

    def _expire_at(self, deadline_ns: int) -> None:
        wait_s = max(0.001, (deadline_ns - self._now_ns()) / 1e9)
        self._expiry = self._loop.call_later(wait_s, self._expire)

    def _expire(self) -> None:
        """Answers the requests whose timeout has passed; their outcome is unknown."""
        self._expiry = None
        now_ns = self._now_ns()
        while self._deadlines:
            deadline_ns, record, waiter = self._deadlines[0]
            if not waiter.done():
                if deadline_ns > now_ns:
                    self._expire_at(deadline_ns)
                    return
                self._waiting -= 1
                waiter.set_exception(unknown(record, "too few followers acknowledged it in time"))
                self._forget(record.entry.seq, waiter)
            self._deadlines.popleft()

    def _forget(self, seq: int, waiter: Waiter) -> None:
        waiting = self._waiters.get(seq, [])
        if waiter in waiting:
            waiting.remove(waiter)
        if not waiting:
            self._waiters.pop(seq, None)


def unknown(record: LogRecord, why: str) -> StoreError:
    """Returns the error for a record that is in the log and may be committed later."""
    kind, advice = "write", "Retry with the same Idempotency-Key, or read the key to check"
    if record.entry.operation == Operation.CONFIG:
        kind, advice = "change", "Restore the missing followers, and check GET /admin/quorum"
    return OutcomeUnknownError(
        f"The outcome of the {kind} is unknown, because {why}. It is in the log and may still be "
        f"committed. {advice}.",
        epoch=record.entry.epoch,
        seq=record.entry.seq,
        follower_acks=record.ack_count,
        required=record.required_at_append,
    )
