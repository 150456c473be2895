"""The frames of a channel, against the `websockets` library at the other end."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from websockets.frames import Frame as LibraryFrame
from websockets.frames import Opcode
from websockets.protocol import CLIENT, SERVER, Protocol, State

from kv_app.core.bounds import MAX_FRAGMENTS
from kv_app.errors import ProtocolViolationError
from kv_app.replication.channel import Frame, FrameReader, frame_of

MAX_BYTES = 100_000
# Lengths beside those at which the head of a frame changes its form.
payloads = st.binary(max_size=40) | st.sampled_from([125, 126, 127, 65_535, 65_536]).map(bytes)


def read_all(reader, data, cuts=()):
    """Returns what a reader finds in bytes that come in pieces."""
    frames, last = [], 0
    for cut in [*sorted(cut % (len(data) + 1) for cut in cuts), len(data)]:
        reader.feed(data[last:cut])
        last = cut
        while (frame := reader.read()) is not None:
            frames.append(frame)
    return frames


@pytest.mark.parametrize("masks", [True, False])
@given(sent=st.lists(payloads, max_size=5))
def test_library_reads_what_a_node_sends(sent, *, masks):
    """Both ends speak RFC 6455, also to another implementation of it."""
    other = Protocol(SERVER if masks else CLIENT, max_size=MAX_BYTES)
    other.receive_data(b"".join(frame_of(payload, masks=masks) for payload in sent))
    events = other.events_received()
    assert [bytes(event.data) for event in events if isinstance(event, LibraryFrame)] == sent


@pytest.mark.parametrize("is_masked", [True, False])
@given(
    sent=st.lists(st.lists(payloads, min_size=1, max_size=3), max_size=4),
    pings=st.booleans(),
    cuts=st.lists(st.integers(min_value=0, max_value=1 << 20), max_size=8),
)
@example(sent=[[b"a" * 125, b"", b"b" * 126]], pings=True, cuts=[1, 2, 3, 130])
def test_node_reads_what_a_library_sends(sent, cuts, *, pings, is_masked):
    """In whatever pieces the bytes come, and a message in however many frames."""
    other = Protocol(CLIENT if is_masked else SERVER, state=State.OPEN)
    expected = []
    for parts in sent:
        other.send_binary(parts[0], fin=len(parts) == 1)
        for number, part in enumerate(parts[1:], start=2):
            if pings:  # a control frame may come between the parts of a message
                other.send_ping(b"?")
                expected.append(Frame(Opcode.PING, b"?"))
            other.send_continuation(part, fin=number == len(parts))
        expected.append(Frame(Opcode.BINARY, b"".join(parts)))
    reader = FrameReader(3 * MAX_BYTES, is_masked=is_masked)
    assert read_all(reader, b"".join(other.data_to_send()), cuts) == expected
    assert len(reader) == 0


@given(data=st.binary(max_size=300), cuts=st.lists(st.integers(0, 300), max_size=4))
def test_any_bytes_are_frames_or_a_violation(data, cuts):
    """Nothing else is raised, and where the pieces end makes no difference."""
    outcomes = []
    for some in (cuts, []):
        reader = FrameReader(200, is_masked=True)
        frames: list[Frame] = []
        try:
            frames += read_all(reader, data, some)
            outcomes.append(frames)
        except ProtocolViolationError as error:
            outcomes.append(str(error))
    assert outcomes[0] == outcomes[1]


def masked(first, size, payload=b""):
    """Returns a frame as a client sends it, with any first byte."""
    return bytes([first, 0x80 | size]) + bytes(4) + payload


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (frame_of(b"x", masks=False), "is not masked"),
        (masked(0xC2, 0), "extension"),
        (masked(0x83, 0), "extension"),
        (masked(0x8B, 0), "extension"),
        (masked(0x09, 0), "control frame"),
        (b"\x89\xfe\x00\xff", "control frame"),
        (masked(0x80, 0), "continuation frame has no start"),
        (masked(0x02, 0) + masked(0x82, 0), "inside another"),
        (masked(0x82, 101, bytes(101)), "larger than 100 bytes"),
        (masked(0x02, 60, bytes(60)) + masked(0x80, 60), "larger than 100 bytes"),
        (b"\x82\xff" + (1 << 62).to_bytes(8), "larger than 100 bytes"),
        (masked(0x02, 0) + MAX_FRAGMENTS * masked(0x00, 0), f"more than {MAX_FRAGMENTS} fragments"),
    ],
)
def test_frame_that_breaks_a_rule_is_refused_by_its_head(data, reason):
    """Nothing is kept of what will not be taken."""
    with pytest.raises(ProtocolViolationError, match=reason):
        read_all(FrameReader(100, is_masked=True), data)
