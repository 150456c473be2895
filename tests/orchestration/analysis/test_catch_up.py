"""The mean catch-up time, from the leader's histograms of waits."""

from collections import Counter
from statistics import fmean

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kv_app.histogram import FINE_BOUNDS_NS, NS_PER_MS, Histogram
from orchestration.analysis.catch_up import mean_catch_up_ms

DELAYS = st.lists(st.floats(0, 1_000), min_size=3, max_size=3)


def waits_of(writes):
    return Counter(pair for delays in writes for pair in enumerate([0.0, *sorted(delays)]))


@given(writes=st.lists(DELAYS, min_size=1), k=st.integers(0, 3))
def test_it_is_the_mean_over_the_single_writes(writes, k):
    expected = fmean(max(delays) - sorted([0, *delays])[k] for delays in writes)
    assert mean_catch_up_ms(waits_of(writes), k, 3) == pytest.approx(expected, abs=1e-6)


@pytest.mark.parametrize("k", [0, 1, 2])
def test_one_missing_acknowledgment_leaves_no_figure_unless_the_load_is_running(k):
    waits = waits_of([[10, 30]] * 99 + [[10]])
    assert mean_catch_up_ms(waits, k, 2) is None
    assert mean_catch_up_ms(waits, k, 2, in_flight_share=0.1) == [30, 20, 0][k]


def test_there_is_no_figure_without_writes_or_followers():
    assert mean_catch_up_ms(Counter(), 1, 2) is None
    assert mean_catch_up_ms(waits_of([[]]), 0, 0) is None


def test_a_wait_beyond_the_leaders_histogram_leaves_no_figure():
    histogram = Histogram(FINE_BOUNDS_NS)
    histogram.observe(60_000 * NS_PER_MS)
    [(recorded_ns, _)] = histogram.middles()
    assert mean_catch_up_ms(waits_of([[1, recorded_ns / NS_PER_MS]]), 1, 2) is None
