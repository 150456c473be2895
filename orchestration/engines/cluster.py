"""The interface of version 0.2.0, with which a released program starts a cluster."""

from orchestration.engines.lifecycle import create_cluster
from orchestration.engines.polling import wait_until
from orchestration.engines.registry import find
from orchestration.engines.released_cluster import Cluster, ClusterOrder, with_released_interface
from orchestration.engines.replica_check import Parity, ReplicaParity
from orchestration.engines.status import ClusterInfo as Facts
from orchestration.engines.status import (
    FollowerPosition,
    Node,
    Positions,
    Quorum,
    Written,
)

__all__ = [
    "Cluster",
    "ClusterOrder",
    "Facts",
    "FollowerPosition",
    "Node",
    "Parity",
    "Positions",
    "Quorum",
    "ReplicaParity",
    "Written",
    "make_cluster",
    "wait_until",
]


def make_cluster(engine: str, order: ClusterOrder) -> Cluster:
    """Return a cluster of this engine, not started yet."""
    return with_released_interface(create_cluster(order.spec(find(engine).name), order.context()))
