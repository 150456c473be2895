"""A figure: a value with its interval, its origin and its doubts.

Every command tests a figure with `Figure.check`, and prints it with `Figure.text`, so that none of
them can pass or show a value without what is known against it.
"""

import math
from collections.abc import Callable, Sequence
from typing import Final, Literal

import msgspec

from orchestration.analysis.intervals import Interval, compare_with_limit
from orchestration.config.thresholds import ThresholdStatus
from orchestration.runs.reasons import Reason
from orchestration.text import ABSENT, fixed

TOO_HIGH: Final = "*"
TOO_LOW: Final = "^"
UNRELIABLE: Final = "?"
NOT_MEASURED: Final = "~"
# An interval is shown by its ends if one margin is this much smaller than the other.
_LOPSIDED: Final = 1 / 3

Origin = Literal["measured", "derived", "estimated"]


class Figure(msgspec.Struct, frozen=True, omit_defaults=True):
    """A value, which is in ms unless it is that of a threshold with another unit.

    Attributes:
        ci95: the 95% confidence interval. A marked value has none, because it would not cover the
            distortion.
        mark: set if the value is not valid.
        reasons: why it is marked.
        origin: absent if it was measured. A quick sweep has ``derived`` values.
        is_growing: whether the cluster was saturated, so that a longer trial would give any higher
            latency.
    """

    value: float
    ci95: tuple[float, float] | None = None
    mark: str = ""
    reasons: Sequence[Reason] = ()
    origin: Origin = "measured"
    is_growing: bool = False

    @property
    def is_valid(self) -> bool:
        return not self.mark

    @property
    def bounds(self) -> Interval:
        """Where the true value lies. A valid value without an interval counts as exact."""
        if self.is_valid:
            ends = self.value, *(self.ci95 or ())
            return Interval(min(ends), max(ends))
        return Interval(self.value if self.mark == TOO_LOW else 0.0)

    def check(self, is_met_by: Callable[[float], bool]) -> ThresholdStatus:
        """Test a limit. A marked value never passes, but a lower bound can breach it."""
        bounds = Interval(math.inf) if self.is_growing else self.bounds
        result = compare_with_limit(bounds, is_met_by)
        if self.is_valid:
            return "unclear" if result == "unknown" else result
        return "breached" if result == "breached" else "unknown"

    def text(self, decimals: int, *, sign: bool = False, margin: bool = False) -> str:
        """Return "3.4", "3.4*" or "~3.4", and with `margin` "3.4 ±0.2" or "3.4 (0.0 to 9.1)"."""
        prefix = "" if self.origin == "measured" else NOT_MEASURED
        interval = self._interval_text(decimals) if margin else ""
        return f"{prefix}{fixed(self.value, decimals, sign=sign)}{interval}{self.mark}"

    def _interval_text(self, decimals: int) -> str:
        if self.ci95 is None:
            return ""
        low, high = self.ci95
        step = 10.0**-decimals
        smaller, larger = sorted([self.value - low, high - self.value])
        is_cut_at_zero = low == 0 and self.value < larger
        if is_cut_at_zero or larger - smaller > max(step, _LOPSIDED * larger):
            return f" ({fixed(low, decimals)} to {fixed(high, decimals)})"
        # A margin that is rounded to 0 would claim that there is no uncertainty.
        return f" ±{fixed(max(larger, step) if larger else 0.0, decimals)}"


def text_of(
    figure: Figure | None, decimals: int, *, sign: bool = False, margin: bool = False
) -> str:
    """Return `Figure.text`, or a dash."""
    return figure.text(decimals, sign=sign, margin=margin) if figure else ABSENT
