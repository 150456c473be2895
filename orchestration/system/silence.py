"""Makes a TCP socket on the loopback interface look like a dead host, without root.

A process that is frozen, or that stops reading, is no dead host: its kernel still acknowledges
data and keepalives, so a client's TCP timeouts never expire. With IP_MINTTL, Linux drops all
segments that arrive with a lower TTL than 255, and it sends them with 64.
"""

import socket
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

from orchestration.system.network import HOST

IP_MINTTL: Final = 21
MAX_TTL: Final = 255
# The kernel completes a connection over loopback by itself, however busy the machine is.
TRIAL_TIMEOUT_S: Final = 0.2
# Java connects to IPv4 addresses from IPv6 sockets.
_TABLES: Final = (Path("/proc/net/tcp"), Path("/proc/net/tcp6"))
_ESTABLISHED: Final = "01"


def set_silent(sock: socket.socket, *, is_on: bool) -> None:
    sock.setsockopt(socket.IPPROTO_IP, IP_MINTTL, MAX_TTL if is_on else 0)


def is_supported() -> bool:
    """Try it, because a sandbox can accept the option and ignore it."""
    if sys.platform == "linux" and _TABLES[0].exists():
        with suppress(OSError), socket.create_server((HOST, 0)) as listener:
            set_silent(listener, is_on=True)
            try:
                socket.create_connection(listener.getsockname(), TRIAL_TIMEOUT_S).close()
            except TimeoutError:
                return True
    return False


def clients_of(port: int) -> dict[int, bool]:
    """Return the port of each socket that is connected to this port, and whether it is open.

    A silent socket cannot learn in another way that its client has given up.
    """
    clients, suffix = {}, f":{port:04X}"
    for table in filter(Path.exists, _TABLES):
        for line in table.read_text(encoding="ascii").splitlines()[1:]:
            _, local, remote, state, _ = line.split(maxsplit=4)
            if remote.endswith(suffix):
                clients[int(local.rpartition(":")[2], 16)] = state == _ESTABLISHED
    return clients
