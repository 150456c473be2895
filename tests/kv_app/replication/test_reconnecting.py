"""Links that are down: why, for how long, and that they come back."""

import asyncio
import logging

import pytest

from kv_app.replication import link
from tests.kv_app.support.fakes import run, until, welcome
from tests.kv_app.support.writes import put_all

# --- absent followers -------------------------------------------------------------------------


def test_log_says_why_a_follower_is_gone(make_network, caplog):
    """Whoever operates the cluster looks there first."""

    async def check():
        network = make_network(2)
        leader = await network.start_leader()
        network[1].is_reachable = False
        network[1].client.close(1000, "its machine sleeps")
        await until(lambda: not leader.links[0].is_connected)
        await leader.stop()

    with caplog.at_level(logging.WARNING, logger="kv_app.replication.link"):
        run(check)
    assert [record.getMessage() for record in caplog.records] == [
        "Follower f1 at http://f1:1 is disconnected: its machine sleeps.",
        "Follower f2 at http://f2:1 is disconnected: this node closed the channel.",
    ]


async def test_absent_follower_is_tried_for_ever(make_network):
    """Whenever it comes, it is taken; until then the detail says what is wrong."""
    network = make_network(1)
    network[1].is_reachable = False
    leader = network.make_leader(write_quorum=0)
    leader.start()
    await until(lambda: network[1].attempts >= 15)  # too many for the default RECONNECT_MAX_S
    assert leader.links[0].detail == "nobody listens there"
    network[1].is_reachable = True
    await until(lambda: leader.links[0].is_connected)
    assert leader.links[0].detail == ""
    await leader.stop()


async def test_follower_that_does_not_answer_the_hello_is_given_up_after_a_time(
    make_network, monkeypatch
):
    """A channel that opens and then says nothing does not hold the link up."""
    monkeypatch.setattr(link, "CONNECT_TIMEOUT_S", 0.01)
    network = make_network(1)
    network[1].is_silent = True
    leader = network.make_leader(write_quorum=0)
    leader.start()
    await until(lambda: network[1].attempts >= 3)
    assert network[1].clients[0].closed.done()
    assert "did not respond within" in leader.links[0].detail
    await leader.stop()


# --- links that are cut on purpose ------------------------------------------------------------


async def test_link_that_is_cut_neither_counts_nor_sends_until_it_is_mended(make_network):
    """From the call on; then it connects again, and what was missed is sent."""
    network = make_network(2)
    leader = await network.start_leader(write_quorum=1)
    link, first = leader.links[0], network[1].client
    link.cut()
    assert not link.counts
    assert first.closed.done()
    assert "disabled by POST" in link.detail
    put_all(leader, 1, 2)
    await network[2].client.has_sent(2)
    attempts = network[1].attempts
    await asyncio.sleep(0.02)  # longer than it would wait to connect again
    assert network[1].attempts == attempts
    link.restore()
    assert link.detail == "not connected yet"
    await until(lambda: link.counts)
    assert network[1].client.seqs == [1, 2]
    link.restore()  # of a link that is not cut does nothing
    assert link.counts
    await leader.stop()


@pytest.mark.parametrize("is_welcome", [False, True])
async def test_link_that_is_cut_while_it_connects_stays_down(make_network, caplog, *, is_welcome):
    """A welcome that was on its way changes nothing, and neither is a bug of the leader."""
    network = make_network(1)
    network[1].is_silent = True
    leader = network.make_leader(write_quorum=0)
    leader.start()
    link = leader.links[0]
    await until(lambda: network[1].clients and network[1].client.frames)
    if is_welcome:
        network[1].client.say(welcome())
    link.cut()
    for _ in range(5):
        await asyncio.sleep(0)
    assert not link.is_connected
    assert "disabled by POST" in link.detail
    assert "bug" not in caplog.text
    await leader.stop()


async def test_link_that_meets_a_bug_of_the_leader_is_tried_again(make_network, monkeypatch):
    """Whatever a peer makes the leader stumble over, the link does not end for good."""
    failures = ["first"]
    network = make_network(1)
    connect = network.connect

    async def stumble(*arguments, **options):
        if failures:
            raise RuntimeError(failures.pop())
        return await connect(*arguments, **options)

    monkeypatch.setattr(link, "connect", stumble)
    leader = network.make_leader(write_quorum=0)
    leader.start()
    await until(lambda: "internal error" in leader.links[0].detail)
    await until(lambda: leader.links[0].is_connected)
    await leader.stop()
