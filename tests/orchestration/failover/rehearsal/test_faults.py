"""Which members a fault of a rehearsal affects, and where the addresses lead meanwhile."""

from unittest.mock import Mock, call

import pytest

from orchestration.config.cluster import ClusterRequest
from orchestration.config.rehearsal import choose_cluster, choose_faults, cluster_for
from orchestration.engines.base.faults import injection
from orchestration.engines.interface.status import Node, Quorum
from orchestration.failover.rehearsal.faults import Deployment

NODES = [Node(f"n{port}", f"postgresql://127.0.0.1:{port}", None) for port in range(1, 6)]


@pytest.fixture
def deployment():
    """The first node is the leader, and a failover promotes the third."""
    cluster = Mock(nodes=NODES, leader_url=NODES[0].url, make_read_only=Mock())
    cluster.promote.side_effect = lambda _: cluster.configure_mock(
        leader_url=NODES[2].url, follower_urls=[node.url for node in NODES if node != NODES[2]]
    )
    return Deployment(cluster, Mock(), Mock())


@pytest.mark.parametrize(
    ("fault", "k", "number"), [("one-standby", 2, 1), ("no-quorum", 1, 4), ("no-quorum", 3, 2)]
)
def test_only_the_necessary_standbys_are_frozen(fault, k, number, deployment, monkeypatch):
    frozen = []
    monkeypatch.setattr(injection, "begin", lambda _fault, _cluster, node: frozen.append(node))
    monkeypatch.setattr(injection, "end", lambda _fault, _cluster, node: frozen.remove(node))
    deployment.cluster.quorum.return_value = Quorum(k, 4)
    with deployment.under(fault):
        assert frozen == NODES[1 : 1 + number]
    assert not frozen


@pytest.mark.parametrize(
    ("fault", "changes"),
    [
        ("crash", [call.lead_to(None)]),
        ("read-only", [call.lead_to(None), call.lead_to(2)]),
        ("dead-host", [call.go_silent()]),
        ("switchover", []),
    ],
)
def test_new_primary_is_reached_only_after_the_fault(fault, changes, deployment, monkeypatch):
    monkeypatch.setattr(injection, "prepare", prepare := Mock())
    cluster = deployment.cluster
    with deployment.under(fault):
        assert deployment.address.mock_calls == changes
    assert deployment.address.mock_calls == [*changes, call.lead_to(3)]
    assert deployment.probe_address.lead_to.mock_calls == [call(None), call(3)]
    assert cluster.promote.mock_calls == [call("most-received")]
    assert cluster.make_read_only.called == (fault == "read-only")
    assert cluster.demote.called == (fault == "switchover") != prepare.return_value.called


def test_mariadb_has_a_sixth_fault_and_falls_back_only_if_the_user_says_so():
    name = "rpl_semi_sync_master_timeout"
    usual, own = (
        choose_cluster(ClusterRequest(engine="mariadb", settings=settings), 1, ())
        for settings in ((), (f"{name}=5000",))
    )
    assert len(choose_faults(usual, None)) == 6
    assert cluster_for("crash", usual) == usual
    assert int(cluster_for("no-quorum", usual).settings[name]) > 600_000
    assert cluster_for("no-quorum", own).settings[name] == "5000"
