"""Runs ``quorumeter check``: checks the history in a file, and prints the verdict."""

from collections.abc import Iterator, Sequence
from pathlib import Path

from rich import box
from rich.table import Column, Table

from orchestration.analysis.stats import NS_PER_MS, greatest_share
from orchestration.config import limits
from orchestration.errors import OF_VERDICT, ExitCode, UsageError
from orchestration.failover import history_chart
from orchestration.histories.files import CUT, REST, read, write_history
from orchestration.histories.judgment import (
    Judgment,
    Model,
    hints,
    judge,
    lost,
    parse_value,
    window,
)
from orchestration.histories.operation import (
    History,
    HistoryError,
    Operation,
    Verdict,
    did,
    excerpt,
    shown,
)
from orchestration.histories.register import RegisterFindings
from orchestration.histories.sessions import Endings, first_loss
from orchestration.report import charts
from orchestration.runs.folder import to_json
from orchestration.system.messages import print_message
from orchestration.system.terminal import make_console, print_json, print_problem, print_whole
from orchestration.text import ABSENT, count, decimals_apart, estimated, fixed

SCHEMA = 1
SHOWN_OPERATIONS = 20


def check(
    file: Path,
    *,
    model: str,
    steps: int | None,
    initial: str | None,
    copy: Path | None,
    chart: Path | None,
    is_quiet: bool,
    is_json: bool,
) -> int:
    """Check a history against a consistency model, and return the exit code."""
    try:
        history = read(file)
        operations = history.operations
        if copy is not None:
            write_history(copy, operations)
    except HistoryError as error:
        raise UsageError(str(error)) from error
    initial_value = None if initial is None else parse_value(initial)
    judgment = judge(operations, Model(model), steps, initial_value)
    if judgment.verdict is Verdict.VALID and {CUT, REST} & {*history.notes}:
        reason = "the complete operations are valid, but the rest of the file could be a violation"
        judgment = judgment._replace(verdict=Verdict.UNKNOWN, reason=reason)
    sentence = f"{judgment.verdict.capitalize()}: {judgment.reason}.{_search_advice(judgment)}"
    notes = _notes(history, judgment)
    code = OF_VERDICT[judgment.verdict]
    if code is not ExitCode.OK:
        print_problem(sentence)
    if code is not ExitCode.OK or not is_quiet:
        for note in notes:
            print_problem(f"{note[0].upper()}{note[1:]}.")
    if is_json:
        _print_json(judgment, sentence, notes, model, len(operations))
    elif not is_quiet:
        _print(judgment, sentence)
    if chart is not None and operations:
        _draw(chart, operations, judgment, sentence, caption=f"History: {file.name}")
    return code


def _notes(history: History, judgment: Judgment) -> list[str]:
    """Return clauses on what was skipped, and on recording mistakes that may cause a violation."""
    notes = [*history.notes]
    if judgment.witness:
        notes += hints(history.operations, judgment.witness)
        if history.ignored:
            notes.append(f"these fields were ignored: {excerpt(', '.join(history.ignored))}")
    return notes


def _search_advice(judgment: Judgment) -> str:
    """Return how to search longer, if that could decide the verdict."""
    findings = judgment.findings
    if judgment.verdict is not Verdict.UNKNOWN or not isinstance(findings, RegisterFindings):
        return ""
    more_steps = min(10 * findings.steps, limits.SEARCH_STEPS.high)
    can_help = findings.undecided and more_steps > findings.steps
    return f" To search longer, pass --steps {more_steps}." if can_help else ""


def _draw(
    path: Path, operations: Sequence[Operation], judgment: Judgment, sentence: str, caption: str
) -> None:
    witness = judgment.contradiction or first_loss(operations, judgment.endings)
    evidence = witness.operations if witness else []
    figure = history_chart.draw(window(operations, evidence), evidence, sentence, [caption])
    if path.suffix.lower() != ".png":
        path.write_bytes(charts.to_svg(figure))
        return
    path.write_bytes(charts.to_png(figure))
    if history_chart.has_missing_glyphs(figure):
        print_problem(
            f"Some characters appear as boxes in {path}, because the chart's font does not have "
            "them. To see them, pass --chart with an .svg file."
        )


def _print(judgment: Judgment, sentence: str) -> None:
    stdout = make_console()
    if judgment.verdict is Verdict.VALID:
        print_message(stdout, sentence)
    if judgment.witness:
        _print_witness(judgment.witness)
    for line in _describe_writes(judgment.endings):
        print_message(stdout, line)


def _print_witness(operations: Sequence[Operation]) -> None:
    """Print the operations that show a violation, in chronological order."""

    def since_first_ms(moment_ns: int) -> float:
        return (moment_ns - operations[0].start_ns) / NS_PER_MS

    listed = operations[-SHOWN_OPERATIONS:]
    moments_ns = {at_ns for op in listed for at_ns in (op.start_ns, op.end_ns) if at_ns is not None}
    decimals = decimals_apart(map(since_first_ms, moments_ns), least=3)
    times = (Column(heading, justify="right") for heading in ("start (ms)", "end (ms)"))
    table = Table("process", "operation", "key", *times, box=box.SIMPLE_HEAD)
    for op in listed:
        table.add_row(
            excerpt(str(op.process)),
            did(op),
            ABSENT if op.key is None else shown(op.key),
            fixed(since_first_ms(op.start_ns), decimals),
            "never" if op.end_ns is None else fixed(since_first_ms(op.end_ns), decimals),
        )
    stdout = make_console()
    print_whole(stdout, table)
    if len(operations) > SHOWN_OPERATIONS:
        stdout.print(f"These are the last {SHOWN_OPERATIONS} of {len(operations):,} operations.")


def _describe_writes(endings: Endings) -> Iterator[str]:
    """Yield sentences on lost writes, and on writes with an unknown outcome."""
    if (bound := _loss_bound(endings)) is not None:
        yield (
            f"The final reads show that {lost(endings)}. If losses are independent, the 95% upper "
            f"bound on the loss rate is {estimated(100 * bound)}%."
        )
    if unknown := endings.happened + endings.absent + endings.open:
        yield (
            f"{count(unknown, 'write')} had an unknown outcome: {endings.happened:,} took effect, "
            f"{endings.absent:,} did not appear in the final reads, and {endings.open:,} could "
            "not be determined."
        )


def _loss_bound(endings: Endings) -> float | None:
    """Return the upper bound on the fraction of lost writes; None if no write was checked."""
    return greatest_share(len(endings.lost), endings.judged) if endings.judged else None


def _print_json(
    judgment: Judgment, sentence: str, notes: Sequence[str], model: str, operations: int
) -> None:
    reads, writes = judgment.findings._asdict(), judgment.endings._asdict()
    del reads["verdict"], reads["witness"], writes["unwritten"]
    result = {
        "schema": SCHEMA,
        "verdict": judgment.verdict,
        "sentence": sentence,
        "notes": notes,
        "model": model,
        "operations": operations,
        "reads": reads,
        "writes": {
            **writes,
            "lost": len(judgment.endings.lost),
            "lost_share_at_most": _loss_bound(judgment.endings),
        },
        "witness": judgment.witness,
    }
    print_json(to_json(result).decode())
