"""Measures the trials of a run on its clusters.

An experiment is a `Course`: it decides which trials to measure, and in which order. Starting and
stopping the clusters, and the record of the run, are the same for all experiments.
"""

from __future__ import annotations

import math
from collections import Counter, deque
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from itertools import groupby
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from orchestration.compat import renamed
from orchestration.config.scenario import (
    BURN_IN,
    TRIAL_OVERHEAD_S,
    burn_ins,
    expected_loading_s,
    expected_trial_s,
    plan,
)
from orchestration.engines.capabilities import ReportsWaits, SetsQuorum
from orchestration.errors import ClusterError, ExitCode, QuorumeterError
from orchestration.runs.folder import RunFolder, RunStatus, timestamp, write_manifest
from orchestration.runs.reasons import Code, Reason
from orchestration.runs.records import TrialRow
from orchestration.system.interrupt import Interrupted
from orchestration.system.processes import Cores
from orchestration.text import count
from orchestration.trials.locust import LoadgenError
from orchestration.trials.machine import TrialWatch
from orchestration.trials.row import append_row, at_quorum, empty_result, reason_fields, trial_row

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable

    from orchestration.config.request import SweepRequest
    from orchestration.config.scenario import PlannedTrial, Scenario
    from orchestration.engines.protocol import Cluster
    from orchestration.engines.spec import ClusterSpec
    from orchestration.engines.status import ClusterInfo
    from orchestration.load.contract.results import TrialResult
    from orchestration.runner.clusters import ClusterGroup
    from orchestration.runner.progress import Progress
    from orchestration.trials.locust import TrialRunner
    from orchestration.trials.machine import Observations

    Course = Callable[["Measurement"], None]
    """What an experiment does between the start of the clusters and their end: it calls
    `Measurement.measure` for one trial after the other."""


# All trials of a run share these; an attached cluster may have changed them before a resumption.
_CLUSTER_FACTS = ("ack", "delay_ms", "delay_model")


@dataclass(frozen=True, slots=True)
class Ending:
    """How a run ended.

    The exit code is that of the command, or None if the verdict decides. The message is one
    sentence for the user, or empty.
    """

    status: RunStatus
    exit_code: int | None = None
    message: str = ""


@dataclass(frozen=True, slots=True)
class Session:
    """A run to carry out, or to finish.

    Attributes:
        request: where the cluster is, if it is attached.
        done: trials that were measured before.
        repeated: trials whose spoilt attempts were set aside before, once for each attempt.
        announcement: the sentence that says how long the run will take.
    """

    request: SweepRequest
    scenario: Scenario
    run: RunFolder
    manifest: dict[str, Any]
    cores: Cores = Cores()  # noqa: RUF009 - it is frozen
    done: tuple[PlannedTrial, ...] = ()
    repeated: tuple[PlannedTrial, ...] = ()
    announcement: str = ""


class _LoadRun(NamedTuple):
    """A run of the load generator, and what the cluster reports of it.

    Attributes:
        waits: only in a quick sweep, see `Cluster.waits`.
        failure: why the load generator left no result; else empty.
    """

    started_at: str
    result: TrialResult
    observed: Observations
    waits: Counter[tuple[int, float]]
    failure: str


class Measurement:
    """The trials of one run, from its clusters' start to their end.

    Args:
        session: what to measure; its manifest is completed here.
        clusters: started and stopped here.
        run_trial: the load generator.
        progress: shows what happens.
        held: holds back a stop signal while the cluster is stopped.
        now: time of day.
    """

    def __init__(
        self,
        session: Session,
        clusters: ClusterGroup,
        *,
        run_trial: TrialRunner,
        progress: Progress,
        held: Callable[[], AbstractContextManager[None]] = nullcontext,
        now: Callable[[], datetime] = lambda: datetime.now(UTC),
    ) -> None:
        self.scenario = session.scenario
        self.progress = progress
        self.done = frozenset(session.done)
        self.trials_done = len(self.done)
        self.repeats = Counter(session.repeated)
        """How many attempts at each trial of the plan were spoilt, and set aside."""
        self._clusters = clusters
        self._run = session.run
        self._announcement = session.announcement
        self._engine = session.scenario.engine
        self._manifest = session.manifest
        self._run_trial = run_trial
        self._held = held
        self._now = now
        self._stop_problem = ""
        self._has_stopped = False
        self._facts: dict[ClusterSpec, ClusterInfo] = {}
        self._watches: dict[ClusterSpec, TrialWatch] = {}
        self._shared: dict[PlannedTrial, _LoadRun] = {}

    def execute(self, course: Course) -> Ending:
        """Run a course; in any case stop the clusters and complete the manifest."""
        write_manifest(self._run, self._manifest)
        ending = Ending("failed", ExitCode.INTERNAL)
        try:
            ending = self._execute(course)
        except Interrupted as interrupt:
            if not self._has_stopped:  # the signal came before `_execute` could stop them
                self._stop_clusters()
            ending = Ending(
                "interrupted",
                interrupt.exit_code,
                f"The run was {interrupt} after {count(self.trials_done, 'trial')}.",
            )
        except QuorumeterError as problem:
            ending = Ending("failed", problem.exit_code, str(problem))
        finally:
            if self._stop_problem:
                ending = replace(ending, message=f"{ending.message} {self._stop_problem}".strip())
            with self._held():
                self._manifest["status"] = ending.status
                self._manifest["finished_at"] = timestamp(self._now())
                self._manifest["message"] = ending.message
                write_manifest(self._run, self._manifest)
        return ending

    def measure(self, trial: PlannedTrial) -> dict[str, Any]:
        """Run one trial, write its row, and return it."""
        row = self.run(trial)
        self.keep(row)
        return row

    def run(self, trial: PlannedTrial) -> dict[str, Any]:
        """Like `measure`, but the caller decides to `keep` the row or to `set_aside` it."""
        kind = self.scenario.cluster_of(trial)
        cluster = self._clusters.use(kind)
        self.progress.trial_started(trial, self.trials_done)
        planned = self.scenario.run_of(trial)
        run = self._shared.get(planned) or self._load(planned, cluster, kind)
        result = run.result
        if self.scenario.is_quick:
            self._shared[planned] = run
            result = at_quorum(result, trial.k, run.waits)
        facts = self._facts[kind]
        row = trial_row(self.scenario, trial, result, facts, run.observed, run.started_at)
        if run.failure:
            row |= reason_fields(Reason(Code.LOAD_FAILED, {"text": run.failure}), row["engine"])
        return row

    def keep(self, row: dict[str, Any]) -> None:
        append_row(self._run.rows, row)
        renamed.link_rows(self._run.rows)
        self.trials_done += 1

    def set_aside(self, trial: PlannedTrial, row: dict[str, Any]) -> None:
        """Write the row of a trial that does not count: a burn-in, or a spoilt attempt."""
        append_row(self._run.set_aside, row)
        if trial.attempt != BURN_IN:
            self.repeats[trial] += 1
        self.progress.trial_set_aside(trial, row)

    def check_leader(self) -> None:
        """Raise `ClusterError` if the leader is gone after the last trial."""
        try:
            self._clusters.used.check()
        except ClusterError as problem:
            raise ClusterError(
                f"The run cannot continue because the {self._engine.leader_noun} is unreachable "
                f"({str(problem).removesuffix('.')}). {self._where_logs_are()}"
            ) from problem

    def _where_logs_are(self) -> str:
        if self.scenario.cluster.place == "attached":
            return "Its log may show the cause."
        return f"Its log in {self._run.node_logs} may show the cause."

    def _execute(self, course: Course) -> Ending:
        try:
            if self._announcement:
                self.progress.say(self._announcement)
            action = "Connecting to" if self.scenario.cluster.place == "attached" else "Starting"
            self.progress.say(f"{action} the cluster ({self.scenario.engine.display_name}).")
            self._clusters.start()
            self._note_clusters()
            course(self)
        finally:
            self._stop_clusters()
        return Ending("complete")

    def _stop_clusters(self) -> None:
        """Stop the clusters; a failure is only noted, since the measured trials stay valid."""
        with self._held():
            self._has_stopped = True
            try:
                self._clusters.stop()
            except ClusterError as problem:
                self._stop_problem = str(problem)

    def _load(self, trial: PlannedTrial, cluster: Cluster, kind: ClusterSpec) -> _LoadRun:
        if isinstance(cluster, SetsQuorum):
            cluster.set_quorum(trial.k)
        watch = self._watches.get(kind)
        if watch is None:
            attached = self._engine if self.scenario.cluster.place == "attached" else None
            watch = self._watches[kind] = TrialWatch(cluster, attached)
        started_at, failure = timestamp(self._now()), ""
        before = self._waits(cluster)
        watch.begin()
        try:
            result = self._run_trial(
                trial,
                cluster.leader_url,
                self._run.trial(trial),
                self.progress.row,
                watch.sample,
            )
        except LoadgenError as error:
            self.progress.say(str(error))
            result, failure = empty_result(), error.reason
        self.progress.comparing()
        observed = watch.observations(result)  # once the followers have acknowledged all writes
        return _LoadRun(started_at, result, observed, self._waits(cluster) - before, failure)

    def _waits(self, cluster: Cluster) -> Counter[tuple[int, float]]:
        is_needed = self.scenario.is_quick
        return cluster.waits() if is_needed and isinstance(cluster, ReportsWaits) else Counter()

    def _note_clusters(self) -> None:
        before = {name: self._manifest.get(name) for name in _CLUSTER_FACTS}
        for kind in self._clusters:
            self._facts[kind] = self._clusters.use(kind).info()
        cluster, facts = self._clusters.used, self._facts[kind]
        acks = dict.fromkeys(found.ack for found in self._facts.values())
        self._manifest["ack"] = " and ".join(acks)
        self._manifest["leader_url"] = cluster.leader_url
        self._manifest["follower_urls"] = list(cluster.follower_urls.values())
        self._manifest["delay_ms"] = list(facts.delay_ms) if facts.delay_ms else None
        self._manifest["delay_model"] = facts.delay_model
        self._manifest["links"] = msgspec.to_builtins(facts.links)
        more = {
            "engine_version": facts.version,
            "engine_program": facts.program,
            "relay_ms": facts.relay_ms,
            "follower_names": facts.follower_names or None,
            "left_out_names": facts.left_out_names or None,
        }
        self._manifest |= {name: value for name, value in more.items() if value not in {"", None}}
        if self.done:
            self._check_same_clusters(before)
        write_manifest(self._run, self._manifest)

    def _check_same_clusters(self, before: dict[str, Any]) -> None:
        """Refuse to resume on a changed cluster: trials of both cannot be averaged."""
        noted = {name: value for name, value in before.items() if value is not None}
        changed = [name for name, value in noted.items() if self._manifest[name] != value]
        sizes = [len(self._clusters.use(kind).follower_urls) for kind in self._clusters]
        if changed or sizes != [kind.followers for kind in self._clusters]:
            self._manifest |= noted
            raise ClusterError(
                "The run cannot be resumed because the cluster's size, acknowledgment mode or link "
                "delays have changed. Restore the cluster's settings, or start a new run."
            )


# --------------------------------------------------------------------------------------------------
# The course of a sweep: a burn-in, then the trials of its plan, block by block.
#
# A trial that load generator or machine spoilt is measured again: else one late trial of thirty
# would cost its k all latencies. If 3% of all trials are spoilt, all of six k have valid figures in
# 58% of sweeps with 3 trials, and in 3% of those with 20; with repeats, in more than 99%.
#
# What the store does is a result, however bad, and is never measured again: repeating slow trials
# until one is quick would only flatter the store.

MOST_REPEATS: Final = 2
"""How often one trial is measured again at most."""
REPEATED_SHARE: Final = 0.2
"""How many trials are measured again at most, as a share of the plan. If more are spoilt, the
machine is not fit for the measurement, and the report should say so."""


def expected_measuring_s(scenario: Scenario, done: Collection[PlannedTrial]) -> float:
    """Return how long the missing trials of a sweep should take, with their burn-ins."""
    missing = [trial for trial in plan(scenario) if trial not in done]
    in_use = {scenario.cluster_of(trial) for trial in missing}
    warming = [trial for trial in burn_ins(scenario) if scenario.cluster_of(trial) in in_use]
    runs = {scenario.run_of(trial) for trial in (*warming, *missing)}
    trials_s = sum(expected_trial_s(scenario, run.k) + TRIAL_OVERHEAD_S for run in runs)
    return expected_loading_s(scenario) + trials_s


def in_plan_order(measurement: Measurement) -> None:
    """Measure all missing trials of the plan, after a burn-in on each cluster."""
    scenario = measurement.scenario
    trials = plan(scenario)
    missing = [trial for trial in trials if trial not in measurement.done]
    in_use = {scenario.cluster_of(trial) for trial in missing}
    # A quick sweep stays quick: to repeat all of it is as easy.
    most_repeats = 0 if scenario.is_quick else math.ceil(REPEATED_SHARE * len(trials))
    expected_s = expected_measuring_s(scenario, measurement.done)
    with measurement.progress.running(len(trials), expected_s, done=len(measurement.done)):
        for trial in burn_ins(scenario):
            if scenario.cluster_of(trial) in in_use:
                measurement.set_aside(trial, measurement.run(trial))
                measurement.check_leader()
        for _, block in groupby(missing, key=lambda trial: trial.block):
            _measure_block(measurement, block, most_repeats)


def _measure_block(
    measurement: Measurement, block: Iterable[PlannedTrial], most_repeats: int
) -> None:
    """Measure the trials of a block, then repeat those that were spoilt.

    At the end of the block a disturbance may have passed, and the trials that a repeated one is
    compared with are still recent.
    """
    waiting = deque(block)
    while waiting:
        trial = waiting.popleft()
        repeats = measurement.repeats
        may_repeat = repeats[trial] < MOST_REPEATS and repeats.total() < most_repeats
        row = measurement.run(replace(trial, attempt=repeats[trial] + 1))
        if may_repeat and is_spoilt(msgspec.convert(row, TrialRow)):
            measurement.set_aside(trial, row)
            waiting.append(trial)
        else:
            measurement.keep(row)
            measurement.progress.trial_ended(trial, row)
        measurement.check_leader()


def is_spoilt(row: TrialRow) -> bool:
    """Whether load generator or machine spoilt a trial.

    Other trials are results, even if the store fell behind, failed requests, lost its leader or has
    replicas that differ.
    """
    if row.parity.status in {"error", "mismatch"}:
        return False
    if row.stamp == "invalid":
        # Without a single planned request, the load process left no result.
        return row.cause.code == Code.ENDED_EARLY or not row.offered
    return row.stamp in {"machine-bound", "generator-bound"}
