"""An engine as a user wrote it for version 0.2.0, on that version's base class and module names.

Its nodes are those of the example in tests/plugin.
"""

import json
import socket
import sys
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

from orchestration.engines.registry import Engine, Program
from orchestration.engines.servers.local import LocalServers, choose
from orchestration.errors import ClusterError

SERVER = Path(__file__).parents[1] / "plugin/src/minidb/server.py"
ENGINE = Engine(
    name="released",
    title="An engine with the released interface",
    module=__name__,
    places={"local": 0.5},
    acks={"memory": "the follower has the write"},
    program=Program(Path(sys.executable).name),
    delay_ms=(0.0, 0.0),
    promotes=("most-received",),
)


def ask(url, op, **arguments):
    try:
        with socket.create_connection(("127.0.0.1", urlsplit(url).port), 10) as connection:
            connection.sendall(json.dumps({"op": op, **arguments}).encode() + b"\n")
            with connection.makefile() as replies:
                return json.loads(replies.readline())
    except (OSError, ValueError) as error:
        raise ClusterError(f"{url}: {error}") from error


class ReleasedCluster(LocalServers):
    def launch(self, ports):
        assert len(ports) == self.order.followers + 1
        self.spawn([sys.executable, SERVER, f"--port={ports[0]}"], f"tcp://127.0.0.1:{ports[0]}")
        for index, port in enumerate(ports[1:], 1):
            self._follow(index, port)

    def rejoin(self, index):
        self._follow(index, urlsplit(self.nodes[index].url).port)

    def _follow(self, index, port):
        origin = self.link_to_leader(index, urlsplit(self.leader_url).port)
        command = [sys.executable, SERVER, f"--port={port}", f"--origin={origin}"]
        self.spawn(command, f"tcp://127.0.0.1:{port}", index=index)

    def is_ready(self):
        return all(ask(url, "status")["is_connected"] for url in self.follower_urls)

    def facts(self):
        return super().facts()._replace(version=f"released, delays {self.order.delay_ms}")

    def set_quorum(self, k):
        super().set_quorum(k)
        ask(self.leader_url, "set_quorum", k=k)

    def check(self):
        ask(self.leader_url, "status")

    def contents(self, url):
        return ask(url, "dump")

    def promote(self, rule):
        positions = {}
        for url in self.follower_urls:
            with suppress(ClusterError):
                positions[url] = ask(url, "status")["position"]
        chosen = choose(rule, positions, self.quorum())
        ask(chosen, "promote", k=self.quorum().k)
        self.lead(chosen)
        return chosen


def make_cluster(order):
    return ReleasedCluster(ENGINE, order)
