"""A TCP relay that delays and cuts the links between servers which cannot do that themselves.

Run it as ``python -m orchestration.engines.base.relay LINKS``. LINKS is JSON: a list of [port,
quantiles, delay of acknowledgments in ms, seed], one for each follower. The quantiles are pairs of
a share and ms, with straight lines between them. Each chunk of data to a follower is delayed by a
time drawn from the quantiles, and none overtakes another. Data to the leader are acknowledgments.

Each line of standard input is a command as a JSON list. Its answer is a JSON list, too: the chunks
that each link has delayed, unless another is named here.

A replica that is told where its primary is connects to the port of its link:

- ``point LINK PORT``: close the link's connections; from now on they go to this port.

A member that has one address for all others stands behind the relay, which finds out by the
connecting process who calls:

- ``address MEMBER PORT``: open a port that leads to this one of a member, and answer with it.
  MEMBER is null for a service that all members call, without a delay.
- ``member MEMBER PID PID_FILE``: the process of a member, and the file of a server that it starts.
- ``lead MEMBER``: this member leads.
- ``cut MEMBER IS_ON``: end and refuse all connections of a member, or allow them again.

The relay ends with its standard input. It uses threads, since their sleeps are exact to 0.1 ms, and
those of an event loop only to 1 ms.
"""

from __future__ import annotations

import json
import os
import random
import socket
import sys
import threading
import time
from bisect import bisect_right
from contextlib import suppress
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from typing import TYPE_CHECKING

import psutil

from orchestration.system import processes

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    Delay = Callable[[], float]

HOST = "127.0.0.1"
CHUNK_BYTES = 64 * 1024
# How many chunks may wait on one connection; then the sender has to wait, too.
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
        self._target = 0
        self._random = random.Random(seed)  # noqa: S311 - delays, no secrets
        self._shares, self._times_ms = zip(*points, strict=True)
        self._open: list[socket.socket] = []
        _listen(port, self._connect)

    def point(self, target: int) -> None:
        """Send connections to this port from now on, and close existing ones."""
        self._target = target
        ended, self._open = self._open, []
        for each in ended:
            _end(each)

    def draw_ms(self) -> float:
        self.chunks += 1
        share = self._random.random()
        upper = bisect_right(self._shares, share)
        from_share, to_share = self._shares[upper - 1 : upper + 1]
        from_ms, to_ms = self._times_ms[upper - 1 : upper + 1]
        return float(from_ms + (share - from_share) / (to_share - from_share) * (to_ms - from_ms))

    def _connect(self, near: socket.socket) -> None:
        far = socket.create_connection((HOST, self._target))
        self._open += [near, far]
        _join(near, far, (lambda: self.ack_ms) if self.ack_ms else None, self.draw_ms)


class Members:
    """Members with one address each. Member i has link i - 1; member 0 has that of the leader."""

    def __init__(self, links: Sequence[Link]) -> None:
        self.leader = 0
        self.processes: dict[int, tuple[int, Path | None]] = {}
        self._links = links
        self._cut_off: set[int] = set()
        # Both sockets of each connection, with the members at its ends.
        self._open: dict[socket.socket, set[int | None]] = {}
        self._lock = threading.Lock()

    def address(self, member: int | None, target: int) -> int:
        return _listen(0, partial(self._connect, member, target))

    def cut(self, member: int, *, is_on: bool) -> None:
        with self._lock:
            self._cut_off = self._cut_off | {member} if is_on else self._cut_off - {member}
            for each, ends in self._open.items():
                if ends & self._cut_off:
                    _end(each)

    def _connect(self, member: int | None, target: int, near: socket.socket) -> None:
        # Both refusals come before the look for the caller, which takes long.
        if member in self._cut_off:
            raise ConnectionRefusedError
        port = near.getpeername()[1]
        far = socket.create_connection((HOST, target))
        caller = self._caller(port)
        with self._lock:
            if (ends := {caller, member}) & self._cut_off:
                far.close()
                raise ConnectionRefusedError
            self._open = {each: of for each, of in self._open.items() if each.fileno() >= 0}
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

    def _caller(self, port: int) -> int | None:
        """The member that has connected from this port; None if it is another program."""
        with suppress(psutil.Error):
            if (process := _process_at(port)) is not None:
                line = {process.pid, *(one.pid for one in process.parents())}
                for member, (pid, pid_file) in [*self.processes.items()]:
                    server = processes.server_of(pid_file)
                    if pid in line or (server is not None and server.pid in line):
                        return member
        return None


def _process_at(port: int) -> psutil.Process | None:
    """The process that has connected from this port; takes some 30 ms."""
    with suppress(psutil.AccessDenied):
        found = (one.pid for one in psutil.net_connections("tcp4") if one.laddr[1:] == (port,))
        return next(map(psutil.Process, filter(None, found)), None)
    # On macOS only root gets that list. On Linux each of these looks would take as long.
    for process in psutil.process_iter():
        with suppress(psutil.Error):
            if any(one.laddr.port == port for one in process.net_connections("tcp4")):
                return process
    return None


def _listen(port: int, connect: Callable[[socket.socket], None]) -> int:
    """Pass each connection to a port on to ``connect``; returns the port, any free one for 0."""
    server = socket.create_server((HOST, port))

    def accept() -> None:
        while True:
            near, _ = server.accept()
            try:
                connect(near)
            except OSError:
                threading.Timer(REFUSAL_S, near.close).start()

    _start(accept)
    return int(server.getsockname()[1])


def _join(near: socket.socket, far: socket.socket, there: Delay | None, back: Delay) -> None:
    """Pass data on in both directions."""
    for each in (near, far):
        each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    _start(partial(_hold_back, near, far, there) if there else partial(_pass_on, near, far))
    _start(partial(_hold_back, far, near, back))


def _hold_back(source: socket.socket, sink: socket.socket, delay_ms: Delay) -> None:
    waiting: SimpleQueue[tuple[float, bytes]] = SimpleQueue()
    _start(partial(_send_due, waiting, sink))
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
            if (left_s := due_s - time.perf_counter()) > 0:
                time.sleep(left_s)
            if not data:
                break
            sink.sendall(data)
    _end(sink)


def _pass_on(source: socket.socket, sink: socket.socket) -> None:
    with suppress(OSError):
        while data := source.recv(CHUNK_BYTES):
            sink.sendall(data)
    _end(sink)


def _end(one: socket.socket) -> None:
    """Close both ways of a connection, so that its threads end."""
    with suppress(OSError):
        one.shutdown(socket.SHUT_RDWR)
    one.close()


def _start(work: Callable[[], None]) -> None:
    threading.Thread(target=work, daemon=True).start()


def main() -> None:
    """Relay until standard input ends."""
    links = [Link(*settings) for settings in json.loads(sys.argv[1])]
    members = Members(links)
    for line in sys.stdin:
        answer = None
        match json.loads(line):
            case ["point", link, port]:
                links[link].point(port)
            case ["address", member, port]:
                answer = [members.address(member, port)]
            case ["member", member, pid, pid_file]:
                members.processes[member] = pid, pid_file and Path(pid_file)
            case ["lead", member]:
                members.leader = member
            case ["cut", member, is_on]:
                members.cut(member, is_on=is_on)
        sys.stdout.write(json.dumps(answer or [link.chunks for link in links]) + "\n")
        sys.stdout.flush()
    os._exit(0)  # does not wait for the threads


if __name__ == "__main__":
    main()
