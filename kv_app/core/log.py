"""The logs of a leader and of a replica, and the positions that a replica holds. Pure."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from hashlib import blake2b

import msgspec

from kv_app.core.delays import DelayModel
from kv_app.core.messages import Change, Entry, Operation, SeqRange

# Memory used by an entry without its strings, and by a record without its entry. Both were
# measured, and include the slot in the log.
ENTRY_BYTES = 250
RECORD_BYTES = 180
# Memory per character of a non-ASCII string. CPython stores most such characters in two bytes, and
# also caches the UTF-8 of a string that has been encoded.
WIDE_BYTES = 3


class LogRecord(msgspec.Struct, gc=False, eq=False):
    """An entry in the leader's log, and the followers that have acknowledged it.

    The garbage collector does not track records (``gc=False``), because each scan of a full log
    would stall all requests for a tenth of a second. Nothing that a record refers to may therefore
    refer back to it: such a cycle would never be freed.

    Attributes:
        entry: What was appended to the log.
        encoded: The entry as the channel sends it; encoded once for all links.
        appended_ns: The time of its append on the leader's monotonic clock; for an entry of the
            base, the time when this leader took it over.
        delays: The link delays in effect at that time.
        required_at_append: The write quorum in effect at that time.
        required: How many acknowledgments it needs; lowering k lowers this too.
        acked_by: A bit for each follower whose acknowledgment was counted.
        ack_count: How many followers have acknowledged it.
        committed: True once enough followers and the leader's disk have it; never false again.
        held_ns: When the leader had the entry (on disk, if it has a disk). Only sampled records
            have this time; the others have 0.
    """

    entry: Entry
    encoded: bytes
    appended_ns: int
    delays: DelayModel
    required_at_append: int
    required: int
    acked_by: int = 0
    ack_count: int = 0
    committed: bool = False
    held_ns: int = 0


class Log:
    """The newest entries of one epoch: at most ``capacity`` of them, and ``max_bytes``.

    Invariant: it holds exactly the positions from ``first_seq`` to ``last_seq``, which use about
    ``size_bytes`` of memory.
    """

    def __init__(self, capacity: int, max_bytes: int, last_seq: int = 0) -> None:
        """Creates an empty log whose next entry follows ``last_seq``."""
        self.capacity = capacity
        self.max_bytes = max_bytes
        self.first_seq = last_seq + 1
        self.last_seq = last_seq
        self.size_bytes = 0
        self._records: dict[int, LogRecord] = {}

    def __len__(self) -> int:
        return len(self._records)

    def __iter__(self) -> Iterator[LogRecord]:
        """Yields all records, ascending."""
        return iter(self._records.values())

    def append(self, record: LogRecord) -> None:
        """Adds the record of the next position.

        Raises:
            ValueError: The record's seq is not the one after the last.
        """
        if record.entry.seq != self.last_seq + 1:
            raise ValueError(f"seq {record.entry.seq} does not follow {self.last_seq}")
        self.last_seq = record.entry.seq
        self.size_bytes += estimated_record_bytes(record)
        self._records[self.last_seq] = record

    def has_room(self, stable_seq: int) -> bool:
        """Returns whether one more entry fits, once committed entries are dropped.

        Entries above ``stable_seq`` are never dropped. So a full log has no room if its oldest
        entry is not committed.
        """
        has_space = len(self._records) < self.capacity and self.size_bytes < self.max_bytes
        return has_space or self.first_seq <= stable_seq

    @property
    def limit(self) -> str:
        """The name of the setting that limits the log now."""
        is_by_count = len(self._records) / self.capacity >= self.size_bytes / self.max_bytes
        return "LOG_ENTRIES" if is_by_count else "LOG_BYTES"

    def trim(self, stable_seq: int) -> None:
        """Drops the oldest entries over a limit, but none above ``stable_seq``.

        Entries above it may still need acknowledgments, which their records count.
        """
        while self.first_seq <= stable_seq and (
            len(self._records) > self.capacity or self.size_bytes > self.max_bytes
        ):
            self.size_bytes -= estimated_record_bytes(self._records.pop(self.first_seq))
            self.first_seq += 1

    def get(self, seq: int) -> LogRecord | None:
        """Returns the record at a position, or None if the log no longer holds it."""
        return self._records.get(seq)

    def between(self, first: int, last: int) -> list[LogRecord]:
        """Returns the records from ``first`` to ``last``; the log has to hold them all."""
        return [self._records[seq] for seq in range(first, last + 1)]


class EntryLog:
    """The newest entries that a replica holds; some positions may be missing.

    Attributes:
        last_dropped_seq: Entries up to here were dropped; only their key versions remain.
        size_bytes: About how much memory the entries take.
    """

    def __init__(self, capacity: int, max_bytes: int) -> None:
        self.last_dropped_seq = 0
        self.size_bytes = 0
        self._capacity = capacity
        self._max_bytes = max_bytes
        self._entries: dict[int, Entry] = {}

    def __len__(self) -> int:
        return len(self._entries)

    def extend(self, entries: Iterable[Entry]) -> None:
        """Adds new entries, in any order."""
        held, size_bytes = self._entries, 0
        for entry in entries:
            held[entry.seq] = entry
            size_bytes += estimated_bytes(entry)
        self.size_bytes += size_bytes

    def get(self, seq: int) -> Entry | None:
        """Returns the entry at a position, or None if the log does not hold it."""
        return self._entries.get(seq)

    def between(self, first: int, last: int) -> list[Entry]:
        """Returns the entries from ``first`` to ``last`` that the log holds, ascending."""
        if last - first >= len(self._entries):  # a snapshot may cover millions of positions
            return [entry for entry in self.above(first - 1) if entry.seq <= last]
        get = self._entries.get
        return [entry for seq in range(first, last + 1) if (entry := get(seq)) is not None]

    def above(self, seq: int) -> list[Entry]:
        """Returns all entries above a position, ascending."""
        return [self._entries[held_seq] for held_seq in sorted(self._entries) if held_seq > seq]

    def drop_above(self, seq: int) -> None:
        """Drops all entries above a position."""
        for held_seq in [held_seq for held_seq in self._entries if held_seq > seq]:
            self._drop(held_seq)

    def trim(self, settled_seq: int) -> None:
        """Drops the oldest entries over a limit, but none above ``settled_seq``.

        Entries above it are still needed to settle their versions later, and a promoted node may
        have to copy them.
        """
        entries, size_bytes = self._entries, self.size_bytes
        while self.last_dropped_seq < settled_seq and (
            len(entries) > self._capacity or size_bytes > self._max_bytes
        ):
            self.last_dropped_seq += 1
            entry = entries.pop(self.last_dropped_seq, None)
            if entry is not None:
                size_bytes -= estimated_bytes(entry)
        self.size_bytes = size_bytes

    def clear(self) -> None:
        """Drops all entries, because another log has taken them over."""
        self._entries.clear()
        self.size_bytes = 0

    def skip_to(self, seq: int) -> None:
        """Drops all entries up to a position: a snapshot has replaced them."""
        for held_seq in [held_seq for held_seq in self._entries if held_seq <= seq]:
            self._drop(held_seq)
        self.last_dropped_seq = max(self.last_dropped_seq, seq)

    def _drop(self, seq: int) -> None:
        self.size_bytes -= estimated_bytes(self._entries.pop(seq))


def estimated_bytes(entry: Entry) -> int:
    """Returns about how many bytes an entry takes in memory."""
    size = ENTRY_BYTES + _estimated_text_bytes(entry.key)
    if entry.value is not None:
        size += _estimated_text_bytes(entry.value)
    if entry.idempotency_key is not None:
        size += ENTRY_BYTES // 4 + _estimated_text_bytes(entry.idempotency_key)
    for change in entry.changes:
        size += (
            ENTRY_BYTES
            + _estimated_text_bytes(change.key)
            + _estimated_text_bytes(change.value or "")
        )
    return size


def estimated_record_bytes(record: LogRecord) -> int:
    """Returns about how many bytes a record takes in memory."""
    return RECORD_BYTES + len(record.encoded) + estimated_bytes(record.entry)


def _estimated_text_bytes(text: str) -> int:
    return len(text) if text.isascii() else WIDE_BYTES * len(text)


class HeldPositions:
    """The positions of one epoch's log that a replica holds.

    Entries may overtake each other on a link, so a replica may have holes. Positions 1, 2, 3, 6 and
    7 are stored as ``contiguous`` = 3 and the range 6 to 7, so memory use depends only on the
    number of holes.

    Attributes:
        contiguous: The replica holds every position up to here; 0 if the first is missing.
        max_seq: The highest position that it holds; 0 if it holds none.

    Invariant: the ranges ascend. At least one position is missing between two of them, and between
    ``contiguous`` and the first.
    """

    def __init__(self, contiguous: int = 0) -> None:
        self.contiguous = contiguous
        self.max_seq = contiguous
        # The first and the last position of each range above ``contiguous``: two lists of plain
        # numbers, which ``bisect`` searches without a call of Python code.
        self._firsts: list[int] = []
        self._lasts: list[int] = []

    @property
    def holes(self) -> int:
        """How many positions below ``max_seq`` are missing."""
        held_above = sum(self._lasts) - sum(self._firsts) + len(self._firsts)
        return self.max_seq - self.contiguous - held_above

    def holds(self, seq: int) -> bool:
        """Returns whether a position is held."""
        if seq <= self.contiguous or not self._firsts:
            return seq <= self.contiguous
        index = bisect_right(self._firsts, seq)
        return index > 0 and seq <= self._lasts[index - 1]

    def add(self, seq: int) -> bool:
        """Adds a position; returns False if it was already held."""
        if seq == self.contiguous + 1:
            self.contiguous = seq
            if self._firsts:
                self._absorb()
        elif self.holds(seq):
            return False
        else:
            self._insert(seq, seq)
        if seq > self.max_seq:  # noqa: PLR1730  max() costs as much as all of the above
            self.max_seq = seq
        return True

    def add_range(self, first: int, last: int) -> None:
        """Adds all positions from ``first`` to ``last``, both included."""
        if first <= self.contiguous + 1:
            self.advance(last)
        else:
            self._insert(first, last)
            self.max_seq = max(self.max_seq, last)

    def advance(self, contiguous: int) -> None:
        """Adds everything up to a position, as a snapshot does."""
        if contiguous <= self.contiguous:
            return
        self.contiguous = contiguous
        self.max_seq = max(self.max_seq, contiguous)
        if self._firsts:
            self._absorb()

    def ranges_above(self) -> list[SeqRange]:
        """Returns the positions held above ``contiguous``, as ascending ranges."""
        return [SeqRange(*ends) for ends in zip(self._firsts, self._lasts, strict=True)]

    def _insert(self, first: int, last: int) -> None:
        """Adds a range above a hole, and joins it with the ranges that it touches."""
        low = bisect_left(self._lasts, first - 1)
        high = bisect_right(self._firsts, last + 1)
        if low < high:
            first, last = min(first, self._firsts[low]), max(last, self._lasts[high - 1])
        self._firsts[low:high], self._lasts[low:high] = [first], [last]

    def _absorb(self) -> None:
        """Moves ``contiguous`` to the end of the ranges that it has reached."""
        reached = bisect_right(self._firsts, self.contiguous + 1)
        if reached:
            self.contiguous = max(self.contiguous, self._lasts[reached - 1])
            del self._firsts[:reached], self._lasts[:reached]


def to_ranges(seqs: Iterable[int]) -> list[SeqRange]:
    """Returns positions as ranges: 1, 2, 3, 6 become 1 to 3 and 6 to 6."""
    ranges: list[SeqRange] = []
    first = last = None
    for seq in seqs:
        if last is not None and first is not None:
            if seq == last + 1:
                last = seq
                continue
            ranges.append(SeqRange(first, last))
        first = last = seq
    if first is not None and last is not None:
        ranges.append(SeqRange(first, last))
    return ranges


def fingerprint_of(
    operation: int, key: str, value: str | None, changes: Sequence[Change] = ()
) -> bytes:
    """Returns 16 bytes that identify an operation, so that its value need not be kept."""
    digest = blake2b(f"{Operation(operation)}:{len(key)}:{key}:".encode(), digest_size=16)
    digest.update(b"-" if value is None else b"+" + value.encode())
    for change in changes:
        digest.update(fingerprint_of(Operation.PUT, change.key, change.value))
    return digest.digest()
