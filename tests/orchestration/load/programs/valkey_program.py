"""Loads a real server and its replica through the client; prints the outcomes as JSON.

Arguments: the primary's port, and the replica's pid, which this stops at the end.
"""

import json
import os
import signal
import sys
import time

import gevent

from orchestration.load.drivers import valkey
from orchestration.load.drivers.base import Delete, DriverError, Read, Write
from orchestration.load.sending.client import Client
from orchestration.load.sending.sockets import open_client

LIMIT_S = 30.0


def prepared(url: str) -> Client:
    """The client, once the replica has connected."""
    client = open_client("valkey", url)
    deadline_s = time.monotonic() + LIMIT_S
    while not client.followers() and time.monotonic() < deadline_s:
        gevent.sleep(0.05)
    client.prepare(1)
    return client


def is_refused(url: str) -> bool:
    """Whether a node will not do as the target of load."""
    try:
        open_client("valkey", url).prepare(None)
    except ValueError:
        return True
    return False


def main(port: str, replica_pid: int) -> None:
    client = prepared(f"valkey://127.0.0.1:{port}")
    (replica,) = client.followers()
    cases: dict[str, object] = {
        "write": client.ask(Write("a", "väl")),
        "read": client.ask(Read("a")),
        "read_of_the_replica": client.ask(Read("a", node=replica)),
        "delete": client.ask(Delete("a")),
        "read_of_nothing": client.ask(Read("a")),
        "replica_is_refused": is_refused(replica),
    }
    client.ask_all(client.batches({"b": "1", "c": "2"}))
    cases["batch"] = client.ask(Read("c", node=replica))
    os.kill(replica_pid, signal.SIGSTOP)
    valkey.WAIT_TIMEOUT_MS = 500  # only now: a replica may take a second until its stream flows
    try:
        client.ask(Write("a", "late"))
    except DriverError as error:
        cases["write_without_a_replica"] = error.code, error.definite, error.detail
    sys.stdout.write(json.dumps(cases))


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
