"""Fixtures that run a locustfile in real Locust, against a server with its own log."""

import textwrap
import threading
import time
from collections import Counter
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from orchestration.config.custom_workload import CustomWorkload
from orchestration.load.contract.plan import LoadPlan
from orchestration.workload.locust import LocustRun, run_locust
from orchestration.workload.locust_process import locust_spawner
from tests.cluster.tool import rows_of

IMPORTS = "import itertools, time, uuid\nfrom locust import *\n"
WRITER = """
class Writer(HttpUser):
    wait_time = between(1, 2)
    @task
    def write(self):
        self.client.post("{path}")
"""
LOCK_S = 0.1
LONGEST_BATCH_S = 3.5


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def handle(self):
        with self.server.slots:
            super().handle()

    def answer(self):
        server, path = self.server, self.path.partition("?")[0]
        with server.guard:
            server.first_s = server.first_s or time.monotonic()
            server.log.append((path, self.headers["Session"]))
            server.times_s.append(time.monotonic())
            if not server.open:
                server.busy_since_s = time.monotonic()
            server.open += 1
            server.most_open = max(server.most_open, server.open)
        since_s, until_s = (server.first_s + offset_s for offset_s in server.stall_s)
        if since_s <= time.monotonic() < until_s:
            time.sleep(until_s - time.monotonic())
        if path == "/hot":
            with server.row:
                time.sleep(LOCK_S)
        if path == "/batched":
            time.sleep(min(0.5 + (time.monotonic() - server.busy_since_s) / 2, LONGEST_BATCH_S))
        time.sleep({"/slow": 1.0, "/login": 0.1}.get(path, 0))
        status = server.status_of(path)
        with server.guard:
            server.open -= 1
        with suppress(OSError):
            self.send_response(status)
            self.send_header("Content-Length", "0")
            self.end_headers()

    do_GET = do_POST = answer  # noqa: N815 - the names that http.server calls

    def log_message(self, *_):
        pass


class Server(ThreadingHTTPServer):
    request_queue_size = 512

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.guard, self.row = threading.Lock(), threading.Lock()
        self.slots = threading.Semaphore(1_000)
        self.log, self.open, self.first_s, self.stall_s = [], 0, 0.0, (0.0, 0.0)
        self.most_open, self.times_s = 0, []

    def status_of(self, _path):
        return 200

    @property
    def counts(self):
        return Counter(path for path, _ in self.log)


@pytest.fixture
def server():
    with Server() as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture(scope="module")
def spawn():
    with locust_spawner() as start:
        yield start


@pytest.fixture
def write(tmp_path):
    def write_file(source):
        path = tmp_path / "shop.py"
        path.write_text(IMPORTS + textwrap.dedent(source))
        return path

    return write_file


@pytest.fixture
def run(tmp_path, server, spawn, write):
    def run_trial(source, rate, duration_s, *, warmup_s=0.0, arrivals="constant", app="", **more):
        locust_run = LocustRun(
            scenario="custom",
            custom=CustomWorkload(kind="locust", path=str(write(source)), app=app),
            url=server.url,
            folder=tmp_path / "trial",
            plan=LoadPlan(
                rate_per_s=rate, warmup_s=warmup_s, duration_s=duration_s, arrivals=arrivals
            ),
            **{"users": 20, **more},
        )
        return run_locust(locust_run, start=spawn)

    return run_trial


@pytest.fixture
def sweep(tool, server, write):
    """The file mentions the cluster's URL, so that the sweep accepts another host."""

    def run_sweep(source, *options, has_rows=True):
        path, out = write(f"{source}\n# QUORUMETER_DATABASE_URL"), tool.home / "out"
        cluster = ("--followers=1", "--k=0", "--trials=1", "--no-locust-html")
        result = tool.run("sweep", "-f", path, "-H", server.url, *cluster, "--out", out, *options)
        assert bool(rows_of(out)) == has_rows, result.stderr
        return result, rows_of(out), rows_of(out, "set_aside.jsonl")

    return run_sweep
