"""The built-in store as an engine."""

import weakref
from pathlib import Path

from orchestration.engines.cluster import ClusterOrder
from orchestration.engines.kv.attached import AttachedCluster
from orchestration.engines.kv.client import NodeClient
from orchestration.engines.kv.cluster import KvCluster, LocalCluster
from orchestration.engines.kv.compose import ComposeCluster


def make_cluster(order: ClusterOrder) -> KvCluster:
    control = NodeClient.from_environment()
    cluster: KvCluster
    if order.place == "local":
        cluster = LocalCluster(order, order.log_dir or Path(), control)
    else:
        kind = AttachedCluster if order.place == "attached" else ComposeCluster
        cluster = kind(order, control)
    # Not closed by `stop`: the nodes may be asked after it, too.
    weakref.finalize(cluster, control.close)
    return cluster
