"""The framing of messages between processes."""

import socket
import subprocess
import sys
from pathlib import Path

import pytest

from orchestration.json_lines import (
    Channel,
    ChannelClosedError,
    Decoder,
    InvalidMessageError,
    encode,
)


@pytest.fixture
def connection():
    """A channel for lists of numbers with a limit of 20 bytes, and the socket at its other end."""
    near, far = socket.socketpair()
    with Channel.over_socket(near, list[int], 20) as channel, far:
        yield channel, far


@pytest.mark.parametrize("chunk_bytes", [1, 3, 1_000])
def test_messages_survive_any_split_of_the_stream(chunk_bytes):
    sent = ["two\nlines", None, {"é": [1]}]
    stream, decoder, received = b"".join(map(encode, sent)), Decoder(object), []
    for start in range(0, len(stream), chunk_bytes):
        decoder.feed(stream[start : start + chunk_bytes])
        while decoder.is_ready():
            received.append(decoder.pop())
    assert received == sent


def test_partial_line_is_kept_after_a_timeout(connection):
    channel, peer = connection
    peer.sendall(b"[1,")
    with pytest.raises(TimeoutError):
        channel.receive(0.01)
    peer.sendall(b"2]\n[3]\n")
    assert [channel.receive(60), channel.receive(0)] == [[1, 2], [3]]


@pytest.mark.parametrize("line", [b"", b"GET /", b'["a"]', b"\xff", b"[" + b"1," * 20 + b"1]"])
def test_invalid_line_does_not_affect_the_next(connection, line):
    channel, peer = connection
    peer.sendall(line + b"\n[1]\n")
    with pytest.raises(InvalidMessageError):
        channel.receive()
    assert channel.receive() == [1]


def test_long_line_is_rejected_before_its_end_arrives(connection):
    channel, peer = connection
    peer.sendall(b" " * 21)
    with pytest.raises(InvalidMessageError, match="longer than 20 bytes"):
        channel.receive(60)
    peer.sendall(b"[1]\n[2]\n")
    assert channel.receive() == [2]


def test_other_output_can_be_skipped(connection):
    channel, peer = connection
    peer.sendall(b"[1]\nwarning\n[2]\n")
    peer.close()
    assert list(channel.valid_messages()) == [[1], [2]]


def test_incomplete_last_line_is_discarded(connection):
    channel, peer = connection
    peer.sendall(b"[1]\n[2]")
    peer.close()
    assert list(channel) == [[1]]
    with pytest.raises(ChannelClosedError):
        channel.receive(0)


def test_closing_a_channel_closes_its_socket(connection):
    channel, peer = connection
    channel.close()
    assert peer.recv(1) == b""
    with pytest.raises(ChannelClosedError):
        channel.send([1])
    with pytest.raises(ChannelClosedError):
        channel.receive(0)


def test_message_larger_than_a_pipe_reaches_a_child_and_returns():
    echo = (
        "from orchestration.json_lines import Channel\n"
        "parent = Channel.to_parent(str)\n"
        "for text in parent: parent.send(text)"
    )
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
    root = Path(__file__).parents[2]
    with (
        subprocess.Popen([sys.executable, "-c", echo], cwd=root, **pipes) as child,
        Channel.to_child(child, str) as channel,
    ):
        channel.send("x" * 500_000)
        assert channel.receive() == "x" * 500_000
    assert child.returncode == 0
