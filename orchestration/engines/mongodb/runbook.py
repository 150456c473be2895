"""MongoDB: the write concern, which clients send with each write."""

from urllib.parse import urlencode

from orchestration.engines.runbook import Policy, Runbook, Step, if_too_few, left_out_clause
from orchestration.load.contract.mongodb import (
    WAIT_TIMEOUT_MS,
)


def parameters(policy: Policy) -> dict[str, str | int]:
    """The options of a connection string; ``w`` counts the primary."""
    if policy.ack == "majority":
        # Without this read concern, reads return writes that can still be rolled back.
        concern: dict[str, str | int] = {"w": "majority", "readConcernLevel": "majority"}
    else:
        concern = {"w": policy.k + 1, "journal": str(policy.ack == "fsync").lower()}
    return concern | {"wtimeoutMS": WAIT_TIMEOUT_MS}


def runbook(policy: Policy) -> Runbook:
    members = policy.followers + 1
    majority = members // 2 + 1
    election_ms = policy.setting("electionTimeoutMillis")
    left_out = (
        f"{left_out_clause(policy)}. If an excluded member has a vote, the majority is larger "
        "than this memo assumes, and its latency was not measured. In that case, repeat the "
        "sweep with `w=majority` in the URL."
    )
    return Runbook(
        configuration=(
            Step(
                "Add these options to the connection string of every client. The servers need no "
                "change.",
                urlencode(parameters(policy)),
            ),
        ),
        verification=(
            Step(
                f"In `mongosh`, check that `writeMajorityCount` is {majority}, and that at least "
                f"{policy.k} of the `members` have the `stateStr` `SECONDARY`.",
                'db.adminCommand({"replSetGetStatus": 1})',
                "javascript",
            ),
        ),
        conditions=(
            (
                "The guarantee applies only to clients that use this write concern. A write "
                "that reports a write concern error is not undone, but can be rolled back "
                "later."
            ),
            *[left_out] * bool(policy.left_out),
        ),
        too_few=(
            f"{if_too_few(policy)}, writes report an error after at most "
            f"{WAIT_TIMEOUT_MS // 1_000} s. If fewer than {majority} members are reachable, the "
            "primary also steps down."
        ),
        downtime_notes=(
            f"The runs used `electionTimeoutMillis: {election_ms}`; the default is 10000.",
        )
        * (election_ms != "10000"),
        failover=(
            Step(
                f"The members elect a new primary automatically if at least {majority} of the "
                f"{members} members can reach each other. Clients find the new primary if "
                "their connection string names the replica set."
            ),
        ),
        rollback=(
            Step(
                "Remove the options. Clients then use the server's default write concern, which is "
                '`w: "majority"` since MongoDB 5.0 in a replica set without arbiters.'
            ),
        ),
    )
