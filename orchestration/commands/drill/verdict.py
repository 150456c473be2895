"""Decides what a drill has shown: its requirements, its verdict and its exit code; pure."""

import math
from typing import NamedTuple, get_args

from orchestration.analysis.stats import greatest_share
from orchestration.commands.drill.reader import DRAIN_NS
from orchestration.commands.drill.records import NS_PER_MS, DrillPlan
from orchestration.commands.drill.sentences import headline, measured_value
from orchestration.commands.drill.summary import (
    NOT_RECOVERED,
    UNOBSERVED,
    DrillSummary,
    ReaderResult,
    RequirementResult,
    Result,
)
from orchestration.config.requirements import Requirement
from orchestration.errors import ExitCode
from orchestration.text import series


class _Measurement(NamedTuple):
    """A quantity in its base unit, and the range in which its true value lies."""

    value: float
    least: float
    most: float


def judge(summary: DrillSummary, plan: DrillPlan) -> None:
    """Fill in the fields of a summary that follow from its counts."""
    losses = [outage.lost or 0 for outage in summary.outages if outage.new_server]
    summary.losing_failovers = sum(map(bool, losses))
    # A loss outside these failovers may come from one that the drill did not see.
    if losses and summary.is_verified and sum(losses) == summary.lost:
        summary.losing_share_at_most = greatest_share(summary.losing_failovers, len(losses))
    tests = [_test(requirement, summary) for requirement in dict.fromkeys(plan.requirements)]
    summary.requirements = tests
    summary.result = min((test.result for test in tests), key=get_args(Result).index, default=None)
    summary.doubts = _doubts(summary, plan) or [
        f"{test.text} could not be tested"
        + f" (measured: {measured_value(test, summary)})" * (test.value is not None)
        for test in tests
        if test.result == "unknown"
    ]
    on_loss = [test.result for test in tests if test.quantity in {"lost", "rpo"}]
    if summary.lost and (not on_loss or "breached" in on_loss):
        summary.verdict = "violated"
    else:
        summary.verdict = "unknown" if summary.doubts else "valid"


def conclude(summary: DrillSummary, **_: bool) -> tuple[ExitCode, str]:
    if summary.verdict == "violated":
        return ExitCode.VIOLATED, headline(summary)
    if breached := [test for test in summary.requirements if test.result == "breached"]:
        texts = (f"{test.text} (measured: {measured_value(test, summary)})" for test in breached)
        return ExitCode.BREACHED, f"Not met: {series(texts)}."
    if summary.doubts:
        return ExitCode.UNKNOWN, f"The result is inconclusive, because {series(summary.doubts)}."
    return ExitCode.OK, ""


def downtime_at_most_s(summary: DrillSummary) -> float | None:
    """Return a bound on the downtime of both the database and the application, if there is one."""
    downtimes = filter(None, (_downtime(summary), _application("app_downtime", summary)))
    most_ms = max((downtime.most for downtime in downtimes), default=math.inf)
    return None if summary.doubts or math.isinf(most_ms) else most_ms / 1_000


def _doubts(summary: DrillSummary, plan: DrillPlan) -> list[str]:
    """Return a clause for each reason why the drill does not answer its question."""
    if not summary.acknowledged:
        return ["no write was acknowledged"]
    app, has_resumed = summary.application, all(outage.is_over for outage in summary.outages)
    is_complete = summary.status == "complete"
    reasons = {
        "no outage was seen": not summary.outages and not plan.is_about_reads,
        "the last outage did not end": not has_resumed,
        NOT_RECOVERED: is_complete and has_resumed and app is not None and not app.is_recovered,
        "the final check read a server that had been replaced"
        if summary.is_check_misdirected
        else "the final check has not been made": not summary.is_verified,
        "the reader measured no write": summary.reader is not None and not summary.reader.writes,
        "no request of the application succeeded beforehand": bool(
            plan.workload and summary.outages
        )
        and app is None,
        "the drill ended early": not is_complete,
    }
    return [reason for reason, applies in reasons.items() if applies]


def _test(requirement: Requirement, summary: DrillSummary) -> RequirementResult:
    if requirement.quantity == "downtime":
        measured = _downtime(summary)
    elif requirement.quantity in {"lost", "rpo"}:
        measured = _loss(requirement.quantity, summary)
    elif requirement.quantity in {"app_downtime", "app_errors"}:
        measured = _application(requirement.quantity, summary)
    else:
        measured = _reads(requirement.quantity, summary.reader)
    result: Result = "unknown"
    if measured and requirement.is_met_by(measured.least) == requirement.is_met_by(measured.most):
        result = "passed" if requirement.is_met_by(measured.most) else "breached"
    return RequirementResult(
        text=requirement.text,
        quantity=requirement.quantity,
        value=measured.value if measured else None,
        is_lower_bound=measured is not None and measured.most > measured.value,
        at_most=measured.most if measured and measured.most < math.inf else None,
        result=result,
    )


def _downtime(summary: DrillSummary) -> _Measurement | None:
    if not (outages := summary.outages):
        return None
    longest_s = max(outage.downtime_s for outage in outages)
    # While the drill did not look, the database may have been up or down.
    least_s = max(
        outage.downtime_s - outage.seconds_by_symptom.get(UNOBSERVED, 0.0) for outage in outages
    )
    most_s = max(
        longest_s, summary.longest_pause_s, *(delay.duration_s for delay in summary.delays)
    )
    is_over = outages[-1].is_over and all(delay.is_over for delay in summary.delays)
    if summary.skipped_hosts or not is_over:
        most_s = math.inf
    return _Measurement(*(round(1_000 * time_s, 0) for time_s in (longest_s, least_s, most_s)))


def _loss(quantity: str, summary: DrillSummary) -> _Measurement | None:
    if not summary.lost and not (summary.outages and summary.is_verified):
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
    return _Measurement(value, value, most if summary.is_verified else math.inf)


def _application(quantity: str, summary: DrillSummary) -> _Measurement | None:
    if not (app := summary.application) or not summary.outages:
        return None
    if quantity == "app_errors":
        most = app.errors + app.ignored_errors if app.is_settled else math.inf
        return _Measurement(app.errors, app.errors, most)
    # Rare requests show only part of the time in which none succeeded.
    most_s = max(app.downtime_s, app.silence_s) if app.is_recovered else math.inf
    times_s = (app.downtime_s, max(app.downtime_s - summary.longest_pause_s, 0), most_s)
    return _Measurement(*(round(1_000 * time_s, 0) for time_s in times_s))


def _reads(quantity: str, reader: ReaderResult | None) -> _Measurement | None:
    if reader is None or not reader.writes:
        return None
    value = {"stale": 100 * reader.stale / reader.writes, "visible": reader.p99_ms}.get(quantity)
    if value is not None:
        # Reads from the leader say nothing about a replica.
        return _Measurement(value, value, math.inf if reader.on_leader == reader.writes else value)
    waited_ms = DRAIN_NS / NS_PER_MS
    return _Measurement(waited_ms, waited_ms, math.inf) if reader.never_visible else None
