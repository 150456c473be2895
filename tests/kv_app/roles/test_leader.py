"""A leader and its followers: changes of k, links that are cut, names that are shared."""

import pytest

from kv_app.api.admin import status_of, switch_link
from kv_app.errors import (
    MalformedError,
)
from tests.kv_app.support.fakes import Clock, until
from tests.kv_app.support.writes import expect_unknown, put, wait


async def test_lowering_k_answers_those_that_have_enough(make_network):
    """A write that waits gets the lower quorum at once; an unknown one still names its own k."""
    network = make_network(3)
    clock = Clock()
    leader = await network.start_leader(write_quorum=3, request_timeout_s=0.02, now_ns=clock)
    enough, few = wait(leader, put(leader)), wait(leader, put(leader))
    await until(lambda: network[1].client.seqs == [1, 2])
    network[1].client.acknowledge(1)
    network[2].client.acknowledge(1)
    leader.quorum_changes.begin(2)  # at seq 3: enough followers have to hear of it first
    await until(lambda: network[2].client.seqs == [1, 2, 3])
    assert not enough.done()
    network[1].client.acknowledge(3)
    network[2].client.acknowledge(3)
    await enough
    assert not few.done()
    clock.advance(ms=20)
    unknown = await expect_unknown(few)
    assert unknown.details["required"] == 3
    await leader.stop()


@pytest.mark.parametrize("k", [-1, 3])
async def test_quorum_outside_the_followers_is_refused(k, make_network):
    """The bounds are 0 and n, and the message names them."""
    leader = make_network(2).make_leader(write_quorum=1)
    with pytest.raises(
        MalformedError, match=f"write_quorum={k} is invalid.*number of followers, 2"
    ):
        leader.quorum_changes.begin(k)
    assert leader.write_quorum == 1


async def test_link_is_cut_and_mended_by_the_name_of_its_follower(make_network):
    """Names are what a user sees; one that was not heard is refused with those that were."""
    network = make_network(2)
    network[2].is_reachable = False
    leader = await network.start_leader(write_quorum=0)
    switch_link(leader.links, "f1", is_up=False)
    assert leader.links[0].is_cut
    switch_link(leader.links, "f1", is_up=True)
    await until(lambda: leader.links[0].is_connected)
    with pytest.raises(MalformedError, match=r"no follower named 'f2'. Known followers: f1"):
        switch_link(leader.links, "f2", is_up=False)
    await leader.stop()


async def test_followers_of_one_name_count_once(make_network):
    """Two URLs of one node would be two acknowledgments of one copy: the second is refused."""
    network = make_network(3)
    network[2].node_id = "f1"
    leader = network.make_leader(write_quorum=1)
    leader.start()
    await until(lambda: any("have the same NODE_ID" in link.detail for link in leader.links))
    await until(lambda: sum(link.counts for link in leader.links) == 2)
    await until(lambda: network[1].attempts + network[2].attempts > 3)
    assert sum(link.counts for link in leader.links) == 2
    await leader.stop()


async def test_follower_behind_two_urls_is_one_acknowledgment(make_network):
    """What a node acknowledged on one link is not counted again when it comes on another one."""
    network = make_network(3)
    network[2].is_reachable = False
    leader = await network.start_leader(write_quorum=2)
    record = put(leader)
    await network[1].client.has_sent(1)
    network[1].client.acknowledge(1)
    network[1].is_reachable = False
    network[1].client.close(1000, "the leader opened another channel")
    await until(lambda: not leader.links[0].is_connected)
    cluster_id = network[1].client.frames[0].cluster_id
    network[2].node_id, network[2].cluster_id, network[2].contiguous = "f1", cluster_id, 1
    network[2].base_epoch = 1
    network[2].is_reachable = True
    await until(lambda: leader.links[1].counts)
    assert record.ack_count == 1
    assert not record.committed
    network[3].client.acknowledge(1)
    assert leader.stable_seq == record.entry.seq
    await leader.stop()


async def test_follower_that_lost_a_write_does_not_help_it_any_more(make_network):
    """A follower that comes back empty is not among the k that hold a write which still waits."""
    network = make_network(3)
    leader = await network.start_leader(write_quorum=2)
    record = put(leader)
    await network[1].client.has_sent(1)
    first_life = network[1].client
    first_life.acknowledge(1)
    network[1].start_id = "second"
    first_life.close(1000, "restarts empty")
    await until(lambda: network[1].client is not first_life and leader.links[0].is_connected)
    network[2].client.acknowledge(1)
    assert not record.committed
    network[1].client.acknowledge(1)
    assert leader.stable_seq == record.entry.seq
    await leader.stop()


async def test_link_statuses_tell_how_far_each_follower_is(make_network):
    """Positions with holes, and the reason of one that does not count."""
    network = make_network(2)
    network[2].is_reachable = False
    leader = await network.start_leader(write_quorum=1)
    await until(lambda: leader.links[1].detail == "nobody listens there")
    network[2].is_reachable = True
    await until(lambda: leader.links[1].is_connected)
    for _ in range(3):
        put(leader)
    await until(lambda: network[1].client.seqs == [1, 2, 3])
    network[1].client.acknowledge(1)
    network[1].client.acknowledge(3)
    first, second = (status_of(link, leader.epoch) for link in leader.links)
    assert (first.contiguous, first.max_seq, first.holes) == (1, 3, 1)
    assert (first.node_id, first.epoch, first.connected, first.detail) == ("f1", 1, True, "")
    assert (second.epoch, second.max_seq, second.learner) == (0, 0, False)
    await leader.stop()
    assert not any(status_of(link, leader.epoch).connected for link in leader.links)
