"""Changes between two runs and their classification, checked against scipy and by simulation."""

import math
from typing import Any

import numpy as np
import pytest
from hypothesis import assume, given
from hypothesis import strategies as st
from scipy import stats as reference

from orchestration.analysis.changes import (
    Change,
    both_ways,
    calibrated,
    change,
    geometric_mean,
    judge,
    noise_floor,
)
from tests.orchestration.analysis.simulated_runs import Store, figures_of_run

per_trial = st.lists(st.floats(0.01, 1e5), min_size=2, max_size=12)
percents = st.floats(-90, 900)
near: Any = pytest.approx  # in the place of a float


def verdict(base, new, restarts):
    base_list, new_list = base.tolist(), new.tolist()
    floor = noise_floor(base_list, new_list, restarts)
    return judge(change(base_list, new_list), floor.percent)


@given(per_trial, per_trial)
def test_interval_is_that_of_welch_on_logarithms(base, new):
    """Estimate and interval are those of scipy's t-test with unequal variances."""
    assume(min(np.std(np.log(base)), np.std(np.log(new))) > 1e-6)
    expected = reference.ttest_ind(np.log(new), np.log(base), equal_var=False)
    limits = expected.confidence_interval(0.95)
    assume(max(abs(limits.low), abs(limits.high)) < math.log(1000))
    observed = change(base, new)
    ratio = np.mean(np.log(new)) - np.mean(np.log(base))
    assert observed.estimate == pytest.approx(100 * np.expm1(ratio), rel=1e-6, abs=1e-6)
    assert observed.low == pytest.approx(100 * np.expm1(limits.low), rel=1e-6, abs=1e-6)
    assert observed.high == pytest.approx(100 * np.expm1(limits.high), rel=1e-6, abs=1e-6)


@given(per_trial, per_trial)
def test_change_back_undoes_the_change(base, new):
    """Swapping BASE and NEW gives the reciprocal estimate and interval."""
    there, back = change(base, new), change(new, base)
    for forward, backward in ((there.low, back.high), (there.estimate, back.estimate)):
        assert (1 + forward / 100) * (1 + backward / 100) == pytest.approx(1, rel=1e-6)


@given(per_trial, per_trial, st.floats(0.001, 1000))
def test_change_does_not_depend_on_the_unit(base, new, factor):
    """Seconds or milliseconds: the change in percent is the same."""
    original = change(base, new)
    other = change([factor * value for value in base], [factor * value for value in new])
    assert (other.low, other.estimate, other.high) == pytest.approx(
        (original.low, original.estimate, original.high), rel=1e-5, abs=1e-5
    )


def test_equal_trials_have_a_change_of_no_width():
    """Runs without any spread neither divide by zero nor warn."""
    assert change([2.0, 2.0], [3.0, 3.0]) == Change(near(50), near(50), near(50))
    assert change([2.0, 2.0], [3.0, 3.0, 3.1]).low < 50 < change([2.0, 2.0], [3.0, 3.1]).high


def test_two_trials_that_differ_wildly_give_a_finite_interval():
    """The interval is uninformative, but can be written as JSON."""
    observed = change([0.001, 1e6], [0.001, 1e6])
    assert (observed.low, observed.high) == (pytest.approx(-99.9), pytest.approx(99_900))


@pytest.mark.parametrize(
    ("base", "new", "complaint"),
    [
        ([1.0], [1.0, 2.0], "2 trials"),
        ([1.0, 2.0], [1.0], "2 trials"),
        ([1.0, 0.0], [1.0, 2.0], "above zero"),
        ([1.0, 2.0], [1.0, -2.0], "above zero"),
        ([1.0, math.nan], [1.0, 2.0], "finite"),
        ([1.0, 2.0], [1.0, math.inf], "finite"),
    ],
)
def test_change_without_a_defined_ratio_is_refused(base, new, complaint):
    """One trial, zero, and what is not finite raise instead of giving a NaN."""
    with pytest.raises(ValueError, match=complaint):
        change(base, new)


def test_estimate_can_be_checked_by_hand():
    """It is the ratio of the geometric means, which are shown beside it."""
    base, new = [1.0, 4.0], [3.0, 12.0, 6.0]
    assert geometric_mean(base) == pytest.approx(2)
    assert geometric_mean(new) == pytest.approx(6)
    assert change(base, new).estimate == pytest.approx(200)


def test_interval_includes_measured_restart_noise():
    """It is never narrower than the restart noise, and is not widened if trials vary more."""
    calm = change([2.0, 2.0], [3.0, 3.0], math.log(1.1))
    assert calm == Change(near(150 / 1.1 - 100), near(50), near(65))
    assert change([2.0, 2.2], [3.0, 3.5], 0.001) == change([2.0, 2.2], [3.0, 3.5])


@pytest.mark.parametrize(
    ("low", "estimate", "high", "outcome"),
    [
        (1.0, 3.1, 9.0, "higher"),
        (1.0, 3.0, 9.0, "unclear"),
        (-9.0, -2.92, -1.0, "lower"),
        (-9.0, -2.91, -1.0, "unclear"),
        (-1.0, 2.0, 5.0, "within noise"),
        (-40.0, 2.0, 60.0, "within noise"),
        (0.0, 1.0, 2.0, "within noise"),
        (0.5, 1.0, 2.0, "unclear"),
    ],
)
def test_outcome_follows_from_estimate_interval_and_floor(low, estimate, high, outcome):
    """With a floor of 3%: beyond the floor, or within it with or without significance."""
    assert judge(Change(low, estimate, high), 3.0) == outcome


@pytest.mark.parametrize(
    ("low", "high", "outcome"),
    [
        (-4.7, 5.0, "no change"),
        (-4.8, 5.0, "within noise"),
        (-4.7, 5.1, "within noise"),
        (3.5, 4.5, "no change"),
        (3.5, 5.5, "higher"),
        (-40.0, 40.0, "within noise"),
    ],
)
def test_no_change_requires_the_whole_interval_within_the_margin(low, high, outcome):
    """A margin of 5% means that a change of 4% does not matter, even if it is significant."""
    observed = Change(low, (low + high) / 2, high)
    assert judge(observed, 3.0, 5.0) == outcome
    assert judge(observed, 3.0) != "no change"


@given(percents, percents, st.floats(0.1, 100), st.floats(0.1, 100))
def test_higher_floor_never_declares_more(first, second, f, g):
    """A change within one floor is also within any higher floor."""
    observed = Change(min(first, second), (first + second) / 2, max(first, second))
    declared = {"higher", "lower"}
    if judge(observed, max(f, g)) in declared:
        assert judge(observed, min(f, g)) == judge(observed, max(f, g))


MIRROR = {"higher": "lower", "lower": "higher"}
log_ratios = st.floats(-2, 2)


@given(log_ratios, log_ratios, st.floats(0.1, 300))
def test_outcome_is_mirrored_when_base_and_new_are_swapped(first, second, floor):
    """Lower becomes higher, and unclear stays unclear, for any floor."""
    low, high = sorted((first, second))
    ends = [size * math.log1p(floor / 100) for size in (-1, 0, 1)]
    # Beyond 12 digits, rounding decides on which side of a bound a value lies.
    assume(min(abs(at - end) for at in (low, (low + high) / 2, high) for end in ends) > 1e-12)
    there, back = of_logs(low, high), of_logs(-high, -low)
    for margin in (None, 30.0):
        outcome = judge(there, floor, margin)
        assert judge(back, floor, margin) == MIRROR.get(outcome, outcome)


def of_logs(low, high):
    """The change whose interval has these ends on the scale of logarithms."""
    return Change(*(100 * math.expm1(log) for log in (low, (low + high) / 2, high)))


def test_loss_beyond_a_floor_as_a_ratio_is_not_hidden():
    """Half the rate is beyond a floor of 60%, since twice the rate is."""
    assert judge(Change(-52.0, -50.0, -48.0), 60.0) == "lower"
    assert both_ways(25.0) == (pytest.approx(-20.0), 25.0)


def skewed(rng, shape):
    """P99s of 100 lognormal response times: skewness about 1."""
    return np.sort(rng.lognormal(0, 0.5, (*shape, 100)), axis=-1)[..., 98]


@pytest.mark.parametrize("trials", [3, 5, 10])
@pytest.mark.parametrize("spread", [1.0, 3.0])
def test_interval_of_a_change_covers_the_truth(trials, spread):
    """Of 2,000 pairs of runs, NEW with more spread or not, at least 93% hold the true change."""
    rng = np.random.default_rng(23)
    base = rng.lognormal(0, 0.04, (2_000, trials))
    new = rng.lognormal(math.log(1.1), 0.04 * spread, (2_000, trials))
    intervals = [
        change(base_run.tolist(), new_run.tolist())
        for base_run, new_run in zip(base, new, strict=True)
    ]
    assert sum(interval.low <= 10 <= interval.high for interval in intervals) / 2_000 >= 0.93


@pytest.mark.parametrize("trials", [3, 5, 10])
@pytest.mark.extended
def test_interval_of_skewed_percentiles_covers_the_truth(trials):
    """At least 93% too where the per-trial values are p99s of lognormal response times."""
    rng = np.random.default_rng(24)
    base, new = skewed(rng, (2_000, trials)), 1.1 * skewed(rng, (2_000, trials))
    intervals = [
        change(base_run.tolist(), new_run.tolist())
        for base_run, new_run in zip(base, new, strict=True)
    ]
    assert sum(interval.low <= 10 <= interval.high for interval in intervals) / 2_000 >= 0.93


# The median of the fastest of five delays varies most, so its change needs more samples.
@pytest.mark.parametrize(
    ("k", "writes", "trials", "calibrating"),
    [(1, 2_000, 20, 20), (2, 1_600, 10, 10), (3, 400, 10, 10), (4, 400, 10, 10), (5, 400, 10, 10)],
)
@pytest.mark.extended
def test_median_that_is_a_tenth_slower_is_declared(k, writes, trials, calibrating):
    """With delays of 0:20, 9 in 10 comparisons detect it (ten for each of five calibrations)."""
    rng = np.random.default_rng(41)
    stores = Store(writes=writes), Store(writes=writes, slowness=1.1)
    verdicts = []
    for _ in range(5):
        runs = (figures_of_run(stores[0], k, trials, rng)["p50"] for _ in range(calibrating))
        restarts = calibrated(run.tolist() for run in runs)
        for _ in range(10):
            base, new = (figures_of_run(store, k, trials, rng)["p50"] for store in stores)
            verdicts.append(verdict(base, new, restarts))
    assert verdicts.count("higher") >= 45, verdicts
