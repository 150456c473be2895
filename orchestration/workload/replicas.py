"""Compares the replicas after a load has stopped."""

import math
from collections.abc import Callable
from contextlib import suppress
from copy import replace

from orchestration.config.custom_workload import CustomWorkload
from orchestration.engines.base.attached import AttachedCluster
from orchestration.engines.interface.capabilities import positions_of
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.protocol import Cluster
from orchestration.engines.interface.replica_check import (
    SETTLE_TIMEOUT_S,
    Parity,
    compare_positions,
)
from orchestration.errors import ClusterError


def compare_after(
    custom: CustomWorkload | None, cluster: Cluster, engine: Engine, *, is_shared: bool
) -> Parity:
    """Compare the replicas after a load has stopped: key by key, or else by log position.

    Args:
        custom: None for a built-in workload.
        is_shared: whether the cluster may have other clients.
    """
    parity = _compare(custom, cluster, engine, is_shared=is_shared)
    if not isinstance(cluster, AttachedCluster):
        return parity
    return replace(parity, connected=result_or_none(cluster.connected_followers))


def _compare(
    custom: CustomWorkload | None, cluster: Cluster, engine: Engine, *, is_shared: bool
) -> Parity:
    if custom is None or custom.kind == "key-value":
        return cluster.compare()
    if engine.serves_http_users:
        position = _leader_position(cluster)
        parity = cluster.compare()
        # The user's keys cannot be told from those of another client that is still writing.
        has_other_writer = is_shared and _leader_position(cluster) != position
        if parity.status == "match" or not has_other_writer:
            return parity
    return compare_positions(cluster, timeout_s=SETTLE_TIMEOUT_S if is_shared else math.inf)


def result_or_none[T](ask: Callable[[], T]) -> T | None:
    """A cluster's answer; None if it fails, which the comparison of the replicas will report."""
    with suppress(ClusterError):
        return ask()
    return None


def _leader_position(cluster: Cluster) -> int | None:
    positions = result_or_none(lambda: positions_of(cluster))
    return positions.leader if positions else None
