"""``failover`` and ``watch`` as a user runs them, on a cluster whose leader dies."""

import json
import signal
from threading import Timer

import httpx

from tests.cluster.nodes import http_client, wait_until


def status_of(cluster, node):
    """Return a node's status; empty if it is unreachable."""
    try:
        return dict(cluster.client.get(f"{node.url}/admin/status").json())
    except httpx.HTTPError:
        return {}


def open_leaders(cluster):
    """Return the epoch and name of each node that claims to be a leader open for writes."""
    statuses = {node.name: status_of(cluster, node) for node in cluster.nodes.values()}
    return [
        (node_status["epoch"], name)
        for name, node_status in statuses.items()
        if node_status.get("is_open")
    ]


def test_failover_explains_then_does_it_and_shows_the_first_write(make_cluster, tool):
    """One URL is enough to discover the others; a dry run changes nothing; writes then continue."""
    cluster = make_cluster(3, 2)
    cluster.wait_connected()
    for number in range(10):
        assert cluster.put(f"k{number}", "before").status_code == 200
    cluster.wait_converged()
    cluster.leader.kill()
    known = ("--node", cluster.followers[1].url)
    dry = tool.run("failover", *known, "--dry-run")
    assert dry.returncode == 0, dry.stderr
    assert cluster.leader.url in dry.stdout
    assert "unreachable" in dry.stdout
    assert "Reachable nodes, not counting the first leader: 3 of 3 (2 required)." in dry.stdout
    assert not open_leaders(cluster)
    new = cluster.followers[2]
    done = tool.run("failover", *known, "--to", new.url, "--yes", "--json")
    assert done.returncode == 0, done.stderr
    told = json.loads(done.stdout)
    promotion = told["promotion"]
    assert (promotion["epoch"], promotion["leader"], promotion["write_quorum"]) == (2, new.name, 2)
    assert 0 < promotion["open_ms"] <= promotion["first_write_ms"]
    assert list(told["silent"]) == [cluster.leader.url]
    dump = cluster.client.get(f"{new.url}/dump").json()
    assert dump == {f"k{number}": "before" for number in range(10)}  # and no probe is left
    assert cluster.client.put(f"{new.url}/kv/a", json={"value": "1"}).json()["epoch"] == 2
    again = tool.run("failover", *known, "--yes")
    assert again.returncode == 0, again.stderr
    assert "already the leader (epoch 2)" in again.stdout
    assert open_leaders(cluster) == [(2, new.name)]


def test_nodes_that_know_each_other_by_other_urls_are_each_seen_once(make_cluster, tool):
    """As behind published ports; one was not heard when the cluster was made, and has no name."""
    cluster = make_cluster(3, 2)
    cluster.stop()
    cluster.client = http_client(timeout_s=20)
    inside = {
        node.name: node.url.replace("127.0.0.1", "localhost") for node in cluster.nodes.values()
    }
    for name, node in cluster.nodes.items():
        node.environment["ADVERTISE_URL"] = inside[name]
    followers = (inside[node.name] for node in cluster.followers)
    cluster.leader.environment["FOLLOWER_URLS"] = ",".join(followers)
    cluster.start("leader", "follower1", "follower2")
    cluster.wait_ready()
    cluster.start("follower3")
    late = cluster.followers[2]
    wait_until(lambda: status_of(cluster, late).get("members"), "the late one is a member")
    assert status_of(cluster, late)["url"] == inside["follower3"]
    assert cluster.put("a", "1").status_code == 200
    cluster.leader.kill()
    nodes = [word for node in cluster.nodes.values() for word in ("--node", node.url)]
    done = tool.run("failover", *nodes, "--yes", "--json")
    assert done.returncode == 0, done.stderr
    told = json.loads(done.stdout)
    assert set(told["nodes"]) == {node.url for node in cluster.followers}
    assert list(told["silent"]) == [cluster.leader.url]
    assert (told["answering"], told["survivors"]) == (3, 3)


def test_failover_that_would_be_refused_names_who_is_missing(make_cluster, tool):
    """Nothing is changed. A forced promotion proceeds, and reports what may be lost."""
    cluster = make_cluster(3, 1)
    cluster.wait_connected()
    assert cluster.put("a", "1").status_code == 200
    dead = cluster.followers[2]
    cluster.leader.kill()
    dead.kill()
    known = ("--node", cluster.followers[0].url)
    refused = tool.run("failover", *known, "--yes")
    assert refused.returncode == 2, refused.stderr
    assert dead.url in refused.stdout
    # By the name, if one of those that live has heard it; else by the address.
    assert dead.name in refused.stderr or dead.url in refused.stderr
    assert "--force" in refused.stderr
    assert not open_leaders(cluster)
    forced = tool.run("failover", *known, "--yes", "--force")
    assert forced.returncode == 0, forced.stderr
    assert dead.url in forced.stdout
    assert [epoch for epoch, _ in open_leaders(cluster)] == [2]


def test_leader_that_has_a_channel_to_nobody_is_replaced(make_cluster, tool):
    """The leader is reachable and open, but acknowledges nothing; the failover reports that."""
    cluster = make_cluster(3, 2)
    cluster.wait_connected()
    assert cluster.put("a", "1").status_code == 200
    for node in cluster.followers:
        path = f"{cluster.leader.url}/admin/links/{node.name}"
        assert cluster.client.post(path, json={"state": "down"}).status_code == 200
    followers = cluster.followers
    wait_until(
        lambda: not any(status_of(cluster, node)["is_led"] for node in followers),
        "no follower is led",
    )
    assert open_leaders(cluster) == [(1, "leader")]
    done = tool.run("failover", "--node", followers[0].url, "--yes", "--json")
    assert done.returncode == 0, done.stderr
    assert "(leader, epoch 1) is not connected to any reachable follower" in done.stderr
    told = json.loads(done.stdout)
    assert (told["cut_off"]["node_id"], told["leader"]) == ("leader", None)
    new = [(2, told["promotion"]["leader"])]
    wait_until(lambda: open_leaders(cluster) == new, "only the new one leads")


def test_failover_without_a_terminal_and_without_yes_changes_nothing(make_cluster, tool):
    """Without confirmation or without a known cluster, one sentence says what to do."""
    cluster = make_cluster(2, 1)
    cluster.wait_connected()
    cluster.leader.kill()
    asked = tool.run("failover", "--node", cluster.followers[0].url)
    assert asked.returncode == 2, asked.stderr
    assert "Nothing was changed" in asked.stderr
    assert "--yes" in asked.stderr
    assert not open_leaders(cluster)
    unknown = tool.run("failover")
    assert unknown.returncode != 0
    assert "--node" in unknown.stderr
    assert "Traceback" not in unknown.stderr


def test_watchers_and_an_operator_never_make_two_leaders(make_cluster, tool):
    """The leader dies under two watchers while somebody promotes by hand: one new leader."""
    cluster = make_cluster(3, 2)
    cluster.wait_connected()
    assert cluster.put("a", "1").status_code == 200
    cluster.wait_converged()
    nodes = [word for node in cluster.followers for word in ("--node", node.url)]
    # Longer than a busy machine may hold up the new leader: that one is not to be replaced.
    watching = ("watch", *nodes, "--after", "5s")
    with tool.started(*watching) as first, tool.started(*watching) as second:
        for watcher in (first, second):
            assert watcher.stdout is not None
            assert "Current leader: leader (epoch 1)." in watcher.stdout.readline()
        cluster.leader.kill()
        tool.run("failover", *nodes, "--yes")
        wait_until(lambda: len(open_leaders(cluster)) == 1, "one node leads")
        [(epoch, name)] = open_leaders(cluster)
        new = cluster.nodes[name]

        def acknowledges():
            answer = cluster.client.put(f"{new.url}/kv/b", json={"value": "2"})
            return answer.status_code == 200

        wait_until(acknowledges, "the new leader acknowledges")
        # The old one comes back by itself, as a follower; no watcher interferes any more.
        cluster.start("leader")
        wait_until(
            lambda: status_of(cluster, cluster.leader).get("base_epoch") == epoch,
            "the old leader follows",
        )

        def leads_on():
            # An answer may be lost on a busy machine; another leader never appears.
            leaders = open_leaders(cluster)
            assert set(leaders) <= {(epoch, name)}
            return bool(leaders)

        wait_until(leads_on, "the new leader answers")
        for watcher in (first, second):
            assert watcher.poll() is None
            too_late = Timer(30, watcher.terminate)
            too_late.start()
            assert any(f"leader: {name} (epoch {epoch})." in line for line in watcher.stdout)
            too_late.cancel()
            watcher.send_signal(signal.SIGINT)
            told = watcher.communicate(timeout=10)[0]
            assert watcher.returncode == 130, told
            assert "Traceback" not in told
    assert cluster.client.get(f"{new.url}/kv/a").json()["value"] == "1"


def test_frozen_followers_are_unreachable_under_any_name_of_the_leader(make_cluster, tool):
    """The long heartbeat timeout keeps the leader's links up while the followers are frozen."""
    cluster = make_cluster(2, 1, HEARTBEAT_TIMEOUT_S="600")
    cluster.wait_connected()
    url = cluster.leader.url.replace("127.0.0.1", "localhost")
    with cluster.followers[0].paused(), cluster.followers[1].paused():
        shown = tool.run("status", "--attach", url)
        compared = tool.run("parity", "--attach", url)
    assert (shown.returncode, shown.stdout.count("unreachable")) == (2, 2), shown.stdout
    assert compared.returncode == 2, compared.stdout
