"""Replicas and leaders built as a node builds them, for tests of one side in isolation."""

import secrets
import time
from collections.abc import Callable

from kv_app.core.membership import HardState, Promise
from kv_app.errors import StorageError
from kv_app.replica.replica import Replica
from kv_app.roles.leader import Leader
from kv_app.roles.opening import FIRST_EPOCH
from kv_app.settings import Settings
from kv_app.storage.database import Storage


def make_replica(
    settings: Settings,
    storage: Storage | None = None,
    on_failure: Callable[[StorageError], None] | None = None,
) -> Replica:
    """Returns a replica recovered from a disk, or an empty one."""
    hard_state = HardState(settings.node_id, settings.role, secrets.token_hex(8))
    return Replica(settings, hard_state, storage, on_failure)


def forming_leader(
    settings: Settings,
    storage: Storage | None = None,
    on_failure: Callable[[StorageError], None] | None = None,
    now_ns: Callable[[], int] = time.perf_counter_ns,
) -> Leader:
    """Returns the leader of a cluster that has not formed yet, before it connects."""
    replica = make_replica(settings, storage, on_failure)
    if not replica.hard_state.cluster_id:
        replica.save(cluster_id=secrets.token_hex(8))
    return Leader(replica, Promise(FIRST_EPOCH, settings.node_id, "first"), now_ns=now_ns)
