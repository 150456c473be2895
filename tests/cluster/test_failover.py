"""Real nodes that lose their leader: promotions, restarts, a leader that was frozen."""

import json
from concurrent.futures import ThreadPoolExecutor

import psutil
import pytest

from tests.cluster.disks import put_on_disks
from tests.cluster.nodes import wait_until


def status(cluster, node):
    return dict(cluster.client.get(f"{node.url}/admin/status").json())


def put(cluster, node, key, value):
    return cluster.client.put(f"{node.url}/kv/{key}", json={"value": value})


def wait_follows(cluster, node, leader, epoch):
    """Waits until a node holds the base of a leader's epoch."""

    def follows():
        node_status = status(cluster, node)
        return bool(node_status["base_epoch"] == epoch and node_status["leader_url"] == leader.url)

    wait_until(follows, f"{node.name} follows {leader.name} in epoch {epoch}")


def wait_equal(cluster):
    """Waits until all nodes show the same."""

    def digests():
        answers = [cluster.client.get(f"{node.url}/digest") for node in cluster.nodes.values()]
        return {json.dumps(answer.json()["buckets"]) for answer in answers}

    wait_until(lambda: len(digests()) == 1, "all nodes show the same")


@pytest.mark.smoke
def test_cluster_continues_under_another_leader_and_the_old_one_follows(make_cluster, tmp_path):
    """Promote, write, start the old one again: it follows by itself, and all are equal."""
    cluster = make_cluster(3, 2)
    put_on_disks(cluster, tmp_path)
    cluster.wait_connected()
    old, new = cluster.leader, cluster.followers[1]
    for number in range(20):
        assert cluster.put(f"k{number}", "before").status_code == 200
    old.kill()
    body = cluster.promote(new)
    assert (body["epoch"], body["leader"], body["write_quorum"]) == (2, new.name, 2)
    assert set(body["sealed"]) == {node.url for node in cluster.followers}
    for number in range(20):
        shown = cluster.client.get(f"{new.url}/kv/k{number}?consistency=linearizable")
        assert shown.json()["value"] == "before"
    assert put(cluster, new, "k0", "after").json()["epoch"] == 2
    refused = put(cluster, cluster.followers[0], "k0", "x")
    assert (refused.status_code, refused.json()["error"]["leader_url"]) == (403, new.url)
    cluster.start(old.name)
    wait_follows(cluster, old, new, 2)
    wait_equal(cluster)
    assert cluster.client.get(f"{old.url}/kv/k0").json()["value"] == "after"
    assert cluster.promote(new)["epoch"] == 2  # it is already the leader


def test_frozen_leader_that_wakes_after_it_was_replaced(make_cluster, tmp_path):
    """It acknowledges nothing more, confirms no read, follows, and keeps its tail apart."""
    cluster = make_cluster(3, 2, REQUEST_TIMEOUT="1", HEARTBEAT_TIMEOUT_S="1")
    put_on_disks(cluster, tmp_path)
    cluster.wait_connected()
    old, new = cluster.leader, cluster.followers[0]
    assert cluster.put("a", "settled").status_code == 200
    cluster.wait_converged()
    # A tail that nobody else has: one link is down, and the others die before they read it.
    assert cluster.admin(f"links/{new.name}", state="down").status_code == 200
    others = cluster.followers[1:]
    for follower in others:
        psutil.Process(follower.pid).suspend()
    assert cluster.put("a", "tail").status_code == 504
    for follower in others:
        follower.kill()
    with ThreadPoolExecutor(1) as pool:
        with old.paused():
            cluster.start(*[follower.name for follower in others])
            assert cluster.promote(new)["epoch"] == 2
            assert put(cluster, new, "b", "new").status_code == 200
            waiting = pool.submit(put, cluster, old, "c", "sent while it was frozen")
        read = cluster.client.get(f"{old.url}/kv/a?consistency=linearizable")
        assert read.status_code != 200
        assert waiting.result().status_code != 200
    statuses = []

    def names_the_new_one():
        answer = put(cluster, old, "c", "late")
        statuses.append(answer.status_code)
        return answer.status_code == 403 and answer.json()["error"]["leader_url"] == new.url

    wait_until(names_the_new_one, "the old leader names the new one")
    assert 200 not in statuses
    wait_follows(cluster, old, new, 2)
    wait_equal(cluster)
    shown = {node.name: cluster.client.get(f"{node.url}/dump").json() for node in (old, new)}
    assert shown[old.name] == shown[new.name]
    assert shown[old.name].keys() == {"a", "b"}
    assert cluster.get("a", old).json()["value"] == "settled"
    kept = [
        json.loads(line)
        for file in sorted((tmp_path / old.name / "quarantine").iterdir())
        for line in file.read_text().splitlines()
    ]
    tail = [(entry["epoch"], entry["key"], entry["value"]) for entry in kept]
    assert tail[0] == (1, "a", "tail")
    assert {key for _, key, _ in tail[1:]} <= {"c"}


def test_promoted_follower_that_lost_its_memory_is_leader_again(make_cluster):
    """It knows neither that it led nor the URL of another node: the others call it."""
    cluster = make_cluster(2, 1)
    cluster.wait_connected()
    old, new = cluster.leader, cluster.followers[1]
    assert cluster.put("a", "before").status_code == 200
    cluster.promote(new)
    wait_follows(cluster, old, new, 2)
    assert put(cluster, new, "b", "before").status_code == 200
    new.kill()
    cluster.start(new.name)
    wait_until(lambda: put(cluster, new, "c", "after").status_code == 200, "it leads again")
    assert cluster.client.get(f"{new.url}/kv/b").json()["value"] == "before"
    for node in (old, cluster.followers[0]):
        wait_follows(cluster, node, new, status(cluster, new)["epoch"])
    wait_equal(cluster)
