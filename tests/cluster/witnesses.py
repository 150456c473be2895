"""Logs of a sweep's requests that owe nothing to its recorder, and stalls at planned times.

The sweeps have one k and no warm-up. So a trial's number is the number of rows before it, and a
repeated trial has the number of its earlier attempt, whose log it replaces.
"""

import asyncio
import contextlib
import re
import shlex
import threading
import time
from dataclasses import dataclass, field
from typing import NamedTuple
from urllib.parse import urlsplit

from tests.cluster.tool import rows_of


class Stall(NamedTuple):
    """A time without responses. It counts from the trial's first request."""

    start_s: float
    length_s: float

    @property
    def end_s(self):
        return self.start_s + self.length_s


class Logged(NamedTuple):
    end_s: float
    latency_ms: float


# --------------------------------------------------------------------------------------------------
# A proxy in front of the built-in store

_CONTENT_LENGTH = re.compile(rb"content-length: *(\d+)", re.IGNORECASE)
# The tool also writes keys of its own, which are no part of the load.
_LOAD = re.compile(rb"PUT /kv/\S*(key-\d+|order) ")
# A value of a built-in workload has the number of its request.
_NUMBER = re.compile(rb'"[0-9a-f]{16}-([0-9a-f]{10})')


@dataclass
class _Write:
    body: bytes
    arrived_s: float
    answered_s: float = 0.0


@dataclass
class _Attempt:
    stall: Stall | None
    writes: list[_Write] = field(default_factory=list)
    # An event releases the responses in their order, as a server that resumes would.
    is_open: asyncio.Event = field(default_factory=asyncio.Event)

    def add(self, write):
        if not self.writes:
            self.is_open.set()
            if self.stall:
                asyncio.get_running_loop().call_later(self.stall.start_s, self.is_open.clear)
                asyncio.get_running_loop().call_later(self.stall.end_s, self.is_open.set)
        self.writes.append(write)


class Proxy:
    """Logs the writes of the sweep below ``out``, and holds their responses during a stall."""

    def __init__(self, leader_url, out, stalls):
        self._port, self._out, self._stalls = urlsplit(leader_url).port, out, stalls
        self._attempts = {}

    @contextlib.contextmanager
    def running(self):
        """Yields the proxy's URL."""
        with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
            server = runner.run(asyncio.start_server(self._serve, "127.0.0.1", 0, backlog=1_024))
            loop = runner.get_loop()
            thread = threading.Thread(target=loop.run_forever)
            thread.start()
            try:
                yield f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
            finally:
                loop.call_soon_threadsafe(loop.stop)
                thread.join()
                server.close()

    def log(self, trial, rate_per_s):
        """The writes of a built-in workload with even arrivals, timed from when they were due.

        No write arrives early, so the most punctual one shows when the schedule began.
        """
        writes = self._attempts[max(key for key in self._attempts if key[0] == trial)].writes
        timed = [(int(_NUMBER.search(each.body)[1], 16) / rate_per_s, each) for each in writes]
        origin_s = min(write.arrived_s - due_s for due_s, write in timed)
        return [
            Logged(write.answered_s, 1_000 * (write.answered_s - origin_s - due_s))
            for due_s, write in timed
        ]

    def _current_attempt(self):
        trial, repeats = len(rows_of(self._out)), len(rows_of(self._out, "set_aside.jsonl"))
        return self._attempts.setdefault((trial, repeats), _Attempt(self._stalls.get(trial)))

    async def _serve(self, from_client, to_client):
        from_leader, to_leader = await asyncio.open_connection("127.0.0.1", self._port)
        attempt = write = None

        async def pass_requests():
            nonlocal attempt, write
            while True:
                head = await from_client.readuntil(b"\r\n\r\n")
                length = _CONTENT_LENGTH.search(head)
                body = await from_client.readexactly(int(length[1]) if length else 0)
                write = _Write(body, time.monotonic()) if _LOAD.match(head) else None
                if write:
                    attempt = attempt or self._current_attempt()  # a connection serves one trial
                    attempt.add(write)
                to_leader.write(head + body)

        async def pass_responses():
            while data := await from_leader.read(2**16):
                if write:
                    await attempt.is_open.wait()
                    write.answered_s = time.monotonic()
                to_client.write(data)
            to_client.close()

        try:
            with contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
                await asyncio.gather(pass_requests(), pass_responses())
        finally:
            to_client.close()
            to_leader.close()


# --------------------------------------------------------------------------------------------------
# A locustfile with its own log

_LOCUSTFILE = """
import os, time
from pathlib import Path
import gevent.event
from locust import HttpUser, events, task
from locust.runners import WorkerRunner

spawned = gevent.event.Event()

@events.init.add_listener
def remember(environment, **_):
    global runner
    runner = environment.runner

@events.spawning_complete.add_listener
def begin(**_):
    global log, last_start_s
    if not isinstance(runner, WorkerRunner) or spawned.is_set():
        return
    trial = sum(path.read_text().count("\\n") for path in Path({out!r}).glob("*/*/trials.jsonl"))
    log = Path({logs!r}, f"{{trial}}-{{runner.worker_index}}")
    log.write_text("")
    last_start_s = time.monotonic() + {sending_s}
    spawned.set()

@events.request.add_listener
def note(response_time, **_):
    with log.open("a") as file:
        print(time.time(), response_time, file=file)

class Buyer(HttpUser):
    host = os.environ["QUORUMETER_DATABASE_URL"]

    @task
    def order(self):
        spawned.wait()
        if time.monotonic() < last_start_s:
            self.client.put("/kv/order", json={{"value": "tea"}})
        else:
            gevent.sleep(60)
"""


class Locustfile:
    """An HttpUser that logs Locust's response times.

    It sends only for ``sending_s``, which must be less than a trial. Then all of its requests count
    without knowing exactly when the trial ended.
    """

    def __init__(self, folder, out, sending_s):
        self.path, self._logs = folder / "buyers.py", folder / "logs"
        self._logs.mkdir()
        source = _LOCUSTFILE.format(out=str(out), logs=str(self._logs), sending_s=sending_s)
        self.path.write_text(source, "utf-8")

    def logs_of_processes(self, trial):
        return [
            [Logged(*map(float, line.split())) for line in path.read_text().splitlines()]
            for path in self._logs.glob(f"{trial}-*")
        ]


# --------------------------------------------------------------------------------------------------
# pgbench's own log

# The tool removes pgbench's log, whose name ends with the process id. A second link keeps it.
_WRAPPER = """#!/bin/sh
[ "$1" = --version ] && exec {pgbench} "$@"
trial=-1
for word; do
    case $word in --log-prefix=*)
        trial=$(($(cat {out}/*/*/trials.jsonl 2>/dev/null | wc -l)))
        : > "${{word#*=}}.$$"
        ln -f "${{word#*=}}.$$" {folder}/log-$trial
    esac
done
exec {pgbench} --define=trial=$trial --define=process=$$ "$@"
"""
_SCHEMA = """
CREATE TABLE starts (process int PRIMARY KEY, at timestamptz);
CREATE TABLE stalls (trial int, since interval, until interval);
CREATE TABLE orders (item text);
"""
_STALL = "INSERT INTO stalls VALUES ({}, '{} s', '{} s');\n"
# Transactions resume in the order of their arrival, so that every run has the same stall.
_SCRIPT = """
INSERT INTO starts VALUES (:process, clock_timestamp()) ON CONFLICT DO NOTHING;
INSERT INTO orders VALUES ('tea');
SELECT pg_sleep_until(at + until + (now() - at - since) / 2) FROM starts, stalls
    WHERE process = :process AND trial = :trial AND now() - at BETWEEN since AND until;
"""


class Pgbench:
    """A script that stalls in the server, and a folder for the PATH with a wrapper of pgbench."""

    def __init__(self, program, folder, out, stalls):
        self.folder = folder / "pgbench"
        self.folder.mkdir()
        paths = {"pgbench": program, "out": out, "folder": self.folder}
        wrapper = self.folder / "pgbench"
        wrapper.write_text(_WRAPPER.format(**{n: shlex.quote(str(p)) for n, p in paths.items()}))
        wrapper.chmod(0o755)
        self.script, self.schema = self.folder / "order.sql", self.folder / "schema.sql"
        self.script.write_text(_SCRIPT)
        inserts = (_STALL.format(trial, each.start_s, each.end_s) for trial, each in stalls.items())
        self.schema.write_text(_SCHEMA + "".join(inserts))

    def log(self, trial, measured_s):
        """The transactions that were due in the measured time. pgbench runs for longer."""
        transactions = []
        for line in (self.folder / f"log-{trial}").read_text().splitlines():
            _, _, latency_us, _, seconds, micros, *_ = map(int, line.split())
            end_us = seconds * 1_000_000 + micros
            transactions.append((end_us - latency_us, end_us))
        limit_us = min(transactions)[0] + round(measured_s * 1_000_000)
        return [
            Logged(end_us / 1_000_000, (end_us - due_us) / 1_000)
            for due_us, end_us in transactions
            if due_us < limit_us
        ]
