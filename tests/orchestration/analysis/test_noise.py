"""Noise floors: how often identical runs exceed them, and which floor applies."""

import math
from typing import Any

import numpy as np
import pytest
from scipy import stats as reference

from orchestration.analysis import changes
from orchestration.analysis.changes import Calibrated, Floor, calibrated, noise_floor

CALM = [10.0, 10.0, 10.0, 10.0]
near: Any = pytest.approx  # in the place of a float


def share_beyond(runs, confidence, rng, tries):
    """Return how often two new runs differ by more than a calibration allows."""
    beyond = 0
    for scatter in rng.normal(0, 0.03, (tries, runs + 2)):
        calibration = calibrated([[value] for value in np.exp(scatter[:runs])])
        beyond += abs(scatter[-1] - scatter[-2]) > calibration.apart((1, 1), confidence)
    return beyond / tries


@pytest.mark.parametrize("runs", [2, 3, 5, 10, 20])
@pytest.mark.extended
def test_calibration_is_exceeded_at_its_stated_rate(runs):
    """Of 3,000 pairs of identical runs, 5% exceed it, for any number of calibration runs.

    The largest difference among the calibration's own runs would be exceeded by 16% with 5 runs.
    """
    exceeded = share_beyond(runs, 0.95, np.random.default_rng([51, runs]), 3_000)
    assert exceeded == pytest.approx(0.05, abs=0.012)


def test_floor_is_exceeded_in_one_of_two_thousand():
    """After ten calibration runs, at most 4 of 4,000 new pairs exceed the table's floor."""
    rng = np.random.default_rng(52)
    assert share_beyond(10, changes.FLOOR_CONFIDENCE, rng, 4_000) <= 0.001


def test_scatter_is_that_of_the_runs_geometric_means():
    """The calibration also records the number of runs and their smallest number of trials."""
    calibration = calibrated([[1.0, 4.0], [2.0 * math.e], [2.0, 2.0, 2.0]])
    assert calibration == Calibrated(near(np.std([0, 1, 0], ddof=1)), 3, 1)


@pytest.mark.parametrize("runs", [[], [[1.0, 2.0]]])
def test_one_run_has_no_scatter(runs):
    """A single run says nothing about the next."""
    with pytest.raises(ValueError, match="needs 2 runs"):
        calibrated(runs)


@pytest.mark.parametrize("bad", [[1.0, 0.0, 1.0, 1.0], [1.0, math.nan, 1.0, 1.0], []])
def test_calibration_without_defined_ratios_is_refused(bad):
    """Zero, non-finite and empty inputs raise an error."""
    with pytest.raises(ValueError, match="above zero"):
        calibrated([bad, bad])


def test_fewer_trials_than_calibrated_scatter_more_and_more_do_not_scatter_less():
    """A run's mean of 3 trials scatters up to three times as much as one of 27."""
    of_many = Calibrated(0.01, 8, 27)
    assert of_many.apart((3, 3)) == pytest.approx(3 * of_many.apart((27, 27)))
    assert of_many.apart((27, 27)) < of_many.apart((3, 27)) < of_many.apart((3, 3))
    assert of_many.apart((1_000, 1_000)) == of_many.apart((27, 27))


def test_assumed_floor_stays_until_a_restart_was_measured():
    """Trials cannot show the effect of a restart, however many and however similar they are."""
    assert noise_floor(CALM * 10, CALM * 10) == Floor(near(changes.ASSUMED_PERCENT), "assumed")
    measured = noise_floor(CALM, CALM, Calibrated(0.0, 8, 4))
    assert measured == Floor(changes.LEAST_PERCENT, "least")


def test_trial_noise_is_added_to_an_assumed_floor():
    """It adds in quadrature, with an allowance for drift. A calibration already includes both."""
    wild = [10.0, 10.0, 12.0, 12.0]
    by_trials = noise_floor(wild, wild, Calibrated(0.0, 8, 4)).percent
    drift = changes.DRIFT_RATIO * math.log1p(by_trials / 100)
    both = math.hypot(drift, math.log1p(changes.ASSUMED_PERCENT / 100))
    assert noise_floor(wild, wild) == Floor(near(100 * math.expm1(both)), "assumed")


def test_largest_floor_counts():
    """The floor is the largest of trial noise, restart noise and the minimum."""
    wild, calmer = [10.0, 10.0, 12.0, 12.0], [10.0, 10.0, 10.5, 10.5]
    still = Calibrated(0.0, 8, 4)
    by_trials = noise_floor(calmer, wild, still)
    assert by_trials == noise_floor(wild, calmer, still)
    t_test = reference.ttest_ind(np.log(wild), np.log(calmer), equal_var=True)
    limits = t_test.confidence_interval(changes.FLOOR_CONFIDENCE)
    apart = (limits.high - limits.low) / 2
    assert by_trials == Floor(near(100 * math.expm1(apart)), "trials")
    assert noise_floor(calmer, wild, Calibrated(0.0001, 8, 4)) == by_trials
    restless = Calibrated(0.2, 8, 4)
    expected = Floor(near(restless.floor_percent((4, 4))), "calibrated")
    assert noise_floor(calmer, wild, restless) == expected
