"""Starts minidb's nodes, sets k, and promotes a mirror."""

import json
import socket
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any
from urllib.parse import urlsplit

from orchestration.engines.base.local import LocalCluster, check_rule, choose, promoted
from orchestration.engines.interface.status import FollowerPosition, Positions, Promotion
from orchestration.errors import ClusterError

HOST = "127.0.0.1"
TIMEOUT_S = 5.0


def port_of(url: str) -> int:
    return urlsplit(url).port or 0


def ask(url: str, op: str, **arguments: object) -> Any:
    try:
        with socket.create_connection((HOST, port_of(url)), TIMEOUT_S) as connection:
            connection.sendall(json.dumps({"op": op, **arguments}).encode() + b"\n")
            with connection.makefile("rb") as replies:
                return json.loads(replies.readline())
    except (OSError, ValueError) as error:
        raise ClusterError(f"{url} is unreachable: {error}.") from error


def positions_after(urls: Iterable[str], op: str, **arguments: object) -> dict[str, int]:
    """Send a request to these nodes, and return the positions of those that are reachable."""
    positions = {}
    for url in urls:
        with suppress(ClusterError):
            positions[url] = ask(url, op, **arguments)["position"]
    return positions


class MiniCluster(LocalCluster):
    def launch(self, ports: Sequence[int]) -> None:
        self.spawn([self.program, f"--port={ports[0]}"], f"minidb://{HOST}:{ports[0]}")
        for index, port in enumerate(ports[1:], 1):
            self._spawn_mirror(index, port)

    def rejoin(self, index: int) -> None:
        self._spawn_mirror(index, port_of(self.nodes[index].url))

    def _spawn_mirror(self, index: int, port: int) -> None:
        command = [str(self.program), f"--port={port}", f"--origin={self._origin_port(index)}"]
        self.spawn(command, f"minidb://{HOST}:{port}", index=index)

    def _origin_port(self, index: int) -> int:
        """Return where a mirror reaches the origin: at the relay, if the links have delays."""
        return self.link_to_leader(index, port_of(self.leader_url))

    def is_ready(self) -> bool:
        return all(mirror.position is not None for mirror in self.positions().followers)

    def check(self) -> None:
        ask(self.leader_url, "status")

    def contents(self, url: str) -> Mapping[str, str]:
        return dict(ask(url, "dump"))

    def positions(self) -> Positions:
        statuses = {url: ask(url, "status") for url in self.follower_urls}
        mirrors = tuple(
            FollowerPosition(url, status["position"] if status["is_connected"] else None)
            for url, status in statuses.items()
        )
        return Positions(ask(self.leader_url, "status")["position"], mirrors)

    def set_quorum(self, k: int) -> None:
        super().set_quorum(k)
        ask(self.leader_url, "set_quorum", k=k)

    def promote(self, rule: str) -> Promotion:
        check_rule(rule, self.engine.promotes)
        quorum, noun = self.quorum(), self.engine.follower_noun
        # If too few mirrors are reachable, this refuses before anything has changed.
        choose(rule, positions_after(self.follower_urls, "status"), quorum, noun)
        # Once the mirrors are detached, the old origin cannot complete another quorum.
        positions = positions_after(self.follower_urls, "follow", port=None)
        chosen = choose(rule, positions, quorum, noun)
        ask(chosen, "promote", k=quorum.k)
        self.lead(chosen)
        for index, node in enumerate(self.nodes):
            if node.url in positions and node.url != chosen:
                ask(node.url, "follow", port=self._origin_port(index))
        return promoted(chosen, positions, quorum)


create_cluster = MiniCluster
