"""Finds the reasons why a drill's measurements are incomplete, whatever its limits; pure.

`DrillSummary.doubts` has them in words. Code that must tell them apart calls `find_doubts`.
"""

import math
from collections.abc import Callable, Iterator
from enum import Enum, auto
from itertools import pairwise
from typing import Final

from orchestration.failover.drill.records import NS_PER_S, DrillPlan
from orchestration.failover.drill.summary import ApplicationResult, DrillSummary, OutageResult
from orchestration.runs.truncation import clause


class Doubt(Enum):
    TRUNCATED = auto()
    NO_WRITE = auto()
    NO_OUTAGE = auto()
    OPEN_OUTAGE = auto()
    UNEXPECTED_FAILOVER = auto()
    NO_FAILOVER = auto()
    ROUND_WITHOUT_FAILOVER = auto()
    UNKNOWN_FAILOVER = auto()
    UNKNOWN_ROLE = auto()
    NOT_RECOVERED = auto()
    NOT_CONFIRMED = auto()
    NOT_OBSERVED = auto()
    MISDIRECTED_CHECK = auto()
    NO_FINAL_CHECK = auto()
    NO_READ = auto()
    NO_BASELINE = auto()
    ENDED_EARLY = auto()


APPLICATION_DOUBTS: Final = (Doubt.NOT_RECOVERED, Doubt.NOT_CONFIRMED, Doubt.NOT_OBSERVED)
"""The doubts that leave the results on the database complete."""

_CLAUSES: Final = {
    Doubt.NO_WRITE: "no write was acknowledged",
    Doubt.NO_OUTAGE: "no outage was seen",
    Doubt.OPEN_OUTAGE: "the last outage did not end",
    Doubt.UNEXPECTED_FAILOVER: "the primary changed despite --expect no-failover",
    Doubt.NO_FAILOVER: "the primary did not change despite --expect failover",
    Doubt.UNKNOWN_FAILOVER: "it is unknown whether the primary changed, which --expect asks",
    Doubt.UNKNOWN_ROLE: "it is unknown whether a listed host is a second primary",
    Doubt.NOT_RECOVERED: "the application did not recover",
    Doubt.NOT_CONFIRMED: "the application was not seen to recover",
    Doubt.NOT_OBSERVED: "no request of the application showed the outage",
    Doubt.MISDIRECTED_CHECK: "the final check read a server that had been replaced",
    Doubt.NO_FINAL_CHECK: "the final check has not been made",
    Doubt.NO_READ: "the reader measured no write",
    Doubt.NO_BASELINE: "no request of the application succeeded beforehand",
    Doubt.ENDED_EARLY: "the drill ended early",
}


def describe_doubt(doubt: Doubt, summary: DrillSummary) -> str:
    """Return a clause that can follow "because"."""
    if doubt is Doubt.ROUND_WITHOUT_FAILOVER:
        number = _first_round_without(_may_be_failover, summary)
        return f"the primary did not change in round {number} despite --expect failover"
    if doubt is Doubt.TRUNCATED:
        return clause(summary.truncated or ())
    return _CLAUSES[doubt]


def find_doubts(summary: DrillSummary, plan: DrillPlan) -> Iterator[Doubt]:
    if summary.truncated:  # any other doubt may be only a result of that
        yield Doubt.TRUNCATED
    elif not summary.acknowledged:
        yield Doubt.NO_WRITE
    else:
        yield from _measurement_doubts(summary, plan)


def _measurement_doubts(summary: DrillSummary, plan: DrillPlan) -> Iterator[Doubt]:
    if summary.has_fault:
        yield from _fault_doubts(summary)
    elif not plan.is_about_reads:
        yield Doubt.NO_OUTAGE
    if summary.suspects:
        yield Doubt.UNKNOWN_ROLE
    if summary.is_check_misdirected:
        yield Doubt.MISDIRECTED_CHECK
    elif not summary.is_verified:
        yield Doubt.NO_FINAL_CHECK
    if summary.reader and not summary.reader.writes:
        yield Doubt.NO_READ
    if plan.workload and summary.has_fault and summary.application is None:
        yield Doubt.NO_BASELINE
    if summary.status != "complete":
        yield Doubt.ENDED_EARLY


def _fault_doubts(summary: DrillSummary) -> Iterator[Doubt]:
    if not all(outage.is_over for outage in summary.outages):
        yield Doubt.OPEN_OUTAGE
    elif summary.status == "complete":
        yield from _unmet_expectation(summary)
        if summary.application:
            yield from _application_doubts(summary.application)


def _unmet_expectation(summary: DrillSummary) -> Iterator[Doubt]:
    if summary.expect == "no-failover":
        if summary.failovers:
            yield Doubt.UNEXPECTED_FAILOVER
        elif summary.possible_failovers:
            yield Doubt.UNKNOWN_FAILOVER
    elif summary.expect == "failover":
        if not any(map(_may_be_failover, summary.outages)):
            yield Doubt.NO_FAILOVER
        elif _first_round_without(_may_be_failover, summary):
            yield Doubt.ROUND_WITHOUT_FAILOVER
        elif not summary.failovers or _first_round_without(_is_failover, summary):
            yield Doubt.UNKNOWN_FAILOVER


def _is_failover(outage: OutageResult) -> bool:
    return bool(outage.new_server)


def _may_be_failover(outage: OutageResult) -> bool:
    return _is_failover(outage) or outage.is_failover_unknown


def _first_round_without(
    counts: Callable[[OutageResult], bool], summary: DrillSummary
) -> int | None:
    failovers_s = [outage.end_s for outage in summary.outages if counts(outage)]
    starts_s = [round_.start_ns / NS_PER_S for round_ in summary.rounds]
    for number, (start_s, next_s) in enumerate(pairwise([*starts_s, math.inf]), 1):
        if not any(start_s <= at_s < next_s for at_s in failovers_s):
            return number
    return None


def _application_doubts(app: ApplicationResult) -> Iterator[Doubt]:
    if app.is_broken:
        yield Doubt.NOT_RECOVERED
    elif not app.is_recovered:
        yield Doubt.NOT_CONFIRMED
    elif not app.is_observed:
        yield Doubt.NOT_OBSERVED
