"""Existing clusters: discovered, used, and restored afterward."""

import os
import time
from contextlib import ExitStack

import httpx
import pytest

from orchestration.analysis.links import same_links
from orchestration.engines.base.cleanup.record import repeating
from orchestration.engines.interface.replica_check import Parity, ReplicaParity
from orchestration.engines.kv.client import NodeClient
from orchestration.engines.kv.cluster import KvCluster
from orchestration.errors import ClusterError
from tests.orchestration.engines.kv.fake_nodes import LEADER, FakeNodes, attached


@pytest.fixture(autouse=True)
def _notes(tmp_path, monkeypatch):
    """Keep one test from restoring what another left behind."""
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path))


@pytest.fixture(autouse=True)
def _renewals_end_with_the_test(monkeypatch):
    """A cluster that is never stopped would keep renewing its claim during all later tests."""
    with ExitStack() as renewals:

        def start_renewal(call, at_end):
            renewal = renewals.enter_context(ExitStack())
            renewal.enter_context(repeating(call, at_end))
            return renewal

        monkeypatch.setattr("orchestration.engines.base.cleanup.changes.repeating", start_renewal)
        yield


def test_followers_are_those_that_the_leader_knows():
    """Without further word they are asked where their leader asks them."""
    cluster = attached(LEADER + "/", FakeNodes().control())
    cluster.start()
    assert cluster.leader_url == LEADER
    assert cluster.follower_urls == {
        "http://inner-f1": "http://inner-f1",
        "http://inner-f2": "http://inner-f2",
    }


@pytest.mark.parametrize(("unready_answers", "is_ready_in_time"), [(3, True), (10_000, False)])
def test_leader_that_is_not_ready_yet_is_waited_for(
    unready_answers, monkeypatch, *, is_ready_in_time
):
    """A starting cluster gets a few seconds; if it stays unready, the error says why."""
    slept_s: list[float] = []
    monkeypatch.setattr(time, "monotonic", lambda: sum(slept_s))
    monkeypatch.setattr(time, "sleep", slept_s.append)
    cluster = attached(LEADER, FakeNodes(unready_answers=unready_answers).control())
    if is_ready_in_time:
        cluster.start()
        assert len(slept_s) == unready_answers
    else:
        with pytest.raises(ClusterError, match="0 of 2 count"):
            cluster.start()
        assert 10 <= sum(slept_s) < 11


def test_cluster_that_takes_no_writes_can_still_be_looked_at():
    """Who only asks does not wait for readiness, and changes nothing."""
    nodes = FakeNodes(unready_answers=10_000)
    cluster = attached(LEADER, nodes.control(), delay_ms=(1.0, 2.0))
    cluster.find()
    assert set(cluster.follower_urls) == {"http://inner-f1", "http://inner-f2"}
    cluster.stop()
    assert (nodes.quorum, nodes.delays) == (2, [5.0, 7.0])


def test_followers_elsewhere_are_matched_by_their_ids():
    """The order of the URLs that were given does not matter."""
    cluster = attached(LEADER, FakeNodes().control(), follower_urls=("http://f2/", "http://f1"))
    cluster.start()
    assert cluster.follower_urls == {
        "http://inner-f1": "http://f1",
        "http://inner-f2": "http://f2",
    }


def test_the_write_quorum_is_restored():
    """Whatever a sweep set, k is afterwards what it was; delays were never touched."""
    nodes = FakeNodes()
    control = nodes.control()
    cluster = attached(LEADER, control)
    cluster.start()
    cluster.set_quorum(0)
    cluster.stop()
    assert (nodes.quorum, nodes.delays) == (2, [5.0, 7.0])


def test_write_quorum_that_its_owner_wants_is_restored_and_not_the_one_in_force():
    """After a failover with a node missing a smaller one is in force, and rises by itself."""
    nodes = FakeNodes()
    nodes.wanted = 3
    cluster = attached(LEADER, nodes.control())
    cluster.start()
    cluster.set_quorum(1)
    cluster.stop()
    assert nodes.quorum == 3


@pytest.mark.parametrize(("theirs", "status"), [("1", "match"), ("2", "mismatch")])
def test_replicas_that_others_write_to_are_compared_by_the_keys_of_the_run(
    theirs, status, monkeypatch
):
    """Others' writes may differ for a moment; what the run wrote may not."""
    differs = Parity.of([ReplicaParity(url="http://inner-f1", status="mismatch")])
    monkeypatch.setattr(KvCluster, "compare", lambda *_: differs)
    cluster = attached(LEADER, FakeNodes().control(), key_tag="7f-")
    cluster.find()
    held = {LEADER: {"7f-a": "1", "b": "1"}}
    monkeypatch.setattr(cluster, "contents", lambda url: held.get(url, {"7f-a": theirs}))
    assert cluster.compare().status == status


def test_delays_that_were_given_hold_until_the_end():
    """--delay counts while the cluster is used, and the old delays afterwards."""
    nodes = FakeNodes()
    cluster = attached(LEADER, nodes.control(), delay_ms=(0.0, 100.0))
    cluster.start()
    assert nodes.delays == [0.0, 100.0]
    cluster.stop()
    cluster.stop()
    assert nodes.delays == [5.0, 7.0]


def test_follower_is_asked_for_its_leader():
    """After a failover the URL that one knows may be that of a follower."""
    nodes = FakeNodes()
    nodes.known_leader = LEADER
    cluster = attached("http://f1", nodes.control())
    cluster.start()
    assert cluster.leader_url == LEADER
    assert set(cluster.follower_urls) == {"http://inner-f1", "http://inner-f2"}
    cluster.stop()
    assert nodes.quorum == 2


def test_nodes_that_may_fail_are_all_known_under_any_leader():
    """By the URLs that work from here; what a run leaves to them is put right at its end."""
    nodes = FakeNodes()
    reached = ("http://f1", "http://f2")
    cluster = attached(LEADER, nodes.control(), follower_urls=reached, may_fail=True, key_tag="7f-")
    assert cluster.quorum() == (2, 2, False)
    assert [node.node_id for node in cluster.nodes] == ["f1", "f2", "leader"]
    cluster.start()
    for name in ("f1", "f2", "leader"):
        cluster.isolate(name, is_on=True)
    cluster.set_quorum(0)
    nodes.leader = "f2"
    cluster.lead("http://f2")
    assert cluster.follower_urls == {"http://inner-leader": LEADER, "http://inner-f1": "http://f1"}
    nodes.contents |= {f"once-7f-a-{number}": "ours" for number in range(2_001)}
    cluster.stop()
    assert (nodes.isolated, nodes.quorum, nodes.contents) == (set(), 2, {"theirs": "1"})


def test_node_that_may_fail_has_to_be_reached():
    """Otherwise its faults could not be undone; the message gives the remedy."""
    nodes = FakeNodes()
    nodes.refused = {"inner-f2"}
    cluster = attached(LEADER, nodes.control(), may_fail=True)
    with pytest.raises(ClusterError, match=r"http://inner-f2 .*--follower"):
        cluster.start()


@pytest.mark.parametrize("known", [None, "http://f2"])
def test_follower_that_knows_of_no_leader_cannot_be_attached_to(known):
    """The sentence says what to do instead."""
    nodes = FakeNodes()
    nodes.known_leader = known
    cluster = attached("http://f1", nodes.control())
    with pytest.raises(
        ClusterError, match="is not the leader, and no leader is reachable"
    ) as error:
        cluster.start()
    assert (known or "http") in str(error.value)


def test_a_password_that_a_node_names_is_not_taken():
    """The URLs of a foreign cluster's nodes go into manifest and report as well."""
    nodes = FakeNodes()
    nodes.known_leader = "http://user:hunter2@leader"
    with pytest.raises(ClusterError) as told:
        attached("http://f1", nodes.control()).start()
    assert "hunter2" not in str(told.value)


def test_what_cannot_be_restored_is_reported_with_its_command():
    """Every remaining change is reported: k is in the log, and outlives a failed leader."""
    nodes = FakeNodes()
    cluster = attached(LEADER, nodes.control(), delay_ms=(0.0, 100.0))
    cluster.start()
    cluster.set_quorum(0)
    nodes.refused = {"leader", "inner-f1", "inner-f2"}
    with pytest.raises(ClusterError) as told:
        cluster.stop()
    for words in (
        "write_quorum = '2'",
        "curl -s -X POST http://leader/admin/quorum",
        '{"write_quorum": 2}',
        '{"min_delay_ms": 5.0, "max_delay_ms": 7.0}',
    ):
        assert words in str(told.value)
    nodes.refused = set()
    cluster.stop()  # as a sweep does that is interrupted meanwhile
    assert (nodes.quorum, nodes.delays) == (2, [5.0, 7.0])


@pytest.mark.parametrize("refused", ["/admin/quorum", "/admin/delays"])
def test_one_that_cannot_be_restored_keeps_the_other_from_nothing(refused):
    """A k that is refused, as it may be while followers are away, leaves the delays as found."""
    nodes = FakeNodes()
    control = nodes.control()
    cluster = attached(LEADER, control, delay_ms=(0.0, 100.0))
    cluster.start()
    cluster.set_quorum(0)
    nodes.refused = {refused}
    with pytest.raises(ClusterError, match=refused):
        cluster.stop()
    is_quorum = refused == "/admin/quorum"
    expected = (0, [5.0, 7.0]) if is_quorum else (2, [0.0, 100.0])
    assert (nodes.quorum, nodes.delays) == expected


def test_the_write_quorum_is_restored_on_the_final_leader():
    """After a failover another node does, and has the sweep's k out of its log."""
    nodes = FakeNodes()
    control = nodes.control()
    cluster = attached(LEADER, control)
    cluster.start()
    cluster.set_quorum(0)
    nodes.refused, nodes.leader = {"leader"}, "inner-f2"
    cluster.stop()
    assert nodes.quorum == 2


def test_delays_of_a_node_that_was_restarted_are_its_own_again():
    """They are not stored on disk, so there is nothing to restore."""
    nodes = FakeNodes()
    cluster = attached(LEADER, nodes.control(), delay_ms=(0.0, 100.0))
    cluster.start()
    nodes.start_id, nodes.delays = "another", [1.0, 2.0]
    cluster.stop()
    assert (nodes.quorum, nodes.delays) == (2, [1.0, 2.0])


def test_what_a_killed_run_has_left_is_put_back_by_the_next(monkeypatch):
    """It had no time to restore anything, but had noted what it found."""
    nodes, told = FakeNodes(), list[str]()
    control = nodes.control()
    killed = attached(LEADER, control, delay_ms=(0.0, 100.0))
    killed.start()
    killed.set_quorum(0)
    following = attached(LEADER, control, say=told.append)
    with monkeypatch.context() as patch:
        patch.setattr(os, "getpid", lambda: 0)
        with pytest.raises(ClusterError, match="is using this cluster"):
            following.start()  # the first still runs, it seems
    following.start()
    assert (nodes.quorum, nodes.delays) == (2, [5.0, 7.0])
    assert "write_quorum = '2'. Its link delays are 5 to 7 ms" in told[0]
    following.set_quorum(1)
    following.stop()
    assert nodes.quorum == 2
    attached(LEADER, control, say=told.append).start()
    assert sum("earlier run" in text for text in told) == 1


def test_a_node_that_is_permanently_lost_does_not_keep_its_cluster_from_use():
    """The next run says that it may still have the delays, and continues."""
    nodes, told = FakeNodes(), list[str]()
    control = nodes.control()
    killed = attached(LEADER, control, delay_ms=(0.0, 100.0))
    killed.start()
    killed.set_quorum(0)
    nodes.refused, nodes.leader = {"leader"}, "inner-f2"
    nodes.start_id = "of another node"
    following = attached("http://inner-f2", control, say=told.append)
    following.start()
    assert nodes.quorum == 2
    assert "http://leader/admin/delays" in told[0]
    following.stop()
    attached("http://inner-f2", control, say=told.append).start()
    assert sum("earlier run" in text for text in told) == 1


def test_a_cluster_can_be_used_where_nothing_can_be_noted(tmp_path, monkeypatch):
    """A read-only home folder is no reason to refuse, because the cluster has the record."""
    nodes, told = FakeNodes(), list[str]()
    (tmp_path / "file").touch()
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path / "file"))
    cluster = attached(LEADER, nodes.control(), say=told.append)
    cluster.start()
    cluster.set_quorum(0)
    cluster.stop()
    assert nodes.quorum == 2


def test_the_token_goes_with_every_call():
    """As a bearer token in a header, never in a URL."""
    nodes = FakeNodes()
    cluster = attached(LEADER, nodes.control(token="secret"))
    cluster.start()
    assert nodes.authorizations == {"Bearer secret"}


@pytest.mark.parametrize(
    ("response", "words"),
    [
        (httpx.Response(200, text="<html>"), "without a JSON object"),
        (httpx.Response(401, json={"error": {"message": "no token"}}), "CLUSTER_TOKEN"),
        (httpx.Response(404, json={"error": {"message": "no such path"}}), "404: no such path"),
        (httpx.Response(500, json={"other": 1}), "500"),
    ],
)
def test_a_stranger_at_the_url_is_reported_in_a_message(response, words):
    """The server there is not a node of the store, and the message says so."""
    control = NodeClient(transport=httpx.MockTransport(lambda _: response))
    with pytest.raises(ClusterError, match=words):
        control.health(LEADER)


def test_delays_that_are_changed_during_a_run_are_restored():
    nodes = FakeNodes()
    cluster = attached(LEADER, nodes.control())
    cluster.start()
    for delay_ms in ((0.0, 1.0), (2.0, 3.0)):
        cluster.set_links(same_links(1, delay_ms))
        assert nodes.delays == [*delay_ms]
    cluster.stop()
    assert nodes.delays == [5.0, 7.0]


def test_sweep_sets_no_quorum_that_would_block_the_owners_writes(monkeypatch):
    monkeypatch.setattr("orchestration.engines.kv.attached.READY_TIMEOUT_S", -1.0)
    nodes = FakeNodes()
    nodes.quorum, nodes.disconnected = 0, {"f2"}
    cluster = attached(LEADER, nodes.control(), planned_quorums=(1, 2))
    cluster.start()
    cluster.set_quorum(1)
    with pytest.raises(ClusterError, match="Cannot set k=2, because writes would block"):
        cluster.set_quorum(2)
    assert nodes.quorum == 1
    cluster.stop()
    assert nodes.quorum == 0


@pytest.mark.parametrize(("url", "other"), [(LEADER, "f1"), ("http://f1", "leader")])
def test_node_of_another_cluster_is_refused_before_any_change(url, other):
    nodes = FakeNodes()
    nodes.cluster_ids[other] = "another"
    cluster = attached(url, nodes.control(), follower_urls=(f"http://{other}",))
    with pytest.raises(ClusterError, match=f"http://{other} belongs to another cluster"):
        cluster.start()
    assert nodes.contents == {"theirs": "1"}


def test_node_that_has_not_joined_yet_is_accepted():
    nodes = FakeNodes()
    nodes.cluster_ids["f1"] = ""
    cluster = attached(LEADER, nodes.control(), follower_urls=("http://f1",))
    cluster.find()
    assert "http://f1" in cluster.follower_urls.values()


@pytest.mark.parametrize(
    ("digests", "theirs", "status"),
    [("error", "1", "match"), ("error", "2", "error"), ("mismatch", "1", "mismatch")],
)
def test_sweep_compares_its_own_keys_only_if_the_digests_decide_nothing(
    digests, theirs, status, monkeypatch
):
    by_digest = Parity.of([ReplicaParity(url="http://inner-f1", status=digests)])
    monkeypatch.setattr(KvCluster, "compare", lambda *_: by_digest)
    cluster = attached(LEADER, FakeNodes().control())
    cluster.start()
    key = f"{cluster.key_prefix}a"
    held = {LEADER: {key: "1", "b": "1"}}
    monkeypatch.setattr(cluster, "contents", lambda url: held.get(url, {key: theirs}))
    assert cluster.compare().status == status


def printed_by_a_run(nodes, **context):
    said = []
    cluster = attached(LEADER, nodes.control(), say=said.append, **context)
    cluster.start()
    cluster.set_quorum(0)
    for delay_ms in ((0.0, 1.0), (2.0, 3.0)):
        cluster.set_links(same_links(1, delay_ms))
    return cluster, "\n".join(said)


def test_each_statement_that_undoes_a_change_is_printed_once():
    cluster, printed = printed_by_a_run(FakeNodes())
    cluster.stop()
    for statement in ("/admin/quorum", "/admin/delays", "xargs"):
        assert printed.count(statement) == 1


def test_background_cluster_gets_those_statements_only_if_its_cleanup_fails():
    nodes = FakeNodes()
    cluster, printed = printed_by_a_run(nodes, is_background=True)
    assert not printed
    nodes.refused = {"/admin/quorum"}
    with pytest.raises(ClusterError, match="curl -s -X POST http://leader/admin/quorum"):
        cluster.stop()


def test_followers_in_containers_are_read_through_the_leader():
    class Containers(FakeNodes):
        def answer(self, request):
            if request.url.path == "/admin/replica-status":
                return httpx.Response(200, json={"followers": {"http://inner-f1": {"old": "1"}}})
            return super().answer(request)

    nodes = Containers()
    nodes.refused = {"inner-f1", "inner-f2"}
    cluster = attached(LEADER, nodes.control())
    cluster.start()
    assert cluster.read_all_nodes()[:2] == ({"theirs": "1"}, {"http://inner-f1": {"old": "1"}})
    cluster.stop()


def test_follower_that_blocks_a_change_of_k_is_named():
    class Blocking(FakeNodes):
        def answer(self, request):
            if request.method == "PUT" and self.disconnected:
                return httpx.Response(504, json={})
            return super().answer(request)

    nodes = Blocking()
    cluster = attached(LEADER, nodes.control(), planned_quorums=(1, 2))
    cluster.start()
    nodes.disconnected = {"f2"}
    with pytest.raises(ClusterError, match="blocked: http://inner-f2 is not connected"):
        cluster.set_quorum(1)
    nodes.disconnected = set()
    cluster.stop()


def test_only_the_background_cluster_has_its_k_changed_without_a_question():
    warning = attached(LEADER, FakeNodes().control()).warning()
    assert "changes the write quorum for all clients" in warning
    assert "restores write_quorum = '2'" in warning
    assert not attached(LEADER, FakeNodes().control(), is_background=True).warning()
