"""How a leader that lost its data learns that it was the leader, and who acts on that."""

import asyncio
from copy import replace
from typing import Any, cast

import pytest

from kv_app.core.calls import RemindLeader
from kv_app.core.membership import Config, Member, Promise, Role
from kv_app.failover.reminder import REMINDER_PERIOD_S, LeaderReminder
from kv_app.replication.peers import PeerError
from kv_app.roles.node import Node
from kv_app.settings import Settings
from tests.kv_app.support.fake_leader import Channel, base, hello
from tests.kv_app.support.roles import make_replica
from tests.simulation.virtual_loop import Clock, VirtualLoop

URLS = ("http://n0:1", "http://n1:1", "http://n2:1")
# n1 was not heard when the cluster was made.
MEMBERS = tuple(Member(name, url) for name, url in zip(("n0", "", "n2"), URLS, strict=True))


class FakeOwner:
    """A node whose log began with an epoch that n2 led, and which may miss it."""

    def __init__(self, *, is_leaderless, is_voter=True):
        self.is_leaderless = is_leaderless
        self.replica = make_replica(Settings(node_id="n0"))
        record = replace(base(2), leader_id="n2", config=Config(MEMBERS, 1, 1, 1))
        self.replica.save(cluster_id="c1", base=record if is_voter else None)


class FakePeers:
    """Notes who is told what; nobody answers.

    Attributes:
        bugs: How many of the next calls meet a bug.
    """

    def __init__(self):
        self.bugs = 0
        self.told: list[tuple[str, object]] = []

    async def call(self, url, question, _timeout_s):
        """Notes it."""
        self.told.append((url, question))
        if self.bugs:
            self.bugs -= 1
            raise ValueError("a bug of the tests")
        raise PeerError(f"{url} did not answer")


@pytest.mark.parametrize(
    ("owner", "is_told"),
    [
        (FakeOwner(is_leaderless=True), True),
        (FakeOwner(is_leaderless=False), False),
        (FakeOwner(is_leaderless=True, is_voter=False), False),
    ],
    ids=["misses its leader", "has one", "is no voter"],
)
def test_who_misses_its_leader_tells_whoever_may_be_it_again_and_again(owner, *, is_told):
    """By its name, or where no name is known; that nobody answers ends nothing."""
    peers = FakePeers()

    async def check():
        recalls = LeaderReminder(cast("Any", owner), cast("Any", peers))
        recalls.start()
        await asyncio.sleep(4 * REMINDER_PERIOD_S)
        await recalls.stop()

    loop = VirtualLoop(Clock())
    try:
        loop.run_until_complete(check())
    finally:
        loop.close()
    recall = RemindLeader("c1", "n2", URLS)
    two_rounds = [("http://n1:1", recall), ("http://n2:1", recall)] * 2
    assert peers.told[:4] == (two_rounds if is_told else [])


def test_recalls_go_on_after_what_nobody_foresaw(caplog):
    """Nobody else calls the leader back; the bug is in the log."""
    peers = FakePeers()

    async def check():
        owner = FakeOwner(is_leaderless=True)
        recalls = LeaderReminder(cast("Any", owner), cast("Any", peers))
        peers.bugs = 1
        recalls.start()
        await asyncio.sleep(4 * REMINDER_PERIOD_S)
        await recalls.stop()

    loop = VirtualLoop(Clock())
    try:
        loop.run_until_complete(check())
    finally:
        loop.close()
    assert [url for url, _ in peers.told[:3]] == ["http://n1:1", "http://n1:1", "http://n2:1"]
    assert "a bug of the tests" in caplog.text


def blank(node):
    """Leaves a node as it starts."""
    assert node.replica.is_empty


def of_another_cluster(node):
    node.replica.save(cluster_id="another")


def with_a_base(node):
    node.replica.save(cluster_id="c1", base=base(), promise=Promise(1, "leader", "attempt"))


def that_stops(node):
    node.drain()


@pytest.mark.parametrize(
    ("name", "prepare", "leads"),
    [
        ("f1", blank, True),
        ("f2", blank, False),
        ("f1", of_another_cluster, False),
        ("f1", with_a_base, False),
        ("f1", that_stops, False),
    ],
)
async def test_only_the_one_that_led_and_holds_nothing_begins_to_lead_again(
    name, prepare, *, leads
):
    """An empty node that merely joins leads nothing by itself, and data outlive a mistaken word."""
    node = Node(Settings(role=Role.FOLLOWER, node_id="f1"))
    node.start()
    prepare(node)
    await node.responder.answer(RemindLeader("c1", name, URLS))
    assert node._self_promotion.is_running is leads
    await node.stop()


async def test_who_is_led_meanwhile_is_called_back_in_vain():
    """Another node leads: this one is a learner of it."""
    node = Node(Settings(role=Role.FOLLOWER, node_id="f1", start_id="s1"))
    node.start()
    assert node.follower is not None
    await Channel(node.follower).ask(hello())
    await node.responder.answer(RemindLeader("c1", "f1", URLS))
    assert not node._self_promotion.is_running
    await node.stop()
