"""The timers of links: once, at or after their time, and silent when closed."""

import asyncio
import math
import random
import select
import sys
import time
from types import SimpleNamespace

import pytest

from kv_app.replication import timer as timer_module
from kv_app.replication.timer import NS_PER_MS, DescriptorTimer, LoopTimer, make_timer

WAIT_LIMIT_S = 5.0

on_linux = pytest.mark.skipif(sys.platform != "linux", reason="timerfd is a call of Linux")
KINDS = [
    pytest.param(LoopTimer, NS_PER_MS, id="loop"),
    pytest.param(DescriptorTimer, 0, id="descriptor", marks=on_linux),
]
EVERY_KIND = pytest.mark.parametrize(("kind", "early_ns"), KINDS)


class Calls:
    """Notes when a timer calls, and lets a test wait for it."""

    def __init__(self):
        self.at_ns: list[int] = []
        self._came = asyncio.Event()

    def note(self):
        self.at_ns.append(time.perf_counter_ns())
        self._came.set()

    async def next(self):
        """Waits for one call more than before, and returns when it came."""
        async with asyncio.timeout(WAIT_LIMIT_S):
            await self._came.wait()
        self._came.clear()
        return self.at_ns[-1]


def with_timer(kind, check):
    """Runs a coroutine function with a timer in a loop, and closes the timer."""

    async def run():
        calls = Calls()
        timer = kind(asyncio.get_running_loop(), calls.note)
        try:
            await check(timer, calls)
        finally:
            timer.close()

    asyncio.run(run())


@EVERY_KIND
def test_timer_calls_at_or_after_its_time(kind, early_ns):
    """Whatever the distance, also across the millisecond, it is not early beyond its bound."""

    async def check(timer, calls):
        for wait_ns in (1_000, 300_000, 1_700_000, 4_000_000):
            due_ns = time.perf_counter_ns() + wait_ns
            timer.arm(due_ns)
            assert await calls.next() >= due_ns - early_ns
        assert len(calls.at_ns) == 4

    with_timer(kind, check)


@EVERY_KIND
def test_timer_armed_for_the_past_calls_soon(kind, early_ns):
    """What is overdue does not wait for ever, nor does a time of zero disarm the timer."""
    del early_ns

    async def check(timer, calls):
        for due_ns in (time.perf_counter_ns() - 10 * NS_PER_MS, 0, -5):
            timer.arm(due_ns)
            await calls.next()
        assert len(calls.at_ns) == 3

    with_timer(kind, check)


@EVERY_KIND
def test_timer_armed_again_forgets_the_time_before(kind, early_ns):
    """One timer serves a whole link: each arming replaces the last, earlier or later."""

    async def check(timer, calls):
        now_ns = time.perf_counter_ns()
        timer.arm(now_ns + 3600 * 1000 * NS_PER_MS)
        timer.arm(now_ns + 2 * NS_PER_MS)
        due_ns = now_ns + 6 * NS_PER_MS
        timer.arm(due_ns)
        assert await calls.next() >= due_ns - early_ns
        assert len(calls.at_ns) == 1

    with_timer(kind, check)


@EVERY_KIND
def test_timer_closed_does_not_call_any_more(kind, early_ns):
    """A link that is gone is left alone, even by a time that has come already; twice is fine."""
    del early_ns

    async def check(timer, calls):
        due_ns = time.perf_counter_ns() + NS_PER_MS
        timer.arm(due_ns)
        while time.perf_counter_ns() < due_ns + NS_PER_MS:
            pass  # the loop does not run meanwhile: the time has come, the call has not
        timer.close()
        timer.close()
        later = Calls()
        other = LoopTimer(asyncio.get_running_loop(), later.note)
        other.arm(time.perf_counter_ns() + 2 * NS_PER_MS)
        await later.next()
        assert calls.at_ns == []

    with_timer(kind, check)


@on_linux
def test_descriptor_timer_armed_anew_after_it_fired_does_not_call_for_the_old_time():
    """Between the descriptor's wake and the callback the time may be set again."""

    async def check(timer, calls):
        timer.arm(1)
        fired_ns = time.perf_counter_ns() + NS_PER_MS
        while time.perf_counter_ns() < fired_ns:
            pass
        due_ns = time.perf_counter_ns() + 100 * NS_PER_MS  # a busy machine may pause us for a while
        timer.arm(due_ns)
        assert isinstance(timer, DescriptorTimer)
        timer._on_readable()  # as the loop would, woken for the old one
        assert calls.at_ns == []
        assert await calls.next() >= due_ns

    with_timer(DescriptorTimer, check)


@on_linux
def test_descriptor_timer_hides_no_error_of_what_it_calls():
    """Only that there is nothing to be read is no error."""

    async def check(timer, _):
        def fail():
            raise BlockingIOError("of the callback")

        assert isinstance(timer, DescriptorTimer)
        timer._on_due = fail
        timer.arm(1)
        while not select.select([timer._fd], [], [], WAIT_LIMIT_S)[0]:
            pass
        with pytest.raises(BlockingIOError, match="of the callback"):
            timer._on_readable()

    with_timer(DescriptorTimer, check)


@on_linux
def test_make_timer_on_linux_is_the_exact_one():
    """The best that the system has is taken without being asked for."""

    async def check(timer, calls):
        del calls
        assert isinstance(timer, DescriptorTimer)

    with_timer(make_timer, check)


@pytest.mark.parametrize("platform", ["win32", "darwin"])
def test_make_timer_elsewhere_is_the_portable_one(platform, monkeypatch):
    """Other systems get the event loop's timer."""
    monkeypatch.setattr(timer_module, "sys", SimpleNamespace(platform=platform))

    async def check(timer, calls):
        del calls
        assert isinstance(timer, LoopTimer)

    with_timer(make_timer, check)


@on_linux
def test_make_timer_without_descriptors_falls_back(monkeypatch):
    """A process at its limit of open files still sends what is due, only less exactly."""

    def refuse(*_):
        raise OSError(24, "Too many open files")

    monkeypatch.setattr(timer_module, "DescriptorTimer", refuse)

    async def check(timer, calls):
        timer.arm(time.perf_counter_ns() + NS_PER_MS)
        await calls.next()
        assert isinstance(timer, LoopTimer)

    with_timer(make_timer, check)


class ImitatedLoop(asyncio.BaseEventLoop):
    """asyncio's own timers, with another system's waits. No real time passes."""

    def __init__(self, overshoot, messages_per_s):
        super().__init__()
        self._overshoot = overshoot
        self._messages_per_s, self._random = messages_per_s, random.Random(1)
        self._selector = self
        self.now_s = 1.0

    def time(self):
        return self.now_s

    def select(self, timeout_s):
        wait_s = math.ceil(timeout_s * 1_000) / 1_000 * (1 + self._overshoot)
        self.now_s += min(wait_s, self._random.expovariate(self._messages_per_s))

    def _process_events(self, _events):
        pass


@pytest.mark.parametrize("overshoot", [0.0, 0.25], ids=["Windows", "macOS"])
def test_loop_timer_is_on_time_on_imitated_systems(overshoot, monkeypatch):
    loop = ImitatedLoop(overshoot, messages_per_s=30)
    clock = SimpleNamespace(perf_counter_ns=lambda: round(loop.now_s * 1e9))
    monkeypatch.setattr(timer_module, "time", clock)
    timer, errors_ns = LoopTimer(loop, loop.stop), []
    for delay_ns in range(NS_PER_MS, 100 * NS_PER_MS, 333_333):
        due_ns = clock.perf_counter_ns() + delay_ns
        timer.arm(due_ns)
        loop.run_forever()
        errors_ns.append(clock.perf_counter_ns() - due_ns)
    loop.close()
    assert -NS_PER_MS <= min(errors_ns) <= max(errors_ns) <= NS_PER_MS
