"""The highest rate that each k sustains: ``saturation.json``, and its results in words.

docs/reference/run-files.md explains the fields.
"""

from collections.abc import Iterable, Mapping, Sequence
from copy import replace
from statistics import median
from typing import Literal, NamedTuple, cast

import msgspec

from orchestration.analysis import search
from orchestration.analysis.guarantees import majority_quorum
from orchestration.analysis.search import Attempt, Finding
from orchestration.analysis.stats import STATISTICS, Effect, effect_of
from orchestration.config.goal import Goal
from orchestration.config.limits import format_quorums
from orchestration.config.thresholds import Threshold, nouns_of
from orchestration.engines.interface.unknown import HiddenQuorum, SeenQuorum
from orchestration.latency.records.reasons import Code, Reason
from orchestration.latency.records.run import (
    WRITE,
    Manifest,
    Run,
    TrialLatency,
    TrialRow,
    UnreadableRunError,
)
from orchestration.latency.results import wording
from orchestration.latency.results.configurations import (
    Configuration,
    RunVerdict,
    configurations_of,
)
from orchestration.latency.results.figure import UNRELIABLE, Figure
from orchestration.latency.results.full_machine import is_full, is_machine_full
from orchestration.latency.results.latencies import latency_figure
from orchestration.latency.results.outcomes import Conclusion
from orchestration.latency.results.slo import check_slo, for_slo, may_meet_when_idle
from orchestration.latency.results.threshold_results import why_no_request
from orchestration.latency.results.validity import latency_refusal
from orchestration.latency.saturate.outcome import Outcome, Status, outcome_of
from orchestration.report.markup import literal
from orchestration.runs.engines import recorded_engine
from orchestration.text import (
    ABSENT,
    count,
    decimals_for,
    exact,
    fixed,
    latency_decimals,
    ms,
    plural,
    series,
)

SCHEMA = 1
SearchOutcome = Literal["sustained", "at-least", "none", "unknown"]
Bound = Literal["exact", "at-least", "at-most"]


class Point(msgspec.Struct, frozen=True, kw_only=True):
    """One rate that was tried at one k, and what its trials measured.

    Attributes:
        rate: offered requests, or tasks, per second.
        achieved_rate: successful requests per second.
        answer: ``met``, ``missed``, ``generator-bound`` (the load generator was too slow) or
            ``void`` (the trials do not count).
        trials: the number of trials.
        status, reason: as in a trial.
        errors: failed requests, by error code.
        store_cpu_us, busy: as in a trial, but medians over trials.
        response_ms: the latency of all requests at this rate, if it is not a lower bound.
        shown_ms: as in a sweep's configuration.
        is_machine_full: whether each trial of scheduled tasks that missed the SLO lacked CPU time.
        may_meet_when_idle: whether CPU contention and scheduling lag can explain each trial that
            missed it.
    """

    rate: float
    achieved_rate: float | None
    answer: str | None
    trials: int
    status: str = msgspec.field(name="stamp")
    reason: str
    errors: dict[str, int]
    store_cpu_us: float | None = None
    busy: float | None = None
    response_ms: TrialLatency
    shown_ms: dict[str, Figure] = {}
    is_machine_full: bool = False
    may_meet_when_idle: bool = False

    def breach(self, objective: Threshold) -> Figure | None:
        """Return the latency of all requests at this rate, if its value misses the SLO."""
        latency = self.shown_ms.get(objective.quantity)
        if latency is None or self.status == "generator-bound":
            return None  # the cluster did not cause it
        return None if objective.is_met_by(latency.value) else latency


class QuorumResult(msgspec.Struct, frozen=True, kw_only=True):
    """The maximum throughput at one k.

    Attributes:
        found: ``at-least`` if the store was not the limit, and ``none`` if even the lowest rate
            missed the SLO.
        rate: the highest rate that met the SLO.
        point: the measurements at that rate.
        share: that rate as a fraction of the rate of the smallest k.
        share_is: whether that fraction is exact or a bound; None if both rates are lower bounds.
        next_rate: the lowest rate that missed the SLO.
        next_because: why it did.
        ended_by: the component that reached its limit.
        confirmed: the number of confirmation trials that met the SLO, and their total.
        trials: the number of trials at this k.
        reason: why the result is unknown.
        points: one per tested rate.
        breach: the latency at ``rate``, if most trials met the SLO but all their requests together
            did not.
        safe_rate: only with a ``breach``: the highest lower rate at which they did, if any.
    """

    k: int
    found: SearchOutcome
    rate: float | None
    point: Point | None
    share: float | None
    share_is: Bound | None
    next_rate: float | None
    next_because: str
    ended_by: str = ""
    confirmed: tuple[int, int]
    trials: int
    reason: str
    points: list[Point]
    breach: Figure | None = None
    safe_rate: float | None = None

    @property
    def next_point(self) -> Point | None:
        """The lowest rate that did not meet the SLO."""
        return next((point for point in self.points if point.rate == self.next_rate), None)

    @property
    def missed_rate(self) -> float | None:
        """The lowest rate at which the cluster or the application itself missed the SLO."""
        above = self.next_point
        if above is not None and above.is_machine_full:
            missed = (
                point.rate
                for point in self.points
                if point.rate > above.rate
                and point.answer == "missed"
                and not point.is_machine_full
            )
            return min(missed, default=None)
        return None if self.found == "at-least" or self.limited_by else self.next_rate

    @property
    def limited_by(self) -> Literal["", "machine", "generator"]:
        """What limited the rate other than the store. The rate is then a lower bound."""
        above = self.next_point
        if above is None or self.found == "unknown":
            return ""
        if above.answer == "generator-bound":
            return "generator"
        # A worse status hides contention at the failed rate, so the sustained rate counts too.
        statuses = {point.status for point in (self.point, above) if point}
        is_busy = above.is_machine_full or is_full(above.busy) or above.may_meet_when_idle
        return "machine" if is_busy or "machine-bound" in statuses else ""


class SaturationSummary(msgspec.Struct, frozen=True, kw_only=True, dict=True):
    """The results of a search; written as ``saturation.json``.

    Attributes:
        run, engine, followers, seed, ack, status, trials_done, missing, headline: as in a sweep's
            ``summary.json``.
        sentence: the same as ``headline``.
        workload, operation: the workload, and the operation whose latency was checked.
        conclusion: ``valid``, ``inconclusive``, ``overload`` or ``violated``. Only a valid search
            exits with code 0.
        verdict: whether there is any result: ``violated`` if replicas differ, and ``unknown`` if no
            k has one, or a follower was behind or unreachable at a rate that is reported as
            sustained.
        objective, quantity: the SLO and its statistic, for example ``p99 < 50ms`` and ``p99``.
        limit_ms: its limit, for example 50.
        precision: the relative difference between neighboring rates.
        results: one per k.
        unit: only for a custom workload: what the rates count: ``request``, ``transaction``, or
            ``task`` for an ordinary locustfile.
        hidden: only if the cluster hides its k. The k of its result, 0, then counts only the
            visible followers.
    """

    schema: int = SCHEMA
    run: str
    engine: str
    followers: int
    seed: int | None
    ack: str
    workload: str
    operation: str
    conclusion: Conclusion = msgspec.field(name="outcome")
    verdict: RunVerdict
    status: str
    objective: str
    quantity: str
    limit_ms: float
    precision: float
    trials_done: int
    missing: str | None
    sentence: str
    headline: str
    results: list[QuorumResult]
    unit: str | msgspec.UnsetType = msgspec.UNSET
    hidden: HiddenQuorum | msgspec.UnsetType = msgspec.UNSET

    @property
    def outcome(self) -> Outcome:
        """What these fields express. It is not stored, because the run's files determine it."""
        return cast("Outcome", vars(self)["outcome"])

    @property
    def counts_tasks(self) -> bool:
        return self.unit == "task"

    @property
    def rate_unit(self) -> str:
        noun = "write" if self.workload == "writes" else "request"
        return f"{plural(noun if self.unit is msgspec.UNSET else self.unit)}/s"


# --------------------------------------------------------------------------------------------------
# Computes the result of each k.


def summarise(search_run: SearchRun) -> SaturationSummary:
    run, goal, stored = search_run
    manifest = run.manifest
    configurations = configurations_of(search_run.counted.rows, manifest.ack)
    results = _with_shares(
        [
            stored.get(trace.k) or _result(trace, configurations, search_run)
            for trace in search_run.traces
        ]
    )
    outcome = outcome_of(run, results)
    unknown = series(f"k={result.k}" for result in results if result.found == "unknown")
    summary = SaturationSummary(
        run=manifest.run,
        engine=manifest.engine,
        followers=manifest.followers,
        seed=manifest.seed,
        ack=manifest.ack,
        workload=manifest.settings.workload,
        operation=run.rows[0].operation if run.rows else WRITE,
        conclusion=outcome.conclusion,
        verdict=outcome.verdict,
        status=manifest.status,
        objective=goal.objective,
        quantity=goal.threshold.quantity,
        limit_ms=goal.threshold.limit,
        precision=goal.search.precision,
        trials_done=len(run.rows),
        missing=wording.missing(run, f"without a result for {unknown}" if unknown else ""),
        sentence="",
        headline="",
        results=results,
        unit=wording.rate_noun(manifest) if manifest.custom else msgspec.UNSET,
        hidden=wording.hidden_quorum(manifest) or msgspec.UNSET,
    )
    headline = _headline(summary, outcome)
    summary = replace(summary, sentence=headline, headline=headline)
    vars(summary)["outcome"] = outcome
    return summary


def _result(
    trace: Trace, configurations: Sequence[Configuration], search_run: SearchRun
) -> QuorumResult:
    goal, finding = search_run.goal, trace.finding
    points = _points(trace, configurations, goal)
    above = None if finding.above is None else points[finding.above]
    best_point = None if finding.rung is None else points[finding.rung]
    breach = _breach(best_point, trace, goal.threshold) if best_point else None
    safe_rates = [
        point.rate
        for rung, point in points.items()
        if breach
        and rung < (finding.rung or 0)
        and point.answer == "met"
        and not _breach(point, trace, goal.threshold)
    ]
    return QuorumResult(
        k=trace.k,
        found=finding.kind if trace.is_known else "unknown",  # type: ignore[arg-type] # is a SearchOutcome
        rate=best_point.rate if best_point else None,
        point=best_point,
        share=None,
        share_is=None,
        next_rate=above.rate if above else None,
        next_because=why_not_met(above, goal.threshold) if above else "",
        ended_by=ended_by(above, search_run.run.manifest) if above else "",
        confirmed=finding.votes,
        trials=len(trace.rows),
        reason=""
        if trace.is_known
        else why_no_request(goal.threshold, search_run.run.rows) or why_unknown(trace),
        points=sorted(points.values(), key=lambda point: point.rate),
        breach=breach,
        safe_rate=max(safe_rates, default=None),
    )


def _breach(point: Point, trace: Trace, objective: Threshold) -> Figure | None:
    """A stall that began in a warm-up is longer than any measured latency."""
    if (breach := point.breach(objective)) or objective.quantity != "max":
        return breach
    stall_ms = max((row.stall_ms for row in trace.counted if row.rate == point.rate), default=0.0)
    return None if objective.is_met_by(stall_ms) else Figure(stall_ms)


def _points(
    trace: Trace, configurations: Sequence[Configuration], goal: Goal
) -> Mapping[int, Point]:
    answers = search.answers_of(goal.search, trace.attempts)
    by_rate = {
        configuration.rate: configuration
        for configuration in configurations
        if configuration.k == trace.k
    }
    return {
        rung: _point(by_rate[goal.search.rate_per_s(rung)], trace.counted, answer, goal.threshold)
        for rung, answer in answers.items()
    }


def _point(
    configuration: Configuration, rows: Sequence[TrialRow], answer: str | None, objective: Threshold
) -> Point:
    trials = [row for row in rows if configuration.has(row)]
    unmet = [row for row in trials if check_slo(row, objective) != "met"]
    return Point(
        rate=configuration.rate or 0.0,
        achieved_rate=configuration.achieved_rate,
        answer=answer,
        trials=configuration.trials,
        status=configuration.status,
        reason=configuration.reason,
        errors=configuration.errors,
        store_cpu_us=_median(row.machine.store_cpu_us for row in trials),
        busy=_median(row.machine.busy for row in trials),
        response_ms=_latency_despite_contention(configuration, trials),
        shown_ms=configuration.shown_ms,
        is_machine_full=bool(unmet) and all(map(is_machine_full, unmet)),
        may_meet_when_idle=bool(unmet) and all(may_meet_when_idle(row, objective) for row in unmet),
    )


def _latency_despite_contention(
    configuration: Configuration, trials: Sequence[TrialRow]
) -> TrialLatency:
    """CPU contention may be the limit that the search looks for."""
    if any(row.status not in {"ok", "machine-bound"} for row in trials):
        return TrialLatency()
    shown = configuration.shown_ms
    measured = [name for name in STATISTICS if name in shown]
    names = [name for name in measured if not latency_refusal(trials, name)]
    if "max" in shown and measured[-1] in names:
        names.append("max")
    return TrialLatency(**{name: shown[name].value for name in names})


def _median(values: Iterable[float | None]) -> float | None:
    recorded = [value for value in values if value is not None]
    return median(recorded) if recorded else None


def _with_shares(results: Sequence[QuorumResult]) -> list[QuorumResult]:
    """Add each ``share``: 0.7 if a k sustains 700/s and the smallest k 1,000/s."""
    base, *others = results
    comparable = {("sustained", "sustained"), ("at-least", "sustained"), ("sustained", "at-least")}
    return [
        base,
        *(
            replace(other, share=other.rate / base.rate, share_is=_bound_of(other, base))
            if (other.found, base.found) in comparable and other.rate and base.rate
            else other
            for other in others
        ),
    ]


def _bound_of(result: QuorumResult, base: QuorumResult) -> Bound | None:
    """Return how the true ratio of two rates relates to the measured one, if that is known."""
    if _is_lower_bound(result):
        return None if _is_lower_bound(base) else "at-least"
    return "at-most" if _is_lower_bound(base) else "exact"


def effect_on_rate(result: QuorumResult, base: QuorumResult) -> Effect:
    """Compare two limits. If both are at the same rate, they can differ by a step of the search."""
    if result.share_is != "exact" or not (result.rate and base.rate and base.next_rate):
        return "untested"
    step = round(100 * (base.next_rate / base.rate - 1))
    return effect_of([-step, step] if result.rate == base.rate else [result.rate - base.rate])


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
        """The trials that results are computed from.

        At the sustained rate, these are the valid confirmation trials. The trial that led the
        search to that rate is excluded, because it may have been lucky.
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
        stored: results by k of a search that cannot be replayed. They are reported unchanged.
    """

    run: Run
    goal: Goal
    stored: Mapping[int, QuorumResult] = {}

    @property
    def traces(self) -> list[Trace]:
        return [replay(k, self.run.rows, self.goal) for k in sorted(self.goal.quorums)]

    @property
    def counted(self) -> Run:
        rows = [row for trace in self.traces for row in trace.counted]
        return Run(self.run.manifest, rows, self.run.lost_line)


def replay(k: int, rows: Sequence[TrialRow], goal: Goal) -> Trace:
    """Replay the search of one k.

    Args:
        rows: the trials of every k, in order of time.

    Raises:
        UnreadableRunError: a trial is missing, or its rate is not one that the search tries.
    """
    trials = [for_slo(row, goal.threshold) for row in rows if row.k == k]
    tried = [
        (_rung_of(row, number, goal), check_slo(row, goal.threshold))
        for number, row in enumerate(trials)
    ]
    rough = {number for number, row in enumerate(trials) if is_rough(row)}
    attempts = search.follow(goal.search, tried, rough)
    step = search.next_step(goal.search, attempts)
    finding = step if isinstance(step, Finding) else search.partial_result(goal.search, attempts)
    return Trace(k, trials, attempts, finding)


def is_rough(row: TrialRow) -> bool:
    """Without a quorum, an application usually runs out of this machine's CPU time first.

    The search finds such a limit only to within half a doubling, which is about 40%.
    """
    return row.tasks is not None and not row.k and (is_machine_full(row) or row.cause.code in LAGS)


def _rung_of(row: TrialRow, number: int, goal: Goal) -> int:
    """Return the rung of a trial's rate; ``number`` counts the trials of its k from 0."""
    rung = None if row.rate is None else goal.search.rung_of(row.rate)
    if row.block != number or rung is None:
        raise UnreadableRunError(
            f"Trial {number + 1} of k={row.k} is missing from trials.jsonl, or has a rate that "
            "cannot belong to this search. Run `quorumeter saturate` again"
        )
    return rung


# --------------------------------------------------------------------------------------------------
# The results in words.

LAGS = frozenset({Code.GENERATOR_CPU, Code.SEND_LAG})
ANSWERS: Mapping[str, str] = {
    "met": "SLO met",
    "missed": "SLO missed",
    "generator-bound": "limited by the load generator",
    "void": "inconclusive",
}


def _objective(summary: SaturationSummary) -> str:
    """Return the SLO, which names its operation in a mixed workload: "p99 of writes < 50ms"."""
    quantity = summary.quantity
    if summary.workload not in {"writes", "custom"}:
        quantity += f" of {nouns_of(summary.operation).plural.removeprefix('acknowledged ')}"
    return literal(summary.objective.replace(summary.quantity, quantity, 1))


def _subject(summary: SaturationSummary) -> QuorumResult | None:
    """Return the result of the majority quorum, or else that of the largest k that has one."""
    decided = [result for result in summary.results if result.found != "unknown"]
    for result in decided:
        if result.k == majority_quorum(summary.followers):
            return result
    return decided[-1] if decided else None


def title(summary: SaturationSummary) -> str:
    """Return the main finding without a period."""
    result = _subject(summary)
    objective = _objective(summary)
    unit = summary.rate_unit
    if result is None:
        return f"The highest rate that meets {objective} is unknown"
    k = summary.hidden if isinstance(summary.hidden, HiddenQuorum) else result.k
    mode = _mode(k, recorded_engine(summary.engine).follower_noun)
    subject = f"{mode}, the {'application' if summary.counts_tasks else 'cluster'}"
    if result.found == "none":
        lowest = rate_in_words(result.next_rate)
        return f"{subject} does not meet {objective}, even at {lowest} {unit}"
    rate = rate_in_words(result.rate)
    if result.breach:
        rate += UNRELIABLE
    elif _is_lower_bound(result):
        rate = f"at least {rate}"
    return f"{subject} sustains {rate} {unit} with {objective}"


def _mode(k: SeenQuorum, follower_noun: str) -> str:
    if isinstance(k, HiddenQuorum):
        where = f"On {k.owner}" if k.owner else f"Without a visible {follower_noun}"
        return f"{where} (k unknown)"
    mode = f"Waiting for {count(k, follower_noun)}" if k else "With asynchronous replication"
    return f"{mode} (k={k})"


def _is_lower_bound(result: QuorumResult) -> bool:
    return result.found == "at-least" or bool(result.limited_by)


def describe_breach(result: QuorumResult, summary: SaturationSummary) -> str:
    """Return a clause if the rate met the SLO only in most trials; otherwise ""."""
    if not (latency := result.breach):
        return ""
    value = latency.text(latency_decimals([latency.value]))
    return f"{summary.quantity} over all trials at that rate is {value} ms, which misses the SLO"


def _finding(summary: SaturationSummary) -> str:
    result = _subject(summary)
    if result and (breach := describe_breach(result, summary)):
        return f"{title(summary)} in {votes_in_words(result)} trials, but {breach}"
    return title(summary)


def _headline(summary: SaturationSummary, outcome: Outcome) -> str:
    rates = _rates_in_words(summary)
    if outcome.status is Status.REPLICAS_DIFFER:
        return f"The replicas have different data. {rates}"
    if outcome.status is Status.FOLLOWER_MISSING:
        follower = recorded_engine(summary.engine).follower_noun
        return f"A {follower} was missing, so this run is inconclusive. {rates}"
    where = f"At k={format_quorums(outcome.quorums)}"
    if outcome.status is Status.REQUESTS_FAILED:
        return f"{where}, a request failed most of the time, so this run is inconclusive. {rates}"
    if outcome.status is Status.NO_WRITES:
        cause = Reason(Code.NOTHING_LOGGED).describe(summary.engine)
        return f"{where}, {cause}. This run is therefore inconclusive. {rates}"
    subject = _subject(summary)
    if subject is None or subject.k in outcome.quorums:
        return rates
    if outcome.status is Status.SLO_MISSED:
        return f"{rates} {where}, no rate met the SLO."
    if outcome.status is Status.NO_RATE:
        return f"{rates} {where}, the search is inconclusive."
    return rates


def _rates_in_words(summary: SaturationSummary) -> str:
    result = _subject(summary)
    base = summary.results[0]
    if summary.counts_tasks and result and result.share_is != "exact" and base is not result:
        return f"{_finding(summary)}.{_baseline(base, summary)}"
    if result is None or result.share_is != "exact" or result.breach or base.breach:
        return f"{_finding(summary)}."
    if effect_on_rate(result, base) == "noisy":
        return f"{title(summary)}. To tell what k costs, pass --precision 5%."
    return f"{title(summary)}. That is {result.share:.0%} of the throughput at k={base.k}."


def _baseline(base: QuorumResult, summary: SaturationSummary) -> str:
    """Return a sentence on the smallest k, whose limit is often that of the machine."""
    if base.found == "unknown" or not base.rate or base.breach:
        return ""
    bound = "at least " if _is_lower_bound(base) else ""
    return f" At k={base.k}, it sustains {bound}{rate_in_words(base.rate)} {summary.rate_unit}."


def describe_search_limit(result: QuorumResult) -> str:
    """Return a clause on what ended the search: "the SLO was missed at 912/s"."""
    if not result.next_rate:
        return "no higher rate was tested"
    rate = f"{rate_in_words(result.next_rate)}/s"
    if result.found in {"sustained", "none"}:
        return f"the SLO was missed at {rate}"
    if result.next_point and result.next_point.answer == "generator-bound":
        return f"the load generator could not keep up at {rate}"
    return f"the trials at {rate} had no valid result"


def votes_in_words(result: QuorumResult) -> str:
    """Return how many confirming trials met the objective: "2 of 3", or a dash."""
    met, trials = result.confirmed
    return f"{met} of {trials}" if trials else ABSENT


def ended_by(point: Point, manifest: Manifest) -> str:
    """Name the bottleneck that ended a search."""
    if point.answer == "generator-bound":
        return "the load generator"
    if point.answer != "missed":
        return ""
    return "the store" if wording.is_attached(manifest) else "the store on this machine"


def rate_in_words(value: float | None) -> str:
    """Return a rate with at least three digits: 28.7, 838 or 1,838."""
    return ABSENT if value is None else fixed(value, decimals_for([value]))


def sustained_in_words(outcome: SearchOutcome, rate_per_s: float | None) -> str:
    """Return 1,838, ≥ 1,838, none, or a dash."""
    if outcome == "none":
        return "none"
    if outcome == "unknown":
        return ABSENT
    if outcome == "at-least":
        return f"≥ {rate_in_words(rate_per_s)}"
    return rate_in_words(rate_per_s)


def share_in_words(result: QuorumResult, base: QuorumResult) -> str:
    """Return the rate relative to that of the smallest k: 71%, ≤ 71%, or a dash."""
    if result.share is None:
        return ABSENT
    percentage = f"{result.share:.0%}"
    if (_is_lower_bound(result) and _is_lower_bound(base)) or result.breach or base.breach:
        return f"{percentage}{UNRELIABLE}"
    if _is_lower_bound(result):
        return f"≥ {percentage}"
    if _is_lower_bound(base):
        return f"≤ {percentage}"
    return percentage


def why_not_met(point: Point, objective: Threshold) -> str:
    """Return why a rate missed the SLO, such as "p99 61.2 ms"."""
    latency_ms = getattr(point.response_ms, objective.quantity)
    if latency_ms is not None and not objective.is_met_by(latency_ms):
        return f"{objective.quantity} {ms(latency_ms)}"
    if point.answer == "missed" and point.status in {"ok", "machine-bound", "generator-bound"}:
        # The latency of all trials meets it, or a distorted trial makes that invalid.
        return "most trials missed the SLO"
    return ": ".join(filter(None, [point.status, point.reason]))


def why_unknown(trace: Trace) -> str:
    if not trace.rows:
        return "its search was not started"
    if trace.finding.kind == "unfinished":
        return "its search did not finish"
    if trace.finding.kind == "unsettled":
        return f"its {count(len(trace.attempts), 'trial')} contradicted each other"
    if all(row.has_ignored_leader for row in trace.rows):
        return Reason(Code.LEADER_IGNORED).describe(trace.rows[0].engine)
    answered = zip(trace.rows, trace.attempts, strict=False)
    unmet = [row for row, attempt in answered if attempt.answer != "met"]
    reasons = (row.reason for row in reversed(unmet) if row.reason)
    return next(reasons, "its trials had too few samples")


def latency_at(run: Run, k: int, point: Point, statistic: str) -> Figure | None:
    trials = [row for row in run.rows if (row.k, row.rate) == (k, point.rate)]
    return latency_figure(trials, statistic) if trials else None


def footnote(run: Run) -> str:
    return wording.footnote(run, _trials_in_words(run))


def caption(run: Run) -> list[str]:
    return wording.caption(run, _trials_in_words(run))


def _trials_in_words(run: Run) -> str:
    lengths = sorted({row.duration_s for row in run.rows}) or [0.0]
    length = " to ".join(
        exact(round(length_s, 1)) for length_s in dict.fromkeys((lengths[0], lengths[-1]))
    )
    return f"{count(len(run.rows), 'trial')} of {length} s (open loop)"
