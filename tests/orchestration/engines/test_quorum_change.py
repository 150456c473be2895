"""k can be changed while a follower is down, which is when an operator needs it most."""

import pytest

from orchestration.engines.base.faults import injection
from orchestration.engines.interface.registry import ENGINES
from orchestration.system.polling import wait_until
from tests.orchestration.clusters import cluster_of
from tests.orchestration.engines.server_clients import SECRET, client_of, unconfirmed_writes


@pytest.fixture(params=["postgres", "patroni", "mariadb", "mysql", "mongodb", "valkey"])
def cluster(request, tmp_path, require_server):
    require_server(request.param)
    engine = ENGINES[request.param]
    options = {
        "followers": 2,
        "log_dir": tmp_path / "nodes",
        "data_dir": tmp_path / "data" if engine.needs_disk else None,
        "ack": next(iter(engine.acks)),
        "delay_ms": (1.0, 1.0),
        "secret": SECRET,
    }
    cluster = cluster_of(engine.name, **options)
    try:
        cluster.start()
        yield cluster
    finally:
        cluster.stop()


def assert_quorum_can_be_lowered(cluster):
    """Every k can be set, and with k=1 the remaining follower acknowledges a write."""
    for k in (cluster.engine.quorums(2)[-1], 0, 1):
        cluster.set_quorum(k)
        assert cluster.quorum().k == k
    unconfirmed = unconfirmed_writes(cluster)
    with client_of(cluster.engine, cluster.leader_url) as client:
        wait_until(lambda: "committed" in client.ask("write", "key", "1"), "no write commits")
    assert unconfirmed_writes(cluster) == unconfirmed


def test_k_changes_while_followers_are_frozen_partitioned_or_killed(cluster):
    first, second = (node for node in cluster.nodes if node.url != cluster.leader_url)
    injection.begin("pause", cluster, second)
    assert_quorum_can_be_lowered(cluster)
    cluster.isolate(second.node_id, is_on=True)
    injection.end("pause", cluster, second)
    assert_quorum_can_be_lowered(cluster)
    injection.begin("crash", cluster, second)
    assert_quorum_can_be_lowered(cluster)
    injection.begin("crash", cluster, first)
    for k in (0, 1):
        cluster.set_quorum(k)
        assert cluster.quorum().k == k
