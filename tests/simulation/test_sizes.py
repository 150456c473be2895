"""Recovery over slow links and with large entries. Channels time out after one second here."""

import asyncio
import logging

import pytest

from kv_app.core.log import estimated_bytes
from kv_app.errors import OutbidError
from kv_app.failover import promoter
from kv_app.storage import checkpoints
from tests.simulation.history import KEYS
from tests.simulation.scripted import play

BYTES_PER_S = 10_000
# It takes three timeouts to cross a slow link.
LARGE = "x" * 3 * BYTES_PER_S


def count(caplog, words):
    return sum(words in message for message in caplog.messages)


async def miss_writes(sim, number):
    """Stops a follower while every key gets a large value, and slows down its link."""
    sim.host(number).crash(wiped=False)
    for key in KEYS:
        await sim.put(sim.node(0), key, key + LARGE)
    sim.cluster.network.bytes_per_s[sim.host(number).url] = BYTES_PER_S


@pytest.mark.parametrize("is_durable", [False, True])
@pytest.mark.parametrize("log_entries", [2, 1000], ids=["snapshot", "entries"])
def test_follower_behind_a_slow_link_catches_up_at_the_first_attempt(
    caplog, log_entries, *, is_durable
):
    async def script(sim):
        await miss_writes(sim, 2)
        await sim.pause()
        caplog.clear()
        sim.host(2).start()
        await sim.until(lambda: len(sim.node(2).state.values()) == len(KEYS), 4 * len(KEYS))
        assert count(caplog, "disconnected") == 0
        assert count(caplog, "full snapshot") == (log_entries == 2)

    with caplog.at_level(logging.INFO, logger="kv_app"):
        play(script, followers=2, write_quorum=1, is_durable=is_durable, log_entries=log_entries)


def test_snapshot_in_transit_is_not_lost_when_the_log_moves_on(caplog):
    """The leader has long finished sending it, and cannot keep the entries that follow it."""

    async def script(sim):
        await miss_writes(sim, 2)
        await sim.pause()
        caplog.clear()
        sim.host(2).start()
        position = sim.leader.stable_seq
        for number in range(4 * len(KEYS)):
            await sim.put(sim.node(0), KEYS[0], f"{number}")
            await sim.pause(1.0)
        assert sim.node(2).replica.held.contiguous > position
        assert count(caplog, "disconnected") == 0
        assert count(caplog, "full snapshot") == 1

    with caplog.at_level(logging.INFO, logger="kv_app"):
        play(script, followers=2, write_quorum=1, log_entries=2, max_delay_ms=2.0)


def test_interrupted_snapshot_is_repeated_although_the_entries_have_arrived():
    """A follower that kept a part of it would never write a checkpoint again."""

    async def script(sim):
        network, link = sim.cluster.network, sim.leader.links[1]
        storage = sim.node(2).replica.storage
        network.window = 8
        network.bytes_per_s[sim.host(2).url] = BYTES_PER_S / 20
        while not link.is_receiving_snapshot:
            await sim.put(sim.node(0), KEYS[0], f"{sim.leader.stable_seq}")
        await sim.moment(lambda: storage._is_installing)
        assert sim.node(2).replica.held.contiguous >= sim.leader.log.first_seq
        network.bytes_per_s.clear()
        network.cut(sim.host(2).url)
        await sim.pause()
        await sim.ready()
        for number in range(100):
            await sim.put(sim.node(0), KEYS[number % len(KEYS)], f"later {number}")
        await sim.pause()
        assert len(list(storage.entries())) < 20

    play(script, followers=2, write_quorum=1, log_entries=20)


def test_epoch_is_abandoned_in_time_although_a_learner_with_a_hung_disk_answers():
    async def script(sim):
        await sim.put(sim.node(0), KEYS[0], "v")
        await sim.pause()
        sim.host(0).crash(wiped=False)
        sim.host(3).crash(wiped=True)
        sim.host(3).start()
        sim.host(3)._syncs.is_dead = True
        promotion = asyncio.create_task(sim.promote(1))
        await sim.moment(lambda: sim.node(1).pending_leader is not None)
        for number in (2, 4):
            sim.host(number).crash(wiped=False)
        await sim.until(promotion.done, 3 * promoter.OPEN_TIMEOUT_S)
        assert isinstance(promotion.result(), OutbidError)
        sim.host(3).crash(wiped=False)

    play(script, followers=4, write_quorum=2)


def test_follower_whose_link_stops_during_a_snapshot_is_declared_silent():
    async def script(sim):
        await miss_writes(sim, 2)
        sim.host(2).start()
        link = sim.leader.links[1]
        await sim.until(lambda: link.is_connected)
        await sim.pause(2.0)
        assert link.is_connected
        sim.part(2)
        await sim.until(lambda: not link.is_connected, 1.5)

    play(script, followers=2, write_quorum=1, log_entries=2)


def test_epoch_opens_although_its_base_is_long_in_transit(monkeypatch):
    monkeypatch.setattr(promoter, "OPEN_TIMEOUT_S", 2.0)

    async def script(sim):
        await miss_writes(sim, 2)
        sim.host(0).crash(wiped=False)
        sim.host(2).start()
        assert (await sim.promote(1)).epoch == 2

    play(script, followers=2, write_quorum=1, log_entries=2)


def test_restart_after_large_entries_reads_few_of_them_and_needs_no_snapshot(caplog):
    margin_bytes = 10 * len(LARGE)

    async def script(sim):
        checkpoints.MARGIN_BYTES = margin_bytes  # the simulation restores it
        for number in range(100):
            await sim.put(sim.node(0), KEYS[number % 2], f"{number}{LARGE}")
        await sim.pause()
        for host in sim.hosts:
            host.crash(wiped=False)
        for host in sim.hosts:
            host.start()
            replica = host.node.replica
            assert sum(map(estimated_bytes, replica.log.above(0))) < 2 * margin_bytes
            assert replica.settled_seq >= replica.held.max_seq - 1
        await sim.ready()
        assert sim.node(0).read(KEYS[1]).value == f"99{LARGE}"
        assert count(caplog, "snapshot") == 0

    with caplog.at_level(logging.INFO, logger="kv_app"):
        play(script, followers=2, write_quorum=1)
