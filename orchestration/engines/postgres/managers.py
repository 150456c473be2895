"""How to recognize the programs and services that manage PostgreSQL's replication."""

from typing import Final

from orchestration.engines.interface.managers import MANAGERS

PATRONI: Final = "patroni"
_SESSION: Final = "EXISTS (SELECT FROM pg_stat_activity WHERE application_name ~ '^{}')"
_ROLE: Final = "to_regrole('{}') IS NOT NULL"

# For each manager, SQL that is true on its primary, even without privileges. The first match
# counts. Services come last, because a cluster that left one may keep its roles.
CONDITIONS: Final = {
    PATRONI: _SESSION.format("Patroni"),
    # The operator keeps no idle connection, but adds this parameter to every configuration.
    "cloudnativepg": (
        f"current_setting('cnpg.config_sha256', true) <> '' OR {_SESSION.format('cnpg')}"
    ),
    "pg_auto_failover": _SESSION.format("pgautofailover_standby_"),
    "stolon": _SESSION.format("stolon_"),
    "rds": _ROLE.format("rds_superuser"),
    "alloydb": _ROLE.format("alloydbsuperuser"),
    "cloudsql": _ROLE.format("cloudsqlsuperuser"),
    "azure": _ROLE.format("azure_pg_admin"),
}


def title_of(manager: str) -> str:
    return "Patroni" if manager == PATRONI else MANAGERS[manager].title
