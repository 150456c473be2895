"""What the check of the application's writes has shown, in words."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from orchestration.commands.rehearsal.records import CheckedWrites, Obstacle
from orchestration.commands.rehearsal.search import MIN_CORE
from orchestration.commands.rehearsal.summary import FaultResult
from orchestration.report.document import Caution
from orchestration.report.markup import code
from orchestration.text import count, series

HOW_TO_CHECK: Final = (
    'Send a unique value with each write, and name it with `context={"stored": value}`.'
)
_OBSTACLES: Final[Mapping[Obstacle, Caution]] = {
    "short": Caution(
        f"a value has no run of {MIN_CORE} letters or digits", "Use a value such as `uuid4().hex`."
    ),
    "repeated": Caution("a value is not unique", "Use a new `uuid4().hex` for each request."),
    "too-few": Caution("too few of them were sent before the fault", "Raise `--users`."),
    "not-kept": Caution(
        "values from before the fault are missing too",
        "Name a value that the application stores as it is, in a replicated table, and never "
        "deletes.",
    ),
    "not-searched": Caution("the search of the database did not finish"),
}


def headline(faults: Sequence[FaultResult]) -> str:
    """Empty unless writes were lost or duplicated."""
    findings = []
    if lost := sum(fault.app_lost or 0 for fault in faults):
        findings.append(f"lost {count(lost, 'acknowledged write')}")
    if duplicates := sum(fault.app_duplicates or 0 for fault in faults):
        findings.append(f"stored {count(duplicates, 'write')} twice")
    return f"The application {series(findings)}." if findings else ""


def outcome(result: FaultResult) -> str:
    """Return "110 of 181 lost", "3 of 229 stored twice", "all 198 stored" or "not checked"."""
    if result.app_lost is None:
        return "not checked"
    total = sum(writes.acknowledged for writes in result.writes if not writes.obstacle)
    counts = {"lost": result.app_lost, "stored twice": result.app_duplicates}
    findings = [f"{number:,} of {total:,} {fate}" for fate, number in counts.items() if number]
    if any(writes.obstacle for writes in result.writes):
        return f"{', '.join(findings) or f'{total:,} stored'}; others not checked"
    return ", ".join(findings) or f"all {total:,} stored"


def findings(writes: CheckedWrites) -> Iterator[Caution]:
    total = f"{writes.acknowledged:,} acknowledged {code(writes.request)}"
    tables = series(map(code, writes.tables)) or "the database"
    if writes.lost:
        remedy = ""
        if writes.found_in:
            remedy = (
                f"Some are in {series(map(code, writes.found_in))}. If that is a queue, check its "
                "worker, or raise `--timeout`."
            )
        examples = series(map(code, writes.lost_values))
        yield Caution(
            f"{writes.lost:,} of {total} did not reach {tables}, such as {examples}.", remedy
        )
    if writes.duplicates:
        yield Caution(
            f"{writes.duplicates:,} of {total} reached {tables} twice, such as "
            f"{series(map(code, writes.duplicated_values))}.",
            "A commit can succeed although its connection fails, so a retry needs a unique key.",
        )


def limits(writes: CheckedWrites) -> Iterator[Caution]:
    name = code(writes.request)
    if writes.obstacle:
        reason = _OBSTACLES[writes.obstacle]
        yield Caution(
            f"The writes of {name} cannot be checked, because {reason.cause}.", reason.remedy
        )
    elif writes.duplicates is None:
        yield Caution(f"Duplicates of {name} cannot be counted, because its number of rows varies.")
