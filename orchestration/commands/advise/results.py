"""Latency, data loss and throughput of each write quorum, checked against the requirements.

docs/reference/run-files.md explains each field of ``advice.json``.
"""

from __future__ import annotations

import math
import statistics
from dataclasses import astuple, dataclass
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from orchestration import shell
from orchestration.analysis.guarantees import Layout, guarantees
from orchestration.analysis.links import zones_of_nodes
from orchestration.analysis.stats import CONFIDENCE, least_share
from orchestration.commands.advise.joining import (
    acks_of,
    clusters_of_benchmark,
    clusters_of_chaos,
    join,
    workload_difference,
)
from orchestration.commands.chaos.results import QuorumOutcome
from orchestration.commands.saturate import results as saturate_results
from orchestration.commands.saturate.results import SearchOutcome, describe_search_limit, summarise
from orchestration.config import requirements as requirements_grammar
from orchestration.config.thresholds import TIME, QuantityUnits
from orchestration.engines.engine import OWN_RULE
from orchestration.engines.faults import SILENT_FOLLOWER
from orchestration.findings.configurations import Configuration, configurations_of
from orchestration.findings.waiting import Doubt, doubt_about_wait
from orchestration.findings.wording import (
    CHECK_WAIT,
    WAIT_DOUBTS,
    piloted_options,
    request_noun,
    workload,
)
from orchestration.load.contract.clients import WATCHED_SHARE
from orchestration.report.markup import code, literal
from orchestration.runs.engines import recorded_engine
from orchestration.text import count, estimated, exact, fixed, latency_decimals, ms, plural, series

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from orchestration.commands.chaos.results import ChaosSummary
    from orchestration.commands.saturate.results import QuorumResult, SearchRun
    from orchestration.engines.engine import Engine
    from orchestration.runs.records import Run

    EngineQuorum = tuple[str, int]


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
class Requirement(requirements_grammar.Requirement):
    """One requirement, such as ``p99<80ms``.

    Attributes:
        quantity: a response time (p99 ...) or ``outage``, in ms; ``loss_events/yr``; ``rate``, the
            maximum writes/s that meet an SLO; or ``further_losses``, how many followers can fail
            together with the leader without data loss.
    """

    @property
    def is_latency(self) -> bool:
        return self.unit == "ms" and self.quantity != OUTAGE

    @property
    def unit(self) -> str:
        return _QUANTITY_UNITS[self.quantity].unit


def parse(text: str, name: str) -> tuple[Requirement, ...]:
    bounds = requirements_grammar.parse_requirements(text, name, _QUANTITY_UNITS, EXAMPLE)
    return tuple(Requirement(*astuple(bound)) for bound in bounds)


# --------------------------------------------------------------------------------------------------
# The advice as records. ``price`` is a write quorum's latency, and ``goods`` its failover results.

MET, MISSED, UNKNOWN = "met", "missed", "unknown"


class Conditions(msgspec.Struct, frozen=True, kw_only=True):
    """The user's deployment, as far as they know it, and their requirements."""

    failures_per_year: float
    writes_per_s: float | None
    requirements: tuple[Requirement, ...]


class Sustained(msgspec.Struct, frozen=True, kw_only=True):
    """The maximum throughput at which a write quorum met an SLO, from ``saturation.json``."""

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


class OwnWorkload(msgspec.Struct, frozen=True):
    """A custom workload in words: "the pgbench script tpcb-like", and "transaction"."""

    description: str
    noun: str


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
    workloads: dict[str, OwnWorkload] = {}

    def options_of(self, engine: str) -> list[Option]:
        return [option for option in self.options if option.engine == engine]

    @property
    def rate_unit(self) -> str:
        """The unit of the maximum throughput."""
        searched = {option.engine for option in self.options if option.sustained}
        return " or ".join(sorted({_rate_unit(self.workloads.get(name)) for name in searched}))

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
        has_search = any(option.sustained for option in self.options)
        return self.conditions.writes_per_s if has_search else None


# --------------------------------------------------------------------------------------------------
# Joins sweep, chaos and saturate runs by write quorum; pure.

USUAL_RULES = {"quorum", OWN_RULE}


def advise(
    sweeps: Sequence[Run],
    losses: Sequence[ChaosSummary],
    conditions: Conditions,
    searches: Sequence[SearchRun] = (),
    folders: Mapping[str, str] = {},
) -> Advice:
    """Join the runs by engine and write quorum, and check each k against the requirements.

    Args:
        folders: the folder of each chaos run, quoted for a shell, by the name of the run.

    Raises:
        UsageError: Runs of one engine differ in followers or acknowledgments.
    """
    timed = [*sweeps, *(search.run for search in searches)]
    clusters, mismatches = join(
        [*map(clusters_of_benchmark, timed), *map(clusters_of_chaos, losses)]
    )
    acks = {engine: str(spec.ack) for engine, spec in clusters.items()}
    latencies = _latencies(sweeps, acks)
    tested = {
        (summary.engine, outcome.k): (outcome, folders.get(summary.run, "FOLDER"))
        for summary in losses
        for outcome in summary.goods
    }
    sustained = _max_throughputs(searches, acks)
    searched = {engine for engine, _ in sustained}
    zones = {summary.engine: summary.zones for summary in losses if summary.zones} | {
        name_of(run): zones
        for run in timed
        if (zones := zones_of_nodes(clusters_of_benchmark(run).specs[0].link_per_follower))
    }
    workloads = {
        name_of(run): OwnWorkload(workload(run.manifest), request_noun(run.manifest))
        for run in timed
        if run.manifest.custom
    }
    doubts = {name_of(run): doubt_about_wait(run.rows) for run in sweeps}
    options = [
        check_requirements(
            _option(
                at,
                clusters[at[0]].followers,
                latencies.get(at, (None, None)),
                tested.get(at, (None, "")),
                sustained.get(at),
                conditions,
            ),
            conditions,
            is_searched=at[0] in searched,
            doubt=doubts.get(at[0]),
            zones=zones.get(at[0], {}),
            rate_unit=_rate_unit(workloads.get(at[0])),
        )
        for at in sorted(latencies.keys() | tested.keys() | sustained.keys())
    ]
    commands = [*map(_command_of, timed), *(summary.command for summary in losses)]
    chosen: dict[str, int] = {}
    for option in options:
        if option.answer == MET:
            chosen.setdefault(option.engine, option.k)
    return Advice(
        runs=list(
            dict.fromkeys([run.manifest.run for run in timed] + [summary.run for summary in losses])
        ),
        warnings=list(
            dict.fromkeys([*_fault_warnings(losses), *mismatches, *_unlike_costs(sweeps)])
        ),
        conditions=conditions,
        options=options,
        chosen=chosen,
        zones=zones,
        settings={name_of(run): [*run.manifest.cluster.assignments] for run in sweeps},
        fault_settings={summary.engine: summary.settings for summary in losses},
        commands=list(dict.fromkeys(shell.join(command) for command in commands if command)),
        follower_names={
            name_of(run): names for run in sweeps if (names := run.manifest.follower_names)
        },
        left_out_names={
            name_of(run): names for run in sweeps if (names := run.manifest.left_out_names)
        },
        repeat_commands=_repeat_commands(sweeps, losses, acks),
        workloads=workloads,
    )


def _rate_unit(own: OwnWorkload | None) -> str:
    return f"{plural(own.noun) if own else 'writes'}/s"


def _command_of(run: Run) -> list[str]:
    """Return the command of a run; for a sweep, with the load that its pilot chose."""
    command = run.manifest.command
    if command[1:2] != ["sweep"]:
        return command
    given = {word.partition("=")[0] for word in command}
    options = piloted_options(run.manifest).items()
    return [*command, *(word for option in options if option[0] not in given for word in option)]


def _unlike_costs(sweeps: Sequence[Run]) -> list[str]:
    """Warn if the latencies of several engines were measured under different loads."""
    warnings = [
        f"The latencies of {name_of(run)} and {name_of(sweeps[0])} are not comparable. "
        f"{name_of(run)}: {literal(difference)}."
        for run in sweeps[1:]
        if (difference := workload_difference(run, sweeps[0]))
    ]
    rates = {name_of(run): run.manifest.scenario.get("rate_per_s") for run in sweeps}
    if any(run.manifest.pilot for run in sweeps) and len({*filter(None, rates.values())}) > 1:
        each = series(f"{exact(rate)}/s on {name}" for name, rate in rates.items() if rate)
        warnings.append(f"Because of a pilot, the sweeps ran at different rates: {each}.")
    return warnings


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
    runs = [(name_of(run), _command_of(run)) for run in sweeps]
    runs += [(summary.engine, summary.command) for summary in losses]
    return {
        name: {
            ack: list(
                dict.fromkeys(
                    _with_ack(command, ack)
                    for engine, command in runs
                    if engine == name and command
                )
            )
            for ack in recorded_engine(name).acks
            if ack != measured
        }
        for name, measured in acks.items()
    }


def _with_ack(command: Sequence[str], ack: str) -> str:
    if any(word.partition("=")[0] == "--attach" for word in command):
        return shell.join(command)  # the deployment's own settings decide
    dropped = dict.fromkeys(["--k"] * (ack == "majority"))  # a majority is only one k
    remaining = [word for word in command if word != "--durable"]
    return shell.join(shell.with_options(remaining, {**dropped, "--ack": ack}))


def name_of(run: Run) -> str:
    return run.manifest.cluster.engine


def unusual_options(losses: ChaosSummary) -> str:
    """Return the options that make a run lose more writes than usual, such as ``--after-ack``.

    Zone failures are not unusual: a user who names zones wants them considered.
    """
    rule = "" if losses.rule in USUAL_RULES else f"--rule {losses.rule}"
    has_zones = any("zone" in outcome.outages for outcome in losses.goods)
    follower_failures = "--follower-failures" * bool(losses.most_taken and not has_zones)
    faults = {fault for outcome in losses.goods for fault in outcome.outages}
    no_failover = f"--faults {SILENT_FOLLOWER}" * (faults == {SILENT_FOLLOWER})
    return " ".join(
        filter(None, ["--after-ack" * losses.is_aimed, follower_failures, rule, no_failover])
    )


def _latencies(
    sweeps: Sequence[Run], acks: Mapping[str, str]
) -> dict[EngineQuorum, tuple[Configuration, float | None]]:
    """Return the latency of each k, and what it adds to the median of the smallest k."""
    latencies: dict[EngineQuorum, tuple[Configuration, float | None]] = {}
    for run in sweeps:
        name = name_of(run)
        cells = [
            cell for cell in configurations_of(run.rows, run.manifest.ack) if cell.ack == acks[name]
        ]
        smallest_k = min((cell.k for cell in cells), default=0)
        latencies |= {(name, cell.k): (cell, _added_ms(cell, smallest_k)) for cell in cells}
    return latencies


def _added_ms(configuration: Configuration, smallest_k: int) -> float | None:
    if configuration.k == smallest_k:
        return None if configuration.response_ms.p50 is None else 0.0
    return configuration.cost_ms.p50 if configuration.cost_ms else None


def _max_throughputs(
    searches: Sequence[SearchRun], acks: Mapping[str, str]
) -> dict[EngineQuorum, Sustained]:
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
        f"{summary.engine}: {literal(summary.run)} used unusual faults ({unusual}), so its data "
        "loss may not be typical."
        for summary in losses
        if (unusual := unusual_options(summary))
    ]
    warnings += [
        f"{summary.engine}: k={outcome.k} lost no acknowledged write, but {outcome.why[0]}."
        for summary in losses
        for outcome in summary.goods
        if _has_only_stale_reads(outcome)
    ]
    return warnings


def _option(
    at: EngineQuorum,
    followers: int,
    measured: tuple[Configuration | None, float | None],
    tested: tuple[QuorumOutcome | None, str],
    sustained: Sustained | None,
    conditions: Conditions,
) -> Option:
    """Return the results of a k, not yet checked against the requirements."""
    engine, k = at
    latency, added_ms = measured
    outcome, folder = tested
    events = lost = None
    if outcome is not None and outcome.losing_share_at_most is not None:
        events = (
            conditions.failures_per_year * least_share(outcome.losing, outcome.faults),
            conditions.failures_per_year * outcome.losing_share_at_most,
        )
        if k == 0 or outcome.lost > sum(outcome.lost_in_a_fault):
            # Any failure may lose writes: at k=0 that depends on the user's network, and at other k
            # some writes were lost without a known fault.
            events = (events[0], conditions.failures_per_year)
        if outcome.lost_in_a_fault:
            scale = 1 / WATCHED_SHARE
            if conditions.writes_per_s and outcome.writes_per_s:
                scale *= conditions.writes_per_s / outcome.writes_per_s
            worst = max(outcome.lost_in_a_fault) * scale
            lost = (statistics.median(outcome.lost_in_a_fault) * scale, worst)
    return Option(
        engine=engine,
        k=k,
        followers=followers,
        price=latency,
        added_ms=added_ms,
        goods=outcome,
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
MAX_LOSS_PROBABILITY: Final = 0.3
NOT_TESTED = "failovers were not tested; run `quorumeter chaos` with this k"
NOT_MEASURED = "not measured; run `quorumeter sweep`"
NOT_SEARCHED = "not measured; run `quorumeter saturate` with this k"
AT_K0 = "at k=0 any failover can lose data, depending on replication lag"
BELOW_MAJORITY = (
    "less than a majority, which is the engine's default; an election can roll such writes back"
)


def check_requirements(
    option: Option,
    conditions: Conditions,
    *,
    is_searched: bool,
    zones: Mapping[str, str],
    rate_unit: str = "writes/s",
    doubt: Doubt | None = None,
) -> Option:
    """Return the option with an answer to each requirement, and the reasons.

    If the engine has a saturate run, the user's own write rate is also a requirement.
    """
    answers = [
        _check_requirement(requirement, option, conditions)
        for requirement in conditions.requirements
    ]
    if not conditions.requirements:
        answers = [_check_data_loss(option, zones)]
    if (rate := conditions.writes_per_s) and is_searched:
        answers.append(
            _check_rate(Requirement(RATE, ">=", rate, f"your {exact(rate)} {rate_unit}"), option)
        )
    engine = recorded_engine(option.engine)
    if engine.needs_majority and option.k < _majority(option.followers):
        answers.append((MISSED, BELOW_MAJORITY))
    if doubt and option.k:
        answers.append((UNKNOWN, f"{WAIT_DOUBTS[doubt]}; {CHECK_WAIT}"))
    if all(answer == MET for answer, _ in answers):
        # A recommendation needs both: what k costs, and what it protects.
        answers += [
            (UNKNOWN, why)
            for evidence, why in ((option.price, NOT_MEASURED), (option.goods, NOT_TESTED))
            if evidence is None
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


def _check_data_loss(option: Option, zones: Mapping[str, str]) -> tuple[str, str]:
    """Check the default requirement: the failure of the leader must not lose acknowledged writes.

    The same goes for its zone, even if the test lost nothing, because other followers may lag.
    """
    k, outcome = option.k, option.goods
    if outcome is None or not outcome.faults:
        return UNKNOWN, NOT_TESTED
    if 0 < k < leaving_zone(option.engine, zones, option.price.ack if option.price else ""):
        return MISSED, (
            f"all copies of a write can be in zone {literal(zones['leader'])}, so a failure of "
            "that zone can lose it"
        )
    if outcome.losing or outcome.lost:
        return MISSED, "acknowledged writes were lost"
    if k == 0:
        return UNKNOWN, f"no write was lost in testing, but {AT_K0}"
    verdict, why = (
        ("valid", []) if _has_only_stale_reads(outcome) else (outcome.verdict, outcome.why)
    )
    answer = {"valid": MET, "violated": MISSED}.get(verdict, UNKNOWN)
    if (
        answer == MET
        and (missing := _faults_needed(MAX_LOSS_PROBABILITY, 1.0) - outcome.faults) > 0
    ):
        return UNKNOWN, (
            f"no write was lost, but the test had only {count(outcome.faults, 'failover')}; add "
            f"more with {resume_command(option.folder, missing)}"
        )
    return answer, "; ".join(why)


def _has_only_stale_reads(outcome: QuorumOutcome) -> bool:
    """Whether stale reads are the only violation, where linearizability is not guaranteed."""
    return (
        outcome.history == "violated" and outcome.model != "linearizable" and len(outcome.why) == 1
    )


def _check_requirement(
    requirement: Requirement, option: Option, conditions: Conditions
) -> tuple[str, str]:
    """Whether a requirement is met, and why not; unknown if the limit is within the interval."""
    if requirement.quantity == RATE:
        return _check_rate(requirement, option)
    latency, outcome, events = option.price, option.goods, option.loss_events
    if requirement.is_latency:
        estimate = (
            latency.response_ms.estimate(requirement.quantity) if latency is not None else None
        )
        if estimate is None:
            return UNKNOWN, f"{requirement.text}: {NOT_MEASURED}"
        if estimate.interval is None:
            return (
                UNKNOWN,
                f"{requirement.text}: {ms(estimate.value)} in a single trial; run more trials",
            )
        low, high = estimate.interval
        hint = "; run longer trials to narrow the interval"
    elif outcome is None or events is None:
        return UNKNOWN, f"{requirement.text}: {NOT_TESTED}"
    else:
        low, high = _failover_bounds(requirement, outcome, events)
        hint = _hint(requirement, outcome, conditions.failures_per_year, option.folder)
    answer = _answer(requirement, low, high)
    decimals = latency_decimals([low, high] if math.isfinite(high) else [])
    ends = (fixed(end, decimals) if requirement.unit else estimated(end) for end in (low, high))
    value = " to ".join(dict.fromkeys(ends))
    why = f"{requirement.text}: the result is {value} {requirement.unit}".rstrip()
    if requirement.quantity == OUTAGE and math.isinf(high):
        why = f"{requirement.text}: writes did not resume without an operator"
    return answer, why + hint * (answer == UNKNOWN)


def _check_rate(requirement: Requirement, option: Option) -> tuple[str, str]:
    sustained = option.sustained
    if sustained is None:
        return UNKNOWN, f"{requirement.text}: {NOT_SEARCHED}"
    span = _rate_bounds(sustained)
    if span is None:
        return UNKNOWN, f"{requirement.text}: not known, because {sustained.why}"
    answer = _answer(requirement, *span)
    hint = "; run saturate with a smaller --precision to decide"
    is_between = answer == UNKNOWN and sustained.found == "sustained"
    return answer, f"{requirement.text}: {_describe_rate(sustained)}{hint * is_between}"


def _answer(requirement: Requirement, low: float, high: float) -> str:
    is_met = {requirement.is_met_by(low), requirement.is_met_by(high)}
    return UNKNOWN if len(is_met) > 1 else MET if True in is_met else MISSED


def _rate_bounds(sustained: Sustained) -> tuple[float, float] | None:
    """Return the bounds of the maximum throughput; None if unknown."""
    if sustained.found == "unknown":
        return None
    highest = math.inf
    if sustained.found != "at-least" and sustained.next_rate:
        # The next rate itself missed the SLO.
        highest = math.nextafter(sustained.next_rate, 0.0)
    return sustained.rate or 0.0, highest


def _describe_rate(sustained: Sustained) -> str:
    if sustained.found == "none":
        missed = saturate_results.rate_in_words(sustained.next_rate)
        return f"the SLO {sustained.objective} was missed even at {missed}/s"
    least = "at least " if sustained.found == "at-least" else ""
    rate = saturate_results.rate_in_words(sustained.rate)
    return f"the maximum throughput with {sustained.objective} is {least}{rate}/s; {sustained.why}"


def _failover_bounds(
    requirement: Requirement, outcome: QuorumOutcome, events: tuple[float, float]
) -> tuple[float, float]:
    if requirement.quantity == LOSS_EVENTS:
        return events
    if requirement.quantity == FURTHER_LOSSES:
        return outcome.further_losses, outcome.further_losses
    downtimes_ms = (
        math.inf if outage.blocked else outage.median_ms for outage in outcome.outages.values()
    )
    worst = max(downtimes_ms, default=math.inf)
    return worst, worst


def _hint(
    requirement: Requirement, outcome: QuorumOutcome, failures_per_year: float, folder: str
) -> str:
    """Return a clause on which run would decide the requirement, if any can."""
    if requirement.quantity != LOSS_EVENTS:
        return ""
    if not outcome.k:
        return f"; {AT_K0}"
    more = _faults_needed(requirement.limit, failures_per_year) - outcome.faults
    if more <= 0 or outcome.losing:
        return ""
    return (
        f"; {count(more, 'more failover')} without data loss would meet it, so run "
        f"{resume_command(folder, more)}"
    )


def resume_command(folder: str, failovers: int) -> str:
    """Return the command that extends a chaos run; the folder is quoted already."""
    return code(f"quorumeter chaos --resume {folder} --kills {failovers}")


def _faults_needed(limit: float, failures_per_year: float) -> int:
    """Return how many failovers without data loss bound the yearly loss events at ``limit``."""
    share = limit / failures_per_year if failures_per_year else 1.0
    return math.ceil(math.log(1 - CONFIDENCE) / math.log(1 - share)) if 0 < share < 1 else 0
