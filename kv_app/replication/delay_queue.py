"""The queues between two nodes: entries to be sent, and messages with a link delay.

Link delays are injected at the receiving end: messages are sent immediately, and held there until
they are due. They therefore arrive even if their sender crashes meanwhile, as on a real network.

An entry's delay is counted from when the leader appended it.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

import msgspec

from kv_app.core.bounds import MAX_BATCH_ENTRIES
from kv_app.core.delays import DelayKind, LinkSchedule
from kv_app.core.log import LogRecord
from kv_app.core.messages import RawDelayed, RawEntries
from kv_app.replication.timer import Timer, make_timer

# The size at which the entries for a follower are divided into several messages.
MAX_BATCH_BYTES: Final = 1 << 20

_encode = msgspec.msgpack.Encoder().encode


class Outbox:
    """The entries that still have to be sent on one channel; the follower may read slowly.

    Attributes:
        node_id: The follower's name.
        send: Sends one message immediately, ahead of the queued entries.
    """

    def __init__(
        self,
        node_id: str,
        send: Callable[[bytes], None],
        is_congested: Callable[[], bool],
        stable_seq: Callable[[], int],
        wait_ns: Callable[[LogRecord], int],
    ) -> None:
        """Creates an empty outbox.

        Args:
            node_id: The follower's name.
            send: Sends one message.
            is_congested: Returns whether the follower reads too slowly to send more now.
            stable_seq: Returns the leader's commit position.
            wait_ns: Returns how much of an entry's link delay is left.
        """
        self.node_id = node_id
        self.send = send
        self._is_congested = is_congested
        self._stable_seq = stable_seq
        self._wait_ns = wait_ns
        self._records: deque[LogRecord] = deque()

    def __len__(self) -> int:
        return len(self._records)

    def send_at_once(self, frames: Sequence[bytes]) -> bool:
        """Sends batches without a link delay; returns False if they have to wait in the outbox.

        Args:
            frames: From ``encode_batches``.
        """
        if self._records or self._is_congested():
            return False
        for frame in frames:
            self.send(frame)
        return True

    def push(self, records: Iterable[LogRecord]) -> None:
        """Adds entries; ``flush`` sends them."""
        self._records += records

    def flush(self) -> None:
        """Sends entries while the follower reads; call it again when the channel is writable."""
        while self._records and not self._is_congested():
            batch = next(_batches(self._records))
            self.send(_frame_of(batch, self._stable_seq(), self._wait_ns))
            for _ in batch:
                self._records.popleft()

    def clear(self) -> None:
        """Drops all queued entries."""
        self._records.clear()


def encode_batches(
    records: Iterable[LogRecord],
    stable_seq: int,
    wait_ns: Callable[[LogRecord], int] | None = None,
) -> list[bytes]:
    """Returns the channel's messages for some records, each within the limits of a batch.

    Args:
        records: In the order in which they are sent.
        stable_seq: Everything at or below is committed.
        wait_ns: Returns how much of an entry's link delay is left; None if there are no delays.
    """
    return [_frame_of(batch, stable_seq, wait_ns) for batch in _batches(records)]


def _batches(records: Iterable[LogRecord]) -> Iterator[list[LogRecord]]:
    batch: list[LogRecord] = []
    batch_bytes = 0
    for record in records:
        size = len(record.encoded)
        if batch and (batch_bytes + size > MAX_BATCH_BYTES or len(batch) == MAX_BATCH_ENTRIES):
            yield batch
            batch, batch_bytes = [], 0
        batch.append(record)
        batch_bytes += size
    if batch:
        yield batch


def _frame_of(
    batch: Sequence[LogRecord], stable_seq: int, wait_ns: Callable[[LogRecord], int] | None
) -> bytes:
    entries = [msgspec.Raw(record.encoded) for record in batch]
    if wait_ns is not None and any(waits := [wait_ns(record) for record in batch]):
        is_fifo = batch[-1].delays.kind is DelayKind.FIFO
        return _encode(RawDelayed(entries, stable_seq, waits, is_fifo))
    return _encode(RawEntries(entries, stable_seq))


class Wire[Item]:
    """Messages in transit to this node, with one timer for all of them."""

    def __init__(self, arrive: Callable[[list[Item]], None], now_ns: Callable[[], int]) -> None:
        """Creates an empty wire.

        Args:
            arrive: Receives the items that are due, at most ``MAX_BATCH_ENTRIES`` per call.
            now_ns: A monotonic clock.
        """
        self._arrive = arrive
        self._now_ns = now_ns
        self._schedule: LinkSchedule[Item] = LinkSchedule()
        self._timer: Timer | None = None
        self._armed_for_ns: int | None = None
        self._empty = asyncio.Event()
        self._empty.set()

    def __len__(self) -> int:
        return len(self._schedule)

    def carry(self, items: Iterable[tuple[Item, int]], *, is_fifo: bool) -> None:
        """Adds items.

        Args:
            items: Each with the time until it arrives, in ns.
            is_fifo: True if none may overtake the items that were added earlier.
        """
        now_ns = self._now_ns()
        for item, wait_ns in items:
            self._schedule.push(item, now_ns + wait_ns, after_all_before=is_fifo)
        self._empty.clear()
        self._deliver()

    def lose(self) -> None:
        """Drops all items that have not arrived."""
        self._schedule.clear()
        self._empty.set()

    async def wait_empty(self) -> None:
        """Waits until all items have arrived, or were dropped."""
        await self._empty.wait()

    def close(self) -> None:
        """Drops all items, and stops the timer."""
        self.lose()
        if self._timer is not None:
            self._timer.close()

    def _deliver(self, early_ns: int = 0) -> None:
        """Delivers the items that are due within ``early_ns``, and sets the timer for the rest.

        The clock decides what is due, since a timer may fire early: uvloop's by more than 1 ms.
        """
        while due := self._schedule.pop_due(self._now_ns() + early_ns, MAX_BATCH_ENTRIES):
            self._arrive(due)
        due_ns = self._schedule.next_due_ns()
        if due_ns is None:
            self._empty.set()
        elif self._armed_for_ns is None or due_ns < self._armed_for_ns:
            if self._timer is None:
                self._timer = make_timer(asyncio.get_running_loop(), self._on_timer)
            self._armed_for_ns = due_ns
            self._timer.arm(due_ns)

    def _on_timer(self) -> None:
        self._armed_for_ns = None
        self._deliver(self._timer.early_ns if self._timer is not None else 0)
