"""Reference clients that bypass the load generator: each engine's own tool, or a minimal loop.

Each connection sends a write, waits for the response, and then sends the next write.
"""

import csv
import os
import random
import re
import select
import selectors
import socket
import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from copy import replace
from pathlib import Path
from typing import NamedTuple
from urllib.parse import SplitResult, urlsplit

import psycopg
import pymongo
import pymysql

from orchestration.engines.base.programs import find_program
from orchestration.engines.postgres import POSTGRES
from orchestration.load.drivers import mariadb, postgres
from orchestration.load.drivers.nats import subject_of
from tests.bench.turns import LoadResult
from tests.bench.workload import KEYS, VALUE_BYTES, etcd_puts, keys, puts, value, write_requests
from tests.bench.wrk import run_timed, run_wrk

TIMEOUT_S = 5.0
RECEIVE_BYTES = 4096
# redis-benchmark ends after a number of requests, not after a time.
REQUESTS_PER_S = 10_000
# The body of JetStream's reply, behind the line that says whose it is.
_REPLY = re.compile(rb"\r\n(\{.*\})\r\n")
_SET_AND_WAIT_REPLIES = re.compile(rb"\+OK\r\n:(\d+)\r\n")


class Target(NamedTuple):
    """What a client writes to.

    Attributes:
        url: of the leader.
        write_quorum: how many followers have to acknowledge.
        secret: the password, where the engine has one.
        folder: for the client's files.
        seconds: how long to write.
    """

    url: str
    write_quorum: int
    secret: str
    folder: Path
    seconds: int

    @property
    def parts(self) -> SplitResult:
        return urlsplit(self.url)

    @property
    def address(self) -> tuple[str, int]:
        return self.parts.hostname or "", self.parts.port or 0


def wrk_kv(target: Target, clients: int = 1) -> LoadResult:
    """Write to the built-in store with wrk."""
    requests = write_requests(target.folder / "puts", puts())
    return run_wrk(target.url, requests, connections=clients, duration_s=target.seconds)


def wrk_etcd(target: Target) -> LoadResult:
    """Write to etcd's JSON gateway with wrk."""
    requests = write_requests(target.folder / "puts", etcd_puts())
    return run_wrk(target.url, requests, connections=1, duration_s=target.seconds)


def redis_benchmark(target: Target) -> LoadResult:
    """``SET`` alone, by the tool that comes with Redis."""
    host, port = target.address
    count = REQUESTS_PER_S * target.seconds
    command = ["redis-benchmark", "-h", host, "-p", str(port), "-c", "1", "-n", str(count)]
    command += ["-r", str(KEYS), "-d", str(VALUE_BYTES), "-t", "set", "--csv"]
    output, cpu_s = run_timed(command)
    # Its first lines may be warnings.
    lines = output[output.index('"test"') :].splitlines()
    (row,) = csv.DictReader(lines)
    rate_per_s = float(row["rps"])
    p50_ms, p99_ms = float(row["p50_latency_ms"]), float(row["p99_latency_ms"])
    return LoadResult(count, 0, rate_per_s, p50_ms, p99_ms, cpu_s * rate_per_s / count)


def set_and_wait(target: Target) -> LoadResult:
    """Send ``SET`` and ``WAIT`` in one packet over a raw socket."""
    commands = _set_and_wait_commands(target)
    with _connect(target) as connection:

        def write(number: int) -> bool:
            connection.sendall(commands[number % KEYS])
            received = b""
            while received.count(b"\r\n") < 2:
                received += _receive(connection)
            return _is_replicated(received, target)

        return _write_back_to_back(write, target.seconds)


def set_and_wait_concurrently(target: Target, connections: int) -> LoadResult:
    """Run `set_and_wait` on many connections at once, which redis-benchmark cannot do."""
    commands = _set_and_wait_commands(target)
    pending: dict[socket.socket, tuple[int, bytes]] = {}  # the send time, and the reply so far
    latencies_ns: list[int] = []
    failed, begin_cpu_s = 0, time.process_time()

    def send(connection: socket.socket) -> None:
        pending[connection] = time.perf_counter_ns(), b""
        connection.sendall(commands[(len(latencies_ns) + len(pending)) % KEYS])

    with ExitStack() as stack:
        selector = stack.enter_context(selectors.DefaultSelector())
        sockets = [stack.enter_context(_connect(target)) for _ in range(connections)]
        end_s = time.monotonic() + target.seconds
        for connection in sockets:
            selector.register(connection, selectors.EVENT_READ, connection)
            send(connection)
        while (left_s := end_s - time.monotonic()) > 0:
            for ready, _ in selector.select(left_s):
                sent_ns, received = pending[ready.data]
                received += _receive(ready.data)
                if received.count(b"\r\n") < 2:
                    pending[ready.data] = sent_ns, received
                    continue
                latencies_ns.append(time.perf_counter_ns() - sent_ns)
                failed += not _is_replicated(received, target)
                send(ready.data)
    return _summary(latencies_ns, failed, target.seconds, time.process_time() - begin_cpu_s)


def _set_and_wait_commands(target: Target) -> list[bytes]:
    text = value()
    return [f"SET {key} {text}\r\nWAIT {target.write_quorum} 1000\r\n".encode() for key in keys()]


def _is_replicated(replies: bytes, target: Target) -> bool:
    match = _SET_AND_WAIT_REPLIES.fullmatch(replies)
    return match is not None and int(match[1]) >= target.write_quorum


def _receive(connection: socket.socket) -> bytes:
    if data := connection.recv(RECEIVE_BYTES):
        return data
    raise SystemExit("The measurement failed, because the server closed the connection.")


def pgbench(target: Target, clients: int = 1) -> LoadResult:
    """The same upsert as a prepared statement, by the tool that comes with PostgreSQL."""
    script, log = target.folder / "upsert.sql", target.folder / "latencies"
    upsert = postgres.UPSERT % (":number", ":value")
    script.write_text(f"\\set number random(1, {KEYS})\n{upsert};\n", encoding="ascii")
    program = find_program(POSTGRES.program).resolve().with_name("pgbench")
    host, port = target.address
    command = [str(program), "--no-vacuum", "--protocol=prepared", f"--client={clients}", "--log"]
    command += [f"--time={target.seconds}", f"--file={script}", f"--log-prefix={log}"]
    command += [f"--define=value={value()}", f"--host={host}", f"--port={port}"]
    command += [f"--username={target.parts.username}", target.parts.path.removeprefix("/")]
    output, cpu_s = run_timed(command, os.environ | {"PGPASSWORD": target.secret})
    (written,) = target.folder.glob("latencies.*")
    # The third column is the transaction's time in microseconds.
    rows = written.read_text(encoding="ascii").splitlines()
    latencies_ns = [int(row.split()[2]) * 1_000 for row in rows]
    written.unlink()
    # pgbench's own figure excludes the logins, which are part of --time.
    (rate_per_s,) = re.findall(r"^tps = ([\d.]+)", output, re.MULTILINE)
    return replace(_summary(latencies_ns, 0, target.seconds, cpu_s), rate_per_s=float(rate_per_s))


def bare_libpq(target: Target, clients: int = 1) -> LoadResult:
    """The same upsert by libpq's non-blocking calls, and nothing else: the limit for Python."""
    names, text = [key.encode() for key in keys()], value().encode()
    connections, sent_ns, latencies_ns = {}, {}, []
    failed = 0

    def send(fd: int) -> None:
        sent_ns[fd] = time.perf_counter_ns()
        connections[fd].send_query_prepared(b"upsert", (random.choice(names), text))

    with ExitStack() as stack:
        sockets = stack.enter_context(select.epoll())
        for _ in range(clients):
            client = psycopg.connect(target.url, password=target.secret)
            stack.callback(client.close)
            client.pgconn.prepare(b"upsert", (postgres.UPSERT % ("$1", "$2")).encode())
            connections[client.fileno()] = client.pgconn
            sockets.register(client, select.EPOLLIN)
        begin_cpu_s, end_s = time.process_time(), time.monotonic() + target.seconds
        for fd in connections:
            send(fd)
        while time.monotonic() < end_s:
            for fd, _ in sockets.poll(TIMEOUT_S):
                connection = connections[fd]
                connection.consume_input()
                if not connection.is_busy():
                    for result in iter(connection.get_result, None):
                        failed += result.command_tuples != 1
                    latencies_ns.append(time.perf_counter_ns() - sent_ns[fd])
                    send(fd)
        return _summary(latencies_ns, failed, target.seconds, time.process_time() - begin_cpu_s)


def raw_nats(target: Target) -> LoadResult:
    """Messages to a stream, each with a subject for its reply, by a raw socket."""
    body = value().encode()
    messages = [
        f"PUB {subject_of(key)} reply.1 {len(body)}\r\n".encode() + body + b"\r\n" for key in keys()
    ]
    with _connect(target) as connection:
        connection.sendall(b'CONNECT {"verbose":false}\r\nSUB reply.* 1\r\n')

        def write(number: int) -> bool:
            connection.sendall(messages[number % KEYS])
            received = b""
            while (reply := _REPLY.search(received)) is None:
                received += _receive(connection)
            return b'"seq"' in reply[1]

        return _write_back_to_back(write, target.seconds)


def raw_pymysql(target: Target) -> LoadResult:
    """The same upsert by the same client library, without gevent."""
    names, text = keys(), value()
    host, port = target.address
    with (
        pymysql.connect(
            host=host,
            port=port,
            user=target.parts.username,
            password=target.secret,
            autocommit=True,
            ssl_disabled=True,
        ) as connection,
        connection.cursor() as cursor,
    ):

        def write(number: int) -> bool:
            # A value that the key has already is no write to MariaDB.
            row = names[number % KEYS], f"{time.time_ns()}{text}"[:VALUE_BYTES]
            return cursor.execute(mariadb.UPSERT, row) > 0

        return _write_back_to_back(write, target.seconds)


def raw_pymongo(target: Target) -> LoadResult:
    """The same upsert by the same client library, without gevent."""
    names, text = keys(), value()
    options = {"password": target.secret, "directConnection": True, "retryWrites": False}
    with pymongo.MongoClient(target.url, w=target.write_quorum + 1, **options) as client:
        collection = client.quorumeter.kv

        def write(number: int) -> bool:
            new = {"$set": {"value": f"{time.time_ns()}{text}"[:VALUE_BYTES]}}
            return collection.update_one(
                {"_id": names[number % KEYS]}, new, upsert=True
            ).acknowledged

        return _write_back_to_back(write, target.seconds)


@contextmanager
def _connect(target: Target) -> Iterator[socket.socket]:
    with socket.create_connection(target.address, timeout=TIMEOUT_S) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        yield connection


def _write_back_to_back(write: Callable[[int], bool], seconds: int) -> LoadResult:
    """Times writes by their number; each returns whether it succeeded."""
    latencies_ns: list[int] = []
    failed, begin_cpu_s = 0, time.process_time()
    at_ns = time.perf_counter_ns()
    end_ns = at_ns + seconds * 1_000_000_000
    while at_ns < end_ns:
        failed += not write(len(latencies_ns))
        sent_ns, at_ns = at_ns, time.perf_counter_ns()
        latencies_ns.append(at_ns - sent_ns)
    return _summary(latencies_ns, failed, seconds, time.process_time() - begin_cpu_s)


def _summary(latencies_ns: Sequence[int], failed: int, seconds: int, cpu_s: float) -> LoadResult:
    if len(latencies_ns) < 2:
        raise SystemExit("The server responded too rarely to measure. Increase --seconds.")
    percentiles_ns = statistics.quantiles(latencies_ns, n=100)
    succeeded = len(latencies_ns) - failed
    return LoadResult(
        succeeded=succeeded,
        failed=failed,
        rate_per_s=succeeded / seconds,
        p50_ms=percentiles_ns[49] / 1e6,
        p99_ms=percentiles_ns[98] / 1e6,
        cpu_share=cpu_s / seconds,
    )
