"""Lost writes and the outcome of unknown writes, checked against a brute-force count."""

import pytest
from hypothesis import example, given

from orchestration.analysis.stats import greatest_share
from orchestration.histories.sessions import find_endings
from tests.orchestration.histories.small import did, is_older, sessions


@given(sessions())
@example(
    [
        did("write", 1, 0, 1, outcome="unknown"),
        did("read", 1, 2, 3),
        did("write", 2, 4, 5),
        did("read", 1, 90, 91, is_final=True),
    ]
)
def test_lost_writes_are_those_of_the_definition(history):
    """A lost write is acknowledged, not replaced by another such write, and missing at the end."""
    writes = [op for op in history if op.is_write and op.is_ok]
    newest = [
        op
        for op in writes
        if not any(is_older(op.value, other, history) for other in writes if other is not op)
    ]
    left = history[-1].value
    # A read also shows by when a write had taken effect, even if its outcome is unknown.
    seen_ns = min(op.end_ns for op in history if not op.is_write and op.value == left)

    def is_missing(op):
        return is_older(left, op, history) or (left != op.value and seen_ns < op.start_ns)

    endings = find_endings(history)
    assert endings.judged == len(newest)
    assert endings.lost == [*filter(is_missing, newest)]


def test_write_is_lost_only_if_no_replica_has_it():
    """One final read that shows it is enough."""
    history = [did("write", 1, 0, 1), did("read", None, 5, 6, is_final=True, node="a")]
    assert find_endings(history).lost == history[:1]
    assert not find_endings([*history, did("read", 1, 5, 6, is_final=True, node="b")]).lost


def test_write_without_a_later_final_read_is_not_checked():
    """There is no final read, or only one before its end."""
    write, early = did("write", 1, 5, 8), did("read", None, 1, 2, is_final=True)
    for history in ([write], [write, early]):
        assert find_endings(history)[:2] == (0, [])


@pytest.mark.parametrize(
    ("reads", "fate"),
    [
        ([did("read", 1, 4, 5)], "happened"),
        ([did("read", 1, 4, 5, is_final=True)], "happened"),
        ([did("read", None, 4, 5, is_final=True)], "absent"),
        ([did("read", None, 4, 5)], "open"),
        ([], "open"),
    ],
)
def test_fate_of_an_unknown_write(reads, fate):
    """It was read by a client, is absent at the end, or remains unknown."""
    for outcome in ("unknown", "under_acknowledged"):
        endings = find_endings([did("write", 1, 0, 1, outcome=outcome), *reads])._asdict()
        assert {name: endings[name] for name in ("happened", "absent", "open")} == {
            name: int(name == fate) for name in ("happened", "absent", "open")
        }


def test_none_of_many_has_its_bound():
    """The exact bounds for 100, 300 and 1,000 events without a loss, and the rule of three."""
    assert [round(100 * greatest_share(0, many), 1) for many in (100, 300, 1000)] == [3.0, 1.0, 0.3]
    assert greatest_share(0, 300) == pytest.approx(1 - 0.05 ** (1 / 300))
    assert greatest_share(0, 300) == pytest.approx(3 / 300, rel=0.01)
    assert greatest_share(300, 300) == 1


@pytest.mark.parametrize("first_end", [1, 3])
def test_append_is_lost_if_the_final_value_lacks_it(first_end):
    """A later append does not overwrite it, but a write may."""
    first, second = did("append", "a", 0, first_end, process=1), did("append", "b", 2, 3)
    whole, partial = (did("read", text, 8, 9, is_final=True) for text in ("ab", "b"))
    assert find_endings([first, second, whole])[:2] == (2, [])
    assert find_endings([first, second, partial])[:2] == (2, [first])
    reset = did("delete", None, 0, 0, process=2, outcome="unknown")
    assert not find_endings([first, second, reset, partial]).lost
