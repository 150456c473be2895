"""Requests that a connection answers itself: the same bytes as those of the application."""

import asyncio
from typing import Any

import pytest
import uvicorn
from hypothesis import given, settings
from hypothesis import strategies as st
from uvicorn.server import ServerState

from kv_app.replication import link
from kv_app.roles.node import Node
from kv_app.server.app import create_app
from kv_app.server.direct_calls import DirectCalls
from kv_app.server.server import make_guard, server_config
from kv_app.settings import Settings
from tests.kv_app.support.fake_transport import FakeTransport, read_answers
from tests.kv_app.support.fakes import FakeNetwork, run, until
from tests.kv_app.support.nodes import started

DATE = (b"date", b"Tue, 22 Dec 2026 02:33:15 GMT")
KEPT = (b"keep-alive", b"timeout=95")
HOST = "Host: 127.0.0.1:8000\r\n"
# To start one takes longer than to ask it many things.
NODES = 30


def request(method, path, body="", headers=HOST):
    """Returns a request, with a length where it has a body."""
    length = f"Content-Length: {len(body.encode())}\r\n" if body else ""
    return f"{method} {path} HTTP/1.1\r\n{headers}{length}\r\n{body}".encode()


def put(value, path="/kv/a", headers=""):
    return request("PUT", path, f'{{"value": "{value}"}}', HOST + headers)


JSON = HOST + "Content-Type: application/json\r\n"
BATCH = '{"operations": [{"op": "put", "key": "b", "value": "1"}, {"op": "delete", "key": "a"}]}'
REQUESTS = {
    "put": put("1"),
    "put again": put("2"),
    "put of a wide text": put("ключ 🐘"),
    "put of an encoded key": put("3", "/kv/%D0%BA%2F%25"),
    "put of a broken key": put("3", "/kv/%FF"),
    "put of no key": put("3", "/kv/"),
    "put of a long key": put("3", f"/kv/{'k' * 2000}"),
    "put with a query": put("3", "/kv/a?after=1.1"),
    "put of no value": request("PUT", "/kv/a", '{"valu": 1}'),
    "put without a body": request("PUT", "/kv/a"),
    "put of a long value": put("x" * 2000),
    "put once": put("4", headers="Idempotency-Key: one\r\n"),
    "put once, otherwise": put("5", headers="Idempotency-Key: one\r\n"),
    "put with a bad key": put("5", headers="Idempotency-Key: \r\n"),
    "put on a condition": put("5", headers='If-Match: "1"\r\n'),
    "put of a page": put("5", headers="Origin: http://evil.example\r\n"),
    "put to another name": request("PUT", "/kv/a", '{"value": ""}', "Host: evil.example\r\n"),
    "put to nobody": request("PUT", "/kv/a", '{"value": ""}', ""),
    "put that wants to go on": put("6", headers="Expect: 100-continue\r\n"),
    "put in chunks": request("PUT", "/kv/a", "", HOST + "Transfer-Encoding: chunked\r\n")
    + b'e\r\n{"value": "c"}\r\n0\r\n\r\n',
    "put in chunks, with a trailer": request(
        "PUT", "/kv/a", "", HOST + "Transfer-Encoding: chunked\r\n"
    )
    + b'e\r\n{"value": "d"}\r\n0\r\nHost: evil.example\r\nIdempotency-Key: one\r\n\r\n',
    "put that offers another protocol": put("7", headers="Connection: Upgrade\r\nUpgrade: h2c\r\n"),
    "get": request("GET", "/kv/a"),
    "get of an encoded key": request("GET", "/kv/%D0%BA%2F%25"),
    "get of nothing": request("GET", "/kv/nothing"),
    "get after a write": request("GET", "/kv/a?after=1.2"),
    "get with a body": request("GET", "/kv/a", "body"),
    "head": request("HEAD", "/kv/a"),
    "patch": request("PATCH", "/kv/a", "{}"),
    "delete": request("DELETE", "/kv/a"),
    "get of what was deleted": request("GET", "/kv/a"),
    "batch": request("POST", "/kv", BATCH, JSON),
    "batch that is none": request("POST", "/kv", "{}", JSON),
    "batch without a content type": request("POST", "/kv", BATCH),
    "get of all keys": request("GET", "/kv"),
    "something else": request("GET", "/health/live"),
    "put before the last": put("8") + put("9"),
    "put by the old version": put("10").replace(b"HTTP/1.1", b"HTTP/1.0"),
}
LAST = {"put and leave": put("11", headers="Connection: close\r\n")}


class World:
    """One node, and the connections to it."""

    def __init__(self, **options):
        settings = Settings(node_id="n1", max_value_bytes=1000, **options)
        self.app = create_app(settings)
        self.state = ServerState()
        self.state.default_headers = [DATE, KEPT]
        self._guard = make_guard(settings)

    def connect(self, *, is_direct):
        """Opens a connection."""
        if not is_direct:
            self.app.direct_calls = None
        config: uvicorn.Config = server_config(self.app, self._guard)
        config.load()
        transport = FakeTransport()
        make: Any = config.http_protocol_class
        transport.protocol = make(config=config, server_state=self.state, app_state={})
        transport.protocol.connection_made(transport)
        return transport


async def talk(parts, *, is_direct, answers, **options):
    """Returns all that a new node answers to what comes on one connection, in these pieces."""
    world = World(**options)
    async with started(world.app):
        client = world.connect(is_direct=is_direct)
        await until(lambda: world.app.node.leader is not None and world.app.node.leader.is_open)
        for part in parts:
            if not client.is_closed:
                client.protocol.data_received(part)
            await asyncio.sleep(0)
        await until(lambda: client.is_closed or client.sent.count(b"HTTP/1.1 ") >= answers)
        for _ in range(5):
            await asyncio.sleep(0)
        return client.sent


async def test_connection_answers_as_the_application_does():
    """Byte for byte, whatever is asked, and in this order on one connection."""
    taken = 0
    begin = DirectCalls.begin

    def counting(self, *arguments):
        nonlocal taken
        call = begin(self, *arguments)
        taken += call is not None
        return call

    parts = [*REQUESTS.values(), *LAST.values()]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(DirectCalls, "begin", counting)
        actual = await talk(parts, is_direct=True, answers=len(parts) + 1)
    expected = await talk(parts, is_direct=False, answers=len(parts) + 1)
    for answer, other in zip(actual.split(b"HTTP/1.1 "), expected.split(b"HTTP/1.1 "), strict=True):
        assert answer == other
        # "ab -k" looks for the one alone, and would go on where the other ends the connection.
        assert not (b"\r\nkeep-alive: " in answer and b"\r\nconnection: close" in answer)
    assert taken == 15


@pytest.mark.extended
@settings(max_examples=NODES)
@given(data=st.data())
def test_request_is_answered_alike_in_whatever_pieces_it_comes(data):
    """Also if several are sent before the first is answered."""
    at_once = sorted(name for name in REQUESTS if "after" not in name)
    names = data.draw(st.lists(st.sampled_from(at_once), min_size=1, max_size=12))
    whole = b"".join(REQUESTS[name] for name in names)
    cuts = data.draw(st.lists(st.integers(0, len(whole)), max_size=12).map(sorted))
    parts = [whole[a:b] for a, b in zip([0, *cuts], [*cuts, len(whole)], strict=True)]

    async def check():
        actual, expected = [
            await talk(parts, is_direct=is_direct, answers=len(names))
            for is_direct in (True, False)
        ]
        assert actual == expected

    run(check)


SIMILAR = [
    put("1"), put("12"), put("ключ"), put("3", "/kv/other"), put("3", "/kv/%D0%BA"),
    put("3", "/kv/a?b"), put("4", headers="Idempotency-Key: two\r\n"), put("x" * 2000),
    put("5") + put("6"), request("GET", "/kv/a"), request("GET", "/kv/other"),
    request("GET", "/kv/a", "body"), request("DELETE", "/kv/a"), request("GET", "/health/live"),
    request("PUT", "/kv/a", "{}"), request("POST", "/kv", BATCH, JSON),
]  # fmt: skip


@pytest.mark.extended
@settings(max_examples=NODES)
@given(parts=st.lists(st.sampled_from(SIMILAR), min_size=2, max_size=30))
def test_request_is_answered_alike_whatever_came_before_it(parts):
    """Also where its head is told by an earlier one."""

    async def check():
        answers = sum(part.count(b" HTTP/1.1") for part in parts)
        actual, expected = [
            await talk(parts, is_direct=is_direct, answers=answers) for is_direct in (True, False)
        ]
        assert actual == expected

    run(check)


async def test_rest_of_a_head_is_not_taken_for_a_head_of_its_own():
    """Else a request without a Host would be answered, once it looks like such a rest."""
    bare = request("GET", "/kv/a", headers="")
    begun = request("GET", "/kv/a", headers=f"{HOST}X: ")[:-2]
    for before in ([put("1"), begun], [put("1") + begun], [begun]):
        sent = await talk([*before, bare, bare], is_direct=True, answers=len(before) + 1)
        assert read_answers(sent)[-1].status == 400


async def test_body_over_the_limit_is_refused_alike():
    """Also one whose value alone would be short enough."""
    parts = [put("x" * 200), put("x")]
    answers = [
        await talk(parts, is_direct=is_direct, answers=2, max_body_bytes=100)
        for is_direct in (True, False)
    ]
    assert answers[0] == answers[1]
    assert read_answers(answers[0])[0].status == 413


@pytest.mark.parametrize("how", ["late", "stopped", "too many"])
async def test_write_whose_outcome_is_unknown_is_told_alike(how, monkeypatch):
    """The write is in the log, so the response says that instead of reporting a failure."""
    if how == "too many":
        monkeypatch.setattr("kv_app.roles.write_path.MAX_WAITERS_PER_WRITE", 0)
    answers = []
    for is_direct in (True, False):
        network = FakeNetwork(1)
        monkeypatch.setattr(link, "connect", network.connect)
        world = World(
            follower_urls=tuple(network.followers),
            write_quorum=1,
            request_timeout_s=0.01 if how == "late" else 10,
        )
        async with started(world.app):
            node = world.app.node
            client = world.connect(is_direct=is_direct)
            await until(lambda: node.leader is not None and node.leader.links[0].counts)  # noqa: B023
            client.protocol.data_received(put("x"))
            await until(lambda: network[1].client.seqs)  # noqa: B023
            if how == "stopped":
                client.protocol.shutdown()
                node.end_waits()
            await until(lambda: client.sent)  # noqa: B023
            await asyncio.sleep(0)
            assert client.is_closed == (how == "stopped")
            assert node.outcomes["outcome_unknown"] == 1
        answers.append(client.sent)
    assert answers[0] == answers[1]
    [answer] = read_answers(answers[0])
    assert answer.status == 504
    assert ("keep-alive" in answer.headers) == (how != "stopped")


async def test_write_of_a_client_that_left_is_made_all_the_same(monkeypatch):
    """It is in the log; only its answer has no way to go."""
    network = FakeNetwork(1)
    monkeypatch.setattr(link, "connect", network.connect)
    world = World(follower_urls=tuple(network.followers), write_quorum=1)
    async with started(world.app):
        node = world.app.node
        client = world.connect(is_direct=True)
        await until(lambda: node.leader is not None and node.leader.links[0].counts)
        client.protocol.data_received(put("x"))
        await until(lambda: network[1].client.seqs)
        client.close()
        client.protocol.connection_lost(None)
        network[1].client.acknowledge(network[1].client.seqs[0])
        version = node.read("a")
        assert version is not None
        assert version.value == "x"
        assert client.sent == b""


async def test_bug_of_a_read_is_answered_alike(monkeypatch):
    """Nothing about followers is in it, as in that of a write."""
    monkeypatch.setattr(Node, "read", lambda *_: 1 // 0)
    get = REQUESTS["get"]
    actual = await talk([get], is_direct=True, answers=1)
    assert actual == await talk([get], is_direct=False, answers=1)
    assert read_answers(actual)[0].status == 500


async def test_client_that_does_not_read_gets_no_more_answers():
    """They would fill the memory."""
    world = World()
    async with started(world.app):
        client = world.connect(is_direct=True)
        client.protocol.pause_writing()
        client.protocol.data_received(put("1"))
        for _ in range(10):
            await asyncio.sleep(0)
        assert client.sent == b""
        client.protocol.resume_writing()
        await until(lambda: client.sent)


async def test_date_of_an_answer_is_that_of_its_second():
    """The server makes new headers for each."""
    world = World()
    async with started(world.app):
        client = world.connect(is_direct=True)
        for date in (b"one", b"two"):
            world.state.default_headers = [(b"date", date)]
            client.protocol.data_received(put("1"))
        assert [answer.headers["date"] for answer in read_answers(client.sent)] == ["one", "two"]


async def test_bug_is_answered_alike_and_the_write_not_tried_again(monkeypatch):
    """It may be in the log already."""
    tried = []

    def fail(*_):
        tried.append(1)
        raise RuntimeError("a bug")

    answers = []
    for is_direct in (True, False):
        tried.clear()
        monkeypatch.setattr("kv_app.api.keys.decode_value", fail)
        answers.append(await talk([put("x")], is_direct=is_direct, answers=1))
        assert tried == [1]
    assert answers[0] == answers[1]
    assert read_answers(answers[0])[0].status == 500
