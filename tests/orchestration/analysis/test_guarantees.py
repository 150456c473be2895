"""Guarantees agree with an enumeration of all acknowledging sets and all failures."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.analysis.guarantees import Layout, QuorumSetting, guarantees
from tests.orchestration.analysis import enumeration

ZONES = st.sampled_from(["", "a", "b", "c"])


@st.composite
def layouts_with_k(draw):
    zones = draw(st.lists(ZONES, min_size=1, max_size=6))
    counted = draw(st.none() | st.frozensets(st.integers(0, len(zones) - 1), min_size=1))
    layout = Layout(zones, draw(ZONES), counted, draw(st.booleans()))
    return layout, draw(st.integers(0, layout.counted_followers()))


@given(layouts_with_k())
def test_tolerated_failures_are_the_most_that_always_hold(case):
    layout, k = case
    claimed = guarantees(layout, k)
    assert claimed.failures_without_loss == enumeration.failures_without_loss(layout, k)
    assert claimed.failures_without_blocking == enumeration.failures_without_blocking(layout, k)


@given(layouts_with_k())
def test_every_zone_failure_is_as_enumerated(case):
    layout, k = case
    claimed = guarantees(layout, k).zones
    assert {failure.zone for failure in claimed} == {layout.leader_zone, *layout.zones} - {""}
    for failure in claimed:
        failed = enumeration.nodes_in(layout, failure.zone)
        assert failure.keeps_writes == enumeration.keeps_writes(layout, k, failed)
        assert failure.accepts_writes == enumeration.accepts_writes(layout, k, failed)


def test_two_data_centres_of_two_nodes_cannot_have_both_guarantees():
    layout = Layout(["a", "b", "b"], "a")
    at_one, at_two = guarantees(layout, 1).zones, guarantees(layout, 2).zones
    assert (at_one[0].keeps_writes, at_one[1].accepts_writes) == (False, True)
    assert (at_two[0].keeps_writes, at_two[1].accepts_writes) == (True, False)


@pytest.mark.parametrize(
    ("k", "without_loss", "without_blocking"), [(0, 0, 3), (1, 0, 2), (2, 1, 1)]
)
def test_receiver_that_cannot_be_promoted_adds_availability_but_no_durability(
    k, without_loss, without_blocking
):
    guaranteed = QuorumSetting(k, followers=("a", "b"), others=("archiver",)).guarantees
    assert guaranteed.failures_without_loss == without_loss
    assert guaranteed.failures_without_blocking == without_blocking
