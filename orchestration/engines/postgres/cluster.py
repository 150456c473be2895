"""Chooses between a local PostgreSQL cluster and an existing one."""

from orchestration.engines.base.cluster import by_location
from orchestration.engines.postgres.attached import AttachedPostgres
from orchestration.engines.postgres.local import PostgresCluster

create_cluster = by_location(PostgresCluster, AttachedPostgres)
