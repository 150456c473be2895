"""What clients have observed can order two writes whose times do not."""

import pytest

from orchestration.histories.judgment import Model, hints, judge
from orchestration.histories.operation import Kind, Operation, Outcome, Verdict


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
