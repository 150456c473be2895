"""Words why a write quorum does not meet a requirement, and which run would decide it; pure.

These clauses draw on the results of the runs. No answer depends on them.
"""

import math
from collections.abc import Iterator
from copy import replace
from typing import Literal, cast

from orchestration.analysis.wait import MS_PER_S
from orchestration.config.limits import MOST_KILLS_PER_K
from orchestration.config.quantities import Unit
from orchestration.config.rehearsal import ENGINES, WRITE_QUANTITIES
from orchestration.config.thresholds import Threshold
from orchestration.decide.advise.choice.next_command import NextRuns
from orchestration.decide.advise.evidence import (
    APP_DOWNTIME,
    APP_ERRORS,
    APP_LOST,
    DOWNTIMES,
    FURTHER_LOSSES,
    LOSS_EVENTS,
    LOST,
    LOST_SPAN,
    RATE,
    Ending,
    Evidence,
    Observation,
    Source,
)
from orchestration.decide.advise.observations.load import load_in_words
from orchestration.decide.advise.observations.policy import k_with_same_cost, option_with_same_cost
from orchestration.decide.advise.summary import Advice, Load, Option, Sustained, Tested
from orchestration.engines.interface.unknown import HiddenQuorum
from orchestration.failover.chaos.results import QuorumOutcome, fault_name
from orchestration.failover.chaos.risk import failovers_needed, kills_needed
from orchestration.failover.drill import sentences
from orchestration.latency.records.reasons import Code, Reason
from orchestration.latency.results.figure import Figure
from orchestration.latency.saturate.results import rate_in_words
from orchestration.report.markup import code, literal
from orchestration.runs.engines import recorded_engine
from orchestration.text import (
    count,
    estimated,
    exact,
    fixed,
    latency_decimals,
    seconds_span,
    series,
    shortened,
    span,
)


def risk_without_quorum(k: Literal[0] | HiddenQuorum, *, is_tested: bool = False) -> str:
    if isinstance(k, HiddenQuorum):
        risk = "no guarantee follows from an unknown k"
    else:
        risk = "any failover can lose data, depending on replication lag"
        risk = f"at k=0 {risk}" if is_tested else risk
    return f"no write was lost in testing, but {risk}" if is_tested else risk


def evidence_in_words(quantity: str, evidence: Evidence) -> str:
    """Return "21.3 to 25.0 s", "at least 110.0 s" or "0"."""
    least, most = evidence.interval
    ends = [least] if math.isinf(most) else [least, most]
    if quantity in {*DOWNTIMES, LOST_SPAN}:
        text = seconds_span([end / MS_PER_S for end in ends])
    elif quantity == RATE:
        text = f"{rate_in_words(least)}/s"
    elif quantity == LOSS_EVENTS:
        text = span(map(estimated, ends))
    else:
        text = fixed(least, 0)
    return f"at least {text}" if math.isinf(most) else text


def latency_in_words(latency: Figure, advice: Advice) -> str:
    """Return "12.5 ±0.4 ms for `POST /orders`"."""
    return figure_in_words(latency, "ms", advice.request)


def figure_in_words(figure: Figure, unit: Unit, request: str) -> str:
    text = figure.text(latency_decimals([figure.value]), margin=True)
    text += " ms" if unit == "ms" else unit
    return f"{text} for {code(shortened(request))}" if request else text


def delay_in_words(delay: Observation) -> str:
    duration_s = (delay.most or delay.least) / MS_PER_S
    return sentences.delay_in_words(delay.quantity, duration_s, is_over=delay.most is not None)


def how_to_price_list(option: Option) -> str:
    remedy = f"sweep with `--k 0,{option.k}`" if option.latency else "repeat the estimate"
    return f"your setting was not measured, and may cost less; to measure it, {remedy}"


class Reasons:
    def __init__(self, option: Option, advice: Advice, next_runs: NextRuns) -> None:
        self._option, self._advice, self._next_runs = option, advice, next_runs

    def not_swept(self) -> str:
        return self._next_runs.for_latency(None)

    def not_tested(self) -> str:
        return self._next_runs.for_failovers(self._option.k)

    def run_that_decides(self, requirement: Threshold) -> str:
        quantity, limit = requirement.quantity, code(requirement.text)
        if quantity == RATE:
            rate = f"{exact(requirement.limit)} {self._advice.rate_unit}"
            return f"a run that shows whether it sustains {rate}"
        if requirement.is_of_trials:
            return f"a sweep with a clear result for {limit}"
        if quantity in WRITE_QUANTITIES:
            return f"a rehearsal with a clear result for {limit}"
        needs_drill = self._advice.existing and quantity != LOSS_EVENTS
        if needs_drill or quantity in {APP_DOWNTIME, APP_ERRORS}:
            return f"a drill with a clear result for {limit}"
        return f"a `chaos` run with a clear result for {limit}"

    @property
    def _measured(self) -> Option:
        """The option whose latency and throughput apply."""
        k = k_with_same_cost(self._option, self._advice)
        unmeasured = replace(self._option, k=k, latency=None, sustained=None)
        return option_with_same_cost(self._option, self._advice) or unmeasured

    def describe_figure(self, requirement: Threshold, tested: Tested, *, is_decided: bool) -> str:
        figure = cast("Figure", tested.figure)
        text = f"the result is {figure_in_words(figure, requirement.unit, tested.request)}"
        if figure.is_growing:
            text = "the cluster could not sustain the load of the sweep"
        return text if is_decided else f"{text}; {self._how_to_narrow()}"

    def single_trial(self) -> str:
        return f"a single trial has no confidence interval; {self._how_to_narrow()}"

    def _how_to_narrow(self) -> str:
        swept = self._measured.latency
        return self._next_runs.for_narrower_interval(swept) if swept else self.not_swept()

    def how_to_sweep(self, requirement: Threshold, tested: Tested) -> str:
        stall = Reason(Code.STALL_LEFT_OUT)
        if tested.figure and stall in tested.figure.reasons:
            return f"{stall.describe()}; find its cause, or sweep at a fixed `--rate`"
        next_runs = self._next_runs._replace(request=tested.request)
        return literal(tested.reason) or next_runs.for_latency(
            self._measured.latency, requirement.quantity, tested.figure
        )

    def describe_overload(self) -> str:
        swept = self._measured.latency
        load = load_in_words(self._measured, self._advice.workload)
        return f"in the sweep at {load}, {literal(swept.reason if swept else '')}"

    def how_to_test_rate(self, rate_per_s: float) -> str:
        """Return why a sweep of the user's own workload does not decide a rate, and what would."""
        measured = self._measured
        load, text = cast("Load", measured.load), load_in_words(measured, self._advice.workload)
        if load.kept_up == "machine" and rate_per_s >= load.rate:
            return (
                f"this machine's CPUs were overloaded at {text}; stop other "
                "programs, or run the application and its database on other machines"
            )
        if load.is_closed or rate_per_s != load.rate:
            did = "could not keep up with" if load.has_fallen_behind else "ran at"
            only = "only " if rate_per_s > load.rate else ""
            why = f"the sweep {did} {only}{text}"
            return f"{why}; {self._next_runs.for_sweep_at(rate_per_s)}"
        if load.kept_up == "doubtful":
            return f"a backlog grew in the sweep; {self._next_runs.for_limit()}"
        return self._next_runs.for_latency(measured.latency)

    def describe(self, quantity: str, evidence: Evidence) -> str:
        if quantity == RATE and self._measured.sustained:
            return _describe_rate(self._measured.sustained, evidence)
        noun = "guarantee" if evidence.source is Source.GUARANTEE else "result"
        return f"the {noun} is {evidence_in_words(quantity, evidence)}"

    def how_to_measure(self, requirement: Threshold) -> str:
        quantity, measured, next_runs = requirement.quantity, self._measured, self._next_runs
        if quantity == RATE:
            sustained = measured.sustained
            why = sustained.why if sustained else "not measured"
            return "; ".join(filter(None, [why, next_runs.for_rate(measured.k, requirement.limit)]))
        if quantity in {APP_DOWNTIME, APP_ERRORS}:
            return "no drill of your cluster had this k and a locustfile (`-f`)"
        if quantity in {LOST, LOST_SPAN, APP_LOST, FURTHER_LOSSES} and self._option.k == 0:
            return risk_without_quorum(self._option.hidden or 0)
        if quantity in WRITE_QUANTITIES:
            if not self._option.k:
                return "not measured; that requires a k above 0"
            if self._option.engine not in ENGINES:
                return "not measured, because `rehearse` does not support this engine"
            return f"not measured; {next_runs.for_rehearsal(self._option.k)}"
        if self._advice.existing and quantity != LOSS_EVENTS:
            return "no drill of your cluster has measured it at this k"
        return self.not_tested()

    def how_to_decide(self, requirement: Threshold, evidence: Evidence) -> Iterator[str]:
        """Yield why the limit lies within the interval, or which run would narrow it."""
        option, measured, next_runs = self._option, self._measured, self._next_runs
        quantity = requirement.quantity
        outcome = option.outcome
        if quantity == RATE:
            yield next_runs.for_rate(measured.k, requirement.limit)
        elif quantity in WRITE_QUANTITIES:
            yield "the rehearsal did not check every write in a failover, so see its report"
        elif Ending.SPLIT_BRAIN in evidence.endings:
            yield "a split brain has no measurable downtime"
        elif evidence.endings == {Ending.SAME_SERVER}:
            yield "no drill caused a failover"
        elif Ending.UNKNOWN_SERVER in evidence.endings and Ending.FAILOVER not in evidence.endings:
            yield "no drill could confirm a failover, so set this limit with `drill --require`"
        elif quantity == LOSS_EVENTS and outcome:
            per_year = self._advice.conditions.failures_per_year
            if outcome.has_too_few_faults:
                yield next_runs.for_failovers(option.k)
            elif option.k == 0:
                yield f"at k=0 {risk_without_quorum(0)}"
            elif not outcome.lost and requirement.is_met_by(0) and 0 < requirement.limit < per_year:
                yield f"meeting the limit {how_to_bound(option, requirement.limit / per_year)}"


def _describe_rate(sustained: Sustained, evidence: Evidence) -> str:
    if sustained.found == "none":
        missed = rate_in_words(sustained.next_rate)
        return f"the SLO {sustained.objective} was missed even at {missed}/s"
    why = "the machine was the limit" if sustained.limited_by == "machine" else sustained.why
    if sustained.limited_by and math.isfinite(evidence.interval.most):
        missed = rate_in_words(evidence.interval.most)
        why = f"the SLO was missed at {missed}/s with CPU time to spare"
    rate = evidence_in_words(RATE, evidence)
    return f"the maximum throughput with {sustained.objective} is {rate}; {why}"


def resume_command(folder: str, failovers: int) -> str:
    """Return the command that extends a chaos run; the folder is quoted already."""
    return code(f"quorumeter chaos --resume {folder} --kills {failovers}")


def how_to_bound(option: Option, probability: float) -> str:
    """Return what it takes to lower the bound of a chaos run that lost nothing: "requires ..."."""
    outcome = cast("QuorumOutcome", option.outcome)
    failovers = failovers_needed(probability)
    text = f"requires {count(failovers, 'failover')} without data loss per type of fault"
    if uncounted := [fault for fault, counts in outcome.by_fault.items() if not counts.faults]:
        names = (fault_name(fault, recorded_engine(option.engine)) for fault in uncounted)
        return f"{text}, but no {series(names, 'or')} was counted; try a higher `--rate` in `chaos`"
    kills = kills_needed(failovers, outcome.by_fault, outcome.rotation)
    if 0 < kills <= MOST_KILLS_PER_K:
        text += f", so run {resume_command(option.folder, kills)}"
        if kills > failovers * len(outcome.by_fault):
            text += ", which allows for faults that do not count"
    return text
