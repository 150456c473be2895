"""The electors: the nodes that must agree to begin an epoch."""

from itertools import combinations

import pytest

from kv_app.core.membership import (
    Member,
    confirmations_of,
    electors_of,
    has_majority,
    majority_of,
)

SIZES = range(1, 8)


def members(number):
    """So many members; the first one led first."""
    return tuple(Member(f"n{index}", f"http://n{index}") for index in range(number))


@pytest.mark.parametrize("number", SIZES)
def test_electors_are_odd_in_number_and_only_the_first_leader_may_be_left_out(number):
    """An even number of members could be parted in two halves that both wait."""
    electors = electors_of(members(number))
    assert len(electors) % 2 == 1
    left_out = {member.url for member in members(number)} - set(electors)
    assert left_out <= {"http://n0"}


@pytest.mark.parametrize("number", SIZES)
def test_two_majorities_have_an_elector_in_common(number):
    """So two epochs that open have a node that was sealed for the later one."""
    everyone = members(number)
    urls = [member.url for member in everyone]
    for size in range(1, number + 1):
        for some in combinations(urls, size):
            others = set(urls) - set(some)
            assert not (has_majority(everyone, some) and has_majority(everyone, others))
    assert has_majority(everyone, urls)


@pytest.mark.parametrize("number", SIZES)
def test_majority_is_the_least_number_of_electors_that_is_enough(number):
    """One less is none."""
    electors = electors_of(members(number))
    enough = majority_of(number)
    assert has_majority(members(number), electors[:enough])
    assert not has_majority(members(number), electors[: enough - 1])


@pytest.mark.parametrize("number", SIZES[1:])
def test_every_promotion_seals_one_of_those_that_confirm(number):
    """Followers that confirm a leader, and those sealed without it, are never apart."""
    followers = number - 1
    for floor in range(1, followers + 1):
        sealed = max(followers - floor + 1, majority_of(number))
        assert confirmations_of(floor, followers) + sealed > followers


def test_nobody_has_to_confirm_a_leader_alone():
    """And with a floor of 0 nobody can: whoever asks has to know that."""
    assert confirmations_of(0, 0) == confirmations_of(0, 5) == 0
