"""Has an engine create a cluster, and runs it. `lifecycle` also knows background clusters."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module

from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.protocol import Cluster
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.errors import CleanupError, ClusterError, QuorumeterError
from orchestration.system.interrupt import Interrupted


def new_cluster(engine: Engine, spec: ClusterSpec, context: ClusterContext) -> Cluster:
    cluster: Cluster = import_module(engine.module).create_cluster(engine, spec, context)
    return cluster


@contextmanager
def running_cluster(cluster: Cluster, context: ClusterContext) -> Iterator[Cluster]:
    """Like `open_cluster`, for a cluster that has already been created."""
    is_stopped = False
    try:
        with without_client_variables(cluster):
            cluster.start()
            yield cluster
        with context.held():
            is_stopped = True
            cluster.stop()
    except BaseException as error:
        if is_stopped:
            raise
        with context.held():
            try:
                cluster.stop()
            except ClusterError as problem:
                # The first error is the one to raise, unless a user's cluster remains changed.
                if isinstance(problem, CleanupError) and isinstance(
                    error, QuorumeterError | Interrupted
                ):
                    context.say(
                        f"The run was {error}." if isinstance(error, Interrupted) else str(error)
                    )
                    raise
                context.say(str(problem))
        raise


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
