"""Chooses between a local PostgreSQL cluster and an existing one."""

from orchestration.engines.context import ClusterContext
from orchestration.engines.engine import Engine
from orchestration.engines.postgres.attached import AttachedPostgres
from orchestration.engines.postgres.local import PostgresCluster
from orchestration.engines.protocol import Cluster
from orchestration.engines.spec import ClusterSpec


def create_cluster(engine: Engine, spec: ClusterSpec, context: ClusterContext) -> Cluster:
    return (AttachedPostgres if spec.attached else PostgresCluster)(engine, spec, context)
