"""Percentiles of all requests of several trials, with intervals that count only the trials.

An average of the trials' own percentiles is no percentile. If one trial in five has a stall that
delays 20% of its requests, the p99 of all requests is within that stall, but the average of the
five p99 is a fifth of it.

The table shows how often an interval contained the long-run value, in 1,000 simulated sweeps with
trials of 4 s at 260 requests/s. ``python -m tests.orchestration.latency.results.simulations``
computes it with fixed seeds::

    Latencies                          Trials   Mean    p50    p95    p99
    The default link delays at k=3          2    96%    96%    96%    97%
                                            5    96%    95%    96%    94%
                                           20    95%    95%    95%    95%
    Lognormal, with a long tail             2    94%    97%    97%    96%
                                            5    94%    95%    96%    95%
                                           20    94%    93%    95%    95%
    The difference between those two        5    95%    94%    94%    94%
    Trials that differ by 10%               2    95%    94%    94%    90%
                                            5    95%    96%    95%    93%
                                           20    96%    96%    95%    93%
    A stall of 1 s in every 30 s            2    30%    93%    59%    27%
                                            5    55%    83%    55%    42%
                                           20    93%    95%    90%    88%

A percentile's interval never extends beyond the slowest request. The interval of p99 therefore
covers less if trials differ by more than the requests within one trial do.
"""

import math
from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from orchestration.analysis.stats import NS_PER_MS, Estimate, filled_buckets, half_width
from orchestration.load.contract.histogram import LatencyCounts


class Distribution:
    """How many requests took at most each latency, which is the upper edge of a bucket."""

    def __init__(self, edges_ms: NDArray[np.float64], at_most: NDArray[np.int64]) -> None:
        self.edges_ms, self.at_most = edges_ms, at_most
        self.total = int(at_most[-1]) if at_most.size else 0

    @classmethod
    def of(cls, histogram: LatencyCounts) -> Distribution:
        lowest_ns, width_ns, counts = filled_buckets(histogram)
        return cls((lowest_ns + width_ns - 1) / NS_PER_MS, np.cumsum(counts))

    def count_at_most(self, latencies_ms: NDArray[np.float64] | float) -> NDArray[np.int64]:
        places = np.searchsorted(self.edges_ms, latencies_ms, side="right")
        counts: NDArray[np.int64] = np.concatenate([[0], self.at_most])[places]
        return counts

    def percentile_ms(self, level: float) -> float:
        """Return the latency at the nearest rank, as HdrHistogram does. ``level`` is in percent."""
        return self.latency_at_ms(_nearest_rank(level, self.total))

    def latency_at_ms(self, rank: int) -> float:
        """Return the latency of a request. The fastest has rank 1."""
        return float(self.edges_ms[np.searchsorted(self.at_most, rank)])


def _nearest_rank(level: float, requests: int) -> int:
    return min(max(int(requests * level / 100 + 0.5), 1), requests)


class Pool:
    """The requests of several trials. A trial may have none, but not all of them."""

    def __init__(self, trials: Sequence[Distribution]) -> None:
        self._trials = trials
        self._filled = [trial for trial in trials if trial.total]
        edges_ms = np.unique(np.concatenate([trial.edges_ms for trial in trials]))
        counts = np.zeros(edges_ms.size, dtype=np.int64)
        for trial in self._filled:
            counts[np.searchsorted(edges_ms, trial.edges_ms)] += np.diff(trial.at_most, prepend=0)
        self._merged = Distribution(edges_ms, np.cumsum(counts))

    def percentile(self, level: float) -> Estimate:
        """Return a percentile of all requests, with Woodruff's interval (JASA 47, 1952).

        The trials show how uncertain the share of requests below that latency is. If it is
        99% ±0.4%, the interval of p99 extends from p98.6 to p99.4.

        The interval is limited to the range of the trials' own percentiles, extended by the 95%
        margin of their mean. On each side, it spans at least the standard error that independent
        requests would have.
        """
        merged = self._merged
        value_ms = merged.percentile_ms(level)
        if len(self._filled) == 1:
            return Estimate(value_ms, None)
        margin = 100 * self._margin_of_share(value_ms)
        # If the trials differ much, the margin reaches the slowest request of all. A few outliers
        # must not decide a limit that every trial met with ease.
        own_ms = np.array([trial.percentile_ms(level) for trial in self._filled])
        reach_ms = half_width(own_ms.std(ddof=1) / math.sqrt(own_ms.size), own_ms.size - 1)
        low_ms = max(merged.percentile_ms(level - margin), float(own_ms.min() - reach_ms))
        high_ms = min(merged.percentile_ms(level + margin), float(own_ms.max() + reach_ms))
        # Trials can agree by chance, but even independent requests have this standard error.
        least = math.sqrt(level * (100 - level) / merged.total)
        low_ms = min(low_ms, merged.percentile_ms(level - least))
        high_ms = max(high_ms, merged.percentile_ms(level + least))
        return Estimate(value_ms, (low_ms, high_ms))

    def without_each_trial(self, level: float) -> list[float]:
        """Return the percentile of the other trials, for each trial; nothing if one has it all."""
        if len(self._filled) == 1:
            return []
        return [self._percentile_without(trial, level) for trial in self._trials]

    def _percentile_without(self, trial: Distribution, level: float) -> float:
        merged = self._merged
        rank = _nearest_rank(level, merged.total - trial.total)
        # Among all requests, that one's rank is higher by at most the trial's requests.
        first, last = np.searchsorted(merged.at_most, [rank, rank + trial.total])
        edges_ms = merged.edges_ms[first : last + 1]
        at_most = merged.at_most[first : last + 1] - trial.count_at_most(edges_ms)
        return Distribution(edges_ms, at_most).latency_at_ms(rank)

    def _margin_of_share(self, latency_ms: float) -> float:
        totals = np.array([trial.total for trial in self._filled])
        below = np.array([trial.count_at_most(latency_ms) for trial in self._filled])
        deviations = (below - totals * below.sum() / totals.sum()) / totals.mean()
        return half_width(deviations.std(ddof=1) / math.sqrt(totals.size), totals.size - 1)
