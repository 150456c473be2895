"""The client of Valkey and Redis: writes commands and reads replies in their protocol, RESP.

A write is a SET and then, on the same connection, a WAIT for k replicas. They are not a transaction
(MULTI), in which WAIT would not wait. With ``?wait=aof`` in the URL, WAITAOF takes the place of
WAIT: it waits until the primary and k replicas have synced their append-only files.

Both can wait longer than replication takes (seen with Valkey 9.1). WAIT may wait until the next
write: a replica's system seems to hold back the acknowledgment until the replica sends more.
WAITAOF may wait for a second: a replica acknowledges before it has synced (``beforeSleep`` in its
source), and again only when it is asked, or once a second (``replicationCron``).
"""

from collections import deque
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple
from urllib.parse import unquote

from orchestration.load.connections.valkey import (
    TLS_SCHEMES,
    WAIT_TIMEOUT_MS,
    parameters_of,
    tls_context,
)
from orchestration.load.contract.workload import PREFIX
from orchestration.load.drivers.base import (
    Committed,
    Delete,
    DriverError,
    Read,
    UnderAcknowledgedError,
    WireProtocol,
    Write,
    parse_target,
)
from orchestration.load.drivers.tls import TlsConnection


class Command(NamedTuple):
    """A command other than reads, writes and deletes; its outcome is the reply."""

    words: tuple[str, ...]


_ROLE = Command(("ROLE",))


class ValkeyProtocol(WireProtocol):
    """One node, at a URL like valkey://host:port."""

    def __init__(self, target: str, token: str | None = None) -> None:
        parts, self.address = parse_target(
            target, ("redis", "valkey", *TLS_SCHEMES), "valkey://host:6379"
        )
        user = [unquote(parts.username)] if parts.username else []
        # These commands come first on each connection.
        self.opening = [("AUTH", *user, token)] if token else []
        self._database = parameters_of(parts.query).get("db") or parts.path.strip("/")
        if self._database:
            self.opening.append(("SELECT", self._database))
        self.syncs = parameters_of(parts.query).get("wait", "").lower() == "aof"
        self._tls = tls_context(parts.query) if parts.scheme in TLS_SCHEMES else None
        self.set_write_quorum(0)
        self._target = target
        self._parts, self._login = parts, f"{parts.username}@" if parts.username else ""

    def connection(self) -> ValkeyConnection | TlsConnection:
        plain = ValkeyConnection(self)
        return TlsConnection(plain, self._tls, self.address[0]) if self._tls else plain

    def prepare(self, ask: Callable[[Any], Any], write_quorum: int | None) -> None:
        """Refuses a replica; `write_quorum` is how many replicas each write waits for."""
        if self._database:
            # Lowercase distinguishes it from the opening commands, whose replies are ignored. If it
            # fails, nothing is written: a connection whose SELECT failed uses database 0.
            ask(Command(("select", self._database)))
        role, _, receivers, *_ = ask(_ROLE)
        if role != b"master":
            raise ValueError(
                f"{self._target} is a replica. Pass the URL of the primary with --host"
            )
        if write_quorum is None:
            return
        replicas = _replicas(receivers)
        if write_quorum > len(replicas):
            raise ValueError(
                f"The write quorum {write_quorum} exceeds the number of replicas of "
                f"{self._target} ({len(replicas)}). Choose a smaller quorum"
            )
        self.set_write_quorum(write_quorum)

    def followers(self, ask: Callable[[Any], Any]) -> list[str]:
        """The URLs of the connected replicas, with the primary's user and parameters."""
        return [
            self._parts._replace(
                netloc=f"{self._login}{f'[{host}]' if ':' in host else host}:{port}"
            ).geturl()
            for host, port in _replicas(ask(_ROLE)[2])
        ]

    def set_write_quorum(self, write_quorum: int) -> None:
        self.write_quorum = write_quorum
        command = ("WAITAOF", "1") if self.syncs else ("WAIT",)
        self.wait = _encoded(*command, str(write_quorum), str(WAIT_TIMEOUT_MS))


class ValkeyConnection:
    """Matches replies to commands by their order."""

    def __init__(self, protocol: ValkeyProtocol) -> None:
        self.is_open = True
        self._protocol = protocol
        self._unread = bytearray()
        # The commands without a reply yet; for a WAIT its number of replicas.
        self._sent: deque[str | int] = deque()
        self._write_reply: Any = None
        self._waiting = 0
        self._is_new = True

    def send(self, operation: Any) -> bytes:
        match operation:
            case Write():
                data = self._command("SET", PREFIX + operation.key, operation.value) + self._wait()
            case Delete():
                data = self._command("DEL", PREFIX + operation.key) + self._wait()
            case Read(linearizable=True):
                detail = "this engine does not support linearizable reads"
                raise DriverError("not_linearizable", definite=True, detail=detail)
            case Read():
                data = self._command("GET", PREFIX + operation.key)
            case _:
                data = self._command(*operation.words)
        self._waiting += 1
        return data

    def receive(self, data: bytes) -> list[Any]:
        self._unread += data
        outcomes: list[Any] = []
        try:
            for reply in self._replies():
                self._take(reply, outcomes)
        except ValueError, IndexError:
            # Replies can no longer be matched to commands.
            self.is_open = False
            outcomes = [DriverError("bad_reply", definite=False) for _ in range(self._waiting)]
        self._waiting -= len(outcomes)
        return outcomes

    def _command(self, *words: str) -> bytes:
        opening = b""
        if self._is_new:
            self._is_new = False
            for command in self._protocol.opening:
                opening += self._command(*command)
        self._sent.append(words[0])
        return opening + _encoded(*words)

    def _wait(self) -> bytes:
        self._sent.append(self._protocol.write_quorum)
        return self._protocol.wait

    def _replies(self) -> Iterator[Any]:
        offset = 0
        while (parsed := _parse(self._unread, offset)) is not None:
            reply, offset = parsed
            yield reply
        del self._unread[:offset]

    def _take(self, reply: Any, outcomes: list[Any]) -> None:
        match self._sent.popleft():
            case "AUTH" | "SELECT":
                pass  # a failed AUTH also fails the next command; `prepare` has tried the SELECT
            case "SET" | "DEL":
                self._write_reply = reply
            case int(write_quorum):
                outcomes.append(_written(self._write_reply, reply, write_quorum))
            case "GET" if isinstance(reply, bytes):
                outcomes.append(reply.decode())
            case _:
                outcomes.append(reply)


def _replicas(receivers: list[list[bytes]]) -> list[tuple[str, str]]:
    """Hosts and ports from ROLE. A client that only reads the replication stream has the port 0."""
    return [(host.decode(), port.decode()) for host, port, _ in receivers if int(port)]


def _written(reply: Any, acks: Any, write_quorum: int) -> Committed | DriverError:
    """The outcome of a write, by the replies to its SET or DEL and to the WAIT after it."""
    if isinstance(reply, DriverError):
        return reply
    if isinstance(acks, DriverError):
        return DriverError(acks.code, definite=False, detail=acks.detail)
    if isinstance(acks, list):  # WAITAOF: whether the primary has synced, and how many replicas
        is_synced, acks = acks
        if not is_synced:
            return UnderAcknowledgedError()
    if not isinstance(acks, int):
        raise ValueError(f"unexpected reply to WAIT: {acks!r}")  # noqa: TRY004 - as for bad RESP
    if acks < write_quorum:
        return UnderAcknowledgedError(acks, write_quorum)
    return Committed(acks, None)


def _encoded(*words: str) -> bytes:
    parts = [f"*{len(words)}\r\n".encode()]
    for word in words:
        text = word.encode()
        parts.append(b"$%d\r\n%b\r\n" % (len(text), text))
    return b"".join(parts)


def _parse(data: bytearray, start: int) -> tuple[Any, int] | None:
    """The reply that begins at `start`, and its end; None if it is incomplete."""
    line_end = data.find(b"\r\n", start)
    if line_end < 0:
        return None
    kind, line, end = data[start : start + 1], data[start + 1 : line_end], line_end + 2
    match bytes(kind):
        case b"+":
            return bytes(line), end
        case b"-":
            code, _, detail = line.decode().partition(" ")
            return DriverError(code.lower(), definite=True, detail=detail), end
        case b":":
            return int(line), end
        case b"$":
            return _parse_text(data, end, int(line))
        case b"*":
            return _parse_list(data, end, int(line))
    raise ValueError(f"unexpected reply type {bytes(kind)!r}")


def _parse_text(data: bytearray, start: int, length: int) -> tuple[bytes | None, int] | None:
    if length < 0:
        return None, start
    end = start + length
    return (bytes(data[start:end]), end + 2) if len(data) >= end + 2 else None


def _parse_list(data: bytearray, start: int, length: int) -> tuple[list[Any], int] | None:
    items, end = [], start
    for _ in range(length):
        parsed = _parse(data, end)
        if parsed is None:
            return None
        item, end = parsed
        items.append(item)
    return items, end


CLIENT = ValkeyProtocol
