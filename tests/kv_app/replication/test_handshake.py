"""How a leader opens a channel, over a transport that is none."""

import asyncio

import pytest
from websockets.http11 import Request
from websockets.server import ServerProtocol

from kv_app.errors import ChannelError
from kv_app.replication.channel import connect, frame_of
from tests.kv_app.support.channel_peer import Notes, PeerTransport
from tests.kv_app.support.fakes import until

URL = "ws://127.0.0.1:1/replication"


class Wire:
    """Makes the loop connect to a server that the test plays, and keeps the connection."""

    def __init__(self, monkeypatch):
        self.notes = Notes()
        self.server = ServerProtocol()
        self.transport = PeerTransport(self.server)
        self.sent = b""

        async def create(make, *_):
            protocol = self.transport.protocol = make()
            monkeypatch.setattr(self.transport, "write", self._note)
            protocol.connection_made(self.transport)
            monkeypatch.undo()
            return self.transport, protocol

        monkeypatch.setattr(asyncio.get_running_loop(), "create_connection", create)

    def _note(self, data):
        self.sent += data

    async def asked(self):
        """Returns the try to connect, once the server has its request."""
        headers = [("Authorization", "Bearer t")]
        trying = asyncio.create_task(connect(URL, headers, self.notes, max_bytes=1000))
        await until(lambda: bool(self.sent))
        return trying

    def accept(self):
        """Returns the answer of a server that takes the channel."""
        self.server.receive_data(self.sent)
        [request] = self.server.events_received()
        assert isinstance(request, Request)
        assert request.path == "/replication"
        assert request.headers["Authorization"] == "Bearer t"
        self.server.send_response(self.server.accept(request))
        return b"".join(self.server.data_to_send())


async def test_channel_is_open_once_the_server_agrees(monkeypatch):
    """In whatever pieces the answer comes, and with what is said right behind it."""
    wire = Wire(monkeypatch)
    trying = await wire.asked()
    answer = wire.accept() + frame_of(b"hi", masks=False)
    for part in (answer[:20], answer[20:]):
        assert not trying.done()
        wire.transport.protocol.data_received(part)
    channel = await trying
    assert wire.notes.messages == [b"hi"]
    channel.send(b"hello")
    assert [bytes(frame.data) for frame in wire.transport.received] == [b"hello"]


async def test_handshake_that_is_given_up_closes_its_socket(monkeypatch):
    """A peer that accepts and never answers would cost a socket for every try.

    A leader steps down at any moment, also while it connects: an answer after that is no fault.
    """
    wire = Wire(monkeypatch)
    trying = await wire.asked()
    trying.cancel()
    await asyncio.wait([trying])
    assert trying.cancelled()
    assert wire.transport.is_closed
    wire.transport.protocol.data_received(wire.accept())


@pytest.mark.parametrize(
    ("answer", "why"),
    [
        (b"HTTP/1.1 403 Forbidden\r\n\r\n", "HTTP 403"),
        (b"HTTP/1.1 421 Misdirected Request\r\ncontent-length: 9\r\n\r\nwho", "ADVERTISE_URL"),
        (b"HTTP/1.1 101 Switching Protocols\r\nupgrade: websocket\r\n\r\n", "not a follower"),
        (b"-ERR unknown command 'GET'\r\n\r\n", "does not use HTTP"),
        (b"x" * 20_000, "headers are too long"),
    ],
)
async def test_handshake_that_is_refused_tells_why(answer, why, monkeypatch):
    """Another server, or a follower that wants a token, is no follower to this leader.

    One that does not know the name by which it is called needs a setting.
    """
    wire = Wire(monkeypatch)
    trying = await wire.asked()
    wire.transport.protocol.data_received(answer)
    with pytest.raises(ChannelError, match=why):
        await trying
    assert wire.transport.is_closed


async def test_peer_that_hangs_up_instead_of_an_answer_is_told_of(monkeypatch):
    """The reason is what the connection ended with."""
    wire = Wire(monkeypatch)
    trying = await wire.asked()
    wire.transport.protocol.connection_lost(ConnectionResetError("reset by peer"))
    with pytest.raises(ChannelError, match="reset by peer"):
        await trying
