"""Cost, losses and highest rate of each write quorum, and whether they meet the requirements.

docs/reference/run-files.md explains each field of ``advice.json``.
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

from orchestration.analysis.guarantees import Layout, guarantees
from orchestration.analysis.links import zones_of_nodes
from orchestration.analysis.stats import CONFIDENCE, least_share
from orchestration.commands.advise.joining import (
    acks_of,
    clusters_of_benchmark,
    clusters_of_chaos,
    join,
)
from orchestration.commands.chaos.results import QuorumOutcome
from orchestration.commands.saturate import results as saturate_results
from orchestration.commands.saturate.results import SearchOutcome, describe_search_limit, summarise
from orchestration.config.thresholds import COMPARISONS, TIME, QuantityUnits, Reader
from orchestration.engines.engine import OWN_RULE
from orchestration.engines.faults import SILENT_FOLLOWER
from orchestration.findings.configurations import Configuration, configurations_of
from orchestration.load.contract.clients import WATCHED_SHARE
from orchestration.report.markup import code, literal
from orchestration.runs.engines import recorded_engine
from orchestration.text import count, estimated, exact, fixed, latency_decimals, ms

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from orchestration.commands.chaos.results import ChaosSummary
    from orchestration.commands.saturate.results import QuorumResult, SearchRun
    from orchestration.engines.engine import Engine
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

_QUANTITY_UNITS: Final[Mapping[str, QuantityUnits]] = {
    **dict.fromkeys(("mean", "p50", "p95", "p99", OUTAGE), QuantityUnits("ms", TIME.factors)),
    RATE: QuantityUnits("/s", {"/s": 1.0}),
    **dict.fromkeys((LOSS_EVENTS, FURTHER_LOSSES), QuantityUnits("", {"": 1.0})),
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
        return _QUANTITY_UNITS[self.quantity].unit

    def is_met_by(self, value: float) -> bool:
        return COMPARISONS[self.comparison](value, self.limit)


def parse(text: str, name: str) -> tuple[Requirement, ...]:
    """The requirements in a text, all of which must be met."""
    requirements = []
    for part in re.split(r"\s+and\s+|,", text.strip()):
        reader = Reader(part.strip(), name, EXAMPLE)
        quantity = reader.take_word(_QUANTITY_UNITS)
        comparison, value, unit = reader.take_bound(quantity, _QUANTITY_UNITS[quantity])
        reader.take_end()
        limit = value * _QUANTITY_UNITS[quantity].factors[unit]
        requirements.append(Requirement(quantity, comparison, limit, part.strip()))
    return tuple(requirements)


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
    found: SearchOutcome
    rate: float | None
    next_rate: float | None
    why: str


class Option(msgspec.Struct, frozen=True, kw_only=True):
    engine: str
    k: int
    followers: int
    price: Configuration | None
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
        return any(option.answer == UNKNOWN for option in self.options)

    @property
    def has_several_engines(self) -> bool:
        return len({option.engine for option in self.options}) > 1

    @property
    def chosen_options(self) -> list[Option]:
        return [option for option in self.options if self.chosen.get(option.engine) == option.k]

    @property
    def rate_needed(self) -> float | None:
        """The user's writes/s; None if unknown, or if no search was made."""
        is_known = any(option.sustained for option in self.options)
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
    timed = [*sweeps, *(search.run for search in searches)]
    clusters, mismatches = join(
        [*map(clusters_of_benchmark, timed), *map(clusters_of_chaos, losses)]
    )
    acks = {engine: str(spec.ack) for engine, spec in clusters.items()}
    prices = _prices(sweeps, acks)
    tried = {
        (summary.engine, outcome.k): (outcome, folders.get(summary.run, "FOLDER"))
        for summary in losses
        for outcome in summary.goods
    }
    sustained = _highest_rates(searches, acks)
    searched = {engine for engine, _ in sustained}
    zones = {summary.engine: summary.zones for summary in losses if summary.zones} | {
        name_of(run): zones
        for run in timed
        if (zones := zones_of_nodes(clusters_of_benchmark(run).specs[0].link_per_follower))
    }
    options = [
        judged(
            _option(
                at,
                clusters[at[0]].followers,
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
    commands = [*(run.manifest.command for run in timed), *(summary.command for summary in losses)]
    chosen: dict[str, int] = {}
    for option in options:
        if option.answer == MET:
            chosen.setdefault(option.engine, option.k)
    return Advice(
        runs=list(
            dict.fromkeys([run.manifest.run for run in timed] + [summary.run for summary in losses])
        ),
        warnings=list(dict.fromkeys([*_fault_warnings(losses), *mismatches])),
        conditions=conditions,
        options=options,
        chosen=chosen,
        zones=zones,
        settings={name_of(run): [*run.manifest.cluster.assignments] for run in sweeps},
        fault_settings={summary.engine: summary.settings for summary in losses},
        commands=list(dict.fromkeys(shlex.join(command) for command in commands if command)),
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
            for ack in recorded_engine(name).acks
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


def name_of(run: Run) -> str:
    return run.manifest.cluster.engine


def special_of(losses: ChaosSummary) -> str:
    """Return the options that make a run lose more writes than usual, such as ``--after-ack``.

    Zone failures are not unusual: a user who names zones wants them considered.
    """
    rule = "" if losses.rule in USUAL_RULES else f"--rule {losses.rule}"
    has_zones = any("zone" in outcome.outages for outcome in losses.goods)
    further = "--follower-failures" * bool(losses.most_taken and not has_zones)
    faults = {fault for outcome in losses.goods for fault in outcome.outages}
    no_failover = f"--faults {SILENT_FOLLOWER}" * (faults == {SILENT_FOLLOWER})
    return " ".join(filter(None, ["--after-ack" * losses.is_aimed, further, rule, no_failover]))


def _prices(
    sweeps: Sequence[Run], acks: Mapping[str, str]
) -> dict[At, tuple[Configuration, float | None]]:
    """The response times of each k, and what k adds to the median of the smallest k."""
    prices: dict[At, tuple[Configuration, float | None]] = {}
    for run in sweeps:
        name = name_of(run)
        cells = [
            cell for cell in configurations_of(run.rows, run.manifest.ack) if cell.ack == acks[name]
        ]
        least = min((cell.k for cell in cells), default=0)
        prices |= {(name, cell.k): (cell, _added_ms(cell, least)) for cell in cells}
    return prices


def _added_ms(price: Configuration, least: int) -> float | None:
    if price.k == least:
        return None if price.response_ms.p50 is None else 0.0
    return price.cost_ms.p50 if price.cost_ms else None


def _highest_rates(searches: Sequence[SearchRun], acks: Mapping[str, str]) -> dict[At, Sustained]:
    return {
        (name_of(search.run), result.k): _sustained(search.goal.objective, result)
        for search in searches
        if acks[name_of(search.run)] in acks_of(search.run)
        for result in summarise(search).results
    }


def _sustained(objective: str, result: QuorumResult) -> Sustained:
    return Sustained(
        objective=objective,
        found=result.found,
        rate=result.rate,
        next_rate=result.next_rate,
        why=result.reason or describe_search_limit(result),
    )


def _fault_warnings(losses: Sequence[ChaosSummary]) -> list[str]:
    warnings = [
        f"{summary.engine}: {literal(summary.run)} used unusual faults ({special}), so its data "
        "loss may not be typical."
        for summary in losses
        if (special := special_of(summary))
    ]
    warnings += [
        f"{summary.engine}: k={goods.k} lost no acknowledged write, but {goods.why[0]}."
        for summary in losses
        for goods in summary.goods
        if _has_only_old_reads(goods)
    ]
    return warnings


def _option(
    at: At,
    followers: int,
    priced: tuple[Configuration | None, float | None],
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

# A k is recommended if at most this fraction of failovers lose data, with 95% confidence. Nine
# failovers without data loss show that; a run has 10 by default.
LARGEST_SHARE: Final = 0.3
NOT_TRIED = "failovers were not tested; run `quorumeter chaos` with this k"
NOT_MEASURED = "not measured; run `quorumeter sweep`"
NOT_SEARCHED = "not measured; run `quorumeter saturate` with this k"
AT_K0 = "at k=0 any failover can lose data, depending on replication lag"
BELOW_MAJORITY = (
    "less than a majority, which is the engine's default; an election can roll such writes back"
)


def judged(
    option: Option, conditions: Conditions, *, is_searched: bool, zones: Mapping[str, str]
) -> Option:
    """Return the option with an answer to each requirement, and the reasons.

    If the highest rates of its engine were searched for, the user's own rate is a requirement, too.
    """
    answers = [_judge(requirement, option, conditions) for requirement in conditions.requirements]
    if not conditions.requirements:
        answers = [_judge_losses(option, zones)]
    if (rate := conditions.writes_per_s) and is_searched:
        answers.append(
            _judge_rate(Requirement(RATE, ">=", rate, f"your {exact(rate)} writes/s"), option)
        )
    engine = recorded_engine(option.engine)
    if engine.needs_majority and option.k < _majority(option.followers):
        answers.append((MISSED, BELOW_MAJORITY))
    if all(answer == MET for answer, _ in answers):
        # A recommendation needs both: what k costs, and what it protects.
        answers += [
            (UNKNOWN, why)
            for known, why in ((option.price, NOT_MEASURED), (option.goods, NOT_TRIED))
            if known is None
        ]
    return replace(
        option,
        answers=[answer for answer, _ in answers],
        why=[why for answer, why in answers if answer != MET],
    )


def leaving_zone(engine: str, zones: Mapping[str, str], ack: str) -> int:
    """Return the least k at which a follower outside the leader's zone acknowledges each write.

    Return 0 if there is none, if the engine has no such k, or if it can name such a follower.

    Args:
        zones: of each node, by its name.
    """
    store, others = (
        recorded_engine(engine),
        [zone for name, zone in zones.items() if name != "leader"],
    )
    layout = Layout(others, zones.get("leader", ""))
    failures = ((k, guarantees(layout, k).leader_zone) for k in range(1, len(others) + 1))
    k = next((k for k, failure in failures if failure and failure.keeps_writes), 0)
    return k if k in store.quorums(len(others), [ack]) and not store.takes_names else 0


def _judge_losses(option: Option, zones: Mapping[str, str]) -> tuple[str, str]:
    """Check the default requirement: the failure of the leader must not lose acknowledged writes.

    The same goes for its zone, even if the test lost nothing, because other followers may lag.
    """
    k, goods = option.k, option.goods
    if goods is None or not goods.faults:
        return UNKNOWN, NOT_TRIED
    if 0 < k < leaving_zone(option.engine, zones, option.price.ack if option.price else ""):
        forced = f"; {goods.forced} of {goods.faults} promotions had to be forced"
        return MISSED, (
            f"all copies of a write can be in zone {literal(zones['leader'])}, so a failure of "
            f"that zone can lose it{forced * bool(goods.forced)}"
        )
    if goods.losing or goods.lost:
        return MISSED, "acknowledged writes were lost"
    if k == 0:
        return UNKNOWN, f"no write was lost in testing, but {AT_K0}"
    verdict, why = ("valid", []) if _has_only_old_reads(goods) else (goods.verdict, goods.why)
    answer = {"valid": MET, "violated": MISSED}.get(verdict, UNKNOWN)
    if answer == MET and (missing := _faults_needed(LARGEST_SHARE, 1.0) - goods.faults) > 0:
        return UNKNOWN, (
            f"no write was lost, but the test had only {count(goods.faults, 'failover')}; add more "
            f"with {resume_command(option.folder, missing)}"
        )
    return answer, "; ".join(why)


def _has_only_old_reads(goods: QuorumOutcome) -> bool:
    """Whether stale reads are the only fault, on a store that promises no linearizable reads."""
    return goods.history == "violated" and goods.model != "linearizable" and len(goods.why) == 1


def _judge(requirement: Requirement, option: Option, conditions: Conditions) -> tuple[str, str]:
    """Whether a requirement is met, and why not; unknown if the limit is within the interval."""
    if requirement.quantity == RATE:
        return _judge_rate(requirement, option)
    price, goods, events = option.price, option.goods, option.loss_events
    if requirement.is_latency:
        estimate = price.response_ms.estimate(requirement.quantity) if price is not None else None
        if estimate is None:
            return UNKNOWN, f"{requirement.text}: {NOT_MEASURED}"
        if estimate.interval is None:
            return (
                UNKNOWN,
                f"{requirement.text}: {ms(estimate.value)} in a single trial; run more trials",
            )
        low, high = estimate.interval
        hint = "; run longer trials to narrow the interval"
    elif goods is None or events is None:
        return UNKNOWN, f"{requirement.text}: {NOT_TRIED}"
    else:
        low, high = _span(requirement, goods, events)
        hint = _hint(requirement, goods, conditions.failures_per_year, option.folder)
    answer = _answer(requirement, low, high)
    decimals = latency_decimals([low, high] if math.isfinite(high) else [])
    ends = (fixed(end, decimals) if requirement.unit else estimated(end) for end in (low, high))
    value = " to ".join(dict.fromkeys(ends))
    why = f"{requirement.text}: the result is {value} {requirement.unit}".rstrip()
    if requirement.quantity == OUTAGE and math.isinf(high):
        why = f"{requirement.text}: writes did not resume without an operator"
    return answer, why + hint * (answer == UNKNOWN)


def _judge_rate(requirement: Requirement, option: Option) -> tuple[str, str]:
    sustained = option.sustained
    if sustained is None:
        return UNKNOWN, f"{requirement.text}: {NOT_SEARCHED}"
    span = _rates(sustained)
    if span is None:
        return UNKNOWN, f"{requirement.text}: not known, because {sustained.why}"
    answer = _answer(requirement, *span)
    hint = "; run saturate with a smaller --precision to decide"
    is_between = answer == UNKNOWN and sustained.found == "sustained"
    return answer, f"{requirement.text}: {_describe_rate(sustained)}{hint * is_between}"


def _answer(requirement: Requirement, low: float, high: float) -> str:
    is_met = {requirement.is_met_by(low), requirement.is_met_by(high)}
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
        return f"the SLO {sustained.objective} was missed even at {missed}/s"
    least = "at least " if sustained.found == "at-least" else ""
    rate = saturate_results.rate_in_words(sustained.rate)
    return f"the maximum throughput with {sustained.objective} is {least}{rate}/s; {sustained.why}"


def _span(
    requirement: Requirement, goods: QuorumOutcome, events: tuple[float, float]
) -> tuple[float, float]:
    if requirement.quantity == LOSS_EVENTS:
        return events
    if requirement.quantity == FURTHER_LOSSES:
        return goods.further_losses, goods.further_losses
    downtimes_ms = (
        math.inf if outage.blocked else outage.median_ms for outage in goods.outages.values()
    )
    worst = max(downtimes_ms, default=math.inf)
    return worst, worst


def _hint(
    requirement: Requirement, goods: QuorumOutcome, failures_per_year: float, folder: str
) -> str:
    """Which run would decide the requirement, if any can."""
    if requirement.quantity != LOSS_EVENTS:
        return ""
    if not goods.k:
        return f"; {AT_K0}"
    more = _faults_needed(requirement.limit, failures_per_year) - goods.faults
    if more <= 0 or goods.losing:
        return ""
    return (
        f"; {count(more, 'more failover')} without data loss would meet it, so run "
        f"{resume_command(folder, more)}"
    )


def resume_command(folder: str, failovers: int) -> str:
    """Return the command that extends a chaos run; the folder is quoted already."""
    return code(f"quorumeter chaos --resume {folder} --kills {failovers}")


def _faults_needed(limit: float, failures_per_year: float) -> int:
    """How many faults without a lost write prove at most ``limit`` loss events per year."""
    share = limit / failures_per_year if failures_per_year else 1.0
    return math.ceil(math.log(1 - CONFIDENCE) / math.log(1 - share)) if 0 < share < 1 else 0
