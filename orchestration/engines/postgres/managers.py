"""The programs and services that manage PostgreSQL's replication, and how to recognize them."""

from typing import Final, NamedTuple


class Manager(NamedTuple):
    """The owner of a cluster's replication settings.

    Attributes:
        condition: SQL that is true on a primary that it manages, even without privileges.
        setting: what its manual calls the choice of synchronous replication, in Markdown.
        is_service: whether it may replicate in a way that PostgreSQL does not show.
    """

    title: str
    condition: str
    setting: str
    is_service: bool = False


_SESSION: Final = "EXISTS (SELECT FROM pg_stat_activity WHERE application_name ~ '^{}')"


def _service(title: str, role: str, setting: str) -> Manager:
    return Manager(title, f"to_regrole('{role}') IS NOT NULL", setting, is_service=True)


# The first match counts. Services come last, because a cluster that left one may keep its roles.
MANAGERS: Final = {
    "patroni": Manager("Patroni", _SESSION.format("Patroni"), "`synchronous_mode`"),
    # The operator keeps no idle connection, but adds this parameter to every configuration.
    "cloudnativepg": Manager(
        "CloudNativePG",
        f"current_setting('cnpg.config_sha256', true) <> '' OR {_SESSION.format('cnpg')}",
        "`.spec.postgresql.synchronous`",
    ),
    "pg_auto_failover": Manager(
        "pg_auto_failover", _SESSION.format("pgautofailover_standby_"), "`number-sync-standbys`"
    ),
    "stolon": Manager("Stolon", _SESSION.format("stolon_"), "`synchronousReplication`"),
    "rds": _service("Amazon RDS", "rds_superuser", "the Multi-AZ setting"),
    "alloydb": _service("AlloyDB", "alloydbsuperuser", "`availabilityType`"),
    "cloudsql": _service("Cloud SQL", "cloudsqlsuperuser", "`availabilityType`"),
    "azure": _service("Azure Database for PostgreSQL", "azure_pg_admin", "`highAvailability.mode`"),
}


def untested_manager(name: str) -> Manager | None:
    return None if name == "patroni" else MANAGERS.get(name)
