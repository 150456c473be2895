"""A forced promotion while n2 has a part of a snapshot, whose entries no surviving node has.

n3 is further behind than n2. n0 and n1 have everything, and lose their disks.
"""

import asyncio
from unittest.mock import patch

import pytest

from kv_app.failover import promotion
from kv_app.replica import state
from kv_app.storage import checkpoints
from tests.simulation import scripted
from tests.simulation.cluster import BUCKETS
from tests.simulation.history import KEYS

with patch.object(state, "BUCKETS", BUCKETS):  # the order in which a snapshot sends them
    FIRST, *MIDDLE, LAST = sorted(KEYS, key=state.bucket_of)
LOG_ENTRIES = 8


class FinishedError(Exception):
    """A script has reached its end."""


def play(script):
    """Ends without the checks of an ordinary end, which allow no loss."""

    async def until_its_end(sim):
        await script(sim)
        raise FinishedError

    with pytest.raises(FinishedError):
        scripted.play(until_its_end, followers=3, write_quorum=1, log_entries=LOG_ENTRIES)


async def overflow_log(sim, leader=0, times=3):
    for number in range(times * LOG_ENTRIES):
        await sim.put(sim.node(leader), LAST, f"filler {number}")


async def settle(sim):
    """A follower's disk learns of a commit only with the next entry."""
    await sim.pause(1.0)
    await sim.put(sim.node(0), LAST, None)


async def stop(sim, *numbers):
    await sim.pause(1.0)
    for number in numbers:
        sim.host(number).crash(wiped=False)


async def interrupt_snapshot(sim, has_arrived):
    network = sim.cluster.network
    window, network.window = network.window, 1
    sim.host(2).start()
    await sim.moment(lambda: has_arrived(sim.node(2).replica))
    assert sim.node(2).replica.settled_seq < sim.leader.log.first_seq, "the snapshot has ended"
    for number in (0, 1):
        sim.host(number).crash(wiped=True)
    network.window = window
    sim.host(3).start()
    sim.give_up(*KEYS)


async def force(sim, candidate):
    rebase = promotion.rebase

    def note_entries_and_rebase(replica, staged, *arguments, **options):
        """The history knows only of entries that a leader has appended."""
        new = {entry.position: entry for entry in staged.entries.values()}
        history = sim.cluster.history_of(replica)
        history.entries = new | history.entries
        rebase(replica, staged, *arguments, **options)

    with patch.object(promotion, "rebase", note_entries_and_rebase):
        assert (await sim.promote(candidate, force=True)).may_have_lost
    for number in (0, 1):
        sim.host(number).start()
    await sim.ready()


async def restart(sim, number):
    await stop(sim, number)
    sim.host(number).start()
    await sim.ready()


async def common_values(sim):
    await sim.pause(1.0)
    values, *others = (sim.node(number).state.values() for number in range(4))
    assert others == [values] * 3
    return values


@pytest.mark.parametrize("candidate", [2, 3])
@pytest.mark.parametrize("has_settled", [True, False])
@pytest.mark.parametrize("is_restarted", [True, False])
def test_keys_of_the_snapshot_are_kept_by_the_candidate_and_else_quarantined(
    candidate, *, has_settled, is_restarted
):
    async def script(sim):
        if has_settled:
            await sim.put(sim.node(0), FIRST, "first")
            await settle(sim)
        await stop(sim, 2, 3)
        for key in (FIRST, *MIDDLE):
            await sim.put(sim.node(0), key, "later")
        await overflow_log(sim)
        await interrupt_snapshot(sim, lambda replica: replica.state.read(MIDDLE[0]))
        if is_restarted:
            sim.node(2).replica.save()  # syncs what has arrived
            await stop(sim, 2)
            sim.host(2).start()
        arrived = sim.node(2).state.values()
        assert arrived[FIRST] == "later"
        await force(sim, candidate)

        quarantined = {entry.key: entry.value for entry in sim.cluster.quarantined.get("n2", [])}
        before = {FIRST: "first"} if has_settled else {}
        expected = (arrived, {}) if candidate == 2 else (before, arrived)
        assert (await common_values(sim), quarantined) == expected
        await restart(sim, 2)
        assert await common_values(sim) == expected[0]

    play(script)


def test_key_that_the_candidate_has_copied_from_a_part_of_a_snapshot_can_be_deleted():
    async def script(sim):
        await stop(sim, 3)
        await overflow_log(sim)
        await stop(sim, 2)
        await overflow_log(sim, times=20)
        await sim.put(sim.node(0), FIRST, "far ahead of the new log")
        await interrupt_snapshot(sim, lambda replica: replica.state.read(FIRST))
        await force(sim, 3)
        assert FIRST in await common_values(sim)

        await stop(sim, 2)
        await sim.put(sim.node(3), FIRST, None)
        await overflow_log(sim, leader=3)
        sim.host(2).start()
        await sim.ready()
        assert FIRST not in await common_values(sim)

    play(script)


def test_removed_key_does_not_return_from_the_log_on_the_candidates_disk():
    async def script(sim):
        small_margin = checkpoints.MARGIN_BYTES
        checkpoints.MARGIN_BYTES = 1 << 20  # the simulation restores it
        await sim.put(sim.node(0), FIRST, "deleted long ago")
        await overflow_log(sim)
        await stop(sim, 2, 3)
        checkpoints.MARGIN_BYTES = small_margin  # the leader forgets only checkpointed deletions
        await sim.put(sim.node(0), FIRST, None)
        while sim.node(0).state.read(FIRST) is not None:
            await sim.put(sim.node(0), LAST, "x" * 100_000)
        await interrupt_snapshot(sim, lambda replica: replica.state.read(FIRST) is None)
        await force(sim, 2)
        await restart(sim, 2)
        assert FIRST not in await common_values(sim)

    play(script)


def test_all_nodes_remember_the_same_idempotency_keys():
    async def script(sim):
        await sim.put(sim.node(0), LAST, "logged", "kept")
        await settle(sim)
        await stop(sim, 2, 3)
        await overflow_log(sim)
        await sim.put(sim.node(0), FIRST, "unlogged", "lost")
        await interrupt_snapshot(sim, lambda replica: replica.idempotency.find("lost"))
        await force(sim, 2)
        await restart(sim, 2)
        for number in range(4):
            remembered = sim.node(number).replica.idempotency
            assert remembered.find("kept")
            assert not remembered.find("lost")

    play(script)


def test_lost_write_is_quarantined_although_the_new_snapshot_has_an_equal_value():
    """No snapshot is under way. An entry after the new epoch's snapshot replaces that value."""

    async def script(sim):
        await sim.put(sim.node(0), FIRST, "free")
        await overflow_log(sim)
        await sim.pause(1.0)
        taken = sim.append(sim.node(0), FIRST, "taken").entry
        await sim.moment(lambda: sim.node(2).replica.held.holds(taken.seq))
        sim.part(2, 3)
        for number in (2, 3):
            sim.cluster.network.cut(sim.host(number).url)
        await sim.until(lambda: sim.leader.links[0].counts)
        lost = (await sim.put(sim.node(0), FIRST, "free")).entry
        await overflow_log(sim)
        await stop(sim, 0, 1)
        sim.give_up(*KEYS)

        forcing = asyncio.create_task(sim.promote(2, force=True))
        await sim.moment(lambda: sim.node(2).replica.base_epoch == 2)
        sim.host(3).crash(wiped=False)  # so the epoch cannot open yet
        sim.mend()
        sim.host(1).start()
        await sim.moment(lambda: sim.node(1).replica.base_epoch == 2)
        sim.host(3).start()
        await forcing
        assert sim.node(1).state.values()[FIRST] == "taken"
        assert lost in sim.cluster.quarantined["n1"]

    play(script)
