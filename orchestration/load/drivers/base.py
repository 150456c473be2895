"""The interface of the engines' clients, with HTTP/1.1 and a connection pool to build them on.

Each engine's module in this folder has a class `CLIENT`, of one of two kinds. A `WireProtocol` only
turns operations into bytes and bytes into outcomes; the load generator sends and receives them, for
all connections in one loop. A `Driver` wraps a client library and blocks until it has a response,
which costs the load generator more CPU time, unless it is a `PollableDriver`.
"""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections import deque
from contextlib import suppress
from importlib import import_module
from queue import Empty, LifoQueue
from typing import TYPE_CHECKING, Any, ClassVar, Final, Generic, NamedTuple, Protocol, TypeVar
from urllib.parse import urlsplit

import httptools

from orchestration.load.contract.passwords import has_password

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping, Sequence
    from urllib.parse import SplitResult


UNDER_ACKNOWLEDGED = "under_acknowledged"


class Write(NamedTuple):
    """Sets a key's value; a store with idempotency keys applies a write and its retries once."""

    key: str
    value: str
    idempotency_key: str | None = None


class Read(NamedTuple):
    """Reads a key; the outcome is its value, or None if the key does not exist.

    Attributes:
        linearizable: if false, the value may be stale: it is the one that the node has.
        node: the target to read from, one of `followers`; None is the leader.
    """

    key: str
    linearizable: bool = False
    node: str | None = None


class Delete(NamedTuple):
    """Removes a key, present or not."""

    key: str


class Committed(NamedTuple):
    """The outcome of a write or a delete that the write quorum has acknowledged.

    Attributes:
        acks: how many followers had acknowledged it; None if the engine does not report that.
        position: its log position, such as (epoch, seq); it grows with each write. None as above.
    """

    acks: int | None
    position: tuple[int, ...] | None


class DriverError(Exception):
    """An operation that did not succeed.

    Attributes:
        code: the short name under which results count it, such as ``timeout``.
        definite: true if it had no effect; false if it may have had one, as after a timeout.
        detail: the engine's message, if any.
    """

    def __init__(self, code: str, *, definite: bool, detail: str = "") -> None:
        super().__init__(code)
        self.code = code
        self.definite = definite
        self.detail = detail

    def __repr__(self) -> str:
        """What Locust's table of failures shows."""
        return f"{self.code}: {'had no effect' if self.definite else 'may have taken effect'}"


class UnderAcknowledgedError(DriverError):
    """The leader has the write, but fewer followers acknowledged it than the write quorum.

    Clients may read the write, but a failover may lose it, so its outcome is not definite.
    """

    def __init__(self, acks: int | None = None, asked: int | None = None) -> None:
        has_counts = acks is not None and asked is not None
        received = f"{acks} of {asked}" if has_counts else "too few"
        detail = f"{received} acknowledgments arrived before the timeout"
        super().__init__(UNDER_ACKNOWLEDGED, definite=False, detail=detail)


class Driver(ABC):
    """A client that wraps a library; all greenlets share one.

    The constructor opens no connection. A driver never retries: that would write twice, and hide
    the failure from the measurement.
    """

    @abstractmethod
    def __init__(self, target: str, token: str | None = None) -> None:
        """Parses the URL of a node; a ValueError has an example of a valid one."""

    @abstractmethod
    def prepare(self, write_quorum: int | None) -> None:
        """As `WireProtocol.prepare`."""

    @abstractmethod
    def ask(self, operation: Any) -> Any:
        """Executes an operation; returns its outcome, or raises its DriverError."""

    @abstractmethod
    def followers(self) -> list[str]:
        """The targets of the nodes that the leader replicates to."""

    @abstractmethod
    def close(self) -> None: ...


class Connection(Protocol):
    """The state of one connection, without its socket.

    Operations may be pipelined; their outcomes come in the same order.
    """

    is_open: bool
    """Whether the connection can be used again once all its operations have an outcome."""

    def send(self, operation: Any) -> bytes:
        """The bytes that request an operation."""

    def receive(self, data: bytes) -> list[Any]:
        """The outcomes that these bytes complete: any number of results and DriverErrors.

        Empty data mean that the server has closed the connection. Operations that still have no
        outcome may or may not have taken effect.
        """


class WireProtocol(ABC):
    """The protocol of one node, without I/O."""

    address: tuple[str, int]
    """Host and port."""

    @abstractmethod
    def __init__(self, target: str, token: str | None = None) -> None:
        """Parses the URL of a node; a ValueError has an example of a valid one."""

    @abstractmethod
    def connection(self) -> Connection:
        """The state of a new connection."""

    def ready(self, operation: Any) -> Any:
        """Encodes an operation ahead of time; `Connection.send` takes the result, too.

        Encoding several requests in a row, before they are due, takes a fraction of the time that
        it takes to encode each just before it is sent.
        """
        return operation

    @abstractmethod
    def prepare(self, ask: Callable[[Any], Any], write_quorum: int | None) -> None:
        """Called before the first operation, in every load process.

        Args:
            ask: executes an operation on this node.
            write_quorum: how many followers each write waits for. Depending on the engine, the
                leader gets this setting, or each write has it. None changes nothing.

        Raises:
            ValueError: the target is not the leader, or cannot have this write quorum.
        """

    @abstractmethod
    def followers(self, ask: Callable[[Any], Any]) -> list[str]:
        """The targets of the nodes that the leader replicates to."""

    def write_many(self, values: Mapping[str, str]) -> Sequence[Any]:
        """The operations that write these values by key; an engine with batches needs only one."""
        return [Write(key, value) for key, value in values.items()]


def parse_target(
    target: str, schemes: Collection[str], example: str
) -> tuple[SplitResult, tuple[str, int]]:
    """Return the parts of a node's URL, and its host and port; the default is the example's port.

    A URL with a password is refused: the password comes as the token.
    """
    if has_password(target):
        raise ValueError(f"The URL contains a password. Use the form {example}, without it")
    parts = urlsplit(target)
    if parts.scheme not in schemes or not parts.hostname:
        raise ValueError(
            f"The URL is not valid for this engine. Use the form {example}, without a password"
        )
    return parts, (parts.hostname, parts.port or urlsplit(example).port or 0)


def client_of(engine: str) -> type[Driver | WireProtocol]:
    """The `CLIENT` of a module: "etcd" is one of this folder, "my.engine" one from elsewhere."""
    try:
        module = import_module(engine if "." in engine else f"{__package__}.{engine}")
        client_class: type[Driver | WireProtocol] = module.CLIENT
    except (ImportError, AttributeError) as error:
        raise ValueError(
            f"--engine {engine}: cannot load a client with this name ({error})"
        ) from error
    return client_class


# --------------------------------------------------------------------------------------------------
# HTTP/1.1 without I/O.

HTTP_OK = 200
_BODY_LENGTHS = frozenset({b"content-length", b"transfer-encoding"})
# The headers of successful answers that were parsed before, with the length of the body. Most
# answers repeat one of them, and looking it up takes a tenth of the time of parsing.
_KNOWN_HEADS: dict[bytes, int] = {}
_MAX_KNOWN_HEADS = 1000


class Encoded(NamedTuple):
    operation: Any
    request: bytes


class HttpConnection:
    """Matches answers to operations; the parser calls the methods that begin with `on_`.

    ``request`` and ``outcome`` are the methods of `HttpProtocol`.
    """

    def __init__(
        self, request: Callable[[Any], bytes], outcome: Callable[[Any, int, bytes], Any]
    ) -> None:
        self.is_open = True
        self._request, self._outcome = request, outcome
        self._asked: deque[Any] = deque()
        self._answers: list[tuple[int, bytes]] = []
        self._parser = httptools.HttpResponseParser(self)
        self._body = b""
        self._has_begun = self._has_head = self._has_length = False

    def send(self, operation: Any) -> bytes:
        if type(operation) is Encoded:
            operation, data = operation
        else:
            data = self._request(operation)
        self._asked.append(operation)
        return data

    def receive(self, data: bytes) -> list[Any]:
        is_only_answer = not self._has_begun and len(self._asked) == 1
        head, _, body = data.partition(b"\r\n\r\n")
        if is_only_answer and _KNOWN_HEADS.get(head) == len(body):
            return [self._outcome(self._asked.popleft(), HTTP_OK, body)]
        answers = self._parse(data)
        if answers is None or len(answers) > len(self._asked):
            # Answers can no longer be matched to operations.
            self.is_open = False
            outcomes: list[Any] = [DriverError("bad_reply", definite=False) for _ in self._asked]
            self._asked.clear()
            return outcomes
        if is_only_answer and self.is_open and answers == [(HTTP_OK, body)]:
            if len(_KNOWN_HEADS) >= _MAX_KNOWN_HEADS:
                _KNOWN_HEADS.clear()
            _KNOWN_HEADS[head] = len(body)
        return [self._outcome(self._asked.popleft(), status, body) for status, body in answers]

    def _parse(self, data: bytes) -> list[tuple[int, bytes]] | None:
        """The status and body of each answer that these bytes complete; None if one is invalid."""
        if data:
            try:
                self._parser.feed_data(data)
            except (httptools.HttpParserError, httptools.HttpParserUpgrade):
                return None
        else:
            self._end()
            if self._has_begun:
                return None
        answers, self._answers = self._answers, []
        return answers

    def on_message_begin(self) -> None:
        self._has_begun = True

    def on_header(self, name: bytes, _value: bytes) -> None:
        if name.lower() in _BODY_LENGTHS:
            self._has_length = True

    def on_headers_complete(self) -> None:
        self._has_head = True

    def on_body(self, data: bytes) -> None:
        self._body += data

    def on_message_complete(self) -> None:
        """Keeps the answer, unless it is an interim one (1xx)."""
        status = self._parser.get_status_code()
        if status >= HTTP_OK:
            self._answers.append((status, self._body))
            self._has_begun = False
            if not self._parser.should_keep_alive():
                self.is_open = False
        self._body, self._has_head, self._has_length = b"", False, False

    def _end(self) -> None:
        """The end of the connection also ends an answer without a length."""
        self.is_open = False
        if self._has_head and not self._has_length:
            self.on_message_complete()


class HttpProtocol(WireProtocol):
    """A node at a URL like http://host:port."""

    example: ClassVar[str]
    default_port: ClassVar[int]
    authorization: ClassVar[str] = "{}"

    def __init__(self, target: str, token: str | None = None) -> None:
        parts = urlsplit(target)
        if parts.scheme != "http" or not parts.hostname:
            raise ValueError(f"{target!r} is not a valid node URL. Use the form {self.example}")
        self.address = (parts.hostname, parts.port or self.default_port)
        self._target = target
        self._prefix = parts.path.rstrip("/")
        login = f"Authorization: {self.authorization.format(token)}\r\n" if token else ""
        self._head = f" HTTP/1.1\r\nHost: {parts.netloc}\r\n{login}"

    def connection(self) -> HttpConnection:
        return HttpConnection(self.request, self.outcome)

    def ready(self, operation: Any) -> Encoded:
        return Encoded(operation, self.request(operation))

    @abstractmethod
    def request(self, operation: Any) -> bytes: ...

    @staticmethod
    @abstractmethod
    def outcome(operation: Any, status: int, body: bytes) -> Any:
        """The result of an operation or its DriverError, from the answer's status and body."""


# --------------------------------------------------------------------------------------------------
# A pool for client libraries, with a connection for each request in flight. It takes about half
# of the connections that the server has free, and leaves the rest to other clients.

# Opened before the load begins, since a login takes longer than a write.
CONNECTIONS = 16
# How often a request that waits for a connection checks whether the pool may open another one.
POLL_S = 0.1

C = TypeVar("C")


class PooledDriver(Driver, Generic[C]):
    """A pool of connections to one server; the one used last is used next."""

    follower_noun: ClassVar[str] = "replica"
    _free: float = math.inf
    """How many more connections the server would accept, when this pool last opened one."""

    def __init__(self, target: str, token: str | None = None) -> None:
        self._target, self._password = target, token
        self._idle: LifoQueue[C] = LifoQueue()
        self._open: set[C] = set()

    @abstractmethod
    def _connect(self) -> C:
        """Opens a connection and updates `_free`; raises a DriverError if that fails."""

    @abstractmethod
    def _disconnect(self, connection: C) -> None:
        """Closes a connection; it may be closed already."""

    @abstractmethod
    def _is_replica(self, connection: C) -> bool: ...

    @abstractmethod
    def _carry_out(self, connection: C, operation: Any) -> Any:
        """Returns the outcome or a DriverError; raises if the connection cannot be used again."""

    def prepare(self, write_quorum: int | None) -> None:
        """Opens connections; refuses a replica. The write quorum is a setting of the server."""
        del write_quorum
        taken = [self._take()]
        is_replica = self._is_replica(taken[0])
        while len(taken) < CONNECTIONS and not self._is_full():
            taken.append(self._take())
        for connection in taken:
            self._idle.put(connection)
        if is_replica:
            raise ValueError(
                f"{self._target} is a {self.follower_noun}. Pass the URL of the primary with --host"
            )

    def ask(self, operation: Any) -> Any:
        return self.ask_on(self._take(), operation)

    def ask_on(self, connection: C, operation: Any) -> Any:
        """As `ask`, on a connection that was taken from the pool; gives the connection back."""
        try:
            outcome = self._carry_out(connection, operation)
        except BaseException:
            self._drop(connection)  # else a late answer would go to the next operation
            raise
        self._idle.put(connection)
        if isinstance(outcome, DriverError):
            raise outcome
        return outcome

    def close(self) -> None:
        self._idle = LifoQueue()
        for connection in [*self._open]:
            self._drop(connection)

    def followers(self) -> list[str]:
        """Empty: a primary does not know at which addresses clients reach its replicas."""
        return []

    def _is_full(self) -> bool:
        """Whether the pool has as many connections as the server has free, such as 5 of 10."""
        return 0 < len(self._open) >= self._free

    def _take(self) -> C:
        """An idle connection, or a new one; waits for one if the pool is full."""
        while True:
            with suppress(Empty):
                return self._idle.get(timeout=POLL_S if self._is_full() else 0)
            if not self._is_full():
                connection = self._connect()
                self._open.add(connection)
                return connection

    def _drop(self, connection: C) -> None:
        self._open.discard(connection)
        self._disconnect(connection)


PENDING: Final = object()
"""Stands for the outcome of an operation whose response is incomplete."""
# A value of this many characters fits into an empty socket buffer, so sending it does not block.
MAX_POLLED_VALUE = 2_000


class PollableDriver(PooledDriver[C]):
    """A pool whose library can send an operation in one call, and read its response in another.

    The load generator then waits for all connections at once, and needs no greenlet per request.
    It takes a connection, calls `send`, and then `poll` whenever the socket is readable.
    Both raise if the connection is lost, and remove it from the pool.
    """

    response_timeout_s: ClassVar[float] = math.inf

    @abstractmethod
    def fileno(self, connection: C) -> int: ...

    @abstractmethod
    def _send(self, connection: C, operation: Any) -> None: ...

    @abstractmethod
    def _receive(self, connection: C, operation: Any) -> Any:
        """As `_carry_out`, for an operation that was sent; it may also return `PENDING`."""

    def can_poll(self, operation: Any) -> bool:
        """Whether `send` and `poll` execute this operation without blocking."""
        return type(operation) is not Write or len(str(operation.value)) <= MAX_POLLED_VALUE

    def is_exhausted(self) -> bool:
        """Whether an operation would have to wait for another one's connection."""
        return self._idle.empty() and self._is_full()

    def take(self) -> C:
        """An idle connection or a new one; blocks until it has one."""
        return self._take()

    def take_idle(self) -> C | None:
        try:
            return self._idle.get_nowait()
        except Empty:
            return None

    def send(self, connection: C, operation: Any) -> None:
        try:
            self._send(connection, operation)
        except BaseException:
            self._drop(connection)
            raise

    def poll(self, connection: C, operation: Any) -> Any:
        """Returns `PENDING`; or the outcome or a DriverError, and gives the connection back."""
        try:
            outcome = self._receive(connection, operation)
        except BaseException:
            self._drop(connection)
            raise
        if outcome is not PENDING:
            self._idle.put(connection)
        return outcome

    def time_out(self, connection: C) -> DriverError:
        """Gives up a connection that has not responded within `response_timeout_s`."""
        self._drop(connection)
        detail = f"The server did not respond within {self.response_timeout_s:g} s"
        return DriverError("connection_lost", definite=False, detail=detail)
