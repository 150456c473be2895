"""Estimates a latency together with the requests that stalls have kept out of it. Pure.

During a stall, the users of a closed loop wait instead of sending. If 10 users send 100 requests/s
and the store stalls for 1 s in every 10, then 1% of their requests are slow, although 10% of those
of independent users would be.

Every request that took `LATENCY_RATIO` times the median of its name therefore stands for those
that its user would have sent meanwhile, as in HdrHistogram's correction of coordinated omission.
They would have waited for any part of that time. This needs no reported stall, so it covers short
ones too. At a fixed rate, only the requests that never succeeded are missing.
"""

from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from typing import Final, NamedTuple

import numpy as np

from orchestration.analysis.stats import NS_PER_MS, level_of, percentiles_ns
from orchestration.config.custom_workload import ALL_REQUESTS
from orchestration.latency.records.run import TrialRow, stored_histogram
from orchestration.latency.trials.stalls import LATENCY_RATIO

# The waits of the requests that one stall held back are spread over this many values.
STEPS: Final = 50


class _Requests(NamedTuple):
    """A number of requests with the same time. An estimate need not be a whole number."""

    ms: float
    number: float


class _Latencies(NamedTuple):
    """The successful requests of one name in one trial."""

    requests: Sequence[_Requests]
    median_ms: float

    @property
    def total(self) -> float:
        return sum(each.number for each in self.requests)


def with_stalls_ms(
    trials: Sequence[TrialRow], operation: str, statistic: str, measured_ms: float
) -> float:
    """Return a statistic with the requests that are missing. The trials need all names."""
    if statistic == "max":
        # The requests that waited longest may have been due in the warm-up, or may have failed.
        return max(measured_ms, *(row.stall_ms for row in trials))
    missing: list[_Requests] = []
    for row in trials:
        if (row.stall_ms or not row.rate) and (own := _latencies_of(row, operation)):
            waits = _missing_waits(row, operation, own)
            missing += [_Requests(own.median_ms + wait.ms, wait.number) for wait in waits]
    if not missing:
        return measured_ms
    recorded = filter(None, (_latencies_of(row, operation) for row in trials))
    measured = [each for latencies in recorded for each in latencies.requests]
    if (level := level_of(statistic)) is None:
        return measured_ms + max(_mean_ms([*measured, *missing]) - _mean_ms(measured), 0.0)
    times_ms, numbers = zip(*measured, *missing, strict=True)
    completed_ms = np.percentile(times_ms, float(level), weights=numbers, method="inverted_cdf")
    return max(measured_ms, float(completed_ms))


def _missing_waits(row: TrialRow, operation: str, own: _Latencies) -> Iterator[_Requests]:
    """Yield how long the missing requests of one operation would have waited."""
    names = [name for name in row.operations if name != ALL_REQUESTS]
    every_name = [latencies for name in names if (latencies := _latencies_of(row, name))] or [own]
    share = own.total / sum(latencies.total for latencies in every_name)
    if row.rate:
        if unanswered := max(row.offered - row.samples, 0):
            yield _Requests(row.stall_ms, share * unanswered)
        return
    if row.stall_ms or operation == ALL_REQUESTS:
        slow = _slow_requests(every_name)
    else:  # without a reported stall, the slow requests of other names say nothing about this one
        slow, share = _slow_requests([own]), 1.0
    if row.stall_ms and all(each.ms < row.stall_ms / 2 for each in slow):
        slow.append(_Requests(row.stall_ms, row.users or 1))  # they failed, or began in the warm-up
    cycle_ms = _usual_cycle_ms(row, every_name)
    for each in slow:
        unsent = share * each.number * (each.ms / cycle_ms - 1)
        if unsent > 0:
            for step in range(1, STEPS + 1):
                yield _Requests(each.ms * step / STEPS, unsent / STEPS)


def _slow_requests(of_names: Iterable[_Latencies]) -> list[_Requests]:
    return [
        each
        for latencies in of_names
        for each in latencies.requests
        if each.ms >= LATENCY_RATIO * latencies.median_ms
    ]


def _usual_cycle_ms(row: TrialRow, every_name: Sequence[_Latencies]) -> float:
    """Return the time from one request of a user to the next, if nothing stalls."""
    requests = [each for latencies in every_name for each in latencies.requests]
    sent = sum(latencies.total for latencies in every_name) + sum(row.errors.values())
    mean_cycle_ms = (row.users or 1) * 1_000 * (row.measured_s or row.duration_s) / sent
    pause_ms = max(mean_cycle_ms - _mean_ms(requests), 0.0)
    medians = [_Requests(latencies.median_ms, latencies.total) for latencies in every_name]
    return max(pause_ms + _mean_ms(medians), 1 / NS_PER_MS)


def _mean_ms(requests: Sequence[_Requests]) -> float:
    return sum(each.ms * each.number for each in requests) / sum(each.number for each in requests)


def _latencies_of(row: TrialRow, name: str) -> _Latencies | None:
    part = row.operations.get(name)
    if part is None or not part.ok or "response" not in part.histograms:
        return None
    return _decoded(part.histograms["response"])


# Every limit reads the histograms of all names, and decoding one takes milliseconds.
@lru_cache(maxsize=256)
def _decoded(encoded: str) -> _Latencies | None:
    histogram = stored_histogram(encoded)
    if not histogram.total:
        return None
    requests = [_Requests(ns / NS_PER_MS, number) for ns, number in histogram.items()]
    return _Latencies(requests, percentiles_ns(histogram, [50])[0] / NS_PER_MS)
