"""Reads with ``?after=`` wait until the write at that position is visible on the replica."""

import asyncio
from collections.abc import Callable, Iterable

from kv_app.core.messages import Entry
from kv_app.errors import TooManyInFlightError


class ReadAfterWaits:
    """The waiting reads of one node.

    A read is answered once the replica holds its position, or a newer version of its key. Entries
    may overtake each other, so either may come first: each read is found by its seq and by its key.

    Attributes:
        waiting: How many reads wait now.
    """

    def __init__(
        self, has_reached: Callable[[str, int, int], bool], timeout_s: float, limit: int
    ) -> None:
        """Creates an empty set.

        Args:
            has_reached: Returns whether the write at ``(epoch, seq)`` is visible to a read of a
                key.
            timeout_s: How long a read waits.
            limit: How many reads may wait: ``MAX_IN_FLIGHT``.
        """
        self.waiting = 0
        self._has_reached = has_reached
        self._timeout_s = timeout_s
        self._limit = limit
        self._waits: dict[int | str, set[_Wait]] = {}

    async def wait(self, key: str, epoch: int, seq: int) -> bool:
        """Waits until a position is visible to a read of a key; returns False on timeout.

        Raises:
            TooManyInFlightError: Too many reads are already waiting.
        """
        if self._has_reached(key, epoch, seq):
            return True
        if self.waiting >= self._limit:
            raise TooManyInFlightError(
                f"Too many reads are waiting for a log position ({self.waiting} of "
                f"{self._limit}). Try again later, or increase MAX_IN_FLIGHT.",
                limit="MAX_IN_FLIGHT",
            )
        wait = _Wait(key, epoch, seq)
        self._add(wait)
        try:
            async with asyncio.timeout(self._timeout_s):
                return await wait.answer
        except TimeoutError:
            return False
        finally:
            self._remove(wait)

    def arrived(self, entry: Entry) -> None:
        """Answers the reads that waited for an entry."""
        self.check((entry.seq, entry.key, *(change.key for change in entry.changes)))

    def check(self, places: Iterable[int | str]) -> None:
        """Answers the reads that waited for some seqs or keys."""
        for place in places:
            for wait in self._waits.get(place, ()):
                if self._has_reached(wait.key, wait.epoch, wait.seq):
                    wait.resolve(reached=True)

    def check_all(self) -> None:
        """Answers all reads that can be answered now, after a snapshot or a new base."""
        self.check(tuple(self._waits))

    def end(self) -> None:
        """Fails all waiting reads, because the node is stopping or changing its role."""
        for waits in self._waits.values():
            for wait in waits:
                wait.resolve(reached=False)

    def _add(self, wait: _Wait) -> None:
        self.waiting += 1
        for place in (wait.seq, wait.key):
            self._waits.setdefault(place, set()).add(wait)

    def _remove(self, wait: _Wait) -> None:
        self.waiting -= 1
        for place in (wait.seq, wait.key):
            waits = self._waits[place]
            waits.remove(wait)
            if not waits:
                del self._waits[place]


class _Wait:
    """One waiting read."""

    __slots__ = ("answer", "epoch", "key", "seq")

    def __init__(self, key: str, epoch: int, seq: int) -> None:
        self.key = key
        self.epoch = epoch
        self.seq = seq
        self.answer: asyncio.Future[bool] = asyncio.get_running_loop().create_future()

    def resolve(self, *, reached: bool) -> None:
        if not self.answer.done():
            self.answer.set_result(reached)
