"""The log of a new epoch while it arrives, beside the replica whose log it will replace.

The replica keeps its old log until the new one is complete, since a promotion may still need it.
Then ``rebase`` replaces the old log by the new one. Entries and versions that are in both are in
memory only once.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

from kv_app.core.log import EntryLog, HeldPositions
from kv_app.core.membership import BaseRecord
from kv_app.core.messages import Entry, RememberedWrite, Version
from kv_app.replica.idempotency import IdempotencyIndex
from kv_app.replica.state import State, changes_of
from kv_app.storage.database import Storage


@dataclass(slots=True)
class StagedSnapshot:
    """A snapshot that will replace everything that the replica holds.

    Attributes:
        state: Its versions.
        idempotency: Its idempotency keys.
        position: Its position; 0 until it is complete.
    """

    state: State
    idempotency: IdempotencyIndex
    position: int = 0


class StagedLog:
    """Received entries, and perhaps a snapshot. They are invisible to reads until ``rebase``.

    Attributes:
        keep: The replica's own entries up to here stay, or are covered by the snapshot.
        entries: The received entries above ``keep``, by seq.
        held: The positions that the replica will hold.
        stable_seq: Everything at or below is committed, as the leader last reported.
        snapshot: The snapshot, if one was needed.
    """

    def __init__(
        self,
        keep: int,
        idempotency_keys: int,
        storage: Storage | None,
        old_log: EntryLog,
        old_state: State,
    ) -> None:
        self.keep = keep
        self.entries: dict[int, Entry] = {}
        self.held = HeldPositions(keep)
        self.stable_seq = 0
        self.snapshot: StagedSnapshot | None = None
        self._idempotency_keys = idempotency_keys
        self._storage = storage
        self._old_log, self._old_state = old_log, old_state

    def has(self, entry: Entry) -> bool:
        """Returns whether this entry was received; another at its position does not count."""
        other = self.entries.get(entry.seq)
        return other is not None and other.epoch == entry.epoch

    def shows(self, entry: Entry, base: BaseRecord) -> bool:
        """Returns whether the new log has an entry, or newer versions of all keys it changed.

        The result may be False for an entry that the new log once had: a snapshot does not list its
        entries, and omits keys that were deleted long ago.

        Args:
            entry: An entry that the replica holds.
            base: The base of the new log.
        """
        if self.has(entry):
            return True
        snapshot = self.snapshot
        if snapshot is None:
            return entry.seq <= self.keep
        is_after_base = entry.seq > base.position and entry.epoch < base.epoch
        if is_after_base or entry.seq > snapshot.position:
            return False
        for key, value in changes_of(entry):
            version = snapshot.state.read(key)
            if version is None:
                if value is not None:
                    return False
            elif version.position < entry.position:
                return False
        return True

    def take(self, entries: Iterable[Entry]) -> Sequence[Entry]:
        """Accepts entries in any order, even duplicates; returns none, as none is visible yet."""
        for entry in entries:
            if entry.seq > self.keep and self.held.add(entry.seq):
                self.entries[entry.seq] = _shared(entry, self._old_log.get(entry.seq))
        return ()

    def make_durable(self, entries: Sequence[Entry], done: Callable[[], None]) -> bool:
        """Returns True: there is nothing to wait for, since ``rebase`` will sync all entries."""
        del entries, done
        return True

    def note_stable(self, stable_seq: int) -> None:
        """Notes the leader's commit position."""
        self.stable_seq = max(self.stable_seq, stable_seq)

    def begin_snapshot(self) -> None:
        """Begins a snapshot; an unfinished earlier one is dropped."""
        self._create_snapshot()

    def _create_snapshot(self) -> StagedSnapshot:
        self.keep, self.held = 0, HeldPositions()
        for seq in self.entries:
            self.held.add(seq)
        self.snapshot = StagedSnapshot(State(), IdempotencyIndex(self._idempotency_keys))
        if self._storage is not None:
            self._storage.stage_begin()
        return self.snapshot

    def install(self, versions: dict[str, Version]) -> None:
        """Installs a part of the snapshot."""
        snapshot = self.snapshot or self._create_snapshot()
        for key, version in versions.items():
            snapshot.state.install(key, _shared(version, self._old_state.read(key)))
        if self._storage is not None:
            self._storage.stage(versions.items())

    def drop_missing(self, bucket: int, present: set[str], position: int) -> None:
        """Does nothing: the staged state has no other keys than the snapshot."""

    def restore(self, writes: list[RememberedWrite]) -> None:
        """Restores idempotency keys from the snapshot."""
        snapshot = self.snapshot or self._create_snapshot()
        for write in writes:
            snapshot.idempotency.restore(write)
        if self._storage is not None:
            self._storage.stage_remembered(writes)

    def finish_snapshot(self, position: int) -> None:
        """Notes that the snapshot is complete."""
        snapshot = self.snapshot or self._create_snapshot()
        snapshot.position = position
        self.keep = position
        self.held.advance(position)
        for seq in [seq for seq in self.entries if seq <= position]:
            del self.entries[seq]
        self.note_stable(position)


def _shared[Item](received: Item, old: Item | None) -> Item:
    """Returns the old object if the received one is a copy of it, so that the copy is freed."""
    return old if old is not None and old == received else received
