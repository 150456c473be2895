"""What the check of the application's writes has shown, in words."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from orchestration.failover.rehearsal.records import CheckedWrites, Obstacle
from orchestration.failover.rehearsal.search import MIN_CORE
from orchestration.failover.rehearsal.summary import FaultResult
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
    "secret": Caution(
        "a value contains a secret, and the rest of it is too short or not unique",
        "Use a plain `uuid4().hex`, without a label such as `token=`.",
    ),
    "too-few": Caution("too few of them were sent before the fault", "Raise `--users`."),
    "not-kept": Caution(
        "values from before the fault are missing too",
        "Name a value that the application stores as it is, in a replicated table, and never "
        "deletes.",
    ),
    "not-searched": Caution("the search of the database did not finish"),
}
_NO_COMMIT: Final = Caution(
    "one of its commits could not be interrupted",
    "Each interrupted commit occupies a user and a connection, so raise `--users` and the number "
    "of requests that the application can serve at once, or name a stored value in fewer requests.",
)
_NO_QUORUM: Final = Caution("with k=0 a commit need not survive the crash", "Use `--k 1` for that.")


def headline(faults: Sequence[FaultResult]) -> str:
    """Empty unless writes were lost, partly stored, duplicated or unprotected."""
    findings = []
    if lost := sum(fault.app_wholly_lost for fault in faults):
        findings.append(f"lost {count(lost, 'acknowledged write')}")
    if duplicates := sum(fault.app_duplicates or 0 for fault in faults):
        findings.append(f"stored {count(duplicates, 'write')} twice")
    if unprotected := sum(fault.unprotected_writes for fault in faults):
        findings.append(f"acknowledged {count(unprotected, 'write')} without a quorum")
    sentences = [f"The application {series(findings)}."] if findings else []
    by_request = defaultdict[str, list[CheckedWrites]](list)
    for fault in faults:
        for writes in fault.writes:
            by_request[writes.request].append(writes)
    sentences += filter(None, map(_describe_partly_stored, by_request.values()))
    return " ".join(sentences)


def _describe_partly_stored(checks: Sequence[CheckedWrites]) -> str:
    """``checks`` are those of one kind of request, in each fault."""
    if not (number := sum(writes.partly_stored for writes in checks)):
        return ""
    request = code(checks[0].request)
    missing_in = _names({table for writes in checks for table in writes.partly_missing_in})
    lack = f"{_lacks(number)} in {missing_in}"
    if complete_in := set.intersection(*map(_complete_tables, checks)):
        total = sum(writes.acknowledged for writes in checks)
        return (
            f"All {total:,} acknowledged {request} were stored in {_names(complete_in)}, but "
            f"{number:,} {lack}."
        )
    return f"{number:,} partly stored {request} {lack}."


def _complete_tables(writes: CheckedWrites) -> set[str]:
    if writes.wholly_lost:
        return set()
    return {*writes.stored_in} - {*writes.partly_missing_in}


def _lacks(number: int) -> str:
    return "lacks a row" if number == 1 else "lack rows"


def _names(tables: Iterable[str]) -> str:
    return series(map(code, sorted(tables)))


def outcome(result: FaultResult) -> str:
    """Return "110 of 181 lost", "all 198 stored" or "198 found; retries not tested"."""
    if not (checked := [writes for writes in result.writes if not writes.obstacle]):
        return "not checked"
    total = sum(writes.acknowledged for writes in checked)
    counts = {
        "lost": result.app_wholly_lost,
        **_partly_stored_by_tables(checked),
        "stored twice": result.app_duplicates,
        "without a quorum": result.unprotected_writes,
    }
    findings = [f"{number:,} of {total:,} {fate}" for fate, number in counts.items() if number]
    gaps = []
    if any(writes.backlog or writes.stuck for writes in checked):
        gaps.append("some look unfinished")
    if any(writes.duplicates is None for writes in checked):
        gaps.append("duplicates not checked")
    elif any(result.duplicates_of(writes) is None for writes in checked):
        gaps.append("retries not tested")
    if len(checked) < len(result.writes):
        gaps.append("others not checked")
    if not findings and not gaps:
        return f"all {total:,} stored"
    return "; ".join([", ".join(findings) or f"{total:,} found", *gaps])


def _partly_stored_by_tables(checks: Iterable[CheckedWrites]) -> Counter[str]:
    """Return counts such as {"stored in `comment` but missing from `action`": 2}."""
    counts = Counter[str]()
    for writes in checks:
        missing_in = _names(writes.partly_missing_in)
        if complete_in := _names({*writes.stored_in} - {*writes.partly_missing_in}):
            counts[f"stored in {complete_in} but missing from {missing_in}"] += writes.partly_stored
        else:
            counts[f"partly stored in {missing_in}"] += writes.partly_stored
    return counts


def places(faults: Sequence[FaultResult]) -> Iterator[str]:
    tables = defaultdict[str, set[str]](set)
    for fault in faults:
        for writes in fault.writes:
            tables[writes.request].update(writes.stored_in)
    for request, names in tables.items():
        if names:
            yield f"The values of {code(request)} were found in {series(map(code, sorted(names)))}."


def findings(writes: CheckedWrites) -> Iterator[Caution]:
    total = f"{writes.acknowledged:,} acknowledged {code(writes.request)}"
    tables = series(map(code, writes.tables)) or "the database"
    lost_in = series(map(code, writes.lost_in)) or tables
    duplicated_in = series(map(code, writes.duplicated_in)) or tables
    if writes.lost:
        remedy = ""
        if writes.found_in:
            remedy = (
                f"Some are in {series(map(code, writes.found_in))}. If that is a queue, check its "
                "background worker, or raise `--timeout`."
            )
        elif not writes.wholly_lost:
            remedy = "Their rows were committed separately. Write them in one transaction."
        examples = series(map(code, writes.lost_values))
        yield Caution(
            f"{writes.lost:,} of {total} did not reach {lost_in}, such as {examples}.", remedy
        )
    if writes.duplicates:
        yield Caution(
            f"{writes.duplicates:,} {code(writes.request)} reached {duplicated_in} twice, such as "
            f"{series(map(code, writes.duplicated_values))}.",
            "A commit can succeed although its connection fails, so a retry needs a unique key.",
        )
    intact = [table for table in writes.stored_in if table not in writes.tables]
    if writes.tables and intact:
        yield Caution(
            f"All values of {code(writes.request)} are as usual in {series(map(code, intact))}.",
            f"If {tables} may differ, as a log of attempts does, name a value that is not stored "
            "there.",
        )
    if trait := writes.backlog or writes.stuck:
        name = code(writes.request)
        which = f"Many {name} after" if writes.backlog else f"Some {name} from around"
        sign = f"a row in {code(trait.table)}"
        if trait.column:
            content = code(trait.content) if trait.content else "an empty text"
            sign = f"{content} in column {trait.column} of {code(trait.table)}"
        yield Caution(
            f"{which} the fault still have {sign}, unlike the oldest.",
            "If that marks unfinished work, check that its background worker resumes, and repeats "
            "the jobs that were interrupted.",
        )


def canceled_commits(result: FaultResult) -> Caution:
    acknowledged = ""
    if result.unprotected_writes:
        acknowledged = f", and acknowledged {count(result.unprotected_writes, 'write')} meanwhile"
    return Caution(
        f"The application canceled {count(result.canceled_commits, 'commit')} that waited for the "
        f"quorum{acknowledged}. Such a commit becomes visible, although a failover can lose it.",
        "Use a deadline that closes the connection instead.",
    )


def limits(result: FaultResult, k: int) -> Iterator[Caution]:
    """Yield each check that was not possible."""
    for writes in result.writes:
        name = code(writes.request)
        if writes.obstacle:
            reason = _OBSTACLES[writes.obstacle]
            yield Caution(
                f"The writes of {name} cannot be checked, because {reason.cause}.", reason.remedy
            )
        elif writes.varying_in or writes.duplicates is None:
            tables = series(map(code, writes.varying_in)) or "the database"
            yield Caution(
                f"Duplicates of {name} cannot be counted in {tables}, because its number of rows "
                "there varies.",
                "Let each request store its value in the same number of rows.",
            )
        elif result.duplicates_of(writes) is None:
            reason = _NO_COMMIT if k else _NO_QUORUM
            yield Caution(
                f"Retries of {name} were not tested, because {reason.cause}.", reason.remedy
            )
