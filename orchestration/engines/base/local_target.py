"""Finds the processes of an existing cluster that runs on this machine."""

import ipaddress
from collections.abc import Iterable
from contextlib import suppress
from urllib.parse import urlsplit

import psutil

from orchestration.engines.interface.address import hosts_of, scheme_of
from orchestration.engines.interface.engine import Engine
from orchestration.system import network


def is_on_this_machine(url: str) -> bool:
    """Whether the URL names only loopback addresses and Unix sockets. No name is looked up."""
    # A client that is given no host uses its default socket.
    return bool(scheme_of(url)) and all(map(_is_local, hosts_of(url)))


def _is_local(host: str) -> bool:
    host = host.rstrip(".").lower()
    if not host or host.startswith(("/", "@")) or host.rpartition(".")[2] == "localhost":
        return True
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return False
    return address.is_loopback or address.is_unspecified


def server_pids(urls: Iterable[str], engine: Engine) -> dict[str, int]:
    """Return the pid of the engine's server for each local URL whose server can be identified.

    A tunnel or a proxy does not count, since its CPU contention says nothing about the server
    behind it. The sockets of another user's processes are visible only to root.
    """
    ports = {url: port for url in urls if is_on_this_machine(url) and (port := _port(url))}
    if not ports:
        return {}
    try:
        sockets = network.connections("tcp")
    except psutil.Error, OSError:
        return {}
    listening = [sock for sock in sockets if sock.status == psutil.CONN_LISTEN and sock.laddr]
    pids = {}
    for url, port in ports.items():
        owners = {sock.pid for sock in listening if sock.laddr and sock.laddr.port == port}
        if len(owners) == 1 and (pid := owners.pop()) and _is_server(pid, engine):
            pids[url] = pid
    return pids


def _port(url: str) -> int | None:
    with suppress(ValueError):
        return urlsplit(url).port
    return None


def _is_server(pid: int, engine: Engine) -> bool:
    with suppress(psutil.Error):
        return engine.is_server(psutil.Process(pid))
    return False
