"""A follower: decides which leader to follow, and applies and acknowledges its entries."""

import secrets
from collections.abc import Callable

from kv_app.core.bootstrap import Condition, Readiness
from kv_app.core.hello_checks import check_hello, promise_of, superseded
from kv_app.core.membership import Promise, allows
from kv_app.core.messages import (
    Base,
    Entry,
    Hello,
    SnapshotBegin,
    SnapshotChunk,
    SnapshotEnd,
    SnapshotKeys,
    Welcome,
)
from kv_app.core.peer_checks import check_base, check_entries
from kv_app.errors import ChannelError, ProtocolViolationError, StorageError, SupersededError
from kv_app.histogram import SIZE_BOUNDS, Histogram
from kv_app.replica.read_after import ReadAfterWaits
from kv_app.replica.rebase import rebase
from kv_app.replica.replica import Replica
from kv_app.replica.snapshot import SnapshotReader
from kv_app.replica.staging import StagedLog
from kv_app.replication.session import Session

# With more unsynced bytes than this, the follower stops reading until a sync has finished.
MAX_UNSYNCED_BYTES = 8 << 20


class Follower:
    """A replica that follows one leader at a time, or waits for one.

    Attributes:
        replica: The node's data.
        leader_url: The URL for clients that the leader gave in its hello.
        reads: The reads that wait for a position.
        batch_entries: How many entries came in one message.
    """

    def __init__(self, replica: Replica) -> None:
        self.replica = replica
        self.leader_url: str | None = None
        settings = replica.settings
        self.reads = ReadAfterWaits(
            self._has_reached, settings.request_timeout_s, settings.max_in_flight
        )
        self.batch_entries = Histogram(SIZE_BOUNDS)
        self._settings = settings
        self._session: Session | None = None
        # The hello of a leader that is still forming its cluster. It gets no promise (rule 4),
        # because it may crash before the cluster is formed, and another leader may connect.
        self._forming: Hello | None = None
        # The incarnation that this node gets if it joins that cluster.
        self._next_incarnation = ""
        # Receives the leader's entries: the replica, or a new log that is staged beside it.
        self._sink: Replica | StagedLog = replica
        self._snapshot: SnapshotReader | None = None
        # The position of the last complete snapshot on this channel; the next one may build on it.
        self._installed_seq = 0
        self._caught_up_at = 0

    @property
    def is_empty(self) -> bool:
        """True if this node holds no data of any cluster."""
        return self.replica.is_empty and self.replica.hard_state.base is None

    @property
    def has_leader(self) -> bool:
        """True while a leader has a channel to this node."""
        return self._session is not None and self._session.is_open

    async def stop(self) -> None:
        """Makes all received entries durable."""
        await self.replica.end_commits()

    def leave(self, session: Session) -> None:
        """A session has ended."""
        if self._session is session:
            self._session = self._forming = self._snapshot = None

    def release(self, promised: int, cluster_id: str) -> None:
        """Closes the leader's channel: this node has promised another epoch in a cluster."""
        if self._session is not None:
            self._session.supersede(promised, cluster_id)
            self._session = None
        self._forming = self._snapshot = None
        self._sink = self.replica

    # --- following ----------------------------------------------------------------------------

    def follow(self, session: Session, hello: Hello) -> None:
        """Decides whether to follow a leader.

        Raises:
            ChannelError: This node will not follow it; the message says why.
        """
        check_hello(hello)
        hard_state, forming = self.replica.hard_state, self._forming
        is_member = hello.cluster_id == hard_state.cluster_id
        # The channel of a leader that is still forming its cluster is replaced by that leader's
        # next channel, or by the leader of any formed cluster.
        gives_way = forming is not None and (
            hello.is_formed or hello.cluster_id == forming.cluster_id
        )
        if self._session is not None and not (is_member or gives_way):
            raise SupersededError(
                f"this node is already following {self.leader_url}",
                self.replica.promised,
                hard_state.cluster_id,
            )
        wanted = promise_of(hello)
        if is_member and not allows(hard_state.promise, wanted):
            raise superseded(hello, self.replica.promised)
        if not (is_member or self.is_empty):
            raise SupersededError(
                "this node has the data of another cluster, and will not discard it",
                self.replica.promised,
                hard_state.cluster_id,
            )
        if self._session is not None:
            self._session.replace()
        self._session = session
        self._forming = self._snapshot = None
        self._installed_seq = 0
        if hello.is_formed:
            self._adopt(hello, wanted)
        else:
            self._forming = hello
            # Not saved yet: until this node joins, its promise in its old cluster holds.
            self._next_incarnation = (
                secrets.token_hex(8) if hard_state.cluster_id else hard_state.incarnation
            )
        self.leader_url = hello.leader_url
        self._caught_up_at = hello.last_seq

    def _adopt(self, hello: Hello, wanted: Promise, **changes: str) -> None:
        """Follows a leader from now on; the promise to it is durable before the welcome."""
        self._sink = self.replica
        hard_state = self.replica.hard_state
        learned = hello.epoch if self.is_empty else hard_state.learned
        before = (hard_state.cluster_id, hard_state.promise, hard_state.learned)
        if before != (hello.cluster_id, wanted, learned):
            self.replica.join(hello.cluster_id, wanted, learned=learned, **changes)

    async def flush(self) -> None:
        """Makes all entries received so far durable."""
        await self.replica.flush()

    def fail(self, error: StorageError) -> None:
        """Exits the process, because the contents of the disk are unknown after an error."""
        self.replica.fail(error)

    def welcome(self) -> Welcome:
        """Returns the answer to a hello: what this node holds, all durable after ``flush``."""
        replica = self.replica
        return Welcome(
            node_id=self._settings.node_id,
            start_id=self._settings.start_id,
            cluster_id="" if self.is_empty else replica.hard_state.cluster_id,
            epoch=0 if replica.is_empty else replica.base_epoch or replica.hard_state.learned,
            contiguous=replica.held.contiguous,
            above=replica.held.ranges_above(),
            incarnation=self._next_incarnation if self._forming else replica.hard_state.incarnation,
            base_epoch=replica.base_epoch,
            is_durable=replica.is_durable,
            settled=replica.settled_seq,
        )

    def replace(self, keep: int) -> None:
        """Prepares to replace all entries above a position; a voter keeps its old log meanwhile.

        Raises:
            ProtocolViolationError: The position is above the settled ones, or the epoch is not new.
        """
        replica, epoch = self.replica, self.replica.promised
        if replica.base_epoch == epoch:
            raise ProtocolViolationError(
                f"the log of epoch {epoch} cannot be replaced within the same epoch"
            )
        if not 0 <= keep <= replica.settled_seq:
            raise ProtocolViolationError(
                f"the entries after position {keep} cannot be replaced, because the committed "
                f"position is {replica.settled_seq}"
            )
        self._installed_seq = 0
        if replica.base_epoch:
            self._sink = replica.stage(keep)
        else:
            replica.forget_all()
            replica.save(learned=epoch)

    def hold_base(self, base: Base) -> bool:
        """Becomes a voter, durably; returns False if the base is for an earlier incarnation.

        Raises:
            ProtocolViolationError: The base belongs to another epoch, or some of its entries are
                missing.
            ChannelError: The node was empty when the cluster was formed, and no longer is.
        """
        if self._forming is not None:
            self._join(self._forming, base)
        record, replica, promise = base.record, self.replica, self.replica.hard_state.promise
        if record.epoch != replica.promised or promise is None:
            raise ProtocolViolationError(
                f"the base of epoch {record.epoch} arrived in epoch {replica.promised}"
            )
        check_base(record)
        if base.incarnation != replica.hard_state.incarnation:
            return False
        if replica.base_epoch == record.epoch:
            return True
        held, sink = self._sink.held, self._sink
        if held.contiguous < record.position:
            raise ProtocolViolationError(
                f"the base ends at position {record.position}, but entries have arrived only up "
                f"to position {held.contiguous}"
            )
        if isinstance(sink, StagedLog):
            self._sink = replica
            rebase(replica, sink, record, promise, sink.stable_seq)
        elif replica.base_epoch:
            raise ProtocolViolationError(
                "a base arrived without its entries, and this node has the log of an older epoch"
            )
        else:
            replica.save(base=record)
        self.reads.check_all()
        return True

    def _join(self, hello: Hello, base: Base) -> None:
        """Joins the cluster that a leader has formed with this node."""
        if base.incarnation != self._next_incarnation or not self.is_empty:
            raise ChannelError("this node's data has changed since the cluster was formed")
        self._forming = None
        self._adopt(hello, promise_of(hello), incarnation=self._next_incarnation)

    def is_followed(self, session: Session) -> bool:
        """Returns whether this replica accepts entries from this channel."""
        return self._session is session

    # --- taking -------------------------------------------------------------------------------

    def take(self, entries: list[Entry], stable_seq: int, done: Callable[[], None]) -> bool:
        """Applies entries; returns True if they may be acknowledged at once.

        Args:
            entries: Entries of this epoch or of its base, in any order, possibly with duplicates.
            stable_seq: Everything at or below is committed.
            done: Called when the entries are durable, if this returned False.

        Raises:
            ProtocolViolationError: An entry cannot belong to this epoch's log; none is applied.
        """
        replica, sink = self.replica, self._sink
        check_entries(entries, replica.promised, replica.hard_state.base)
        self.batch_entries.observe(len(entries))
        taken = sink.take(entries)
        if self.reads.waiting:
            for entry in taken:
                self.reads.arrived(entry)
        sink.note_stable(stable_seq)
        return sink.make_durable(taken, done)

    @property
    def is_behind(self) -> bool:
        """True while too many entries are waiting for the disk to accept more of them."""
        commits = self.replica.group_commit
        return commits is not None and commits.unsynced_bytes > MAX_UNSYNCED_BYTES

    def note_stable(self, stable_seq: int) -> None:
        """Notes the leader's commit position, unless the leader is still forming its cluster."""
        if self._forming is None:
            self._sink.note_stable(stable_seq)

    def begin_snapshot(self, begin: SnapshotBegin) -> None:
        """A snapshot follows.

        Raises:
            ProtocolViolationError: It builds on a snapshot that did not arrive, or the leader is
                still forming its cluster.
        """
        self._snapshot = SnapshotReader(begin, self.replica.promised, self._installed_seq)
        if self._snapshot.is_full:
            if self._forming is not None:
                raise ProtocolViolationError(
                    "a snapshot arrived before the base of the first epoch"
                )
            self._sink.begin_snapshot()

    def install(self, part: SnapshotChunk | SnapshotKeys) -> None:
        """Installs the next part of a snapshot.

        Raises:
            ProtocolViolationError: The part is corrupt or out of order; none of it is installed.
        """
        keys = self._reader().install(part, self._sink)
        if self.reads.waiting:
            self.reads.check(keys)

    def _reader(self) -> SnapshotReader:
        if self._snapshot is None:
            raise ProtocolViolationError("part of a snapshot arrived before its start")
        return self._snapshot

    def finish_snapshot(self, end: SnapshotEnd, done: Callable[[], None]) -> bool:
        """Handles the end of a snapshot; returns and calls ``done`` like ``take``.

        Raises:
            ProtocolViolationError: A part of the snapshot is missing.
        """
        reader = self._reader()
        reader.install(end, self._sink)
        self._installed_seq, self._snapshot = reader.stable_seq, None
        self.reads.check_all()
        return self._sink.make_durable((), done)

    def _has_reached(self, key: str, epoch: int, seq: int) -> bool:
        """Returns whether the write at a position, or a newer one, is visible to a read of a key.

        A base has everything that was committed in earlier epochs. Without the base of an epoch,
        the entry held at a position may belong to another epoch.
        """
        replica = self.replica
        version = replica.state.read(key)
        if version is not None and version.position >= (epoch, seq):
            return True
        base_epoch = replica.base_epoch
        return base_epoch > epoch or (base_epoch == epoch and replica.held.holds(seq))

    def readiness(self) -> Readiness:
        """Returns ``OPEN`` if it has every entry that its leader had when it began to follow."""
        if not self.has_leader:
            return Readiness(Condition.NO_LEADER, "no leader is connected to this node")
        contiguous = self.replica.held.contiguous
        if self._sink is not self.replica or contiguous < self._caught_up_at:
            return Readiness(
                Condition.CATCHING_UP,
                f"it is still catching up, and has reached position {contiguous} of "
                f"{self._caught_up_at}",
            )
        return Readiness(Condition.OPEN)
