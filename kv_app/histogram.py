"""A histogram that is cheap enough for the hot path."""

from bisect import bisect_left
from collections.abc import Sequence
from itertools import pairwise
from typing import Final

NS_PER_MS: Final = 1_000_000
# 1, 2 and 5 of each power of ten, from a fast sync to twice the default REQUEST_TIMEOUT.
TIME_BOUNDS_NS: Final = tuple(
    factor * 10**exponent for exponent in range(4, 11) for factor in (1, 2, 5)
)[2:-2]
# The same bounds, subdivided into enough steps to give times a precision of 1%.
FINE_STEPS: Final = 64
FINE_BOUNDS_NS: Final = (
    0,
    *(
        round(low * (high / low) ** (step / FINE_STEPS))
        for low, high in pairwise(TIME_BOUNDS_NS)
        for step in range(FINE_STEPS)
    ),
    TIME_BOUNDS_NS[-1],
)
SIZE_BOUNDS: Final = tuple(2**exponent for exponent in range(13))


class Histogram:
    """Counts integers in buckets.

    Attributes:
        bounds: Ascending. A value belongs to the first bound that is not below it.
        counts: How many values belong to each bound; the last number is for those above all bounds.
        total: Sum of all values.
    """

    __slots__ = ("bounds", "counts", "total")

    def __init__(self, bounds: Sequence[int]) -> None:
        self.bounds = bounds
        self.counts = [0] * (len(bounds) + 1)
        self.total = 0

    def observe(self, value: int) -> None:
        self.counts[bisect_left(self.bounds, value)] += 1
        self.total += value

    def middles(self) -> list[tuple[float, int]]:
        """Returns the midpoint and the count of each nonempty bucket."""
        ranges = pairwise((0, *self.bounds, self.bounds[-1]))
        counted = zip(ranges, self.counts, strict=True)
        return [((low + high) / 2, count) for (low, high), count in counted if count]
