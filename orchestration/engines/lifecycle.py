"""Turns a `ClusterSpec` into a running cluster: ``with open_cluster(spec) as cluster``."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from typing import cast

from orchestration.engines.capabilities import InjectsFaults, Promotes, SetsQuorum
from orchestration.engines.context import ClusterContext
from orchestration.engines.protocol import Cluster, FailoverCluster
from orchestration.engines.registry import find
from orchestration.engines.spec import ClusterSpec
from orchestration.errors import ClusterError


def create_cluster(spec: ClusterSpec, context: ClusterContext | None = None) -> Cluster:
    """Return the cluster that a spec describes, without starting it."""
    if spec.attached:
        # Imported by name, because background clusters are themselves built on this module.
        lookup = import_module("orchestration.engines.background.lookup")
        if background := lookup.serving(spec.attached.url):
            borrowed: Cluster = background.attach(spec.attached.url)
            return borrowed
    engine = find(spec.engine)
    if spec.attached and spec.place not in engine.places:
        raise ClusterError(
            f"The background cluster at {spec.attached.url} is no longer running, and Quorumeter "
            f"cannot attach to any other cluster of {engine.name}."
        )
    module = import_module(engine.module)
    create = getattr(module, "create_cluster", None)
    create = create or import_module("orchestration.compat.cluster").create_from_order
    cluster: Cluster = create(engine, spec, context or ClusterContext())
    return cluster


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
def running_cluster(cluster: Cluster, context: ClusterContext) -> Iterator[Cluster]:
    """Like `open_cluster`, for a cluster that has already been created."""
    try:
        with without_client_variables(cluster):
            cluster.start()
            yield cluster
    except BaseException:
        # The first error is the one to report, but the user must learn what is left to clean up.
        with context.held():
            try:
                cluster.stop()
            except ClusterError as problem:
                context.say(str(problem))
        raise
    with context.held():
        cluster.stop()


@contextmanager
def without_client_variables(cluster: Cluster) -> Iterator[None]:
    """Unset a local cluster's `Engine.client_variables`, for this process and those it starts.

    libpq reads the environment itself, and no connection parameter cancels PGSERVICE or PGTZ.
    """
    prefixes = getattr(cluster, "client_variables", ())
    hidden = {name: os.environ.pop(name) for name in [*os.environ] if name.startswith(prefixes)}
    try:
        yield
    finally:
        os.environ.update(hidden)


@contextmanager
def inspect_cluster(spec: ClusterSpec, context: ClusterContext | None = None) -> Iterator[Cluster]:
    """Connect to an existing cluster only to query it. Nothing is changed there."""
    cluster = create_cluster(spec, context)
    try:
        yield cluster
    finally:
        cluster.stop()


def for_failovers(cluster: Cluster) -> FailoverCluster:
    """Return the cluster, if it has the capabilities that a failover test needs."""
    # One at a time: before Python 3.12, a check for FailoverCluster would evaluate `leader_url`.
    if not all(isinstance(cluster, needed) for needed in (SetsQuorum, Promotes, InjectsFaults)):
        raise ClusterError(
            "This engine's cluster cannot fail over. It must implement SetsQuorum, Promotes and "
            "InjectsFaults."
        )
    return cast("FailoverCluster", cluster)
