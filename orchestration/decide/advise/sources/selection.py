"""Chooses the subject of the memo, and then its runs. It reads only the results that it needs.

A cluster is *local* if Quorumeter started it for the run, and *existing* if the run was given its
address. Sweeps and estimates give the *cost* of k. `select` follows the list in
docs/reference/advice.md:

1. Named folders exclude all others. A scenario uses only its own sweeps.
2. The memo is about one cluster: the last one that was measured, in the order of `_precedence`.
3. Its cost is from the newest sweep of the user's workload, whatever the outcome; or else from the
   newest estimate; or else from the newest sweep.
4. All of its drills count.
5. Its newest search counts.
6. At each k, the newest chaos run counts, and equal ones add up.
7. For each fault, the newest rehearsal of the application that lasted at least as long counts.

Any other run is skipped. A run that the user has named is used in spite of its `Obstacle`, or
refused with an error.
"""

from collections.abc import Collection, Iterable, Sequence
from copy import replace
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import cached_property
from pathlib import Path
from typing import Final, NamedTuple

from orchestration.config.custom_workload import CustomWorkload
from orchestration.config.rehearsal import Fault
from orchestration.config.thresholds import Threshold
from orchestration.decide.advise.sources import rehearsals
from orchestration.decide.advise.sources.history import is_outdated, is_same_engine, relations_to
from orchestration.decide.advise.sources.joining import (
    MUST_MATCH,
    RunClusters,
    add_up,
    are_equal,
    clusters_of_benchmark,
    clusters_of_chaos,
    clusters_of_cost,
    has_same_cluster,
    mismatches,
    unusual_options,
    why_other_workload,
)
from orchestration.decide.advise.sources.stored import (
    Chaos,
    CostRun,
    Drill,
    Origin,
    StoredRun,
    hidden_quorum,
    truncated_files,
)
from orchestration.decide.estimate.report import EstimateRun
from orchestration.engines.base.local_target import is_on_this_machine
from orchestration.engines.interface.identity import Relation
from orchestration.engines.interface.unknown import HiddenQuorum
from orchestration.errors import UsageError
from orchestration.failover.chaos.results import ChaosSummary
from orchestration.failover.rehearsal.summary import RehearsalSummary
from orchestration.latency.records.run import Run
from orchestration.latency.saturate.results import SearchRun
from orchestration.latency.sweep.outcome import Outcome, outcome_of
from orchestration.report.markup import literal
from orchestration.runs import truncation
from orchestration.runs.engines import recorded_engine
from orchestration.runs.folder import CHAOS, DRILL, ESTIMATE, REHEARSAL, SATURATE, SWEEP
from orchestration.text import count


class Why(Enum):
    UNUSABLE = auto()
    OTHER_CLUSTER = auto()
    UNPROVEN_CLUSTER = auto()
    OUTRANKED = auto()
    SUPERSEDED = auto()


class Obstacle(NamedTuple):
    """Why a run does not fit. If it has a ``remedy``, it cannot be used even on request."""

    why: Why
    clause: str
    remedy: str = ""


SUPERSEDED: Final = Obstacle(Why.SUPERSEDED, "newer runs take precedence")
_ONE_CLUSTER: Final = (
    "A memo is about one cluster, so run `quorumeter advise` once for each, with only its folders."
)
_LOCAL: Final = Obstacle(Why.OTHER_CLUSTER, "it ran on a local cluster", _ONE_CLUSTER)
_OTHER_SIZE: Final = Obstacle(
    Why.OTHER_CLUSTER, "its local cluster has another size than the drilled one", _ONE_CLUSTER
)
_NO_FAULT: Final = Obstacle(Why.UNUSABLE, "no fault was completed")
_OTHER_COMMAND: Final = Obstacle(Why.OTHER_CLUSTER, "it had another --app than the sweep")


def unreadable(problem: UsageError) -> Obstacle:
    return Obstacle(Why.UNUSABLE, f"it cannot be read ({str(problem).removesuffix('.')})")


@dataclass
class Subject:
    """The cluster that the memo is about, and the runs that are used.

    Attributes:
        chaos: one per k, with the sum of its runs under the name of the newest.
        chaos_runs: the runs in those sums.
        drills: oldest first.
        rehearsals: newest first, with only the results that count, judged by the present limits.
        unsupported_faults: those that no rehearsal can inject on this system.
        has_other_rehearsals: whether rehearsals of another application were skipped.
        history: every run on the existing cluster, used or not.
        setting_runs: the names of its first and last runs, if only their settings are used.
        unused_estimate: the engine's newest estimate, if a sweep gives the cost.
        own_estimate: the cluster's newest estimate, whether or not it gives the cost.
        skipped_losses: the names of skipped runs that lost writes, and may be of this cluster.
    """

    engine: str
    cost: CostRun | None = None
    search: SearchRun | None = None
    chaos: list[ChaosSummary] = field(default_factory=list)
    chaos_runs: list[ChaosSummary] = field(default_factory=list)
    drills: list[Drill] = field(default_factory=list)
    rehearsals: list[RehearsalSummary] = field(default_factory=list)
    unsupported_faults: set[Fault] = field(default_factory=set)
    has_other_rehearsals: bool = False
    history: list[Origin] = field(default_factory=list)
    setting_runs: list[str] = field(default_factory=list)
    unused_estimate: EstimateRun | None = None
    own_estimate: EstimateRun | None = None
    warnings: list[str] = field(default_factory=list)
    skipped_losses: list[str] = field(default_factory=list)

    @property
    def sweep(self) -> Run | None:
        return self.cost if isinstance(self.cost, Run) else None

    @cached_property
    def outcome(self) -> Outcome | None:
        """That of the sweep."""
        return outcome_of(self.sweep) if self.sweep else None

    @property
    def application(self) -> CustomWorkload | None:
        """The workload of the sweep, or else of the search, if it went through an application."""
        run = self.sweep or (self.search.run if self.search else None)
        custom = run.manifest.custom if run else None
        return custom if custom and custom.kind == "locust" and not custom.loads_leader else None

    @property
    def hidden(self) -> HiddenQuorum | None:
        return hidden_quorum(self.history)

    @property
    def estimate(self) -> EstimateRun | None:
        return self.cost if isinstance(self.cost, EstimateRun) else None


class Selection(NamedTuple):
    """``subject`` is None if no run was named, and no sweep, estimate or drill is usable."""

    subject: Subject | None
    skipped: dict[Path, Obstacle]


def select(
    newest_first: Sequence[StoredRun],
    *,
    is_named: bool,
    scenario: str = "",
    limits: Sequence[Threshold] = (),
) -> Selection:
    """Raises `UsageError` if a run that the user has named cannot be used.

    Args:
        scenario: the `scenario_key` of ``--scenario``.
        limits: the present limits, by which rehearsals are judged.
    """
    runs = _Runs(newest_first, is_named=is_named)
    if scenario and not is_named:
        _skip_other_scenarios(runs, scenario)
    subject = _choose_cluster(runs)
    if subject:
        _choose_cost(runs, subject)
        _choose_drills(runs, subject)
        _choose_search(runs, subject)
        _choose_chaos(runs, subject)
        _choose_rehearsals(runs, subject, limits)
        _report_skipped_losses(runs, subject)
        _report_skipped_rehearsal(runs, subject)
        _keep_setting_runs(runs, subject)
    return Selection(subject, {run.path: obstacle for run, obstacle in runs.skipped.items()})


class _Runs:
    """The runs to choose from, newest first, and why some are skipped."""

    def __init__(self, newest_first: Sequence[StoredRun], *, is_named: bool) -> None:
        self.all, self.is_named = newest_first, is_named
        self.skipped: dict[StoredRun, Obstacle] = {}

    def remaining(self, *kinds: str) -> list[StoredRun]:
        return [run for run in self.all if run.kind in kinds and run not in self.skipped]

    def read[Results](self, run: StoredRun, kind: type[Results]) -> Results | None:
        """Return a run's results. If its files are damaged, it is skipped instead."""
        try:
            results = run.read()
        except UsageError as problem:
            self.skipped[run] = unreadable(problem)
            return None
        if truncated := truncated_files(results):
            self.skipped[run] = Obstacle(Why.UNUSABLE, truncation.clause(truncated))
            return None
        return results if isinstance(results, kind) else None

    def admit(self, run: StoredRun, obstacle: Obstacle | None) -> bool:
        """Return whether a run can be used in spite of this obstacle. If not, it is skipped."""
        if obstacle is None:
            return True
        if not self.is_named:
            self.skipped[run] = obstacle
            return False
        if obstacle.remedy:
            raise UsageError(f"{run.path} cannot be used: {obstacle.clause}. {obstacle.remedy}")
        return True

    def is_usable(self, run: StoredRun) -> bool:
        """Return whether a sweep, an estimate or a drill has a result. If not, it is skipped."""
        if run.kind == DRILL:
            drill = self.read(run, Drill)
            return drill is not None and self.admit(run, _why_uneventful(drill))
        if run.kind == ESTIMATE:
            return True
        sweep = self.read(run, Run)
        if sweep is None or not self.admit(run, _why_no_writes(sweep)):
            return False
        # If the user's application stopped a sweep, that is a result.
        is_result = run.status == "failed" and _is_users_workload(run)
        return is_result or self.admit(run, _why_incomplete(sweep))


# --- 1. The scenario ------------------------------------------------------------------------------


def _skip_other_scenarios(runs: _Runs, scenario: str) -> None:
    """If the scenario has a sweep, no estimate replaces that, and drills must fit its cluster."""
    own = [run for run in runs.remaining(SWEEP) if run.scenario == scenario]
    newest = next(filter(runs.is_usable, own), None)
    for run in runs.remaining(SWEEP, ESTIMATE):
        if run.scenario != scenario and (newest or run.kind == SWEEP):
            runs.skipped[run] = Obstacle(Why.UNUSABLE, "it is not a sweep of the scenario")
    if newest is None or any(run.origin.url for run in own):
        return
    for run in runs.remaining(DRILL):
        if run.origin.engine != newest.origin.engine or not _has_size(run, newest.followers):
            runs.skipped[run] = Obstacle(Why.OTHER_CLUSTER, "the scenario has another cluster")


# --- 2. The cluster -------------------------------------------------------------------------------


def _choose_cluster(runs: _Runs) -> Subject | None:
    """Skip the runs of other engines and of other existing clusters."""
    candidates = sorted(runs.remaining(SWEEP, ESTIMATE, DRILL), key=_precedence, reverse=True)
    first = next(filter(runs.is_usable, candidates), None)
    if first is None and not runs.is_named:
        return None
    first = first or runs.all[0]
    subject = Subject(first.origin.engine)
    for run in runs.all:
        if not is_same_engine(run.origin, first.origin):
            clause = f"it ran on {run.origin.engine}, but {first.origin.run} on {subject.engine}"
            runs.admit(run, Obstacle(Why.OTHER_CLUSTER, clause, _ONE_CLUSTER))
    if first.origin.url:
        _choose_history(runs, subject, first)
    else:
        for run in runs.all:
            if run.origin.url and run not in runs.skipped:
                clause = f"it ran on another cluster than {first.origin.run}"
                runs.admit(run, Obstacle(Why.OTHER_CLUSTER, clause, _ONE_CLUSTER))
    return subject


def _precedence(run: StoredRun) -> tuple[int, bool]:
    """An existing cluster goes before a local one, and that before the built-in store.

    Among existing clusters, one with a cost goes first, and among the others the user's workload.
    """
    origin = run.origin
    is_local = not origin.url or is_on_this_machine(origin.url)
    if is_local and recorded_engine(origin.engine).is_for_practice:
        return 0, _is_users_workload(run)
    if not origin.url:
        return 1, _is_users_workload(run)
    return 2, run.kind != DRILL


def _is_users_workload(run: StoredRun) -> bool:
    return run.workload is not None and not run.workload.is_built_in


def _choose_history(runs: _Runs, subject: Subject, first: StoredRun) -> None:
    """Find the runs on the existing cluster of ``first``."""
    history = [first]
    for run, relation in relations_to(first, runs.all).items():
        if not run.origin.url or run is first:
            continue
        obstacle = _why_elsewhere(run, relation, first)
        if obstacle is None:
            history.append(run)
        elif run not in runs.skipped and runs.admit(run, obstacle):
            history.append(run)
            subject.warnings.append(literal(f"{run.origin.run} may not apply: {obstacle.clause}."))
    newest = max((run.origin for run in history), key=lambda origin: origin.timestamp)
    outdated = [run for run in history if is_outdated(run, newest)]
    for run in outdated:
        runs.skipped[run] = Obstacle(Why.OUTRANKED, "the service's replication has changed since")
    subject.history = [run.origin for run in history if run not in outdated]
    if subject.hidden:
        _skip_local_runs(runs)


def _skip_local_runs(runs: _Runs) -> None:
    """The cluster hides its k, so no local k stands in for it, even on request."""
    for run in runs.remaining(SWEEP, SATURATE, CHAOS):
        if not run.origin.url:
            clause = "it ran on a local cluster, and yours hides its k"
            runs.skipped[run] = Obstacle(Why.OTHER_CLUSTER, clause)


def _why_elsewhere(run: StoredRun, relation: Relation, first: StoredRun) -> Obstacle | None:
    """Only the user knows whether a drill went through a proxy of the same cluster."""
    name = first.origin.run
    if relation is Relation.SAME:
        return None
    if relation is Relation.OTHER:
        return Obstacle(Why.OTHER_CLUSTER, f"it ran on another cluster than {name}", _ONE_CLUSTER)
    remedy = _ONE_CLUSTER if run.kind in {SWEEP, ESTIMATE} else ""
    return Obstacle(Why.UNPROVEN_CLUSTER, f"it used another address than {name}", remedy)


# --- 3. The cost ----------------------------------------------------------------------------------


def _choose_cost(runs: _Runs, subject: Subject) -> None:
    """A local sweep stands in for an existing cluster of its size, if that has no cost."""
    costs = runs.remaining(SWEEP, ESTIMATE)
    if subject.history:
        costs = _costs_of_existing(runs, costs)
    best = next(filter(runs.is_usable, sorted(costs, key=_realism, reverse=True)), None)
    if best is None:
        return
    subject.cost = runs.read(best, Run) or runs.read(best, EstimateRun)
    for run in runs.remaining(SWEEP, ESTIMATE):
        if run is not best:
            _pass_over(runs, run, best)
    estimates = [run for run in runs.all if run.kind == ESTIMATE]
    alike = [run for run in estimates if run.origin.engine == subject.engine]
    if subject.sweep and alike:
        subject.unused_estimate = runs.read(alike[0], EstimateRun)
    if own := [run for run in estimates if run.origin in subject.history]:
        subject.own_estimate = runs.read(own[0], EstimateRun)
    if subject.sweep and best.status == "failed":
        cause = subject.sweep.manifest.message.partition("\n")[0]
        subject.warnings.append(literal(f"{best.origin.run} stopped early. {cause}".strip()))


def _costs_of_existing(runs: _Runs, costs: Sequence[StoredRun]) -> list[StoredRun]:
    """Return those that have the present size of the existing cluster."""
    own = [run for run in costs if run.origin.url]
    if newest := next(filter(runs.is_usable, own), None):
        return [run for run in own if run.followers == newest.followers]
    drills = runs.remaining(DRILL)
    return [
        run
        for run in costs
        if not run.origin.url
        if any(_has_size(drill, run.followers) for drill in drills) or runs.admit(run, _OTHER_SIZE)
    ]


def _has_size(drill: StoredRun, followers: int | None) -> bool:
    return drill.followers in {None, followers}


def _realism(run: StoredRun) -> int:
    """An estimate on a service that hides its k comes last, because it saw only read replicas."""
    if run.kind == ESTIMATE:
        return -1 if run.origin.hides_k else 1
    return 2 if _is_users_workload(run) else 0


def _pass_over(runs: _Runs, run: StoredRun, best: StoredRun) -> None:
    if best.origin.url and not run.origin.url:
        runs.admit(run, _LOCAL)
    elif runs.is_named and not best.origin.url and not _is_same_local_cluster(runs, run, best):
        clause = f"it ran on another cluster than {best.origin.run}"
        runs.admit(run, Obstacle(Why.OTHER_CLUSTER, clause, _ONE_CLUSTER))
    elif _realism(run) < _realism(best):
        clause = f"{best.origin.run} says more about your workload"
        runs.skipped[run] = Obstacle(Why.OUTRANKED, clause)
    else:
        runs.skipped[run] = SUPERSEDED


def _is_same_local_cluster(runs: _Runs, first: StoredRun, second: StoredRun) -> bool:
    ours, theirs = runs.read(first, Run), runs.read(second, Run)
    if ours is None or theirs is None:
        return False
    return has_same_cluster(clusters_of_benchmark(ours), clusters_of_benchmark(theirs))


def _why_incomplete(run: Run) -> Obstacle | None:
    if run.manifest.status != "complete":
        return Obstacle(Why.UNUSABLE, f"it is not complete (its status is {run.manifest.status})")
    return None if run.rows else Obstacle(Why.UNUSABLE, "it has no trials")


def _why_no_writes(run: Run) -> Obstacle | None:
    if {row.operation for row in run.rows} == {"read"}:
        remedy = "Advice requires write latency. Run `quorumeter sweep --workload writes`."
        return Obstacle(Why.UNUSABLE, "it measured only reads", remedy)
    return None


# --- 4. The drills --------------------------------------------------------------------------------


def _choose_drills(runs: _Runs, subject: Subject) -> None:
    for run in sorted(runs.remaining(DRILL), key=lambda run: run.origin.timestamp):
        if runs.is_usable(run) and (drill := runs.read(run, Drill)):
            subject.drills.append(drill)


def _why_uneventful(drill: Drill) -> Obstacle | None:
    if drill.summary.has_fault or drill.summary.lost:
        return None
    return Obstacle(Why.UNUSABLE, "it saw no outage")


# --- 5. The search --------------------------------------------------------------------------------


def _choose_search(runs: _Runs, subject: Subject) -> None:
    """Use the newest complete search that has the cluster's size and the sweep's workload."""
    for run in runs.remaining(SATURATE):
        if subject.search:
            runs.admit(run, SUPERSEDED._replace(remedy="Pass only the one with your SLO."))
        elif search := runs.read(run, SearchRun):
            obstacles = (
                _why_incomplete(search.run),
                _why_unfit(clusters_of_benchmark(search.run), subject, ["--followers"]),
                _why_other_search(search, subject),
            )
            if all(runs.admit(run, obstacle) for obstacle in obstacles):
                subject.search = search


def _why_other_search(search: SearchRun, subject: Subject) -> Obstacle | None:
    manifest = search.run.manifest
    if manifest.custom is None and manifest.settings.workload != "writes":
        remedy = "Advice requires write throughput. Run `quorumeter saturate --workload writes`."
        return Obstacle(Why.UNUSABLE, "it measured a workload with reads", remedy)
    if subject.sweep and (difference := why_other_workload(search.run, subject.sweep)):
        remedy = "Repeat it with the workload and the cluster of the sweep."
        return Obstacle(Why.UNUSABLE, difference, remedy)
    return None


def _why_unfit(run: RunClusters, subject: Subject, options: Collection[str]) -> Obstacle | None:
    """Return how a run's cluster differs from the subject in one of these options."""
    if subject.chaos_runs:
        reference = clusters_of_chaos(subject.chaos_runs[0])
    elif subject.cost:
        reference = clusters_of_cost(subject.cost)
    elif run.specs[0].attached:
        return None
    else:
        return _LOCAL._replace(remedy="")
    for mismatch in mismatches(run, reference):
        if (option := mismatch.difference.option) in options:
            return Obstacle(Why.OTHER_CLUSTER, f"{mismatch.describe()} ({option})")
    return None


# --- 6. The chaos runs ----------------------------------------------------------------------------


def _choose_chaos(runs: _Runs, subject: Subject) -> None:
    """The runs must have the cluster's size and acknowledgment level."""
    at_k: dict[int, list[Chaos]] = {}
    for run, chaos in _with_usual_faults(runs, subject).items():
        summary = chaos.summary
        if not _admit_cluster(runs, run, subject):  # the first run can decide the level
            continue
        quorums = [
            outcome.k
            for outcome in summary.outcomes
            if outcome.k not in at_k or are_equal(summary, at_k[outcome.k][0].summary)
        ]
        if any(summary.run == used.run for used in subject.chaos_runs):
            runs.skipped[run] = Obstacle(Why.UNUSABLE, "it is a copy of another run")
        elif quorums:
            subject.chaos_runs.append(summary)
            for k in quorums:
                at_k.setdefault(k, []).append(chaos)
        else:
            clause = "a newer chaos run has each of its k, but another cluster or other options"
            runs.admit(run, Obstacle(Why.OUTRANKED, clause, "Pass only one of them."))
    subject.chaos = [add_up(equal, k) for k, equal in at_k.items()]


def _admit_cluster(runs: _Runs, run: StoredRun, subject: Subject) -> bool:
    if run.spec is None:
        return False
    return runs.admit(
        run, _why_unfit(RunClusters(run.origin.run, (run.spec,)), subject, MUST_MATCH)
    )


def _with_usual_faults(runs: _Runs, subject: Subject) -> dict[StoredRun, Chaos]:
    """Unusual faults count only on request, or if a local cluster has no other chaos run."""
    usable = {}
    for run in runs.remaining(CHAOS):
        chaos = runs.read(run, Chaos) if _admit_cluster(runs, run, subject) else None
        if chaos and chaos.summary.outcomes:
            usable[run] = chaos
        elif chaos:
            runs.skipped[run] = _NO_FAULT
    usual = [chaos.summary for chaos in usable.values() if not unusual_options(chaos.summary)]
    if not usual and not subject.history:
        return usable
    return {
        run: chaos
        for run, chaos in usable.items()
        if runs.admit(run, _why_unusual(chaos.summary, usual))
    }


def _why_unusual(run: ChaosSummary, usual: Sequence[ChaosSummary]) -> Obstacle | None:
    """An ``--after-ack`` that chaos has asked for is not unusual."""
    if usual and any(outcome.has_too_few_faults for outcome in usual[0].outcomes):
        run = replace(run, is_aimed=False)
    options = unusual_options(run)
    return Obstacle(Why.UNUSABLE, f"it used unusual faults ({options})") if options else None


# --- 7. The rehearsals ----------------------------------------------------------------------------


def _choose_rehearsals(runs: _Runs, subject: Subject, limits: Sequence[Threshold]) -> None:
    if subject.drills:  # a rehearsal chooses the database's downtime, but a drill has measured it
        limits = [limit for limit in limits if limit.quantity != "downtime"]
    longest_s: dict[tuple[int, Fault], float] = {}
    for run in runs.remaining(REHEARSAL):
        obstacle = _why_other_application(run.workload, subject)
        if not (run.planned and runs.admit(run, obstacle)):
            subject.has_other_rehearsals = True
            continue
        k, fault_s, faults, unsupported = run.planned
        subject.unsupported_faults |= unsupported
        unrepeated = {fault for fault in faults if longest_s.get((k, fault), -1.0) < fault_s}
        if faults and not unrepeated:
            runs.skipped[run] = SUPERSEDED
            continue
        if (rehearsal := runs.read(run, RehearsalSummary)) is None:
            continue
        results = [
            rehearsals.judged(result, limits)
            for result in rehearsal.faults
            if result.fault in unrepeated and result.outcome != "not-tested"
        ]
        if not results:
            runs.skipped[run] = _NO_FAULT if unrepeated == faults else SUPERSEDED
            continue
        longest_s |= {(k, result.fault): fault_s for result in results}
        subject.rehearsals.append(replace(rehearsal, faults=results))
        if obstacle:
            subject.warnings.append(literal(f"{run.origin.run} may not apply: {obstacle.clause}."))


def _why_other_application(workload: CustomWorkload | None, subject: Subject) -> Obstacle | None:
    """The application is that whose cost the memo states, or else that of a drill."""
    known: Iterable[CustomWorkload | None] = [subject.application]
    if subject.application is None:
        known = [drill.manifest.plan.workload for drill in subject.drills]
    for other in known:
        if workload and other and (workload.path == other.path or workload.digest == other.digest):
            is_other_command = other.app and other.app != workload.app
            return _OTHER_COMMAND if is_other_command else None
    return Obstacle(Why.OTHER_CLUSTER, "the memo's sweep or drills did not use its locustfile")


# --- What skipped runs still contribute -----------------------------------------------------------


def _keep_setting_runs(runs: _Runs, subject: Subject) -> None:
    """The memo's change leads from the first run's settings, and today's k is the last run's."""
    names = {origin.run for origin in subject.history}
    history = [run for run in runs.all if run.origin.run in names]
    seen = [run.origin.readings[0] for run in history if run not in runs.skipped]
    for run in history[-1:] + history[:1]:
        if run.origin.readings[0] not in seen:
            seen.append(run.origin.readings[0])
            subject.setting_runs.append(run.origin.run)
            del runs.skipped[run]


def _report_skipped_losses(runs: _Runs, subject: Subject) -> None:
    """Warn of lost writes in a drill or chaos run that is not used, but may be of this cluster."""
    for run in runs.all:
        obstacle = runs.skipped.get(run)
        if obstacle and obstacle.why is Why.OTHER_CLUSTER:
            continue
        lost = 0
        if run.kind == CHAOS or (run.kind == DRILL and obstacle):
            lost = _hidden_losses(run, subject)
        if lost:
            subject.skipped_losses.append(run.origin.run)
            clause = obstacle.clause if obstacle else "a newer run has tested the same k"
            subject.warnings.append(
                f"{literal(run.origin.run)} lost {count(lost, 'acknowledged write')}, but that is "
                f"not counted, because {literal(clause)}. If it applies, pass its folder together "
                "with those of the other runs."
            )


def _report_skipped_rehearsal(runs: _Runs, subject: Subject) -> None:
    """If the memo knows no application, the newest rehearsal may still be of the user's."""
    if subject.application or subject.rehearsals or not subject.has_other_rehearsals:
        return
    stored = (run for run in runs.all if run.kind == REHEARSAL)
    newest = next(run for run in stored if run.origin.engine == subject.engine)
    rehearsal = runs.read(newest, RehearsalSummary)
    if rehearsal and any(rehearsals.is_failure(each, rehearsal.k) for each in rehearsal.faults):
        subject.warnings.append(
            f"{literal(newest.origin.run)} failed, but that is not counted, because "
            f"{literal(runs.skipped[newest].clause)}. If it applies, pass its folder together "
            "with those of the other runs."
        )


def _hidden_losses(run: StoredRun, subject: Subject) -> int:
    """A loss at k=0 is expected, and other values of ``--set`` may have fixed one above it."""
    try:
        results = run.read()
    except UsageError:
        return 0
    if isinstance(results, Drill):
        return results.summary.lost
    if not isinstance(results, Chaos):
        return 0
    summary = results.summary
    settled = {0} | {
        outcome.k
        for used in subject.chaos
        for outcome in used.outcomes
        if outcome.lost or used.cluster.settings != summary.cluster.settings
    }
    return sum(outcome.lost for outcome in summary.outcomes if outcome.k not in settled)
