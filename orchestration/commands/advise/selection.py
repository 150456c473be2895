"""Decides which runs describe one cluster of each engine, and why the others do not; pure.

The *subject* of an engine is the cluster that was measured last. Existing clusters take precedence
over local ones. Every other run is compared with the subject. If the user names the runs, a
mismatch gives an error or a warning, and otherwise the run is skipped. A skipped run that lost
writes still gets a warning, unless it is known to be of another cluster.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple, TypeVar

from msgspec.structs import replace

from orchestration.commands.advise.joining import (
    MUST_MATCH,
    RunClusters,
    clusters_of_benchmark,
    clusters_of_chaos,
    clusters_of_cost,
    has_same_cluster,
    mismatches,
    unusual_options,
    why_other_workload,
)
from orchestration.commands.advise.load import deciding_sweep, is_users_own
from orchestration.commands.advise.stored import (
    AnyRun,
    CostRun,
    Drill,
    Origin,
    hidden_quorum,
    origin_of,
)
from orchestration.commands.chaos.results import ChaosSummary, QuorumOutcome
from orchestration.commands.estimate.report import EstimateRun
from orchestration.commands.rehearsal.summary import RehearsalSummary
from orchestration.commands.saturate.results import SearchRun
from orchestration.commands.sweep import results as sweep_results
from orchestration.config.custom_workload import CustomWorkload
from orchestration.config.limits import format_quorums
from orchestration.engines.interface.identity import Relation
from orchestration.engines.interface.managers import service_named
from orchestration.engines.interface.unknown import (
    HiddenQuorum,
)
from orchestration.errors import UsageError
from orchestration.findings.configurations import valid_among
from orchestration.report.markup import literal
from orchestration.runs.engines import recorded_engine
from orchestration.runs.records import Run
from orchestration.text import count

# Runs of the first version have no workload, and only wrote.
WRITES_ONLY: Final = {"", "writes"}

Kind = TypeVar("Kind")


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


_NO_SUBJECT: Final = Obstacle(Why.OTHER_CLUSTER, "the advice is on a cluster of another engine")
_LOCAL: Final = Obstacle(Why.OTHER_CLUSTER, "it ran on a local cluster")
_NO_STAND_IN: Final = Obstacle(
    Why.OTHER_CLUSTER, "it ran on a local cluster, and yours hides its k"
)
_OUTDATED: Final = Obstacle(Why.OUTRANKED, "the service's replication has changed since")
SUPERSEDED: Final = Obstacle(Why.SUPERSEDED, "newer runs take precedence")


@dataclass
class Subject:
    """The runs that are used for one engine.

    Attributes:
        chaos: each has only the outcomes that are used, so that no two have the same k.
        rehearsals: likewise, each has only the faults that no newer one has decided at its k.
        standing_rehearsals: every rehearsal, used or not, without the faults that a newer one has
            decided at the same k and with the same locustfile. The memo reports their bad news.
        own_rehearsals: those of them that ran the memo's application. Only they can support a k.
        history: every run on the existing cluster, used or not.
        unused_estimate: the engine's newest estimate, if a sweep gives the cost.
        skipped_losses: the names of skipped runs that lost writes, and may be of this cluster.
    """

    engine: str
    cost: CostRun | None = None
    search: SearchRun | None = None
    chaos: list[ChaosSummary] = field(default_factory=list)
    drills: list[Drill] = field(default_factory=list)
    rehearsals: list[RehearsalSummary] = field(default_factory=list)
    standing_rehearsals: list[RehearsalSummary] = field(default_factory=list)
    own_rehearsals: list[RehearsalSummary] = field(default_factory=list)
    history: list[Origin] = field(default_factory=list)
    unused_estimate: EstimateRun | None = None
    warnings: list[str] = field(default_factory=list)
    skipped_losses: list[str] = field(default_factory=list)

    @property
    def sweep(self) -> Run | None:
        return self.cost if isinstance(self.cost, Run) else None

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
    subjects: list[Subject]
    skipped: dict[Path, Obstacle]


def select(
    newest_first: Mapping[Path, AnyRun], *, is_named: bool, rate_per_s: float | None = None
) -> Selection:
    """Raises `UsageError` if a run that the user has named cannot be used.

    A sweep that decides the user's ``rate_per_s`` is preferred to all others.
    """
    return _Selector(newest_first, rate_per_s, is_named=is_named).select()


class _Selector:
    def __init__(
        self, runs: Mapping[Path, AnyRun], rate_per_s: float | None, *, is_named: bool
    ) -> None:
        self._runs, self._is_named = dict(runs), is_named
        self._rate_per_s = rate_per_s
        self._origins = _origins_of(runs)
        self._outdated = {path for path, run in runs.items() if _is_outdated(run, self._origins)}
        self._skipped: dict[Path, Obstacle] = {}

    def select(self) -> Selection:
        engines = dict.fromkeys(origin.engine for origin in reversed(self._origins.values()))
        subjects = [Subject(engine) for engine in engines]
        for subject in subjects:
            self._add_cost(subject)
            self._add_drills(subject)
        if not self._is_named:
            subjects = self._preferred(subjects)
        for subject in subjects:
            if subject.hidden:
                self._skip_local_runs(subject)
            self._add_search(subject)
            self._add_chaos(subject)
            self._add_rehearsals(subject)
            subject.standing_rehearsals = _standing([*self._of(subject, RehearsalSummary).values()])
            subject.own_rehearsals = [
                run
                for run in subject.standing_rehearsals
                if _is_own(run, subject, is_named=self._is_named)
            ]
            self._report_skipped_losses(subject)
        advised = {subject.engine for subject in subjects}
        for path, origin in self._origins.items():
            if advised and origin.engine not in advised:
                self._skipped[path] = _NO_SUBJECT
        return Selection(subjects, self._skipped)

    def _of(self, subject: Subject, *kinds: type[Kind]) -> dict[Path, Kind]:
        return {
            path: run
            for path, run in self._runs.items()
            if isinstance(run, kinds) and self._origins[path].engine == subject.engine
        }

    def _admits(self, path: Path, obstacle: Obstacle | None) -> bool:
        if path in self._outdated:
            self._skipped[path] = _OUTDATED
            return False
        if obstacle and self._is_named and obstacle.remedy:
            raise UsageError(f"{path} cannot be used: {obstacle.clause}. {obstacle.remedy}")
        if obstacle and not self._is_named:
            self._skipped[path] = obstacle
            return False
        self._skipped.pop(path, None)
        return True

    def _preferred(self, subjects: Sequence[Subject]) -> list[Subject]:
        """Return the existing clusters with a cost, or else whatever the user ran last."""
        with_cost = [subject for subject in subjects if subject.cost]
        if existing := [subject for subject in with_cost if subject.history]:
            return existing
        for path, run in self._runs.items():
            if any(run is subject.cost for subject in with_cost):
                break
            if isinstance(run, Drill) and not _why_uneventful(run):
                alone = Subject(self._origins[path].engine)
                self._skipped |= dict.fromkeys(self._of(alone, Run).keys() - self._outdated, _LOCAL)
                self._add_drills(alone)
                return [alone]
        return with_cost

    def _history_of(self, anchor: Origin) -> list[Origin]:
        """Return the runs that are linked to this one, also by way of others."""
        history = [anchor]
        others = [
            origin
            for path, origin in self._origins.items()
            if path not in self._outdated
            if origin.url and origin.engine == anchor.engine and origin != anchor
        ]
        while linked := [origin for origin in others if not _why_elsewhere(origin, history)]:
            history.append(linked[0])
            others.remove(linked[0])
        return history

    def _add_cost(self, subject: Subject) -> None:
        usable = {
            path: run
            for path, run in self._runs.items()
            if isinstance(run, CostRun)
            and self._origins[path].engine == subject.engine
            and self._admits(path, _why_no_writes(run) or _why_incomplete(run))
        }
        if not usable:
            return
        latest_path = max(usable, key=lambda path: bool(self._origins[path].url))
        latest = usable[latest_path]
        if self._origins[latest_path].url:
            subject.history = self._history_of(self._origins[latest_path])
        alike = [
            run
            for run in usable.values()
            if not _why_elsewhere(origin_of(run), subject.history)
            and has_same_cluster(clusters_of_cost(run), clusters_of_cost(latest))
        ]
        deciding = None
        if self._rate_per_s and len(alike) > 1:
            sweeps = [run for run in alike if isinstance(run, Run)]
            deciding = deciding_sweep(sweeps, self._rate_per_s)
        quality = partial(_quality, deciding=deciding)
        subject.cost = max(alike, key=quality) if len(alike) > 1 else latest
        if subject.sweep:
            subject.unused_estimate = next(iter(self._of(subject, EstimateRun).values()), None)
        for path, run in usable.items():
            if run is not subject.cost:
                obstacle = _why_outranked(run, subject.cost, subject.history, quality)
                remedy = "Pass only one sweep or estimate per engine."
                self._admits(path, obstacle._replace(remedy=remedy))

    def _add_drills(self, subject: Subject) -> None:
        drills = self._of(subject, Drill)
        for path, drill in drills.items():
            fits = not _why_uneventful(drill) and not _why_other_size(drill, subject.cost)
            if not subject.history and path not in self._outdated and (fits or self._is_named):
                subject.history = self._history_of(self._origins[path])
        for path, drill in drills.items():
            if subject.history:
                obstacle = _why_elsewhere(self._origins[path], subject.history)
            else:
                obstacle = _why_other_size(drill, subject.cost)
            if self._is_named and subject.cost and not origin_of(subject.cost).url:
                obstacle = obstacle or _why_other_size(drill, subject.cost)
            if self._admits(path, _why_uneventful(drill)) and self._admits(path, obstacle):
                subject.drills.append(drill)
                if obstacle:
                    warning = f"{drill.summary.run} may not apply: {obstacle.clause}."
                    subject.warnings.append(literal(warning))
        subject.drills.sort(key=lambda drill: origin_of(drill).timestamp)

    def _skip_local_runs(self, subject: Subject) -> None:
        """Even on request, because it is not known which of their k would apply."""
        for path, run in self._of(subject, Run, SearchRun, ChaosSummary).items():
            if not self._origins[path].url:
                self._skipped[path] = _NO_STAND_IN
                del self._runs[path]
                if run is subject.cost:
                    subject.cost = None

    def _add_search(self, subject: Subject) -> None:
        for path, search in self._of(subject, SearchRun).items():
            obstacles = (
                _why_incomplete(search.run),
                _why_unfit(clusters_of_benchmark(search.run), subject, ["--followers"]),
                _why_other_search(search, subject),
            )
            if all(self._admits(path, obstacle) for obstacle in obstacles):
                subject.search = search

    def _add_chaos(self, subject: Subject) -> None:
        runs = self._of(subject, ChaosSummary)
        for path, run in runs.items():
            if self._fits(path, run, subject) and self._admits(path, _why_unusual(run, runs)):
                self._add_outcomes(path, run, subject)
        # Unusual faults say more about a local cluster than none.
        for path, run in runs.items():
            if not subject.chaos and not subject.history and self._fits(path, run, subject):
                self._add_outcomes(path, run, subject)
        used = {run.run for run in subject.chaos}
        for path, run in runs.items():
            if run.run not in used and path not in self._skipped:
                clause = "an older run lost data, or has more failovers"
                self._admits(path, Obstacle(Why.OUTRANKED, clause))

    def _fits(self, path: Path, run: ChaosSummary, subject: Subject) -> bool:
        obstacle = _why_unfit(clusters_of_chaos(run), subject, MUST_MATCH)
        if obstacle is None and run.cluster.attached:
            obstacle = _why_elsewhere(self._origins[path], subject.history)
        if obstacle is None and not run.outcomes:
            obstacle = Obstacle(Why.UNUSABLE, "no fault was completed")
        return self._admits(path, obstacle)

    def _add_outcomes(self, path: Path, run: ChaosSummary, subject: Subject) -> None:
        used = {part.outcomes[0].k: part for part in subject.chaos}
        is_used = False
        for outcome in run.outcomes:
            part = replace(run, outcomes=[outcome])
            newer = used.get(outcome.k)
            if newer and self._is_named:
                clause = f"it is a second chaos run of {run.engine} at k={outcome.k}"
                self._admits(path, Obstacle(Why.SUPERSEDED, clause, "Pass only one."))
            if newer is None or _outweighs(part, newer):
                used[outcome.k], is_used = part, True
        subject.chaos = [*used.values()]
        self._admits(path, None if is_used else SUPERSEDED)

    def _add_rehearsals(self, subject: Subject) -> None:
        """A newer result replaces an older one, which is usually from before a fix."""
        for path, run in self._of(subject, RehearsalSummary).items():
            decided = {
                result.fault
                for newer in subject.rehearsals
                if newer.k == run.k
                for result in newer.faults
            }
            faults = [
                result
                for result in run.faults
                if result.lost or not (result.is_undecided or result.fault in decided)
            ]
            obstacle = _why_other_application(run, subject)
            if obstacle is None and not faults:
                obstacle = SUPERSEDED if decided else Obstacle(Why.UNUSABLE, "it is inconclusive")
            if self._admits(path, obstacle):
                subject.rehearsals.append(replace(run, faults=faults))

    def _report_skipped_losses(self, subject: Subject) -> None:
        shown = {outcome.k for run in subject.chaos for outcome in run.outcomes if outcome.lost}
        lost = {path: drill.summary.lost for path, drill in self._of(subject, Drill).items()}
        skipped, where = dict(self._skipped), {}
        for path, run in self._of(subject, ChaosSummary).items():
            hidden = [
                outcome for outcome in run.outcomes if outcome.lost and outcome.k not in shown
            ]
            lost[path] = sum(outcome.lost for outcome in hidden)
            if hidden and path not in skipped:  # the run is used at other k
                skipped[path] = Obstacle(Why.SUPERSEDED, "newer runs have tested the same k")
                where[path] = f" at k={format_quorums(outcome.k for outcome in hidden)}"
        for path, obstacle in skipped.items():
            if lost.get(path) and obstacle.why is not Why.OTHER_CLUSTER:
                name = self._origins[path].run
                subject.skipped_losses.append(name)
                subject.warnings.append(
                    f"{literal(name)} lost {count(lost[path], 'acknowledged write')}"
                    f"{where.get(path, '')}, but was skipped, because {literal(obstacle.clause)}. "
                    "If it applies, pass its folder together with those of the other runs."
                )


def _origins_of(newest_first: Mapping[Path, AnyRun]) -> dict[Path, Origin]:
    """Give the runs of one existing cluster one engine, that of its newest sweep or estimate.

    A sweep of Valkey at a ``redis://`` address is stored as Redis, while a drill asks the server.
    """
    origins = {path: origin_of(run) for path, run in newest_first.items()}
    anchors: list[Origin] = []
    costs_first = sorted(origins, key=lambda path: not isinstance(newest_first[path], CostRun))
    for path in costs_first:
        origin = origins[path]
        probe = recorded_engine(origin.engine).probe
        if not origin.url or not probe:
            continue
        family = [anchor for anchor in anchors if recorded_engine(anchor.engine).probe == probe]
        if matching_anchors := [
            anchor for anchor in family if not _why_elsewhere(origin, [anchor])
        ]:
            origins[path] = origin._replace(engine=matching_anchors[0].engine)
        elif isinstance(newest_first[path], CostRun):
            anchors.append(origin)
        elif family and all(anchor.engine != origin.engine for anchor in family):
            origins[path] = origin._replace(engine=family[0].engine)  # it may be of that cluster
    return origins


def _why_elsewhere(origin: Origin, history: Sequence[Origin]) -> Obstacle | None:
    """Return None if a run is of the existing cluster with this history, or if there is none."""
    if not history:
        return None
    if not origin.url:
        return _LOCAL
    relations = {origin.identity.relation_to(other.identity) for other in history}
    if Relation.OTHER in relations:
        return Obstacle(Why.OTHER_CLUSTER, f"it ran on another cluster than {history[0].run}")
    if Relation.SAME not in relations:
        return Obstacle(Why.UNPROVEN_CLUSTER, f"it used another address than {history[0].run}")
    return None


def _is_outdated(run: AnyRun, origins: Mapping[Path, Origin]) -> bool:
    """Whether a service has gained or lost its visible standby, as with its high availability."""
    origin = origin_of(run)
    if not service_named(origin.readings[0].manager):
        return False
    if origin.hides_k and isinstance(run, Run) and any(row.k for row in run.rows):
        return False  # the user has a way to change k
    same_cluster = [other for other in origins.values() if not _why_elsewhere(other, [origin])]
    return max(same_cluster, key=lambda other: other.timestamp).hides_k != origin.hides_k


def _why_incomplete(run: CostRun) -> Obstacle | None:
    if isinstance(run, EstimateRun):
        return None
    if run.manifest.status != "complete":
        return Obstacle(Why.UNUSABLE, f"it is not complete (its status is {run.manifest.status})")
    return None if run.rows else Obstacle(Why.UNUSABLE, "it has no trials")


def _why_no_writes(run: CostRun) -> Obstacle | None:
    if isinstance(run, Run) and {row.operation for row in run.rows} == {"read"}:
        remedy = "Advice requires write latency. Run `quorumeter sweep --workload writes`."
        return Obstacle(Why.UNUSABLE, "it measured only reads", remedy)
    return None


def _why_uneventful(drill: Drill) -> Obstacle | None:
    summary = drill.summary
    if summary.has_fault or summary.lost:
        return None
    return Obstacle(Why.UNUSABLE, "it saw no outage")


def _why_other_size(drill: Drill, cost: CostRun | None) -> Obstacle | None:
    """A local sweep can stand in for a cluster of its own size."""
    followers = drill.manifest.revealed.followers
    if cost is None or followers in {None, clusters_of_cost(cost).specs[0].followers}:
        return None
    clause = f"its cluster size differs from that of {origin_of(cost).run}"
    return Obstacle(Why.OTHER_CLUSTER, clause)


class _Quality(NamedTuple):
    """``realism`` is 0 for a synthetic load, 1 for an estimate, and 2 for the user's workload.

    It is -1 for an estimate on a service that hides its k, whose read replicas cannot count.
    """

    decides_rate: bool
    has_every_cost: bool
    realism: int


def _quality(run: CostRun, deciding: Run | None) -> _Quality:
    if isinstance(run, EstimateRun):
        is_useful = not origin_of(run).hides_k
        return _Quality(
            decides_rate=False, has_every_cost=is_useful, realism=1 if is_useful else -1
        )
    summary = sweep_results.summarise(run)
    costs = [
        # An overload is a clear result too, which no quieter sweep may hide.
        "p50" in valid_among(configuration.added_ms) or configuration.kept_up in {"no", "doubtful"}
        for configuration in summary.configurations
        if configuration.k > summary.configurations[0].k
    ]
    return _Quality(
        decides_rate=run is deciding,
        has_every_cost=bool(costs) and all(costs) and not summary.doubt,
        realism=2 if is_users_own(run) else 0,
    )


def _why_outranked(
    run: CostRun, winner: CostRun, history: Sequence[Origin], quality: Callable[[CostRun], _Quality]
) -> Obstacle:
    if elsewhere := _why_elsewhere(origin_of(run), history):
        return elsewhere
    name = origin_of(winner).run
    ours, theirs = quality(run), quality(winner)
    if theirs.decides_rate and not ours.decides_rate:
        return Obstacle(Why.OUTRANKED, f"{name} says more about your rate")
    if theirs.has_every_cost and not ours.has_every_cost:
        return Obstacle(Why.OUTRANKED, f"only {name} has a clear cost for every k")
    if ours.realism < 0 <= theirs.realism:
        return Obstacle(Why.OUTRANKED, "it saw only read replicas")
    if ours < theirs:
        return Obstacle(Why.OUTRANKED, f"{name} measured your own workload")
    return SUPERSEDED


def _why_unfit(run: RunClusters, subject: Subject, options: Collection[str]) -> Obstacle | None:
    """Return how a run's cluster differs from the subject in one of these options."""
    if subject.chaos:
        reference = clusters_of_chaos(subject.chaos[0])
    elif subject.cost:
        reference = clusters_of_cost(subject.cost)
    elif run.specs[0].attached:
        return None
    else:
        return _LOCAL
    for mismatch in mismatches(run, reference):
        if (option := mismatch.difference.option) in options:
            return Obstacle(Why.OTHER_CLUSTER, f"{mismatch.describe()} ({option})")
    return None


def _why_other_search(search: SearchRun, subject: Subject) -> Obstacle | None:
    manifest = search.run.manifest
    origin = origin_of(search)
    if manifest.custom is None and manifest.settings.workload not in WRITES_ONLY:
        remedy = "Advice requires write throughput. Run `quorumeter saturate --workload writes`."
        return Obstacle(Why.UNUSABLE, "it measured a workload with reads", remedy)
    remedy = "Repeat it with the workload and the cluster of the sweep."
    if subject.sweep and (difference := why_other_workload(search.run, subject.sweep)):
        return Obstacle(Why.UNUSABLE, difference, remedy)
    if origin.url and (elsewhere := _why_elsewhere(origin, subject.history)):
        return elsewhere._replace(remedy=remedy)
    if subject.search:
        return SUPERSEDED._replace(remedy="Pass only the one with your SLO.")
    return None


def _why_other_application(run: RehearsalSummary, subject: Subject) -> Obstacle | None:
    workloads = [drill.manifest.plan.workload for drill in subject.drills]
    workloads.append(subject.sweep.manifest.custom if subject.sweep else subject.application)
    if any(_is_same_locustfile(workload, run.workload) for workload in filter(None, workloads)):
        return None
    return Obstacle(Why.OTHER_CLUSTER, "neither the sweep nor a drill used its locustfile")


def _is_own(run: RehearsalSummary, subject: Subject, *, is_named: bool) -> bool:
    """Whether a rehearsal ran the application whose cost the memo states, if it states one."""
    measured = subject.application
    if measured is None:
        return is_named or not _why_other_application(run, subject)
    has_same_file = _is_same_locustfile(measured, run.workload)
    if not measured.app:
        return has_same_file
    return measured.app == run.app and (has_same_file or is_named)


def _is_same_locustfile(first: CustomWorkload, second: CustomWorkload) -> bool:
    return first.path == second.path or first.digest == second.digest


def _standing(newest_first: Sequence[RehearsalSummary]) -> list[RehearsalSummary]:
    """No repetition excuses the database's loss of a write."""
    standing = []
    for index, run in enumerate(newest_first):
        repeated = {
            result.fault
            for newer in newest_first[:index]
            if newer.k == run.k and _is_same_locustfile(newer.workload, run.workload)
            for result in newer.faults
            if not result.is_undecided
        }
        faults = [result for result in run.faults if result.lost or result.fault not in repeated]
        standing.append(replace(run, faults=faults))
    return standing


def _why_unusual(run: ChaosSummary, newest_first: Mapping[Path, ChaosSummary]) -> Obstacle | None:
    """An ``--after-ack`` that chaos has asked for is not unusual."""
    usual = [other for other in newest_first.values() if not unusual_options(other)]
    if usual and any(outcome.has_too_few_faults for outcome in usual[0].outcomes):
        run = replace(run, is_aimed=False)
    options = unusual_options(run)
    return Obstacle(Why.UNUSABLE, f"it used unusual faults ({options})") if options else None


def _outweighs(older: ChaosSummary, newer: ChaosSummary) -> bool:
    """Whether an older outcome on the same cluster has worse news, or more of the same news."""
    if not has_same_cluster(clusters_of_chaos(older), clusters_of_chaos(newer)):
        return False
    (old,), (new,) = older.outcomes, newer.outcomes
    if _bad_news(old) != _bad_news(new):
        return _bad_news(old) > _bad_news(new)
    return old.faults > new.faults and old.outages.keys() >= new.outages.keys()


def _bad_news(outcome: QuorumOutcome) -> tuple[bool, ...]:
    return outcome.lost > 0, outcome.verdict == "violated", outcome.is_blocked
