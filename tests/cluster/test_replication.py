"""Replication between real node processes, all of which pytest-xprocess starts.

The basics come first, with a fixture that is meant to be copied. In the later tests, followers and
leaders fail, return, or belong to another cluster.
"""

import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial

import httpx
import pytest
from xprocess import ProcessStarter

from orchestration.system.network import free_ports
from tests.cluster.nodes import http_client, wait_until


@contextmanager
def running_node(xprocess, client, node_id, port, **settings):
    url = f"http://127.0.0.1:{port}"

    class Starter(ProcessStarter):
        args = sys.executable, "-m", "kv_app"
        env = os.environ | {"NODE_ID": node_id, "PORT": str(port), **settings}
        terminate_on_interrupt = True

        def startup_check(self):
            try:
                return client.get(f"{url}/health").is_success
            except httpx.TransportError:
                return False

    name = f"{node_id}-{port}-{os.getpid()}"  # xprocess would reuse a process with the same name
    try:
        xprocess.ensure(name, Starter)
        yield url
    finally:
        xprocess.getinfo(name).terminate()


@pytest.fixture(scope="module")
def client():
    with http_client(timeout_s=60) as client:
        yield client


@pytest.fixture(scope="module")
def urls(xprocess, client):
    """A leader and three followers. Each write reaches each follower after 0 to 200 ms."""
    with ExitStack() as stack:

        def start(node_id, **settings):
            (port,) = free_ports(1)
            return stack.enter_context(running_node(xprocess, client, node_id, port, **settings))

        followers = [start(f"follower{number}", ROLE="follower") for number in (1, 2, 3)]
        leader = start(
            "leader",
            ROLE="leader",
            FOLLOWER_URLS=",".join(followers),
            WRITE_QUORUM="3",
            MAX_DELAY_MS="200",
            REQUEST_TIMEOUT="30",
        )
        wait_until(lambda: client.get(f"{leader}/ready").is_success, "the leader is ready", 60)
        yield leader, *followers


@pytest.mark.smoke
@pytest.mark.parametrize("k", [1, 2, 3])
def test_acknowledged_write_is_on_k_followers(urls, client, k):
    leader, *followers = urls
    client.post(f"{leader}/admin/quorum", json={"write_quorum": k}).raise_for_status()
    for number in range(5):
        path = f"/kv/quorum-{k}-{number}"
        client.put(leader + path, json={"value": "hello"}).raise_for_status()
        copies = [client.get(follower + path).json().get("value") for follower in followers]
        assert copies.count("hello") >= k


@pytest.mark.smoke
def test_followers_refuse_writes(urls, client):
    _, *followers = urls
    for follower in followers:
        response = client.put(f"{follower}/kv/refused", json={"value": "hello"})
        assert response.json()["error"]["code"] == "not_leader"
    assert {client.get(f"{url}/kv/refused").status_code for url in urls} == {404}


@pytest.mark.smoke
def test_concurrent_writes_converge(urls, client):
    """The delays reorder the writes to a key, but every node keeps the last one of the log."""
    leader = urls[0]
    client.post(f"{leader}/admin/quorum", json={"write_quorum": 1}).raise_for_status()

    def write(number):
        key, value = f"key-{number % 10}", str(number)
        response = client.put(f"{leader}/kv/{key}", json={"value": value}).raise_for_status()
        return response.json()["seq"], key, value

    with ThreadPoolExecutor(10) as pool:
        newest = {key: value for _, key, value in sorted(pool.map(write, range(100)))}

    def has_newest(url):
        return newest.items() <= client.get(f"{url}/dump").json().items()

    wait_until(lambda: all(map(has_newest, urls)), "every node has the newest values")


# --------------------------------------------------------------------------------------------------
# Each of these tests has a cluster of its own.


@pytest.fixture
def make_cluster(make_cluster):
    return partial(make_cluster, may_fork=False)


class Writers:
    """Some clients that write without pause until they are stopped."""

    def __init__(self, cluster, workers=4):
        self._url = cluster.leader.url
        self._stop = threading.Event()
        self.answered = 0
        self._pool = ThreadPoolExecutor(workers)
        self._futures = [self._pool.submit(self._run, worker) for worker in range(workers)]

    def _run(self, worker):
        answers: list[httpx.Response] = []
        with http_client(timeout_s=10) as client:
            while not self._stop.is_set():
                url = f"{self._url}/kv/load-{worker}-{len(answers) % 50}"
                answers.append(client.put(url, json={"value": str(len(answers))}))
                self.answered += 1
        return answers

    def wait_more(self, answers):
        """Wait for that many more responses."""
        goal = self.answered + answers
        wait_until(lambda: self.answered >= goal, f"{answers} further writes are answered")

    def finish(self):
        """Stop the clients, and return all their responses."""
        self._stop.set()
        with self._pool:
            return [answer for future in self._futures for answer in future.result()]


@pytest.fixture
def writers_of():
    """Writers whose threads end with the test, also when it fails."""
    made: list[Writers] = []

    class Tracked(Writers):
        def __init__(self, cluster, workers=4):
            super().__init__(cluster, workers)
            made.append(self)

    yield Tracked
    for writers in made:
        writers.finish()


def dumps_of(cluster):
    """What each node shows, the leader first."""
    return [cluster.client.get(f"{node.url}/dump").json() for node in cluster.nodes.values()]


def assert_equal_everywhere(cluster):
    """All replicas show the same, and something."""
    cluster.wait_converged()
    leader, *followers = dumps_of(cluster)
    assert leader
    assert all(dump == leader for dump in followers)


def test_follower_behind_the_log_gets_the_whole_state(make_cluster, writers_of):
    """Who needs entries that the log has dropped gets the state in one stream, under load."""
    cluster = make_cluster(2, 1, LOG_ENTRIES="50", MAX_IN_FLIGHT="50")
    cluster.wait_connected()
    cluster.put("deleted", "x")
    cluster.client.delete(f"{cluster.leader.url}/kv/deleted")
    answers = cluster.put_many([(f"state-{i}", "x" * 6000) for i in range(250)], workers=4)
    assert {answer.status_code for answer in answers} == {200}
    cluster.followers[0].kill()
    writers = writers_of(cluster, workers=2)
    writers.wait_more(200)
    cluster.start("follower1")
    cluster.wait_connected()
    assert {answer.status_code for answer in writers.finish()} == {200}
    assert_equal_everywhere(cluster)
    for node in cluster.nodes.values():
        assert cluster.get("deleted", node).status_code == 404


def test_leader_restarted_empty_wipes_nobody_and_says_what_it_lacks(make_cluster):
    """With k=1 all followers must respond.

    The leader names those that do not, and they keep their data.

    It creates a new cluster only if no node has any data.
    """
    cluster = make_cluster(3, 1)
    cluster.wait_connected()
    cluster.put("kept", "x")
    cluster.wait_converged()
    away, *others = cluster.followers
    away.kill()
    cluster.leader.kill()
    cluster.start("leader")

    def refusal():
        error = cluster.put("lost", "x").json()["error"]
        is_told = error.get("reason") == "recovering" and away.url in error["message"]
        return error if is_told else None

    error = wait_until(refusal, "the leader has found out")
    assert error["definite"] is True
    for follower in others:
        assert cluster.get("kept", follower).json()["value"] == "x"
        assert cluster.get("lost", follower).status_code == 404
        follower.kill()
    cluster.start(*(follower.name for follower in cluster.followers))
    wait_until(lambda: cluster.put("new", "x").status_code == 200, "a new cluster is made")
    assert cluster.get("kept").status_code == 404


def test_follower_is_not_taken_from_a_living_leader(make_cluster):
    """A second leader is refused, and the first one continues."""
    cluster = make_cluster(1, 1)
    cluster.wait_connected()
    thief = make_cluster(0, 0)
    thief.leader.kill()
    thief.leader.environment.update(FOLLOWER_URLS=cluster.followers[0].url, WRITE_QUORUM="1")
    thief.start("leader")
    wait_until(
        lambda: (
            "is not a member of the cluster" in thief.put("stolen", "x").json()["error"]["message"]
        ),
        "the second leader is refused",
    )
    refused = thief.put("stolen", "x")
    assert (refused.status_code, refused.json()["error"]["reason"]) == (503, "recovering")
    assert cluster.put("mine", "x").status_code == 200
    assert cluster.get("stolen", cluster.followers[0]).status_code == 404


def test_changing_quorum_under_load_loses_and_blocks_no_write(make_cluster, writers_of):
    """k may change at any time; every write gets a response, with the acks that it required."""
    cluster = make_cluster(5, 3, MAX_DELAY_MS="20")
    cluster.wait_connected()
    writers = writers_of(cluster)
    for k in [0, 5, 1, 4, 2, 5, 0, 3]:
        assert cluster.admin("quorum", write_quorum=k).status_code == 200
        writers.wait_more(20)
    answers = writers.finish()
    assert {answer.status_code for answer in answers} == {200}
    assert_equal_everywhere(cluster)


def test_token_guards_admin_dump_and_replication(make_cluster):
    """With a token, only who bears it may administrate, dump or replicate."""
    cluster = make_cluster(1, 1, CLUSTER_TOKEN="secret")
    bearer = {"Authorization": "Bearer secret"}

    def is_connected():
        answer = cluster.client.get(f"{cluster.leader.url}/admin/links", headers=bearer)
        links = answer.json()["links"].values()
        return all(link["connected"] and not link["learner"] for link in links)

    wait_until(is_connected, "the follower accepts the leader's token")
    assert cluster.put("open", "x").status_code == 200
    for url in ("/admin/links", "/admin/quorum", "/dump"):
        for headers in ({}, {"Authorization": "Bearer wrong"}, {"Authorization": "secret"}):
            answer = cluster.client.get(cluster.leader.url + url, headers=headers)
            assert answer.status_code == 401
            assert answer.json()["error"]["code"] == "unauthorized"
            assert "secret" not in answer.text
        assert cluster.client.get(cluster.leader.url + url, headers=bearer).status_code == 200
    stranger = make_cluster(0, 0)
    stranger.leader.kill()
    stranger.leader.environment.update(FOLLOWER_URLS=cluster.followers[0].url, WRITE_QUORUM="0")
    stranger.start("leader")
    wait_until(lambda: "403" in detail_of(stranger.leader, stranger), "the stranger is refused")


def detail_of(node, cluster):
    links = cluster.client.get(f"{node.url}/admin/links").json()["links"]
    return " ".join(link["detail"] for link in links.values())
