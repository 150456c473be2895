"""What clients have observed can order two writes whose times do not."""

import pytest

from orchestration.histories.judgment import Model, hints, judge
from orchestration.histories.operation import Kind, Operation, Outcome, Verdict
from tests.orchestration.histories.small import random_history


def op(process, kind, value, times, **fields):
    start_ns, end_ns = times
    fields = {"outcome": Outcome.OK, "start_ns": start_ns, "end_ns": end_ns} | fields
    return Operation(process=process, kind=Kind(kind), value=value, **fields)


TIMED_OUT = op(1, "write", "a", (0, 1), outcome=Outcome.UNKNOWN)


@pytest.mark.parametrize(
    ("others", "lost"),
    [
        ([op(2, "read", "a", (2, 3)), op(2, "write", "b", (4, 5))], 1),
        ([op(2, "cas", "b", (4, 5), expected="a")], 1),
        ([op(2, "write", "b", (4, 5))], 0),
        ([op(2, "cas", "b", (4, 5), expected="a"), op(4, "write", "a", (3, 7))], 0),
    ],
)
def test_write_is_lost_if_the_final_value_was_seen_before_it(others, lost):
    final = op(3, "read", "a", (8, 9), is_final=True)
    assert len(judge([TIMED_OUT, *others, final]).endings.lost) == lost


@pytest.mark.parametrize(("kind", "between"), [("write", "b"), ("delete", None)])
def test_session_cannot_return_to_a_value_that_was_written_once(kind, between):
    writes = [op(1, "write", "a", (0, 2)), op(2, kind, between, (1, 3))]
    reads = [op(3, "read", value, (at, at + 1)) for at, value in ((4, "a"), (6, between), (8, "a"))]
    assert judge([*writes, *reads], Model.SESSION).verdict is Verdict.VIOLATED
    again = op(4, "write", "a", (7, 8))
    assert judge([*writes, again, *reads], Model.SESSION).verdict is Verdict.VALID


def test_overlapping_operations_of_one_process_get_a_hint():
    history = [op(1, "write", "a", (0, 10)), op(1, "read", None, (2, 3))]
    (hint,) = hints(history, judge(history, Model.SESSION).witness)
    assert "separate process" in hint


CONCURRENT = [op(1, "write", "a", (0, 3)), op(2, "write", "b", (0, 2))]
CROSSED = [*CONCURRENT, op(1, "read", "b", (4, 5)), op(2, "read", "a", (4, 5))]


def test_clients_cannot_each_read_only_the_write_of_the_other():
    """Whichever write is newer, its client has missed it. Unique values need no steps."""
    later = [op(3, "write", at, (at, at)) for at in range(10, 200)]
    judgment = judge([*CROSSED, *later], Model.SESSION, steps=0)
    assert (judgment.verdict, judgment.witness) == ("violated", CROSSED)


def test_witness_stays_long_if_shrinking_runs_out_of_steps(monkeypatch):
    monkeypatch.setattr("orchestration.histories.precedence._SHRINKING_STEPS", -100)
    history = [*CROSSED, op(3, "write", "c", (9, 9))]
    assert judge(history, Model.SESSION).witness == history


def test_concurrent_write_is_lost_if_a_read_shows_that_it_was_last():
    history = [*CONCURRENT, op(3, "read", "b", (4, 5)), op(4, "read", "a", (8, 9), is_final=True)]
    assert judge(history).endings.lost == [CONCURRENT[1]]
    assert judge(history, Model.SESSION).verdict == "valid"


@pytest.mark.parametrize("is_final", [False, True])
def test_search_that_runs_out_of_steps_does_not_pass(is_final):
    history = [*CONCURRENT, op(3, "write", "a", (0, 2))]
    history.append(op(4, "read", "a", (8, 9), is_final=is_final))
    judgment = judge(history, Model.SESSION, steps=0)
    assert judgment.verdict == "unknown"
    assert "step limit" in judgment.reason
    assert judge(history, Model.SESSION).verdict == "valid"


def test_positions_of_a_session_need_not_follow_real_time():
    """A write is read, lost in a failover, and retried after another write."""
    history = [
        op(1, "write", "a", (0, 9), position=(2, 2)),
        op(2, "read", "a", (1, 2)),
        op(2, "write", "b", (4, 5), position=(2, 1)),
        op(2, "read", "a", (10, 11)),
    ]
    assert judge(history, Model.SESSION).verdict == "valid"


def test_long_session_history_with_repeated_values_is_decided():
    history = random_history(4_000, keys=4, clients=10, values=5)
    assert judge(history, Model.SESSION, steps=40_000).verdict == "valid"


@pytest.mark.parametrize(
    "history",
    [
        [op(1, "write", 0, (0, 1)), op(1, "read", 0, (2, 3)), op(1, "append", "a", (4, 5))],
        [
            op(1, "append", "a", (0, 1), outcome=Outcome.UNKNOWN),
            op(2, "cas", "b", (0, 1), expected="a", outcome=Outcome.UNKNOWN),
            op(3, "read", "b", (2, 3)),
        ],
    ],
    ids=["zero is a value", "only an unknown compare-and-set saw the append"],
)
def test_valid_history_with_appends_passes(history):
    assert judge(history).verdict == "valid"


def test_lowest_position_may_be_that_of_an_unknown_write_of_the_initial_value():
    history = [
        TIMED_OUT,
        op(2, "delete", None, (0, 1), outcome=Outcome.UNKNOWN),
        op(3, "read", None, (2, 3)),
        op(3, "read", "a", (4, 5), position=(2,)),
    ]
    assert judge(history, Model.SERIALIZABLE, initial="a").verdict == "valid"


def test_final_read_cannot_show_a_write_at_another_position():
    write = op(1, "write", "a", (0, 1), position=(1,))
    final = op(2, "read", "a", (8, 9), position=(2,), is_final=True)
    history = [write, op(1, "read", "a", (2, 3)), final]
    assert judge(history, Model.SERIALIZABLE).verdict == "violated"


def test_final_read_before_the_last_write_has_ended_shows_no_loss():
    assert not judge([*CONCURRENT, op(3, "read", None, (1, 2), is_final=True)]).endings.lost


def test_unknown_write_may_vanish_after_it_was_read_during_the_last_writes():
    writes = [TIMED_OUT, op(2, "write", "b", (0, 9)), op(3, "write", "c", (0, 9))]
    reads = [op(4, "read", value, (at, at)) for at, value in enumerate("baa", 1)]
    final = op(5, "read", "b", (20, 21), is_final=True)
    assert judge([*writes, *reads, final]).verdict == "valid"
