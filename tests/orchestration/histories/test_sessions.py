"""Session guarantees and stale reads, against a slow count."""

import pytest
from hypothesis import given

from orchestration.histories.operation import Verdict
from orchestration.histories.sessions import check_sessions
from tests.orchestration.histories.small import did, is_older, sessions


def origin_of(read, history):
    writes = (one for one in history if one.is_write and one.value == read.value)
    return next((one for one in writes if one.start_ns <= read.done_by_ns), None)


@given(sessions())
def test_reads_are_counted_as_by_definition(history):
    """Each read is compared with each write, and with each earlier read of its process."""
    reads = [one for one in history if not one.is_write and not one.is_final]
    known = [one for one in reads if one.value is None or origin_of(one, history)]
    writes = [one for one in history if one.is_write and one.is_ok]
    stale = own = backward = 0
    for read in known:
        before = [one for one in history if one.start_ns < read.start_ns]
        mine = [one for one in before if one.process == read.process]
        seen = [origin_of(one, history) for one in mine if one in known]
        stale += any(
            is_older(read.value, one, history) for one in writes if one.done_by_ns < read.start_ns
        )
        own += any(is_older(read.value, one, history) for one in mine if one in writes)
        backward += any(is_older(read.value, one, history) for one in seen if one is not None)
    found = check_sessions(history)
    assert (found.reads, found.stale) == (len(known), stale)
    assert (found.own_writes_missed, found.backward) == (own, backward)
    is_sound = len(known) == len(reads) and own == backward == 0
    assert found.verdict is (Verdict.VALID if is_sound else Verdict.VIOLATED)


def test_a_stale_read_breaks_no_session():
    """Another client's write may be missed; what the reader wrote itself may not."""
    write, read = did("write", 1, 0, 1, process=1), did("read", None, 2, 3, process=2)
    found = check_sessions([write, read])
    assert (found.verdict, found.stale, found.witness) == (Verdict.VALID, 1, None)
    found = check_sessions([write, did("read", None, 2, 3, process=1)])
    assert found.witness is not None
    assert found.witness.sentence == (
        "process 1 read no value from the register, which is older than its own earlier write (1)"
    )


@pytest.mark.parametrize(("second", "verdict"), [(1, Verdict.VIOLATED), (3, Verdict.VALID)])
def test_positions_order_what_times_do_not(second, verdict):
    """Two writes at once: which of them is newer only their positions tell."""
    history = [
        did("write", 7, 0, 10, process=1, position=(1, 2)),
        did("write", 8, 0, 10, process=2, position=(1, second)),
        did("read", 7, 11, 12, process=3),
        did("read", 8, 13, 14, process=3),
    ]
    assert check_sessions(history).verdict is verdict


def test_deleted_value_may_be_seen_or_not():
    """No value may come from the start or from any delete: nothing is held against the store."""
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
