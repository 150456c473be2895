"""Writes what a part of a snapshot has changed into the log of a forced epoch.

A follower installs each part of a snapshot at once, so an unfinished one leaves its state ahead of
its log. An ordinary promotion finds the missing entries on other nodes. A forced one may not, and
the new leader would then have data that its log does not carry to followers.

The candidate may hold such a state, or may have copied it from another node. Either way the new
log begins with a snapshot of it, so that the disk and all followers get exactly that state.
"""

import asyncio
from collections.abc import Callable, Iterator

from kv_app.core.bounds import MAX_SEQ
from kv_app.core.membership import NO_POSITION, Position
from kv_app.core.messages import Entry, Operation, Version
from kv_app.replica.replica import Replica
from kv_app.replica.snapshot import CHARS_PER_CHUNK, KEYS_PER_CHUNK
from kv_app.replica.staging import StagedLog
from kv_app.replica.state import CONFIG_KEY, State, changes_of


def is_ahead_of_log(replica: Replica) -> bool:
    """Returns whether a snapshot has shown a replica the effects of entries that it lacks."""
    settled_seq = replica.settled_seq
    writes = replica.idempotency.remembered(MAX_SEQ, since=settled_seq)
    return (
        replica.removed_seq > settled_seq
        or any(replica.log.get(write.seq) is None for write in writes)
        or any(_settled_versions(replica.state, settled_seq))
    )


async def stage_own_state(
    replica: Replica, staged: StagedLog, check_promise: Callable[[], None]
) -> None:
    """Copies the settled state of a sealed replica, as if it were the snapshot of another node."""
    staged.begin_snapshot()
    for versions in _settled_versions(replica.state):
        staged.install(versions)
        await asyncio.sleep(0)
        check_promise()
    staged.restore(list(replica.idempotency.remembered(replica.settled_seq)))
    staged.finish_snapshot(replica.settled_seq)


def log_unlogged(staged: StagedLog, epoch: int) -> int:
    """Appends an entry for each version that is newer than a complete log; returns how many."""
    if staged.snapshot is None:
        return 0
    newest: dict[str, Position] = {}
    for entry in staged.entries.values():
        for key, _ in changes_of(entry):
            newest[key] = max(entry.position, newest.get(key, NO_POSITION))
    unlogged = [
        (key, version.value)
        for versions in _settled_versions(staged.snapshot.state, staged.keep)
        for key, version in versions.items()
        if key != CONFIG_KEY and version.position > newest.get(key, NO_POSITION)
    ]
    for seq, (key, value) in enumerate(unlogged, staged.held.contiguous + 1):
        operation = Operation.DELETE if value is None else Operation.PUT
        staged.take([Entry(epoch, seq, int(operation), key, value, None)])
    return len(unlogged)


def _settled_versions(state: State, since: int = 0) -> Iterator[dict[str, Version]]:
    for _, versions, _ in state.settled_chunks(KEYS_PER_CHUNK, CHARS_PER_CHUNK, since):
        yield versions
