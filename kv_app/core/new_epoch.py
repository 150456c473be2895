"""Decides whether the sealed nodes hold every acknowledged write, and plans the merged log. Pure.

Every acknowledged write is on at least f of the n followers. So any n - f + 1 followers include one
that has it. With n = 5 and f = 3, for instance, any 3 followers do. The old leader alone is enough
too if it still has its data, since it appended all writes. In both cases the sealed nodes must also
be a majority of the electors: then two promotions always share a node, and that node promises each
epoch to only one of them. (Rules 10, 11 and 13.)
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from kv_app.core.calls import NodeInfo, Sealed
from kv_app.core.log import HeldPositions
from kv_app.core.membership import BaseRecord, Config, Member, electors_of, majority_of
from kv_app.core.messages import SeqRange


class Shortfall(StrEnum):
    """Why a promotion is refused: the ``reason`` of the error ``not_enough_survivors``.

    A forced promotion overrides the first three.
    """

    NO_MAJORITY = "no_majority"
    ONLY_ON_LEADER = "only_on_leader"
    TOO_FEW_FOLLOWERS = "too_few_followers"
    NO_DATA = "no_data"
    TOO_MANY_HOLES = "too_many_holes"


@dataclass(frozen=True, slots=True)
class SealQuorum:
    """Whether the reachable nodes are enough for a promotion, with the counts.

    Attributes:
        base: The newest base that any of them holds; None if none holds one.
        config: The newest configuration of that base's epoch that any of them holds.
        voters: The URLs of those that hold a base, and of founders. Other nodes never count.
        missing: The URLs of all other members.
        electors: How many electors the cluster has.
        majority: How many electors must be reachable.
        required: How many followers must be reachable if the old leader is not.
        answering: How many electors are among ``voters``.
        survivors: How many nodes ``voters`` has without the old leader.
        is_old_leader_here: True if the old leader is reachable and still has its data.
    """

    base: BaseRecord | None
    config: Config | None
    voters: tuple[str, ...]
    missing: tuple[str, ...]
    electors: int
    majority: int
    required: int
    answering: int = 0
    survivors: int = 0
    is_old_leader_here: bool = False

    @property
    def followers(self) -> int:
        """n: the number of members without the leader."""
        return len(self.voters) + len(self.missing) - 1

    def count_other_voters(self, url: str) -> int:
        """Returns the number of voters other than the node at a URL."""
        return sum(voter != url for voter in self.voters)

    @property
    def is_sufficient(self) -> bool:
        """True if these nodes together are guaranteed to hold all acknowledged writes."""
        return self.shortfall is None

    @property
    def shortfall(self) -> Shortfall | None:
        """Why these nodes are not enough; None if they are."""
        if self.config is None:
            return Shortfall.NO_DATA
        if self.answering < self.majority:
            return Shortfall.NO_MAJORITY
        if self.is_old_leader_here:
            return None
        if self.config.floor == 0:
            return Shortfall.ONLY_ON_LEADER
        return Shortfall.TOO_FEW_FOLLOWERS if self.survivors < self.required else None

    @property
    def reason(self) -> str:
        """The shortfall as a clause for a message; empty if there is none."""
        if self.config is None:
            return "no reachable node has the cluster's data"
        match self.shortfall:
            case Shortfall.NO_MAJORITY:
                return (
                    "too few electors are reachable with their data "
                    f"({self.answering} of {self.electors}, {self.majority} required)"
                )
            case Shortfall.ONLY_ON_LEADER:
                return (
                    "the old leader is unreachable or has lost its data, and with k=0 it may have "
                    "acknowledged writes that no follower received"
                )
            case Shortfall.TOO_FEW_FOLLOWERS:
                return (
                    f"an acknowledged write may be on only {self.config.floor} of "
                    f"{self.followers} followers, and too few followers are reachable with their "
                    f"data ({self.survivors} of {self.followers}, {self.required} required)"
                )
        return ""


def check_seal_quorum(members: Sequence[Member], nodes: Mapping[str, NodeInfo]) -> SealQuorum:
    """Checks rule 11 for the nodes that were sealed, or for those that a promotion would seal.

    Args:
        members: All members, in the order recorded when the cluster was formed.
        nodes: The answers of the nodes, by URL.
    """
    urls, electors = [member.url for member in members], electors_of(members)
    majority, followers = majority_of(len(members)), len(members) - 1
    bases = [node.base for url, node in nodes.items() if node.base is not None and url in urls]
    if not bases:
        return SealQuorum(None, None, (), tuple(urls), len(electors), majority, followers)
    # The newest base decides, because its epoch may have opened: a majority may hold the base, and
    # writes may have been acknowledged after it. These answers cannot rule that out.
    base = max(bases, key=lambda node: node.epoch)
    # A learner has lost its data, which may have included acknowledged entries and promises. It
    # therefore never counts, however much it has received since.
    voters = {
        url: node
        for url, node in nodes.items()
        if url in urls and (node.base is not None or is_founder(base, url, node.incarnation))
    }
    config = newest_config(base, voters)
    # At most n - f followers are missing an acknowledged write, so any n - f + 1 include a holder.
    required = followers - config.floor + 1
    return SealQuorum(
        base,
        config,
        tuple(voters),
        tuple(url for url in urls if url not in voters),
        len(electors),
        majority,
        required,
        answering=sum(url in voters for url in electors),
        survivors=sum(node.node_id != base.leader_id for node in voters.values()),
        is_old_leader_here=any(is_leader_of(base, node) for node in voters.values()),
    )


def is_founder(base: BaseRecord, url: str, incarnation: str) -> bool:
    """Returns whether a node was empty when the cluster was formed, and has kept its data since.

    Such a node counts as a voter with an empty log even before it holds a base: it has lost no
    acknowledged entry, and has forgotten no promise.
    """
    return base.founders.get(url) == incarnation


def is_leader_of(base: BaseRecord, node: NodeInfo) -> bool:
    """Returns whether a node was the leader of a base's epoch and has kept its data since."""
    return node.node_id == base.leader_id and node.incarnation == base.leader_incarnation


def newest_config(base: BaseRecord, voters: Mapping[str, NodeInfo]) -> Config:
    """Returns the newest configuration of a base's epoch that any of the voters holds.

    An uncommitted one counts too: the leader may have acted on it. Its f is never too high (see
    ``core/reconfiguration.py``).
    """
    newest, position = base.config, 0
    for voter in voters.values():
        if voter.base is None or voter.base.epoch != base.epoch or voter.config is None:
            continue
        if voter.config_epoch == base.epoch and voter.config_seq > position:
            newest, position = voter.config, voter.config_seq
    return newest


def next_config(config: Config, others: int, wanted: int | None) -> Config:
    """Returns the configuration with which a new epoch begins.

    Its k is the configured one, but at most the number of sealed voters other than the new leader.
    With a higher k these nodes could not commit writes (rule 14).

    Args:
        config: The newest configuration of the old epoch.
        others: How many voters were sealed, the new leader not counted.
        wanted: The k that the promotion asks for, if any.
    """
    wanted = config.wanted if wanted is None else wanted
    k = min(wanted, others)
    return Config(config.members, k, k, wanted)


@dataclass(frozen=True, slots=True)
class MergePlan:
    """What the promoted node has to copy, and from which nodes.

    Attributes:
        position: The last seq of the merged log.
        stable: Everything at or below is committed.
        snapshot_from: The URL of the node whose committed state has to be copied first; None if the
            entries in the logs are enough.
        snapshot_upto: The position of that state.
        fetches: The positions of the entries to copy, by the URL of the node that has them.
        noops: The positions that no node holds, ascending.
    """

    position: int
    stable: int
    snapshot_from: str | None = None
    snapshot_upto: int = 0
    fetches: dict[str, list[SeqRange]] = field(default_factory=dict)
    noops: tuple[SeqRange, ...] = ()

    @property
    def holes(self) -> int:
        """How many positions no node holds."""
        return sum(span.last - span.first + 1 for span in self.noops)


def plan_merge(sources: Mapping[str, Sealed], held: HeldPositions) -> MergePlan:
    """Plans how the promoted node gets the merged log: the union of the logs of the sources.

    Args:
        sources: The sealed nodes that hold the newest base, by URL. Entries of other nodes are not
            merged: an older epoch may have another entry at the same position (rule 13).
        held: The positions of that log that the promoted node already holds.
    """
    positions = {url: positions_of(source) for url, source in sources.items()}
    position = max([held.max_seq, *(source_held.max_seq for source_held in positions.values())])
    stable = max((source.settled for source in sources.values()), default=0)
    oldest = max((source.start for source in sources.values()), default=0)
    if _is_in_logs(sources, positions, held, oldest):
        fetches, noops = _choose(
            sources, positions, _missing_ranges(held, held.contiguous, position)
        )
        return MergePlan(position, stable, None, 0, fetches, tuple(noops))
    # Some entries have been trimmed from every log. The node with the highest settled position has
    # their effects in its versions, so its state is copied first.
    ahead = max(sources, key=lambda url: sources[url].settled)
    upto = sources[ahead].settled
    fetches, noops = _choose(sources, positions, _missing_ranges(held, upto, position))
    return MergePlan(position, stable, ahead, upto, fetches, tuple(noops))


def _is_in_logs(
    sources: Mapping[str, Sealed],
    positions: Mapping[str, HeldPositions],
    held: HeldPositions,
    upto: int,
) -> bool:
    """Returns whether every entry up to a position is already held, or still in some node's log."""
    spans = [(span.first, span.last) for span in held.ranges_above()]
    for url, source in sources.items():
        spans.append((source.start + 1, positions[url].contiguous))
        spans += [(span.first, span.last) for span in positions[url].ranges_above()]
    reached = held.contiguous
    for first, last in sorted(spans):
        if first > reached + 1:
            break
        reached = max(reached, last)
    return reached >= upto


def _missing_ranges(held: HeldPositions, above: int, position: int) -> list[SeqRange]:
    """Returns the positions that are not held, from after ``above`` up to ``position``."""
    wanted = [SeqRange(above + 1, position)] if above < position else []
    return split(wanted, _spans(held, 0))[1]


def _spans(held: HeldPositions, above: int) -> list[SeqRange]:
    """Returns all held positions after ``above``, as ascending ranges."""
    reached = held.contiguous
    first = [SeqRange(above + 1, reached)] if above < reached else []
    return [*first, *(span for span in held.ranges_above() if span.first > above)]


def split(
    wanted: Sequence[SeqRange], held: Sequence[SeqRange]
) -> tuple[list[SeqRange], list[SeqRange]]:
    """Splits the wanted positions into those that are held and those that are not.

    Both are ascending: of 1 to 9, with 3 to 5 held, it returns 3 to 5, and 1 to 2 with 6 to 9.
    """
    present: list[SeqRange] = []
    missing: list[SeqRange] = []
    index = 0
    for span in wanted:
        first = span.first
        while first <= span.last:
            while index < len(held) and held[index].last < first:
                index += 1
            if index == len(held) or held[index].first > span.last:
                missing.append(SeqRange(first, span.last))
                break
            held_span = held[index]
            if held_span.first > first:
                missing.append(SeqRange(first, held_span.first - 1))
                first = held_span.first
            last = min(held_span.last, span.last)
            present.append(SeqRange(first, last))
            first = last + 1
    return present, missing


def positions_of(node: Sealed) -> HeldPositions:
    """Returns the positions that a sealed node holds."""
    positions = HeldPositions(node.contiguous)
    for span in node.above:
        positions.add_range(span.first, span.last)
    return positions


def _choose(
    sources: Mapping[str, Sealed],
    positions: Mapping[str, HeldPositions],
    lacking: list[SeqRange],
) -> tuple[dict[str, list[SeqRange]], list[SeqRange]]:
    """Returns the positions to copy from each node, and the positions that no node holds."""
    fetches: dict[str, list[SeqRange]] = {}
    for url, source in sources.items():
        available, lacking = split(lacking, _spans(positions[url], source.start))
        if available:
            fetches[url] = available
    return fetches, lacking
