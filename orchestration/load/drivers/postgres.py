"""The client of PostgreSQL, with psycopg: a connection for each request in flight.

A commit waits for standbys until it is cancelled; there is no timeout. A cancelled wait does not
undo the commit, which succeeds with a warning: such a write is under-acknowledged.
"""

import json
import math
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any
from urllib.parse import quote, urlencode

import psycopg
from psycopg.conninfo import conninfo_to_dict
from psycopg.errors import Diagnostic
from psycopg.pq.abc import PGresult

from orchestration.load.connections.postgres import (
    CONNECT_TIMEOUT_S,
    FREE_CONNECTIONS,
    GOING_AWAY,
    connection_defaults,
    is_canceled_wait,
    refusal,
)
from orchestration.load.contract.passwords import has_password
from orchestration.load.drivers.base import (
    Committed,
    Delete,
    DriverError,
    Read,
    UnderAcknowledgedError,
    Write,
)
from orchestration.load.drivers.libpq import Statements
from orchestration.load.drivers.pool import PENDING, PollableDriver

TABLE = "quorumeter.kv"
UPSERT = (
    f"INSERT INTO {TABLE} (key, value) VALUES (%s, %s) "  # noqa: S608 - a name of our own
    "ON CONFLICT (key) DO UPDATE SET value = excluded.value"
)
REMOVE = f"DELETE FROM {TABLE} WHERE key = %s"  # noqa: S608 - as above
SELECT = f"SELECT value FROM {TABLE} WHERE key = %s"  # noqa: S608 - as above
_UPSERT = (UPSERT % ("$1", "$2")).encode()
_REMOVE = (REMOVE % "$1").encode()
_SELECT = (SELECT % "$1").encode()
_COMMITTED = Committed(None, None)
# Quorumeter lists hosts and ports in the table's comment: a primary does not know its standbys'.
SERVERS = f"SELECT obj_description(to_regclass('{TABLE}'), 'pg_class')"
EXAMPLE = "postgresql://user@host:5432/database"
# A write that waits longer is cancelled: before the client's timeout, so that the warning arrives.
WAIT_TIMEOUT_MS = 5_000
CANCEL_POLL_S = 0.1
# Only where it is needed, because a pooler would hand the setting to other clients.
_SHOW_WARNINGS = """
SELECT set_config('client_min_messages', 'warning', false)
WHERE current_setting('client_min_messages') = 'error'
"""


class Login:
    def __init__(self, target: str, password: str | None) -> None:
        self.has_warned = False  # since the last operation began
        self.busy_since_s = math.inf
        parameters = conninfo_to_dict(target)
        defaults = connection_defaults(parameters)
        if "," in f"{parameters.get('host')}{parameters.get('hostaddr')}":
            defaults["target_session_attrs"] = parameters.get("target_session_attrs", "primary")
        self.client = psycopg.connect(
            target, password=password, autocommit=True, prepare_threshold=0, **defaults
        )
        self.client.execute(_SHOW_WARNINGS, prepare=False)
        self.client.add_notice_handler(self._note)
        self.statements = Statements(self.client)

    def _note(self, notice: Diagnostic) -> None:
        self.has_warned |= is_canceled_wait(notice)


class PostgresDriver(PollableDriver[Login]):
    """One server, at a libpq address. Of several hosts, libpq chooses the primary."""

    follower_noun = "standby"

    def __init__(self, target: str, token: str | None = None) -> None:
        if has_password(target):
            raise ValueError(f"The URL contains a password. Use the form {EXAMPLE}, without it")
        try:
            self._parameters = conninfo_to_dict(target)
        except psycopg.Error:  # its message would quote the address
            raise ValueError(
                f"The URL is not valid for this engine. Use the form {EXAMPLE}, without a password"
            ) from None
        super().__init__(target, token)
        self._is_closed = threading.Event()

    def prepare(self, write_quorum: int | None) -> None:
        super().prepare(write_quorum)
        threading.Thread(target=self._cancel_late, daemon=True).start()

    def followers(self) -> list[str]:
        """The other servers in the table's comment.

        Only their hosts and ports come from the database. The user, the TLS settings and the paths
        of files are those of the primary's address.
        """
        connection = self._take()
        try:
            (comment,) = connection.client.execute(SERVERS).fetchone() or (None,)
            primary = connection.client.info.host, str(connection.client.info.port)
            servers = [(str(host), str(port)) for host, port in json.loads(comment or "[]")]
        except psycopg.Error as error:
            raise DriverError("unreachable", definite=True, detail=str(error)) from error
        except TypeError, ValueError:  # the user has created the table, with another comment
            return []
        finally:
            self._idle.put(connection)
        return [self._url_of(*server) for server in servers if server != primary]

    def _url_of(self, host: str, port: str) -> str:
        # Explicit values also override those of a service file and of PG* variables.
        parameters = self._parameters | {"hostaddr": "", "target_session_attrs": "any"}
        other_parameters = {
            name: value for name, value in parameters.items() if name not in {"host", "port"}
        }
        server = f"{quote(host, safe='')}:{quote(port, safe='')}"
        return f"postgresql://{server}?{urlencode(other_parameters, quote_via=quote)}"

    def close(self) -> None:
        self._is_closed.set()
        super().close()

    def _cancel_late(self) -> None:
        """Cancels writes that have waited for standbys for longer than `WAIT_TIMEOUT_MS`."""
        while not self._is_closed.wait(CANCEL_POLL_S):
            late_s = time.monotonic() - WAIT_TIMEOUT_MS / 1_000
            for connection in [
                candidate for candidate in self._open if candidate.busy_since_s < late_s
            ]:
                with suppress(psycopg.Error):
                    connection.client.cancel_safe(timeout=CONNECT_TIMEOUT_S)

    def _connect(self) -> Login:
        try:
            connection = Login(self._target, self._password)
            (self._free,) = connection.client.execute(FREE_CONNECTIONS).fetchone() or (0,)
        except psycopg.Error as error:
            code = "refused" if refusal(error) else "unreachable"
            raise DriverError(code, definite=True, detail=str(error)) from error
        return connection

    def _disconnect(self, connection: Login) -> None:
        connection.client.close()

    def _is_replica(self, connection: Login) -> bool:
        (is_standby,) = connection.client.execute("SELECT pg_is_in_recovery()").fetchone() or (0,)
        return bool(is_standby)

    def fileno(self, connection: Login) -> int:
        return connection.statements.fd

    def _carry_out(self, connection: Login, operation: Any) -> Any:
        self._send(connection, operation)
        return _outcome(connection, operation, connection.statements.wait)

    def _send(self, connection: Login, operation: Any) -> None:
        connection.busy_since_s, connection.has_warned = time.monotonic(), False
        try:
            match operation:
                case Write():
                    connection.statements.send(_UPSERT, (operation.key, operation.value))
                case Read():
                    connection.statements.send(_SELECT, (operation.key,))
                case Delete():
                    connection.statements.send(_REMOVE, (operation.key,))
                case _:
                    raise TypeError(f"{operation!r} is not a Write, a Read or a Delete")
        except psycopg.Error as error:
            raise _driver_error(connection, error) from error

    def _receive(self, connection: Login, operation: Any) -> Any:
        return _outcome(connection, operation, connection.statements.receive)


def _outcome(connection: Login, operation: Any, receive: Callable[[], PGresult | None]) -> Any:
    """An error is raised if the connection must be dropped, and returned if it is still usable."""
    try:
        result = receive()
    except psycopg.Error as error:
        connection.busy_since_s = math.inf
        if connection.client.broken:
            raise _driver_error(connection, error) from error
        return _driver_error(connection, error)
    if result is None:
        return PENDING
    connection.busy_since_s = math.inf
    if isinstance(operation, Read):
        return connection.statements.rows(result)[0][0] if result.ntuples else None
    return UnderAcknowledgedError() if connection.has_warned else _COMMITTED


def _driver_error(connection: Login, error: psycopg.Error) -> DriverError:
    code = error.sqlstate or "connection_lost"
    # A server that keeps running has rolled back the failed statement.
    is_definite = not connection.client.broken and not code.startswith(GOING_AWAY)
    return DriverError(code.lower(), definite=is_definite, detail=str(error))


CLIENT = PostgresDriver
