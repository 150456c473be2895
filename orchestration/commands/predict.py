"""``quorumeter predict``: the latency and the risks of each write quorum, from the links alone."""

from __future__ import annotations

from dataclasses import dataclass, replace
from itertools import pairwise
from math import comb, inf
from typing import TYPE_CHECKING

from orchestration.analysis.guarantees import Guarantees, guarantees, layout_of
from orchestration.analysis.links import leaders_zone
from orchestration.analysis.loss import exposed_ms, kth_ack_fractions
from orchestration.analysis.wait import MS_PER_S, QuorumWait
from orchestration.config.limits import format_duration
from orchestration.engines.registry import find
from orchestration.report.document import Column, Document, Table, words
from orchestration.report.media import print_document
from orchestration.runs.folder import to_json
from orchestration.system.terminal import make_console, print_json, print_note
from orchestration.text import (
    ABSENT,
    count,
    estimated,
    exact,
    fixed,
    latency_decimals,
    ms,
    plural,
    series,
)

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from orchestration.analysis.links import Link
    from orchestration.config.cluster import ClusterRequest
    from orchestration.engines.engine import Engine
    from orchestration.engines.spec import ClusterSpec

# The keys of `Prediction.lost`; that of the leader's zone is followed by the zone's name.
LEADER, ZONE, LEADER_AND_FOLLOWER = "leader", "its zone", "leader and one more"
ROW_LOCKS = (
    "In an SQL database a commit holds its row locks while it waits, which limits the commits per "
    "second to any one row."
)
CONDITIONS = (
    "Guarantees follow from k and the zones alone. They require that the {leader} never "
    "acknowledges a write without its quorum, and that the most up-to-date remaining {follower} is "
    "promoted."
)
DEFAULT_DELAY_MS = (0.0, 100.0)
MINUTES_PER_YEAR = 365.25 * 24 * 60


@dataclass(frozen=True, slots=True)
class Prediction:
    """One write quorum.

    Attributes:
        p50_ms: the median time that the links add to a write; `p99_ms` likewise.
        last: the follower whose acknowledgment most often completes the quorum; None with k = 0.
        last_share: the fraction of writes for which it does.
        lost: the expected number of acknowledged writes that are lost, by which nodes are
            partitioned; None if no follower remains. This is an average, so 0 is not a guarantee.
        blocked_minutes: per year, with too few followers up, if they fail independently.
        guarantees: what holds whatever the delays are.
        commits_per_s_per_row: the most that transactions on one row can reach, because a commit
            holds its row locks while it waits; None if it does not wait.
    """

    k: int
    p50_ms: float
    p99_ms: float
    last: str | None
    last_share: float
    lost: Mapping[str, float | None]
    blocked_minutes: float
    commits_per_s_per_row: float | None = None
    guarantees: Guarantees | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Assumptions:
    """What a prediction depends on.

    Attributes:
        writes_per_s: the rate of the application.
        outages: how often per year each follower is down.
        outage_s: for how long each time.
    """

    cluster: ClusterSpec
    writes_per_s: float
    outages: float
    outage_s: float

    @property
    def engine(self) -> Engine:
        return find(self.cluster.engine)

    @property
    def links(self) -> tuple[Link, ...]:
        return self.cluster.link_per_follower

    @property
    def spacing_ms(self) -> float | None:
        return MS_PER_S / self.writes_per_s if self.cluster.delay_model == "fifo" else None

    @property
    def possible_quorums(self) -> Sequence[int]:
        followers = self.cluster.followers
        if self.engine.axis == "size":
            return [followers // 2]
        return self.engine.quorums(followers, [self.cluster.ack])

    def counting_links(self, k: int) -> tuple[Link, ...]:
        return self.engine.counting_links(self.links, k, self.cluster.assignments) or self.links

    def links_at(self, k: int) -> tuple[Link, ...]:
        """All links. Followers that do not count still receive writes, but never complete a k."""
        counting = self.counting_links(k)
        return (*counting, *(replace(link, ack_ms=inf) for link in self.links[len(counting) :]))

    def guarantees_at(self, k: int) -> Guarantees:
        return guarantees(layout_of(self.links, needs_majority=self.engine.needs_majority), k)

    def worded(self, template: str) -> str:
        """Fill in the engine's words for {leader}, {follower} and {followers}."""
        leader, follower = self.engine.leader_noun, self.engine.follower_noun
        return template.format(leader=leader, follower=follower, followers=plural(follower))


def predict(assumed: Assumptions, k: int) -> Prediction:
    links, guaranteed = assumed.links_at(k), assumed.guarantees_at(k)
    wait = QuorumWait(assumed.counting_links(k), k, assumed.spacing_ms)
    p50_ms, p99_ms = wait.percentiles_ms([50, 99])
    shares = kth_ack_fractions(links, k, assumed.spacing_ms) if k else [0.0]
    last = shares.index(max(shares))
    down = min(1.0, assumed.outages * assumed.outage_s / 60 / MINUTES_PER_YEAR)
    return Prediction(
        k=k,
        p50_ms=p50_ms,
        p99_ms=p99_ms,
        last=_name_of([last], links, "follower") if k else None,
        last_share=shares[last],
        lost=_expected_losses(assumed, k),
        blocked_minutes=MINUTES_PER_YEAR
        * _more_than(guaranteed.failures_without_blocking, len(links), down),
        commits_per_s_per_row=MS_PER_S / wait.mean_ms if wait.mean_ms > 0 else None,
        guarantees=guaranteed,
    )


def _expected_losses(assumed: Assumptions, k: int) -> dict[str, float | None]:
    links = assumed.links_at(k)
    followers = frozenset(range(len(links)))
    zone, neighbors = leaders_zone(links)
    survivors_by_failure = {
        LEADER: [followers],
        **({f"{ZONE} {zone}": [followers - neighbors]} if zone else {}),
        LEADER_AND_FOLLOWER: [followers - {index} for index in followers],
    }
    lost: dict[str, float | None] = {}
    for failure, cases in survivors_by_failure.items():
        exposed = [exposed_ms(links, k, left, assumed.spacing_ms) for left in cases if left]
        lost[failure] = assumed.writes_per_s * max(exposed) / MS_PER_S if exposed else None
    return lost


def _name_of(indexes: Sequence[int], links: Sequence[Link], noun: str) -> str:
    """Return "follower 2 (zone b)", or "follower 2 or 3 (zone b or c)"."""
    numbers = series((str(index + 1) for index in indexes), "or")
    zones = series(filter(None, dict.fromkeys(links[index].zone for index in indexes)), "or")
    return f"{noun} {numbers}" + f" (zone {zones})" * bool(zones)


def _more_than(tolerated: int, followers: int, down_probability: float) -> float:
    """Return the probability that more than `tolerated` independent followers are down."""
    return sum(
        comb(followers, number)
        * down_probability**number
        * (1 - down_probability) ** (followers - number)
        for number in range(tolerated + 1, followers + 1)
    )


def modeled_cluster(request: ClusterRequest) -> tuple[ClusterSpec, tuple[int, ...]]:
    """Return the cluster to model and its write quorums, and say which defaults are in effect."""
    engine = request.selected_engine
    # A scenario's k and its location say what to measure. The model covers every k, anywhere.
    quorums = request.quorums if request.quorums_name == "--k" else None
    request, warnings = replace(
        request,
        engine=engine.name,
        quorums=quorums,
        place=None,
        attach_url=None,
        replica_names=(),
    ).with_one_size()
    spec = request.to_spec(default_delay_ms=DEFAULT_DELAY_MS)
    selected = request.select_quorums(spec)
    if request.links is None and spec.delay_ms and spec.delay_ms != engine.delay_ms:
        low, high = map(exact, spec.delay_ms)
        warnings.append(
            f"The prediction assumes round-trip times of {low} to {high} ms, which is not the "
            f"default of sweep for {engine.display_name}. Pass your own times with --delay."
        )
    for warning in warnings:
        print_note(warning)
    return spec, selected


def run(
    cluster: ClusterSpec,
    quorums: Sequence[int],
    *,
    writes_per_s: float,
    outages: float,
    outage_s: float,
    is_json: bool,
) -> int:
    """Print the prediction."""
    assumed = Assumptions(
        cluster=cluster,
        writes_per_s=writes_per_s,
        outages=outages,
        outage_s=outage_s,
    )
    predictions = [predict(assumed, k) for k in quorums]
    if is_json:
        print_json(to_json(predictions).decode())
    else:
        print_document(make_console(), document(predictions, assumed))
    return 0


# --------------------------------------------------------------------------------------------------
# The report.


def document(predictions: Sequence[Prediction], assumed: Assumptions) -> Document:
    by_k = {k: assumed.guarantees_at(k) for k in assumed.possible_quorums}
    sentences = [*_durability(by_k, assumed), *_zone_failures(by_k, assumed)]
    return Document(
        name="predict",
        sentence=" ".join([*sentences, *_largest_step(predictions)]),
        blocks=[
            _latency_table(predictions, assumed),
            _loss_table(predictions, by_k, assumed),
            _availability_table(predictions, by_k, assumed),
        ],
        notes=[assumed.worded(CONDITIONS)],
    )


def _quorums(predictions: Sequence[Prediction]) -> Column:
    return Column("k", [str(row.k) for row in predictions])


def _latency_table(predictions: Sequence[Prediction], assumed: Assumptions) -> Table:
    decimals = latency_decimals([min((row.p50_ms for row in predictions if row.k), default=0.0)])
    cluster, engine, priority = assumed.cluster, assumed.engine, ""
    if engine.waits_for_first(cluster.assignments):
        counting = engine.who_counts("k", cluster.assignments)
        priority = f"A write waits for {counting}, which is the order of --delay. "
    limits = (row.commits_per_s_per_row for row in predictions)
    return Table(
        columns=[
            _quorums(predictions),
            Column("p50, ms", [fixed(row.p50_ms, decimals) for row in predictions]),
            Column("p99, ms", [fixed(row.p99_ms, decimals) for row in predictions]),
            words("usually waits for", [_waits_for(row.k, assumed) for row in predictions]),
            Column(
                "commits/s per row",
                [ABSENT if limit is None else f"≤ {limit:,.0f}" for limit in limits],
            ),
        ],
        caption=lambda _: (
            f"Latency that the links add to a write (--delay-model {cluster.delay_model}). "
            f"{priority}{ROW_LOCKS}"
        ),
    )


def _waits_for(k: int, assumed: Assumptions) -> str:
    """Name the follower that most often completes the quorum, with all that have equal delays."""
    links, noun = assumed.links_at(k), assumed.engine.follower_noun
    if not k:
        return f"no {noun}"
    equal: dict[object, list[int]] = {}
    for index, link in enumerate(links):
        equal.setdefault((link.delay_ms, link.ack_ms), []).append(index)
    if len(equal) == 1 and len(links) > 1:
        return f"any {noun}" if k == 1 else f"all {plural(noun)}" if k == len(links) else f"any {k}"
    shares = kth_ack_fractions(links, k, assumed.spacing_ms)
    usual = max(equal.values(), key=lambda group: sum(shares[index] for index in group))
    return _name_of(usual, links, noun)


def _loss_table(
    predictions: Sequence[Prediction], by_k: Mapping[int, Guarantees], assumed: Assumptions
) -> Table:
    headings = {
        LEADER: assumed.worded("{leader} fails"),
        LEADER_AND_FOLLOWER: assumed.worded("{leader} and 1 {follower} fail"),
    }
    zone, _ = leaders_zone(assumed.links)
    columns = [
        Column(
            headings.get(failure, f"zone {zone} fails"),
            [_lost(row.lost[failure], failure, by_k[row.k]) for row in predictions],
        )
        for failure in predictions[0].lost
    ]
    return Table(
        columns=[_quorums(predictions), *columns],
        caption=lambda _: (
            'Acknowledged writes lost per failure. "None" is guaranteed. '
            f"A number is an average, not a bound: a lagging {assumed.engine.follower_noun} makes "
            f"the loss larger. It assumes {exact(assumed.writes_per_s)} writes/s (--writes-per-s), "
            "and that the nodes lose all connections at once, so that writes in transit are lost."
        ),
    )


def _lost(writes: float | None, failure: str, guaranteed: Guarantees) -> str:
    if writes is None:
        return "all"
    if failure in {LEADER, LEADER_AND_FOLLOWER}:
        is_safe = guaranteed.failures_without_loss >= 1 + (failure == LEADER_AND_FOLLOWER)
    else:
        is_safe = guaranteed.zones[0].keeps_writes
    return "none" if is_safe else estimated(writes) if writes else "< 0.01"


def _availability_table(
    predictions: Sequence[Prediction], by_k: Mapping[int, Guarantees], assumed: Assumptions
) -> Table:
    guaranteed = [by_k[row.k] for row in predictions]
    blocking = [[zone.zone for zone in row.zones if not zone.accepts_writes] for row in guaranteed]
    zones = words("blocked by failure of zone", [", ".join(row) or "none" for row in blocking])
    engine, followers = assumed.engine, plural(assumed.engine.follower_noun)
    majority = " or no majority of all nodes" * engine.needs_majority
    caption = (
        f"Write availability. Downtime is the expected time with fewer than k {followers} up"
        f"{majority}, if each is down {exact(assumed.outages)} times per year (--outages) for "
        f"{format_duration(assumed.outage_s)} (--outage), independently of the others. It does "
        "not include failovers or zone failures."
    )
    if engine.fallback_s is not None:
        caption += f" During that time, {engine.manual.too_few}."
    if engine.waits_for_first(assumed.cluster.assignments):
        caption += assumed.worded(" Writes also pause until a failed {follower} is replaced.")
    return Table(
        columns=[
            _quorums(predictions),
            Column(
                f"{followers} that can fail",
                [str(row.failures_without_blocking) for row in guaranteed],
            ),
            *[zones] * bool(guaranteed[0].zones),
            Column("downtime, min/year", [estimated(row.blocked_minutes) for row in predictions]),
        ],
        caption=lambda _: caption,
    )


def _durability(by_k: Mapping[int, Guarantees], assumed: Assumptions) -> list[str]:
    failures = {1: "the {leader}", 2: "the {leader} and one {follower}"}
    clauses = []
    for nodes, template in failures.items():
        safe = [k for k, guaranteed in by_k.items() if guaranteed.failures_without_loss >= nodes]
        failure = assumed.worded(template)
        clauses += [f"of {failure} with k={k}{' or more' * (len(safe) > 1)}" for k in safe[:1]]
    if not clauses:
        return [
            assumed.worded("Without {followers}, no write survives the failure of the {leader}.")
        ]
    return [f"Acknowledged writes are guaranteed to survive the failure {', and '.join(clauses)}."]


def _zone_failures(by_k: Mapping[int, Guarantees], assumed: Assumptions) -> list[str]:
    engine, largest = assumed.engine, assumed.guarantees_at(assumed.cluster.followers)
    if not largest.zones:
        return []
    home, leader = largest.zones[0].zone, engine.leader_noun
    if not largest.zones[0].keeps_writes:
        return [f"No k protects against the failure of zone {home}, which contains every node."]
    k = next((k for k, guaranteed in by_k.items() if guaranteed.zones[0].keeps_writes), None)
    if k is None:
        limit = f"a write waits for at most {count(max(by_k), engine.follower_noun)}"
        return [f"The failure of zone {home} can lose acknowledged writes, because {limit}."]
    sentences = [
        f"Surviving the failure of the {leader}'s zone, {home}, requires at least k={k}."
        if len(by_k) > 1
        else f"They also survive the failure of the {leader}'s zone, {home}."
    ]
    if blocking := [zone.zone for zone in by_k[k].zones if not zone.accepts_writes]:
        can_lower = len(by_k) > 1 and not engine.needs_majority
        remedy = "lower k or restore the nodes" if can_lower else "restore the nodes"
        zones = series(blocking, "or")
        sentences.append(
            f"With k={k}, writes stop if zone {zones} fails, until you {remedy}."
            if engine.fallback_s is None
            else f"With k={k}, too few nodes remain for the quorum if zone {zones} fails."
        )
    else:
        sentences.append(f"With k={k}, enough nodes remain for writes after any one zone fails.")
    return sentences


def _largest_step(predictions: Sequence[Prediction]) -> list[str]:
    steps = [
        (after.p50_ms - before.p50_ms, before.k, after.k) for before, after in pairwise(predictions)
    ]
    added_ms, low, high = max(steps, key=lambda step: step[0], default=(0.0, 0, 0))
    if added_ms <= 0:
        return []
    return [f"Median latency rises most from k={low} to k={high}, by {ms(added_ms)}."]
