"""Stop signals become one exception, once."""

import signal
import threading

import psutil
import pytest

from orchestration.system.interrupt import Interrupted, SignalGuard
from orchestration.system.polling import holds_within


def test_a_stop_signal_raises_once_and_decides_the_exit_code():
    """The second signal, whatever it is, no longer disturbs the clean-up."""
    with SignalGuard():
        with pytest.raises(Interrupted) as stopped:
            signal.raise_signal(signal.SIGINT)
        signal.raise_signal(signal.SIGTERM)
        signal.raise_signal(signal.SIGINT)
    assert stopped.value.exit_code == 130


def test_sigterm_has_its_own_exit_code():
    """143 is what a parent expects of a child that it terminated."""
    with SignalGuard(), pytest.raises(Interrupted) as stopped:
        signal.raise_signal(signal.SIGTERM)
    assert stopped.value.exit_code == 143


def test_a_held_signal_waits_for_the_end_of_the_step():
    """A step that must not be cut in half is finished first; nested steps count as one."""
    done: list[str] = []

    def step(guard):
        with guard.held():
            with guard.held():
                signal.raise_signal(signal.SIGTERM)
                done.append("inner")
            done.append("outer")
        done.append("beyond")

    with SignalGuard() as guard:
        with pytest.raises(Interrupted):
            step(guard)
        with guard.held():
            done.append("clean-up")
    assert done == ["inner", "outer", "clean-up"]


def test_second_ctrl_c_aborts_optional_steps():
    """Whether the first one came before it or within; a parent's SIGTERM does not count."""
    done: list[str] = []

    def work(guard):
        with guard.held_once():
            signal.raise_signal(signal.SIGINT)
            signal.raise_signal(signal.SIGTERM)
            done.append("held")
            with guard.held():
                signal.raise_signal(signal.SIGINT)
                done.append("whole")
            done.append("beyond")

    with SignalGuard() as guard:
        with pytest.raises(Interrupted):
            work(guard)
        with guard.held_once():
            done.append("clean-up")
        signal.raise_signal(signal.SIGINT)  # the third, when nothing may be left out
        with pytest.raises(Interrupted), guard.held_once():
            done.append("not begun")
    assert done == ["held", "whole", "clean-up"]


def test_an_error_in_a_held_step_stays_that_error():
    """A signal that came meanwhile does not hide what went wrong."""

    def step(guard):
        with guard.held():
            signal.raise_signal(signal.SIGTERM)
            raise ValueError("broken")

    with SignalGuard() as guard, pytest.raises(ValueError, match="broken"):
        step(guard)


def test_handlers_are_as_before_afterwards():
    """Leaving restores what was there."""
    before = [signal.getsignal(signum) for signum in (signal.SIGINT, signal.SIGTERM)]
    with SignalGuard(watch_parent=True):
        assert signal.getsignal(signal.SIGTERM) != before[1]
    assert [signal.getsignal(signum) for signum in (signal.SIGINT, signal.SIGTERM)] == before


def test_no_exception_handler_swallows_a_stop():
    """Interrupted passes every `except Exception`."""
    assert not issubclass(Interrupted, Exception)


def test_a_parent_that_has_ended_is_noticed_where_it_keeps_its_pid(monkeypatch):
    """On Windows the parent pid never changes; elsewhere an orphan gets a new parent."""
    monkeypatch.setattr(psutil, "pid_exists", lambda _: False)
    with SignalGuard(watch_parent=True), pytest.raises(Interrupted):
        holds_within(30, lambda: False)


def test_a_parent_outside_the_container_is_not_taken_for_one_that_has_ended(monkeypatch):
    """The first process of a container, and one from `docker exec`, have the parent pid 0."""
    monkeypatch.setattr("os.getppid", lambda: 0)
    monkeypatch.setattr("orchestration.system.interrupt.PARENT_POLL_S", 0.001)
    before = set(threading.enumerate())
    try:
        with SignalGuard(watch_parent=True):
            for watcher in set(threading.enumerate()) - before:
                watcher.join(5)
    except Interrupted:
        pytest.fail("the command stopped itself")


def test_a_signal_that_arrives_in_a_finalizer_is_not_lost():
    class Garbage:
        def __del__(self):
            signal.raise_signal(signal.SIGTERM)

    def work():
        Garbage()
        holds_within(10, lambda: False)

    with SignalGuard(), pytest.raises(Interrupted):
        work()
