"""Runs ``quorumeter sweep``: a whole sweep, or the missing trials of one that was stopped."""

from collections import deque
from collections.abc import Collection, Iterator, Mapping
from copy import replace
from itertools import groupby
from pathlib import Path
from typing import Any

import msgspec

from orchestration.config.cluster import ClusterRequest
from orchestration.config.limits import format_duration, format_quorums, shown_spelling
from orchestration.config.request import SweepRequest
from orchestration.config.scenario import (
    BURN_IN,
    QUORUM_COMMAND_S,
    PlannedTrial,
    Scenario,
    expected_duration_s,
    expected_loading_s,
    plan,
    quorum_commands,
    records_bytes,
    records_of,
)
from orchestration.config.workers import Address
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.errors import ExitCode, UsageError
from orchestration.latency.measuring.benchmark import (
    Benchmark,
    ask_owner,
    begin,
    check_machine,
    describe_pace,
    in_gib,
    resolve,
    run_benchmark,
)
from orchestration.latency.measuring.pilot import at_rate, forecast, planned_pilot
from orchestration.latency.measuring.trial_table import TrialTable
from orchestration.latency.records.run import Run, TrialRow, UnreadableRunError, read_run
from orchestration.latency.results import wording
from orchestration.latency.results.plan_warnings import foreseen
from orchestration.latency.sweep.schedule import in_plan_order
from orchestration.runner.clusters import confirm
from orchestration.runner.lifecycle import ActiveRun
from orchestration.runner.outcome import worst
from orchestration.runner.output import OutputOptions, print_plan
from orchestration.runner.progress import announcement
from orchestration.runner.run_types import run_type_of
from orchestration.runs.folder import SCHEMA, trials_path
from orchestration.runs.latest import original_of
from orchestration.runs.lock import locked
from orchestration.runs.manifest import read_manifest
from orchestration.runs.migration.manifests import why_unresumable
from orchestration.runs.pilot import Pilot
from orchestration.runs.truncation import TruncatedRunError
from orchestration.system.files import replace_file
from orchestration.system.interrupt import Interrupted, SignalGuard
from orchestration.system.terminal import print_note, print_problem
from orchestration.text import count, exact
from orchestration.workload.preparation import check_generator, check_same_host, check_unchanged

# A sweep that takes longer than this prints a warning, even with --quiet.
LONG_S = 3_600.0


def sweep(request: SweepRequest, output: OutputOptions, *, fresh_seed: int) -> int:
    """Run a sweep; the exit code is its verdict's, unless it was stopped."""
    with SignalGuard(watch_parent=True) as guard:
        benchmark = start(request, fresh_seed=fresh_seed)
        return run_benchmark(benchmark, in_plan_order, guard, output)


def start(request: SweepRequest, *, fresh_seed: int) -> Benchmark:
    scenario = resolve(request, fresh_seed=fresh_seed)
    for sentence in foreseen(scenario):
        print_problem(sentence)
    if (expected_s := expected_duration_s(scenario)) > LONG_S:
        print_problem(
            f"This sweep is long: it will take about {format_duration(expected_s)}. If you did not "
            "intend that, check --duration and --warmup. A time without a unit is in seconds."
        )
    pilot = msgspec.to_builtins(planned_pilot(request, scenario))
    benchmark = begin(request, scenario, planned_trials=len(plan(scenario)), pilot=pilot)
    return _announced(replace(benchmark, table=_table(scenario, {})))


def _table(scenario: Scenario, finished: Mapping[PlannedTrial, TrialRow]) -> TrialTable | None:
    """Return the table for the progress. A quick sweep has none, because it runs only k=0."""
    if scenario.is_quick:
        return None
    table = TrialTable(plan(scenario))
    for trial, row in finished.items():
        table.add(trial, row)
    return table


def _announced(benchmark: Benchmark) -> Benchmark:
    """Return the benchmark with the sentence that says how long its missing trials will take."""
    scenario, done = benchmark.scenario, benchmark.done
    return replace(
        benchmark,
        announcement=_announcement(scenario, done),
        expected_s=expected_duration_s(scenario, done),
    )


def _announcement(scenario: Scenario, done: Collection[PlannedTrial] = ()) -> str:
    missing = {scenario.run_of(trial) for trial in plan(scenario) if trial not in done}
    trials = count(len(missing), "trial")
    if scenario.is_quick:
        trials += " at k=0"
    text = announcement(trials, expected_duration_s(scenario, done))
    if changes := quorum_commands(scenario, done):
        text += f" This assumes {exact(QUORUM_COMMAND_S)} s for each of {changes} changes of k."
    if scenario.total_requests and scenario.cluster.delay_ms is None:
        text += " The cluster's own link delays add to that."
    return f"{text} {describe_pace(scenario)}".strip()


def sweep_all(
    requests: Mapping[str, SweepRequest],
    guard: SignalGuard,
    *,
    ends_at: Collection[str],
    is_quiet: bool,
) -> tuple[list[Path], int]:
    """Run sweeps one after the other at one rate; return their folders, and the worst exit code.

    Each distinct cluster gets one pilot, which begins at the lowest rate so far. If it lowers that
    rate, the earlier sweeps are repeated at the end, so that all can be compared.

    Args:
        requests: by the line that announces each on stderr.
        ends_at: the statuses after which no further sweep starts, such as ``interrupted``.
    """
    output = OutputOptions(is_quiet=is_quiet, prints_report=False)
    folders: dict[str, Path] = {}
    codes: list[tuple[str, int]] = []
    pilots: dict[tuple[ClusterSpec, ...], Pilot] = {}
    rates: dict[str, float] = {}
    waiting = deque(requests)
    try:
        while waiting:
            line = waiting.popleft()
            if not is_quiet:
                again = f", again at {exact(min(rates.values()))}/s" if line in rates else ""
                print_note(f"{line}{again}")
            benchmark = start(requests[line], fresh_seed=0)
            clusters = benchmark.scenario.clusters()
            if rates:
                benchmark = _at_most(benchmark, min(rates.values()), pilots.get(clusters))
            folders[line] = benchmark.run.folder.path
            # That a superseded sweep had no valid result no longer matters.
            codes = [entry for entry in codes if entry != (line, ExitCode.UNKNOWN)]
            codes.append((line, run_benchmark(benchmark, in_plan_order, guard, output)))
            manifest = read_run(folders[line]).manifest
            if manifest.status in ends_at:
                break
            if manifest.pilot and manifest.pilot.rate_per_s:
                pilots[clusters], rates[line] = manifest.pilot, manifest.pilot.rate_per_s
            if not waiting:
                waiting.extend(name for name, rate in rates.items() if rate > min(rates.values()))
    except Interrupted as stop:
        codes.append(("", stop.exit_code))
    written = [folder for folder in folders.values() if (folder / "manifest.json").exists()]
    return written, worst([code for _, code in codes])


def _at_most(benchmark: Benchmark, rate_per_s: float, earlier: Pilot | None) -> Benchmark:
    """Return the benchmark at a rate; it keeps its own pilot unless its cluster has had one."""
    planned = planned_pilot(benchmark.request, benchmark.scenario)
    if planned is None:
        return benchmark
    pilot = replace(earlier or planned, rate_per_s=rate_per_s)
    scenario = at_rate(benchmark.scenario, pilot)
    benchmark.run.manifest |= {
        "scenario": scenario.as_dict(),
        "pilot": msgspec.to_builtins(pilot if earlier else planned),
    }
    return _announced(replace(benchmark, scenario=scenario))


def dry_run(request: SweepRequest, *, fresh_seed: int, is_json: bool) -> int:
    """Print the plan of a sweep and how long it will take; start nothing."""
    scenario = resolve(request, fresh_seed=fresh_seed)
    check_machine(scenario)
    pilot = planned_pilot(request, scenario)
    values = {
        "scenario": scenario.as_dict(),
        "clusters": msgspec.to_builtins(scenario.clusters()),
        "records_bytes": records_bytes(scenario),
        "expected_loading_s": round(expected_loading_s(scenario), 1),
        "trials": [
            {"block": trial.block, "k": trial.k, "ack": trial.ack} for trial in plan(scenario)
        ],
        "expected_duration_s": round(expected_duration_s(scenario), 1),
        "undecidable": foreseen(scenario),
        "pilot": msgspec.to_builtins(pilot),
    }
    return print_plan(values, "\n".join(_describe_plan(scenario, pilot)), is_json=is_json)


def _describe_plan(scenario: Scenario, pilot: Pilot | None) -> Iterator[str]:
    load = (
        wording.fixed_rate(scenario.rate_per_s, scenario.rate_unit, scenario.arrivals, "open loop")
        if scenario.rate_per_s is not None
        else f"{count(scenario.users or 1, 'client')} (closed loop)"
    )
    followers = count(scenario.cluster.followers, scenario.engine.follower_noun)
    name = shown_spelling(scenario.name)
    yield (
        f"Plan for {name} on {scenario.engine.display_name}: {followers}, "
        f"{wording.delays(scenario.cluster)}, {load}, seed {scenario.seed}."
    )
    yield from scenario.engine.describe_acks(scenario.acks)
    yield from _describe_order(scenario)
    if records_bytes(scenario):
        yield (
            f"Before the first trial, the run loads {count(records_of(scenario)[0], 'record')}. "
            f"That takes about {format_duration(expected_loading_s(scenario))}, and "
            f"{in_gib(records_bytes(scenario))} of memory across all nodes."
        )
    if pilot:
        yield forecast(scenario, pilot)
    yield _announcement(scenario)
    yield from foreseen(scenario)


def _describe_order(scenario: Scenario) -> Iterator[str]:
    if scenario.is_quick:
        yield f"Only k=0 is run, which gives the results for k={format_quorums(scenario.quorums)}."
        return
    has_acks = len(scenario.acks) > 1
    for block, trials in groupby(plan(scenario), key=lambda trial: trial.block):
        order = (f"{trial.k} {trial.ack}" if has_acks else str(trial.k) for trial in trials)
        yield f"Order of k in block {block + 1}: {', '.join(order)}."


# --------------------------------------------------------------------------------------------------
# Resumes a run that was stopped.


def resume(run_dir: Path, output: OutputOptions, *, is_confirmed: bool = False) -> int:
    """Measure the missing trials of a run; the exit code is that of `sweep`."""
    run_dir = original_of(run_dir)
    with locked(run_dir):
        benchmark = _announced(open_run(run_dir, is_confirmed=is_confirmed))
        with SignalGuard(watch_parent=True) as guard:
            return run_benchmark(benchmark, in_plan_order, guard, output)


def open_run(path: Path, *, is_confirmed: bool = False) -> Benchmark:
    """Return a benchmark for the missing trials of the run in a folder.

    Removes the last line of ``trials.jsonl`` if it was cut off, or if its trial was distorted by
    what ended the run. That trial is measured again.
    """
    folder = path.resolve()
    if obstacle := run_type_of(folder).why_unresumable:
        raise UsageError(f"{path} is {obstacle}.")
    try:
        stored = read_run(folder)
        values = read_manifest(folder)
        scenario = Scenario.from_dict(values["scenario"], stored.manifest.cluster)
        request = worker_request(values.get("workers"), scenario)
        obstacle = why_unresumable(values)
    except (UnreadableRunError, msgspec.ValidationError, LookupError, TypeError, ValueError) as why:
        raise UsageError(f"{path} cannot be resumed: {why}") from why
    if obstacle:
        raise UsageError(
            f"{path} cannot be resumed. {obstacle} Use quorumeter report to see its trials, or "
            "begin a new sweep."
        )
    # These two are completed by measuring the missing trials.
    if lost := sorted({*stored.truncated} - {trials_path(folder).name, "timeline.csv"}):
        raise TruncatedRunError(path, lost)
    if scenario.custom is not None:
        check_unchanged(scenario.custom)
        check_generator(scenario)
        check_same_host(scenario)
    run = ActiveRun.reopen(path)
    cores = check_machine(scenario, forks=request.worker_options is None)
    if attached := scenario.cluster.attached:
        ask_owner(scenario, ClusterRequest(attach_url=attached.url, is_confirmed=is_confirmed))
    if (custom := scenario.custom) and custom.app:
        if not Path(custom.app_folder).is_dir():
            raise UsageError(
                f"The application's folder {custom.app_folder} no longer exists. Restore it, or "
                "start a new run."
            )
        confirm(f"The run starts the application with:\n  {custom.app}", is_confirmed=is_confirmed)
    rows = stored.rows[:-1] if _is_last_distorted(stored) else stored.rows
    _keep_lines(run.folder.rows, len(rows))
    _keep_lines(run.folder.set_aside, len(stored.set_aside))
    # If a run has one acknowledgment level, its rows may not name it.
    only = scenario.acks[0]
    planned: dict[tuple[int, int, str], PlannedTrial]
    planned = {(trial.block, trial.k, trial.ack): trial for trial in plan(scenario)}
    measured = {(row.block, row.k, row.kind or only): row for row in rows}
    done = {trial: measured[place] for place, trial in planned.items() if place in measured}
    repeated = tuple(
        planned[row.block, row.k, row.kind]
        for row in stored.set_aside
        if row.attempt != BURN_IN and (row.block, row.k, row.kind) in planned
    )
    run.manifest |= {"schema": SCHEMA, "clusters": msgspec.to_builtins(stored.manifest.clusters)}
    return Benchmark(
        request, scenario, run, cores, tuple(done), repeated, table=_table(scenario, done)
    )


def _is_last_distorted(run: Run) -> bool:
    """Whether the last trial was distorted by what ended the run.

    A trial after which the replicas differed is a result, so it does not count as distorted.
    """
    has_broken_off = run.manifest.status in {"failed", "running"}
    last = run.rows[-1] if run.rows else None
    return (
        has_broken_off
        and last is not None
        and last.status == "invalid"
        and last.parity.status != "mismatch"
    )


def _keep_lines(path: Path, count: int) -> None:
    """Keep the first ``count`` lines of a file that are not empty."""
    if not path.exists():
        return
    lines = [line for line in path.read_bytes().splitlines() if line.strip()][:count]
    content = b"".join(line + b"\n" for line in lines)
    if content != path.read_bytes():
        replace_file(path, content)


def worker_request(workers: Mapping[str, Any] | None, scenario: Scenario) -> SweepRequest:
    """Return the options that say which processes generate the load, from a run's manifest."""
    if not workers:
        return SweepRequest()
    if workers["address"] is None:
        return SweepRequest(workers=scenario.processes)
    attached = scenario.cluster.attached
    return SweepRequest(
        cluster=ClusterRequest(attach_url=attached.url if attached else None),
        expected_workers=scenario.processes,
        master_bind=Address(*workers["address"]),
    )
