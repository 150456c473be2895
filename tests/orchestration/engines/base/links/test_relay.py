"""Links with delays: bytes arrive delayed, in order, and at a new leader after a redirect."""
# ruff: noqa: FBT003 - commands are lists of JSON values

import errno
import os
import socket
import subprocess
import sys
import threading
import time
from contextlib import ExitStack, contextmanager, suppress
from types import SimpleNamespace

import psutil
import pytest

from orchestration.engines.base.links.delayed_links import DelayedLinks
from orchestration.engines.base.links.relay import Link, _process_at
from orchestration.errors import ClusterError
from orchestration.system import processes
from orchestration.system.network import free_ports
from tests.orchestration.clusters import described

DELAY_MS = (20.0, 30.0)
# No test lasts this long, so whatever arrives was not delayed.
ENDLESS_MS = (3_600_000.0, 3_600_000.0)


@contextmanager
def links(folder, followers=2, delay_ms=DELAY_MS):
    """A relay for as long as the block lasts."""
    spec, context = described(followers=followers, delay_ms=delay_ms, delay_seed=7)
    relay = DelayedLinks(spec, context, folder / "relay.log")
    try:
        yield relay
    finally:
        relay.stop()


@contextmanager
def leader(greeting):
    """A leader that sends the numbers 0 to 9, one a message, and then what it gets back."""
    with socket.create_server(("127.0.0.1", 0)) as server:

        def serve():
            with suppress(OSError):
                while True:
                    connection, _ = server.accept()
                    threading.Thread(target=answer, args=(connection,), daemon=True).start()

        def answer(connection):
            with suppress(OSError), connection:
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                connection.sendall(greeting)
                while data := connection.recv(100):
                    connection.sendall(data)

        threading.Thread(target=serve, daemon=True).start()
        yield int(server.getsockname()[1])


def test_what_the_leader_sends_is_late_and_in_order(tmp_path):
    """By no less than the least delay, which is drawn once per round trip."""
    with links(tmp_path) as relay, leader(b"") as port:
        at = relay.port_for(1, port)
        with socket.create_connection(("127.0.0.1", at)) as follower:
            times_ms, got = [], b""
            for number in range(10):
                began_s = time.perf_counter()
                follower.sendall(bytes([number]))
                got += follower.recv(1)
                times_ms.append(1_000 * (time.perf_counter() - began_s))
        assert got == bytes(range(10))
        assert min(times_ms) >= DELAY_MS[0]
        assert relay.chunks() == [0, 10]


def test_what_a_follower_sends_is_not_delayed(tmp_path):
    with (
        links(tmp_path, delay_ms=ENDLESS_MS) as relay,
        socket.create_server(("127.0.0.1", 0)) as server,
    ):
        at = relay.port_for(1, server.getsockname()[1])
        with socket.create_connection(("127.0.0.1", at)) as follower, server.accept()[0] as served:
            served.settimeout(60)
            follower.sendall(b"1")
            assert served.recv(1) == b"1"


def test_a_delayed_chunk_is_due_within_the_range_of_its_link(monkeypatch):
    """The relay's clock stands still, so the result does not depend on a free CPU."""
    due_s = []
    monkeypatch.setattr("orchestration.engines.base.links.relay.sleep_until", due_s.append)
    clock = SimpleNamespace(perf_counter=lambda: 0.0, sleep=time.sleep)
    monkeypatch.setattr("orchestration.engines.base.links.relay.time", clock)
    (at,) = free_ports(1)
    link = Link(at, [(0.0, DELAY_MS[0]), (1.0, DELAY_MS[1])], ack_ms=0.0, seed=7)
    with leader(b"1") as port:
        link.point(port)
        with socket.create_connection(("127.0.0.1", at)) as follower:
            assert follower.recv(1) == b"1"
    assert DELAY_MS[0] <= 1_000 * due_s[0] <= DELAY_MS[1]


def test_a_follower_finds_another_leader_at_the_same_port(tmp_path):
    """Its old connection is closed, as after a leader failure."""
    with links(tmp_path) as relay, leader(b"1") as first, leader(b"2") as second:
        at = relay.port_for(0, first)
        with socket.create_connection(("127.0.0.1", at)) as follower:
            assert follower.recv(1) == b"1"
            assert relay.port_for(0, second) == at
            with suppress(ConnectionResetError):
                assert follower.recv(1) == b""
        with socket.create_connection(("127.0.0.1", at)) as follower:
            assert follower.recv(1) == b"2"


def test_a_relay_that_has_exited_is_named(tmp_path):
    """All calls report that, and stopping it is not an error."""
    with links(tmp_path, delay_ms=ENDLESS_MS) as relay:
        assert relay.own_ms() >= 0.0  # it is measured without the delay
        processes.stop([processes.mark(relay.process.pid)])
        with pytest.raises(ClusterError, match="relay process that delays the links has exited"):
            relay.chunks()


# Calls the port that each line names, and prints the ms until the answer, or that none came.
MEMBER = """
import socket, sys, time
for line in sys.stdin:
    try:
        with socket.create_connection(("127.0.0.1", int(line))) as to:
            to.sendall(b"1"), to.recv(1)
            began_s = time.perf_counter()
            to.sendall(b"2")
            print(1_000 * (time.perf_counter() - began_s) if to.recv(1) else -1, flush=True)
    except OSError:
        print(-1, flush=True)
"""


@contextmanager
def members(folder):
    """Three members behind a relay with 0 as leader, and a function that makes one call another."""
    with ExitStack() as stack:
        relay, port = stack.enter_context(links(folder)), stack.enter_context(leader(b""))
        ports = {member: relay.request("address", member, port)[0] for member in (0, 1, 2, None)}
        callers = {}
        for member in (0, 1, 2, "client"):
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
            started = subprocess.Popen([sys.executable, "-c", MEMBER], **pipes)
            callers[member] = stack.enter_context(started)
            if member != "client":
                relay.request("member", member, started.pid, None)

        def call(caller, called):
            """Return the ms of a round trip, and by how many chunks each link's count grew."""
            before = relay.chunks()
            callers[caller].stdin.write(b"%d\n" % ports[called])
            took_ms = float(callers[caller].stdout.readline())
            return took_ms, [now - then for now, then in zip(relay.chunks(), before, strict=True)]

        yield relay, call


def test_what_goes_to_a_follower_is_delayed_by_its_link_whoever_has_connected(tmp_path):
    with members(tmp_path) as (relay, call):
        for ends, chunks in {(0, 2): [0, 2], (2, 0): [0, 2], (1, 0): [2, 0]}.items():
            took_ms, grown = call(*ends)
            assert (took_ms >= DELAY_MS[0], grown) == (True, chunks)
        assert call("client", 1)[1] == call(1, None)[1] == [0, 0]
        relay.request("lead", 2)
        assert call(2, 0)[1] == [0, 2], "the old leader has the link of the new one"


def test_a_cut_ends_the_connections_that_are_open(tmp_path):
    with links(tmp_path) as relay, leader(b"1") as port:
        (at,) = relay.request("address", 1, port)
        # The relay first lists all connections of the machine, which can take long under Wine.
        with socket.create_connection(("127.0.0.1", at), timeout=120) as caller:
            assert caller.recv(1) == b"1"
            relay.request("cut", 1, True)
            assert caller.recv(1) == b""


def test_a_member_that_is_partitioned_neither_calls_nor_is_called(tmp_path):
    with members(tmp_path) as (relay, call):
        relay.request("cut", 1, True)
        pairs = [(1, 0), (0, 1), (1, None), (2, 0), (0, None)]
        assert [call(*ends)[0] >= 0 for ends in pairs] == [False, False, False, True, True]
        relay.request("cut", 1, False)
        assert call(1, 0)[0] >= 0


def test_connection_that_began_before_a_redirect_does_not_reach_the_old_leader(monkeypatch):
    monkeypatch.setattr("orchestration.engines.base.links.relay._listen", lambda *_: 0)
    link = Link(0, [(0.0, 0.0), (1.0, 0.0)], ack_ms=0.0, seed=7)
    connect = socket.create_connection

    def connect_during_redirect(address):
        link.point(0)
        return connect(address)

    monkeypatch.setattr(socket, "create_connection", connect_during_redirect)
    with leader(b"old") as port, socket.socket() as follower:
        link.point(port)
        with pytest.raises(ConnectionRefusedError):
            link._connect(follower)


def connection(from_port, to_port, pid):
    return SimpleNamespace(laddr=("127.0.0.1", from_port), raddr=("127.0.0.1", to_port), pid=pid)


def test_caller_is_not_confused_with_a_process_that_has_the_same_local_port(monkeypatch):
    listed = [connection(5, 7, os.getppid()), connection(5, 6, os.getpid())]
    monkeypatch.setattr(psutil, "net_connections", lambda _kind: listed)
    assert _process_at(5, 6) == psutil.Process()


def test_caller_is_found_although_windows_fails_to_list_changing_connections(monkeypatch):
    failures = [RuntimeError("GetExtendedTcpTable failed")] * 2

    def connections(_kind):
        if failures:
            raise failures.pop()
        return [connection(5, 6, os.getpid())]

    monkeypatch.setattr(psutil, "net_connections", connections)
    assert _process_at(5, 6) == psutil.Process()
    failures += [RuntimeError("GetExtendedTcpTable failed")] * 100
    # The relay survives this error, and refuses only that connection.
    with pytest.raises(OSError, match="GetExtendedTcpTable"):
        _process_at(5, 6)


def test_the_overhead_is_measured_without_a_flag_that_windows_rejects(tmp_path, monkeypatch):
    """Imitates Winsock, whose recv fails with MSG_WAITALL on a non-blocking socket."""
    receive = socket.socket.recv

    def receive_as_on_windows(connection, size, flags=0):
        if flags & socket.MSG_WAITALL and connection.gettimeout() is not None:
            raise OSError(errno.EOPNOTSUPP, "WSAEOPNOTSUPP")
        return receive(connection, size, flags)

    monkeypatch.setattr(socket.socket, "recv", receive_as_on_windows)
    with links(tmp_path) as relay:
        assert relay.own_ms() >= 0
