"""When entries leave the log on disk: late enough to be sent again, and soon enough to restart."""

import asyncio

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kv_app.core.log import ENTRY_BYTES, estimated_bytes
from kv_app.core.membership import HardState, Role
from kv_app.errors import StorageError
from kv_app.storage import checkpoints, database
from kv_app.storage.checkpoints import MARGIN_BYTES, Checkpoints, Margin
from tests.kv_app.support.disks import append
from tests.kv_app.support.fake_leader import batch, put
from tests.simulation.disk import Disk, mount

SMALL_MARGIN = 40 * ENTRY_BYTES
SHAPES = {
    "small": put,
    "large": lambda seq: put(seq, "x" * 10 * ENTRY_BYTES, key="k"),
    "batches": lambda seq: batch(seq, {f"k{number}": "" for number in range(10)}),
}


@given(st.lists(st.integers(0, 2 * MARGIN_BYTES), max_size=20))
def test_due_position_is_the_newest_that_a_whole_margin_has_followed(sizes):
    margin = Margin()
    for seq, size in enumerate(sizes, 1):
        margin.note(seq, size)
        followed = [first for first in range(seq) if sum(sizes[first:seq]) >= MARGIN_BYTES]
        assert margin.due_seq == max(followed, default=-1) + 1


def test_positions_of_a_replaced_log_do_not_become_due():
    margin = Margin()
    margin.note(100, MARGIN_BYTES)
    margin.note(101, MARGIN_BYTES - 1)
    margin.lower_to(5)
    assert margin.due_seq == 5
    margin.note(6, 1)
    assert margin.due_seq == 5


class Log:
    """A log on a simulated disk, whose entries are settled as soon as they are written."""

    def __init__(self, oldest_remembered=lambda: None):
        self.storage = mount(Disk(), HardState("n", Role.LEADER, "life"))
        self.failures = []
        self.checkpoints = Checkpoints(
            self.storage, Margin(), oldest_remembered, self.failures.append
        )
        self.last_seq = 0

    def commit(self, shape=put, count=1):
        entries = [shape(self.last_seq + 1 + number) for number in range(count)]
        self.last_seq += count
        append(self.storage, *entries)
        self.checkpoints.settled = (1, self.last_seq)
        self.checkpoints.on_commit(sum(map(estimated_bytes, entries)))

    @property
    def size_bytes(self):
        return sum(map(estimated_bytes, self.storage.entries()))


@pytest.fixture
def small(monkeypatch):
    monkeypatch.setattr(checkpoints, "MARGIN_BYTES", SMALL_MARGIN)
    monkeypatch.setattr(database, "MAX_KEYS", 20)
    monkeypatch.setattr(database, "MAX_OPERATIONS", 20)
    monkeypatch.setattr(database, "MAX_BYTES", 20 * ENTRY_BYTES)
    monkeypatch.setattr(database, "CHECKPOINT_STEP", 2)


@pytest.mark.usefixtures("small")
@pytest.mark.parametrize("shape", SHAPES)
async def test_log_keeps_its_margin_and_little_more_whatever_the_size_of_entries(shape):
    log = Log()
    for _ in range(200):
        log.commit(SHAPES[shape])
        await asyncio.sleep(0)
        assert log.size_bytes < 2 * SMALL_MARGIN
    assert log.size_bytes > SMALL_MARGIN / 2


@pytest.mark.usefixtures("small")
async def test_log_stays_short_if_commits_leave_no_time_for_steps():
    log = Log()
    for _ in range(100):
        log.commit(count=10)
    assert log.size_bytes < 3 * SMALL_MARGIN


@pytest.mark.usefixtures("small")
async def test_long_log_is_checkpointed_in_steps():
    log = Log()
    log.commit(count=100)
    turns = 0
    while log.storage.hard_state.checkpointed != (1, 100):
        turns += 1
        assert log.storage.collected_seq < turns * database.CHECKPOINT_STEP
        await asyncio.sleep(0)


@pytest.mark.usefixtures("small")
async def test_small_writes_do_not_pay_for_as_many_large_ones():
    log = Log()
    log.commit(SHAPES["batches"], count=100)
    log.commit(count=20)
    assert log.storage.collected_seq == 2


@pytest.mark.usefixtures("small")
async def test_new_log_gets_a_margin_of_its_own():
    log = Log()
    log.commit(count=100)
    log.checkpoints.drop(0)
    log.checkpoints.settled = (2, 100)
    log.checkpoints.on_commit(1)
    await asyncio.sleep(0)
    assert log.storage.collected_seq == 0


@pytest.mark.usefixtures("small")
@pytest.mark.parametrize("end", [Checkpoints.stop, lambda stopped: stopped.drop(0)])
async def test_replaced_log_and_closed_database_are_left_alone(end):
    log = Log()
    log.commit(count=100)
    await asyncio.sleep(0)
    end(log.checkpoints)
    for _ in range(5):
        await asyncio.sleep(0)
    assert log.storage.collected_seq == database.CHECKPOINT_STEP


@pytest.mark.usefixtures("small")
@pytest.mark.parametrize(("oldest", "expected"), [((1, 5), [(1, 5)] * 5), (None, [])])
async def test_idempotency_keys_are_forgotten_on_disk_once_per_checkpoint(oldest, expected):
    """Each deletion slows down the engine's reads until it has rewritten its files."""
    log, forgotten = Log(lambda: oldest), []
    log.storage.forget_remembered = forgotten.append
    log.commit(count=100)
    while log.storage.hard_state.checkpointed != (1, 100):  # noqa: ASYNC110  one step per turn
        await asyncio.sleep(0)
    assert forgotten == expected


@pytest.mark.usefixtures("small")
async def test_checkpoint_that_fails_is_reported_once():
    error = StorageError("no checkpoint")

    def fail(*_):
        raise error

    log = Log()
    log.storage.checkpoint = fail
    log.commit(count=100)
    for _ in range(5):
        await asyncio.sleep(0)
    assert log.failures == [error]
