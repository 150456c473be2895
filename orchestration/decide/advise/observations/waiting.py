"""Whether the runs saw commits wait for a write quorum; pure.

A setting does not prove that: a session can opt out of it, and a timeout can end every wait.
"""

from orchestration.decide.advise.observations.cost import main_cost
from orchestration.decide.advise.observations.policy import option_with_same_cost, policy_of
from orchestration.decide.advise.sources.selection import Subject
from orchestration.decide.advise.summary import Advice, Option
from orchestration.decide.estimate import sentences as of_estimate
from orchestration.engines.interface.runbook import runbook_of
from orchestration.latency.records.reasons import Code
from orchestration.latency.results.waiting import SHORTEST_ROUND_TRIP_MS, has_logged_nothing
from orchestration.latency.results.wording import CHECK_WAIT, WAIT_DOUBTS
from orchestration.report.markup import literal
from orchestration.runs.engines import recorded_engine
from orchestration.text import count


def not_waiting(option: Option, advice: Advice, subject: Subject) -> str:
    """Return sentences on how commits were seen not to wait for this k, or ""."""
    if not option.k:
        return ""
    if _has_written_without_waiting(subject):
        return f"In the sweep, {WAIT_DOUBTS['no-wait']}; {CHECK_WAIT}."
    estimate = subject.own_estimate
    if estimate and (evidence := of_estimate.not_waiting(estimate.estimate)):
        return f"{literal(estimate.run)}: {evidence} Correct that, and repeat the estimate."
    runbook = runbook_of(policy_of(option, advice))
    evidence = runbook.not_waiting
    if unconfirmed := _unconfirmed_writes(option.k, subject):
        leader, writes = recorded_engine(advice.engine).leader_noun, count(unconfirmed, "write")
        evidence = f"In the sweep, the {leader} acknowledged {writes} without waiting."
    remedy = "Follow Change in staging" if advice.existing and runbook.configuration else "Fix that"
    return f"{evidence} {remedy}, and repeat the sweep." if evidence else ""


def _has_written_without_waiting(subject: Subject) -> bool:
    """A workload that wrote nothing says nothing about commits."""
    if not (subject.sweep and subject.outcome and subject.outcome.doubt_about_wait == "no-wait"):
        return False
    largest = max(row.k for row in subject.sweep.rows)
    return not has_logged_nothing([row for row in subject.sweep.rows if row.k == largest])


def _unconfirmed_writes(k: int, subject: Subject) -> int:
    causes = [row.cause for row in subject.sweep.rows if row.k == k] if subject.sweep else []
    counts = [cause.values.get("writes") for cause in causes if cause.code == Code.QUORUM_BYPASSED]
    return round(sum(number for number in counts if isinstance(number, int | float)))


def is_observed(option: Option, advice: Advice, subject: Subject) -> bool:
    """Whether an estimate saw commits wait, or this k clearly slowed them in the sweep."""
    if subject.own_estimate and subject.own_estimate.estimate.commits_wait:
        return True
    if subject.estimate:
        return False
    measured = option_with_same_cost(option, advice)
    added = main_cost(measured, advice).added if measured else None
    if added is None:
        return False
    return added.bounds.least > (0.0 if added.has_interval else SHORTEST_ROUND_TRIP_MS)
