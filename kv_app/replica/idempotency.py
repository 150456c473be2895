"""Idempotency keys: the remembered writes, and the response to a retry. Pure."""

from collections import OrderedDict
from collections.abc import Iterator
from heapq import heappop, heappush
from itertools import chain

from kv_app.core.delays import DelayModel
from kv_app.core.log import Log, LogRecord, fingerprint_of
from kv_app.core.messages import Entry, RememberedWrite
from kv_app.errors import IdempotencyConflictError


class IdempotentWrite:
    """A remembered write with an idempotency key.

    Attributes:
        fingerprint: Identifies its operation, key and value.
        epoch: The epoch of its entry.
        seq: The seq of its entry.
        acks: How many acknowledgments it had when it was committed; 0 before.
    """

    __slots__ = ("acks", "epoch", "fingerprint", "seq")

    def __init__(self, fingerprint: bytes, epoch: int, seq: int) -> None:
        self.fingerprint = fingerprint
        self.epoch = epoch
        self.seq = seq
        self.acks = 0


class IdempotencyIndex:
    """The last ``capacity`` idempotency keys by position, each with its write (rule 28).

    If there are too many, the key with the lowest position is forgotten. Neither a clock nor the
    order of arrival matters, so that all nodes remember the same keys: a retry after a failover
    gets the same answer. If a key was forgotten and then used again, the newer write counts.
    """

    def __init__(self, capacity: int) -> None:
        self._capacity = capacity
        # Ascending by position, the order in which nearly all writes arrive. An OrderedDict,
        # because a plain dict would scan all removed items at its front on each lookup of the
        # oldest.
        self._writes: OrderedDict[str, IdempotentWrite] = OrderedDict()
        self._highest_seq = 0
        # Writes that arrived after one with a higher position, and a heap of their positions. The
        # heap may still have keys that were forgotten.
        self._late: dict[str, IdempotentWrite] = {}
        self._late_order: list[tuple[int, str]] = []

    def find(self, idempotency_key: str) -> IdempotentWrite | None:
        """Returns the write with this idempotency key, if it is remembered."""
        write = self._writes.get(idempotency_key)
        if write is None and self._late:
            return self._late.get(idempotency_key)
        return write

    def __len__(self) -> int:
        return len(self._writes) + len(self._late)

    def remember(self, entry: Entry) -> None:
        """Remembers an entry, if it has an idempotency key."""
        if entry.idempotency_key is not None:
            fingerprint = fingerprint_of(entry.operation, entry.key, entry.value, entry.changes)
            write = IdempotentWrite(fingerprint, entry.epoch, entry.seq)
            self._keep(entry.idempotency_key, write)

    def restore(self, write: RememberedWrite) -> None:
        """Remembers a write whose entry has been trimmed from the log."""
        restored = IdempotentWrite(write.fingerprint, write.epoch, write.seq)
        self._keep(write.idempotency_key, restored)

    def forget(self, entry: Entry) -> None:
        """Forgets an entry: a new epoch began without it."""
        key = entry.idempotency_key or ""
        write = self.find(key)
        if write is not None and (write.epoch, write.seq) == entry.position:
            self._remove(key)

    def remembered(self, upto: int, since: int = 0) -> Iterator[RememberedWrite]:
        """Yields the writes above the position ``since``, up to ``upto``, oldest first.

        They are created lazily, because creating all 100,000 at once would delay other requests.
        """
        writes = list(self._writes.items())
        if self._late:
            writes = sorted(chain(writes, self._late.items()), key=lambda pair: pair[1].seq)
        return (
            RememberedWrite(key, write.fingerprint, write.epoch, write.seq)
            for key, write in writes
            if since < write.seq <= upto
        )

    @property
    def is_full(self) -> bool:
        """True if the oldest key is forgotten for each new one."""
        return len(self) >= self._capacity

    def oldest(self) -> tuple[int, int]:
        """Returns the position of the oldest write; (0, 0) if there is none."""
        key = self._oldest_key()
        write = self.find(key) if key is not None else None
        return (write.epoch, write.seq) if write is not None else (0, 0)

    def _keep(self, idempotency_key: str, write: IdempotentWrite) -> None:
        if self._capacity == 0:
            return
        before = self.find(idempotency_key)
        if before is not None:
            if write.seq <= before.seq:
                return
            self._remove(idempotency_key)
        if write.seq > self._highest_seq:
            self._highest_seq = write.seq
            self._writes[idempotency_key] = write
        else:
            self._late[idempotency_key] = write
            heappush(self._late_order, (write.seq, idempotency_key))
        if len(self) > self._capacity and (oldest := self._oldest_key()) is not None:
            self._remove(oldest)

    def _oldest_key(self) -> str | None:
        """Returns the key of the write with the lowest position, if there is any."""
        first = next(iter(self._writes), None)
        order = self._late_order
        while order:
            seq, key = order[0]
            late = self._late.get(key)
            if late is not None and late.seq == seq:
                return key if first is None or seq < self._writes[first].seq else first
            heappop(order)  # this key was forgotten, or used again
        return first

    def _remove(self, idempotency_key: str) -> None:
        if self._writes.pop(idempotency_key, None) is None:
            del self._late[idempotency_key]

    def committed(self, idempotency_key: str, acks: int) -> None:
        """Notes how many followers had acknowledged a write when it committed."""
        write = self.find(idempotency_key)
        if write is not None:
            write.acks = acks


def record_of_first_write(
    first: IdempotentWrite, retry: Entry, log: Log, delays: DelayModel, write_quorum: int
) -> LogRecord:
    """Returns the record of the first write for a retry with the same idempotency key.

    Args:
        first: The first write.
        retry: The retry, as an entry at the position of the first write.
        log: The leader's log.
        delays: The link delays in effect.
        write_quorum: k.

    Raises:
        IdempotencyConflictError: The first write had another operation, key or value.
    """
    if first.fingerprint != fingerprint_of(retry.operation, retry.key, retry.value, retry.changes):
        raise IdempotencyConflictError(
            "This Idempotency-Key was already used with a different operation, key or value. Use "
            "a new Idempotency-Key for each write.",
            epoch=first.epoch,
            seq=first.seq,
        )
    record = log.get(first.seq)
    if record is not None:
        return record
    record = LogRecord(retry, b"", 0, delays, write_quorum, write_quorum)
    # The log drops only committed entries, so the first write is committed.
    record.committed = True
    record.ack_count = first.acks
    return record
