"""Promotion attempts, step by step: promises, responses, and who is the leader meanwhile."""

import asyncio

import pytest

from kv_app.api.ops import check_ready
from kv_app.core.calls import Probe, Rejected, Seal, Sealed
from kv_app.core.membership import Promise, Role
from kv_app.errors import NotLeaderError, NotReadyError
from kv_app.failover.outcome import PromotionResult
from tests.simulation.network import SimulatedPeers
from tests.simulation.scripted import play


def seal_of(sim, epoch, attempt="attempt"):
    """Returns the seal request of an attempt to lead an epoch."""
    return Seal(sim.node(0).replica.hard_state.cluster_id, Promise(epoch, "another", attempt))


def test_promise_outlives_the_process_that_gave_it():
    """Otherwise one node could be part of two majorities."""

    async def script(sim):
        seal = seal_of(sim, 5)
        assert isinstance(await sim.node(2).responder.seal(seal), Sealed)
        disk = sim.host(2).disk
        assert disk is not None
        disk.unsynced = []
        sim.host(2).crash(wiped=False)
        sim.host(2).start()
        assert sim.node(2).replica.hard_state.promise == seal.promise
        assert isinstance(await sim.node(2).responder.seal(seal_of(sim, 5, "other")), Rejected)

    play(script, followers=3, write_quorum=2)


def test_what_a_seal_names_outlives_the_process_that_answered():
    """The attempt relies on these entries, and no other node may have them."""

    async def script(sim):
        syncs, disk, commits = (
            sim.host(2)._syncs,
            sim.host(2).disk,
            sim.node(2).replica.group_commit,
        )
        assert syncs is not None
        assert disk is not None
        assert commits is not None
        syncs._mean_s = 5.0
        for value in "12":
            record = sim.append(sim.node(0), "a", value)
            await sim.until(lambda seq=record.entry.seq: sim.node(2).replica.held.holds(seq))
        assert commits._entries  # the second one is not even written while the first one is synced
        seq = record.entry.seq
        entry = sim.node(2).replica.log.get(seq)
        seal = seal_of(sim, 5)
        sim.host(0).crash(wiped=False)
        sealed = await sim.node(2).responder.seal(seal)
        assert isinstance(sealed, Sealed)
        assert sealed.contiguous >= seq
        disk.unsynced = []
        sim.host(2).crash(wiped=False)
        sim.host(2).start()
        assert sim.node(2).replica.log.get(seq) == entry

    play(script, followers=3, write_quorum=2)


def test_node_whose_epoch_did_not_open_yet_is_no_leader():
    """It accepts no writes and serves no reads as leader, since the epoch may never open."""

    async def script(sim):
        sim.host(0).crash(wiped=False)
        sim.cluster.network.closed = {host.url for host in sim.hosts}
        attempt = asyncio.create_task(sim.promote(1))
        await sim.until(lambda: sim.node(1).pending_leader is not None)
        node = sim.node(1)
        with pytest.raises(NotLeaderError):
            node.require_leader()
        with pytest.raises(NotReadyError):
            check_ready(node)
        assert node.role is Role.FOLLOWER
        sim.cluster.network.closed = set()
        assert isinstance(await attempt, PromotionResult)
        assert node.require_leader() is sim.leader

    play(script, followers=3, write_quorum=2)


def test_second_promotion_of_a_node_joins_the_first(monkeypatch):
    """Otherwise a node would supersede its own attempt."""
    probed: list[str] = []
    call = SimulatedPeers.call

    async def noted(self, url, question, timeout_s):
        if isinstance(question, Probe):
            probed.append(url)
        return await call(self, url, question, timeout_s)

    monkeypatch.setattr(SimulatedPeers, "call", noted)

    async def script(sim):
        first, second = await asyncio.gather(sim.promote(1), sim.promote(1))
        assert isinstance(first, PromotionResult)
        assert second == first
        assert first.epoch == sim.leader.epoch == 2
        assert sorted(probed) == sorted(sim.hosts[number].url for number in (0, 2, 3))

    play(script, followers=3, write_quorum=2)


def test_retry_of_a_write_that_an_epoch_began_without_is_a_new_write():
    """A node that dropped the first write and is promoted later must not deduplicate the retry."""

    async def script(sim):
        await sim.put(sim.node(0), "a", "settled")
        sim.part(0, 1)
        lost = sim.append(sim.node(0), "a", "again", "i1").entry
        await sim.until(lambda: sim.node(1).replica.held.holds(lost.seq))
        assert isinstance(await sim.promote(2), PromotionResult)
        await sim.put(sim.node(2), "b", "in between")
        sim.mend()
        await sim.ready()
        assert isinstance(await sim.promote(1), PromotionResult)
        again = await sim.put(sim.node(1), "a", "again", "i1")
        assert again.entry.epoch == 3
        assert sim.node(1).state.values() == {"a": "again", "b": "in between"}

    play(script, followers=3, write_quorum=2)


@pytest.mark.parametrize("is_durable", [True, False])
def test_promoted_node_that_loses_its_data_is_called_back_to_lead(*, is_durable):
    """It no longer knows the other nodes' URLs, and they would wait for it."""

    async def script(sim):
        await sim.put(sim.node(0), "a", "1")
        assert isinstance(await sim.promote(2), PromotionResult)
        await sim.ready()
        await sim.put(sim.node(2), "b", "2")
        sim.host(2).crash(wiped=True)
        sim.host(2).start()
        await sim.ready()
        assert sim.node(2).leader is not None
        assert sim.node(2).state.values() == {"a": "1", "b": "2"}

    play(script, followers=2, write_quorum=1, is_durable=is_durable)
