"""Nodes that end and start again: what they hold, who counts, and what a leader may do then."""

import logging
from copy import replace
from typing import Any

import pytest

from kv_app.core.log import ENTRY_BYTES, EntryLog
from kv_app.core.membership import Member, Promise, Role
from kv_app.core.messages import Base, Change, Operation, Version, Welcome
from kv_app.errors import NotAttemptedError, StorageError
from kv_app.failover.self_promotion import SUPERSEDED_WAIT_S
from kv_app.replica.recovery import open_storage, recover
from kv_app.replication import delay_queue
from kv_app.roles.node import Node
from kv_app.settings import Settings
from kv_app.storage import checkpoints
from tests.kv_app.support.disks import append, opened
from tests.kv_app.support.fake_leader import (
    Channel,
    base,
    batch,
    entries,
    hello,
    make_follower,
    put,
)
from tests.kv_app.support.fakes import positions_of, run, until
from tests.kv_app.support.wired import Wired


@pytest.fixture
def make_cluster(folder, monkeypatch):
    """Makes the followers of a cluster whose nodes have disks."""

    def make(followers, **options):
        wired = Wired(folder, followers, **options)
        monkeypatch.setattr("kv_app.replication.link.connect", wired.connect)
        return wired

    return make


# --- what is read -----------------------------------------------------------------------------


def test_node_without_a_disk_recovers_nothing():
    """All is in memory, and begins empty."""
    recovered = recover(None, 10)
    assert (len(recovered.state), len(recovered.idempotency)) == (0, 0)
    assert positions_of(recovered.held) == (0, [])


def test_what_is_found_is_made_durable_before_anything_is_told_of_it(folder, monkeypatch):
    """A process that crashed may have left what no sync had covered."""
    with opened(folder) as storage:
        append(storage, put(1))
        order: list[str] = []

        def noting(label, call):
            def noted():
                order.append(label)
                return call()

            return noted

        monkeypatch.setattr(storage, "sync", noting("sync", storage.sync))
        monkeypatch.setattr(storage, "entries", noting("read", storage.entries))
        assert recover(storage, 10).held.contiguous == 1
        assert order == ["sync", "read"]


def test_idempotency_keys_are_recovered_up_to_their_number_the_newest_ones(folder):
    """Those of checkpointed entries come before those of the log, as they were written."""
    with opened(folder) as storage:
        append(storage, *(put(seq, idempotency_key=f"i{seq}") for seq in range(1, 7)))
        storage.checkpoint((1, 4), (1, 4), 100)
        append(storage)
        idempotency = recover(storage, 3).idempotency
        assert [write.idempotency_key for write in idempotency.remembered(999)] == [
            "i4",
            "i5",
            "i6",
        ]


def test_settled_entries_are_recovered_within_the_limits_of_the_log(folder):
    """Only the entries after them stay in memory in any case, and can be rolled back."""
    with opened(folder) as storage:
        storage.note_stable((1, 98))
        append(storage, *(put(seq, f"{seq}".ljust(1000), key="k") for seq in range(1, 101)))
        recovered = recover(storage, 10, EntryLog(1000, 5000))
    assert [entry.seq for entry in recovered.log.above(0)] == [96, 97, 98, 99, 100]
    assert recovered.state.read("k").seq == 100
    recovered.state.revert_uncommitted()
    assert recovered.state.read("k").seq == 98


def test_committed_entry_above_a_hole_is_recovered_as_unsettled(folder):
    with opened(folder) as storage:
        storage.note_stable((1, 3))
        append(storage, put(1, "settled", key="k"), put(3, "above a hole", key="k"))
        state = recover(storage, 10).state
    state.revert_uncommitted()
    assert state.values() == {"k": "settled"}


async def test_log_on_disk_stays_short_although_each_process_writes_little(folder, monkeypatch):
    """The entries that a node finds count toward the margin."""
    monkeypatch.setattr(checkpoints, "MARGIN_BYTES", 10 * ENTRY_BYTES)
    monkeypatch.setattr("kv_app.storage.database.MAX_KEYS", 1)
    for _ in range(12):
        node = Node(Settings(data_dir=folder))
        node.start()
        await until(lambda node=node: node.leader and node.leader.is_open)
        writes = node.require_leader().writes
        for _ in range(3):
            await writes.wait_committed(writes.append(Operation.PUT, "k", "v", None))
        await node.stop()
    with opened(folder, Role.LEADER, "node") as storage:
        assert 5 < len(list(storage.entries())) < 15


# --- followers --------------------------------------------------------------------------------


async def test_follower_that_comes_back_with_its_disk_counts_at_once(make_cluster):
    """It holds all that it acknowledged, of its epoch's base; nothing is sent again."""
    cluster = make_cluster(1, write_quorum=1)
    cluster.start()
    await cluster.all_count()
    await cluster.put_many(1, 20)
    node = cluster.followers[0]
    before = node.follower
    await node.restart()
    assert node.follower is not before
    assert node.follower.replica.state.digests() == before.replica.state.digests()
    assert positions_of(node.follower.replica.held) == positions_of(before.replica.held)
    assert node.follower.replica.base_epoch == 1
    node.sent = 0
    link = cluster.leader.links[0]
    await until(lambda: link.is_connected)
    assert link.counts
    assert link.progress.is_durable
    assert node.sent == 1  # the hello
    await cluster.put("k", "later")
    await cluster.converged()
    await cluster.stop()


async def test_follower_that_lost_its_disk_and_restarts_while_it_learns_counts_only_at_the_end(
    make_cluster, monkeypatch
):
    """A part of the data, however often it starts with that part, is not what others rely on."""
    monkeypatch.setattr(delay_queue, "MAX_BATCH_ENTRIES", 10)
    cluster = make_cluster(2, write_quorum=1)
    cluster.start()
    await cluster.all_count()
    await cluster.put_many(1, 100)
    await cluster.converged()
    node, link = cluster.followers[0], cluster.leader.links[0]
    for life in range(3):
        node.reads_left = 2  # the hello, and ten entries
        await node.restart(wiped=life == 0)
        await until(lambda: link.is_connected and node.reads_left == 0)
        await until(lambda life=life: link.progress.held.contiguous == 10 * (life + 1))
        assert link.progress.is_learner
        assert not link.counts
        assert node.follower.replica.base_epoch == 0
    node.reads_left = None
    await node.restart()
    await until(lambda: link.counts)
    assert node.follower.replica.held.contiguous == 100
    await cluster.put("k", "later")
    await cluster.converged()
    await cluster.stop()


async def test_base_that_was_meant_for_an_earlier_life_makes_no_voter(folder):
    """A follower that lost its data since then has not what the base stands for."""
    with opened(folder, node_id="f1") as storage:
        follower = make_follower(storage)
        channel = Channel(follower)
        welcome = await channel.ask(hello())
        assert welcome.incarnation == storage.hard_state.incarnation
        channel.say(Base(base(), "an earlier one"))
        await channel.ask(entries(put(1)))
        assert follower.replica.base_epoch == 0
        await channel.give_base(welcome)
        await channel.give_base(welcome)  # again, after a lost answer
        assert storage.hard_state.base is not None
        assert storage.hard_state.base.epoch == 1
        await channel.leave()
        await follower.stop()


async def test_base_of_another_epoch_ends_the_channel():
    """A leader gives out the base of the epoch that it leads."""
    follower = make_follower()
    channel = Channel(follower)
    welcome: Welcome = await channel.ask(hello())
    assert "the base of epoch 2 arrived in epoch 1" in await channel.refused(
        Base(base(2), welcome.incarnation)
    )
    assert follower.replica.base_epoch == 0


async def test_follower_keeps_its_promise_over_a_restart(folder):
    """An epoch that is over stays over, whenever the follower started."""
    with opened(folder, node_id="f1") as storage:
        follower = make_follower(storage)
        channel = Channel(follower)
        await channel.ask(hello(epoch=5))
        assert storage.hard_state.promise is not None
        assert storage.hard_state.promise.epoch == 5
        await channel.leave()
        await follower.stop()
    with opened(folder, node_id="f1") as storage:
        follower = make_follower(storage)
        late = Channel(follower)
        assert "epoch 4 has ended, and this node is in epoch 5" in await late.refused(
            hello(epoch=4)
        )
        await follower.stop()


async def test_voter_is_nobody_elses_follower_though_it_holds_no_entry(folder):
    """It stands for what its cluster may have acknowledged elsewhere."""
    with opened(folder, node_id="f1") as storage:
        follower = make_follower(storage)
        channel = Channel(follower)
        await channel.give_base(await channel.ask(hello("c1")))
        await channel.leave()
        channel = Channel(follower)
        assert "another cluster" in await channel.refused(hello("c2"))
        assert storage.hard_state.cluster_id == "c1"
        await follower.stop()


# --- leaders ----------------------------------------------------------------------------------


def refusal(leader):
    """Tries a write that must not be attempted."""
    with pytest.raises(NotAttemptedError) as refused:
        leader.writes.append(Operation.PUT, "k", "v", None)
    return refused.value


async def test_leader_that_ended_before_it_opened_begins_anew(make_cluster):
    """It led nothing, so nothing can be lost; its cluster is the same."""
    cluster = make_cluster(3, write_quorum=1)
    for node in cluster.followers[1:]:
        node.is_up = False
    leader = cluster.start()
    await until(lambda: leader.links[0].is_connected)
    assert refusal(leader).details["reason"] == "forming"
    cluster_id = cluster.storage.hard_state.cluster_id if cluster.storage else ""
    await cluster.stop_leader()
    for node in cluster.followers:
        node.is_up = True
    leader = cluster.start()
    await until(lambda: leader.is_open)
    assert cluster.storage is not None
    assert cluster.storage.hard_state.cluster_id == cluster_id != ""
    assert cluster.storage.hard_state.base is not None
    assert cluster.storage.hard_state.base.epoch == leader.epoch == 1
    await cluster.stop()


async def test_leader_that_lost_its_disk_leaves_its_followers_as_they_are(make_cluster, folder):
    """What survives on them is all there is of what was acknowledged."""
    cluster = make_cluster(2, write_quorum=1)
    cluster.start()
    await cluster.all_count()
    await cluster.put_many(1, 5)
    await cluster.converged()
    shown = [node.follower.replica.state.values() for node in cluster.followers]
    await cluster.stop_leader()
    (folder / "leader").rename(folder / "lost")
    leader = cluster.start()
    await until(lambda: all(link.progress.has_data for link in leader.links))
    assert refusal(leader).details["reason"] == "recovering"
    assert [node.follower.replica.state.values() for node in cluster.followers] == shown
    await cluster.stop()


@pytest.mark.parametrize("urls", [("http://f1:1",), ("http://f1:1", "http://f3:1")])
async def test_leader_with_other_followers_than_it_began_with_is_refused(
    urls, make_cluster, folder
):
    """Membership comes from the cluster's record, and settings do not silently change it."""
    cluster = make_cluster(2, write_quorum=0)
    leader = cluster.start()
    await until(lambda: leader.is_open)
    await cluster.stop()
    options: dict[str, Any] = {"node_id": "leader", "data_dir": folder / "leader"}
    node = Node(Settings(follower_urls=urls, **options))
    with pytest.raises(StorageError, match="with these other members: http://f1:1, http://f2:1"):
        node.start()
    for same in (("http://f2:1", "http://f1:1"), ()):
        node = Node(Settings(follower_urls=same, **options))
        node.start()
        assert node.role is Role.FOLLOWER  # until it leads a new epoch
        await node.stop()


async def test_leader_alone_goes_on_in_a_new_epoch_at_every_start(folder):
    """Nobody else can hold anything: all is committed, and new positions are above the old."""
    last = 0
    for epoch in (1, 2, 3):
        node = Node(Settings(data_dir=folder))
        node.start()
        await until(lambda node=node: node.leader and node.leader.is_open)
        leader = node.require_leader()
        assert leader.epoch == epoch
        first = leader.writes.append(Operation.PUT, "other", "", "first")
        await leader.writes.wait_committed(first)
        record = leader.writes.append(Operation.PUT, "k", f"of {epoch}", f"i{epoch}")
        await leader.writes.wait_committed(record)
        assert first.entry.epoch == 1
        assert record.entry.seq > last
        last = record.entry.seq
        assert node.state.read("k") == Version(f"of {epoch}", epoch, last)
        base = node.replica.hard_state.base
        assert base is not None
        assert (base.epoch, base.config.members) == (
            epoch,
            (Member("node", "http://127.0.0.1:8000"),),
        )
        await node.stop()


# --- what outlives entries --------------------------------------------------------------------


async def test_idempotency_keys_outlive_a_restart_a_fold_and_a_snapshot(make_cluster, monkeypatch):
    """Whoever holds the data knows of every remembered write, wherever it got it from."""
    monkeypatch.setattr(checkpoints, "MARGIN_BYTES", 4 * ENTRY_BYTES)
    monkeypatch.setattr("kv_app.storage.database.MAX_KEYS", 2)
    cluster = make_cluster(2, write_quorum=1, log_entries=8)
    leader = cluster.start()
    await cluster.all_count()
    behind, other = cluster.followers
    await behind.end()
    changes = (Change("a", "1"), Change("b", None))
    for number in range(1, 101):
        if number % 2:
            await cluster.put(f"k{number}", idempotency_key=f"i{number}")
        else:
            record = leader.writes.append(Operation.BATCH, "", None, f"i{number}", changes)
            await leader.writes.wait_committed(record)
    assert other.storage is not None
    await until(lambda: other.follower.replica.held.contiguous == 100)
    assert other.storage.hard_state.checkpointed[1] > 0
    behind._data_dir = behind._new_folder()
    behind.start()  # without its data, and with more missing than the log holds
    await cluster.converged()
    for node in cluster.followers:
        await node.restart()
        writes = list(node.follower.replica.idempotency.remembered(999))
        assert {write.idempotency_key for write in writes} == {
            f"i{number}" for number in range(1, 101)
        }
        for write in writes:
            held = leader.writes.idempotency.find(write.idempotency_key)
            assert held is not None
            assert (held.epoch, held.seq) == (write.epoch, write.seq)
            assert held.fingerprint == write.fingerprint
    await cluster.stop()


@pytest.mark.parametrize("is_folded", [False, True])
def test_batch_comes_back_from_the_disk_as_a_whole(folder, *, is_folded):
    """All its changes at its one position, from the log and from the versions alike."""
    with opened(folder) as storage:
        append(storage, put(1, key="b"), batch(2, {"a": "1", "b": None, "c": "3"}, "once"))
        if is_folded:
            storage.checkpoint((1, 2), (1, 2), 10)
    with opened(folder) as storage:
        recovered = recover(storage, 10)
        assert recovered.state.values() == {"a": "1", "c": "3"}
        assert recovered.state.read("a") == Version("1", 1, 2)
        assert recovered.state.read("b") == (None if is_folded else Version(None, 1, 2))
        assert positions_of(recovered.held) == (2, [])
        assert recovered.idempotency.find("once") is not None


# --- nodes ------------------------------------------------------------------------------------


async def test_role_on_disk_wins_over_the_setting_with_a_warning(folder, caplog):
    """A follower's data is never led by mistake."""
    open_storage(folder, "n1", Role.FOLLOWER).close()
    node = Node(Settings(node_id="n1", role=Role.LEADER, data_dir=folder))
    with caplog.at_level(logging.WARNING, logger="kv_app"):
        node.start()
    assert node.role is Role.FOLLOWER
    assert "ROLE=leader is ignored" in caplog.text
    await node.stop()


def test_leader_that_lost_its_data_and_ended_as_a_learner_waits_and_leads_again(
    folder, monkeypatch
):
    """Else nobody would, where it alone is told to lead; another leader may reach it first."""
    begun: list[float] = []
    monkeypatch.setattr(
        "kv_app.failover.self_promotion.SelfPromotion.begin",
        lambda _, after_s: begun.append(after_s),
    )

    async def check(node_id, role):
        settings = Settings(node_id=node_id, role=role, data_dir=folder / node_id)
        with opened(folder / node_id, role, node_id) as storage:
            promise = Promise(3, "another", "a")
            storage.save(replace(storage.hard_state, cluster_id="c1", promise=promise))
        node = Node(settings)
        node.start()
        assert node.leader is None
        await node.stop()

    run(lambda: check("l", Role.LEADER))
    assert begun == [SUPERSEDED_WAIT_S]
    run(lambda: check("f", Role.FOLLOWER))
    assert begun == [SUPERSEDED_WAIT_S]


async def test_node_says_what_it_repaired_when_it_starts(folder, caplog):
    """An incomplete write is discarded, and this is logged."""
    storage = open_storage(folder, "n1", Role.FOLLOWER)
    storage.notice = "incomplete 7-byte write"
    node = Node(Settings(node_id="n1", role=Role.FOLLOWER, data_dir=folder))
    with caplog.at_level(logging.WARNING, logger="kv_app"), pytest.MonkeyPatch.context() as on:
        on.setattr("kv_app.replica.recovery.open_storage", lambda *_: storage)
        node.start()
    assert "incomplete 7-byte write" in caplog.text
    await node.stop()


async def test_node_whose_disk_is_gone_when_it_stops_has_said_all_it_can(folder):
    """A second stop finds nothing to close."""
    node = Node(Settings(node_id="n1", role=Role.LEADER, data_dir=folder))
    node.start()
    assert node.replica.is_durable
    await node.stop()
    assert node.replica.storage is None
    await node.stop()
