"""Estimates a latency together with the requests that stalls have kept out of it. Pure.

During a stall, the users of a closed loop wait instead of sending. If 10 users send 100 requests/s
and the store stalls for 1 s in every 10, then 1% of their requests are slow, although 10% of those
of independent users would be. At a fixed rate, only requests that never succeeded are missing.
"""

from collections.abc import Sequence
from statistics import fmean

from orchestration.analysis.stats import NS_PER_MS, level_of
from orchestration.config.custom_workload import ALL_REQUESTS
from orchestration.findings.pooled import pooled
from orchestration.runs.records import TrialRow, response_histogram


def share_left_out(trials: Sequence[TrialRow]) -> float:
    """Return the share of the requests that stalls have held back. The trials need all names."""
    return fmean(map(_share_in_trial, trials))


def with_stalls_ms(
    trials: Sequence[TrialRow], statistic: str, measured_ms: float, share: float
) -> float:
    """Return the statistic as if a further share of requests had each waited for a whole stall."""
    if not share or statistic == "max":
        return measured_ms
    stall_ms = max(row.stall_ms for row in trials)
    if (level := level_of(statistic)) is None:
        return measured_ms + share * stall_ms
    median = pooled(trials, "p50")
    stalled_ms = stall_ms + (median.value if median else 0.0)
    if float(level) >= 100 * (1 - share):
        return max(measured_ms, stalled_ms)
    # The missing requests are among the slowest, so the percentile moves up among the others.
    higher = pooled(trials, f"p{float(level) / (1 - share):.4f}")
    return max(measured_ms, min(higher.value, stalled_ms) if higher else stalled_ms)


def _share_in_trial(row: TrialRow) -> float:
    if not row.stall_ms:
        return 0.0
    if row.rate:
        return 1 - row.samples / max(row.offered, row.samples, 1)
    # A trial records only its longest stall, but each stall leaves a slow request per user.
    parts = [part for name, part in row.operations.items() if name != ALL_REQUESTS and part.ok]
    counts = [bucket for part in parts for bucket in response_histogram(part).items()]
    slow_ns = sum(ns * count for ns, count in counts if ns >= row.stall_ms * NS_PER_MS / 2)
    stalled_ms = max(row.stall_ms, slow_ns / NS_PER_MS / (row.users or 1))
    measured_ms = 1_000 * (row.measured_s or row.duration_s)
    return stalled_ms / max(measured_ms, stalled_ms)
