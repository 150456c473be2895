"""The false alarm rate of whole comparison tables in which nothing changed."""

import numpy as np
import pytest

from orchestration.decide.calibrate import DEFAULT_RUNS
from tests.orchestration.analysis.simulated_tables import Noise, share_with_alarm

pytestmark = pytest.mark.extended  # thousands of simulated experiments


@pytest.mark.parametrize("trials", [3, 4, 5, 10])
@pytest.mark.parametrize(
    "noise",
    [Noise(0.01, 0.02), Noise(0.0, 0.1), Noise(0.02, 0.15, 0.5)],
    ids=["restarts", "trials", "drift"],
)
def test_calibrated_tables_seldom_have_an_alarm(noise, trials):
    """For any source and amount of noise, at most 2% of 1,000 tables of six k have an alarm."""
    rng = np.random.default_rng([61, trials])
    alarm_rate = share_with_alarm(noise, trials, rng, calibrated_runs=DEFAULT_RUNS)
    assert alarm_rate <= 0.02


@pytest.mark.parametrize("trials", [3, 4, 5, 10])
@pytest.mark.parametrize(
    "noise",
    [Noise(0.018, 0.01), Noise(0.0, 0.1), Noise(0.01, 0.1, 0.5)],
    ids=["restarts", "trials", "drift"],
)
def test_tables_without_a_calibration_seldom_have_an_alarm(noise, trials):
    """At most 2% too, as long as restarts scatter by less than 2%."""
    rng = np.random.default_rng([62, trials])
    assert share_with_alarm(noise, trials, rng, calibrated_runs=None) <= 0.02
