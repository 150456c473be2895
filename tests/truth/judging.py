"""Holds what the tool says against the truth; pure."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

import numpy as np

if TYPE_CHECKING:
    from collections.abc import Sequence

    from numpy.typing import NDArray

    from tests.truth.conditions import Condition

PERCENTILES = {"p50": 50.0, "p95": 95.0, "p99": 99.0}
# A figure may be off by the larger of the two.
TOLERATED_MS, TOLERATED_SHARE = 0.1, 0.03
# Of a figure that says something of the store, more than this is not the load generator's lateness.
MOST_LATE = 0.2
# Of the quotes.
MOST_FALSE = 0.01
# Of the figures that are right.
LEAST_QUOTED, LEAST_QUOTED_ALONE = 0.70, 0.95
# So few show nothing about a share: a short run may have one false quote, or one trial without any.
CHANCE_FALSE, CHANCE_WITHHELD = 1, len(PERCENTILES)


class Figure(NamedTuple):
    """One percentile of one condition, as measured and as it was.

    Attributes:
        said_ms: None if the tool measured nothing.
        true_ms: None if the store answered nothing.
        service_ms: the same percentile of the time from a request's arrival until its answer.
        is_quoted: whether the tool vouches for it.
    """

    said_ms: float | None
    true_ms: float | None
    service_ms: float | None
    is_quoted: bool

    @property
    def is_late(self) -> bool:
        """Whether it is spoilt: requests were sent so late that it is not the store's."""
        if self.true_ms is None or self.service_ms is None:
            return False
        lateness_ms = self.true_ms - self.service_ms
        return lateness_ms > MOST_LATE * self.true_ms + _tolerated_ms(self.true_ms)

    @property
    def is_right(self) -> bool:
        """Whether it is to be quoted: it is true, and not late."""
        if self.said_ms is None or self.true_ms is None or self.is_late:
            return False
        return abs(self.said_ms - self.true_ms) <= _tolerated_ms(self.true_ms)

    def __str__(self) -> str:
        """Both values, and what is wrong with that."""
        reported, true = ("-" if ms is None else f"{ms:.2f}" for ms in (self.said_ms, self.true_ms))
        late = " late" if self.is_late else ""
        verdict = ("" if self.is_right else " FALSE") if self.is_quoted else " withheld"
        return f"{reported}/{true}{late}{verdict}"


def _tolerated_ms(true_ms: float) -> float:
    return max(TOLERATED_MS, TOLERATED_SHARE * true_ms)


@dataclass(frozen=True, slots=True)
class Finding:
    """What came of one condition.

    Attributes:
        condition: which.
        figures: by `PERCENTILES`.
        stamp: the tool's own judgment, with its reason.
        counted: how many answers the tool counted.
        answered: how many there were.
    """

    condition: Condition
    figures: dict[str, Figure]
    stamp: str
    counted: int
    answered: int

    @property
    def has_failed(self) -> bool:
        return all(each.said_ms is None for each in self.figures.values())

    @property
    def is_miscounted(self) -> bool:
        """Whether the tool quotes figures of other requests than those that were answered.

        Where a client sends back to back, the request that it sends as the window begins may be
        without for the one side and within for the other.
        """
        is_quoted = any(each.is_quoted for each in self.figures.values())
        return is_quoted and abs(self.counted - self.answered) > (self.condition.users or 0)

    @property
    def is_evidence(self) -> bool:
        quoted = (each for each in self.figures.values() if each.is_quoted)
        return self.has_failed or self.is_miscounted or not all(each.is_right for each in quoted)

    def __str__(self) -> str:
        """What it was and what came of it, in a line."""
        figures = ", ".join(f"{name} {figure}" for name, figure in self.figures.items())
        counts = f"; {self.counted:,} of {self.answered:,} counted" if self.is_miscounted else ""
        return f"{self.condition.number:3} {self.condition}: {figures} ms; {self.stamp}{counts}"


class Tally(NamedTuple):
    """Figures by what became of them.

    Attributes:
        quoted: those that the tool vouches for.
        false: of them, those that were not right.
        right: those that are to be quoted.
        right_quoted: of them, those that were.
        late: those that the load generator's lateness spoilt.
    """

    quoted: int
    false: int
    right: int
    right_quoted: int
    late: int

    @property
    def withheld(self) -> int:
        """Figures that were right, and not quoted."""
        return self.right - self.right_quoted


def percentile(values: NDArray[np.float64], level: float) -> float | None:
    """The value at the nearest rank, which is HdrHistogram's too; None of no values."""
    if not values.size:
        return None
    rank = max(int(level / 100 * values.size + 0.5), 1)
    return float(np.partition(values, rank - 1)[rank - 1])


def tally(findings: Sequence[Finding]) -> Tally:
    """Counts the figures of these conditions."""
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
    """Which promises the tool did not keep, in a sentence each; none if it kept them all."""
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
