"""The probe of MySQL and MariaDB.

A writer does everything in transactions. A proxy that splits reads from writes sends all of a
transaction to the primary, and the next transaction perhaps to a new one.

With its transaction and the query for the server's identity, a write takes four round trips.

If the URL lists several hosts, writes go to the first that is not read-only. A reader uses the
first that responds, except in JDBC's modes ``replication`` and ``loadbalance``. MySQL's drivers
have no ``target_session_attrs``. In a drill's URL, that parameter states that the application skips
a read-only host.
"""

import random
import re
import socket
import ssl
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

from orchestration.engines.interface.address import check_together, join_host
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.probe import (
    CONNECT_TIMEOUT_S,
    RESPONSE_TIMEOUT_S,
    TABLE_PREFIX,
    MissingTableError,
    Probe,
    ProbeError,
    Replication,
    ServerInfo,
    Session,
    Symptom,
    first_session,
)
from orchestration.engines.interface.server import Role
from orchestration.engines.mysql import MARIADB, MYSQL, safety
from orchestration.engines.mysql.address import resolve
from orchestration.engines.mysql.dialect import dialect_seen
from orchestration.engines.mysql.revealed import (
    FLUSH_SETTINGS,
    configured_k,
    other_replication,
    reveal,
)
from orchestration.engines.mysql.server import IDENTITY, server_from
from orchestration.errors import UsageError
from orchestration.load.connections.mysql.connector import (
    GOING_AWAY,
    Connector,
    error_number,
    message_of,
)
from orchestration.load.connections.mysql.url import database_of

Rows = list[tuple[Any, ...]]

# These need no privilege. Since version 8.0, MySQL has only the one for semi-synchronous replicas.
_REPLICA_COUNTERS: Final = (
    "GLOBAL STATUS WHERE Variable_name RLIKE '^Slaves?_running|semi_sync_(slave|replica)_status'"
)
_WRITABLE_REPLICA: Final = (
    "it is a replica, and a write could break its replication. Use an address that leads to the "
    "primary. If this server was promoted, run `STOP REPLICA` on it. If two primaries replicate "
    "each other, grant the privileges that show this, which are in docs/reference/drills.md"
)
_NO_SUCH_TABLE: Final = 1_146
_DENIED: Final = frozenset({1_044, 1_142})
_READ_ONLY: Final = frozenset({1_290, 1_792, 1_836, 1_874})
# Galera is not ready, three network errors, and offline_mode.
_UNAVAILABLE: Final = GOING_AWAY | {1_047, 2_003, 2_006, 2_013, 3_032}


class MysqlSession:
    def __init__(
        self,
        connector: Connector,
        database: str,
        table: str,
        *,
        for_writes: bool,
        accepts_read_only: bool,
        timeout_s: int,
    ) -> None:
        self._table, self._is_writer = table, for_writes
        self._connector, self._database = connector, database
        self._is_waiting = False
        self._columns: list[str] = []  # of the last statement that returned rows
        timeouts = {"connect_timeout": timeout_s, "read_timeout": timeout_s}
        try:
            self._client = connector.connect(database=database, **timeouts)
        except Exception as error:  # PyMySQL's parser raises anything on another protocol
            server = connector.server
            where = server.socket or join_host(server.host, server.port)
            detail = f"{where}: {connector.explain(error)}"
            raise ProbeError(_symptom_of(error), detail, is_definite=True) from error
        try:
            if for_writes:
                self._transaction(accepts_read_only=accepts_read_only)
            else:
                self._identify()
        except ProbeError:
            self.close()
            raise
        self.set_timeout(RESPONSE_TIMEOUT_S)

    def set_timeout(self, timeout_s: float) -> None:
        # PyMySQL has no public way to change it.
        self._client._read_timeout = timeout_s  # type: ignore[attr-defined]  # noqa: SLF001

    def describe(self) -> ServerInfo:
        revealed = reveal(self._select)
        settings = revealed.settings
        dialect = dialect_seen(revealed.settings)
        engine, product = (MARIADB, "MariaDB") if dialect.is_mariadb else (MYSQL, "MySQL")
        replication: Replication | None = "semi-synchronous" if revealed.quorum else "asynchronous"
        if hidden := engine.hidden_quorum(revealed):
            replication, durability = None, [hidden.owner]
        elif configured_k(settings):
            names = [name for name in settings if name.startswith((dialect.source, dialect.status))]
            durability = [f"{name} = {settings[name]}" for name in names]
        else:
            durability = ["semi-synchronous replication = OFF"]
        durability += [f"{name} = {settings[name]}" for name in FLUSH_SETTINGS if name in settings]
        return ServerInfo(
            engine.name,
            f"{product} {settings['version'].partition('-')[0]}",
            ", ".join(durability),
            caveat=safety.describe_encryption(self._connector),
            replication=replication,
            revealed=revealed,
        )

    def why_unsafe(self, _planned_bytes: int, /) -> str:
        if self._is_replica():
            return _WRITABLE_REPLICA
        for log in self._show_if_permitted("BINARY LOG STATUS", "MASTER STATUS"):
            if not safety.is_logged(self._database, *log[2:4]):
                return f"{safety.FILTERED}. Name a database that is replicated"
        return ""

    def create(self) -> None:
        columns = "n BIGINT PRIMARY KEY, rewrites INT NOT NULL DEFAULT 0"
        statement = f"CREATE TABLE IF NOT EXISTS {self._table} ({columns}) ENGINE = InnoDB"
        self._define(statement)

    def write(self, number: int) -> None:
        # A row that does not change may not be logged, so its commit would wait for no replica.
        self._transaction(
            f"INSERT INTO {self._table} (n) VALUES ({number}) "  # noqa: S608 - our own name
            "ON DUPLICATE KEY UPDATE rewrites = rewrites + 1",
            commits=True,
        )

    def read(self, first: int, end: int) -> Collection[int]:
        query = f"SELECT n FROM {self._table} WHERE n >= {first} AND n < {end}"  # noqa: S608
        # LIMIT overrides the server's sql_select_limit, which would make writes appear to be lost.
        return {number for (number,) in self._select(f"{query} LIMIT {2**63 - 1}")}

    def drill_tables(self) -> Collection[str]:
        return [name for (name,) in self._select(f"SHOW TABLES LIKE '{TABLE_PREFIX}%'")]

    def drop(self) -> None:
        self._define(f"DROP TABLE IF EXISTS {self._table}")

    def close(self) -> None:
        with suppress(Exception):  # PyMySQL raises an error if it is already closed
            if self._is_waiting:  # PyMySQL would wait for the thread that is reading
                self._client._sock.shutdown(socket.SHUT_RDWR)  # type: ignore[attr-defined]  # noqa: SLF001
            self._client.close()

    def _is_replica(self) -> bool:
        """Whether it replicates from a server that is not known to replicate from it."""
        if other_replication(reveal(self._select).settings):
            return False
        channels = self._show_if_permitted("ALL SLAVES STATUS", "REPLICA STATUS", "SLAVE STATUS")
        if channels:
            sources = _running_sources(self._columns, channels)
            return not sources <= self._replica_ids()
        counters: dict[str, str] = dict(self._show_if_permitted(_REPLICA_COUNTERS))
        # MariaDB's status of semi-synchronous replication can be ON without a source.
        values = [counters["Slaves_running"]] if "Slaves_running" in counters else counters.values()
        return bool(set(values) - {"OFF", "0"})

    def _replica_ids(self) -> set[int]:
        return {int(row[0]) for row in self._show_if_permitted("REPLICAS", "SLAVE HOSTS")}

    def _show_if_permitted(self, *spellings: str) -> Rows:
        for spelling in spellings:
            with suppress(ProbeError):
                return self._select(f"SHOW {spelling}")
        return []

    def _define(self, statement: str) -> None:
        """Run a statement that cannot be part of a transaction."""
        self._transaction()  # it raises an error on a read-only server
        self._execute(statement, commits=True)

    def _select(self, query: str) -> Rows:
        return self._transaction(query) if self._is_writer else self._execute(query)

    def _transaction(
        self, statement: str = "", *, commits: bool = False, accepts_read_only: bool = False
    ) -> Rows:
        self._execute("START TRANSACTION")
        self._identify()
        # The server itself would let an administrator write, and so diverge from its primary.
        if self.identity.role is Role.FOLLOWER and not accepts_read_only:
            detail = f"the server ({self.identity.name}) is read-only"
            raise ProbeError(Symptom.READ_ONLY, detail, is_definite=True)
        rows = self._execute(statement) if statement else []
        self._execute("COMMIT", commits=commits)
        return rows

    def _identify(self) -> None:
        self.identity = server_from(self._execute(IDENTITY)[0])

    def _execute(self, statement: str, *, commits: bool = False) -> Rows:
        """Return the rows of a statement.

        A commit can fail after it was logged, for example while it waits for a replica. It can also
        succeed without a replica and without a warning; an application would rely on that, too.
        """
        self._is_waiting = True
        try:
            with self._client.cursor() as cursor:
                cursor.execute(statement)
                if cursor.description:
                    self._columns = [column[0] for column in cursor.description]
                return list(cursor.fetchall())
        except Exception as error:
            if (number := error_number(error)) == _NO_SUCH_TABLE:
                raise MissingTableError(message_of(error)) from error
            is_definite = not commits or number in _DENIED | _READ_ONLY
            raise ProbeError(
                _symptom_of(error), message_of(error), is_definite=is_definite
            ) from error
        finally:
            self._is_waiting = False


def _running_sources(columns: Sequence[str], channels: Rows) -> set[int]:
    """Return the server IDs of the sources in SHOW REPLICA STATUS, unless they are stopped."""
    names = [name.replace("Master", "Source").replace("Slave", "Replica") for name in columns]
    statuses = [dict(zip(names, channel, strict=True)) for channel in channels]
    return {
        int(status["Source_Server_Id"])
        for status in statuses
        if {status["Replica_IO_Running"], status["Replica_SQL_Running"]} != {"No"}
    }


def _symptom_of(error: Exception) -> Symptom:
    number = error_number(error)
    cause = error.__context__
    if isinstance(cause, TimeoutError):
        return Symptom.TIMED_OUT
    if isinstance(cause, ssl.SSLCertVerificationError):
        return Symptom.ERROR
    if number in _READ_ONLY:
        return Symptom.READ_ONLY
    return Symptom.REFUSED if number in _UNAVAILABLE else Symptom.ERROR


def _check_database(address: str, option: str) -> None:
    if not database_of(address):
        raise UsageError(
            f"{option} names no database, and the drill needs one for its table. Add an existing "
            "database after the host, as in mysql://USER@HOST:PORT/DATABASE."
        )


class MysqlProbe(Probe):
    bytes_per_write = 36

    def __init__(self, url: str, secret: str, table: str) -> None:
        super().__init__(url, secret, table)
        database = self._database = database_of(url)
        if not re.fullmatch(r"[A-Za-z_]\w*", database):
            database = "`" + database.replace("`", "``") + "`"
        self.place = f"the table {self._database}.{table}"
        self.by_hand = f"DROP TABLE IF EXISTS {database}.{table}"
        address = resolve(url)
        self.host_timeout_s, self.skips_read_only = address.timeout_s, address.skips_read_only
        self._read_timeout_s = address.read_timeout_s or RESPONSE_TIMEOUT_S
        try:
            self._connectors = [Connector(server, secret) for server in address.servers]
        except ValueError as problem:
            raise UsageError(f"{problem}.") from problem

    @staticmethod
    def parse_address(engine: Engine, address: str, option: str) -> str:
        parse = partial(engine.parse_address, address, option)
        check_together(parse, partial(_check_database, address, option))
        return parse()

    def connect(self, *, for_writes: bool) -> Session:
        return self._connect(self._connectors, for_writes=for_writes, accepts_read_only=False)

    def connect_as_application(self) -> Session:
        return self._connect_as_application(self._connectors)

    def logins_per_host(self) -> Sequence[Callable[[], Session]]:
        hosts = self._connectors
        return [partial(self._connect_as_application, [host]) for host in hosts if hosts[1:]]

    def _connect_as_application(self, hosts: Sequence[Connector]) -> Session:
        skips = len(self._connectors) > 1 or self.skips_read_only
        session = self._connect(hosts, for_writes=True, accepts_read_only=not skips)
        session.set_timeout(self._read_timeout_s)
        return session

    def _connect(
        self, hosts: Sequence[Connector], *, for_writes: bool, accepts_read_only: bool
    ) -> MysqlSession:
        scheme = self.url.partition("://")[0]
        # In these modes, JDBC chooses at random. The first host of "replication" is the primary.
        if scheme.endswith(":loadbalance"):
            hosts = random.sample(hosts, len(hosts))
        elif scheme.endswith(":replication") and not for_writes:
            hosts = [*random.sample(hosts[1:], len(hosts) - 1), hosts[0]]
        timeout_s = CONNECT_TIMEOUT_S
        if len(hosts) > 1 and self.host_timeout_s:
            timeout_s = self.host_timeout_s
        session = partial(
            MysqlSession,
            for_writes=for_writes,
            accepts_read_only=accepts_read_only,
            timeout_s=timeout_s,
        )
        return first_session(
            (partial(session, host, self._database, self.table) for host in hosts), self.skipped
        )


PROBE = MysqlProbe
