"""The API across six real processes; `tests/kv_app/api` tests each call in isolation."""

from operator import itemgetter

import pytest
from prometheus_client.parser import text_string_to_metric_families

from kv_app.replica.state import bucket_of
from tests.cluster.nodes import wait_until

pytestmark = pytest.mark.smoke


def test_committed_write_reports_its_position_and_its_followers(cluster):
    first, second = cluster.put("api-put", "one"), cluster.put("api-put", "two")
    assert first.status_code == second.status_code == 200
    body = second.json()
    assert 3 <= body.pop("follower_acks") <= 5
    assert body == {
        "key": "api-put",
        "value": "two",
        "epoch": 1,
        "seq": first.json()["seq"] + 1,
        "quorum_met": True,
    }


def test_each_response_reports_how_long_an_idle_connection_lasts(cluster):
    """Pools of clients end theirs earlier, and send no write on one that is just being closed."""
    for answer in (
        cluster.put("api-idle", "x"),
        cluster.get("api-idle"),
        cluster.get("api-never"),
        cluster.client.get(f"{cluster.leader.url}/health"),
    ):
        assert answer.headers["keep-alive"] == "timeout=95"


def test_batch_is_one_entry_on_every_replica(cluster):
    """All of it is at one position everywhere, the later operation on a key having won."""
    cluster.put("api-batch-gone", "x")
    before = cluster.links()["last_seq"]
    operations = [
        {"op": "put", "key": "api-batch/é", "value": "first"},
        {"op": "delete", "key": "api-batch-gone"},
        {"op": "put", "key": "api-batch/é", "value": "second"},
    ]
    answer = cluster.client.post(f"{cluster.leader.url}/kv", json={"operations": operations})
    results = answer.json()["results"]
    assert [result["value"] for result in results] == ["first", None, "second"]
    assert {(result["epoch"], result["seq"]) for result in results} == {(1, before + 1)}
    cluster.wait_converged()
    for node in cluster.nodes.values():
        assert cluster.versions(node, ["api-batch%2F%C3%A9", "api-batch-gone"]) == {
            "api-batch%2F%C3%A9": ("second", 1, before + 1),
            "api-batch-gone": (None, 1, before + 1),
        }


def test_read_after_a_write_shows_it_on_every_replica(cluster):
    """Also on those whose acknowledgment the write did not wait for, however late it comes."""
    cluster.admin("quorum", write_quorum=0)
    cluster.admin("delays", min_delay_ms=300, max_delay_ms=400)
    written = cluster.put("api-after", "late").json()
    after = {"after": f"{written['epoch']}.{written['seq']}"}
    read = {"key": "api-after", "value": "late", "epoch": 1, "seq": written["seq"]}
    assert cluster.get("api-after", cluster.followers[0]).status_code == 404
    for node in cluster.nodes.values():
        answer = cluster.client.get(f"{node.url}/kv/api-after", params=after)
        assert (answer.status_code, answer.json()) == (200, read)


def test_leader_counts_its_writes_and_the_lag_of_each_follower(cluster):
    def scrape():
        answer = cluster.client.get(f"{cluster.leader.url}/metrics")
        families = text_string_to_metric_families(answer.text)
        samples = (sample for family in families for sample in family.samples)
        return {(sample.name, *sample.labels.values()): sample.value for sample in samples}

    cluster.wait_converged()  # a change of k is an entry, too
    before = scrape()
    for _ in range(10):
        cluster.put("api-metrics", "x")
    cluster.wait_converged()
    after = scrape()
    for name in (("quorumeter_writes_total", "acknowledged"), ("quorumeter_quorum_wait_ms_count",)):
        assert after[name] - before[name] == 10
    for node in cluster.followers:
        assert after["quorumeter_replication_lag_entries", node.url] == 0
        assert after["quorumeter_follower_counts", node.url] == 1


def test_leader_shows_what_its_followers_hold(cluster):
    """The leader relays data, positions and digests for clients that cannot reach its followers."""
    cluster.put("api-status", "x")
    cluster.wait_converged()
    status = cluster.client.get(f"{cluster.leader.url}/admin/replica-status").json()
    assert status["leader"]["api-status"] == "x"
    assert status["followers"] == {node.url: status["leader"] for node in cluster.followers}
    for node in cluster.followers:
        position = status["positions"][node.url]
        assert (position["node_id"], position["holes"]) == (node.name, 0)
        assert position["contiguous"] == position["max_seq"] == status["last_seq"]
    bucket = {"bucket": bucket_of("api-status")}
    shown = cluster.client.get(f"{cluster.leader.url}/admin/digests", params=bucket).json()
    assert shown == {
        node.url: cluster.client.get(f"{node.url}/digest", params=bucket).json()
        for node in cluster.followers
    }
    assert "api-status" in shown[cluster.followers[0].url]["versions"]


def test_unequal_followers_are_shown_and_merged_by_a_promotion(make_cluster):
    """Writes 3 to 6 of 7 stay in transit to the first follower, and the last to the third."""
    cluster = make_cluster(3, 1, REQUEST_TIMEOUT="60", HEARTBEAT_TIMEOUT_S="60")
    cluster.wait_connected()
    first, second, third = cluster.followers

    def get(node, path):
        return cluster.client.get(f"{node.url}/{path}").json()

    for keys, slow in (("ab", []), ("cdef", [first]), ("g", [third])):
        links = {node.url: {"delay_ms": [3_000_000]} for node in slow}
        cluster.admin("delays", min_delay_ms=0, max_delay_ms=0, links=links).raise_for_status()
        for key in keys:
            cluster.put(key, "x").raise_for_status()
    position = itemgetter("contiguous", "max_seq", "holes")
    positions = [(2, 7, 4), (7, 7, 0), (6, 6, 0)]
    wait_until(
        lambda: [*map(position, cluster.links()["links"].values())] == positions,
        "all acknowledgments",
        60,
    )

    status, digests = (
        get(cluster.leader, f"admin/{path}") for path in ("replica-status", "digests")
    )
    previewed = {node["url"]: node for node in cluster.promote(first, dry_run=True)["nodes"]}
    for node, keys, expected in zip(
        cluster.followers, ("abg", "abcdefg", "abcdef"), positions, strict=True
    ):
        assert status["followers"][node.url] == get(node, "dump") == dict.fromkeys(keys, "x")
        for view in (status["positions"][node.url], get(node, "admin/status"), previewed[node.url]):
            assert (view["node_id"], position(view)) == (node.name, expected)
        assert itemgetter("contiguous", "max_seq", "keys")(digests[node.url]) == (
            *expected[:2],
            len(keys),
        )

    urls = [node.url for node in cluster.followers]
    refused = cluster.client.post(f"{first.url}/admin/promote", json={"members": urls[:2]})
    refusal = refused.json()["error"]
    assert itemgetter("reason", "sealed", "required")(refusal) == ("too_few_followers", 2, 3)
    promoted = cluster.promote(first, members=urls, write_quorum=2)
    assert sorted(promoted.pop("sealed")) == sorted(urls)
    epoch = promoted.pop("epoch")  # an attempt that misses a deadline also uses one
    assert epoch >= 2
    assert promoted == {
        "leader": "follower1",
        "required": 3,
        "entries": 7,
        "holes_filled": 0,
        "write_quorum": 2,
        "may_have_lost": "",
    }
    assert get(first, "admin/quorum") == {"write_quorum": 2, "followers": 3}
    assert get(first, "dump") == status["leader"]
    assert itemgetter("role", "epoch", "durable")(get(first, "health")) == ("leader", epoch, False)
    role = itemgetter("base_epoch", "is_open", "is_led", "leader_url", "write_quorum")
    wait_until(
        lambda: role(get(second, "admin/status")) == (epoch, False, True, first.url, 2),
        "follower2 follows",
        60,
    )
