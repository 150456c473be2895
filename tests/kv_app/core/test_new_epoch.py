"""Whether the nodes that were sealed surely hold all that was acknowledged."""

from copy import replace
from itertools import chain, combinations

import pytest

from kv_app.core.calls import Sealed
from kv_app.core.membership import BaseRecord, Config, Member, has_majority
from kv_app.core.new_epoch import check_seal_quorum, next_config


def members(number):
    """So many members; the first one led first."""
    return tuple(Member(f"n{index}", f"http://n{index}") for index in range(number))


def base_of(number, floor, epoch=1, leader=0):
    """The base of a cluster of so many members."""
    config = Config(members(number), floor, floor, floor)
    return BaseRecord(epoch, f"n{leader}", f"life {leader}", config)


def sealed(number, base, *, life=None, config=None, config_seq=0):
    """What a member answers to a seal."""
    epoch = base.epoch if base is not None and config_seq else 0
    return Sealed(
        f"n{number}", life or f"life {number}", base, config, epoch, config_seq, 0, 0, 0, []
    )


def answers(base, numbers):
    """What some members answer that all hold a base."""
    return {f"http://n{number}": sealed(number, base) for number in numbers}


@pytest.mark.parametrize("followers", range(1, 6))
def test_who_is_enough_meets_every_set_that_may_have_acknowledged(followers):
    """Against the obvious model: every set of f followers, for every set of survivors."""
    number = followers + 1
    for floor in range(1, followers + 1):
        base = base_of(number, floor)
        quorums = [set(some) for some in combinations(range(1, number), floor)]
        for some in powerset(range(number)):
            verdict = check_seal_quorum(members(number), answers(base, some))
            meets_all = 0 in some or all(quorum & set(some) for quorum in quorums)
            is_majority = has_majority(members(number), [f"http://n{index}" for index in some])
            assert verdict.is_sufficient is (bool(some) and meets_all and is_majority), (
                floor,
                some,
            )
            missing = {f"http://n{index}" for index in range(number) if index not in some}
            assert set(verdict.missing) == missing


def powerset(numbers):
    some = list(numbers)
    return chain.from_iterable(combinations(some, size) for size in range(len(some) + 1))


def test_floor_of_0_needs_the_leader_itself():
    """Asynchronous replication: nobody else need have anything."""
    base = base_of(6, 0)
    verdict = check_seal_quorum(members(6), answers(base, range(1, 6)))
    assert "with k=0" in verdict.reason
    assert check_seal_quorum(members(6), answers(base, range(6))).is_sufficient


def test_leader_that_lost_its_data_since_is_no_leader_and_no_follower():
    """It holds what it was given again, not what it took."""
    base = base_of(4, 1)
    some = answers(base, (1, 2))
    some["http://n0"] = sealed(0, base, life="another life")
    verdict = check_seal_quorum(members(4), some)
    assert not verdict.is_sufficient
    assert "3 required" in verdict.reason


def test_learners_count_nowhere():
    """They have forgotten what they acknowledged, and what they promised."""
    base = base_of(4, 3)
    some = answers(base, (1,)) | {f"http://n{index}": sealed(index, None) for index in (2, 3)}
    verdict = check_seal_quorum(members(4), some)
    assert verdict.voters == ("http://n1",)
    assert not verdict.is_sufficient


def test_founder_without_its_base_is_a_voter_with_an_empty_log_until_it_loses_its_life():
    """It has acknowledged nothing, and keeps what it promised: else nobody could begin anew.

    The leader may be lost in the moment in which the cluster is made.
    """
    founders = {f"http://n{index}": f"life {index}" for index in (1, 2, 3)}
    base = replace(base_of(4, 3), founders=founders)
    some = answers(base, (1,)) | {f"http://n{index}": sealed(index, None) for index in (2, 3)}
    verdict = check_seal_quorum(members(4), some)
    assert set(verdict.voters) == {"http://n1", "http://n2", "http://n3"}
    assert (verdict.base, verdict.config) == (base, base.config)
    assert verdict.is_sufficient
    some["http://n3"] = sealed(3, None, life="another")
    assert set(check_seal_quorum(members(4), some).voters) == {"http://n1", "http://n2"}
    del some["http://n1"]  # nobody is left who knows of the founding
    assert check_seal_quorum(members(4), some).base is None


def test_strangers_count_nowhere():
    """A node that is not a member was never asked to acknowledge."""
    base = base_of(4, 3)
    some = answers(base, (1,)) | {f"http://x{index}": sealed(index, base) for index in (2, 3)}
    assert check_seal_quorum(members(4), some).voters == ("http://n1",)


def test_the_newest_base_decides_opened_or_not():
    """An epoch that never opened may have: nobody can tell from outside."""
    old, new = base_of(6, 5), base_of(6, 1, epoch=2, leader=1)
    some = answers(old, (2, 3, 4)) | {"http://n1": sealed(1, new)}
    verdict = check_seal_quorum(members(6), some)
    assert verdict.base == new
    assert verdict.is_sufficient  # n1 led epoch 2 and still has what it took
    without = answers(old, (3, 4)) | {"http://n2": sealed(2, new)}
    assert not check_seal_quorum(members(6), without).is_sufficient


def test_the_last_configuration_that_anybody_holds_decides():
    """Also one that was never committed: it may have been in force."""
    base = base_of(6, 3)
    lowered = Config(members(6), 1, 1, 1)
    some = answers(base, (1, 2))
    some["http://n3"] = sealed(3, base, config=lowered, config_seq=9)
    verdict = check_seal_quorum(members(6), some)
    assert verdict.config == lowered
    assert "5 required" in verdict.reason


def test_configuration_of_an_older_epoch_does_not_count():
    """The base of the new one has its own."""
    base = base_of(4, 2, epoch=2, leader=1)
    older = base_of(4, 1)
    some = answers(base, (1, 2))
    some["http://n3"] = sealed(3, older, config=Config(members(4), 1, 1, 1), config_seq=9)
    assert check_seal_quorum(members(4), some).config == base.config


@pytest.mark.parametrize(
    ("wanted", "asked", "others", "begins"),
    [
        (3, None, 5, 3),
        (3, None, 2, 2),
        (3, 1, 5, 1),
        (3, 5, 4, 4),
        (0, None, 5, 0),
        (2, None, 0, 0),
    ],
)
def test_new_epoch_begins_with_no_more_than_who_was_sealed(wanted, asked, others, begins):
    """Otherwise the survivors could never write. The requested quorum is remembered."""
    old = Config(members(6), 1, 1, wanted)
    new = next_config(old, others, asked)
    assert (new.write_quorum, new.floor) == (begins, begins)
    assert new.wanted == (wanted if asked is None else asked)
    assert new.members == old.members
