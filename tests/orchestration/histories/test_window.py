"""Which operations of a history the chart of a violation shows."""

from collections import Counter

from hypothesis import given
from hypothesis import strategies as st

from orchestration.histories.judgment import MOST_OPERATIONS, MOST_PROCESSES, MOST_WITNESSES, window
from orchestration.histories.sessions import find_endings, first_loss
from tests.orchestration.histories.small import did, registers


@given(registers("read", "write", "cas", most=12), st.data())
def test_short_history_is_shown_whole(history, data):
    """By the start of its operations, with any witness."""
    witness = data.draw(st.lists(st.sampled_from(history), max_size=3)) if history else []
    shown = window(history, witness)
    assert Counter(shown) == Counter(history)
    assert [op.start_ns for op in shown] == sorted(op.start_ns for op in history)


def test_long_history_is_shown_around_the_contradiction():
    """With the write that a read saw, however long ago that was."""
    old = did("write", 0, 0, 1, key="x", process=0)
    # Two processes in turn, so that all fit.
    others = [did("write", n, 10 * n, 10 * n + 5, key="x", process=n % 2) for n in range(1, 500)]
    stale = did("read", 0, 4_000, 4_005, key="x", process=2)
    shown = window([*others, stale, old], [stale])
    assert shown[0] == old
    assert stale in shown
    assert len(shown) == MOST_OPERATIONS
    assert all(abs(op.start_ns - stale.start_ns) <= 200 for op in shown[1:])


def test_without_a_contradiction_the_beginning_is_shown():
    """This applies to a valid history that is too long for a chart."""
    history = [did("write", n, 10 * n, 10 * n + 1) for n in range(100)]
    assert window(history[::-1], []) == history[:MOST_OPERATIONS]


def test_operations_on_other_keys_come_last():
    """Even if they are nearer; so do their final reads, which are all at one moment."""
    same = [did("write", n, 100 * n, 100 * n + 1, key="x") for n in range(MOST_OPERATIONS - 1)]
    others = [did("write", n, n, n + 1, key="y") for n in range(50)]
    final = did("read", None, 0, 1, key="y", is_final=True)
    assert window([final, *others, *same], same[:1]) == sorted(
        [*same, others[0]], key=lambda op: op.start_ns
    )
    assert final not in window([final, *same], same[:1])


def test_picture_has_no_more_lines_than_can_be_read():
    """Some clients take a new number after each unknown outcome."""
    history = [did("write", n, n, n + 1, process=n) for n in range(100)]
    assert len(window(history, history[50:51])) == MOST_PROCESSES


def test_those_that_contradict_each_other_are_shown_whatever_the_limits():
    """The last ones, if there are too many: a read that no order explains comes last."""
    history = [did("write", n, n, 1_000, process=n) for n in range(60)]
    accused = did("read", 7, 2_000, 2_001, process="r")
    shown = window([accused, *history], [accused, *history])
    assert shown[-1] == accused
    assert len(shown) == MOST_WITNESSES


def test_lost_write_is_shown_with_the_read_after_which_it_stayed_missing():
    """A read that missed it once, and then saw it, was stale."""
    write = did("write", 1, 0, 1, key="x", process="a")
    reads = [
        did("read", None, 2, 3, key="x"),
        did("read", 1, 4, 5, key="x"),
        did("read", None, 6, 7, key="x"),
        did("read", None, 8, 9, key="x", is_final=True),
    ]
    history = [*reads, write, did("write", 2, 0, 1, key="y")]
    witness = first_loss(history, find_endings(history))
    assert witness is not None
    assert witness.operations == [write, reads[2]]
    assert witness.sentence == (
        'process a wrote 1 to key "x", and the write was acknowledged but then lost'
    )
    assert first_loss(reads, find_endings(reads)) is None


def test_lost_write_that_a_client_sees_later_is_shown_with_the_final_read():
    """Only final reads decide what is lost."""
    write, late = did("write", 1, 0, 1), did("read", 1, 8, 9)
    final = did("read", None, 5, 6, is_final=True)
    history = [write, late, final]
    witness = first_loss(history, find_endings(history))
    assert witness is not None
    assert witness.operations == [write, final]
