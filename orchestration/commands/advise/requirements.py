"""Parses the user's requirements, and decides whether a write quorum meets them; pure."""

import math
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from msgspec.structs import replace

from orchestration.analysis.guarantees import majority_quorum
from orchestration.analysis.intervals import compare_with_limit
from orchestration.analysis.stats import CONFIDENCE
from orchestration.analysis.wait import MS_PER_S
from orchestration.commands.advise.evidence import (
    APP_DOWNTIME,
    DOWNTIME,
    FURTHER_LOSSES,
    LATENCIES,
    LOSS_EVENTS,
    LOST,
    OUTAGE,
    RATE,
    Ending,
    Figure,
    Source,
)
from orchestration.commands.advise.next_command import NextRuns
from orchestration.commands.advise.policy import (
    k_with_same_cost,
    leaving_zone,
    option_with_same_cost,
    policy_of,
)
from orchestration.commands.advise.summary import (
    MET,
    MISSED,
    UNKNOWN,
    Advice,
    Answer,
    Option,
    Sustained,
    rate_unit_of,
)
from orchestration.commands.chaos.results import QuorumOutcome
from orchestration.commands.saturate.results import rate_in_words
from orchestration.config.requirements import Requirement, parse_requirements
from orchestration.config.thresholds import TIME, QuantityUnits
from orchestration.findings.waiting import Doubt
from orchestration.findings.wording import CHECK_WAIT, WAIT_DOUBTS
from orchestration.report.markup import code, literal
from orchestration.report.sections import shortened
from orchestration.runs.engines import recorded_engine
from orchestration.text import (
    count,
    estimated,
    exact,
    fixed,
    latency_decimals,
    seconds_span,
    span,
)

EXAMPLE: Final = f"p99<80ms and {LOSS_EVENTS}<0.1"
DOWNTIMES: Final = (OUTAGE, DOWNTIME, APP_DOWNTIME)
QUANTITY_UNITS: Final[Mapping[str, QuantityUnits]] = {
    **dict.fromkeys((*LATENCIES, *DOWNTIMES), QuantityUnits("ms", TIME.factors)),
    RATE: QuantityUnits("/s", {"/s": 1.0}),
    **dict.fromkeys((LOST, LOSS_EVENTS, FURTHER_LOSSES), QuantityUnits("", {"": 1.0})),
}
# Nine failovers without data loss bound its probability at 30%, with 95% confidence. A chaos run
# has 10 by default, and counts as unfinished with fewer than this.
MIN_CHAOS_FAILOVERS: Final = 9
LOST_IN_DRILL: Final = "a drill lost acknowledged writes"
K0_RISK: Final = "any failover can lose data, depending on replication lag"
BELOW_MAJORITY: Final = "less than a majority, so an election can roll such writes back"
_ANSWERS: Final[Mapping[str, Answer]] = {"passed": MET, "breached": MISSED, "unknown": UNKNOWN}


class _Check(NamedTuple):
    """``lacks_failovers`` marks an answer that would be "met" if chaos had not been run at all."""

    answer: Answer
    why: str = ""
    lacks_failovers: bool = False


def parse(text: str, name: str) -> tuple[Requirement, ...]:
    return tuple(parse_requirements(text, name, QUANTITY_UNITS, EXAMPLE))


def tested_figure(quantity: str, option: Option, advice: Advice) -> Figure | None:
    """Return the figure that the memo shows for a requirement, and that decides it."""
    if quantity in {*LATENCIES, RATE}:
        same_cost = option_with_same_cost(option, advice)
        return same_cost.figure(quantity) if same_cost else None
    return option.figure(quantity)


def figure_in_words(quantity: str, figure: Figure) -> str:
    """Return "12.1 to 13.0 ms for `POST /orders`", "at least 110.0 s" or "0"."""
    least, most = figure.interval
    ends = [least] if math.isinf(most) else [least, most]
    if quantity in DOWNTIMES:
        text = seconds_span([end / MS_PER_S for end in ends])
    elif quantity in LATENCIES:
        text = span(fixed(end, latency_decimals(ends)) for end in ends)
        request = figure.observations[0].subject
        text += f" ms for {code(shortened(request))}" if request else " ms"
    elif quantity == RATE:
        text = f"{rate_in_words(least)}/s"
    elif quantity == LOSS_EVENTS:
        text = span(map(estimated, ends))
    else:
        text = fixed(least, 0)
    return f"at least {text}" if math.isinf(most) else text


def check_requirements(
    option: Option, advice: Advice, next_runs: NextRuns, doubt: Doubt | None
) -> Option:
    """Return the option with an answer to each requirement, and the reasons.

    Args:
        advice: has the other options of the same engine.
        doubt: why the writes of the sweep may not have waited for the quorum.
    """
    checker = _Checker(option, advice, next_runs)
    protection = checker.check_data_loss()
    checks = [*map(checker.check, advice.conditions.requirements)] or [protection]
    checks += checker.implied_checks(doubt)
    if all(check.answer == MET or check.lacks_failovers for check in checks):
        checks += [check for check in checker.missing_runs() if check not in checks]
    unmet = [check for check in checks if check.answer != MET]
    return replace(
        option,
        answers=[check.answer for check in checks],
        why=[check.why for check in unmet],
        protection=protection.answer,
        lacks_only_failovers=bool(unmet) and all(check.lacks_failovers for check in unmet),
    )


class _Checker:
    def __init__(self, option: Option, advice: Advice, next_runs: NextRuns) -> None:
        self._option, self._advice, self._next_runs = option, advice, next_runs
        self._is_existing = option.engine in advice.existing
        self._has_lost_in_drill = any(observation.is_loss for observation in option.drilled)
        # After a loss despite synchronous replication, the guarantees support no k.
        self._refuting_sources = {
            observation.source
            for other in advice.options_of(option.engine)
            for observation in other.observations
            if observation.is_loss and other.k > 0
        }

    def implied_checks(self, doubt: Doubt | None) -> Iterator[_Check]:
        """If the engine has a saturate run, the user's own write rate is also a requirement."""
        option, advice = self._option, self._advice
        if rate := advice.rate_needed:
            text = f"your {exact(rate)} {rate_unit_of(advice.workloads.get(option.engine))}"
            yield self.check(Requirement(RATE, ">=", rate, text))
        # If the server chose the majority, it has accounted for members without a vote.
        majority = 1 if option.ack == "majority" else majority_quorum(option.followers)
        if recorded_engine(option.engine).needs_majority and option.k < majority:
            yield _Check(MISSED, BELOW_MAJORITY)
        if doubt and option.k:
            yield _Check(UNKNOWN, f"{WAIT_DOUBTS[doubt]}; {CHECK_WAIT}")
        if option.estimated and option.estimated.hangs:
            yield _Check(MISSED, "commits would block, because too few acknowledgments arrive")

    def missing_runs(self) -> Iterator[_Check]:
        """A k must have been in the sweep and in the failover tests that other k have been in."""
        option, subject = self._option, self._next_runs.subject
        is_from_drills = option.drills or (subject.drills and not subject.cost)
        if not (option.latency or option.estimated or is_from_drills):
            yield _Check(UNKNOWN, self._next_runs.for_latency(None))
        if untested := self._missing_test():
            yield untested

    def _missing_test(self) -> _Check | None:
        if self._option.is_tested:
            return None
        if Source.DRILL in self._refuting_sources:
            return _Check(UNKNOWN, "not tested, and another k lost data despite its guarantee")
        if self._next_runs.subject.chaos:
            return self._too_few_failovers(self._next_runs.for_failovers(self._option.k))
        return None

    def _too_few_failovers(self, why: str) -> _Check:
        return _Check(UNKNOWN, why, lacks_failovers=not self._refuting_sources)

    def check_data_loss(self) -> _Check:
        """Check the default requirement: the leader's failure must not lose acknowledged writes.

        The same goes for its zone, even if the test lost nothing, because other followers may lag.
        """
        option = self._option
        zones = self._advice.zones.get(self._option.engine, {})
        if self._has_lost_in_drill:
            return _Check(MISSED, LOST_IN_DRILL)
        if 0 < option.k < leaving_zone(policy_of(option, self._advice).engine, zones, option.ack):
            return _Check(
                MISSED,
                f"all copies of a write can be in zone {literal(zones['leader'])}, so a failure of "
                "that zone can lose it",
            )
        if any(observation.is_loss or observation.losing for observation in option.observations):
            return _Check(MISSED, "acknowledged writes were lost")
        if option.k == 0:
            lucky = f"no write was lost in testing, but at k=0 {K0_RISK}"
            return _Check(UNKNOWN, lucky if option.is_tested else K0_RISK)
        if option.outcome and option.outcome.faults:
            return self._check_chaos(option.outcome)
        return self._missing_test() or _Check(MET)

    def _check_chaos(self, outcome: QuorumOutcome) -> _Check:
        """Check a run without data loss. Unless a drill agrees, it needs enough failovers."""
        option = self._option
        if outcome.has_too_few_faults:
            if option.is_drilled:
                return _Check(MET)
            return self._too_few_failovers(self._next_runs.for_failovers(option.k))
        if outcome.verdict != "valid" and not has_only_stale_reads(outcome):
            answer = MISSED if outcome.verdict == "violated" else UNKNOWN
            return _Check(answer, "; ".join(outcome.why))
        missing = MIN_CHAOS_FAILOVERS - outcome.faults
        if missing > 0 and not option.is_drilled:
            return self._too_few_failovers(
                f"no write was lost, but the test had only {count(outcome.faults, 'failover')}; "
                f"add more with {resume_command(option.folder, _kills_for(missing, outcome))}"
            )
        return _Check(MET)

    def check(self, requirement: Requirement) -> _Check:
        answer, why, _ = self._compare(requirement)
        return _Check(answer, f"{requirement.text}: {why}")

    def _compare(self, requirement: Requirement) -> _Check:
        quantity = requirement.quantity
        if quantity in {LOSS_EVENTS, FURTHER_LOSSES} and self._has_lost_in_drill:
            return _Check(MISSED, LOST_IN_DRILL)
        figure = tested_figure(quantity, self._option, self._advice)
        if figure is None:
            return _Check(UNKNOWN, self._how_to_measure(requirement))
        if figure.source is Source.CHAOS and Ending.UNFINISHED in _endings(figure):
            # Unlike a drill, chaos knows that nothing would have ended the outage.
            answer = MET if requirement.is_met_by(math.inf) else MISSED
            return _Check(answer, "writes did not resume without an operator")
        answer = _ANSWERS[compare_with_limit(figure.interval, requirement.is_met_by)]
        is_about_loss = quantity in {LOST, LOSS_EVENTS}
        if is_about_loss and answer == MET and self._option.has_lost_after_failover:
            return _Check(UNKNOWN, "a failover ended this k, and the next one lost writes")
        if quantity == LOST and answer == MET and figure.interval.least == 0:
            return self.check_data_loss()  # seeing no loss is not enough
        clauses = [self._describe(quantity, figure)]
        if answer == UNKNOWN:
            clauses += self._how_to_decide(requirement, figure)
        return _Check(answer, "; ".join(filter(None, clauses)))

    @property
    def _measured(self) -> Option:
        """The option whose latency and throughput apply."""
        k = k_with_same_cost(self._option, self._advice)
        unmeasured = replace(self._option, k=k, latency=None, sustained=None)
        return option_with_same_cost(self._option, self._advice) or unmeasured

    def _describe(self, quantity: str, figure: Figure) -> str:
        if quantity == RATE and self._measured.sustained:
            return _describe_rate(self._measured.sustained, figure)
        if quantity in LATENCIES and math.isinf(figure.interval.most):
            return "a single trial has no confidence interval"
        noun = "guarantee" if figure.source is Source.GUARANTEE else "result"
        return f"the {noun} is {figure_in_words(quantity, figure)}"

    def _how_to_measure(self, requirement: Requirement) -> str:
        quantity, measured, next_runs = requirement.quantity, self._measured, self._next_runs
        if quantity in LATENCIES:
            return next_runs.for_latency(measured.latency, quantity)
        if quantity == RATE:
            sustained = measured.sustained
            why = f"not known, because {sustained.why}" if sustained else "not measured"
            return "; ".join(filter(None, [why, next_runs.for_rate(measured.k, requirement.limit)]))
        if quantity == APP_DOWNTIME:
            return "not measured on your cluster; drill this k with a locustfile (`-f`)"
        if quantity == LOST and self._option.k == 0:
            return K0_RISK
        if self._is_existing and quantity != LOSS_EVENTS:
            return "not measured on your cluster; run `quorumeter drill` with this k"
        return next_runs.for_failovers(self._option.k)

    def _how_to_decide(self, requirement: Requirement, figure: Figure) -> Iterator[str]:
        """Yield why the limit lies within the figure, or which run would narrow it."""
        option, measured, next_runs = self._option, self._measured, self._next_runs
        quantity = requirement.quantity
        outcome = option.outcome
        endings = _endings(figure)
        if quantity in LATENCIES and measured.latency:
            yield next_runs.for_narrower_interval(measured.latency)
        elif quantity == RATE:
            yield next_runs.for_rate(measured.k, requirement.limit)
        elif Ending.SPLIT_BRAIN in endings:
            yield "a split brain has no measurable downtime"
        elif endings == {Ending.SAME_SERVER}:
            yield "no drill caused a failover"
        elif quantity == LOSS_EVENTS and outcome:
            needed = _faults_needed(requirement.limit, self._advice.conditions.failures_per_year)
            if outcome.has_too_few_faults:
                yield next_runs.for_failovers(option.k)
            elif option.k == 0:
                yield f"at k=0 {K0_RISK}"
            elif (missing_failovers := needed - outcome.faults) > 0 and not outcome.losing:
                failovers = count(missing_failovers, "more failover")
                command = resume_command(option.folder, _kills_for(missing_failovers, outcome))
                yield (f"{failovers} without data loss would meet it, so run {command}")


def _endings(figure: Figure) -> set[Ending]:
    return {observation.ending for observation in figure.observations if observation.ending}


def _describe_rate(sustained: Sustained, figure: Figure) -> str:
    if sustained.found == "none":
        missed = rate_in_words(sustained.next_rate)
        return f"the SLO {sustained.objective} was missed even at {missed}/s"
    why = "the machine was the limit" if sustained.limited_by == "machine" else sustained.why
    rate = figure_in_words(RATE, figure)
    return f"the maximum throughput with {sustained.objective} is {rate}; {why}"


def has_only_stale_reads(outcome: QuorumOutcome) -> bool:
    """Whether stale reads are the only violation, where linearizability is not guaranteed."""
    return (
        outcome.history == "violated" and outcome.model != "linearizable" and len(outcome.why) == 1
    )


def resume_command(folder: str, failovers: int) -> str:
    """Return the command that extends a chaos run; the folder is quoted already."""
    return code(f"quorumeter chaos --resume {folder} --kills {failovers}")


def _kills_for(failovers: int, outcome: QuorumOutcome) -> int:
    """Return how many faults give so many that count, with a margin of two standard deviations."""
    share = outcome.counted_share
    return math.ceil((failovers + 2 * math.sqrt(failovers * (1 - share))) / share)


def _faults_needed(limit: float, failures_per_year: float) -> int:
    """Return how many failovers without data loss bound the yearly loss events at ``limit``."""
    share = limit / failures_per_year if failures_per_year else 1.0
    return math.ceil(math.log(1 - CONFIDENCE) / math.log(1 - share)) if 0 < share < 1 else 0
