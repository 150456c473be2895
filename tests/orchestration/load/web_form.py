"""Starts Locust's web UI, and fills in its form."""

import os
import socket
import subprocess
import sys
import time
from contextlib import contextmanager

import httpx

from orchestration.workload.locust import locustfile_path

TOKEN = "the-clusters-token"
LIMIT_S = 60.0
FORM = {"user_count": "1", "spawn_rate": "1", "rate": "20", "warmup": "0", "duration": "1"}


@contextmanager
def web_ui(folder, store, *options, locustfile=None):
    """Locust's web UI with the token in its environment; gives its address."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    url = f"http://127.0.0.1:{port}"
    command = [sys.executable, "-m", "locust", "-f", str(locustfile or locustfile_path("writes"))]
    command += ["--host", store.url, "--web-host", "127.0.0.1", "--web-port", str(port), *options]
    log_path = folder / "locust.log"
    with log_path.open("wb") as log:
        process = subprocess.Popen(
            command,
            env={**os.environ, "CLUSTER_TOKEN": TOKEN},
            cwd=folder,
            stdout=log,
            stderr=log,
            stdin=subprocess.DEVNULL,
        )
    try:
        wait_for(lambda: answers(url), log_path.read_text)
        yield url
    finally:
        process.terminate()
        process.wait(timeout=60)


def answers(url):
    """Whether anything does, whatever it says."""
    try:
        httpx.get(url, timeout=2)
    except httpx.TransportError:
        return False
    return True


def wait_for(condition, complaint=str):
    deadline_s = time.monotonic() + LIMIT_S
    while not condition():
        assert time.monotonic() < deadline_s, complaint()
        time.sleep(0.05)
