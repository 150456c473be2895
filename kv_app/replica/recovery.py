"""Opens and reads a node's disk at startup, and exits the process if the disk fails."""

import logging
import os
import sys
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path

from kv_app.addresses import own_url, recorded_url
from kv_app.core.log import EntryLog, HeldPositions, estimated_bytes
from kv_app.core.membership import BaseRecord, HardState, Role
from kv_app.errors import StorageError
from kv_app.replica.idempotency import IdempotencyIndex
from kv_app.replica.state import State
from kv_app.settings import Settings
from kv_app.storage.checkpoints import Margin
from kv_app.storage.database import Storage

logger = logging.getLogger("kv_app")


@dataclass(frozen=True, slots=True)
class Recovered:
    """What a node's disk held.

    Attributes:
        state: All versions, including those of entries that may not be committed.
        held: The positions that the node holds.
        idempotency: The idempotency keys of its writes.
        log: The entries that are not checkpointed yet, as far as its limits allow.
        margin: Which of them are too new to be checkpointed.
    """

    state: State
    held: HeldPositions
    idempotency: IdempotencyIndex
    log: EntryLog
    margin: Margin


def open_disk(settings: Settings) -> Storage | None:
    """Opens or creates a node's database; returns None without a ``DATA_DIR``.

    Raises:
        StorageError: The contents of ``DATA_DIR`` cannot be used; the message says what to do.
    """
    if settings.data_dir is None:
        return None
    storage = open_storage(settings.data_dir, settings.node_id, settings.role)
    if storage.notice:
        logger.warning("%s", storage.notice)
    return storage


def open_storage(data_dir: Path, node_id: str, role: Role) -> Storage:
    """Imports RocksDB only now, so that a node without a ``DATA_DIR`` runs where it is missing."""
    if not find_spec("rocksdict"):
        raise StorageError(
            "DATA_DIR needs the package rocksdict, which is not installed. Install Quorumeter "
            "with Python 3.14, where it is included."
        )
    from kv_app.storage import opening  # noqa: PLC0415 - as above

    return opening.open_storage(data_dir, node_id, role)


def recover(
    storage: Storage | None, idempotency_keys: int, log: EntryLog | None = None
) -> Recovered:
    """Reads the contents of the disk; without a disk the result is empty.

    It syncs first (rule 32). After a process crash, writes that were never synced may still be in
    the page cache. A node could report them to others, and then lose them in a power failure.

    Args:
        storage: The node's database.
        idempotency_keys: How many idempotency keys are remembered.
        log: An empty log for the entries; a log without limits if not given.

    Raises:
        StorageError: The disk failed, or its data is corrupt.
    """
    state, idempotency, margin = State(), IdempotencyIndex(idempotency_keys), Margin()
    if log is None:
        log = EntryLog(sys.maxsize, sys.maxsize)
    if storage is None:
        return Recovered(state, HeldPositions(), idempotency, log, margin)
    storage.sync()
    log.last_dropped_seq = storage.hard_state.checkpointed[1]
    held = HeldPositions(log.last_dropped_seq)
    for key, version in storage.versions():
        state.install(key, version)
    for write in storage.remembered():
        idempotency.restore(write)
    _, stable_seq = storage.hard_state.stable
    for entry in storage.entries():
        held.add(entry.seq)
        log.extend((entry,))
        settled_seq = min(stable_seq, held.contiguous)
        if entry.seq <= settled_seq:
            state.apply(entry)
            log.trim(settled_seq)
        else:  # it may be uncommitted, so a new epoch can roll it back
            state.apply_unsettled(entry)
        idempotency.remember(entry)
        margin.note(settled_seq, estimated_bytes(entry))
    return Recovered(state, held, idempotency, log, margin)


def stored_role(hard_state: HardState, settings: Settings) -> Role:
    """Returns the role that a node was created with; another role in its settings is ignored."""
    if hard_state.role is not settings.role:
        logger.warning(
            "ROLE=%s is ignored, because DATA_DIR belongs to a %s.", settings.role, hard_state.role
        )
    return hard_state.role


def has_led(hard_state: HardState, base: BaseRecord) -> bool:
    """Returns whether a node was the leader of its base's epoch, and has kept its data since."""
    return (base.leader_id, base.leader_incarnation) == (hard_state.node_id, hard_state.incarnation)


def other_members(base: BaseRecord, settings: Settings) -> str:
    """Returns a clause about the cluster's members if the settings name others, else ""."""
    if settings.role is not Role.LEADER or not settings.follower_urls:
        return ""
    members = base.config.members
    own = own_url(members, settings.node_id, settings.advertise_url)
    recorded = {member.url for member in members} - {own}
    named = {recorded_url(members, url) for url in settings.follower_urls}
    if named - {settings.advertise_url} == recorded:
        return ""
    others = ", ".join(sorted(recorded)) or "none"
    return (
        "the members of a cluster cannot change, and this node's cluster was created with "
        f"these other members: {others}"
    )


# --------------------------------------------------------------------------------------------------
# Exits the process when the disk fails.

EXIT_STORAGE = 74  # EX_IOERR of sysexits.h


def exit_process(error: StorageError) -> None:
    """Exits immediately, because the contents of the disk are unknown after a failed write.

    The sync is not retried: the kernel may have dropped the data, and report the next sync as a
    success. Waiting clients get no response, so their outcome is unknown.
    """
    logger.critical(
        "The node is exiting: %s. It had synced every write that it acknowledged.", error
    )
    sys.stderr.flush()
    os._exit(EXIT_STORAGE)
