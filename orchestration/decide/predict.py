"""``quorumeter predict``: the latency and the risks of each write quorum, from the links alone."""

from collections.abc import Iterator, Mapping, Sequence
from copy import replace
from dataclasses import dataclass
from math import comb, inf
from typing import TYPE_CHECKING

from orchestration.analysis.guarantees import Guarantees, guarantees, layout_of
from orchestration.analysis.links import Link, leaders_zone
from orchestration.analysis.loss import exposed_ms, kth_ack_fractions
from orchestration.analysis.wait import MS_PER_S, QuorumWait
from orchestration.decide.capacity import not_measured, staging_command
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.registry import find
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.report.document import Caution, Column, Document, Result, Table
from orchestration.report.markup import literal
from orchestration.report.media import print_document
from orchestration.runs.folder import to_json
from orchestration.system.terminal import make_console, print_json, print_note
from orchestration.text import count, estimated, exact, fixed, latency_decimals, ms, plural, series

if TYPE_CHECKING:
    from orchestration.config.cluster import ClusterRequest

# The keys of `Prediction.lost`; that of the leader's zone is followed by the zone's name.
LEADER, ZONE, LEADER_AND_FOLLOWER = "leader", "its zone", "leader and one more"
DEFAULT_DELAY_MS = (0.0, 100.0)
MINUTES_PER_YEAR = 365.25 * 24 * 60


@dataclass(frozen=True, slots=True)
class Prediction:
    """One write quorum.

    Attributes:
        p50_ms, p99_ms: the latency that the links add to a write.
        last: the follower whose acknowledgment most often completes the quorum; None with k = 0.
        last_share: the fraction of writes for which it does.
        lost: the average number of acknowledged writes that are lost, if the leader fails alone,
            with its zone or with one follower. It is None if no follower remains. 0 is not a
            guarantee.
        blocked_minutes: the expected minutes per year with fewer than k followers up, if they fail
            independently, without zone failures.
        commits_per_s_per_row: the limit for transactions that update the same row, which stays
            locked while a commit waits; None if it does not wait.
        guarantees: what holds whatever the delays are.
    """

    k: int
    p50_ms: float
    p99_ms: float
    last: str | None
    last_share: float
    lost: Mapping[str, float | None]
    blocked_minutes: float
    commits_per_s_per_row: float | None
    guarantees: Guarantees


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

    def counting_links(self, k: int) -> tuple[Link, ...]:
        return self.engine.counting_links(self.links, k, self.cluster.assignments) or self.links

    def links_at(self, k: int) -> tuple[Link, ...]:
        """All links. Followers that do not count still receive writes, but never complete a k."""
        counting = self.counting_links(k)
        return (*counting, *(replace(link, ack_ms=inf) for link in self.links[len(counting) :]))


def predict(assumed: Assumptions, k: int) -> Prediction:
    links = assumed.links_at(k)
    guaranteed = guarantees(
        layout_of(assumed.links, needs_majority=assumed.engine.needs_majority), k
    )
    wait = QuorumWait(assumed.counting_links(k), k, assumed.spacing_ms)
    p50_ms, p99_ms = wait.percentiles_ms([50, 99])
    shares = kth_ack_fractions(links, k, assumed.spacing_ms) if k else [0.0]
    last = shares.index(max(shares))
    zone = f" (zone {links[last].zone})" if k and links[last].zone else ""
    down = min(1.0, assumed.outages * assumed.outage_s / 60 / MINUTES_PER_YEAR)
    return Prediction(
        k=k,
        p50_ms=p50_ms,
        p99_ms=p99_ms,
        last=f"follower {last + 1}{zone}" if k else None,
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
    # The smallest k that survives the leader's zone, or else the leader.
    main = max(predictions, key=lambda row: (_survives_zone(row), row.k > 0, -row.k))
    capacity = not_measured(staging_command(assumed.engine))
    return Document(
        name="predict",
        sentence=_sentence(main, assumed.engine),
        results=[Result("Capacity", capacity)] if main.k else [],
        table=_table(predictions, assumed),
        warnings=[*_warnings(main, assumed.engine)],
    )


def _survives_zone(row: Prediction) -> bool:
    zone = row.guarantees.leader_zone
    return zone is not None and zone.keeps_writes


def _sentence(row: Prediction, engine: Engine) -> str:
    if not row.k:
        return "With asynchronous replication (k=0), any failover can lose acknowledged writes."
    failed = f"the {engine.leader_noun}"
    if _survives_zone(row):
        failed += " and its zone"
    return (
        f"Waiting for {count(row.k, engine.follower_noun)} (k={row.k}) is predicted to add "
        f"at least {ms(row.p50_ms)} to median latency. Writes that have this quorum survive the "
        f"failure of {failed}, if the most up-to-date remaining {engine.follower_noun} is promoted."
    )


def _warnings(row: Prediction, engine: Engine) -> Iterator[Caution]:
    if (home := row.guarantees.leader_zone) and not home.keeps_writes:
        yield Caution(f"A failure of zone {literal(home.zone)} can lose writes at every k shown.")
    if zones := [literal(zone.zone) for zone in row.guarantees.zones if not zone.accepts_writes]:
        yield Caution(f"If zone {series(zones, 'or')} fails, too few nodes remain for k={row.k}.")
    if engine.fallback_s is not None:
        yield Caution(f"Without a quorum, {engine.manual.too_few}.")


def _table(rows: Sequence[Prediction], assumed: Assumptions) -> Table:
    decimals = latency_decimals([min((row.p50_ms for row in rows if row.k), default=0.0)])
    losses = {
        assumed.engine.leader_noun: [_lost(row.lost[LEADER], is_safe=row.k > 0) for row in rows]
    }
    if zone := leaders_zone(assumed.links)[0]:
        losses[f"zone {literal(zone)}"] = [
            _lost(row.lost[f"{ZONE} {zone}"], is_safe=_survives_zone(row)) for row in rows
        ]
    rate = f"{exact(assumed.writes_per_s)}/s"
    return Table(
        columns=[
            Column("k", [str(row.k) for row in rows]),
            Column("added\np50\n(ms)", [fixed(row.p50_ms, decimals) for row in rows]),
            Column("added\np99\n(ms)", [fixed(row.p99_ms, decimals) for row in rows], rank=1),
            *(
                Column(f"{failure} fails:\nmean writes\nlost at {rate}", texts)
                for failure, texts in losses.items()
            ),
            Column(
                f"{plural(assumed.engine.follower_noun)}\nthat can\nbe down",
                [str(row.guarantees.failures_without_blocking) for row in rows],
                rank=1,
            ),
            Column(
                "without\nquorum\n(min/year)",
                [estimated(row.blocked_minutes) for row in rows],
                rank=2,
            ),
        ]
    )


def _lost(writes: float | None, *, is_safe: bool) -> str:
    """Return "none" only for a guarantee: a mean of 0 ignores that a follower can lag."""
    if writes is None:
        return "all"
    if is_safe:
        return "none"
    return estimated(writes) if writes else "< 0.01"
