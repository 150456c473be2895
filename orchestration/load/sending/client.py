"""Sends requests when they are due and times them, while other greenlets run."""

import ctypes
import os
import platform
import struct
import sys
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Generator, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

import gevent.monkey
from gevent import get_hub

from orchestration.load.contract.histogram import LatencyCounts
from orchestration.load.contract.sleeping import SLEEP_SHARE
from orchestration.load.drivers.base import DriverError

Series = Generator[Any, Any]
"""Yields operations and receives the outcome of each; a failure is raised at its `yield`."""

GENERATOR_ERROR = "generator_error"


class Request(NamedTuple):
    """One request of a scenario.

    Attributes:
        operation: the name to record it by.
        work: an operation of `drivers.base`; or a function, called when the request is sent, that
            returns a `Series` of operations, timed as one request.
    """

    operation: str
    work: Any | Callable[[], Series]


class Exchange:
    """A request from its intended start to its end, with times on the clock of `now_ns`.

    Attributes:
        intended_ns: when it was due.
        start_ns: when it was sent; 0 before.
        end_ns: when its last answer arrived; 0 before.
        error: the error code of a failure; None if it succeeded.
        is_uncorrected: whether it counts for the uncorrected latency (see `WaitingClients`).
        user: its sender in a closed loop.
        node: the receiver of `ready`, the encoded operation; `make_ready` sets both.
        queued_behind: how many connections were busy if it had to wait for one; otherwise 0.
    """

    __slots__ = (
        "_series",
        "end_ns",
        "error",
        "intended_ns",
        "is_uncorrected",
        "node",
        "outcome",
        "queued_behind",
        "ready",
        "request",
        "start_ns",
        "user",
    )

    def __init__(
        self, request: Request, intended_ns: int, *, is_uncorrected: bool = False, user: Any = None
    ) -> None:
        self.request = request
        self.intended_ns = intended_ns
        self.is_uncorrected = is_uncorrected
        self.user = user
        self.start_ns = self.end_ns = self.queued_behind = 0
        self.error: str | None = None
        self.outcome: Any = None
        self.node: Any = None
        self.ready: Any = None
        self._series: Series | None = None

    @property
    def is_series(self) -> bool:
        """Whether further operations may follow an answer."""
        return self._series is not None

    def begin(self) -> Any:
        """The first operation; None if the request has none, and so has ended."""
        work = self.request.work
        if not callable(work):
            return work
        try:
            self._series = work()
        except Exception as error:  # noqa: BLE001 - the recorder counts a scenario's errors
            return self.end(error)
        return self.advance(None)

    def advance(self, outcome: Any) -> Any:
        """Takes an operation's outcome; returns the next operation, or None after the last."""
        series = self._series
        if series is None:
            return self.end(outcome)
        try:
            if isinstance(outcome, Exception):
                return series.throw(outcome)
            return series.send(outcome)
        except StopIteration:
            return self.end(outcome)
        except Exception as error:  # noqa: BLE001 - as above
            return self.end(error)

    def give_up(self) -> None:
        """Closes the series of a request that stays unfinished, such as when the run is stopped."""
        if self._series is not None:
            self._series.close()

    def end(self, outcome: Any) -> None:
        self.outcome = outcome
        if isinstance(outcome, Exception):
            self.error = outcome.code if isinstance(outcome, DriverError) else GENERATOR_ERROR


# --------------------------------------------------------------------------------------------------
# The clock of every measurement, and sleeping until a time on it.

NS_PER_MS = 1_000_000
NS_PER_S = 1_000_000_000
# Windows ends waits only at a tick of its clock: every 15.6 ms, or every millisecond if the process
# has asked for that (`reduce_wakeup_latency`).
TICK_NS = NS_PER_MS if sys.platform == "win32" else 0

# Python's own functions, which block all greenlets: the sending loop needs that for short waits.
_select: Any = gevent.monkey.get_original("select", "select")
_sleep: Any = gevent.monkey.get_original("time", "sleep")
_TIMER_SLACK = Path("/proc/self/timerslack_ns")
# The number of the system call sched_setattr(2), for which most C libraries have no function.
_SET_SCHEDULING: Final = {"x86_64": 314, "aarch64": 274, "riscv64": 274}
# Its struct sched_attr: size, policy, flags, nice, priority, runtime, deadline, period.
_SCHEDULING: Final = struct.Struct("IIQiIQQQ")
# The shortest time slice that Linux allows.
SLICE_NS: Final = 100_000
# Arguments of Windows' SetProcessInformation. The last is a PROCESS_POWER_THROTTLING_STATE of
# version 1, which selects IGNORE_TIMER_RESOLUTION (4) and turns it off.
_THIS_PROCESS = ctypes.c_void_p(-1)
_POWER_THROTTLING = 4
_KEEP_TIMERS = (ctypes.c_uint32 * 3)(1, 4, 0)


now_ns: Final = time.perf_counter_ns


def _select_on_windows(
    reads: Sequence[int], writes: Sequence[int], _: Sequence[int], timeout_s: float
) -> tuple[Sequence[int], Sequence[int], Sequence[int]]:
    """Emulates POSIX `select`. Windows needs a socket, and lists failed connects separately."""
    if not (reads or writes):
        _sleep(timeout_s)
        return (), (), ()
    readable, writable, failed = _select(reads, writes, writes, timeout_s)
    return readable, [*{*writable, *failed}], ()


select: Any = _select_on_windows if sys.platform == "win32" else _select


def reduce_wakeup_latency() -> None:
    """Asks the system to run this thread as soon as it has work.

    By default Linux wakes a thread up to 50 us late, to save power. And if all cores are busy,
    another thread may keep its core for a millisecond or more, which delays requests. A thread with
    a short time slice gets a core sooner (since Linux 6.12), but not more time in total.
    """
    if sys.platform == "win32":
        ctypes.WinDLL("winmm").timeBeginPeriod(1)
        # Windows 11 may ignore that for a process without a visible window, unless it opts out.
        with suppress(AttributeError):  # older versions lack the function
            ctypes.WinDLL("kernel32").SetProcessInformation(
                _THIS_PROCESS, _POWER_THROTTLING, _KEEP_TIMERS, ctypes.sizeof(_KEEP_TIMERS)
            )
        return
    try:
        _TIMER_SLACK.write_text("1", encoding="ascii")
    except OSError:
        return  # not Linux, or a kernel that forbids it
    _ask_for_short_time_slices()


def _ask_for_short_time_slices() -> None:
    if sys.platform != "linux":
        return
    if (number := _SET_SCHEDULING.get(platform.machine())) is None:
        return
    if (policy := os.sched_getscheduler(0)) != os.SCHED_OTHER:
        return  # the user has chosen another policy
    nice = os.getpriority(os.PRIO_PROCESS, 0)
    attributes = _SCHEDULING.pack(_SCHEDULING.size, policy, 0, nice, 0, SLICE_NS, 0, 0)
    ctypes.CDLL(None).syscall(number, 0, attributes, 0)  # older kernels ignore the slice or refuse


# --------------------------------------------------------------------------------------------------
# Sends requests for any number of users from one greenlet, and times them.

# How long responses may stay unread if the system records their arrival. Reading several at once
# saves wake-ups, and does not change the measured times.
MAX_UNREAD_NS = NS_PER_MS
# A sleep ends 50 to 100 us late even on idle cores, and a quick store answers in that time. So the
# process wakes early and polls the clock, for at most this share of the wait; on Windows, where
# sleeps end only at ticks, up to half of it.
POLL_SHARE = 1 / 2 if TICK_NS else 1 / 20
LONGEST_POLL_NS = 200_000 + TICK_NS
# After each sleep the estimate of the time to wake up falls by one step if it was enough, and else
# rises by four: so it is enough four times in five.
STEP_NS = 500


class Client(ABC):
    """Sends requests to an engine's nodes and records when the responses arrive.

    One greenlet sends, and calls `sleep_until` or `wait_for_answers` in between; only these calls
    read answers and run other greenlets. A greenlet for each request would take more than 150 us of
    CPU time. At 3,000 requests/s that is half a core, which the store could not use.

    Attributes:
        finished: requests that have ended since the caller last emptied this list.
        has_arrival_times: whether a request ends when the system received its answer, not when this
            process read it.
        without_arrival_time: how many answers lacked that time although the system records it.
    """

    def __init__(self) -> None:
        self.finished: list[Exchange] = []
        self.in_flight = 0
        self.has_arrival_times = False
        self.without_arrival_time = 0
        self._others = OtherGreenlets()
        self._next_read_ns = 0
        # An estimate of how late a sleep ends.
        self._lateness_ns = TICK_NS
        # Series and partly sent requests: their next step must not wait for `MAX_UNREAD_NS`.
        self._urgent_steps = 0
        self._reads: Sequence[int] = self._others.fds
        self._writes: Sequence[int] = ()

    def make_ready(self, exchange: Exchange) -> None:  # noqa: B027 - optional
        """Prepares a request before it is due."""

    @abstractmethod
    def send(self, exchange: Exchange) -> None:
        """Sends a request; once it has ended, with any outcome, it is in `finished`."""

    @abstractmethod
    def unfinished(self) -> list[Exchange]:
        """The requests in flight."""

    @abstractmethod
    def prepare(self, write_quorum: int | None) -> None:
        """As `WireProtocol.prepare`; raises a DriverError if the target is unreachable."""

    def prepare_for_faults(self, write_quorum: int | None) -> None:
        """As `prepare`, but accepts a k for which too few followers are connected right now."""
        self.prepare(write_quorum)

    def change_quorum(self, write_quorum: int) -> bool:  # noqa: ARG002 - optional
        """Sends this k with all further writes; false if that needs a new client."""
        return False

    def leader_quorum(self) -> int | None:
        """As `WireProtocol.leader_quorum`."""
        return None

    @abstractmethod
    def followers(self) -> list[str]:
        """The targets of the nodes that the leader replicates to."""

    @abstractmethod
    def batches(self, values: Mapping[str, str]) -> Iterable[Any]:
        """The operations that write all values, by key."""

    @property
    def splits_requests(self) -> bool:
        """Whether `requests_in` returns parts of an exchange, which begin at their own times."""
        return False

    def requests_in(self, ended: list[Exchange]) -> list[Exchange]:
        """What to record for these ended exchanges; a client may split them into other requests."""
        return ended

    def lead(self, target: str) -> bool:  # noqa: ARG002 - optional
        """Sends all further requests to this leader; false if it was the leader already."""
        return False

    def close(self) -> None:
        """Closes all connections; requests in flight stay unfinished."""
        self._others.close()

    def lag_ms(self) -> float:
        """The 99th percentile of the other greenlets' scheduling lag."""
        return self._others.late.percentiles_ns((99,))[0] / NS_PER_MS

    def ask(self, operation: Any) -> Any:
        """Executes one operation; returns its outcome or raises its DriverError."""
        (outcome,) = self.ask_all([operation])
        return outcome

    def ask_all(self, operations: Iterable[Any], *, at_once: int = 1) -> list[Any]:
        """Executes operations, `at_once` at a time, and returns their outcomes in any order.

        Raises the first failure, and then sends no further operations.
        """
        outcomes: list[Any] = []
        for operation in operations:
            while self.in_flight >= at_once:
                outcomes += self._outcomes()
            self._receive()  # drops idle connections that the server has closed
            self.send(Exchange(Request("", operation), now_ns()))
        while self.in_flight or self.finished:
            outcomes += self._outcomes()
        return outcomes

    def _outcomes(self) -> list[Any]:
        self.wait_for_answers(now_ns() + NS_PER_S)
        ended, self.finished = self.finished, []
        for exchange in ended:
            if isinstance(exchange.outcome, Exception):
                raise exchange.outcome
        return [exchange.outcome for exchange in ended]

    def sleep_until(self, due_ns: int) -> None:
        """Returns at `due_ns`.

        Reads the answers that arrive meanwhile. If the system records their arrival, the last ones
        may stay unread for `MAX_UNREAD_NS`.
        """
        others = self._others
        wait_ns = due_ns - now_ns()
        wake_ns = due_ns - max(min(self._lateness_ns, int(POLL_SHARE * wait_ns)), 0)
        while True:
            left_ns = wake_ns - (at_ns := now_ns())
            if at_ns >= others.next_turn_ns:
                self._let_others_run()
            elif left_ns <= 0:
                break
            elif left_ns < MAX_UNREAD_NS and self.has_arrival_times and not self._urgent_steps:
                _sleep(left_ns / NS_PER_S)  # blocks all greenlets
            else:
                self._wait(min(int(SLEEP_SHARE * left_ns), others.next_turn_ns - at_ns))
        if self._urgent_steps or now_ns() >= self._next_read_ns:
            self.read_answers()
        if wait_ns > 0:
            was_enough = now_ns() - wake_ns <= self._lateness_ns
            lateness_ns = self._lateness_ns + (-STEP_NS if was_enough else 4 * STEP_NS)
            self._lateness_ns = min(lateness_ns, LONGEST_POLL_NS)
            while now_ns() < due_ns:
                pass

    def wait_for_answers(self, until_ns: int) -> None:
        """Returns once a request has ended, or at `until_ns`."""
        other_greenlets = self._others
        while not self.finished and (at_ns := now_ns()) < until_ns:
            if at_ns >= other_greenlets.next_turn_ns:
                self._let_others_run()
            else:
                self._wait(min(until_ns, other_greenlets.next_turn_ns) - at_ns)

    def _let_others_run(self) -> None:
        """Runs the other greenlets; subclasses also do what is not urgent."""
        self._others.run()

    def _wait(self, longest_ns: int) -> None:
        """Waits for the network; runs the other greenlets if an event is for them."""
        ready, _, _ = select(self._reads, self._writes, (), longest_ns / NS_PER_S)
        if ready and ready[0] in self._others.fds:
            self._others.run()
        self.read_answers()

    def read_answers(self) -> None:
        """Ends the requests that have been answered, and drops closed connections."""
        self._receive()
        if self.has_arrival_times:
            self._next_read_ns = now_ns() + MAX_UNREAD_NS

    @abstractmethod
    def _receive(self) -> None:
        """Reads all data that has arrived, without waiting."""

    def _end(self, exchange: Exchange, end_ns: int) -> None:
        exchange.end_ns = end_ns
        self.in_flight -= 1
        self.finished.append(exchange)


# --------------------------------------------------------------------------------------------------
# The other greenlets of the process: Locust's own, its web pages, and those of users.

# How often they run without an event for them.
TURN_NS = 20 * NS_PER_MS


class OtherGreenlets:
    """Runs the other greenlets, when the one that sends requests calls `run`."""

    def __init__(self) -> None:
        hub: Any = get_hub()
        self._wait, self._moment = hub.wait, hub.loop.timer(0.0)
        self.turn_ns = TURN_NS
        self.next_turn_ns = 0
        self.late = LatencyCounts()  # how late they ran
        self.fds: tuple[int, ...] = ()  # readable when there is an event for them
        # Some event loops have no file descriptor, such as the one on Windows.
        if isinstance(fd := getattr(hub.loop, "fileno", int)(), int) and fd > 0:
            self.fds = (fd,)

    def run(self) -> None:
        """Goes through gevent's event loop once, which runs all greenlets that are ready."""
        if self.next_turn_ns:
            self.late.add(max(now_ns() - self.next_turn_ns, 0))
        self._wait(self._moment)
        self.next_turn_ns = now_ns() + self.turn_ns

    def close(self) -> None:
        self._moment.close()
