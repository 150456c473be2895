"""The remote end of a channel, implemented with the `websockets` library and no socket."""

import asyncio
from typing import Any

from websockets.http11 import Request
from websockets.protocol import CLIENT, Protocol, State
from websockets.server import ServerProtocol


class PeerTransport(asyncio.Transport):
    """A connection to a peer that the test plays.

    Attributes:
        peer: The library's end.
        received: The frames that came there.
    """

    def __init__(self, peer: Protocol) -> None:
        super().__init__()
        self.peer = peer
        self.received: list[Any] = []
        self.is_closed = self.is_aborted = self.is_half_closed = False
        self._is_reading = True
        self.protocol: Any = None

    @classmethod
    def open(cls) -> PeerTransport:
        """Returns a connection of a leader, whose handshake is over."""
        return cls(Protocol(CLIENT, state=State.OPEN))

    def write(self, data: Any) -> None:
        """Hands bytes to the peer."""
        assert not self.is_half_closed, "written behind the end"
        self.peer.receive_data(bytes(data))
        for event in self.peer.events_received():
            if isinstance(self.peer, ServerProtocol) and isinstance(event, Request):
                self.peer.send_response(self.peer.accept(event))
            else:
                self.received.append(event)

    def flush(self) -> None:
        """Delivers the peer's pending output in one piece."""
        data = b"".join(self.peer.data_to_send())
        if data:
            self.protocol.data_received(data)

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self.protocol = protocol

    def set_write_buffer_limits(self, high: int | None = None, _low: int | None = None) -> None:
        """Records the buffer size at which this end is notified of backpressure."""
        assert high is not None
        self.slow_above_bytes = high

    def write_eof(self) -> None:
        self.is_half_closed = True

    def pause_reading(self) -> None:
        """Records that this end has paused reading."""
        assert self._is_reading
        self._is_reading = False

    def resume_reading(self) -> None:
        self._is_reading = True

    def is_reading(self) -> bool:
        """Returns whether this end is reading."""
        return self._is_reading

    def is_closing(self) -> bool:
        """Returns whether the transport is closed."""
        return self.is_closed

    def close(self) -> None:
        self.is_closed = True

    def abort(self) -> None:
        """Closes it without waiting for the peer."""
        self.is_closed = self.is_aborted = True


class Notes:
    """Records a channel's callbacks."""

    def __init__(self) -> None:
        self.messages: list[bytes] = []
        self.writable = 0

    def on_message(self, payload: bytes) -> None:
        self.messages.append(payload)

    def on_writable(self) -> None:
        """Notes that the peer reads again."""
        self.writable += 1
