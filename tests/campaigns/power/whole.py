"""Complete nodes with their disks in a recorded folder, and HTTP clients that write to them."""

import ctypes
import http.client
import json
import os
import random
import secrets
import socket
import struct
import threading
import time
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from tests.campaigns.campaign import Stage, Violation, removed
from tests.campaigns.failovers import promote
from tests.campaigns.nodes import Cluster
from tests.campaigns.power.history import Result

CLIENTS = 8
KEYS = 25  # of each client
BACK_OFF_S = 0.02
SETTINGS: dict[str, Any] = {
    "IDEMPOTENCY_KEYS": "300",
    "REQUEST_TIMEOUT": "1",
    "HEARTBEAT_TIMEOUT_S": "1",
    "RECONNECT_MAX_S": "0.2",
}
NEW_NETWORK = 0x40000000  # CLONE_NEWNET of unshare(2)
SET_FLAGS, IS_UP = 0x8914, 1  # SIOCSIFFLAGS and IFF_UP of netdevice(7)


@dataclass
class ClientWrites:
    """The clients' writes. Each client has its own keys.

    Attributes:
        ports: The ports of the leader and its followers. k is 1, or 0 without followers.
        factor: The factor by which their buffers are shrunk.
        writes: The values of each key, in order. None is a deletion.
        told: The writes that returned 200, as a key and the index of its write.
    """

    ports: list[int]
    factor: int
    writes: dict[str, list[str | None]] = field(default_factory=dict)
    told: list[tuple[str, int]] = field(default_factory=list)

    def nodes_on(self, stage: Stage, name: str, disks: Path) -> Cluster:
        """Returns the nodes, which do not run yet."""
        followers = len(self.ports) - 1
        program = ("-m", "tests.campaigns.power.small_node", str(self.factor))
        cluster = Cluster(
            stage, name, followers, min(followers, 1), program=program, ports=self.ports, **SETTINGS
        )
        for node in cluster.nodes:
            node.environment["DATA_DIR"] = str(disks / node.name)
        return cluster

    def restart(self, stage: Stage, folder: Path, acknowledged: int) -> Result:
        """Starts all nodes on what a power cut left, and reads all keys."""
        enter_own_network()
        name = f"cut-{os.getpid()}"
        with removed(stage.folder / name), self.nodes_on(stage, name, folder) as cluster:
            try:
                cluster.start()
                recovered = cluster.get(cluster.find_leader(), "/dump")
                cluster.check_logs()
            except Violation as violation:
                return Result("refused", " ".join([violation.sentence, *violation.evidence]))
        return self.compare(recovered, acknowledged)

    def compare(self, recovered: dict[str, str], acknowledged: int) -> Result:
        """Checks the nodes' data against the writes that were acknowledged before the cut."""
        newest = dict.fromkeys(self.writes, -1) | dict(self.told[: max(acknowledged, 0)])
        for key, at in newest.items():
            writes = self.writes[key]
            allowed = {*writes[max(at, 0) :], *([None] if at < 0 else [])}
            if recovered.get(key) not in allowed:
                fault = "lost" if recovered.get(key) in {None, *writes} else "mixed"
                value = str(recovered.get(key))[:40]
                return Result(fault, f"{key} is {value!r}, not what write {at} or a later one left")
        return Result("", "")


def live(stage: Stage, name: str, mount: Path, writes: int, client_writes: ClientWrites) -> None:
    """Lets clients write, and kills the nodes in the middle; one is promoted if there are some."""
    with (
        (mount / "marks").open("wb", buffering=0) as file,  # closed whatever happens, or no unmount
        client_writes.nodes_on(stage, name, mount) as cluster,
    ):
        marks = file.fileno()
        cluster.start()
        cluster.find_leader()
        if cluster.followers:
            cluster.wait_counting()
        os.write(marks, b"%d" % len(client_writes.told))
        clients = Clients(cluster, client_writes, marks)
        threads = [
            threading.Thread(target=clients.write, args=(number, stage.random.random(), writes))
            for number in range(CLIENTS)
        ]
        for thread in threads:
            thread.start()
        if cluster.followers:
            time.sleep(stage.random.uniform(0, 1))
            _replace_leader(cluster, stage.random)
        for thread in threads:
            thread.join()


def _replace_leader(cluster: Cluster, random: random.Random) -> None:
    old = cluster.leader
    cluster.kill(old)
    answer = promote(cluster, random.choice(cluster.followers))
    if answer.status_code != http.client.OK:
        raise Violation(f"The leader is dead, and: {answer.status_code} {answer.text}")
    cluster.find_leader()
    cluster.start(old)


class Clients:
    """Clients that record their writes and the responses."""

    def __init__(self, cluster: Cluster, client_writes: ClientWrites, marks: int) -> None:
        self._cluster, self._deeds, self._marks = cluster, client_writes, marks
        self._lock = threading.Lock()

    def write(self, client: int, seed: float, writes: int) -> None:
        """Writes so often, each time to whichever node leads then."""
        chance, client_writes = random.Random(seed), self._deeds
        for _ in range(writes // CLIENTS):
            key = f"c{client}-{chance.randrange(KEYS)}"
            size = int(10 ** chance.uniform(0, 4.5))
            value = None if chance.random() < 0.15 else f"{secrets.token_hex(8)}{'x' * size}"
            did = client_writes.writes.setdefault(key, [])
            did.append(value)
            if self._is_acknowledged(key, value, is_once=chance.random() < 0.5):
                with self._lock:
                    client_writes.told.append((key, len(did) - 1))
                    os.write(self._marks, b"%d" % len(client_writes.told))
            else:  # the leader is gone, and perhaps this write with it
                time.sleep(BACK_OFF_S)

    def _is_acknowledged(self, key: str, value: str | None, *, is_once: bool) -> bool:
        head = {"Idempotency-Key": secrets.token_hex(8)} if is_once else {}
        body = None if value is None else json.dumps({"value": value})
        address = urlsplit(self._cluster.leader.url)
        with closing(http.client.HTTPConnection(address.netloc, timeout=10)) as connection:
            try:
                connection.request("PUT" if body else "DELETE", f"/kv/{key}", body, head)
                return connection.getresponse().status == http.client.OK
            except OSError, http.client.HTTPException:
                return False


def enter_own_network() -> None:
    """Enters a new network namespace, so that parallel cuts can reuse the same ports."""
    import fcntl  # noqa: PLC0415  Windows has none, but can run this folder's tests

    if ctypes.CDLL(None, use_errno=True).unshare(NEW_NETWORK):
        raise OSError(ctypes.get_errno(), "no network of its own for a restarted node")
    with socket.socket() as any_socket:
        fcntl.ioctl(any_socket, SET_FLAGS, struct.pack("16sh22x", b"lo", IS_UP))
