"""Sets up and runs a benchmark: a run that measures trials, as `sweep` and `saturate` do."""

import math
import os
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager, nullcontext
from copy import replace
from dataclasses import dataclass
from functools import partial

from orchestration.config import limits
from orchestration.config.cluster import ClusterRequest
from orchestration.config.request import DEFAULT_OUT, SweepRequest, default_delay_ms, to_scenario
from orchestration.config.scenario import PlannedTrial, Scenario, records_bytes, written_bytes
from orchestration.engines.interface.cluster_fields import manifest_fields
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.protocol import Cluster
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.interface.unknown import UNKNOWN_ACK
from orchestration.engines.lifecycle import open_cluster
from orchestration.errors import UsageError
from orchestration.latency.measuring.measurement import Measurement, TrialSchedule
from orchestration.latency.measuring.progress import make_trial_progress
from orchestration.latency.measuring.trial_table import TrialTable
from orchestration.latency.records.timeline import gather_timelines
from orchestration.report import charts
from orchestration.runner.clusters import (
    ClusterGroup,
    ask_consent,
    for_workload,
    password_of,
    resolve_cluster,
)
from orchestration.runner.lifecycle import ActiveRun
from orchestration.runner.output import OutputOptions
from orchestration.runs.folder import SCHEMA, SWEEP
from orchestration.system import processes
from orchestration.system.cores import Cores, divide_cores
from orchestration.system.interrupt import SignalGuard
from orchestration.system.machine import usable_memory
from orchestration.system.terminal import make_console, print_note, print_problem
from orchestration.workload import pgbench, preparation
from orchestration.workload.application import check_host_is_free
from orchestration.workload.locust import (
    TrialRunner,
    locust_environment,
    make_runner,
    secret_variables,
)
from orchestration.workload.locust_process import locust_spawner
from orchestration.workload.workers import Workers


@dataclass(frozen=True, slots=True)
class Benchmark:
    """A run that measures trials, such as a sweep.

    Attributes:
        request: the options that are not stored, such as the password file and the workers.
        done: the trials that were measured before the run was resumed.
        repeated: the trials whose distorted attempts were discarded before, once for each attempt.
        announcement, expected_s: the sentence that says how long the run will take, and that time.
        table: what a terminal shows of the finished trials, instead of a line for each.
    """

    request: SweepRequest
    scenario: Scenario
    run: ActiveRun
    cores: Cores = Cores()  # noqa: RUF009 - it is frozen
    done: tuple[PlannedTrial, ...] = ()
    repeated: tuple[PlannedTrial, ...] = ()
    announcement: str = ""
    expected_s: float = math.inf
    table: TrialTable | None = None


def resolve(request: SweepRequest, *, fresh_seed: int) -> Scenario:
    """Return the scenario of a request. An existing cluster is asked for its followers."""
    workload, cluster = preparation.read_workload(request)
    request = replace(request, cluster=cluster)
    if workload is not None:
        request, warnings = request.without_unused(workload.kind)
        for warning in warnings:
            print_problem(warning)
    spec, fixed_quorum, only_quorums = resolve_cluster(
        request.cluster,
        default_delay_ms=default_delay_ms(request),
        context=for_workload(ClusterContext(), workload),
    )
    scenario = to_scenario(
        request,
        spec,
        fresh_seed=fresh_seed,
        fixed_quorum=fixed_quorum,
        only_quorums=only_quorums,
        custom=workload,
    )
    preparation.check_generator(scenario)
    return scenario


def describe_pace(scenario: Scenario) -> str:
    """Return a sentence for the plan, if a run may exceed its planned load; otherwise ""."""
    if scenario.custom is None or not scenario.custom.app:
        return ""
    return "If the users keep state, they first run faster than planned to build it up."


def in_gib(size: int) -> str:
    return f"{size / 2**30:,.1f} GiB"


def check_machine(scenario: Scenario, *, forks: bool = True) -> Cores:
    """The cores for a scenario's nodes and generator; refuses what this machine cannot run.

    ``forks`` says whether Locust starts its processes itself.
    """
    for spec in scenario.clusters():
        scenario.engine.check_installation(spec)
    needed = records_bytes(scenario)
    usable = usable_memory()
    if scenario.cluster.place != "attached" and needed > usable:
        raise UsageError(
            f"The records of {scenario.workload} need about {in_gib(needed)} of memory across all "
            f"nodes, but only {in_gib(usable)} is available. Use a smaller --record-count or "
            "--value-bytes."
        )
    if scenario.processes > 1 and forks and scenario.uses_locust and os.name == "nt":
        raise UsageError(
            "--processes does not work on Windows, where Locust cannot fork. Use --workers instead."
        )
    return divide_cores(scenario.processes) if scenario.is_pinned else Cores()


def begin(
    request: SweepRequest,
    scenario: Scenario,
    *,
    planned_trials: int | None,
    run_type: str = SWEEP,
    **more: object,
) -> Benchmark:
    """Check the machine, ask for confirmation on an existing cluster, and create the run.

    Args:
        planned_trials: None if unknown.
        more: further fields of the manifest.
    """
    workers = request.worker_options
    cores = check_machine(scenario, forks=workers is None)
    if scenario.custom is not None and scenario.custom.app:
        check_host_is_free(scenario.custom.host)
    ask_owner(scenario, request.cluster)
    details = {
        "schema": SCHEMA,
        "scenario": scenario.as_dict(),
        **manifest_fields(scenario.cluster),
        "seed": scenario.seed,
        "ack": UNKNOWN_ACK,
        "leader_url": "",
        "planned_trials": planned_trials,
        **more,
    }
    if workers is not None:
        details["workers"] = {"address": list(workers.address) if workers.address else None}
    run = ActiveRun.create(
        request.out or DEFAULT_OUT,
        scenario.name,
        run_type=run_type,
        clusters=scenario.clusters(),
        details=details,
        label=request.label,
    )
    return Benchmark(request, scenario, run, cores)


def run_benchmark(
    benchmark: Benchmark,
    schedule: TrialSchedule,
    guard: SignalGuard,
    output: OutputOptions,
) -> int:
    """Measure the trials of a schedule, write the report, and return the exit code.

    Args:
        schedule: which trials are measured.
        guard: delays a stop signal where one would cost data.
    """
    with benchmark.run.writing():
        return _measure_and_report(benchmark, schedule, guard, output)


def _measure_and_report(
    benchmark: Benchmark, schedule: TrialSchedule, guard: SignalGuard, output: OutputOptions
) -> int:
    scenario, run = benchmark.scenario, benchmark.run
    secret = password_of(scenario.cluster, benchmark.request.cluster.password_file)
    clusters = make_clusters(benchmark, guard, secret)
    progress = make_trial_progress(
        make_console(stderr=True),
        clusters.positions,
        is_quiet=output.is_quiet,
        table=benchmark.table,
    )
    importer = ThreadPoolExecutor(max_workers=1)

    def measure(measurement: Measurement) -> None:
        schedule(measurement)
        # The import overlaps the clusters' shutdown. Any earlier, it would distort a trial.
        with guard.held():
            charts.import_in_background(importer)

    with (
        processes.no_child_left(),
        _trial_runner(benchmark, secret, progress.say, output) as run_trial,
    ):
        measurement = Measurement(
            scenario,
            run,
            clusters,
            run_trial=run_trial,
            prepare=partial(preparation.prepare, scenario, secret, say=progress.say),
            password=secret,
            progress=progress,
            held=guard.held,
            done=benchmark.done,
            repeated=benchmark.repeated,
            announced_s=benchmark.expected_s,
        )
        if benchmark.announcement:
            progress.say(benchmark.announcement)
        outcome = measurement.execute(measure)
    with guard.held():
        progress.finish()
        importer.shutdown()
        gather_timelines(run.folder.path)
        why_no_report = ""
        if scenario.custom and outcome.status == "failed" and not measurement.trials_done:
            # --resume would refuse the workload's file once it is corrected.
            output = replace(output, suggests_finishing=False)
            if not measurement.has_set_aside:
                why_no_report = "no trial was measured"
        if scenario.workload == "seed":
            output = replace(output, names_copies=output.prints_report)
        return run.conclude(outcome, output, why_no_report=why_no_report)


@contextmanager
def _trial_runner(
    benchmark: Benchmark, secret: str, say: Callable[[str], None], output: OutputOptions
) -> Iterator[TrialRunner]:
    """Yield the load generator of a benchmark. Its helper processes end with the block."""
    scenario = benchmark.scenario
    if not scenario.uses_locust:
        yield pgbench.make_runner(scenario, benchmark.cores, secret=secret)
        return
    environment = locust_environment(benchmark.run.folder.path) | secret_variables(scenario, secret)
    with locust_spawner(environment) as start, _workers(benchmark, say, secret) as workers:
        yield make_runner(
            scenario,
            benchmark.cores,
            has_html=output.has_locust_html,
            start=start,
            secret=secret,
            workers=workers,
        )


def _workers(
    benchmark: Benchmark, say: Callable[[str], None], secret: str
) -> AbstractContextManager[Workers | None]:
    """The workers of a run, if it has any; they end with the run."""
    options = benchmark.request.worker_options
    if options is None:
        return nullcontext()
    if options.address is not None and not options.address.is_loopback:
        print_note(
            f"Locust has no authentication, so any program that can reach {options.address} can "
            "join the run and change its results. Allow only your workers to reach ports "
            f"{options.address.port} and {options.address.port + 1}."
        )
    return Workers(
        options,
        benchmark.run.folder.path,
        say=say,
        environment=secret_variables(benchmark.scenario, secret),
        cores=benchmark.cores.generator,
    )


def delay_seed_of(benchmark: Benchmark) -> int:
    """The seed of the link delays; a resumed run gets another one.

    A delay is drawn by seed and position, and a new cluster begins at position 0: with the same
    seed its trials would repeat the delays of the earlier ones.
    """
    return (benchmark.scenario.seed + benchmark.run.times_resumed) % (limits.SEED.high + 1)


def make_clusters(benchmark: Benchmark, guard: SignalGuard, secret: str) -> ClusterGroup:
    """Return the clusters of a benchmark, not started yet."""

    # The context is made last, because it creates the data folder, which a run first removes.
    def open_one(spec: ClusterSpec) -> AbstractContextManager[Cluster]:
        return open_cluster(spec, context_of(benchmark, spec, guard, secret))

    return ClusterGroup({spec: partial(open_one, spec) for spec in benchmark.scenario.clusters()})


def ask_owner(scenario: Scenario, request: ClusterRequest) -> None:
    """Ask for confirmation if the scenario uses an existing cluster."""
    own_workload = scenario.custom.name if scenario.custom else ""
    ask_consent(scenario.cluster, request, _planned_use(scenario), own_workload=own_workload)


def _planned_use(scenario: Scenario) -> ClusterContext:
    context = ClusterContext(
        planned_bytes=written_bytes(scenario),
        planned_quorums=tuple(scenario.quorums),
        keeps_key_names=scenario.workload == "seed",
    )
    return for_workload(context, scenario.custom)


def context_of(
    benchmark: Benchmark, spec: ClusterSpec, guard: SignalGuard, secret: str
) -> ClusterContext:
    """Return the context of one cluster of a run. Several clusters get separate folders."""
    scenario, folder = benchmark.scenario, benchmark.run.folder
    ack = [spec.ack] if len(scenario.acks) > 1 else []
    size = [f"size{spec.followers + 1}"] if len(scenario.clusters()) > len(scenario.acks) else []
    has_disk = spec.place == "local" and scenario.engine.uses_disk(spec.ack)
    return replace(
        _planned_use(scenario),
        log_dir=folder.node_logs.joinpath(*ack, *size),
        data_dir=folder.make_node_data().joinpath(*ack, *size) if has_disk else None,
        secret=secret,
        cores=benchmark.cores.store,
        delay_seed=delay_seed_of(benchmark),
        held=guard.held,
        say=print_note,
    )
