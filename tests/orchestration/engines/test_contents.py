"""The comparison that every engine has: by contents, once the followers have come up."""

import os
from itertools import count
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from orchestration.engines.interface import replica_check
from orchestration.engines.interface.replica_check import SETTLE_TIMEOUT_S, Parity, compare_contents
from orchestration.engines.interface.status import FollowerPosition, Node, Positions
from orchestration.engines.nats import NATS
from orchestration.engines.nats import cluster as nats
from orchestration.engines.nats.cluster import NatsCluster
from orchestration.errors import ClusterError
from orchestration.load.drivers.nats import subject_of
from orchestration.system import processes
from orchestration.system.polling import POLL_S
from tests.orchestration.clusters import described

FULL = {"a": "1", "b": "2"}


def test_replicas_of_a_stream_are_compared_by_all_their_subjects(monkeypatch):
    """A server returns at most 100,000 keys per response; here the limit is three."""
    keys = [f"key {number}" for number in range(7)]
    names = [*map(subject_of, keys)]

    def ask(_url, _subject, asked):
        page = names[asked["offset"] :][:3]
        return {"total": 7, "state": {"subjects": dict.fromkeys(page, 1)}}

    cluster = NatsCluster(NATS, *described("nats"))
    monkeypatch.setattr(cluster, "_ask", ask)
    monkeypatch.setattr(NatsCluster, "leader_url", "nats://leader")
    monkeypatch.setattr(nats, "_ask_all", lambda _url, asked: [b"value"] * len(asked))
    assert list(cluster.contents("nats://follower")) == keys


def compared(follower, *positions, leader=FULL, say=lambda _: None):
    """A follower against a leader at 5; what came of it, and how long that took.

    Args:
        follower: what it holds; None if it does not answer.
        positions: where it is, asked once and again.
        leader: what the leader holds; None if it does not answer.
        say: is told what takes long.
    """
    left, now_s = list(positions), [0.0]
    held = {"leader": leader, "follower": follower}

    def contents(url):
        snapshot = held[url]
        if snapshot is None:
            raise ClusterError(f"{url} is gone")
        return snapshot

    def where():
        if not left:
            return None
        at = left.pop(0) if len(left) > 1 else left[0]
        return Positions(5, (FollowerPosition("f", at),))

    def sleep(seconds):
        now_s[0] += seconds

    cluster: Any = SimpleNamespace(
        leader_url="leader",
        follower_urls={"known": "follower"},
        nodes=[Node("f", "follower", None)],
        positions=where,
        contents=contents,
    )
    comparison = compare_contents(cluster, say, clock=lambda: now_s[0], sleep=sleep)
    return comparison, now_s[0]


def test_follower_is_waited_for_and_then_compared():
    """It had everything a moment later; an engine without positions is compared at once."""
    comparison, waited_s = compared(FULL, 3, 4, 5)
    assert (comparison.status, waited_s > 0) == ("match", True)
    assert compared(FULL) == (comparison, 0.0)


def test_follower_that_stays_behind_lacks_what_it_lacks():
    """After a timeout it is compared anyway, and a message names the follower being waited for."""
    messages: list[str] = []
    comparison, waited_s = compared({"a": "1"}, 3, say=messages.append)
    assert comparison.replicas[0].mismatch_keys == ("b",)
    assert waited_s >= SETTLE_TIMEOUT_S
    assert messages == ["Waiting for these followers to catch up: f."]


def test_follower_that_catches_up_is_waited_for_however_long_it_takes():
    """An entry in every nine seconds is progress, and the comparison is of all of them."""
    polls = round((SETTLE_TIMEOUT_S - 1) / POLL_S)
    comparison, waited_s = compared(FULL, *[at for at in range(5) for _ in range(polls)], 5)
    assert comparison.status == "match"
    assert waited_s > 4 * SETTLE_TIMEOUT_S


@pytest.mark.parametrize(("arrival_s", "status"), [(25, "match"), (45, "error")])
def test_follower_is_waited_for_as_long_as_its_link_delays_a_write(arrival_s, status):
    now_s = [0.0]

    def sleep(seconds):
        now_s[0] += seconds

    cluster: Any = SimpleNamespace(
        spec=described("valkey", delay_ms=(0, 30_000))[0],
        leader_url="leader",
        follower_urls={"known": "follower"},
        positions=lambda: Positions(1, (FollowerPosition("f", int(now_s[0] > arrival_s)),)),
        contents=lambda url: FULL if url == "leader" or now_s[0] > arrival_s else {},
    )
    assert compare_contents(cluster, clock=lambda: now_s[0], sleep=sleep).status == status


def test_position_of_a_follower_is_waited_for_as_long_as_its_link_delays_a_write(monkeypatch):
    monkeypatch.setattr(replica_check, "SETTLE_TIMEOUT_S", 0.0)
    monkeypatch.setattr(replica_check, "POLL_S", 0.0)
    polls = count()
    cluster: Any = SimpleNamespace(
        spec=described("valkey", delay_ms=(0, 60_000))[0],
        positions=lambda: Positions(1, (FollowerPosition("f", int(next(polls) > 5)),)),
    )
    assert replica_check.compare_positions(cluster).status == "match"


def test_node_without_an_answer_is_an_error_and_no_exception():
    """This applies to an unreachable follower, which is not waited for, and to the leader."""
    comparison, waited_s = compared(None, None)
    assert (comparison.status, comparison.replicas[0].detail, waited_s) == (
        "error",
        "follower is gone",
        0.0,
    )
    comparison, _ = compared(FULL, leader=None)
    assert comparison.replicas[0].detail == "the leader's data could not be read: leader is gone"


def test_keys_of_a_run_are_compared_while_others_write():
    """Once the follower is where the leader was at first: it never is where that is now."""
    behind = count()
    held = {"leader": {"7f-a": "1", "theirs": "9"}, "follower": {"theirs": "8"}}

    def where():
        number = next(behind)
        if number == 3:
            held["follower"]["7f-a"] = "1"
        return Positions(3 + number, (FollowerPosition("f", number),))

    cluster: Any = SimpleNamespace(
        leader_url="leader",
        follower_urls={"known": "follower"},
        positions=where,
        contents=lambda url: held[url],
    )
    comparison = compare_contents(cluster, tag="7f-", sleep=lambda _: None)
    assert comparison.status == "match"
    held["follower"]["7f-a"] = "2"
    comparison = compare_contents(cluster, tag="7f-", sleep=lambda _: None)
    assert comparison.status == "mismatch"


def test_comparison_with_no_replica_is_not_a_match():
    """Nothing is known of replicas that were not looked at."""
    assert msgspec.to_builtins(Parity.of(())) == {
        "status": "none",
        "replicas": (),
        "key_count": None,
        "connected": None,
    }


@pytest.mark.parametrize(("late_writes", "status"), [(5, "match"), (10**9, "error")])
def test_writes_that_arrive_during_the_comparison_are_no_mismatch(late_writes, status):
    reads = count()
    cluster = SimpleNamespace(
        leader_url="leader",
        follower_urls={"known": "follower"},
        positions=lambda: None,
        contents=lambda _: {"a": min(next(reads), late_writes)},
    )
    assert compare_contents(cluster, sleep=lambda _: None).status == status


@pytest.mark.parametrize(("position", "state"), [(3, "behind"), (None, "behind"), (5, "mismatch")])
def test_only_a_follower_that_has_caught_up_can_be_a_mismatch(position, state):
    (replica,) = compared({"a": "1"}, position)[0].replicas
    assert (replica.state, replica.mismatch_keys) == (state, ("b",))


@pytest.mark.parametrize("position", [3, None])
def test_equal_keys_are_no_match_unless_the_follower_has_caught_up(position):
    """The writes that it lacks may be in tables that are not compared."""
    (replica,) = compared(FULL, position)[0].replicas
    assert (replica.status, replica.cause, replica.differing_keys) == ("error", "behind", 0)


def test_each_follower_is_checked_against_its_own_position():
    held = {"leader": FULL, "url1": FULL, "url2": {}, "url3": FULL, "url4": {}}
    # Positions name a follower by its node or by its URL.
    reached = {"node1": 3, "node2": 5, "node3": 5, "url4": 3}
    cluster: Any = SimpleNamespace(
        leader_url="leader",
        follower_urls={url: url for url in held if url != "leader"},
        nodes=[Node(f"node{number}", f"url{number}", None) for number in range(1, 5)],
        positions=lambda: Positions(5, tuple(map(FollowerPosition._make, reached.items()))),
        contents=held.get,
    )
    parity = compare_contents(cluster, clock=count().__next__, sleep=lambda _: None)
    states = [replica.state for replica in parity.replicas]
    assert states == ["behind", "mismatch", "match", "behind"]


@pytest.mark.parametrize(("keys", "state"), [(FULL, "match"), ({}, "behind")])
def test_late_follower_without_a_url_explains_only_a_difference(keys, state):
    """An existing cluster may have other followers than those whose URLs were passed."""
    cluster: Any = SimpleNamespace(
        leader_url="leader",
        follower_urls={"known": "follower"},
        positions=lambda: Positions(5, (FollowerPosition("db2", 3), FollowerPosition("db3", 5))),
        contents={"leader": FULL, "follower": keys}.get,
    )
    parity = compare_contents(cluster, clock=count().__next__, sleep=lambda _: None)
    assert [replica.state for replica in parity.replicas] == [state]


@pytest.mark.parametrize("has_late_write", [False, True])
def test_follower_only_has_to_reach_the_position_at_the_start(has_late_write):
    """Other clients write one entry per second, and the follower stays 3 s behind."""
    now_s = [10.0]

    def sleep(seconds):
        now_s[0] += seconds

    def position_of(url):
        return int(now_s[0]) - (3 if url == "follower" else 0)

    def contents(url):
        return FULL if has_late_write and position_of(url) >= 12 else {}

    cluster: Any = SimpleNamespace(
        leader_url="leader",
        follower_urls={"known": "follower"},
        positions=lambda: Positions(
            position_of("leader"), (FollowerPosition("follower", position_of("follower")),)
        ),
        contents=contents,
    )
    assert compare_contents(cluster, clock=lambda: now_s[0], sleep=sleep).status == "match"
    assert now_s[0] == pytest.approx(13, abs=0.1)


def test_follower_that_stays_far_behind_a_busy_leader_is_not_waited_for():
    """Other clients write one entry per second, and the follower applies each an hour later."""
    now_s = [4_000.0]

    def sleep(seconds):
        now_s[0] += seconds

    def positions():
        leader = int(now_s[0])
        return Positions(leader, (FollowerPosition("follower", leader - 3_600),))

    cluster: Any = SimpleNamespace(
        leader_url="leader",
        follower_urls={"known": "follower"},
        positions=positions,
        contents=lambda _: FULL,
    )
    (replica,) = compare_contents(cluster, clock=lambda: now_s[0], sleep=sleep).replicas
    assert replica.state == "behind"
    assert now_s[0] == pytest.approx(4_000 + SETTLE_TIMEOUT_S, abs=0.1)


@pytest.mark.parametrize(("is_running", "state"), [(True, "match"), (False, "behind")])
def test_disconnected_follower_is_waited_for_while_its_process_runs(is_running, state):
    """A failover returns as soon as k followers have reconnected."""
    process = processes.mark(os.getpid()) if is_running else processes.ProcessMark(os.getpid(), 0)
    reported = iter([None] * 5)
    cluster: Any = SimpleNamespace(
        leader_url="leader",
        follower_urls={"known": "follower"},
        nodes=[Node("f", "follower", process)],
        positions=lambda: Positions(5, (FollowerPosition("f", next(reported, 5)),)),
        contents=lambda _: FULL,
    )
    (replica,) = compare_contents(cluster, clock=lambda: 0, sleep=lambda _: None).replicas
    assert replica.state == state


def test_late_follower_that_the_leader_stops_listing_is_still_behind():
    current, late = FollowerPosition("current", 5), FollowerPosition("late", 3)
    reported = iter([(current, late)])
    cluster: Any = SimpleNamespace(positions=lambda: Positions(5, next(reported, (current,))))
    replicas = replica_check.compare_positions(cluster).replicas
    assert {replica.url: replica.state for replica in replicas} == {
        "current": "match",
        "late": "behind",
    }
