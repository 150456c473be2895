"""Runs ``quorumeter advise``: finds the runs, joins them, and writes the page."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from msgspec.structs import replace

from orchestration.commands.advise import report
from orchestration.commands.advise.existing import Drill, Origin, origin_of
from orchestration.commands.advise.joining import (
    MUST_MATCH,
    RunClusters,
    clusters_of_benchmark,
    clusters_of_chaos,
    clusters_of_cost,
    mismatches,
    workload_difference,
)
from orchestration.commands.advise.memo import UNKNOWN_COST
from orchestration.commands.advise.results import advise, name_of, unusual_options
from orchestration.commands.chaos import results as chaos_results
from orchestration.commands.chaos.results import ChaosSummary, summarise
from orchestration.commands.drill import records as drill_records
from orchestration.commands.drill import results as drill_results
from orchestration.commands.estimate.report import EstimateRun
from orchestration.commands.estimate.report import read as read_estimate
from orchestration.commands.saturate.report import read as read_search
from orchestration.commands.saturate.results import SearchRun
from orchestration.commands.sweep import results as sweep_results
from orchestration.errors import ExitCode, UsageError
from orchestration.findings import wording
from orchestration.runner.output import OutputOptions, report_page
from orchestration.runs import folder
from orchestration.runs.records import Run, read_run
from orchestration.shell import join, quote
from orchestration.system.files import replace_file
from orchestration.system.terminal import print_note, print_problem
from orchestration.text import count, series

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

    from orchestration.commands.advise.summary import Advice, Conditions

FOLDER = "advice"
# Runs of the first version have no workload, and only wrote.
WRITES_ONLY = {"", "writes"}
SUPERSEDED = "newer runs take precedence"
MOST_SKIPPED_SHOWN = 10

Evidence = Run | EstimateRun | Drill | ChaosSummary | SearchRun
Key = TypeVar("Key")
Value = TypeVar("Value")


class Runs(NamedTuple):
    sweeps: Sequence[Run]
    losses: Sequence[ChaosSummary]
    searches: Sequence[SearchRun]
    folders: Mapping[str, str]
    estimates: Sequence[EstimateRun]
    drills: Sequence[Drill]


def run(
    runs: Sequence[Path], root: Path, conditions: Conditions, *, is_quiet: bool, is_json: bool
) -> int:
    """Join the runs, write the page, print it, and return the exit code.

    Args:
        runs: Folders of runs. If empty, the best runs of each engine below the root are used.
        root: Folder of all runs; receives the page.
    """
    found, skipped = (_read(runs), {}) if runs else _newest(root)
    sweeps, losses, searches, folders, estimates, drills = found
    if not is_quiet:
        _print_skipped(skipped)
    if not sweeps and not estimates:
        raise UsageError(
            "Advice requires the cost of each k, which chaos runs and drills do not measure. Run "
            "`quorumeter sweep` or `quorumeter estimate` first, or pass the folder of such a run."
        )
    advice = advise(
        sweeps, losses, conditions, searches, folders, estimates=estimates, drills=drills
    )
    own_command = join(["quorumeter", *sys.argv[1:]])
    advice = replace(advice, commands=[*advice.commands, own_command])
    output = OutputOptions(is_quiet=is_quiet, is_json=is_json)
    page = report.document(advice, _footnote(sweeps))
    report_page(root / FOLDER, "advice.json", advice, page, output)
    memo = root / FOLDER / "summary.md"
    replace_file(memo, report.memo_text(page).encode())
    if not is_quiet and advice.chosen:
        print_note(f"Memo with the setting: {memo}")
    code = _exit_code(advice)
    if is_json and code is not ExitCode.OK:
        print_problem(UNKNOWN_COST if advice.chosen else page.sentence)
    return code


def _shell_path(path: Path) -> str:
    """Return a path quoted for a shell, relative to the working directory if it is inside it."""
    path, here = path.resolve(), Path.cwd()
    return quote(str(path.relative_to(here) if path.is_relative_to(here) else path))


def _footnote(sweeps: Sequence[Run]) -> str:
    """Return the measurement conditions: in full for one engine, or one line per engine."""
    notes = {name_of(run): wording.footnote(run) for run in sweeps if run.rows}
    if len(notes) == 1:
        return next(iter(notes.values()))
    return "\n".join(f"{name}: {note.splitlines()[0]}" for name, note in notes.items())


def _exit_code(advice: Advice) -> ExitCode:
    if advice.chosen:
        # Without requirements, the advice has to include what the chosen k costs.
        is_complete = all(option.added_ms is not None for option in advice.chosen_options)
        return ExitCode.OK if is_complete or advice.conditions.requirements else ExitCode.UNKNOWN
    return ExitCode.UNKNOWN if advice.is_open else ExitCode.BREACHED


def _newest(root: Path) -> tuple[Runs, dict[str, str]]:
    """Return the newest usable runs of each engine, and by folder why each other one is skipped.

    Of chaos runs, the newest result at each k is used.
    """
    stored, obstacles = _read_all(root)
    costs = {path: run for path, run in stored.items() if isinstance(run, Run | EstimateRun)}
    drills = {path: run for path, run in stored.items() if isinstance(run, Drill)}
    searches = {path: run for path, run in stored.items() if isinstance(run, SearchRun)}
    losses = {path: run for path, run in stored.items() if isinstance(run, ChaosSummary)}
    used_costs = _best_costs(costs, {summary.engine for summary in losses.values()}, obstacles)
    origins = {name: origin_of(cost) for name, cost in used_costs.items()}
    references = {name: clusters_of_cost(cost) for name, cost in used_costs.items()}
    used_sweeps, estimates = _by_type(used_costs)

    used_drills: list[Drill] = []
    for path, drill in drills.items():
        obstacles[path] = _why_other_cluster(drill, origins, references, used_drills) or (
            "it saw no outage" * (not drill.summary.outages and not drill.summary.lost)
        )
        used_drills += [drill] * (not obstacles[path])

    used_searches: dict[str, SearchRun] = {}
    for path, search in searches.items():
        obstacles[path] = (
            _why_incomplete(search.run)
            or "its workload has reads" * _has_reads(search)
            or _why_other_workload(search.run, used_sweeps)
            or _why_unfit(clusters_of_benchmark(search.run), references, ("--followers",))
            or _why_other_origin(origin_of(search.run), origins)
            or _keep_newest(used_searches, name_of(search.run), search)
        )

    used_losses: dict[tuple[str, int], ChaosSummary] = {}
    for path, summary in losses.items():
        clusters, unusual = clusters_of_chaos(summary), _needless_options(summary, losses.values())
        obstacles[path] = _why_unfit(clusters, references, MUST_MATCH) or (
            unusual and f"it used unusual faults ({unusual})"
        )
        if not obstacles[path]:
            references[summary.engine] = clusters  # older chaos runs must match this one
            reasons = [
                _keep_newest(
                    used_losses, (summary.engine, outcome.k), replace(summary, outcomes=[outcome])
                )
                for outcome in summary.outcomes
            ]
            obstacles[path] = min(reasons, default="no fault was completed")
    chosen_losses = [*used_losses.values()]
    if (
        losses
        and not chosen_losses
        and not used_drills
        and not any(origin.url for origin in origins.values())
    ):
        # Joining it explains best why no chaos run fits.
        path, newest = next(iter(losses.items()))
        chosen_losses, obstacles[path] = [newest], ""

    folders = {summary.run: _shell_path(path) for path, summary in losses.items()}
    runs = Runs(
        [*used_sweeps.values()][::-1],
        chosen_losses,
        [*used_searches.values()][::-1],
        folders,
        estimates,
        used_drills[::-1],
    )
    return runs, {_shell_path(path): why for path, why in obstacles.items() if why}


def _needless_options(summary: ChaosSummary, newest_first: Collection[ChaosSummary]) -> str:
    """Return the unusual options of a run, except an ``--after-ack`` that chaos has asked for."""
    usual = [
        run for run in newest_first if run.engine == summary.engine and not unusual_options(run)
    ]
    if usual and any(outcome.has_too_few_faults for outcome in usual[0].outcomes):
        return unusual_options(replace(summary, is_aimed=False))
    return unusual_options(summary)


def _best_costs(
    costs: Mapping[Path, Run | EstimateRun], with_chaos: Collection[str], obstacles: dict[Path, str]
) -> dict[str, Run | EstimateRun]:
    """Return the best sweep or estimate of each engine, and record why the others are skipped.

    It is one of the cluster that was measured last. An existing cluster takes precedence.
    """
    obstacles |= {
        path: _why_incomplete(run)
        for path, run in costs.items()
        if not isinstance(run, EstimateRun)
    }
    usable = {path: run for path, run in costs.items() if not obstacles[path]}
    has_existing = any(origin_of(run).url for run in usable.values())
    best: dict[str, Run | EstimateRun] = {}
    for path, run in sorted(usable.items(), key=lambda item: not origin_of(item[1]).url):
        origin = origin_of(run)
        if has_existing and not origin.url and origin.engine not in with_chaos:
            obstacles[path] = "it ran on a local cluster"
            continue
        rival = best.setdefault(origin.engine, run)
        is_alike = not origin.difference(origin_of(rival)) and not mismatches(
            clusters_of_cost(run), clusters_of_cost(rival)
        )
        if is_alike and _quality(run) > _quality(rival):
            best[origin.engine] = run
    for path, run in usable.items():
        if not obstacles[path] and (winner := best[origin_of(run).engine]) is not run:
            obstacles[path] = _why_outranked(run, winner)
    return best


def _quality(run: Run | EstimateRun) -> tuple[bool, int]:
    """Return whether a run has a clear cost of every k, and how realistic its load is."""
    if isinstance(run, EstimateRun):
        return True, 1
    manifest, summary = run.manifest, sweep_results.summarise(run)
    configurations = summary.configurations
    costs = [
        configuration.cost_ms and configuration.cost_ms.p50 is not None
        for configuration in configurations
        if configuration.k > configurations[0].k
    ]
    is_whole = bool(costs) and all(costs) and not summary.doubt
    return is_whole, 2 * bool(manifest.custom and not manifest.custom.is_built_in)


def _why_outranked(run: Run | EstimateRun, winner: Run | EstimateRun) -> str:
    name = origin_of(winner).run
    return (
        origin_of(run).difference(origin_of(winner))
        or f"{name} is more complete" * (_quality(run)[0] < _quality(winner)[0])
        or f"{name} measured your own workload" * (_quality(run) < _quality(winner))
        or SUPERSEDED
    )


def _by_type(costs: Mapping[str, Run | EstimateRun]) -> tuple[dict[str, Run], list[EstimateRun]]:
    sweeps = {name: run for name, run in costs.items() if not isinstance(run, EstimateRun)}
    return sweeps, [run for run in costs.values() if isinstance(run, EstimateRun)]


def _why_other_origin(origin: Origin, origins: Mapping[str, Origin]) -> str:
    """Return a clause if a run and the cost of its engine are of different existing clusters."""
    other = origins.get(origin.engine, origin)
    return origin.difference(other) if origin.url and other.url else ""


def _why_other_cluster(
    drill: Drill,
    origins: Mapping[str, Origin],
    references: Mapping[str, RunClusters],
    newer: Sequence[Drill],
) -> str:
    """Return why a drill does not belong to the cost of its engine; else ""."""
    origin = drill.origin
    if origin.engine not in origins:
        return f"there is no sweep or estimate of {origin.engine}"
    if origins[origin.engine].url:
        return _why_other_origin(origin, origins)
    # A local sweep can stand in for one cluster of its own size.
    if origin.revealed.followers not in {None, references[origin.engine].specs[0].followers}:
        return f"its cluster size differs from that of {origins[origin.engine].run}"
    return _why_other_origin(origin, {other.origin.engine: other.origin for other in newer})


def _read_drill(path: Path) -> Drill:
    drill = drill_records.read(path)
    return Drill(drill.manifest, drill_results.summarise(drill))


READERS: Mapping[str, Callable[[Path], Evidence]] = {
    folder.SWEEP: read_run,
    folder.ESTIMATE: read_estimate,
    folder.DRILL: _read_drill,
    folder.CHAOS: lambda path: summarise(chaos_results.read(path)),
    folder.SATURATE: read_search,
}


def _read_all(root: Path) -> tuple[dict[Path, Evidence], dict[Path, str]]:
    """Return the runs below a root, newest first, and why each folder cannot be read, if so."""
    manifests = sorted(root.glob("*/*/manifest.json"), key=lambda path: path.parent.name)
    # A folder beside a manifest is part of the shipped example, which was measured elsewhere.
    paths = [
        path.parent for path in reversed(manifests) if not (path.parents[1] / path.name).exists()
    ]
    runs, obstacles = {}, dict.fromkeys(paths, "")
    for path in paths:
        run_type = folder.CHAOS if path.parent.name == folder.CHAOS else folder.run_type_name(path)
        try:
            if run_type in READERS:
                runs[path] = READERS[run_type](path)
        except UsageError as problem:
            obstacles[path] = f"it cannot be read ({str(problem).removesuffix('.')})"
    return runs, obstacles


def _keep_newest(newest: dict[Key, Value], key: Key, value: Value) -> str:
    """Store a value unless the key already has a newer one; return why it was not stored."""
    return "" if newest.setdefault(key, value) is value else SUPERSEDED


def _why_unfit(
    run: RunClusters, references: Mapping[str, RunClusters], options: Collection[str]
) -> str:
    """Return how a run differs from its engine's reference in one of these options; else ""."""
    differing = mismatches(run, references.get(run.engine, run))
    clauses = (
        f"{mismatch.describe()} ({mismatch.difference.option})"
        for mismatch in differing
        if mismatch.difference.option in options
    )
    return next(clauses, "")


def _why_incomplete(run: Run) -> str:
    if run.manifest.status != "complete":
        return f"it is not complete (its status is {run.manifest.status})"
    return "" if run.rows else "it has no trials"


def _print_skipped(reasons: Mapping[str, str]) -> None:
    unusable = [f"Skipped {path}: {why}." for path, why in reasons.items() if why != SUPERSEDED]
    for line in unusable[:MOST_SKIPPED_SHOWN]:
        print_note(line)
    if hidden := unusable[MOST_SKIPPED_SHOWN:]:
        print_note(f"Skipped {count(len(hidden), 'more unusable run')}.")
    if older := [path for path, why in reasons.items() if why == SUPERSEDED]:
        runs = (
            older[0] if len(older) == 1 else f"{older[0]} and {count(len(older) - 1, 'older run')}"
        )
        print_note(f"Skipped {runs}: {SUPERSEDED}.")


def _has_reads(search: SearchRun) -> bool:
    """Whether it used a built-in workload whose throughput is not that of writes."""
    manifest = search.run.manifest
    return manifest.custom is None and manifest.settings.workload not in WRITES_ONLY


def _why_other_workload(run: Run, sweeps: Mapping[str, Run]) -> str:
    return workload_difference(run, sweeps.get(name_of(run), run))


def _read(runs: Sequence[Path]) -> Runs:
    costs: dict[str, Run | EstimateRun] = {}
    drills: dict[Path, Drill] = {}
    losses: list[ChaosSummary] = []
    searches: dict[str, SearchRun] = {}
    folders: dict[str, str] = {}
    for path in runs:
        run_type = folder.run_type_name(path)
        if run_type not in READERS:
            raise UsageError(f"{path} is a {run_type} run. Pass only runs of {series(READERS)}.")
        run = READERS[run_type](path)
        if isinstance(run, ChaosSummary):
            _check_no_overlap(run, losses, path)
            losses.append(run)
            folders[run.run] = _shell_path(path)
        elif isinstance(run, Drill):
            drills[path.resolve()] = run
        elif isinstance(run, SearchRun):
            if _has_reads(run):
                raise UsageError(
                    f"{path} measured a workload with reads, but advice requires write throughput. "
                    "Run `quorumeter saturate --workload writes`."
                )
            if searches.setdefault(name_of(run.run), run) is not run:
                raise UsageError(
                    f"{path} is a second saturate run of {name_of(run.run)}. Pass only the one "
                    "with your SLO."
                )
        elif costs.setdefault(name := origin_of(run).engine, run) is not run:
            raise UsageError(
                f"{path} is a second sweep or estimate of {name}. Pass only one per engine."
            )
    sweeps, estimates = _by_type(costs)
    _check_costs_fit(costs, searches.values(), drills)
    return Runs(
        [*sweeps.values()], losses, [*searches.values()], folders, estimates, [*drills.values()]
    )


def _check_costs_fit(
    costs: Mapping[str, Run | EstimateRun],
    searches: Iterable[SearchRun],
    drills: Mapping[Path, Drill],
) -> None:
    for path, drill in drills.items():
        if (name := drill.origin.engine) not in costs:
            raise UsageError(f"{path} is a drill. Also pass a sweep or an estimate of {name}.")
    origins = {name: origin_of(cost) for name, cost in costs.items()}
    for search in searches:
        if why := _why_other_workload(search.run, _by_type(costs)[0]) or _why_other_origin(
            origin_of(search.run), origins
        ):
            raise UsageError(
                f"The saturate run {search.run.manifest.run} cannot be combined with the sweep: "
                f"{why}. Repeat one of them with the workload and the cluster of the other."
            )


def _check_no_overlap(new: ChaosSummary, earlier: Sequence[ChaosSummary], path: Path) -> None:
    """Check that two chaos runs have no write quorum in common."""
    ks = {
        outcome.k
        for summary in earlier
        if summary.engine == new.engine
        for outcome in summary.outcomes
    }
    if duplicate_ks := sorted(outcome.k for outcome in new.outcomes if outcome.k in ks):
        raise UsageError(
            f"{path} is a second chaos run of {new.engine} at k={duplicate_ks[0]}. Pass only one."
        )
