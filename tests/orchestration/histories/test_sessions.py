"""Session guarantees and stale reads, checked against a brute-force count."""

import pytest
from hypothesis import given

from orchestration.histories.operation import Verdict
from orchestration.histories.sessions import check_sessions
from tests.orchestration.histories.small import did, is_older, sessions


def origin_of(read, history):
    writes = (op for op in history if op.is_write and op.value == read.value)
    return next((op for op in writes if op.start_ns <= read.done_by_ns), None)


@given(sessions())
def test_reads_are_counted_as_by_definition(history):
    """Each read is compared with each write, and with each earlier read of its process."""
    reads = [op for op in history if not op.is_write and not op.is_final]
    explained = [op for op in reads if op.value is None or origin_of(op, history)]
    writes = [op for op in history if op.is_write and op.is_ok]
    stale = own = backward = 0
    for read in explained:
        before = [op for op in history if op.start_ns < read.start_ns]
        mine = [op for op in before if op.process == read.process]
        seen = [origin_of(op, history) for op in mine if op in explained]
        stale += any(
            is_older(read.value, op, history) for op in writes if op.done_by_ns < read.start_ns
        )
        own += any(is_older(read.value, op, history) for op in mine if op in writes)
        backward += any(is_older(read.value, op, history) for op in seen if op is not None)
    findings = check_sessions(history)
    assert (findings.reads, findings.stale) == (len(explained), stale)
    assert (findings.own_writes_missed, findings.backward) == (own, backward)


def test_a_stale_read_breaks_no_session():
    """Another client's write may be missed; what the reader wrote itself may not."""
    write, read = did("write", 1, 0, 1, process=1), did("read", None, 2, 3, process=2)
    findings = check_sessions([write, read])
    assert (findings.verdict, findings.stale, findings.witness) == (Verdict.VALID, 1, None)
    findings = check_sessions([write, did("read", None, 2, 3, process=1)])
    assert findings.witness is not None
    assert findings.witness.sentence == (
        "process 1 read no value from the register, which is older than its own earlier write (1)"
    )


@pytest.mark.parametrize(("second", "verdict"), [(1, Verdict.VIOLATED), (3, Verdict.VALID)])
def test_positions_order_what_times_do_not(second, verdict):
    """Only positions show which of two concurrent writes is newer."""
    history = [
        did("write", 7, 0, 10, process=1, position=(1, 2)),
        did("write", 8, 0, 10, process=2, position=(1, second)),
        did("read", 7, 11, 12, process=3),
        did("read", 8, 13, 14, process=3),
    ]
    assert check_sessions(history).verdict is verdict


def test_deleted_value_may_be_seen_or_not():
    """An absent value may be the initial state or follow any delete, so it is not a violation."""
    history = [
        did("write", 1, 0, 1),
        did("delete", None, 2, 3),
        did("read", None, 4, 5),
        did("write", 2, 6, 7),
        did("delete", None, 8, None, outcome="unknown"),
        did("read", None, 9, 10),
    ]
    assert check_sessions(history).verdict is Verdict.VALID
    assert check_sessions([*history, did("read", 1, 11, 12)]).own_writes_missed == 1


@pytest.mark.parametrize("write_end", [5, 6])
def test_order_of_lines_does_not_order_a_session(write_end):
    """On a coarse clock, a read and the next write of a client can start at the same time."""
    write, read = did("write", 1, 5, write_end), did("read", None, 5, 5)
    assert check_sessions([write, read]).verdict is Verdict.VALID
    assert check_sessions([did("read", None, 5, 6), did("write", 1, 5, 5)]).own_writes_missed == 1
