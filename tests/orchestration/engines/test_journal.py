"""Notes of what clusters were like: kept apart, and held back while their writer runs."""

import os

import psutil
import pytest

from orchestration.engines import faults
from orchestration.engines.state import Before, forget_before, note_before, noted_before
from orchestration.engines.status import Node
from orchestration.errors import ClusterError
from orchestration.system import processes

BEFORE = Before(2, "http://leader", "s", (1.0, 2.0))


@pytest.fixture(autouse=True)
def _notes(tmp_path, monkeypatch):
    """The folder of the notes."""
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path))


def test_a_note_is_of_one_cluster_until_it_is_removed():
    """What one cluster was like is never put back on another."""
    note_before("one", BEFORE)
    note_before("other", Before(1))
    assert noted_before("one") == BEFORE
    assert noted_before("other") == Before(1)
    forget_before("one")
    forget_before("one")
    assert noted_before("one") is None
    assert noted_before("other") == Before(1)


@pytest.mark.parametrize("text", ["", "[]", "{}", "[" * 100_000])
def test_a_damaged_note_is_none(tmp_path, text):
    """It must not keep a cluster from use."""
    note_before("one", BEFORE)
    [path] = tmp_path.iterdir()
    path.write_text(text)
    assert noted_before("one") is None


def test_a_note_whose_writer_cannot_be_looked_at_is_in_use(monkeypatch):
    """A process that may run is not taken for a killed one."""
    own = os.getpid()
    note_before("one", BEFORE)

    def hide(wanted):
        raise psutil.AccessDenied(wanted.pid)

    with monkeypatch.context() as patch:
        patch.setattr(processes, "find", hide)
        patch.setattr(os, "getpid", lambda: own + 1)
        with pytest.raises(ClusterError, match=f"process {own}\\b"):
            noted_before("one")


def test_a_note_of_a_process_that_is_gone_is_to_be_put_back(monkeypatch):
    """That process can do it no more."""
    own = os.getpid()
    note_before("one", BEFORE)
    monkeypatch.setattr(processes, "find", lambda _: None)
    monkeypatch.setattr(os, "getpid", lambda: own + 1)
    assert noted_before("one") == BEFORE


def test_a_node_that_may_be_cut_off_is_not_forgotten_while_it_does_not_answer(
    tmp_path, monkeypatch
):
    """Each command tries again, and says how that ends if the node is gone for good."""
    faults.note_fault([Node("f1", "http://127.0.0.1:9", None)])
    assert faults.mend_leftovers() == []  # the run goes on
    monkeypatch.setattr(processes, "find", lambda _: None)
    for _ in range(2):
        silent, ending = faults.mend_leftovers()
        assert "f1 may still be partitioned by a chaos run that was killed." in silent
        assert "http://127.0.0.1:9 did not respond" in silent
        assert str(*tmp_path.iterdir()) in ending
    faults.forget_fault()
    assert faults.mend_leftovers() == []
