"""Runs one case of the loops against a fake engine and prints what happened as JSON.

A program of its own since gevent must stay out of pytest's process.
"""

import json
import sys
import time
from collections.abc import Callable, Iterable
from typing import Any

import gevent
from gevent.event import Event

from orchestration.load.contract.plan import LoadPlan, Share
from orchestration.load.contract.workload import arrival_offsets_ns
from orchestration.load.drivers.base import Driver, DriverError, UnderAcknowledgedError, Write
from orchestration.load.measuring.loops import ClosedLoop, OpenLoop
from orchestration.load.measuring.recorder import Recorder
from orchestration.load.measuring.waiting import WaitingClients
from orchestration.load.sending.client import NS_PER_S, Exchange, Request, now_ns
from orchestration.load.sending.driver_clients import GreenletClient


class Engine(Driver):
    def __init__(self, call: Callable[[], object]) -> None:
        self._call = call

    def ask(self, operation: object) -> object:  # noqa: ARG002 - whatever it is
        return self._call()

    def prepare(self, write_quorum: int | None) -> None:
        pass

    def followers(self) -> list[str]:
        return []

    def close(self) -> None:
        pass


class KeepingRecorder(Recorder):
    def __init__(self, plan: LoadPlan, start_ns: int) -> None:
        super().__init__(plan, start_ns)
        self.taken: list[Exchange] = []

    def take(self, exchanges: Iterable[Exchange]) -> None:
        self.taken += exchanges
        super().take(exchanges)


def write() -> Request:
    return Request("write", Write("k", "v"))


def open_loop(
    call: Callable[[], object],
    *,
    rate_per_s: float,
    duration_s: float,
    in_flight_limit: int = 1000,
    while_running: Callable[[], None] | None = None,
) -> dict[str, Any]:
    """Follows a constant schedule; `call` is the engine."""
    plan = LoadPlan(rate_per_s=rate_per_s, warmup_s=0, duration_s=duration_s)
    client = GreenletClient(Engine(call))
    start_ns = now_ns()
    recorder = KeepingRecorder(plan, start_ns)
    loop = OpenLoop(client, recorder, WaitingClients(rate_per_s), in_flight_limit)
    if while_running is not None:
        gevent.spawn(while_running)
    loop.run(start_ns, arrival_offsets_ns(plan, Share()), write)
    loop.record()
    result = recorder.result(client.unfinished())
    client.close()
    return {
        "offered": result.offered,
        "dropped": result.dropped,
        "unfinished": result.unfinished,
        "samples": [as_ms(exchange, start_ns) for exchange in recorder.taken],
    }


def as_ms(sample: Exchange, start_ns: int) -> dict[str, Any]:
    return {
        "intended_ms": (sample.intended_ns - start_ns) / 1e6,
        "send_delay_ms": (sample.start_ns - sample.intended_ns) / 1e6,
        "service_ms": (sample.end_ns - sample.start_ns) / 1e6,
        "response_ms": (sample.end_ns - sample.intended_ns) / 1e6,
        "error": sample.error,
    }


def generator_stall() -> dict[str, Any]:
    """The first request holds up the whole process for half a second."""
    calls = iter(range(10_000))

    def call() -> None:
        if next(calls) == 0:
            time.sleep(0.5)  # not gevent's: nothing else runs

    return open_loop(call, rate_per_s=100, duration_s=0.6)


def store_stall() -> dict[str, Any]:
    """The store answers nothing until half a second has passed."""
    thawed = Event()

    def thaw() -> None:
        gevent.sleep(0.5)
        thawed.set()

    return open_loop(thawed.wait, rate_per_s=100, duration_s=0.6, while_running=thaw)


def overflow() -> dict[str, Any]:
    """The store answers nothing until the schedule is over, and 5 requests may be open."""
    answered = Event()

    def answer() -> None:
        gevent.sleep(0.5)
        answered.set()

    return open_loop(
        answered.wait, rate_per_s=200, duration_s=0.3, in_flight_limit=5, while_running=answer
    )


def reuse() -> dict[str, Any]:
    """Ten slow answers, then quick ones: how many greenlets, so connections, serve the quick?

    A machine that is in use sends late, and then several at once, for which as many are needed:
    so it also tells the most that were ever open together.
    """
    slow = 10
    calls = iter(range(10_000))
    ended_slow = open_now = most_open = 0
    quick_greenlets = set()

    def call() -> None:
        nonlocal ended_slow, open_now, most_open
        if next(calls) < slow:
            gevent.sleep(0.3)
            ended_slow += 1
            return
        open_now += 1
        if ended_slow == slow:
            quick_greenlets.add(gevent.getcurrent())
            most_open = max(most_open, open_now)
        gevent.sleep(0.001)
        open_now -= 1

    done = open_loop(call, rate_per_s=50, duration_s=1.2)
    return done | {"workers": len(quick_greenlets), "most_open": most_open}


def failures() -> dict[str, Any]:
    """The driver raises its own errors, and one that it should not."""
    unknown, under = DriverError("outcome_unknown", definite=False), UnderAcknowledgedError(1, 2)
    errors = iter([unknown, under, ZeroDivisionError("a fault")])

    def call() -> None:
        error = next(errors, None)
        if error is not None:
            raise error

    return open_loop(call, rate_per_s=100, duration_s=0.05)


def swallowed_kill() -> dict[str, Any]:
    """The client is closed during a request, and the library turns that into an error."""

    def call() -> None:
        try:
            Event().wait()
        finally:
            raise DriverError("connection_lost", definite=False)

    client = GreenletClient(Engine(call))
    client.send(Exchange(write(), now_ns()))
    unfinished = len(client.unfinished())
    with gevent.Timeout(10):
        client.close()
    return {"unfinished": unfinished}


def sleeps() -> dict[str, Any]:
    """How early a client wakes, and whether others ran while it slept."""
    client = GreenletClient(Engine(lambda: None))
    lateness_ns, turns = [], 0

    def others() -> None:
        nonlocal turns
        while True:
            turns += 1
            gevent.sleep(0.001)

    bystander = gevent.spawn(others)
    for delay_ns in (-NS_PER_S, 0, 1, 1_000, 300_000, 2_500_000, 300_000_000):
        due_ns = now_ns() + delay_ns
        client.sleep_until(due_ns)
        lateness_ns.append(now_ns() - due_ns)
    bystander.kill()
    client.close()
    return {"earliest_ns": min(lateness_ns), "turns": turns}


def closed_loop() -> dict[str, Any]:
    plan = LoadPlan(rate_per_s=0, warmup_s=0, total_requests=20)
    recorder = KeepingRecorder(plan, now_ns())
    open_now = most = 0

    def call() -> None:
        nonlocal open_now, most
        open_now += 1
        most = max(most, open_now)
        gevent.sleep(0.001)
        open_now -= 1

    client = GreenletClient(Engine(call))
    loop = ClosedLoop(client, recorder, end_ns=None, requests=20)
    for _ in range(3):
        loop.join(write)
    loop.run()
    client.close()
    return {"sent": len(recorder.taken), "most_open": most, "is_done": loop.is_done}


def closed_loop_time() -> dict[str, Any]:
    """One user until time is up, and one that leaves before."""
    start_ns = now_ns()
    recorder = KeepingRecorder(LoadPlan(rate_per_s=0, warmup_s=0, duration_s=0.1), start_ns)
    client = GreenletClient(Engine(lambda: gevent.sleep(0.005)))
    loop = ClosedLoop(client, recorder, end_ns=start_ns + NS_PER_S // 10, requests=None)
    loop.join(write)
    loop.join(write).is_leaving = True
    loop.run()
    client.close()
    return {
        "samples": [as_ms(exchange, start_ns) for exchange in recorder.taken],
        "pause_ms": loop.pause_ms,
    }


if __name__ == "__main__":
    sys.stdout.write(json.dumps(globals()[sys.argv[1]]()))
