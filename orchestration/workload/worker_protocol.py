"""The messages between a sweep and its workers: JSON lines over TCP.

Each worker keeps one connection for the whole sweep. The sweep therefore notices a lost worker at
once, and no worker joins the Locust master of an earlier trial.

Class and field names are the wire format. Different versions exchange `Hello` and `Refusal`.
"""

import hashlib
import socket
from pathlib import Path

import msgspec

from orchestration.input_files import LOCUSTFILE, read_bytes
from orchestration.json_lines import Channel
from orchestration.system.machine import versions

# A machine that loses power or network does not close its connection. After 3 s of silence, the
# kernel sends 5 probes, one per second, and then reports the connection as lost.
_KEEPALIVE = {"TCP_KEEPIDLE": 3, "TCP_KEEPINTVL": 1, "TCP_KEEPCNT": 5}
# All messages are much shorter, so a peer that sends a longer line is not a worker.
_MAX_LINE_BYTES = 64 * 1024


class Hello(msgspec.Struct, frozen=True, tag=True):
    """A worker's first message."""

    version: str
    name: str


class Refusal(msgspec.Struct, frozen=True, tag=True):
    """The sweep cannot use the worker, or the worker cannot run the trial."""

    reason: str


class Begin(msgspec.Struct, frozen=True, tag=True):
    """A trial begins: the worker starts Locust, which joins the master at this port.

    Attributes:
        scenario: the name of a built-in locustfile, or the comma-separated paths of the user's own.
        digest: of each such file. Its text is never sent: a worker runs only code that it has.
        arguments: the user's options for Locust.
        database_url: the value of `URL_VARIABLE` for the user's file; "" if it gets none.
    """

    scenario: str
    port: int
    digest: str = ""
    arguments: tuple[str, ...] = ()
    database_url: str = ""


class Began(msgspec.Struct, frozen=True, tag=True):
    """The worker has started Locust."""

    pid: int


class End(msgspec.Struct, frozen=True, tag=True):
    """The trial is over: the worker stops Locust if it is still running."""


class Ended(msgspec.Struct, frozen=True, tag=True):
    """The worker's Locust has exited."""

    exit_code: int


Message = Hello | Refusal | Begin | Began | End | Ended
WorkerChannel = Channel[Message]


def open_channel(connection: socket.socket) -> WorkerChannel:
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in _KEEPALIVE.items():
        if hasattr(socket, name):
            connection.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
    return Channel.over_socket(connection, Message, _MAX_LINE_BYTES)


def quorumeter_version() -> str:
    return versions().get("quorumeter", "unknown")


def digest_of(locustfile: Path) -> str:
    """Line endings do not count, because Git changes them on Windows."""
    return hashlib.sha256(read_bytes(locustfile, LOCUSTFILE).replace(b"\r\n", b"\n")).hexdigest()
