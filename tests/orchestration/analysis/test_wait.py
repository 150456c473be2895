"""The quorum wait model, checked against closed forms and simulated links."""

import math

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from scipy import stats

from orchestration.analysis.links import Link, same_links
from orchestration.analysis.wait import (
    QuorumWait,
    choose_wait,
    steady_spacing_ms,
)
from tests.orchestration.analysis.bands import standard_errors, tail_of

PERCENTS = [1, 50, 95, 99]
SWEEPS, WRITES, FOLLOWERS = 2_000, 400, 5
# One region with three zones, and a follower far away whose link is slow now and then.
LAYOUT = (
    Link(((0.0, 0.1), (0.9, 0.4), (1.0, 3.0))),
    Link(((0.0, 0.4), (0.5, 0.8), (0.95, 1.2), (1.0, 12.3)), ack_ms=0.4),
    Link(((0.0, 1.5), (1.0, 1.5))),
    Link(((0.0, 35.0), (0.9, 37.0), (1.0, 60.0)), ack_ms=33.0),
)


def drawn_ms(links, k, writes, spacing_ms=None):
    """Waits for the k-th acknowledgment, by drawing each delay and sorting."""
    rng = np.random.default_rng([7, k])
    warmup = 0
    if spacing_ms is not None:
        warmup = math.ceil(max(link.max_ms - link.min_ms for link in links) / spacing_ms) + 1
    sent_ms = np.arange(warmup + writes) * (spacing_ms or 0.0)
    arrived = []
    for link in links:
        shares, times_ms = zip(*link.delay_ms, strict=True)
        at_ms = sent_ms + np.interp(rng.random(len(sent_ms)), shares, times_ms)
        at_ms = at_ms if spacing_ms is None else np.maximum.accumulate(at_ms)
        arrived.append(at_ms - sent_ms + link.ack_ms)
    return np.sort(arrived, axis=0)[k - 1, warmup:]


@given(st.integers(1, 20), st.data(), st.floats(0, 1_000), st.floats(0.1, 5_000))
def test_equal_uniform_links_give_the_order_statistic(n, data, low_ms, span_ms):
    """The k-th smallest of n uniform draws has the distribution Beta(k, n - k + 1)."""
    k = data.draw(st.integers(1, n))
    wait = QuorumWait(same_links(n, (low_ms, low_ms + span_ms)), k)
    beta = stats.beta(k, n - k + 1)
    expected = [beta.mean(), *beta.ppf(np.array(PERCENTS) / 100)]
    normalized = (np.array([wait.mean_ms, *wait.percentiles_ms(PERCENTS)]) - low_ms) / span_ms
    assert normalized == pytest.approx(expected, abs=1e-5)
    assert wait.deviation_ms / span_ms == pytest.approx(beta.std(), abs=1e-3)


@pytest.mark.parametrize("spacing_ms", [None, 0.05, 2.0, 33.0, 500.0])
@pytest.mark.parametrize("k", [1, 2, 3, 4])
def test_links_that_differ_wait_as_drawn_ones(k, spacing_ms):
    """Over independent links, and over those where no entry overtakes another."""
    wait = QuorumWait(LAYOUT, k, spacing_ms)
    drawn = drawn_ms(LAYOUT, k, 200_000, spacing_ms)
    assert wait.mean_ms == pytest.approx(drawn.mean(), rel=0.02)
    expected = np.percentile(drawn, PERCENTS)
    assert wait.percentiles_ms(PERCENTS) == pytest.approx(expected, rel=0.06, abs=0.01)


@given(st.integers(1, 8), st.floats(0.01, 200), st.data())
def test_figures_lie_within_the_links_and_above_those_without_a_queue(n, spacing_ms, data):
    """Waiting for earlier entries only adds, and never more than the longest delay."""
    k = data.draw(st.integers(1, n))
    links = same_links(n, (5.0, 55.0))
    fifo, plain = QuorumWait(links, k, spacing_ms), QuorumWait(links, k)
    figures = fifo.percentiles_ms([0, *PERCENTS, 100])
    assert figures == sorted(figures)
    assert 5.0 <= figures[0] <= figures[-1] <= fifo.max_ms + 1e-6 == pytest.approx(55.0)
    for fifo_ms, least in zip(figures, plain.percentiles_ms([0, *PERCENTS, 100]), strict=True):
        assert fifo_ms >= least - 0.02


@pytest.mark.parametrize("spacing_ms", [None, 1.0])
def test_nothing_to_wait_for_or_constant_links_leave_nothing_to_chance(spacing_ms):
    """With k = 0 all is zero, with equal constant delays all is that delay."""
    for k, expected in ((0, 0.0), (2, 9.0)):
        wait = QuorumWait(same_links(5, (9.0, 9.0)), k, spacing_ms)
        figures = [wait.mean_ms, wait.max_ms, *wait.percentiles_ms([0, 1, 50, 99, 100])]
        assert figures == pytest.approx([expected] * 7)
        assert wait.mean_error_ms(100) == pytest.approx(0.0, abs=1e-3)


@pytest.mark.parametrize("k", [1, 3, 5])
@pytest.mark.parametrize("spacing_ms", [2.0, 10.0, 33.0])
def test_error_of_the_mean_is_not_understated(k, spacing_ms):
    """Means of 500 consecutive writes vary at most as predicted, and at least a quarter of it."""
    links = same_links(FOLLOWERS, (0.0, 100.0))
    scatter = drawn_ms(links, k, 150_000, spacing_ms).reshape(300, 500).mean(axis=1).std()
    assert 0.9 * scatter <= QuorumWait(links, k, spacing_ms).mean_error_ms(500) < 4 * scatter


@pytest.mark.parametrize(("k", "spacing_ms"), [(6, None), (-1, None), (1, 0.0), (1, math.nan)])
def test_impossible_wait_is_refused(k, spacing_ms):
    """A k outside 0..n, or writes that are sent at once or never."""
    with pytest.raises(ValueError, match=r"k=|no spacing"):
        QuorumWait(same_links(5, (0.0, 1.0)), k, spacing_ms)


# --- which model applies ----------------------------------------------------------------------


@pytest.mark.parametrize(
    ("links", "model", "spacing_ms", "words"),
    [
        (None, "independent", 4.0, "not known"),
        (LAYOUT, "fifo", None, "On a fifo link"),
        (LAYOUT, "lossy", 4.0, "On a lossy link"),
    ],
)
def test_unpredictable_load_has_a_reason(links, model, spacing_ms, words):
    """A sentence that a report can print."""
    why = choose_wait(links, 3, model, spacing_ms=spacing_ms)
    assert isinstance(why, str)
    assert words in why
    assert why.endswith(".")


@pytest.mark.parametrize(
    ("rate_per_s", "arrivals", "warmup_s", "delay_ms", "expected"),
    [
        (200.0, "constant", 0.1, (0.0, 100.0), 5.0),
        (200.0, "constant", 0.1, (50.0, 100.0), 5.0),
        (200.0, "constant", 0.05, (0.0, 100.0), None),
        (200.0, "poisson", 1.0, (0.0, 100.0), None),
        (None, "constant", 1.0, (0.0, 100.0), None),
        (200.0, "constant", 1.0, None, None),
    ],
)
def test_spacing_is_that_of_steady_even_writes(rate_per_s, arrivals, warmup_s, delay_ms, expected):
    """An open loop with constant arrivals, after a warm-up as long as the range of delays."""
    links = None if delay_ms is None else same_links(5, delay_ms)
    assert steady_spacing_ms(rate_per_s, arrivals, warmup_s, links) == expected


# --- bands of several means -------------------------------------------------------------------


@pytest.fixture(scope="module")
def strays():
    """How many standard errors the mean of each k is from its prediction, for each sweep."""
    rng = np.random.default_rng(29)
    deviations = []
    for k in range(1, FOLLOWERS + 1):
        wait = QuorumWait(same_links(FOLLOWERS, (0.0, 1.0)), k)
        means = rng.beta(k, FOLLOWERS - k + 1, (SWEEPS, WRITES)).mean(axis=1)
        deviations.append((means - wait.mean_ms) / wait.mean_error_ms(WRITES))
    return np.abs(deviations)


def test_all_k_stay_in_their_bands_as_often_as_claimed(strays):
    """This holds in 95% of sweeps, and the bands are no wider than necessary."""
    held = (strays < standard_errors(tail_of(FOLLOWERS, 0.95))).all(axis=0).mean()
    assert held == pytest.approx(0.95, abs=0.015)


def test_bands_that_hold_one_by_one_do_not_hold_together(strays):
    """Each of them holds its k in 95% of sweeps; in one of five some k is outside."""
    alone = strays < standard_errors(tail_of(1, 0.95))
    assert alone.mean() == pytest.approx(0.95, abs=0.01)
    assert alone.all(axis=0).mean() < 0.82
