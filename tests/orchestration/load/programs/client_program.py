"""Asks a fake store through the HTTP client, case by case, and prints the outcomes as JSON.

A program of its own since gevent must stay out of pytest's process. With the argument "windows" or
"macos" it waits as on that system.
"""

import errno
import json
import socket
import statistics
import sys
from contextlib import ExitStack
from typing import Any
from unittest.mock import patch
from urllib.parse import urlsplit

import gevent
from gevent.server import StreamServer

if sys.argv[1:] == ["windows"]:
    import as_on_windows  # noqa: F401 - first, since the load generator looks where it runs
if sys.argv[1:] == ["macos"]:
    import as_on_macos  # noqa: F401 - as above

from orchestration.load.drivers.base import Delete, DriverError, Read, Write
from orchestration.load.drivers.kv import KvProtocol
from orchestration.load.drivers.nats import NatsProtocol
from orchestration.load.sending import sockets
from orchestration.load.sending.client import (
    NS_PER_S,
    Client,
    Exchange,
    Request,
    now_ns,
    reduce_wakeup_latency,
)
from orchestration.load.sending.sockets import SocketClient, open_client

TIMEOUT_S = 0.3
UNKNOWN_FAMILY = 255


def http(status: str, body: str, extra: str = "") -> bytes:
    return f"HTTP/1.1 {status}\r\nContent-Length: {len(body)}\r\n{extra}\r\n{body}".encode()


WRITTEN = http("200 OK", '{"key":"k","value":"v","epoch":2,"seq":7,"follower_acks":3}')
UNKNOWN = http(
    "504 Gateway Timeout",
    '{"error":{"code":"outcome_unknown","message":"no quorum in 5 s","definite":false}}',
)
READ_ONLY = http(
    "403 Forbidden", '{"error":{"code":"not_leader","message":"ask another","definite":true}}'
)
ABSENT = http("404 Not Found", '{"error":{"code":"not_found","message":"","definite":true}}')


class FakeStore:
    """Answers every request on a connection with the same bytes, and remembers the requests."""

    def __init__(self, reply: bytes, *, then_close: bool = False) -> None:
        self.requests: list[str] = []
        self.connections = 0
        self._reply = reply
        self._then_close = then_close
        self._server = StreamServer(("127.0.0.1", 0), self._serve)
        self._server.start()

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self._server.server_port}"

    def stop(self) -> None:
        self._server.stop(timeout=0)
        gevent.sleep(0.01)  # on Windows the next server may get the same socket number

    def _serve(self, connection: Any, _address: Any) -> None:
        self.connections += 1
        while data := connection.recv(65536):
            self.requests.append(data.decode())
            if self._reply:
                connection.sendall(self._reply)
            if self._then_close:
                return
            if not self._reply:
                gevent.sleep(10)


class FakeNats(FakeStore):
    """Wants a sign of life behind each reply, as servers do after two seconds."""

    def _serve(self, connection: Any, _address: Any) -> None:
        self.connections += 1
        while data := connection.recv(65536):
            self.requests.append(data.decode())
            inbox = data.rpartition(b"PUB ")[2].split()[1]
            connection.sendall(b'MSG %b 1 9\r\n{"seq":7}\r\n' % inbox)
            gevent.sleep(0.005)
            connection.sendall(b"PING\r\n")


def tell(client: Client, operation: Any) -> Any:
    try:
        return client.ask(operation)
    except DriverError as error:
        return {"code": error.code, "definite": error.definite, "detail": error.detail}


def ask(
    reply: bytes, operation: Any, *, then_close: bool = False, times: int = 1
) -> dict[str, Any]:
    """One case: a store, a client, and what it is asked so many times."""
    store = FakeStore(reply, then_close=then_close)
    client = SocketClient(KvProtocol, store.url, "a-token", timeout_s=TIMEOUT_S)
    return ask_store(store, client, operation, times)


def ask_store(store: FakeStore, client: Client, operation: Any, times: int) -> dict[str, Any]:
    outcomes = []
    for _ in range(times):
        outcomes.append(tell(client, operation))
        gevent.sleep(0.01)
    client.close()
    store.stop()
    return {
        "outcome": outcomes[-1],
        "requests": store.requests,
        "connections": store.connections,
    }


def ask_nats() -> dict[str, Any]:
    store = FakeNats(b"")
    client = SocketClient(NatsProtocol, store.url.replace("http", "nats"), timeout_s=TIMEOUT_S)
    return ask_store(store, client, WRITE, 9)


def ask_at_once(reply: bytes, limit: str = "MAX_NEW_CONNECTIONS") -> dict[str, Any]:
    """Six requests at once, where two connections may wait for their first answer, or be open."""
    store = FakeStore(reply)
    client = SocketClient(KvProtocol, store.url, timeout_s=TIMEOUT_S)
    with patch.object(sockets, limit, 2):
        for _ in range(6):
            client.send(Exchange(Request("write", WRITE), now_ns()))
        unfinished = len(client.unfinished())
        ended: list[Exchange] = []
        while client.in_flight:
            client.wait_for_answers(now_ns() + NS_PER_S)
            ended += client.finished
            client.finished = []
    client.close()
    store.stop()
    return {
        "connections": store.connections,
        "unfinished": unfinished,
        "queued_behind": sorted(exchange.queued_behind for exchange in ended),
        "errors": [exchange.error for exchange in ended],
    }


def ask_with_unusable_address(refusing: FakeStore, *later: FakeStore) -> Any:
    """The host's first address refuses, and this system cannot open a socket for its second."""
    first, *others = [
        (socket.AF_INET, 0, 0, "", ("127.0.0.1", urlsplit(store.url).port))
        for store in (refusing, *later)
    ]
    unusable = (UNKNOWN_FAMILY, *first[1:])
    client = SocketClient(KvProtocol, refusing.url)
    with patch.object(sockets, "_find_addresses", return_value=[first, unusable, *others]):
        outcome = tell(client, WRITE)
    client.close()
    return {"outcome": outcome, "in_flight": client.in_flight}


def ask_with_many_open_files() -> Any:
    """The connection gets a number that `select` refuses, as the thousandth would."""
    import resource  # noqa: PLC0415 - Windows lacks it

    resource.setrlimit(resource.RLIMIT_NOFILE, (2_000, 2_000))
    store = FakeStore(WRITTEN)
    client = SocketClient(KvProtocol, store.url)
    with ExitStack() as files:
        for _ in range(1_024):
            files.enter_context(socket.socket())
        client.send(Exchange(Request("write", WRITE), now_ns()))
    (outcome,) = client.ask_all([])
    client.close()
    store.stop()
    return outcome


def median_lateness_ms(rate_per_s: int) -> float:
    """By how much half of the requests of a schedule are late."""
    reduce_wakeup_latency()
    store = FakeStore(WRITTEN)
    client = SocketClient(KvProtocol, store.url)
    client.ask(WRITE)
    start_ns, late_ns = now_ns(), []
    for number in range(1, rate_per_s // 2 + 1):
        due_ns = start_ns + number * NS_PER_S // rate_per_s
        client.sleep_until(due_ns)
        late_ns.append(now_ns() - due_ns)
    client.close()
    store.stop()
    return statistics.median(late_ns) / 1e6


def best_lateness_ms(rate_per_s: int) -> float:
    """A coarse timer delays every round, and other work on the machine only some."""
    return min(median_lateness_ms(rate_per_s) for _ in range(3))


WRITE = Write("a/b", "väl", idempotency_key="once")


def main() -> None:
    closed = FakeStore(b"")
    closed.stop()
    local = FakeStore(WRITTEN)
    by_name = open_client("kv", local.url.replace("127.0.0.1", "localhost"))
    cases = {
        "by_name": {"outcome": tell(by_name, WRITE)},
        "write": ask(WRITTEN, WRITE),
        "delete": ask(WRITTEN, Delete("a")),
        "read": ask(http("200 OK", '{"key":"a","value":"1"}'), Read("a")),
        "read_absent": ask(ABSENT, Read("a")),
        "unknown": ask(UNKNOWN, WRITE),
        "not_leader": ask(READ_ONLY, WRITE),
        "no_json": ask(http("502 Bad Gateway", "<html>"), WRITE),
        "not_http": ask(b"hello\r\n\r\n", WRITE),
        "bad_body": ask(http("200 OK", '{"epoch":1}'), WRITE),
        "silence": ask(b"", WRITE),
        "reset": ask(b"", WRITE, then_close=True),
        "kept_open": ask(WRITTEN, WRITE, times=5),
        "closed_each_time": ask(WRITTEN, WRITE, then_close=True, times=3),
        "asked_for_life": ask_nats(),
        "asked_to_close": ask(
            http("200 OK", '{"epoch":2,"seq":7,"follower_acks":3}', "Connection: close\r\n"),
            WRITE,
            times=3,
        ),
        "at_once": ask_at_once(WRITTEN),
        "at_once_on_two_connections": ask_at_once(WRITTEN, "MAX_CONNECTIONS"),
        "at_once_without_answers": ask_at_once(b""),
        "schedule": {"median_lateness_ms": max(map(best_lateness_ms, (260, 50)))},
        "unusable_last_address": ask_with_unusable_address(closed),
        "unusable_middle_address": ask_with_unusable_address(closed, local),
        "refused": {"outcome": tell(open_client("kv", closed.url), WRITE)},
    }
    with patch.object(sockets._Socket, "getpeername", side_effect=OSError(errno.ENOTCONN, "")):
        cases["died_after_accepting"] = ask(WRITTEN, WRITE)
    if sys.platform != "win32" and sys.argv[1:] != ["windows"]:
        cases["many_files"] = ask_with_many_open_files()
    sys.stdout.write(json.dumps(cases))


if __name__ == "__main__":
    main()
