"""Turns the results of each kind of run into observations; pure.

Whatever a run doubts becomes a wider interval or an inconclusive observation here, so that no later
step has to know about it. What is not a quantity is in ``facts.py``.
"""

import math
from collections.abc import Iterator, Sequence
from copy import replace
from functools import partial

from orchestration.analysis.intervals import Interval
from orchestration.analysis.wait import MS_PER_S
from orchestration.config.rehearsal import FAILOVERS, WRITE_QUANTITIES
from orchestration.decide.advise.evidence import (
    APP_DOWNTIME,
    APP_ERRORS,
    DOWNTIME,
    FURTHER_LOSSES,
    LATENCIES,
    LOSS_EVENTS,
    LOST,
    LOST_SPAN,
    PAUSE,
    RATE,
    Ending,
    Observation,
    Source,
)
from orchestration.decide.advise.observations.cost import latencies_of
from orchestration.decide.advise.sources.stored import Drill
from orchestration.failover.chaos.results import QuorumOutcome, further_failures
from orchestration.failover.chaos.risk import least_loss
from orchestration.failover.drill.analysis import protection
from orchestration.failover.drill.summary import DrillSummary, OutageResult
from orchestration.failover.drill.verdict import interval_of
from orchestration.failover.rehearsal.summary import RehearsalSummary
from orchestration.latency.results.configurations import Configuration
from orchestration.latency.saturate.results import QuorumResult
from orchestration.load.contract.passwords import shown_command


def of_sweep(run: str, configuration: Configuration, request: str) -> Iterator[Observation]:
    """Yield the latencies of the request that the memo shows, or of all writes if it is empty."""
    for statistic, figure in latencies_of(configuration, request).items():
        if statistic in LATENCIES and figure.is_bounded:
            least, most = figure.bounds if figure.has_interval else (0.0, None)
            yield Observation(
                run=run,
                source=Source.BENCHMARK,
                k=configuration.k,
                quantity=statistic,
                least=least,
                most=most,
                subject=request,
            )


def of_search(run: str, result: QuorumResult) -> Iterator[Observation]:
    if result.found == "unknown":
        return
    # That rate itself missed the SLO.
    most = math.nextafter(result.missed_rate, 0.0) if result.missed_rate else None
    least = (result.safe_rate if result.breach else result.rate) or 0.0
    yield Observation(
        run=run, source=Source.BENCHMARK, k=result.k, quantity=RATE, least=least, most=most
    )


def of_guarantees(followers: int, k: int) -> Iterator[Observation]:
    further = further_failures(followers, k)
    yield Observation(
        run="", source=Source.GUARANTEE, k=k, quantity=FURTHER_LOSSES, least=further, most=further
    )


def of_chaos(
    run: str, outcome: QuorumOutcome, failures_per_year: float, *, is_stand_in: bool
) -> Iterator[Observation]:
    """A stand-in for the user's cluster yields no downtime: it has other timeouts and proxies."""
    observe = partial(Observation, run=run, source=Source.CHAOS, k=outcome.k)
    yield observe(
        quantity=LOST,
        least=outcome.lost,
        most=outcome.lost,
        is_conclusive=outcome.faults > 0,
        failovers=outcome.faults,
        losing=outcome.losing,
    )
    if not outcome.faults:
        return
    # Every failure may be of the worst type. At k=0, the user's network decides if it loses writes.
    greatest = outcome.loss_bound.most if outcome.k and outcome.loss_bound else 1.0
    yield observe(
        quantity=LOSS_EVENTS,
        least=failures_per_year * least_loss(outcome.by_fault),
        most=failures_per_year * greatest,
    )
    further = outcome.further_losses
    yield observe(quantity=FURTHER_LOSSES, least=further, most=further)
    if is_stand_in:
        return
    for fault, outage in outcome.outages.items():
        downtime = partial(observe, quantity=DOWNTIME, subject=fault)
        if outcome.is_split_brain(fault):
            yield downtime(least=0.0, most=None, ending=Ending.SPLIT_BRAIN)
        elif outage.blocked:
            yield downtime(least=outage.longest_ms, most=None, ending=Ending.UNFINISHED)
        else:
            yield downtime(least=outage.longest_ms, most=outage.longest_ms, ending=Ending.FAILOVER)


def of_rehearsal(run: RehearsalSummary) -> Iterator[Observation]:
    """Yield the database's losses."""
    for result in run.faults:
        if result.lost:
            yield Observation(
                run=run.run,
                source=Source.REHEARSAL,
                k=run.k,
                quantity=LOST,
                least=result.lost,
                most=None,
                subject=result.fault,
            )


def of_own_rehearsal(run: RehearsalSummary, *, can_show_no_loss: bool) -> Iterator[Observation]:
    """Yield what a rehearsal of the memo's application found out about writes."""
    for result in run.faults:
        observe = partial(
            Observation,
            run=run.run,
            source=Source.REHEARSAL,
            k=run.k,
            subject=result.fault,
            is_conclusive=result.fault in FAILOVERS and not result.is_undecided,
        )
        for quantity in WRITE_QUANTITIES:
            counts = result.write_counts(quantity)
            found = sum(filter(None, counts))
            is_complete = bool(counts) and None not in counts
            yield observe(quantity=quantity, least=found, most=found if is_complete else None)
        if can_show_no_loss and result.drill and interval_of(LOST, result.drill).most == 0:
            yield observe(quantity=LOST, least=0, most=0, failovers=result.drill.failovers)


def of_drill(drill: Drill) -> Iterator[Observation]:
    """Each outage counts for the k that was in effect when it began.

    `Drill.outages` has the exception. An inconclusive drill, or an outage whose k could not be
    read, can count against a k, but never for it.
    """
    k = protection.initial_quorum(drill.manifest)
    outages: dict[tuple[int | None, bool], list[OutageResult]] = {(k, k is not None): []}
    for outage in drill.outages:
        if outage.k is not None:
            k = outage.k
        outages.setdefault((k, outage.k is not None), []).append(outage)
    has_one_k = len({k for k, _ in outages}) == 1
    unattributed = drill.summary.unattributed
    for (k, is_k_known), at_k in outages.items():
        part = part_of(drill.summary, at_k, unattributed)
        unattributed = 0
        for observation in _of_outages(drill, part, has_one_k=has_one_k):
            yield replace(observation, k=k, is_k_known=is_k_known)


def of_delays(drill: Drill) -> Iterator[Observation]:
    for delay in drill.summary.delays:
        duration_ms = round(MS_PER_S * delay.duration_s)
        yield Observation(
            run=drill.summary.run,
            source=Source.DRILL,
            k=None,
            quantity=delay.cause,
            least=0.0 if delay.is_over else duration_ms,
            most=duration_ms if delay.is_over else None,
            is_k_known=False,
            subject=drill.manifest.plan.url,
        )


def part_of(
    summary: DrillSummary, outages: Sequence[OutageResult], unattributed: int = 0
) -> DrillSummary:
    """Return the summary of a drill that had only these outages."""
    failovers = [outage for outage in outages if outage.new_server]
    # The longest gap can be that of an outage which is left out.
    is_of_outage = any(outage.downtime_s >= summary.longest_gap_s for outage in summary.outages)
    return replace(
        summary,
        outages=[*outages],
        longest_gap_s=0.0 if outages and is_of_outage else summary.longest_gap_s,
        lost=unattributed + sum(outage.lost or 0 for outage in outages),
        failovers=len(failovers),
        losing_failovers=sum(bool(outage.lost) for outage in failovers),
    )


def _of_outages(drill: Drill, part: DrillSummary, *, has_one_k: bool) -> Iterator[Observation]:
    def observe(quantity: str, interval: Interval, *, is_conclusive: bool) -> Observation:
        return Observation(
            run=part.run,
            source=Source.DRILL,
            k=None,
            quantity=quantity,
            least=interval.least,
            most=interval.most if math.isfinite(interval.most) else None,
            is_conclusive=is_conclusive and not drill.doubts,
            subject=shown_command(drill.manifest.plan.trigger),
        )

    has_failover = part.failovers > 0
    lost = observe(LOST, interval_of(LOST, part), is_conclusive=has_failover)
    yield replace(lost, failovers=part.failovers, losing=part.losing_failovers)
    if not part.unattributed and any(outage.lost_span_s for outage in part.outages):
        yield observe(LOST_SPAN, interval_of(LOST_SPAN, part), is_conclusive=has_failover)
    is_failover_test = has_failover or part.expect != "no-failover"
    for outage in part.outages:
        alone = replace(part_of(part, [outage]), delays=[])
        ending = _ending_of(outage)
        interval = interval_of(DOWNTIME, alone)
        if ending is Ending.SPLIT_BRAIN:
            interval = Interval(interval.least)
        quantity = DOWNTIME if is_failover_test or not outage.is_over else PAUSE
        downtime = observe(quantity, interval, is_conclusive=ending is Ending.FAILOVER)
        yield replace(downtime, ending=ending)
    if is_failover_test and (part.application or drill.manifest.plan.workload):
        for quantity in (APP_DOWNTIME, APP_ERRORS):
            interval = interval_of(quantity, part)
            if not has_one_k:  # only the result of the whole drill is known
                interval = Interval(0.0, interval.most)
            yield observe(quantity, interval, is_conclusive=has_failover)


def _ending_of(outage: OutageResult) -> Ending:
    if not outage.is_over:
        return Ending.UNFINISHED
    if outage.split_brain_s:
        return Ending.SPLIT_BRAIN
    if outage.is_failover_unknown:
        return Ending.UNKNOWN_SERVER
    return Ending.FAILOVER if outage.new_server else Ending.SAME_SERVER
