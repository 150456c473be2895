"""Has a user of records send requests to a fake store, case by case; prints the outcomes as JSON.

A program of its own since gevent and Locust must stay out of pytest's process.
"""

import itertools
import json
import socket
import sys
from collections.abc import Callable, Iterable
from typing import Any

import gevent
from gevent.event import AsyncResult
from gevent.pywsgi import WSGIServer
from locust.env import Environment

from orchestration.load.contract.plan import LoadPlan, Share
from orchestration.load.contract.workload import MAX_SCAN_KEYS, key_name, value_maker
from orchestration.load.drivers.base import Write
from orchestration.load.measuring.run import Run, load_records
from orchestration.load.sending.client import NS_PER_S, Exchange, Request, now_ns
from orchestration.load.sending.sockets import open_client
from orchestration.load.user import KvUser

SIZE = 40
KEYS = 30
SCANS = 20


class PromptServer(WSGIServer):
    """Sends each packet at once: else a reply's second one waits 40 ms for the first's receipt."""

    def handle(self, sock: Any, address: Any) -> None:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        super().handle(sock, address)


class FakeStore:
    """A leader with one follower, itself, that remembers what it is asked."""

    def __init__(self, **values: str) -> None:
        self.values = {name.replace("_", "-"): value for name, value in values.items()}
        self.asked: list[str] = []
        self._server = PromptServer(("127.0.0.1", 0), self._answer, log=None)
        self._server.start()
        self.url = f"http://127.0.0.1:{self._server.server_port}"

    def _answer(self, environ: dict[str, Any], start: Callable[..., object]) -> Iterable[bytes]:
        method, path = environ["REQUEST_METHOD"], environ["PATH_INFO"]
        self.asked.append(f"{method} {path}")
        status: str = "200 OK"
        body: Any
        key = path.removeprefix("/kv/")
        if method == "GET" and path.startswith("/kv/") and key not in self.values:
            status, body = "404 Not Found", {"error": {"code": "not_found", "definite": True}}
        elif path == "/admin/links":
            body = {"links": {self.url: {}}}
        elif method == "GET":
            body = {"value": self.values[key]}
        else:
            self._take(key, json.loads(environ["wsgi.input"].read()))
            body = {"epoch": 1, "seq": 1, "follower_acks": 0}
        answer = json.dumps(body).encode()
        start(status, [("Content-Length", str(len(answer)))])
        return [answer]

    def _take(self, key: str, document: dict[str, Any]) -> None:
        if "value" in document:
            self.values[key] = document["value"]
        for operation in document.get("operations", ()):
            self.values[operation["key"]] = operation["value"]


class Recorded(KvUser):
    """A user whose keys are there."""

    needs_records = True


class Plain(KvUser):
    """A user whose keys may be there."""


def user_of(kind: type[KvUser], store: FakeStore, plan: LoadPlan) -> KvUser:
    """A user in a run, before its first request."""
    environment = Environment(user_classes=[kind])
    run = Run(
        plan=plan,
        share=Share(),
        client=open_client("kv", store.url),
        on_second=lambda *_: None,
        on_done=lambda _: None,
    )
    user = kind(environment)
    run.take_part = lambda *_, **__: None
    user._take_part(run)
    return user


def outcome(user: KvUser, request: Request) -> str:
    client = user._run.client
    client.send(Exchange(request, now_ns()))
    while not client.finished:
        client.wait_for_answers(now_ns() + NS_PER_S)
    return client.finished.pop().error or "ok"


def loaded(**values: str) -> bool:
    """Whether records were written to a store that has these values."""
    store, plan = FakeStore(**values), LoadPlan(record_count=KEYS, value_bytes=(SIZE, SIZE + 5))
    wrote = load_records(open_client("kv", store.url), plan)
    assert wrote == (len(store.values) == KEYS)
    return wrote


def finds_nothing(kind: type[KvUser]) -> dict[str, str]:
    """What becomes of each operation that reads, in an empty store."""
    outcomes = {}
    for name in ("read", "scan", "read_modify_write"):
        user = user_of(kind, FakeStore(), LoadPlan(record_count=KEYS))
        outcomes[name] = outcome(user, getattr(user, name)())
    return outcomes


def scans() -> list[int]:
    """The numbers of the keys that scans read, of a store that has all records and more."""
    store = FakeStore(**{key_name(number): "v" for number in range(KEYS + MAX_SCAN_KEYS)})
    user = user_of(Recorded, store, LoadPlan(record_count=KEYS))
    for _ in range(SCANS):
        outcome(user, user.scan())
    return [int(asked.rpartition("-")[2]) for asked in store.asked]


def readable_after_a_drop() -> int:
    """How many inserted keys may be read after one insert was never sent and one was."""
    user = user_of(Recorded, FakeStore(), LoadPlan(record_count=KEYS))
    user.insert()
    outcome(user, user.insert())
    return user._run.inserted.readable


def asked_for_followers() -> list[str]:
    """What a run that reads from followers asks the leader before it begins."""
    store = FakeStore(key_0="v")
    user = user_of(Plain, store, LoadPlan(record_count=1, read_from="followers"))
    outcome(user, user.read())
    return store.asked


def told_of_a_mistake(*, closed: bool) -> str:
    """What a run tells when its scenario raises an exception."""
    reported: AsyncResult = AsyncResult()
    run = Run(
        plan=LoadPlan(),
        share=Share(),
        client=open_client("kv", FakeStore().url),
        on_second=lambda *_: None,
        on_done=reported.set,
    )
    gevent.spawn(run.take_part, lambda: 1 // 0, closed=closed)
    return repr(reported.get(timeout=10))


def loaded_after_a_load(numbers: Iterable[int]) -> bool:
    """Whether records are written to a store in which an earlier load has written these keys."""
    plan = LoadPlan(record_count=KEYS)
    value_of = value_maker(plan, stream=0)
    store = FakeStore(**{key_name(number): value_of() for number in numbers})
    return load_records(open_client("kv", store.url), plan)


def offered_after(change: Callable[[Run], object], plan: LoadPlan) -> int:
    """How many requests an open loop offers, if this is called when it makes its second."""
    done: AsyncResult = AsyncResult()
    run = Run(
        plan=plan,
        share=Share(),
        client=open_client("kv", FakeStore().url),
        on_second=lambda *_: None,
        on_done=done.set,
    )
    numbers = itertools.count()

    def next_request() -> Request:
        if next(numbers) == 1:
            change(run)
        return Request("write", Write("key", "value"))

    user = gevent.spawn(run.take_part, next_request, closed=False)
    error = done.get(timeout=60)
    user.kill()
    return -1 if error or (result := run.close()) is None else result.offered


def join_in_closed_loop(run: Run) -> None:
    gevent.spawn(run.take_part, lambda: Request("write", Write("key", "value")), closed=True)


def wait_after_a_failover() -> list[str]:
    """The command after each write to Valkey's next primary, at a write quorum of 1."""
    client: Any = open_client("valkey", "valkey://127.0.0.1:7000")
    client.ask = lambda _: (b"master", 0, [[b"127.0.0.1", b"7001", b"0"]])
    client.prepare(1)
    client.lead("valkey://127.0.0.1:7001")
    exchange = Exchange(Request("write", Write("key", "value")), 0)
    client.make_ready(exchange)
    words: list[str] = exchange.node.protocol.connection().send(exchange.ready).decode().split()
    return words[-5:-2:2]


def main() -> None:
    five = LoadPlan(rate_per_s=100, warmup_s=0, total_requests=5)
    right, short, long = "v" * SIZE, "v" * (SIZE - 1), "v" * (SIZE + 6)
    outcomes = {
        "loads": {
            "none": loaded(),
            "both": loaded(key_0=right, key_29=right),
            "last": loaded(key_29=right),
            "first": loaded(key_0=right),
            "short": loaded(key_0=right, key_29=short),
            "long": loaded(key_0=long, key_29=right),
        },
        "recorded": finds_nothing(Recorded),
        "plain": finds_nothing(Plain),
        "scans": scans(),
        "readable_after_a_drop": readable_after_a_drop(),
        "asked_for_followers": asked_for_followers(),
        "mistakes": [told_of_a_mistake(closed=closed) for closed in (True, False)],
        "loads_after_a_load": [loaded_after_a_load(keys) for keys in ((0, KEYS - 1), range(KEYS))],
        "offered_after_a_new_rate": offered_after(lambda run: run.change_rate(200), five),
        "offered_with_a_closed_user": offered_after(join_in_closed_loop, five),
        "wait_after_a_failover": wait_after_a_failover(),
    }
    json.dump(outcomes, sys.stdout)


if __name__ == "__main__":
    main()
