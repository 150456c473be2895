"""PostgreSQL: synchronous replication by ``synchronous_standby_names``."""

from collections.abc import Iterator, Mapping

from orchestration.engines.interface.runbook import (
    Policy,
    Runbook,
    Step,
    fence_old_leader,
    if_too_few,
    reach_followers,
    safe_failover,
)
from orchestration.engines.postgres import checks
from orchestration.engines.postgres.change import APPLY_SETTING, BLOCKED_POOL, CANCELED_WAIT, Change
from orchestration.engines.postgres.revealed import AUTO_FILE
from orchestration.engines.postgres.syntax import (
    STANDBY_NAMES,
    SYNCHRONOUS_COMMIT,
    WITHOUT_WAIT,
    is_listed,
    listed_names,
    literal,
    quorum_of,
    standby_names,
)
from orchestration.text import count, series

RELOAD = "SELECT pg_reload_conf();"
# A standby that restarted and cannot reach a primary reports the start of its last WAL segment as
# received, which is up to 16 MB less than it has replayed.
RECEIVED = "GREATEST(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())"
_EVERY_RECEIVER = ("*",)
_PRINT_UNDO = """\
SELECT coalesce(
  (SELECT format('ALTER SYSTEM SET %s = %L;', name, setting) FROM pg_file_settings
    WHERE name = changed AND sourcefile LIKE '%postgresql.auto.conf' ORDER BY seqno DESC LIMIT 1),
  format('ALTER SYSTEM RESET %s;', changed)) AS undo
FROM unnest(ARRAY['synchronous_standby_names', 'synchronous_commit']) AS changed;"""


def parameters(policy: Policy, server: str = "") -> dict[str, str]:
    """The settings of a server. Standbys need them too, because settings are not replicated."""
    names = policy.wait_of(server).among or policy.names
    value = standby_names(policy.setting("synchronous_standbys"), policy.k, names)
    return {STANDBY_NAMES: value, "synchronous_commit": SYNCHRONOUS_COMMIT[policy.ack]}


def runbook(policy: Policy) -> Runbook:
    change = Change.under_manager(policy) if policy.manager else Change.by_owner(policy)
    policy = change.policy
    listed = policy.k if policy.manager else policy.candidates  # a manager may list only k
    unblock = Step(
        "Run this on the primary as a superuser. Waiting commits complete, and commits are "
        "unprotected until you restore the value that it prints.",
        f"SHOW {STANDBY_NAMES};\n" + _alter_system({STANDBY_NAMES: ""}),
        "sql",
    )
    return Runbook(
        title=change.title,
        now=change.describe_now(),
        configured_k=quorum_of(change.now.standby_names or "") or None,
        candidates=change.candidates,
        safe_failover=safe_failover(policy),
        configuration=() if change.is_in_force else tuple(_configuration(change)),
        verification=checks.verification(policy, listed),
        rollback=tuple(_undo(change)) if change.has_undo else (),
        emergency=(unblock,) if policy.k else (),
        after_failover=_after_failover(change),
        too_few=_too_few(change),
        loss_causes=(
            "The promoted standby may not have been the one with the most WAL, or a new primary "
            f"may not have had `{STANDBY_NAMES}`."
        ),
        cautions=tuple(_cautions(change)),
        conditions=(CANCELED_WAIT,),
        apply_setting=APPLY_SETTING,
        failover=_failover(policy),
        untested=("failovers with the standbys restricted by zone",) if policy.wait.among else (),
    )


def _cautions(change: Change) -> Iterator[str]:
    yield from change.cautions()
    manager = change.policy.manager
    # A manager exchanges the standbys of a list by priority when one fails.
    if not (manager and change.now.is_by_priority):
        yield from change.unlisted_cautions()
    if manager and change.sets_level and not change.is_in_force:
        level = SYNCHRONOUS_COMMIT[change.policy.ack]
        yield f"The change also requires `synchronous_commit = {level}`."


def _too_few(change: Change) -> str:
    condition = if_too_few(change.policy)
    if change.unlisted:
        condition = f"If too few of the standbys in `{STANDBY_NAMES}` are reachable"
    sentences = [f"{condition}, commits block until a standby returns.", BLOCKED_POOL]
    is_first = change.policy.setting("synchronous_standbys") == "FIRST"
    if change.now.is_by_priority if change.keeps_list else is_first:
        sentences.append("One frozen synchronous standby blocks them until `wal_sender_timeout`.")
    return " ".join(sentences)


def _k_after_failover(policy: Policy) -> int:
    """The largest k at which a promoted standby can commit before the old primary is back."""
    return min(policy.k, max(policy.followers - 1, 0))


def _after_failover(change: Change) -> str:
    policy = change.policy
    if not policy.k or policy.zones:
        return ""
    unread = f"The new primary uses its own `{STANDBY_NAMES}`, so check it on each standby."
    remaining = _k_after_failover(policy)
    if remaining == policy.k:
        blocking = f"Commits block until the new primary has {count(policy.k, 'standby')}."
        return f"{blocking} {unread}" if change.keeps_list else blocking
    shortage = "Too few standbys remain, unless others cascade from the promoted one."
    if policy.left_out:
        shortage = "Too few listed standbys remain."
    weaker = f"continue at k={remaining}" if remaining else "continue unprotected"
    if change.keeps_list:
        return (
            f"{shortage} With too few, commits block or {weaker}; adding one avoids that. {unread}"
        )
    return (
        f"{shortage} Commits {weaker} until your failover procedure repeats the change. With the "
        "primary's setting on every server, they instead block while standbys are missing, which "
        "a further standby avoids."
    )


def _names(change: Change) -> tuple[str, ...]:
    """Prefer the wildcard, because we cannot know under which name the primary will rejoin."""
    policy = change.policy
    standby_names = [name for reading in change.readings for name in reading.standbys]
    if not standby_names or policy.zones or policy.left_out:
        return policy.names
    setting = change.now.standby_names or ""
    if not is_listed("*", setting) and all(is_listed(name, setting) for name in standby_names):
        return (*listed_names(setting),)
    # The subscriber of a logical slot may be disconnected now, and would match when it returns.
    has_others = any(
        reading.other_receivers or reading.logical_slots for reading in change.readings
    )
    # With FIRST, the order of the names matters.
    if not has_others and policy.setting("synchronous_standbys") == "ANY":
        return _EVERY_RECEIVER
    return (*dict.fromkeys(standby_names),)


def _configuration(change: Change) -> Iterator[Step]:
    policy = change.policy
    names = _names(change)
    if not policy.is_existing:
        yield Step(
            "If Patroni, CloudNativePG or a cloud service manages your servers, configure "
            "replication there instead."
        )
    yield Step(
        "As a superuser, run this on every server, and save the statements that it prints. If you "
        "are repeating the change, keep the earlier ones.",
        _PRINT_UNDO,
        "sql",
    )
    if change.keeps_list:
        yield from _set_only_level(change)
        return
    if policy.k:
        yield Step(_about_names(change))
    if policy.zones:
        yield from _by_zone(policy)
        return

    def set_k(k: int) -> str:
        settings = {STANDBY_NAMES: standby_names(policy.setting("synchronous_standbys"), k, names)}
        if change.sets_level:
            settings["synchronous_commit"] = SYNCHRONOUS_COMMIT[policy.ack]
        return _alter_system(settings)

    if policy.k and _are_names_real(change):
        yield checks.precondition(policy, names)
    remaining = _k_after_failover(policy)
    if remaining == policy.k:
        text = "Run this on the primary and on every standby. No restart is needed."
        yield Step(text, set_k(policy.k), "sql")
    else:
        yield Step("Run this on the primary only. No restart is needed.", set_k(policy.k), "sql")
        text = (
            "Run this on every standby, also on a rebuilt one, so that it can commit if promoted. "
            "Make your failover procedure run the previous step on the new primary as soon as that "
            f"has {count(policy.k, 'standby')}, or else the next failover can lose commits. "
            "A standby from which that many others cascade can have the primary's setting instead."
        )
        if names != _EVERY_RECEIVER:
            text += " In both cases, list that server's own standbys instead, or commits block."
        yield Step(text, set_k(remaining), "sql")


def _set_only_level(change: Change) -> Iterator[Step]:
    policy = change.policy
    if _are_names_real(change):
        yield checks.precondition(policy, (*listed_names(change.now.standby_names or ""),))
    level = _alter_system({"synchronous_commit": SYNCHRONOUS_COMMIT[policy.ack]})
    yield Step("Run this on the primary and on every standby.", level, "sql")


def _are_names_real(change: Change) -> bool:
    is_seen = any(reading.standbys for reading in change.readings)
    return not change.policy.zones and (is_seen or change.policy.has_real_names)


def _about_names(change: Change) -> str:
    if not _are_names_real(change):
        return (
            "Replace each name in double quotes with the `application_name` in that server's "
            "`primary_conninfo`, and keep the quotes. If no standby matches, every commit blocks."
        )
    if _names(change) == _EVERY_RECEIVER:
        return (
            "The name `*` matches every WAL receiver, including a former primary. Before you add "
            "one that is not a standby, such as `pg_receivewal`, list the servers by name instead."
        )
    return (
        "The names are those of the standbys in the runs. If the primary will have another "
        "name as a standby, add it, so that it counts after a failover."
    )


def _by_zone(policy: Policy) -> list[Step]:
    """Return one step for each group of servers that have the same settings."""
    servers_by_code: dict[str, list[str]] = {}
    for server in policy.zones:
        servers_by_code.setdefault(_alter_system(parameters(policy, server)), []).append(server)
    return [
        Step(f"Run this on {series(map('`{}`'.format, servers))}.", code, "sql", (*servers,))
        for code, servers in servers_by_code.items()
    ]


def _undo(change: Change) -> Iterator[Step]:
    before = change.before
    if change.sets_level and before.level in WITHOUT_WAIT and before.standby_names:
        yield from _restore_level_first()
    yield _restore_settings(change)
    policy = change.policy
    if not policy.zones and _k_after_failover(policy) < policy.k:
        yield Step(
            "If you added the change to your failover procedure, remove it there too, or else the "
            "next failover applies it again."
        )


def _restore_level_first() -> Iterator[Step]:
    """A commit that is waiting already would go on to wait for the former list, maybe forever."""
    yield Step(
        "On every server, run only the saved statement for `synchronous_commit`, and then this.",
        RELOAD,
        "sql",
    )
    yield Step(
        "On the primary, repeat this until it returns 0. A commit that still waits could block "
        "once the former list of standbys is back.",
        "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep';",
        "sql",
    )


def _restore_settings(change: Change) -> Step:
    saved = "On every server, run the statements that you saved there before the change"
    before = change.before
    # A role's level need not be the server's, so only the saved statements can restore that.
    if before.standby_names is None or change.sets_level:
        return Step(f"{saved}, and then this one.", RELOAD, "sql")
    if before.source in {AUTO_FILE, "configuration file"}:  # the latter may be any file
        code = _alter_system({STANDBY_NAMES: before.standby_names})
    else:
        code = f"ALTER SYSTEM RESET {STANDBY_NAMES};\n{RELOAD}"
    return Step(f"{saved}, and reload. This restores what the primary had:", code, "sql")


def _alter_system(settings: Mapping[str, str]) -> str:
    lines = [f"ALTER SYSTEM SET {name} = {literal(value)};" for name, value in settings.items()]
    return "\n".join([*lines, RELOAD])


def _failover(policy: Policy) -> tuple[Step, ...]:
    conninfo = "host=NEW_HOST port=NEW_PORT user=REPLICATION_USER application_name=STANDBY_NAME"
    return (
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
                "placeholders, and keep any other parameters of its current `primary_conninfo`. "
                "Keep its `application_name` too, or omit that if it has none: under another name "
                "it may not count, and commits would block."
            ),
            _alter_system({"primary_conninfo": conninfo}),
            "sql",
        ),
    )
