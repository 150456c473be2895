"""A TCP relay that delays and cuts the links between servers which cannot do that themselves.

Run it as ``python -m orchestration.engines.base.links.relay LINKS``. LINKS is a JSON list with one
entry per follower: [port, quantiles, acknowledgment delay in ms, seed]. The quantiles are pairs of
a fraction and a time in ms, interpolated linearly. Each chunk of data sent to a follower is delayed
by a time drawn from the quantiles, and chunks stay in order. Data sent to the leader counts as
acknowledgments.

Each line of standard input is a command, as a JSON list. The reply is also a JSON list. Unless
stated otherwise, it has the number of chunks that each link has delayed.

A replica that is configured with its primary's address connects to the port of its link:

- ``point LINK PORT``: close the link's connections, and forward new ones to this port.

A member that advertises one address to all its peers is placed behind the relay, which identifies
each caller by its process:

- ``address MEMBER PORT``: open a port that forwards to the member's PORT, and reply with it.
  MEMBER is null for a service that all members call without a delay.
- ``member MEMBER PID PID_FILE``: register a member's process, and the pid file of its server.
- ``lead MEMBER``: this member is the leader.
- ``cut MEMBER IS_ON``: close and refuse all connections of a member, or allow them again.

The relay exits when its standard input is closed. It uses threads because their sleeps are
accurate to 0.1 ms, and those of an event loop only to 1 ms.
"""

import json
import os
import random
import socket
import sys
import threading
import time
from bisect import bisect_right
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from typing import Any

import psutil

from orchestration.json_lines import Channel
from orchestration.load.contract.sleeping import sleep_until
from orchestration.system import network, processes

type Delay = Callable[[], float]

HOST = "127.0.0.1"
CHUNK_BYTES = 64 * 1024
# How many chunks may be queued on one connection before the sender is blocked.
MAX_CHUNKS = 1_024
FULL_POLL_S = 0.001
# A connection is refused after this long, since some callers try again without a pause.
REFUSAL_S = 0.1


class Link:
    """The delays of one follower, and a port whose connections go to its leader."""

    def __init__(
        self, port: int, points: Sequence[tuple[float, float]], ack_ms: float, seed: int
    ) -> None:
        self.chunks = 0
        self.ack_ms = ack_ms
        self._target = 0  # no port until `point` is called
        self._random = random.Random(seed)  # noqa: S311 - delays, no secrets
        self._shares, self._times_ms = zip(*points, strict=True)
        self._open: list[socket.socket] = []
        # Guards `_target` and `_open`, so that no connection to an earlier target is added.
        self._lock = threading.Lock()
        _listen(port, self._connect)

    def point(self, target: int) -> None:
        """Send connections to this port from now on, and close existing ones."""
        with self._lock:
            self._target = target
            connections, self._open = self._open, []
        for connection in connections:
            _close(connection)

    def draw_ms(self) -> float:
        self.chunks += 1
        fraction = self._random.random()
        upper = bisect_right(self._shares, fraction)
        from_fraction, to_fraction = self._shares[upper - 1 : upper + 1]
        from_ms, to_ms = self._times_ms[upper - 1 : upper + 1]
        return float(
            from_ms + (fraction - from_fraction) / (to_fraction - from_fraction) * (to_ms - from_ms)
        )

    def _connect(self, near: socket.socket) -> None:
        target = self._target
        far = socket.create_connection((HOST, target))
        with self._lock:
            if target != self._target:
                far.close()
                raise ConnectionRefusedError
            self._open += [near, far]
        _join(near, far, (lambda: self.ack_ms) if self.ack_ms else None, self.draw_ms)


class Members:
    """Members with one address each. Member i uses link i - 1; member 0 uses the leader's link."""

    def __init__(self, links: Sequence[Link]) -> None:
        self.leader = 0
        self.processes: dict[int, tuple[int, Path | None]] = {}
        self._links = links
        self._cut_off: set[int] = set()
        # Both sockets of each connection, with the members at its ends.
        self._open: dict[socket.socket, set[int | None]] = {}
        # Guards `_cut_off` and `_open`, so that no connection is added behind a cut.
        self._lock = threading.Lock()

    def address(self, member: int | None, target: int) -> int:
        return _listen(0, partial(self._connect, member, target))

    def cut(self, member: int, *, is_on: bool) -> None:
        """Begin or end the partition of a member."""
        with self._lock:
            if is_on:
                self._cut_off = self._cut_off | {member}
            else:
                self._cut_off = self._cut_off - {member}
            for connection, ends in self._open.items():
                if ends & self._cut_off:
                    _close(connection)

    def _connect(self, member: int | None, target: int, near: socket.socket) -> None:
        # Refuse before identifying the caller, which is slow.
        if member in self._cut_off:
            raise ConnectionRefusedError
        ports = near.getpeername()[1], near.getsockname()[1]
        far = socket.create_connection((HOST, target))
        caller = self._caller(*ports)
        with self._lock:
            if (ends := {caller, member}) & self._cut_off:
                far.close()
                raise ConnectionRefusedError
            self._open = {
                connection: members
                for connection, members in self._open.items()
                if connection.fileno() >= 0
            }
            self._open |= {near: ends, far: ends}
        delay_ms = self._delay_ms
        _join(near, far, partial(delay_ms, caller, member), partial(delay_ms, member, caller))

    def _delay_ms(self, sender: int | None, receiver: int | None) -> float:
        if sender is None or receiver is None or sender == receiver:
            return 0.0
        leader = self.leader
        if receiver == leader:
            return self._links[(sender or leader) - 1].ack_ms
        return self._links[(receiver or leader) - 1].draw_ms()

    def _caller(self, from_port: int, to_port: int) -> int | None:
        """The member that has made this connection; None if it is another program."""
        with suppress(psutil.Error):
            if (process := _process_at(from_port, to_port)) is not None:
                ancestry = {process.pid, *(parent.pid for parent in process.parents())}
                for member, (pid, pid_file) in [*self.processes.items()]:
                    server = processes.server_of(pid_file)
                    if pid in ancestry or (server is not None and server.pid in ancestry):
                        return member
        return None


def _process_at(from_port: int, to_port: int) -> psutil.Process | None:
    """The process that has made this connection; takes about 30 ms."""

    def is_wanted(entry: Any) -> bool:
        # Connections to different servers can have the same local port.
        return (*entry.laddr[1:], *entry.raddr[1:]) == (from_port, to_port)

    with suppress(psutil.AccessDenied):
        pids = (entry.pid for entry in network.connections("tcp4") if is_wanted(entry))
        return next(map(psutil.Process, filter(None, pids)), None)
    # On macOS only root gets that list. On Linux, this loop takes 30 ms per process.
    for process in psutil.process_iter():
        with suppress(psutil.Error):
            if any(map(is_wanted, process.net_connections("tcp4"))):
                return process
    return None


def _listen(port: int, connect: Callable[[socket.socket], None]) -> int:
    """Pass each connection on a port to ``connect``. Return the port; 0 selects a free one."""
    server = socket.create_server((HOST, port))

    def accept() -> None:
        while True:
            near, _ = server.accept()
            try:
                connect(near)
            except OSError:
                threading.Timer(REFUSAL_S, near.close).start()

    _start_thread(accept)
    return int(server.getsockname()[1])


def _join(near: socket.socket, far: socket.socket, outbound: Delay | None, inbound: Delay) -> None:
    """Forward data in both directions."""
    for connection in (near, far):
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    _start_thread(
        partial(_forward_delayed, near, far, outbound) if outbound else partial(_forward, near, far)
    )
    _start_thread(partial(_forward_delayed, far, near, inbound))


def _forward_delayed(source: socket.socket, sink: socket.socket, delay_ms: Delay) -> None:
    waiting: SimpleQueue[tuple[float, bytes]] = SimpleQueue()
    _start_thread(partial(_send_due, waiting, sink))
    due_s = 0.0
    with suppress(OSError):
        while data := source.recv(CHUNK_BYTES):
            now_s = time.perf_counter()
            due_s = max(due_s, now_s + delay_ms() / 1_000)
            waiting.put((due_s, data))
            while waiting.qsize() > MAX_CHUNKS and sink.fileno() >= 0:
                time.sleep(FULL_POLL_S)
    waiting.put((due_s, b""))


def _send_due(waiting: SimpleQueue[tuple[float, bytes]], sink: socket.socket) -> None:
    """Send each chunk when it is due; an empty chunk ends the connection."""
    with suppress(OSError):
        while True:
            due_s, data = waiting.get()
            sleep_until(due_s)
            if not data:
                break
            sink.sendall(data)
    _close(sink)


def _forward(source: socket.socket, sink: socket.socket) -> None:
    with suppress(OSError):
        while data := source.recv(CHUNK_BYTES):
            sink.sendall(data)
    _close(sink)


def _close(connection: socket.socket) -> None:
    """Shut down both directions of a connection, so that its threads exit."""
    with suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
    connection.close()


def _start_thread(work: Callable[[], None]) -> None:
    threading.Thread(target=work, daemon=True).start()


def main() -> None:
    """Relay until standard input ends."""
    links = [Link(*settings) for settings in json.loads(sys.argv[1])]
    members = Members(links)
    parent: Channel[list[Any]] = Channel.to_parent(list)
    for command in parent:
        reply = None
        match command:
            case ["point", link, port]:
                links[link].point(port)
            case ["address", member, port]:
                reply = [members.address(member, port)]
            case ["member", member, pid, pid_file]:
                members.processes[member] = (pid, Path(pid_file) if pid_file else None)
            case ["lead", member]:
                members.leader = member
            case ["cut", member, is_on]:
                members.cut(member, is_on=is_on)
        parent.send(reply or [link.chunks for link in links])
    os._exit(0)  # does not wait for the threads


if __name__ == "__main__":
    main()
