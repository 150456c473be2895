"""What a write quorum guarantees, from k and the zones alone.

Link delays are irrelevant here. They determine which followers usually acknowledge a write, but any
k of the counted followers can form the quorum. All guarantees assume that the leader never
acknowledges a write without its quorum, and that a follower that has every acknowledged write is
promoted.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from orchestration.analysis.links import Link, leaders_zone


@dataclass(frozen=True, slots=True)
class Layout:
    """Where the nodes are. A node without a zone ("") fails independently of all others.

    Attributes:
        zones: the zone of each follower.
        counted: the indexes of the followers whose acknowledgments count; None if all do.
        needs_majority: whether a leader must reach a majority of all nodes.
    """

    zones: Sequence[str]
    leader_zone: str = ""
    counted: frozenset[int] | None = None
    needs_majority: bool = False

    @property
    def named_zones(self) -> list[str]:
        """Every zone once, the leader's first."""
        return [zone for zone in dict.fromkeys([self.leader_zone, *self.zones]) if zone]

    def counted_followers(self, zone: str | None = None) -> int:
        """Return how many followers count toward k, in total or in one zone."""
        indexes = range(len(self.zones)) if self.counted is None else self.counted
        return sum(zone is None or self.zones[index] == zone for index in indexes)


def majority_of(members: int) -> int:
    """Return the smallest majority: 2 of 3 members, and 3 of 4 or 5."""
    return members // 2 + 1


def majority_quorum(followers: int) -> int:
    """Return the k at which the leader and k followers are a majority."""
    return majority_of(followers + 1) - 1


def failures_with_majority(followers: int) -> int:
    """Return how many nodes of a cluster can fail while a majority remains."""
    return followers - majority_quorum(followers)


def layout_of(links: Sequence[Link], *, needs_majority: bool = False) -> Layout:
    """Return the layout of a cluster with one link per follower, all of which count."""
    zones = [link.zone for link in links]
    return Layout(zones, leaders_zone(links)[0], needs_majority=needs_majority)


@dataclass(frozen=True, slots=True)
class ZoneFailure:
    """What is guaranteed if all nodes of one zone fail.

    Attributes:
        has_leader: whether the leader is among them, so that writes need a failover first.
        keeps_writes: whether every acknowledged write is on a remaining node.
        accepts_writes: whether enough nodes remain for writes with the same k. After a failover,
            one of them is the leader, and all others count.
    """

    zone: str
    has_leader: bool
    keeps_writes: bool
    accepts_writes: bool


@dataclass(frozen=True, slots=True)
class Guarantees:
    """What holds for one write quorum, whichever followers acknowledge and whichever nodes fail.

    Attributes:
        failures_without_loss: how many nodes, the leader included, can fail with every
            acknowledged write still on a remaining node.
        failures_without_blocking: how many followers can fail while writes continue.
        zones: the failure of each named zone, the leader's first.
    """

    failures_without_loss: int
    failures_without_blocking: int
    zones: tuple[ZoneFailure, ...]

    @property
    def leader_zone(self) -> ZoneFailure | None:
        return next((failure for failure in self.zones if failure.has_leader), None)


def guarantees(layout: Layout, k: int) -> Guarantees:
    """Return what k guarantees; k is at most the number of followers that count."""
    spare = layout.counted_followers() - k if k else len(layout.zones)
    if layout.needs_majority:
        spare = min(spare, failures_with_majority(len(layout.zones)))
    zones = tuple(_zone_failure(layout, k, zone) for zone in layout.named_zones)
    return Guarantees(failures_without_loss=k, failures_without_blocking=spare, zones=zones)


@dataclass(frozen=True, slots=True)
class QuorumSetting:
    """Whom the leader of an existing cluster waits for, according to that leader.

    Attributes:
        k: how many acknowledgments a write needs.
        followers: the connected followers that can give one.
        others: receivers of the log (WAL) that can also give one, but cannot be promoted.
        is_by_priority: whether writes wait for particular ones, until those disconnect.
    """

    k: int
    followers: tuple[str, ...]
    others: tuple[str, ...] = ()
    is_by_priority: bool = False

    @property
    def names(self) -> tuple[str, ...]:
        return self.followers + self.others

    @property
    def guarantees(self) -> Guarantees:
        """Failures without blocking are among `names`, and negative if writes block already."""
        return Guarantees(max(self.k - len(self.others), 0), len(self.names) - self.k, zones=())


def _zone_failure(layout: Layout, k: int, zone: str) -> ZoneFailure:
    has_leader = zone == layout.leader_zone
    nodes = len(layout.zones) + 1
    remaining = nodes - has_leader - sum(other == zone for other in layout.zones)
    inside = layout.counted_followers(zone)
    can_acknowledge = remaining - 1 if has_leader else layout.counted_followers() - inside
    has_majority = not layout.needs_majority or remaining >= majority_of(nodes)
    return ZoneFailure(
        zone=zone,
        has_leader=has_leader,
        keeps_writes=not has_leader or k > inside,
        accepts_writes=can_acknowledge >= k and has_majority,
    )
