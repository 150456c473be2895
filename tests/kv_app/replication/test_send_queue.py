"""What is between two nodes: batches within their limits, and each entry when it is due."""

import asyncio
import math
import statistics
import time
from itertools import pairwise
from types import SimpleNamespace

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from kv_app.core.bounds import MAX_BATCH_ENTRIES
from kv_app.core.delays import DelayKind, DelayModel
from kv_app.core.log import LogRecord
from kv_app.core.messages import Delayed, Entries, Entry, Operation
from kv_app.replication import delay_queue, timer
from kv_app.replication.delay_queue import MAX_BATCH_BYTES, Outbox, Wire, encode_batches
from tests.kv_app.support.fakes import Clock, encode, until

HOUR_NS = 3_600_000_000_000
MS = 1_000_000


def make_record(seq, value="", kind=DelayKind.INDEPENDENT):
    """Returns a record as the leader makes it."""
    entry = Entry(1, seq, int(Operation.PUT), "k", value, None)
    return LogRecord(entry, encode(entry), 0, DelayModel(kind=kind), 1, 1)


def decoded(frame):
    """Returns a batch as a follower reads it."""
    return msgspec.msgpack.decode(frame, type=Entries | Delayed)


# --- batches ----------------------------------------------------------------------------------


@given(
    sizes=st.lists(st.integers(min_value=0, max_value=60), max_size=40),
    max_entries=st.integers(min_value=1, max_value=6),
    max_bytes=st.integers(min_value=1, max_value=150),
)
def test_batches_hold_all_records_in_order_within_their_limits(sizes, max_entries, max_bytes):
    """A batch is over its size only for a single larger entry, and none could join its follower."""
    records = [make_record(seq, "x" * size) for seq, size in enumerate(sizes, start=1)]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(delay_queue, "MAX_BATCH_ENTRIES", max_entries)
        patch.setattr(delay_queue, "MAX_BATCH_BYTES", max_bytes)
        batches = [decoded(frame) for frame in encode_batches(records, 7)]
    assert [entry for batch in batches for entry in batch.entries] == [r.entry for r in records]
    assert all(batch.stable_seq == 7 for batch in batches)
    lengths = [[len(encode(entry)) for entry in batch.entries] for batch in batches]
    for batch in lengths:
        assert 1 <= len(batch) <= max_entries
        assert sum(batch) <= max_bytes or len(batch) == 1
    for batch, following in pairwise(lengths):
        assert len(batch) == max_entries or sum(batch) + following[0] > max_bytes


def test_batch_limits_leave_room_for_the_largest_frame():
    """Real limits hold for real numbers: many small entries are cut by number."""
    frames = encode_batches((make_record(seq) for seq in range(1, MAX_BATCH_ENTRIES + 2)), 0)
    assert [len(decoded(frame).entries) for frame in frames] == [MAX_BATCH_ENTRIES, 1]
    large = encode_batches([make_record(1, "x" * MAX_BATCH_BYTES), make_record(2)], 0)
    assert len(large) == 2


# --- what is still to be sent -----------------------------------------------------------------


class Follower:
    """Where an outbox sends to; it may read too slowly."""

    def __init__(self, wait_ns=lambda _: 0):
        self.is_congested = False
        self.frames = []
        self.outbox = Outbox("f1", self._send, lambda: self.is_congested, lambda: 3, wait_ns)

    def _send(self, frame):
        self.frames.append(decoded(frame))

    def push(self, *records):
        self.outbox.push(records)
        self.outbox.flush()

    @property
    def seqs(self):
        return [entry.seq for frame in self.frames for entry in frame.entries]


@pytest.mark.parametrize(
    ("waits", "is_congested", "sent"), [(False, False, 1), (True, False, 0), (False, True, 0)]
)
def test_frames_are_sent_at_once_only_if_nothing_waits_before_them(sent, *, waits, is_congested):
    """A batch never overtakes what waits, and never fills a full buffer."""
    follower = Follower()
    if waits:
        follower.outbox.push([make_record(1)])
    follower.is_congested = is_congested
    assert follower.outbox.send_at_once(encode_batches([make_record(2)], 0)) is (sent == 1)
    assert len(follower.frames) == sent


def test_congested_follower_is_sent_nothing_until_it_reads_again():
    """What waits is kept, and leaves in order and in batches once there is room."""
    follower = Follower()
    follower.is_congested = True
    follower.push(*(make_record(seq) for seq in range(1, MAX_BATCH_ENTRIES + 11)))
    assert (follower.frames, len(follower.outbox)) == ([], MAX_BATCH_ENTRIES + 10)
    follower.is_congested = False
    follower.outbox.flush()
    assert [len(frame.entries) for frame in follower.frames] == [MAX_BATCH_ENTRIES, 10]
    assert follower.seqs == list(range(1, MAX_BATCH_ENTRIES + 11))
    assert len(follower.outbox) == 0


def test_large_entries_are_sent_only_until_the_channel_is_congested():
    """Otherwise the whole log would be copied into the channel's buffer."""
    frames = []
    outbox = Outbox("f1", frames.append, lambda: len(frames) >= 2, lambda: 0, lambda _: 0)
    outbox.push(make_record(seq, "x" * MAX_BATCH_BYTES) for seq in range(1, 6))
    outbox.flush()
    assert (len(frames), len(outbox)) == (2, 3)


def test_entries_leave_at_once_with_what_is_left_of_their_delays():
    """The commit position goes with them; without any delay the message is a plain batch."""
    follower = Follower(lambda record: 5 if record.entry.seq == 2 else 0)
    follower.push(make_record(1, kind=DelayKind.FIFO), make_record(2, kind=DelayKind.FIFO))
    follower.push(make_record(3))
    assert follower.frames == [
        Delayed([make_record(seq).entry for seq in (1, 2)], 3, [0, 5], is_fifo=True),
        Entries([make_record(3).entry], 3),
    ]


# --- what is on its way -----------------------------------------------------------------------


class HastyTimer:
    """A timer that always fires too early, as an event loop's may by a millisecond."""

    early_ns = 0

    def __init__(self, loop, on_due):
        self._loop = loop
        self._on_due = on_due
        self._handle: asyncio.Handle | None = None

    def arm(self, due_ns):
        del due_ns
        self.close()
        self._handle = self._loop.call_soon(self._on_due)

    def close(self):
        if self._handle is not None:
            self._handle.cancel()


class Receiver:
    """The end of a wire, which notes what arrives and when."""

    def __init__(self, now_ns=time.perf_counter_ns):
        self.arrived_ns = {}
        self.now_ns = now_ns
        self.wire = Wire(self._take, now_ns)

    def _take(self, items):
        self.arrived_ns |= dict.fromkeys(items, self.now_ns())

    @property
    def items(self):
        return list(self.arrived_ns)


@pytest.mark.parametrize("timer", ["own", "hasty"])
@pytest.mark.parametrize("is_fifo", [False, True])
async def test_each_item_arrives_when_it_is_due_and_never_before(is_fifo, timer, monkeypatch):
    """One timer serves all; on a fifo link none overtakes another."""
    if timer == "hasty":
        monkeypatch.setattr(delay_queue, "make_timer", HastyTimer)
    receiver, due_ns = Receiver(), {}
    for item in range(30):
        wait_ns = item * 7 % 20 * MS
        due_ns[item] = time.perf_counter_ns() + wait_ns
        receiver.wire.carry([(item, wait_ns)], is_fifo=is_fifo)
    await receiver.wire.wait_empty()
    early_ns = receiver.wire._timer.early_ns  # none where the system has exact timers
    assert all(receiver.arrived_ns[item] >= due - early_ns for item, due in due_ns.items())
    assert sorted(receiver.items) == list(range(30))
    assert (receiver.items == list(range(30))) is is_fifo
    receiver.wire.close()


async def test_item_that_is_due_sooner_does_not_wait_for_those_before_it():
    """The timer is set for whatever is due next, also if that comes last."""
    stopped_ns = time.perf_counter_ns()  # on a busy machine, the call can take over 1 ms
    receiver = Receiver(lambda: stopped_ns or time.perf_counter_ns())
    receiver.wire.carry([("late", HOUR_NS), ("soon", MS), ("now", 0)], is_fifo=False)
    assert receiver.items == ["now"]
    stopped_ns = 0
    await until(lambda: receiver.items == ["now", "soon"])
    assert len(receiver.wire) == 1
    receiver.wire.close()


async def test_what_is_lost_never_arrives_and_what_follows_does():
    """A cut link drops what is on its way; who waits for the end need not wait for it."""
    clock = Clock()
    receiver = Receiver(clock)
    receiver.wire.carry([("lost", 1 * MS)], is_fifo=True)
    receiver.wire.lose()
    await receiver.wire.wait_empty()
    clock.advance(ms=10)
    receiver.wire.carry([("next", 0)], is_fifo=True)
    assert receiver.items == ["next"]
    receiver.wire.close()


class WindowsClock:
    """Time that passes only while the event loop waits, and then to the end of a tick."""

    TICK_NS = 15_625_000

    def __init__(self):
        self.now_ns = 0
        self.tick_ns = self.TICK_NS

    def begin_period(self, period_ms):
        """What a process asks for that wants shorter ticks."""
        self.tick_ns = period_ms * 1_000_000

    def select(self, timeout_s):
        """Stands for the loop's wait, which there is one of whole milliseconds."""
        if timeout_s:
            end_ns = self.now_ns + math.ceil(timeout_s * 1_000) * 1_000_000
            self.now_ns = math.ceil(end_ns / self.tick_ns) * self.tick_ns
        self.now_ns += 10_000  # what the loop itself takes
        return []


def test_delays_are_right_on_average_where_waits_end_with_a_tick(monkeypatch):
    """On Windows they would be late by 8 ms, which reports would take for the store's own time."""
    clock = WindowsClock()
    winmm = SimpleNamespace(timeBeginPeriod=clock.begin_period)
    monkeypatch.setattr(timer, "ctypes", SimpleNamespace(WinDLL=lambda _: winmm))
    monkeypatch.setattr(timer, "sys", SimpleNamespace(platform="win32"))
    monkeypatch.setattr(timer, "time", SimpleNamespace(perf_counter_ns=lambda: clock.now_ns))
    timer.ask_for_short_ticks()
    due_ns = {}

    async def check():
        loop = asyncio.get_running_loop()
        monkeypatch.setattr(loop, "time", lambda: clock.now_ns / 1e9)
        monkeypatch.setattr(loop._selector, "select", clock.select)
        receiver = Receiver(lambda: clock.now_ns)
        for item in range(1, 501):
            due_ns[item] = clock.now_ns + item * 3_846_000 + item * 7919 % 100 * MS
            receiver.wire.carry([(item, due_ns[item] - clock.now_ns)], is_fifo=False)
        await receiver.wire.wait_empty()
        return receiver

    with asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner:
        receiver = runner.run(check())
    late_ms = [(receiver.arrived_ns[item] - due) / 1e6 for item, due in due_ns.items()]
    assert abs(statistics.mean(late_ms)) < 0.5
    assert max(map(abs, late_ms)) <= 1
