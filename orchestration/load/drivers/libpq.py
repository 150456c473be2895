"""Executes statements with libpq's non-blocking calls, at a fraction of a cursor's CPU time."""

from collections.abc import Sequence
from typing import Any

import psycopg
from psycopg.abc import PQGen
from psycopg.adapt import PyFormat, Transformer
from psycopg.errors import error_from_result
from psycopg.pq import ExecStatus
from psycopg.pq.abc import PGresult
from psycopg.waiting import Ready, Wait

# Per connection. The server parses any further statement each time that it is sent.
MAX_PREPARED = 100
_SUCCEEDED = frozenset({ExecStatus.COMMAND_OK, ExecStatus.TUPLES_OK, ExecStatus.EMPTY_QUERY})
_FAILED = int(ExecStatus.FATAL_ERROR)


class Statements:
    """Executes one statement at a time on a connection, and prepares each when it is first used.

    Either call `execute`, or call `send` and then `receive` whenever `fd` is readable. Statements
    have the placeholders $1, $2 and so on. Parameters, rows and exceptions are those of psycopg.
    """

    def __init__(self, client: psycopg.Connection[Any]) -> None:
        self.fd = client.fileno()
        self._client, self._pgconn = client, client.pgconn
        self._transformer = Transformer(client)
        self._names: dict[tuple[bytes, Any], bytes] = {}
        # The key, name and parameters of the statement that the server is preparing.
        self._preparing: tuple[tuple[bytes, Any], bytes, Sequence[Any]] | None = None
        self._result: PGresult | None = None

    def execute(self, statement: bytes, parameters: Sequence[Any] = ()) -> PGresult:
        self.send(statement, parameters)
        return self.wait()

    def send(self, statement: bytes, parameters: Sequence[Any] = ()) -> None:
        """Blocks only if the socket's buffer has no room for the statement."""
        pgconn, transformer = self._pgconn, self._transformer
        values = transformer.dump_sequence(parameters, [PyFormat.TEXT] * len(parameters))
        key = statement, transformer.types
        if (name := self._names.get(key)) is not None:
            pgconn.send_query_prepared(name, values)
        elif len(self._names) < MAX_PREPARED:
            name = b"quorumeter_%d" % len(self._names)
            pgconn.send_prepare(name, statement, transformer.types)
            self._preparing = key, name, values
        else:
            pgconn.send_query_params(statement, values, transformer.types)
        if pgconn.flush():
            self._client.wait(self._flush())

    def receive(self) -> PGresult | None:
        """Reads what has arrived; returns the result, or None if the response is incomplete."""
        pgconn = self._pgconn
        try:
            pgconn.consume_input()
        except psycopg.OperationalError:
            # A server that ends a session first says why.
            if self._result is None or self._result.status != _FAILED:
                raise
            return self._end()
        while not pgconn.is_busy():
            if (result := pgconn.get_result()) is None:
                return self._end()
            if self._result is None or self._result.status != _FAILED:
                self._result = result
            if (status := result.status) not in _SUCCEEDED and status != _FAILED:
                self._client.close()  # in COPY mode, libpq returns results without end
                raise psycopg.NotSupportedError("COPY to or from the client is not supported")
        return None

    def wait(self) -> PGresult:
        """Blocks until the statement that was sent has its result."""
        return self._client.wait(self._receive_all())

    def rows(self, result: PGresult) -> list[tuple[Any, ...]]:
        self._transformer.set_pgresult(result)
        return self._transformer.load_rows(0, result.ntuples, tuple)

    def _end(self) -> PGresult | None:
        result, preparing = self._result, self._preparing
        self._result = self._preparing = None
        if result is None:
            raise psycopg.OperationalError("the server sent no result")
        if result.status == _FAILED:
            raise error_from_result(result, encoding=self._client.info.encoding)
        if preparing is None:
            return result
        key, name, values = preparing
        self._names[key] = name
        self._pgconn.send_query_prepared(name, values)
        self._client.wait(self._flush())
        return None

    def _flush(self) -> PQGen[None]:
        while self._pgconn.flush():
            if (yield Wait.RW) & Ready.R:
                self._pgconn.consume_input()

    def _receive_all(self) -> PQGen[PGresult]:
        while True:
            if (yield Wait.R) and (result := self.receive()) is not None:
                return result
