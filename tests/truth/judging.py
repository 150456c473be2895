"""Compares the tool's results with the true values. Performs no I/O."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from tests.truth.conditions import Condition

PERCENTILES = {"p50": 50.0, "p95": 95.0, "p99": 99.0}
# The tolerance is the larger of the two.
TOLERATED_MS, TOLERATED_SHARE = 0.1, 0.03
# The most that the load generator's scheduling lag may contribute to a valid result.
MOST_LATE = 0.2
# A fraction of the reported results.
MOST_FALSE = 0.01
# A fraction of the correct results.
LEAST_QUOTED, LEAST_QUOTED_ALONE = 0.70, 0.95
# Small counts say nothing about a rate: a short run may report one wrong result, or have one trial
# that reports none.
CHANCE_FALSE, CHANCE_WITHHELD = 1, len(PERCENTILES)


class Figure(NamedTuple):
    """One percentile of one condition, measured and true.

    Attributes:
        said_ms: The measured value, or None if the tool measured nothing.
        true_ms: The true value, or None if the store answered no request.
        service_ms: The same percentile of the time from a request's arrival to its response.
        is_quoted: Whether the tool reports the value as valid.
    """

    said_ms: float | None
    true_ms: float | None
    service_ms: float | None
    is_quoted: bool

    @property
    def is_late(self) -> bool:
        """Whether scheduling lag distorted the value so that it does not describe the store."""
        if self.true_ms is None or self.service_ms is None:
            return False
        lateness_ms = self.true_ms - self.service_ms
        return lateness_ms > MOST_LATE * self.true_ms + _tolerated_ms(self.true_ms)

    @property
    def is_right(self) -> bool:
        """Whether the value should be reported: it is accurate and not distorted by lag."""
        if self.said_ms is None or self.true_ms is None or self.is_late:
            return False
        return abs(self.said_ms - self.true_ms) <= _tolerated_ms(self.true_ms)

    def __str__(self) -> str:
        """Returns both values and any problem with them."""
        reported, true = ("-" if ms is None else f"{ms:.2f}" for ms in (self.said_ms, self.true_ms))
        late = " late" if self.is_late else ""
        if not self.is_quoted:
            verdict = " withheld"
        elif not self.is_right:
            verdict = " FALSE"
        else:
            verdict = ""
        return f"{reported}/{true}{late}{verdict}"


def _tolerated_ms(true_ms: float) -> float:
    return max(TOLERATED_MS, TOLERATED_SHARE * true_ms)


@dataclass(frozen=True, slots=True)
class Finding:
    """The outcome of one condition.

    Attributes:
        condition: The condition.
        figures: The results, in the order of `PERCENTILES`.
        status: The status that the tool assigned, with its reason.
        counted: The number of responses that the tool counted.
        answered: The true number of responses.
    """

    condition: Condition
    figures: dict[str, Figure]
    status: str
    counted: int
    answered: int

    @property
    def has_failed(self) -> bool:
        return all(each.said_ms is None for each in self.figures.values())

    @property
    def is_miscounted(self) -> bool:
        """Whether the tool reports on a different set of requests than the store answered.

        In a closed loop, the request that a client sends as the window opens may be inside the
        window for one side and outside it for the other.
        """
        is_quoted = any(each.is_quoted for each in self.figures.values())
        return is_quoted and abs(self.counted - self.answered) > (self.condition.users or 0)

    @property
    def is_evidence(self) -> bool:
        quoted = (each for each in self.figures.values() if each.is_quoted)
        return self.has_failed or self.is_miscounted or not all(each.is_right for each in quoted)

    def __str__(self) -> str:
        """Returns the condition and its outcome in one line."""
        figures = ", ".join(f"{name} {figure}" for name, figure in self.figures.items())
        counts = f"; {self.counted:,} of {self.answered:,} counted" if self.is_miscounted else ""
        return f"{self.condition.number:3} {self.condition}: {figures} ms; {self.status}{counts}"


class Tally(NamedTuple):
    """Counts of results by outcome.

    Attributes:
        quoted: Results that the tool reported as valid.
        false: Reported results that were wrong.
        right: Results that should be reported.
        right_quoted: Results that should be reported, and were.
        late: Results distorted by the load generator's scheduling lag.
    """

    quoted: int
    false: int
    right: int
    right_quoted: int
    late: int

    @property
    def withheld(self) -> int:
        """The number of correct results that were not reported."""
        return self.right - self.right_quoted


def percentile(values: NDArray[np.float64], level: float) -> float | None:
    """Returns the nearest-rank percentile, as HdrHistogram does, or None without values."""
    if not values.size:
        return None
    rank = max(int(level / 100 * values.size + 0.5), 1)
    return float(np.partition(values, rank - 1)[rank - 1])


def tally(findings: Sequence[Finding]) -> Tally:
    """Counts the results of these conditions."""
    figures = [figure for finding in findings for figure in finding.figures.values()]
    quoted = [figure for figure in figures if figure.is_quoted]
    return Tally(
        quoted=len(quoted),
        false=sum(not figure.is_right for figure in quoted),
        right=sum(figure.is_right for figure in figures),
        right_quoted=sum(figure.is_right for figure in quoted),
        late=sum(figure.is_late for figure in figures),
    )


def missed_goals(findings: Sequence[Finding]) -> list[str]:
    """Returns one sentence for each accuracy goal that the tool missed."""
    everywhere = tally(findings)
    alone = tally([finding for finding in findings if not finding.condition.hog_cores])
    missed = []
    may_be_chance = CHANCE_FALSE if len(findings) > 1 else 0
    if everywhere.false > max(MOST_FALSE * everywhere.quoted, may_be_chance):
        missed.append(
            f"{everywhere.false} of {everywhere.quoted} quotes are false, {MOST_FALSE:.0%} may be."
        )
    for where, counts, least in (
        ("", everywhere, LEAST_QUOTED),
        (" without hogs", alone, LEAST_QUOTED_ALONE),
    ):
        if counts.withheld > max((1 - least) * counts.right, CHANCE_WITHHELD):
            share = f"{counts.right_quoted} of {counts.right} right figures{where}"
            missed.append(f"{share} are quoted, {least:.0%} have to be.")
    if miscounted := sum(finding.is_miscounted for finding in findings):
        missed.append(f"{miscounted} of {len(findings)} trials have lost or doubled answers.")
    if failed := sum(finding.has_failed for finding in findings):
        missed.append(f"{failed} of {len(findings)} trials came to nothing.")
    elif not everywhere.quoted and len(findings) > 1:
        missed.append("Nothing is quoted at all.")
    return missed
