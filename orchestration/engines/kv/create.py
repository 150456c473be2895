"""Chooses the class of a cluster of the built-in store by its location."""

import weakref

from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.kv.attached import AttachedKvCluster
from orchestration.engines.kv.client import NodeClient
from orchestration.engines.kv.cluster import KvCluster
from orchestration.engines.kv.compose import ComposeCluster
from orchestration.engines.kv.local import LocalKvCluster


def create_cluster(engine: Engine, spec: ClusterSpec, context: ClusterContext) -> KvCluster:
    del engine
    control = NodeClient.from_environment()
    kinds = {"local": LocalKvCluster, "attached": AttachedKvCluster, "compose": ComposeCluster}
    cluster: KvCluster = kinds[spec.place](spec, context, control)
    # `stop` does not close it, because the nodes may still be queried afterward.
    weakref.finalize(cluster, control.close)
    return cluster
