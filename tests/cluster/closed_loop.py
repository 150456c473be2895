"""Fixtures that run a locustfile with its own options in a closed loop, and count its requests."""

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

IMPORTS = "import os, time\nfrom locust import *\nfrom locust.exception import StopUser\n"


class Application(BaseHTTPRequestHandler):
    def answer(self):
        self.server.requests[self.path] += 1
        time.sleep(2 if self.path == "/slow" else 0)
        with suppress(OSError):
            self.send_response(500 if self.path == "/broken" else 200)
            self.send_header("Content-Length", "0")
            self.end_headers()

    do_GET = do_POST = do_DELETE = answer  # noqa: N815 - the names that http.server calls

    def log_message(self, *_):
        pass


@pytest.fixture
def application():
    with ThreadingHTTPServer(("127.0.0.1", 0), Application) as server:
        server.requests, server.url = Counter(), f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture(scope="module")
def spawn():
    with locust_spawner() as start:
        yield start


@pytest.fixture
def write(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def write_file(source):
        path = tmp_path / "load" / "shop.py"
        path.parent.mkdir(exist_ok=True)
        path.write_text(IMPORTS + textwrap.dedent(source))
        return path

    return write_file


@pytest.fixture
def run(tmp_path, application, spawn):
    def run_trial(path, *arguments, warmup_s=0.0, duration_s=1.0, files=(), **more):
        locust_run = LocustRun(
            scenario="custom",
            custom=CustomWorkload(
                kind="locust", path=str(path), scripts=files, arguments=arguments
            ),
            url=application.url,
            folder=tmp_path / "trial",
            plan=LoadPlan(rate_per_s=0, warmup_s=warmup_s, duration_s=duration_s),
            **more,
        )
        return run_locust(locust_run, start=spawn)

    return run_trial
