"""What one follower holds and lacks, by its own words."""

from typing import Any

import pytest

from kv_app.core.membership import BaseRecord, Config
from kv_app.core.messages import SeqRange, Welcome
from kv_app.replication.progress import Progress, common_prefix


def welcome(**fields):
    """Returns the welcome of a follower that holds the first 20 entries of epoch 2, and no base."""
    all_fields: dict[str, Any] = {
        "node_id": "f1",
        "start_id": "s",
        "cluster_id": "c",
        "epoch": 2,
        "contiguous": 20,
        "above": [],
        "incarnation": "life",
        "base_epoch": 0,
        "is_durable": True,
        "settled": 0,
        **fields,
    }
    return Welcome(**all_fields)


def base(position, forced=0):
    """Returns the base of epoch 3."""
    return BaseRecord(3, "leader", "life", Config((), 0, 0, 0), position, forced)


@pytest.mark.parametrize(
    ("told", "began_with", "kept"),
    [
        ({"base_epoch": 0, "settled": 5}, {"position": 9}, 0),  # it never held a base
        ({"base_epoch": 1, "settled": 5}, {"position": 9}, 5),
        ({"base_epoch": 1, "settled": 12}, {"position": 9}, 9),
        ({"base_epoch": 1, "settled": -1}, {"position": 9}, 0),
        ({"base_epoch": 1, "settled": 5}, {"position": 9, "forced": 2}, 0),  # may lack it
        ({"base_epoch": 2, "settled": 5}, {"position": 9, "forced": 2}, 5),  # has it in its base
        ({"base_epoch": 2, "settled": 5}, {"position": 9, "forced": 1}, 5),
    ],
)
def test_follower_keeps_what_is_in_every_later_base(told, began_with, kept):
    """All that it knew to be committed, unless an epoch after its own began by force."""
    assert common_prefix(welcome(**told), base(**began_with)) == kept


@pytest.mark.parametrize(
    ("told", "truncate_to", "lacks_from", "is_older_voter"),
    [
        ({"epoch": 3, "contiguous": 12}, None, 13, False),  # a learner of this epoch
        ({"epoch": 0, "contiguous": 0}, None, 1, False),
        ({"base_epoch": 2, "settled": 5}, 5, 6, True),
        ({"epoch": 0, "contiguous": 0, "base_epoch": 2}, 0, 1, True),  # it holds nothing but a base
    ],
)
def test_learner_is_given_the_base_once_it_holds_all_up_to_its_target(
    told, truncate_to, lacks_from, *, is_older_voter
):
    """A voter of an older epoch needs the base only, another one all that there was."""
    progress = Progress()
    progress.welcomed(welcome(**told), 3, base(position=9), last_seq=15)
    assert (progress.truncate_to, progress.is_older_voter) == (truncate_to, is_older_voter)
    target = 9 if is_older_voter else 15
    assert progress.held.contiguous == lacks_from - 1
    progress.acknowledged([SeqRange(lacks_from, target - 1)], last_seq=15)
    assert not progress.lacks_base_only
    progress.acknowledged([SeqRange(target, target)], last_seq=15)
    assert progress.lacks_base_only
    progress.is_base_sent = True
    assert not progress.lacks_base_only


def test_what_a_follower_holds_above_a_position_is_told_without_what_is_below():
    """What is committed needs no acknowledgment any more, and may be a whole log."""
    progress = Progress()
    progress.acknowledged([SeqRange(1, 4), SeqRange(6, 8), SeqRange(10, 10)], last_seq=10)
    assert progress.held_above(0) == [SeqRange(1, 4), SeqRange(6, 8), SeqRange(10, 10)]
    assert progress.held_above(6) == [SeqRange(7, 8), SeqRange(10, 10)]
    assert progress.held_above(10) == []


def test_log_of_another_epoch_counts_for_nothing_without_a_base_to_compare_it_with():
    """The same positions may hold other entries there."""
    progress = Progress()
    progress.welcomed(welcome(epoch=2), 3, None, last_seq=20)
    assert progress.held.max_seq == 0
