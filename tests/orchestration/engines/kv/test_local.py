"""Local clusters: how nodes are configured, started, identified and stopped."""

import os
import socket

import httpx
import pytest

from kv_app.settings import Settings
from orchestration.engines.base import local
from orchestration.engines.kv.client import NodeClient
from orchestration.engines.kv.local import (
    NODE_VARIABLES,
    LocalKvCluster,
    fork_server_for,
    node_environments,
)
from orchestration.errors import PortTakenError
from orchestration.system import processes
from orchestration.system.network import free_ports
from tests.orchestration.clusters import described


@pytest.fixture
def control():
    """A client of nodes without a token."""
    with NodeClient() as client:
        yield client


def test_a_cluster_runs_when_start_returns_and_has_exited_after_stop(tmp_path, control):
    """Its nodes are at the reported URLs, each has its own log, and none is left running."""
    noted: list[int] = []
    foreign = {**os.environ, "ROLE": "follower", "WRITE_QUORUM": "7", "LOG_LEVEL": "nonsense"}
    cluster = LocalKvCluster(
        *described(followers=1, initial_quorum=1, log_dir=tmp_path / "logs"),
        control,
        note=lambda: noted.append(len(cluster.nodes)),
        environment=foreign,
    )
    try:
        cluster.start()
        assert noted == [2]
        leader, follower = nodes = cluster.nodes
        assert [(node.node_id, node.variables["ROLE"]) for node in nodes] == [
            ("leader", "leader"),
            ("follower1", "follower"),
        ]
        assert cluster.leader_url == leader.url
        assert cluster.follower_urls == {follower.url: follower.url}
        for node in nodes:
            health = control.health(node.url)
            assert (health.node_id, health.start_id) == (node.node_id, cluster.start_id)
            assert node.log_path == tmp_path / "logs" / f"{node.node_id}.log"
            assert node.last_lines
            assert node.log_start == 0
        control.check_ready(leader.url)
        assert control.quorum(leader.url) == (1, 1)
        written = [node.log_path.stat().st_size for node in nodes]
    finally:
        cluster.stop()
    assert [processes.find(node.process) for node in nodes] == [None, None]
    assert list(cluster.nodes) == []
    cluster.stop()
    try:  # once more, into the same logs
        cluster.start()
        starts = [node.log_start for node in cluster.nodes]
        assert all(start >= size > 0 for start, size in zip(starts, written, strict=True))
    finally:
        cluster.stop()


def test_a_port_that_was_asked_for_and_is_taken_is_reported(tmp_path, control):
    """The sentence names the address and the way out, and no node is left."""
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        cluster = LocalKvCluster(*described(followers=0, port=port, log_dir=tmp_path), control)
        with pytest.raises(PortTakenError, match=f"http://127.0.0.1:{port}.*another --port"):
            cluster.start()
        assert cluster.nodes == ()


def test_a_port_that_was_taken_meanwhile_is_replaced(tmp_path, control, monkeypatch):
    """A free port can be taken before it is bound, which is no reason to give up."""
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        offered = iter([[port], free_ports(1)])
        monkeypatch.setattr(local, "free_ports", lambda _: next(offered))
        cluster = LocalKvCluster(*described(followers=0, log_dir=tmp_path), control)
        try:
            cluster.start()
            assert cluster.leader_url != f"http://127.0.0.1:{port}"
        finally:
            cluster.stop()


@pytest.mark.parametrize("wrong", ["node_id", "start_id"])
def test_a_stranger_that_answers_is_not_taken_for_the_node(tmp_path, wrong):
    """Else a sweep would measure somebody else's cluster."""

    def answer(_):
        body = {"node_id": "leader", "role": "leader", "epoch": 1, "start_id": cluster.start_id}
        return httpx.Response(200, json=body | {wrong: "another"})

    control = NodeClient(transport=httpx.MockTransport(answer))
    [port] = free_ports(1)
    cluster = LocalKvCluster(*described(followers=0, port=port, log_dir=tmp_path), control)
    with pytest.raises(
        PortTakenError, match=(f"Another program is already listening at http://127.0.0.1:{port}")
    ):
        cluster.start()
    assert cluster.nodes == ()


def test_ports_follow_the_one_that_was_asked_for(control):
    """Users find the followers by counting on; free ports differ from each other."""
    cluster = LocalKvCluster(*described(followers=2, port=8100), control)
    assert cluster._choose_ports() == [8100, 8101, 8102]
    assert len(set(LocalKvCluster(*described(followers=2), control)._choose_ports())) == 3


def test_nodes_have_no_delay_and_keep_nothing_unless_configured_to():
    """The plain cluster is the quick one."""
    [leader] = node_environments(*described(followers=0), [8000], "nonce")
    assert (leader["MIN_DELAY_MS"], leader["MAX_DELAY_MS"]) == ("0", "0")
    assert leader["DELAY_MODEL"] == "independent"
    assert not {"DATA_DIR", "DELAY_SEED", "WRITE_QUORUM"} & set(leader)


def test_nodes_get_their_own_settings_and_share_a_start_id():
    """The leader knows all followers and k; every node its name, its port and the delays."""
    settings = described(
        followers=2,
        delay_ms=(0.5, 100.0),
        delay_model="fifo",
        delay_seed=9,
        initial_quorum=1,
    )
    leader, *followers = node_environments(*settings, [8000, 8001, 8002], "nonce")
    assert leader == {
        "ROLE": "leader",
        "NODE_ID": "leader",
        "FOLLOWER_URLS": "http://127.0.0.1:8001,http://127.0.0.1:8002",
        "MIN_DELAY_MS": "0.5",
        "MAX_DELAY_MS": "100",
        "DELAY_MODEL": "fifo",
        "DELAY_SEED": "9",
        "WRITE_QUORUM": "1",
        "HOST": "127.0.0.1",
        "PORT": "8000",
        "START_ID": "nonce",
    }
    assert [(node["NODE_ID"], node["PORT"]) for node in followers] == [
        ("follower1", "8001"),
        ("follower2", "8002"),
    ]
    assert {node["ROLE"] for node in followers} == {"follower"}
    assert {node["START_ID"] for node in followers} == {"nonce"}
    names = ("MIN_DELAY_MS", "MAX_DELAY_MS", "DELAY_MODEL", "DELAY_SEED")
    delays = {tuple(node[name] for name in names) for node in followers}
    assert delays == {("0.5", "100", "fifo", "9")}  # one that is promoted does as the leader did


def test_a_leader_alone_has_no_followers():
    """n=0 is a cluster too."""
    [leader] = node_environments(*described(followers=0), [8000], "nonce")
    assert not leader["FOLLOWER_URLS"]


def test_every_variable_that_a_node_reads_is_kept_from_it():
    """The list holds all of the store's settings but the token, which both sides share."""
    asked: set[str] = set()

    class Recording(dict[str, str]):
        def get(self, key, default=None):
            asked.add(key)
            return default or ""

    Settings.from_environment(Recording())
    assert {"PORT", "DATA_DIR"} <= asked
    assert asked - {"CLUSTER_TOKEN"} <= NODE_VARIABLES


def test_nodes_with_a_disk_have_a_folder_each(tmp_path):
    """Two nodes never share a folder, wherever the nodes are started."""
    settings = described(followers=1, data_dir=tmp_path)
    folders = [node["DATA_DIR"] for node in node_environments(*settings, [8000, 8001], "nonce")]
    assert folders == [str(tmp_path / "leader"), str(tmp_path / "follower1")]


def test_nodes_of_other_code_are_not_forked_from_the_same_server():
    """A mutated copy of the store, as campaigns use, has its own, and the first keeps running."""
    first, other, again = (
        fork_server_for({**os.environ, "PYTHONPATH": code}) for code in ("/one", "/other", "/one")
    )
    assert first is again
    assert other is not first
