"""Replaces a replica's log by the base of a new epoch, in one step (rule 15)."""

from collections.abc import Iterable, Iterator, Sequence
from copy import replace
from itertools import batched, chain
from typing import Final

from kv_app.core.log import EntryLog, HeldPositions
from kv_app.core.membership import BaseRecord, HardState, Promise
from kv_app.core.messages import Entry, Operation, encode
from kv_app.replica.replica import Replica
from kv_app.replica.staging import StagedLog, StagedSnapshot
from kv_app.storage.quarantine import quarantine

# The new entries are settled in groups of this many. Until then, each costs additional memory.
SETTLED_AT_ONCE: Final = 16


def rebase(
    replica: Replica,
    staged: StagedLog,
    record: BaseRecord,
    promise: Promise,
    stable_seq: int,
    *,
    cluster_id: str | None = None,
) -> None:
    """Replaces a replica's log by the staged one, durably and in one step.

    After a crash the disk has either the old log or the new base. A node with a mixture of both
    would count as a voter without having all entries of the base. Entries that are missing from the
    new log are quarantined first.

    Args:
        replica: The replica whose contents are replaced.
        staged: The new log, with all entries of the base.
        record: The base.
        promise: The node's promise for the epoch of the base.
        stable_seq: Everything at or below is committed.
        cluster_id: The cluster, if the node did not belong to one yet.
    """
    if cluster_id is not None:
        replica.hard_state = replace(replica.hard_state, cluster_id=cluster_id)
    is_anew = replica.base_epoch < record.forced and not staged.keep
    if staged.snapshot is None and (is_anew or staged.keep < replica.settled_seq):
        # None of the old contents can stay: a forced epoch may be missing even committed entries,
        # or what an unfinished snapshot has left. And a learner's log did not begin with a base.
        staged.begin_snapshot()
    dropped = _dropped(replica, staged, record)
    if dropped:
        with replica.exit_on_failure():
            quarantine(replica.settings.data_dir, replica.hard_state.node_id, record.epoch, dropped)
    entries = sorted(staged.entries.values(), key=lambda entry: entry.seq)
    hard_state = replace(replica.hard_state, base=record, promise=promise)
    agreed = _last_agreed(replica, staged)
    if replica.group_commit is not None:
        # Entries of the old epoch that still wait for the disk must not overwrite the new log.
        replica.group_commit.drop(staged.keep)
    if staged.snapshot is None:
        _replace_tail(replica, staged.keep, agreed, hard_state, entries, dropped)
    else:
        _replace_all(replica, staged.snapshot, hard_state, entries)
    replica.settled_seq = staged.keep
    replica.stable_seq = max(stable_seq, replica.settled_seq)
    for group in batched(entries, SETTLED_AT_ONCE, strict=False):
        replica.take(group)
        replica.note_stable(stable_seq)
    replica.note_stable(stable_seq)


def _dropped(replica: Replica, staged: StagedLog, record: BaseRecord) -> list[Entry]:
    """Returns the replica's entries that are missing from the new log, ascending.

    Committed entries are in every later epoch, so only those above ``settled_seq`` can be missing.
    A forced epoch, however, may be missing any entry. Versions whose entries the log has dropped
    or not yet received then count too, and an entry is reconstructed from each.
    """
    is_forced = replica.base_epoch < record.forced
    # Without a snapshot, the new log keeps everything that the old one has dropped.
    snapshot = staged.snapshot
    unlogged = _unlogged(replica, snapshot) if is_forced and snapshot is not None else ()
    held = replica.log.above(0 if is_forced else replica.settled_seq)
    missing = (entry for entry in chain(unlogged, held) if not staged.shows(entry, record))
    return sorted(missing, key=lambda entry: entry.seq)


def _unlogged(replica: Replica, snapshot: StagedSnapshot) -> Iterator[Entry]:
    """Yields an entry for each version that neither the log nor the snapshot has."""
    for key, version in replica.state.versions():
        if replica.log.get(version.seq) is not None or snapshot.state.read(key) == version:
            continue
        operation = Operation.DELETE if version.value is None else Operation.PUT
        yield Entry(version.epoch, version.seq, operation, key, version.value, None)


def _last_agreed(replica: Replica, staged: StagedLog) -> int:
    """Returns the position up to which the replica's entries are written, and in the new log."""
    if replica.group_commit is not None and replica.group_commit.has_unwritten:
        return staged.keep
    for entry in replica.log.above(staged.keep):
        if staged.entries.get(entry.seq) != entry:
            return entry.seq - 1
    return replica.held.max_seq


def _replace_tail(
    replica: Replica,
    keep: int,
    agreed: int,
    hard_state: HardState,
    entries: Sequence[Entry],
    dropped: Sequence[Entry],
) -> None:
    """Removes a replica's entries above ``agreed``, and writes the new ones that it lacks.

    After a restart, both logs are usually the same, and only the metadata is written.
    """
    held, storage = replica.held, replica.storage
    if storage is not None:
        stored = storage.hard_state
        stable = (stored.stable[0], min(stored.stable[1], keep))
        hard_state = replace(hard_state, checkpointed=stored.checkpointed, stable=stable)
        new = (entry for entry in entries if entry.seq > agreed or not held.holds(entry.seq))
        with replica.exit_on_failure():
            storage.replace_tail(hard_state, agreed, _encoded(new))
        hard_state = storage.hard_state
    replica.hard_state = hard_state
    if agreed == held.max_seq:
        return
    # A key remembers only its newest settled version, so all unsettled entries are rolled back.
    replica.state.revert_uncommitted()
    for entry in dropped:
        replica.idempotency.forget(entry)
    replica.log.drop_above(keep)
    replica.held = HeldPositions(keep)


def _replace_all(
    replica: Replica, snapshot: StagedSnapshot, hard_state: HardState, entries: Sequence[Entry]
) -> None:
    """Replaces everything that a replica holds by a snapshot and the entries after it."""
    storage, settings = replica.storage, replica.settings
    if storage is not None:
        reached = (hard_state.base.epoch if hard_state.base is not None else 0, snapshot.position)
        hard_state = replace(hard_state, checkpointed=reached, stable=reached)
        with replica.exit_on_failure():
            storage.switch(hard_state, _encoded(entries))
        hard_state = storage.hard_state
    replica.hard_state = hard_state
    replica.state, replica.idempotency = snapshot.state, snapshot.idempotency
    replica.log = EntryLog(settings.log_entries, settings.log_bytes)
    replica.log.last_dropped_seq = snapshot.position
    replica.held, replica.removed_seq = HeldPositions(snapshot.position), 0


def _encoded(entries: Iterable[Entry]) -> Iterator[tuple[int, int, bytes]]:
    return ((entry.epoch, entry.seq, encode(entry)) for entry in entries)
