"""--set-quorum with a command that reconfigures an application."""

from contextlib import ExitStack

import pytest

from orchestration.config.cluster import ClusterRequest
from orchestration.config.request import SweepRequest, to_scenario
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.lifecycle import open_cluster
from orchestration.errors import ClusterError, UsageError
from orchestration.runner.clusters import resolve_cluster
from tests.cluster.drill.stock_valkey import Servers


@pytest.fixture
def primary(require_server, tmp_path, monkeypatch):
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path / "state"))
    with ExitStack() as stack:
        yield Servers(require_server, tmp_path, stack).pair()[0]


def spec_of(url, command):
    return resolve_cluster(ClusterRequest(attach_url=url, quorum_command=command)).spec


def test_command_without_an_effect_is_noticed(primary, tmp_path):
    calls, notes = tmp_path / "calls", []
    spec = spec_of(f"{primary.url}?replicas=0", f"echo $QUORUMETER_K >> {calls}")
    with open_cluster(spec, ClusterContext(say=notes.append)) as cluster:
        assert "(no WAIT)" in cluster.warning()
        for k in (0, 1):
            cluster.set_quorum(k)
            primary.ask("WAIT 1 1")
            cluster.check_trial()
        assert sum("during a trial at k=0" in note for note in notes) == 1
        cluster.set_quorum(1)
        with pytest.raises(ClusterError, match="No client waited"):
            cluster.check_trial()
    assert calls.read_text("utf-8").split() == ["0", "1", "0"]


def test_failed_restoration_prints_the_command(primary):
    spec = spec_of(f"{primary.url}?replicas=1", "exit $QUORUMETER_K")
    with pytest.raises(ClusterError, match="QUORUMETER_K=1"), open_cluster(spec) as cluster:
        cluster.set_quorum(0)


def test_command_requires_the_original_k_and_an_application(primary):
    with pytest.raises(UsageError, match="replicas=0"):
        spec_of(primary.url, "true")
    with pytest.raises(UsageError, match="this load sends k itself"):
        to_scenario(SweepRequest(), spec_of(f"{primary.url}?replicas=0", "true"), fresh_seed=1)
