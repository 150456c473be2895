"""Strict serializability by positions: the cases that are easy to get wrong."""

import pytest

from orchestration.histories.operation import Verdict
from orchestration.histories.order import check_order
from orchestration.histories.register import check_register
from tests.orchestration.histories.small import did

VALID, VIOLATED, UNKNOWN = Verdict.VALID, Verdict.VIOLATED, Verdict.UNKNOWN


def put(value, at, position, **more):
    """A write that took one moment, at a position."""
    return did("write", value, at, at, position=(position,), **more)


def got(value, at, position, **more):
    return did("read", value, at, at, position=position and (position,), **more)


DELETE = did("delete", None, 2, None, outcome="unknown")
# Two writes at once that had no response.
BATCH = [did("write", 1, 5, None, outcome="unknown", key=key, process=7) for key in ("a", "b")]


@pytest.mark.parametrize(
    ("history", "verdict"),
    [
        # Delete, put, delete: absent before, between and after.
        (
            [
                got(None, 0, None),
                put(1, 1, 1),
                did("delete", None, 2, 2, position=(2,)),
                got(None, 3, None),
                put(2, 4, 3),
                got(2, 5, 3),
                did("delete", None, 6, 6, position=(4,)),
                got(None, 7, 4),
            ],
            VALID,
        ),
        # No value after a put that no delete followed.
        ([put(1, 1, 1), got(None, 2, None)], VIOLATED),
        # A delete that is forgotten explains it, if it began before the read had ended.
        ([put(1, 1, 1), did("delete", None, 5, 6, position=(2,)), got(None, 2, None)], VIOLATED),
        # Equal times are simultaneous.
        ([put(1, 1, 1), got(None, 1, None)], VALID),
        # An unknown write that is read much later, and then its older neighbour.
        (
            [
                did("write", 1, 0, None, outcome="unknown"),
                put(2, 10, 1),
                got(1, 99, 2),
                got(2, 100, 1),
            ],
            VIOLATED,
        ),
        # Two writes at one position.
        ([put(1, 1, 1), put(2, 2, 1, process=1)], VIOLATED),
        # A write that was sent again, whose response reports an older epoch's position.
        (
            [
                did("write", 1, 0, 50, position=(1, 7)),
                did("write", 2, 10, 20, position=(2, 8)),
                did("read", 2, 60, 61, position=(2, 8)),
            ],
            VALID,
        ),
        # A batch that names a key twice: the later one counts.
        ([put(1, 1, 1), put(2, 1, 1), got(2, 2, 1)], VALID),
        # A batch without a response, of which one key was seen, and then the other was not.
        (
            [
                put(0, 1, 1, key="a"),
                put(0, 1, 1, key="b"),
                did("write", 1, 5, None, outcome="unknown", key="a", process=7),
                did("write", 1, 5, None, outcome="unknown", key="b", process=7),
                got(1, 10, 2, key="a", process=8),
                got(0, 11, 1, key="b", process=8),
            ],
            VIOLATED,
        ),
        # Two keys of such a batch were seen, at different positions.
        ([*BATCH, got(1, 10, 2, key="a"), got(1, 11, 3, key="b")], UNKNOWN),
        # It may have been another write that was seen.
        (
            [
                *BATCH,
                did("write", 1, 6, None, outcome="unknown", key="a", process=8),
                got(1, 10, 2, key="a"),
            ],
            UNKNOWN,
        ),
        # Another write has the position at which the batch was seen.
        ([*BATCH, put(5, 7, 2, key="b", process=9), got(1, 10, 2, key="a")], VIOLATED),
        # A write without a position.
        ([did("write", 1, 0, 1), got(1, 2, 1)], UNKNOWN),
        # A read without one saw the only write of its value, or one of two.
        ([put(1, 1, 1), got(1, 2, None)], VALID),
        ([put(1, 1, 1), put(1, 2, 2), got(1, 3, None)], UNKNOWN),
        # Two values at one position, and another one than was written there.
        ([put(1, 1, 1), got(1, 2, 1), got(2, 3, 1)], VIOLATED),
        ([put(1, 1, 1), got(2, 2, 1)], VIOLATED),
        # Several reads may have seen a later delete, and not all combinations are tried.
        (
            [
                did("delete", None, 1, 5, key="a", position=(2,), process=2),
                did("read", None, 12, 14, key="a", process=3),
                did("read", None, 6, 7, key="b", process=5),
                did("delete", None, 8, 11, key="b", position=(3,), process=7),
                did("read", None, 10, 13, key="a", process=8),
                did("delete", None, 7, 9, key="b", position=(4,), process=9),
            ],
            UNKNOWN,
        ),
        # The position of a lost, under-acknowledged write is used again.
        ([put(1, 1, 1, outcome="under_acknowledged"), put(2, 2, 1), got(2, 3, 1)], VALID),
        # An unknown delete explains a read of no value, but not that the value returns.
        ([put(1, 1, 1), DELETE, got(None, 3, None)], VALID),
        ([put(1, 1, 1), DELETE, got(None, 3, None), got(1, 4, 1)], VIOLATED),
        # The batch was seen, although an earlier unknown write has the same value.
        (
            [
                did("write", 1, 4, None, outcome="unknown", key="a", process=8),
                *BATCH,
                got(1, 10, 2, key="a"),
                got(1, 11, 2, key="b"),
            ],
            UNKNOWN,
        ),
        # A read of what had failed.
        ([did("write", 1, 0, 1, outcome="failed"), got(1, 2, 1)], VIOLATED),
        # Half a batch was seen: one key with it, then the other without.
        (
            [
                put(1, 1, 1, key="a"),
                put(1, 1, 1, key="b"),
                put(2, 5, 2, key="a", process=7),
                put(2, 5, 2, key="b", process=7),
                did("read", 2, 4, 5, key="a", position=(2,), process=8),
                did("read", 1, 6, 7, key="b", position=(1,), process=8),
            ],
            VIOLATED,
        ),
    ],
)
def test_rule_of_versions(history, verdict):
    """The cases that are easy to get wrong."""
    assert check_order(history).verdict is verdict


def test_witness_of_a_stale_read_is_three_operations():
    """The version that was seen, the one that had replaced it, and the read."""
    history = [put(value, value, value) for value in range(1, 500)]
    witness = check_order([*history, got(7, 1_000, 7)]).witness
    assert witness is not None
    assert len(witness.operations) <= 3
    assert got(7, 1_000, 7) in witness.operations


@pytest.mark.parametrize("order", [1, -1])
def test_contradiction_is_found_wherever_it_stands_among_many_keys(order):
    """Most operations come after it, on other keys, and contradict nothing."""
    stale = [put(1, 1, 1, key="b"), put(2, 2, 2, key="b"), got(1, 3, 1, key="b")]
    later = [put(value, value, value, key="a") for value in range(10, 500)]
    findings = check_order([*later, *stale][::order])
    assert findings.verdict is VIOLATED
    assert findings.witness is not None
    assert findings.witness.operations == stale[1:]


def test_hot_key_needs_no_search_if_positions_are_reported():
    """50 clients that write and delete one key all the time: no search would end."""
    history = []
    for number in range(1, 4_000):
        kind = "delete" if number % 3 == 0 else "write"
        value = None if kind == "delete" else number % 5
        history.append(
            did(kind, value, number, number + 50, position=(number,), process=number % 50)
        )
        history.append(did("read", value, number, number + 51, position=(number,), process=99))
    assert check_register(history, steps=0).verdict is VALID


@pytest.mark.parametrize("outcome", ["unknown", "failed"])
def test_unseen_writes_cost_no_search(outcome):
    """Many unanswered writes at the end, half of all writes failed, or only timeouts."""
    end = None if outcome == "unknown" else 9_999
    lost = [
        did("write", number % 3, 2_000 + number, end and end + number, outcome=outcome)
        for number in range(2_000)
    ]
    seen = [put(value, value, value) for value in range(1, 2_000)]
    assert check_register([*seen, got(1_999, 1_999, 1_999), *lost], steps=0).verdict is VALID
    assert check_order([*seen, got(1_999, 1_999, 1_999), *lost]).verdict is VALID
    assert check_register(lost, steps=0).verdict is VALID


def test_read_that_may_have_seen_an_unknown_delete_is_undecided_at_the_step_limit():
    history = [
        did("write", "a", start=0, end=1, process=0, position=(1,)),
        did("delete", None, start=2, end=None, process=1, outcome="unknown"),
        did("delete", None, start=3, end=None, process=2, outcome="unknown"),
        did("read", None, start=4, end=5, process=0),
    ]
    assert check_order(history).verdict == "valid"
    assert check_order(history, steps=0).verdict == "unknown"
