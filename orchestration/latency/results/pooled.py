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
from orchestration.latency.records.run import OperationRow, TrialRow, stored_histogram
from orchestration.load.contract.histogram import LatencyCounts

Quantity = Literal["response", "service", "send_delay", "uncorrected"]
# A report reads the baseline's histograms once for each k, and decoding one takes milliseconds.
_CACHED_HISTOGRAMS: Final = 2_048
# The percentiles of one configuration are computed one after another, from a pool per quantity.
_CACHED_POOLS: Final = 8
_NO_REQUESTS: Final = OperationRow()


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
    counts = tuple(_requests(row, quantity) for row in trials)
    filled = len(counts) - counts.count(0)
    if not filled:
        return None
    level = level_of(statistic)
    if level is None or (filled == 1 and statistic in FIGURES):
        values = tuple(getattr(getattr(row, f"{quantity}_ms"), statistic) for row in trials)
        return _from_values(values, counts, statistic)
    histograms = [
        row.operations.get(row.operation, _NO_REQUESTS).histograms.get(quantity, "")
        if count
        else ""
        for row, count in zip(trials, counts, strict=True)
    ]
    if sum(map(bool, histograms)) < filled:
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


# Every rule about a mean asks for it again, for each request name.
@lru_cache(maxsize=_CACHED_HISTOGRAMS)
def _from_values(
    values: tuple[float | None, ...], counts: tuple[int, ...], statistic: str
) -> Pooled | None:
    """Combine the trials' own values of a statistic, given their numbers of requests."""
    of_filled = [value for value, count in zip(values, counts, strict=True) if count]
    recorded = [value for value in of_filled if value is not None]
    if len(recorded) < len(of_filled):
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
    pool = _pool(histograms)
    if pool is None:
        return None
    return Pooled(pool.percentile(level), pool.without_each_trial(level))


@lru_cache(maxsize=_CACHED_POOLS)
def _pool(histograms: tuple[str, ...]) -> Pool | None:
    trials = [*map(_distribution, histograms)]
    return Pool(trials) if any(trial.total for trial in trials) else None


@lru_cache(maxsize=_CACHED_HISTOGRAMS)
def _distribution(encoded: str) -> Distribution:
    return Distribution.of(stored_histogram(encoded) if encoded else LatencyCounts())
