"""A write from its append to its answer: commits, batches, retries, deadlines."""

import asyncio

import pytest

from kv_app.core.bootstrap import Condition
from kv_app.core.delays import DelayModel, LinkDelay
from kv_app.core.messages import Delayed, Entries, Operation, Version
from kv_app.errors import (
    IdempotencyConflictError,
)
from kv_app.roles.write_path import MAX_WAITERS_PER_WRITE
from tests.kv_app.support.fakes import Clock, FakeNetwork, until
from tests.kv_app.support.writes import expect_unknown, put, wait

# --- commit -----------------------------------------------------------------------------------


async def test_leader_alone_commits_at_once():
    """Without followers k is 0, and the leader's own copy is all there is."""
    leader = FakeNetwork(0).make_leader()
    record = put(leader)
    assert record.committed
    await leader.writes.wait_committed(record)
    assert leader.state.read("k") == Version("v", 1, 1)
    assert leader.readiness().condition is Condition.OPEN
    leader.writes.append(Operation.DELETE, "k", None, None)
    assert leader.state.read("k") == Version(None, 1, 2)


async def test_write_is_shown_and_answered_only_once_k_followers_hold_it(make_network):
    """Neither the append nor fewer acknowledgments than k make a value visible."""
    network = make_network(3)
    leader = await network.start_leader(write_quorum=2)
    record = put(leader)
    waiting = wait(leader, record)
    await until(lambda: network[3].client.seqs == [1])
    network[1].client.acknowledge(1)
    network[1].client.acknowledge(1)
    await asyncio.sleep(0)
    assert leader.state.read("k") is None
    assert not waiting.done()
    network[3].client.acknowledge(1)
    await waiting
    assert leader.state.read("k") == Version("v", 1, 1)
    assert record.ack_count == 2
    network[2].client.acknowledge(1)
    assert record.ack_count == 3
    assert leader.stable_seq == 1
    await leader.stop()


async def test_writes_of_one_turn_leave_as_one_batch_in_their_order(make_network):
    """What came together is sent together, to every follower alike."""
    network = make_network(2)
    leader = await network.start_leader(write_quorum=1)
    for number in range(5):
        put(leader, key=f"k{number}")
    await until(lambda: network[2].client.seqs)
    for follower in (network[1], network[2]):
        assert follower.client.seqs == [1, 2, 3, 4, 5]
        assert sum(isinstance(frame, Entries) for frame in follower.client.frames) == 1
    await leader.stop()


@pytest.mark.parametrize(("first", "batches"), [(1, [1, 1]), (2, [3])])
async def test_a_lone_write_leaves_at_once_and_several_take_the_next_turns_with_them(
    make_network, first, batches
):
    """Where many write, batches are larger; where one does, it waits for nobody."""
    network = make_network(1)
    leader = await network.start_leader(write_quorum=1)
    for number in range(first):
        put(leader, key=f"k{number}")
    await asyncio.sleep(0)  # one turn of the loop
    put(leader, key="later")
    client = network[1].client
    await until(lambda: len(client.seqs) == first + 1)
    assert [len(frame.entries) for frame in client.frames if isinstance(frame, Entries)] == batches
    await leader.stop()


# A write whose delay has passed before it is sent goes out as undelayed, so the delay must be long.
@pytest.mark.parametrize("delays", [((0.0, 0.0), (300.0, 301.0)), ((300.0, 301.0), (0.0, 0.0))])
async def test_delays_changed_between_a_write_and_its_sending_lose_nothing(delays, make_network):
    """A change acts at once, and the writes on their way keep the delays that they had."""
    network = make_network(1)
    leader = await network.start_leader(write_quorum=1)
    leader.delays = DelayModel(LinkDelay.of(delays[0]))
    record = put(leader)
    leader.delays = DelayModel(LinkDelay.of(delays[1]))
    await until(lambda: network[1].client.seqs == [1])
    assert isinstance(network[1].client.frames[-1], Delayed if delays[0][1] else Entries)
    assert record.delays.link == LinkDelay.of(delays[0])
    await leader.stop()


# --- reads that wait for it -------------------------------------------------------------------


async def test_position_that_the_log_has_dropped_is_reached(make_network):
    """All up to the newest committed entry is shown, whether the log still has it or not."""
    network = make_network(1)
    leader = await network.start_leader(write_quorum=1, log_entries=1)
    put(leader, "a")
    await network[1].client.has_sent(1)
    network[1].client.acknowledge(1)
    await until(lambda: leader.stable_seq == 1)
    put(leader, "b")
    assert leader.log.first_seq == 2
    assert await leader.reads.wait("another", 1, 1)
    await leader.stop()


# --- idempotency ------------------------------------------------------------------------------


async def test_retry_with_the_same_key_is_the_same_write(make_network):
    """It waits for the same quorum, is answered with the same position, and appends nothing."""
    network = make_network(2)
    leader = await network.start_leader(write_quorum=1)
    original = put(leader, idempotency_key="once")
    retry = put(leader, idempotency_key="once")
    assert retry is original
    waiting = [wait(leader, original), wait(leader, retry)]
    await until(lambda: network[1].client.seqs == [1])
    assert not any(task.done() for task in waiting)
    network[1].client.acknowledge(1)
    await asyncio.gather(*waiting)
    assert put(leader, idempotency_key="once") is original
    assert leader.log.last_seq == 1
    await leader.stop()


@pytest.mark.parametrize(
    "other",
    [
        (Operation.PUT, "k", "another"),
        (Operation.PUT, "another", "v"),
        (Operation.DELETE, "k", None),
        (Operation.PUT, "k", ""),
    ],
)
async def test_retry_with_something_else_is_a_conflict(other):
    """The same key with another operation, key or value is refused and changes nothing."""
    leader = FakeNetwork(0).make_leader()
    put(leader, idempotency_key="once")
    with pytest.raises(IdempotencyConflictError) as conflict:
        leader.writes.append(*other, "once")
    assert conflict.value.details == {"epoch": 1, "seq": 1}
    assert leader.log.last_seq == 1
    assert leader.state.values() == {"k": "v"}


async def test_retry_of_a_write_that_left_the_log_gets_its_position_and_acknowledgments(
    make_network,
):
    """What the log has dropped had committed, and the index remembers how."""
    network = make_network(2)
    leader = await network.start_leader(write_quorum=2, log_entries=1)
    put(leader, idempotency_key="once")
    await until(lambda: network[1].client.seqs and network[2].client.seqs)
    network[1].client.acknowledge(1)
    network[2].client.acknowledge(1)
    put(leader)
    await until(lambda: network[1].client.seqs == [1, 2])
    network[1].client.acknowledge(2)
    assert leader.log.get(1) is None
    retry = put(leader, idempotency_key="once")
    await leader.writes.wait_committed(retry)
    assert (retry.entry.seq, retry.entry.value, retry.ack_count) == (1, "v", 2)
    await leader.stop()


async def test_retry_is_answered_while_new_writes_are_refused():
    """Its write is in the log already, whatever the leader may begin now."""
    leader = FakeNetwork(0).make_leader()
    original = put(leader, idempotency_key="once")
    leader.drain()
    assert put(leader, idempotency_key="once") is original


async def test_key_that_is_forgotten_counts_as_new():
    """The last IDEMPOTENCY_KEYS are remembered, and an older one writes again."""
    leader = FakeNetwork(0).make_leader(idempotency_keys=1)
    put(leader, idempotency_key="a")
    put(leader, idempotency_key="b")
    assert put(leader, idempotency_key="a").entry.seq == 3


# --- deadlines --------------------------------------------------------------------------------


async def test_write_without_its_quorum_in_time_is_unknown_and_may_commit_later(make_network):
    """The error names the position and how far it came; the entry stays in the log."""
    network = make_network(3)
    clock = Clock()
    leader = await network.start_leader(write_quorum=2, request_timeout_s=0.02, now_ns=clock)
    record = put(leader)
    waiting = wait(leader, record)
    await until(lambda: network[1].client.seqs == [1])
    network[1].client.acknowledge(1)
    clock.advance(ms=20)
    unknown = await expect_unknown(waiting)
    assert unknown.details == {"epoch": 1, "seq": 1, "follower_acks": 1, "required": 2}
    assert not unknown.definite
    assert leader.state.read("k") is None
    network[2].client.acknowledge(1)
    assert leader.state.read("k") == Version("v", 1, 1)
    await leader.stop()


async def test_waits_for_one_write_are_bounded(make_network):
    """Retries wait with their write, up to a limit. Further retries are asked to try again."""
    network = make_network(1)
    leader = await network.start_leader(write_quorum=1, max_in_flight=2)
    record = put(leader, idempotency_key="once")
    waiting = [wait(leader, record) for _ in range(MAX_WAITERS_PER_WRITE * 2)]
    await asyncio.sleep(0)
    unknown = await expect_unknown(wait(leader, record))
    assert unknown.details["seq"] == 1
    network[1].client.acknowledge(1)
    await asyncio.gather(*waiting)
    await leader.stop()
