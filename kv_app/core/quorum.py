"""Counts acknowledgments and decides what is committed. Pure.

An entry is committed when k followers have acknowledged it *and* it is durable on the leader (rule
20 of ``docs/store/protocol.md``).
For example, with k=2 the slower of the two fastest followers decides,
or the leader's own disk if that is slower still.

Each follower has a bit in a record's mask. So its acknowledgment counts once, however often it
arrives.
"""

from collections.abc import Callable, Iterable

from kv_app.core.log import Log, LogRecord
from kv_app.core.messages import SeqRange


class QuorumTracker:
    """Decides which entries of a log are committed.

    Attributes:
        write_quorum: The k of new writes.
        stable_seq: Every entry at or below is committed.
        durable_seq: Every entry at or below is on the leader's disk, if it has one.

    Invariant: ``uncommitted`` is the number of entries in the log that are not committed, and each
    of them is above ``durable_seq`` or has fewer than ``required`` acknowledgments.
    """

    def __init__(
        self,
        log: Log,
        write_quorum: int,
        on_commit: Callable[[LogRecord], None],
        on_stable: Callable[[int, int], None],
        on_sampled: Callable[[LogRecord, int], None] = lambda *_: None,
    ) -> None:
        """Begins to count.

        Args:
            log: The leader's log. It holds the base, which ``commit_base`` commits.
            write_quorum: k.
            on_commit: Called with each record that is committed. If its seq is ``stable_seq`` + 1,
                ``stable_seq`` then advances to it without a call to ``on_stable``.
            on_stable: Called whenever ``stable_seq`` advances in any other way, with the first and
                the last seq that it passes. The log still holds these records.
            on_sampled: Called with a sampled record and each follower that acknowledges it, even
                after its commit.
        """
        self.write_quorum = write_quorum
        self.stable_seq = log.first_seq - 1
        self.durable_seq = log.last_seq
        self.uncommitted = 0
        self._log = log
        self._on_commit = on_commit
        self._on_stable = on_stable
        self._on_sampled = on_sampled

    def commit_base(self) -> None:
        """Commits all entries of the log: the epoch opens.

        Acknowledgments commit no entry of a base, however many there are: until the epoch opens,
        another one may begin without these entries (rule 20).
        """
        for record in self._log:
            record.committed = True
        self._advance()

    def close(self) -> None:
        """Stops counting, because the epoch has ended."""
        # Late acknowledgments find no record in this empty log.
        self._log = Log(0, 0, self._log.last_seq)

    def begin(self, record: LogRecord, *, is_durable: bool) -> None:
        """Starts to count acknowledgments of a new record.

        Args:
            record: The newest record of the log.
            is_durable: True if the leader has no disk to wait for.
        """
        self.uncommitted += 1
        if is_durable:
            self.durable_seq = record.entry.seq
            if record.required == 0:  # k=0: no acknowledgment will come to commit it
                self._commit_if_met(record)
                self._advance()
        self._log.trim(self.stable_seq)

    def advance_durable(self, seq: int) -> None:
        """Notes that the leader's disk has everything up to ``seq``; commits what waited for it."""
        first, self.durable_seq = self.durable_seq + 1, seq
        get = self._log.get
        for position in range(first, seq + 1):
            record = get(position)
            if record is not None:
                self._commit_if_met(record)
        self._advance()

    def acknowledge(self, follower: int, ranges: Iterable[SeqRange]) -> None:
        """Counts a follower's acknowledgments, and commits the entries that have enough."""
        bit = 1 << follower
        log, get = self._log, self._log.get
        for span in ranges:
            first, last = max(span.first, log.first_seq), min(span.last, log.last_seq)
            for seq in range(first, last + 1):
                record = get(seq)
                if record is None or record.acked_by & bit:
                    continue
                record.acked_by |= bit
                record.ack_count += 1
                if record.held_ns:
                    self._on_sampled(record, follower)
                if record.ack_count >= record.required:
                    self._commit_if_met(record)
        self._advance()

    def forget(self, follower: int) -> None:
        """Retracts a follower's acknowledgments of uncommitted entries.

        Committed entries stay committed: their clients may have been answered.
        """
        bit = 1 << follower
        for seq in range(self.stable_seq + 1, self._log.last_seq + 1):
            record = self._log.get(seq)
            if record is not None and not record.committed and record.acked_by & bit:
                record.acked_by ^= bit
                record.ack_count -= 1

    def set_write_quorum(self, write_quorum: int) -> None:
        """Changes k for new writes; a lower k also applies to uncommitted entries."""
        self.write_quorum = write_quorum
        for seq in range(self.stable_seq + 1, self._log.last_seq + 1):
            record = self._log.get(seq)
            if record is None or record.committed:
                continue
            # A higher k does not apply to writes that began with a lower one.
            record.required = min(record.required, write_quorum)
            self._commit_if_met(record)
        self._advance()

    def _commit_if_met(self, record: LogRecord) -> None:
        # The entry must be on the leader's disk too: after a power failure, a promotion treats the
        # old leader's log as complete (rule 11), and need not contact the followers that have the
        # entry.
        if (
            record.committed
            or record.ack_count < record.required
            or record.entry.seq > self.durable_seq
        ):
            return
        record.committed = True
        self.uncommitted -= 1
        self._on_commit(record)
        if record.entry.seq == self.stable_seq + 1:
            self.stable_seq += 1

    def _advance(self) -> None:
        """Moves ``stable_seq`` up to the first uncommitted entry, and trims the log."""
        get, seq = self._log.get, self.stable_seq
        while (record := get(seq + 1)) is not None and record.committed:
            seq += 1
        if seq > self.stable_seq:
            # Before the log is trimmed: the callback reads these records.
            self._on_stable(self.stable_seq + 1, seq)
            self.stable_seq = seq
        self._log.trim(seq)
