"""Valkey and Redis: clients wait for replicas with WAIT or WAITAOF."""

from dataclasses import replace

from orchestration.engines.runbook import (
    Policy,
    Runbook,
    Step,
    fence_old_leader,
    if_too_few,
    left_out_clause,
    reach_followers,
)
from orchestration.load.contract.valkey import WAIT_TIMEOUT_MS

RECEIVED = "slave_read_repl_offset"


def parameters(policy: Policy) -> dict[str, str]:
    """The directives of every server; acknowledgments from memory need none."""
    return {} if policy.ack == "memory" else {"appendonly": "yes", "appendfsync": "always"}


def runbook(policy: Policy) -> Runbook:
    directives = parameters(policy)
    command, number = (
        ("WAITAOF 1", "second number") if policy.ack == "waitaof" else ("WAIT", "reply")
    )
    # Adding appendonly to the file and restarting would start the server without its data.
    commands = [f"CONFIG SET {name} {value}" for name, value in directives.items()]
    configure = Step(
        "Run this on every server. No restart is needed.", "\n".join([*commands, "CONFIG REWRITE"])
    )
    wait = Step(
        "Have each client send this after a write, on the same connection and outside `MULTI`. The "
        f"write counts as acknowledged only if the {number} is at least {policy.k}.",
        f"{command} {policy.k} {WAIT_TIMEOUT_MS}",
    )
    no_wait = Step("Clients need no `WAIT`; replication is asynchronous by default.")
    undo = Step(
        "On every server, restore the defaults. If you had other values before, set those instead.",
        "CONFIG SET appendonly no\nCONFIG SET appendfsync everysec\nCONFIG REWRITE",
    )
    restart = (
        "The primary must not restart automatically after a crash. Without an append-only "
        "file, it comes back empty or with an old snapshot, and the replicas copy that state."
    )
    sentinel = (
        "The failover must follow the steps below. Sentinel does not guarantee that: it prefers a "
        "lower `replica-priority`, and promotes a replica even if it cannot reach the others."
    )
    left_out = (
        f"{left_out_clause(policy)}, but any replica can acknowledge a write. The failover "
        "steps must therefore include every replica, and you may have to promote an excluded "
        "one."
    )
    with_all_replicas = replace(policy, followers=policy.followers + len(policy.left_out))
    return Runbook(
        configuration=(*[configure] * bool(directives), wait if policy.k else no_wait),
        verification=(
            Step(
                f"On the primary, check that at least {policy.k} of the replicas have "
                "`state=online`.",
                "INFO replication",
            ),
        ),
        conditions=(*[restart] * (not directives), sentinel, *[left_out] * bool(policy.left_out)),
        too_few=(
            f"{if_too_few(policy)}, `{command.split()[0]}` times out after "
            f"{WAIT_TIMEOUT_MS // 1_000} s and reports too few acknowledgments. The write remains "
            "on the primary."
        ),
        failover=(
            fence_old_leader(policy),
            Step(
                f"{reach_followers(with_all_replicas)} On each reachable replica, read "
                f"`{RECEIVED}`.",
                "INFO replication",
            ),
            Step("Promote the replica with the highest offset.", "REPLICAOF NO ONE"),
            Step(
                (
                    "Point each remaining replica at the new primary. Replace NEW_HOST and "
                    "NEW_PORT with its address. If fewer than k replicas are left, clients must "
                    "use a smaller k until you add a replica."
                ),
                "REPLICAOF NEW_HOST NEW_PORT",
            ),
        ),
        rollback=(
            Step(f"Have clients stop sending `{command.split()[0]}` after writes."),
            *[undo] * bool(directives),
        ),
    )
