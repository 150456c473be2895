"""Queries that MySQL and MariaDB share, for local and existing clusters.

If too few replicas acknowledge a commit in time, the primary stops waiting, and clients get no
error: only a status variable counts the unacknowledged commits.
"""

import math
import re
from abc import abstractmethod
from collections.abc import Mapping
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Any, ClassVar

from orchestration.engines.base.connections import ConnectedCluster
from orchestration.engines.interface.status import FollowerPosition, Positions, Written
from orchestration.errors import ClusterError, RefusedError, UsageError
from orchestration.load.connections.mysql.url import server_of
from orchestration.system.polling import wait_until

if TYPE_CHECKING:
    import pymysql  # noqa: F401 - for the base class

    from orchestration.load.connections.mysql.connector import Connector


READ_TIMEOUT_S = 5
# A lock wait ends before the client's timeout, so that an abandoned statement cannot run later.
# A server's limit on the rows of a SELECT would make keys appear to be missing.
# A session is idle during a trial, so it gets the default limit for that.
SESSION_SETTINGS = (
    f"SET lock_wait_timeout = 3, sql_select_limit = {2**64 - 1}, wait_timeout = 28800"
)
PARSE_ERROR = 1_064
# ER_DBACCESS_DENIED_ERROR, ER_TABLEACCESS_DENIED_ERROR, ER_SPECIFIC_ACCESS_DENIED_ERROR
DENIED = frozenset({1044, 1142, 1227})
TABLE = "quorumeter.kv"
CREATE = f"""
CREATE TABLE IF NOT EXISTS {TABLE} (name VARBINARY(1024) PRIMARY KEY, value LONGTEXT NOT NULL)
CHARACTER SET utf8mb4
"""
WRITES = ("Com_insert", "Com_delete")
SEMI_SYNC = re.compile("Rpl_semi_sync_(?:master|source)_(.*)")


class SemiSyncQueries(ConnectedCluster["pymysql.Connection[Any]"]):
    """The part of a cluster that only sends statements to its servers."""

    apply_timeout_s: ClassVar[float] = 30.0

    @cached_property
    def _connectors(self) -> dict[tuple[str, str], Connector]:
        return {}

    def apply_quorum(self, k: int, replicas: int | None = None) -> None:
        """Set k on the primary, and return once commits wait for k replicas.

        Args:
            k: how many replicas a commit waits for.
            replicas: how many have to be connected; None is all.
        """
        expected = self.quorum().followers if replicas is None else replicas
        for name, value in self._settings_for(k).items():
            self._ask(self.leader_url, f"SET GLOBAL {name} = {value}")

        def holds() -> bool:
            status = self._semi_sync()
            is_on = status["status"] == "ON"
            if is_on == bool(k) and (not k or int(status["clients"]) >= expected):
                return True
            # SET GLOBAL has taken effect. The status may stay OFF until the replicas return.
            return replicas is None and self._lacks_replica()

        problem = f"the {self.engine.leader_noun} is not replicating with k={k} to all its replicas"
        wait_until(holds, problem, self.apply_timeout_s)

    def _lacks_replica(self) -> bool:
        """Whether a replica is known to be down, so that waiting for it is pointless."""
        return False

    def written(self) -> Written:
        status = self._status("Com_%")
        # No start time: MariaDB reports only its uptime.
        return Written(self.leader_url, sum(int(status[name]) for name in WRITES))

    def unconfirmed(self) -> int:
        """The number of commits since startup that too few replicas acknowledged."""
        return int(self._semi_sync()["no_tx"])

    def fallback(self) -> str:
        k = self._quorum_on_leader()
        if not k or self._semi_sync()["status"] == "ON":
            return ""
        return (
            f"The cluster has k={k}, but replication is asynchronous, because the "
            f"{self.engine.leader_noun} has stopped waiting for its replicas. Until enough of them "
            "have caught up, a failover can lose acknowledged writes."
        )

    def total_connections(self) -> int:
        return int(self._status("Connections")["Connections"])

    def client_ids(self) -> set[int]:
        # Replicas and the server's own threads select no database.
        clients = (
            "SELECT id FROM information_schema.processlist "
            "WHERE db IS NOT NULL AND id <> CONNECTION_ID()"
        )
        return {number for (number,) in self._ask(self.leader_url, clients)}

    def check(self) -> None:
        self._ask(self.leader_url, "SELECT 1")

    def positions(self) -> Positions:
        """How much of the primary's log each server has applied."""
        names = {node.url: node.node_id for node in self.nodes}
        followers = [
            FollowerPosition(names.get(url, url), self._replica_position(url))
            for url in self.follower_urls
        ]
        return Positions(self.position(self.leader_url) or 0, tuple(followers))

    def _replica_position(self, url: str) -> int | None:
        with suppress(ClusterError):
            if not self._has_stopped(url):
                return self._replicated(url)
        return None

    def _has_stopped(self, url: str) -> bool:
        """Whether a replica's replication has stopped, and will not resume by itself."""
        status = self._replication(url)
        return not status or has_stopped_thread(status)

    def _replicated(self, url: str) -> int:
        """As `_applied`, but a replica's own transactions do not make up for missing ones."""
        return self._applied(url)

    def position(self, url: str) -> int | None:
        """A server's replication position; None if it is unreachable."""
        with suppress(ClusterError):
            return self._applied(url)
        return None

    def contents(self, url: str) -> Mapping[str, str]:
        rows = self._ask(url, f"SELECT name, value FROM {TABLE}")  # noqa: S608 - a name of our own
        return {name.decode(errors="replace"): value for name, value in rows}

    @abstractmethod
    def _applied(self, url: str) -> int:
        """Return the position up to which a server has applied the primary's transactions."""

    @abstractmethod
    def _settings_for(self, k: int) -> dict[str, int]:
        """Return the variables that make commits wait for k replicas, in the order to set them."""

    @abstractmethod
    def _replication(self, url: str) -> dict[str, Any]:
        """Return a server's replication status, with MariaDB's column names; empty for none."""

    def _settings_now(self) -> dict[str, int]:
        names = self._settings_for(1)
        return {name: int(self._ask(self.leader_url, f"SELECT @@{name}")[0][0]) for name in names}

    def _quorum_on_leader(self) -> int:
        # The product of a count and a switch, or the switch alone.
        return math.prod(self._settings_now().values())

    def _show(self, url: str, *spellings: str) -> dict[str, Any]:
        """The first row of `_show_all`."""
        return next(iter(self._show_all(url, *spellings)), {})

    def _show_all(self, url: str, what: str, *other_spellings: str) -> list[dict[str, Any]]:
        """The rows of a SHOW statement, in the first spelling that the server knows."""
        try:
            return self._ask_by_name(url, f"SHOW {what}")
        except ClusterError as problem:
            if not other_spellings or error_code(problem) != PARSE_ERROR:
                raise
        return self._show_all(url, *other_spellings)

    def _semi_sync(self) -> dict[str, str]:
        """The primary's status variables on its waits, by the end of their names: "no_tx"."""
        status = self._status("Rpl_semi_sync_%").items()
        return {name[1]: value for whole, value in status if (name := SEMI_SYNC.match(whole))}

    def _status(self, pattern: str) -> dict[str, str]:
        return dict(self._ask(self.leader_url, "SHOW GLOBAL STATUS LIKE %s", pattern))

    def _ask(self, url: str, query: str, *values: object) -> list[tuple[Any, ...]]:
        """Return the rows of a query, or raise `ClusterError`."""
        return [tuple(row.values()) for row in self._ask_by_name(url, query, *values)]

    def _ask_by_name(self, url: str, query: str, *values: object) -> list[dict[str, Any]]:
        """As `_ask`, but each row maps the names of its columns to values."""
        self.refuse_if_frozen(url)
        connector = self._connector(url)
        import pymysql  # noqa: PLC0415 - slow to import

        from orchestration.load.connections.mysql.connector import is_from_server  # noqa: PLC0415

        try:
            if url not in self._connections:
                self._connections[url] = connector.connect(
                    read_timeout=READ_TIMEOUT_S, init_command=SESSION_SETTINGS
                )
            with self._connections[url].cursor(pymysql.cursors.DictCursor) as cursor:
                cursor.execute(query, values or None)
                return list(cursor.fetchall())
        except (pymysql.Error, OSError) as problem:
            reason = str(problem) if url in self._connections else connector.explain(problem)
            self._forget(url)
            if is_from_server(problem):
                raise RefusedError(f"{url} reported an error: {reason}") from problem
            raise ClusterError(f"The connection to {url} failed: {reason}") from problem

    def _connector(self, url: str) -> Connector:
        """Return the connector for a URL, which names everything that the login needs."""
        from orchestration.load.connections.mysql.connector import Connector  # noqa: PLC0415

        login = url, self.secret
        if login not in self._connectors:
            try:
                self._connectors[login] = Connector(server_of(url), self.secret)
            except ValueError as problem:
                raise UsageError(f"{problem}.") from problem
        return self._connectors[login]


def error_code(problem: ClusterError) -> object:
    """Return the number of the server's error that made a query fail, if any."""
    cause = problem.__cause__
    return cause.args[0] if cause and cause.args else None


def has_stopped_thread(status: Mapping[str, Any]) -> bool:
    """A receiver that has lost its connection is "Connecting", and keeps trying."""
    return "No" in {status["Slave_IO_Running"], status["Slave_SQL_Running"]}


def with_mariadb_names(status: Mapping[str, Any]) -> dict[str, Any]:
    return {
        name.replace("Replica_", "Slave_").replace("Source_", "Master_"): value
        for name, value in status.items()
    }
