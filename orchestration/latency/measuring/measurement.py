"""Measures the trials of a benchmark on its clusters, in the order of a `TrialSchedule`."""

import math
import time
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, nullcontext, suppress
from copy import replace
from functools import partial
from typing import NamedTuple

import msgspec

from orchestration.analysis.catch_up import mean_catch_up_ms
from orchestration.analysis.guarantees import QuorumSetting
from orchestration.analysis.links import Link
from orchestration.config.scenario import BURN_IN, PlannedTrial, Scenario
from orchestration.engines.base.attached import AttachedCluster
from orchestration.engines.interface.capabilities import (
    DescribesQuorum,
    ReportsFlushes,
    RevealsItself,
    SetsQuorum,
    positions_of,
    quorum_setting_of,
)
from orchestration.engines.interface.protocol import Cluster
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.interface.status import ClusterInfo
from orchestration.errors import CleanupError, ClusterError, QuorumeterError, TooFewFollowersError
from orchestration.latency.measuring.duration import Forecast, LoadClock
from orchestration.latency.measuring.load_notices import LoadNotices
from orchestration.latency.measuring.measured_application import MeasuredApplication
from orchestration.latency.measuring.progress import TrialProgress
from orchestration.latency.measuring.readiness import Readiness
from orchestration.latency.measuring.task_needs import TaskNeeds
from orchestration.latency.records.reasons import Code, Reason
from orchestration.latency.records.run import LastWrite, Recovery, TrialRow
from orchestration.latency.trials.last_write import LastWriteWatch
from orchestration.latency.trials.row import (
    append_row,
    at_quorum,
    empty_result,
    trial_row,
    with_reason,
)
from orchestration.latency.trials.waits import TrialWaits
from orchestration.latency.trials.watch import Observations, TrialWatch
from orchestration.load.contract.behavior import Behavior
from orchestration.load.contract.first_failures import FirstFailure
from orchestration.load.contract.results import TimelineRow, TrialResult
from orchestration.runner.clusters import ClusterGroup
from orchestration.runner.lifecycle import ActiveRun, now
from orchestration.runner.outcome import RunOutcome
from orchestration.runs.folder import timestamp
from orchestration.runs.pilot import Pilot
from orchestration.system.interrupt import Interrupted
from orchestration.text import count, plural
from orchestration.workload.locust import (
    LoadgenError,
    LostWorkerError,
    TrialRunner,
    UnfitWorkerError,
    own_exit_code,
)
from orchestration.workload.preparation import check_unchanged
from orchestration.workload.replicas import compare_after

type TrialSchedule = Callable[["Measurement"], None]
"""Measures one trial after the other, while the clusters run."""


WATCH_INTERVAL_S = 5.0
MOST_REPLACED_ATTEMPTS = 3
"""How often one trial is repeated because it has lost a worker, or its users were not ready."""
# All trials of a run share these; an existing cluster may have changed them before a resume.
_SHARED_FIELDS = ("ack", "delay_ms", "delay_model")


class _ObservedFields(msgspec.Struct, kw_only=True, omit_defaults=True):
    """The fields of the manifest that the nodes report once they run."""

    ack: str
    leader_url: str
    follower_urls: list[str]
    delay_ms: list[float] | None
    delay_model: str | None
    links: list[Link]
    engine_version: str = ""
    engine_program: str = ""
    relay_ms: float | None = None
    cached_flush_setting: str = ""
    follower_names: list[str] = []
    left_out_names: list[str] = []


class _LoadRun(NamedTuple):
    """A run of the load generator, and what the cluster reports of it.

    Attributes:
        failure: why the load generator left no result, if it did not.
        quorum_setting: this and the following go into the `TrialRow` as they are.
    """

    started_at: str
    result: TrialResult
    observed: Observations
    waits: TrialWaits
    last_write: LastWrite | None
    failure: LoadgenError | None
    clock: LoadClock
    quorum_setting: QuorumSetting | None
    round_trip_ms: float | None
    is_log_unchanged: bool
    node_ids: dict[str, str]


class Measurement:
    """The trials of one run, from its clusters' start to their end.

    Args:
        run: receives the rows, and the settings that the nodes report.
        clusters: started and stopped here.
        run_trial: the load generator.
        prepare: makes a started cluster ready for the workload.
        password: that of the clusters, for the application of ``--app``.
        held: defers a stop signal while the clusters are stopped.
        done: the trials that were measured before the run was resumed.
        repeated: the trials whose distorted attempts were discarded before, once for each attempt.
        announced_s: how long the run has said that it will take.
    """

    def __init__(
        self,
        scenario: Scenario,
        run: ActiveRun,
        clusters: ClusterGroup,
        *,
        run_trial: TrialRunner,
        progress: TrialProgress,
        prepare: Callable[[Cluster], None] = lambda _: None,
        password: str = "",
        held: Callable[[], AbstractContextManager[None]] = nullcontext,
        done: Iterable[PlannedTrial] = (),
        repeated: Iterable[PlannedTrial] = (),
        announced_s: float = math.inf,
    ) -> None:
        self.scenario = scenario
        self.progress = progress
        self.forecast = Forecast(progress, announced_s)
        self.done = frozenset(done)
        self.trials_done = len(self.done)
        self.has_set_aside = False
        self.repeats = Counter(repeated)
        """How many attempts at each trial of the plan were distorted, and discarded."""
        self._clusters = clusters
        self._run = run
        self._folder = run.folder
        self._engine = scenario.engine
        self._run_trial = run_trial
        self._prepare = prepare
        self._held = held
        self._application = MeasuredApplication(
            scenario,
            password=password,
            log_path=run.folder.path / "app.log",
            held=held,
            say=progress.say,
        )
        self._needs = TaskNeeds(scenario)
        self._readiness = Readiness(
            scenario,
            send=self._send_unmeasured,
            record=run.record,
            say=progress.say,
            forecast=self.forecast,
            recoveries=msgspec.convert(run.manifest.get("recoveries", []), list[Recovery]),
        )
        self._notices = LoadNotices(
            say=progress.say,
            record=run.record,
            application_output=self._application.last_lines,
            earlier=msgspec.convert(run.manifest.get("first_failures", []), list[FirstFailure]),
        )
        self._has_stopped = False
        self._has_new_load = False
        self._next_watch_s = 0.0
        self._infos: dict[ClusterSpec, ClusterInfo] = {}
        self._watches: dict[ClusterSpec, TrialWatch] = {}
        self._shared: dict[PlannedTrial, _LoadRun] = {}
        self._absent_followers: dict[ClusterSpec, int] = {}
        self.skipped: set[int] = set()
        run.manifest.pop("skipped_quorums", None)  # a resumed run tries them again

    def execute(self, schedule: TrialSchedule) -> RunOutcome:
        """Start the clusters, follow a schedule, and stop the clusters in any case."""
        return self._run.execute(
            lambda: self._on_clusters(schedule),
            held=self._held,
            completed=lambda: count(self._trials_run, "trial"),
        )

    @property
    def _trials_run(self) -> int:
        """The number of finished trials, without the rows that a quick sweep derives."""
        return self.trials_done // (len(self.scenario.quorums) if self.scenario.is_quick else 1)

    @property
    def pilot(self) -> Pilot | None:
        return msgspec.convert(self._run.manifest.get("pilot"), Pilot | None)

    def adopt(self, scenario: Scenario, pilot: Pilot) -> None:
        """Measure all further trials at the rate and with the duration that a pilot has chosen."""
        self._has_new_load = scenario != self.scenario
        self.scenario = scenario
        self._run.record(scenario=scenario.as_dict(), pilot=pilot)

    def record(self, **fields: object) -> None:
        """Change fields of the run's manifest."""
        self._run.record(**fields)

    def run(self, trial: PlannedTrial) -> TrialRow:
        """Run one trial and return its row, which the caller passes to `keep` or `set_aside`.

        An attempt that loses a worker is set aside here, and repeated with the replacement. So is
        one that needed more users, a longer warm-up or a head start, which the next one gets.
        In a quick sweep, the load is sent only for the first call of each block and cluster.

        Raises:
            TooFewFollowersError: The trial did not run; see `skip`.
        """
        row, failure = self._attempt(trial)
        planned = replace(trial, attempt=1)
        for _ in range(0 if trial.attempt == BURN_IN else MOST_REPLACED_ATTEMPTS):
            would_help = self._needs.would_help(trial, row) or self._readiness.needs_repeat(row)
            if not (isinstance(failure, LostWorkerError) or would_help):
                break
            self.set_aside(planned, row)
            row, failure = self._attempt(replace(trial, attempt=self.repeats[planned] + 1))
        if trial.attempt != BURN_IN and not isinstance(failure, LostWorkerError):
            self._check_still_works(row)
        return row

    def _check_still_works(self, row: TrialRow) -> None:
        """A trial in which the application went down would spoil the earlier ones of its k.

        Its errors can breach a threshold, however, so a sweep that has one keeps it.
        """
        if self.scenario.thresholds:
            return
        try:
            self._readiness.check_after_failures()
        except ClusterError:
            return  # a result, which the schedule reports after it has kept the trial
        except QuorumeterError:
            append_row(self._folder.set_aside, row)
            self.has_set_aside = True
            raise

    def skip(self, trial: PlannedTrial) -> None:
        """Record that too few followers were left for a trial."""
        self.skipped.add(trial.k)
        self.forecast.finish(trial.k)
        self._run.record(skipped_quorums=sorted(self.skipped))
        followers = plural(self._engine.follower_noun)
        self.progress.say(f"[skipped] k={trial.k}: with so few {followers}, writes would block.")

    def _check_followers(self, k: int, spec: ClusterSpec) -> None:
        """Go by the last replica check, unless an existing cluster is about to be asked for k."""
        absent = self._absent_followers.get(spec, 0)
        if absent and k > spec.followers - absent and (self.scenario.is_quick or not spec.attached):
            raise TooFewFollowersError(
                f"Cannot measure k={k}, because {count(absent, self._engine.follower_noun)} of "
                f"{spec.followers} stayed behind or could not be reached. Check the nodes' logs."
            )

    def _attempt(self, trial: PlannedTrial) -> tuple[TrialRow, LoadgenError | None]:
        spec = self.scenario.cluster_of(trial)
        self._check_followers(trial.k, spec)
        self._readiness.prepare(trial)
        cluster = self._clusters.use(spec)
        trial = replace(self._needs.provided_for(trial), head_start=self._readiness.head_start)
        planned = self.scenario.run_of(trial)
        if (run := self._shared.get(planned)) is None:
            if trial.attempt != BURN_IN:
                self.forecast.review()
            self.progress.trial_started(planned, self._trials_run)
            run = self._load(planned, cluster, spec)
            if run.failure:
                self.progress.say(str(run.failure))
            else:
                self.forecast.note_trial(self.scenario, planned, run.clock)
        result = run.result
        if self.scenario.is_quick:
            self._shared[planned] = run
            result = at_quorum(result, trial.k, run.waits.without_loading)
        info = self._infos[spec]
        row = trial_row(self.scenario, trial, result, info, run.observed, run.started_at)
        if run.failure:
            row = with_reason(row, Reason(Code.LOAD_FAILED, {"text": run.failure.reason}))
        catch_up_ms = None
        if row.operation != "read":  # otherwise only the loading of its records was replicated
            catch_up_ms = mean_catch_up_ms(run.waits.of_all_writes, trial.k, spec.followers)
        row = replace(
            row,
            catch_up_ms=catch_up_ms,
            last_write=run.last_write if trial.k == planned.k else None,
            quorum_setting=run.quorum_setting,
            round_trip_ms=run.round_trip_ms,
            is_log_unchanged=run.is_log_unchanged,
            node_ids=run.node_ids,
            unqueued_ms=self._readiness.unqueued_ms(trial),
            own_exit_code=own_exit_code(self._folder.trial(planned)),
            behavior=self._confirmed(row.behavior, run),
        )
        self._notices.after_trial(row)
        self._needs.learn(row)
        self._readiness.learn(trial, row, result)
        return row, run.failure

    def _confirmed(self, behavior: Behavior | None, run: _LoadRun) -> Behavior | None:
        """A client that is not written in Python connects unseen, but its writes show."""
        custom = self.scenario.custom
        if behavior is None or (custom and custom.loads_leader and run.is_log_unchanged):
            return behavior
        return replace(behavior, has_ignored_leader=False)

    def _send_unmeasured(self, load: PlannedTrial) -> tuple[TrialResult, LoadgenError | None]:
        spec = self.scenario.cluster_of(load)
        self.check_leader()
        self.progress.show(load.purpose)
        run = self._load(load, self._clusters.use(spec), spec)
        self._application.check()
        return run.result, run.failure

    def keep(self, row: TrialRow) -> None:
        append_row(self._folder.rows, row)
        self.trials_done += 1
        self.forecast.finish(row.k)

    def set_aside(self, trial: PlannedTrial, row: TrialRow) -> None:
        """Write the row of a trial that does not count: a burn-in, or a distorted attempt."""
        append_row(self._folder.set_aside, row)
        self.has_set_aside = True
        self._shared.clear()  # nothing may be derived from it
        if trial.attempt != BURN_IN:
            self.repeats[trial] += 1
        self.progress.trial_set_aside(trial, row, is_derived=self.scenario.run_of(trial) != trial)

    def check_leader(self) -> None:
        """Raise `ClusterError` if the leader is down after the last trial."""
        try:
            self._clusters.used.check()
        except ClusterError as problem:
            where = "" if self.scenario.cluster.attached else f" in {self._folder.node_logs}"
            raise ClusterError(
                f"The run cannot continue because the {self._engine.leader_noun} is unreachable "
                f"({str(problem).removesuffix('.')}). Its log{where} may show the cause."
            ) from problem

    def _on_clusters(self, schedule: TrialSchedule) -> None:
        try:
            try:
                action = "Connecting to" if self.scenario.cluster.attached else "Starting"
                self.progress.say(f"{action} the cluster ({self._engine.display_name}).")
                self._clusters.start()
                self._record_clusters()
                if self.scenario.is_quick:
                    self._folder.set_aside.touch()  # programs may expect it, as after a burn-in
                for spec in self._clusters:
                    self._prepare(self._clusters.use(spec))
                schedule(self)
            finally:
                self._stop_clusters()
        except Interrupted:
            if not self._has_stopped:  # the signal came just before `_stop_clusters` deferred it
                self._stop_clusters()
            raise

    def _stop_clusters(self) -> None:
        """Stop the clusters; the measured trials stay valid even if that fails."""
        with self._held():
            self._has_stopped = True
            self._application.stop()
            try:
                self._clusters.stop()
            except CleanupError as problem:
                self._run.cleanup_error = str(problem)
            except ClusterError as problem:
                self._run.warnings.append(str(problem))

    def _load(self, trial: PlannedTrial, cluster: Cluster, spec: ClusterSpec) -> _LoadRun:
        custom = self.scenario.custom
        if custom is not None:
            check_unchanged(custom)  # each trial reads the files again
        if isinstance(cluster, SetsQuorum):
            cluster.set_quorum(trial.k)
        self._application.run_on(cluster)  # only now, because setting k opens connections
        watch = self._watches.get(spec)
        if watch is None:
            attached = self._engine if self.scenario.cluster.place == "attached" else None
            compare = partial(
                compare_after, custom, cluster, self._engine, is_shared=attached is not None
            )
            watch = self._watches[spec] = TrialWatch(cluster, attached, compare=compare)
        started_at = timestamp(now())
        failure = None
        waits = TrialWaits(self.scenario, cluster)
        position = self._position(cluster)
        setting = quorum_setting_of(cluster)
        round_trips_ms: list[float | None] = []

        def sample(pids: Iterable[int]) -> None:
            watch.sample(pids)
            self._notices.during_load(self._folder.trial(trial))
            self._watch_quorum()
            if custom and isinstance(cluster, DescribesQuorum):
                with suppress(ClusterError):
                    round_trips_ms.append(cluster.round_trip_ms())

        url = cluster.leader_url
        if isinstance(cluster, AttachedCluster):
            url, trial = cluster.load_url, replace(trial, key_prefix=cluster.key_prefix)
        self._next_watch_s = time.monotonic() + WATCH_INTERVAL_S
        last_write = LastWriteWatch(self.scenario, cluster, self._folder.trial(trial))
        watch.begin(is_custom=custom is not None)
        clock = LoadClock()
        try:
            with last_write:
                result = self._run_trial(
                    self._with_load(trial),
                    url,
                    self._folder.trial(trial),
                    partial(self._on_row, waits, clock),
                    sample,
                )
        except UnfitWorkerError:
            raise
        except LoadgenError as error:
            result = empty_result()
            failure = error
        self._notices.during_load(self._folder.trial(trial))
        if isinstance(cluster, AttachedCluster):
            cluster.check_trial()
        # The lower quartile: load lengthens many round trips, and a few are reported far too short.
        known_ms = sorted(filter(None, round_trips_ms))
        is_log_unchanged = position is not None and position == self._position(cluster)
        node_ids = {node.url: node.node_id for node in cluster.nodes}
        self.progress.comparing()
        observed = watch.observations(result)  # once the followers have acknowledged all writes
        waits.finish()
        self._absent_followers[spec] = len(observed.parity.absent)
        return _LoadRun(
            started_at,
            result,
            observed,
            waits,
            last_write.comparison(result),
            failure,
            clock,
            quorum_setting=setting,
            round_trip_ms=known_ms[len(known_ms) // 4] if known_ms else None,
            is_log_unchanged=is_log_unchanged,
            node_ids=node_ids,
        )

    def _watch_quorum(self) -> None:
        """End a long trial early if the owner has changed k, or the leader has gone silent."""
        cluster = self._clusters.used
        if isinstance(cluster, AttachedCluster) and time.monotonic() > self._next_watch_s:
            cluster.check_quorum_unchanged()
            self._next_watch_s = time.monotonic() + WATCH_INTERVAL_S

    def _on_row(self, waits: TrialWaits, clock: LoadClock, row: TimelineRow) -> None:
        clock.note_second(row.t_s)
        waits.note_second()
        self._watch_quorum()
        self._application.check()
        self.progress.row(row)

    def _with_load(self, trial: PlannedTrial) -> PlannedTrial:
        """The load generator knows only the scenario as it was before the pilot."""
        if not self._has_new_load:
            return trial
        scenario = self.scenario
        duration_s = trial.duration_s or scenario.duration_s
        return replace(trial, rate_per_s=scenario.rate_per_s, duration_s=duration_s)

    def _position(self, cluster: Cluster) -> int | None:
        """Return the leader's log position, if the load may not reach the cluster at all."""
        custom = self.scenario.custom
        with suppress(ClusterError):
            if custom and custom.kind != "key-value" and (positions := positions_of(cluster)):
                return positions.leader
        return None

    def _record_clusters(self) -> None:
        self._infos = {spec: self._clusters.use(spec).info() for spec in self._clusters}
        cluster = self._clusters.used
        info = [*self._infos.values()][-1]
        observed = _ObservedFields(
            ack=" and ".join(dict.fromkeys(other.ack for other in self._infos.values())),
            leader_url=cluster.leader_url,
            follower_urls=list(cluster.follower_urls.values()),
            delay_ms=list(info.delay_ms) if info.delay_ms else None,
            delay_model=info.delay_model,
            links=list(info.links),
            engine_version=info.version,
            engine_program=info.program,
            relay_ms=info.relay_ms,
            follower_names=list(info.follower_names),
            left_out_names=list(info.left_out_names),
        )
        if isinstance(cluster, ReportsFlushes):
            observed.cached_flush_setting = cluster.cached_flush_setting()
        if self.done:
            self._check_same_clusters(observed)
        self._run.record(**msgspec.to_builtins(observed))
        is_existing = self.scenario.cluster.attached is not None
        if is_existing and isinstance(cluster, RevealsItself) and not self.done:
            self._run.record(revealed=msgspec.to_builtins(cluster.revealed()))

    def _check_same_clusters(self, observed: _ObservedFields) -> None:
        """Refuse to resume on a changed cluster: trials of both cannot be averaged."""
        before = self._run.manifest
        is_changed = any(
            before.get(name) not in (None, getattr(observed, name)) for name in _SHARED_FIELDS
        )
        # If a run did not learn the server's version, it has only the engine's name.
        version = before.get("engine_version")
        if version and version not in {observed.engine_version, self.scenario.engine.name}:
            raise ClusterError(
                f"The run cannot be resumed because it began on {version}, and the cluster now "
                f"runs {observed.engine_version}. Start a new run."
            )
        sizes = [_size_of(self._clusters.use(spec)) for spec in self._clusters]
        if is_changed or sizes != [spec.followers for spec in self._clusters]:
            raise ClusterError(
                "The run cannot be resumed because the cluster's size, acknowledgment mode or link "
                "delays have changed. Restore the cluster's settings, or start a new run."
            )


def _size_of(cluster: Cluster) -> int:
    """An existing cluster knows the URLs of only those followers that the user has named."""
    is_attached = isinstance(cluster, AttachedCluster)
    return cluster.quorum().followers if is_attached else len(cluster.follower_urls)
