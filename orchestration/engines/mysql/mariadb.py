"""What is specific to MariaDB: a commit waits for at most one replica, and a GTID is a number."""

import sys
from collections.abc import Mapping
from typing import Any

from orchestration.engines.base.cluster import by_location
from orchestration.engines.base.programs import tool_of
from orchestration.engines.mysql.attached import AttachedSemiSync
from orchestration.engines.mysql.local import EMPTY, LocalSemiSync
from orchestration.engines.mysql.queries import SemiSyncQueries

SETTING = "rpl_semi_sync_master_enabled"
ACCOUNTS = """SET sql_log_bin = 0;
DELETE FROM mysql.global_priv WHERE User <> 'mariadb.sys';
FLUSH PRIVILEGES;
CREATE USER {user}@'{host}' IDENTIFIED BY '{secret}';
GRANT ALL ON *.* TO {user}@'{host}' WITH GRANT OPTION;
"""
CHANGE = """CHANGE MASTER TO MASTER_HOST=%s, MASTER_PORT=%s, MASTER_USER=%s, MASTER_PASSWORD=%s,
MASTER_USE_GTID=slave_pos, MASTER_CONNECT_RETRY=1, MASTER_SSL=0, MASTER_SSL_VERIFY_SERVER_CERT=0
"""


class MariadbQueries(SemiSyncQueries):
    def _applied(self, url: str) -> int:
        """The number of a server's last transaction, from its GTID."""
        return number_of(self._ask(url, "SELECT @@gtid_current_pos")[0][0], self._domain())

    def _domain(self) -> int:
        """The GTID domain of the primary's transactions."""
        return 0

    def _settings_for(self, k: int) -> dict[str, int]:
        return {SETTING: k}

    def _replication(self, url: str) -> dict[str, Any]:
        return next(iter(self._ask_by_name(url, "SHOW ALL SLAVES STATUS")), {})


class MariadbCluster(MariadbQueries, LocalSemiSync):
    # Since version 11.4, servers and clients would use TLS, unlike with the other engines.
    server_flags = client_options = ("--skip-ssl",)
    client_program, dump_program = "mariadb", "mariadb-dump"
    read_only = "read_only"
    # MariaDB has no super_read_only. Before version 10.11, SUPER also overrides read_only.
    obeying_read_only = (
        "SET GLOBAL log_bin_trust_function_creators = ON",  # or creating a trigger needs SUPER
        "REVOKE READ_ONLY ADMIN, SUPER ON *.* FROM CURRENT_USER",
    )
    accounts, replica, change = ACCOUNTS, "SLAVE", CHANGE

    def _own_options(self) -> dict[str, object]:
        return {
            "gtid-strict-mode": 1,
            # A replica that stops waits up to 1 s for its primary, which may be frozen.
            "rpl-semi-sync-slave-kill-conn-timeout": 1,
        }

    def _make_database(self) -> None:
        options = ["--no-defaults", "--auth-root-authentication-method=normal", "--skip-test-db"]
        if sys.platform == "win32":
            options = []  # there it is another program, which has none of them
        installer = tool_of(self.program, "mariadb-install-db")
        self.run(installer, *options, f"--datadir={self.home / EMPTY}")

    def _copy_data(self, url: str) -> None:
        self._dump_and_load(url, "--master-data", "--gtid")
        # Otherwise, once promoted, it would treat a replica at this position as diverged.
        ((position,),) = self._ask(url, "SELECT @@gtid_slave_pos")  # in one statement it hangs
        self._ask(url, "SET GLOBAL gtid_binlog_state = %s", position)

    def _replicated(self, url: str) -> int:
        return number_of(self._ask(url, "SELECT @@gtid_slave_pos")[0][0])

    def _received(self, url: str, replication: Mapping[str, Any]) -> int:
        del url
        return number_of(replication["Gtid_IO_Pos"])


class AttachedMariadb(MariadbQueries, AttachedSemiSync):
    monitor_privilege = "REPLICA MONITOR"

    def _missing_admin_privilege(self) -> str:
        """Tested by listing the replicas, which requires the same privilege as changing k."""
        return "REPLICATION MASTER ADMIN" if self._is_denied("SHOW SLAVE HOSTS") else ""

    def _refuse_filter(self) -> None:
        # This requires BINLOG MONITOR. Without that privilege, `make_place` detects a filter.
        if not self._is_denied("SHOW MASTER STATUS"):
            super()._refuse_filter()

    def _last_logged(self) -> str:
        return str(self._ask(self.leader_url, "SELECT @@last_gtid")[0][0])

    def _domain(self) -> int:
        return int(self._ask(self.leader_url, "SELECT @@gtid_domain_id")[0][0])


def number_of(position: str, domain: int = 0) -> int:
    """A domain's last transaction: 42 for domain 0 in "0-1-42,1-1-7"."""
    gtids = [gtid.split("-") for gtid in position.split(",") if gtid]
    return next((int(gtid[2]) for gtid in gtids if int(gtid[0]) == domain), 0)


create_cluster = by_location(MariadbCluster, AttachedMariadb)
