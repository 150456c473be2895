"""The data that a node holds in any role: its log, key versions, promise and base."""

import contextlib
import secrets
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Executor
from copy import replace
from typing import Any, Final

import msgspec

from kv_app.core.delays import DelayModel
from kv_app.core.log import EntryLog, Log, LogRecord
from kv_app.core.membership import NO_POSITION, Config, HardState, Position, Promise
from kv_app.core.messages import Entry, RememberedWrite, Version, encode
from kv_app.errors import StorageError
from kv_app.replica.recovery import Recovered, open_disk, recover
from kv_app.replica.staging import StagedLog
from kv_app.replica.state import CONFIG_KEY
from kv_app.settings import Settings
from kv_app.storage.checkpoints import Checkpoints
from kv_app.storage.database import Storage
from kv_app.storage.group_commit import GroupCommit

_encode_config: Final = msgspec.json.Encoder().encode
_decode_config: Final = msgspec.json.Decoder(Config).decode


class Replica:
    """The data that a node holds.

    Attributes:
        settings: The node's settings.
        hard_state: The node's metadata, which is also on its disk if it has one.
        state: The versions of all keys. A leader has committed ones only, a follower all that it
            has applied.
        idempotency: The idempotency keys of the writes that it holds.
        held: The log positions that it holds. Stale while the node is the leader, because the
            leader then owns the log; see ``lend_log``.
        log: The newest entries. Empty while the node is the leader, for the same reason.
        stable_seq: Everything at or below is committed, as the leader last reported. The replica
            may be missing some of it.
        settled_seq: The replica holds everything at or below, and knows that it is committed. So
            these entries are the same in all later epochs.
        removed_seq: The position of the last snapshot that has removed keys; 0 if none has.
        group_commit: Writes entries to disk and syncs many at once; None in memory mode.
    """

    def __init__(
        self,
        settings: Settings,
        hard_state: HardState,
        storage: Storage | None = None,
        on_failure: Callable[[StorageError], None] | None = None,
        executor: Executor | None = None,
    ) -> None:
        """Reads the disk, if there is one.

        Args:
            settings: The node's settings.
            hard_state: The node's metadata, used unless the disk has its own.
            storage: The node's database; without it, everything is kept in memory only.
            on_failure: Called when the disk fails, and must exit the process.
            executor: Syncs large commits; defaults to a dedicated thread.

        Raises:
            StorageError: The disk failed, or its data is corrupt.
        """
        self.settings = settings
        self.hard_state = storage.hard_state if storage is not None else hard_state
        self.storage = storage
        self._on_failure = on_failure or _raise
        self.group_commit = None
        recovered = self._load(storage)
        if storage is not None:
            margin, fail = recovered.margin, self._on_failure
            checkpoints = Checkpoints(storage, margin, self._oldest_remembered, fail)
            self.group_commit = GroupCommit(storage, checkpoints, fail, executor)

    @classmethod
    def open(
        cls,
        settings: Settings,
        on_failure: Callable[[StorageError], None] | None = None,
        executor: Executor | None = None,
    ) -> Replica:
        """Returns the replica stored on the node's disk, or an empty one if it has no disk.

        Args:
            settings: The node's settings.
            on_failure: As in the constructor.
            executor: As in the constructor.

        Raises:
            StorageError: The contents of ``DATA_DIR`` cannot be used; the message says what to do.
        """
        hard_state = HardState(settings.node_id, settings.role, secrets.token_hex(8))
        return cls(settings, hard_state, open_disk(settings), on_failure, executor)

    def close(self) -> None:
        """Closes the disk; does nothing the second time."""
        storage, self.storage = self.storage, None
        if storage is not None:
            storage.close()

    def _load(self, storage: Storage | None) -> Recovered:
        settings = self.settings
        log = EntryLog(settings.log_entries, settings.log_bytes)
        recovered = recover(storage, settings.idempotency_keys, log)
        self.state, self.held = recovered.state, recovered.held
        self.idempotency, self.log = recovered.idempotency, recovered.log
        self.stable_seq, self.settled_seq = 0, self.log.last_dropped_seq
        self.removed_seq = 0
        if storage is not None:
            self.note_stable(storage.hard_state.stable[1])
        return recovered

    def _oldest_remembered(self) -> Position | None:
        """Returns the position below which idempotency keys are forgotten; None if none are."""
        return self.idempotency.oldest() if self.idempotency.is_full else None

    # --- the record about the node --------------------------------------------------------------

    @property
    def promised(self) -> int:
        """The newest epoch that the node has promised; 0 before the first."""
        return self.hard_state.promise.epoch if self.hard_state.promise is not None else 0

    @property
    def base_epoch(self) -> int:
        """The epoch of its base; 0 if it has none, and is a learner."""
        return self.hard_state.base.epoch if self.hard_state.base is not None else 0

    @property
    def is_durable(self) -> bool:
        """True if it has a disk."""
        return self.storage is not None

    @property
    def is_empty(self) -> bool:
        """True if it holds no entry, and no part of a snapshot either."""
        return self.held.max_seq == 0 and len(self.state) == 0

    def config(self) -> tuple[Config | None, Position]:
        """Returns the newest configuration that it holds, committed or not, and its position.

        The position is (0, 0) if the configuration is the one in its base.
        """
        version = self.state.read(CONFIG_KEY)
        base = self.hard_state.base
        if version is not None and version.value is not None and version.epoch >= self.base_epoch:
            return _decode_config(version.value), version.position
        return (base.config if base is not None else None), NO_POSITION

    def save(self, **changes: Any) -> None:
        """Changes fields of ``hard_state``, durably."""
        self.hard_state = replace(self.hard_state, **changes)
        if self.storage is not None:
            # The storage advances these three fields by itself: their values here may be old.
            stored = self.storage.hard_state
            with self.exit_on_failure():
                self.storage.save(
                    replace(
                        self.hard_state,
                        checkpointed=stored.checkpointed,
                        stable=stored.stable,
                        generation=stored.generation,
                    )
                )

    def join(self, cluster_id: str, promise: Promise, **changes: Any) -> None:
        """Durably records a promise in a cluster, along with other changes.

        If the node was in another cluster, it forgets its promise there, and therefore gets a new
        incarnation: the other cluster must no longer count it as a founder.
        """
        if self.hard_state.cluster_id not in {"", cluster_id}:
            changes.setdefault("incarnation", secrets.token_hex(8))
        if self.is_empty:
            self.stable_seq = 0  # another log begins
        self.save(cluster_id=cluster_id, promise=promise, **changes)

    def leave(self) -> None:
        """Leaves its cluster, durably. It forgets its promise, and so gets a new incarnation."""
        if self.hard_state.cluster_id:
            self.save(cluster_id="", promise=None, incarnation=secrets.token_hex(8))

    def fail(self, error: StorageError) -> None:
        """Exits the process."""
        self._on_failure(error)

    @contextlib.contextmanager
    def exit_on_failure(self) -> Iterator[None]:
        """Exits the process if the disk fails in this block."""
        try:
            yield
        except StorageError as error:
            self._on_failure(error)
            raise

    # --- taking entries -------------------------------------------------------------------------

    def take(self, entries: Iterable[Entry]) -> list[Entry]:
        """Applies entries; returns those that are new."""
        held, state, remember = self.held, self.state, self.idempotency.remember
        taken = [entry for entry in entries if held.add(entry.seq)]
        self.log.extend(taken)
        # A node that catches up gets committed entries, which never have to be rolled back.
        is_settled = held.max_seq == held.contiguous <= self.stable_seq and not state.has_unsettled
        apply = state.apply if is_settled else state.apply_unsettled
        for entry in taken:
            apply(entry)
            if entry.idempotency_key is not None:
                remember(entry)
        return taken

    def make_durable(self, entries: Sequence[Entry], done: Callable[[], None]) -> bool:
        """Writes entries to disk; returns True if there is no disk to wait for.

        Args:
            entries: The new ones, from ``take``.
            done: Called when these and all earlier entries are durable, if this returned False.
        """
        if self.group_commit is None:
            return True
        self.group_commit.add(entries, list(map(encode, entries)), done)
        return False

    async def flush(self) -> None:
        """Makes all entries received so far durable."""
        if self.group_commit is not None:
            await self.group_commit.flush()

    async def end_commits(self) -> None:
        """Makes all received entries durable, and accepts no more; ``close`` may follow."""
        if self.group_commit is not None:
            await self.group_commit.close()

    def note_stable(self, stable_seq: int) -> None:
        """Notes the leader's commit position; drops old entries and deletions."""
        self.stable_seq = max(self.stable_seq, stable_seq)
        # Committed entries above a hole do not count: a checkpoint there would hide the hole
        # (rule 21).
        settled = min(self.stable_seq, self.held.contiguous)
        if settled <= self.settled_seq:
            return
        if self.state.has_unsettled:
            self.state.settle(self.log.between(self.settled_seq + 1, settled))
        self.settled_seq = settled
        self.log.trim(settled)
        # A deletion is remembered while any log may still hold an older entry of its key.
        forgotten = settled - self.settings.log_entries
        if self.group_commit is not None:
            self.group_commit.checkpoints.settled = (self.promised, settled)
        if self.storage is not None:
            # Until a deletion is checkpointed, the disk still has the value that it deletes.
            forgotten = min(forgotten, self.storage.hard_state.checkpointed[1])
        self.state.forget_deletions(forgotten)

    # --- taking a snapshot ----------------------------------------------------------------------

    def begin_snapshot(self) -> None:
        """Does nothing: the snapshot is merged into the existing contents."""

    def install(self, versions: dict[str, Version]) -> None:
        """Installs a part of a snapshot.

        All versions are written to disk, even those that the state already has from entries,
        because on disk the snapshot will replace those entries.
        """
        for key, version in versions.items():
            self.state.install_settled(key, version)
        if self.storage is not None:
            self.storage.install(versions.items(), ())

    def drop_missing(self, bucket: int, present: set[str], position: int) -> None:
        """Removes the keys from a bucket that a full snapshot does not have."""
        dropped = self.state.drop_missing(bucket, present, position)
        if not dropped:
            return
        self.removed_seq = position
        if self.storage is not None:
            self.storage.install((), dropped)

    def restore(self, writes: list[RememberedWrite]) -> None:
        """Restores idempotency keys from a snapshot."""
        for write in writes:
            self.idempotency.restore(write)
        if self.storage is not None:
            self.storage.remember(writes)

    def finish_snapshot(self, position: int) -> None:
        """Notes that a snapshot is complete; it is durable after the next sync."""
        if self.storage is not None:
            self.storage.finish_snapshot((self.promised, position))
        self.held.advance(position)
        self.note_stable(position)
        # Last, since ``note_stable`` still needs these entries to settle their versions.
        self.log.skip_to(position)

    # --- entering an epoch ----------------------------------------------------------------------

    def forget_all(self) -> None:
        """Durably drops all entries and versions of a learner, which belong to another epoch."""
        self._load(None)
        if self.group_commit is not None and self.storage is not None:
            self.group_commit.drop()
            self.storage.stage_begin()
            self.storage.switch(
                replace(self.hard_state, checkpointed=NO_POSITION, stable=NO_POSITION),
                (),
            )
            self.hard_state = self.storage.hard_state

    def stage(self, keep: int) -> StagedLog:
        """Returns an empty log that will replace everything above a position; see ``rebase``."""
        return StagedLog(keep, self.settings.idempotency_keys, self.storage, self.log, self.state)


def config_value(config: Config) -> str:
    """Returns a configuration as the value of its record in the log."""
    return _encode_config(config).decode()


def _raise(error: StorageError) -> None:
    raise error


# --------------------------------------------------------------------------------------------------
# Moves a replica's entries into the leader's log when its node is promoted, and back afterward.
#
# A leader needs more for each entry: its acknowledgments, and its encoded form. The entries move
# from one log to the other, so that they are not in memory twice.

_encode_entry = msgspec.msgpack.Encoder().encode
_NO_DELAYS = DelayModel()


def lend_log(replica: Replica, log: Log, now_ns: int) -> None:
    """Moves the entries of a base into a leader's log; they get no link delays.

    Args:
        replica: Its log is empty afterward.
        log: The leader's log, still empty.
        now_ns: The current time on the leader's monotonic clock. It substitutes for the time of the
            append, which is known only on the clock of the leader that appended the entry.
    """
    for entry in replica.log.above(log.last_seq):
        log.append(LogRecord(entry, _encode_entry(entry), now_ns, _NO_DELAYS, 0, 0))
    replica.log.clear()


def return_log(replica: Replica, log: Log, unwritten: Sequence[LogRecord], settled: int) -> None:
    """Moves all entries of a leader's log back to the replica, committed or not.

    Uncommitted entries stay too: if this node is sealed for the next epoch, they are merged into
    its log (rule 13).

    Args:
        replica: The replica of a node that has stepped down.
        log: The leader's log.
        unwritten: Records of the log that were not handed to the disk yet.
        settled: Everything at or below is committed.
    """
    if unwritten and replica.group_commit is not None:
        # The leader's flush would have written them, but it no longer does.
        entries = [record.entry for record in unwritten]
        replica.group_commit.add(entries, [record.encoded for record in unwritten], lambda: None)
    replica.held.advance(log.last_seq)
    replica.stable_seq = max(replica.stable_seq, settled)
    replica.settled_seq = max(replica.settled_seq, settled)
    replica.log.skip_to(log.first_seq - 1)
    returned = [record.entry for record in log]
    replica.log.extend(returned)
    for entry in returned:
        if entry.seq > replica.settled_seq:
            replica.state.apply_unsettled(entry)
