"""Replicas with several sources or addresses, and replicas that accept writes."""

from contextlib import closing

import pytest

from orchestration.engines.lifecycle import open_cluster
from orchestration.engines.mysql.mysql import FILE_BYTES
from orchestration.engines.mysql.probe import MysqlProbe
from tests.orchestration.clusters import cluster_of, described

SOURCE, REPLICA = "mysql://app@127.0.0.1:1", "mysql://app@127.0.0.1:2"


@pytest.mark.parametrize("source_ids", [(7, 8), (8, 7)])
def test_position_without_gtids_is_that_of_the_sources_channel(source_ids):
    channels = [
        {"Source_Server_Id": n, "Relay_Source_Log_File": f"log.{n}", "Exec_Source_Log_Pos": 4}
        for n in source_ids
    ]
    answers = {
        "SELECT @@global.gtid_mode": [{"": "OFF"}],
        "SELECT @@server_id": [{"": 7}],
        "SHOW REPLICA STATUS": channels,
    }
    cluster = cluster_of("mysql", url=SOURCE, follower_urls=(REPLICA,))
    cluster._ask_by_name = lambda _url, query: answers[query]
    assert cluster.position(REPLICA) == 7 * FILE_BYTES + 4


@pytest.mark.parametrize("follower", [f"{REPLICA}/shop", "mysql://monitor@127.0.0.1:2"])
def test_cleanup_finds_a_new_source_that_is_both_listed_and_a_follower(follower):
    cluster = cluster_of("mysql", url=f"{SOURCE},127.0.0.1:2/shop", follower_urls=(follower,))
    cluster.leader_url = SOURCE
    cluster._why_not_primary = lambda url: "It is read-only." if url == SOURCE else ""
    cluster.reconnect()
    assert cluster.leader_url == REPLICA


@pytest.mark.parametrize("engine", ["mariadb", "mysql"])
def test_drill_warns_before_it_writes_to_a_replica(engine, require_server, tmp_path):
    require_server(engine)
    folders = {"log_dir": tmp_path / "nodes", "data_dir": tmp_path / "data"}

    def caveat(url):
        probe = MysqlProbe(f"{url}/mysql", "hush", "unused")
        with closing(probe.connect(for_writes=False)) as session:
            return session.describe().caveat

    spec, context = described(engine, followers=1, ack="memory", secret="hush", **folders)
    with open_cluster(spec, context) as cluster:
        assert ["replicates from" in caveat(node.url) for node in cluster.nodes] == [False, True]
