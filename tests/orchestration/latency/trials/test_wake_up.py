"""What a wake-up on an idle core takes."""

import sys
from pathlib import Path

import pytest

from orchestration.latency.trials import machine
from orchestration.latency.trials.machine import LONGEST_WAKE_UP_NS, Turns, wake_up_ns


@pytest.fixture(autouse=True)
def fresh():
    """What one test has measured must not answer the next one."""
    wake_up_ns.cache_clear()
    yield
    wake_up_ns.cache_clear()


def test_some_of_the_waits_may_have_been_for_others(monkeypatch):
    """Some messages found the cores busy, and some were read on the core of their sender."""
    now = [Turns(0, 0)]

    def read(_):
        before = now[0]
        waited_ns = (30_000, 5_000_000, 0)[before.turns % 3]
        now[0] = Turns(before.waited_ns + waited_ns, before.turns + 1)
        return now[0]

    monkeypatch.setattr(machine, "read_turns", read)
    assert wake_up_ns() == 30_000
    assert wake_up_ns() == 30_000
    assert now[0].turns == machine.WAKE_UP_MESSAGES + 1


def test_wake_up_time_is_capped(monkeypatch):
    """If all messages waited for other processes, part of that still counts as contention."""
    now = [0]

    def read(_):
        now[0] += 1
        return Turns(3_000_000 * now[0], now[0])

    monkeypatch.setattr(machine, "read_turns", read)
    assert wake_up_ns() == LONGEST_WAKE_UP_NS


def test_two_waits_give_a_time_between_them(monkeypatch):
    monkeypatch.setattr(machine, "_read", lambda _, waits_ns: waits_ns.extend([10_000, 300_000]))
    assert 10_000 <= wake_up_ns() <= LONGEST_WAKE_UP_NS


def test_without_counters_nothing_is_left_out(monkeypatch):
    """As on other systems than Linux: then nothing is known of the nodes' waiting, either."""

    def read(path):
        raise FileNotFoundError(path)

    monkeypatch.setattr(machine, "read_turns", read)
    assert wake_up_ns() == 0


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has /proc")
def test_wake_up_time_is_measured_on_this_machine():
    """The counters are there, and are read as they are meant."""
    before = machine.read_turns(Path("/proc/thread-self/schedstat"))
    assert 0 <= wake_up_ns() <= LONGEST_WAKE_UP_NS
    after = machine.read_turns(Path("/proc/thread-self/schedstat"))
    assert after.turns > before.turns
