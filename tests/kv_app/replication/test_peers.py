"""Calls between nodes over HTTP: the real client against a real application."""

import asyncio
import time

import httpx
import pytest
from hypothesis import given
from hypothesis import strategies as st

from kv_app.core.bounds import MAX_SEQ
from kv_app.core.calls import Fetch, Fetched, FetchSnapshot, Probe, Probed, Rejected, Seal
from kv_app.core.membership import Promise, Role
from kv_app.core.messages import SeqRange, encode
from kv_app.replication import peers
from kv_app.replication.peers import HttpPeers, PeerError, framed
from kv_app.server.app import create_app
from kv_app.settings import Settings
from tests.kv_app.support.fake_leader import put
from tests.kv_app.support.fake_peers import PeersOver
from tests.kv_app.support.nodes import error_of, serving, started

URL = "http://127.0.0.1:8000"


@given(st.lists(st.binary(max_size=40), max_size=6), st.integers(1, 9))
def test_messages_come_out_as_they_went_in_however_they_are_cut(messages, size):
    """A stream keeps no borders between messages."""
    stream = b"".join(map(framed, messages))
    buffer, frames = bytearray(), []
    for first in range(0, len(stream), size):
        buffer += stream[first : first + size]
        while (frame := peers._take_frame(buffer)) is not None:
            frames.append(frame)
    assert frames == messages
    assert not buffer


def test_message_beyond_the_limit_is_refused_before_it_is_kept():
    """A length may be anything; memory may not."""
    with pytest.raises(PeerError, match="snapshot message is too large"):
        peers._take_frame(bytearray((peers.MAX_FRAME_BYTES + 1).to_bytes(4, "big")))


def peers_of(app, token=None):
    """Returns peers whose requests go to an application in this process."""
    return PeersOver(httpx.ASGITransport(app=app), token)


async def test_node_tells_where_it_stands_to_who_has_the_token():
    """And nothing to anybody else."""
    app = create_app(Settings(node_id="n1", cluster_token="secret"))
    async with started(app):
        answer = await peers_of(app, "secret").call(URL, Probe(), 1.0)
        assert isinstance(answer, Probed)
        assert (answer.node_id, answer.is_leading) == ("n1", True)
        with pytest.raises(PeerError, match="returned HTTP 401"):
            await peers_of(app).call(URL, Probe(), 1.0)


@pytest.mark.parametrize("epoch", [0, -1, MAX_SEQ + 1])
async def test_epoch_that_can_not_be_is_not_promised(epoch):
    """A node that did could follow nobody any more."""
    app = create_app(Settings(role=Role.FOLLOWER))
    async with started(app):
        seal = Seal("c", Promise(epoch, "x", "y"))
        if epoch:
            with pytest.raises(PeerError, match="returned HTTP 400"):
                await peers_of(app).call(URL, seal, 1.0)
        else:
            assert isinstance(await peers_of(app).call(URL, seal, 1.0), Rejected)
        assert app.node.replica.promised == 0


async def test_what_is_settled_is_handed_only_to_whom_it_was_promised():
    """A caller with a different promise gets no data, and an error that reveals nothing."""
    app = create_app(Settings(role=Role.FOLLOWER))
    async with started(app):
        stranger = FetchSnapshot(Promise(9, "x", "y"), app.node.replica.hard_state.incarnation)
        assert [frame async for frame in peers_of(app).fetch_snapshot(URL, stranger)] == []


async def test_node_that_is_not_there_is_an_error_of_one_sentence():
    """Whatever the reason: nobody listens, or the URL is none."""
    for url in ("http://127.0.0.1:1", "http://[broken"):
        with pytest.raises(PeerError, match="is unreachable"):
            await HttpPeers(None, 1.0).call(url, Probe(), 30.0)  # Windows refuses after 2 s


class Dripping(httpx.AsyncByteStream):
    """An answer that comes byte by byte, and never ends by itself."""

    def __init__(self, part=b"x"):
        self._part = part
        self.sent_bytes = 0

    async def __aiter__(self):
        """Sends a byte from time to time."""
        while True:
            await asyncio.sleep(0)
            self.sent_bytes += len(self._part)
            yield self._part


def answering(answer):
    """Returns peers that all give the same answer."""
    return PeersOver(httpx.MockTransport(lambda _: httpx.Response(200, stream=answer)))


async def test_node_that_answers_drop_by_drop_is_waited_for_no_longer_than_one_that_is_silent():
    """A promotion waits for every node that it calls, so no node may block it forever."""
    with pytest.raises(PeerError, match=f"^{URL} did not respond within 0.01 s$"):
        await answering(Dripping()).call(URL, Probe(), 0.01)


async def test_entries_get_the_time_that_a_slow_link_needs_for_them():
    """A node that lacks them could otherwise never be promoted."""
    fetched = Fetched([put(1, "x" * 40 * peers.MIN_BYTES_PER_S)])

    class Slow(httpx.AsyncByteStream):
        async def __aiter__(self):
            body = encode(fetched)
            yield body[:-1]
            await asyncio.sleep(0.4)
            yield body[-1:]

    question = Fetch(Promise(2, "n"), "life", [SeqRange(1, 1)])
    assert await answering(Slow()).call(URL, question, 0.3) == fetched


async def test_answer_without_an_end_takes_no_more_memory_than_the_longest_that_is_allowed(
    monkeypatch,
):
    """Whoever answers fast enough could fill it within the time of a call."""
    monkeypatch.setattr(peers, "MAX_FRAME_BYTES", 1000)
    answer = Dripping(bytes(300))
    with pytest.raises(PeerError, match=f"^{URL} sent a response larger than 1000 bytes$"):
        await answering(answer).call(URL, Probe(), 5.0)
    assert answer.sent_bytes == 1200


@pytest.mark.parametrize("body", [b"", b"\xc1", b"\x91" * 100_000])
@pytest.mark.parametrize("path", [peers.CALL_PATH, peers.SNAPSHOT_PATH])
async def test_question_that_cannot_be_read_is_malformed(path, body):
    """In the one shape of all errors."""
    async with serving() as client:
        headers = {"Content-Type": peers.MEDIA_TYPE}
        error = error_of(await client.post(path, content=body, headers=headers), "malformed")
        assert "request from the other node is invalid" in error["message"]
        error_of(await client.get(path), "method_not_allowed")


async def test_slow_import_of_the_client_is_not_the_other_nodes_silence():
    """A node's first call imports it, and would otherwise refuse a safe promotion."""

    async def respond(_request):
        await asyncio.sleep(0.05)
        return httpx.Response(200, stream=httpx.ByteStream(b"fine"))

    class SlowToImport(PeersOver):
        def _client(self, timeout_s):
            time.sleep(1.1 * timeout_s)
            return super()._client(timeout_s)

    assert await SlowToImport(httpx.MockTransport(respond)).get(URL, "/", 1.0, 9) == b"fine"


@pytest.mark.parametrize("path", [peers.CALL_PATH, peers.SNAPSHOT_PATH])
async def test_caller_that_gives_up_before_its_body_arrives_causes_no_error(path):
    """The server would log an exception as a bug of this node."""
    sent = []

    async def receive():
        return {"type": "http.disconnect"}

    async def send(event):
        sent.append(event)

    headers = [(b"content-type", peers.MEDIA_TYPE.encode())]
    scope = {"type": "http", "method": "POST", "path": path, "headers": headers}
    async with started(app := create_app(Settings())):
        await app(scope, receive, send)
    assert not sent
