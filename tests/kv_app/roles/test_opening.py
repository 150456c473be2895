"""How an epoch begins: who has to be heard, what it is made of, and what is said meanwhile."""

import asyncio
import logging

import pytest

from kv_app.core.bootstrap import Condition
from kv_app.core.membership import BaseRecord, Config, Member, Promise
from kv_app.core.messages import CLOSE_REFUSED, BaseHeld
from kv_app.errors import (
    NotAttemptedError,
)
from kv_app.roles.leader import Leader
from kv_app.settings import Settings
from tests.kv_app.support.fakes import run, until
from tests.kv_app.support.roles import make_replica
from tests.kv_app.support.writes import put, refused


async def test_follower_with_older_data_stops_all_writes_and_keeps_it(make_network):
    """A leader that came back empty says why it refuses, until the data is given up."""
    network = make_network(3)
    network[1].cluster_id, network[1].contiguous = "older", 7
    network[2].is_reachable = network[3].is_reachable = False
    leader = network.make_leader(write_quorum=1)
    leader.start()
    await until(lambda: leader.links[0].progress.has_data)
    network[2].is_reachable = network[3].is_reachable = True
    await until(lambda: leader.links[1].is_connected and leader.links[2].is_connected)
    details = refused(leader)
    assert details["reason"] == "recovering"
    assert "http://f1:1" in details["message"]
    assert not leader.links[0].is_connected
    assert all(client.close_code == CLOSE_REFUSED for client in network[1].clients[:-1])
    assert all(client.seqs == [] for client in network[1].clients)
    network[1].cluster_id, network[1].contiguous = "", 0
    await until(lambda: leader.readiness().condition is Condition.OPEN)
    await leader.stop()


async def test_follower_with_half_a_snapshot_of_another_cluster_is_not_taken_for_empty(
    make_network,
):
    """It names its cluster though it holds no position yet."""
    network = make_network(1)
    network[1].cluster_id = "older"
    leader = network.make_leader(write_quorum=1)
    leader.start()
    await until(lambda: leader.links[0].progress.has_data)
    assert refused(leader)["reason"] == "recovering"
    await leader.stop()


@pytest.mark.parametrize(
    ("settings", "is_told"),
    [
        (Settings(follower_urls=("http://f1:1",), write_quorum=2, is_write_quorum_set=True), True),
        (Settings(follower_urls=("http://f1:1",), write_quorum=1, is_write_quorum_set=True), False),
        (Settings(follower_urls=("http://f1:1",), write_quorum=2), False),
    ],
    ids=["another k", "the same k", "the default"],
)
def test_restart_with_another_write_quorum_says_which_k_is_in_force(caplog, settings, *, is_told):
    """The variable is for a new cluster; who sets it must not believe that it holds."""

    async def check():
        replica = make_replica(settings)
        members = (Member(settings.node_id, settings.advertise_url),)
        promise = Promise(2, settings.node_id, "attempt")
        # It has wanted k=1 since, and waits for a follower to have it.
        record = BaseRecord(2, settings.node_id, "life", Config(members, 0, 0, 1), 0)
        replica.save(cluster_id="c", promise=promise, base=record)
        leader = Leader(replica, promise, base=record)
        leader.start()
        await leader.stop()

    with caplog.at_level(logging.INFO, logger="kv_app.roles.leader"):
        run(check)
    [line] = [
        record.getMessage() for record in caplog.records if "accepts writes" in record.getMessage()
    ]
    message = (
        " WRITE_QUORUM=2 is ignored, because it applies only to a new cluster. Change k with "
        "POST /admin/quorum."
    )
    assert line == "The leader accepts writes with k=0 in epoch 2." + (message if is_told else "")


async def test_leader_that_waits_for_followers_says_why_each_is_not_connected(make_network):
    """Else only the followers' logs would tell that all were started with one name, say."""
    network = make_network(4)
    for number in (2, 3, 4):
        network[number].node_id = network[1].node_id
    leader = network.make_leader(write_quorum=1)
    leader.start()
    await until(lambda: sum("have the same NODE_ID" in link.detail for link in leader.links) == 3)
    await until(lambda: any(link.is_connected for link in leader.links))
    connected = next(link.url for link in leader.links if link.is_connected)
    others = ", ".join(url for url in network.followers if url != connected)
    shared = f"this follower and {connected} have the same NODE_ID 'f1', which must be unique"
    why = f"Not connected: {others} ({shared})"
    assert refused(leader)["message"].endswith(f"no data (1 so far). {why}.")
    assert leader.readiness().reason.endswith(f"no data (1 so far). {why}")
    await leader.stop()


async def test_leader_names_no_more_than_two_reasons_for_followers_that_are_away(make_network):
    """The sentence goes to every client; all of them are in ``GET /admin/links``."""
    network = make_network(5)
    leader = await network.start_leader(write_quorum=2)
    for number, reason in ((1, "frozen"), (2, "cut"), (3, "gone"), (4, "cut")):
        network[number].is_reachable = False
        network[number].client.close(1000, reason)
    for number, reason in ((1, "frozen"), (2, "cut"), (3, "gone"), (4, "cut")):
        link = leader.links[number - 1]
        await until(lambda link=link: not link.is_connected)
        link.detail = reason
    assert leader.readiness().reason == (
        "the write quorum is 2, but the number of available followers is 1 of 5. Not connected: "
        "http://f2:1, http://f4:1 (cut); http://f1:1 (frozen); and 1 more"
    )
    assert "not connected" not in refused(leader)["message"]
    await leader.stop()


async def test_first_epoch_opens_once_a_majority_of_the_electors_holds_its_base(make_network):
    """A leader that is lost before has acknowledged nothing; one that is lost after is missed."""
    network = make_network(3)  # of the three electors, two are a majority
    for number in (1, 2, 3):
        network[number].holds_bases = False
    leader = network.make_leader(write_quorum=1)
    leader.start()
    await until(lambda: leader.base is not None)
    await until(lambda: all(link.is_connected for link in leader.links))
    for number in (1, 2):
        assert not leader.is_open
        with pytest.raises(
            NotAttemptedError, match="a majority of the nodes has not joined epoch"
        ) as no:
            put(leader)
        assert no.value.details["reason"] == "forming"
        network[number].client.say(BaseHeld(1))
        await until(lambda number=number: leader.links[number - 1].counts)
    assert leader.is_open
    put(leader)
    await leader.stop()


async def test_cluster_is_made_of_those_that_are_there(make_network):
    """One that was heard and is gone comes back as another one, which would be no founder."""
    network = make_network(3)
    for number in (2, 3):
        network[number].is_reachable = False
    leader = network.make_leader(write_quorum=1)
    leader.start()
    await until(lambda: all(link.is_tried for link in leader.links))
    await until(lambda: leader.links[0].is_connected)
    network[1].is_reachable = False
    network[1].lose_all()
    await until(lambda: not leader.links[0].is_connected)
    network[2].is_reachable = True
    await until(lambda: leader.links[1].is_connected)
    assert leader.base is None
    network[1].is_reachable = True
    await until(lambda: leader.is_open)
    assert leader.links[0].counts
    await leader.stop()


@pytest.mark.parametrize("is_base_answer_lost", [False, True])
async def test_founder_that_loses_its_data_is_let_in_only_when_others_confirm_the_leader(
    make_network, *, is_base_answer_lost
):
    """That it was empty when the cluster was made says nothing of its next life."""
    network = make_network(3)
    network[1].holds_bases = not is_base_answer_lost
    leader = network.make_leader(write_quorum=2)
    leader.start()
    await until(lambda: leader.is_open and all(link.counts for link in leader.links[1:]))
    if not is_base_answer_lost:
        network[1].cluster_id = network[1].leads_on
        network[1].client.close(1000, "goes and comes back")
        await until(lambda: len(network[1].clients) == 2 and leader.links[0].counts)
    network[2].confirms = network[3].confirms = False
    network[1].holds_bases = True
    clients = len(network[1].clients)
    network[1].lose_all()
    await until(lambda: len(network[1].clients) > clients and leader.links[0].is_connected)
    for _ in range(50):
        await asyncio.sleep(0)
    assert not leader.links[0].counts
    await leader.stop()
