"""How a follower takes a snapshot, and what has changed since one."""

import pytest

from kv_app.core.messages import (
    Ack,
    Base,
    CaughtUp,
    RememberedWrite,
    Replace,
    SeqRange,
    SnapshotBegin,
    Version,
    Welcome,
)
from kv_app.replica.staging import StagedLog
from tests.kv_app.support.disks import opened
from tests.kv_app.support.fake_leader import (
    Channel,
    base,
    entries,
    following,
    hello,
    make_follower,
    put,
    snapshot_frames,
    state_of,
)

TURNS = 20


async def voter_of_an_older_epoch(follower):
    """Returns a channel on which an older epoch's contents are to be replaced."""
    channel = await following(follower)
    await channel.ask(entries(put(1), stable_seq=1))
    await channel.give_base(follower.welcome())
    await channel.leave()
    second = Channel(follower)
    assert isinstance(await second.ask(hello(epoch=2)), Welcome)
    second.say(Replace(0))
    return second


@pytest.mark.parametrize("is_staged", [False, True])
async def test_follower_takes_no_entries_while_a_snapshot_comes_in(*, is_staged):
    """Whatever its leader sends beside: none is kept, and none is acknowledged."""
    follower = make_follower(log_entries=10)
    if is_staged:
        channel = await voter_of_an_older_epoch(follower)
    else:
        channel = await following(follower)
    epoch = follower.replica.promised
    first, *rest = snapshot_frames(state_of(a=Version("v", 1, 90)), 100)
    channel.say_bytes(first)
    for seq in range(101, 1101):
        channel.say(entries(put(seq, epoch=epoch), stable_seq=seq))
    for frame in rest:
        channel.say_bytes(frame)
    assert await channel.heard() == CaughtUp(100)
    assert len(follower.replica.log) <= 1
    if is_staged:
        staged = follower._sink
        assert isinstance(staged, StagedLog)
        assert (staged.entries, staged.held.max_seq) == ({}, 100)
    else:
        assert follower.replica.held.max_seq == 100
    assert await channel.ask(entries(put(101, epoch=epoch))) == Ack([SeqRange(101, 101)])
    await channel.leave()


@pytest.mark.parametrize("is_staged", [False, True])
@pytest.mark.parametrize("is_durable", [False, True])
async def test_follower_takes_what_has_changed_beside_what_it_holds(
    folder, *, is_staged, is_durable
):
    """What is not in it stays, what was deleted goes; the disk says the same after a restart."""
    with opened(folder, node_id="f1") as storage:
        follower = make_follower(storage if is_durable else None)
        if is_staged:
            channel = await voter_of_an_older_epoch(follower)
        else:
            channel = await following(follower)
        epoch = follower.replica.promised
        before = state_of(a=Version("1", 1, 1), b=Version("2", 1, 2), c=Version("3", 1, 3))
        after = state_of(a=Version("1", 1, 1), b=Version(None, 1, 11), d=Version("4", 1, 12))
        writes = [RememberedWrite("i", b"f", 1, 11)]
        for frame in snapshot_frames(before, 10):
            channel.say_bytes(frame)
        assert await channel.heard() == CaughtUp(10)
        for frame in snapshot_frames(after, 20, writes, since=10):
            channel.say_bytes(frame)
        assert await channel.heard() == CaughtUp(20)
        await channel.ask(entries(put(21, "5", key="e", epoch=epoch), stable_seq=21))
        if is_staged:
            channel.say(Base(base(2, 20), follower.replica.hard_state.incarnation))
            await channel.heard()
        expected = {"a": "1", "c": "3", "d": "4", "e": "5"}
        assert follower.replica.state.values() == expected
        assert follower.replica.held.contiguous == 21
        assert follower.replica.idempotency.find("i") is not None
        await channel.leave()
        await follower.stop()
    if is_durable:
        with opened(folder, node_id="f1") as storage:
            again = make_follower(storage)
            assert again.replica.state.values() == expected
            assert again.replica.held.contiguous == 21
            assert again.replica.idempotency.find("i") is not None


@pytest.mark.parametrize(("known", "since", "position"), [(0, 5, 9), (9, 5, 12), (9, 9, 8)])
async def test_snapshot_that_builds_upon_what_did_not_come_is_refused(known, since, position):
    """A follower would believe that it holds what it never got."""
    follower = make_follower()
    channel = await following(follower)
    if known:
        for frame in snapshot_frames(state_of(), known):
            channel.say_bytes(frame)
        assert await channel.heard() == CaughtUp(known)
    reason = await channel.refused(SnapshotBegin(position, since))
    assert (
        f"from position {since} to {position} cannot follow a snapshot at position {known}"
        in reason
    )


async def test_snapshot_cannot_build_upon_one_that_was_replaced_since():
    """``Replace`` begins with nothing."""
    follower = make_follower()
    channel = await voter_of_an_older_epoch(follower)
    for frame in snapshot_frames(state_of(), 9):
        channel.say_bytes(frame)
    assert await channel.heard() == CaughtUp(9)
    channel.say(Replace(0))
    assert "cannot follow a snapshot at position 0" in await channel.refused(SnapshotBegin(12, 9))
