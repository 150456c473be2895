"""Writes what a part of a snapshot has changed into the log of a forced epoch.

A follower installs each part of a snapshot at once, so an unfinished one leaves its state ahead of
its log. An ordinary promotion finds the missing entries on other nodes. A forced one may not, and
the new leader would then have data that its log does not carry to followers.
"""

from collections.abc import Iterator

from kv_app.core.membership import NO_POSITION, Position
from kv_app.core.messages import Entry, Operation
from kv_app.replica.replica import Replica
from kv_app.replica.snapshot import CHARS_PER_CHUNK, KEYS_PER_CHUNK
from kv_app.replica.staging import StagedLog
from kv_app.replica.state import CONFIG_KEY, changes_of


def log_unlogged(replica: Replica, staged: StagedLog, epoch: int) -> int:
    """Appends an entry for each change that a complete staged log lacks; returns how many."""
    if staged.snapshot is not None or not staged.keep:  # nothing of the replica's state stays
        return 0
    changes = dict(_unlogged(replica, staged))
    changes.pop(CONFIG_KEY, None)
    for seq, (key, value) in enumerate(changes.items(), staged.held.contiguous + 1):
        operation = Operation.DELETE if value is None else Operation.PUT
        staged.take([Entry(epoch, seq, int(operation), key, value, None)])
    return len(changes)


def _unlogged(replica: Replica, staged: StagedLog) -> Iterator[tuple[str, str | None]]:
    """Yields the keys that a snapshot has removed or changed, unless the log has newer entries."""
    newest: dict[str, Position] = {}
    for entry in staged.entries.values():
        for key, _ in changes_of(entry):
            newest[key] = max(entry.position, newest.get(key, NO_POSITION))
    state = replica.state
    for entry in replica.log.above(0):
        for key, value in changes_of(entry):
            is_removed = value is not None and state.read(key) is None
            if is_removed and entry.position >= newest.get(key, NO_POSITION):
                yield key, None
    for _, versions, _ in state.settled_chunks(KEYS_PER_CHUNK, CHARS_PER_CHUNK, staged.keep):
        for key, version in versions.items():
            if version.position > newest.get(key, NO_POSITION):
                yield key, version.value
