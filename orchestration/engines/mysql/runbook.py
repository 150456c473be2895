"""MySQL and MariaDB: semi-synchronous replication.

Only the source has the switch on, so a failover must move it. Leaving it on everywhere does not
work. A replica then stops applying transactions until the timeout, and falls back to asynchronous
replication. Once promoted, it stays so until writes pause for a round trip.
"""

import sys
from collections.abc import Iterator, Mapping

from orchestration.engines.interface.revealed import Revealed
from orchestration.engines.interface.runbook import (
    Behavior,
    Choice,
    Policy,
    Runbook,
    Step,
    fence_old_leader,
    if_too_few,
    reach_followers,
    safe_failover,
)
from orchestration.engines.mysql.dialect import (
    DEFAULT_TIMEOUT_MS,
    Dialect,
    check_variables,
    dialect_of,
    dialect_seen,
)
from orchestration.engines.mysql.revealed import (
    AMPLE_TIMEOUT_MS,
    FLUSH_SETTINGS,
    configured_k,
    short_timeout,
)
from orchestration.load.connections.mysql.url import database_of, with_database
from orchestration.text import count, exact

LONGEST_TIMEOUT_MS = 2**32 - 1
# An operator acts before a timeout of an hour expires, so it blocks in effect.
BLOCKING_TIMEOUT_MS = 3_600_000
SYNC_SETTINGS = ("sync_binlog", "innodb_flush_log_at_trx_commit", "sync_relay_log")
SYNC_VALUES = {"memory": ("0", "2", "0"), "fsync": ("1", "1", "1")}
# A replica that is never promoted must not be the only one to acknowledge a commit.
EVERY_SERVER = "On every server, except replicas that you would never promote"


def parameters(policy: Policy) -> dict[str, str]:
    """Return the options with which a local server can take either role. Its switch is off."""
    dialect = dialect_of(policy.engine)
    options = {f"{dialect.replica}_enabled": "1", **_measured_settings(policy, dialect)}
    if dialect.is_mariadb:
        return {"log_slave_updates": "1", **options}
    suffix = "dll" if sys.platform == "win32" else "so"
    return {"plugin_load_add": f"semisync_source.{suffix};semisync_replica.{suffix}", **options}


def _measured_settings(policy: Policy, dialect: Dialect) -> dict[str, str]:
    return {
        **dialect.count_for(policy.k),
        **{name: policy.setting(name) for name in policy.engine.settings},
        **dict(zip(SYNC_SETTINGS, SYNC_VALUES[policy.ack], strict=True)),
    }


def decisive_settings(reading: Revealed) -> dict[str, str]:
    """None of them has an effect while the switch is off."""
    if not reading.settings or not configured_k(reading.settings):
        return {}
    return _waiting_in(reading, dialect_seen(reading.settings))


def runbook(policy: Policy) -> Runbook:
    current_settings = policy.now.settings
    dialect = dialect_seen(current_settings) if current_settings else dialect_of(policy.engine)
    if not policy.k:
        return _asynchronous(policy, dialect)
    blocking, proceeding = _to_block(policy, dialect), _to_proceed(policy, dialect)
    decisive = _measured_waiting(policy, dialect)
    if not policy.manager:  # a service owns these variables
        decisive |= blocking if policy.blocks else proceeding
    planned = dialect.count_for(policy.k) | decisive | _flush_settings(policy)
    outdated = _first_to_change(policy, planned)
    return Runbook(
        title=_title(policy, dialect, outdated, planned),
        start=_describe(policy.start),
        now=_describe(policy.now),
        configured_k=configured_k(current_settings) if current_settings else None,
        safe_failover=(
            f"{safe_failover(policy)} That replica must first apply all that it has received."
        ),
        settings=decisive,
        choice=Choice(block=_behavior(dialect, blocking), proceed=_behavior(dialect, proceeding)),
        configuration=() if outdated is None else tuple(_change(policy, dialect, planned)),
        verification=() if policy.manager else _verification(policy, dialect, planned),
        rollback=() if outdated is None else tuple(_undo(policy, dialect, planned)),
        emergency=_emergency(policy, dialect),
        after_failover=" ".join(_after_failover(policy, dialect, planned)),
        too_few=(
            f"{if_too_few(policy)}, commits {_blocking(dialect, planned)}. Blocked commits can "
            "fill a connection pool and stop its reads."
        ),
        loss_causes=_loss_causes(policy, dialect, planned),
        not_waiting=_not_waiting(policy.now),
        conditions=tuple(_conditions(dialect, planned)),
        failover=() if policy.is_existing else _failover(policy, dialect),
        untested=tuple(_untested(policy, dialect, planned)),
        drill_url=_drill_url(policy),
        attach_notes=("Also pass the URL of every replica with `--follower`.",),
    )


def _asynchronous(policy: Policy, dialect: Dialect) -> Runbook:
    title, change, undo = "Keep asynchronous replication", [], []
    if not policy.now.settings:
        title = "Use asynchronous replication"
        change = [Step(f"Leave `{dialect.switch}` off, which is the default.")]
    elif _first_to_change(policy, {}) is not None:
        title = "Turn off semi-synchronous replication"
        change = [_turn_off(policy, dialect)]
        undo = [Step("The first run found it off, so there is nothing to undo.")]
        if former_k := _configured_k(policy.start):
            undo = [_turn_on(policy, dialect, former_k), *_failover_tool(policy, dialect)]
            if not dialect.can_persist:
                undo.append(Step("Restore the lines that you changed in `my.cnf`."))
    return Runbook(
        title=title,
        start=_describe(policy.start),
        now=_describe(policy.now),
        configuration=tuple(change),
        drill_url=_drill_url(policy),
        rollback=tuple(undo),
        failover=() if policy.is_existing else _failover(policy, dialect),
    )


def _drill_url(policy: Policy) -> str:
    """Unlike a sweep, a drill needs one of the user's databases for its table."""
    return with_database(policy.url, database_of(policy.url) or "YOUR_DATABASE")


# --- the settings to recommend --------------------------------------------------------------------


def _waiting_in(reading: Revealed, dialect: Dialect) -> dict[str, str]:
    """Without the plugin, a server has none of these variables. It gets their defaults."""
    return {name: reading.settings.get(name, value) for name, value in dialect.defaults.items()}


def _measured_waiting(policy: Policy, dialect: Dialect) -> dict[str, str]:
    if policy.is_existing:
        seen = _waiting_in(policy.now, dialect)
        return {name: policy.tested.get(name, value) for name, value in seen.items()}
    measured = {name: policy.setting(name) for name in policy.engine.settings}
    # Local clusters have a shorter timeout only because of the load generator.
    timeout_ms = max(int(measured[dialect.timeout]), DEFAULT_TIMEOUT_MS)
    return dialect.defaults | measured | {dialect.timeout: str(timeout_ms)}


def _to_block(policy: Policy, dialect: Dialect) -> dict[str, str]:
    timeout_ms = int(_measured_waiting(policy, dialect)[dialect.timeout])
    if timeout_ms < BLOCKING_TIMEOUT_MS:
        timeout_ms = LONGEST_TIMEOUT_MS
    return {dialect.timeout: str(timeout_ms), dialect.wait_without_replicas: "ON"}


def _to_proceed(policy: Policy, dialect: Dialect) -> dict[str, str]:
    measured = _measured_waiting(policy, dialect)
    timeout = measured[dialect.timeout]
    if int(timeout) >= BLOCKING_TIMEOUT_MS or not _is_long_enough(policy, dialect, timeout):
        timeout = str(DEFAULT_TIMEOUT_MS)
    without_replicas = measured[dialect.wait_without_replicas]
    return {dialect.timeout: timeout, dialect.wait_without_replicas: without_replicas}


def _is_long_enough(policy: Policy, dialect: Dialect, timeout: str) -> bool:
    """A short timeout is kept only if commits were seen to be acknowledged within it."""
    if int(timeout) >= AMPLE_TIMEOUT_MS:
        return True
    all_settings = [reading.settings for reading in policy.readings]
    seen = [settings for settings in all_settings if settings.get(dialect.timeout) == timeout]
    if any(map(short_timeout, seen)):
        return False
    return any(int(settings.get(dialect.status_variable("yes_tx"), 0)) for settings in seen)


def _flush_settings(policy: Policy) -> dict[str, str]:
    """An existing cluster keeps its own, except where staging has begun to flush each commit."""
    if not policy.is_existing:
        return dict(zip(SYNC_SETTINGS, SYNC_VALUES[policy.ack], strict=True))
    before, now = policy.start.settings, policy.now.settings
    return {name: "1" for name in FLUSH_SETTINGS if now.get(name) == "1" != before.get(name, "1")}


def _first_to_change(policy: Policy, planned: Mapping[str, str]) -> Revealed | None:
    """Return the first or else the last reading, unless both have the whole setting."""
    for reading in (policy.start, policy.now):
        if reading.quorum != policy.k:
            return reading
        if not reading.settings:
            continue
        values = dialect_seen(reading.settings).defaults | reading.settings
        has_values = all(values.get(name, value) == value for name, value in planned.items())
        if configured_k(values) != policy.k or not has_values:
            return reading
    return None


# --- statements about the cluster -----------------------------------------------------------------


def _configured_k(reading: Revealed) -> int:
    return configured_k(reading.settings) if reading.settings else 0


def _has_fallen_back(reading: Revealed) -> bool:
    return reading.quorum == 0 < _configured_k(reading)


def _title(
    policy: Policy, dialect: Dialect, outdated: Revealed | None, planned: Mapping[str, str]
) -> str:
    if outdated is None:
        return "Keep semi-synchronous replication"
    former_k = _configured_k(outdated) or outdated.quorum
    before = _waiting_in(outdated, dialect)
    if former_k and former_k != policy.k:
        return f"Wait for {count(policy.k, 'semi-synchronous replica')}"
    if former_k and _blocks(dialect, planned) and not _blocks(dialect, before):
        return "Make semi-synchronous commits block instead of falling back"
    if former_k and before[dialect.timeout] != planned[dialect.timeout]:
        return "Change the timeout of semi-synchronous replication"
    if outdated.quorum:
        return "Change the settings of semi-synchronous replication"
    return "Turn on semi-synchronous replication"


def _describe(reading: Revealed) -> str:
    if reading.quorum is None:
        return ""
    if evidence := _not_waiting(reading):
        return evidence
    if not reading.quorum:
        return "Commits wait for no replica."
    replicas = count(reading.quorum, "semi-synchronous replica")
    sentence = f"Commits wait for {replicas} ({reading.followers or 0} connected)"
    if reading.settings:
        timeout_ms = int(reading.settings.get(dialect_seen(reading.settings).timeout, 0))
        if 0 < timeout_ms < LONGEST_TIMEOUT_MS:
            sentence += f", for up to {exact(timeout_ms / 1_000)} s"
    return f"{sentence}."


def _not_waiting(reading: Revealed) -> str:
    if not _configured_k(reading):
        return ""
    if evidence := short_timeout(reading.settings):
        return evidence
    if _has_fallen_back(reading):
        switch = dialect_seen(reading.settings).switch
        return f"Replication has fallen back to asynchronous, although `{switch}` is on."
    return ""


def _blocks(dialect: Dialect, settings: Mapping[str, str]) -> bool:
    is_long = int(settings[dialect.timeout]) >= BLOCKING_TIMEOUT_MS
    return is_long and settings[dialect.wait_without_replicas] == "ON"


def _blocking(dialect: Dialect, settings: Mapping[str, str]) -> str:
    """Return what commits do without enough replicas, as a predicate."""
    timeout_ms = int(settings[dialect.timeout])
    blocking = "block until a replica returns"
    if timeout_ms < LONGEST_TIMEOUT_MS:
        duration = f"{exact(timeout_ms / 1_000)} s"
        blocking = f"block for up to {duration}, and then succeed unprotected, without an error"
    if settings[dialect.wait_without_replicas] == "ON":
        return blocking
    return (
        f"succeed unprotected at once, because `{dialect.wait_without_replicas}` is off. While a "
        f"silent replica still counts as connected, they {blocking}"
    )


def _behavior(dialect: Dialect, values: Mapping[str, str]) -> Behavior:
    consequence = "A failover then loses every commit since the replicas became unreachable."
    if _blocks(dialect, values):
        consequence = "No commit is acknowledged before a replica has it."
    text = f"{EVERY_SERVER}, run this."
    if not dialect.can_persist:
        text += " Set the same values in `my.cnf`."
    step = Step(text, dialect.assign(values), "sql")
    return Behavior(f"Commits {_blocking(dialect, values)}. {consequence}", (step,))


def _after_failover(policy: Policy, dialect: Dialect, settings: Mapping[str, str]) -> Iterator[str]:
    source = policy.engine.leader_noun
    yield (
        f"Your failover tool must turn on `{dialect.switch}` on each new {source}, and turn it "
        "off on the old one."
    )
    if policy.followers == policy.k:
        yield (
            f"Too few replicas remain until the old {source} rejoins, so commits "
            f"{_blocking(dialect, settings)}. {_divergence(policy)}"
        )


def _divergence(policy: Policy) -> str:
    return (
        f"A crashed {policy.engine.leader_noun} can have commits that no replica has, and then "
        "needs a new copy of the data."
    )


def _loss_causes(policy: Policy, dialect: Dialect, planned: Mapping[str, str]) -> str:
    drilled = {**planned, **policy.tested}
    incomplete = "the promoted replica had not received and applied every acknowledged commit"
    remedy = (
        f"To block instead, set `{dialect.timeout} = {LONGEST_TIMEOUT_MS}` and "
        f"`{dialect.wait_without_replicas} = ON`."
    )
    if _blocks(dialect, drilled):
        return f"Commits could not fall back to asynchronous replication, so {incomplete}."
    fallback = f"`{dialect.timeout}` expired"
    if drilled[dialect.wait_without_replicas] == "OFF":
        fallback = "replication became asynchronous"
    for reading in policy.readings:
        if _not_waiting(reading) and decisive_settings(reading).items() <= drilled.items():
            return f"Commits succeeded without a replica after {fallback}. {remedy}"
    return f"Either {fallback} before the failover, or {incomplete}. {remedy}"


def _conditions(dialect: Dialect, settings: Mapping[str, str]) -> Iterator[str]:
    yield f"This holds only while `{dialect.status}` is `ON`, so monitor it."
    if settings[dialect.wait_without_replicas] == "OFF":
        yield f"Monitor `{dialect.clients}` too, because commits do not wait while it is below k."
    if settings[dialect.wait_point] == "AFTER_COMMIT":
        yield (
            "With `AFTER_COMMIT`, other sessions can read a commit that a failover then loses. To "
            f"prevent that, set `{dialect.wait_point} = AFTER_SYNC`, and measure again."
        )


def _untested(policy: Policy, dialect: Dialect, planned: Mapping[str, str]) -> Iterator[str]:
    if policy.is_existing:
        return
    measured_ms, planned_ms = int(policy.setting(dialect.timeout)), int(planned[dialect.timeout])
    if measured_ms != planned_ms:
        yield f"`{dialect.timeout} = {planned_ms}` (the runs used {measured_ms})"


# --- steps ----------------------------------------------------------------------------------------


def _start_waiting(dialect: Dialect) -> str:
    """Setting the switch to ON does not end a fallback unless it was OFF."""
    return f"SET GLOBAL {dialect.switch} = OFF;\n{dialect.assign({dialect.switch: 'ON'})}"


def _turn_on(policy: Policy, dialect: Dialect, k: int) -> Step:
    return Step(
        f"On the {policy.engine.leader_noun}, run this once the replicas have caught up, and the "
        f"status `{dialect.clients}` is at least {k}.",
        _start_waiting(dialect),
        "sql",
    )


def _turn_off(policy: Policy, dialect: Dialect) -> Step:
    text = (
        f"On the {policy.engine.leader_noun}, run this. Make sure that your failover tool no "
        "longer turns it on."
    )
    if not dialect.can_persist and not policy.k:
        text += " Remove the variable from `my.cnf` on every server."
    return Step(text, dialect.assign({dialect.switch: "OFF"}), "sql")


def _change(policy: Policy, dialect: Dialect, planned: Mapping[str, str]) -> Iterator[Step]:
    text = f"{EVERY_SERVER}, prepare for both roles. No restart is needed."
    statements = [dialect.prepare()]
    if not policy.start.settings:
        names = ",\n  ".join(f"'{name}'" for name in (dialect.switch, *planned))
        text += " The script prints the former values, so save them for Undo."
        statements.append(f"SHOW GLOBAL VARIABLES WHERE Variable_name IN (\n  {names});")
    yield Step(text, "\n".join([*statements, dialect.assign(planned)]), "sql")
    yield Step(
        "On each of those replicas in turn, reconnect. It then retries a lost connection every "
        f"second for about a day. By default, a restart of the {policy.engine.leader_noun} can "
        "block commits for 60 s.",
        dialect.reconnect_with(dialect.fast_retry),
        "sql",
    )
    yield _turn_on(policy, dialect, policy.k)
    yield _option_file(dialect, planned)
    yield from _failover_tool(policy, dialect)


def _option_file(dialect: Dialect, planned: Mapping[str, str]) -> Step:
    """The lines are the same for both roles, so a failover needs no edit."""
    text = f"{EVERY_SERVER}, add this at the end of `my.cnf`."
    if dialect.can_persist:
        text += (
            " After a restart, a replica can connect before `SET PERSIST` takes effect, and then "
            "acknowledges nothing."
        )
        options = {f"loose_{dialect.replica}_enabled": "ON"}
    else:
        text += (
            " `init_slave` keeps a restarted replica from waiting. If you already set it, append "
            "the statement after a semicolon."
        )
        options = {
            f"{dialect.replica}_enabled": "ON",
            **planned,
            dialect.switch: "ON",
            "init_slave": f'"{_on_replica_start(dialect)}"',
        }
    lines = [f"{name} = {value}" for name, value in options.items()]
    return Step(text, "\n".join(["[mysqld]", *lines]), "ini")


def _on_replica_start(dialect: Dialect) -> str:
    return f"SET GLOBAL {dialect.switch} = OFF"


def _failover_tool(policy: Policy, dialect: Dialect) -> Iterator[Step]:
    """Yield the steps with which the switch moves to each new source."""
    source = policy.engine.leader_noun
    yield Step(
        "Make your failover tool wait until the replica to promote has applied all that it has "
        f"received, because `RESET {dialect.keyword}` discards the rest. Make it add "
        f"`{dialect.fast_retry}` to each `{dialect.change_source}`, and run this on a new "
        f"{source}, before that accepts writes.",
        _start_waiting(dialect),
        "sql",
    )
    yield Step(
        f"Make it run this on a former {source}, before that rejoins. With the variable on, a "
        f"replica stops applying transactions. {_divergence(policy)}",
        dialect.assign({dialect.switch: "OFF"}),
        "sql",
    )


def _verification(policy: Policy, dialect: Dialect, planned: Mapping[str, str]) -> tuple[Step, ...]:
    source = policy.engine.leader_noun
    replicas = max(policy.followers, policy.k)
    on_source = [
        dialect.check_status(dialect.status, "= 'ON'"),
        dialect.check_status(dialect.clients, f">= {replicas}"),
        check_variables(planned),
        dialect.check_commit(),
    ]
    on_replica = [
        dialect.check_replicating(),
        dialect.check_status(f"{dialect.replica.capitalize()}_status", "= 'ON'"),
        check_variables({"log_bin": "ON", dialect.switch: "OFF", **planned}),
    ]
    return (
        Step(
            f"On the {source}, run this now and after each failover. It reports an error unless "
            f"{count(replicas, 'replica')} can acknowledge commits, and a test commit is "
            "acknowledged.",
            "\n".join(on_source),
            "sql",
        ),
        Step(
            "On each replica that you would promote, run this. It reports an error unless the "
            "replica acknowledges and applies commits without waiting itself, and can become a "
            f"{source}.",
            "\n".join(on_replica),
            "sql",
        ),
    )


def _emergency(policy: Policy, dialect: Dialect) -> tuple[Step, ...]:
    source = policy.engine.leader_noun
    return (
        Step(
            f"On the {source}, release the waiting commits. A failover can then lose writes.",
            f"SET GLOBAL {dialect.switch} = OFF;",
            "sql",
        ),
        Step(
            f"On the {source}, run this once the replicas have caught up, so that commits wait "
            "again. It also works after a timeout.",
            f"SET GLOBAL {dialect.switch} = OFF;\nSET GLOBAL {dialect.switch} = ON;",
            "sql",
        ),
    )


def _undo(policy: Policy, dialect: Dialect, planned: Mapping[str, str]) -> Iterator[Step]:
    if not policy.start.settings:
        yield Step(
            f"Set the saved values in the same way. `{dialect.switch}` belongs to whichever server "
            f"is the {policy.engine.leader_noun} by then."
        )
        yield _remove_additions(dialect)
        yield _unprepare(dialect)
        yield _restore_retry(dialect)
        return
    before = dialect.count_for(1) | dialect.defaults | policy.start.settings
    was_on = _configured_k(policy.start) > 0
    if not was_on:
        yield _turn_off(policy, dialect)
    yield Step(
        f"{EVERY_SERVER}, restore the values that the first run found.",
        dialect.assign({name: before[name] for name in planned if name in before}),
        "sql",
    )
    yield _remove_additions(dialect)
    if not was_on:
        yield _unprepare(dialect)
    yield _restore_retry(dialect)


def _remove_additions(dialect: Dialect) -> Step:
    text = (
        "Remove the statements that you added to your failover tool, and the lines that you added "
        "to `my.cnf`. Keep any that were there before the change."
    )
    if dialect.can_persist:
        return Step(text)
    return Step(
        f"{text} On every server where you removed the statement in `init_slave`, run this.",
        "SET GLOBAL init_slave = TRIM(TRAILING ';' FROM TRIM(\n"
        f"  REPLACE(@@init_slave, '{_on_replica_start(dialect)}', '')));",
        "sql",
    )


def _restore_retry(dialect: Dialect) -> Step:
    """The runs do not record a replica's connection options."""
    return Step(
        "On each replica that you changed, in turn, restore the default retry setting, or put in "
        "your former one.",
        dialect.reconnect_with(dialect.default_retry),
        "sql",
    )


def _unprepare(dialect: Dialect) -> Step:
    """The runs cannot tell whether production was prepared, because a sweep requires that."""
    text = f"{EVERY_SERVER}, run this unless the variable was on before the change."
    if not dialect.is_mariadb:
        text += " The plugins can stay installed."
    return Step(text, dialect.assign({f"{dialect.replica}_enabled": "OFF"}), "sql")


def _failover(policy: Policy, dialect: Dialect) -> tuple[Step, ...]:
    source, keyword = policy.engine.leader_noun, dialect.keyword
    if dialect.is_mariadb:
        instruction = "repeat this until the last result equals `Gtid_IO_Pos` in the status"
        catch_up = "SHOW SLAVE STATUS;\nSELECT @@gtid_slave_pos;"
        repoint = "CHANGE MASTER TO MASTER_HOST = 'NEW_HOST', MASTER_PORT = NEW_PORT"
    else:
        instruction = "have it apply everything that it has received"
        catch_up = (
            "SELECT WAIT_FOR_EXECUTED_GTID_SET(RECEIVED_TRANSACTION_SET)\n"
            "  FROM performance_schema.replication_connection_status;\n"
            "SELECT @@global.gtid_executed;"
        )
        repoint = "CHANGE REPLICATION SOURCE TO SOURCE_HOST = 'NEW_HOST', SOURCE_PORT = NEW_PORT"
    promote = [f"STOP {keyword};", f"RESET {keyword} ALL;"]
    if policy.k:
        promote.append(_start_waiting(dialect))
        repoint += f",\n  {dialect.fast_retry}"
    return (
        fence_old_leader(policy),
        Step(
            f"{reach_followers(policy)} These steps require GTIDs, and replicas that log what they "
            f"apply. On each reachable replica, without restarting it, {instruction}.",
            f"STOP {keyword} IO_THREAD;\n{catch_up}",
            "sql",
        ),
        Step(
            "Promote the replica whose GTID position (the last result) includes the transactions "
            "of all other replicas.",
            "\n".join([*promote, "SET GLOBAL read_only = OFF;"]),
            "sql",
        ),
        Step(
            f"Point each remaining replica at the new {source}. Replace NEW_HOST and NEW_PORT "
            "with its address.",
            f"STOP {keyword};\n{repoint};\nSTART {keyword};",
            "sql",
        ),
    )
