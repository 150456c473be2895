"""A leader with a disk: nothing commits before it is durable there, or after a failure."""

import asyncio
from typing import Any

import pytest

from kv_app.core.log import ENTRY_BYTES
from kv_app.core.membership import Role
from kv_app.core.messages import Operation, Version
from kv_app.errors import OutcomeUnknownError, StorageError
from kv_app.replica.recovery import open_storage
from tests.kv_app.support.disks import Syncs, opened
from tests.kv_app.support.fakes import Clock, FakeNetwork, run, until


@pytest.fixture
def storage(folder):
    with opened(folder, Role.LEADER, "leader") as database:
        yield database


def put(leader, key="k", value="v"):
    return leader.writes.append(Operation.PUT, key, value, None)


def wait(leader, record):
    return asyncio.create_task(leader.writes.wait_committed(record))


@pytest.mark.parametrize("first", ["acknowledgments", "sync"])
async def test_write_is_committed_once_k_followers_hold_it_and_it_is_durable_on_the_leader(
    first, make_network, storage, monkeypatch
):
    """Neither alone is enough, whichever comes first, and nothing is shown before both."""
    syncs = Syncs(storage, monkeypatch)
    network = make_network(2)
    leader = await network.start_leader(storage, write_quorum=2)
    syncs.hold()
    record = put(leader)
    waiting = wait(leader, record)
    before = syncs.ended
    await network[1].client.has_sent(1)
    network[1].client.acknowledge(1)
    if first == "acknowledgments":
        network[2].client.acknowledge(1)
        await asyncio.sleep(0.005)
        assert record.ack_count == 2
    else:
        syncs.release()
        await until(lambda: syncs.ended > before)
        await asyncio.sleep(0.005)
    assert not record.committed
    assert not waiting.done()
    assert leader.state.read("k") is None
    assert leader.stable_seq == 0
    if first == "acknowledgments":
        syncs.release()
    else:
        network[2].client.acknowledge(1)
    await waiting
    assert leader.state.read("k") == Version("v", 1, 1)
    assert leader.stable_seq == 1
    await leader.stop()


async def test_wait_for_a_follower_begins_when_the_leaders_disk_has_the_write(
    make_network, storage, monkeypatch
):
    """One that was quicker than the disk costs nothing, another one what it takes longer."""
    syncs, clock, network = Syncs(storage, monkeypatch), Clock(), make_network(2)
    leader = await network.start_leader(storage, write_quorum=0, now_ns=clock)
    syncs.hold()
    waiting = wait(leader, put(leader))
    await network[1].client.has_sent(1)
    clock.advance(5)
    network[1].client.acknowledge(1)
    clock.advance(5)
    syncs.release()
    await waiting
    clock.advance(7)
    network[2].client.acknowledge(1)
    waits_ns = leader.writes.ack_waits_ns
    assert {
        rank: (sum(histogram.counts), histogram.total) for rank, histogram in waits_ns.items()
    } == {
        0: (1, 0),
        1: (1, 0),
        2: (1, 7_000_000),
    }
    await leader.stop()


async def test_write_of_a_leader_alone_waits_for_its_disk(storage, monkeypatch):
    """With k=0 its own sync is all there is to wait for."""
    syncs = Syncs(storage, monkeypatch)
    leader = FakeNetwork(0).make_leader(storage)
    syncs.hold()
    waiting = wait(leader, put(leader))
    await asyncio.sleep(0.005)
    assert not waiting.done()
    assert leader.state.read("k") is None
    syncs.release()
    await waiting
    assert leader.state.read("k") == Version("v", 1, 1)
    await leader.stop()


async def test_entries_leave_before_they_are_synced_so_that_all_disks_work_at_once(
    make_network, storage, monkeypatch
):
    """A write takes as long as the slowest disk, not as all of them."""
    syncs = Syncs(storage, monkeypatch)
    network = make_network(1)
    leader = await network.start_leader(storage, write_quorum=1)
    syncs.hold()
    put(leader)
    await network[1].client.has_sent(1)
    assert leader.stable_seq == 0
    syncs.release()
    await leader.stop()


async def test_writes_while_a_sync_runs_share_the_next_one(storage, monkeypatch):
    """A slow disk is asked rarely and for much."""
    syncs = Syncs(storage, monkeypatch)
    leader = FakeNetwork(0).make_leader(storage)
    syncs.hold()
    began = syncs.began
    waiting = [wait(leader, put(leader))]
    await until(lambda: syncs.began == began + 1)
    for _ in range(20):
        waiting.append(wait(leader, put(leader)))
        await asyncio.sleep(0)
    syncs.release()
    await asyncio.gather(*waiting)
    assert syncs.began == began + 2
    await leader.stop()


async def test_epoch_is_durable_before_its_first_entry(make_network, storage):
    """A leader that crashes at once afterwards knows that it has led."""
    network = make_network(2)
    leader = network.make_leader(storage, write_quorum=1)
    assert storage.hard_state.base is None
    assert storage.hard_state.cluster_id
    leader.start()
    await until(lambda: leader.is_open)
    base = storage.hard_state.base
    assert base is not None
    assert base.config is not None
    assert (base.epoch, base.leader_id) == (1, "leader")
    assert (base.config.write_quorum, base.config.floor) == (1, 1)
    assert [member.url for member in base.config.members][1:] == list(network.followers)
    assert storage.hard_state.promise is not None
    assert storage.hard_state.promise.epoch == 1
    await leader.stop()


@pytest.mark.parametrize("k", [0, 1])
async def test_disk_that_fails_ends_a_leader_and_commits_nothing_more(
    k, make_network, storage, monkeypatch
):
    """What was committed before stays so; for what waited the outcome is unknown."""
    syncs = Syncs(storage, monkeypatch)
    failures: list[StorageError] = []
    network = make_network(2)
    leader = await network.start_leader(storage, failures.append, write_quorum=k)
    for number in (1, 2):
        network[number].acknowledges = True
    await leader.writes.wait_committed(put(leader, "before"))
    syncs.failing = "no space left"
    record = put(leader, "after")
    waiting = wait(leader, record)
    await until(lambda: failures)
    later = wait(leader, put(leader, "later"))
    await until(lambda: len(failures) > 1)
    await until(lambda: record.ack_count == 2)
    assert not record.committed
    assert leader.state.values() == {"before": "v"}
    assert [str(error) for error in failures] == ["no space left"] * len(failures)
    await leader.stop()
    for task in (waiting, later):
        with pytest.raises(OutcomeUnknownError):
            await task


async def test_disk_that_fails_when_nobody_ends_the_process_is_an_error_that_is_seen(
    storage, monkeypatch
):
    """A leader that was not told whom to tell does not go on in silence."""
    seen: list[Any] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: seen.append(context))
    leader = FakeNetwork(0).make_leader(storage)
    syncs = Syncs(storage, monkeypatch)
    syncs.failing = "no space left"
    record = put(leader)
    await until(lambda: seen)
    assert "no space left" in str(seen[0]["exception"])
    assert not record.committed


def test_stop_makes_durable_all_that_was_appended(make_network, folder):
    """Including writes that no follower acknowledged, whose clients got an unknown outcome."""

    async def check():
        storage = open_storage(folder, "leader", Role.LEADER)
        network = make_network(1)
        leader = await network.start_leader(storage, write_quorum=1)
        put(leader, "a")
        await network[1].client.has_sent(1)
        put(leader, "b")
        await leader.stop()
        storage.close()

    run(check)
    with opened(folder, Role.LEADER, "leader") as storage:
        assert [entry.key for entry in storage.entries()] == ["a", "b"]


async def test_leaders_entries_are_folded_up_to_what_is_stable(make_network, storage, monkeypatch):
    """What may still fail to commit stays in the log, whatever comes after it."""
    monkeypatch.setattr("kv_app.storage.checkpoints.MARGIN_BYTES", 4 * ENTRY_BYTES)
    monkeypatch.setattr("kv_app.storage.database.MAX_KEYS", 1)
    network = make_network(1)
    leader = await network.start_leader(storage, write_quorum=1)
    for seq in range(1, 31):
        put(leader, f"k{seq}")
        await network[1].client.has_sent(seq)
        if seq != 20:
            network[1].client.acknowledge(seq)
        # A disk that takes its time is synced in a thread.
        await until(lambda seq=seq: leader.stable_seq == min(seq, 19))
    assert 1 <= storage.hard_state.checkpointed[1] <= leader.stable_seq == 19
    await leader.stop()
    assert [entry.seq for entry in storage.entries()][-11:] == list(range(20, 31))


async def test_deletions_are_forgotten_once_neither_log_nor_disk_has_what_they_delete(
    make_network, storage, monkeypatch
):
    """They would take memory for ever; and too early, a restart would bring the keys back."""
    monkeypatch.setattr("kv_app.storage.checkpoints.MARGIN_BYTES", 4 * ENTRY_BYTES)
    monkeypatch.setattr("kv_app.storage.database.MAX_KEYS", 1)
    network = make_network(1)
    leader = await network.start_leader(storage, write_quorum=1, log_entries=8)
    for seq in range(1, 31):
        leader.writes.append(Operation.DELETE, f"k{seq}", None, None)
        await network[1].client.has_sent(seq)
        network[1].client.acknowledge(seq)
        await until(lambda seq=seq: leader.stable_seq == seq)
        gone = min(leader.log.first_seq - 1, storage.hard_state.checkpointed[1])
        # Looked at when the entry was appended: at most a checkpoint and an entry are newer.
        assert seq - gone <= leader.state.tombstones <= seq - gone + 8
    assert leader.state.tombstones < 20
    await leader.stop()
