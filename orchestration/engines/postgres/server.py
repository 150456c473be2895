"""The identity of a PostgreSQL server, which any role can read.

A standby is a copy of its primary, and has no identifier of its own. So the node is only a port,
and the start time tells apart the servers that share it.
"""

from collections.abc import Sequence
from typing import Final

from orchestration.engines.interface.server import Role, Server

_PROCESS: Final = (
    "coalesce(host(inet_server_addr()), 'socket'), current_setting('port'), "
    "to_char(pg_postmaster_start_time() AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS.US'), "
    "extract(epoch FROM now() - pg_postmaster_start_time())::text"
)
IDENTITY: Final = f"{_PROCESS}, pg_is_in_recovery()::text"
# Pgpool-II sends a query to the primary if it has a volatile function, such as pg_is_in_recovery().
# Before PostgreSQL 14, these columns leave the role of a read-only server unknown.
POOLED_IDENTITY: Final = (
    f"{_PROCESS}, coalesce(current_setting('in_hot_standby', true), "
    "nullif(current_setting('transaction_read_only'), 'on'))::bool::text"
)
_ROLES: Final = {"true": Role.FOLLOWER, "false": Role.LEADER}


def server_from(columns: Sequence[str]) -> Server:
    """Take the values of `IDENTITY` or `POOLED_IDENTITY`."""
    interface, port, started_at, uptime_s, is_standby = columns
    return Server(
        name=f"{interface}:{port} started {started_at[:-3]} UTC",  # in milliseconds
        node=port,
        incarnation=started_at,
        role=_ROLES.get(is_standby, Role.UNKNOWN),
        uptime_s=float(uptime_s),
        interfaces=frozenset({interface}),
    )
