"""What the runs observed that is not a quantity, and therefore not an `Observation`; pure.

For example, "a failover lowered k" has no interval. Decisions read these facts and the
observations, and never the results of a run.
"""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from orchestration.config.thresholds import Threshold
from orchestration.decide.advise.observations.cost import is_cost_known, latencies_of
from orchestration.decide.advise.observations.policy import (
    option_with_same_cost,
    surplus_candidates,
)
from orchestration.decide.advise.sources.selection import Subject
from orchestration.decide.advise.summary import Advice, Load, Option, Tested
from orchestration.decide.estimate.sentences import shortage
from orchestration.failover.chaos.results import QuorumOutcome
from orchestration.latency.results.figure import Figure
from orchestration.latency.results.incidents import failure_in_words, often_failing
from orchestration.latency.results.waiting import Doubt

# It takes 53 failovers of each type without data loss; 10 bound its probability at only 26%.
TIGHT_LOSS_BOUND: Final = 0.055


class Coverage(NamedTuple):
    """The facts about all k.

    Attributes:
        has_only_drills: whether drills must suffice for a k above 0, because no cost was measured,
            or only that of a k=0 which lost writes.
        doubt: why the writes of the sweep may not have waited for the quorum.
    """

    has_chaos: bool
    has_only_drills: bool
    doubt: Doubt | None


class Problem(NamedTuple):
    """A consistency check of a chaos run that failed, or that could not be made."""

    why: str
    is_violation: bool


class Facts(NamedTuple):
    """The facts about one k.

    Attributes:
        is_measured: whether a sweep, an estimate or a drill has this k, or it is in force.
        is_cost_too_high: whether the cost is only an upper bound; see `surplus_candidates`.
        shortage: the sentences on a client that would lack connections, or "".
        latencies: the sweep's figures of the request that the memo shows.
        load: that of those figures, if the sweep ran the user's own workload.
        is_above_load: whether the user's rate is above that at which their workload was swept.
        failure: a clause on the requests that failed in the sweep at this k, or "".
        has_new_failures: whether some request failed often there, but not at the smallest k.
        is_loss_bound_tight: whether chaos bounds the risk of every type of fault closely enough.
        has_lost_after_failover: whether a failover ended this k, and a later one then lost writes.
        has_skipped_loss: whether a skipped run lost writes, at any k.
        is_recovered: whether the application recovered in every drill, at any k.
        is_recovered_at_k: whether it did in every drill at this k.
        failed_rehearsals, inconclusive_rehearsals: the k of each such rehearsal.
        has_failed_rehearsal, has_inconclusive_rehearsal: whether one of them speaks against the
            advice. One at k=0 does not.
    """

    is_measured: bool
    is_cost_known: bool
    is_cost_too_high: bool
    shortage: str
    latencies: Mapping[str, Figure]
    load: Load | None
    tested: Sequence[Tested]
    is_above_load: bool
    breached: list[str]
    failure: str
    has_new_failures: bool
    blocks_commits: bool
    is_loss_bound_tight: bool
    problem: Problem | None
    is_lowered_by_failover: bool
    has_lost_after_failover: bool
    has_skipped_loss: bool
    is_sweep_inconclusive: bool
    is_recovered: bool
    is_recovered_at_k: bool
    failed_rehearsals: set[int]
    inconclusive_rehearsals: set[int]
    has_failed_rehearsal: bool
    has_inconclusive_rehearsal: bool

    def tested_for(self, requirement: Threshold) -> list[Tested]:
        return [each for each in self.tested if each.text == requirement.text]


def coverage_of(subject: Subject) -> Coverage:
    has_only_k0 = subject.sweep is not None and not any(row.k for row in subject.sweep.rows)
    has_lost = any(drill.summary.lost for drill in subject.drills)
    return Coverage(
        has_chaos=bool(subject.chaos),
        has_only_drills=(bool(subject.drills) and not subject.cost) or (has_only_k0 and has_lost),
        doubt=subject.outcome.doubt_about_wait if subject.outcome else None,
    )


def facts_of(option: Option, advice: Advice) -> Facts:
    bound = option.loss_bound
    unpassed = advice.unpassed_rehearsals
    against = [run for run in unpassed if run.k]
    same_cost = option_with_same_cost(option, advice)
    swept = same_cost.latency if same_cost else None
    baseline = next((other.latency for other in advice.options if other.latency), None)
    workload = advice.workload
    noun = workload.noun if workload else "request"
    load = same_cost.load if same_cost else None
    is_above_load = load is not None and (advice.conditions.writes_per_s or 0.0) > load.rate
    estimated = same_cost.estimated if same_cost else None
    is_in_force = 0 < option.k == advice.in_force
    return Facts(
        load=load,
        tested=same_cost.tested if same_cost else (),
        is_above_load=is_above_load,
        is_measured=bool(option.has_cost or option.drills or is_in_force),
        is_cost_too_high=surplus_candidates(option, advice) > 0,
        shortage=shortage(option.k, estimated.consequences.demand) if estimated else "",
        is_cost_known=is_cost_known(option, advice),
        latencies=latencies_of(swept, advice.request),
        breached=sorted({*option.breached, *(same_cost.breached if same_cost else ())}),
        failure=failure_in_words(swept, noun) if swept else "",
        has_new_failures=bool(
            swept and baseline and often_failing(swept) - often_failing(baseline)
        ),
        blocks_commits=option.estimated is not None and option.estimated.hangs,
        is_loss_bound_tight=bound is not None and bound.most <= TIGHT_LOSS_BOUND,
        problem=_problem_of(option.outcome),
        is_lowered_by_failover=any(drill.lowers_k for drill in option.drills),
        has_lost_after_failover=any(drill.lost_at_lower_k for drill in option.drills),
        has_skipped_loss=bool(advice.skipped_losses),
        is_sweep_inconclusive=bool(advice.inconclusive_sweep),
        is_recovered=_is_recovered(advice),
        is_recovered_at_k=all(drill.is_recovered for drill in option.drills),
        failed_rehearsals={run.k for run in unpassed if run.has_failed},
        inconclusive_rehearsals={run.k for run in unpassed if not run.has_failed},
        has_failed_rehearsal=any(run.has_failed for run in against),
        has_inconclusive_rehearsal=any(not run.has_failed for run in against),
    )


def _problem_of(outcome: QuorumOutcome | None) -> Problem | None:
    if outcome is None or outcome.verdict == "valid" or has_only_stale_reads(outcome):
        return None
    # Too few failovers must not count for less than none.
    if outcome.verdict != "violated" and outcome.has_too_few_faults:
        return None
    return Problem("; ".join(outcome.why), is_violation=outcome.verdict == "violated")


def has_only_stale_reads(outcome: QuorumOutcome) -> bool:
    """Whether stale reads are the only violation, where linearizability is not guaranteed."""
    return (
        outcome.history == "violated" and outcome.model != "linearizable" and len(outcome.why) == 1
    )


def _is_recovered(advice: Advice) -> bool:
    cluster = advice.existing
    return cluster is None or all(drill.is_recovered for drill in cluster.drills)
