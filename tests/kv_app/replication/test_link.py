"""One link: its hello, acknowledgments, learners, and how a follower catches up."""

import asyncio
import time

import msgspec

from kv_app.core.messages import (
    CLOSE_SILENT,
    PROTOCOL_VERSION,
    Ack,
    Base,
    CaughtUp,
    Heartbeat,
    Hello,
    SeqRange,
    SnapshotBegin,
    SnapshotChunk,
    SnapshotEnd,
    Version,
)
from kv_app.replica.state import BUCKETS
from kv_app.roles import catch_up
from tests.kv_app.support.fakes import until
from tests.kv_app.support.writes import put_all


def versions_of(chunk):
    """Returns the keys of a part of a snapshot, with their versions."""
    return list(msgspec.msgpack.decode(chunk.versions, type=dict[str, Version]).items())


# --- hello ------------------------------------------------------------------------------------


async def test_link_says_hello_with_the_token_and_the_position(make_network):
    """The hello identifies the leader, its cluster and its address. The token is in a header."""
    network = make_network(1)
    network[1].is_reachable = False
    leader = network.make_leader(
        write_quorum=0, cluster_token="t", advertise_url="http://me:1", follower_urls=()
    )
    put_all(leader, 1, 2)
    leader = await network.start_leader(
        write_quorum=0, cluster_token="t", advertise_url="http://me:1"
    )
    network[1].is_reachable = True
    await until(lambda: leader.links[0].is_connected)
    assert network[1].headers == [("Quorumeter-Node", "1"), ("Authorization", "Bearer t")]
    hello = network[1].client.frames[0]
    assert hello == Hello(
        PROTOCOL_VERSION,
        hello.cluster_id,
        1,
        "leader",
        "http://me:1",
        0,
        "first",
        is_formed=False,
    )
    assert len(hello.cluster_id) == 16
    await leader.stop()


async def test_link_without_a_token_sends_none(make_network):
    """An open cluster has no header to leak."""
    network = make_network(1)
    leader = await network.start_leader()
    assert network[1].headers == [("Quorumeter-Node", "1")]
    await leader.stop()


# --- acknowledgments and learners -------------------------------------------------------------


async def test_follower_that_comes_back_empty_counts_once_it_has_caught_up(make_network):
    """A learner's acknowledgments are kept, and count together when the last gap is closed."""
    network = make_network(2)
    leader = await network.start_leader(write_quorum=1)
    put_all(leader, 1, 3)
    await network[1].client.has_sent(3)
    network[2].lose_all()
    await until(lambda: not leader.links[1].is_connected)
    await until(lambda: leader.links[1].is_connected)
    assert leader.links[1].progress.is_learner
    assert [link.counts for link in leader.links] == [True, False]
    put_all(leader, 4, 4)
    await network[2].client.has_sent(4)
    assert network[2].client.seqs == [1, 2, 3, 4]
    network[2].client.acknowledge(1, 2)
    network[2].client.acknowledge(4)
    assert leader.stable_seq == 0
    network[2].client.acknowledge(3)
    await until(lambda: leader.links[1].counts)
    assert leader.links[0].counts
    assert leader.stable_seq == 4
    await leader.stop()


async def test_learner_alone_is_not_enough_for_a_write(make_network):
    """It is connected, but it does not count before it has caught up."""
    network = make_network(1)
    leader = await network.start_leader(write_quorum=1)
    put_all(leader, 1, 2)
    network[1].lose_all()
    await until(lambda: leader.links[0].progress.is_learner and leader.links[0].is_connected)
    assert "available followers is 0 of 1" in leader.readiness().reason
    await leader.stop()


async def test_learner_gets_the_base_once_it_holds_all_that_it_had_missed(make_network):
    """The last of it does not do, and the first of it neither."""
    network = make_network(1)
    leader = await network.start_leader(write_quorum=1)
    put_all(leader, 1, 3)
    network[1].lose_all()
    await until(lambda: leader.links[0].progress.is_learner and leader.links[0].is_connected)
    client = network[1].client
    await client.has_sent(3)
    for first in (3, 1):
        client.acknowledge(first)
        await asyncio.sleep(0)
        assert not any(isinstance(frame, Base) for frame in client.frames)
        assert leader.links[0].progress.is_learner
    client.acknowledge(2)
    await until(lambda: leader.links[0].counts)
    assert any(isinstance(frame, Base) for frame in client.frames)
    assert leader.stable_seq == 3
    await leader.stop()


async def test_learner_stays_one_when_its_channel_breaks_half_way(make_network):
    """Some of what it had missed is not all: a new channel of the same start changes nothing."""
    network = make_network(1)
    leader = await network.start_leader(write_quorum=1)
    put_all(leader, 1, 3)
    network[1].lose_all()
    await until(lambda: leader.links[0].progress.is_learner and leader.links[0].is_connected)
    half_way = network[1].client
    network[1].keep(0, [SeqRange(2, 3)])
    half_way.close(1000, "cut")
    await until(lambda: network[1].client is not half_way and leader.links[0].is_connected)
    assert leader.links[0].progress.is_learner
    assert leader.stable_seq == 0
    await network[1].client.has_sent(1)
    network[1].client.acknowledge(1)
    await until(lambda: leader.links[0].counts)
    assert leader.stable_seq == 3
    await leader.stop()


async def test_follower_that_comes_back_gets_what_it_lacks_and_is_credited_what_it_holds(
    make_network,
):
    """Acknowledgments lost with a channel are made up for by the next welcome."""
    network = make_network(1)
    leader = await network.start_leader(write_quorum=1)
    put_all(leader, 1, 5)
    await network[1].client.has_sent(5)
    first = network[1].client
    network[1].keep(2, [SeqRange(4, 4)])
    first.close(1000, "cut")
    await until(lambda: network[1].client is not first and network[1].client.entries)
    assert network[1].client.seqs == [3, 5]
    assert leader.stable_seq == 2
    assert not leader.links[0].progress.is_learner
    network[1].client.acknowledge(3)
    assert leader.stable_seq == 4
    await leader.stop()


async def test_follower_too_far_behind_gets_the_whole_state_and_the_rest(make_network):
    """What the log has dropped comes as a snapshot of committed versions; then it may count."""
    network = make_network(1)
    leader = await network.start_leader(write_quorum=0, log_entries=2)
    put_all(leader, 1, 5)
    await network[1].client.has_sent(5)
    leader.quorum_changes.begin(1)  # at seq 6
    put_all(leader, 7, 7)
    network[1].lose_all()
    await until(lambda: leader.links[0].progress.is_learner and leader.links[0].is_connected)
    client = network[1].client
    await until(lambda: any(isinstance(frame, SnapshotEnd) for frame in client.frames))
    begins = [frame for frame in client.frames if isinstance(frame, SnapshotBegin)]
    assert [begin.stable_seq for begin in begins] == [5]
    chunks = [frame for frame in client.frames if isinstance(frame, SnapshotChunk)]
    assert len(chunks) == BUCKETS
    sent = {key: version.value for chunk in chunks for key, version in versions_of(chunk)}
    assert sent == {f"k{seq}": f"v{seq}" for seq in range(1, 6)}
    await client.has_sent(7)
    assert client.seqs == [6, 7]
    client.acknowledge(6, 7)
    assert not leader.links[0].counts
    assert leader.stable_seq == 5
    client.say(CaughtUp(5))
    await until(lambda: leader.links[0].counts)
    assert leader.stable_seq >= 7
    await leader.stop()


async def test_snapshot_waits_for_a_follower_that_reads_slowly(make_network, monkeypatch):
    """The state is never buffered as a whole."""
    monkeypatch.setattr(catch_up, "BYTES_PER_STEP", 64)  # a chunk without keys has less
    network = make_network(1)
    leader = await network.start_leader(write_quorum=0, log_entries=1)
    put_all(leader, 1, 4)
    network[1].lose_all()
    await until(lambda: leader.links[0].progress.is_learner and leader.links[0].is_connected)
    client = network[1].client
    client.is_congested = True
    for turns in (1, 2, 3):
        await until(lambda: any(isinstance(f, SnapshotChunk) for f in client.frames))
        for _ in range(5):
            await asyncio.sleep(0)
        chunks = [f for f in client.frames if isinstance(f, SnapshotChunk)]
        assert 0 < len(chunks) <= 3 * turns
        client.listener.on_writable()
        await asyncio.sleep(0)
    await leader.stop()


async def test_snapshot_for_a_follower_that_is_lost_ends_with_the_channel(make_network):
    """Nobody goes on waiting for a lost follower to read."""
    network = make_network(1)
    leader = await network.start_leader(write_quorum=0, log_entries=1)
    put_all(leader, 1, 4)
    before = asyncio.all_tasks()
    network[1].lose_all()
    await until(lambda: leader.links[0].progress.is_learner and leader.links[0].is_connected)
    client = network[1].client
    client.is_congested = True
    await until(lambda: any(isinstance(frame, SnapshotChunk) for frame in client.frames))
    network[1].is_reachable = False
    client.close(1000, "gone")
    await until(lambda: not leader.links[0].is_connected)
    await until(lambda: asyncio.all_tasks() == before)
    await leader.stop()


# --- silence, and bugs ------------------------------------------------------------------------


async def test_silent_follower_is_dropped_and_tried_again(make_network):
    """A hung node counts as down. Heartbeats distinguish it from an idle one."""
    network = make_network(2)
    leader = await network.start_leader(write_quorum=0, heartbeat_timeout_s=0.4)
    network[1].is_silent = True
    client = network[1].client
    await until(lambda: client.close_code == CLOSE_SILENT)
    await until(lambda: "sent nothing for 0.4 s" in leader.links[0].detail)
    heard = network[2].clients
    await until(lambda: any(isinstance(f, Heartbeat) for other in heard for f in other.frames))
    network[1].is_silent = False
    await until(lambda: leader.links[0].is_connected)
    await leader.stop()


async def test_heartbeat_tells_how_far_the_leader_is(make_network):
    """It carries the newest and the stable position."""
    network = make_network(1)
    leader = await network.start_leader(write_quorum=1, heartbeat_timeout_s=0.4)
    put_all(leader, 1, 2)
    await network[1].client.has_sent(2)
    network[1].client.acknowledge(1)
    await until(lambda: Heartbeat(2, 1) in network[1].client.frames)
    await leader.stop()


async def test_snapshot_that_meets_a_bug_of_the_leader_ends_the_channel_and_is_tried_again(
    make_network, monkeypatch
):
    """The log says what it was; the follower is not left waiting for the rest."""

    def fail(*_):
        raise RuntimeError("a bug")

    monkeypatch.setattr(catch_up, "snapshot_frames", fail)
    network = make_network(1)
    leader = await network.start_leader(write_quorum=0, log_entries=1)
    put_all(leader, 1, 3)
    await network[1].client.has_sent(3)
    lost = len(network[1].clients)
    network[1].lose_all()
    await until(lambda: len(network[1].clients) > lost + 1)
    assert "internal error" in network[1].clients[lost].closed.result()
    await leader.stop()


async def test_leader_that_stood_still_reads_before_it_takes_a_follower_for_silent(make_network):
    """However long it was: what the follower sent meanwhile waits to be read."""
    network = make_network(1)
    leader = await network.start_leader(write_quorum=0, heartbeat_timeout_s=0.4)
    client = network[1].client
    for _ in range(20):
        await asyncio.sleep(0)  # all that it had to say is said
    time.sleep(1.0)  # noqa: ASYNC251  the whole node stands still, its loop too
    await asyncio.sleep(0.01)  # its timers have run
    client.say(Ack([]))
    await until(lambda: any(isinstance(frame, Heartbeat) for frame in client.frames))
    assert client.close_code is None
    assert leader.links[0].is_connected
    await leader.stop()
