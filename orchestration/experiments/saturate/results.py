"""The highest rate that each k sustains: ``saturation.json``, and its results in words.

docs/reports.md explains the fields. A latency is the median over the trials at a rate: if their
p99s are 45, 48 and 61 ms, it is 48 ms.
"""

from __future__ import annotations

from statistics import median
from typing import TYPE_CHECKING, Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from orchestration.analysis import search
from orchestration.analysis.search import Attempt, Finding
from orchestration.analysis.stats import FIGURES
from orchestration.findings import wording
from orchestration.findings.cells import RunVerdict, cells_of
from orchestration.findings.validity import Reason, judge_answers, refusal
from orchestration.runs.records import WRITE, Run, TrialLatency, UnreadableRunError
from orchestration.spec.thresholds import OPERATIONS
from orchestration.text import ABSENT, count, decimals_for, fixed, ms

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from orchestration.findings.cells import Cell
    from orchestration.runs.records import Manifest, TrialRow
    from orchestration.spec.goal import Goal
    from orchestration.spec.thresholds import Threshold


SCHEMA = 1
Found = Literal["sustained", "at-least", "none", "unknown"]
Bound = Literal["exact", "at-least", "at-most"]


class Point(msgspec.Struct, frozen=True, kw_only=True):
    """One rate that was tried at one k, and what its trials measured."""

    rate: float
    achieved_rate: float | None
    answer: str | None
    trials: int
    stamp: str
    reason: str
    errors: dict[str, int]
    store_cpu_us: float | None = None
    busy: float | None = None
    response_ms: TrialLatency


class QuorumResult(msgspec.Struct, frozen=True, kw_only=True):
    k: int
    found: Found
    rate: float | None
    point: Point | None
    share: float | None
    share_is: Bound | None
    next_rate: float | None
    next_because: Reason
    ended_by: str = ""
    confirmed: tuple[int, int]
    trials: int
    reason: str
    points: list[Point]


class SaturationSummary(msgspec.Struct, frozen=True, kw_only=True):
    """What a saturation run found; written as ``saturation.json``."""

    schema: int = SCHEMA
    run: str
    engine: str
    followers: int
    seed: int | None
    ack: str
    workload: str
    operation: str
    verdict: RunVerdict
    status: str
    objective: str
    quantity: str
    limit_ms: float
    precision: float
    trials_done: int
    missing: str | None
    sentence: str
    results: list[QuorumResult]


# --------------------------------------------------------------------------------------------------
# Computes the result of each k.


def summarise(search_run: SearchRun) -> SaturationSummary:
    run, goal, stored = search_run
    manifest = run.manifest
    cells = cells_of(search_run.counted.rows, manifest.ack)
    results = _with_shares(
        [stored.get(trace.k) or _result(trace, cells, search_run) for trace in search_run.traces]
    )
    unknown = ", ".join(f"k={result.k}" for result in results if result.found == "unknown")
    summary = SaturationSummary(
        run=manifest.run,
        engine=manifest.engine,
        followers=manifest.followers,
        seed=manifest.seed,
        ack=manifest.ack,
        workload=str(manifest.scenario.get("workload", "")),
        operation=run.rows[0].operation if run.rows else WRITE,
        verdict=_verdict(run.rows, results),
        status=manifest.status,
        objective=goal.objective,
        quantity=goal.threshold.quantity,
        limit_ms=goal.threshold.limit,
        precision=goal.search.precision,
        trials_done=len(run.rows),
        missing=wording.missing(run, f"without a result for {unknown}" if unknown else ""),
        sentence="",
        results=results,
    )
    return replace(summary, sentence=headline(summary))


def _result(trace: Trace, cells: Sequence[Cell], search_run: SearchRun) -> QuorumResult:
    goal, finding = search_run.goal, trace.finding
    points = _points(trace, cells, goal)
    above = None if finding.above is None else points[finding.above]
    here = None if finding.rung is None else points[finding.rung]
    return QuorumResult(
        k=trace.k,
        found=finding.kind if trace.is_known else "unknown",  # type: ignore[arg-type] # is a Found
        rate=here.rate if here else None,
        point=here,
        share=None,
        share_is=None,
        next_rate=above.rate if above else None,
        next_because=why_not_met(above, goal.threshold) if above else Reason(""),
        ended_by=ended_by(above, search_run.run.manifest) if above else "",
        confirmed=finding.votes,
        trials=len(trace.rows),
        reason="" if trace.is_known else why_unknown(trace),
        points=sorted(points.values(), key=lambda point: point.rate),
    )


def _points(trace: Trace, cells: Sequence[Cell], goal: Goal) -> Mapping[int, Point]:
    answers = search.answers_of(goal.search, trace.attempts)
    by_rate = {cell.rate: cell for cell in cells if cell.k == trace.k}
    return {
        rung: _point(by_rate[goal.search.rate_per_s(rung)], trace.counted, answer)
        for rung, answer in answers.items()
    }


def _point(cell: Cell, rows: Sequence[TrialRow], answer: str | None) -> Point:
    trials = [row for row in rows if cell.has(row)]
    # Busy cores make no figure invalid here: they may be the very limit that the search looks for.
    valid = [replace(row, stamp="ok") if row.stamp == "machine-bound" else row for row in trials]
    medians = {
        name: median(getattr(row.response_ms, name) for row in trials)
        for name in FIGURES
        if refusal(valid, name) is None
    }
    return Point(
        rate=cell.rate or 0.0,
        achieved_rate=cell.achieved_rate,
        answer=answer,
        trials=cell.trials,
        stamp=cell.stamp,
        reason=cell.reason,
        errors=cell.errors,
        store_cpu_us=_median(row.machine.store_cpu_us for row in trials),
        busy=_median(row.machine.busy for row in trials),
        response_ms=TrialLatency(**medians),
    )


def _median(values: Iterable[float | None]) -> float | None:
    known = [value for value in values if value is not None]
    return median(known) if known else None


def _with_shares(results: Sequence[QuorumResult]) -> list[QuorumResult]:
    """Add each ``share``: 0.7 if a k sustains 700/s and the smallest k 1,000/s."""
    base, *others = results
    bounds: dict[tuple[Found, Found], Bound] = {
        ("sustained", "sustained"): "exact",
        ("at-least", "sustained"): "at-least",
        ("sustained", "at-least"): "at-most",
    }
    return [
        base,
        *(
            replace(one, share=one.rate / base.rate, share_is=bounds[one.found, base.found])
            if (one.found, base.found) in bounds and one.rate and base.rate
            else one
            for one in others
        ),
    ]


def _verdict(rows: Sequence[TrialRow], results: Sequence[QuorumResult]) -> RunVerdict:
    if any(row.parity.status == "mismatch" for row in rows):
        return "violated"
    return "valid" if any(result.found != "unknown" for result in results) else "unknown"


# --------------------------------------------------------------------------------------------------
# Replays the search of each k from ``trials.jsonl``, so a report needs only the run's files.


class Trace(NamedTuple):
    """The replayed search of one k: its trials, the purpose and answer of each, and the result."""

    k: int
    rows: Sequence[TrialRow]
    attempts: Sequence[Attempt]
    finding: Finding

    @property
    def is_known(self) -> bool:
        return self.finding.kind in {"sustained", "at-least", "none"}

    @property
    def counted(self) -> list[TrialRow]:
        """The trials that figures are computed from.

        At the sustained rate these are the valid confirming trials: the one that led the search
        there may have been lucky.
        """
        confirming = self.finding.votes[1]
        return [
            row
            for row, attempt in zip(self.rows, self.attempts, strict=False)
            if attempt.rung != self.finding.rung
            or not confirming
            or (attempt.purpose == "confirm" and attempt.answer != "void")
        ]


class SearchRun(NamedTuple):
    """A run that searched for the highest rate of each k.

    Attributes:
        stored: results by k from a run of the first version. They are reported unchanged, since
            that version had other rules for when a trial meets the objective and a search ends.
    """

    run: Run
    goal: Goal
    stored: Mapping[int, QuorumResult] = {}

    @property
    def traces(self) -> list[Trace]:
        return [replay(k, self.run.rows, self.goal) for k in sorted(self.goal.quorums)]

    @property
    def counted(self) -> Run:
        rows = [row for each in self.traces for row in each.counted]
        return Run(self.run.manifest, rows, self.run.lost_line)


def replay(k: int, rows: Sequence[TrialRow], goal: Goal) -> Trace:
    """Replay the search of one k.

    Args:
        rows: the trials of every k, in order of time.

    Raises:
        UnreadableRunError: a trial is missing, or its rate is not one that the search tries.
    """
    mine = [row for row in rows if row.k == k]
    tried = [
        (_rung_of(row, number, goal), judge_answers(row, goal.threshold))
        for number, row in enumerate(mine)
    ]
    attempts = search.follow(goal.search, tried)
    step = search.next_step(goal.search, attempts)
    finding = step if isinstance(step, Finding) else search.known(goal.search, attempts)
    return Trace(k, mine, attempts, finding)


def _rung_of(row: TrialRow, number: int, goal: Goal) -> int:
    """Return the rung of a trial's rate; ``number`` counts the trials of its k from 0."""
    if row.block != number:
        raise UnreadableRunError(
            f"Trial {number + 1} of k={row.k} is missing: its line was removed; measure the run "
            "again."
        )
    rung = None if row.rate is None else goal.search.rung_of(row.rate)
    if rung is None:
        rate = "no rate" if row.rate is None else f"a rate of {row.rate:g}/s"
        raise UnreadableRunError(
            f"Trial {number + 1} of k={row.k} has {rate}, so it cannot be from this search: its "
            "line or manifest.json was changed; measure the run again."
        )
    return rung


# --------------------------------------------------------------------------------------------------
# The results in words.

# The cores count as busy from this share of their time on: processes then wait for a free core.
BUSY = 0.9
MARKS = {"at-least": "≥ ", "at-most": "≤ "}
SHARES = {"exact": "", "at-least": "at least ", "at-most": "at most "}


def of_operation(workload: str, operation: str) -> str:
    """Return " of writes" for a mixed workload; empty if all requests are writes."""
    if workload in {"", "writes"}:
        return ""
    return f" of {OPERATIONS[operation].many.removeprefix('acknowledged ')}"


def objective_of(objective: str, quantity: str, of: str) -> str:
    """Return the objective with its operation: "p99 of writes < 50ms"."""
    return objective.replace(quantity, f"{quantity}{of}", 1)


def headline(summary: SaturationSummary) -> str:
    return f"{'; '.join(filter(None, _clauses(summary)))}."


def title(summary: SaturationSummary) -> str:
    """Return the main clause of the headline, for a chart."""
    return _clauses(summary)[0]


def _clauses(summary: SaturationSummary) -> tuple[str, str]:
    of = of_operation(summary.workload, summary.operation)
    objective = objective_of(summary.objective, summary.quantity, of)
    noun = "writes" if summary.workload == "writes" else "requests"
    known = [result for result in summary.results if result.found != "unknown"]
    if not known:
        return f"Nothing is known about the rates that meet {objective}", ""
    majority = [each for each in summary.results if each.k == (summary.followers + 1) // 2]
    result = next((each for each in majority if each in known), known[-1])
    # The majority's k (3 with 5 followers) is the subject: if it has no result, say so first.
    lead = f"k={majority[0].k} has no result; " if majority and result not in majority else ""
    if result.found == "none":
        tried = rate_in_words(result.next_rate)
        return f"{lead}k={result.k} does not meet {objective} even at {tried} {noun}/s", ""
    least = "at least " if result.found == "at-least" else ""
    meeting = f"with {objective}" if of else f"at {objective}"
    what = f"{lead}k={result.k} sustains {least}{rate_in_words(result.rate)} {noun}/s {meeting}"
    what += f" (met in {votes_in_words(result)} trials)"
    if result.share is not None:
        share = f"{result.share:.2f} of k={summary.results[0].k}"
        what += f", {SHARES[result.share_is or 'exact']}{share}"
    return what, why_no_more(result)


def why_no_more(result: QuorumResult) -> str:
    """Return why a k has no higher rate: "the load generator could offer no more"."""
    if not result.next_rate:
        return "no more was tried"
    if result.found == "sustained":
        return f"{rate_in_words(result.next_rate)}/s was missed by {result.ended_by}"
    if result.ended_by:
        return f"{result.ended_by} could offer no more"
    return f"trials at {rate_in_words(result.next_rate)}/s were inconclusive"


def votes_in_words(result: QuorumResult) -> str:
    """Return how many confirming trials met the objective: "2 of 3", or a dash."""
    met, trials = result.confirmed
    return f"{met} of {trials}" if trials else ABSENT


def ended_by(point: Point, manifest: Manifest) -> str:
    """Return what limited the rate, such as "the load generator"; empty if unknown."""
    if point.answer == "generator-bound":
        return "the load generator"
    if point.answer != "missed":
        return ""
    if wording.is_attached(manifest):
        return "the store"
    one = "write" if manifest.scenario.get("workload") == "writes" else "request"
    used = [
        "" if point.store_cpu_us is None else f"{point.store_cpu_us:,.0f} CPU-µs a {one}",
        "" if point.busy is None else _cores_in_use(point.busy, manifest.machine.get("cores")),
    ]
    details = ", ".join(filter(None, used))
    return "the store on this machine" + (f" ({details})" if details else "")


def _cores_in_use(busy: float, cores: int | None) -> str:
    """Return "both cores busy" or "60% of 8 cores busy"."""
    if busy < BUSY or not cores:
        return f"{busy:.0%} of {count(cores, 'core') if cores else 'all cores'} busy"
    return {1: "its core busy", 2: "both cores busy"}.get(cores, f"all {cores} cores busy")


def rate_in_words(value: float | None) -> str:
    """Return a rate with at least three digits: 28.7, 838 or 1,838."""
    return ABSENT if value is None else fixed(value, decimals_for([value]))


def sustained_in_words(found: Found, rate_per_s: float | None) -> str:
    """Return 1,838, ≥ 1,838, none, or a dash."""
    if found in {"none", "unknown"}:
        return "none" if found == "none" else ABSENT
    return f"{MARKS.get(found, '')}{rate_in_words(rate_per_s)}"


def share_in_words(result: QuorumResult) -> str:
    """Return the share of the smallest k's rate: 0.71, ≤ 0.71, or a dash."""
    if result.share is None:
        return ABSENT
    return f"{MARKS.get(result.share_is or '', '')}{result.share:.2f}"


def why_not_met(point: Point, objective: Threshold) -> Reason:
    """Return why a rate missed the objective: "p99 61.2 ms", or the stamp's reason."""
    figure = getattr(point.response_ms, objective.quantity)
    if figure is not None and not objective.is_met_by(figure):
        return Reason(f"{objective.quantity} {ms(figure)}")
    if point.answer == "missed" and point.stamp in {"ok", "machine-bound", "generator-bound"}:
        # The median over all trials meets it, or a disturbed trial leaves no valid median.
        return Reason("most trials missed it")
    return Reason(point.stamp, point.reason)


def why_unknown(trace: Trace) -> str:
    if not trace.rows:
        return "it was not started"
    if trace.finding.kind == "unfinished":
        return "the search was not finished"
    if trace.finding.kind == "unsettled":
        return f"{count(len(trace.attempts), 'trial')} contradicted each other"
    answered = zip(trace.rows, trace.attempts, strict=False)
    spoilt = [row for row, attempt in answered if attempt.answer != "met"]
    return next((row.reason for row in reversed(spoilt) if row.reason), "trials had too few writes")


def footnote(run: Run) -> str:
    lengths = sorted({row.duration_s for row in run.rows}) or [0.0]
    length = " to ".join(f"{each:g}" for each in dict.fromkeys((lengths[0], lengths[-1])))
    how = f"{count(len(run.rows), 'trial')} of {length} s, open loop"
    return wording.footnote(run, how)
