"""The links between a leader and its followers, as numbers."""

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise

HALF = 0.5


@dataclass(frozen=True, slots=True)
class Link:
    """The network path between the leader and one follower.

    `leaders_zone` finds the leader's zone also if the user did not name it.

    Attributes:
        delay_ms: a write's delay as pairs of a quantile and a delay, both ascending, from quantile
            0 to 1, interpolated linearly. ``[[0, 2], [1, 5]]`` is uniform from 2 to 5 ms.
        ack_ms: the delay of each acknowledgment.
        zone: the follower's zone; empty if unknown.
        leader_zone: the leader's zone, if the user named it.
    """

    delay_ms: tuple[tuple[float, float], ...]
    ack_ms: float = 0.0
    zone: str = ""
    leader_zone: str = ""

    @property
    def min_ms(self) -> float:
        return self.delay_ms[0][1] + self.ack_ms

    @property
    def max_ms(self) -> float:
        return self.delay_ms[-1][1] + self.ack_ms

    @property
    def median_ms(self) -> float:
        pairs = pairwise(self.delay_ms)
        (before, low), (share, high) = next(pair for pair in pairs if pair[1][0] >= HALF)
        return low + (high - low) * (HALF - before) / (share - before) + self.ack_ms


def same_links(followers: int, delay_ms: Sequence[float]) -> tuple[Link, ...]:
    """Return links that all have uniform delays in this range."""
    return (Link(((0.0, delay_ms[0]), (1.0, delay_ms[1]))),) * followers


def links_per_follower(links: Sequence[Link], followers: int) -> tuple[Link, ...]:
    """Return one link per follower, given either one shared link or one link for each."""
    return tuple(links) * followers if len(links) == 1 else tuple(links)


def leaders_zone(links: Sequence[Link]) -> tuple[str, frozenset[int]]:
    """Return the leader's zone, by default the first that is named, and the followers in it."""
    named = (*(link.leader_zone for link in links), *(link.zone for link in links))
    zone = next(filter(None, named), "")
    return zone, frozenset(i for i, link in enumerate(links) if zone and link.zone == zone)


def nearest_first(links: Sequence[Link]) -> list[int]:
    """Return the indexes of the followers in ascending order of median delay."""
    return sorted(range(len(links)), key=lambda index: links[index].median_ms)


def range_of(links: Sequence[Link]) -> tuple[float, float]:
    """Return the shortest and the longest delay of these links."""
    return min(link.min_ms for link in links), max(link.max_ms for link in links)


def zones_of_nodes(links: Sequence[Link]) -> dict[str, str]:
    """Return the zone of each node, the leader's first and the nearest followers next."""
    zone, _ = leaders_zone(links)
    follower_zones = {f"follower{index + 1}": links[index].zone for index in nearest_first(links)}
    return {"leader": zone} | follower_zones if zone else {}
