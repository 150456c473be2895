"""Sends requests through a client library: in greenlets if it blocks, or by polling it."""

import sys
from collections import Counter, deque
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

import gevent
from gevent import Greenlet
from gevent.queue import SimpleQueue

from orchestration.load.drivers.base import Driver, Read, Write
from orchestration.load.drivers.pool import PENDING, PollableDriver
from orchestration.load.sending.arrival_times import ArrivalTimes
from orchestration.load.sending.client import (
    NS_PER_MS,
    NS_PER_S,
    TURN_NS,
    Client,
    Exchange,
    now_ns,
    select,
)

# How often the drivers' greenlets have their turn while one of them has work: the resolution of
# their timers. Idle turns would add to the generator's wait for a core, which counts as lag.
DRIVER_TURN_NS = NS_PER_MS


class GreenletClient(Client):
    """The client of an engine that has a `Driver`: a greenlet for each request in flight."""

    def __init__(self, driver: Driver, token: str | None = None) -> None:
        super().__init__()
        self._driver, self._token = driver, token
        self._followers: dict[str, Driver] = {}  # those that serve reads, by their target
        self._in_flight_at = Counter[str | None]()  # by follower, or None for the leader
        self._workers: list[Greenlet] = []
        self._unfinished: set[Exchange] = set()
        # The worker that became idle last gets the next request: its stack may still be in caches.
        self._idle: list[SimpleQueue[Callable[[], None]]] = []
        self._is_closed = False

    def unfinished(self) -> list[Exchange]:
        return [*self._unfinished]

    def prepare(self, write_quorum: int | None) -> None:
        self._driver.prepare(write_quorum)

    def followers(self) -> list[str]:
        return self._driver.followers()

    def batches(self, values: Mapping[str, str]) -> Sequence[Any]:
        return [Write(key, value) for key, value in values.items()]

    def close(self) -> None:
        self._is_closed = True
        gevent.killall(self._workers)
        for driver in (self._driver, *self._followers.values()):
            driver.close()
        super().close()

    def send(self, exchange: Exchange) -> None:
        self.in_flight += 1
        self._unfinished.add(exchange)
        self._hand_over(partial(self._carry_out_all, exchange))
        exchange.start_ns = now_ns()
        self._others.run()

    def _hand_over(self, task: Callable[[], None]) -> None:
        """Has a worker call a function when the other greenlets run next."""
        if self._idle:
            tasks = self._idle.pop()
        else:
            tasks = SimpleQueue()
            self._workers.append(gevent.spawn(self._work, tasks))
        tasks.put(task)
        self._others.turn_ns = DRIVER_TURN_NS

    def _let_others_run(self) -> None:
        has_busy_workers = len(self._idle) < len(self._workers)
        self._others.turn_ns = DRIVER_TURN_NS if has_busy_workers else TURN_NS
        super()._let_others_run()

    def _work(self, tasks: SimpleQueue[Callable[[], None]]) -> None:
        while not self._is_closed:  # a library can swallow the kill, as seen with PyMongo
            tasks.get()()
            self._idle.append(tasks)

    def _carry_out_all(self, exchange: Exchange) -> None:
        operation = exchange.begin()
        while operation is not None:
            operation = exchange.advance(self._carry_out(exchange, operation))
        self._unfinished.remove(exchange)
        self._end(exchange, now_ns())

    def _carry_out(self, exchange: Exchange, operation: Any) -> Any:
        node = operation.node if type(operation) is Read else None
        self._in_flight_at[node] += 1
        try:
            driver = self._driver_of(operation)
            if 0 < (limit := driver.connection_limit()) < self._in_flight_at[node]:
                exchange.queued_behind = limit
            return driver.ask(operation)
        except Exception as error:  # noqa: BLE001 - the recorder counts it
            return error
        finally:
            self._in_flight_at[node] -= 1

    def _driver_of(self, operation: Any) -> Any:
        if type(operation) is not Read or (node := operation.node) is None:
            return self._driver
        if node not in self._followers:
            self._followers[node] = type(self._driver)(node, self._token)
        return self._followers[node]

    def _receive(self) -> None:
        """Does nothing: the workers receive their answers."""


# `select` takes at most 512 sockets on Windows, and elsewhere only those with small numbers.
MAX_POLLED = 500
MAX_POLLED_FD = sys.maxsize if sys.platform == "win32" else 1023


class PollingClient(GreenletClient):
    """The client of an engine that has a `PollableDriver`.

    Workers do only what would block: they open connections, and transfer long values.
    """

    def __init__(self, driver: PollableDriver[Any], token: str | None = None) -> None:
        super().__init__(driver, token)
        # By file descriptor: the request, its operation, the driver and its connection, and when
        # the operation was sent.
        self._polled: dict[int, tuple[Exchange, Any, PollableDriver[Any], Any, int]] = {}
        # Operations that wait for a connection, in order. No queue is empty.
        self._waiting: dict[PollableDriver[Any], deque[tuple[Exchange, Any]]] = {}
        self._timeout_ns = driver.response_timeout_s * NS_PER_S
        self._arrivals = ArrivalTimes()
        self.has_arrival_times = self._arrivals.are_recorded
        # No response may stay unread: the pool is small, and some responses have no arrival time.
        self._urgent_steps = 1

    def close(self) -> None:
        self._polled.clear()
        self._waiting.clear()
        self._arrivals.close()
        super().close()

    def send(self, exchange: Exchange) -> None:
        self.in_flight += 1
        self._unfinished.add(exchange)
        exchange.start_ns = now_ns()
        self._continue(exchange, exchange.begin())

    def _continue(self, exchange: Exchange, operation: Any, arrived_ns: int = 0) -> None:
        """Sends the next operation of a request, or ends it if there is none."""
        if operation is None:
            self._unfinished.remove(exchange)
            self._end(exchange, arrived_ns or now_ns())
            return
        try:
            driver = self._driver_of(operation)
        except ValueError as error:
            self._continue(exchange, exchange.advance(error))
            return
        if driver not in self._waiting and (connection := driver.take_idle()) is not None:
            self._ask_on(exchange, operation, driver, connection)
        else:
            exchange.queued_behind = driver.connection_limit()
            self._waiting.setdefault(driver, deque()).append((exchange, operation))
            self._send_waiting()

    def _connect_and_ask(
        self, exchange: Exchange, operation: Any, driver: PollableDriver[Any]
    ) -> None:
        try:
            connection = driver.take()
        except Exception as error:  # noqa: BLE001 - the recorder counts it
            self._continue(exchange, exchange.advance(error))
        else:
            self._ask_on(exchange, operation, driver, connection)
        self._send_waiting()

    def _ask_on(
        self, exchange: Exchange, operation: Any, driver: PollableDriver[Any], connection: Any
    ) -> None:
        fd = driver.fileno(connection)
        if fd > MAX_POLLED_FD or len(self._polled) >= MAX_POLLED or not driver.can_poll(operation):
            self._in_worker(partial(self._ask_and_block, exchange, operation, driver, connection))
            return
        try:
            self._arrivals.watch(fd, connection)
            sent_ns = now_ns()
            driver.send(connection, operation)
        except Exception as error:  # noqa: BLE001 - as above
            self._continue(exchange, exchange.advance(error))
        else:
            self._polled[fd] = exchange, operation, driver, connection, sent_ns

    def _ask_and_block(
        self, exchange: Exchange, operation: Any, driver: PollableDriver[Any], connection: Any
    ) -> None:
        try:
            outcome = driver.ask_on(connection, operation)
        except Exception as error:  # noqa: BLE001 - as above
            outcome = error
        self.without_arrival_time += 1
        self._continue(exchange, exchange.advance(outcome))
        self._send_waiting()

    def _in_worker(self, task: Callable[[], None]) -> None:
        self._hand_over(task)
        self._others.next_turn_ns = min(self._others.next_turn_ns, now_ns())

    def _send_waiting(self) -> None:
        for driver in [*self._waiting]:
            while (waiting := self._waiting.get(driver)) and not driver.is_exhausted():
                exchange, operation = waiting.popleft()
                if not waiting:
                    del self._waiting[driver]
                if (connection := driver.take_idle()) is not None:
                    self._ask_on(exchange, operation, driver, connection)
                else:
                    self._in_worker(partial(self._connect_and_ask, exchange, operation, driver))

    def _wait(self, longest_ns: int) -> None:
        other_fds = self._others.fds
        ready, _, _ = select([*other_fds, *self._polled], (), (), longest_ns / NS_PER_S)
        if ready and ready[0] in other_fds:
            # Before the responses are read: gevent keeps watching a socket that a worker has used,
            # until it sees an event that no greenlet waits for.
            self._others.run()
            self._receive()
        else:
            self._read(ready)

    def _receive(self) -> None:
        if self._polled:
            self._read(select([*self._polled], (), (), 0)[0])

    def _read(self, ready: Sequence[int]) -> None:
        polled = self._polled
        for fd in ready:
            # Removed first: if the driver does block, another greenlet may call this method.
            if (sent := polled.pop(fd, None)) is None:
                continue
            exchange, operation, driver, connection, sent_ns = sent
            arrived_ns = self._arrivals.of_unread(fd, sent_ns)
            try:
                outcome = driver.poll(connection, operation)
            except Exception as error:  # noqa: BLE001 - as above
                outcome = error
            if outcome is PENDING:
                polled[fd] = sent
            else:
                self.without_arrival_time += not arrived_ns
                self._continue(exchange, exchange.advance(outcome), arrived_ns)
        if self._waiting:
            self._send_waiting()

    def _let_others_run(self) -> None:
        """Runs the other greenlets, and ends requests that have timed out."""
        super()._let_others_run()
        late_ns = now_ns() - self._timeout_ns
        for fd in [fd for fd, sent in self._polled.items() if sent[-1] <= late_ns]:
            exchange, _, driver, connection, _ = self._polled.pop(fd)
            self._continue(exchange, exchange.advance(driver.time_out(connection)))
        self._send_waiting()
