"""Runs ``quorumeter advise``: finds the runs, joins them, and writes the page."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from msgspec.structs import replace

from orchestration.commands.advise import report
from orchestration.commands.advise.joining import (
    RunClusters,
    clusters_of_benchmark,
    clusters_of_chaos,
    mismatches,
    workload_difference,
)
from orchestration.commands.advise.memo import UNKNOWN_COST
from orchestration.commands.advise.results import (
    Advice,
    Conditions,
    advise,
    name_of,
    unusual_options,
)
from orchestration.commands.chaos import results as chaos_results
from orchestration.commands.chaos.results import summarise
from orchestration.commands.saturate.report import read as read_search
from orchestration.errors import ExitCode, UsageError
from orchestration.findings import wording
from orchestration.runner.output import OutputOptions, report_page
from orchestration.runs import folder
from orchestration.runs.records import UnreadableRunError, read_run
from orchestration.shell import join, quote
from orchestration.system.files import replace_file
from orchestration.system.terminal import print_note, print_problem
from orchestration.text import count

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from orchestration.commands.chaos.results import ChaosSummary
    from orchestration.commands.saturate.results import SearchRun
    from orchestration.runs.records import Run

FOLDER = "advice"
# Runs of the first version have no workload, and only wrote.
WRITES_ONLY = {"", "writes"}
SUPERSEDED = "newer runs take precedence"
MOST_SKIPPED_SHOWN = 10

Key = TypeVar("Key")
Value = TypeVar("Value")


class Runs(NamedTuple):
    sweeps: Sequence[Run]
    losses: Sequence[ChaosSummary]
    searches: Sequence[SearchRun]
    folders: Mapping[str, str]


class StoredRuns(NamedTuple):
    """All runs below a root by their folders, newest first, and why each cannot be read, if so."""

    sweeps: dict[Path, Run]
    searches: dict[Path, SearchRun]
    losses: dict[Path, ChaosSummary]
    obstacles: dict[Path, str]


def run(
    runs: Sequence[Path], root: Path, conditions: Conditions, *, is_quiet: bool, is_json: bool
) -> int:
    """Join the runs, write the page, print it, and return the exit code.

    Args:
        runs: Folders of sweep, chaos and saturate runs. If empty, the newest runs of each engine
            below the root are used.
        root: Folder of all runs; receives the page.
    """
    (sweeps, losses, searches, folders), skipped = (_read(runs), {}) if runs else _newest(root)
    if not is_quiet:
        _print_skipped(skipped)
    if not sweeps or not losses:
        missing = " and ".join(
            ["`quorumeter sweep`"] * (not sweeps) + ["`quorumeter chaos`"] * (not losses)
        )
        raise UsageError(
            f"Advice requires a latency measurement and a failover test. Run {missing} first, or "
            "pass the folders of existing runs."
        )
    advice = advise(sweeps, losses, conditions, searches, folders)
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
    sweeps, searches, losses, obstacles = _read_all(root)

    used_sweeps: dict[str, Run] = {}
    for path, sweep in sweeps.items():
        obstacles[path] = (
            _why_incomplete(sweep)
            or _why_other_workload(sweep, used_sweeps)
            or _keep_newest(used_sweeps, name_of(sweep), sweep)
        )
    references = {name: clusters_of_benchmark(sweep) for name, sweep in used_sweeps.items()}

    used_searches: dict[str, SearchRun] = {}
    for path, search in searches.items():
        obstacles[path] = (
            _why_incomplete(search.run)
            or "its workload has reads" * _has_reads(search)
            or _why_other_workload(search.run, used_sweeps)
            or _why_unfit(clusters_of_benchmark(search.run), references, ("--followers",))
            or _keep_newest(used_searches, name_of(search.run), search)
        )

    used_losses: dict[tuple[str, int], ChaosSummary] = {}
    for path, summary in losses.items():
        clusters, unusual = clusters_of_chaos(summary), unusual_options(summary)
        obstacles[path] = _why_unfit(clusters, references, ("--followers", "--ack")) or (
            unusual and f"it used unusual faults ({unusual})"
        )
        if not obstacles[path]:
            references[summary.engine] = clusters  # older chaos runs must match this one
            reasons = [
                _keep_newest(
                    used_losses, (summary.engine, outcome.k), replace(summary, goods=[outcome])
                )
                for outcome in summary.goods
            ]
            obstacles[path] = min(reasons, default="no fault was completed")
    chosen_losses = [*used_losses.values()]
    if losses and not chosen_losses:
        # Joining it explains best why no chaos run fits.
        path, newest = next(iter(losses.items()))
        chosen_losses, obstacles[path] = [newest], ""

    folders = {summary.run: _shell_path(path) for path, summary in losses.items()}
    runs = Runs(
        [*used_sweeps.values()][::-1], chosen_losses, [*used_searches.values()][::-1], folders
    )
    return runs, {_shell_path(path): why for path, why in obstacles.items() if why}


def _read_all(root: Path) -> StoredRuns:
    sweeps: dict[Path, Run] = {}
    searches: dict[Path, SearchRun] = {}
    losses: dict[Path, ChaosSummary] = {}
    manifests = sorted(root.glob("*/*/manifest.json"), key=lambda path: path.parent.name)
    # A folder beside a manifest is part of the shipped example, which was measured elsewhere.
    paths = [
        path.parent for path in reversed(manifests) if not (path.parents[1] / path.name).exists()
    ]
    obstacles = dict.fromkeys(paths, "")
    for path in paths:
        run_type = folder.run_type_name(path)
        try:
            if path.parent.name == folder.CHAOS:
                losses[path] = summarise(chaos_results.read(path))
            elif run_type == folder.SWEEP:
                sweeps[path] = read_run(path)
            elif run_type == folder.SATURATE:
                searches[path] = read_search(path)
        except UnreadableRunError as problem:
            obstacles[path] = f"it cannot be read ({str(problem).removesuffix('.')})"
    return StoredRuns(sweeps, searches, losses, obstacles)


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
    return manifest.custom is None and manifest.scenario.get("workload", "") not in WRITES_ONLY


def _why_other_workload(run: Run, sweeps: Mapping[str, Run]) -> str:
    return workload_difference(run, sweeps.get(name_of(run), run))


def _read(runs: Sequence[Path]) -> Runs:
    sweeps: dict[str, Run] = {}
    losses: list[ChaosSummary] = []
    searches: dict[str, SearchRun] = {}
    folders: dict[str, str] = {}
    for path in runs:
        run_type = folder.run_type_name(path)
        if run_type == folder.CHAOS:
            summary = summarise(chaos_results.read(path))
            _check_no_overlap(summary, losses, path)
            losses.append(summary)
            folders[summary.run] = _shell_path(path)
        elif run_type == folder.SWEEP:
            sweep = read_run(path)
            if sweeps.setdefault(name_of(sweep), sweep) is not sweep:
                raise UsageError(
                    f"{path} is a second sweep of {name_of(sweep)}. Pass only one per engine."
                )
        elif run_type == folder.SATURATE:
            search = read_search(path)
            if _has_reads(search):
                raise UsageError(
                    f"{path} measured a workload with reads, but advice requires write throughput. "
                    "Run `quorumeter saturate --workload writes`."
                )
            if searches.setdefault(name_of(search.run), search) is not search:
                raise UsageError(
                    f"{path} is a second saturate run of {name_of(search.run)}. Pass only the one "
                    "with your SLO."
                )
        else:
            raise UsageError(
                f"{path} is a {run_type} run. Pass only runs of sweep, chaos and saturate."
            )
    for search in searches.values():
        if why := _why_other_workload(search.run, sweeps):
            raise UsageError(
                f"The saturate run {search.run.manifest.run} cannot be combined with the sweep: "
                f"{why}. Repeat one of them with the workload of the other."
            )
    return Runs([*sweeps.values()], losses, [*searches.values()], folders)


def _check_no_overlap(new: ChaosSummary, earlier: Sequence[ChaosSummary], path: Path) -> None:
    """Check that two chaos runs have no write quorum in common."""
    ks = {
        outcome.k
        for summary in earlier
        if summary.engine == new.engine
        for outcome in summary.goods
    }
    if duplicate_ks := sorted(outcome.k for outcome in new.goods if outcome.k in ks):
        raise UsageError(
            f"{path} is a second chaos run of {new.engine} at k={duplicate_ks[0]}. Pass only one."
        )
