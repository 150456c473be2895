"""What a link sends: entries with their delays, and no more than its follower reads."""

import asyncio
from collections.abc import Callable

from kv_app.core.delays import DelayModel, LinkDelay
from kv_app.core.messages import Delayed, Lost, SnapshotBegin, SnapshotEnd
from kv_app.replication.timer import LoopTimer
from tests.kv_app.support.fakes import Clock, FakeNetwork, until
from tests.kv_app.support.writes import put, put_all

type MakeNetwork = Callable[[int], FakeNetwork]


# --- delays -----------------------------------------------------------------------------------


def waits_of(client):
    """Returns how long each entry is still on its way, by position, in ns."""
    return {
        entry.seq: wait_ns
        for frame in client.frames
        if isinstance(frame, Delayed)
        for entry, wait_ns in zip(frame.entries, frame.wait_ns, strict=True)
    }


async def test_entries_leave_at_once_and_their_delays_differ_by_link(make_network):
    """The other end holds them back, so that they outlive their sender."""
    network, clock = make_network(2), Clock()
    leader = await network.start_leader(
        write_quorum=0, max_delay_ms=10.0, delay_seed=5, now_ns=clock
    )
    leader.delays = DelayModel(
        leader.delays.link, seed=5, links={leader.links[1].url: LinkDelay.of([70, 90])}
    )
    put_all(leader, 1, 20)
    await until(lambda: all(len(network[n].client.seqs) == 20 for n in (1, 2)))
    for number in (1, 2):
        expected = {
            seq: leader.delays.draw_ns(f"f{number}", 1, seq, leader.links[number - 1].url)
            for seq in range(1, 21)
        }
        assert waits_of(network[number].client) == expected
    await leader.stop()


async def test_delay_of_what_is_sent_again_is_counted_from_its_append(make_network):
    """A reconnect makes no entry wait again: of what is due by then no delay is left."""
    network, clock = make_network(1), Clock()
    leader = await network.start_leader(
        write_quorum=0, min_delay_ms=100.0, max_delay_ms=100.0, now_ns=clock
    )
    for advance_ms, left_ns in ((0, 100_000_000), (30, 70_000_000), (80, None)):
        clock.advance(ms=advance_ms)
        last = network[1].client
        if not waits_of(last):
            put_all(leader, 1, 1)
        else:
            last.close(1000, "cut")
            await until(lambda last=last: network[1].client is not last)
        await network[1].client.has_sent(1)
        assert waits_of(network[1].client).get(1) == left_ns
    await leader.stop()


async def test_acknowledgment_counts_once_its_own_delay_is_over(make_network):
    """An entry is on the follower before the leader knows of it."""
    network = make_network(1)
    network[1].acknowledges = True
    leader = await network.start_leader(write_quorum=1)
    leader.delays = DelayModel(links={leader.links[0].url: LinkDelay.of([0], ack_ms=20)})
    record = put(leader)
    await until(lambda: record.committed)
    assert leader.now_ns() - record.appended_ns >= 20_000_000 - LoopTimer.early_ns
    await leader.stop()


async def test_link_that_is_cut_says_that_what_is_on_its_way_is_lost(make_network):
    """Then the follower drops it, as a cable that is cut would."""
    network = make_network(1)
    leader = await network.start_leader(write_quorum=0)
    client = network[1].client
    leader.links[0].cut()
    assert client.frames[-1] == Lost()
    await leader.stop()


# --- slow followers ---------------------------------------------------------------------------


async def test_congested_follower_is_sent_nothing_until_it_reads_again(make_network):
    """What waits is kept in order, not pushed into a full buffer."""
    network = make_network(2)
    leader = await network.start_leader(write_quorum=1)
    client = network[1].client
    client.is_congested = True
    for seq in (1, 2):
        put_all(leader, seq, seq)
        await network[2].client.has_sent(seq)
    assert client.seqs == []
    client.is_congested = False
    client.listener.on_writable()
    assert client.seqs == [1, 2]
    await leader.stop()


async def test_follower_that_was_just_sent_the_state_is_not_too_slow(make_network):
    """It has not acknowledged that yet; what is written meanwhile has a delay, too."""
    network = make_network(1)
    leader = await network.start_leader(write_quorum=0, log_entries=3, max_delay_ms=5.0)
    network[1].client.close(1000, "away")
    for seq in range(1, 10):
        put_all(leader, seq, seq)
    assert leader.log.first_seq > 1
    await until(lambda: len(network[1].clients) == 2)
    await until(
        lambda: (sent := leader.links[0]._catch_up) and sent.last_snapshot_seq and sent.is_live
    )
    client = network[1].client
    put_all(leader, 10, 10)
    await client.has_sent(10)
    assert client.close_code is None
    await leader.stop()


async def test_follower_for_which_more_waits_than_the_log_holds_gets_a_snapshot(make_network):
    """Memory is bounded whatever a follower does, and nothing that is in transit is lost."""
    network = make_network(1)
    leader = await network.start_leader(write_quorum=0, log_entries=3)
    client, link = network[1].client, leader.links[0]
    client.is_congested = True
    for seq in range(1, 10):
        put_all(leader, seq, seq)
        await asyncio.sleep(0)
    await until(lambda: link.is_receiving_snapshot)
    assert (link.waiting, link.counts) == (0, False)
    client.is_congested = False
    link.on_writable()
    await until(lambda: link.counts)
    kinds = [type(frame) for frame in client.frames]
    assert kinds.count(SnapshotBegin) == kinds.count(SnapshotEnd) >= 1
    put_all(leader, 10, 10)
    await until(lambda: 10 in client.seqs)
    assert client.close_code is None
    await leader.stop()
