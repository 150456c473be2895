"""A connection to the node's HTTP protocol without a socket, for tests of its limits."""

import asyncio
import functools
import json
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

import httptools
import uvicorn
from starlette.types import Receive, Scope, Send
from uvicorn.server import ServerState

from kv_app.api.replication import HAND_OVER
from kv_app.core.messages import CLOSE_PROTOCOL
from kv_app.replication.session import OpenChannel
from kv_app.server.channel_protocol import ChannelProtocol
from kv_app.server.connections import ConnectionGuard
from kv_app.server.http_protocol import NodeProtocol
from tests.kv_app.support.fakes import run, until

type CheckPromise = Callable[["Server"], Awaitable[None]]

GET = b"GET /a HTTP/1.1\r\nHost: x\r\n\r\n"
LATER = b"GET /later HTTP/1.1\r\nHost: x\r\n\r\n"
WAIT = b"GET /wait HTTP/1.1\r\nHost: x\r\n\r\n"
PUT_HEAD = b"PUT /p HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\n"
CHUNKED = b"PUT /c HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n"
CHANNEL = (
    b"GET /replication HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
)
READ_TIMEOUT_S = 10.5
KEEP_ALIVE_S = 30
MARGIN_S = 3.0  # the clock of connections is coarse
MAX_BODY_BYTES = 1000
MAX_FRAME_BYTES = 100_000
HELLO = b"a hello"


def frame(payload: bytes, *, opcode: int = 2, fin: bool = True) -> bytes:
    """Returns a WebSocket frame as a client sends it, masked with zeros."""
    head = bytes([opcode | (0x80 if fin else 0)])
    size = len(payload)
    if size < 126:
        return head + bytes([0x80 | size]) + bytes(4) + payload
    return head + bytes([0x80 | 127]) + size.to_bytes(8, "big") + bytes(4) + payload


class FakeTransport:
    """Records what the node does to a connection. ``unsent`` is what the client has not read."""

    def __init__(self) -> None:
        self.sent = b""
        self.unsent = 0
        self.is_half_closed = self.is_closed = self.is_aborted = False
        self.is_paused = False
        self.protocol: Any = None

    def write(self, data: bytes) -> None:
        """Takes bytes for the client."""
        assert not self.is_half_closed, "written behind the end"
        if self.is_closed:
            raise RuntimeError("written to a connection that is closed")  # so does uvloop
        self.sent += data

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        self.is_half_closed = True

    def close(self) -> None:
        self.is_closed = True

    def abort(self) -> None:
        self.is_closed = self.is_aborted = True

    def is_closing(self) -> bool:
        return self.is_closed

    def pause_reading(self) -> None:
        self.is_paused = True

    def resume_reading(self) -> None:
        self.is_paused = False

    def get_write_buffer_size(self) -> int:
        """The number of bytes that the client has not read."""
        return self.unsent

    def get_extra_info(self, _name: str) -> None:
        """There is no socket."""

    def set_write_buffer_limits(self, high: int | None = None) -> None:
        """Does nothing, since the test controls the buffer size."""

    def set_protocol(self, protocol: Any) -> None:
        self.protocol = protocol

    def get_protocol(self) -> Any:
        return self.protocol


@dataclass(frozen=True, slots=True)
class Answer:
    """One answer of the node."""

    status: int
    headers: dict[str, str]
    body: bytes

    @property
    def error(self) -> dict[str, Any]:
        """The error, after checking that it has the standard format."""
        assert self.headers["content-type"] == "application/json"
        body = json.loads(self.body)
        assert body.keys() == {"error"}
        error: dict[str, Any] = body["error"]
        assert error["message"].endswith(".")
        assert error["definite"] is True
        return error


class _AnswerReader:
    """Callbacks of httptools, for a stream of answers."""

    def __init__(self) -> None:
        self.answers: list[Answer] = []
        self.is_whole = True
        self.parser = httptools.HttpResponseParser(self)

    def on_message_begin(self) -> None:
        self._headers: dict[str, str] = {}
        self._body = b""
        self.is_whole = False

    def on_header(self, name: bytes, value: bytes) -> None:
        self._headers[name.decode().lower()] = value.decode()

    def on_body(self, body: bytes) -> None:
        self._body += body

    def on_message_complete(self) -> None:
        self.is_whole = True
        self.answers.append(Answer(self.parser.get_status_code(), self._headers, self._body))


def read_answers(sent: bytes) -> list[Answer]:
    """Reads what the node sent; nothing may be left over."""
    reader = _AnswerReader()
    reader.parser.feed_data(sent)
    assert reader.is_whole, sent
    return reader.answers


class EchoSession:
    """Closes a channel that does not begin with a hello, and records message lengths."""

    def __init__(self, taken: list[int]) -> None:
        self.channel: OpenChannel
        self._taken = taken
        self._is_open = False

    def on_message(self, payload: bytes) -> None:
        if self._is_open:
            self._taken.append(len(payload))
        elif payload == HELLO:
            self._is_open = True
            self.channel.trust()
        else:
            self.channel.close(CLOSE_PROTOCOL, "no hello")

    def on_writable(self) -> None:
        """Sends nothing."""


class EchoApp:
    """Reads each request to its end, waits below ``/wait`` or ``/later``, and echoes it.

    Attributes:
        seen: Path, headers and body of every request that came in whole.
        broken: Paths of the requests whose client went away first.
        taken: The sizes of the messages that channels brought behind their hello.
        ended: How many channels have ended.
        go: Lets the requests below ``/wait`` be answered.
        go_later: Lets those below ``/later`` be answered.
    """

    def __init__(self) -> None:
        self.seen: list[tuple[str, dict[str, str], bytes]] = []
        self.broken: list[str] = []
        self.taken: list[int] = []
        self.ended = 0
        self.go = asyncio.Event()
        self.go_later = asyncio.Event()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answers one request."""
        path, body = scope["path"], b""
        if scope["type"] == "websocket":
            await self._follow(scope, receive, send)
            return
        if path.startswith("/early"):
            await self._answer(send, path.encode())
            return
        more_body = True
        while more_body:
            message = await receive()
            if message["type"] == "http.disconnect":
                self.broken.append(path)
                return
            body += message["body"]
            more_body = message["more_body"]
        headers = {name.decode(): value.decode() for name, value in scope["headers"]}
        self.seen.append((path, headers, body))
        if path.startswith("/wait"):
            await self.go.wait()
        if path.startswith("/later"):
            await self.go_later.wait()
        await self._answer(send, path.encode() + b" " + body)

    async def _follow(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Accepts a channel whose first message is a hello, and takes what comes until its end."""
        await receive()
        await send({"type": "websocket.accept"})
        session = EchoSession(self.taken)
        session.channel = scope[HAND_OVER](session)
        await session.channel.closed
        self.ended += 1
        await receive()

    @staticmethod
    async def _answer(send: Send, body: bytes) -> None:
        length = (b"content-length", str(len(body)).encode())
        await send({"type": "http.response.start", "status": 200, "headers": [length]})
        await send({"type": "http.response.body", "body": body})


class Server:
    """The protocol's side of a server, with one guard for all its connections."""

    def __init__(self, *, max_connections: int = 100) -> None:
        self.app = EchoApp()
        self.state = ServerState()
        self.guard = ConnectionGuard(
            max_connections=max_connections,
            max_body_bytes=MAX_BODY_BYTES,
            read_timeout_s=READ_TIMEOUT_S,
            keep_alive_s=KEEP_ALIVE_S,
        )
        self._config = uvicorn.Config(
            self.app,
            http=functools.partial(NodeProtocol, self.guard, None),
            ws=functools.partial(ChannelProtocol, self.guard),
            ws_max_size=MAX_FRAME_BYTES,
            lifespan="off",
            log_config=None,
            access_log=False,
        )
        self._config.load()

    def connect(self) -> Client:
        return Client(self)

    def make_protocol(self) -> NodeProtocol:
        """Makes the protocol of one connection, as uvicorn's server does."""
        make: Any = self._config.http_protocol_class
        protocol: NodeProtocol = make(config=self._config, server_state=self.state, app_state={})
        return protocol

    def sweep(self, seconds: float) -> None:
        """Runs the periodic connection check until the given number of seconds has passed."""
        for _ in range(int(seconds / self.guard.interval_s)):
            self.guard.sweep()


class Client:
    """One connection, from the client's side."""

    def __init__(self, server: Server) -> None:
        self.transport = FakeTransport()
        self.protocol = server.make_protocol()
        self.transport.protocol = self.protocol
        self.transport.protocol.connection_made(self.transport)

    def send(self, data: bytes) -> None:
        """Sends bytes in one piece, unless the node has closed the connection."""
        assert not self.transport.is_paused, "the node does not read"
        if not self.transport.is_closed:
            self.transport.protocol.data_received(data)

    @property
    def answers(self) -> list[Answer]:
        return read_answers(self.transport.sent)

    async def answered(self, count: int = 1) -> list[Answer]:
        """Waits for the given number of responses, and returns them."""
        await until(lambda: self.transport.sent.count(b"HTTP/1.1 ") >= count)
        await settle()
        assert len(self.answers) == count
        return self.answers

    @property
    def is_ended(self) -> bool:
        """True once the node has stopped sending."""
        return self.transport.is_half_closed or self.transport.is_closed


async def settle() -> None:
    """Runs every task until it blocks."""
    for _ in range(10):
        await asyncio.sleep(0)


def serve(check: CheckPromise) -> None:
    """Runs a test's coroutine function with a server without sockets."""

    async def main() -> None:
        await check(Server())

    run(main)


async def refused(client: Client, code: str, *, earlier: int = 0) -> dict[str, object]:
    """Waits for a connection's last response, which must be an error that closes it."""
    answer = (await client.answered(earlier + 1))[-1]
    assert answer.error["code"] == code
    assert answer.headers["connection"] == "close"
    assert client.is_ended
    return answer.error
