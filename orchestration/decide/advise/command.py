"""Runs ``quorumeter advise``: finds the runs, joins them, and writes the page."""

import sys
from collections.abc import Mapping, Sequence
from copy import replace
from pathlib import Path

from orchestration.config.cluster import ClusterRequest
from orchestration.config.rehearsal import WRITE_QUANTITIES
from orchestration.config.request import DEFAULT_OUT, SweepRequest
from orchestration.config.requirements import APPLICATION_QUANTITIES, not_overridden
from orchestration.decide.advise.advice_file import as_file
from orchestration.decide.advise.choice.decision import Decision, decide
from orchestration.decide.advise.choice.requirements import MEASURED
from orchestration.decide.advise.results import advise
from orchestration.decide.advise.sources import rehearsals
from orchestration.decide.advise.sources.selection import (
    SUPERSEDED,
    Obstacle,
    Subject,
    Why,
    select,
    unreadable,
)
from orchestration.decide.advise.sources.stored import (
    StoredRun,
    holds_runs,
    open_all,
    open_named,
    scenario_key,
)
from orchestration.decide.advise.summary import Conditions
from orchestration.decide.advise.wording import report
from orchestration.decide.advise.wording.headline import WHY_INCONCLUSIVE
from orchestration.errors import ExitCode, UsageError
from orchestration.runner.index import url_of_report
from orchestration.runner.output import MEMO, OutputOptions, report_page
from orchestration.runs.folder import DRILL, ESTIMATE, SWEEP
from orchestration.shell import join, quote
from orchestration.system.files import replace_file
from orchestration.system.terminal import print_note, print_path, print_problem
from orchestration.text import count, series, valid_text

FOLDER = "advice"
MOST_SKIPPED_SHOWN = 10
_ELSEWHERE = (Why.OTHER_CLUSTER, Why.UNPROVEN_CLUSTER)


def run(
    runs: Sequence[Path],
    out: Path | None,
    conditions: Conditions,
    scenario: SweepRequest = SweepRequest(),  # noqa: B008 - it is frozen
    *,
    scenario_file: str = "",
    is_quiet: bool,
    is_json: bool,
) -> int:
    """Join the runs, write the page, print it, and return the exit code.

    Args:
        runs: Folders of runs. If it is one folder that holds runs, `select` chooses among
            them. If it is empty, that folder is ``out``.
        out: Receives the page. By default, it is the folder that holds the runs.
        scenario: The settings of --scenario; all unset without that option.
        scenario_file: The value of that option.
    """
    source = out or DEFAULT_OUT
    if len(runs) == 1 and holds_runs(runs[0]):
        source, runs = runs[0], ()
    root = (out or source).resolve()
    stored, damaged = (open_named(runs), {}) if runs else open_all(source.resolve())
    limits = not_overridden(scenario.all_limits, conditions.requirements)
    subject, skipped = select(
        stored,
        is_named=bool(runs),
        scenario=_key_of_sweeps(scenario, scenario_file, stored),
        limits=[*limits, *conditions.requirements],
    )
    skipped |= {path: unreadable(problem) for path, problem in damaged.items()}
    if subject is None or not (subject.cost or subject.drills):
        _print_skipped(skipped, is_quiet=is_quiet)
        sweep = ["quorumeter", "sweep", *(["--scenario", scenario_file] if scenario_file else [])]
        raise UsageError(
            f"Advice requires a sweep, an estimate or a drill. Run `{join(sweep)}` first, or "
            "pass the folder of such a run."
        )
    folders = {each.origin.run: _shell_path(each.path) for each in reversed(stored)}
    conditions = _with_limits(conditions, scenario, subject)
    advice = advise(subject, conditions, folders)
    newest = next(each.path for each in stored if each.kind in {SWEEP, ESTIMATE, DRILL})
    if newest in skipped and skipped[newest].why in _ELSEWHERE:
        _print_newest_run(newest, skipped.pop(newest))
    _print_skipped(skipped, is_quiet=is_quiet)
    used = [each for each in stored if each.origin.run in advice.runs]
    advice.links = {
        each.origin.run: url_of_report(each.path, root / FOLDER) for each in reversed(used)
    }
    advice.commands.append(join(_own_command()))
    output = OutputOptions(is_quiet=is_quiet, is_json=is_json)
    page = report.document(advice, subject.sweep)
    report_page(root / FOLDER, "advice.json", as_file(advice), page, output)
    memo = root / FOLDER / MEMO
    replace_file(memo, report.memo_text(page).encode())
    if not is_quiet and advice.recommended and not advice.recommended.hidden:
        print_path("Memo with the setting", memo)
    elif not is_quiet and advice.existing:
        print_path("Memo", memo)
    decision = decide(advice)
    _print_cause(decision, page.sentence, is_json=is_json)
    return decision.exit_code


def _key_of_sweeps(scenario: SweepRequest, file: str, stored: Sequence[StoredRun]) -> str:
    """Return "" for a file of mere limits that no sweep was made with; it fits any sweep."""
    key = scenario_key(file)
    describes_sweep = scenario.cluster != ClusterRequest() or scenario.custom.option
    is_swept = any(run.scenario == key for run in stored)
    return key if describes_sweep or scenario.workload or is_swept else ""


def _print_cause(decision: Decision, headline: str, *, is_json: bool) -> None:
    if is_json and decision.exit_code is not ExitCode.OK:
        print_problem(f"{headline} Result: {decision.status.badge}.")
    if decision.cause in WHY_INCONCLUSIVE:
        print_problem(f"The advice is inconclusive, because {WHY_INCONCLUSIVE[decision.cause]}.")


def _with_limits(conditions: Conditions, scenario: SweepRequest, subject: Subject) -> Conditions:
    """Add the scenario's limits, except for those that a rehearsal has tested in place of a drill.

    The memo reports a rehearsal's breaches. As requirements, these limits would ask for a drill.
    """
    runs = [run for run in subject.rehearsals if run.k]
    results = [result for run in runs for result in run.faults]
    rehearsed = {test.text for result in results for test in result.requirements}
    rehearsed -= {each.text for each in scenario.all_limits if each.quantity in WRITE_QUANTITIES}
    taken, unchecked = [], []
    in_file = not_overridden(scenario.all_limits, conditions.requirements)
    for limit in in_file:
        has_failovers = subject.drills or (
            subject.chaos and limit.quantity not in APPLICATION_QUANTITIES
        )
        is_known = limit.is_of_trials or limit.quantity in MEASURED.quantities
        if is_known and limit.quorums is None and (has_failovers or limit.text not in rehearsed):
            taken.append(limit)
        elif limit.text not in rehearsed:
            unchecked.append(f"limit `{limit.text}`")
    if unchecked:
        print_problem(f"This command does not use the scenario's {series(unchecked)}.")
    requirements = (*taken, *conditions.requirements)
    required = (*(scenario.requirements or ()), *conditions.requirements)
    only_thresholds = bool(requirements) and not any(limit in required for limit in requirements)
    left = {limit.text for limit in in_file if limit not in taken} & rehearsed
    breached = left & {*rehearsals.limits_with("breached", results)}
    undecided = left - breached
    if rehearsals.is_complete(runs, subject.unsupported_faults):
        undecided -= {*rehearsals.limits_with("passed", results)}
    return replace(
        conditions,
        requirements=requirements,
        of_scenario=tuple(limit.text for limit in taken),
        breached_in_rehearsal=tuple(sorted(breached)),
        undecided_in_rehearsal=tuple(sorted(undecided)),
        only_thresholds=only_thresholds,
    )


def _shell_path(path: Path) -> str:
    """Return a path quoted for a shell, relative to the working directory if it is inside it."""
    path, working_folder = path.resolve(), Path.cwd()
    return quote(
        str(path.relative_to(working_folder) if path.is_relative_to(working_folder) else path)
    )


def _print_newest_run(path: Path, obstacle: Obstacle) -> None:
    """Even with --quiet, because the memo is probably not about what the user has just run."""
    print_note(f"Skipped {_shell_path(path)}: {obstacle.clause}.")
    print_note("That is your newest run. For a memo on its cluster, pass that cluster's folders.")


def _own_command() -> list[str]:
    return ["quorumeter", *map(valid_text, sys.argv[1:])]


def _print_skipped(skipped: Mapping[Path, Obstacle], *, is_quiet: bool) -> None:
    if is_quiet:
        return
    lines, older = [], []
    for path in sorted(skipped, key=lambda path: path.name, reverse=True):
        if skipped[path].why is Why.SUPERSEDED:
            older.append(_shell_path(path))
        else:
            lines.append(f"Skipped {_shell_path(path)}: {skipped[path].clause}.")
    for line in lines[:MOST_SKIPPED_SHOWN]:
        print_note(line)
    if hidden := lines[MOST_SKIPPED_SHOWN:]:
        print_note(f"Skipped {count(len(hidden), 'more unusable run')}.")
    if older:
        others = f" and {count(len(older) - 1, 'older run')}" if len(older) > 1 else ""
        print_note(f"Skipped {older[0]}{others}: {SUPERSEDED.clause}.")
