"""An open channel, with the `websockets` library at the other end of a transport that is none."""

import asyncio

import pytest
from websockets.frames import Opcode

from kv_app.core.messages import CLOSE_PROTOCOL, close_reason
from kv_app.replication import channel as channel_module
from kv_app.replication.channel import LONG_MESSAGE_BYTES, Channel
from kv_app.replication.delay_queue import MAX_BATCH_BYTES
from tests.kv_app.support.channel_peer import Notes, PeerTransport
from tests.kv_app.support.fakes import run, until

MAX_BYTES = 100_000


class Ends:
    """The follower's end of a channel, its connection, and who listens to it."""

    def __init__(self):
        self.transport = PeerTransport.open()
        self.peer = self.transport.peer
        self.notes = Notes()
        self.channel = Channel(self.transport, self.notes, MAX_BYTES, is_leader=False)


def check_ends(check):
    """Runs a test's coroutine function with an open channel."""

    async def main():
        await check(Ends())

    run(main)


def test_messages_pass_in_both_directions():
    """Each send is one frame, each frame or run of fragments is one message."""

    async def check(ends):
        ends.channel.send(b"to the leader")
        assert [bytes(frame.data) for frame in ends.transport.received] == [b"to the leader"]
        ends.peer.send_binary(b"whole")
        ends.peer.send_binary(b"in ", fin=False)
        ends.peer.send_continuation(b"parts", fin=True)
        ends.transport.flush()
        assert ends.notes.messages == [b"whole", b"in parts"]

    check_ends(check)


def test_ping_of_another_server_is_answered():
    """Under a server that sends pings, a channel without an answer would be closed."""

    async def check(ends):
        ends.peer.send_ping(b"there?")
        ends.peer.send_pong(b"unasked")
        ends.transport.flush()
        [pong] = ends.transport.received
        assert (pong.opcode, bytes(pong.data)) == (Opcode.PONG, b"there?")
        assert ends.notes.messages == []

    check_ends(check)


def test_channel_that_is_paused_reads_no_more_than_it_has():
    """What the peer sends meanwhile waits with the peer, and comes in its order."""

    async def check(ends):
        ends.channel.pause()
        ends.peer.send_binary(b"1")
        ends.peer.send_binary(b"2")
        ends.transport.flush()
        await asyncio.sleep(0)
        assert ends.notes.messages == []
        assert not ends.transport.is_reading()
        ends.channel.resume()
        await until(lambda: ends.notes.messages == [b"1", b"2"])
        assert ends.transport.is_reading()

    check_ends(check)


def test_others_come_between_two_long_messages():
    """A read of a client does not wait until a follower has taken a whole backlog."""

    async def check(ends):
        for _ in range(3):
            ends.peer.send_binary(bytes(LONG_MESSAGE_BYTES + 1))
        ends.transport.flush()
        counts = []
        while len(ends.notes.messages) < 3:
            counts.append(len(ends.notes.messages))
            assert not ends.transport.is_reading()  # else it would take more than it hands over
            await asyncio.sleep(0)
        assert counts == [1, 2]
        await until(ends.transport.is_reading)

    check_ends(check)


@pytest.mark.parametrize("error", [None, ConnectionResetError("reset by peer")])
def test_connection_that_is_lost_ends_with_its_reason(error):
    """Waiters are notified of the close, and sending is no longer an error."""

    async def check(ends):
        ends.channel.connection_lost(error)
        expected = "reset by peer" if error else "the other node closed the connection"
        assert ends.channel.closed.result() == expected
        ends.channel.send(b"too late")
        assert ends.transport.received == []

    check_ends(check)


@pytest.mark.parametrize("reason", ["replaced", ""])
def test_close_frame_of_the_peer_ends_with_its_reason(reason):
    """The reason in the frame is what an operator reads."""

    async def check(ends):
        ends.peer.send_close(4002, reason)
        ends.transport.flush()
        assert ends.channel.closed.result() == (reason or "the other node closed the channel")
        assert ends.transport.is_closed

    check_ends(check)


@pytest.mark.parametrize("is_text", [True, False])
def test_peer_that_breaks_the_protocol_is_told_so(*, is_text):
    """It cannot fill the memory either."""

    async def check(ends):
        if is_text:
            ends.peer.send_text(b"hello")
        else:
            ends.peer.send_binary(bytes(MAX_BYTES + 1))
        ends.transport.flush()
        assert ends.notes.messages == []
        assert ends.peer.close_rcvd is not None
        assert ends.peer.close_rcvd.code == CLOSE_PROTOCOL
        assert "violated the protocol" in ends.peer.close_rcvd.reason

    check_ends(check)


def test_peer_gets_time_to_read_why_the_channel_was_closed(monkeypatch):
    """What it still sends is dropped; one that never closes its end is cut off."""
    monkeypatch.setattr(channel_module, "LINGER_S", 0.01)

    async def check(ends):
        ends.channel.close(4003, "stillé" * 30)
        close_frame = ends.peer.close_rcvd
        assert close_frame is not None
        assert close_frame.code == 4003
        assert close_frame.reason == close_reason("stillé" * 30)
        assert ends.transport.is_half_closed
        assert not ends.transport.is_closed
        ends.channel.data_received(b"\xff" * 100)
        assert ends.notes.messages == []
        await until(lambda: ends.transport.is_aborted)

    check_ends(check)


def test_peer_that_does_not_read_is_cut_off_at_once():
    """A closing handshake would block forever."""

    async def check(ends):
        ends.channel.pause_writing()
        assert ends.channel.is_congested
        ends.channel.close(4004, "too slow")
        assert ends.transport.is_aborted
        assert ends.transport.received == []

    check_ends(check)


def test_peer_is_not_slow_for_one_message_of_the_largest_size():
    """Else each large batch would be kept back, and encoded again for each follower."""

    async def check(ends):
        assert ends.transport.slow_above_bytes > 2 * MAX_BATCH_BYTES

    check_ends(check)


def test_peer_that_reads_again_is_told_of():
    """Congestion begins and ends with the transport's buffer."""

    async def check(ends):
        ends.channel.pause_writing()
        ends.channel.resume_writing()
        assert not ends.channel.is_congested
        assert ends.notes.writable == 1

    check_ends(check)
