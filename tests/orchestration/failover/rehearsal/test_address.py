"""The stable address, with real sockets."""

import errno
import os
import select
import socket
import subprocess
import sys
from contextlib import ExitStack

import pytest

from orchestration.engines.postgres import POSTGRES
from orchestration.failover.rehearsal import address
from orchestration.failover.rehearsal.address import StableAddress
from orchestration.system.network import HOST
from tests.cluster.nodes import wait_until

TIMEOUT_S = 30
on_linux = pytest.mark.skipif(sys.platform != "linux", reason="only Linux can silence a connection")


class Network:
    def __init__(self, stack):
        self._keep = stack.enter_context
        self.old, self.new = (self._keep(socket.create_server((HOST, 0))) for _ in range(2))
        patterns = POSTGRES.subscription, POSTGRES.read_only_error
        self.address = self._keep(StableAddress(self.old.getsockname()[1], *patterns))

    def client(self, timeout_s=TIMEOUT_S):
        return self._keep(socket.create_connection((HOST, self.address.port), timeout_s))

    def connect(self, server):
        """Return both ends of a new connection, which must lead to this server."""
        server.settimeout(TIMEOUT_S)
        ends = self.client(), self._keep(server.accept()[0])
        assert_connected(*ends)
        return ends

    def fail_over(self):
        self.address.lead_to(self.new.getsockname()[1])


def assert_connected(client, server):
    client.sendall(b"?")
    server.sendall(server.recv(1))
    assert client.recv(1) == b"?"


@pytest.fixture
def network():
    with ExitStack() as stack:
        yield Network(stack)


def test_open_connections_stay_on_their_server_until_the_client_leaves(network):
    client, server = network.connect(network.old)
    network.fail_over()
    network.connect(network.new)
    assert_connected(client, server)
    assert (network.address.open_connections(), network.address.stranded_connections()) == (2, 1)
    client.close()
    wait_until(lambda: not network.address.stranded_connections(), "the client has left")


def test_connection_is_kept_from_a_rejected_write_until_its_client_leaves(network):
    network.connect(network.old)  # it stays idle
    client, server = network.connect(network.old)
    server.sendall(b"E\0\0\0\x13SERROR\0C25006\0\0")
    client.recv(1)
    network.fail_over()
    assert (network.address.stranded_connections(), network.address.kept_connections()) == (2, 1)
    client.close()
    wait_until(lambda: not network.address.kept_connections(), "the client has left")


@on_linux
def test_connection_is_kept_while_its_client_waits_for_a_dead_host(network):
    network.connect(network.old)  # it stays idle
    client, server = network.connect(network.old)
    network.address.cut_next_response(0)
    client.sendall(b"?")
    server.sendall(server.recv(1))
    wait_until(lambda: network.address.has_cut, "the response was dropped")
    network.address.go_silent()
    network.fail_over()
    assert (network.address.stranded_connections(), network.address.kept_connections()) == (2, 1)
    client.close()
    wait_until(lambda: not network.address.kept_connections(), "the client has left")


def test_crash_closes_open_and_new_connections(network):
    client, server = network.connect(network.old)
    network.address.lead_to(None)
    server.close()
    assert client.recv(1) == network.client().recv(1) == b""


def test_too_many_connections_do_not_stop_the_address(network, monkeypatch):
    """Imitates the limit of select() in python.org's build for Windows; conda's is higher."""
    sizes, real_select = [0], select.select

    def counting_select(readers, *others):
        sizes.append(len(readers))
        return real_select(readers, *others)

    monkeypatch.setattr(select, "select", counting_select)
    if sys.platform != "win32":  # a process may be limited to 256 open files
        monkeypatch.setattr(address, "MAX_CONNECTIONS", 10)
    connections = [network.connect(network.old) for _ in range(address.MAX_CONNECTIONS)]
    assert network.client().recv(1) == b""
    assert_connected(*connections[0])
    assert max(sizes) <= 512


@on_linux
def test_only_tcp_timeouts_notice_a_dead_host(network):
    (patient, first), (careful, second) = (network.connect(network.old) for _ in range(2))
    careful.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT):
        careful.setsockopt(socket.IPPROTO_TCP, option, 1)
    network.address.go_silent()
    first.sendall(b"too late")
    first.close()
    second.close()
    with pytest.raises(TimeoutError):
        network.client(timeout_s=0.3)
    with pytest.raises(TimeoutError) as expiry:
        careful.recv(1)
    assert expiry.value.errno == errno.ETIMEDOUT  # from the kernel, not from Python
    network.fail_over()
    network.connect(network.new)
    patient.settimeout(0)
    with pytest.raises(BlockingIOError):
        patient.recv(1)
    wait_until(lambda: network.address.stranded_connections() == 1, "one client still waits")


@on_linux
def test_silence_needs_no_root():
    become_nobody = "os.setuid(65534); " if os.getuid() == 0 else ""
    program = (
        "import os, encodings.idna; from orchestration.system import silence; "
        f"{become_nobody}assert silence.is_supported()"
    )
    subprocess.run([sys.executable, "-c", program], check=True)


def test_only_one_response_is_cut_and_none_of_a_login(network):
    busy, new = network.connect(network.old), network.connect(network.old)
    assert_connected(*busy)
    network.address.cut_next_response(2)
    assert_connected(*new)
    client, server = busy
    client.sendall(b"?")
    server.sendall(server.recv(1))
    wait_until(lambda: network.address.has_cut, "a response is dropped")
    assert_connected(*new)
    server.close()
    assert client.recv(1) == b""


@pytest.mark.parametrize(
    ("sent", "is_listening"),
    [
        (b"Q\0\0\0\x11LISTEN notes\0", True),
        (b'P\0\0\0\x19name\0listen "a b"\0\0\0', True),
        (b"Q\0\0\0\x1dLISTEN notes; UNLISTEN *;\0", False),
        (b"Q\0\0\0\x29INSERT INTO notes VALUES ('listen closely')\0", False),
    ],
)
def test_listener_counts_only_on_the_current_server(network, sent, is_listening):
    client, server = network.connect(network.old)
    client.sendall(sent)
    assert server.recv(len(sent))
    assert network.address.has_listener() == is_listening
    network.fail_over()
    assert not network.address.has_listener()
