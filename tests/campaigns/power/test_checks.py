"""The campaign accepts what nodes may hold after a power cut, and nothing else."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.campaigns.power import journal
from tests.campaigns.power.cuts import smallest
from tests.campaigns.power.disk import Cut
from tests.campaigns.power.history import History
from tests.campaigns.power.whole import ClientWrites

BATCHES: list[list[journal.Change]] = [
    [("put", b"a", b"1"), ("put", b"b", b"1")],
    [("put", b"a", b"2"), ("delete_range", b"b", b"c")],
    [("put", b"c", b"3")],
]


@pytest.mark.parametrize(
    ("recovered", "acknowledged", "fault"),
    [
        ({b"a": b"2"}, 2, ""),
        ({b"a": b"2", b"c": b"3"}, 2, ""),
        ({b"a": b"1", b"b": b"1"}, 2, "lost"),
        ({}, 1, "lost"),
        ({b"a": b"1", b"c": b"3"}, 0, "mixed"),
        ({b"a": b"2", b"c": b"3"}, 3, "quarantine"),
    ],
)
def test_storage_holds_what_there_was_after_a_batch_no_older_than_others_were_told_of(
    recovered, acknowledged, fault, tmp_path
):
    """A partial batch, or a later batch without an earlier one, is never a valid state."""
    history = History.of([({}, BATCHES, {"1.jsonl": (3, b"dropped")})])
    if not fault:
        quarantine_file = tmp_path / "node" / "quarantine" / "1.jsonl"
        quarantine_file.parent.mkdir(parents=True)
        quarantine_file.write_bytes(b"dropped")
    assert history._compare(recovered, acknowledged, tmp_path, "").fault == fault


def test_killed_process_must_leave_all_that_it_has_written():
    """Without a power cut, the operating system still has the data."""
    with pytest.raises(ValueError, match="without a power cut"):
        History.of([({}, BATCHES, {}), ({b"a": b"2"}, [], {})])


keys = st.sampled_from([b"a", b"b", b"c", b"d"])
changes = st.one_of(
    st.tuples(st.just("put"), keys, st.binary(max_size=2)),
    st.tuples(st.just("delete"), keys, st.just(b"")),
    st.tuples(st.just("delete_range"), keys, keys),
)


@given(st.lists(st.lists(changes, max_size=3), max_size=8))
def test_digest_after_each_batch_is_that_of_its_contents(batches):
    """It is worked out from the one before."""
    for digest, contents in journal.states({b"a": b"0"}, batches):
        assert digest == journal.digest_of(contents)


@pytest.mark.parametrize(
    ("recovered", "acknowledged", "fault"),
    [
        ({"a": "2", "b": "1"}, 3, ""),
        ({"a": "3", "b": "1"}, 2, ""),
        ({"b": "1"}, 0, ""),
        ({"a": "1", "b": "1"}, 3, "lost"),
        ({"a": "2"}, 3, "lost"),
        ({"a": "4", "b": "1"}, 3, "mixed"),
    ],
)
def test_nodes_show_of_each_key_what_its_client_was_told_last_or_wrote_later(
    recovered, acknowledged, fault
):
    """Only writes that were acknowledged before the power failed are required."""
    client_writes = ClientWrites(
        [8100], 1, {"a": ["1", "2", "3"], "b": ["1"]}, [("a", 0), ("b", 0), ("a", 1)]
    )
    assert client_writes.compare(recovered, acknowledged).fault == fault


def test_smallest_cut_has_only_the_losses_that_matter():
    """Whichever they are."""
    pages = {(3, page): 1 for page in range(100)}
    cut = Cut(9, names=2, pages=pages, sizes={3: 5})
    for seed in range(20):
        matter = set(random.Random(seed).sample(cut.losses(), 2))
        minimal = smallest(cut, lambda candidate: matter <= set(candidate.losses()))  # noqa: B023  called at once
        assert set(minimal.losses()) == matter
