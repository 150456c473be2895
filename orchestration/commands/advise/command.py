"""Runs ``quorumeter advise``: finds the runs, joins them, and writes the page."""

from __future__ import annotations

import sys
from contextlib import suppress
from pathlib import Path
from shlex import join, quote
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from orchestration.commands.advise import report
from orchestration.commands.advise.report import document
from orchestration.commands.advise.results import (
    Advice,
    Conditions,
    acks_of,
    advise,
    name_of,
    special_of,
)
from orchestration.commands.chaos import results as chaos_results
from orchestration.commands.chaos.results import summarise
from orchestration.commands.saturate.report import read as read_search
from orchestration.errors import ExitCode, UsageError
from orchestration.findings import wording
from orchestration.runner.session import OutputOptions, report_page
from orchestration.runs import folder
from orchestration.runs.records import UnreadableRunError, read_run
from orchestration.system.terminal import print_note, tell

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from orchestration.commands.chaos.results import ChaosSummary
    from orchestration.commands.saturate.results import SearchRun
    from orchestration.runs.records import Run

FOLDER = "advice"
# Runs of the first version have no workload, and only wrote.
WRITES_ONLY = {"", "writes"}


class Runs(NamedTuple):
    sweeps: Sequence[Run]
    losses: Sequence[ChaosSummary]
    searches: Sequence[SearchRun]
    folders: Mapping[str, str]


def run(
    runs: Sequence[Path], root: Path, conditions: Conditions, *, is_quiet: bool, is_json: bool
) -> int:
    """Join the runs, write the page, print it, and return the exit code.

    Args:
        runs: Folders of sweeps, runs with faults, and searches; without any the newest of each
            engine below the root.
        root: Folder of all runs; receives the page.
    """
    sweeps, losses, searches, folders = _read(runs) if runs else _newest(root)
    if not sweeps or not losses:
        lacking = " and ".join(
            ["`quorumeter sweep`"] * (not sweeps) + ["`quorumeter chaos`"] * (not losses)
        )
        raise UsageError(
            f"Advice requires a latency measurement and a failover test. Run {lacking} first, or "
            "pass the folders of existing runs."
        )
    advice = advise(sweeps, losses, conditions, searches, folders)
    own = join(["quorumeter", *sys.argv[1:]])
    advice = replace(advice, commands=[*advice.commands, own])
    output = OutputOptions(is_quiet=is_quiet, is_json=is_json)
    page = document(advice, _footnote(sweeps))
    report_page(root / FOLDER, "advice.json", advice, page, output)
    if not is_quiet and advice.chosen:
        print_note(f"Memo for a pull request: {root / FOLDER / 'summary.md'}")
    code = _code(advice)
    if code is not ExitCode.OK:
        tell(report.sentence(advice))
    return code


def _typed(path: Path) -> str:
    """Return a path as the user can type it here."""
    path, here = path.resolve(), Path.cwd()
    return quote(str(path.relative_to(here) if path.is_relative_to(here) else path))


def _footnote(sweeps: Sequence[Run]) -> str:
    """The conditions of latencies: in full for one engine, a line each for several."""
    notes = {name_of(run): wording.footnote(run) for run in sweeps if run.rows}
    if len(notes) == 1:
        return f"Conditions of the latency results: {next(iter(notes.values()))}"
    return "\n".join(f"{name}: {note.splitlines()[0]}" for name, note in notes.items())


def _code(advice: Advice) -> ExitCode:
    if advice.chosen:
        # Without requirements, the advice has to include what the chosen k costs.
        is_whole = all(option.added_ms is not None for option in advice.chosen_options)
        return ExitCode.OK if is_whole or advice.conditions.requirements else ExitCode.UNKNOWN
    return ExitCode.UNKNOWN if advice.is_open else ExitCode.BREACHED


def _newest(root: Path) -> Runs:
    """The newest complete runs of each engine, with its latest losses at each k."""
    sweeps: dict[str, Run] = {}
    searches: list[SearchRun] = []
    losses: list[ChaosSummary] = []
    folders: dict[str, str] = {}
    for manifest in sorted(root.glob("*/*/manifest.json"), key=lambda path: path.parent.name):
        run_dir = manifest.parent
        if (run_dir.parent / manifest.name).exists():
            continue  # a part of the shipped example, measured elsewhere
        if run_dir.parent.name == folder.CHAOS:
            losses.append(summarise(chaos_results.read(run_dir)))
            folders[losses[-1].run] = _typed(run_dir)
            continue
        with suppress(UnreadableRunError):
            kind = folder.kind_of(run_dir)
            if kind == folder.SWEEP and _is_whole(sweep := read_run(run_dir)):
                sweeps[name_of(sweep)] = sweep
            elif kind == folder.SATURATE:
                search = read_search(run_dir)
                if _is_whole(search.run) and _is_of_writes(search):
                    searches.append(search)

    fitting: dict[str, SearchRun] = {}
    for search in searches:
        name = name_of(search.run)
        # The newest search may have had another number of followers than the sweep.
        if name not in sweeps or search.run.manifest.followers == sweeps[name].manifest.followers:
            fitting[name] = search
    known = _joinable(losses, sweeps) or losses[-1:]
    return Runs([*sweeps.values()], known, [*fitting.values()], folders)


def _joinable(losses: Sequence[ChaosSummary], sweeps: Mapping[str, Run]) -> list[ChaosSummary]:
    """The latest losses at each k, from runs with the followers and the ack of the sweep."""
    setups: dict[str, tuple[int, str]] = {}
    latest: dict[tuple[str, int], ChaosSummary] = {}
    for summary in reversed(losses):
        sweep, setup = sweeps.get(summary.engine), (summary.followers, summary.ack)
        fits = sweep is None or (
            summary.followers == sweep.manifest.followers and summary.ack in acks_of(sweep)
        )
        if fits and not special_of(summary) and setups.setdefault(summary.engine, setup) == setup:
            for outcome in summary.goods:
                latest.setdefault((summary.engine, outcome.k), replace(summary, goods=[outcome]))
    return list(latest.values())


def _is_whole(run: Run) -> bool:
    return bool(run.rows) and run.manifest.status == "complete"


def _is_of_writes(search: SearchRun) -> bool:
    return search.run.manifest.scenario.get("workload", "") in WRITES_ONLY


def _read(runs: Sequence[Path]) -> Runs:
    sweeps: dict[str, Run] = {}
    losses: list[ChaosSummary] = []
    searches: dict[str, SearchRun] = {}
    folders: dict[str, str] = {}
    for path in runs:
        kind = folder.kind_of(path)
        if kind == folder.CHAOS:
            summary = summarise(chaos_results.read(path))
            _check_other(summary, losses, path)
            losses.append(summary)
            folders[summary.run] = _typed(path)
        elif kind == folder.SWEEP:
            sweep = read_run(path)
            if sweeps.setdefault(name_of(sweep), sweep) is not sweep:
                raise UsageError(
                    f"{path} is a second sweep of {name_of(sweep)}. Pass only one per engine."
                )
        elif kind == folder.SATURATE:
            search = read_search(path)
            if not _is_of_writes(search):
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
                f"{path} is a {kind} run. Pass only runs of sweep, chaos and saturate."
            )
    return Runs([*sweeps.values()], losses, [*searches.values()], folders)


def _check_other(new: ChaosSummary, known: Sequence[ChaosSummary], path: Path) -> None:
    """Check that two runs with faults have no write quorum in common."""
    ks = {
        outcome.k for summary in known if summary.engine == new.engine for outcome in summary.goods
    }
    if again := sorted(outcome.k for outcome in new.goods if outcome.k in ks):
        raise UsageError(
            f"{path} is a second chaos run of {new.engine} at k={again[0]}. Pass only one."
        )
