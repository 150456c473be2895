"""The engine mysql, as far as it differs from mariadb."""

from dataclasses import replace
from typing import Final

from orchestration.engines.engine import Manual, Program
from orchestration.engines.mariadb import MARIADB

MYSQL: Final = replace(
    MARIADB,
    name="mysql",
    title="MySQL, semi-synchronous",
    module="orchestration.engines.mysql.cluster",
    client="mariadb",
    places={"local": 15.0, "attached": 0.0},
    acks={
        **MARIADB.acks,
        "fsync": "the replica has flushed the write to its relay log, and the source has flushed "
        "it to disk",
    },
    schemes=("mysql",),
    largest_k=0,
    promise=(
        "A commit that replicas acknowledged survives the failure of the source, provided that "
        "one of those replicas is promoted. After a timeout, replication becomes asynchronous. "
        "Clients get no error; only a status variable shows the change."
    ),
    program=Program(
        "mysqld",
        places=("/usr/sbin/mysqld",),
        conda="mysql-server mysql-client",
        unless="MariaDB",
        oldest="8.0.30",
    ),
    settings={
        name.replace("master", "source"): values for name, values in MARIADB.settings.items()
    },
    leader_noun="source",
    manual=Manual(
        too_few=(
            "commits block until `rpl_semi_sync_source_timeout` expires, and then succeed "
            "without waiting for a replica"
        ),
        next_leader=(
            "Promote a replica manually, or use a tool such as Orchestrator to automate failover."
        ),
    ),
    lag_unit="entry",
)
