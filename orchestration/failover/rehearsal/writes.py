"""Checks the values that an application's acknowledged requests have named as stored.

Invariant: a value counts as lost or duplicated only where the requests before the fault show that
the application keeps such values. They are the *control*.

A value with fewer rows than usual is *partly stored* if it has any row in a table that keeps such
values, and otherwise *lost*. Both fail the check, because nothing shows which table is the record:
a missing row may be an entry of a feed, or the order itself.

A fault can take the newest of them too, but it cannot take an old value and leave a much newer one.
Only the application does that, by deleting or overwriting. In this example, ``x`` is missing::

    .  .  .  .  .  .  x  x | fault | .  x  .  .       3 lost
    x  x  .  x  .  .  .  . | fault | .  x  .  .       cannot be checked

A worker can also repeat the newest controls. An earlier dump, from before the application reached
the new leader, tells that from a number of rows that always varied. If it has one row for each::

    1  1  1  1  1  2  2  2 | fault | 1  1  1  1       3 stored twice
    2  2  2  1  1  1  1  1 | fault | 1  1  1  1       cannot be counted: may be a second stage

Consecutive writes are therefore stored twice if they have more rows than any write had in the
earlier dump, and at least `MIN_CONTROLS` older writes have kept that number. Any other variation
among the controls may be a later stage of the work, so the check for duplicates stays incomplete.
The search of the earlier dump is abandoned when the fault ends.
"""

import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from copy import replace
from itertools import takewhile
from typing import Final, NamedTuple

from orchestration.errors import ClusterError
from orchestration.failover.drill.analysis.kinds import Kinds
from orchestration.failover.drill.analysis.recovery import Recovery
from orchestration.failover.drill.analysis.task_exceptions import attribute_exceptions
from orchestration.failover.drill.records import NS_PER_S, DrillRun, Round
from orchestration.failover.rehearsal.records import CheckedWrites, Interrupted, Obstacle
from orchestration.failover.rehearsal.search import MIN_CORE, Found, core_of, search
from orchestration.failover.rehearsal.unfinished import find_backlog, find_stuck
from orchestration.load.contract.request_log import Line, Response

MIN_CONTROLS: Final = 5
# Concurrent writes can commit in another order than that of their responses.
REORDERING_NS: Final = NS_PER_S
MAX_EXAMPLES: Final = 3
SEARCH_EVERY_S: Final = 1.0
# In place of the error of a response that may or may not have worked.
UNKNOWN: Final = "(unknown)"


class _Place(NamedTuple):
    """A table that keeps the values of one kind of request, or several that share them.

    Attributes:
        usual_rows: how many rows each control has there; None if that varies.
    """

    tables: tuple[str, ...]
    rows: Counter[str]
    usual_rows: int | None

    def is_lost(self, value: str) -> bool:
        return self.rows[value] < (self.usual_rows or 1)

    def is_duplicate(self, value: str) -> bool:
        return self.usual_rows is not None and self.rows[value] > self.usual_rows


def judged_requests(run: DrillRun) -> Iterator[Line]:
    """Yield the log. Each response is named after its kind, and only a success has no error."""
    kinds = Kinds(run.requests())
    recovery = Recovery(kinds, [], run.trigger_ns(), run.manifest.plan.settle_s)
    # An error page passes for a title until it is repeated, so this takes two passes.
    unusual = {
        (kinds.kind_of(line.name), line.redirect)
        for line in attribute_exceptions(run.requests())
        if recovery.add(line) == "unknown" and isinstance(line, Response)
    }
    for line in attribute_exceptions(run.requests()):
        if isinstance(line, Response):
            kind = kinds.kind_of(line.name)
            is_unknown = (kind, line.redirect) in unusual and not (line.error or line.is_approved)
            yield replace(line, name=kind, error=UNKNOWN if is_unknown else line.error)
        else:
            yield line


def successes(run: DrillRun) -> Iterator[Response]:
    """Yield the requests that the drill counts as successes, each named after its kind."""
    return (line for line in judged_requests(run) if isinstance(line, Response) and not line.error)


def has_controls(run: DrillRun) -> bool:
    """Whether the baseline so far is long enough for each kind of request that names values."""
    return all(map(_are_enough, named_writes(run).values()))


def recurring_kinds(run: DrillRun) -> list[str]:
    """Return the kinds of request whose tasks name values that can be found, the rarest first."""
    by_kind = named_writes(run)
    obstacles = find_obstacles(by_kind)
    kinds = [kind for kind in by_kind if kind not in obstacles and not by_kind[kind][-1].is_setup]
    return sorted(kinds, key=lambda kind: len(by_kind[kind]))


def named_writes(run: DrillRun) -> dict[str, list[Response]]:
    by_kind = defaultdict[str, list[Response]](list)
    for success in successes(run):
        if success.stored:
            by_kind[success.name].append(success)
    return by_kind


def _are_enough(before: Sequence[Response]) -> bool:
    return len(_older_than_last(before, before)) >= MIN_CONTROLS


def before_search(run: DrillRun) -> list[CheckedWrites]:
    """Return the results that stand if `check` fails or is interrupted."""
    (fault,) = run.events(Round)
    return [judge(writes, {}, fault, "not-searched") for writes in named_writes(run).values()]


def search_until(
    run: DrillRun, dump: Callable[[], Iterable[tuple[str, bytes]]], deadline_s: float
) -> Found:
    """Count the rows of the values so far. A dump that fails or takes too long shows nothing."""
    by_kind = named_writes(run)
    if not (values := _searchable(by_kind, find_obstacles(by_kind))):
        return {}
    try:
        found = search(values, takewhile(lambda _: time.monotonic() < deadline_s, dump())).rows
    except ClusterError:
        return {}  # `check` reports a lasting problem, once the rest of the fault is stored
    return found if time.monotonic() < deadline_s else {}


def _searchable(
    by_kind: Mapping[str, Sequence[Response]], obstacles: Mapping[str, Obstacle]
) -> set[str]:
    return {write.stored for kind in by_kind.keys() - obstacles for write in by_kind[kind]}


def check(
    run: DrillRun,
    dump: Callable[[], Iterable[tuple[str, bytes]]],
    timeout_s: float,
    interrupted: Mapping[str, Interrupted],
    earlier: Found,
) -> list[CheckedWrites]:
    """Search the database until no work is outstanding, because a queue may do it later."""
    (fault,) = run.events(Round)
    by_kind = named_writes(run)
    obstacles = find_obstacles(by_kind)
    values = _searchable(by_kind, obstacles)
    unanswered = {kind: interrupted[kind].values for kind in interrupted.keys() - obstacles}
    values.update(*unanswered.values())
    deadline_s = time.monotonic() + timeout_s
    while True:
        found, traits = search(values, dump() if values else ())
        results = []
        for kind, writes in by_kind.items():
            result = judge(
                writes, found, fault, obstacles.get(kind), unanswered.get(kind, ()), earlier=earlier
            )
            if result.lost == 0:
                result = replace(
                    result,
                    backlog=find_backlog(writes, traits, fault),
                    stuck=find_stuck(writes, traits, fault),
                )
            results.append(result)
        is_complete = not any(result.lost or result.backlog for result in results)
        if is_complete or time.monotonic() > deadline_s:
            return results
        time.sleep(SEARCH_EVERY_S)


def find_obstacles(by_kind: Mapping[str, Sequence[Response]]) -> dict[str, Obstacle]:
    """Return the kinds whose values could be found although their writes were lost."""
    cores = [(core_of(write.stored), kind, write) for kind in by_kind for write in by_kind[kind]]
    obstacles: dict[str, Obstacle] = {
        kind: "secret" if write.is_masked else "short"
        for core, kind, write in cores
        if len(core) < MIN_CORE
    }
    # A core can occur anywhere in another value, as that of "2-x" does in "12-x".
    values = (write.stored.replace("\n", " ") for writes in by_kind.values() for write in writes)
    long_cores = {core.decode() for core, *_ in cores if len(core) >= MIN_CORE}
    rows = search(long_cores, [("", "\n".join(values).encode())]).rows.get("", Counter())
    for core, kind, write in cores:
        if rows[core.decode()] > 1:
            obstacles.setdefault(kind, "secret" if write.is_masked else "repeated")
    return obstacles


def judge(
    writes: Sequence[Response],
    found: Found,
    fault: Round,
    obstacle: Obstacle | None = None,
    interrupted: Sequence[str] = (),
    *,
    earlier: Found | None = None,
) -> CheckedWrites:
    """Judge the acknowledged requests of one kind, which are in the order in which they ended.

    Args:
        interrupted: the values whose commits got no response. A retry may have duplicated one
            even if its request failed.
        earlier: the rows before the application reached the new leader.
    """
    result = CheckedWrites(
        request=writes[0].name,
        acknowledged=len(writes),
        met_fault=sum(
            write.end_ns > fault.start_ns - REORDERING_NS and write.start_ns < fault.end_ns
            for write in writes
        ),
        obstacle=obstacle,
    )
    if obstacle:
        return result
    before = [
        write
        for write in writes
        if write.end_ns < fault.start_ns and write.stored not in interrupted
    ]
    if not (places := _places(writes, before, found)):
        return replace(result, obstacle="not-kept" if _are_enough(before) else "too-few")
    places = [_with_earlier_rows(place, writes, earlier or {}) for place in places]
    values = [write.stored for write in writes]
    lost = [value for value in values if any(place.is_lost(value) for place in places)]
    partly_stored = [value for value in lost if any(place.rows[value] for place in places)]
    values += sorted(set(interrupted).difference(values))
    duplicated = [value for value in values if any(place.is_duplicate(value) for place in places)]
    stored_in = _tables(places)
    varying_in = _tables(place for place in places if not place.usual_rows)
    lost_in = _tables(place for place in places if any(map(place.is_lost, lost)))
    duplicated_in = _tables(place for place in places if any(map(place.is_duplicate, duplicated)))
    return replace(
        result,
        lost=len(lost),
        duplicates=len(duplicated) if duplicated or not varying_in else None,
        partly_stored=len(partly_stored),
        partly_missing_in=_tables(
            place for place in places if any(map(place.is_lost, partly_stored))
        ),
        lost_values=lost[:MAX_EXAMPLES],
        duplicated_values=duplicated[:MAX_EXAMPLES],
        stored_in=stored_in,
        varying_in=varying_in,
        lost_in=lost_in,
        duplicated_in=duplicated_in,
        tables=sorted({*lost_in, *duplicated_in}),
        found_in=[
            table for table in sorted(found.keys() - stored_in) if any(map(found[table].get, lost))
        ],
    )


def _tables(places: Iterable[_Place]) -> list[str]:
    return [table for place in places for table in place.tables]


def _places(writes: Sequence[Response], before: Sequence[Response], found: Found) -> list[_Place]:
    """If no table has all controls, they may be spread over several."""
    places = [_place((table,), found, before) for table in sorted(found)]
    if not any(places):
        values = [write.stored for write in writes]
        shared = tuple(table for table in sorted(found) if any(map(found[table].get, values)))
        places = [_place(shared, found, before)]
    return [place for place in places if place]


def _place(tables: tuple[str, ...], found: Found, before: Sequence[Response]) -> _Place | None:
    rows = _rows_in(tables, found)
    controls = _older_than_last(before, [write for write in before if rows[write.stored]])
    counts = {rows[write.stored] for write in controls}
    if len(controls) < MIN_CONTROLS or 0 in counts:
        return None
    return _Place(tables, rows, counts.pop() if len(counts) == 1 else None)


def _with_earlier_rows(place: _Place, writes: Sequence[Response], earlier: Found) -> _Place:
    """Learn the usual number of rows, if it varies only because one run of writes gained rows."""
    earlier_rows = _rows_in(place.tables, earlier)
    usual = max(earlier_rows[write.stored] for write in writes)
    grown = [write for write in writes if place.rows[write.stored] > usual]
    if place.usual_rows or not usual or not grown:
        return place
    older = writes[: writes.index(grown[0])]
    were_alike = all(earlier_rows[write.stored] == usual for write in (*older, grown[0]))
    has_kept = all(place.rows[write.stored] == usual for write in older)
    has_gap = any(
        place.rows[write.stored] <= usual
        for write in writes
        if grown[0].end_ns < write.start_ns and write.end_ns < grown[-1].start_ns
    )
    is_repeated = len(older) >= MIN_CONTROLS and were_alike and has_kept and not has_gap
    return place._replace(usual_rows=usual) if is_repeated else place


def _rows_in(tables: Iterable[str], found: Found) -> Counter[str]:
    return sum((found[table] for table in tables if table in found), Counter[str]())


def _older_than_last(writes: Sequence[Response], others: Sequence[Response]) -> list[Response]:
    newest_ns = max((other.start_ns for other in others), default=0)
    return [write for write in writes if write.end_ns < newest_ns - REORDERING_NS]
