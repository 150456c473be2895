"""Exercises `PollingClient` with a driver whose servers are greenlets; prints JSON."""
# ruff: noqa: E402 - libraries look for gevent when they are imported

from gevent import monkey

monkey.patch_all()

import json
import socket
import sys
from typing import Any

import gevent

from orchestration.load.drivers.base import DriverError, Read, Write
from orchestration.load.drivers.pool import MAX_POLLED_VALUE, PENDING, PollableDriver
from orchestration.load.sending.client import NS_PER_S, Client, Exchange, Request, Series, now_ns
from orchestration.load.sending.driver_clients import PollingClient

POOL = 2


def serve(server: socket.socket) -> None:
    """Echoes each key. Some keys ask for another response."""
    with server:
        while (key := server.recv(100)) not in {b"", b"hang up"}:
            if key == b"in parts":
                server.sendall(b"...")
                gevent.sleep(0.01)
            if key != b"stay silent":
                server.sendall(key)


class Echo(PollableDriver[socket.socket]):
    response_timeout_s = 1.0

    def __init__(self, target: str, token: str | None = None) -> None:
        super().__init__(target, token)
        self._free = POOL
        self.opened = 0
        self.sent: list[str] = []
        self.blocked: list[str] = []

    def _connect(self) -> socket.socket:
        self.opened += 1
        with socket.create_server(("127.0.0.1", 0)) as listener:
            connection = socket.create_connection(listener.getsockname())
            server, _ = listener.accept()
        gevent.spawn(serve, server)
        return connection

    def _disconnect(self, connection: socket.socket) -> None:
        connection.close()

    def _is_replica(self, connection: socket.socket) -> bool:
        return connection not in self._open

    def fileno(self, connection: socket.socket) -> int:
        return connection.fileno()

    def _send(self, connection: socket.socket, operation: Any) -> None:
        self.sent.append(operation.key)
        connection.sendall(operation.key.encode())

    def _receive(self, connection: socket.socket, operation: Any) -> Any:
        if not (data := connection.recv(100)):
            raise DriverError("hung_up", definite=False)
        return f"{self._target} {operation.key}" if data != b"..." else PENDING

    def _carry_out(self, connection: socket.socket, operation: Any) -> Any:
        self.blocked.append(operation.key)
        self._send(connection, operation)
        return self._receive(connection, operation)


def outcomes_of(client: Client, works: list[Any]) -> list[Any]:
    exchanges = [Exchange(Request("", work), now_ns()) for work in works]
    for exchange in exchanges:
        client.send(exchange)
    while client.in_flight:
        client.wait_for_answers(now_ns() + NS_PER_S)
        client.finished.clear()
    return [
        repr(exchange.outcome) if exchange.error else exchange.outcome for exchange in exchanges
    ]


def run(works: list[Any]) -> dict[str, Any]:
    driver = Echo("leader")
    client = PollingClient(driver)
    client.prepare(None)
    outcomes = outcomes_of(client, works)
    unfinished = len(client.unfinished())
    client.close()
    counts = {"opened": driver.opened, "unfinished": unfinished}
    return {"outcomes": outcomes, "sent": driver.sent, "blocked": driver.blocked} | counts


def series() -> Series:
    first = yield Read("a")
    second = yield Write(first, "x" * (MAX_POLLED_VALUE + 1))
    yield Read(second, node="follower")


def read_late() -> dict[str, Any]:
    """Whether a request ends before the client reads its response."""
    client = PollingClient(Echo("leader"))
    client.prepare(None)
    gevent.sleep(0.1)  # Linux takes a moment to begin recording arrival times
    client.send(exchange := Exchange(Request("", Read("a")), now_ns()))
    gevent.sleep(0.1)
    read_ns = now_ns()
    client.wait_for_answers(read_ns + 10 * NS_PER_S)
    return {
        "is_timed_at_arrival": exchange.start_ns < exchange.end_ns < read_ns,
        "claims_so": client.has_arrival_times and not client.without_arrival_time,
    }


def overtakes() -> bool:
    """Whether a new request gets the connection for which a worker waits."""
    driver = Echo("leader")
    taken = [driver.take() for _ in range(POOL)]
    worker = gevent.spawn(driver.take)
    gevent.sleep(0)
    driver.ask_on(taken[0], Read("a"))
    has_overtaken = driver.take_idle() is not None
    worker.kill()
    driver.close()
    return has_overtaken


if __name__ == "__main__":
    results = {
        "backlog": run([Read(str(number)) for number in range(10)]),
        "late": read_late(),
        "overtakes": overtakes(),
        "parts": run([Read("in parts")]),
        "series": run([series]),
        "lost": run([Read("hang up"), Read("stay silent"), Read("a"), Read("b")]),
    }
    json.dump(results, sys.stdout)
