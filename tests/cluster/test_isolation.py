"""Real nodes, one of which is partitioned from the others while clients still reach it."""

from concurrent.futures import ThreadPoolExecutor
from typing import Any

from tests.cluster.nodes import wait_until

CLIENTS = 8


def isolate(cluster, node, *, isolated=True):
    """Cuts a node off, or lets it reach the others again."""
    answer = cluster.client.post(f"{node.url}/admin/isolation", json={"isolated": isolated})
    assert (answer.status_code, answer.json()) == (200, {"isolated": isolated})


def status(cluster, node):
    return dict(cluster.client.get(f"{node.url}/admin/status").json())


def test_isolated_leader_takes_writes_and_acknowledges_none(make_cluster):
    """It is never sealed, and its clients learn that nobody knows; afterwards it follows."""
    cluster = make_cluster(3, 1, REQUEST_TIMEOUT="1", HEARTBEAT_TIMEOUT_S="10")
    cluster.wait_connected()
    assert cluster.put("before", "1").status_code == 200
    old, new = cluster.leader, cluster.followers[0]
    isolate(cluster, old)
    with ThreadPoolExecutor(CLIENTS) as pool:
        late = [pool.submit(cluster.put, f"late{number}", "1") for number in range(CLIENTS)]
        cluster.promote(new)
        answers = [each.result() for each in late]
    assert {answer.status_code for answer in answers} == {504}
    old_status = status(cluster, old)
    assert (old_status["isolated"], old_status["epoch"], old_status["is_open"]) == (True, 1, True)
    assert old_status["max_seq"] >= CLIENTS
    written = cluster.client.put(f"{new.url}/kv/after", json={"value": "2"})
    assert written.status_code == 200

    isolate(cluster, old, isolated=False)
    wait_until(lambda: status(cluster, old)["leader_url"] == new.url, "the old leader follows")
    wait_until(lambda: cluster.get("after", old).status_code == 200, "it has what it missed")
    assert cluster.get("late0", old).status_code == 404


def test_isolated_follower_gets_nothing_and_catches_up(make_cluster):
    """Its leader is not notified; neither a new channel nor a call gets through."""
    cluster = make_cluster(2, 1, HEARTBEAT_TIMEOUT_S="0.5")
    cluster.wait_connected()
    alone, other = cluster.followers
    isolate(cluster, alone)
    assert cluster.put("a", "1").status_code == 200
    wait_until(lambda: not cluster.links()["links"][alone.name]["connected"], "silence is noticed")
    assert cluster.get("a", alone).status_code == 404
    relayed = cluster.client.get(f"{cluster.leader.url}/admin/digests").json()
    assert "error" in relayed[alone.url]
    assert "error" not in relayed[other.url]
    refused = cluster.client.post(f"{alone.url}/admin/promote", json={})
    assert refused.json()["error"]["reason"] == "isolated"

    isolate(cluster, alone, isolated=False)
    cluster.wait_connected()
    wait_until(lambda: cluster.get("a", alone).status_code == 200, "it has what it missed")


def test_link_that_is_mended_does_not_end_isolation(make_cluster):
    """Each of the two keeps a channel down by itself."""
    cluster = make_cluster(1, 1, REQUEST_TIMEOUT="0.5")
    cluster.wait_connected()
    (follower,) = cluster.followers
    cluster.admin(f"links/{follower.name}", state="down").raise_for_status()
    isolate(cluster, cluster.leader)
    cluster.admin(f"links/{follower.name}", state="up").raise_for_status()
    assert cluster.put("a", "1").status_code in {503, 504}
    isolate(cluster, cluster.leader, isolated=False)
    cluster.wait_connected()
    assert cluster.put("a", "2").status_code == 200


def test_everything_that_an_isolated_leader_answers_is_documented(make_cluster):
    """Its refusals are in the API's document, call by call."""
    cluster = make_cluster(1, 1)
    cluster.wait_connected()
    isolate(cluster, cluster.leader)
    calls = cluster.client.get(f"{cluster.leader.url}/openapi.json").json()["paths"]
    asked = refused = 0
    for path, methods in calls.items():
        if not path.startswith("/admin") or "{" in path:
            continue
        for method, documented in methods.items():
            body: dict[str, Any] | None = {} if method == "post" else None
            answer = cluster.client.request(method, cluster.leader.url + path, json=body)
            assert str(answer.status_code) in documented["responses"], (method, path, answer.text)
            asked += 1
            refused += answer.status_code == 503
    assert asked >= 10
    assert refused == 3  # the views of all followers, and a promotion
