"""Intervals, proportions, histograms, changes between runs and their noise."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal

import numpy as np

from orchestration.load.contract.results import LatencyCounts, new_histogram

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from hdrh.histogram import HdrHistogram
    from numpy.typing import NDArray

# --------------------------------------------------------------------------------------------------
# Estimates over trials and their 95% intervals.
#
# An interval is over trials, never over requests: the requests of a trial affect each other, and to
# count them as independent gives intervals that are far too narrow.

CONFIDENCE = 0.95
STATISTICS = ("mean", "p50", "p95", "p99")
# A percentile needs ten samples beyond it: 10 / (1 - p). With fewer it is biased low, and more
# trials do not help. The p99 of 100 exponential response times is 9% too low; that of 1,000 is 1%
# too low.
SAMPLES_NEEDED = {"mean": 1, "p50": 20, "p95": 200, "p99": 1_000}
# The first version planned its trials for one sample beyond a percentile.
FIRST_SAMPLES_NEEDED = {"mean": 1, "p50": 2, "p95": 20, "p99": 100}


@dataclass(frozen=True, slots=True)
class Estimate:
    """The mean of the per-trial values, and its 95% interval; None for a single trial."""

    value: float
    interval: tuple[float, float] | None

    @property
    def half_width(self) -> float | None:
        """The value after "±"."""
        return None if self.interval is None else (self.interval[1] - self.interval[0]) / 2

    def not_below(self, least: float) -> Estimate:
        """Return the estimate for a metric that cannot be less than `least`."""
        interval = self.interval and (max(least, self.interval[0]), self.interval[1])
        return Estimate(self.value, interval)

    def shifted(self, by: float) -> Estimate:
        """Return the estimate of value + `by`, where `by` is exact."""
        interval = self.interval and (self.interval[0] + by, self.interval[1] + by)
        return Estimate(self.value + by, interval)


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
    from scipy.special import stdtrit  # noqa: PLC0415 -- 0.4 s that only analysis should pay

    return float(stdtrit(freedom, (1 + confidence) / 2)) * standard_error


def least_share(count: int, total: int) -> float:
    """Return the 95% lower confidence bound of a probability, given `count` events in `total`.

    The one-sided bound of Clopper and Pearson (1934), exact for independent events: one error in 40
    requests is 2.5%, but the store may fail only one in 780.
    """
    if count == 0:
        return 0.0
    from scipy.special import betaincinv  # noqa: PLC0415 -- 0.4 s that only analysis should pay

    return float(betaincinv(count, total - count + 1, 1 - CONFIDENCE))


def greatest_share(count: int, total: int) -> float:
    """Return the 95% upper confidence bound of a probability, given `count` events in `total`.

    0 of 300 may still be 1% (the "rule of three": 3 of 300); 0 of 0 may be anything.
    """
    return 1 - least_share(total - count, total)


# --------------------------------------------------------------------------------------------------
# HdrHistograms of latencies in nanoseconds.
#
# The recorder's histograms hold integers from 1 ns to 1 h with 3 significant digits, so a value is
# known to within one part in 1,024. The mean is taken from bucket midpoints: at most one part in
# 2,048 off, in practice far less, since the errors of many values cancel. A percentile is the upper
# edge of its bucket, as in HdrHistogram: that fraction of all values is at or below it.

NS_PER_MS = 1e6
PERCENTILES = (50.0, 95.0, 99.0)
FIGURES = ("mean", "p50", "p95", "p99", "max")


def describe_ms(histogram: HdrHistogram) -> dict[str, float | None]:
    """Return ``mean``, ``p50``, ``p95``, ``p99`` and ``max`` in ms; each None without values."""
    if not histogram.get_total_count():
        return dict.fromkeys(FIGURES)
    lowest_ns, width_ns, counts = filled_buckets(histogram)
    mean_ns = float(np.average(lowest_ns + (width_ns - 1) / 2, weights=counts))
    values_ns = (mean_ns, *percentiles_ns(histogram, PERCENTILES), histogram.get_max_value())
    return {name: value_ns / NS_PER_MS for name, value_ns in zip(FIGURES, values_ns, strict=True)}


def percentiles_ns(histogram: HdrHistogram, levels: Sequence[float]) -> list[int]:
    lowest_ns, width_ns, counts = filled_buckets(histogram)
    if not len(counts):
        raise ValueError("an empty histogram has no percentiles: look at its count first")
    wanted = [histogram.get_target_count_at_percentile(level) for level in levels]
    index = np.searchsorted(np.cumsum(counts), wanted)
    values_ns: list[int] = (lowest_ns + width_ns - 1)[index].tolist()
    return values_ns


def filled_buckets(
    histogram: HdrHistogram,
) -> tuple[NDArray[np.int64], NDArray[np.int64], NDArray[np.int64]]:
    """Return the lowest value in ns, width in ns and count of all filled buckets, ascending.

    hdrh's own iterators take 70 ms, since they go through all 33,792 buckets in Python. This does
    the arithmetic of its ``get_value_from_index`` for all filled buckets at once.
    """
    counts = np.ctypeslib.as_array(histogram.counts).astype(np.int64)
    index = np.flatnonzero(counts)
    half = histogram.sub_bucket_half_count
    exponent = (index >> histogram.sub_bucket_half_count_magnitude) - 1
    step = (index & (half - 1)) + np.where(exponent < 0, 0, half)
    shift = np.maximum(exponent, 0) + histogram.unit_magnitude
    return step << shift, np.int64(1) << shift, counts[index]


def delayed(histogram: HdrHistogram, waits_ms: Mapping[float, int]) -> HdrHistogram:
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
    return delayed_counts.to_histogram()


def merge_histograms(histograms: Iterable[Any]) -> HdrHistogram:
    total = new_histogram()
    for histogram in histograms:
        total.add(histogram)
    return total


# --------------------------------------------------------------------------------------------------
# How much a metric changed between two runs, and how that change is classified.
#
# Trials of two runs are not paired, so the interval is a two-sample one: Welch's (Biometrika 34,
# 1947), which lets the runs differ in spread, with Satterthwaite's degrees of freedom. It is taken
# on the logarithms of the per-trial values. These turn a ratio into a difference, and remove most
# of the skew of percentiles, with which Student's intervals would miss the true value more often.

Direction = Literal["higher", "lower", "no change", "within noise", "unclear"]

TRIALS_NEEDED = 2
# With two trials per run, an interval can be arbitrarily wide, so it is capped at a factor of
# 1,000.
MAX_LOG_RATIO = math.log(1_000.0)


@dataclass(frozen=True, slots=True)
class Change:
    """The change from BASE to NEW in percent of BASE, with its 95% interval.

    The estimate is the ratio of geometric means over trials.
    """

    low: float
    estimate: float
    high: float


def change(base: Sequence[float], new: Sequence[float], restart_noise: float = 0.0) -> Change:
    """Return the change in a metric between two runs, given one value per trial.

    `restart_noise` is the log ratio that 95% of identical runs do not exceed. The interval extends
    at least that far, because the trials of one run do not show the effect of a restart.
    """
    old_logs, new_logs = logarithms(base), logarithms(new)
    if min(old_logs.size, new_logs.size) < TRIALS_NEEDED:
        raise ValueError(
            f"an interval needs {TRIALS_NEEDED} trials of each run, "
            f"not {old_logs.size} and {new_logs.size}"
        )
    ratio = float(new_logs.mean() - old_logs.mean())
    half = max(_welch_half_width(old_logs, new_logs), restart_noise)
    return Change(*(percent_of(ratio + part) for part in (-half, 0.0, half)))


def judge(observed: Change, floor_percent: float, margin_percent: float | None = None) -> Direction:
    """Classify a change.

    ``no change``: the whole interval lies within the user's margin, if there is one. ``higher`` or
    ``lower``: the estimate lies beyond the noise floor. Otherwise ``within noise`` if the interval
    contains 0, and ``unclear`` if not. Swapping BASE and NEW gives the opposite direction.
    """
    if margin_percent is not None:
        least, most = both_ways(margin_percent)
        if least <= observed.low and observed.high <= most:
            return "no change"
    lowest, highest = both_ways(floor_percent)
    if observed.estimate > highest:
        return "higher"
    if observed.estimate < lowest:
        return "lower"
    return "within noise" if observed.low <= 0 <= observed.high else "unclear"


def both_ways(percent: float) -> tuple[float, float]:
    """Return the fall and the rise, in percent, that cancel each other out.

    For example, 25 gives -20 and +25: a 20% decrease undoes a 25% increase.
    """
    return -100 * percent / (100 + percent), percent


def geometric_mean(per_trial: Sequence[float]) -> float:
    return float(np.exp(logarithms(per_trial).mean()))


def logarithms(per_trial: Sequence[float]) -> np.ndarray:
    values = np.asarray(per_trial, dtype=float)
    if not values.size or not np.isfinite(values).all() or (values <= 0).any():
        raise ValueError(f"a ratio needs finite values above zero: {list(per_trial)}")
    logs: np.ndarray = np.log(values)
    return logs


def percent_of(log_ratio: float) -> float:
    """Return a difference of logarithms as a change in percent."""
    return 100 * math.expm1(max(-MAX_LOG_RATIO, min(log_ratio, MAX_LOG_RATIO)))


def _welch_half_width(old: np.ndarray, new: np.ndarray) -> float:
    errors = [float(logs.var(ddof=1)) / logs.size for logs in (old, new)]
    total = sum(errors)
    if total == 0:
        return 0.0
    # Use fractions of the total, because the squares of tiny variances underflow to 0.
    shares = [error / total for error in errors]
    freedom = 1 / sum(s * s / (logs.size - 1) for s, logs in zip(shares, (old, new), strict=True))
    return half_width(math.sqrt(total), freedom)


# --------------------------------------------------------------------------------------------------
# The noise floor: how much a metric differs between identical runs.
#
# A comparison has dozens of metrics, and one in twenty lies outside its 95% interval by chance. A
# change therefore counts only if it exceeds the differences between identical runs, with a
# confidence that holds for a whole table. Identical runs differ for two reasons:
#
# - random variation between trials, which the trials of both runs show;
# - restarts (new processes, another time), which only more runs show. `quorumeter calibrate` makes
#   them, and without them a floor is assumed. The bound is a prediction for the next difference of
#   two runs: t·√2·s, where s is the standard deviation of the runs' means (Hahn and Meeker,
#   Statistical Intervals, 1991, chapter 4). A quantile of the differences between the calibration's
#   own runs would be exceeded more often: each run is in many of these pairs.

FloorSource = Literal["least", "trials", "calibrated", "assumed"]

# Smaller changes do not matter in practice, however certain they are. Criterion has the same limit.
LEAST_PERCENT = 1.0
# The assumed effect of a restart, if it was not measured.
ASSUMED_PERCENT = 10.0
# A machine changes slowly, so consecutive trials are similar and understate its drift. With a
# correlation of 0.6, the mean of many trials varies twice as much as that of independent trials:
# the factor is the square root of (1 + 0.6) / (1 - 0.6).
DRIFT_RATIO = 2.0
# The confidence level for one metric. In simulations, at most one in fifty tables of identical runs
# (all metrics for six values of k) had a false alarm at this level.
FLOOR_CONFIDENCE = 0.9995
RUNS_NEEDED = 2


@dataclass(frozen=True, slots=True)
class Floor:
    """The noise floor in percent of BASE, and what it is based on."""

    percent: float
    source: FloorSource


@dataclass(frozen=True, slots=True)
class Calibrated:
    """How much the runs of one scenario vary on a machine."""

    deviation: float  # the standard deviation of the mean logarithms of these runs
    runs: int  # how many there were, at least `RUNS_NEEDED`
    trials: int  # per run, at least 1

    def apart(self, compared: tuple[int, int], confidence: float = CONFIDENCE) -> float:
        """Return an upper bound on the difference between two future runs, as a log ratio.

        Runs with fewer trials than the calibration vary more. Runs with more trials do not vary
        less, because the effect of a restart remains.
        """
        scale = [math.sqrt(max(1.0, self.trials / trials)) for trials in compared]
        return half_width(self.deviation * math.hypot(*scale), self.runs - 1, confidence)

    def floor_percent(self, compared: tuple[int, int]) -> float:
        return percent_of(self.apart(compared, FLOOR_CONFIDENCE))


def calibrated(runs: Iterable[Sequence[float]]) -> Calibrated:
    """Return how much the runs of one scenario vary, from the per-trial values of each run."""
    logs = [logarithms(run) for run in runs]
    if len(logs) < RUNS_NEEDED:
        raise ValueError(f"a calibration needs {RUNS_NEEDED} runs, not {len(logs)}")
    deviation = float(np.std([run.mean() for run in logs], ddof=1))
    return Calibrated(deviation, len(logs), min(run.size for run in logs))


def noise_floor(
    base: Sequence[float], new: Sequence[float], restarts: Calibrated | None = None
) -> Floor:
    """Return the noise floor of a comparison.

    It is the largest of three: the difference between trials, that between calibrated runs, and
    `LEAST_PERCENT`. If no restart was measured, it combines `ASSUMED_PERCENT` and `DRIFT_RATIO`
    times the difference between trials.
    """
    trial_noise = _trial_noise(logarithms(base), logarithms(new))
    if restarts is None:
        # Independent deviations add up as squares. A calibration already contains both.
        both = math.hypot(DRIFT_RATIO * trial_noise, math.log1p(ASSUMED_PERCENT / 100))
        return Floor(percent_of(both), "assumed")
    floors = [
        Floor(LEAST_PERCENT, "least"),
        Floor(percent_of(trial_noise), "trials"),
        Floor(restarts.floor_percent((len(base), len(new))), "calibrated"),
    ]
    return max(floors, key=lambda floor: floor.percent)


def _trial_noise(old: np.ndarray, new: np.ndarray) -> float:
    """Return how much two identical runs can differ through variation between trials alone.

    This is Student's interval: identical runs have the same variance, which the trials of both
    show. With few trials it is much narrower than Welch's.
    """
    freedom = old.size + new.size - 2
    squares = sum(float(((logs - logs.mean()) ** 2).sum()) for logs in (old, new))
    error = math.sqrt(squares / freedom * (1 / old.size + 1 / new.size))
    return half_width(error, freedom, FLOOR_CONFIDENCE)
