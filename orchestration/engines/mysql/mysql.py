"""What is specific to MySQL: a commit waits for k replicas, and GTIDs are sets.

Version 8.0.22 introduced the terms source and replica in statements, and 8.0.26 added a plugin that
uses them in its variables. A deployment may use the older terms in either.
"""

import re
import sys
from collections.abc import Mapping
from typing import Any

from orchestration.engines.base.cluster import by_location
from orchestration.engines.mysql.attached import AttachedSemiSync
from orchestration.engines.mysql.dialect import Dialect
from orchestration.engines.mysql.local import EMPTY, LocalSemiSync
from orchestration.engines.mysql.queries import SemiSyncQueries, with_mariadb_names

SWITCHES = "SHOW GLOBAL VARIABLES WHERE Variable_name RLIKE 'rpl_semi_sync_(master|source)_enabled'"


class MysqlQueries(SemiSyncQueries):
    def _applied(self, url: str) -> int:
        """How many transactions a server has executed."""
        return count_of(self._executed(url))

    def _executed(self, url: str) -> str:
        return str(self._ask(url, "SELECT @@global.gtid_executed")[0][0])

    def _executed_of_source(self, url: str) -> int:
        """How many of the source's transactions a server has executed."""
        executed = self._executed(self.leader_url)
        ((missing,),) = self._ask(url, "SELECT GTID_SUBTRACT(%s, @@global.gtid_executed)", executed)
        return count_of(executed) - count_of(missing)

    def _settings_for(self, k: int) -> dict[str, int]:
        switches = self._ask(self.leader_url, SWITCHES)
        dialect = Dialect(has_old_names=any("master" in name for name, _ in switches))
        return {dialect.count: k, dialect.switch: 1} if k else {dialect.switch: 0}

    def _replication(self, url: str) -> dict[str, Any]:
        return with_mariadb_names(self._show(url, "REPLICA STATUS", "SLAVE STATUS"))


# --------------------------------------------------------------------------------------------------
# MySQL on this machine.

# Each server executes this, so it is not replicated. One statement per line.
ACCOUNTS = """SET sql_log_bin = 0;
DROP USER root@localhost;
CREATE USER {user}@'{host}' IDENTIFIED BY '{secret}';
GRANT ALL ON *.* TO {user}@'{host}' WITH GRANT OPTION;
"""
# Without TLS, whose records the relay would delay one by one; then the password needs the RSA key.
CHANGE = """CHANGE REPLICATION SOURCE TO SOURCE_HOST=%s, SOURCE_PORT=%s, SOURCE_USER=%s,
SOURCE_PASSWORD=%s, SOURCE_AUTO_POSITION=1, SOURCE_CONNECT_RETRY=1, SOURCE_RETRY_COUNT=86400,
SOURCE_SSL=0, GET_SOURCE_PUBLIC_KEY=1
"""


class MysqlCluster(MysqlQueries, LocalSemiSync):
    """Servers on this machine."""

    # On Windows, the process that we measure and stop would otherwise only monitor the real server.
    server_flags = ("--no-monitor",) if sys.platform == "win32" else ()
    client_program, client_options = "mysql", ("--get-server-public-key",)
    dump_program, dump_options = "mysqldump", ("--set-gtid-purged=OFF",)
    read_only = "super_read_only"
    accounts, replica, change = ACCOUNTS, "REPLICA", CHANGE

    def _own_options(self) -> dict[str, object]:
        return {
            "gtid-mode": "ON",
            "enforce-gtid-consistency": "ON",
            "auto-generate-certs": "OFF",  # clients would use TLS, unlike with the other engines
            "mysqlx": "OFF",  # a second port
            "performance-schema": "OFF",  # 200 MB
            "secure-file-priv": "NULL",
        }

    def _make_database(self) -> None:
        folder = self.home / EMPTY
        small = (
            "--innodb-redo-log-capacity=8M",
            "--performance-schema=OFF",
            "--auto-generate-certs=OFF",
        )
        self.run(
            self.program,
            "--no-defaults",
            "--console",
            "--initialize-insecure",
            f"--datadir={folder}",
            *small,
        )
        (folder / "auto.cnf").unlink()  # each server generates its own UUID

    def _copy_data(self, url: str) -> None:
        self._dump_and_load(url, "--set-gtid-purged=ON")

    def _replicated(self, url: str) -> int:
        return self._executed_of_source(url)

    def _received(self, url: str, replication: Mapping[str, Any]) -> int:
        sets = replication["Retrieved_Gtid_Set"], replication["Executed_Gtid_Set"]
        ((waiting,),) = self._ask(url, "SELECT GTID_SUBTRACT(%s, %s)", *sets)
        return count_of(sets[1]) + count_of(waiting)


def count_of(gtids: str) -> int:
    """The number of transactions in a set of GTIDs: 6 in "uuid1:1-4:7,uuid2:1"."""
    ranges = re.findall(r":(\d+)(?:-(\d+))?", gtids)
    return sum(int(last or first) - int(first) + 1 for first, last in ranges)


# --------------------------------------------------------------------------------------------------
# An existing MySQL cluster.

# A binary log has at most 1 GB, and then one more transaction.
FILE_BYTES = 2**32


class AttachedMysql(MysqlQueries, AttachedSemiSync):
    """An existing deployment with semi-synchronous replication, with or without GTIDs."""

    settings_of_k = 2
    monitor_privilege = "REPLICATION CLIENT"

    def _missing_admin_privilege(self) -> str:
        """Tested with an invalid value, because the server checks the privilege first.

        This variable needs the same privilege as k, and exists without the plugin.
        """
        if not self._is_denied("SET GLOBAL slow_query_log = 'neither'"):
            return ""
        is_old = self.revealed().settings["version"].startswith("5.")
        return "SUPER" if is_old else "SYSTEM_VARIABLES_ADMIN"

    def _applied(self, url: str) -> int:
        if self._ask(self.leader_url, "SELECT @@global.gtid_mode") != [("ON",)]:
            return self._applied_bytes(url)
        return self._executed_of_source(url)

    def _applied_bytes(self, url: str) -> int:
        """Return the offset in the source's binary logs that a server has reached."""
        if url == self.leader_url:
            status = self._show(url, "BINARY LOG STATUS", "MASTER STATUS")
            file = status.get("File")
            byte = status.get("Position", 0)
        else:
            status = self._channel_from_source(url)
            file = status.get("Relay_Master_Log_File")
            byte = status.get("Exec_Master_Log_Pos", 0)
        return int(file.rpartition(".")[2]) * FILE_BYTES + int(byte) if file else 0

    def _channel_from_source(self, url: str) -> dict[str, Any]:
        """Return the status of the channel from our source, or else that of the first one."""
        ((source_id,),) = self._ask(self.leader_url, "SELECT @@server_id")
        channels = map(with_mariadb_names, self._show_all(url, "REPLICA STATUS", "SLAVE STATUS"))
        return max(channels, key=lambda status: status["Master_Server_Id"] == source_id, default={})


create_cluster = by_location(MysqlCluster, AttachedMysql)
