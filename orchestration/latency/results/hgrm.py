"""``*.hgrm``: a histogram's percentile distribution in ms, as HdrHistogram's plotter reads it."""

import math
from collections.abc import Iterator

import numpy as np

from orchestration.analysis.stats import NS_PER_MS, filled_buckets
from orchestration.load.contract.histogram import SIGNIFICANT_BITS, WIDTHS, LatencyCounts

# Lines until the distance to 100% has halved, such as from 90 to 95; the default of HdrHistogram.
TICKS_PER_HALF_DISTANCE = 5
HEADING = f"{'Value':>12} {'Percentile':>14} {'TotalCount':>10} {'1/(1-Percentile)':>14}\n\n"


def to_hgrm(histogram: LatencyCounts) -> bytes:
    """Return the text of the file; ValueError for an empty histogram."""
    if not histogram.total:
        raise ValueError("The histogram is empty, so it has no percentile distribution.")
    lines = [_line(*step) for step in percentile_steps(histogram)]
    return (HEADING + "".join(lines) + _footer(histogram)).encode("ascii")


def percentile_steps(histogram: LatencyCounts) -> Iterator[tuple[float, float, int]]:
    """Yield (value in ms, percentile, count at or below), in ever smaller steps up to 100.

    Source: HdrHistogram's PercentileIterator.
    """
    lowest_ns, width_ns, counts = filled_buckets(histogram)
    highest_ms = ((lowest_ns + width_ns - 1) / NS_PER_MS).tolist()
    below = np.cumsum(counts).tolist()
    total = below[-1]
    percentile = 0.0
    for value_ms, count in zip(highest_ms, below, strict=True):
        while 100.0 * count / total >= percentile:
            yield value_ms, percentile, count
            half_distance = math.pow(2, math.log(100 / (100.0 - percentile)) / math.log(2) + 1)
            percentile += 100.0 / (TICKS_PER_HALF_DISTANCE * half_distance)
            if count == total:
                break
    yield highest_ms[-1], 100.0, total


def _line(value_ms: float, percentile: float, count: int) -> str:
    share = percentile / 100
    last = "" if percentile == 100.0 else f" {1 / (1 - share):14.2f}"  # noqa: PLR2004  per cent
    return f"{value_ms:12.3f} {share:2.12f} {count:10d}{last}\n"


def _footer(histogram: LatencyCounts) -> str:
    lowest_ns, width_ns, counts = filled_buckets(histogram)
    middle_ms = (lowest_ns + (width_ns >> 1)) / NS_PER_MS
    mean_ms = float(np.average(middle_ms, weights=counts))
    deviation_ms = math.sqrt(float(np.average((middle_ms - mean_ms) ** 2, weights=counts)))
    max_ms = histogram.upper_percentiles_ns([100])[0] / NS_PER_MS
    total = histogram.total
    return (
        f"#[Mean    = {mean_ms:12.3f}, StdDeviation   = {deviation_ms:12.3f}]\n"
        f"#[Max     = {max_ms:12.3f}, TotalCount     = {total:12.3f}]\n"
        f"#[Buckets = {WIDTHS:12d}, "
        f"SubBuckets     = {2**SIGNIFICANT_BITS:12d}]\n"
    )
