"""Timers that are precise enough for link delays.

The timers of an event loop count whole milliseconds. uvloop's fire up to 1 ms early or late, and
each measurement would count that error as a cost of the system. Linux has timers with a descriptor
(timerfd_create(2)) that wake the loop within tens of microseconds. Other systems use the loop's own
timer, set so that its delays are right on average.
"""

import asyncio
import contextlib
import ctypes
import os
import sys
import time
from collections.abc import Callable
from typing import Protocol

NS_PER_MS = 1_000_000
# Arguments of Windows' SetProcessInformation. The last is a PROCESS_POWER_THROTTLING_STATE of
# version 1, which selects IGNORE_TIMER_RESOLUTION (4) and turns it off.
_THIS_PROCESS = ctypes.c_void_p(-1)
_POWER_THROTTLING = 4
_KEEP_TIMERS = (ctypes.c_uint32 * 3)(1, 4, 0)


class Timer(Protocol):
    """Calls back once, at about the time for which it is armed; it can be armed again.

    Attributes:
        early_ns: The call may come this much too early; treat what is due by then as due now.
    """

    early_ns: int

    def arm(self, due_ns: int) -> None:
        """Sets the time, on ``time.perf_counter_ns``; an earlier setting is forgotten."""

    def close(self) -> None:
        """Stops the timer, which then no longer calls back."""


def ask_for_short_ticks() -> None:
    """Asks Windows to end waits every 1 ms for this process, instead of every 15.6 ms."""
    if sys.platform == "win32":
        ctypes.WinDLL("winmm").timeBeginPeriod(1)
        # Windows 11 may ignore that for a process without a visible window, unless it opts out.
        with contextlib.suppress(AttributeError):  # older versions lack the function
            ctypes.WinDLL("kernel32").SetProcessInformation(
                _THIS_PROCESS, _POWER_THROTTLING, _KEEP_TIMERS, ctypes.sizeof(_KEEP_TIMERS)
            )


class LoopTimer:
    """A timer of the event loop, for all systems, in whole milliseconds.

    A loop waits up to 1 ms longer than it is asked to. So this timer asks for less, and fires from
    1 ms before the time to 1 ms after it.

    It approaches that time in steps, because macOS may extend a wait by a quarter.
    """

    early_ns = NS_PER_MS

    _STEP_SHARE = 0.75

    def __init__(self, loop: asyncio.AbstractEventLoop, on_due: Callable[[], None]) -> None:
        self._loop = loop
        self._on_due = on_due
        self._handle: asyncio.TimerHandle | None = None

    def arm(self, due_ns: int) -> None:
        """Sets the time."""
        self.close()
        left_ms = (due_ns - time.perf_counter_ns()) / NS_PER_MS
        wait_ms = max(int(self._STEP_SHARE * left_ms), 1)
        # The 0.25 ms are for loops that round up: a rounding error of the float would add 1 ms.
        self._handle = self._loop.call_later((wait_ms - 0.25) / 1000, self._after_step, due_ns)

    def _after_step(self, due_ns: int) -> None:
        if due_ns - time.perf_counter_ns() > self.early_ns:
            self.arm(due_ns)
        else:
            self._on_due()

    def close(self) -> None:
        """Stops the timer."""
        if self._handle is not None:
            self._handle.cancel()


class DescriptorTimer:
    """A Linux timer with a descriptor, precise to tens of microseconds.

    Raises:
        OSError: The system has no such timer, or no free descriptor.
    """

    early_ns = 0

    def __init__(self, loop: asyncio.AbstractEventLoop, on_due: Callable[[], None]) -> None:
        self._loop = loop
        self._on_due = on_due
        self._fd = os.timerfd_create(time.CLOCK_MONOTONIC, flags=os.TFD_NONBLOCK)
        loop.add_reader(self._fd, self._on_readable)

    def arm(self, due_ns: int) -> None:
        """Sets the time."""
        # A time of zero would disarm it.
        os.timerfd_settime_ns(self._fd, flags=os.TFD_TIMER_ABSTIME, initial=max(1, due_ns))

    def close(self) -> None:
        """Stops the timer."""
        if self._fd >= 0:
            self._loop.remove_reader(self._fd)
            os.close(self._fd)
            self._fd = -1

    def _on_readable(self) -> None:
        try:
            os.read(self._fd, 8)
        except BlockingIOError:  # rearmed since it fired
            return
        self._on_due()


def make_timer(loop: asyncio.AbstractEventLoop, on_due: Callable[[], None]) -> Timer:
    """Returns the most precise timer that this system has."""
    if sys.platform == "linux":
        with contextlib.suppress(OSError, AttributeError):
            return DescriptorTimer(loop, on_due)
    return LoopTimer(loop, on_due)
