"""The statistics of one run: intervals, proportions and histograms."""

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from decimal import Decimal
from itertools import chain
from statistics import fmean
from typing import Literal

import numpy as np
from numpy.typing import NDArray

from orchestration.analysis.lazy_imports import defer_numpy_tools
from orchestration.load.contract.histogram import SIGNIFICANT_BITS, LatencyCounts

# --------------------------------------------------------------------------------------------------
# Estimates over trials and their 95% intervals.
#
# An interval is over trials, never over requests: the requests of a trial affect each other, and to
# count them as independent gives intervals that are far too narrow.

CONFIDENCE = 0.95
STATISTICS = ("mean", "p50", "p95", "p99")
# A percentile needs ten samples beyond it, in all trials together. With fewer it is biased low: the
# p99 of 100 exponential response times is 9% too low, and that of 1,000 is 1% too low.
SAMPLES_BEYOND = 10


def level_of(statistic: str) -> Decimal | None:
    """99.9 for p99.9; None for a statistic that is not a percentile."""
    return Decimal(statistic[1:]) if statistic[1:2].isdigit() else None


def samples_for(statistic: str, beyond: int = SAMPLES_BEYOND) -> int:
    """The samples that a statistic needs: 1 for the mean, 1,000 for p99, 10,000 for p99.9."""
    level = level_of(statistic)
    return math.ceil(100 * beyond / (100 - level)) if level else 1


SAMPLES_NEEDED = {statistic: samples_for(statistic) for statistic in STATISTICS}


@dataclass(frozen=True, slots=True)
class Estimate:
    """A value, and its 95% interval; None for a single trial."""

    value: float
    interval: tuple[float, float] | None

    def not_below(self, least: float) -> Estimate:
        """Return the estimate for a metric that cannot be less than `least`."""
        if self.interval is None:
            return self
        low, high = self.interval
        return Estimate(self.value, (max(least, low), high))

    def shifted(self, by: float) -> Estimate:
        """Return the estimate of value + `by`, where `by` is exact."""
        if self.interval is None:
            return Estimate(self.value + by, None)
        low, high = self.interval
        return Estimate(self.value + by, (low + by, high + by))


def estimate(per_trial: Sequence[float]) -> Estimate:
    """Return the mean over trials with its 95% interval, by Student's t."""
    values = np.asarray(per_trial, dtype=float)
    if not values.size or not np.isfinite(values).all():
        raise ValueError(f"an estimate needs finite values, at least one: {list(per_trial)}")
    mean = float(values.mean())
    if values.size == 1:
        return Estimate(mean, None)
    half = half_width(float(values.std(ddof=1)) / math.sqrt(values.size), values.size - 1)
    return Estimate(mean, (mean - half, mean + half))


def pseudo_values(value: float, without_each_trial: Sequence[float]) -> list[float]:
    """Return one value per trial for a statistic of all trials, by the jackknife.

    Their mean is ``value``, and they scatter as much as the trials move it. For the mean of equally
    large trials, they are the trials' own means.
    """
    center, others = fmean(without_each_trial), len(without_each_trial) - 1
    return [value + others * (center - without) for without in without_each_trial]


Effect = Literal["higher", "lower", "none", "noisy", "untested"]
NEGLIGIBLE_PERCENT = 10.0
NEGLIGIBLE_MS = 0.5


def effect_of(interval: Sequence[float] | None, negligible: float = NEGLIGIBLE_PERCENT) -> Effect:
    """Return what the interval of a difference shows; a single trial has none, and is "untested".

    An interval around 0 shows that there is no effect only if all of it is negligible: -2% to +3%
    is "none", but -60% to +70% is "noisy".
    """
    if interval is None:
        return "untested"
    if min(interval) > 0 or max(interval) < 0:
        return "higher" if min(interval) > 0 else "lower"
    return "none" if max(map(abs, interval)) <= negligible else "noisy"


def half_width(standard_error: float, freedom: float, confidence: float = CONFIDENCE) -> float:
    """Return half the width of an interval, for Student's t with these degrees of freedom."""
    # scipy.stats takes three times as long to import, and its t-tests warn if all trials are equal,
    # as they are when their values fall into one bucket of a histogram.
    defer_numpy_tools()
    from scipy.special import stdtrit  # noqa: PLC0415 -- only analysis should pay for the import

    return float(stdtrit(freedom, (1 + confidence) / 2)) * standard_error


def least_share(count: int, total: int, confidence: float = CONFIDENCE) -> float:
    """Return the 95% lower confidence bound of a probability, given `count` events in `total`.

    The one-sided bound of Clopper and Pearson (1934), exact for independent events: one error in 40
    requests is 2.5%, but the store may fail only one in 780.
    """
    if count == 0:
        return 0.0
    defer_numpy_tools()
    from scipy.special import betaincinv  # noqa: PLC0415 -- only analysis should pay for the import

    return float(betaincinv(count, total - count + 1, 1 - confidence))


def greatest_share(count: int, total: int) -> float:
    """Return the 95% upper confidence bound of a probability, given `count` events in `total`.

    0 of 300 may still be 1% (the "rule of three": 3 of 300); 0 of 0 may be anything.
    """
    return 1 - least_share(total - count, total)


# --------------------------------------------------------------------------------------------------
# Histograms of latencies in nanoseconds.
#
# The recorder's histograms hold integers from 1 ns to 1 h with 3 significant digits, so a value is
# known to within one part in 1,024. The mean is taken from bucket midpoints: at most one part in
# 2,048 off, in practice far less, since the errors of many values cancel. A percentile is the upper
# edge of its bucket, as in HdrHistogram: that fraction of all values is at or below it.

NS_PER_MS = 1e6
PERCENTILES = (50.0, 95.0, 99.0)
FIGURES = ("mean", "p50", "p95", "p99", "max")


def describe_ms(histogram: LatencyCounts) -> dict[str, float | None]:
    """Return ``mean``, ``p50``, ``p95``, ``p99`` and ``max`` in ms; each None without values."""
    if not histogram.total:
        return dict.fromkeys(FIGURES)
    lowest_ns, width_ns, counts = filled_buckets(histogram)
    mean_ns = float(np.average(lowest_ns + (width_ns - 1) / 2, weights=counts))
    values_ns = (mean_ns, *percentiles_ns(histogram, (*PERCENTILES, 100.0)))
    return {name: value_ns / NS_PER_MS for name, value_ns in zip(FIGURES, values_ns, strict=True)}


def percentiles_ns(histogram: LatencyCounts, levels: Sequence[float]) -> list[int]:
    if not histogram.total:
        raise ValueError("an empty histogram has no percentiles: look at its count first")
    return histogram.upper_percentiles_ns(levels)


def filled_buckets(
    histogram: LatencyCounts,
) -> tuple[NDArray[np.int64], NDArray[np.int64], NDArray[np.int64]]:
    """Return the lowest value in ns, width in ns and count of all filled buckets, ascending."""
    buckets = np.fromiter(chain.from_iterable(histogram.items()), dtype=np.int64).reshape(-1, 2)
    lowest_ns, counts = buckets[np.argsort(buckets[:, 0])].T
    _, bits = np.frexp(lowest_ns)
    return lowest_ns, np.int64(1) << np.maximum(bits - SIGNIFICANT_BITS, 0), counts


def delayed(histogram: LatencyCounts, waits_ms: Mapping[float, int]) -> LatencyCounts:
    """Return the latencies that the same requests would have had with an additional wait.

    Requests and waits are paired at random, since neither depends on the other. Requests whose wait
    is infinite are left out.

    Args:
        waits_ms: The frequency of each wait. The total need not equal the number of requests.
    """
    lowest_ns, width_ns, counts = filled_buckets(histogram)
    latencies_ns = np.repeat(lowest_ns + (width_ns - 1) // 2, counts)
    waits_ns = np.sort(np.repeat([*waits_ms], [*waits_ms.values()])) * NS_PER_MS
    places = (np.arange(latencies_ns.size) + 0.5) * (waits_ns.size / max(latencies_ns.size, 1))
    sums_ns = latencies_ns + np.random.default_rng(0).permutation(waits_ns[places.astype(int)])
    delayed_counts = LatencyCounts()
    for latency_ns in sums_ns[np.isfinite(sums_ns)].astype(int).tolist():
        delayed_counts.add(latency_ns)
    return delayed_counts


def merge_histograms(histograms: Iterable[LatencyCounts]) -> LatencyCounts:
    total = LatencyCounts()
    for histogram in histograms:
        total.add_all(histogram)
    return total
