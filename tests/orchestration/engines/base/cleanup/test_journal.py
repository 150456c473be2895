"""The cleanup journal: entries are kept apart, and left alone while their owner runs."""

import hashlib
import json
import os
import subprocess
import sys

import psutil
import pytest

from orchestration.engines.base.cleanup import journal
from orchestration.engines.base.cleanup.journal import (
    forget_settings,
    record_settings,
    recorded_settings,
)
from orchestration.engines.interface.status import Node
from orchestration.errors import ClusterError
from orchestration.system import processes
from tests.orchestration.engines.kv.fake_nodes import LEADER, FakeNodes, attached

SETTINGS = {"write_quorum": "2"}


@pytest.fixture(autouse=True)
def _notes(tmp_path, monkeypatch):
    """The folder of the notes."""
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path))


def test_a_note_is_of_one_cluster_until_it_is_removed():
    """One cluster's settings are never restored on another."""
    record_settings("one", SETTINGS)
    record_settings("other", {})
    assert recorded_settings("one") == SETTINGS
    assert recorded_settings("other") == {}
    forget_settings("one")
    forget_settings("one")
    assert recorded_settings("one") is None
    assert recorded_settings("other") == {}


def test_a_note_can_name_a_folder_that_is_not_valid_utf8():
    settings = {"by_hand": "cd caf\udce9"}
    record_settings("one", settings, reminder=settings["by_hand"])
    assert recorded_settings("one") == settings


@pytest.mark.parametrize("text", ["", "[]", "{}", "[" * 100_000])
def test_a_damaged_note_is_none(tmp_path, text):
    """It must not keep a cluster from use."""
    record_settings("one", SETTINGS)
    [path] = tmp_path.iterdir()
    path.write_text(text)
    assert recorded_settings("one") is None


def test_a_note_whose_writer_cannot_be_looked_at_is_in_use(monkeypatch):
    """A process that may run is not taken for a killed one."""
    own = os.getpid()
    record_settings("one", SETTINGS)

    def hide(wanted):
        raise psutil.AccessDenied(wanted.pid)

    with monkeypatch.context() as patch:
        patch.setattr(processes, "find", hide)
        patch.setattr(os, "getpid", lambda: own + 1)
        with pytest.raises(ClusterError, match=f"process {own}\\b"):
            recorded_settings("one")


def test_a_note_of_a_process_that_exited_is_to_be_restored(monkeypatch):
    """That process can do it no more."""
    own = os.getpid()
    record_settings("one", SETTINGS)
    monkeypatch.setattr(processes, "find", lambda _: None)
    monkeypatch.setattr(os, "getpid", lambda: own + 1)
    assert recorded_settings("one") == SETTINGS


def test_a_node_that_may_be_partitioned_is_not_forgotten_while_unreachable(tmp_path, monkeypatch):
    """Each command retries, and says how to stop that if the node is permanently lost."""
    journal.record_nodes("kv", [Node("f1", "http://127.0.0.1:9", None)])
    assert journal.recover() == []  # the run continues
    monkeypatch.setattr(processes, "find", lambda _: None)
    for _ in range(2):
        silent, ending = journal.recover()
        assert "f1 may still be partitioned by a chaos run that was killed." in silent
        assert "http://127.0.0.1:9 did not respond" in silent
        assert str(*tmp_path.iterdir()) in ending
    (path,) = tmp_path.iterdir()
    path.unlink()
    assert journal.recover() == []


KILLED = {"pid": 1, "started": -1}


def write_released_settings(folder, cluster, before):
    path = folder / f"attached-{hashlib.sha256(cluster.encode()).hexdigest()[:16]}.json"
    path.write_text(json.dumps({"before": before, "writer": KILLED}))


def test_setting_that_a_released_version_recorded_is_read(tmp_path):
    write_released_settings(tmp_path, "url", [0, "", "", [0.0, 0.0], '{"name": "ANY 1 (a)"}', None])
    assert recorded_settings("url") == {"name": "ANY 1 (a)"}
    forget_settings("url")
    assert not [*tmp_path.iterdir()]


def test_quorum_and_delays_that_a_released_version_recorded_are_restored(tmp_path):
    write_released_settings(tmp_path, "c", [1, LEADER, "s", [3.0, 4.0]])
    nodes = FakeNodes()
    cluster = attached(LEADER, nodes.control())
    cluster.start()
    cluster.stop()
    assert (nodes.quorum, nodes.delays, [*tmp_path.iterdir()]) == (1, [3.0, 4.0], [])


def test_node_that_a_released_version_left_frozen_is_stopped(tmp_path):
    with subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as child:
        try:
            processes.freeze([psutil.Process(child.pid)])
            node = {"pid": child.pid, "started": processes.mark(child.pid).started}
            (tmp_path / "faults-1.json").write_text(json.dumps({"owner": KILLED, "nodes": [node]}))
            assert journal.recover() == [
                "Stopped 1 node left behind by a chaos run that was killed."
            ]
            assert (child.poll() is not None, [*tmp_path.iterdir()]) == (True, [])
        finally:
            child.kill()
