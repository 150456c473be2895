"""Parses the user's requirements, and decides whether a write quorum meets them; pure.

An answer follows from observations and facts alone. ``reasons.py`` words it.

A requirement is met only if the whole interval of its result meets it. A limit that the sweep's
result does not pass is never met at that k. The exception is ``rate``, which follows a search if
there is one, unless the sweep was overloaded at that rate or a lower one.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from copy import replace
from typing import Final, NamedTuple

from orchestration.analysis.guarantees import majority_quorum
from orchestration.analysis.intervals import compare_with_limit
from orchestration.config.rehearsal import WRITE_QUANTITIES
from orchestration.config.thresholds import OF_TRIALS, Measured, Threshold, parse_requirements
from orchestration.decide.advise.choice.reasons import (
    Reasons,
    delay_in_words,
    how_to_price_list,
    risk_without_quorum,
)
from orchestration.decide.advise.evidence import (
    APP_ERRORS,
    APP_LOST,
    DELAYS,
    DOWNTIME,
    DOWNTIMES,
    FURTHER_LOSSES,
    LOSS_EVENTS,
    LOST,
    LOST_SPAN,
    OUTAGE,
    RATE,
    Ending,
    Evidence,
    Observation,
    Source,
    lost_span,
    of_quantity,
)
from orchestration.decide.advise.observations.facts import Coverage, facts_of
from orchestration.decide.advise.observations.policy import (
    leaving_zone,
    option_with_same_cost,
    policy_of,
)
from orchestration.decide.advise.summary import MET, MISSED, UNKNOWN, Advice, Answer, Option, Tested
from orchestration.latency.results.wording import CHECK_WAIT, WAIT_DOUBTS
from orchestration.report.markup import literal
from orchestration.runs.engines import recorded_engine
from orchestration.text import exact

EXAMPLE: Final = f"p99<80ms and {LOSS_EVENTS}<0.1"
MEASURED: Final = Measured(
    (
        *OF_TRIALS.quantities,
        *DOWNTIMES,
        LOST,
        LOST_SPAN,
        LOSS_EVENTS,
        FURTHER_LOSSES,
        APP_ERRORS,
        *WRITE_QUANTITIES,
    ),
    EXAMPLE,
    is_of_trials=True,
)
LOST_IN_DRILL: Final = "a drill lost acknowledged writes"
NOT_WAITING: Final = "commits were seen not to wait"
BELOW_MAJORITY: Final = "less than a majority, so an election can roll such writes back"
_LOSSES: Final = (LOST, LOST_SPAN, APP_LOST)
_LEAST_LOSS: Final = {LOST: 1.0, LOST_SPAN: math.ulp(0.0), LOSS_EVENTS: math.ulp(0.0)}
_ANSWERS: Final[Mapping[str, Answer]] = {
    "passed": MET,
    "breached": MISSED,
    "unclear": UNKNOWN,
    "unknown": UNKNOWN,
}


class _Check(NamedTuple):
    """An answer, and the reason unless it is "met".

    Attributes:
        lacks_failovers: whether further failovers without loss in ``chaos`` would make it "met".
        missing: the run that would decide it.
    """

    answer: Answer
    why: str = ""
    lacks_failovers: bool = False
    missing: str = ""


def parse(text: str, name: str) -> tuple[Threshold, ...]:
    return tuple(parse_requirements(text, name, MEASURED))


def permits_loss(requirements: Sequence[Threshold]) -> bool:
    """Whether a limit allows some loss of acknowledged writes, and none forbids it."""
    limits = [each for each in requirements if each.quantity in {LOST, LOST_SPAN, LOSS_EVENTS}]
    return bool(limits) and all(each.is_met_by(_LEAST_LOSS[each.quantity]) for each in limits)


def tested_evidence(quantity: str, option: Option, advice: Advice) -> Evidence | None:
    """Return the evidence that the memo shows for a requirement, and that decides it."""
    if quantity == RATE:
        same_cost = option_with_same_cost(option, advice)
        return same_cost.evidence(quantity) if same_cost else None
    return lost_span(option.observations) if quantity == LOST_SPAN else option.evidence(quantity)


def check_requirements(
    option: Option, advice: Advice, coverage: Coverage, reasons: Reasons
) -> tuple[Option, str]:
    """Return the option with an answer to each requirement, and the first run that it needs."""
    checker = _Checker(option, advice, coverage, reasons)
    protection = checker.check_data_loss()
    checks = [*map(checker.check, advice.conditions.requirements)] or [protection]
    rate = checker.check_users_rate()
    checks += [*filter(None, [rate]), *checker.implied_checks()]
    if all(check.answer == MET or check.lacks_failovers for check in checks):
        checks += [check for check in checker.missing_runs() if check not in checks]
    unmet = [check for check in checks if check.answer != MET]
    checked = replace(
        option,
        answers=[check.answer for check in checks],
        why=[check.why for check in unmet],
        protection=protection.answer,
        sustains=rate.answer if rate else None,
        lacks_only_failovers=bool(unmet) and all(check.lacks_failovers for check in unmet),
    )
    return checked, next((check.missing for check in unmet if check.missing), "")


def users_rate(advice: Advice) -> Threshold | None:
    """With the user's own workload or a search, their rate is also a requirement."""
    if not (rate := advice.rate_needed):
        return None
    return Threshold(RATE, ">=", rate, f"your {exact(rate)} {advice.rate_unit}")


def about(requirement: Threshold, why: str) -> str:
    return f"{literal(requirement.text)}: {why}"


def check_rate(
    rate_per_s: float, option: Option, advice: Advice, coverage: Coverage, reasons: Reasons
) -> tuple[Answer, str]:
    """Return whether k sustains a rate, even if that is no requirement, and the reason."""
    check = _Checker(option, advice, coverage, reasons).answer(Threshold(RATE, ">=", rate_per_s))
    return check.answer, check.why


class _Checker:
    def __init__(
        self, option: Option, advice: Advice, coverage: Coverage, reasons: Reasons
    ) -> None:
        self._option, self._advice, self._reasons = option, advice, reasons
        self._coverage, self._facts = coverage, facts_of(option, advice)
        self._has_lost_in_drill = any(observation.is_loss for observation in option.drilled)
        self._zones = advice.zones
        self._leaving_zone = leaving_zone(policy_of(option, advice).engine, self._zones, option.ack)
        # After a loss despite synchronous replication, the guarantees support no k. However, they
        # predict that chaos loses writes whose copies are all in the leader's zone.
        self._refuting_sources = {
            observation.source
            for other in advice.options
            for observation in other.observations
            if observation.is_loss and other.k > 0
            if observation.source is not Source.CHAOS or other.k >= self._leaving_zone
        }

    def check_users_rate(self) -> _Check | None:
        requirement = users_rate(self._advice)
        return self.check(requirement) if requirement else None

    def implied_checks(self) -> Iterator[_Check]:
        option = self._option
        if self._advice.conditions.needs_protection:
            yield from self._required_protection()
        if option.k in self._advice.not_waiting:
            yield _Check(UNKNOWN, NOT_WAITING)
        # If the server chose the majority, it has accounted for members without a vote.
        majority = 1 if option.ack == "majority" else majority_quorum(option.followers)
        needs_majority = recorded_engine(option.engine).needs_majority
        if needs_majority and isinstance(option.quorum, int) and option.quorum < majority:
            yield _Check(MISSED, BELOW_MAJORITY)
        if (doubt := self._coverage.doubt) and option.k:
            why = f"{WAIT_DOUBTS[doubt]}; {CHECK_WAIT}"
            yield _Check(UNKNOWN, why, missing="a sweep in which writes are seen to wait")
        cluster = self._advice.existing
        if option.k == 0 and cluster and cluster.quorum_of_service:
            yield _Check(MISSED, "the service offers this k only without high availability")
        if self._facts.blocks_commits:
            yield _Check(MISSED, "commits would block, because too few acknowledgments arrive")

    def _required_protection(self) -> Iterator[_Check]:
        protection = self.check_data_loss()
        if self._option.hidden:
            # There is no k to choose, and the memo claims no protection.
            if protection.answer == MISSED:
                yield protection
        elif self._option.k == 0 and self._has_higher_k():
            yield protection._replace(answer=MISSED)
        else:
            yield protection

    def _has_higher_k(self) -> bool:
        """No run can show that k=0 loses nothing, so only a higher k can keep the result open."""
        return any(other.k for other in self._advice.options)

    def missing_runs(self) -> Iterator[_Check]:
        if not (self._facts.is_measured or self._coverage.has_only_drills):
            yield _Check(UNKNOWN, self._reasons.not_swept(), missing="a sweep")
        if untested := self._missing_test():
            yield untested

    def _missing_test(self) -> _Check | None:
        """A k is trusted without a failover test, unless the test of another one went wrong."""
        if self._option.is_tested:
            return None
        if Source.DRILL in self._refuting_sources:
            why = "not tested, and another k lost data despite its guarantee"
            return _Check(UNKNOWN, why, missing="a drill")
        others = [each for each in self._advice.options if each.k >= max(self._leaving_zone, 1)]
        if self._refuting_sources or any(facts_of(each, self._advice).problem for each in others):
            return _Check(UNKNOWN, self._reasons.not_tested(), missing="a failover test")
        return None

    def check_data_loss(self) -> _Check:
        """Check the default requirement: the leader's failure must not lose acknowledged writes.

        The same goes for its zone, even if the test lost nothing, because other followers may lag.
        """
        option = self._option
        if self._has_lost_in_drill:
            return _Check(MISSED, LOST_IN_DRILL)
        if 0 < option.k < self._leaving_zone:
            zone = literal(self._zones["leader"])
            return _Check(
                MISSED,
                f"all copies of a write can be in zone {zone}, so a failure of that zone can lose "
                "it",
            )
        if any(observation.is_loss or observation.losing for observation in option.observations):
            return _Check(MISSED, "acknowledged writes were lost")
        if option.k == 0:
            risk = risk_without_quorum(option.hidden or 0, is_tested=option.is_tested)
            return _Check(UNKNOWN, risk)
        if option.k in self._advice.not_waiting:
            return _Check(UNKNOWN, NOT_WAITING)
        if problem := self._facts.problem:
            answer = MISSED if problem.is_violation else UNKNOWN
            return _Check(answer, problem.why, missing="a `chaos` run with a clear result")
        return self._missing_test() or _Check(MET)

    def check(self, requirement: Threshold) -> _Check:
        check = self.answer(requirement)
        if check.answer == UNKNOWN and self._cannot_ever_meet(requirement):
            check = check._replace(answer=MISSED)
        missing = check.missing or self._reasons.run_that_decides(requirement)
        return check._replace(why=about(requirement, check.why), missing=missing)

    def _cannot_ever_meet(self, requirement: Threshold) -> bool:
        forbids_loss = requirement.quantity == LOST and not requirement.is_met_by(1)
        return self._option.quorum == 0 and forbids_loss and self._has_higher_k()

    def answer(self, requirement: Threshold) -> _Check:
        if requirement.is_of_trials and requirement.quantity != RATE:
            figures = self._facts.tested_for(requirement) or [Tested(requirement.text)]
            checks = [self._compare_figure(requirement, tested) for tested in figures]
            check = min(checks, key=lambda check: (MISSED, UNKNOWN, MET).index(check.answer))
        else:
            check = (
                self._compare_load(requirement)
                or self._compare_with_quorums(requirement)
                or self._compare(requirement)
            )
        if requirement.is_of_trials and check.answer == MISSED and self._facts.is_cost_too_high:
            # The cost of the fastest k followers is a lower bound, and can still rule k out.
            fastest = replace(self._option, candidates=self._option.k)
            at_best = _Checker(fastest, self._advice, self._coverage, self._reasons)
            if (missed := at_best.answer(requirement)).answer == MISSED:
                return missed
            check = _Check(UNKNOWN, how_to_price_list(self._option))
        return check

    def _compare_with_quorums(self, requirement: Threshold) -> _Check | None:
        """A limit on the application's writes that is missed above k=0 is missed at k=0 too.

        No run can clear those writes at k=0, so that k must not keep the result open.
        """
        if self._option.quorum != 0 or requirement.quantity not in WRITE_QUANTITIES:
            return None
        for other in self._advice.options:
            found = other.evidence(requirement.quantity) if other.k else None
            if found and compare_with_limit(found.interval, requirement.is_met_by) == "breached":
                return _Check(MISSED, f"it was missed even at k={other.k}")
        return None

    def _compare_load(self, requirement: Threshold) -> _Check | None:
        """Test a rate against the sweep. A search knows more, unless the sweep was overloaded."""
        load = self._facts.load
        if requirement.quantity != RATE or load is None or not requirement.is_met_by(math.inf):
            return None
        if load.fails(requirement.limit):
            return _Check(MISSED, self._reasons.describe_overload())
        if tested_evidence(RATE, self._option, self._advice):
            return None
        if load.sustains(requirement.limit) and requirement.is_met_by(load.rate):
            for tested in self._facts.tested_for(requirement):  # failed requests lower the rate
                if (swept := self._compare_swept(requirement, tested)).answer != MET:
                    return swept
            return _Check(MET)
        return _Check(UNKNOWN, self._reasons.how_to_test_rate(requirement.limit))

    def _compare_figure(self, requirement: Threshold, tested: Tested) -> _Check:
        """A figure holds only up to the load at which it was measured."""
        check = self._compare_swept(requirement, tested)
        rate, load = self._advice.conditions.writes_per_s, self._facts.load
        if load is None or tested.reason:
            return check
        rate = rate or load.rate
        # The latency of an overload says nothing about a lower rate, or about another machine.
        if load.has_fallen_behind and not load.fails(rate) and check.answer != MET:
            return _Check(UNKNOWN, self._reasons.how_to_test_rate(rate))
        if not self._facts.is_above_load or check.answer == MISSED:
            return check
        if tested.figure and tested.figure.check(requirement.is_met_by) != "passed":
            return check  # a search cannot overrule the sweep
        if tested.loaded and tested.loaded.check(requirement.is_met_by) == "passed":
            return _Check(MET)
        return _Check(UNKNOWN, self._reasons.how_to_test_rate(rate))

    def _compare_swept(self, requirement: Threshold, tested: Tested) -> _Check:
        figure = tested.figure
        status = figure.check(requirement.is_met_by) if figure else "unknown"
        if figure is None or status == "unknown":
            return _Check(UNKNOWN, self._reasons.how_to_sweep(requirement, tested))
        # A threshold accepts a single trial as a quick check, but a memo must not rest on one.
        needs_interval = requirement.is_response_time and requirement.quantity != "max"
        if needs_interval and figure.is_bounded and not figure.has_interval:
            return _Check(UNKNOWN, self._reasons.single_trial())
        answer = _ANSWERS[status]
        why = self._reasons.describe_figure(requirement, tested, is_decided=answer != UNKNOWN)
        return _Check(answer, why)

    def _compare(self, requirement: Threshold) -> _Check:
        quantity = requirement.quantity
        if quantity in {LOSS_EVENTS, FURTHER_LOSSES} and self._has_lost_in_drill:
            return _Check(MISSED, LOST_IN_DRILL)
        evidence = tested_evidence(quantity, self._option, self._advice)
        lacks_failovers = self._needs_more_failovers(requirement)
        if evidence is None:
            return _Check(UNKNOWN, self._reasons.how_to_measure(requirement), lacks_failovers)
        if evidence.source is Source.CHAOS and Ending.UNFINISHED in evidence.endings:
            # Unlike a drill, chaos knows that nothing would have ended the outage.
            answer = MET if requirement.is_met_by(math.inf) else MISSED
            return _Check(answer, "writes did not resume without an operator")
        answer = _ANSWERS[compare_with_limit(evidence.interval, requirement.is_met_by)]
        is_about_loss = quantity in {*_LOSSES, LOSS_EVENTS}
        if is_about_loss and answer == MET and self._facts.has_lost_after_failover:
            return _Check(UNKNOWN, "a failover ended this k, and the next one lost writes")
        if quantity in _LOSSES and answer == MET and evidence.interval.least == 0:
            return self.check_data_loss()  # seeing no loss is not enough
        clauses = [self._reasons.describe(quantity, evidence)]
        if answer == MET and (delay := self._longer_delay(requirement)):
            answer, clauses = UNKNOWN, [f"{clauses[0]}, but {delay_in_words(delay).lower()}"]
        elif answer == UNKNOWN:
            clauses += self._reasons.how_to_decide(requirement, evidence)
        return _Check(answer, "; ".join(filter(None, clauses)), lacks_failovers)

    def _needs_more_failovers(self, requirement: Threshold) -> bool:
        """Whether enough failovers without loss in ``chaos`` would meet this limit."""
        option = self._option
        if not (self._coverage.has_chaos and option.k) or self._refuting_sources:
            return False
        if requirement.quantity == LOSS_EVENTS:
            is_reachable = requirement.is_met_by(_LEAST_LOSS[LOSS_EVENTS])
        else:
            is_reachable = requirement.quantity in {LOST, LOST_SPAN} and requirement.is_met_by(0)
        return is_reachable and self.check_data_loss().answer == MET

    def _longer_delay(self, requirement: Threshold) -> Observation | None:
        """Return a delay with which some clients miss a limit on the downtime."""
        if requirement.quantity in {DOWNTIME, OUTAGE}:
            for delay in of_quantity(self._option.observations, *DELAYS):
                if not requirement.is_met_by(delay.most or math.inf):
                    return delay
        return None
