"""Decides whether a trial of a search met its SLO. Pure."""

from orchestration.analysis.search import Answer
from orchestration.config.thresholds import Threshold
from orchestration.latency.records.reasons import Code
from orchestration.latency.records.run import TrialRow
from orchestration.latency.results.latencies import latency_figure
from orchestration.latency.results.validity import many_errors_of, with_headline
from orchestration.latency.trials.audit import FOREIGN_SHARE, generator_share
from orchestration.latency.trials.delivery import has_kept_up
from orchestration.latency.trials.evidence import has_many_errors

# With these reasons, failed requests say nothing about the store.
_NOT_ABOUT_THE_STORE = frozenset(
    {Code.ENDED_EARLY, Code.START_FAILED, Code.WRITES_MISSING, Code.OTHER_WRITER}
)


def for_slo(row: TrialRow, objective: Threshold) -> TrialRow:
    """Return a trial with the latencies to which an SLO applies."""
    return with_headline(row, objective.request) if objective.request else row


def check_slo(row: TrialRow, objective: Threshold) -> Answer:
    """Return whether a trial met a latency SLO, or "void" if that is unknown.

    Generator lag and a busy machine can only increase latency, so an SLO that was met despite them
    counts as met. A miss is attributed to the store, with two exceptions: the generator caused more
    than a fifth of the latency, or it lagged while requests failed or queued, which it may have
    caused.

    A stored search is replayed from these answers, so they cannot change.
    """
    row = for_slo(row, objective)
    name = objective.quantity
    is_late = row.status == "generator-bound"
    if is_late and (row.errors or not has_kept_up(row)):
        return "generator-bound"
    if row.status == "saturated" or has_failed(row):
        return "missed"
    latency = latency_figure([row], name)
    if latency is None or row.status == "invalid" or row.has_ignored_leader:
        return "void"
    if objective.is_met_by(latency.value):
        return "missed" if many_errors_of([row], row.operation) else "met"
    is_late |= generator_share(row, name) > FOREIGN_SHARE
    return "generator-bound" if is_late else "missed"


def may_meet_when_idle(row: TrialRow, objective: Threshold) -> bool:
    """Whether CPU contention and lag can explain why a trial's latency missed an SLO."""
    latency = latency_figure([for_slo(row, objective)], objective.quantity)
    if latency is None or not latency.is_bounded:
        return False
    return latency.check(objective.is_met_by) in {"unclear", "unknown"}


def has_failed(row: TrialRow) -> bool:
    """Whether too many requests failed in an otherwise valid trial."""
    failed = sum(row.errors.values()) + row.dropped + row.unfinished
    if not has_many_errors(failed, row.samples, row.permitted_errors):
        return False
    is_differing = row.parity.status in {"error", "mismatch"}
    has_other_cause = row.cause.code in _NOT_ABOUT_THE_STORE or is_differing
    return row.status in {"ok", "machine-bound"} or (
        row.status == "invalid" and not has_other_cause
    )
