"""Percentiles of several trials, against NumPy's over the same requests."""

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.analysis.changes import geometric_mean, values_per_trial
from orchestration.analysis.percentiles import Distribution, Pool
from orchestration.analysis.stats import pseudo_values, samples_for
from tests.orchestration.report.simulated import histogram_of

BUCKET = 1 / 1_024
latencies = st.floats(0.01, 1e5)
sweeps = st.lists(st.lists(latencies, max_size=30), min_size=1, max_size=6).filter(any)
levels = st.sampled_from([1, 10, 50, 90, 95, 99, 99.9])


def pool_of(trials):
    return Pool([Distribution.of(histogram_of(trial)) for trial in trials])


def assert_is_percentile(value_ms, trials, level):
    requests = [latency for trial in trials for latency in trial]
    low, high = (
        np.percentile(requests, level, method=method)
        for method in ("interpolated_inverted_cdf", "inverted_cdf")
    )
    nearest = [max(each for each in requests if each <= max(low, min(requests))), high]
    assert any(value_ms == pytest.approx(each, rel=2 * BUCKET) for each in nearest)


@given(sweeps, levels)
def test_percentile_is_that_of_all_requests_and_lies_in_its_interval(trials, level):
    percentile = pool_of(trials).percentile(level)
    assert_is_percentile(percentile.value, trials, level)
    if sum(map(bool, trials)) == 1:
        assert percentile.interval is None
    else:
        assert 0 < percentile.interval[0] <= percentile.value <= percentile.interval[1]


@given(sweeps, levels)
def test_each_trial_can_be_left_out(trials, level):
    values = pool_of(trials).without_each_trial(level)
    assert len(values) == (len(trials) if sum(map(bool, trials)) > 1 else 0)
    for index, value in enumerate(values):
        others = trials[:index] + trials[index + 1 :]
        assert value == pool_of(others).percentile(level).value


def test_stall_in_one_trial_of_five_is_the_p99():
    stalled = [*np.linspace(1, 1_000, 250), *[1.0] * 750]
    p99 = pool_of([stalled, *[[1.0] * 1_000] * 4]).percentile(99)
    assert p99.value == pytest.approx(800, rel=0.01)
    assert p99.interval[0] < 300
    assert p99.interval[1] == pytest.approx(1_000, rel=0.01)


def test_one_outlier_does_not_widen_an_interval():
    """The trials do not overlap, so the share of requests below any latency varies much."""
    trials = [[*np.linspace(level, level + 0.5, 999)] for level in (100, 101, 102, 103, 104)]
    trials[0].append(5_000.0)
    for level in (50, 99):
        assert pool_of(trials).percentile(level).interval[1] < 110


def test_trials_with_equal_counts_still_have_an_interval():
    low, high = pool_of([np.linspace(1, 100, 1_000)] * 2).percentile(99).interval
    assert low < 99 < high


@given(st.lists(latencies, min_size=2, max_size=8))
def test_pseudo_values_of_a_mean_are_the_trials_own_values(means):
    others = [(sum(means) - mean) / (len(means) - 1) for mean in means]
    assert pseudo_values(np.mean(means), others) == pytest.approx(means, abs=1e-6)


@pytest.mark.parametrize("others", [[], [4.0, 6.0, 9.0], [1e-3, *[1e3] * 999]])
def test_values_per_trial_keep_the_statistic(others):
    values = values_per_trial(5.0, others)
    assert len(values) == max(len(others), 1)
    assert geometric_mean(values) == pytest.approx(5.0)


def test_percentile_needs_ten_samples_beyond_it():
    names = ("mean", "max", "p50", "p90", "p99", "p99.9")
    assert [*map(samples_for, names)] == [1, 1, 20, 100, 1_000, 10_000]
