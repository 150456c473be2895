"""Drivers of any engine: how they are found; and the store's HTTP answers, however they arrive."""

import itertools
import json
import sys
from concurrent.futures import ThreadPoolExecutor
from types import ModuleType
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.load.drivers.base import Committed, Delete, DriverError, Read, Write, client_of
from orchestration.load.drivers.http import Encoded
from orchestration.load.drivers.kv import Call, KvProtocol
from orchestration.load.drivers.pool import PooledDriver

URL = "http://127.0.0.1:8000/store"


def test_a_client_is_found_by_the_name_of_its_module(monkeypatch):
    """Also outside of the project."""
    theirs = ModuleType("theirs.engine")
    theirs.CLIENT = KvProtocol
    monkeypatch.setitem(sys.modules, "theirs", ModuleType("theirs"))
    monkeypatch.setitem(sys.modules, "theirs.engine", theirs)
    assert client_of("theirs.engine") is client_of("kv") is KvProtocol


@pytest.mark.parametrize("engine", ["nosuch", "base", "no.such"])
def test_an_engine_without_a_client_is_refused_by_name(engine):
    """It is reported as an invalid value, not as a bug."""
    with pytest.raises(ValueError, match=f"--engine {engine}: cannot load a client"):
        client_of(engine)


def answer(body, status="200 OK", extra=""):
    return f"HTTP/1.1 {status}\r\n{extra}Content-Length: {len(body)}\r\n\r\n{body}".encode()


def unframed(body, status="200 OK"):
    return f"HTTP/1.1 {status}\r\n\r\n{body}".encode()


def connected(*operations):
    connection = KvProtocol(URL).connection()
    for operation in operations:
        connection.send(operation)
    return connection


def codes(outcomes):
    return [each.code if isinstance(each, DriverError) else each for each in outcomes]


WRITTEN = answer('{"epoch":2,"seq":7,"follower_acks":3}')
CHUNKED = b'HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nd\r\n{"value":"1"}\r\n0\r\n\r\n'
INTERIM = b"HTTP/1.1 100 Continue\r\n\r\n"
ANSWERS: list[tuple[Any, bytes, Any]] = [
    (Write("k", "v"), WRITTEN, Committed(3, (2, 7))),
    (Delete("k"), INTERIM + WRITTEN, Committed(3, (2, 7))),
    (Read("k"), CHUNKED, "1"),
    (Read("k"), answer('{"error":{"code":"not_found"}}', "404 Not Found"), None),
    (Read("k"), answer("<html>", "404 Not Found"), "http_404"),
    (Write("k", "v"), answer("", "502 Bad Gateway"), "http_502"),
    (Write("k", "v"), answer('{"error":{"code":"not_leader"}}', "403 Forbidden"), "not_leader"),
    (Read("k"), answer('{"value":1}'), "bad_reply"),
    (Call("/health"), answer('{"role":"leader"}'), {"role": "leader"}),
]


@pytest.mark.parametrize(("operation", "received", "outcome"), ANSWERS)
def test_each_answer_has_its_outcome(operation, received, outcome):
    assert codes(connected(operation).receive(received)) == [outcome]


@given(st.lists(st.sampled_from(ANSWERS), min_size=1, max_size=6), st.data())
def test_outcomes_come_in_order_however_bytes_are_split(asked, data):
    """Requests are pipelined; an answer may end anywhere in what is received."""
    connection = connected(*(operation for operation, _, _ in asked))
    received = b"".join(part for _, part, _ in asked)
    cuts = sorted(data.draw(st.sets(st.integers(1, len(received) - 1), max_size=8)))
    outcomes: list[Any] = []
    for start, end in zip([0, *cuts], [*cuts, len(received)], strict=True):
        outcomes += connection.receive(received[start:end])
    assert codes(outcomes) == [outcome for _, _, outcome in asked]
    assert connection.is_open


@pytest.mark.parametrize(
    ("received", "code"),
    [
        (unframed("<html>", "503 Full"), "http_503"),
        (unframed("", "503 Full"), "http_503"),
        (WRITTEN[:-1], "bad_reply"),
        (WRITTEN[:20], "bad_reply"),
        (INTERIM, "bad_reply"),
    ],
)
def test_an_answer_may_end_with_its_connection_but_not_be_cut_off(received, code):
    """Only a response without a length is complete when the store closes the connection."""
    connection = connected(Write("k", "v"))
    assert connection.receive(received) == []
    assert codes(connection.receive(b"")) == [code]
    assert not connection.is_open


def test_a_close_before_any_answer_says_nothing():
    """The owner of the socket knows how the connection was closed."""
    assert connected(Write("k", "v")).receive(b"") == []


@pytest.mark.parametrize("surplus", [WRITTEN, b"junk", b"HTTP/1.1 101 Up\r\nUpgrade: x\r\n\r\n"])
def test_more_than_was_asked_for_leaves_all_unknown(surplus):
    """Answers can no longer be matched to operations."""
    connection = connected(Write("k", "v"))
    assert codes(connection.receive(WRITTEN + surplus)) == ["bad_reply"]
    assert not connection.is_open


@pytest.mark.parametrize(
    ("operation", "line"),
    [
        (Read("a b", linearizable=True), b"GET /store/kv/a%20b?consistency=linearizable HTTP/1.1"),
        (Read("a"), b"GET /store/kv/a HTTP/1.1"),
        (Delete("a"), b"DELETE /store/kv/a HTTP/1.1"),
        (Call("/health"), b"GET /store/health HTTP/1.1"),
    ],
)
def test_requests_follow_the_api(operation, line):
    """Below the path of the target."""
    assert KvProtocol(URL).connection().send(operation).partition(b"\r\n")[0] == line


def test_request_may_be_made_before_it_is_due():
    """Then it is sent as it is."""
    protocol, operation = KvProtocol(URL), Write("a", "b")
    assert protocol.ready(operation) == Encoded(operation, protocol.request(operation))


def test_many_values_are_one_write():
    """The store applies them as one atomic batch."""
    (operation,) = KvProtocol(URL).write_many({"a": "1", "b": "2"})
    head, _, body = KvProtocol(URL).connection().send(operation).partition(b"\r\n\r\n")
    assert head.startswith(b"POST /store/kv HTTP/1.1\r\n")
    puts = [{"op": "put", "key": "a", "value": "1"}, {"op": "put", "key": "b", "value": "2"}]
    assert json.loads(body) == {"operations": puts}


@pytest.mark.parametrize("target", ["127.0.0.1:8000", "https://127.0.0.1", "http://"])
def test_a_target_is_a_url(target):
    """The message shows what one looks like."""
    with pytest.raises(ValueError, match="Use the form http://127"):
        KvProtocol(target)


def store(role):
    """What a node of this role is asked, and an `ask` of it."""
    asked: list[Any] = []

    def ask(call):
        asked.append(tuple(call))
        return {"role": role, "links": {"http://follower": {}}}

    return asked, ask


def test_prepare_sets_the_write_quorum_and_rejects_a_follower():
    """None leaves it as it is."""
    asked, ask = store("leader")
    KvProtocol(URL).prepare(ask, None)
    KvProtocol(URL).prepare(ask, 2)
    health = ("/health", None)
    assert asked == [health, health, ("/admin/quorum", {"write_quorum": 2})]
    asked, ask = store("follower")
    with pytest.raises(ValueError, match=r"is a follower\. Pass the URL of the leader"):
        KvProtocol(URL).prepare(ask, 2)
    assert asked == [health]


@pytest.mark.parametrize(("code", "kind"), [("malformed", ValueError), ("timeout", DriverError)])
def test_a_quorum_out_of_range_is_rejected_with_the_stores_message(code, kind):
    def ask(call):
        if call.path == "/health":
            return {"role": "leader"}
        raise DriverError(code, definite=True, detail="k is too large")

    with pytest.raises(kind):
        KvProtocol(URL).prepare(ask, 2_000)


def test_followers_are_those_that_the_leader_has_links_to():
    """By their URLs, which are targets themselves."""
    _, ask = store("leader")
    assert KvProtocol(URL).followers(ask) == ["http://follower"]


def test_the_quorum_is_the_one_that_the_leader_reports():
    def ask(call):
        return {"/admin/quorum": {"write_quorum": 3, "followers": 5}}[call.path]

    assert KvProtocol(URL).leader_quorum(ask) == 3


def test_a_retry_has_the_key_of_its_write():
    """So that the store counts both as one."""
    sent = KvProtocol(URL).connection().send(Write("a", "1", "once"))
    assert b"\r\nIdempotency-Key: once\r\n" in sent


class Pool(PooledDriver):
    """Of a server that has ten connections in all."""

    _is_replica = _carry_out = _disconnect = lambda *_: None

    def _connect(self):
        self._free = 10 - len(self._open) - 1
        return object()


def test_logins_in_progress_count_as_connections():
    """After a stall, many requests need a connection before any login has finished."""

    class Burst(Pool):
        def _connect(self):
            if 0 < next(logins) < 10 and not self._is_full():
                self._take()
            return super()._connect()

    logins = itertools.count()
    pool = Burst("somewhere")
    pool._take()
    pool._take()
    assert len(pool._open) == 5


def test_half_of_a_servers_connections_are_left_to_others():
    """A request waits if none is left, and a lost connection makes room for another."""
    pool = Pool("somewhere")
    pool.prepare(None)
    taken = [pool._take() for _ in range(5)]
    with ThreadPoolExecutor() as threads:
        waiting = threads.submit(pool._take)
        pool._idle.put(taken[0])
        assert waiting.result(5) is taken[0]
        waiting = threads.submit(pool._take)
        pool._drop(taken[1])
        assert waiting.result(5) not in taken
    assert len(pool._open) == 5


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_a_target_with_a_password_is_refused_without_repeating_it(scheme):
    with pytest.raises(ValueError, match="contains a password") as caught:
        KvProtocol(f"{scheme}://app:hunter2@127.0.0.1:8000")
    assert "hunter2" not in str(caught.value)


def test_a_mongodb_server_outside_a_replica_set_has_no_followers(monkeypatch):
    """A standalone server and mongos do not say who they are."""
    driver: Any = client_of("mongodb")("mongodb://127.0.0.1:9")
    monkeypatch.setattr(driver, "_command", {"hello": {"isWritablePrimary": True}}.get)
    assert driver.followers() == []


@pytest.mark.parametrize(("engine", "url"), [("etcd", URL), ("nats", "nats://127.0.0.1:1")])
def test_driver_that_cannot_set_k_refuses_it(engine, url):
    with pytest.raises(ValueError, match="Leave --write-quorum empty"):
        client_of(engine)(url, None).prepare(pytest.fail, 1)
