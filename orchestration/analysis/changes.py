"""How much a metric changed between two runs, and how that change is classified.

Trials of two runs are not paired, so the interval is a two-sample one: Welch's (Biometrika 34,
1947), which lets the runs differ in spread, with Satterthwaite's degrees of freedom. It is taken
on the logarithms of the per-trial values. These turn a ratio into a difference, and remove most
of the skew of percentiles, with which Student's intervals would miss the true value more often.
A statistic of all trials together gets such values from `values_per_trial`.
"""

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Literal

import numpy as np

from orchestration.analysis.stats import CONFIDENCE, half_width, pseudo_values

Direction = Literal["higher", "lower", "no change", "within noise", "unclear"]

TRIALS_NEEDED = 2
# With two trials per run, an interval can be arbitrarily wide, so it is capped at a factor of
# 1,000.
MAX_LOG_RATIO = math.log(1_000.0)
# An increase of this size never passes, even if the runs are too noisy to confirm it. With 10%
# noise between five trials, it lies three standard errors from both 0% and 50%.
LARGE_PERCENT = 25.0
_LARGEST_LOGARITHM = 100.0


@dataclass(frozen=True, slots=True)
class Change:
    """The change from BASE to NEW in percent of BASE, with its 95% interval.

    The estimate is the ratio of geometric means over trials.
    """

    low: float
    estimate: float
    high: float


def values_per_trial(value: float, without_each_trial: Sequence[float]) -> list[float]:
    """Return values whose geometric mean is ``value``, and that scatter as the trials move it."""
    if not without_each_trial:
        return [value]
    logs = np.array(pseudo_values(0.0, logarithms(without_each_trial).tolist()))
    # If one of very many trials decides a percentile, the values would overflow.
    logs /= max(1.0, np.abs(logs).max() / _LARGEST_LOGARITHM)
    values: list[float] = (value * np.exp(logs)).tolist()
    return values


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
    squared_errors = [float(logs.var(ddof=1)) / logs.size for logs in (old, new)]
    total = sum(squared_errors)
    if total == 0:
        return 0.0
    # Use fractions of the total, because the squares of tiny variances underflow to 0.
    shares = [squared / total for squared in squared_errors]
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
    """How much the runs of one scenario vary on a machine.

    The floor is at least 15 standard deviations after 5 runs, 7.5 after 10, and 5.9 after 20.
    """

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
    times the difference between trials, as the root of the sum of their squares.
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
