"""Verifies the tool against a store with known response times.

Each condition is a trial that the tool measures, audits and reports as it does in a sweep. The
store records when each request arrived and was answered, which gives the true percentiles.
Conditions vary at random in rate, open or closed loop, value size, service time, stalls and CPU
contention. One line per condition shows the reported and the true values. The full details are
written to a file as JSON lines.
"""

import shutil
from collections.abc import Sequence
from copy import replace
from pathlib import Path
from typing import Any

import msgspec
from rich.table import Table

from orchestration.latency.records.run import TrialRow
from orchestration.load.contract.results import TrialResult
from tests.campaigns.campaign import Stage, Violation, parser_of, run_campaign
from tests.truth.conditions import Condition, draw
from tests.truth.instrument import is_quoted, load_plan_of, measure
from tests.truth.judging import (
    MOST_LATE,
    PERCENTILES,
    TOLERATED_MS,
    TOLERATED_SHARE,
    Figure,
    Finding,
    missed_goals,
    percentile,
    tally,
)
from tests.truth.store import NO_TIMES, Notes, Times, build, run_hogs, run_store

CONDITIONS, SHORT_CONDITIONS = 360, 12


def campaign(stage: Stage) -> str:
    """Runs each condition, and checks the results."""
    options = stage.options
    program = build(stage.folder)
    numbers = range(options.conditions or (SHORT_CONDITIONS if options.short else CONDITIONS))
    findings: list[Finding] = []
    out = options.out or Path("reports", f"truth-{options.seed}.jsonl")
    out.parent.mkdir(parents=True, exist_ok=True)
    # A repeated condition is appended to the existing ones.
    with out.open("wb" if options.only is None else "ab", buffering=0) as file:
        for number in numbers if options.only is None else [options.only]:
            finding, document = examine(stage, program, draw(options.seed, number))
            findings.append(finding)
            file.write(msgspec.json.encode(document) + b"\n")
            stage.console.print(str(finding), markup=False, highlight=False)
    if len(findings) > 1:
        stage.console.print(table_of(findings))
    stage.say(f"All that is known of each condition: {out}")
    totals = tally(findings)
    if missed := missed_goals(findings):
        raise Violation(" ".join(missed), [str(each) for each in findings if each.is_evidence])
    return (
        f"{totals.false} of {totals.quoted} quotes false; "
        f"{totals.right_quoted} of {totals.right} right figures quoted"
    )


def examine(stage: Stage, program: Path, condition: Condition) -> tuple[Finding, dict[str, Any]]:
    """Runs one condition, and returns its finding and full details.

    The trial's files are kept only if they are evidence of a failure.
    """
    folder = stage.room(f"condition{condition.number}")
    with (
        run_store(program, folder, condition) as store,
        run_hogs(condition.hog_cores, folder / "hogs.log"),
    ):
        result, row = measure(condition, store, folder / "trial")
    times = true_times(condition, result, store.notes())
    finding = finding_of(condition, row, times)
    if not finding.is_evidence:
        shutil.rmtree(folder)
    return finding, document_of(finding, row)


def true_times(condition: Condition, result: TrialResult, notes: Notes) -> Times:
    """Returns the true times of the requests that the result covers, if any.

    Raises:
        Violation: The load generator did not say when its measured window began.
    """
    if not result.operations:
        return NO_TIMES
    if not result.window_start_ns:
        raise Violation("The load generator does not say when its measured window began.")
    return notes.times_ms(load_plan_of(condition), result.window_start_ns)


def finding_of(condition: Condition, row: TrialRow, times: Times) -> Finding:
    """Pairs the tool's results for a condition with the true values."""
    figures = {
        name: Figure(
            said_ms=getattr(row.response_ms, name),
            true_ms=percentile(times.response, level),
            service_ms=percentile(times.service, level),
            is_quoted=is_quoted(row, name),
        )
        for name, level in PERCENTILES.items()
    }
    status = f"{row.status} {row.reason}".rstrip()
    return Finding(condition, figures, status, counted=row.samples, answered=times.response.size)


def document_of(finding: Finding, row: TrialRow) -> dict[str, Any]:
    """Returns the stored details of a condition as JSON values, without histograms."""
    return {
        "condition": finding.condition,
        "kinds": finding.condition.kinds,
        "answered": finding.answered,
        "figures": {
            name: figure._asdict() | {"is_right": figure.is_right}
            for name, figure in finding.figures.items()
        },
        "trial": replace(row, operations={}),
    }


def table_of(findings: Sequence[Finding]) -> Table:
    """Tabulates the results by each trait of their conditions."""
    table = Table(
        title="p50, p95 and p99 of the response time",
        caption=(
            f"right: off by at most {TOLERATED_MS:g} ms or {TOLERATED_SHARE:.0%}, and not late; "
            f"late: more than {MOST_LATE:.0%} of it is the load generator's own lateness"
        ),
    )
    table.add_column("")
    for column in ("conditions", "quoted", "false", "right", "of them quoted", "late"):
        table.add_column(column, justify="right")
    by_rate = sorted((each.condition for each in findings), key=lambda each: each.expected_per_s)
    traits = zip(*(condition.kinds for condition in by_rate), strict=True)
    for kind in dict.fromkeys(kind for trait in traits for kind in ("all", *trait)):
        chosen = [each for each in findings if kind in {"all", *each.condition.kinds}]
        counts = tally(chosen)
        share = f"{counts.right_quoted / counts.right:.0%}" if counts.right else "-"
        cells = (len(chosen), counts.quoted, counts.false, counts.right, share, counts.late)
        table.add_row(kind, *map(str, cells), end_section=kind == "all")
    return table


def main() -> None:
    """Runs it as a campaign."""
    parser = parser_of("truth", __doc__ or "")
    parser.prog = "python -m tests.truth"
    parser.add_argument("--conditions", type=int, help=f"how many are tried: {CONDITIONS}")
    parser.add_argument("--only", type=int, metavar="N", help="try the condition N of a seed again")
    parser.add_argument("--out", type=Path, help="the file: reports/truth-SEED.jsonl")
    run_campaign(parser, campaign)


if __name__ == "__main__":
    main()
