"""``quorumeter predict``: the latency and the risks of each write quorum, from the links alone."""

from __future__ import annotations

from dataclasses import dataclass
from itertools import pairwise
from math import comb
from typing import TYPE_CHECKING

from orchestration.analysis.guarantees import Guarantees, guarantees, layout_of
from orchestration.analysis.links import leaders_zone
from orchestration.analysis.loss import exposed_ms, shares_of_last_answer
from orchestration.analysis.wait import MS_PER_S, QuorumWait
from orchestration.config.limits import format_duration
from orchestration.report.document import Column, Document, Table, words
from orchestration.report.media import print_document
from orchestration.runs.folder import to_json
from orchestration.system.terminal import make_console, print_json
from orchestration.text import (
    ABSENT,
    estimated,
    exact,
    fixed,
    latency_decimals,
    ms,
    series,
)

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from orchestration.analysis.links import Link

# The keys of `Prediction.lost`; that of the leader's zone is followed by the zone's name.
LEADER, ZONE, LEADER_AND_FOLLOWER = "leader", "its zone", "leader and one more"
ROW_LOCKS = (
    "In an SQL database a commit holds its row locks while it waits, which limits the commits per "
    "second to any one row."
)
CONDITIONS = (
    "Guarantees follow from k and the zones alone. They require that the leader never acknowledges "
    "a write without its quorum, and that the most up-to-date remaining follower is promoted."
)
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
        blocked_minutes: per year, with fewer than k followers up, if they fail independently.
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
        links: one per follower.
        delay_model: "independent" or "fifo".
        writes_per_s: the rate of the application.
        outages: how often per year each follower is down.
        outage_s: for how long each time.
    """

    links: tuple[Link, ...]
    delay_model: str
    writes_per_s: float
    outages: float
    outage_s: float

    @property
    def spacing_ms(self) -> float | None:
        return MS_PER_S / self.writes_per_s if self.delay_model == "fifo" else None


def predict(assumed: Assumptions, k: int) -> Prediction:
    links = assumed.links
    wait = QuorumWait(links, k, assumed.spacing_ms)
    p50_ms, p99_ms = wait.percentiles_ms([50, 99])
    shares = shares_of_last_answer(links, k, assumed.spacing_ms) if k else [0.0]
    last = shares.index(max(shares))
    down = min(1.0, assumed.outages * assumed.outage_s / 60 / MINUTES_PER_YEAR)
    return Prediction(
        k=k,
        p50_ms=p50_ms,
        p99_ms=p99_ms,
        last=_name_of([last], links) if k else None,
        last_share=shares[last],
        lost=_expected_losses(assumed, k),
        blocked_minutes=MINUTES_PER_YEAR * _more_than(len(links) - k, len(links), down),
        commits_per_s_per_row=MS_PER_S / wait.mean_ms if wait.mean_ms > 0 else None,
        guarantees=guarantees(layout_of(links), k),
    )


def _expected_losses(assumed: Assumptions, k: int) -> dict[str, float | None]:
    links = assumed.links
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


def _name_of(indexes: Sequence[int], links: Sequence[Link]) -> str:
    """Return "follower 2 (zone b)", or "follower 2 or 3 (zone b or c)"."""
    numbers = series((str(index + 1) for index in indexes), "or")
    zones = series(filter(None, dict.fromkeys(links[index].zone for index in indexes)), "or")
    return f"follower {numbers}" + f" (zone {zones})" * bool(zones)


def _more_than(some: int, followers: int, down: float) -> float:
    """Return the probability that more than some followers are down, if they fail independently."""
    return sum(
        comb(followers, number) * down**number * (1 - down) ** (followers - number)
        for number in range(some + 1, followers + 1)
    )


def run(
    links: tuple[Link, ...],
    quorums: Sequence[int],
    *,
    delay_model: str,
    writes_per_s: float,
    outages: float,
    outage_s: float,
    is_json: bool,
) -> int:
    """Print the prediction."""
    assumed = Assumptions(
        links=links,
        delay_model=delay_model,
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
    layout = layout_of(assumed.links)
    by_k = [guarantees(layout, k) for k in range(len(assumed.links) + 1)]
    return Document(
        name="predict",
        sentence=" ".join([*_durability(by_k), *_zone_failures(by_k), *_largest_step(predictions)]),
        blocks=[
            _latency_table(predictions, assumed),
            _loss_table(predictions, by_k, assumed),
            _availability_table(predictions, by_k, assumed),
        ],
        notes=[CONDITIONS],
    )


def _quorums(predictions: Sequence[Prediction]) -> Column:
    return Column("k", [str(row.k) for row in predictions])


def _latency_table(predictions: Sequence[Prediction], assumed: Assumptions) -> Table:
    decimals = latency_decimals([min((row.p50_ms for row in predictions if row.k), default=0.0)])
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
            f"Latency that the links add to a write (--delay-model {assumed.delay_model}). "
            f"{ROW_LOCKS}"
        ),
    )


def _waits_for(k: int, assumed: Assumptions) -> str:
    """Name the follower that most often completes the quorum, with all that have equal delays."""
    links = assumed.links
    if not k:
        return "no follower"
    equal: dict[object, list[int]] = {}
    for index, link in enumerate(links):
        equal.setdefault((link.delay_ms, link.ack_ms), []).append(index)
    if len(equal) == 1 and len(links) > 1:
        return "any follower" if k == 1 else "all followers" if k == len(links) else f"any {k}"
    shares = shares_of_last_answer(links, k, assumed.spacing_ms)
    return _name_of(max(equal.values(), key=lambda group: sum(shares[i] for i in group)), links)


def _loss_table(
    predictions: Sequence[Prediction], by_k: Sequence[Guarantees], assumed: Assumptions
) -> Table:
    headings = {LEADER: "leader fails", LEADER_AND_FOLLOWER: "leader and 1 follower fail"}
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
            "A number is an average, not a bound: a lagging follower makes "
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
    predictions: Sequence[Prediction], by_k: Sequence[Guarantees], assumed: Assumptions
) -> Table:
    promised = [by_k[row.k] for row in predictions]
    blocking = [[zone.zone for zone in row.zones if not zone.accepts_writes] for row in promised]
    zones = words("blocked by failure of zone", [", ".join(row) or "none" for row in blocking])
    return Table(
        columns=[
            _quorums(predictions),
            Column(
                "followers that can fail", [str(row.failures_without_blocking) for row in promised]
            ),
            *[zones] * bool(by_k[0].zones),
            Column("downtime, min/year", [estimated(row.blocked_minutes) for row in predictions]),
        ],
        caption=lambda _: (
            "Write availability. Downtime is the expected time with fewer than k followers up, if "
            f"each is down {exact(assumed.outages)} times per year (--outages) for "
            f"{format_duration(assumed.outage_s)} (--outage), independently of the others. It does "
            "not include failovers or zone failures."
        ),
    )


def _durability(by_k: Sequence[Guarantees]) -> list[str]:
    failures = {1: "the leader", 2: "the leader and one follower"}
    clauses = []
    for nodes, failure in failures.items():
        safe = [k for k, promised in enumerate(by_k) if promised.failures_without_loss >= nodes]
        clauses += [f"of {failure} with k={k}{' or more' * (len(safe) > 1)}" for k in safe[:1]]
    if not clauses:
        return ["Without followers, no write survives the failure of the leader."]
    return [f"Acknowledged writes are guaranteed to survive the failure {', and '.join(clauses)}."]


def _zone_failures(by_k: Sequence[Guarantees]) -> list[str]:
    if not by_k[0].zones:
        return []
    home = by_k[0].zones[0].zone
    k = next((k for k, promised in enumerate(by_k) if promised.zones[0].keeps_writes), None)
    if k is None:
        return [f"No k protects against the failure of zone {home}, which contains every node."]
    sentences = [f"Surviving the failure of the leader's zone, {home}, requires at least k={k}."]
    if blocking := [zone.zone for zone in by_k[k].zones if not zone.accepts_writes]:
        sentences.append(
            f"With k={k}, writes stop if zone {series(blocking, 'or')} fails, until you lower k or "
            "restore the nodes."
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
