"""Valkey and Redis: clients wait for replicas with WAIT or WAITAOF."""

from collections.abc import Iterator

from orchestration.engines.interface.address import with_parameters
from orchestration.engines.interface.runbook import (
    Policy,
    Runbook,
    Step,
    fence_old_leader,
    if_too_few,
    left_out_clause,
    reach_followers,
)
from orchestration.engines.valkey.address import Address, is_sentinel_address
from orchestration.engines.valkey.revealed import APPEND_ONLY, SERVICE, WAIT

RECEIVED = "slave_read_repl_offset"
# It must expire before the client's own timeout. By default, redis-py gives up after 5 s, and then
# sends the write again, up to ten times.
WAIT_MS = 1_000
# Even a healthy replica can take over a second to report that it has flushed a write.
WAITAOF_MS = 3_000
# With `appendfsync everysec`, even a crash of the process can lose writes while the disk is busy.
_PERSISTENCE = {"appendonly": "yes", "appendfsync": "always"}


def parameters(policy: Policy) -> dict[str, str]:
    """The directives of every server; acknowledgments from memory need none."""
    return {} if policy.ack == "memory" else {**_PERSISTENCE}


def runbook(policy: Policy) -> Runbook:
    # Only the runs' addresses are known, so the change is never taken to be in force.
    name = _wait_name(policy)
    unblock = Step(
        "Until the replicas are back, have the application send this instead, and accept any "
        "reply. A failover can then lose writes.",
        _timed(_wait(policy, 0)),
    )
    return Runbook(
        title=f"Send `{_wait(policy, policy.k)}`" if policy.k else "Use asynchronous replication",
        now=_now(policy),
        configured_k=_configured_k(policy),
        configuration=tuple(_change(policy)),
        verification=tuple(_verification(policy)),
        rollback=tuple(_undo(policy)),
        emergency=(unblock,) if policy.k else (),
        after_failover=_after_failover(policy),
        loss_causes=" ".join([*_switchover_risk(policy), *_crash_risks(policy)]),
        cautions=(*_restart_risk(policy), *_switchover_risk(policy)),
        drill_url=with_parameters(policy.url, {"replicas": policy.k}) if policy.url else "",
        conditions=tuple(_conditions(policy)),
        too_few=(
            f"{if_too_few(policy)}, `{name}` times out after {_timeout_ms(name) // 1_000} s and "
            "reports too few acknowledgments. Waiting writes can fill the application's pool and "
            "stop its reads too."
        ),
        failover=_failover(policy),
    )


def _uses_waitaof(policy: Policy) -> bool:
    return policy.ack == "waitaof" or "wait" in Address.parse(policy.url).parameters


def _wait_name(policy: Policy) -> str:
    return "WAITAOF" if _uses_waitaof(policy) else "WAIT"


def _wait(policy: Policy, k: int) -> str:
    return f"WAITAOF 1 {k}" if _uses_waitaof(policy) else f"WAIT {k}"


def _timeout_ms(command: str) -> int:
    return WAITAOF_MS if command.startswith("WAITAOF") else WAIT_MS


def _timed(command: str) -> str:
    return f"{command} {_timeout_ms(command)}"


def _result_noun(policy: Policy) -> str:
    return "reply's second number" if _uses_waitaof(policy) else "reply"


def _all_replicas(policy: Policy) -> int:
    # Even a replica that the sweep excluded can acknowledge a write.
    return policy.followers + len(policy.left_out)


def _has_sentinel(policy: Policy) -> bool:
    was_named = any(SERVICE in reading.settings for reading in policy.readings)
    return was_named or is_sentinel_address(policy.url)


def _seen(policy: Policy, name: str) -> list[str]:
    """Return a setting's value in each reading that has it, oldest first."""
    return [reading.settings[name] for reading in policy.readings if name in reading.settings]


def _lacks_append_only_file(policy: Policy) -> bool:
    """At k=0, the user accepts data loss, and would not want each write to wait for the disk.

    On an existing cluster, the file is known to be off only if the user may run INFO.
    """
    if not policy.k:
        return False
    if policy.is_existing:
        return _seen(policy, APPEND_ONLY)[-1:] == ["no"]
    return not parameters(policy)


def _adds_append_only_file(policy: Policy) -> bool:
    was_measured_locally = not policy.is_existing and bool(parameters(policy))
    return was_measured_locally or _lacks_append_only_file(policy)


def _now(policy: Policy) -> str:
    waits = _seen(policy, WAIT)
    if not waits:
        return ""
    command = f"`{waits[-1]}`" if waits[-1] else "no `WAIT`"
    return (
        f"The address that you last tested asks for {command}. Quorumeter cannot see what the "
        "application sends."
    )


def _configured_k(policy: Policy) -> int | None:
    command = policy.now.settings.get(WAIT)
    return None if command is None else int(command.rpartition(" ")[2] or 0)


def _turn_on_persistence(policy: Policy) -> Step:
    text = (
        "Run this on every server, and save the first reply. No restart is needed. The append-only "
        "file is complete once `INFO persistence` shows `aof_rewrite_in_progress:0`."
    )
    if _lacks_append_only_file(policy):
        option = "" if policy.is_existing else " with `--ack fsync`"
        text += (
            " Every write then also waits for the disk, which the measured cost does not include, "
            f"so repeat the sweep{option}. If `CONFIG` is disabled, use your provider's "
            "settings. To do without the file, make sure instead that a crashed primary never "
            "restarts automatically."
        )
    # Adding appendonly to the file and restarting would start the server without its data.
    commands = [f"CONFIG SET {name} {value}" for name, value in _PERSISTENCE.items()]
    lines = [f"CONFIG GET {' '.join(_PERSISTENCE)}", *commands, "CONFIG REWRITE"]
    return Step(text, "\n".join(lines))


def _change(policy: Policy) -> Iterator[Step]:
    if _adds_append_only_file(policy):
        yield _turn_on_persistence(policy)
    if not policy.k:
        yield Step("Clients need no `WAIT`; replication is asynchronous by default.")
        return
    wait = _wait(policy, policy.k)
    yield Step(
        "Have the application send this after each write, unless it does already, on the same "
        "connection and outside `MULTI`. The write counts as acknowledged only if the "
        f"{_result_noun(policy)} is at least {policy.k}. Otherwise, it still remains on the "
        f"primary. The client's socket timeout must exceed these {_timeout_ms(wait)} ms, or else "
        "the client may retry the write and apply it more than once.",
        _timed(wait),
    )


def _verification(policy: Policy) -> Iterator[Step]:
    if not policy.k:
        return
    replicas = _all_replicas(policy)
    yield Step(
        "On the primary, watch a few of the application's writes, and then press Ctrl+C, because "
        "this prints every command. Each write or `EXEC` must be followed by "
        f"`{_wait(policy, policy.k)}` from the same client address. The server cannot show whether "
        "the application checks the reply.",
        "MONITOR",
    )
    yield Step(
        "Then send these on one connection. The key expires after a second. The last "
        f"{_result_noun(policy)} must be {replicas}, or else a replica does not acknowledge "
        "writes.",
        f"SET quorumeter_verify 1 EX 1\n{_timed(_wait(policy, replicas))}",
    )


def _undo(policy: Policy) -> Iterator[Step]:
    recommended = _wait(policy, policy.k) if policy.k else ""
    earlier = [wait for wait in _seen(policy, WAIT) if wait != recommended]
    # Later readings can be experiments with other values.
    if earlier and earlier[0]:
        yield Step(
            "Revert the change to the application. An earlier run's address asked for this.",
            _timed(earlier[0]),
        )
    elif policy.k:
        yield Step(f"Remove the `{_wait_name(policy)}` that you added to the application.")
    # A memo that follows the change must still be able to undo it.
    if _adds_append_only_file(policy) or (policy.k and "no" in _seen(policy, APPEND_ONLY)):
        yield Step(
            "On every server where you turned on the append-only file, restore the values that "
            "you saved. These are the defaults.",
            "CONFIG SET appendonly no\nCONFIG SET appendfsync everysec\nCONFIG REWRITE",
        )


def _after_failover(policy: Policy) -> str:
    if not policy.k or _all_replicas(policy) > policy.k:
        return ""
    lower = "wait for fewer" if policy.k > 1 else "continue unprotected"
    return (
        f"Too few replicas remain, so every `{_wait(policy, policy.k)}` times out until the failed "
        f"server returns. Accept that, {lower}, or add a replica."
    )


def _restart_risk(policy: Policy) -> Iterator[str]:
    if _lacks_append_only_file(policy):
        yield (
            "The measured primary has no append-only file. If it crashes and restarts at once, all "
            "replicas copy its outdated data and lose acknowledged writes. The first step of "
            "Change prevents that, at a cost that was not measured."
        )


def _switchover_risk(policy: Policy) -> Iterator[str]:
    if _has_sentinel(policy) and 0 < policy.k < _all_replicas(policy):
        yield (
            f"`SENTINEL FAILOVER` can lose writes despite `{_wait(policy, policy.k)}`, because the "
            "old primary and its remaining replicas keep acknowledging them after the promotion."
        )


def _crash_risks(policy: Policy) -> Iterator[str]:
    if policy.k < _all_replicas(policy):
        yield "Writes are lost if the promoted replica is not the most up-to-date one."
        if _has_sentinel(policy) or not policy.is_existing:
            yield "Sentinel prefers a lower `replica-priority` even if that replica lags."
    if not parameters(policy):
        yield (
            "A primary without `appendonly yes` and `appendfsync always` must not restart "
            "automatically, because the replicas then copy its possibly outdated data."
        )


def _conditions(policy: Policy) -> Iterator[str]:
    yield from _switchover_risk(policy)
    yield from _crash_risks(policy)
    if policy.left_out:
        yield f"{left_out_clause(policy)}, but any replica can acknowledge a write."


def _failover(policy: Policy) -> tuple[Step, ...]:
    reachable = reach_followers(policy)
    if _has_sentinel(policy):
        return (Step(f"Sentinel promotes a replica, and points the others at it. {reachable}"),)
    return (
        fence_old_leader(policy),
        Step(f"{reachable} On each reachable replica, read `{RECEIVED}`.", "INFO replication"),
        Step("Promote the replica with the highest offset.", "REPLICAOF NO ONE"),
        Step(
            "Point each remaining replica at the new primary. Replace NEW_HOST and NEW_PORT with "
            "its address.",
            "REPLICAOF NEW_HOST NEW_PORT",
        ),
    )
