"""MySQL and MariaDB: semi-synchronous replication.

Only the source has the switch on, so a failover must move it. Leaving it on everywhere does not
work. A replica then stops applying transactions until the timeout, and falls back to asynchronous
replication. Once promoted, it stays so until writes pause for a round trip.
"""

import sys
from collections.abc import Iterator, Mapping
from copy import replace

from orchestration.engines.interface.runbook import (
    Policy,
    Runbook,
    Step,
    fence_old_leader,
    if_too_few,
    reach_followers,
)
from orchestration.engines.mysql.dialect import Dialect, dialect_of, dialect_seen
from orchestration.engines.mysql.revealed import configured_k
from orchestration.load.contract.mysql.url import database_of, with_database
from orchestration.text import count, exact, series

DEFAULT_TIMEOUT_MS = 10_000
LONGEST_TIMEOUT_MS = 2**32 - 1
SYNC_SETTINGS = ("sync_binlog", "innodb_flush_log_at_trx_commit", "sync_relay_log")
SYNC_VALUES = {"memory": ("0", "2", "0"), "fsync": ("1", "1", "1")}
# A replica that is never promoted must not be the only one to acknowledge a commit.
EVERY_SERVER = "On every server, except replicas that you would never promote"
_STAY_PREPARED = Step("The servers stay prepared for both roles, which makes no commit wait.")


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


def _shared_settings(policy: Policy, dialect: Dialect) -> dict[str, str]:
    """Return what the change sets on every server. An existing cluster keeps all else."""
    if not policy.k:
        return {}
    if policy.is_existing:
        return dialect.count_for(policy.k)
    timeout_ms = max(int(policy.setting(dialect.timeout)), DEFAULT_TIMEOUT_MS)
    return _measured_settings(policy, dialect) | {dialect.timeout: str(timeout_ms)}


def runbook(policy: Policy) -> Runbook:
    current_settings = policy.now.settings
    dialect = dialect_seen(current_settings) if current_settings else dialect_of(policy.engine)
    if not policy.k:
        return _asynchronous(policy, dialect)
    source = policy.engine.leader_noun
    planned = current_settings | _shared_settings(policy, dialect)
    return Runbook(
        title=_title(policy),
        now=_now(policy, dialect),
        configured_k=configured_k(current_settings) if current_settings else None,
        configuration=() if _is_in_force(policy) else tuple(_change(policy, dialect)),
        verification=() if policy.manager else _verification(policy, dialect),
        rollback=tuple(_undo(policy, dialect)),
        emergency=(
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
        ),
        after_failover=" ".join(_after_failover(policy, dialect, planned)),
        too_few=(
            f"{if_too_few(policy)}, commits {_blocking(dialect, planned)}. Blocked commits can "
            "fill a connection pool and stop its reads."
        ),
        loss_causes=(
            f"Either `{dialect.timeout}` expired before the failover, or the promoted replica had "
            "not received and applied every acknowledged commit. To prevent the former, fence the "
            f"old {source} before that timeout, or raise it."
        ),
        conditions=tuple(_conditions(dialect, planned)),
        failover=() if policy.is_existing else _failover(policy, dialect),
        untested=tuple(_untested(policy, dialect)),
        drill_url=_drill_url(policy),
        attach_notes=("Also pass the URL of every replica with `--follower`.",),
    )


def _asynchronous(policy: Policy, dialect: Dialect) -> Runbook:
    title, change = "Keep asynchronous replication", []
    if not policy.now.settings:
        title = "Use asynchronous replication"
        change = [Step(f"Leave `{dialect.switch}` off, which is the default.")]
    elif not _is_in_force(policy):
        title = "Turn off semi-synchronous replication"
        change = [_set_switch(policy, dialect, "OFF")]
    return Runbook(
        title=title,
        now=_now(policy, dialect),
        configuration=tuple(change),
        drill_url=_drill_url(policy),
        rollback=tuple(_undo(policy, dialect)) if policy.now.settings else (),
        failover=() if policy.is_existing else _failover(policy, dialect),
    )


def _drill_url(policy: Policy) -> str:
    """Unlike a sweep, a drill needs one of the user's databases for its table."""
    return with_database(policy.url, database_of(policy.url) or "YOUR_DATABASE")


# --- statements about the cluster -----------------------------------------------------------------


def _is_in_force(policy: Policy) -> bool:
    now = policy.now
    return now.quorum == policy.k and (not now.settings or configured_k(now.settings) == policy.k)


def _has_fallen_back(policy: Policy) -> bool:
    now = policy.now
    return bool(now.settings) and now.quorum == 0 < configured_k(now.settings)


def _title(policy: Policy) -> str:
    if _is_in_force(policy):
        return "Keep semi-synchronous replication"
    if policy.now.quorum:
        return f"Wait for {count(policy.k, 'semi-synchronous replica')}"
    return "Turn on semi-synchronous replication"


def _now(policy: Policy, dialect: Dialect) -> str:
    now = policy.now
    if now.quorum is None:
        return ""
    if now.quorum:
        replicas = count(now.quorum, "semi-synchronous replica")
        return f"Commits wait for {replicas} ({now.followers or 0} connected)."
    if _has_fallen_back(policy):
        return f"Replication has fallen back to asynchronous, although `{dialect.switch}` is on."
    return "Commits wait for no replica."


def _blocking(dialect: Dialect, settings: Mapping[str, str]) -> str:
    """Return what commits do without enough replicas, as a predicate."""
    blocking = _until_timeout(dialect, settings)
    if settings.get(dialect.wait_without_replicas) != "OFF":
        return blocking
    return (
        f"succeed unprotected at once, because `{dialect.wait_without_replicas}` is off. While a "
        f"silent replica still counts as connected, they {blocking}"
    )


def _until_timeout(dialect: Dialect, settings: Mapping[str, str]) -> str:
    duration = f"until `{dialect.timeout}` expires (10 s by default)"
    if dialect.timeout in settings:
        timeout_ms = int(settings[dialect.timeout])
        if timeout_ms >= LONGEST_TIMEOUT_MS:
            return "block until a replica returns"
        duration = f"for up to {exact(timeout_ms / 1_000)} s"
    return f"block {duration}, and then succeed unprotected, without an error"


def _after_failover(policy: Policy, dialect: Dialect, settings: Mapping[str, str]) -> Iterator[str]:
    source = policy.engine.leader_noun
    yield (
        f"Your failover tool must turn on `{dialect.switch}` on each new {source}, and turn it "
        "off on the old one."
    )
    if policy.followers == policy.k:
        yield (
            f"Too few replicas remain until the old {source} rejoins, so commits "
            f"{_blocking(dialect, settings)}. Accept that, leave the variable off meanwhile to "
            "continue unprotected, or add a replica."
        )


def _conditions(dialect: Dialect, settings: Mapping[str, str]) -> Iterator[str]:
    yield f"This holds only while `{dialect.status}` is `ON`, so monitor it."
    if settings.get(dialect.wait_without_replicas) == "OFF":
        yield f"Monitor `{dialect.clients}` too, because commits do not wait while it is below k."
    if settings.get(f"{dialect.source}_wait_point") == "AFTER_COMMIT":
        yield "With `AFTER_COMMIT`, other sessions can read a commit that no replica has yet."


def _untested(policy: Policy, dialect: Dialect) -> Iterator[str]:
    if not policy.is_existing:
        measured_ms = int(policy.setting(dialect.timeout))
        if measured_ms < DEFAULT_TIMEOUT_MS:
            yield f"the default timeout of 10 s (the runs used {measured_ms // 1_000} s)"


# --- steps ----------------------------------------------------------------------------------------


def _lasting(dialect: Dialect, text: str, values: Mapping[str, str], code: str = "") -> Step:
    """Return a step that sets values, by default with no other code, so that they persist."""
    if values and not dialect.can_persist:
        options = series(f"`{name} = {value}`" for name, value in values.items())
        text += f" For restarts, that server's `my.cnf` needs {options}."
    return Step(text, code or dialect.assign(values), "sql")


def _set_switch(policy: Policy, dialect: Dialect, value: str) -> Step:
    text = f"On the {policy.engine.leader_noun}, run this."
    if value == "OFF":
        text += " Make sure that your failover tool no longer turns it on."
    return _lasting(dialect, text, {dialect.switch: value})


def _start_waiting(dialect: Dialect) -> str:
    """Setting the switch to ON does not end a fallback unless it was OFF."""
    return f"SET GLOBAL {dialect.switch} = OFF;\n{dialect.assign({dialect.switch: 'ON'})}"


def _change(policy: Policy, dialect: Dialect) -> Iterator[Step]:
    source = policy.engine.leader_noun
    shared = _shared_settings(policy, dialect)
    yield _lasting(
        dialect,
        f"{EVERY_SERVER}, prepare for both roles. No restart is needed.",
        {f"{dialect.replica}_enabled": "ON"},
        dialect.prepare(),
    )
    if dialect.can_persist:
        yield Step(
            f"{EVERY_SERVER}, add this to `my.cnf`. After a restart, a replica can connect before "
            "`SET PERSIST` takes effect, and then acknowledges nothing.",
            f"[mysqld]\nloose_{dialect.replica}_enabled = ON",
            "ini",
        )
    if (policy.now.followers or 0) < max(policy.followers, policy.k):
        yield Step("On each of those replicas in turn, reconnect.", dialect.reconnect, "sql")
    if not policy.now.settings:
        names = ",\n  ".join(f"'{name}'" for name in (dialect.switch, *shared))
        yield Step(
            "On every server, print the present values, and save them for Undo.",
            f"SHOW GLOBAL VARIABLES WHERE Variable_name IN (\n  {names});",
            "sql",
        )
    if shared:
        yield _lasting(dialect, f"{EVERY_SERVER}, run this.", shared)
    yield _lasting(
        dialect,
        f"On the {source}, run this once the status `{dialect.clients}` is at least {policy.k}.",
        {dialect.switch: "ON"},
        _start_waiting(dialect) if _has_fallen_back(policy) else "",
    )
    yield from _failover_tool(policy, dialect, policy.now.settings | shared)


def _failover_tool(policy: Policy, dialect: Dialect, settings: Mapping[str, str]) -> Iterator[Step]:
    """Yield the steps with which the switch moves to each new source."""
    source = policy.engine.leader_noun
    on_promotion = f"Make your failover tool run this on a new {source}, before it accepts writes."
    if policy.followers == policy.k:
        on_promotion += (
            f" Too few replicas remain then, so commits {_blocking(dialect, settings)}. To "
            f"continue unprotected instead, run it only after the old {source} has rejoined."
        )
    yield _lasting(dialect, on_promotion, {dialect.switch: "ON"}, _start_waiting(dialect))
    yield _lasting(
        dialect,
        f"Make it run this on a former {source}, before that rejoins. With the variable on, a "
        f"replica stops applying transactions until `{dialect.timeout}` expires.",
        {dialect.switch: "OFF"},
    )


def _verification(policy: Policy, dialect: Dialect) -> tuple[Step, ...]:
    source = policy.engine.leader_noun
    replicas = max(policy.followers, policy.k)
    has_count = dict.fromkeys(dialect.count_for(policy.k), f"= {policy.k}")
    is_on = "= 'ON'"
    return (
        Step(
            f"On the {source}, run this now and after each failover. It reports an error unless "
            f"commits wait, and {count(replicas, 'replica')} can acknowledge them.",
            dialect.check({dialect.status: is_on, dialect.clients: f">= {replicas}", **has_count}),
            "sql",
        ),
        Step(
            "On each replica that you would promote, run this. It reports an error unless the "
            f"replica acknowledges commits without waiting itself, and can become a {source}.",
            dialect.check(
                {
                    f"{dialect.replica.capitalize()}_status": is_on,
                    "log_bin": is_on,
                    dialect.switch: "= 'OFF'",
                    **has_count,
                }
            ),
            "sql",
        ),
    )


def _undo(policy: Policy, dialect: Dialect) -> Iterator[Step]:
    if not policy.now.settings:
        if not _is_in_force(policy):
            yield Step(
                "Set the saved values in the same way, and remove the statements from your "
                f"failover tool. `{dialect.switch}` belongs to whichever server is the "
                f"{policy.engine.leader_noun} by then."
            )
            yield _STAY_PREPARED
        return
    observed_settings = [reading.settings for reading in policy.readings if reading.settings]
    different = [settings for settings in observed_settings if configured_k(settings) != policy.k]
    if _is_in_force(policy) and not different:
        return
    # After a fallback to asynchronous replication, there is a change although k stays the same.
    before = different[-1] if different else policy.now.settings
    yield _set_switch(policy, dialect, "ON" if configured_k(before) else "OFF")
    former_count = dialect.count_for(int(before.get(dialect_seen(before).count, 1)))
    if policy.k and former_count != dialect.count_for(policy.k):
        yield _lasting(dialect, f"{EVERY_SERVER}, run this.", former_count)
    if policy.k:
        yield Step(
            "Remove the statements that you added to your failover tool, but keep any that it had "
            "before the change."
        )
        yield _STAY_PREPARED
    elif configured_k(before):
        yield from _failover_tool(replace(policy, k=configured_k(before)), dialect, before)


def _failover(policy: Policy, dialect: Dialect) -> tuple[Step, ...]:
    source, keyword = policy.engine.leader_noun, dialect.keyword
    if dialect.is_mariadb:
        instruction = "repeat this until the last result equals `Gtid_IO_Pos` in the status"
        catch_up = "SHOW SLAVE STATUS;\nSELECT @@gtid_slave_pos;"
        repoint = "CHANGE MASTER TO MASTER_HOST = 'NEW_HOST', MASTER_PORT = NEW_PORT;"
    else:
        instruction = "have it apply everything that it has received"
        catch_up = (
            "SELECT WAIT_FOR_EXECUTED_GTID_SET(RECEIVED_TRANSACTION_SET)\n"
            "  FROM performance_schema.replication_connection_status;\n"
            "SELECT @@global.gtid_executed;"
        )
        repoint = "CHANGE REPLICATION SOURCE TO SOURCE_HOST = 'NEW_HOST', SOURCE_PORT = NEW_PORT;"
    promote = [f"STOP {keyword};", f"RESET {keyword} ALL;"]
    if policy.k:
        promote.append(_start_waiting(dialect))
    return (
        fence_old_leader(policy),
        Step(
            f"{reach_followers(policy)} These steps require GTIDs, and replicas that log what they "
            f"apply. On each reachable replica, without restarting it, {instruction}.",
            f"STOP {keyword} IO_THREAD;\n{catch_up}",
            "sql",
        ),
        _lasting(
            dialect,
            "Promote the replica whose GTID position (the last result) includes the transactions "
            "of all other replicas.",
            {dialect.switch: "ON"} if policy.k else {},
            "\n".join([*promote, "SET GLOBAL read_only = OFF;"]),
        ),
        Step(
            f"Point each remaining replica at the new {source}. Replace NEW_HOST and NEW_PORT "
            "with its address.",
            f"STOP {keyword};\n{repoint}\nSTART {keyword};",
            "sql",
        ),
    )
