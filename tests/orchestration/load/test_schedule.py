"""Schedules: the planned rate, reproducible by seed, and shared without loss or doubling."""

import heapq
import itertools

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestration.load.contract.plan import NS_PER_S, LoadPlan, Share
from orchestration.load.contract.workload import arrival_offsets_ns, sent_arrivals

plans = st.builds(
    LoadPlan,
    rate_per_s=st.floats(min_value=0.5, max_value=5_000),
    arrivals=st.sampled_from(("constant", "poisson")),
    warmup_s=st.floats(min_value=0, max_value=0.2),
    duration_s=st.floats(min_value=0.01, max_value=0.5),
    seed=st.integers(min_value=0, max_value=2**63 - 1),
)


@settings(deadline=None)
@given(plans, st.integers(min_value=1, max_value=5))
def test_arrivals_shared_by_processes_are_those_of_one(plan, processes):
    """However many processes offer a plan, together they offer the same arrivals."""
    alone = list(arrival_offsets_ns(plan, Share()))
    shares = [arrival_offsets_ns(plan, Share(index, processes)) for index in range(processes)]
    assert list(heapq.merge(*shares)) == alone


@settings(deadline=None)
@given(plans, st.integers(min_value=1, max_value=5), st.randoms(use_true_random=False))
def test_shares_that_are_sent_cover_the_whole_plan(plan, processes, random):
    """Each arrival of the plan is in the list of one process: none twice, none missing.

    An arrival that was dropped is in no list.
    """
    alone = list(arrival_offsets_ns(plan, Share()))
    sent, unsent = [], []
    for index in range(processes):
        share = Share(index, processes)
        own = list(arrival_offsets_ns(plan, share))
        dropped = [number for number in range(len(own)) if random.random() < 0.2]
        spans = sent_arrivals(share, len(own), dropped)
        numbers = [number for span in spans for number in range(*span)]
        assert [alone[number] for number in numbers] == [
            offset_ns for number, offset_ns in enumerate(own) if number not in dropped
        ]
        sent += numbers
        unsent += [index + number * processes for number in dropped]
    assert sorted(sent + unsent) == list(range(len(alone)))


@settings(deadline=None)
@given(plans)
def test_arrivals_are_ordered_and_end_with_the_plan(plan):
    """Arrivals never go back in time and none is due at or after the plan's end."""
    offsets_ns = list(arrival_offsets_ns(plan, Share()))
    assert offsets_ns == sorted(offsets_ns)
    assert plan.end_ns is not None
    assert all(0 <= offset_ns < plan.end_ns for offset_ns in offsets_ns)


@settings(deadline=None)
@given(plans)
def test_arrivals_drawn_twice_are_equal(plan):
    assert list(arrival_offsets_ns(plan, Share())) == list(arrival_offsets_ns(plan, Share()))


@pytest.mark.parametrize("rate_per_s", [0.7, 260, 49_999.9])
def test_constant_arrivals_do_not_drift(rate_per_s):
    """A sum of so many intervals would be off by more than a nanosecond."""
    plan, index = LoadPlan(rate_per_s=rate_per_s), 300_000
    offset_ns = next(itertools.islice(arrival_offsets_ns(plan, Share()), index, None))
    assert offset_ns == pytest.approx(index * NS_PER_S / rate_per_s, abs=1)


@given(st.integers(1, 200), st.integers(0, 2**32), st.floats(0, 3))
def test_a_trial_with_random_arrivals_sends_exactly_its_rate(rate_per_s, seed, warmup_s):
    plan = LoadPlan(
        rate_per_s=rate_per_s, arrivals="poisson", warmup_s=warmup_s, duration_s=2, seed=seed
    )
    offsets_ns = arrival_offsets_ns(plan, Share())
    assert sum(offset_ns >= plan.warmup_ns for offset_ns in offsets_ns) == 2 * rate_per_s


@pytest.mark.parametrize("duration_s", [0, 40])
def test_poisson_gaps_have_the_rate_and_an_exponentials_spread(duration_s):
    """Over 40,000 arrivals the gaps' mean and standard deviation are both 1 / rate."""
    plan = LoadPlan(rate_per_s=1000, arrivals="poisson", seed=7, duration_s=duration_s)
    offsets_ns = list(itertools.islice(arrival_offsets_ns(plan, Share()), 40_001))
    gaps_s = [(late - early) / NS_PER_S for early, late in itertools.pairwise(offsets_ns)]
    mean_s = sum(gaps_s) / len(gaps_s)
    deviation_s = (sum((gap_s - mean_s) ** 2 for gap_s in gaps_s) / len(gaps_s)) ** 0.5
    # Five standard errors of each.
    assert mean_s == pytest.approx(0.001, rel=5 / 200)
    assert deviation_s == pytest.approx(0.001, rel=5 * 2**0.5 / 200)


def test_arrivals_of_another_seed_differ():
    first, second = (
        list(arrival_offsets_ns(LoadPlan(arrivals="poisson", duration_s=1, seed=seed), Share()))
        for seed in (1, 2)
    )
    assert first != second


def test_total_requests_ends_an_open_loop():
    plan = LoadPlan(rate_per_s=1000, duration_s=10, total_requests=7)
    shares = [list(arrival_offsets_ns(plan, Share(index, 2))) for index in range(2)]
    assert [len(share) for share in shares] == [4, 3]
