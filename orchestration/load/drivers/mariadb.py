"""The client of MariaDB and MySQL, with PyMySQL: a connection for each request in flight.

A commit that has stopped waiting for a replica succeeds without a warning. So the cluster
counts such commits (`orchestration.engines.mysql.queries`).
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from copy import replace
from functools import partial
from typing import Any

import pymysql
from pymysql.connections import Connection
from pymysql.constants import COMMAND

from orchestration.load.connections.mysql.connector import (
    Connector,
    error_number,
    is_connection_lost,
    is_from_server,
)
from orchestration.load.connections.mysql.read_only import (
    READ_ONLY,
    Guard,
    guard_for,
    is_guard_needed,
)
from orchestration.load.connections.mysql.url import server_of
from orchestration.load.contract.passwords import has_password
from orchestration.load.contract.plan import CLIENT_TIMEOUT_S
from orchestration.load.drivers.base import Committed, Delete, DriverError, Read, Write
from orchestration.load.drivers.pool import PollableDriver

TABLE = "quorumeter.kv"
UPSERT = (
    f"INSERT INTO {TABLE} (name, value) VALUES (%s, %s) "  # noqa: S608 - a name of our own
    "ON DUPLICATE KEY UPDATE value = VALUES(value)"
)
REMOVE = f"DELETE FROM {TABLE} WHERE name = %s"  # noqa: S608 - as above
SELECT = f"SELECT value FROM {TABLE} WHERE name = %s"  # noqa: S608 - as above
# Longer than a commit waits for its replica, but no longer than the load generator waits.
READ_TIMEOUT_S = CLIENT_TIMEOUT_S
THREAD_COLUMNS = slice(10, 12)  # Replica_IO_Running and Replica_SQL_Running
# MariaDB lists sources with a name only in SHOW ALL, which has this many more columns at the start.
NAME_COLUMNS = 2
# PyMySQL blocks until it has a whole response. With a longer value, that can take several packets.
MAX_POLLED_READ = 1_000
_COMMITTED = Committed(None, None)
# A user name may contain an @, so only the last one separates it from the host.
_ACCOUNT_SESSIONS = """
SELECT count(*) FROM information_schema.processlist
WHERE concat(user, '@', substring_index(user(), '@', -1)) = user()
"""


class MariadbDriver(PollableDriver["Connection[Any]"]):
    """One server, at a URL like mysql://user@host:3306."""

    response_timeout_s = READ_TIMEOUT_S

    def __init__(self, target: str, token: str | None = None) -> None:
        if has_password(target):
            raise ValueError(
                "The URL contains a password. Use the form mysql://user@host:3306, without it"
            )
        super().__init__(target, token)
        self._connector = Connector(server_of(target), token or "")
        self._has_long_values = False
        self._guard = Guard()

    def followers(self) -> list[str]:
        """The replicas that report their host to the primary (``report_host``), with its TLS."""
        connection = self._connect()
        try:
            replicas = _show(connection, "REPLICAS", "SLAVE HOSTS")
        finally:
            self._disconnect(connection)
        primary = self._connector.server
        return [
            replace(primary, host=host, port=port, socket="").url
            for _, host, port, *_ in replicas
            if host
        ]

    def _is_replica(self, connection: Any) -> bool:
        if "MariaDB" in connection.get_server_info():
            rows = _show(connection, "ALL REPLICAS STATUS", "ALL SLAVES STATUS")
            status = [row[NAME_COLUMNS:] for row in rows]
        else:
            status = [*_show(connection, "REPLICA STATUS", "SLAVE STATUS")]
        # A former replica keeps its status, with "No" for both of its threads.
        return any(row[THREAD_COLUMNS] != ("No", "No") for row in status)

    def fileno(self, connection: Any) -> int:
        fd: int = connection._sock.fileno()  # noqa: SLF001 - PyMySQL has no public way
        return fd

    def can_poll(self, operation: Any) -> bool:
        if isinstance(operation, Read):
            return not self._has_long_values
        return super().can_poll(operation)

    def _carry_out(self, connection: Connection[Any], operation: Any) -> Any:
        self._send(connection, operation)
        return self._receive(connection, operation)

    # These two are the halves of PyMySQL's `Connection.query`.

    def _send(self, connection: Any, operation: Any) -> None:
        escape, guard = connection.escape, self._guard
        match operation:
            case Write():
                key = guard.key % escape(operation.key)
                statement = guard.statement % (UPSERT % (key, escape(operation.value)))
            case Read():
                statement = SELECT % escape(operation.key)
            case Delete():
                key = guard.key % escape(operation.key)
                statement = guard.statement % (REMOVE % key)
            case _:
                raise TypeError(f"{operation!r} is not a Write, a Read or a Delete")
        try:
            connection._execute_command(COMMAND.COM_QUERY, statement)  # noqa: SLF001 - as above
        except pymysql.MySQLError as error:
            raise DriverError("connection_lost", definite=False, detail=str(error)) from error

    def _receive(self, connection: Any, operation: Any) -> Any:
        try:
            connection.next_result()
        except pymysql.MySQLError as error:
            detail = str(error)
            if is_connection_lost(error):
                raise DriverError("connection_lost", definite=False, detail=detail) from error
            number = error_number(error)
            if number == self._guard.error:
                number, detail = READ_ONLY, "the server is read-only"
            return DriverError(f"mysql_{number}", definite=True, detail=detail)
        if not isinstance(operation, Read):
            return _COMMITTED
        rows = connection._result.rows  # noqa: SLF001 - as above
        value = rows[0][0] if rows else None
        self._has_long_values |= len(value or "") > MAX_POLLED_READ
        return value

    def _connect(self) -> Connection[Any]:
        try:
            connection = self._connector.connect(read_timeout=READ_TIMEOUT_S)
            rows_of = partial(_rows, connection)
            self._free = free_connections(rows_of)
            if not self._open and is_guard_needed(rows_of):
                self._guard = guard_for(rows_of) or Guard()
        except (pymysql.MySQLError, OSError) as error:
            code = "refused" if is_from_server(error) else "unreachable"
            raise DriverError(code, definite=True, detail=self._connector.explain(error)) from error
        return connection

    def _disconnect(self, connection: Connection[Any]) -> None:
        with suppress(pymysql.MySQLError, OSError):
            connection.close()


def free_connections(rows_of: Callable[[str], Sequence[tuple[Any, ...]]]) -> int:
    """How many more connections the server accepts from this account."""
    ((_, connected),) = rows_of("SHOW GLOBAL STATUS LIKE 'Threads_connected'")
    ((server_limit, account_limit),) = rows_of("SELECT @@max_connections, @@max_user_connections")
    free: int = server_limit - int(connected)
    if account_limit > 0:
        ((sessions,),) = rows_of(_ACCOUNT_SESSIONS)
        free = min(free, account_limit - sessions)
    return free


def _rows(connection: Connection[Any], statement: str) -> Sequence[tuple[Any, ...]]:
    with connection.cursor() as cursor:
        cursor.execute(statement)
        return list(cursor.fetchall())


def _show(
    connection: Connection[Any], subject: str, legacy_subject: str
) -> Sequence[tuple[Any, ...]]:
    """The rows of a SHOW statement, using the legacy syntax if the server rejects the new one."""
    try:
        with connection.cursor() as cursor:
            try:
                cursor.execute(f"SHOW {subject}")
            except pymysql.ProgrammingError:
                cursor.execute(f"SHOW {legacy_subject}")
            return list(cursor.fetchall())
    except pymysql.MySQLError as error:
        raise DriverError("refused", definite=True, detail=str(error)) from error


CLIENT = MariadbDriver
