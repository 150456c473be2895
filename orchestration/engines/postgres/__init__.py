"""The engine postgres."""

from typing import Final

from orchestration.engines.engine import Engine, Manual, Program

# All that libpq takes, except those with a secret, "replication", and "load_balance_hosts".
LIBPQ_PARAMETERS: Final = (
    *("host", "hostaddr", "port", "dbname", "user", "passfile", "service", "options"),
    *("application_name", "fallback_application_name", "client_encoding", "target_session_attrs"),
    *("connect_timeout", "tcp_user_timeout", "min_protocol_version", "max_protocol_version"),
    *("keepalives", "keepalives_idle", "keepalives_interval", "keepalives_count"),
    *("ssl", "sslmode", "requiressl", "sslnegotiation", "sslcompression", "sslsni", "sslcertmode"),
    *("sslcert", "sslkey", "sslrootcert", "sslcrl", "sslcrldir", "sslkeylogfile"),
    *("ssl_min_protocol_version", "ssl_max_protocol_version", "channel_binding", "require_auth"),
    *("requirepeer", "gssencmode", "krbsrvname", "gsslib", "gssdelegation"),
)
POSTGRES: Final = Engine(
    name="postgres",
    title="PostgreSQL, synchronous replication",
    module="orchestration.engines.postgres.cluster",
    has_one_thread=False,
    places={"local": 4.0, "attached": 0.0},
    schemes=("postgresql", "postgres"),
    acks={
        "memory": (
            "the standby has passed the write to its operating system (remote_write), and the "
            "primary has flushed it to disk"
        ),
        "fsync": (
            "the standby and the primary have both flushed the write to disk (synchronous_commit "
            "= on)"
        ),
        "apply": (
            "the standby has flushed the write to disk and made it visible to queries "
            "(remote_apply)"
        ),
    },
    library="psycopg[binary]",
    promise=(
        "A synchronous commit survives the failure of the primary, provided that one of the "
        "standbys that acknowledged it is promoted."
    ),
    program=Program(
        "postgres",
        places=("/usr/lib/postgresql/*/bin/postgres",),
        package="postgresql",
        conda="postgresql",
        oldest="14",
    ),
    has_password=True,
    needs_disk=True,
    settings={
        "synchronous_standbys": {
            "ANY": "a commit waits for any k standbys",
            "FIRST": "a commit waits for the first k connected standbys, in priority order",
        }
    },
    delay_ms=(0.0, 0.0),
    promotes=("quorum", "most-received", "most-applied"),
    runbook="orchestration.engines.postgres.runbook",
    leader_noun="primary",
    follower_noun="standby",
    default_ack="fsync",
    can_name_followers=True,
    has_row_locks=True,
    url_parameters=dict.fromkeys(LIBPQ_PARAMETERS, ()),
    manual=Manual(
        too_few="commits block",
        next_leader=(
            "Promote a standby manually, or use a tool such as Patroni to automate failover."
        ),
    ),
    priority_settings=frozenset({"synchronous_standbys=FIRST"}),
    lag_unit="byte",
)
