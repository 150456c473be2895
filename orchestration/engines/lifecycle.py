"""Turns a `ClusterSpec` into a running cluster: ``with open_cluster(spec) as cluster``."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from copy import replace
from typing import cast

from orchestration.engines.background import lookup
from orchestration.engines.base.administration import ClusterAdministration
from orchestration.engines.base.attached import AttachedCluster
from orchestration.engines.base.startup import new_cluster, running_cluster
from orchestration.engines.interface.administration import Administration
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.protocol import Cluster, for_failovers
from orchestration.engines.interface.registry import find
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.interface.status import Leftover
from orchestration.errors import ClusterError, QuorumeterError

__all__ = [
    "administer_attached",
    "create_cluster",
    "for_failovers",
    "inspect_cluster",
    "leftover_of",
    "open_cluster",
]


def create_cluster(spec: ClusterSpec, context: ClusterContext | None = None) -> Cluster:
    """Return the cluster that a spec describes, without starting it."""
    if spec.attached and (background := lookup.serving(spec.attached.url)):
        return cast("Cluster", background.attach(spec.attached.url))
    engine = find(spec.engine)
    if spec.attached and spec.place not in engine.places:
        raise ClusterError(
            f"The background cluster at {spec.attached.url} is no longer running, and Quorumeter "
            f"cannot attach to any other cluster of {engine.name}."
        )
    context = context or ClusterContext()
    if spec.attached and lookup.with_node(spec.attached.url):
        context = replace(context, is_background=True)
    return new_cluster(engine, spec, context)


@contextmanager
def open_cluster(spec: ClusterSpec, context: ClusterContext | None = None) -> Iterator[Cluster]:
    """Start a cluster or attach to it. On exit, stop it or restore its settings.

    That includes a failed start, and a stop signal waits until the cleanup is done.

    Raises:
        ClusterError: The cluster did not start, or the cleanup failed.
    """
    context = context or ClusterContext()
    with running_cluster(create_cluster(spec, context), context) as cluster:
        yield cluster


@contextmanager
def inspect_cluster(spec: ClusterSpec, context: ClusterContext | None = None) -> Iterator[Cluster]:
    """Connect to an existing cluster only to query it. Nothing is changed there."""
    cluster = create_cluster(spec, context)
    try:
        yield cluster
    finally:
        cluster.stop()


def leftover_of(spec: ClusterSpec, context: ClusterContext) -> Leftover | None:
    """Return what another run has changed in an existing cluster, as far as this login can see."""
    with suppress(QuorumeterError), inspect_cluster(spec, context) as cluster:
        if isinstance(cluster, AttachedCluster):
            return cluster.leftover()
    return None


@contextmanager
def administer_attached(spec: ClusterSpec, context: ClusterContext) -> Iterator[Administration]:
    with inspect_cluster(spec, context) as cluster:
        yield ClusterAdministration(spec, cluster, context.secret)
