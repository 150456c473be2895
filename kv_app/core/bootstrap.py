"""Decides whether a leader that started without data may form a new cluster. Pure.

Such a leader is either new, or has lost data that its followers still hold. It may form a cluster
only if enough followers have reported that they are empty, and none has reported data (rule 4).
Otherwise it would write new entries at positions already in use, and wipe the followers' data.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum

from kv_app.core.membership import majority_of


class Condition(StrEnum):
    """Whether a node is ready for its role and, if not, why: the ``reason`` of an error."""

    OPEN = "open"
    # The leader has no data, and waits until enough followers report that they have none either.
    FORMING = "forming"
    # The node was the leader before, or has found data from an earlier leader. It merges the logs
    # of the other nodes, and then starts a new epoch.
    RECOVERING = "recovering"
    # The leader has been replaced, and is becoming a follower.
    SUPERSEDED = "superseded"
    # The leader is shutting down.
    DRAINING = "draining"
    TOO_FEW_FOLLOWERS = "too_few_followers"
    NO_LEADER = "no_leader"
    CATCHING_UP = "catching_up"


@dataclass(frozen=True, slots=True)
class Readiness:
    """Whether a node is ready for its role, with an explanation for the user if it is not.

    Attributes:
        condition: ``OPEN`` if the node is ready, otherwise the cause.
        reason: Why the node is not ready; empty if it is.
    """

    condition: Condition
    reason: str = ""


def electors_majority(followers: int) -> int:
    """Returns how many followers are a majority of the electors of a new cluster.

    The leader is empty, and does not count. If a cluster existed before, a majority of its electors
    held its base, so this many followers include at least one of them.
    """
    return min(majority_of(followers + 1), followers)


def may_bootstrap(
    reports: Mapping[str, bool | None], write_quorum: int, *, untried: int = 0
) -> Readiness:
    """Decides whether a leader without data may form a new cluster.

    Args:
        reports: Each follower's last report, by URL: True if it holds entries that this leader is
            missing, False if it holds none, and None if it has not reported yet.
        write_quorum: k, which the first write will need.
        untried: How many followers the leader has not tried to reach yet. It tries all of them
            first, so that no cluster is formed without a reachable follower that holds data.
    """
    if write_quorum > len(reports):
        return Readiness(
            Condition.FORMING,
            f"the write quorum ({write_quorum}) exceeds the number of followers ({len(reports)}). "
            "Lower it with POST /admin/quorum",
        )
    holders = sorted(url for url, has_data in reports.items() if has_data)
    if holders:
        return Readiness(
            Condition.RECOVERING,
            "this leader started without data, but entries from an earlier leader are still on "
            f"{', '.join(holders)}. To discard that data, restart those followers without it",
        )
    empty = sum(has_data is False for has_data in reports.values())
    needed = max(write_quorum, electors_majority(len(reports)))
    if empty < needed:
        return Readiness(
            Condition.FORMING,
            f"a new cluster requires {needed} of {len(reports)} followers to report that they "
            f"have no data ({empty} so far)",
        )
    if untried:
        return Readiness(
            Condition.FORMING, f"the leader has not yet tried to contact {untried} of its followers"
        )
    return Readiness(Condition.OPEN)
