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
from orchestration.latency.records.reasons import Reason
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
        within: where the value would lie on an idle machine: its 95% confidence interval, widened
            by what CPU contention and scheduling lag may have changed. It is absent if that adds
            nothing to a valid value, or if a marked one has no such bounds.
        is_single_trial: whether a marked value had no confidence interval to widen.
    """

    value: float
    ci95: tuple[float, float] | None = None
    mark: str = ""
    reasons: Sequence[Reason] = ()
    origin: Origin = "measured"
    is_growing: bool = False
    within: tuple[float, float] | None = None
    is_single_trial: bool = False

    @property
    def is_valid(self) -> bool:
        return not self.mark

    @property
    def is_bounded(self) -> bool:
        return self.is_valid or self.within is not None

    @property
    def has_interval(self) -> bool:
        """Whether there are bounds, and they cover the noise between trials."""
        if self.is_valid:
            return self.ci95 is not None
        return self.is_bounded and not self.is_single_trial

    @property
    def is_conclusive(self) -> bool:
        """Whether a difference is valid, or is an increase in spite of its mark."""
        return self.is_valid or (self.is_bounded and self.bounds.least > 0)

    @property
    def bounds(self) -> Interval:
        """Where the true value lies. Each doubt moves one end, or removes it."""
        if self.within:
            return Interval(*self.within)
        if self.is_valid:
            ends = self.value, *(self.ci95 or ())
            return Interval(min(ends), max(ends))
        return Interval(self.value if self.mark == TOO_LOW else 0.0)

    def check(self, is_met_by: Callable[[float], bool]) -> ThresholdStatus:
        """Test a limit, which is decided if it lies outside the bounds. A pass requires both."""
        bounds = Interval(math.inf) if self.is_growing else self.bounds
        result = compare_with_limit(bounds, is_met_by)
        if not self.is_bounded and result == "passed":
            return "unknown"
        return "unclear" if result == "unknown" and self.is_valid else result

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
