"""Decides what a drill has shown: its requirements, its verdict and its exit code; pure.

Invariant: each quantity is an interval that contains its true value. A requirement passes only if
both ends meet it, and is breached only if neither does.
"""

import math
from typing import NamedTuple

from orchestration.analysis.intervals import Interval, Result, compare_with_limit, worst
from orchestration.analysis.stats import greatest_share
from orchestration.config.thresholds import Threshold
from orchestration.errors import ExitCode
from orchestration.failover.drill.analysis.doubts import describe_doubt, find_doubts
from orchestration.failover.drill.records import NS_PER_MS, DrillPlan
from orchestration.failover.drill.sentences import headline, measured_value
from orchestration.failover.drill.summary import (
    UNOBSERVED,
    DrillSummary,
    ReaderResult,
    RequirementResult,
)
from orchestration.failover.drill.timing import DRAIN_NS
from orchestration.text import series


class _Measurement(NamedTuple):
    """A quantity in its base unit, and the range in which its true value lies."""

    value: float
    interval: Interval

    @staticmethod
    def of_seconds(value_s: float, least_s: float, most_s: float) -> _Measurement:
        value, least, most = (round(1_000 * time_s, 0) for time_s in (value_s, least_s, most_s))
        return _Measurement(value, Interval(least, most))


def judge(summary: DrillSummary, plan: DrillPlan) -> None:
    """Fill in the fields of a summary that follow from its counts."""
    losses = [outage.lost or 0 for outage in summary.outages if outage.new_server]
    summary.losing_failovers = sum(map(bool, losses))
    # A loss outside these failovers may come from one that the drill did not see.
    if losses and summary.is_verified and sum(losses) == summary.lost:
        summary.losing_share_at_most = greatest_share(summary.losing_failovers, len(losses))
    tests = [judge_limit(requirement, summary) for requirement in dict.fromkeys(plan.requirements)]
    summary.requirements = tests
    summary.result = worst(test.result for test in tests)
    summary.doubts = [describe_doubt(doubt, summary) for doubt in find_doubts(summary, plan)]
    has_harm = summary.lost or summary.reappeared or summary.has_split_brain
    if has_harm and not _is_harm_permitted(summary, plan):
        summary.verdict = "violated"
    elif summary.doubts or any(test.result == "unknown" for test in tests):
        summary.verdict = "unknown"
    else:
        summary.verdict = "valid"


def _is_harm_permitted(summary: DrillSummary, plan: DrillPlan) -> bool:
    """Whether there are limits on data loss, and each of them permits what the drill has seen.

    Writes that reappeared count as if they were lost, and a split brain as at least one lost write.
    """
    on_loss = [test for test in summary.requirements if test.quantity in {"lost", "rpo"}]
    if not on_loss or any(test.result == "breached" for test in on_loss):
        return False
    amounts = {
        "lost": summary.lost + summary.reappeared,
        "rpo": 1_000 * summary.reappeared / plan.rate_per_s,
    }
    limits = [limit for limit in plan.requirements if limit.quantity in amounts]
    return all(limit.is_met_by(max(amounts[limit.quantity], 1)) for limit in limits)


def conclude(summary: DrillSummary, **_: bool) -> tuple[ExitCode, str]:
    if summary.verdict == "violated":
        return ExitCode.VIOLATED, headline(summary)
    if summary.result == "breached":
        return ExitCode.BREACHED, f"Not met: {_requirements_with('breached', summary)}."
    if summary.doubts:
        return ExitCode.UNKNOWN, f"The result is inconclusive, because {series(summary.doubts)}."
    if summary.result == "unknown":
        return (
            ExitCode.UNKNOWN,
            f"The drill cannot decide {_requirements_with('unknown', summary)}.",
        )
    return ExitCode.OK, ""


def _requirements_with(result: Result, summary: DrillSummary) -> str:
    return series(
        f"{test.text} (measured: {measured_value(test, summary)})"
        for test in summary.requirements
        if test.result == result
    )


def downtime_at_most_s(summary: DrillSummary) -> float | None:
    """Return a bound on the downtime of both the database and the application, if there is one."""
    downtimes = filter(None, (_downtime(summary), _application("app_downtime", summary)))
    most_ms = max((downtime.interval.most for downtime in downtimes), default=math.inf)
    return None if summary.doubts or math.isinf(most_ms) else most_ms / 1_000


def interval_of(quantity: str, summary: DrillSummary) -> Interval:
    """Return the bounds with which a requirement on this quantity is compared."""
    measured = _measure(quantity, summary)
    return measured.interval if measured else Interval(0.0)


def _measure(quantity: str, summary: DrillSummary) -> _Measurement | None:
    if quantity == "downtime":
        return _downtime(summary)
    if quantity in {"lost", "rpo"}:
        return _loss(quantity, summary)
    if quantity in {"app_downtime", "app_errors"}:
        return _application(quantity, summary)
    return _reads(quantity, summary.reader)


def judge_limit(requirement: Threshold, summary: DrillSummary) -> RequirementResult:
    measured = _measure(requirement.quantity, summary)
    if measured is None:
        return RequirementResult(text=requirement.text, quantity=requirement.quantity)
    value, interval = measured
    if summary.truncated:
        # The end of the application's log looks like downtime, and that of any file hides more.
        least = 0.0 if requirement.quantity == "app_downtime" else interval.least
        interval = Interval(least)
    return RequirementResult(
        text=requirement.text,
        quantity=requirement.quantity,
        value=value,
        is_lower_bound=interval.most > value,
        at_least=interval.least,
        at_most=interval.most if interval.most < math.inf else None,
        result=compare_with_limit(interval, requirement.is_met_by),
    )


def _downtime(summary: DrillSummary) -> _Measurement | None:
    if not summary.has_fault:
        return None
    outages = summary.outages
    longest_s = max((outage.downtime_s for outage in outages), default=0.0)
    # While the drill did not look, the database may have been up or down.
    seen_s = [
        outage.downtime_s - outage.seconds_by_symptom.get(UNOBSERVED, 0.0) for outage in outages
    ]
    most_s = max(
        longest_s,
        # Such a fault can cause a stall that is too short to be an outage.
        summary.longest_gap_s if summary.expect == "no-failover" else 0.0,
        summary.longest_pause_s,
        *(delay.duration_s for delay in summary.delays),
    )
    has_resumed = all(outage.is_over for outage in outages)
    if (
        summary.skipped_hosts
        or not has_resumed
        or not all(delay.is_over for delay in summary.delays)
    ):
        most_s = math.inf
    return _Measurement.of_seconds(longest_s, max(seen_s, default=0.0), most_s)


def _loss(quantity: str, summary: DrillSummary) -> _Measurement | None:
    if not summary.lost and not (summary.has_fault and summary.is_verified):
        return None
    value: float = summary.lost
    most = value
    if quantity == "rpo":
        spans_ms = [round(1_000 * outage.lost_span_s) for outage in summary.outages]
        # Even a single lost write is more than none.
        value = max([min(summary.lost, 1), *spans_ms])
        limits_s = [outage.lost_span_at_most_s for outage in summary.outages]
        most = math.inf
        if None not in limits_s and not summary.unattributed:
            most = round(1_000 * max(filter(None, limits_s), default=0))
    return _Measurement(value, Interval(value, most if summary.is_verified else math.inf))


def _application(quantity: str, summary: DrillSummary) -> _Measurement | None:
    if not (app := summary.application) or not summary.has_fault:
        return None
    most_s, most_errors = math.inf, math.inf
    if app.downtime_at_most_s is not None:
        most_s, most_errors = app.downtime_at_most_s, app.errors_at_most
    if quantity == "app_errors":
        return _Measurement(app.errors, Interval(app.errors, most_errors))
    least_s = max(app.downtime_at_least_s - summary.longest_pause_s, 0)
    return _Measurement.of_seconds(app.downtime_s, least_s, most_s)


def _reads(quantity: str, reader: ReaderResult | None) -> _Measurement | None:
    if reader is None or not reader.writes:
        return None
    value = {"stale": 100 * reader.stale / reader.writes, "visible": reader.p99_ms}.get(quantity)
    if value is not None:
        # Reads from the leader say nothing about a replica.
        most = math.inf if reader.is_leader_only else value
        return _Measurement(value, Interval(value, most))
    waited_ms = DRAIN_NS / NS_PER_MS
    return _Measurement(waited_ms, Interval(waited_ms)) if reader.never_visible else None
