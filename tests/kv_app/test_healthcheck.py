"""The image's HEALTHCHECK, run as Docker runs it, against a server that stands for the node."""

import json
import os
import re
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import TCPServer

import pytest

DOCKERFILE = Path(__file__).parents[2] / "Dockerfile"
# Of some users every container gets these, and nothing listens there.
PROXIES = dict.fromkeys(("http_proxy", "HTTP_PROXY", "ALL_PROXY"), "http://127.0.0.1:9")
needs_second_address = pytest.mark.skipif(
    sys.platform == "darwin", reason="macOS has only one loopback address"
)
needs_posix = pytest.mark.skipif(
    sys.platform == "win32", reason="Windows does not take 0.0.0.0 for the loopback address"
)


class Health(BaseHTTPRequestHandler):
    """Answers ``/health``, with the status of its server."""

    def do_GET(self):
        self.send_response(self.server.status if self.path == "/health" else 404)
        self.end_headers()

    def log_message(self, *_):
        """Says nothing."""


@pytest.fixture
def port(address, status):
    """The port of a server that listens only at this address."""
    with TCPServer((address, 0), Health) as server:
        server.status = status
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        yield server.server_address[1]
        server.shutdown()
        thread.join()


@pytest.mark.parametrize(
    ("host", "address", "status"),
    [
        pytest.param("0.0.0.0", "127.0.0.1", 200, marks=needs_posix),  # noqa: S104 - not bound
        ("", "127.0.0.1", 200),
        ("127.0.0.1", "127.0.0.1", 200),
        ("127.0.0.1", "127.0.0.1", 503),
        pytest.param("127.0.0.2", "127.0.0.2", 200, marks=needs_second_address),
    ],
)
def test_healthcheck_asks_the_node_itself_where_it_listens(host, port, status):
    """Not a proxy that the container was given, and not another address than the node's."""
    match = re.search(r"HEALTHCHECK.*?CMD (\[.*?\])\n", DOCKERFILE.read_text("utf-8"), re.DOTALL)
    assert match is not None
    program, *arguments = json.loads(match[1])
    assert program == "python"
    process = subprocess.run(
        [sys.executable, *arguments],
        env=os.environ
        | {"NO_PROXY": "", "no_proxy": "", "HOST": host, "PORT": str(port), **PROXIES},
        capture_output=True,
        check=False,
        timeout=60,
    )
    assert (process.returncode == 0) == (status == 200), process.stderr
