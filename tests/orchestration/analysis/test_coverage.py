"""Coverage of 95% intervals, on trials like those that a sweep measures."""

from collections.abc import Callable

import numpy as np
import pytest
from scipy import special

from orchestration.analysis.stats import estimate

pytestmark = pytest.mark.extended  # thousands of simulated experiments

SWEEPS = 4_000
Draw = Callable[[np.random.Generator, tuple[int, ...]], np.ndarray]


def means(rng, shape):
    """Means of many requests: normal, with a deviation of 8%."""
    return rng.normal(50, 4, shape)


def quorum_p99s(rng, shape):
    """P99s of 400 waits for the slowest of five uniform delays: skewed to the left."""
    # The 396th of 400 uniform numbers is beta-distributed; the slowest of five is their fifth root.
    return 100 * rng.beta(396, 5, shape) ** (1 / 5)


def lognormal_p99s(rng, shape, *, writes=400, sigma=0.5):
    """P99s of so many lognormal response times: skewed to the right."""
    rank = round(0.99 * writes)
    deviations = np.asarray(special.ndtri(rng.beta(rank, writes + 1 - rank, shape)))
    return np.exp(sigma * deviations)


def few_p99s(rng, shape):
    """P99s of 100 lognormal response times, the fewest that may be quoted: skewness 1."""
    return lognormal_p99s(rng, shape, writes=100)


def scattered(rng, shape):
    """Trials on a busy machine, that differ by a third: gamma, skewness 0.7."""
    return rng.gamma(8, 6, shape)


def share_that_hold(intervals, truth):
    return sum(low <= truth <= high for low, high in intervals) / len(intervals)


def interval_of(values):
    interval = estimate(values.tolist()).interval
    assert interval is not None
    return interval


@pytest.mark.parametrize("trials", [3, 5, 10, 20])
@pytest.mark.parametrize("draw", [means, quorum_p99s, lognormal_p99s, few_p99s, scattered])
def test_interval_over_trials_covers_the_mean(draw, trials):
    """At least 93% of 4,000 simulated sweeps have the true mean in their interval."""
    rng = np.random.default_rng([7, trials])
    truth = float(draw(rng, (2_000_000,)).mean())
    intervals = [interval_of(sweep) for sweep in draw(rng, (SWEEPS, trials))]
    assert share_that_hold(intervals, truth) >= 0.93


@pytest.mark.parametrize("trials", [3, 5, 10])
def test_interval_of_strongly_skewed_trials_holds_on_logarithms(trials):
    """P99s of 100 requests of skewness 1.6: on the values at least 91%, on logarithms 93%.

    That is why changes between runs are taken on logarithms; they are about the geometric mean.
    """
    rng = np.random.default_rng([8, trials])
    truth = lognormal_p99s(rng, (2_000_000,), writes=100, sigma=1.0)
    sweeps = lognormal_p99s(rng, (SWEEPS, trials), writes=100, sigma=1.0)
    plain = share_that_hold([interval_of(sweep) for sweep in sweeps], float(truth.mean()))
    logs = [interval_of(np.log(sweep)) for sweep in sweeps]
    assert 0.91 <= plain < 0.94
    assert share_that_hold(logs, float(np.log(truth).mean())) >= 0.93
