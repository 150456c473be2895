"""The interface of version 0.2.0, with which a released program starts a cluster."""

from orchestration.engines.base.released_cluster import (
    Cluster,
    ClusterOrder,
    with_released_interface,
)
from orchestration.engines.interface.polling import wait_until
from orchestration.engines.interface.registry import find
from orchestration.engines.interface.replica_check import Parity, ReplicaParity
from orchestration.engines.interface.status import ClusterInfo as Facts
from orchestration.engines.interface.status import (
    FollowerPosition,
    Node,
    Positions,
    Quorum,
    Written,
)
from orchestration.engines.lifecycle import create_cluster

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
