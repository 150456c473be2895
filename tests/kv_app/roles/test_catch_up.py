"""How a follower comes to the end of the log: part by part, by the state, by what has changed."""

import asyncio
import logging
from types import SimpleNamespace
from typing import Any, cast

import msgspec
import pytest

from kv_app.api.admin import status_of
from kv_app.core.log import HeldPositions, Log
from kv_app.core.messages import (
    Entries,
    Operation,
    RememberedWrite,
    SeqRange,
    SnapshotBegin,
    SnapshotChunk,
    SnapshotEnd,
    SnapshotKeys,
    Version,
)
from kv_app.errors import NotAttemptedError
from kv_app.replica import idempotency
from kv_app.replica.idempotency import IdempotencyIndex
from kv_app.roles import catch_up
from kv_app.roles.catch_up import CatchUp
from tests.kv_app.support.fake_leader import (
    put,
)
from tests.kv_app.support.fakes import run, until

TURNS = 20


def put_all(leader, first, last):
    """Appends puts at these positions, each of a key of its own."""
    for seq in range(first, last + 1):
        leader.writes.append(Operation.PUT, f"k{seq}", f"v{seq}", f"i{seq}")


async def some_turns():
    """Lets everything go on that does not wait."""
    for _ in range(TURNS):
        await asyncio.sleep(0)


def begins(client):
    """Returns the snapshots that were begun: from where, up to where."""
    beginnings = [frame for frame in client.frames if isinstance(frame, SnapshotBegin)]
    return [(begin.since, begin.stable_seq) for begin in beginnings]


def versions_since_the_last_begin(client):
    """Returns all keys of the newest snapshot, each with its value."""
    sent: dict[str, Any] = {}
    for frame in client.frames:
        if isinstance(frame, SnapshotBegin):
            sent.clear()
        elif isinstance(frame, SnapshotChunk):
            versions = msgspec.msgpack.decode(frame.versions, type=dict[str, Version])
            sent.update((key, version.value) for key, version in versions.items())
    return sent


async def wiped(leader, network):
    """Takes all from the follower; returns its next channel, on which the state comes slowly."""
    network[1].acknowledges = True
    network[1].lose_all()
    before = network[1].client
    await until(lambda: network[1].client is not before and leader.links[0].is_connected)
    network[1].client.is_congested = True
    return network[1].client


async def read_on(client):
    """Lets a slow follower read all that there is for it."""
    client.is_congested = False
    client.listener.on_writable()
    await some_turns()


@pytest.mark.parametrize(
    ("contiguous", "is_receiving_snapshot"), [(3, True), (4, False), (5, False)]
)
def test_state_is_for_who_lacks_what_the_log_has_dropped(contiguous, *, is_receiving_snapshot):
    """Whose next entry is the first of the log is sent the log, and nothing else."""
    source = SimpleNamespace(log=Log(10, 1 << 20, last_seq=4))
    nothing = cast("Any", None)
    held = HeldPositions(contiguous)
    catching_up = CatchUp(cast("Any", source), held, nothing, nothing, nothing)
    assert catching_up.is_receiving_snapshot is is_receiving_snapshot


async def test_follower_that_gets_the_state_is_sent_no_entries_until_it_has_it(make_network):
    """What is written meanwhile is kept for it by the log, not by its memory."""
    network = make_network(1)
    leader = await network.start_leader(write_quorum=0, log_entries=4)
    put_all(leader, 1, 9)
    client = await wiped(leader, network)
    await until(lambda: begins(client))
    put_all(leader, 10, 12)
    await some_turns()
    assert leader.links[0].waiting == 0
    await read_on(client)
    await until(lambda: leader.links[0].counts)
    kinds = [type(frame) for frame in client.frames]
    assert client.seqs == [10, 11, 12]
    assert kinds.index(Entries) > kinds.index(SnapshotEnd)
    assert begins(client) == [(0, 9)]
    put_all(leader, 13, 13)
    await client.has_sent(13)
    await leader.stop()


async def test_follower_that_the_log_has_left_behind_gets_what_has_changed_and_no_more(
    make_network,
):
    """However short the log is, each state that it is sent is smaller than the one before."""
    network = make_network(1)
    leader = await network.start_leader(write_quorum=0, log_entries=4)
    put_all(leader, 1, 50)
    client = await wiped(leader, network)
    await until(lambda: begins(client))
    put_all(leader, 51, 60)
    leader.writes.append(Operation.DELETE, "k7", None, None)
    put_all(leader, 62, 67)  # the log begins above the deletion
    await some_turns()
    assert leader.log.first_seq > 61
    await read_on(client)
    await until(lambda: leader.links[0].counts)
    assert begins(client) == [(0, 50), (50, 67)]
    changed = {f"k{seq}": f"v{seq}" for seq in range(51, 68) if seq != 61}
    assert versions_since_the_last_begin(client) == {**changed, "k7": None}
    keys = [frame.writes for frame in client.frames if isinstance(frame, SnapshotKeys)]
    assert {write.seq for write in keys[-1]} == {*range(51, 68)} - {61}
    await leader.stop()


async def test_deletions_are_forgotten_again_once_everybody_has_caught_up(make_network):
    """They are kept for who is to be told of them, and for no longer."""
    network = make_network(1)
    leader = await network.start_leader(write_quorum=0, log_entries=4)
    put_all(leader, 1, 9)
    client = await wiped(leader, network)
    await until(lambda: begins(client))
    leader.writes.append(Operation.DELETE, "k1", None, None)
    put_all(leader, 11, 20)
    await some_turns()
    assert leader.state.tombstones == 1
    await read_on(client)
    await until(lambda: leader.links[0].counts)
    put_all(leader, 21, 21)
    await client.has_sent(21)
    assert leader.state.tombstones == 0
    await leader.stop()


async def test_follower_that_cannot_be_told_of_all_deletions_gets_the_whole_state_again(
    make_network,
):
    """More of them than the log has entries are not kept for it; it is never left with a key."""
    network = make_network(1)
    leader = await network.start_leader(write_quorum=0, log_entries=4)
    put_all(leader, 1, 9)
    client = await wiped(leader, network)
    await until(lambda: begins(client))
    for seq in range(1, 8):
        leader.writes.append(Operation.DELETE, f"k{seq}", None, None)
    put_all(leader, 17, 24)
    await some_turns()
    assert leader.state.forgotten_seq > 9
    await read_on(client)
    await until(lambda: leader.links[0].counts)
    assert begins(client) == [(0, 9), (0, 24)]
    await leader.stop()


async def test_deletion_that_is_forgotten_while_what_changed_is_sent_makes_it_begin_anew(
    make_network, monkeypatch
):
    """An incomplete transfer is never finalized, so it cannot be mistaken for a complete one."""
    monkeypatch.setattr(catch_up, "BYTES_PER_STEP", 1)  # a message a turn
    network = make_network(1)
    leader = await network.start_leader(write_quorum=0, log_entries=4)
    put_all(leader, 1, 9)
    client = await wiped(leader, network)
    await until(lambda: begins(client))
    put_all(leader, 10, 20)
    await some_turns()
    for _ in range(600):
        if len(begins(client)) == 2:
            break
        client.listener.on_writable()
        await asyncio.sleep(0)
    assert begins(client) == [(0, 9), (9, 20)]
    for seq in range(1, 8):
        leader.writes.append(Operation.DELETE, f"k{seq}", None, None)
    put_all(leader, 28, 36)
    await some_turns()
    await read_on(client)
    await until(lambda: leader.links[0].counts)
    assert begins(client) == [(0, 9), (9, 20), (0, 36)]
    assert sum(isinstance(frame, SnapshotEnd) for frame in client.frames) == 2
    await leader.stop()


async def test_what_has_changed_takes_few_turns_of_the_loop_if_it_is_little(make_network):
    """A turn takes as long as the requests in it: of hundreds, a short log would see no end."""
    network = make_network(1)
    leader = await network.start_leader(write_quorum=0, log_entries=4)
    put_all(leader, 1, 9)
    client = await wiped(leader, network)
    await read_on(client)
    await until(lambda: leader.links[0].counts)
    assert begins(client) == [(0, 9)]
    assert leader.links[0].parts <= 5
    await leader.stop()


def test_log_that_is_too_short_for_a_follower_to_catch_up_is_told_of_once(make_network, caplog):
    """The line names the setting that helps; however often it goes on, there is one."""

    async def check():
        network = make_network(1)
        leader = await network.start_leader(write_quorum=0, log_entries=4)
        put_all(leader, 1, 9)
        client = await wiped(leader, network)
        for rounds in range(1, 7):
            await until(lambda rounds=rounds: len(begins(client)) == rounds)
            last = leader.log.last_seq
            put_all(leader, last + 1, last + 10)
            while len(begins(client)) == rounds:
                client.listener.on_writable()
                await asyncio.sleep(0)
        warnings = [
            record for record in caplog.records if "Increase LOG_ENTRIES" in record.getMessage()
        ]
        assert [record.levelname for record in warnings] == ["WARNING"]
        rounds_told = [
            record
            for record in caplog.records
            if "the changes from position" in record.getMessage()
        ]
        assert len(rounds_told) == 1
        await leader.stop()

    with caplog.at_level(logging.INFO):
        run(check)


async def test_voter_that_gets_the_state_does_not_count_until_it_has_it(make_network):
    """It acknowledges nothing meanwhile: a write that needed it would wait in vain."""
    network = make_network(1)
    leader = await network.start_leader(write_quorum=0, log_entries=4)
    put_all(leader, 1, 9)
    await network[1].client.has_sent(9)
    network[1].keep(2)
    network[1].client.close(1000, "cut")
    link = leader.links[0]
    await until(lambda: not link.is_connected)
    network[1].acknowledges = True
    before = network[1].client
    await until(lambda: network[1].client is not before and link.is_connected)
    client = network[1].client
    client.is_congested = True
    await some_turns()
    assert not link.progress.is_learner
    assert not link.counts
    assert status_of(link, 1).learner
    leader.quorum_changes.begin(1)
    with pytest.raises(NotAttemptedError, match="available followers is 0 of 1"):
        leader.writes.append(Operation.PUT, "k", "v", None)
    await read_on(client)
    await until(lambda: link.counts)
    assert not status_of(link, 1).learner
    await until(lambda: leader.stable_seq == leader.log.last_seq)
    await leader.stop()


async def test_long_log_is_read_in_steps_and_others_come_between_them(make_network, monkeypatch):
    """A hundred thousand entries at once would hold up all requests."""
    monkeypatch.setattr(catch_up, "RECORDS_PER_STEP", 2)
    network = make_network(1)
    leader = await network.start_leader(write_quorum=0)
    put_all(leader, 1, 9)
    client = await wiped(leader, network)
    client.is_congested = False
    seen: list[int] = []
    while len(client.seqs) < 9:
        seen.append(len(client.seqs))
        await asyncio.sleep(0)
    assert client.seqs == list(range(1, 10))
    assert {2, 4, 6, 8} <= set(seen)
    put_all(leader, 10, 11)
    await client.has_sent(11)
    assert client.seqs == list(range(1, 12))
    await leader.stop()


async def test_voter_that_comes_back_is_credited_only_what_is_not_committed(
    make_network, monkeypatch
):
    """Committed entries need no further acknowledgment, and may be a hundred thousand."""
    network = make_network(2)
    leader = await network.start_leader(write_quorum=1)
    put_all(leader, 1, 9)
    await network[2].client.has_sent(9)
    network[2].client.acknowledge(1, 5)
    credited: list[SeqRange] = []
    monkeypatch.setattr(
        leader, "on_acknowledged", lambda _, ranges: credited.extend(ranges), raising=False
    )
    network[1].keep(7, [SeqRange(9, 9)])
    network[1].client.close(1000, "cut")
    await until(lambda: not leader.links[0].is_connected)
    await until(lambda: leader.links[0].counts)
    assert credited == [SeqRange(6, 7), SeqRange(9, 9)]
    await leader.stop()


def test_idempotency_keys_are_made_ready_one_by_one(monkeypatch):
    """A hundred thousand at once would hold up all requests; and the index may change meanwhile."""
    made: list[int] = []

    def make(key, fingerprint, epoch, seq):
        made.append(seq)
        return RememberedWrite(key, fingerprint, epoch, seq)

    monkeypatch.setattr(idempotency, "RememberedWrite", make)
    index = IdempotencyIndex(10)
    for seq in range(1, 9):
        index.remember(put(seq, key=f"k{seq}", idempotency_key=f"i{seq}"))
    remembered = index.remembered(7, since=2)
    assert made == []
    assert next(remembered).seq == 3
    index.remember(put(9, idempotency_key="i9"))
    assert [write.seq for write in remembered] == [4, 5, 6, 7]
    assert made == [3, 4, 5, 6, 7]
