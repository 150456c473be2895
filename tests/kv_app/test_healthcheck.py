"""The image's HEALTHCHECK, run as Docker runs it, against a server that stands for the node."""

import json
import os
import re
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

DOCKERFILE = Path(__file__).parents[2] / "Dockerfile"
STATUS = {"127.0.0.1": 200, "127.0.0.2": 503}
# Of some users every container gets these, and nothing listens there.
PROXIES = dict.fromkeys(("http_proxy", "HTTP_PROXY", "ALL_PROXY"), "http://127.0.0.1:9")
needs_second_address = pytest.mark.skipif(
    sys.platform == "darwin", reason="macOS has only one loopback address"
)


class Health(BaseHTTPRequestHandler):
    """Answers ``/health``, with a status that depends on the address that was asked."""

    def do_GET(self):
        address = self.connection.getsockname()[0]
        self.send_response(STATUS[address] if self.path == "/health" else 404)
        self.end_headers()

    def log_message(self, *_):
        """Says nothing."""


@pytest.fixture(scope="module")
def port():
    """The port of the server, which listens on every address, as a node in a container does."""
    with HTTPServer(("0.0.0.0", 0), Health) as server:  # noqa: S104
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield server.server_port
        server.shutdown()
        thread.join()


@pytest.mark.parametrize(
    ("host", "is_healthy"),
    [
        ("0.0.0.0", True),  # noqa: S104
        ("", True),
        ("127.0.0.1", True),
        pytest.param("127.0.0.2", False, marks=needs_second_address),
    ],
)
def test_healthcheck_asks_the_node_itself_where_it_listens(host, port, *, is_healthy):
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
    assert (process.returncode == 0) == is_healthy, process.stderr
