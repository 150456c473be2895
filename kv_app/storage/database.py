"""What a node keeps on its disk: one RocksDB database in ``DATA_DIR/store``.

It holds the log entries above the checkpoint, the version of each key at the checkpoint, the
idempotency keys of entries below it, and the node's metadata. An append is one write to RocksDB's
write-ahead log, whose records have checksums; a sync makes all earlier writes durable.
Checkpointing turns entries into versions, so that the disk does not grow with the number of writes.
``docs/store/protocol.md`` describes the format.

RocksDB commits as fast as a bare file, and verifies the checksum of everything that it reads.
SQLite and LMDB return too few entries, or wrong ones, from corrupt files (``nox -s bench -- --parts
damage``).
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from copy import replace
from typing import TYPE_CHECKING, Final

from kv_app.core.log import estimated_bytes, fingerprint_of
from kv_app.core.membership import HardState, Position
from kv_app.core.messages import Entry, Operation, RememberedWrite, Version, encode
from kv_app.storage.records import (
    LOG,
    META,
    POSITION,
    REMEMBERED,
    SEQ,
    VERSION,
    decode_entry,
    decode_remembered,
    decode_version,
    end_of,
    failing,
    log_key_after,
    put_version,
)

if TYPE_CHECKING:
    from rocksdict import Rdict, WriteBatch

# --------------------------------------------------------------------------------------------------
# The next checkpoint, collected in memory from the log's oldest entries.
#
# It collects entries in small steps, between which requests are served. One batch then writes it,
# so a key that was written a hundred times meanwhile goes to the disk once.

# A checkpoint is written once it has this many keys. Requests wait during the write.
MAX_KEYS: Final = 1024
# It is also written once its entries have this total size, to bound its memory use.
MAX_BYTES: Final = 1 << 20
# Or this many operations, which a restarted node would have to apply again.
MAX_OPERATIONS: Final = 16_384


class Checkpoint:
    """The versions and the idempotency keys that remain of a range of entries.

    Attributes:
        position: The position of the last entry; at first that of the previous checkpoint.
        operations: How many operations its entries have.
    """

    def __init__(self, position: Position) -> None:
        self.position = position
        self.operations = self._size_bytes = 0
        self._versions: dict[str, Version] = {}
        self._remembered: list[RememberedWrite] = []

    @property
    def is_full(self) -> bool:
        """True if the checkpoint has to be written before it accepts more entries."""
        return (
            len(self._versions) >= MAX_KEYS
            or self._size_bytes >= MAX_BYTES
            or self.operations >= MAX_OPERATIONS
        )

    def take(self, entry: Entry, size_bytes: int) -> None:
        """Adds the versions and the idempotency key of the next entry.

        Args:
            entry: The entry that follows the last one taken.
            size_bytes: Its size in the log.
        """
        epoch, seq = self.position = entry.position
        self._size_bytes += size_bytes
        self.operations += len(entry.changes) or 1
        match entry.operation:
            case Operation.PUT | Operation.DELETE | Operation.CONFIG:
                self._versions[entry.key] = Version(entry.value, epoch, seq)
            case Operation.BATCH:
                for change in entry.changes:
                    self._versions[change.key] = Version(change.value, epoch, seq)
        if entry.idempotency_key is not None:
            fingerprint = fingerprint_of(entry.operation, entry.key, entry.value, entry.changes)
            self._remembered.append(RememberedWrite(entry.idempotency_key, fingerprint, epoch, seq))

    def put_into(self, batch: WriteBatch, generation: int) -> None:
        for key, version in self._versions.items():
            put_version(batch, key, version, generation)
        for write in self._remembered:
            batch.put(POSITION.pack(REMEMBERED[generation], write.epoch, write.seq), encode(write))


# --------------------------------------------------------------------------------------------------
# The database.

# A checkpoint step ends with the entry that brings it to this many operations. Requests wait during
# each step.
CHECKPOINT_STEP: Final = 512
# How many changes may wait for the next batch. Writing one takes 2 µs, and delays requests.
MAX_POSTPONED: Final = 8_192
# The limit on their size, to bound memory use.
MAX_POSTPONED_BYTES: Final = 4 << 20


class Storage:
    """A node's database. All methods but ``sync`` are called in one thread.

    Every method raises ``StorageError`` if the disk fails. The node must then exit, because the
    contents of the disk are unknown after a failed write.

    Each call below is atomic: after a crash the disk has all of its changes or none. Calls become
    durable in their order. If a call need not be durable at once, its changes wait for the next
    batch, because each batch costs a sync. Versions and idempotency keys have two generations, of
    which ``hard_state.generation`` names the one in use.

    ===================== =========================================== ============================
    call                  what it changes                             contents after a crash
    ===================== =========================================== ============================
    ``checkpoint``        the oldest entries become versions          the same as before
    ``install``,          versions and keys of a snapshot overwrite   old ones and a part of the
    ``remember``          older ones; no checkpoint until it ended    snapshot, which the next
                                                                      snapshot overwrites
    ``finish_snapshot``   the checkpoint moves to the snapshot's      the snapshot
                          position; entries up to there are deleted
    ``stage_begin``,      the generation that is not in use           the old ones; the next
    ``stage``,                                                        ``stage_begin`` removes
    ``stage_remembered``                                              what was staged
    ``replace_tail``      the entries above a position; syncs         the new log
    ``switch``            all entries, and which generation is in     the new ones; the old
                          use; syncs, removes the old generation      generation may still exist
    ===================== =========================================== ============================

    Attributes:
        hard_state: The node's current metadata.
        notice: What was repaired when the database was opened; empty if nothing was.
        collected_bytes: The size of all entries that checkpoints have taken since then, as
            ``estimated_bytes`` counts it.
    """

    def __init__(
        self,
        database: Rdict,
        new_batch: Callable[[], WriteBatch],
        hard_state: HardState,
        notice: str = "",
    ) -> None:
        self.hard_state = hard_state
        self.notice = notice
        self.collected_bytes = 0
        self._database = database
        self._new_batch = new_batch
        # True while a snapshot overwrites the versions. A checkpoint must not run then: it could
        # replace a version of the snapshot by an older one.
        self._is_installing = False
        self._checkpoint: Checkpoint | None = None
        self._next = self._new_batch()
        self._written = self._synced = 0  # batches

    # --- reading, at the start ----------------------------------------------------------------

    def entries(self) -> Iterator[Entry]:
        """Yields the log's entries above the checkpoint, ascending by position."""
        with failing("read"):
            for _, value in self._scan(log_key_after(self.hard_state.checkpointed[1]), end_of(LOG)):
                yield decode_entry(value)

    def versions(self) -> Iterator[tuple[str, Version]]:
        """Yields each key that has a value at the checkpoint, with its version."""
        with failing("read"):
            prefix = VERSION[self.hard_state.generation]
            for key, value in self._scan(prefix, end_of(prefix)):
                yield key[1:].decode(), decode_version(value)

    def remembered(self) -> Iterator[RememberedWrite]:
        """Yields the writes below the checkpoint whose idempotency keys are kept, oldest first."""
        with failing("read"):
            prefix = REMEMBERED[self.hard_state.generation]
            for _, value in self._scan(prefix, end_of(prefix)):
                yield decode_remembered(value)

    def _scan(self, first: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        iterator = self._database.iter()
        iterator.seek(first)
        while iterator.valid() and (key := iterator.key()) < end:
            yield key, iterator.value()
            iterator.next()
        # An iterator also ends at a damaged block. Only this call raises an error then: without it,
        # a node would start with a part of its log.
        iterator.status()

    # --- writing ------------------------------------------------------------------------------

    def begin(self) -> None:
        """Enables RocksDB's compactions, which change its manifest (the list of its files).

        A power failure may truncate the manifest. That is harmless if the write-ahead log continues
        where the manifest ends (``wal_check``), so the new log needs a record first.
        """
        self.save(self.hard_state)
        with failing("write"):
            self._database.set_options({"disable_auto_compactions": "false"})

    def append(self, entries: Iterable[tuple[int, int, bytes]]) -> None:
        """Writes entries, as (epoch, seq, encoded), and all postponed changes.

        They are durable after the next ``sync``.
        """
        for _, seq, encoded in entries:
            self._next.put(SEQ.pack(LOG, seq), encoded)
        self._write()

    def sync(self) -> None:
        """Makes all earlier writes durable.

        Other threads can run meanwhile. A write with RocksDB's own option to sync would block them:
        ``rocksdict`` does not release Python's lock for a write.
        """
        written = self._written
        with failing("sync"):
            self._database.flush_wal(sync=True)
        self._synced = max(self._synced, written)

    def save(self, hard_state: HardState) -> None:
        """Replaces the node's metadata, and syncs.

        The metadata may contain a promise, which must be durable before other nodes learn of it.
        """
        self._put_hard_state(hard_state)
        self._write()
        self.sync()

    def note_stable(self, stable: Position) -> None:
        """Records with the next batch that everything up to a position is committed.

        After a restart, a new epoch then has to merge only the entries above it.
        """
        if stable[1] > self.hard_state.stable[1]:
            self._put_hard_state(replace(self.hard_state, stable=stable))

    @property
    def collected_seq(self) -> int:
        """The last entry of the checkpoint that is being collected, or else of the previous one."""
        checkpoint = self._checkpoint
        _, seq = checkpoint.position if checkpoint is not None else self.hard_state.checkpointed
        return seq

    def checkpoint(self, upto: Position, stable: Position, entries: int) -> int:
        """Turns the oldest entries into versions, one step at a time.

        Each step collects entries in memory. The checkpoint is written when it is full, or has all
        entries. Nothing happens while a snapshot is being received, since it has newer versions.

        Args:
            upto: The last entry to take. All entries up to there must be committed, because a
                checkpoint cannot be undone. Entries above a hole stay.
            stable: All entries up to there are committed.
            entries: How many entries to take at most; see also ``CHECKPOINT_STEP``.

        Returns:
            How many entries this step took.
        """
        if self._is_installing:
            return 0
        checkpoint = self._checkpoint = self._checkpoint or Checkpoint(self.hard_state.checkpointed)
        before = checkpoint.position[1]
        with failing("read"):
            is_end = self._take_oldest(checkpoint, upto, entries)
        # Compared by seq: entries of a base may have a lower epoch than the snapshot before them.
        is_ahead = checkpoint.position[1] > self.hard_state.checkpointed[1]
        if (is_end or checkpoint.is_full) and is_ahead:
            self._checkpoint = None
            checkpoint.put_into(self._next, self.hard_state.generation)
            self._move_checkpoint(checkpoint.position, stable)
        return checkpoint.position[1] - before

    def _take_oldest(self, checkpoint: Checkpoint, upto: Position, entries: int) -> bool:
        """Adds the log's next entries to a checkpoint; returns True if there are no more."""
        last_operation = checkpoint.operations + CHECKPOINT_STEP
        oldest = self._scan(log_key_after(checkpoint.position[1]), log_key_after(upto[1]))
        for taken, (_, value) in enumerate(oldest, 1):
            entry = decode_entry(value)
            if (
                entry.seq != checkpoint.position[1] + 1
            ):  # a hole, whose entry is still to be written
                break
            checkpoint.take(entry, len(value))
            self.collected_bytes += estimated_bytes(entry)
            if taken >= entries or checkpoint.operations >= last_operation or checkpoint.is_full:
                return False
        return True

    def _move_checkpoint(self, position: Position, stable: Position) -> None:
        """Moves the checkpoint to a position, and deletes the log up to there."""
        first = log_key_after(self.hard_state.checkpointed[1])
        self._next.delete_range(first, log_key_after(position[1]))
        self._put_hard_state(replace(self.hard_state, checkpointed=position, stable=stable))
        self._postpone()

    def install(self, versions: Iterable[tuple[str, Version]], dropped: Iterable[str]) -> None:
        """Writes a part of a snapshot: versions of some keys, and ``dropped`` keys to delete.

        After the last part, call ``finish_snapshot``. The next snapshot overwrites one that never
        ended.
        """
        self._is_installing = True
        for key, version in versions:
            put_version(self._next, key, version, self.hard_state.generation)
        for key in dropped:
            self._next.delete(VERSION[self.hard_state.generation] + key.encode())
        self._postpone()

    def remember(self, writes: Sequence[RememberedWrite]) -> None:
        """Writes the idempotency keys of a snapshot."""
        self._put_remembered(writes, self.hard_state.generation)

    def _put_remembered(self, writes: Sequence[RememberedWrite], generation: int) -> None:
        for write in writes:
            key = POSITION.pack(REMEMBERED[generation], write.epoch, write.seq)
            self._next.put(key, encode(write))
        self._postpone()

    def finish_snapshot(self, position: Position) -> None:
        """Moves the checkpoint to a snapshot's position, unless it is already there."""
        self._is_installing, self._checkpoint = False, None
        if self.hard_state.checkpointed[1] < position[1]:
            self._move_checkpoint(position, position)

    def forget_remembered(self, below: Position) -> None:
        """Deletes the idempotency keys of entries below a position."""
        prefix = REMEMBERED[self.hard_state.generation]
        self._next.delete_range(prefix, POSITION.pack(prefix, *below))
        self._postpone()

    # --- a base that replaces the log -----------------------------------------------------------

    def stage_begin(self) -> None:
        """Empties the generation that is not in use, so that a snapshot can be staged there."""
        other = 1 - self.hard_state.generation
        for prefix in (VERSION[other], REMEMBERED[other]):
            self._next.delete_range(prefix, end_of(prefix))
        self._postpone()

    def stage(self, versions: Iterable[tuple[str, Version]]) -> None:
        """Writes versions of a snapshot to the generation that is not in use yet."""
        for key, version in versions:
            put_version(self._next, key, version, 1 - self.hard_state.generation)
        self._postpone()

    def stage_remembered(self, writes: Sequence[RememberedWrite]) -> None:
        """Writes idempotency keys of a snapshot to the generation that is not in use yet."""
        self._put_remembered(writes, 1 - self.hard_state.generation)

    def replace_tail(
        self, hard_state: HardState, above: int, entries: Iterable[tuple[int, int, bytes]]
    ) -> None:
        """Replaces the log's entries above a position, durably and in one step.

        Args:
            hard_state: The node's new metadata; its generation is ignored.
            above: Entries above this position are removed.
            entries: The new entries, as (epoch, seq, encoded).
        """
        generation = self.hard_state.generation
        self._replace(replace(hard_state, generation=generation), above, entries)

    def switch(self, hard_state: HardState, entries: Iterable[tuple[int, int, bytes]]) -> None:
        """Replaces the whole contents by what was staged, durably and in one step.

        Args:
            hard_state: The node's new metadata; its generation is ignored.
            entries: The log's entries above the staged snapshot, as (epoch, seq, encoded).
        """
        generation = 1 - self.hard_state.generation
        self._replace(replace(hard_state, generation=generation), 0, entries)
        self.stage_begin()

    def _replace(
        self, hard_state: HardState, above: int, entries: Iterable[tuple[int, int, bytes]]
    ) -> None:
        self._is_installing, self._checkpoint = False, None
        # Entries and metadata go into one batch: after a crash, the metadata must not name a base
        # whose entries are missing.
        self._next.delete_range(log_key_after(above), end_of(LOG))
        self._put_hard_state(hard_state)
        self.append(entries)
        self.sync()

    def close(self) -> None:
        """Writes and syncs all postponed changes, and closes the database."""
        if len(self._next):
            self._write()
        with failing("close"):
            self._database.flush_wal(sync=True)
            self._database.close()

    def _put_hard_state(self, hard_state: HardState) -> None:
        self.hard_state = hard_state
        self._next.put(META, encode(hard_state))

    def _postpone(self) -> None:
        """Leaves changes to the next batch, unless there are too many."""
        is_large = self._next.size_in_bytes() >= MAX_POSTPONED_BYTES
        if is_large or len(self._next) >= MAX_POSTPONED:
            self._write()

    def _write(self) -> None:
        """Writes all changes, as one batch."""
        batch, self._next = self._next, self._new_batch()
        if self._synced < self._written:
            # The previous batch must be durable first. A power failure can then corrupt only the
            # last batch, and RocksDB starts no new log while the end of the old one may still be
            # lost.
            self.sync()
        with failing("write"):
            self._database.write(batch)
        self._written += 1  # after the write: a sync in another thread may have begun before it
