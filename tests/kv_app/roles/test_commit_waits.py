"""Waiting for an entry to commit: responses, deadlines, limits and cancellation."""

import asyncio

import pytest

from kv_app.core.delays import DelayModel
from kv_app.core.log import LogRecord
from kv_app.core.messages import Entry, Operation
from kv_app.errors import OutcomeUnknownError
from kv_app.roles.commit_waits import CommitWaits
from tests.kv_app.support.fakes import Clock, until


def make_record(seq=1, required=1):
    """Returns the record of a put that is not committed."""
    entry = Entry(1, seq, int(Operation.PUT), "k", "v", None)
    return LogRecord(entry, b"", 0, DelayModel(), required, required)


def start(waits, record):
    return asyncio.create_task(waits.wait(record))


async def expect_unknown(waiting):
    with pytest.raises(OutcomeUnknownError) as unknown:
        await waiting
    return unknown.value


def is_empty(waits):
    """Tells if nobody is remembered."""
    return not (waits._waiters or waits._deadlines or len(waits))


async def test_wait_for_what_is_committed_is_over_at_once():
    """Nobody is kept waiting for an answer that is there."""
    waits = CommitWaits(5, 1, Clock())
    record = make_record()
    record.committed = True
    await waits.wait(record)
    assert is_empty(waits)


async def test_waits_for_a_position_are_all_answered_by_its_commit_and_no_others():
    """A retry waits beside the first one; another position goes on waiting."""
    waits = CommitWaits(5, 10, Clock())
    record = make_record()
    both = [start(waits, record), start(waits, record)]
    other = start(waits, make_record(2))
    await until(lambda: len(waits) == 3)
    waits.resolve(1)
    await asyncio.gather(*both)
    assert not other.done()
    waits.resolve(2)
    await other
    waits.resolve(3)  # nobody waits for it, and that is no error
    assert len(waits) == 0
    waits.close()


async def test_wait_whose_time_is_over_ends_unknown_and_says_how_far_it_came():
    """Position, acknowledgments and the k with which it began; and nobody is remembered."""
    clock = Clock()
    waits = CommitWaits(0.02, 10, clock)
    record = make_record(7, required=3)
    record.ack_count, record.required = 1, 2
    waiting = start(waits, record)
    await until(lambda: len(waits) == 1)
    clock.advance(ms=20)
    unknown = await expect_unknown(waiting)
    assert unknown.details == {"epoch": 1, "seq": 7, "follower_acks": 1, "required": 3}
    assert "too few followers acknowledged it in time" in unknown.message
    assert is_empty(waits)
    waits.resolve(7)


async def test_deadlines_of_many_waits_each_come_in_their_time():
    """One timer serves all: those that commit are answered, the others end one by one."""
    clock = Clock()
    waits = CommitWaits(0.01, 10, clock)
    waiting = []
    for seq in range(1, 7):  # the deadlines are 10 to 15 ms after the start
        waiting.append(start(waits, make_record(seq)))
        await asyncio.sleep(0)
        clock.advance(ms=1)
    waits.resolve(2)
    waits.resolve(3)
    clock.advance(ms=7)
    for task in (waiting[0], waiting[3]):
        await expect_unknown(task)
    await asyncio.gather(waiting[1], waiting[2])
    timer = waits._expiry
    await until(lambda: waits._expiry is not timer)  # it looked again, and nothing was due
    assert not waiting[4].done()
    clock.advance(ms=2)
    for task in waiting[4:]:
        await expect_unknown(task)
    assert is_empty(waits)


async def test_waits_that_are_over_make_room_for_others_behind_one_that_is_not():
    """The bound is on those that wait: one slow write does not add up with all that passed it."""
    limit = 4
    waits = CommitWaits(5, limit, Clock())
    slow = start(waits, make_record())
    for seq in range(2, 10 * limit):
        waiting = start(waits, make_record(seq))
        await asyncio.sleep(0)
        waits.resolve(seq)
        await waiting
        assert len(waits._deadlines) <= 2 * limit
    assert not slow.done()
    waits.resolve(1)
    await slow
    last = start(waits, make_record(50))
    await until(lambda: len(waits._deadlines) == 1)
    waits.resolve(50)
    await last
    waits.close()


async def test_wait_past_the_limit_is_told_to_ask_again():
    """The number of waiters is limited. The outcome is unknown, since the entry is in the log."""
    waits = CommitWaits(5, 2, Clock())
    record = make_record(4)
    waiting = [start(waits, record) for _ in range(2)]
    await until(lambda: len(waits) == 2)
    unknown = await expect_unknown(start(waits, record))
    assert unknown.details["seq"] == 4
    assert "too many requests are already waiting" in unknown.message
    waits.resolve(4)
    await asyncio.gather(*waiting)
    assert len(waits) == 0
    waits.close()


async def test_wait_that_is_cancelled_disturbs_nobody():
    """Whoever gives up leaves the others waiting, and is forgotten at once."""
    clock = Clock()
    waits = CommitWaits(0.02, 10, clock)
    record = make_record()
    given_up, other = start(waits, record), start(waits, record)
    await until(lambda: len(waits) == 2)
    given_up.cancel()
    await until(lambda: len(waits) == 1)
    assert len(waits._waiters[1]) == 1
    clock.advance(ms=20)
    await expect_unknown(other)
    last = start(waits, record)
    await until(lambda: len(waits) == 1)
    waits.resolve(1)
    await last
    assert waits._waiters == {}
    assert len(waits) == 0
    waits.close()


@pytest.mark.parametrize("is_answered_first", [True, False])
async def test_wait_that_is_cancelled_when_its_answer_is_there_is_forgotten_too(
    *, is_answered_first
):
    """An answer and a client that leaves may meet."""
    waits = CommitWaits(5, 10, Clock())
    waiting = start(waits, make_record())
    await until(lambda: len(waits) == 1)
    both = [lambda: waits.resolve(1), waiting.cancel]
    for happens in both if is_answered_first else reversed(both):
        happens()
    with pytest.raises(asyncio.CancelledError):
        await waiting
    assert waits._waiters == {}
    assert len(waits) == 0
    waits.close()


async def test_waits_of_a_node_that_stops_end_unknown():
    """Each waiter learns that the leader stopped. Earlier responses are unchanged."""
    waits = CommitWaits(5, 10, Clock())
    waiting = [start(waits, make_record(seq)) for seq in (1, 2, 3)]
    await until(lambda: len(waits) == 3)
    waits.resolve(2)
    waits.close()
    waits.resolve(3)  # a commit that comes now changes no answer
    await waiting[1]
    for task in (waiting[0], waiting[2]):
        assert "the leader stopped" in (await expect_unknown(task)).message
    assert waits._expiry is not None
    assert waits._expiry.cancelled()


async def test_waits_that_nobody_used_close_without_a_timer():
    """A leader that never took a write stops like any other."""
    waits = CommitWaits(5, 10, Clock())
    waits.close()
    assert is_empty(waits)


async def test_wait_that_comes_after_the_end_is_answered_at_once():
    """No timer would end it: who changes k may come to it only when the epoch is over."""
    waits = CommitWaits(5, 10, Clock())
    waits.close("epoch 1 has ended")
    assert "epoch 1 has ended" in (await expect_unknown(start(waits, make_record()))).message
    committed = make_record(2)
    committed.committed = True
    await waits.wait(committed)
