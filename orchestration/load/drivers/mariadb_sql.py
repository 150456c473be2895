"""Runs a user's SQL on MariaDB and MySQL, with PyMySQL."""

from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from typing import Any

import pymysql

from orchestration.load.connections.mysql.connector import (
    Connector,
    error_number,
    is_connection_lost,
    is_from_server,
)
from orchestration.load.connections.mysql.url import database_of, server_of
from orchestration.load.contract.plan import CLIENT_TIMEOUT_S
from orchestration.load.drivers import sql
from orchestration.load.drivers.base import DriverError
from orchestration.load.drivers.mariadb import NAME_COLUMNS, THREAD_COLUMNS, free_connections
from orchestration.load.drivers.sql import InvalidSqlError, Parameters, Rows, Session

CODES = {
    1_213: sql.DEADLOCK,
    1_020: sql.SERIALIZATION,  # MariaDB with innodb_snapshot_isolation
    1_205: sql.LOCK_TIMEOUT,
    3_572: sql.LOCK_TIMEOUT,  # MySQL's NOWAIT
}
# Syntax errors, unknown or ambiguous names, missing privileges, and wrong numbers of values.
INVALID = frozenset({
    1_044, 1_046, 1_049, 1_052, 1_054, 1_064, 1_109, 1_136, 1_142, 1_143, 1_146, 1_193, 1_227,
    1_235, 1_305, 1_318, 1_364, 1_370,
})  # fmt: skip


class MariadbSession(Session):
    def __init__(self, connector: Connector, database: str) -> None:
        self._connector = connector
        try:
            self._connection: Any = connector.connect(
                database=database or None, read_timeout=CLIENT_TIMEOUT_S + 1
            )
            # Not BEGIN, after which SET TRANSACTION ISOLATION LEVEL would be refused.
            self._connection.autocommit(False)  # noqa: FBT003 - PyMySQL's method
        except (pymysql.MySQLError, OSError) as error:
            code = "refused" if is_from_server(error) else "unreachable"
            raise DriverError(code, definite=True, detail=connector.explain(error)) from error
        self._cursor = self._connection.cursor()
        self._is_lost = False

    def free_connections(self) -> int:
        return free_connections(partial(self.execute, parameters=None))

    def is_replica(self) -> bool:
        """False also if the user may not ask: an application's account rarely may."""
        for subject, first in (("ALL SLAVES", NAME_COLUMNS), ("REPLICA", 0), ("SLAVE", 0)):
            with suppress(InvalidSqlError):
                status = self.execute(f"SHOW {subject} STATUS", None)
                return any(row[first:][THREAD_COLUMNS] != ("No", "No") for row in status)
        return False

    def begin(self) -> None:
        """Does nothing: the first statement begins the transaction."""

    def execute(self, statement: str, parameters: Parameters | None) -> Rows:
        try:
            self._cursor.execute(statement, parameters)
            rows = list(self._cursor.fetchall())
            # A procedure can fail after its first result.
            while self._cursor.nextset():
                pass
        except pymysql.MySQLError as error:
            failure = _failure(error)
            self._is_lost |= failure.code == sql.CONNECTION_LOST
            raise failure from None
        return rows

    def commit(self) -> None:
        self.execute("COMMIT", None)

    def rollback(self) -> None:
        self.execute("ROLLBACK", None)

    def cancel(self) -> None:
        if self._is_lost:  # after a restart, another client could have the same number
            return
        with (
            suppress(pymysql.MySQLError, OSError),
            closing(self._connector.connect(read_timeout=CLIENT_TIMEOUT_S)) as other,
        ):
            # Not KILL QUERY, after which a commit that waits for a replica reports success.
            other.query(f"KILL CONNECTION {self._connection.thread_id():d}")

    def fileno(self) -> int:
        if not self._connection.open:
            raise ConnectionError
        return int(self._connection._sock.fileno())  # noqa: SLF001 - PyMySQL has no public way

    def close(self) -> None:
        with suppress(pymysql.MySQLError, OSError):
            self._connection.close()


def _failure(error: pymysql.MySQLError) -> DriverError:
    number = error_number(error)
    detail = str(error.args[-1]) if error.args else ""
    if not number and isinstance(error, pymysql.ProgrammingError):
        return InvalidSqlError("invalid_statement", detail)  # PyMySQL has refused it
    if is_connection_lost(error):
        return DriverError(sql.CONNECTION_LOST, definite=False, detail=detail)
    if number in INVALID:
        return InvalidSqlError(f"mysql_{number}", detail)
    return DriverError(CODES.get(number, f"mysql_{number}"), definite=True, detail=detail)


def opener(target: str, password: str | None) -> Callable[[], Session]:
    connector = Connector(server_of(target), password or "")
    return partial(MariadbSession, connector, database_of(target))
