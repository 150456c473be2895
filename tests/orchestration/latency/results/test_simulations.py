"""How often intervals cover the truth, and how often a comparison passes.

A coverage has a standard error of 0.7% over 1,000 sweeps, so fewer could not show that it is 92%.
"""

from functools import partial

import pytest

from tests.orchestration.latency.results import simulations
from tests.orchestration.latency.results.simulations import link_delays, long_tail, noisy, stalls

pytestmark = pytest.mark.extended


@pytest.mark.parametrize("draw", [link_delays, long_tail])
def test_intervals_of_steady_latencies_cover_the_truth(draw):
    covered = simulations.coverage(draw, trials=5, sweeps=1_000)
    assert all(92 <= percent <= 99 for percent in covered.values()), covered


def test_intervals_of_added_latencies_cover_the_truth():
    covered = simulations.coverage_of_added(trials=5, sweeps=1_000)
    assert all(92 <= percent <= 99 for percent in covered.values()), covered


def test_p99_of_twenty_trials_covers_that_of_a_database_that_stalls():
    assert simulations.coverage(stalls, trials=20, sweeps=100)["p99"] >= 80


def test_comparison_passes_equal_noisy_runs_but_not_a_slowdown_of_half():
    draw = noisy(0.1)
    assert simulations.passing(draw, draw, 100) >= 90
    assert simulations.passing(draw, draw, 100, factor=1.5, quorums=(1,)) <= 5


def test_stalls_of_new_are_not_excused_as_its_own_noise():
    assert simulations.passing(noisy(0.01), partial(stalls, every_s=10.0), 30) == 0
