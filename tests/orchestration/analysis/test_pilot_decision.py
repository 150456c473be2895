"""The pilot's decisions, against a model of a machine."""

import math

from hypothesis import given
from hypothesis import strategies as st

from orchestration.analysis.pilot import COMFORTABLE, LIMIT, MOST_TRIALS, Choice, Step, decide

RATES = (260.0, 130.0, 60.0, 25.0, 10.0)


def capacities(lowest):
    """For each probe, the rate at which its results become invalid."""
    return st.lists(st.floats(lowest, 5_000), min_size=1, max_size=4)


def machine(capacities_per_s):
    """Strain grows with the rate, and twice the capacity is an overload."""

    def strain_of(step, _number):
        strain = step.rate_per_s / capacities_per_s[step.probe]
        return strain if strain < 2 else math.inf

    return strain_of


def piloted(probes, strain_of):
    steps, strains = [], []
    while isinstance(step := decide(RATES, probes, strains), Step):
        strains.append(strain_of(step, len(steps)))
        steps.append(step)
    return step, steps


@given(capacities(RATES[-1]))
def test_a_steady_machine_gets_the_highest_rate_that_every_probe_sustains(capacities_per_s):
    choice, _ = piloted(len(capacities_per_s), machine(capacities_per_s))
    highest = max(rate for rate in RATES if rate / min(capacities_per_s) <= LIMIT)
    assert choice == Choice(highest, is_sustained=True)


@given(capacities(RATES[0] / COMFORTABLE + 1))
def test_a_fast_machine_needs_one_trial_per_probe(capacities_per_s):
    _, steps = piloted(len(capacities_per_s), machine(capacities_per_s))
    assert steps == [Step(probe, RATES[0]) for probe in range(len(capacities_per_s))]


@given(capacities(RATES[0] / COMFORTABLE + 1), st.integers(0, 3), st.floats(min_value=0))
def test_one_disturbed_trial_does_not_change_the_default(capacities_per_s, disturbed, strain):
    steady = machine(capacities_per_s)
    choice, _ = piloted(
        len(capacities_per_s),
        lambda step, number: strain if number == disturbed else steady(step, number),
    )
    assert choice == Choice(RATES[0], is_sustained=True)


@given(
    st.integers(1, 12),
    st.lists(st.sampled_from([0.1, 0.9, 1.2, 4.0, math.inf]), min_size=MOST_TRIALS),
)
def test_any_results_end_within_the_limits(probes, strains):
    choice, steps = piloted(probes, lambda _, number: strains[number])
    assert len(steps) <= MOST_TRIALS
    assert {choice.rate_per_s, *(step.rate_per_s for step in steps)} <= {*RATES}
    if choice.is_sustained:
        valid = [step for step, strain in zip(steps, strains, strict=False) if strain <= LIMIT]
        proven = {step.probe for step in valid if step.rate_per_s >= choice.rate_per_s}
        assert proven == {*range(probes)}


def test_a_rate_that_is_only_sometimes_valid_is_rejected():
    assert decide(RATES, 1, [0.9, 1.1, 0.9]) == Step(0, 130.0)


def test_the_default_stays_if_lower_rates_do_not_help():
    assert piloted(2, lambda *_: 1.4)[0] == Choice(260.0, is_sustained=False)


def test_the_floor_is_chosen_if_every_rate_overloads():
    assert piloted(2, lambda *_: math.inf)[0] == Choice(10.0, is_sustained=False)
