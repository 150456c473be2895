"""A channel between two nodes: a WebSocket, with the same code at both ends.

There is no task or queue between the socket and the listener. Each message is handled in the event
loop iteration in which its bytes were read, because every further hop would add time per batch.

Sending many entries at once over a channel is much cheaper than sending a request for each write to
each follower.
"""

import asyncio
import contextlib
import socket
from collections.abc import Sequence
from typing import Final, NamedTuple, Protocol, cast, override

from websockets.client import ClientProtocol
from websockets.frames import Opcode
from websockets.uri import parse_uri
from websockets.utils import apply_mask

from kv_app.core.bounds import MAX_FRAGMENTS
from kv_app.core.messages import CLOSE_PROTOCOL, close_reason
from kv_app.errors import ChannelError, ProtocolViolationError, UnknownHostError

# --------------------------------------------------------------------------------------------------
# The frames of a WebSocket (RFC 6455, section 5), as channels between nodes need them. No I/O.
#
# A node sends each message as one binary frame. The framing is implemented here, because the
# objects and generators of a library cost more than the message itself.
#
# The leader is the client, and so has to mask what it sends. It masks with zeros, which changes no
# byte. (Random masks protect proxies from scripts of web pages, and no script writes here.)


class Frame(NamedTuple):
    """A complete message, or a control frame."""

    opcode: Opcode
    payload: bytes


# In the first byte: this is the last frame of its message.
_FIN: Final = 0x80
_OPCODE: Final = 0x0F
_RESERVED: Final = 0x70
# In the second byte: whether the payload is masked, and its length. For longer payloads the field
# is 126 or 127, and the length follows in 2 or 8 bytes.
_MASKED: Final = 0x80
_LENGTH: Final = 0x7F
_LENGTH_IN_2, _LENGTH_IN_8 = 126, 127
_NO_MASK: Final = bytes(4)
_BINARY: Final = _FIN | Opcode.BINARY
_OPCODES: Final = frozenset(Opcode)
MAX_CONTROL_BYTES: Final = 125


def frame_of(payload: bytes, opcode: int = Opcode.BINARY, *, masks: bool) -> bytes:
    """Returns a message as one frame.

    Args:
        payload: The message.
        opcode: The kind of frame.
        masks: True for the end that opened the connection.
    """
    size, mask = len(payload), _MASKED if masks else 0
    if size < _LENGTH_IN_2:
        head = bytes((_FIN | opcode, mask | size))
    elif size < 1 << 16:
        head = bytes((_FIN | opcode, mask | _LENGTH_IN_2)) + size.to_bytes(2)
    else:
        head = bytes((_FIN | opcode, mask | _LENGTH_IN_8)) + size.to_bytes(8)
    return head + _NO_MASK + payload if masks else head + payload


class FrameReader:
    """Splits the bytes of a connection into messages.

    Attributes:
        max_bytes: A longer message is an error. May be changed at any time.
    """

    def __init__(self, max_bytes: int, *, is_masked: bool) -> None:
        """Begins after the handshake.

        Args:
            max_bytes: A longer message is an error.
            is_masked: True if the peer opened the connection.
        """
        self.max_bytes = max_bytes
        self._mask = _MASKED if is_masked else 0
        self._data: bytes | bytearray = b""
        self._at = 0  # the bytes before this index were read
        # The frames so far of an unfinished message, their size, and the opcode of the first one.
        self._parts: list[bytes] = []
        self._parts_bytes = self._parts_opcode = 0

    def __len__(self) -> int:
        """How many bytes were fed and not read yet."""
        return len(self._data) - self._at

    def feed(self, data: bytes) -> None:
        """Adds received bytes."""
        if self._at == len(self._data):
            self._data, self._at = data, 0
        else:
            if isinstance(self._data, bytearray):
                del self._data[: self._at]
            else:
                self._data = bytearray(self._data[self._at :])
            self._at = 0
            self._data += data

    def read(self) -> Frame | None:
        """Returns the next message or control frame, or None if it is not complete yet.

        Raises:
            ProtocolViolationError: The bytes are not a valid frame, or the message is too long.
        """
        while (head := self._read_head()) is not None:
            first, start, size = head
            data, end = self._data, start + size
            if len(data) < end:
                break
            # Copied once: a slice of a bytearray would be a further copy.
            payload = bytes(memoryview(data)[start:end])
            if self._mask and (mask := bytes(data[start - 4 : start])) != _NO_MASK:
                payload = apply_mask(payload, mask)
            self._at = end
            if first == _BINARY and not self._parts_opcode:
                return Frame(Opcode.BINARY, payload)
            frame = self._join(first, payload)
            if frame is not None:
                return frame
        return None

    def _read_head(self) -> tuple[int, int, int] | None:
        """Returns the first byte of a frame, and the start and the length of its payload."""
        data, at = self._data, self._at
        if len(data) - at < 2:  # noqa: PLR2004  the shortest head
            return None
        first, second = data[at], data[at + 1]
        start, size = at + 2, second & _LENGTH
        if size >= _LENGTH_IN_2:
            start += 2 if size == _LENGTH_IN_2 else 8
            if len(data) < start:
                return None
            size = int.from_bytes(data[at + 2 : start])
        if first != _BINARY or second & _MASKED != self._mask or size > self.max_bytes:
            self._check(first, second, size)
        return first, start + 4 if self._mask else start, size

    def _check(self, first: int, second: int, size: int) -> None:
        """Checks the header of a frame that is not just one complete message of allowed length."""
        opcode = first & _OPCODE
        if first & _RESERVED or opcode not in _OPCODES:
            raise ProtocolViolationError("a frame uses an extension that was not negotiated")
        if second & _MASKED != self._mask:
            raise ProtocolViolationError(
                "a client frame is not masked, or a server frame is masked"
            )
        if opcode >= Opcode.CLOSE:
            if size > MAX_CONTROL_BYTES or not first & _FIN:
                raise ProtocolViolationError("a control frame is too long or fragmented")
        elif size + self._parts_bytes > self.max_bytes:
            raise ProtocolViolationError(f"a message is larger than {self.max_bytes} bytes")

    def _join(self, first: int, payload: bytes) -> Frame | None:
        """Returns the message that this frame completes, or the control frame itself."""
        opcode = first & _OPCODE
        if opcode >= Opcode.CLOSE:
            return Frame(Opcode(opcode), payload)
        if (opcode == Opcode.CONT) != bool(self._parts_opcode):
            raise ProtocolViolationError(
                "a message starts inside another message, or a continuation frame has no start"
            )
        if len(self._parts) == MAX_FRAGMENTS:
            raise ProtocolViolationError(f"a message has more than {MAX_FRAGMENTS} fragments")
        self._parts_opcode = self._parts_opcode or opcode
        self._parts.append(payload)
        self._parts_bytes += len(payload)
        if not first & _FIN:
            return None
        frame = Frame(Opcode(self._parts_opcode), b"".join(self._parts))
        self._parts, self._parts_bytes, self._parts_opcode = [], 0, 0
        return frame


# --------------------------------------------------------------------------------------------------
# One end of an open channel.

# After a longer message other tasks get to run, because a follower needs some time for it.
LONG_MESSAGE_BYTES: Final = 4 * 1024
# With more unsent bytes than this, four of the largest batches, the peer counts as slow.
MAX_UNSENT_BYTES: Final = 4 << 20
# How long a peer may take to read the reason for which the channel was closed.
LINGER_S: Final = 2.0


class Listener(Protocol):
    """Receives the messages and state changes of a channel."""

    def on_message(self, payload: bytes) -> None:
        """A message has arrived."""

    def on_writable(self) -> None:
        """The peer has resumed reading, after ``Channel.is_congested`` was true."""

    def on_cut(self) -> None:
        """The connection is about to be muted; messages in transit are lost too."""


class _LossyTransport(asyncio.Transport):
    """The transport of a muted channel, which discards everything written to it."""

    @override
    def write(self, data: object) -> None:
        """Drops the data."""

    @override
    def write_eof(self) -> None:
        """Does nothing."""

    @override
    def close(self) -> None:
        """Does nothing."""

    @override
    def abort(self) -> None:
        """Does nothing."""

    @override
    def is_closing(self) -> bool:
        """Returns false."""
        return False

    @override
    def pause_reading(self) -> None:
        """Does nothing."""

    @override
    def resume_reading(self) -> None:
        """Does nothing."""


class Channel(asyncio.Protocol):
    """One end of an open channel.

    Attributes:
        is_congested: The peer reads more slowly than this node writes, and the send buffer is full.
        last_received_s: The loop's time of the last bytes from the peer.
        closed: Done when the channel has ended, with the reason.
    """

    def __init__(
        self, transport: asyncio.Transport, listener: Listener, max_bytes: int, *, is_leader: bool
    ) -> None:
        """Takes over a connection after its handshake.

        Args:
            transport: The connection.
            listener: Receives the messages.
            max_bytes: A longer message closes the channel.
            is_leader: True at the end that opened the connection.
        """
        loop = asyncio.get_running_loop()
        self.is_congested = False
        self.last_received_s = loop.time()
        self.closed: asyncio.Future[str] = loop.create_future()
        self._loop = loop
        self._listener = listener
        self._is_leader = is_leader
        self._frames = FrameReader(max_bytes, is_masked=not is_leader)
        self._transport = transport
        self._muted: asyncio.Transport | None = None
        self._is_paused = False
        self._is_reading = True
        self._next: asyncio.Handle | None = None
        self._linger: asyncio.TimerHandle | None = None
        transport.set_write_buffer_limits(MAX_UNSENT_BYTES)
        transport.set_protocol(self)

    # --- for the node -------------------------------------------------------------------------

    def send(self, payload: bytes) -> None:
        """Sends one message; does nothing if the channel has ended."""
        if not self.closed.done():
            self._transport.write(frame_of(payload, masks=self._is_leader))

    def close(self, code: int, reason: str) -> None:
        """Closes the channel immediately; the peer gets the reason if it is still reading."""
        if self.closed.done():
            return
        self.closed.set_result(reason)
        if self.is_congested or self._transport.is_closing():  # the peer may never read again
            self._transport.abort()
            return
        # Closing a socket with unread bytes resets the connection, and the peer might never see the
        # reason. This end therefore keeps reading and discarding until the peer closes too.
        self._linger = self._loop.call_later(LINGER_S, self._transport.abort)
        close_payload = code.to_bytes(2) + close_reason(reason).encode()
        self._transport.write(frame_of(close_payload, Opcode.CLOSE, masks=self._is_leader))
        self._transport.write_eof()
        self._transport.resume_reading()

    def mute(self) -> None:
        """Silently drops all further messages in both directions (fault injection)."""
        if self._muted is None:
            self._listener.on_cut()
            self._muted, self._transport = self._transport, _LossyTransport()
            self._muted.pause_reading()

    def unmute(self) -> None:
        """Aborts a muted connection, which cannot be reused because messages were lost on it."""
        if self._muted is not None:
            self._muted.abort()

    def pause(self) -> None:
        """Delivers no messages until ``resume``, and soon stops reading from the peer."""
        self._is_paused = True

    def resume(self) -> None:
        """Resumes delivering messages, in the next iteration of the event loop."""
        self._is_paused = False
        if self._next is None:
            self._next = self._loop.call_soon(self._resume_delivery)

    # --- for asyncio --------------------------------------------------------------------------

    @override
    def data_received(self, data: bytes) -> None:
        """Delivers every complete message."""
        if not self.closed.done():
            self.last_received_s = self._loop.time()
            self._frames.feed(data)
            self._hand_over()

    @override
    def eof_received(self) -> None:
        """Lets the transport close itself; ``connection_lost`` follows."""

    @override
    def connection_lost(self, exc: Exception | None) -> None:
        """Ends the channel."""
        if self._linger is not None:
            self._linger.cancel()
        if self._next is not None:
            self._next.cancel()
        self._end(str(exc) if exc else "the other node closed the connection")

    @override
    def pause_writing(self) -> None:
        """The transport's buffer is full."""
        self.is_congested = True

    @override
    def resume_writing(self) -> None:
        """The transport's buffer has room again."""
        self.is_congested = False
        if not self.closed.done():
            self._listener.on_writable()

    # --- inside -------------------------------------------------------------------------------

    def _hand_over(self) -> None:
        """Delivers messages until none is left, the listener pauses, or other tasks are due."""
        while not (self._is_paused or self._next is not None or self.closed.done()):
            try:
                frame = self._frames.read()
            except ProtocolViolationError as error:
                self.close(CLOSE_PROTOCOL, f"the other node violated the protocol: {error}")
                return
            if frame is None:
                if not self._is_reading:
                    self._is_reading = True
                    self._transport.resume_reading()
                return
            if frame.opcode is Opcode.BINARY:
                self._listener.on_message(frame.payload)
                if len(frame.payload) > LONG_MESSAGE_BYTES:
                    self._next = self._loop.call_soon(self._resume_delivery)
            else:
                self._on_other(frame)
        if self._is_reading and not self.closed.done():  # else unread bytes would fill the memory
            self._is_reading = False
            self._transport.pause_reading()

    def _resume_delivery(self) -> None:
        self._next = None
        self._hand_over()

    def _on_other(self, frame: Frame) -> None:
        """Handles a frame that is not a message of the replication protocol."""
        match frame.opcode:
            case Opcode.PING:  # nodes send none, but other servers do
                self._transport.write(frame_of(frame.payload, Opcode.PONG, masks=self._is_leader))
            case Opcode.CLOSE:
                reason = frame.payload[2:].decode(errors="replace")
                self._end(reason or "the other node closed the channel")
            case Opcode.TEXT:
                self.close(
                    CLOSE_PROTOCOL, "the other node violated the protocol: it sent a text message"
                )

    def _end(self, reason: str) -> None:
        """Closes the channel without notifying the peer, which has closed it or is down."""
        if not self.closed.done():
            self.closed.set_result(reason)
        self._transport.close()


# --------------------------------------------------------------------------------------------------
# Opens a channel to another node. The `websockets` library does the handshake.

_HTTP: Final = b"HTTP/1.1 "
_HEAD_END: Final = b"\r\n\r\n"
# The response headers of a node are far shorter.
_MAX_HEAD_BYTES: Final = 16 * 1024


class _Handshake(asyncio.Protocol):
    """Asks another node for a channel.

    Attributes:
        opened: The channel, or the ``ChannelError`` that says why there is none.
    """

    def __init__(
        self, url: str, headers: Sequence[tuple[str, str]], listener: Listener, max_bytes: int
    ) -> None:
        self.opened: asyncio.Future[Channel] = asyncio.get_running_loop().create_future()
        self._websocket = ClientProtocol(parse_uri(url))
        self._headers, self._listener, self._max_bytes = headers, listener, max_bytes
        self._answer = b""
        self._transport: asyncio.Transport

    @override
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Sends the request."""
        self._transport = cast("asyncio.Transport", transport)
        request = self._websocket.connect()
        for name, value in self._headers:
            request.headers[name] = value
        self._websocket.send_request(request)
        self._transport.write(b"".join(self._websocket.data_to_send()))

    @override
    def data_received(self, data: bytes) -> None:
        """Reads the response; if the node accepts, a ``Channel`` takes over the connection."""
        if self.opened.done():  # the caller gave up before the response arrived
            return
        self._answer += data
        head, end, rest = self._answer.partition(_HEAD_END)
        if not end:
            if len(head) > _MAX_HEAD_BYTES:
                self._fail("the server is not a follower: its response headers are too long")
            return
        status = head[len(_HTTP) :][:3]
        if not head.startswith(_HTTP):
            self._fail("the server is not a follower: it does not use HTTP/1.1")
        elif status == b"%d" % UnknownHostError.http_status:
            self._fail(
                "the follower does not accept the host name in this URL, so set its ADVERTISE_URL "
                "to this URL"
            )
        elif status != b"101":
            code = status.decode("latin-1")
            self._fail(
                f"the server is not a follower, or refused the channel: it returned HTTP {code}"
            )
        else:
            self._websocket.receive_data(head + end)
            if (error := self._websocket.handshake_exc) is not None:
                self._fail(f"the server is not a follower: {error}")
                return
            channel = Channel(self._transport, self._listener, self._max_bytes, is_leader=True)
            self.opened.set_result(channel)
            if rest:
                channel.data_received(rest)

    @override
    def connection_lost(self, exc: Exception | None) -> None:
        """Fails, unless the channel is open."""
        self._fail(str(exc) if exc else "the follower closed the connection")

    def _fail(self, reason: str) -> None:
        if not self.opened.done():
            self.opened.set_exception(ChannelError(reason))
        self._transport.close()


def send_without_delay(transport: asyncio.BaseTransport) -> None:
    """Turns off Nagle's algorithm, which holds a message until the previous one is acknowledged.

    uvloop always does that, but asyncio's own loop, which Windows uses, only for some sockets.
    """
    if (opened := transport.get_extra_info("socket")) is not None:
        with contextlib.suppress(OSError):  # it is closed already, or is a Unix socket
            opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)


async def connect(
    url: str, headers: Sequence[tuple[str, str]], listener: Listener, *, max_bytes: int
) -> Channel:
    """Opens a channel.

    Args:
        url: ``ws://HOST:PORT/PATH``.
        headers: Further headers of the request.
        listener: Receives the messages.
        max_bytes: A longer message closes the channel.

    Raises:
        ChannelError: The other node refused the channel, or closed the connection.
        OSError: The other node cannot be reached.
    """
    uri = parse_uri(url)
    transport, handshake = await asyncio.get_running_loop().create_connection(
        lambda: _Handshake(url, headers, listener, max_bytes), uri.host, uri.port
    )
    send_without_delay(transport)
    try:
        return await handshake.opened
    except asyncio.CancelledError:  # else the socket would stay open
        transport.close()
        raise


# --------------------------------------------------------------------------------------------------
# Decides whether the other end of a channel has been silent for too long.

CHECKS_PER_TIMEOUT: Final = 4


class Silence:
    """Counts the checks since the last message of a peer.

    A channel is checked four times per timeout, and closed at the fifth consecutive check without a
    message. This class does not read a clock. If this process was frozen for a while, the peer was
    not silent: its messages are waiting to be read. A freeze of any length therefore counts as one
    check.

    Attributes:
        interval_s: Time between two checks.
    """

    def __init__(self, timeout_s: float) -> None:
        self.interval_s = timeout_s / CHECKS_PER_TIMEOUT
        self._checks = 0

    def heard(self) -> None:
        """Notes that the peer has sent something."""
        self._checks = 0

    def check(self) -> bool:
        """Counts a check; returns True if the peer was silent for the whole timeout."""
        self._checks += 1
        return self._checks > CHECKS_PER_TIMEOUT
