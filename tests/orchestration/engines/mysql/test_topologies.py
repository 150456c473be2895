"""Replicas with several sources or addresses, and replicas that accept writes."""

import re
from contextlib import closing
from urllib.parse import urlsplit

import pytest

from orchestration.engines.interface.server import Server
from orchestration.engines.lifecycle import open_cluster
from orchestration.engines.mysql.mysql import FILE_BYTES
from orchestration.engines.mysql.probe import MysqlProbe
from orchestration.system.network import free_ports
from orchestration.system.polling import wait_until
from tests.docs.pages import ROOT
from tests.orchestration.clusters import cluster_of, described

SOURCE, REPLICA = "mysql://app@127.0.0.1:1", "mysql://app@127.0.0.1:2"
DRILLS = ROOT / "docs/reference/drills.md"
LOGGED = "SELECT @@gtid_binlog_pos"
PRODUCTS = {"mariadb": "MariaDB", "mysql": "MySQL"}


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
    cluster.server_at = lambda _url: Server(node="replica", incarnation="1")
    cluster.reconnect()
    assert cluster.leader_url == REPLICA


@pytest.mark.parametrize("engine", ["mariadb", "mysql"])
def test_drill_tells_a_replica_from_a_primary(engine, require_server, tmp_path):
    require_server(engine)
    folders = {"log_dir": tmp_path / "nodes", "data_dir": tmp_path / "data"}

    def are_refused(user="quorumeter"):
        reasons = []
        for node in cluster.nodes:
            probe = MysqlProbe(
                f"{node.url}/information_schema".replace("quorumeter", user), "hush", "t"
            )
            with closing(probe.connect(for_writes=False)) as session:
                reasons.append(session.why_unsafe(0))
        return [bool(reason) for reason in reasons]

    spec, context = described(engine, followers=1, ack="memory", secret="hush", **folders)
    with open_cluster(spec, context) as cluster:
        source, replica = (node.url for node in cluster.nodes)
        cluster.set_quorum(1)
        privileges = re.search(rf"`([A-Z, ]+)` on {PRODUCTS[engine]}", DRILLS.read_text("utf-8"))[1]
        cluster._ask(source, "CREATE USER app, monitor IDENTIFIED BY 'hush'")
        cluster._ask(source, "ALTER USER app IDENTIFIED BY 'hush'")
        cluster._ask(source, f"GRANT {privileges} ON *.* TO monitor")
        wait_until(lambda: cluster.position(replica) == cluster.position(source), "the users exist")
        assert are_refused() == are_refused("monitor") == are_refused("app") == [False, True]

        if engine == "mariadb":
            cluster._ask(source, "SET GLOBAL gtid_slave_pos = %s", *cluster._ask(source, LOGGED)[0])
        login = "quorumeter", "hush"
        cluster._ask(source, cluster.change, "127.0.0.1", urlsplit(replica).port, *login)
        cluster._ask(source, "START REPLICA IO_THREAD")
        wait_until(lambda: are_refused("monitor") == [False, False], "each has the other")

        for url in (source, replica):
            cluster._ask(url, "STOP REPLICA")
        assert are_refused() == are_refused("app") == [False, False]


@pytest.mark.parametrize("engine", ["mariadb", "mysql"])
def test_replicas_in_the_address_are_checked(engine, require_server, tmp_path):
    require_server(engine)
    folders = {"log_dir": tmp_path / "nodes", "data_dir": tmp_path / "data"}
    with open_cluster(*described(engine, followers=1, secret="hush", **folders)) as theirs:
        theirs.set_quorum(1)
        source, replica = (urlsplit(node.url).port for node in theirs.nodes)
        (down,) = free_ports(1)
        hosts = f"127.0.0.1:{down},127.0.0.1:{replica},127.0.0.1:{source},127.1:{source}"
        theirs._ask(theirs.leader_url, "SET GLOBAL wait_timeout = 600")
        cluster = cluster_of(engine, url=f"{engine}://quorumeter@{hosts}", secret="hush")
        assert [urlsplit(url).port for url in cluster.follower_urls] == [replica]
        statuses = [replica.status for replica in cluster.compare().replicas]
        assert statuses == ["error", "match"], "a listed server that is down is reported"
        assert cluster._ask(cluster.leader_url, "SELECT @@wait_timeout") == [(28_800,)]
        cluster.disconnect()
