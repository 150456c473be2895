"""MySQL and MariaDB, with semi-synchronous replication.

`queries`, `local` and `attached` contain the shared code, and `mysql` and `mariadb` the rest.
"""

import re
from collections.abc import Mapping
from copy import replace
from typing import Final
from urllib.parse import unquote

from orchestration.engines.interface.address import AddressUse
from orchestration.engines.interface.engine import (
    Engine,
    Manual,
    Program,
    in_homebrew,
    in_program_files,
)
from orchestration.engines.interface.revealed import Revealed
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.interface.unknown import HiddenQuorum
from orchestration.engines.mysql.revealed import other_replication

LOCAL_DATABASE: Final = "quorumeter"
# Also matches the modes of JDBC drivers, as in jdbc:mysql:replication://.
_SCHEME: Final = re.compile(r"(?:jdbc:)?(\w+)(?:[+:][\w:]+)?://")


class MysqlFamily(Engine):
    def recognizes(self, address: str) -> bool:
        match = _SCHEME.match(address)
        return match is not None and match[1] in self.schemes

    def parse_address(self, address: str, option: str) -> str:
        from orchestration.engines.mysql.address import check_address  # noqa: PLC0415 - on demand

        return check_address(address, "MySQL and MariaDB", option)

    def cluster_address(self, url: str) -> str:
        """Servers on one host can differ in their socket alone."""
        sockets = re.findall(r"[?&](?:unix_)?socket=([^&]*)", url)
        return " ".join([super().cluster_address(url), *map(unquote, sockets)])

    def unused_parameters(self, use: AddressUse) -> Mapping[str, tuple[str, ...]]:
        from orchestration.engines.mysql import address  # noqa: PLC0415 - on demand

        return address.unused_parameters(use)

    def hidden_quorum(self, revealed: Revealed) -> HiddenQuorum | None:
        """A sweep requires a semi-synchronous replica, so it is impossible if k is hidden."""
        if other := other_replication(revealed.settings):
            return HiddenQuorum(owner=other, can_sweep=False)
        hidden = super().hidden_quorum(revealed)
        return replace(hidden, can_sweep=False) if hidden else None

    def sql_url(self, spec: ClusterSpec, leader_url: str) -> str:
        from orchestration.load.connections.mysql import url  # noqa: PLC0415 - on demand

        database = url.database_of(spec.attached.url) if spec.attached else LOCAL_DATABASE
        return url.with_database(leader_url, database)

    def stored_password(self, address: str) -> str:
        from orchestration.engines.mysql.address import resolve  # noqa: PLC0415 - on demand

        return resolve(address).password


MARIADB: Final = MysqlFamily(
    name="mariadb",
    title="MariaDB, semi-synchronous (k is 0 or 1)",
    module="orchestration.engines.mysql.mariadb",
    has_one_thread=False,
    places={"local": 8.0, "attached": 0.0},
    schemes=("mysql", "mariadb"),
    reads=("leader", "followers"),
    acks={
        "memory": (
            "the replica has appended the write to its relay log, but has not flushed it to disk"
        ),
        "fsync": (
            "the replica has flushed the write to its relay log, and the primary has flushed it "
            "to disk"
        ),
    },
    largest_k=1,
    library="pymysql[rsa]",
    promise=(
        "A commit that a replica acknowledged survives the failure of the primary, provided that "
        "this replica is promoted. After a timeout, replication becomes asynchronous. Clients "
        "get no error; only a status variable shows the change."
    ),
    program=Program(
        "mariadbd",
        places=(
            "/usr/sbin/mariadbd",
            "/usr/sbin/mysqld",
            *in_homebrew("mariadb", "mariadbd"),
            in_program_files("MariaDB *", "mariadbd"),
        ),
        package="mariadb-server",
        says="MariaDB",  # MySQL has a mysqld, too
        tools=("mariadb-install-db", "mariadb-dump", "mariadb"),
    ),
    has_password=True,
    password_variable="MYSQL_PWD",  # noqa: S106 - a name
    needs_disk=True,
    settings={
        "rpl_semi_sync_master_wait_point": {
            "AFTER_SYNC": "a write becomes visible only after a replica has acknowledged it",
            "AFTER_COMMIT": "a write becomes visible before a replica has acknowledged it",
        },
        "rpl_semi_sync_master_timeout": {
            # Shorter than the default of 10 s, at which the load generator gives up.
            "5000": "a commit waits up to 5 s, and then replication becomes asynchronous",
            "4294967295": "a commit waits up to 49 days",
        },
    },
    delay_ms=(0.0, 0.0),
    promotes=("quorum", "most-received", "most-applied"),
    runbook="orchestration.engines.mysql.runbook",
    probe="orchestration.engines.mysql.probe",
    leader_noun="primary",
    follower_noun="replica",
    default_ack="fsync",
    fallback_s=5.0,
    has_row_locks=True,
    app_variables={
        "MYSQL_HOST": "DATABASE_HOST",
        "MYSQL_TCP_PORT": "DATABASE_PORT",
        "MYSQL_PWD": "DATABASE_PASSWORD",
    },
    has_sql=True,
    without_fallback=("rpl_semi_sync_master_timeout=4294967295",),
    timeout_parameters="read_timeout=5",
    has_online_demotion=True,
    read_only_error=b"\xff\x0a\x05#HY000",  # an ERR packet with the number 1290
    read_only_remedy=(
        "Discard a connection after error 1290. A check of new connections does not cover a "
        "switchover."
    ),
    manual=Manual(
        too_few=(
            "commits block at most until `rpl_semi_sync_master_timeout` expires, and then "
            "succeed without waiting for a replica"
        ),
        next_leader=(
            "Promote a replica manually, or use a tool such as MaxScale to automate failover."
        ),
    ),
    lag_unit="transaction",
)

MYSQL: Final = replace(
    MARIADB,
    name="mysql",
    title="MySQL, semi-synchronous",
    module="orchestration.engines.mysql.mysql",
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
        places=(
            "/usr/sbin/mysqld",
            "/usr/local/mysql/bin/mysqld",
            *in_homebrew("mysql", "mysqld"),
            in_program_files("MySQL/MySQL Server *", "mysqld"),
        ),
        conda="mysql-server mysql-client",
        unless="MariaDB",
        oldest="8.0.30",
        tools=("mysqldump", "mysql"),
    ),
    settings={
        name.replace("master", "source"): values for name, values in MARIADB.settings.items()
    },
    without_fallback=("rpl_semi_sync_source_timeout=4294967295",),
    leader_noun="source",
    manual=Manual(
        too_few=(
            "commits block at most until `rpl_semi_sync_source_timeout` expires, and then "
            "succeed without waiting for a replica"
        ),
        next_leader=(
            "Promote a replica manually, or use a tool such as Orchestrator to automate failover."
        ),
    ),
)
