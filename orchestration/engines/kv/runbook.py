"""The built-in store: ``WRITE_QUORUM``."""

from orchestration.analysis.guarantees import majority_of
from orchestration.engines.interface.runbook import (
    Policy,
    Runbook,
    Step,
    fence_old_leader,
    if_too_few,
    reach_followers,
)

_TOO_FEW_LEFT = (
    "Too few nodes remain for this k until the failed one returns. Accept that, choose a lower k, "
    "or add a follower."
)
_STOP_LEADER = (
    "Stop the old leader if you can reach it. The failover is also safe if you cannot, because a "
    "leader that has been replaced can no longer reach its write quorum."
)


def quorum_variables(k: int) -> dict[str, str]:
    """The environment variables of the leader of a new cluster."""
    return {"WRITE_QUORUM": str(k)}


def _set_quorum(k: int) -> str:
    return (
        "curl NODE_URL/admin/quorum -H 'Content-Type: application/json' "
        f"-d '{{\"write_quorum\": {k}}}'"
    )


def _way_out(policy: Policy) -> Step:
    restart = "Restart the missing followers."
    if not policy.engine.can_lower_quorum(policy.followers, policy.k - 1):
        return Step(f"{restart} Lowering k requires a majority of the nodes, so it cannot help.")
    text = (
        f"{restart} While a majority of the nodes is up, you can instead send this request to the "
        "leader. A failover can then lose writes."
    )
    return Step(text, _set_quorum(0), "sh")


def runbook(policy: Policy) -> Runbook:
    variables = "\n".join(f"{name}={value}" for name, value in quorum_variables(policy.k).items())
    disk = Step(
        "Set `DATA_DIR` to a separate directory on each node, so that the node flushes every "
        "write to disk."
    )
    memory = (
        "In these runs the nodes kept writes only in memory, so a power failure on all nodes would "
        "lose all data. With the variable `DATA_DIR`, a node flushes each write to disk before it "
        "acknowledges it."
    )
    precondition = reach_followers(policy)
    if policy.needed_for_failover < majority_of(policy.followers + 1):
        precondition += " A majority of all nodes must also be reachable."
    configuration = [
        Step("For a new cluster, set this variable on the leader.", variables, "sh"),
        Step(
            "On an existing cluster, send this request to the leader instead. Replace "
            "NODE_URL with the leader's URL. If the nodes have a token, add "
            '`-H "Authorization: Bearer $CLUSTER_TOKEN"` to every `curl` command.',
            _set_quorum(policy.k),
            "sh",
        ),
    ]
    conditions = []
    if policy.ack == "fsync":
        configuration.append(disk)
    else:
        conditions.append(memory)
    return Runbook(
        configuration=tuple(configuration),
        verification=(
            Step(
                f"Query the leader. In the response, `write_quorum` must be {policy.k}.",
                "curl NODE_URL/admin/quorum",
                "sh",
            ),
        ),
        emergency=(_way_out(policy),) if policy.k else (),
        conditions=tuple(conditions),
        too_few=f"{if_too_few(policy)}, the leader rejects writes.",
        after_failover=_TOO_FEW_LEFT if policy.k == policy.followers else "",
        downtime_notes=(
            "After a partition, the failover itself waits up to 3 s for the unreachable leader.",
        ),
        failover=(
            Step(_STOP_LEADER) if policy.k else fence_old_leader(policy),
            Step(
                (
                    f"{precondition} Run this command with the URL of any "
                    "reachable node. It chooses the new leader, and refuses to promote one if too "
                    "few nodes are reachable."
                ),
                "quorumeter failover --node NODE_URL",
                "sh",
            ),
        ),
        rollback=(Step("Repeat the request under Change, with the previous `write_quorum`."),),
    )
