"""Sends requests over sockets that never block, and times their answers.

Invariant: a request in flight is either on exactly one connection or in the queue of one node, and
it ends exactly once. An operation is never sent twice. A network failure is definite only if the
connection was never established.
"""

import socket
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import gevent
import gevent.monkey

from orchestration.load.contract.plan import CLIENT_TIMEOUT_S
from orchestration.load.drivers.base import Connection, DriverError, Read, WireProtocol, client_of
from orchestration.load.drivers.pool import PollableDriver
from orchestration.load.drivers.tls import TlsConnection
from orchestration.load.sending.arrival_times import (
    READ_BYTES,
    SO_TIMESTAMPNS,
    TIME_BYTES,
    open_timestamp_socket,
    unpack_time,
)
from orchestration.load.sending.client import (
    NS_PER_MS,
    NS_PER_S,
    Client,
    Exchange,
    now_ns,
)
from orchestration.load.sending.driver_clients import GreenletClient, PollingClient
from orchestration.load.sending.watches import MAX_CONNECTIONS, make_watch

_Socket: Any = gevent.monkey.get_original("socket", "socket")
_find_addresses: Any = gevent.monkey.get_original("socket", "getaddrinfo")
# Connections to one node without an answer yet. While a node is busy, its system queues them, and
# drops those beyond a limit. They are tried again after 1 s and 3 s: then a store that was busy for
# a moment would seem to be late by seconds.
MAX_NEW_CONNECTIONS = 500

TIMEOUT_CHECK_NS = 100 * NS_PER_MS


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
        self._write_quorum: int | None = None
        self._nodes: dict[str, Node] = {}
        self._watch = make_watch(self._others.fds)
        self._reads, self._writes = self._watch.reads, self._watch.writes
        self._connections: dict[int, OpenConnection] = {}
        self._next_check_ns = 0
        # Linux records arrival times while at least one socket asks for them.
        self._timestamp_socket = open_timestamp_socket()
        self.has_arrival_times = self._timestamp_socket is not None

    def unfinished(self) -> list[Exchange]:
        sent = [connection.exchange for connection in self._connections.values()]
        waiting = [exchange for node in self._all_nodes() for exchange, _, _ in node.waiting]
        return [exchange for exchange in sent if exchange is not None] + waiting

    def prepare(self, write_quorum: int | None) -> None:
        self._leader.protocol.prepare(self.ask, write_quorum)
        self._write_quorum = write_quorum

    def prepare_for_faults(self, write_quorum: int | None) -> None:
        self.prepare(None)
        if write_quorum is not None:
            self.change_quorum(write_quorum)

    def change_quorum(self, write_quorum: int) -> bool:
        self._leader.protocol.set_write_quorum(write_quorum)
        self._write_quorum = write_quorum
        return True

    def leader_quorum(self) -> int | None:
        return self._leader.protocol.leader_quorum(self.ask)

    def followers(self) -> list[str]:
        return self._leader.protocol.followers(self.ask)

    def lead(self, target: str) -> bool:
        if self._protocol(target).address == self._leader.protocol.address:
            return False
        leader = self._node(target)
        if self._write_quorum is not None:
            leader.protocol.set_write_quorum(self._write_quorum)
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
            exchange.queued_behind = len(self._connections)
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
        """Begins to connect to the first of these addresses for which a socket can be opened."""
        try:
            if not addresses:
                resolved = _find_addresses(*node.protocol.address, type=socket.SOCK_STREAM)
                addresses = node.addresses = [
                    (family, address) for family, _, _, _, address in resolved
                ]
            (family, address), *others = addresses
            opened = _Socket(family, socket.SOCK_STREAM)
        except OSError as error:
            if len(addresses) > 1:  # a kernel may lack IPv6, for example
                return self._connect(node, addresses[1:])
            raise DriverError(_failure_code(error), definite=True) from error
        opened.setblocking(False)  # noqa: FBT003 - Python's function
        opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self._timestamp_socket is not None:
            opened.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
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
            data, messages, _, _ = connection.receive(READ_BYTES, TIME_BYTES)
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
            seconds, rest_ns = unpack_time(messages[0][2])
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

    def _let_others_run(self) -> None:
        """Runs the other greenlets, and ends requests that have timed out."""
        super()._let_others_run()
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
            # The operation was not sent, so it had no effect.
            code = "connect_timeout" if code == "timeout" else code
            error = DriverError(code, definite=True)
            if others and code != "connect_timeout":
                try:
                    self._try_next(connection, others)
                except DriverError as next_error:
                    error = next_error
                else:
                    return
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


def _failure_code(error: OSError) -> str:
    codes: dict[type[OSError], str] = {
        TimeoutError: "timeout",
        ConnectionResetError: "connection_reset",
        BrokenPipeError: "connection_reset",
        ConnectionRefusedError: "connection_refused",
        socket.gaierror: "unknown_host",
    }
    return codes.get(type(error), "network_error")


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
