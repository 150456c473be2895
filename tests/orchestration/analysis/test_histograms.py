"""Histogram statistics, checked against the recorded values."""

import math
from collections import Counter

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.analysis import stats
from orchestration.load.contract.histogram import LatencyCounts, decode_histogram

latencies_ns = st.lists(st.integers(1, 3_600_000_000_000), min_size=1, max_size=60)


def recorded(values_ns):
    histogram = LatencyCounts()
    for value in values_ns:
        histogram.add(value)
    return histogram


@given(latencies_ns)
def test_figures_are_exact_to_three_digits(values_ns):
    """Mean within a 2,048th, percentiles and max within a 1,024th above the exact value."""
    figures = stats.describe_ms(recorded(values_ns))
    ordered = sorted(values_ns)
    assert figures["mean"] == pytest.approx(np.mean(values_ns) / 1e6, rel=1 / 2048)
    for name, percent in (("p50", 50), ("p95", 95), ("p99", 99), ("max", 100)):
        exact_ms = ordered[max(int(percent * len(ordered) / 100 + 0.5), 1) - 1] / 1e6
        assert exact_ms <= figures[name] <= exact_ms * (1 + 1 / 1024) + 1e-6


@given(st.lists(latencies_ns, max_size=4))
def test_merged_histogram_describes_all_values(parts):
    """Merging after a trip through text equals recording everything into one histogram."""
    merged = stats.merge_histograms(decode_histogram(recorded(p).encode()) for p in parts)
    everything = recorded([value for part in parts for value in part])
    assert stats.describe_ms(merged) == stats.describe_ms(everything)
    assert merged.total == everything.total


def test_delayed_latencies_are_those_of_all_pairs():
    """Compared with every pair of a latency and a wait. Infinite waits are omitted."""
    rng = np.random.default_rng(3)
    latencies_ms, waits_ms = rng.exponential(2, 3_000), rng.uniform(0, 100, 1_000).round(1)
    waits = Counter(waits_ms.tolist()) + Counter({math.inf: 500})
    delayed = stats.delayed(recorded((latencies_ms * 1e6).astype(int).tolist()), waits)
    assert delayed.total == 2_000
    figures, pairs_ms = stats.describe_ms(delayed), np.add.outer(latencies_ms, waits_ms)
    assert figures["mean"] == pytest.approx(pairs_ms.mean(), rel=0.005)
    for name, percent in (("p50", 50), ("p95", 95), ("p99", 99)):
        assert figures[name] == pytest.approx(np.percentile(pairs_ms, percent), rel=0.02)


def test_latencies_without_a_wait_are_unchanged():
    histogram = recorded([1_000, 2_000_000, 3_000_000_000])
    assert stats.describe_ms(stats.delayed(histogram, {0.0: 1})) == stats.describe_ms(histogram)


def test_empty_histogram_has_no_figures():
    empty = LatencyCounts()
    assert set(stats.describe_ms(empty).values()) == {None}
    with pytest.raises(ValueError, match="empty"):
        stats.percentiles_ns(empty, [50])
