"""The path of a write on the leader, from its append to the client's response."""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from copy import replace

import msgspec

from kv_app.core.bootstrap import Condition
from kv_app.core.delays import DelayModel
from kv_app.core.log import Log, LogRecord
from kv_app.core.membership import Config, confirmations_of
from kv_app.core.messages import Change, Entry, Operation, SeqRange
from kv_app.core.quorum import QuorumTracker
from kv_app.core.reconfiguration import QuorumConfig
from kv_app.errors import NotAttemptedError, TooManyInFlightError
from kv_app.histogram import FINE_BOUNDS_NS, SIZE_BOUNDS, TIME_BOUNDS_NS, Histogram
from kv_app.replica.idempotency import record_of_first_write
from kv_app.replica.read_after import ReadAfterWaits
from kv_app.replica.replica import Replica, config_value, lend_log, return_log
from kv_app.replica.state import CONFIG_KEY
from kv_app.replication.delay_queue import encode_batches
from kv_app.replication.link import Link
from kv_app.roles.commit_waits import CommitWaits
from kv_app.roles.leader_view import LeaderView
from kv_app.storage.group_commit import GroupCommit

# MAX_IN_FLIGHT limits uncommitted writes. A retry adds no write, but waits for the first one. So
# waiting requests have a limit of their own: this many times MAX_IN_FLIGHT.
MAX_WAITERS_PER_WRITE = 4
# Acknowledgments are timed for at most one write per this interval. That covers all writes on a
# lightly loaded leader, and is negligible work for a busy one.
SAMPLE_EVERY_NS = 1_000_000

_encode_entry = msgspec.msgpack.Encoder().encode


class WritePath:
    """Appends writes to the log, sends them to followers, commits them, and answers their clients.

    A write is appended immediately. At the end of the event loop iteration, all new writes go to
    the links together, then to the disk. A write commits when enough followers have acknowledged it
    and the leader's own disk has it. Its value then becomes visible to reads, and its client gets
    the response.

    Attributes:
        log: The newest entries.
        tracker: Counts acknowledgments, and decides what is committed.
        state: Committed versions only: a value is visible to reads once k followers have it.
        idempotency: The idempotency keys of the log's entries, and of older ones.
        group_commit: Writes entries to disk and syncs many at once; None in memory mode.
        delays: The link delays of new entries.
        now_ns: The monotonic clock.
        reads: The reads that wait for a position.
        wait_committed: ``CommitWaits.wait``: waits until a record is committed.
        notify_on_commit: ``CommitWaits.add``: the same with a callback.
        on_progress: Called after each acknowledgment and sync while a change of k waits for them;
            None if no change is in progress.
        quorum_wait_ns: How long entries took from their append to their commit.
        ack_waits_ns: For each k, the added latency over k=0, whatever the current k. It covers a
            sample of the entries, and the histogram for k=0 counts the entire sample.
        ack_ranks: By follower and k, how often it was the k-th to acknowledge in that sample.
        batch_entries: How many entries were sent together.
    """

    def __init__(
        self,
        leader: LeaderView,
        replica: Replica,
        delays: DelayModel,
        now_ns: Callable[[], int],
    ) -> None:
        """Takes over the log of a replica.

        Args:
            leader: The leader that accepts the writes.
            replica: The data of its node.
            delays: The link delays in effect.
            now_ns: A monotonic clock.
        """
        settings = replica.settings
        self.log = Log(settings.log_entries, settings.log_bytes, replica.log.last_dropped_seq)
        lend_log(replica, self.log, now_ns())
        self.tracker = QuorumTracker(
            self.log,
            leader.quorums.write_quorum,
            self._on_commit,
            self._on_stable,
            self._on_sampled,
        )
        self.state, self.idempotency = replica.state, replica.idempotency
        self.group_commit = replica.group_commit
        self.delays, self.now_ns = delays, now_ns
        self._waits = CommitWaits(
            settings.request_timeout_s, MAX_WAITERS_PER_WRITE * settings.max_in_flight, now_ns
        )
        # Attributes, not methods: that saves a call for each write.
        self.wait_committed, self.notify_on_commit = self._waits.wait, self._waits.add
        self.reads = ReadAfterWaits(
            self._has_reached, settings.request_timeout_s, settings.max_in_flight
        )
        self.on_progress: Callable[[], None] | None = None
        self.quorum_wait_ns = Histogram(TIME_BOUNDS_NS)
        self.ack_waits_ns = defaultdict[int, Histogram](lambda: Histogram(FINE_BOUNDS_NS))
        self.ack_ranks = Counter[tuple[int, int]]()
        self._next_sample_ns = 0
        self.batch_entries = Histogram(SIZE_BOUNDS)
        self._leader, self._epoch = leader, leader.epoch
        self._replica = replica
        self._max_in_flight = settings.max_in_flight
        self._loop = asyncio.get_running_loop()
        # Appended records that were not handed to the links and the disk yet.
        self._unsent: list[LogRecord] = []
        if leader.base is None:
            self.tracker.commit_base()
        else:
            # The rest of the base is committed when the epoch opens (rule 20).
            self.tracker.stable_seq = max(self.tracker.stable_seq, replica.settled_seq)

    @property
    def waiting(self) -> int:
        """How many requests wait for a commit."""
        return len(self._waits)

    # --- appending ----------------------------------------------------------------------------

    def append(
        self,
        operation: Operation,
        key: str,
        value: str | None,
        idempotency_key: str | None,
        changes: tuple[Change, ...] = (),
    ) -> LogRecord:
        """Appends a write to the log; it is sent to the followers and to the disk soon after.

        Args:
            operation: Put, delete or batch.
            key: Within its limit; empty for a batch.
            value: The value of a put, else None.
            idempotency_key: The client's, if it gave one. If an earlier write had the same key,
                nothing is appended, and the record of that write is returned.
            changes: The changes of a batch, each key once.

        Raises:
            StoreError: A definite failure: nothing was appended.
        """
        # Before the checks below: a retry is answered even when a new write would be refused.
        if idempotency_key is not None and self._leader.is_open:
            first = self.idempotency.find(idempotency_key)
            if first is not None:
                retry = Entry(
                    first.epoch, first.seq, int(operation), key, value, idempotency_key, changes
                )
                k = self.tracker.write_quorum
                return self._recount(record_of_first_write(first, retry, self.log, self.delays, k))
        # The last chance to refuse the write (rule 27): once it is in the log it may commit,
        # whatever happens to this request.
        self.check_may_write()
        seq = self.log.last_seq + 1
        entry = Entry(self._epoch, seq, int(operation), key, value, idempotency_key, changes)
        if idempotency_key is not None:
            self.idempotency.remember(entry)
        return self._append(entry)

    def _recount(self, record: LogRecord) -> LogRecord:
        """Returns a record whose ``ack_count`` includes all followers that hold it now.

        The count is too low for two kinds of committed records: entries of the base, which are not
        counted before the epoch opens, and entries that the log has dropped.
        """
        if not record.committed:
            return record  # the tracker still counts for it
        seq = record.entry.seq
        links = self._leader.links
        holders = sum(link.counts and link.progress.held.holds(seq) for link in links)
        if holders <= record.ack_count:
            return record
        return replace(record, ack_count=holders)

    def _append(self, entry: Entry) -> LogRecord:
        k = self.tracker.write_quorum
        record = LogRecord(entry, _encode_entry(entry), self.now_ns(), self.delays, k, k)
        self.log.append(record)
        if self.group_commit is None:
            self._sample(record, record.appended_ns)
        self.tracker.begin(record, is_durable=self.group_commit is None)
        if not self._unsent:
            self._loop.call_soon(self._flush_soon)
        self._unsent.append(record)
        return record

    def append_config(self, record: QuorumConfig) -> LogRecord:
        """Appends a config record: a promotion reads k and f from the newest one (rule 10)."""
        leader = self._leader
        members = leader.base.config.members if leader.base is not None else ()
        config = Config(members, record.write_quorum, record.floor, record.wanted)
        seq, operation = self.log.last_seq + 1, int(Operation.CONFIG)
        return self._append(
            Entry(self._epoch, seq, operation, CONFIG_KEY, config_value(config), None)
        )

    def check_may_write(self) -> None:
        """Refuses a write that cannot be attempted now.

        Raises:
            NotAttemptedError: Too few followers count, or the leader is not open.
            TooManyInFlightError: Too many writes are already waiting.
        """
        leader, tracker = self._leader, self.tracker
        if leader.decision.condition is not Condition.OPEN:
            raise NotAttemptedError(
                f"The write was not attempted: {leader.readiness().reason}.",
                reason=str(leader.decision.condition),
            )
        k = tracker.write_quorum
        counting = sum([link.counts for link in leader.links]) if k else 0
        if counting < k:
            raise NotAttemptedError(
                f"The write was not attempted: the write quorum is {k}, but the number of "
                f"available followers is {counting} of {len(leader.links)}. "
                f"{self._advice(counting)}.",
                reason=str(Condition.TOO_FEW_FOLLOWERS),
            )
        if tracker.uncommitted >= self._max_in_flight:
            raise TooManyInFlightError(
                f"Too many writes are waiting for the write quorum ({tracker.uncommitted} of "
                f"{self._max_in_flight}). Try again later, or increase MAX_IN_FLIGHT.",
                limit="MAX_IN_FLIGHT",
            )
        if not self.log.has_room(tracker.stable_seq):
            raise TooManyInFlightError(
                "The log is full, and cannot be trimmed until its oldest uncommitted entry is "
                f"committed. Try again later, or increase {self.log.limit}.",
                limit=self.log.limit,
            )

    def _advice(self, counting: int) -> str:
        """Returns advice: a lower k helps only if enough followers are left to hold its record."""
        enough = confirmations_of(self._leader.quorums.floor, len(self._leader.links))
        restore = "Restore the missing followers"
        return f"{restore}, or lower the write quorum" if counting >= enough else restore

    # --- to the followers and the disk --------------------------------------------------------

    def _flush_soon(self) -> None:
        """Sends a single write immediately; several wait one more loop iteration for others.

        A message costs a follower about the same with one entry as with two.
        """
        if len(self._unsent) > 1:
            self._loop.call_soon(self._flush)
        else:
            self._flush()

    def _flush(self) -> None:
        """Hands all new records to the links as batches, then to the disk.

        In this order the followers sync at the same time as the leader. That is safe, because a
        write commits only when the leader's own disk has it too.
        """
        records, self._unsent = self._unsent, []
        if not records:  # the node has stepped down since, and its replica has the records
            return
        self.batch_entries.observe(len(records))
        is_undelayed = all(record.delays.is_zero for record in records)
        frames = encode_batches(records, self.tracker.stable_seq) if is_undelayed else []
        for link in self._leader.links:
            link.offer(records, frames)
        if self.group_commit is not None:
            self._make_durable(self.group_commit, records)
        if self.state.noted_deletions:
            self.state.forget_deletions(self._forgettable())

    def _forgettable(self) -> int:
        """Returns the position up to which deletions may be forgotten."""
        # Below the log's first entry no older version of a deleted key can arrive any more.
        forgotten = self.log.first_seq - 1
        if self.group_commit is not None:
            # Until the deletion is checkpointed, the disk still has the value that it deletes.
            forgotten = min(forgotten, self.group_commit.storage.hard_state.checkpointed[1])
        # A follower that gets a snapshot with only the changes needs the deletions too. If too many
        # would stay in memory, they are forgotten, and the follower gets a full snapshot again.
        if self.state.noted_deletions <= self.log.capacity:
            for link in self._leader.links:
                if (needed := link.needs_deletions_above) is not None:
                    forgotten = min(forgotten, needed)
        return forgotten

    def _make_durable(self, commits: GroupCommit, records: list[LogRecord]) -> None:
        last_seq = records[-1].entry.seq
        # Only committed entries: a new epoch may roll back the others, and a checkpoint cannot be
        # undone (rule 21).
        commits.checkpoints.settled = (self._epoch, self.tracker.stable_seq)
        entries = [record.entry for record in records]
        encoded = [record.encoded for record in records]
        commits.add(entries, encoded, lambda: self._on_durable(last_seq))
        commits.commit()

    # --- from the acknowledgments to the answer -----------------------------------------------

    def on_acknowledged(self, link: Link, ranges: Sequence[SeqRange]) -> None:
        """Counts a follower's acknowledgments, once the epoch is open.

        Before that they are for entries of the base, which only the opening commits (rule 20).
        """
        if not self._leader.is_open:
            return
        self.tracker.acknowledge(link.index, ranges)
        if self.on_progress is not None:
            self.on_progress()

    def _on_durable(self, seq: int) -> None:
        # The first entry of a batch has waited longest for the disk, and the last one least.
        middle = self.log.get((self.tracker.durable_seq + seq + 1) // 2)
        if middle is not None:
            self._sample(middle, self.now_ns())
        self.tracker.advance_durable(seq)
        if self.on_progress is not None:
            self.on_progress()

    def _sample(self, record: LogRecord, now_ns: int) -> None:
        """Times the acknowledgments of a record that the leader has now, unless it is too soon."""
        if now_ns < self._next_sample_ns:
            return
        self._next_sample_ns = now_ns + SAMPLE_EVERY_NS
        record.held_ns = now_ns
        for rank in range(record.ack_count + 1):  # followers may be faster than the leader's disk
            self.ack_waits_ns[rank].observe(0)

    def _on_sampled(self, record: LogRecord, follower: int) -> None:
        self.ack_ranks[follower, record.ack_count] += 1
        self.ack_waits_ns[record.ack_count].observe(self.now_ns() - record.held_ns)

    def _on_stable(self, first: int, last: int) -> None:
        state = self.state
        if state.has_unsettled:
            records = (self.log.get(seq) for seq in range(first, last + 1))
            state.settle(record.entry for record in records if record is not None)

    def _on_commit(self, record: LogRecord) -> None:
        entry = record.entry
        state = self.state
        if entry.seq != self.tracker.stable_seq + 1:
            # An earlier entry is not committed yet. When a new epoch begins, this node rolls back
            # all entries after that one, and gets this entry again with the base.
            state.apply_unsettled(entry)
        elif state.has_unsettled:
            state.apply_unsettled(entry)
            state.settle((entry,))
        else:
            state.apply(entry)
        if entry.idempotency_key is not None:
            self.idempotency.committed(entry.idempotency_key, record.ack_count)
        self._waits.resolve(entry.seq)
        self.quorum_wait_ns.observe(self.now_ns() - record.appended_ns)
        if self.reads.waiting:
            self.reads.arrived(entry)

    def _has_reached(self, key: str, epoch: int, seq: int) -> bool:
        """Returns whether the write at a position, or a newer one, is visible to a read of a key.

        The base of this epoch has everything that was committed in earlier ones.
        """
        version = self.state.read(key)
        if version is not None and (version.epoch, version.seq) >= (epoch, seq):
            return True
        if epoch != self._epoch:
            return epoch < self._epoch
        record = self.log.get(seq)
        return seq <= self.tracker.stable_seq or (record is not None and record.committed)

    # --- the end ------------------------------------------------------------------------------

    def end_waits(self, why: str = "the leader stopped") -> None:
        """Answers all requests that wait for a commit now or later: their outcome is unknown."""
        self._waits.close(why)

    def return_log(self) -> None:
        """Returns the log to the replica; nothing more is committed, made visible or sent."""
        # The tracker is closed first: the replica may get other entries at these positions, and a
        # late acknowledgment must not commit the old ones.
        self.tracker.close()
        return_log(self._replica, self.log, self._unsent, self.tracker.stable_seq)
        self._unsent = []
