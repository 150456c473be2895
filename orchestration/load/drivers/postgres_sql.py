"""Runs a user's SQL on PostgreSQL, with libpq's non-blocking calls and prepared statements."""

import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from typing import Any

import psycopg
from gevent import get_hub
from psycopg.pq.abc import PGresult

from orchestration.load.connections.postgres import (
    CONNECT_TIMEOUT_S,
    FREE_CONNECTIONS,
    GOING_AWAY,
    refusal,
)
from orchestration.load.drivers import postgres, sql
from orchestration.load.drivers.base import DriverError, UnderAcknowledgedError
from orchestration.load.drivers.sql import InvalidSqlError, Parameters, Rows, Session

CODES = {"40P01": sql.DEADLOCK, "40001": sql.SERIALIZATION, "55P03": sql.LOCK_TIMEOUT}
# The SQLSTATE classes of syntax errors, unknown objects, missing privileges and missing features.
INVALID = ("42", "3F", "0A")
_PLACEHOLDER = re.compile(r"%(?:\((?P<name>[^)]+)\))?(?P<kind>.?)", re.DOTALL)
_READABLE = 1


class PostgresSession(Session):
    def __init__(self, target: str, password: str | None) -> None:
        try:
            self._login = postgres.Login(target, password)
        except psycopg.Error as error:
            code = "refused" if refusal(error) else "unreachable"
            raise DriverError(code, definite=True, detail=str(error)) from error
        self._client = self._login.client
        self._encoding = self._client.info.encoding
        self._statements = self._login.statements
        self._hub = get_hub()
        self._readable = self._hub.loop.io(self._statements.fd, _READABLE)

    def free_connections(self) -> int:
        return int(self.execute(FREE_CONNECTIONS, None)[0][0])

    def is_replica(self) -> bool:
        return bool(self.execute("SELECT pg_is_in_recovery()", None)[0][0])

    def begin(self) -> None:
        self._run(b"BEGIN")

    def execute(self, statement: str, parameters: Parameters | None) -> Rows:
        if parameters is None:
            result = self._run(statement.encode(self._encoding))
        else:
            numbered, keys = number_placeholders(statement, self._encoding)
            result = self._run(numbered, _values(keys, parameters))
        return self._statements.rows(result) if result.ntuples else []

    def commit(self) -> None:
        self._login.has_warned = False
        self._run(b"COMMIT")
        # A commit whose wait for standbys is canceled succeeds with a warning.
        if self._login.has_warned:
            raise UnderAcknowledgedError

    def rollback(self) -> None:
        self._run(b"ROLLBACK")

    def cancel(self) -> None:
        with suppress(psycopg.Error):
            self._client.cancel_safe(timeout=CONNECT_TIMEOUT_S)

    def fileno(self) -> int:
        if self._client.closed:
            raise ConnectionError
        return self._statements.fd

    def close(self) -> None:
        self._readable.close()
        self._client.close()

    def _run(self, statement: bytes, values: Sequence[Any] = ()) -> PGresult:
        statements = self._statements
        try:
            statements.send(statement, values)
            while True:
                self._hub.wait(self._readable)
                if (result := statements.receive()) is not None:
                    return result
        except psycopg.Error as error:
            raise self._failure(error) from None

    def _failure(self, error: psycopg.Error) -> DriverError:
        state = error.sqlstate or ""
        detail = error.diag.message_primary or str(error)
        if not state and not isinstance(error, psycopg.OperationalError):
            return InvalidSqlError("invalid_statement", detail)  # psycopg has refused it
        if not state or self._client.closed or state.startswith(GOING_AWAY):
            return DriverError(sql.CONNECTION_LOST, definite=False, detail=detail)
        if state.startswith(INVALID):
            return InvalidSqlError(state.lower(), detail)
        return DriverError(CODES.get(state, state.lower()), definite=True, detail=detail)


@lru_cache(maxsize=1024)
def number_placeholders(statement: str, encoding: str) -> tuple[bytes, tuple[str | None, ...]]:
    """Replaces %s and %(name)s with $1, $2 and so on; also returns the name of each number."""
    names: list[str | None] = []

    def replace(placeholder: re.Match[str]) -> str:
        name = placeholder["name"]
        if placeholder[0] == "%%":
            return "%"
        if placeholder["kind"] != "s":
            raise ValueError(
                f"{placeholder[0]!r} is not a placeholder. Use %s or %(name)s, and %% for a "
                "percent sign"
            )
        if name is not None and name in names:
            return f"${names.index(name) + 1}"
        names.append(name)
        return f"${len(names)}"

    return _PLACEHOLDER.sub(replace, statement).encode(encoding), tuple(names)


def _values(names: tuple[str | None, ...], parameters: Parameters) -> Sequence[Any]:
    if isinstance(parameters, Mapping):
        if None in names:
            raise TypeError("The placeholder %s requires a list of parameters, not a dict")
        return [parameters[str(name)] for name in names]
    if any(names):
        raise TypeError("The placeholder %(name)s requires a dict of parameters")
    if len(parameters) != len(names):
        raise TypeError(
            f"The number of parameters ({len(parameters)}) differs from that of the placeholders "
            f"({len(names)})"
        )
    return parameters


def opener(target: str, password: str | None) -> Callable[[], Session]:
    postgres.PostgresDriver(target)  # validates the address
    return partial(PostgresSession, target, password)
