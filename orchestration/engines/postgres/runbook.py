"""PostgreSQL: synchronous replication by ``synchronous_standby_names``."""

from collections.abc import Iterable, Mapping

from orchestration.engines.runbook import (
    Policy,
    Runbook,
    Step,
    fence_old_leader,
    if_too_few,
    reach_followers,
)
from orchestration.text import series

STANDBY_NAMES = "synchronous_standby_names"
SYNCHRONOUS_COMMIT = {"memory": "remote_write", "fsync": "on", "apply": "remote_apply"}
RELOAD = "SELECT pg_reload_conf();"
# A standby that restarted and cannot reach a primary reports the start of its last WAL segment as
# received, which is up to 16 MB less than it has replayed.
RECEIVED = "GREATEST(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())"
STANDBY_STATES = "SELECT application_name, state, sync_state FROM pg_stat_replication;"
OTHER_MANAGERS = (
    "If Patroni, CloudNativePG or a cloud service manages these servers, configure "
    "replication there instead."
)
CANCELLED_WAIT = (
    "A commit whose wait for standbys is canceled reports success with a warning, and can be "
    "lost. Commits of sessions that set `synchronous_commit` to `off` or `local` can also be "
    "lost."
)


def parameters(policy: Policy, server: str = "") -> dict[str, str]:
    """The settings of a server. Standbys need them too, because settings are not replicated."""
    names = policy.wait_of(server).among or policy.names
    value = standby_names(policy.setting("synchronous_standbys"), policy.k, names)
    return {STANDBY_NAMES: value, "synchronous_commit": SYNCHRONOUS_COMMIT[policy.ack]}


def standby_names(method: str, k: int, names: Iterable[str]) -> str:
    """Return 'ANY 1 ("db-2", "db-3")'; unquoted, a name with a hyphen is a syntax error."""
    quoted = ('"' + name.replace('"', '""') + '"' for name in dict.fromkeys(names))
    return f"{method} {k} ({', '.join(quoted)})" if k else ""


def literal(text: str) -> str:
    """Return a text as an SQL literal; ALTER SYSTEM takes no parameters.

    Only in E'...' does a backslash mean the same whatever ``standard_conforming_strings`` is.
    """
    quoted = "'" + text.replace("'", "''") + "'"
    return "E" + quoted.replace("\\", "\\\\") if "\\" in text else quoted


def runbook(policy: Policy) -> Runbook:
    is_first = policy.setting("synchronous_standbys") == "FIRST"
    state = "sync" if is_first else "quorum"
    too_few = f"{if_too_few(policy)}, commits block until a standby returns."
    if is_first:
        too_few += (
            " With `FIRST`, commits also block if a synchronous standby goes silent without "
            "closing its connection, until `wal_sender_timeout` expires (60 s by default)."
        )
    expected = f"At least {policy.k} of the rows must have `sync_state` = `{state}`."
    return Runbook(
        configuration=(Step(OTHER_MANAGERS), *_names_to_replace(policy), *_configuration(policy)),
        verification=(
            Step(
                "On the primary, list the standbys. "
                + (expected if policy.k else "Every row must have `sync_state` = `async`."),
                STANDBY_STATES,
                "sql",
            ),
        ),
        conditions=(CANCELLED_WAIT,),
        too_few=too_few,
        failover=_failover(policy),
        rollback=(
            Step(
                (
                    "On every server, return to the values in `postgresql.conf`. If you had "
                    "previously changed either setting with `ALTER SYSTEM`, set it to that value "
                    "instead."
                ),
                "\n".join(
                    [*(f"ALTER SYSTEM RESET {name};" for name in parameters(policy)), RELOAD]
                ),
                "sql",
            ),
        ),
        untested=("failovers with the standbys restricted by zone",) if policy.wait.among else (),
    )


def _names_to_replace(policy: Policy) -> list[Step]:
    if not policy.k:
        return []
    if policy.has_real_names:
        return [
            Step(
                "The names are those of the standbys that the sweep measured. Add the name that "
                "the primary will have as a standby, so that it counts after a failover."
            )
        ]
    return [
        Step(
            "Replace each name in double quotes with the `application_name` in that server's "
            "`primary_conninfo`, and keep the quotes. If no standby matches, every commit blocks."
        )
    ]


def _configuration(policy: Policy) -> list[Step]:
    """Return one step for each group of servers that have the same settings."""
    servers_by_code: dict[str, list[str]] = {}
    for server in policy.zones or [""]:
        servers_by_code.setdefault(_alter_system(parameters(policy, server)), []).append(server)
    if len(servers_by_code) == 1:
        text = "Run this on the primary and on every standby. No restart is needed."
        return [Step(text, next(iter(servers_by_code)), "sql")]
    return [
        Step(f"Run this on {series(map('`{}`'.format, servers))}.", code, "sql", (*servers,))
        for code, servers in servers_by_code.items()
    ]


def _alter_system(settings: Mapping[str, str]) -> str:
    lines = [f"ALTER SYSTEM SET {name} = {literal(value)};" for name, value in settings.items()]
    return "\n".join([*lines, RELOAD])


def _failover(policy: Policy) -> tuple[Step, ...]:
    conninfo = "host=NEW_HOST port=NEW_PORT user=REPLICATION_USER application_name=STANDBY_NAME"
    steps = (
        fence_old_leader(policy),
        Step(
            f"{reach_followers(policy)} On each reachable standby, repeat this query until its "
            "result stops changing.",
            f"SELECT {RECEIVED};",
            "sql",
        ),
        Step("Promote the standby with the highest result.", "SELECT pg_promote();", "sql"),
        Step(
            (
                "Point each remaining standby at the new primary. Replace the four uppercase "
                "placeholders, and keep any other parameters of its current `primary_conninfo`."
            ),
            _alter_system({"primary_conninfo": conninfo}),
            "sql",
        ),
    )
    unblock = Step(
        (
            "If too few of the listed standbys are left, commits on the new primary block until "
            "you add one. To accept commits without a standby in the meantime, run this on the "
            "new primary. Apply the configuration again once the standbys are back."
        ),
        _alter_system({STANDBY_NAMES: ""}),
        "sql",
    )
    return (*steps, unblock) if policy.k else steps
