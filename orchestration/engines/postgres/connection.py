"""Opens the sessions of sweeps and drills, and pins the settings that they depend on."""

import math
import time
from typing import Any, Final, cast, override

import psycopg
from psycopg.abc import PQGen
from psycopg.conninfo import conninfo_to_dict

from orchestration.load.connections.postgres import connection_defaults

# A standby rejects every query of a serializable transaction, which can be the default. This lasts
# only for the query that it precedes, so it is safe through a pooler.
READ_COMMITTED: Final = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; "
# A session is idle during a trial, and has its own limit for a response. Older servers lack some
# of these timeouts.
_PINNED: Final = """
SET default_transaction_isolation = 'read committed'; SET statement_timeout = 0;
SELECT set_config(name, '0', false)
FROM unnest(ARRAY['idle_session_timeout', 'transaction_timeout']) AS name
WHERE current_setting(name, true) <> '0'
"""


class Connection(psycopg.Connection[Any]):
    """Gives up on a silent server, which libpq alone never does."""

    silence_limit_s = math.inf

    @override
    def wait[T](self, gen: PQGen[T], *args: Any, **options: Any) -> T:
        return super().wait(self._limited(gen), *args, **options)

    def _limited[T](self, operation: PQGen[T]) -> PQGen[T]:
        """Relies on psycopg to resume an operation regularly, even if its socket is not ready."""
        heard_s = time.monotonic()
        try:
            awaited = next(operation)
            while True:
                if ready := (yield awaited):
                    heard_s = time.monotonic()
                elif time.monotonic() - heard_s > self.silence_limit_s:
                    self.pgconn.finish()
                    raise psycopg.OperationalError(f"no response within {self.silence_limit_s:g} s")
                awaited = operation.send(ready)
        except StopIteration as end:
            return cast("T", end.value)


def open_session(
    conninfo: str, secret: str, silence_limit_s: float = math.inf, opening: str = ""
) -> Connection:
    """Log in, or raise psycopg's error.

    Args:
        opening: further settings, as SQL. Without any, or through a pooler, the session is left
            unchanged, and a query that needs `READ_COMMITTED` must begin with it.
    """
    defaults = connection_defaults(conninfo_to_dict(conninfo))
    connection = Connection.connect(conninfo, password=secret or None, autocommit=True, **defaults)
    connection.silence_limit_s = silence_limit_s
    try:
        if opening and _is_direct(connection):
            connection.execute(f"{READ_COMMITTED}{_PINNED}; {opening}")
    except BaseException:
        connection.close()
        raise
    return connection


def _is_direct(connection: Connection) -> bool:
    """A pooler would hand our session, with its settings, to the user's application."""
    cursor = connection.execute(f"{READ_COMMITTED}SELECT pg_backend_pid()")
    cursor.nextset()
    return bool(cursor.fetchone() == (connection.info.backend_pid,))
