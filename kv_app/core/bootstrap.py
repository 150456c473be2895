"""Decides whether a leader that started without data may form a new cluster. Pure.

Such a leader is either new, or has lost data that its followers still hold. It may form a cluster
only if enough followers have said that they are empty, and none has said that it holds data (rule
4). Otherwise it would write new entries at positions that had others, and wipe the followers' data.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum

from kv_app.core.membership import majority_of


class Condition(StrEnum):
    """Whether a node can do its role's work, or else why not: the ``reason`` of an error."""

    OPEN = "open"
    FORMING = "forming"
    RECOVERING = "recovering"
    SUPERSEDED = "superseded"
    DRAINING = "draining"
    TOO_FEW_FOLLOWERS = "too_few_followers"
    NO_LEADER = "no_leader"
    CATCHING_UP = "catching_up"


@dataclass(frozen=True, slots=True)
class Readiness:
    """Whether a node can do its role's work, with a reason for the user if it cannot.

    Attributes:
        standing: The condition.
        reason: Why the node cannot; empty if it can.
    """

    standing: Condition
    reason: str = ""


def electors_majority(followers: int) -> int:
    """Returns how many followers are a majority of the electors of a new cluster.

    The leader is empty, and does not count. If there was a cluster before, a majority of its
    electors held its base: among this many followers there is one of them.
    """
    return min(majority_of(followers + 1), followers)


def may_bootstrap(
    reports: Mapping[str, bool | None], write_quorum: int, *, untried: int = 0
) -> Readiness:
    """Decides whether a leader without data may form a new cluster.

    Args:
        reports: What each follower last said, by URL: True if it holds entries that this leader
            lacks, False if it holds none. None if the leader has not heard from it yet.
        write_quorum: k, which the first write will need.
        untried: How many followers the leader has not tried to reach yet. It tries each one first:
            a reachable follower that holds data must be heard before a cluster is made without it.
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
