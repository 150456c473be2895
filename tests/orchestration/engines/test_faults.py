"""Leader faults on real servers: a node is promoted, writes survive, the old leader rejoins."""

import itertools
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psutil
import pytest

from orchestration.engines.base.faults import injection, node_actions
from orchestration.engines.base.local import NOWHERE, TooFewError
from orchestration.engines.interface.registry import ENGINES
from orchestration.engines.interface.status import Node
from orchestration.engines.kv import KV
from orchestration.engines.kv.client import NodeClient
from orchestration.engines.lifecycle import open_cluster
from orchestration.engines.mysql import MARIADB
from orchestration.engines.postgres import POSTGRES
from orchestration.engines.valkey import VALKEY
from orchestration.engines.valkey.cluster import ValkeyCluster
from orchestration.errors import ClusterError, UsageError
from orchestration.system.polling import wait_until, with_retries
from tests.orchestration.clusters import cluster_of, described
from tests.orchestration.engines.server_clients import SECRET, client_of

LIMIT_S = 60.0
# Where an election or a new copy takes seconds, only faults with engine-specific behavior.
FEW = {
    "nats": ["isolate"],
    "mysql": ["pause"],
    "mongodb": ["crash", "isolate"],
    "patroni": ["crash-server"],
}


PROMOTING = [engine for engine in ENGINES.values() if engine.promotes and engine is not KV]


def wait_whole(cluster):
    """Until every node follows."""
    deadline_s = time.monotonic() + LIMIT_S
    while not cluster.is_whole():
        assert time.monotonic() < deadline_s, "not all nodes follow"
        time.sleep(0.02)


def assert_no_follower_bypasses_its_link(engine, cluster):
    """A follower that connects to its leader directly has no delay, and cannot be partitioned."""
    before = list(cluster.chunks())
    with client_of(engine, cluster.leader_url) as client:
        assert "committed" in client.ask("write", "relayed", "value")
    wait_until(
        lambda: all(now > then for now, then in zip(cluster.chunks(), before, strict=True)),
        "a link has carried nothing",
    )


def shared_memory_of(node):
    """The files in /dev/shm that a node's server uses."""
    maps = psutil.Process(node.server.pid).memory_maps()
    return [Path(mapping.path) for mapping in maps if "shm/PostgreSQL." in mapping.path]


@pytest.mark.parametrize("engine", PROMOTING, ids=lambda engine: engine.name)
def test_acknowledged_write_survives_every_fault_of_its_leader(engine, tmp_path, require_server):
    """With k=1 and a promotion that asks enough replicas, one fault after the other."""
    require_server(engine.name)
    options = {
        "followers": 2,
        "log_dir": tmp_path / "nodes",
        "data_dir": tmp_path / "data" if engine.needs_disk else None,
        "ack": next(iter(engine.acks)),
        "delay_ms": (0.0, 2.0),
        "settings": {"electionTimeoutMillis": "1000"},
        "secret": SECRET if engine.has_password else "",
    }
    cluster, shared = cluster_of(engine.name, **options), []
    try:
        cluster.start()
        cluster.set_quorum(1)
        fault_names = FEW.get(engine.name) or injection.injectable(
            engine, options["ack"], has_relays=True
        )
        fault_names = [
            fault for fault in fault_names if fault not in {"long-isolate", "silent-follower"}
        ]
        for number, fault in enumerate(fault_names):
            with client_of(engine, cluster.leader_url) as client:
                assert "committed" in client.ask("write", f"key {number}", fault)
            old = next(node for node in cluster.nodes if node.url == cluster.leader_url)
            shared += shared_memory_of(old)
            injection.begin(fault, cluster, old)
            promotion = cluster.promote(engine.promotes[0])
            assert promotion.leader_url == cluster.leader_url
            assert engine.promotes[0] == "own" or not promotion.is_forced
            assert cluster.leader_url != old.url or fault == "crash-server"  # it may win again
            injection.end(fault, cluster, old)
            cluster.restart(old.node_id)
            wait_whole(cluster)
            assert cluster.contents(cluster.leader_url)[f"key {number}"] == fault
            assert cluster.quorum().k == 1
        if engine.promotes[0] != "own":  # members that elect can have links that stay idle
            assert_no_follower_bypasses_its_link(engine, cluster)
        assert cluster.compare().status == "match"
        shared += shared_memory_of(cluster.nodes[0])
        injection.begin("crash", cluster, cluster.nodes[0])
    finally:
        cluster.stop()
    assert not [path for path in shared if path.exists()]


def test_snapshot_of_valkey_does_not_outlive_its_cluster(tmp_path, require_server):
    """A replica also writes one when it copies its primary's data again."""
    require_server("valkey")
    cluster, left = cluster_of("valkey", followers=0, ack="memory", log_dir=tmp_path), {}
    try:
        cluster.start()
        cluster._ask(cluster.leader_url, "SET", "old", "value")
        cluster._ask(cluster.leader_url, "SAVE")
        left = {path: path.read_bytes() for path in tmp_path.glob("*.rdb")}
        cluster.stop()
        assert not [*tmp_path.glob("*.rdb")]
        for path, content in left.items():  # as after a run that was killed
            path.write_bytes(content)
        cluster.start()
        assert cluster.contents(cluster.leader_url) == {}
    finally:
        cluster.stop()


def test_follower_is_not_connected_to_a_leader_that_is_partitioned():
    """Not even when its own partition ends; only the new leader becomes reachable again."""
    cluster = ValkeyCluster(VALKEY, *described(followers=2))
    urls = [f"valkey://127.0.0.1:{port}" for port in (7001, 7002, 7003)]
    cluster._nodes = [Node(url[-1], url, None) for url in urls]
    ports: dict[int, int] = {}

    class Links:
        """Records the target of each link."""

        def port_for(self, number, port):
            ports[number] = port
            return port

    cluster._links = Links()
    cluster.isolate("2", is_on=True)
    assert ports == {0: NOWHERE}
    cluster.isolate("1", is_on=True)
    cluster.isolate("2", is_on=False)
    assert ports == {0: NOWHERE, 1: NOWHERE}
    cluster.lead(urls[2])
    cluster.isolate("2", is_on=False)
    assert ports[0] == 7003
    cluster.isolate("3", is_on=True)
    assert ports[0] == NOWHERE
    cluster.isolate("3", is_on=False)
    assert ports[0] == 7003


def test_leader_that_changes_by_itself_is_found(tmp_path):
    """A former leader of the built-in store takes over again if the new one does not respond in
    time.
    """
    options = {"followers": 2, "log_dir": tmp_path, "delay_ms": (0.0, 0.0)}
    cluster = cluster_of(KV.name, **options)
    try:
        cluster.start()
        wait_whole(cluster)
        url = cluster.nodes[1].url
        with NodeClient.from_environment() as control:
            # Nodes on a busy machine can miss the deadlines of a promotion.
            with_retries(lambda: control.promote(url, write_quorum=None, force=False))
        wait_whole(cluster)
        assert cluster.leader_url == url
    finally:
        cluster.stop()


@pytest.mark.parametrize(
    ("engine", "rule"),
    [(POSTGRES, "quorum"), (MARIADB, "quorum"), (MARIADB, "most-applied")],
    ids=lambda value: getattr(value, "name", value),
)
def test_replicas_follow_one_that_was_promoted_while_writes_went_on(
    engine, rule, tmp_path, require_server
):
    """WAL received after the most advanced standby was chosen would diverge from its history."""
    require_server(engine.name)
    options = {
        "followers": 3,
        "log_dir": tmp_path / "nodes",
        "data_dir": tmp_path / "data",
        "ack": "memory",
        "secret": SECRET,
    }
    cluster = cluster_of(engine.name, **options)
    try:
        cluster.start()
        cluster.set_quorum(0)
        old = next(node for node in cluster.nodes if node.url == cluster.leader_url)
        has_changed = threading.Event()

        def write(name):
            with client_of(engine, old.url) as client:
                for number in itertools.count():
                    if has_changed.is_set():
                        return
                    client.ask("write", f"{name} {number}", "x" * 1_000)

        with ThreadPoolExecutor() as pool:
            writers = [pool.submit(write, name) for name in "abc"]
            wait_until(lambda: len(cluster.contents(old.url)) > 100, "nobody writes")
            try:
                assert cluster.promote(rule).is_forced  # at k=0 no replica is sure to have all
            finally:
                has_changed.set()
            for writer in writers:
                writer.result()
        cluster.restart(old.node_id)
        wait_whole(cluster)
        assert cluster.compare().status == "match"
    finally:
        cluster.stop()


def test_copied_server_of_mariadb_serves_a_replica_that_is_where_the_copy_began(
    tmp_path, require_server
):
    """The copy's own log has no transaction up to there, yet has to know that position."""
    require_server("mariadb")
    folders = {"log_dir": tmp_path / "nodes", "data_dir": tmp_path / "data"}
    options = dict(followers=2, ack="memory", delay_ms=(1, 1), secret=SECRET, **folders)
    cluster = cluster_of("mariadb", **options)
    try:
        cluster.start()
        # A server that starts removes such files from its tmpdir; their owner would crash.
        temporary = Path(cluster._ask(cluster.leader_url, "SELECT @@tmpdir")[0][0], "#sql-in-use")
        temporary.touch()
        cluster.restart("follower1")
        wait_whole(cluster)
        assert temporary.exists()
        cluster.set_quorum(1)
        cluster.isolate("follower2", is_on=True)
        with client_of(MARIADB, cluster.leader_url) as client:
            assert "committed" in client.ask("write", "key", "value")
        old, copied, behind = cluster.nodes
        injection.begin("crash", cluster, old)
        assert cluster.promote("quorum").leader_url == copied.url
        wait_until(lambda: "key" in cluster.contents(behind.url), "follower2 does not follow")
    finally:
        cluster.stop()


def states_of(cluster):
    return [str(node.state) for node in cluster.status().nodes]


@pytest.mark.parametrize("name", [KV.name, VALKEY.name])
def test_actions_have_the_same_effect_on_every_engine(name, tmp_path, require_server, monkeypatch):
    require_server(name)
    options = {"followers": 2, "log_dir": tmp_path, "ack": "memory", "delay_ms": (1.0, 1.0)}
    with open_cluster(*described(name, **options)) as cluster:
        wait_whole(cluster)

        def act(action, node, *states):
            node_actions.apply_action(action, cluster, node)
            outcome = node_actions.describe_outcome(action, cluster, node)
            assert node in outcome
            assert "failover" not in outcome
            wait_until(lambda: tuple(states_of(cluster)) == states, f"{action} had no effect")

        def refuse(action, node, words, error=ClusterError):
            with pytest.raises(error, match=words):
                node_actions.apply_action(action, cluster, node)

        refuse("kill", "nobody", "Choose one of leader, follower1, follower2", UsageError)
        refuse("start", "leader", "already running")
        act("freeze", "follower1", "up", "frozen", "up")
        refuse("isolate", "follower1", "node thaw follower1")
        act("kill", "follower1", "up", "killed", "up")
        refuse("thaw", "follower1", "node start follower1")
        with monkeypatch.context() as patch:
            # It must not count as starting later, even if the cluster was never seen whole.
            is_whole = cluster.is_whole
            patch.setattr(cluster, "is_whole", lambda: is_whole() and name == KV.name)
            act("start", "follower1", "up", "up", "up")
            act("isolate", "follower2", "up", "up", "partitioned")
            act("freeze", "leader", "frozen", "up", "partitioned")
            act("thaw", "leader", "up", "up", "partitioned")
        act("reconnect", "follower2", "up", "up", "up")
        node_actions.apply_action("isolate", cluster, "leader")
        assert states_of(cluster)[0] == "partitioned"
        act("reconnect", "leader", "up", "up", "up")
        act("freeze", "leader", "frozen", "up", "up")
        assert not cluster.status().leader_url
        if name == VALKEY.name:
            refuse("slow-disk", "follower1", "does not support slow-disk", UsageError)
            cluster.promote("most-received")
            node_actions.apply_action("thaw", cluster, "leader")
            assert "missed a failover" in cluster.status().node("leader").detail
            new = next(node.name for node in cluster.status().nodes if node.is_leader)
            node_actions.apply_action("kill", cluster, new)
            assert "quorumeter failover" in node_actions.describe_outcome("kill", cluster, new)
            refuse("start", new, "quorumeter failover")


def test_restart_hints_name_the_step_that_works(tmp_path, require_server, monkeypatch):
    require_server(VALKEY.name)
    options = {"followers": 1, "log_dir": tmp_path, "ack": "memory", "delay_ms": (1.0, 1.0)}
    with open_cluster(*described(VALKEY.name, **options)) as cluster:
        wait_whole(cluster)
        for fault, repair in (("freeze", "thaw"), ("isolate", "reconnect")):
            node_actions.apply_action(fault, cluster, "leader")
            node_actions.apply_action("kill", cluster, "follower1")
            assert "failover" not in node_actions.describe_outcome("kill", cluster, "follower1")
            with pytest.raises(ClusterError, match=f"Run `quorumeter node {repair} leader` first"):
                node_actions.apply_action("start", cluster, "follower1")
            node_actions.apply_action(repair, cluster, "leader")
            node_actions.apply_action("start", cluster, "follower1")
            wait_whole(cluster)

        def busy():
            raise ClusterError("The background cluster did not respond.")

        node_actions.apply_action("kill", cluster, "leader")
        monkeypatch.setattr(cluster, "status", busy)
        assert "leader was killed" in node_actions.describe_outcome("kill", cluster, "leader")


def test_a_refused_promotion_says_how_many_followers_are_reachable():
    assert "1 of 3 followers is reachable, but" in str(TooFewError(1, 3, "quorum", 2))
