"""Every engine whose servers start here: what it keeps, what k means on it, and what it leaves."""
# ruff: noqa: FBT003 - commands are lists of JSON values

import json
import socket
import threading
import time
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from copy import replace
from typing import NamedTuple
from urllib.parse import urlencode, urlsplit

import httpx
import pytest

from orchestration.engines.base import local
from orchestration.engines.base.faults import injection
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.protocol import Cluster
from orchestration.engines.interface.registry import ENGINES
from orchestration.engines.interface.status import NodeState
from orchestration.engines.kv import KV
from orchestration.engines.mongodb import runbook
from orchestration.errors import ClusterError, PortTakenError
from orchestration.load.drivers.base import client_of as client_class
from orchestration.system import processes
from orchestration.system.network import free_ports
from orchestration.system.polling import wait_until
from tests.orchestration.clusters import cluster_of
from tests.orchestration.engines.server_clients import (
    ANSWER_TIMEOUT_S,
    SECRET,
    client_of,
    unconfirmed_writes,
)

FOLLOWERS = 2
SERVERS = [name for name in ENGINES if name != KV.name]


class Running(NamedTuple):
    """An engine with a cluster of it."""

    engine: Engine
    cluster: Cluster


@pytest.fixture(scope="module", params=SERVERS)
def running(request, tmp_path_factory, require_server):
    """A leader and two followers; they end at last, and leave nothing but their logs."""
    require_server(request.param)
    engine, folder = ENGINES[request.param], tmp_path_factory.mktemp(request.param)
    options = {
        "followers": FOLLOWERS,
        "log_dir": folder / "nodes",
        "data_dir": folder / "data" if engine.needs_disk else None,
        "ack": next(iter(engine.acks)),
        "secret": SECRET,
    }
    cluster = cluster_of(engine.name, **options)
    try:
        with pytest.MonkeyPatch.context() as patch:  # as in the shell of an operator
            patch.setenv("PATRONI_NAME", "db1")
            patch.setenv("ETCD_NAME", "db1")
            cluster.start()
        marks = [mark for node in cluster.nodes for mark in (node.process, node.server)]
        yield Running(engine, cluster)
    finally:
        cluster.stop()
    assert not [process_mark for process_mark in marks if processes.find(process_mark)]
    assert {path.suffix for path in folder.rglob("*") if path.is_file()} == {".log"}


@pytest.fixture
def engine(running):
    return running.engine


@pytest.fixture
def cluster(running):
    """The cluster with k = 1; an earlier test may have cost those that elect one their leader."""

    def takes_k():
        running.cluster.set_quorum(1)
        return True

    wait_until(takes_k, "k can be set")
    return running.cluster


def written_since(cluster, before, least):
    """Return the leader's write count once it reaches ``least``; some engines count late."""
    deadline_s = time.monotonic() + ANSWER_TIMEOUT_S
    while True:
        after = cluster.written()
        assert before is not None
        assert after is not None
        written = after.since(before)
        if written is None or written >= least or time.monotonic() > deadline_s:
            return written
        time.sleep(0.02)


@pytest.mark.engines("postgres", "mysql")
@pytest.mark.parametrize(("wanted", "relied_on"), [(2, 1), (0, 0)])
def test_failed_change_of_k_leaves_the_smaller_one_to_rely_on(cluster, wanted, relied_on):
    leader = cluster.nodes[0]
    injection.begin("pause", cluster, leader)
    try:
        with pytest.raises(ClusterError):
            cluster.set_quorum(wanted)
    finally:
        injection.end("pause", cluster, leader)
    assert cluster.quorum().k == relied_on


@pytest.mark.engines("postgres")
def test_server_without_statistics_gives_no_count_of_writes(cluster):
    cluster._ask(cluster.leader_url, "SET track_counts = off")
    try:
        assert cluster.written() is None
    finally:
        cluster._ask(cluster.leader_url, "RESET track_counts")


# PostgreSQL updates the older index first, so an upsert waits after it has found its key unused.
HOLD_INSERTS = """
CREATE FUNCTION held(key text) RETURNS text IMMUTABLE LANGUAGE plpgsql
AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN key; END';
CREATE INDEX ON quorumeter.kv (held(key));
ALTER TABLE quorumeter.kv DROP CONSTRAINT kv_pkey, ADD PRIMARY KEY (key);
SELECT pg_advisory_lock(1)
"""


@pytest.mark.engines("postgres")
def test_clients_that_create_the_same_key_at_once_count_as_one_write_each(engine, cluster):
    both_connected = threading.Barrier(2)

    def write(value):
        with client_of(engine, cluster.leader_url) as client:
            assert client.ask("read", "contested") == {"value": None}
            both_connected.wait(ANSWER_TIMEOUT_S)
            return client.ask("write", "contested", value)

    def ask(query):
        return cluster._ask(cluster.leader_url, query)

    before = cluster.written()
    ask(HOLD_INSERTS)
    with ThreadPoolExecutor() as threads:
        try:
            replies = threads.map(write, ["first", "second"])
            waiting = "SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND NOT granted"
            wait_until(lambda: len(ask(waiting)) == 2, "the writes do not wait", ANSWER_TIMEOUT_S)
        finally:
            ask("SELECT pg_advisory_unlock(1)")
    ask("DROP FUNCTION held CASCADE")
    assert all("committed" in reply for reply in replies)
    assert written_since(cluster, before, 2) == 2


def test_what_is_written_is_counted_and_on_every_node(engine, cluster):
    """The leader counts each write once; keys and values are any text."""
    before = cluster.written()
    with client_of(engine, cluster.leader_url) as client:
        for number in range(5):
            assert "committed" in client.ask("write", f"käy {number}", f"välue {number}")
        assert "committed" in client.ask("write", "käy 0", "again")
    assert written_since(cluster, before, 6) == 6
    with client_of(engine, cluster.leader_url) as client:
        assert "committed" in client.ask("delete", "käy 4")
        assert client.ask("read", "käy 0") == {"value": "again"}
        assert client.ask("read", "käy 4") == {"value": None}
    parity = cluster.compare()
    assert [replica.status for replica in parity.replicas] == ["match"] * FOLLOWERS, parity
    values = set(cluster.contents(cluster.leader_url).values())
    assert {"again", "välue 1", "välue 2", "välue 3"} <= values
    assert not {"välue 0", "välue 4"} & values
    # JetStream does not number what is removed, and on PostgreSQL a delete cancels an insert.
    writes = {"nats": 6, "postgres": 5, "patroni": 5}.get(engine.name, 7)
    wait_until(lambda: cluster.written().since(before) == writes, "the delete is miscounted")


@pytest.mark.engines("postgres", "mariadb", "mysql")
def test_values_of_any_length_are_quoted_and_read_back(engine, cluster):
    """Short and long values take different paths through the client."""
    with client_of(engine, cluster.leader_url) as client:
        for length in (0, 1, 150, 40_000, 1):
            value = "'\\%s$1ü\"" * length
            assert "committed" in client.ask("write", "it's", value)
            assert client.ask("read", "it's") == {"value": value}


@pytest.mark.engines("nats")
def test_single_server_is_the_leader(engine, tmp_path):
    folders = {"log_dir": tmp_path, "data_dir": tmp_path / "data"}
    cluster = cluster_of(engine.name, followers=0, ack="memory", **folders)
    try:
        cluster.start()
        wait_until(lambda: bool(cluster.status().leader_url), "there is no leader", 10)
    finally:
        cluster.stop()


def test_target_can_be_checked_without_the_password(engine, cluster):
    """Locust does that when it reads its options."""
    with pytest.raises(ValueError, match="Use the form"):
        client_class(engine.client or engine.name)("ftp://host")
    assert client_class(engine.client or engine.name)(cluster.leader_url)


def test_write_whose_answer_is_lost_is_unknown_and_tried_once(engine, cluster):
    """No client library may send it again: that would write twice, and hide the failure."""
    port = urlsplit(cluster.leader_url).port
    proxy = CuttingProxy(port or 0)
    url = cluster.leader_url.replace(f":{port}", f":{proxy.port}")
    before = cluster.written()
    with client_of(engine, url) as client:
        assert "committed" in client.ask("write", "key", "first")
        reply = client.ask("write", "key", "lost")
    proxy.close()
    assert reply.get("definite") is False, reply
    assert "lost" in cluster.contents(cluster.leader_url).values()
    assert written_since(cluster, before, 2) == 2


@contextmanager
def frozen(cluster, count):
    """That many followers are unresponsive during the block."""
    followers = [node for node in cluster.nodes if node.url != cluster.leader_url][:count]
    try:
        for node in followers:
            injection.begin("pause", cluster, node)
        yield
    finally:
        for node in followers:
            injection.end("pause", cluster, node)


def test_status_shows_each_node_while_one_is_frozen(engine, cluster):
    """A query to a frozen PostgreSQL server would never return."""

    def states():
        return sorted(node.state for node in cluster.status().nodes)

    wait_until(lambda: states() == [NodeState.UP] * 3, "not all nodes are up")
    with frozen(cluster, 1):
        wait_until(lambda: states() == ["frozen", "up", "up"], "one node is not shown as frozen")
        status = cluster.status()
    (leader,) = (node for node in status.nodes if node.is_leader)
    assert (leader.url, status.quorum.k) == (cluster.leader_url, 1)
    assert [node.name for node in status.nodes] == [node.node_id for node in cluster.nodes]
    if "attached" in engine.places:
        attached = cluster_of(engine.name, url=cluster.leader_url, secret=cluster.secret)
        wait_until(
            lambda: [node.state for node in attached.status().nodes] == [NodeState.UP] * 3,
            "the attached cluster does not show all nodes",
        )
        attached.stop()


def write_beside_frozen(engine, cluster, k, count):
    """The outcome of a write, and how many writes the leader has let go without their quorum."""
    before = unconfirmed_writes(cluster) or 0
    with client_of(engine, cluster.leader_url, k) as client:
        assert "committed" in client.ask("write", "key", "1")
        with frozen(cluster, count):
            reply = client.ask("write", "key", "2")
    return reply, (unconfirmed_writes(cluster) or 0) - before


def test_write_without_enough_followers_does_not_succeed(engine, cluster):
    """It is under-acknowledged if the engine says so, else unknown; never committed or undone."""
    reply, unconfirmed = write_beside_frozen(engine, cluster, 1, FOLLOWERS)
    if engine.name in {"mariadb", "mysql"}:  # they fall back in silence, and only count
        assert ("committed" in reply, unconfirmed) == (True, 1)
        return
    assert unconfirmed_writes(cluster) is None
    assert reply.get("definite") is False, reply
    if engine.axis == "k":
        assert reply["error"] == "under_acknowledged"


@pytest.mark.engines("etcd", "nats")
def test_trial_waits_for_an_election_to_end(engine, cluster, monkeypatch):
    answers = [False, False, True]
    has_leader = {"etcd": "is_ready", "nats": "_has_leader"}[engine.name]
    monkeypatch.setattr(cluster, has_leader, lambda: answers.pop(0))
    cluster.set_quorum(1)
    assert not answers


@pytest.mark.engines("mysql", "mongodb")
@pytest.mark.parametrize("k", range(FOLLOWERS + 1))
def test_one_frozen_follower_holds_up_only_the_largest_k(engine, cluster, k):
    cluster.set_quorum(k)
    reply, unconfirmed = write_beside_frozen(engine, cluster, k, 1)
    if engine.name == "mysql":
        assert ("committed" in reply, unconfirmed) == (True, k == FOLLOWERS)
    else:
        assert reply.get("error") == ("under_acknowledged" if k == FOLLOWERS else None)
        assert cluster.contents(cluster.leader_url)["key"] == "2"


@pytest.mark.engines("mariadb", "mysql", "mongodb")
def test_reads_go_to_the_followers_that_the_leader_names(engine, cluster):
    with client_of(engine, cluster.leader_url) as client:
        assert "committed" in client.ask("write", "key", "read")
        assert cluster.compare().status == "match"
        urls = client.ask("followers")["value"]
        assert sorted(urls) == sorted(cluster.follower_urls)
        assert [client.ask("read", "key", False, url) for url in urls] == [{"value": "read"}] * 2
        gone = urls[0].replace(f":{urlsplit(urls[0]).port}", f":{free_ports(1)[0]}")
        assert client.ask("read", "key", False, gone)["error"] == "unreachable"


@pytest.mark.engines("mongodb")
@pytest.mark.parametrize(
    ("ack", "concern"),
    [
        ("memory", {"w": 3, "j": False}),
        ("fsync", {"w": 3, "j": True}),
        ("majority", {"w": "majority"}),
    ],
)
def test_write_concern_follows_from_the_url_and_k(cluster, ack, concern):
    options = runbook.parameters(replace(cluster.policy(0), ack=ack))
    url = urlsplit(cluster.leader_url)._replace(query=urlencode(options)).geturl()
    driver = client_class("mongodb")(url, SECRET)
    try:
        driver.prepare(2)
        assert driver._keys.write_concern.document == concern | {"wtimeout": 5_000}
    finally:
        driver._client.close()


@pytest.mark.engines("patroni")
def test_strict_mode_waits_for_one_certain_standby(cluster, monkeypatch):
    spec = replace(cluster.spec, settings={"synchronous_mode": "strict"})
    monkeypatch.setattr(cluster, "spec", spec)
    cluster.set_quorum(1)
    assert cluster._api("GET", "config")["synchronous_mode_strict"] is True
    ((names,),) = cluster._ask(cluster.leader_url, "SHOW synchronous_standby_names")
    assert names in {"member2", "member3"}


@pytest.mark.engines("patroni")
def test_other_users_cannot_configure_patroni(cluster):
    """Its settings name commands, which it would run."""
    config = json.loads((cluster.home / "member1.yml").read_text("utf-8"))
    with httpx.Client(trust_env=False) as client:
        patched = client.patch(f"http://{config['restapi']['listen']}/config", json={"ttl": 20})
        put = client.post(f"http://{config['etcd3']['hosts'][0]}/v3/kv/put", json={"key": "YQ=="})
    assert (patched.status_code, "user name is empty" in put.text) == (401, True)


@pytest.mark.engines("patroni")
def test_attached_to_patroni_k_stays_as_patroni_has_set_it(cluster):
    """It promotes by what it has written into the setting."""
    options = {"url": cluster.leader_url, "secret": SECRET}
    attached = cluster_of("postgres", **options)
    assert attached.quorum() == (1, FOLLOWERS, True)
    assert "stays at k=1 because Patroni" in attached.warning()
    assert not attached.setting()


class CuttingProxy:
    """Forwards bytes, but drops the response and the connection of a request containing "lost"."""

    def __init__(self, port):
        self._doomed = set()
        self._target = port
        self._server = socket.create_server(("127.0.0.1", 0))
        self.port = int(self._server.getsockname()[1])
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        with suppress(OSError):
            while True:
                near, _ = self._server.accept()
                far = socket.create_connection(("127.0.0.1", self._target))
                for pair in ((near, far, False), (far, near, True)):
                    threading.Thread(target=self._pass_on, args=pair, daemon=True).start()

    def _pass_on(self, source, sink, is_answer):
        with suppress(OSError):
            while data := source.recv(65_536):
                if is_answer and source in self._doomed:
                    break
                if not is_answer and (b"lost" in data or b64encode(b"lost") in data):
                    self._doomed.add(sink)
                sink.sendall(data)
        for each in (source, sink):
            with suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)
        source.close()

    def close(self):
        """Stop accepting connections."""
        self._server.close()


@pytest.mark.parametrize("offset", [0, 1])
def test_no_server_starts_if_a_requested_port_is_taken(tmp_path, monkeypatch, offset):
    """The user's own server would answer in place of the node, and receive its setup."""
    monkeypatch.setattr(local, "find_program", lambda _: tmp_path)
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        cluster = cluster_of("valkey", followers=1, port=port - offset, log_dir=tmp_path)
        monkeypatch.setattr(cluster, "_choose_ports", lambda: [*free_ports(offset), port])
        monkeypatch.setattr(cluster, "launch", lambda _: pytest.fail("it was launched"))
        with pytest.raises(PortTakenError, match=f"127.0.0.1:{port}.*another --port"):
            cluster.start()
