"""A store and its load generator on a machine with few cores, simulated.

Each process works on one thing at a time, in the order in which things come. One that has work
waits until a core is free, and gives it back when it is done, or after a time slice if others wait.
"""

import heapq
import random
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from statistics import fmean
from typing import NamedTuple

CORES = 2
SLICE_US = 1_000.0
# Processor time of each step of a write, about as measured.
SEND_US, APPEND_US, FOLLOW_US, COMMIT_US, RECEIVE_US = 60.0, 50.0, 20.0, 40.0, 40.0
HOG_US = 5_000.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Load:
    """What is simulated: a rate of an open loop, or the clients of a closed one."""

    k: int
    delay_us: tuple[float, float]
    rate_per_s: float = 0.0
    clients: int = 0
    hogs: int = 0
    followers: int = 5
    requests: int = 1_000


class Truth(NamedTuple):
    """What came of it; what nodes did is a share of the time, as a system counts it.

    ``waiting`` is the share of the mean service time for which the node that a write had come to
    waited for a core. ``usually_open`` is how many writes were open on average.
    """

    waiting: float
    service_us: float
    usually_open: float
    leader_wait: float
    followers_wait: float
    leader_run: float
    followers_run: float
    leader_turns: float
    followers_turns: float


class _Process:
    def __init__(self) -> None:
        self.work: deque[tuple[float, float, Callable[[float], None]]] = deque()
        self.ready_at: float | None = None
        self.has_core = False
        self.ran = 0.0
        self.turns = 0
        self._waited = 0.0

    def waited(self, now: float) -> float:
        return self._waited + (0.0 if self.ready_at is None else now - self.ready_at)

    def start(self, now: float) -> None:
        self._waited, self.ready_at, self.has_core = self.waited(now), None, True
        self.turns += 1


class Machine:
    """The cores, who waits for them, and the clock."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.now = 0.0
        self._free = CORES
        self._ready: deque[_Process] = deque()
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._number = 0

    def at(self, when: float, do: Callable[[], None]) -> None:
        self._number += 1
        heapq.heappush(self._events, (when, self._number, do))

    def run(self, is_done: Callable[[], bool]) -> None:
        while not is_done():
            self.now, _, do = heapq.heappop(self._events)
            do()

    def give(self, process: _Process, cpu_us: float, then: Callable[[float], None]) -> None:
        """Hand a process some work; `then` is told how long it waited for a core meanwhile."""
        cpu_us *= self.random.uniform(0.7, 1.3)
        process.work.append((cpu_us, process.waited(self.now), then))
        if not process.has_core and process.ready_at is None:
            self._queue(process)

    def _queue(self, process: _Process) -> None:
        process.ready_at = self.now
        self._ready.append(process)
        self._assign()

    def _assign(self) -> None:
        while self._free and self._ready:
            self._free -= 1
            process = self._ready.popleft()
            process.start(self.now)
            self._step(process, self.now + SLICE_US)

    def _step(self, process: _Process, until: float) -> None:
        cpu_us, waited, then = process.work[0]
        part_us = min(cpu_us, max(until - self.now, 1.0))

        def stop() -> None:
            process.work[0] = (cpu_us - part_us, waited, then)
            process.ran += part_us
            if part_us == cpu_us:
                process.work.popleft()
                then(process.waited(self.now) - waited)
            is_over = self.now >= until
            if process.work and not (is_over and self._ready):
                self._step(process, self.now + SLICE_US if is_over else until)
                return
            process.has_core = False
            self._free += 1
            if process.work:
                self._queue(process)
            else:
                self._assign()

        self.at(self.now + part_us, stop)


def simulate(load: Load, seed: int) -> Truth:
    """What a load on such a machine feels of its cores."""
    machine = Machine(seed)
    generator, leader = _Process(), _Process()
    followers = [_Process() for _ in range(load.followers)]
    done: list[_Write] = []

    def keep_busy(hog: _Process) -> None:
        machine.give(hog, HOG_US, lambda _: keep_busy(hog))

    def send() -> None:
        write = _Write(machine, load, leader, followers, receive)
        machine.give(generator, SEND_US, write.start)

    def receive(write: _Write) -> None:
        done.append(write)
        machine.give(generator, RECEIVE_US, lambda _: send() if load.clients else None)

    for _ in range(load.hogs):
        keep_busy(_Process())
    for _ in range(load.clients):
        send()
    for number in range(0 if load.clients else load.requests):
        machine.at((number + 1) * 1e6 / load.rate_per_s, send)
    machine.run(lambda: len(done) >= load.requests)
    service_us = sum(write.service_us for write in done)
    return Truth(
        waiting=sum(write.waited_us for write in done) / service_us,
        service_us=service_us / len(done),
        usually_open=service_us / machine.now,
        leader_wait=leader.waited(machine.now) / machine.now,
        followers_wait=fmean(node.waited(machine.now) for node in followers) / machine.now,
        leader_run=leader.ran / machine.now,
        followers_run=fmean(node.ran for node in followers) / machine.now,
        leader_turns=1e6 * leader.turns / machine.now,
        followers_turns=1e6 * fmean(node.turns for node in followers) / machine.now,
    )


class _Write:
    """One write on its way: to the leader, to the followers, back to the leader, answered."""

    def __init__(
        self,
        machine: Machine,
        load: Load,
        leader: _Process,
        followers: list[_Process],
        answer: Callable[[_Write], None],
    ) -> None:
        self.waited_us = self.service_us = 0.0
        self._machine, self._load, self._leader = machine, load, leader
        self._followers, self._answer = followers, answer
        self._started, self._acks = 0.0, 0

    def start(self, _: float) -> None:
        self._started = self._machine.now
        self._machine.give(self._leader, APPEND_US, self._replicate)

    def _replicate(self, waited_us: float) -> None:
        self.waited_us += waited_us
        if self._load.k == 0:
            self._commit()
        for follower in self._followers:
            arrive = partial(self._machine.give, follower, FOLLOW_US, self._acknowledge)
            self._machine.at(
                self._machine.now + self._machine.random.uniform(*self._load.delay_us), arrive
            )

    def _acknowledge(self, waited_us: float) -> None:
        self._acks += 1
        if self._acks == self._load.k:
            self.waited_us += waited_us
            self._commit()

    def _commit(self) -> None:
        self._machine.give(self._leader, COMMIT_US, self._finish)

    def _finish(self, waited_us: float) -> None:
        self.waited_us += waited_us
        self.service_us = self._machine.now - self._started
        self._answer(self)
