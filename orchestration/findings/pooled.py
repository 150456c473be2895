"""A statistic of all requests in the trials of one configuration, whether or not it is valid.

A mean has Student's t interval over the trials, weighted by their requests, and a percentile has
Woodruff's (`Pool.percentile`). An added latency has the interval of the jackknife, which leaves out
one block at a time.
"""

from collections.abc import Sequence
from functools import lru_cache
from typing import Final, Literal, NamedTuple

from orchestration.analysis.percentiles import Distribution, Pool
from orchestration.analysis.stats import FIGURES, Estimate, estimate, level_of, pseudo_values
from orchestration.load.contract.histogram import LatencyCounts
from orchestration.runs.records import OperationRow, TrialRow, stored_histogram

Quantity = Literal["response", "service", "send_delay", "uncorrected"]
# A report reads the baseline's histograms once for each k, and decoding one takes milliseconds.
_CACHED_HISTOGRAMS: Final = 2_048


class Pooled(NamedTuple):
    """A statistic in ms.

    Attributes:
        without_each_trial: for the interval of a difference or a ratio; empty without an interval.
    """

    estimate: Estimate
    without_each_trial: Sequence[float] = ()

    @property
    def value(self) -> float:
        return self.estimate.value


def pooled(
    trials: Sequence[TrialRow], statistic: str, quantity: Quantity = "response"
) -> Pooled | None:
    """Return the mean, the maximum or any percentile; None if it was not recorded."""
    filled = [row for row in trials if _requests(row, quantity)]
    if not filled:
        return None
    level = level_of(statistic)
    if level is None or (len(filled) == 1 and statistic in FIGURES):
        return _from_rows(trials, statistic, quantity)
    histograms = [
        row.operations.get(row.operation, OperationRow()).histograms.get(quantity, "")
        if _requests(row, quantity)
        else ""
        for row in trials
    ]
    if sum(map(bool, histograms)) < len(filled):
        return None
    return _percentile(tuple(histograms), float(level))


def added(new: Pooled, old: Pooled) -> Estimate:
    """Return a difference. Its interval needs trials that are paired in the same order."""
    difference = new.value - old.value
    if not (new.without_each_trial and old.without_each_trial):
        return Estimate(difference, None)
    pairs = zip(new.without_each_trial, old.without_each_trial, strict=True)
    return estimate(pseudo_values(difference, [after - before for after, before in pairs]))


def _requests(row: TrialRow, quantity: Quantity) -> int:
    return row.uncorrected_samples if quantity == "uncorrected" else row.headline_ok


def _from_rows(trials: Sequence[TrialRow], statistic: str, quantity: Quantity) -> Pooled | None:
    counts = [_requests(row, quantity) for row in trials]
    values = [getattr(getattr(row, f"{quantity}_ms"), statistic) for row in trials]
    recorded = [value for value, count in zip(values, counts, strict=True) if count]
    if None in recorded:
        return None
    if statistic == "max" or len(recorded) == 1:
        return Pooled(Estimate(max(recorded), None))
    sums = [(value or 0.0) * count for value, count in zip(values, counts, strict=True)]
    total_ms, total = sum(sums), sum(counts)
    others = [(total_ms - ms) / (total - count) for ms, count in zip(sums, counts, strict=True)]
    # An interval by Student's t may reach below 0, but a latency cannot.
    return Pooled(estimate(pseudo_values(total_ms / total, others)).not_below(0.0), others)


@lru_cache(maxsize=_CACHED_HISTOGRAMS)
def _percentile(histograms: tuple[str, ...], level: float) -> Pooled | None:
    trials = [*map(_distribution, histograms)]
    if not any(trial.total for trial in trials):
        return None
    pool = Pool(trials)
    return Pooled(pool.percentile(level), pool.without_each_trial(level))


@lru_cache(maxsize=_CACHED_HISTOGRAMS)
def _distribution(encoded: str) -> Distribution:
    return Distribution.of(stored_histogram(encoded) if encoded else LatencyCounts())
