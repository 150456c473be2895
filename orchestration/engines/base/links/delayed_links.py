"""Starts and controls the `relay` process, which delays and cuts the links of a local cluster."""

import json
import os
import socket
import statistics
import sys
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from orchestration.analysis.links import same_links
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.spec import NO_DELAY_MS, ClusterSpec
from orchestration.errors import ClusterError
from orchestration.json_lines import Channel, ChannelError
from orchestration.system import processes
from orchestration.system.network import HOST, free_ports

RELAY_MODULE = "orchestration.engines.base.links.relay"
PING_TIMEOUT_S = 10.0
PINGS, PING_BYTES = 200, 100


class DelayedLinks:
    """One link per follower, which connects to the link's port instead of the leader's."""

    def __init__(self, spec: ClusterSpec, context: ClusterContext, log_path: Path) -> None:
        ports = free_ports(spec.followers + 1)
        seed = context.delay_seed or 0
        # An extra link without a delay measures the relay's overhead.
        delays = [*spec.link_per_follower, *same_links(1, NO_DELAY_MS)]
        links = [
            (port, link.delay_ms, link.ack_ms, seed * (spec.followers + 1) + number)
            for number, (port, link) in enumerate(zip(ports, delays, strict=True))
        ]
        command = [sys.executable, "-m", RELAY_MODULE, json.dumps(links)]
        self._ports = ports
        self._log_path = log_path
        self.process = processes.spawn(command, os.environ, log_path, context.cores, has_pipes=True)
        self._channel: Channel[list[int]] = Channel.to_child(self.process, list[int])

    def port_for(self, follower: int, leader_port: int) -> int:
        """Point a follower's link at this port of the leader; returns the link's own port."""
        self.request("point", follower, leader_port)
        return self._ports[follower]

    def chunks(self) -> Sequence[int]:
        """How many chunks of data each link has delayed so far."""
        return self.request("count")[:-1]

    def own_ms(self) -> float:
        """The median time that the relay itself adds to a round trip."""
        with socket.create_server((HOST, 0)) as server:
            threading.Thread(target=_echo, args=(server,), daemon=True).start()
            port = int(server.getsockname()[1])
            self.request("point", len(self._ports) - 1, port)
            return max(_ping_ms(self._ports[-1]) - _ping_ms(port), 0.0)

    def stop(self) -> None:
        self._channel.close()
        self.process.wait()

    def request(self, *command: object) -> list[int]:
        """Send one of the commands that `relay` lists, and return its reply."""
        try:
            self._channel.send(command)
            return self._channel.receive()
        except ChannelError as error:
            raise ClusterError(
                "The relay process that delays the links has exited. Last lines of its "
                f"log:\n{processes.tail(self._log_path)}"
            ) from error


def _echo(server: socket.socket) -> None:
    for _ in range(2):
        with suppress(OSError):
            connection, _ = server.accept()
            with connection:
                while data := connection.recv(PING_BYTES):
                    connection.sendall(data)


def _ping_ms(port: int) -> float:
    """Median round-trip time of a message."""
    times_ms = []
    with (
        socket.create_connection((HOST, port), PING_TIMEOUT_S) as connection,
        connection.makefile("rb") as replies,
    ):
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for _ in range(PINGS):
            start_s = time.perf_counter()
            connection.sendall(bytes(PING_BYTES))
            replies.read(PING_BYTES)  # Windows rejects MSG_WAITALL on a socket with a timeout
            times_ms.append(1_000 * (time.perf_counter() - start_s))
    return statistics.median(times_ms)
