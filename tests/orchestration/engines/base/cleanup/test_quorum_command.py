"""`--set-quorum` with a real command, on a cluster whose k is in a file."""

import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from orchestration import shell
from orchestration.engines.base.cleanup import quorum_command
from orchestration.engines.base.cleanup.quorum_command import (
    ClientQuorumCommand,
    ServerQuorumCommand,
    refuse_unrestored,
)
from orchestration.engines.interface.context import ClusterContext
from orchestration.errors import ClusterError

SCRIPT = """
import os
with open("calls", "a") as file:
    print(os.environ["QUORUMETER_ORIGINAL_K"], os.environ["QUORUMETER_K"], file=file)
"""
COMMAND = shell.join([sys.executable, "-S", "set_k.py"])


def current_k():
    return int(Path("calls").read_text().split()[-1])


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    """It begins at k=2."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setattr(quorum_command, "STABLE_S", 0)
    monkeypatch.setattr(quorum_command, "EFFECT_TIMEOUT_S", 0)
    Path("set_k.py").write_text(SCRIPT)
    Path("calls").write_text("2\n")
    return SimpleNamespace(
        configured_quorum=current_k, declared_quorum=current_k, client_waits=lambda: 7, notes=[]
    )


def start(kind, cluster):
    return kind(COMMAND, cluster, ClusterContext(say=cluster.notes.append), "shop")


@pytest.mark.parametrize("kind", [ServerQuorumCommand, ClientQuorumCommand])
def test_command_runs_for_each_change_and_restores_the_original(kind, cluster):
    command = start(kind, cluster)
    assert "If this run is killed, restore k=2" in cluster.notes[0]
    for k in (0, 3, 3):
        command.set(k)
    with pytest.raises(ClusterError, match="did not restore k=2, and the server shows k=3"):
        refuse_unrestored(cluster, "shop")
    command.restore()
    assert Path("calls").read_text().splitlines()[1:] == ["2 0", "2 3", "2 2"]
    Path("calls").write_text("1")
    refuse_unrestored(cluster, "shop")


@pytest.mark.parametrize(
    ("script", "message"),
    [
        ("print('no hush-4711'); raise SystemExit(37)", r"(?s)exited with code 37.*no \*\*\*"),
        ("print('idle')", "(?s)that k was not in effect.*idle"),
    ],
)
def test_broken_command_neither_sets_nor_restores_silently(script, message, cluster, monkeypatch):
    monkeypatch.setenv("MANAGER_TOKEN", "hush-4711")
    command = start(ServerQuorumCommand, cluster)
    command.set(0)
    Path("set_k.py").write_text(script)
    with pytest.raises(ClusterError, match=message):
        command.set(1)
    with pytest.raises(ClusterError, match="k=2 may not be in effect: the server shows k=0"):
        command.restore()


def test_change_by_the_owner_discards_the_trial_and_is_kept(cluster):
    command = start(ServerQuorumCommand, cluster)
    command.set(1)
    command.check_unchanged()
    Path("calls").write_text("3\n")
    with pytest.raises(ClusterError, match="from k=1 to k=3"):
        command.check_unchanged()
    command.restore()
    assert current_k() == 3
    assert "that change is kept" in cluster.notes[-1]


def test_application_that_ignores_the_command_is_noticed(cluster):
    command = start(ClientQuorumCommand, cluster)
    command.set(1)
    with pytest.raises(ClusterError, match="No client waited"):
        command.check_trial()
    command.set(0)
    cluster.client_waits = lambda: 12
    command.check_trial()
    assert "waited for replication 5 times" in cluster.notes[-1]
