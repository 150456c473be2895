"""What the tool and the load generator both need to know about a connection to PostgreSQL."""

from collections.abc import Container
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from psycopg.errors import Diagnostic, Error

# Tells the connections of this tool from those of others, unless the URL has an application_name.
APPLICATION: Final = "quorumeter"
CONNECT_TIMEOUT_S: Final = 5
# How many more connections the server accepts from ordinary users, and from this role in this
# database. `least` ignores the limits that do not apply, which are NULL.
FREE_CONNECTIONS: Final = """
SELECT least(
  current_setting('max_connections')::int - sum(numbackends)::int
    - current_setting('superuser_reserved_connections')::int
    - coalesce(current_setting('reserved_connections', true), '0')::int,
  (SELECT rolconnlimit - (SELECT count(*)::int FROM pg_stat_activity WHERE usename = session_user)
    FROM pg_roles WHERE rolname = session_user AND rolconnlimit >= 0 AND NOT rolsuper),
  (SELECT datconnlimit - pg_stat_get_db_numbackends(oid) FROM pg_database
    WHERE datname = current_database() AND datconnlimit >= 0
      AND current_setting('is_superuser') = 'off')
)
FROM pg_stat_database
"""
# SQLSTATEs of a server that shuts down, and of lost connections: the write may have taken effect.
GOING_AWAY: Final = ("57P", "08")


def connection_defaults(given: Container[str]) -> dict[str, Any]:
    """The parameters to add to an address that has the given ones."""
    defaults = {
        "fallback_application_name": APPLICATION,
        "connect_timeout": CONNECT_TIMEOUT_S,
        "client_encoding": "UTF8",  # in a SQL_ASCII database, psycopg would return text as bytes
    }
    return {name: value for name, value in defaults.items() if name not in given}


def refusal(error: Error) -> str:
    """What the server responded, as in "requires a password"; empty if the connection failed.

    libpq gives a failed login no SQLSTATE, but it quotes the server's message with its severity.
    """
    if error.sqlstate:
        return f"reported an error: {error}"
    if error.pgconn is not None and error.pgconn.needs_password:
        return "requires a password. Set QUORUMETER_PASSWORD."
    reason = str(error).partition("FATAL:")[2].strip().partition("\n")[0]
    return f"rejected the connection: {reason}" if reason else ""


def is_canceled_wait(notice: Diagnostic) -> bool:
    """Whether a warning says that a commit has succeeded without its synchronous standbys.

    That warning has no SQLSTATE of its own, and its text may be translated.
    """
    return notice.source_function == "SyncRepWaitForLSN"
