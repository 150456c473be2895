"""The built-in store: ``WRITE_QUORUM``."""

from orchestration.engines.runbooks.base import (
    Policy,
    Runbook,
    Step,
    fence_old_leader,
    reach_followers,
)


def quorum_variables(k: int) -> dict[str, str]:
    """The environment variables of the leader of a new cluster."""
    return {"WRITE_QUORUM": str(k)}


def runbook(policy: Policy) -> Runbook:
    variables = "\n".join(f"{name}={value}" for name, value in quorum_variables(policy.k).items())
    disk = Step("Give every node a folder of its own in `DATA_DIR`, so that it syncs each write.")
    memory = "The nodes hold writes in memory, so a power failure on all of them loses everything."
    return Runbook(
        configuration=(
            Step("For a new cluster, set this variable on the leader.", variables, "sh"),
            Step(
                "On an existing cluster, call the leader instead. Fill in its URL.",
                _set_quorum(policy.k),
                "sh",
            ),
            *[disk] * (policy.ack == "fsync"),
        ),
        verification=(
            Step(
                f"Ask the leader. `write_quorum` must be {policy.k}.",
                "curl NODE_URL/admin/quorum",
                "sh",
            ),
        ),
        conditions=(memory,) * (policy.ack != "fsync"),
        too_few="With more down, the leader refuses writes.",
        failover=(
            fence_old_leader(policy),
            Step(
                f"{reach_followers(policy)} An election also needs a majority of the nodes. Run "
                "this with the URL of a reachable node. It chooses the new leader, and refuses if "
                "too few are reachable.",
                "quorumeter failover --node NODE_URL",
                "sh",
            ),
        ),
        rollback=(Step("Repeat the call to the leader with the previous value."),),
    )


def _set_quorum(k: int) -> str:
    return (
        "curl NODE_URL/admin/quorum -H 'Content-Type: application/json' "
        f"-d '{{\"write_quorum\": {k}}}'"
    )
