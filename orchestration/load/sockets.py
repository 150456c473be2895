"""Sends requests over sockets that never block, and times their answers.

Linux records when data arrived (SO_TIMESTAMPNS). A request ends at that time, not when this process
reads the answer: so latencies do not include the load generator's own work or its wait for a core.
"""

from __future__ import annotations

import socket
import struct
import sys
import time
from collections import deque
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any

import gevent
import gevent.monkey
from gevent.queue import SimpleQueue

from orchestration.load.client import (
    NS_PER_MS,
    NS_PER_S,
    TURN_NS,
    Client,
    now_ns,
    select,
)
from orchestration.load.contract.plan import CLIENT_TIMEOUT_S
from orchestration.load.drivers.base import (
    PENDING,
    Driver,
    DriverError,
    PollableDriver,
    Read,
    WireProtocol,
    Write,
    client_of,
)
from orchestration.load.drivers.tls import TlsConnection

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from gevent import Greenlet

    from orchestration.load.client import Exchange
    from orchestration.load.drivers.base import Connection


_Socket: Any = gevent.monkey.get_original("socket", "socket")
_find_addresses: Any = gevent.monkey.get_original("socket", "getaddrinfo")
_READ_BYTES = 16 * 1024
# Connections to one node without an answer yet. While a node is busy, its system queues them, and
# drops those beyond a limit. They are tried again after 1 s and 3 s: then a store that was busy for
# a moment would seem to be late by seconds.
MAX_NEW_CONNECTIONS = 500
# Connections to all nodes. On Windows `select` takes at most 512 sockets.
MAX_CONNECTIONS = 500 if sys.platform == "win32" else sys.maxsize

TIMEOUT_CHECK_NS = 100 * NS_PER_MS
# Python has no name for this option. Its message has seconds and nanoseconds, 64 bits each.
_SO_TIMESTAMPNS = 35
_unpack_time = struct.Struct("qq").unpack


class SocketClient(Client):
    """The client of an engine that has a `WireProtocol`.

    It sends the token to the leader and to the followers that the leader names.
    """

    def __init__(
        self,
        protocol: type[WireProtocol],
        target: str,
        token: str | None = None,
        *,
        timeout_s: float = CLIENT_TIMEOUT_S,
    ) -> None:
        leader = Node(protocol(target, token))
        super().__init__()
        self._protocol = protocol
        self._target, self._token = target, token
        self._timeout_ns = round(timeout_s * NS_PER_S)
        self._leader = leader
        self._nodes: dict[str, Node] = {}
        self._watch = make_watch(self._others.fds)
        self._reads, self._writes = self._watch.reads, self._watch.writes
        self._connections: dict[int, OpenConnection] = {}
        self._next_check_ns = 0
        # Linux records arrival times while at least one socket asks for them.
        self._timestamp_socket = _open_timestamp_socket()
        self.has_arrival_times = self._timestamp_socket is not None

    def unfinished(self) -> list[Exchange]:
        sent = [connection.exchange for connection in self._connections.values()]
        waiting = [exchange for node in self._all_nodes() for exchange, _, _ in node.waiting]
        return [exchange for exchange in sent if exchange is not None] + waiting

    def prepare(self, write_quorum: int | None) -> None:
        self._leader.protocol.prepare(self.ask, write_quorum)

    def followers(self) -> list[str]:
        return self._leader.protocol.followers(self.ask)

    def lead(self, target: str) -> bool:
        if self._protocol(target).address == self._leader.protocol.address:
            return False
        leader = self._node(target)
        del self._nodes[target]
        self._nodes[self._target], self._leader, self._target = self._leader, leader, target
        return True

    def batches(self, values: Mapping[str, str]) -> Sequence[Any]:
        return self._leader.protocol.write_many(values)

    def close(self) -> None:
        for connection in [*self._connections.values()]:
            self._drop(connection)
        self._watch.close()
        if self._timestamp_socket is not None:
            self._timestamp_socket.close()
        super().close()

    def make_ready(self, exchange: Exchange) -> None:
        work = exchange.request.work
        if not callable(work):
            exchange.node = self._node_of(work)
            exchange.ready = exchange.node.protocol.ready(work)

    def send(self, exchange: Exchange) -> None:
        self.in_flight += 1
        exchange.start_ns = now_ns()
        if exchange.ready is not None:
            self._ask(exchange, exchange.node, exchange.ready)
            return
        operation = exchange.begin()
        if exchange.is_series:
            self._urgent_steps += 1
        self._continue(exchange, operation, exchange.start_ns)

    def _continue(self, exchange: Exchange, operation: Any, at_ns: int) -> None:
        """Sends the next operation of a request, or ends it if there is none."""
        if operation is not None:
            self._ask(exchange, self._node_of(operation), operation)
            return
        if exchange.is_series:
            self._urgent_steps -= 1
        self._end(exchange, at_ns)

    def _node_of(self, operation: Any) -> Node:
        target = operation.node if type(operation) is Read else None
        return self._leader if target is None else self._nodes.get(target) or self._node(target)

    def _ask(self, exchange: Exchange, node: Node, operation: Any) -> None:
        """Sends an operation over the connection used last, or a new one; else it has to wait."""
        if not (node.idle or self._may_connect(node)):
            node.waiting.append((exchange, operation, now_ns()))
            return
        try:
            connection = node.idle.pop() if node.idle else self._connect(node, node.addresses)
            data = connection.state.send(operation)
        except DriverError as error:
            self._continue(exchange, exchange.advance(error), now_ns())
            return
        connection.exchange = exchange
        connection.sent_ns = now_ns()
        if connection.is_writing:
            connection.unsent = data
            return
        try:
            sent = connection.send(data)
        except BlockingIOError:
            sent = 0
        except OSError as error:
            self._fail(connection, _failure_code(error))
            return
        if sent < len(data):
            self._send_later(connection, memoryview(data)[sent:])

    def _send_later(self, connection: OpenConnection, data: bytes | memoryview) -> None:
        connection.unsent = data
        connection.is_writing = True
        self._urgent_steps += 1
        self._watch.write(connection.fd)

    def _send_waiting(self) -> None:
        for node in self._all_nodes():
            while node.waiting and (node.idle or self._may_connect(node)):
                exchange, operation, _ = node.waiting.popleft()
                self._ask(exchange, node, operation)

    def _may_connect(self, node: Node) -> bool:
        has_room = len(self._connections) < MAX_CONNECTIONS
        return has_room and node.new_connections < MAX_NEW_CONNECTIONS

    def _all_nodes(self) -> Sequence[Node]:
        return (self._leader, *self._nodes.values())

    def _node(self, target: str) -> Node:
        node = self._nodes[target] = Node(self._protocol(target, self._token))
        return node

    def _connect(self, node: Node, addresses: Sequence[tuple[int, Any]]) -> OpenConnection:
        """Begins to connect to the first of these addresses."""
        try:
            if not addresses:
                resolved = _find_addresses(*node.protocol.address, type=socket.SOCK_STREAM)
                addresses = node.addresses = [
                    (family, address) for family, _, _, _, address in resolved
                ]
            (family, address), *others = addresses
            opened = _Socket(family, socket.SOCK_STREAM)
        except OSError as error:
            raise DriverError(_failure_code(error), definite=True) from error
        opened.setblocking(False)  # noqa: FBT003 - Python's function
        opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self._timestamp_socket is not None:
            opened.setsockopt(socket.SOL_SOCKET, _SO_TIMESTAMPNS, 1)
        opened.connect_ex(address)  # `_send_rest` gets the result, once the socket can be written
        connection = self._connections[opened.fileno()] = OpenConnection(node, opened, others)
        self._watch.add(connection.fd)
        node.new_connections += 1
        self._urgent_steps += 1
        return connection

    def _receive(self) -> None:
        ready = self._watch.ready()
        if not ready:
            return
        since_epoch_ns = time.time_ns() - now_ns()
        for fd, _ in ready:
            connection = self._connections.get(fd)
            if connection is None:
                continue  # dropped while an earlier connection was handled
            if connection.is_writing:
                self._send_rest(connection)
            else:
                self._read(connection, since_epoch_ns)
        self._send_waiting()

    def _send_rest(self, connection: OpenConnection) -> None:
        """Sends what is `unsent`, now that the socket has connected or has room again."""
        opened = connection.socket
        if code := opened.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            self._fail(connection, _failure_code(OSError(code, "")))
            return
        try:
            if not connection.has_connected:  # the server may have died just now
                connection.node.addresses = [(opened.family, opened.getpeername())]
                connection.has_connected = True
            sent = connection.send(connection.unsent) if connection.unsent else 0
        except BlockingIOError:
            return
        except OSError as error:
            self._fail(connection, _failure_code(error))
            return
        connection.unsent = connection.unsent[sent:]
        if not connection.unsent:
            connection.is_writing = False
            self._urgent_steps -= 1
            self._watch.read(connection.fd)

    def _read(self, connection: OpenConnection, since_epoch_ns: int) -> None:
        try:
            data, messages, _, _ = connection.receive(_READ_BYTES, TIME_BYTES)
        except BlockingIOError:
            return
        except OSError as error:
            self._fail(connection, _failure_code(error))
            return
        exchange = connection.exchange
        if exchange is None:
            self._read_idle(connection, data)
            return
        outcomes = connection.state.receive(data)
        if not outcomes:
            if not data:
                self._fail(connection, "connection_reset")
            elif isinstance(connection.state, TlsConnection) and connection.state.outgoing.pending:
                self._send_later(connection, connection.state.outgoing.read())
            return
        end_ns = now_ns()
        if messages:
            seconds, rest_ns = _unpack_time(messages[0][2])
            arrived_ns = seconds * NS_PER_S + rest_ns - since_epoch_ns
            # The arrival time is wrong if the system's clock was set just now.
            if connection.sent_ns <= arrived_ns <= end_ns:
                end_ns = arrived_ns
        else:
            self.without_arrival_time += 1
        self._free(connection)
        if exchange.is_series:
            self._continue(exchange, exchange.advance(outcomes[0]), end_ns)
        else:
            exchange.end(outcomes[0])
            self._end(exchange, end_ns)

    def _read_idle(self, connection: OpenConnection, data: bytes) -> None:
        """Handles data without a request: most servers close idle connections, some say why."""
        if data and getattr(connection.state, "listens_when_idle", False):
            connection.state.receive(data)
            if connection.state.is_open:
                return
        self._drop(connection)

    def _free(self, connection: OpenConnection) -> None:
        """Makes a connection available for the next operation."""
        connection.exchange = None
        if connection.is_new:
            connection.is_new = False
            connection.node.new_connections -= 1
        if connection.state.is_open:
            connection.node.idle.append(connection)
        else:
            self._drop(connection)

    def _take_turn(self) -> None:
        """Runs the other greenlets, and ends requests that have timed out."""
        super()._take_turn()
        at_ns = now_ns()
        if at_ns < self._next_check_ns:
            return
        self._next_check_ns = at_ns + TIMEOUT_CHECK_NS
        for connection in [*self._connections.values()]:
            if connection.exchange is not None and connection.sent_ns + self._timeout_ns <= at_ns:
                self._fail(connection, "timeout")
        for node in self._all_nodes():
            while node.waiting and node.waiting[0][2] + self._timeout_ns <= at_ns:
                exchange, _, _ = node.waiting.popleft()
                error = DriverError("connect_timeout", definite=True)
                self._continue(exchange, exchange.advance(error), at_ns)
        self._send_waiting()

    def _fail(self, connection: OpenConnection, code: str) -> None:
        exchange, others = connection.exchange, connection.other_addresses
        self._drop(connection)
        if exchange is None:
            return
        error = DriverError(code, definite=False)
        if not connection.has_connected:
            if others and code != "timeout":
                self._try_next(connection, others)
                return
            # The operation was not sent, so it had no effect.
            code = "connect_timeout" if code == "timeout" else code
            error = DriverError(code, definite=True)
        self._continue(exchange, exchange.advance(error), now_ns())

    def _try_next(self, refused: OpenConnection, others: Sequence[tuple[int, Any]]) -> None:
        connection = self._connect(refused.node, others)
        connection.state, connection.exchange = refused.state, refused.exchange
        connection.sent_ns, connection.unsent = refused.sent_ns, refused.unsent

    def _drop(self, connection: OpenConnection) -> None:
        if connection.is_writing:
            self._urgent_steps -= 1
        connection.node.new_connections -= connection.is_new
        if connection in connection.node.idle:
            connection.node.idle.remove(connection)
        del self._connections[connection.fd]
        self._watch.remove(connection.fd)
        connection.socket.close()


def _open_timestamp_socket() -> Any:
    """A socket that asks for arrival times; None if the system does not record them."""
    opened = _Socket(socket.AF_INET, socket.SOCK_DGRAM)
    try:
        if TIME_BYTES:
            opened.setsockopt(socket.SOL_SOCKET, _SO_TIMESTAMPNS, 1)
            return opened
    except OSError:
        pass
    opened.close()
    return None


def _failure_code(error: OSError) -> str:
    codes: dict[type[OSError], str] = {
        TimeoutError: "timeout",
        ConnectionResetError: "connection_reset",
        BrokenPipeError: "connection_reset",
        ConnectionRefusedError: "connection_refused",
        socket.gaierror: "unknown_host",
    }
    return codes.get(type(error), "network_error")


# The size of the message with the arrival time of data; 0 on systems that do not record it.
TIME_BYTES = socket.CMSG_SPACE(16) if sys.platform == "linux" else 0


class Node:
    __slots__ = ("addresses", "idle", "new_connections", "protocol", "waiting")

    def __init__(self, protocol: WireProtocol) -> None:
        self.protocol = protocol
        self.idle: list[OpenConnection] = []
        self.new_connections = 0  # without an answer yet
        # Operations that wait for a connection, and since when.
        self.waiting: deque[tuple[Exchange, Any, int]] = deque()
        # The host may have several, such as 127.0.0.1 and ::1; often the node listens at only one.
        self.addresses: Sequence[tuple[int, Any]] = ()


class OpenConnection:
    """A socket with its protocol's state and the request in flight."""

    __slots__ = (
        "exchange",
        "fd",
        "has_connected",
        "is_new",
        "is_writing",
        "node",
        "other_addresses",
        "receive",
        "send",
        "sent_ns",
        "socket",
        "state",
        "unsent",
    )

    def __init__(self, node: Node, opened: Any, addresses: Sequence[tuple[int, Any]]) -> None:
        self.node = node
        self.socket = opened
        self.fd: int = opened.fileno()
        self.send = opened.send
        self.receive = opened.recvmsg if TIME_BYTES else _without_time(opened.recv)
        self.state: Connection = node.protocol.connection()
        self.exchange: Exchange | None = None
        self.other_addresses = addresses  # to try if this one refuses
        self.has_connected = False
        self.is_new = True
        self.is_writing = True  # not connected yet, or has `unsent` data
        self.unsent: bytes | memoryview = b""
        self.sent_ns = 0


def _without_time(receive: Callable[[int], bytes]) -> Callable[[int, int], tuple[Any, ...]]:
    """A `recv` that is called like `recvmsg`, which Windows does not have."""
    return lambda size, _: (receive(size), (), 0, None)


# --------------------------------------------------------------------------------------------------
# Which sockets can be read or written: epoll on Linux, select elsewhere.

_READ, _WRITE = 1, 4


def make_watch(fds: Iterable[int]) -> EpollWatch | SelectWatch:
    """An `EpollWatch` if the system has epoll; `fds` are watched beside the sockets."""
    try:
        epoll: Any = gevent.monkey.get_original("select", "epoll")
    except AttributeError:
        return SelectWatch(fds)
    return EpollWatch(fds, epoll())


class EpollWatch:
    """Watches any number of sockets, by their file descriptors.

    `select` with `reads` and `writes` wakes up for any of them.
    """

    def __init__(self, fds: Iterable[int], epoll: Any) -> None:
        self._epoll = epoll
        self._poll = epoll.poll
        self.reads: list[int] = [*fds, epoll.fileno()]
        self.writes: list[int] = []

    def add(self, fd: int) -> None:
        """Watches a new socket, which can be written once it has connected."""
        self._epoll.register(fd, _WRITE)

    def read(self, fd: int) -> None:
        """From now on waits for data from this socket."""
        self._epoll.modify(fd, _READ)

    def write(self, fd: int) -> None:
        """From now on waits until this socket can take more data."""
        self._epoll.modify(fd, _WRITE)

    def remove(self, fd: int) -> None:
        """Must be called before the socket is closed."""
        self._epoll.unregister(fd)

    def ready(self) -> list[tuple[int, int]]:
        """The sockets that can be read or written now; the second number is epoll's."""
        events: list[tuple[int, int]] = self._poll(0)
        return events

    def close(self) -> None:
        self._epoll.close()


class SelectWatch:
    """As `EpollWatch`, on systems without epoll; it takes at most `MAX_CONNECTIONS` on Windows."""

    def __init__(self, fds: Iterable[int]) -> None:
        self._others = frozenset(fds)
        self.reads = [*fds]
        self.writes: list[int] = []

    def add(self, fd: int) -> None:
        self.writes.append(fd)

    def read(self, fd: int) -> None:
        self.writes.remove(fd)
        self.reads.append(fd)

    def write(self, fd: int) -> None:
        self.reads.remove(fd)
        self.writes.append(fd)

    def remove(self, fd: int) -> None:
        (self.writes if fd in self.writes else self.reads).remove(fd)

    def ready(self) -> list[tuple[int, int]]:
        readable, writable, _ = select(self.reads, self.writes, (), 0)
        return [(fd, 0) for fd in (*readable, *writable) if fd not in self._others]

    def close(self) -> None:
        pass


# --------------------------------------------------------------------------------------------------
# Executes the operations of a `Driver`, which blocks, in greenlets.

# How often the drivers' greenlets have their turn while one of them has work: the resolution of
# their timers. Idle turns would add to the generator's wait for a core, which counts as lag.
DRIVER_TURN_NS = NS_PER_MS


class GreenletClient(Client):
    """The client of an engine that has a `Driver`: a greenlet for each request in flight."""

    def __init__(self, driver: Driver, token: str | None = None) -> None:
        super().__init__()
        self._driver, self._token = driver, token
        self._followers: dict[str, Driver] = {}  # those that serve reads, by their target
        self._workers: list[Greenlet] = []
        self._open: set[Exchange] = set()
        # The worker that became idle last gets the next request: its stack may still be in caches.
        self._idle: list[SimpleQueue[Callable[[], None]]] = []
        self._is_closed = False

    def unfinished(self) -> list[Exchange]:
        return [*self._open]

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
        self._open.add(exchange)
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

    def _take_turn(self) -> None:
        has_busy_workers = len(self._idle) < len(self._workers)
        self._others.turn_ns = DRIVER_TURN_NS if has_busy_workers else TURN_NS
        super()._take_turn()

    def _work(self, tasks: SimpleQueue[Callable[[], None]]) -> None:
        while not self._is_closed:  # a library can swallow the kill, as seen with PyMongo
            tasks.get()()
            self._idle.append(tasks)

    def _carry_out_all(self, exchange: Exchange) -> None:
        operation = exchange.begin()
        while operation is not None:
            operation = exchange.advance(self._carry_out(operation))
        self._open.remove(exchange)
        self._end(exchange, now_ns())

    def _carry_out(self, operation: Any) -> Any:
        try:
            return self._driver_of(operation).ask(operation)
        except Exception as error:  # noqa: BLE001 - the recorder counts it
            return error

    def _driver_of(self, operation: Any) -> Any:
        if type(operation) is not Read or (node := operation.node) is None:
            return self._driver
        if node not in self._followers:
            self._followers[node] = type(self._driver)(node, self._token)
        return self._followers[node]

    def _receive(self) -> None:
        """Does nothing: the workers receive their answers."""


# --------------------------------------------------------------------------------------------------
# Executes the operations of a `PollableDriver` in the greenlet that sends them.

# `select` takes at most 512 sockets on Windows, and elsewhere only those with small numbers.
MAX_POLLED = 500
MAX_POLLED_FD = sys.maxsize if sys.platform == "win32" else 1023
# A plain number, since combining flags takes a microsecond. Only Linux uses it.
_PEEK = int(socket.MSG_PEEK | getattr(socket, "MSG_DONTWAIT", 0))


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
        if exchange.asks_leader:  # such a function must stay in the greenlet that began it
            self.without_arrival_time += 1
            super().send(exchange)
            return
        self.in_flight += 1
        self._open.add(exchange)
        exchange.start_ns = now_ns()
        self._continue(exchange, exchange.begin())

    def _continue(self, exchange: Exchange, operation: Any, arrived_ns: int = 0) -> None:
        """Sends the next operation of a request, or ends it if there is none."""
        if operation is None:
            self._open.remove(exchange)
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

    def _take_turn(self) -> None:
        """Runs the other greenlets, and ends requests that have timed out."""
        super()._take_turn()
        late_ns = now_ns() - self._timeout_ns
        for fd in [fd for fd, sent in self._polled.items() if sent[-1] <= late_ns]:
            exchange, _, driver, connection, _ = self._polled.pop(fd)
            self._continue(exchange, exchange.advance(driver.time_out(connection)))
        self._send_waiting()


class _BorrowedSocket(_Socket):  # type: ignore[misc]
    """Another object's socket, which this one never closes."""

    def __del__(self) -> None:
        self.detach()


class ArrivalTimes:
    """Tells when data arrived at sockets that a client library reads."""

    def __init__(self) -> None:
        self._timestamp_socket = _open_timestamp_socket()
        self.are_recorded = self._timestamp_socket is not None
        self._sockets: dict[int, Any] = {}
        self._owners: dict[int, object] = {}
        self._buffers = (bytearray(_READ_BYTES),)

    def watch(self, fd: int, owner: object) -> None:
        """Must be called before a request is sent. A new owner means that `fd` is a new socket."""
        if self._owners.get(fd) is owner or not self.are_recorded:
            return
        self._owners[fd] = owner
        self._sockets.pop(fd, None)
        with suppress(OSError):
            borrowed = _BorrowedSocket(fileno=fd)
            borrowed.setsockopt(socket.SOL_SOCKET, _SO_TIMESTAMPNS, 1)
            self._sockets[fd] = borrowed

    def of_unread(self, fd: int, sent_ns: int) -> int:
        """When the last unread data arrived; 0 if that is unknown, as on a Unix socket."""
        if (borrowed := self._sockets.get(fd)) is None:
            return 0
        try:
            _, messages, _, _ = borrowed.recvmsg_into(self._buffers, TIME_BYTES, _PEEK)
        except OSError:
            return 0  # the library finds the connection closed
        if not messages:
            return 0
        seconds, rest_ns = _unpack_time(messages[0][2])
        age_ns: int = time.time_ns() - seconds * NS_PER_S - rest_ns
        arrived_ns = now_ns() - age_ns
        # The arrival time is wrong if the system's clock was set just now.
        return arrived_ns if age_ns >= 0 and arrived_ns >= sent_ns else 0

    def close(self) -> None:
        self._sockets.clear()
        self._owners.clear()
        if self._timestamp_socket is not None:
            self._timestamp_socket.close()


def open_client(
    engine: str, target: str, token: str | None = None, timeout_s: float = CLIENT_TIMEOUT_S
) -> Client:
    """The client of an engine, not connected yet; a `Driver` ignores `timeout_s`."""
    client_class = client_of(engine)
    if issubclass(client_class, WireProtocol):
        return SocketClient(client_class, target, token, timeout_s=timeout_s)
    if issubclass(client_class, PollableDriver):
        return PollingClient(client_class(target, token), token)
    return GreenletClient(client_class(target, token), token)
