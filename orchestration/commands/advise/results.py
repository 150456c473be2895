"""Latency, data loss and throughput of each write quorum, checked against the requirements.

docs/reference/run-files.md explains each field of ``advice.json``.
"""

from __future__ import annotations

import math
import statistics
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from orchestration import shell
from orchestration.analysis.guarantees import Layout, guarantees
from orchestration.analysis.links import zones_of_nodes
from orchestration.analysis.stats import CONFIDENCE, least_share
from orchestration.analysis.wait import MS_PER_S
from orchestration.commands.advise.existing import (
    DrillOutcome,
    Estimated,
    ExistingCluster,
    drill_warnings,
    existing_cluster,
    loss_evidence,
    lost_writes,
    origin_of,
)
from orchestration.commands.advise.joining import (
    acks_of,
    clusters_of_benchmark,
    clusters_of_chaos,
    clusters_of_cost,
    join,
    workload_difference,
)
from orchestration.commands.chaos.results import QuorumOutcome, further_failures
from orchestration.commands.saturate.results import (
    SearchOutcome,
    describe_search_limit,
    rate_in_words,
    summarise,
)
from orchestration.config.requirements import Requirement, parse_requirements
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

    from orchestration.commands.advise.existing import Drill
    from orchestration.commands.chaos.results import ChaosSummary
    from orchestration.commands.estimate.report import EstimateRun
    from orchestration.commands.saturate.results import SearchRun
    from orchestration.engines.engine import Engine
    from orchestration.runs.records import Run, RunHeader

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


def parse(text: str, name: str) -> tuple[Requirement, ...]:
    return tuple(parse_requirements(text, name, _QUANTITY_UNITS, EXAMPLE))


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
    estimated: Estimated | None = None
    drills: list[DrillOutcome] = []

    @property
    def ack(self) -> str:
        """The acknowledgment level at which the cost was measured; empty if it was not."""
        cost = self.price or self.estimated
        return cost.ack if cost else ""

    @property
    def is_tested(self) -> bool:
        return bool(self.goods or loss_evidence(self.drills))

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
    existing: dict[str, ExistingCluster] = {}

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
# Joins runs by write quorum; pure.

USUAL_RULES = {"quorum", OWN_RULE}


def advise(
    sweeps: Sequence[Run],
    losses: Sequence[ChaosSummary],
    conditions: Conditions,
    searches: Sequence[SearchRun] = (),
    folders: Mapping[str, str] = {},
    *,
    estimates: Sequence[EstimateRun] = (),
    drills: Sequence[Drill] = (),
) -> Advice:
    """Join the runs by engine and write quorum, and check each k against the requirements.

    Args:
        folders: the folder of each chaos run, quoted for a shell, by the name of the run.
        estimates: of engines that have no sweep.
        drills: of engines that have a sweep or an estimate.

    Raises:
        UsageError: Runs of one engine differ in followers or acknowledgments.
    """
    timed = [*sweeps, *(search.run for search in searches)]
    costs: list[Run | EstimateRun] = [*sweeps, *estimates]
    clusters, mismatches = join(
        [
            *map(clusters_of_cost, costs),
            *(clusters_of_benchmark(search.run) for search in searches),
            *map(clusters_of_chaos, losses),
        ]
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
    existing, cautions = _existing_clusters(costs, drills, losses)
    waits = _estimated_waits(estimates, acks)
    drilled = {
        (name, drill.k)
        for name, cluster in existing.items()
        for drill in cluster.drills
        if drill.k is not None and drill.k <= clusters[name].followers
    }
    options = []
    for at in sorted({*latencies, *tested, *sustained, *waits, *drilled}):
        name, k = at
        cluster, wait = existing.get(name), waits.get(at)
        latency, added_ms = latencies.get(at, (None, wait.wait_ms["p50"] if wait else None))
        outcome, folder = tested.get(at, (None, ""))
        option = Option(
            engine=name,
            k=k,
            followers=clusters[name].followers,
            price=latency,
            added_ms=added_ms,
            goods=outcome,
            loss_events=_loss_events(outcome, conditions.failures_per_year),
            writes_lost=_writes_lost(outcome, conditions.writes_per_s),
            is_scaled=conditions.writes_per_s is not None,
            sustained=sustained.get(at),
            folder=folder,
            estimated=wait,
            drills=[drill for drill in (cluster.drills if cluster else ()) if drill.k == k],
        )
        circumstances = Circumstances(
            zones=zones.get(name, {}),
            rate_unit=_rate_unit(workloads.get(name)),
            doubt=doubts.get(name),
            cluster=cluster,
            is_searched=name in searched,
            why_test=_why_test(name, cluster, losses),
        )
        options.append(check_requirements(option, conditions, circumstances))
    others: list[ChaosSummary | RunHeader] = [
        *losses,
        *estimates,
        *(drill.manifest for drill in drills),
    ]
    commands = [*map(_command_of, timed), *(run.command for run in others)]
    cautions += [literal(warning) for run in estimates for warning in run.estimate.warnings]
    chosen: dict[str, int] = {}
    for option in options:
        if option.answer == MET:
            chosen.setdefault(option.engine, option.k)
    return Advice(
        runs=list(dict.fromkeys([run.manifest.run for run in timed] + [run.run for run in others])),
        warnings=list(
            dict.fromkeys(
                [*cautions, *_fault_warnings(losses), *mismatches, *_unlike_costs(sweeps)]
            )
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
        existing=existing,
    )


def _existing_clusters(
    costs: Sequence[Run | EstimateRun], drills: Sequence[Drill], losses: Sequence[ChaosSummary]
) -> tuple[dict[str, ExistingCluster], list[str]]:
    """Return the user's cluster of each engine that has one, and warnings about its drills."""
    clusters: dict[str, ExistingCluster] = {}
    warnings: list[str] = []
    for cost in costs:
        origin = origin_of(cost)
        of_engine = [drill for drill in drills if drill.origin.engine == origin.engine]
        # The results of `chaos --attach` are no simulation, and need no drill beside them.
        has_chaos = any(run.engine == origin.engine and run.cluster.attached for run in losses)
        if of_engine or (origin.url and not has_chaos):
            clusters[origin.engine] = existing_cluster(cost, of_engine)
            warnings += drill_warnings(origin, of_engine)
    return clusters, warnings


def _estimated_waits(
    estimates: Sequence[EstimateRun], acks: Mapping[str, str]
) -> dict[EngineQuorum, Estimated]:
    waits = {}
    for run in estimates:
        name, ack, quorums = origin_of(run).engine, run.estimate.ack, run.estimate.quorums
        if ack == acks[name]:
            waits[name, 0] = Estimated(ack, dict.fromkeys(quorums[0].wait_ms, 0.0))
            waits |= {(name, wait.k): Estimated(ack, wait.wait_ms, wait.hangs) for wait in quorums}
    return waits


def _why_test(name: str, cluster: ExistingCluster | None, losses: Sequence[ChaosSummary]) -> str:
    """Return why a k needs a failover test of its own; empty if its guarantees are enough."""
    if cluster and any(drill.lost and drill.k for drill in cluster.drills):
        return f"a drill lost writes despite synchronous replication; {RUN_DRILL}"
    return NOT_TESTED * any(summary.engine == name or not cluster for summary in losses)


def configured_engine(name: str, cluster: ExistingCluster | None) -> Engine:
    """Return the engine whose settings apply: that of the cluster's manager, if there is one."""
    manager = recorded_engine(cluster.manager if cluster and cluster.manager else name)
    return manager if manager.agent_of == name else recorded_engine(name)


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
    follower_failures = "--follower-failures" * bool(losses.follower_failures)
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
        (name_of(search.run), result.k): Sustained(
            objective=search.goal.objective,
            found=result.found,
            rate=result.rate,
            next_rate=result.next_rate,
            why=result.reason or describe_search_limit(result),
        )
        for search in searches
        if acks[name_of(search.run)] in acks_of(search.run)
        for result in summarise(search).results
    }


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


def _loss_events(
    outcome: QuorumOutcome | None, failures_per_year: float
) -> tuple[float, float] | None:
    """Return the bounds on the yearly number of failovers with data loss."""
    if outcome is None or outcome.losing_share_at_most is None:
        return None
    least = least_share(outcome.losing, outcome.faults)
    # Any failure may lose writes: at k=0 that depends on the user's network, and at other k some
    # writes were lost without a known fault.
    most = 1.0 if outcome.k == 0 or outcome.unattributed else outcome.losing_share_at_most
    return failures_per_year * least, failures_per_year * most


def _writes_lost(
    outcome: QuorumOutcome | None, writes_per_s: float | None
) -> tuple[float, float] | None:
    """Return the median and the largest loss of a failover, at the user's rate if it is known."""
    if outcome is None or not outcome.lost_in_a_fault:
        return None
    scale = 1 / WATCHED_SHARE
    if writes_per_s and outcome.writes_per_s:
        scale *= writes_per_s / outcome.writes_per_s
    return statistics.median(outcome.lost_in_a_fault) * scale, max(outcome.lost_in_a_fault) * scale


# --------------------------------------------------------------------------------------------------
# Whether a write quorum meets the requirements; pure.

# A k is recommended if at most this fraction of failovers lose data, with 95% confidence. Nine
# failovers without data loss show that; a run has 10 by default.
MAX_LOSS_PROBABILITY: Final = 0.3
NOT_TESTED = "failovers were not tested; run `quorumeter chaos` with this k"
RUN_DRILL = "run `quorumeter drill` with this k"
NOT_MEASURED = "not measured; run `quorumeter sweep`"
NOT_SEARCHED = "not measured; run `quorumeter saturate` with this k"
LOST_IN_DRILL = "a drill lost acknowledged writes"
K0_RISK = "any failover can lose data, depending on replication lag"
AT_K0 = f"at k=0 {K0_RISK}"
BELOW_MAJORITY = (
    "less than a majority, which is the engine's default; an election can roll such writes back"
)


class Circumstances(NamedTuple):
    """What the runs of an engine show about all of its write quorums.

    Attributes:
        why_test: why a k without a failover test cannot be recommended; empty if it can.
    """

    zones: Mapping[str, str]
    rate_unit: str
    doubt: Doubt | None
    cluster: ExistingCluster | None
    is_searched: bool
    why_test: str


def check_requirements(option: Option, conditions: Conditions, known: Circumstances) -> Option:
    """Return the option with an answer to each requirement, and the reasons.

    If the engine has a saturate run, the user's own write rate is also a requirement.
    """
    answers = [
        _check_requirement(requirement, option, conditions, known)
        for requirement in conditions.requirements
    ]
    if not conditions.requirements:
        answers = [_check_data_loss(option, known)]
    if (rate := conditions.writes_per_s) and known.is_searched:
        text = f"your {exact(rate)} {known.rate_unit}"
        answers.append(_check_rate(Requirement(RATE, ">=", rate, text), option))
    engine = recorded_engine(option.engine)
    if engine.needs_majority and option.k < _majority(option.followers):
        answers.append((MISSED, BELOW_MAJORITY))
    if known.doubt and option.k:
        answers.append((UNKNOWN, f"{WAIT_DOUBTS[known.doubt]}; {CHECK_WAIT}"))
    if option.estimated and option.estimated.hangs:
        answers.append((MISSED, "commits would block, because too few acknowledgments arrive"))
    if all(answer == MET for answer, _ in answers):
        # A recommendation needs both: what k costs, and what it protects.
        evidence = (
            (option.price or option.estimated, NOT_MEASURED),
            (option.is_tested, known.why_test),
        )
        answers += [(UNKNOWN, why) for is_known, why in evidence if why and not is_known]
    return replace(
        option,
        answers=[answer for answer, _ in answers],
        why=[why for answer, why in answers if answer != MET],
    )


def leaving_zone(engine: Engine, zones: Mapping[str, str], ack: str) -> int:
    """Return the least k at which a follower outside the leader's zone acknowledges each write.

    Return 0 if there is none, if the engine has no such k, or if it can name such a follower.

    Args:
        zones: of each node, by its name.
    """
    others = [zone for name, zone in zones.items() if name != "leader"]
    layout = Layout(others, zones.get("leader", ""))
    failures = ((k, guarantees(layout, k).leader_zone) for k in range(1, len(others) + 1))
    k = next((k for k, failure in failures if failure and failure.keeps_writes), 0)
    return k if k in engine.quorums(len(others), [ack]) and not engine.takes_names else 0


def _check_data_loss(option: Option, known: Circumstances) -> tuple[str, str]:
    """Check the default requirement: the failure of the leader must not lose acknowledged writes.

    The same goes for its zone, even if the test lost nothing, because other followers may lag.
    """
    k, outcome, zones = option.k, option.goods, known.zones
    if lost_writes(option.drills):
        return MISSED, LOST_IN_DRILL
    if known.why_test and not (loss_evidence(option.drills) or (outcome and outcome.faults)):
        return UNKNOWN, known.why_test
    if 0 < k < leaving_zone(configured_engine(option.engine, known.cluster), zones, option.ack):
        return MISSED, (
            f"all copies of a write can be in zone {literal(zones['leader'])}, so a failure of "
            "that zone can lose it"
        )
    if outcome and (outcome.losing or outcome.lost):
        return MISSED, "acknowledged writes were lost"
    if k == 0:
        return (
            UNKNOWN,
            f"no write was lost in testing, but {AT_K0}" if option.is_tested else K0_RISK,
        )
    return _check_chaos(option, outcome) if outcome and outcome.faults else (MET, "")


def _check_chaos(option: Option, outcome: QuorumOutcome) -> tuple[str, str]:
    """Check a chaos run without data loss. Unless a drill agrees, it needs enough failovers."""
    verdict, why = (
        ("valid", []) if _has_only_stale_reads(outcome) else (outcome.verdict, outcome.why)
    )
    answer = {"valid": MET, "violated": MISSED}.get(verdict, UNKNOWN)
    if (
        answer == MET
        and not loss_evidence(option.drills)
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
    requirement: Requirement, option: Option, conditions: Conditions, known: Circumstances
) -> tuple[str, str]:
    """Whether a requirement is met, and why not; unknown if the limit is within the interval."""
    if requirement.quantity == RATE:
        return _check_rate(requirement, option)
    if decided := _check_without_chaos(requirement, option, known):
        return decided[0], f"{requirement.text}: {decided[1]}"
    latency, outcome, events = option.price, option.goods, option.loss_events
    unit = _QUANTITY_UNITS[requirement.quantity].unit
    if unit == "ms" and requirement.quantity != OUTAGE:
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
    ends = (fixed(end, decimals) if unit else estimated(end) for end in (low, high))
    value = " to ".join(dict.fromkeys(ends))
    why = f"{requirement.text}: the result is {value} {unit}".rstrip()
    if requirement.quantity == OUTAGE and math.isinf(high):
        why = f"{requirement.text}: writes did not resume without an operator"
    return answer, why + hint * (answer == UNKNOWN)


def _check_without_chaos(
    requirement: Requirement, option: Option, known: Circumstances
) -> tuple[str, str] | None:
    """Return the answer to a requirement on failovers, unless a chaos run is to decide it."""
    if requirement.quantity in {LOSS_EVENTS, FURTHER_LOSSES} and lost_writes(option.drills):
        return MISSED, LOST_IN_DRILL
    if requirement.quantity == FURTHER_LOSSES and not option.goods:
        further = further_failures(option.followers, option.k)
        return _answer(requirement, further, further), f"the guarantee is {further}"
    if requirement.quantity != OUTAGE or not known.cluster:
        return None
    if drills := [drill for drill in option.drills if drill.downtimes_s]:
        longest_s = max(drill.longest_downtime_s for drill in drills)
        is_whole = all(drill.is_recovered and not drill.doubts for drill in drills)
        # Rare requests show only part of the time in which none succeeded.
        silences_s = [drill.application.silence_s for drill in drills if drill.application]
        most_s = max([longest_s, *silences_s]) if is_whole else math.inf
        return (
            _answer(requirement, MS_PER_S * longest_s, MS_PER_S * most_s),
            f"the downtime in a drill was {'at least ' * (most_s > longest_s)}{longest_s:.1f} s",
        )
    return UNKNOWN, f"not measured on your cluster; {RUN_DRILL}"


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
        missed = rate_in_words(sustained.next_rate)
        return f"the SLO {sustained.objective} was missed even at {missed}/s"
    least = "at least " if sustained.found == "at-least" else ""
    rate = rate_in_words(sustained.rate)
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
