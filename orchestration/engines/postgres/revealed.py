"""What a PostgreSQL server reveals about its cluster, even to a role without privileges."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from orchestration.engines.postgres.queries import quorum_of
from orchestration.engines.revealed import Revealed
from orchestration.errors import ClusterError

# A standby is a physical copy of its primary, and so has the same identifier.
_CLUSTER_ID: Final = "SELECT system_identifier FROM pg_control_system()"
# Every role sees the application names of other sessions.
_SESSION: Final = "EXISTS (SELECT FROM pg_stat_activity WHERE application_name ~ '^{}')"
MANAGERS: Final = {
    "patroni": _SESSION.format("Patroni"),
    "cloudnativepg": _SESSION.format("cnpg"),
    "pg_auto_failover": _SESSION.format("pgautofailover_standby_"),
    "stolon": _SESSION.format("stolon_"),
}
"""For each manager, a SQL condition that is true on a primary that it manages."""
_MANAGER: Final = "SELECT CASE {} ELSE '' END".format(
    " ".join(f"WHEN {condition} THEN '{name}'" for name, condition in MANAGERS.items())
)
# Without pg_monitor, only the name and the pid are visible. A standby yields no row.
_STANDBYS: Final = """
SELECT count(*) FROM pg_stat_replication
WHERE (state IS NULL OR replay_lsn IS NOT NULL)
  AND application_name NOT IN ('pg_receivewal', 'pg_basebackup')
  AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE active_pid = pid AND slot_type = 'logical')
HAVING NOT pg_is_in_recovery()
"""


def reveal(first_row: Callable[[str], Sequence[object]], names: str, *, waits: bool) -> Revealed:
    """Ask for each value separately, because an owner may have revoked any of the privileges.

    Args:
        names: the value of ``synchronous_standby_names``.
        waits: whether ``synchronous_commit`` lets commits wait for those standbys.
    """

    def value_of(query: str) -> str:
        with suppress(ClusterError, IndexError):
            return str(first_row(query)[0])
        return ""

    standbys = value_of(_STANDBYS)
    followers = int(standbys) if standbys else None
    return Revealed(
        cluster_id=value_of(_CLUSTER_ID),
        manager=value_of(_MANAGER),
        # A managed service may replicate synchronously without a visible standby.
        quorum=quorum_of(names) * waits if followers else None,
        followers=followers,
    )
