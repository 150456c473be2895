"""The latencies that reports show: every measured one, with a mark if it is not valid.

They are only for display. Thresholds, comparisons and advice use the valid results.
"""

from collections.abc import Sequence
from typing import Final

import msgspec

from orchestration.analysis.stats import estimate
from orchestration.findings.validity import metric_of, refusal, samples_needed
from orchestration.runs.reasons import Code, Reason
from orchestration.runs.records import TrialRow

TOO_HIGH: Final = "*"
TOO_LOW: Final = "^"
UNRELIABLE: Final = "?"
_UNDERSTATING: Final = frozenset({Code.MANY_ERRORS, Code.UNANSWERED, Code.QUORUM_BYPASSED})


class Shown(msgspec.Struct, frozen=True, omit_defaults=True):
    """A value in ms, as reports show it.

    Attributes:
        ci95: the 95% confidence interval. A marked value has none, because it would not cover the
            distortion.
        mark: set if the value is not valid.
        reasons: why it is marked.
    """

    value: float
    ci95: tuple[float, float] | None = None
    mark: str = ""
    reasons: Sequence[Reason] = ()


def shown_latency(trials: Sequence[TrialRow], statistic: str) -> Shown | None:
    """Return a statistic of one configuration; None if it has too few samples."""
    measured = [row for row in trials if row.headline_ok or row.status != "invalid"]
    needed = samples_needed(trials).get(statistic, 1)
    if len({row.operation for row in measured}) != 1 or any(
        row.headline_ok < needed or metric_of(row, statistic) is None for row in measured
    ):
        return None
    latency = estimate([getattr(row.response_ms, statistic) for row in measured]).not_below(0.0)
    if (refused := refusal(trials, statistic)) is None:
        return Shown(latency.value, latency.interval)
    # If every trial is ok, the load generator's lag has distorted only this statistic.
    marks = {_mark_of(row) for row in trials if row.status != "ok"} or {TOO_HIGH}
    mark = marks.pop() if len(marks) == 1 else UNRELIABLE
    return Shown(latency.value, mark=mark, reasons=refused.reasons)


def _mark_of(row: TrialRow) -> str:
    if row.status == "saturated" or row.cause.code in _UNDERSTATING:
        return TOO_LOW
    return UNRELIABLE if row.status == "invalid" else TOO_HIGH
