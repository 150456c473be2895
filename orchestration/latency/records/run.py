"""Reads the files of a run as typed records; docs/reference/run-files.md explains their fields.

Unknown fields are ignored, so that an older version can make the report of a newer one's run.
"""

import codecs
import csv
import math
from collections.abc import Callable, Iterator, Mapping
from copy import replace
from functools import cached_property
from itertools import islice
from pathlib import Path
from typing import Annotated, Any, Literal, cast, get_args

import msgspec
from msgspec.structs import force_setattr

from orchestration.analysis.guarantees import QuorumSetting
from orchestration.analysis.links import Link, same_links
from orchestration.analysis.stats import SAMPLES_BEYOND
from orchestration.config.custom_workload import ALL_REQUESTS, CustomWorkload
from orchestration.config.scenario import PlannedTrial
from orchestration.engines.interface.replica_check import Parity, ReplicaParity
from orchestration.engines.interface.revealed import Revealed
from orchestration.engines.interface.spec import DELAY_MODELS, Ack, ClusterSpec, DelayModel
from orchestration.errors import UsageError
from orchestration.input_files import RUN_RECORDS, decode_json, read_lines, why_unreadable
from orchestration.latency.records.reasons import Code, Reason, Value
from orchestration.load.contract.behavior import Behavior, Mix
from orchestration.load.contract.first_failures import FirstFailure
from orchestration.load.contract.histogram import LatencyCounts, decode_histogram
from orchestration.load.contract.request_names import without_certain_ids
from orchestration.load.contract.tasks import Tasks
from orchestration.runs.folder import LOCUST_PAGE, SCHEMA, SET_ASIDE_FILE, trials_path
from orchestration.runs.manifest import read_manifest
from orchestration.runs.migration.records import grouping_of, migrate_trial
from orchestration.runs.pilot import Pilot
from orchestration.runs.truncation import find_truncated
from orchestration.text import exact

# From best to worst: a configuration has the status of its worst trial.
TrialStatus = Literal["ok", "saturated", "machine-bound", "generator-bound", "invalid"]
WRITE = "write"
OPERATIONS = (WRITE, "read", "scan", "read_modify_write", "delete", ALL_REQUESTS)
# A timeline has a line per second, and none for a last second without a request.
_TIMELINE_SLACK_S = 2.0


class UnreadableRunError(UsageError):
    """A folder has no run that can be reported; the message names the file."""


class TrialLatency(msgspec.Struct, frozen=True):
    """One trial's latencies.

    Attributes:
        mean, p50, p95, p99, max: in ms; None if nothing was recorded.
    """

    mean: float | None = None
    p50: float | None = None
    p95: float | None = None
    p99: float | None = None
    max: float | None = None


class OperationRow(msgspec.Struct, frozen=True):
    """One operation's results in a trial.

    Attributes:
        ok: successful requests.
        errors: failed requests, by error code.
        histograms: four histograms in ns, in HdrHistogram's compressed base64 format.
    """

    ok: int = 0
    errors: dict[str, int] = {}
    histograms: dict[str, str] = {}


class MachineUse(msgspec.Struct, frozen=True):
    """How a trial's processes shared the machine; None if the system does not report it.

    A process waits while it is ready to run but has no core, because of other processes, other
    guests of the host, or a CPU limit.

    Attributes:
        busy, stolen: the CPU utilization of all cores, and the time that the host gave to other
            virtual machines.
        leader_wait, leader_run: the time that the leader was runnable without a core, and the time
            that it ran.
        followers_wait, followers_run: the same, averaged over the followers.
        leader_turns, followers_turns: how often per second the leader was scheduled, and the same
            averaged over the followers.
        generator_wait: the time spent runnable without a core, for the load generator process that
            waited longest.
        throttled: the time that a CPU limit held the processes back.
        store_cpu_us, generator_cpu_us: CPU time per request in µs, of all nodes and of all load
            generator processes.
        crowded: the estimated time for which all cores were in use. Set only for local nodes whose
            waits the system does not report.
        others_before: the CPU utilization of all cores by other programs, just before the load
            began. Set only for your own workload, whose CPU time is not part of the fields above.
    """

    busy: float | None = None
    leader_wait: float | None = None
    followers_wait: float | None = None
    leader_run: float | None = None
    followers_run: float | None = None
    leader_turns: float | None = None
    followers_turns: float | None = None
    generator_wait: float | None = None
    stolen: float | None = None
    throttled: float | None = None
    store_cpu_us: float | None = None
    generator_cpu_us: float | None = None
    crowded: float | None = None
    others_before: float | None = None


class LastWrite(msgspec.Struct, frozen=True):
    """The replicas right after the last write of a trial. This affects no verdict.

    Attributes:
        parity: the followers that could be read. One that differed is ``behind``.
        after_ms: the time from the end of the measured period until all had been read.
    """

    parity: Parity
    after_ms: float


class ConfigurationKey(msgspec.Struct, frozen=True):
    """What the trials of a configuration have in common, within a run and from run to run.

    Attributes:
        ack: the acknowledgment level.
        rate: None in a closed loop.
        users: None in an open loop.
    """

    scenario: str
    ack: str
    rate: float | None
    users: int | None
    k: int

    def at(self, k: int) -> ConfigurationKey:
        return replace(self, k=k)

    def or_ack(self, ack: str) -> ConfigurationKey:
        """Return the key with this ack if it has none."""
        return self if self.ack else replace(self, ack=ack)


class TrialRow(msgspec.Struct, frozen=True, kw_only=True):
    """One line of ``trials.jsonl``: one trial of one configuration.

    Attributes:
        scenario, workload, engine, followers, operation: as in a sweep's summary and its
            configurations.
        k, block: these identify the trial.
        attempt: 1, or higher if the trial was repeated. A burn-in has 0.
        ack: the acknowledgment level that the nodes reported. If it is empty, the run has only one
            level, which is in its manifest.
        kind: the acknowledgment level that was requested.
        arrivals: how requests were scheduled.
        rate: None for a closed loop of ``users``.
        processes: the number of load generator processes.
        warmup_s, duration_s: as planned. ``duration_s`` is 0 if the trial ends after a number of
            requests.
        delay_ms: the range of the link delays; None for an existing cluster that kept its own.
        links: as in the manifest. They are needed only if the range does not describe them fully.
        delay_model: the model of the link delays.
        started_at: the start in UTC.
        offered, dropped, unfinished, samples: the requests that were scheduled in the measured
            period, and those of them that were not sent, were in flight when the run was stopped,
            and succeeded.
        uncorrected_samples: the number of requests behind ``uncorrected_ms``.
        open_at_start, open_at_end: the requests in flight at the start and the end of that period.
        errors: its failed requests, by error code.
        measured_s: the length of that period; None if the run did not record it.
        offered_rate, achieved_rate: scheduled and successful requests per second.
        generator_cpu_share: the fraction of one core that the busiest load generator process used.
        generator_lag_ms: the p99 lag of the load generator's event loop.
        contention_share: the estimated fraction of the mean service time that was CPU contention.
        response_ms, service_ms, send_delay_ms, uncorrected_ms: latency, service time, scheduling
            lag and uncorrected latency of ``operation``.
        receive_delay_ms: how late responses were read, on systems that do not timestamp their
            arrival.
        operations: by operation. With a custom workload, there is one for each request name, and
            ``all`` merges them.
        chunks_per_write: the number of messages per write that the relay delayed.
        quorum_setting: whom an existing PostgreSQL primary waited for.
        round_trip_ms: the reported round trip (lower quartile).
        is_log_unchanged: whether the leader logged nothing.
        pause_ms: the mean pause between the requests of a client in a closed loop.
        queued: how many requests waited for a connection of the load generator.
        node_ids: the names of the nodes that the run started, by URL. Their logs have the same
            names.
        own_exit_code: the exit code that a locustfile set, which the run ignores; absent if 0.
        tasks: only for an ordinary locustfile at a fixed rate, which counts its tasks.
        behavior: only for an ordinary locustfile.
        backlogs: with ``tasks``, the ``open_at_start`` and ``open_at_end`` of each request name.
        fastest_ms: with ``tasks``, the shortest latency of each request name.
        unqueued_ms: the same under a light load, if an earlier trial of a sweep overloaded this k.
        stall_ms: the length of the longest stall; absent if there was none.
        permitted_errors: the fraction of failed requests that a threshold permitted, if any.
        catch_up_ms: the mean catch-up time, including the warm-up. Only the built-in store has it,
            and only if every follower acknowledged all writes.
        last_write: only for the lab workload on the built-in store, if no write failed.
        status: the status.
        reason: why the status is not ``ok``, for people.
        reason_code: the reason for programs, as a code from
            ``orchestration/latency/records/reasons.py``.
        reason_values: the values of that code. Both are empty if the status is ``ok``.
        engine_settings: from the manifest, such as "synchronous_standbys=FIRST".
        samples_beyond: how many samples beyond a percentile the trials were planned for.
        is_derived: whether a quick sweep computed it from the trial at k=0.
    """

    scenario: str
    k: int
    block: int
    followers: int
    attempt: int = 1
    ack: str = ""
    kind: str = ""
    workload: str = "writes"
    operation: str = WRITE
    engine: str = "local"
    arrivals: str = "constant"
    rate: Annotated[float, msgspec.Meta(gt=0)] | None = None
    users: Annotated[int, msgspec.Meta(gt=0)] | None = None
    processes: int = 1
    seed: int | None = None
    warmup_s: float = 0.0
    duration_s: float = 0.0
    delay_ms: tuple[float, float] | None = None
    links: tuple[Link, ...] = ()
    delay_model: str = "independent"
    started_at: str = ""
    offered: int = 0
    dropped: int = 0
    unfinished: int = 0
    samples: int = 0
    uncorrected_samples: int = 0
    open_at_start: int = 0
    open_at_end: int = 0
    errors: dict[str, int] = {}
    measured_s: float | None = None
    offered_rate: float | None = None
    achieved_rate: float | None = None
    generator_cpu_share: float | None = None
    generator_lag_ms: float | None = None
    contention_share: float | None = None
    response_ms: TrialLatency = TrialLatency()
    service_ms: TrialLatency = TrialLatency()
    send_delay_ms: TrialLatency = TrialLatency()
    uncorrected_ms: TrialLatency = TrialLatency()
    receive_delay_ms: TrialLatency = TrialLatency()
    operations: dict[str, OperationRow] = {}
    chunks_per_write: float | None = None
    quorum_setting: QuorumSetting | None = None
    round_trip_ms: float | None = None
    is_log_unchanged: bool = False
    machine: MachineUse = MachineUse()
    pause_ms: float | None = None
    queued: int | None = None
    parity: Parity = Parity("error")
    node_ids: dict[str, str] = {}
    own_exit_code: int = 0
    tasks: Tasks | None = None
    behavior: Behavior | None = None
    backlogs: dict[str, tuple[int, int]] = {}
    fastest_ms: dict[str, float] = {}
    unqueued_ms: dict[str, float] = {}
    stall_ms: float = 0.0
    permitted_errors: float = 0.0
    catch_up_ms: float | None = None
    last_write: LastWrite | None = None
    status: TrialStatus = msgspec.field(default="ok", name="stamp")
    reason: str = ""
    reason_code: str = ""
    reason_values: dict[str, Value] = {}
    engine_settings: tuple[str, ...] = ()
    samples_beyond: Annotated[int, msgspec.Meta(gt=0)] = SAMPLES_BEYOND
    is_derived: bool = False

    @property
    def has_ignored_leader(self) -> bool:
        return self.behavior is not None and self.behavior.has_ignored_leader

    def __post_init__(self) -> None:
        """Raise ValueError for impossible values, so that a damaged file is noticed."""
        if not 0 <= self.k <= self.followers:
            msg = f"k={self.k} is not between 0 and the number of followers ({self.followers})"
            raise ValueError(msg)
        if self.operation not in OPERATIONS and not self.is_custom:
            msg = f"the operation {self.operation!r} is unknown"
            raise ValueError(msg)
        if self.delay_ms is not None and not 0 <= self.delay_ms[0] <= self.delay_ms[1]:
            low, high = map(exact, self.delay_ms)
            msg = f"{low} to {high} ms is not a valid range of link delays"
            raise ValueError(msg)

    @property
    def key(self) -> ConfigurationKey:
        return ConfigurationKey(self.scenario, self.ack, self.rate, self.users, self.k)

    @property
    def cause(self) -> Reason:
        """Why the trial is not ok."""
        if self.reason_code:
            return Reason(self.reason_code, self.reason_values)
        return Reason(Code.OTHER, {"text": self.reason}) if self.reason else Reason(Code.UNRECORDED)

    def name_of(self, replica: ReplicaParity) -> str:
        return self.node_ids.get(replica.url, replica.url)

    @property
    def is_custom(self) -> bool:
        """Whether the workload is a user's, whose `operations` are named by that user."""
        return self.workload == "custom"

    @property
    def other_operations(self) -> list[str]:
        """The operations besides the headline; for a custom workload, the names of its requests."""
        return [name for name in self.operations if name != self.operation]

    @property
    def headline_ok(self) -> int:
        """Successes of the `operation` after warm-up."""
        counts = self.operations.get(self.operation)
        if counts is None:
            return 0 if self.operations else self.samples
        return counts.ok


class Settings(msgspec.Struct, frozen=True):
    """The scenario settings in a manifest that a report needs."""

    thresholds: list[str] = []
    acks: list[str] = []
    quorums: list[int] = []
    workload: str = "writes"
    rate_per_s: float | None = None
    duration_s: float | None = None
    record_count: int | None = None
    is_pinned: bool = False
    is_quick: bool = False
    custom: CustomWorkload | None = None


class Recovery(msgspec.Struct, frozen=True):
    """The wait for an application after a trial that overloaded it.

    Attributes:
        k, rate: those of that trial.
        within_s: the time from the end of the trial to the end of the first check that passed; None
            if none did.
        failed_checks: how many checks failed.
    """

    k: int
    rate: float | None
    within_s: float | None
    failed_checks: int


class Manifest(msgspec.Struct, frozen=True, kw_only=True, dict=True):
    """``manifest.json``: the settings of a run, its cluster and machine, and how it ended.

    Read a single setting from `settings`; `scenario` is for listing and comparing them.

    Attributes:
        scenario: the settings, similar to those of a scenario file. With a custom workload, its
            ``workload`` is ``custom``, and its field ``custom`` describes the workload; otherwise
            that field is None.
        clusters: what the run asked for, one for each acknowledgment level and size. Never empty.
        seed, engine, followers, planned_trials: as in a sweep's ``summary.json``.
        ack: as in a sweep's ``summary.json``. It is what the nodes reported, like ``delay_ms``,
            ``links`` and ``delay_model``.
        delay_ms: the range of the link delays.
        links: the link to each follower.
        delay_model: the model of the link delays.
        leader_url: the address of the leader.
        message: why the run ended early.
        follower_names: the replicas of an existing cluster that counted toward k.
        left_out_names: its other replicas, if they could nevertheless acknowledge writes.
        attach: how the cluster was attached.
        revealed: what an existing cluster revealed at the start of the run.
        engine_version, engine_program: the version and the path of the database server.
        relay_ms: the delay that the relay itself adds.
        cached_flush_setting: the leader's setting, if it lets flushed writes stay in the drive's
            cache.
        pilot: None or absent without a pilot.
        skipped_quorums: the values of k whose trials a sweep skipped, because too few followers
            could acknowledge writes.
        survey: the tasks of a locustfile's users in a long run, by user class and task. The stages
            begin after 0, 4, 8, 16, 24, 32, 48, 64 and 128 tasks. Absent without a survey, and
            empty if it failed.
        has_new_users: true if the users' requests may depend on their age, but they got no head
            start, as without ``--app``. Otherwise it is absent.
        recoveries: the waits for an overloaded application; absent without any.
        first_failures: of an ordinary locustfile, also in loads that were not measured; absent
            without any.
    """

    run: str
    schema: int = SCHEMA
    label: str = ""
    command: list[str] = []
    scenario: dict[str, Any] = {}
    clusters: Annotated[tuple[ClusterSpec, ...], msgspec.Meta(min_length=1)]
    seed: int | None = None
    engine: str = "local"
    followers: int = 0
    ack: str = "memory"
    delay_ms: tuple[float, float] | None = None
    links: tuple[Link, ...] = ()
    delay_model: str | None = None
    leader_url: str = ""
    follower_names: tuple[str, ...] = ()
    left_out_names: tuple[str, ...] = ()
    attach: dict[str, Any] = {}
    revealed: Revealed = Revealed()
    engine_version: str = ""
    engine_program: str = ""
    relay_ms: float | None = None
    cached_flush_setting: str = ""
    versions: dict[str, Any] = {}
    machine: dict[str, Any] = {}
    started_at: str | None = None
    finished_at: str | None = None
    status: str = "complete"
    message: str = ""
    planned_trials: int | None = None
    pilot: Pilot | None = None
    skipped_quorums: tuple[int, ...] = ()
    survey: list[Mix] | None = None
    has_new_users: bool = False
    recoveries: list[Recovery] = []
    first_failures: list[FirstFailure] = []

    def __post_init__(self) -> None:
        _ = self.settings  # a damaged scenario must fail while the file is read

    @cached_property
    def settings(self) -> Settings:
        return msgspec.convert(self.scenario, Settings)

    @property
    def custom(self) -> CustomWorkload | None:
        return self.settings.custom

    @property
    def cluster(self) -> ClusterSpec:
        """The largest cluster, with the first acknowledgment level."""
        return max(self.clusters, key=lambda spec: spec.followers)

    @property
    def observed_clusters(self) -> tuple[ClusterSpec, ...]:
        """`clusters`, with the values that the nodes reported where a spec leaves them open."""
        links = self.links
        if not links and self.delay_ms:
            links = same_links(1, self.delay_ms)
        ack = cast("Ack", self.ack if self.ack in get_args(Ack) else "")
        is_model_known = bool(links) and self.delay_model in DELAY_MODELS
        delay_model = cast("DelayModel", self.delay_model) if is_model_known else None
        return tuple(
            replace(
                spec,
                ack=spec.ack or ack,
                links=spec.links or links,
                delay_model=spec.delay_model or delay_model,
            )
            for spec in self.clusters
        )


class TrialSecond(msgspec.Struct, frozen=True):
    """A line of ``timeline.csv``. Its p95 is NaN if the run did not record one."""

    trial: str
    k: int
    t_s: float
    ok: int
    response_p50_ms: float
    response_p99_ms: float
    response_p95_ms: float = math.nan
    block: int = 0
    ack: str = ""


class Run(msgspec.Struct, frozen=True):
    manifest: Manifest
    rows: list[TrialRow]
    lost_line: bool = False
    """Whether the last line of ``trials.jsonl`` was truncated, and is therefore ignored."""
    set_aside: list[TrialRow] = []
    """Burn-ins, and attempts that were repeated: no figure is computed from them."""
    timeline: list[TrialSecond] = []
    locust_pages: frozenset[str] = frozenset()
    """The paths of Locust's own reports, relative to the run's folder."""
    truncated: list[str] = []
    """The files that have lost records, which makes the run inconclusive."""
    grouped: Callable[[str], str] = without_certain_ids
    """Returns a request's name as it appears in the run's survey and in its trials' behavior."""

    def __post_init__(self) -> None:
        if self.manifest.settings.is_quick:
            force_setattr(self, "rows", [replace(row, is_derived=row.k > 0) for row in self.rows])

    def locust_page(self, row: TrialRow) -> str:
        """Return the path of Locust's own report of a trial, or "" if the run has none."""
        # Only the trials of a search have their rate in their folder's name.
        for rate in (None, row.rate):
            trial = PlannedTrial(
                block=row.block,
                k=row.k,
                seed=0,
                ack=cast("Ack", row.kind),
                rate_per_s=rate,
                attempt=row.attempt,
            )
            if (path := f"trials/{trial.folder}/{LOCUST_PAGE}") in self.locust_pages:
                return path
        return ""

    @property
    def has_mismatch(self) -> bool:
        """Whether the replicas differed after any trial. Later trials can overwrite such keys."""
        return any(row.parity.status == "mismatch" for row in (*self.rows, *self.set_aside))

    @property
    def lacks_followers(self) -> bool:
        """Whether a follower was behind or unreachable. Such a run has results, but is no pass."""
        return bool(self.manifest.skipped_quorums) or any(row.parity.absent for row in self.rows)


def response_histogram(part: OperationRow) -> LatencyCounts:
    """Return the histogram of an operation's response times."""
    return stored_histogram(part.histograms.get("response", ""))


def stored_histogram(encoded: str) -> LatencyCounts:
    try:
        return decode_histogram(encoded)
    except ValueError as error:
        raise UnreadableRunError(
            f"The histogram of a trial is damaged ({error}). Remove that trial's line from "
            "trials.jsonl to report the other trials."
        ) from error


def read_run(run_dir: Path) -> Run:
    """Return the run in this folder; without ``trials.jsonl`` it has no rows.

    Raises:
        UnreadableRunError: There is no manifest, or a file is unreadable, damaged (except for a
            truncated last line), or of a newer schema.
    """
    try:
        values = read_manifest(run_dir)
        manifest = msgspec.convert(values, Manifest)
    except FileNotFoundError as error:
        raise UnreadableRunError(
            f"{run_dir} has no manifest.json. Specify the folder of a run, "
            "such as reports/<scenario>/<timestamp>."
        ) from error
    except OSError as error:
        raise _unreadable(run_dir / "manifest.json", error) from error
    except msgspec.MsgspecError as error:
        raise UnreadableRunError(f"{run_dir / 'manifest.json'} is damaged: {error}") from error
    if manifest.schema > SCHEMA:
        raise UnreadableRunError(
            f"{run_dir} has schema {manifest.schema}, but this version of quorumeter reads only "
            f"schemas up to {SCHEMA}. Upgrade quorumeter to open the run."
        )
    rows, lost_line = _read_rows(trials_path(run_dir), values)
    set_aside, _ = _read_rows(run_dir / SET_ASIDE_FILE, values)
    settings = manifest.cluster.assignments
    rows = [replace(row, engine_settings=settings) for row in rows]
    timeline = _read_timeline(run_dir / "timeline.csv")
    pages = (
        page.relative_to(run_dir).as_posix() for page in run_dir.glob(f"trials/*/{LOCUST_PAGE}")
    )
    run = Run(manifest, rows, lost_line, set_aside, timeline, frozenset(pages))
    has_workers = "workers" in values
    truncated = find_truncated(
        run_dir, values, lambda: _lacking_records(run, run_dir, has_workers=has_workers)
    )
    return replace(run, truncated=truncated, grouped=grouping_of(values))


def _lacking_records(run: Run, run_dir: Path, *, has_workers: bool) -> Iterator[str]:
    """A complete run has its planned trials, and a timeline that reaches the end of the last."""
    manifest = run.manifest
    if not manifest.skipped_quorums and len(run.rows) < (manifest.planned_trials or 0):
        yield trials_path(run_dir).name
    measured = [row for row in run.rows if row.samples and not row.is_derived]
    if measured and not run.timeline and (timeline := run_dir / "timeline.csv").is_file():
        # The seconds of remote workers may be missing, so that the file has only its header.
        if not has_workers and len([*islice(read_lines(timeline, RUN_RECORDS), 2)]) == 1:
            yield timeline.name
    elif measured and run.timeline:
        end = run.timeline[-1]
        block, k, measured_s = min(
            ((row.block, row.k, row.measured_s or 0.0) for row in measured),
            key=lambda trial: (-trial[0], -trial[1], trial[2]),
        )
        if (end.block, end.k, end.t_s + _TIMELINE_SLACK_S) < (block, k, measured_s):
            yield "timeline.csv"


def _read_timeline(path: Path) -> list[TrialSecond]:
    """No result depends on this file: if it is missing or damaged, a report only lacks a chart."""
    try:
        lines = codecs.iterdecode(read_lines(path, RUN_RECORDS), "utf-8-sig")
        return [msgspec.convert(row, TrialSecond, strict=False) for row in csv.DictReader(lines)]
    except OSError, ValueError, csv.Error:
        return []


def _read_rows(path: Path, manifest: Mapping[str, Any]) -> tuple[list[TrialRow], bool]:
    try:
        return _parse_rows(path, manifest)
    except FileNotFoundError:
        return [], False
    except OSError as error:
        raise _unreadable(path, error) from error


def _parse_rows(path: Path, manifest: Mapping[str, Any]) -> tuple[list[TrialRow], bool]:
    """Return the rows, and whether the last line was truncated."""
    lines = read_lines(path, RUN_RECORDS)
    numbered = ((number, line) for number, line in enumerate(lines, 1) if line.strip())
    rows: list[TrialRow] = []
    for number, line in numbered:
        try:
            row = msgspec.convert(migrate_trial(decode_json(line), manifest), TrialRow)
            rows.append(_with_current_reason(row))
        except msgspec.ValidationError as error:
            raise UnreadableRunError(
                f"{path}, line {number} is not a valid trial: {error}"
            ) from error
        except msgspec.DecodeError as error:
            if next(numbered, None) is None:
                return rows, True
            raise UnreadableRunError(
                f"{path}, line {number} is damaged ({error}). Remove that line to report the "
                "other trials."
            ) from error
    return rows, False


def _with_current_reason(row: TrialRow) -> TrialRow:
    """Return the row with a reason code that this version knows, and this version's wording."""
    if not row.reason and not row.reason_code:
        return row
    cause = row.cause
    try:
        text = cause.describe(row.engine)
    except KeyError:  # a newer version wrote a code or values that this one does not know
        return replace(row, reason_code="", reason_values={})
    return replace(row, reason=text, reason_code=cause.code, reason_values=dict(cause.values))


def _unreadable(path: Path, error: OSError) -> UnreadableRunError:
    return UnreadableRunError(why_unreadable(path, error, "Check the path and its permissions."))
