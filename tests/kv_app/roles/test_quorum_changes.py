"""A write quorum that changes while writes go on: when k and the floor come into force."""

import asyncio
from typing import Any

import pytest

from kv_app.core.membership import BaseRecord, Config, Member, Promise, Role
from kv_app.core.messages import Operation
from kv_app.errors import NotAttemptedError, OutcomeUnknownError
from kv_app.roles.leader import Leader
from kv_app.settings import Settings
from tests.kv_app.support.disks import Syncs, opened
from tests.kv_app.support.fakes import until
from tests.kv_app.support.roles import make_replica

TIMEOUT_S = 0.02


async def change_in_vain(changes, write_quorum):
    """Asks for a change of k whose outcome must be unknown."""
    with pytest.raises(
        OutcomeUnknownError, match=r"^The outcome of the change .* /admin/quorum"
    ) as unknown:
        await changes.change(write_quorum)
    return unknown.value


async def test_floor_waits_for_a_hole_below_the_record_of_the_raise(make_network):
    """A promotion with n - f + 1 followers would rely on what fills it being on all of them."""
    network = make_network(2)
    leader = await network.start_leader(write_quorum=1)
    changes = leader.quorum_changes
    early = leader.writes.append(Operation.PUT, "k", "v", None).entry.seq
    record = changes.begin(2)
    assert record is not None
    raised = record.entry.seq
    assert raised == early + 1
    for number in (1, 2):
        await network[number].client.has_sent(raised)
    network[1].client.acknowledge(early, raised)
    network[2].client.acknowledge(raised)
    assert record.committed
    assert (changes.now.write_quorum, changes.now.floor) == (2, 1)
    network[2].client.acknowledge(early)
    assert (changes.now.write_quorum, changes.now.floor) == (2, 2)
    await leader.stop()


async def test_lowering_waits_for_the_leaders_own_disk(make_network, folder, monkeypatch):
    """A leader that comes back without its record would rely on the old floor."""
    with opened(folder, Role.LEADER, "leader") as storage:
        syncs = Syncs(storage, monkeypatch)
        network = make_network(2)
        leader = await network.start_leader(storage, write_quorum=2)
        changes = leader.quorum_changes
        syncs.hold()
        lowering = asyncio.create_task(changes.change(1))
        await until(lambda: changes.now.lowering is not None)
        assert changes.now.lowering is not None
        seq = changes.now.lowering.seq
        for number in (1, 2):
            await network[number].client.has_sent(seq)
            network[number].client.acknowledge(seq)
        record = leader.log.get(seq)
        assert record is not None
        assert record.ack_count == 2
        assert (leader.write_quorum, changes.now.floor) == (2, 2)
        syncs.release()
        await until(lambda: changes.now.lowering is None)
        assert (leader.write_quorum, changes.now.floor) == (1, 1)
        await lowering
        await leader.stop()


async def test_lowering_takes_effect_although_the_log_drops_its_record_at_once(make_network):
    """A full log is trimmed by the same acknowledgment that commits the record."""
    network = make_network(1)
    leader = await network.start_leader(write_quorum=1)
    changes = leader.quorum_changes
    leader.log.max_bytes = 2_000
    changes.begin(0)
    leader.writes.append(Operation.PUT, "k", "v" * 2_000, None)
    await network[1].client.has_sent(2)
    network[1].client.acknowledge(2)
    network[1].client.acknowledge(1)
    assert leader.log.get(1) is None
    assert (leader.write_quorum, changes.now.lowering) == (0, None)
    await leader.stop()


# --- a change that is asked for again -----------------------------------------------------------


async def test_raise_that_is_asked_for_again_waits_for_the_record_of_the_first(make_network):
    """200 says that the record is committed, however often one asks; it is not appended again."""
    network = make_network(3)
    network[3].is_reachable = False
    for number in (1, 2):
        network[number].acknowledges = True
    leader = await network.start_leader(write_quorum=2, request_timeout_s=TIMEOUT_S)
    changes = leader.quorum_changes
    for _ in range(2):
        assert (await change_in_vain(changes, 3)).details["seq"] == 1
    assert (leader.write_quorum, leader.log.last_seq) == (3, 1)
    network[3].acknowledges = network[3].is_reachable = True
    await until(lambda: leader.stable_seq >= 1)
    await changes.change(3)
    await leader.stop()


async def test_raise_that_is_asked_for_again_once_its_record_left_the_log_is_done(make_network):
    """The log drops only what is committed."""
    network = make_network(2)
    for number in (1, 2):
        network[number].acknowledges = True
    leader = await network.start_leader(write_quorum=1, log_entries=3)
    changes = leader.quorum_changes
    await changes.change(2)
    for _ in range(5):
        await leader.writes.wait_committed(leader.writes.append(Operation.PUT, "k", "v", None))
    assert leader.log.first_seq > 1
    for number in (1, 2):
        network[number].acknowledges = False
    await asyncio.wait_for(changes.change(2), timeout=1)
    await leader.stop()


async def test_k_that_came_back_by_itself_is_waited_for_as_if_it_were_asked_for(make_network):
    """A request for the pending value must not succeed before that value is recorded."""
    network = make_network(3)
    leader = await start_promoted(network, Config((), 1, 1, 2))
    changes = leader.quorum_changes
    await until(lambda: leader.write_quorum == 2)
    resumed = leader.log.last_seq
    assert (await change_in_vain(changes, 2)).details["seq"] == resumed
    for number in (1, 2, 3):
        await network[number].client.has_sent(resumed)
        network[number].client.acknowledge(1, resumed)
    await changes.change(2)
    await leader.stop()


async def test_k_with_which_an_epoch_began_is_in_force_without_any_record(make_network):
    """Its base is on a majority; no follower has acknowledged what came since."""
    leader = await start_promoted(make_network(3), Config((), 2, 2, 2))
    await asyncio.wait_for(leader.quorum_changes.change(2), timeout=1)
    assert leader.writes.tracker.uncommitted == 1  # what the epoch began by saying
    await leader.stop()


async def start_promoted(network, config):
    """Returns the open leader of epoch 2, whose followers are voters and acknowledge nothing."""
    settings = Settings(node_id="leader", request_timeout_s=TIMEOUT_S, reconnect_max_s=0.01)
    own = Member("leader", settings.advertise_url)
    members = (own, *(Member(follower.node_id, url) for url, follower in network.followers.items()))
    replica = make_replica(settings)
    replica.save(cluster_id="c1")
    config = Config(members, config.write_quorum, config.floor, config.wanted)
    for follower in network.followers.values():
        follower.base_epoch = 2
    leader = Leader(
        replica,
        Promise(2, "leader", "second"),
        base=BaseRecord(2, "leader", replica.hard_state.incarnation, config, 0),
    )
    leader.start()
    await until(lambda: leader.is_open and all(link.counts for link in leader.links))
    return leader


# --- a node that stops --------------------------------------------------------------------------


@pytest.mark.parametrize("write_quorum", [1, 3])
async def test_change_that_waits_when_the_node_stops_is_unknown(make_network, write_quorum):
    """A lowering and a raise alike: their records are in the log."""
    leader = await make_network(3).start_leader(write_quorum=2)
    waiting: asyncio.Task[Any] = asyncio.create_task(
        change_in_vain(leader.quorum_changes, write_quorum)
    )
    await until(lambda: leader.log.last_seq == 1)
    await asyncio.sleep(0)
    leader.drain()
    leader.end_waits()
    error = await asyncio.wait_for(waiting, timeout=1)
    assert "the leader stopped" in error.message
    assert error.details["seq"] == 1
    await leader.stop()


async def test_change_that_comes_while_the_node_stops_is_not_attempted(make_network):
    """It leaves no record, and the old k stays."""
    leader = await make_network(2).start_leader(write_quorum=1)
    leader.drain()
    for write_quorum in (1, 2):
        with pytest.raises(NotAttemptedError, match="shutting down"):
            await leader.quorum_changes.change(write_quorum)
    assert (leader.write_quorum, leader.log.last_seq) == (1, 0)
    await leader.stop()
