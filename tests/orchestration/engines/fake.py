"""An engine that needs no process: a dict behind a socket. `fake_driver` has its client."""

import json
import socket
import socketserver
import threading
from collections.abc import Mapping
from typing import Any
from urllib.parse import urlsplit

from orchestration.engines.interface.protocol import Cluster
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.interface.status import ClusterInfo, Quorum
from orchestration.errors import ClusterError

DATA: dict[str, str] = {}


class _Answer(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        for line in self.rfile:  # [key, value] is a write, [key] a read, [] asks for everything
            request = json.loads(line)
            DATA.update([request] if len(request) == 2 else [])
            self.wfile.write(json.dumps(DATA.get(request[0]) if request else DATA).encode() + b"\n")


class _FakeCluster(Cluster):
    leader_url, follower_urls = "", {}

    def __init__(self, _engine: object, spec: ClusterSpec, _context: object) -> None:
        self._quorum = Quorum(0, spec.followers)

    def start(self) -> None:
        self._server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), _Answer)
        threading.Thread(target=self._server.serve_forever, args=(0.01,), daemon=True).start()
        self.leader_url = f"fake://127.0.0.1:{self._server.server_address[1]}"
        urls = [f"{self.leader_url}/{number}" for number in range(self._quorum.followers)]
        self.follower_urls = dict(zip(urls, urls, strict=True))

    def stop(self) -> None:
        self._server.shutdown()
        self._server.server_close()

    def set_quorum(self, k: int) -> None:
        self._quorum = self._quorum._replace(k=k)

    def quorum(self) -> Quorum:
        return self._quorum

    def info(self) -> ClusterInfo:
        return ClusterInfo("memory")

    def check(self) -> None:
        ask(self.leader_url)

    def contents(self, url: str) -> Mapping[str, str]:
        return dict(ask(url))


def ask(url: str, *request: str) -> Any:
    """Return the response of the engine at a URL."""
    address = urlsplit(url)
    try:
        with (
            socket.create_connection((address.hostname, address.port), 2) as connection,
            connection.makefile() as answer,
        ):
            connection.sendall(json.dumps(request).encode() + b"\n")
            return json.loads(answer.readline())
    except (OSError, ValueError) as problem:
        raise ClusterError(f"{url} does not answer: {problem}") from problem


create_cluster = _FakeCluster
