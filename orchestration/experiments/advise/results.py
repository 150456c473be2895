"""Cost, losses and highest rate of each write quorum, and whether they meet the requirements.

docs/reports.md explains each field of ``advice.json``.
"""

from __future__ import annotations

import math
import re
import shlex
import statistics
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from orchestration.analysis.links import zones_of_nodes
from orchestration.analysis.stats import CONFIDENCE, least_share
from orchestration.engines.faults import SILENT_FOLLOWER
from orchestration.engines.registry import OWN_RULE, find, known
from orchestration.errors import UsageError
from orchestration.experiments.chaos.results import QuorumOutcome
from orchestration.experiments.saturate import results as saturate_results
from orchestration.experiments.saturate.results import Found, summarise, why_no_more
from orchestration.findings.cells import Cell, cells_of
from orchestration.load.contract.clients import WATCHED_SHARE
from orchestration.spec.thresholds import COMPARISONS, TIME, Kind, Reader

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from orchestration.engines.registry import Engine
    from orchestration.experiments.chaos.results import ChaosSummary
    from orchestration.experiments.saturate.results import QuorumResult, SearchRun
    from orchestration.runs.records import Run

    # An engine and a write quorum.
    At = tuple[str, int]


# --------------------------------------------------------------------------------------------------
# The user's requirements, such as ``p99<80ms and loss_events/yr<0.1``; pure.

LOSS_EVENTS: Final = "loss_events/yr"
OUTAGE: Final = "outage"
FURTHER_LOSSES: Final = "further_losses"
RATE: Final = "rate"
EXAMPLE: Final = f"p99<80ms and {LOSS_EVENTS}<0.1"

_KINDS: Final[Mapping[str, Kind]] = {
    **dict.fromkeys(("mean", "p50", "p95", "p99", OUTAGE), Kind("ms", TIME.factors)),
    RATE: Kind("/s", {"/s": 1.0}),
    **dict.fromkeys((LOSS_EVENTS, FURTHER_LOSSES), Kind("", {"": 1.0})),
}


@dataclass(frozen=True, slots=True)
class Requirement:
    """One requirement, such as ``p99<80ms``.

    Attributes:
        quantity: a response time (p99 ...) or ``outage``, in ms; ``loss_events/yr``; ``rate``, the
            highest writes/s that meet an objective; or ``further_losses``, how many nodes can be
            lost after the leader before data are lost.
        limit: in ms if the quantity is a time.
        text: as the user wrote it.
    """

    quantity: str
    comparison: str
    limit: float
    text: str

    @property
    def is_latency(self) -> bool:
        return self.unit == "ms" and self.quantity != OUTAGE

    @property
    def unit(self) -> str:
        return _KINDS[self.quantity].unit

    def is_met_by(self, value: float) -> bool:
        return COMPARISONS[self.comparison](value, self.limit)


def parse(text: str, name: str) -> tuple[Requirement, ...]:
    """The requirements in a text, all of which must be met."""
    found = []
    for part in re.split(r"\s+and\s+|,", text.strip()):
        reader = Reader(part.strip(), name, EXAMPLE)
        quantity = reader.take_word(_KINDS)
        comparison, value, unit = reader.take_bound(quantity, _KINDS[quantity])
        reader.take_end()
        limit = value * _KINDS[quantity].factors[unit]
        found.append(Requirement(quantity, comparison, limit, part.strip()))
    return tuple(found)


# --------------------------------------------------------------------------------------------------
# The advice as records. ``price`` is what a write quorum costs, ``goods`` what it protects.

MET, MISSED, UNKNOWN = "met", "missed", "unknown"


class Conditions(msgspec.Struct, frozen=True, kw_only=True):
    """The user's deployment, as far as they know it, and their requirements."""

    failures_per_year: float
    writes_per_s: float | None
    requirements: tuple[Requirement, ...]


class Sustained(msgspec.Struct, frozen=True, kw_only=True):
    """The highest rate at which a write quorum met an objective, from ``saturation.json``."""

    objective: str
    found: Found
    rate: float | None
    next_rate: float | None
    why: str


class Option(msgspec.Struct, frozen=True, kw_only=True):
    engine: str
    k: int
    followers: int
    price: Cell | None
    added_ms: float | None
    goods: QuorumOutcome | None
    loss_events: tuple[float, float] | None
    writes_lost: tuple[float, float] | None
    is_scaled: bool
    sustained: Sustained | None = None
    answers: list[str] = []
    why: list[str] = []
    folder: str = ""

    @property
    def answer(self) -> str:
        """The worst of all answers."""
        return next((bad for bad in (MISSED, UNKNOWN) if bad in self.answers), MET)


class Advice(msgspec.Struct, frozen=True, kw_only=True):
    """The results; written as ``advice.json``."""

    schema: int = 1
    runs: list[str]
    warnings: list[str]
    conditions: Conditions
    options: list[Option]
    chosen: dict[str, int]
    zones: dict[str, dict[str, str]] = {}
    settings: dict[str, list[str]] = {}
    fault_settings: dict[str, tuple[str, ...]] = {}
    commands: list[str] = []
    follower_names: dict[str, tuple[str, ...]] = {}
    left_out_names: dict[str, tuple[str, ...]] = {}
    repeat_commands: dict[str, dict[str, list[str]]] = {}

    @property
    def is_open(self) -> bool:
        """Whether another run may show that a further k meets all requirements."""
        return any(one.answer == UNKNOWN for one in self.options)

    @property
    def has_several_engines(self) -> bool:
        return len({one.engine for one in self.options}) > 1

    @property
    def chosen_options(self) -> list[Option]:
        return [one for one in self.options if self.chosen.get(one.engine) == one.k]

    @property
    def rate_needed(self) -> float | None:
        """The user's writes/s; None if unknown, or if no search was made."""
        is_known = any(one.sustained for one in self.options)
        return self.conditions.writes_per_s if is_known else None


# --------------------------------------------------------------------------------------------------
# Joins sweeps, runs with faults and searches for the highest rate by write quorum; pure.

USUAL_RULES = {"quorum", OWN_RULE}


def advise(
    sweeps: Sequence[Run],
    losses: Sequence[ChaosSummary],
    conditions: Conditions,
    searches: Sequence[SearchRun] = (),
    folders: Mapping[str, str] = {},
) -> Advice:
    """Join sweeps, runs with faults and searches by engine and write quorum, and judge each.

    Args:
        folders: by the name of a run with faults, its folder as the user can type it.

    Raises:
        UsageError: Runs of one engine differ in followers or acknowledgments.
    """
    timed = [*sweeps, *(one.run for one in searches)]
    followers = _followers(timed, losses)
    acks = _acks(timed, losses)
    prices = _prices(sweeps, acks)
    tried = {
        (one.engine, each.k): (each, folders.get(one.run, "FOLDER"))
        for one in losses
        for each in one.goods
    }
    sustained = _highest_rates(searches, acks)
    searched = {engine for engine, _ in sustained}
    zones = {one.engine: one.zones for one in losses if one.zones} | {
        name_of(run): zones
        for run in timed
        if run.rows and (zones := zones_of_nodes(run.rows[0].links))
    }
    options = [
        judged(
            _option(
                at,
                followers[at[0]],
                prices.get(at, (None, None)),
                tried.get(at, (None, "")),
                sustained.get(at),
                conditions,
            ),
            conditions,
            is_searched=at[0] in searched,
            zones=zones.get(at[0], {}),
        )
        for at in sorted(prices.keys() | tried.keys() | sustained.keys())
    ]
    commands = [*(run.manifest.command for run in timed), *(one.command for one in losses)]
    chosen: dict[str, int] = {}
    for one in options:
        if one.answer == MET:
            chosen.setdefault(one.engine, one.k)
    return Advice(
        runs=list(dict.fromkeys([run.manifest.run for run in timed] + [one.run for one in losses])),
        warnings=_warnings(timed, losses, acks),
        conditions=conditions,
        options=options,
        chosen=chosen,
        zones=zones,
        settings={name_of(run): run.manifest.scenario.get("settings", []) for run in sweeps},
        fault_settings={one.engine: one.settings for one in losses},
        commands=list(dict.fromkeys(shlex.join(one) for one in commands if one)),
        follower_names={
            name_of(run): names for run in sweeps if (names := run.manifest.follower_names)
        },
        left_out_names={
            name_of(run): names for run in sweeps if (names := run.manifest.left_out_names)
        },
        repeat_commands=_repeat_commands(sweeps, losses, acks),
    )


def recommended_ack(engine: Engine, measured: str, k: int, followers: int) -> str:
    """Return the ack of the runs, or the engine's own default if that is stronger."""
    if engine.needs_majority:
        return "majority" if k <= _majority(followers) else "fsync"
    weakest_first: list[str] = [*engine.acks]
    enough = weakest_first[weakest_first.index(engine.default_ack or weakest_first[0]) :]
    return measured if measured in enough else enough[0]


def _majority(followers: int) -> int:
    """Return the k at which the leader and k followers are a majority."""
    return (followers + 1) // 2


def _repeat_commands(
    sweeps: Sequence[Run], losses: Sequence[ChaosSummary], acks: Mapping[str, str]
) -> dict[str, dict[str, list[str]]]:
    """By engine, and by each of its other acks, the commands that repeat the runs with that ack."""
    runs = [(name_of(run), run.manifest.command) for run in sweeps]
    runs += [(summary.engine, summary.command) for summary in losses]
    return {
        name: {
            ack: list(
                dict.fromkeys(
                    _with_ack(command, ack) for of, command in runs if of == name and command
                )
            )
            for ack in find(name).acks
            if ack != measured
        }
        for name, measured in acks.items()
    }


def _with_ack(command: Sequence[str], ack: str) -> str:
    if any(word.partition("=")[0] == "--attach" for word in command):
        return shlex.join(command)  # the deployment's own settings decide
    dropped = {"--ack", *["--k"] * (ack == "majority")}  # a majority is only one k
    kept = [
        word
        for before, word in zip(["", *command], command, strict=False)
        if before not in dropped and word.partition("=")[0] not in {*dropped, "--durable"}
    ]
    return shlex.join([*kept, "--ack", ack])


def _followers(timed: Sequence[Run], losses: Sequence[ChaosSummary]) -> dict[str, int]:
    """The number of followers of each engine, which all its runs must share."""
    found: dict[str, int] = {}
    runs = [(name_of(run), run.manifest.followers, run.manifest.run) for run in timed]
    for engine, followers, name in runs + [(one.engine, one.followers, one.run) for one in losses]:
        if found.setdefault(engine, followers) != followers:
            raise UsageError(
                f"{engine} had {found[engine]} followers in one run and {followers} in another, "
                f"{name}: run both with the same --followers."
            )
    return found


def name_of(run: Run) -> str:
    engine = known(run.manifest.engine)
    return engine.name if engine else run.manifest.engine


def _acks(timed: Sequence[Run], losses: Sequence[ChaosSummary]) -> dict[str, str]:
    """The ack of each engine: that of its runs with faults, else of its first other run."""
    found: dict[str, str] = {}
    for one in losses:
        if found.setdefault(one.engine, one.ack) != one.ack:
            raise UsageError(
                f"Nodes of {one.engine} acknowledged from {found[one.engine]} in one run with "
                f"faults, and from {one.ack} in another, {one.run}: run both with the same --ack."
            )
    for run in timed:
        found.setdefault(name_of(run), acks_of(run)[0])
    return found


def acks_of(run: Run) -> list[str]:
    """The acks of a run, memory first."""
    found = {row.ack or run.manifest.ack for row in run.rows} or {run.manifest.ack}
    return sorted(found, key=lambda ack: (ack != "memory", ack))


def special_of(losses: ChaosSummary) -> str:
    """Return the options that make a run lose more writes than usual, such as ``--aimed``.

    A lost zone is none of them: whoever names zones wants to know.
    """
    rule = "" if losses.rule in USUAL_RULES else f"--rule {losses.rule}"
    has_zones = any("zone" in one.outages for one in losses.goods)
    further = "--further" * bool(losses.most_taken and not has_zones)
    faults = {fault for one in losses.goods for fault in one.outages}
    no_failover = f"--faults {SILENT_FOLLOWER}" * (faults == {SILENT_FOLLOWER})
    return " ".join(filter(None, ["--aimed" * losses.is_aimed, further, rule, no_failover]))


def _prices(sweeps: Sequence[Run], acks: Mapping[str, str]) -> dict[At, tuple[Cell, float | None]]:
    """The response times of each k, and what k adds to the median of the smallest k."""
    found: dict[At, tuple[Cell, float | None]] = {}
    for run in sweeps:
        name = name_of(run)
        cells = [cell for cell in cells_of(run.rows, run.manifest.ack) if cell.ack == acks[name]]
        least = min((cell.k for cell in cells), default=0)
        found |= {(name, cell.k): (cell, _added_ms(cell, least)) for cell in cells}
    return found


def _added_ms(price: Cell, least: int) -> float | None:
    if price.k == least:
        return None if price.response_ms.p50 is None else 0.0
    return price.cost_ms.p50 if price.cost_ms else None


def _highest_rates(searches: Sequence[SearchRun], acks: Mapping[str, str]) -> dict[At, Sustained]:
    return {
        (name_of(one.run), each.k): _sustained(one.goal.objective, each)
        for one in searches
        if acks[name_of(one.run)] in acks_of(one.run)
        for each in summarise(one).results
    }


def _sustained(objective: str, found: QuorumResult) -> Sustained:
    return Sustained(
        objective=objective,
        found=found.found,
        rate=found.rate,
        next_rate=found.next_rate,
        why=found.reason or why_no_more(found),
    )


def _warnings(
    timed: Sequence[Run], losses: Sequence[ChaosSummary], acks: Mapping[str, str]
) -> list[str]:
    found = [
        f"{one.engine}: {one.run} used unusual faults ({special}), so your losses may differ."
        for one in losses
        if (special := special_of(one))
    ]
    found += [
        f"{one.engine}: k={goods.k} lost no acknowledged write, but {goods.why[0]}."
        for one in losses
        for goods in one.goods
        if _has_only_old_reads(goods)
    ]
    for run in timed:
        name, wanted, measured = name_of(run), acks[name_of(run)], acks_of(run)
        if wanted not in measured:
            found.append(
                f"{name}: {run.manifest.run} is left out, since its nodes acknowledge from "
                f"{measured[0]}, and those of other runs from {wanted}."
            )
            continue
        delays = run.rows[0].delay_ms if run.rows else None
        for one in losses:
            if one.engine == name and delays is not None and tuple(delays) != tuple(one.delay_ms):
                low, high = one.delay_ms
                found.append(
                    f"{name}: response times are from links with delays of {delays[0]:g} to "
                    f"{delays[1]:g} ms, and losses from links with {low:g} to {high:g} ms."
                )
    return list(dict.fromkeys(found))


def _option(
    at: At,
    followers: int,
    priced: tuple[Cell | None, float | None],
    tried: tuple[QuorumOutcome | None, str],
    sustained: Sustained | None,
    conditions: Conditions,
) -> Option:
    """The figures of a k, not judged yet."""
    engine, k = at
    price, added_ms = priced
    goods, folder = tried
    events = lost = None
    if goods is not None and goods.losing_share_at_most is not None:
        events = (
            conditions.failures_per_year * least_share(goods.losing, goods.faults),
            conditions.failures_per_year * goods.losing_share_at_most,
        )
        if k == 0 or goods.lost > sum(goods.lost_in_a_fault):
            # Any failure may lose writes: at k=0 that depends on the user's network, and at other k
            # some writes were lost without a known fault.
            events = (events[0], conditions.failures_per_year)
        if goods.lost_in_a_fault:
            scale = 1 / WATCHED_SHARE
            if conditions.writes_per_s and goods.writes_per_s:
                scale *= conditions.writes_per_s / goods.writes_per_s
            worst = max(goods.lost_in_a_fault) * scale
            lost = (statistics.median(goods.lost_in_a_fault) * scale, worst)
    return Option(
        engine=engine,
        k=k,
        followers=followers,
        price=price,
        added_ms=added_ms,
        goods=goods,
        loss_events=events,
        writes_lost=lost,
        is_scaled=conditions.writes_per_s is not None,
        sustained=sustained,
        folder=folder,
    )


# --------------------------------------------------------------------------------------------------
# Whether a write quorum meets the requirements; pure.

# A k is recommended if at most this share of lost leaders take writes with them, with 95%
# confidence. 9 faults without a lost write show that; a run has 10 by default.
LARGEST_SHARE: Final = 0.3
NOT_TRIED = "not tested; run `quorumeter chaos` with this k"
NOT_MEASURED = "not measured; run `quorumeter sweep`"
NOT_SEARCHED = "not measured; run `quorumeter saturate` with this k"
AT_K0 = "at k=0 any failover can lose data, depending on replication lag"
BELOW_MAJORITY = (
    "less than a majority, which is the engine's default; an election can roll such writes back"
)


def judged(
    one: Option, conditions: Conditions, *, is_searched: bool, zones: Mapping[str, str]
) -> Option:
    """Return the option with an answer to each requirement, and the reasons.

    If the highest rates of its engine were searched for, the user's own rate is a requirement, too.
    """
    found = [_judge(each, one, conditions) for each in conditions.requirements]
    if not conditions.requirements:
        found = [_judge_losses(one, zones)]
    if (rate := conditions.writes_per_s) and is_searched:
        found.append(_judge_rate(Requirement(RATE, ">=", rate, f"your {rate:,g} writes/s"), one))
    engine = find(one.engine)
    if engine.needs_majority and one.k < _majority(one.followers):
        found.append((MISSED, BELOW_MAJORITY))
    if all(answer == MET for answer, _ in found):
        # A recommendation needs both: what k costs, and what it protects.
        found += [
            (UNKNOWN, why)
            for known, why in ((one.price, NOT_MEASURED), (one.goods, NOT_TRIED))
            if known is None
        ]
    return replace(
        one,
        answers=[answer for answer, _ in found],
        why=[why for answer, why in found if answer != MET],
    )


def leaving_zone(engine: str, zones: Mapping[str, str], ack: str) -> int:
    """Return the least k at which a follower outside the leader's zone acknowledges each write.

    Return 0 if there is none, if the engine has no such k, or if it can name such a follower.

    Args:
        zones: of each node, by its name.
    """
    store, others = find(engine), [zone for name, zone in zones.items() if name != "leader"]
    zone = zones.get("leader")
    k = 1 + others.count(zone) if zone else 1
    return k if k in store.quorums(len(others), [ack]) and not store.takes_names else 0


def _judge_losses(one: Option, zones: Mapping[str, str]) -> tuple[str, str]:
    """Judge the requirement without a user's: no leader may take acknowledged writes with it.

    Nor may its zone, however few writes that has cost here: the followers elsewhere may lag.
    """
    k, goods = one.k, one.goods
    if goods is None or not goods.faults:
        return UNKNOWN, NOT_TRIED
    if 0 < k < leaving_zone(one.engine, zones, one.price.ack if one.price else ""):
        forced = f"; {goods.forced} of {goods.faults} promotions had to be forced"
        return (
            MISSED,
            f"all copies of a write can be in zone {zones['leader']}{forced * bool(goods.forced)}",
        )
    if goods.losing or goods.lost:
        return MISSED, "acknowledged writes were lost"
    if k == 0:
        return UNKNOWN, f"no write was lost in testing, but {AT_K0}"
    verdict, why = ("valid", []) if _has_only_old_reads(goods) else (goods.verdict, goods.why)
    answer = {"valid": MET, "violated": MISSED}.get(verdict, UNKNOWN)
    if answer == MET and (missing := _faults_needed(LARGEST_SHARE, 1.0) - goods.faults) > 0:
        return UNKNOWN, (
            f"no write was lost, but the number of failovers ({goods.faults:,}) is too small; "
            f"`quorumeter chaos --resume {one.folder} --kills {missing}` adds enough"
        )
    return answer, "; ".join(why)


def _has_only_old_reads(goods: QuorumOutcome) -> bool:
    """Whether stale reads are the only fault, on a store that promises no linearizable reads."""
    return goods.history == "violated" and goods.model != "linearizable" and len(goods.why) == 1


def _judge(one: Requirement, option: Option, conditions: Conditions) -> tuple[str, str]:
    """Whether a requirement is met, and why not; unknown if the limit is within the interval."""
    if one.quantity == RATE:
        return _judge_rate(one, option)
    price, goods, events = option.price, option.goods, option.loss_events
    if one.is_latency:
        estimate = price.response_ms.estimate(one.quantity) if price is not None else None
        if estimate is None:
            return UNKNOWN, f"{one.text}: {NOT_MEASURED}"
        if estimate.interval is None:
            return UNKNOWN, f"{one.text}: {estimate.value:,.3g} ms in one trial; run more trials"
        low, high = estimate.interval
        hint = "; longer trials would decide"
    elif goods is None or events is None:
        return UNKNOWN, f"{one.text}: {NOT_TRIED}"
    else:
        low, high = _span(one, goods, events)
        hint = _hint(one, goods, conditions.failures_per_year, option.folder)
    answer = _answer(one, low, high)
    value = f"{low:,.3g}" if f"{low:.3g}" == f"{high:.3g}" else f"{low:,.3g} to {high:,.3g}"
    why = f"{one.text}: it is {value}{one.unit and f' {one.unit}'}"
    if one.quantity == OUTAGE and math.isinf(high):
        why = f"{one.text}: writes did not resume without an operator"
    return answer, why + hint * (answer == UNKNOWN)


def _judge_rate(one: Requirement, option: Option) -> tuple[str, str]:
    sustained = option.sustained
    if sustained is None:
        return UNKNOWN, f"{one.text}: {NOT_SEARCHED}"
    span = _rates(sustained)
    if span is None:
        return UNKNOWN, f"{one.text}: not known, because {sustained.why}"
    answer = _answer(one, *span)
    hint = "; a smaller --precision would decide"
    is_between = answer == UNKNOWN and sustained.found == "sustained"
    return answer, f"{one.text}: {_describe_rate(sustained)}{hint * is_between}"


def _answer(one: Requirement, low: float, high: float) -> str:
    is_met = {one.is_met_by(low), one.is_met_by(high)}
    return UNKNOWN if len(is_met) > 1 else MET if True in is_met else MISSED


def _rates(sustained: Sustained) -> tuple[float, float] | None:
    """The bounds of the highest rate; None if unknown."""
    if sustained.found == "unknown":
        return None
    highest = math.inf
    if sustained.found != "at-least" and sustained.next_rate:
        # The next rate itself missed the objective.
        highest = math.nextafter(sustained.next_rate, 0.0)
    return sustained.rate or 0.0, highest


def _describe_rate(sustained: Sustained) -> str:
    if sustained.found == "none":
        missed = saturate_results.rate_in_words(sustained.next_rate)
        return f"not even {missed}/s meet {sustained.objective}"
    least = "at least " if sustained.found == "at-least" else ""
    rate = saturate_results.rate_in_words(sustained.rate)
    return f"it sustains {least}{rate}/s at {sustained.objective}; {sustained.why}"


def _span(
    one: Requirement, goods: QuorumOutcome, events: tuple[float, float]
) -> tuple[float, float]:
    if one.quantity == LOSS_EVENTS:
        return events
    if one.quantity == FURTHER_LOSSES:
        return goods.further_losses, goods.further_losses
    downtimes_ms = (math.inf if each.blocked else each.median_ms for each in goods.outages.values())
    worst = max(downtimes_ms, default=math.inf)
    return worst, worst


def _hint(one: Requirement, goods: QuorumOutcome, failures_per_year: float, folder: str) -> str:
    """Which run would decide the requirement, if any can."""
    if one.quantity != LOSS_EVENTS:
        return ""
    if not goods.k:
        return f"; {AT_K0}"
    more = _faults_needed(one.limit, failures_per_year) - goods.faults
    if more <= 0 or goods.losing:
        return ""
    run = f"`quorumeter chaos --resume {folder} --kills {more}`"
    return f"; run {more:,} more faults by {run}: if none loses a write, this is met"


def _faults_needed(limit: float, failures_per_year: float) -> int:
    """How many faults without a lost write prove at most ``limit`` loss events a year."""
    share = limit / failures_per_year if failures_per_year else 1.0
    return math.ceil(math.log(1 - CONFIDENCE) / math.log(1 - share)) if 0 < share < 1 else 0
