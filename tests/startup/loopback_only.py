"""Keeps the default suite, and the Python processes that it starts, from listening to the network.

Windows and macOS would ask the user whether Python may accept connections.
"""

import os
import sys

VARIABLE = "QUORUMETER_TEST_LOOPBACK_ONLY"


def check(host):
    """The error is no OSError, which a server could take for a busy port."""
    from ipaddress import ip_address  # noqa: PLC0415 - most processes bind nothing

    try:
        is_loopback = ip_address(host).is_loopback
    except ValueError:
        is_loopback = host == "localhost"
    if not is_loopback:
        raise AssertionError(f"The default suite must not listen on {host!r}. Use 127.0.0.1.")


def audit(event, arguments):
    """Python raises this event before the system call, also for asyncio and gevent."""
    if event == "socket.bind":
        _, address = arguments
        if isinstance(address, tuple):  # a Unix socket has a path
            check(address[0])


def guard_zeromq():
    """Locust's master binds inside this C library, by default to every address."""
    socket_class = sys.modules["zmq"].Socket
    bind = socket_class.bind

    def checked_bind(self, address):
        if address.startswith("tcp://"):
            host, _, _ = address.removeprefix("tcp://").rpartition(":")
            check(host.strip("[]"))
        return bind(self, address)

    socket_class.bind = checked_bind


class ZeroMQWatcher:
    """An import hook that finds no module itself."""

    @staticmethod
    def find_spec(name, *_):
        if name == "zmq.green":
            guard_zeromq()


def install():
    if VARIABLE in os.environ:
        sys.addaudithook(audit)
        sys.meta_path.insert(0, ZeroMQWatcher)
