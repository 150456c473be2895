"""Ports for the servers of a run."""

import errno
import socket
import sys
from pathlib import Path

import pytest

from orchestration.system import network
from orchestration.workload.application import check_host_is_free

OUTGOING = Path("/proc/sys/net/ipv4/ip_local_port_range")


def test_ports_are_free_and_differ():
    """So that each server of a cluster can listen at once."""
    ports = network.free_ports(50)
    assert len({*ports}) == 50
    for port in ports:
        socket.create_server((network.HOST, port)).close()


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has the range in a file")
def test_no_outgoing_connection_takes_the_port_of_a_server_that_is_down():
    """Not even by chance: systems give these connections ports of another range."""
    assert max(network.PORTS) < int(OUTGOING.read_text("utf-8").split()[0])


def test_port_exhaustion_is_reported(monkeypatch):
    """The search does not continue forever."""
    [port] = network.free_ports(1)
    monkeypatch.setattr(network, "PORTS", range(port, port + 1))
    with (
        socket.create_server((network.HOST, port)),
        pytest.raises(OSError, match=f"between {port} and {port}") as refusal,
    ):
        network.free_ports(1)
    assert refusal.value.errno == errno.EADDRINUSE


def test_port_of_the_application_is_never_chosen(monkeypatch):
    ports = network.free_ports(2)
    monkeypatch.setattr(network, "PORTS", ports)
    monkeypatch.setattr(network, "_reserved", set())
    check_host_is_free(f"http://{network.HOST}:{ports[0]}")
    assert {network.free_ports(1)[0] for _ in range(30)} == {ports[1]}
