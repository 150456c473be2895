"""The probe of the built-in store. The table is a prefix of keys.

It uses http.client, because a session must be one connection, and must be cheap to open.
"""

import re
import time
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPResponse
from itertools import compress
from typing import Final
from urllib.parse import urlsplit

import msgspec

from orchestration import shell
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.probe import (
    CONNECT_TIMEOUT_S,
    RESPONSE_TIMEOUT_S,
    TABLE_PREFIX,
    Probe,
    ProbeError,
    ServerInfo,
    Session,
    Symptom,
    first_session,
)
from orchestration.engines.interface.revealed import Revealed
from orchestration.engines.interface.server import Role, Server
from orchestration.engines.kv import KV
from orchestration.engines.kv.addresses import endpoint
from orchestration.engines.kv.client import BATCH_OPERATIONS, delete_in_batches
from orchestration.engines.kv.inspection import Member
from orchestration.engines.kv.original import curl_command
from orchestration.errors import UsageError
from orchestration.system import network

# The store has no range scan, so a longer range is looked up in a dump of all keys.
MAX_SINGLE_READS: Final = 200
_CHUNK_BYTES: Final = 1 << 20
_NOT_A_NODE: Final = "the server is not a node of the built-in store, and etcd is not supported"
_SYMPTOMS: Final[dict[int, Symptom]] = {
    HTTPStatus.BAD_GATEWAY: Symptom.REFUSED,
    HTTPStatus.SERVICE_UNAVAILABLE: Symptom.REFUSED,
    HTTPStatus.GATEWAY_TIMEOUT: Symptom.TIMED_OUT,
}


class _Status(msgspec.Struct):
    node_id: str
    url: str
    role: str
    epoch: int
    is_open: bool
    write_quorum: int | None
    members: list[Member]
    base_epoch: int = 0
    base_leader: str | None = None
    cluster_id: str = ""
    durable: bool = False
    isolated: bool = False


class _Link(msgspec.Struct):
    durable: bool | None = None


class _Links(msgspec.Struct):
    links: dict[str, _Link]


class _Position(msgspec.Struct):
    epoch: int
    seq: int


class _Failure(msgspec.Struct):
    code: str
    message: str
    definite: bool


class _MissingKeyError(ProbeError):
    """A key has no value."""


class _TooLargeError(ProbeError):
    """A request exceeds a limit of the node."""


_ERROR_TYPES: Final[dict[str, type[ProbeError]]] = {
    "not_found": _MissingKeyError,
    "too_large": _TooLargeError,
}


class KvSession:
    def __init__(self, url: str, token: str, table: str) -> None:
        self._url, self._table = url, table
        self._headers = {"Content-Type": "application/json"}
        self._headers |= {"Authorization": f"Bearer {token}"} if token else {}
        self._after = ""
        self._present = bytearray()  # by number, whether this session has seen its key
        parts = urlsplit(url)
        self._prefix = parts.path
        self._connection = HTTPConnection(parts.netloc, timeout=CONNECT_TIMEOUT_S)
        self.status = self._call("GET", "/admin/status", _Status)
        self.is_direct = endpoint(self.status.url) == endpoint(url)
        self.identity = Server(
            name=self.status.node_id, node=self.status.node_id, role=Role.FOLLOWER
        )
        if self.status.role == "leader":
            self.identity = self._leader_of(self.status.epoch)
        self._connection.timeout = RESPONSE_TIMEOUT_S
        if self._connection.sock:
            self._connection.sock.settimeout(RESPONSE_TIMEOUT_S)

    def describe(self) -> ServerInfo:
        level = "after an fsync" if self.status.durable else "from memory"
        if self.status.durable and self.status.write_quorum:
            with suppress(ProbeError):  # a proxy may send this request to a follower
                links = self._call("GET", "/admin/links", _Links).links.values()
                if any(link.durable is False for link in links):
                    level = "from memory by some nodes"
        durability = f"k={self.status.write_quorum}, acknowledged {level}"
        return ServerInfo(
            KV.name,
            KV.display_name,
            durability,
            replication="synchronous" if self.status.write_quorum else "asynchronous",
            revealed=Revealed(cluster_id=self.status.cluster_id, quorum=self.status.write_quorum),
        )

    def why_unsafe(self, _planned_bytes: int, /) -> str:
        return ""

    def create(self) -> None:
        """A prefix does not have to be created."""

    def write(self, number: int) -> None:
        position = self._call("PUT", f"/kv/{self._table}:{number}", _Position, {"value": "1"})
        self.identity = self._leader_of(position.epoch)
        # A proxy may send later reads to a follower, which must catch up before it responds.
        self._after = f"?after={position.epoch}.{position.seq}"

    def read(self, first: int, end: int) -> Collection[int]:
        is_long = end - first > MAX_SINGLE_READS
        if is_long and not (self._after and self._present):
            self._scan()
        if is_long and not self._after:
            return {*compress(range(first, end), self._present[first:end])}
        # A dump can be older than this session's write, so it proves only that a key is present.
        return {number for number in range(first, end) if self._has(number)}

    def drill_tables(self) -> Collection[str]:
        return {name.decode() for name in self._search(rb'"(%b\w{8}):0":' % TABLE_PREFIX.encode())}

    def drop(self) -> None:
        self._scan()
        numbers = compress(range(len(self._present)), self._present)
        keys = (f"{self._table}:{number}" for number in numbers)
        post = partial(self._call, "POST", "/kv", dict)
        delete_in_batches(keys, post, BATCH_OPERATIONS, _TooLargeError)
        self._present.clear()

    def close(self) -> None:
        self._connection.close()

    def _leader_of(self, epoch: int) -> Server:
        """The response to a write names no node, but each epoch has only one leader."""
        status = self.status
        node = status.base_leader if epoch == status.base_epoch else None
        if status.role == "leader" and epoch == status.epoch:
            node = status.node_id
        return Server(
            name=f"leader of epoch {epoch}",
            address=urlsplit(self._url).netloc if self.is_direct else "",
            node=node or "",
            incarnation=str(epoch),
            role=Role.LEADER,
        )

    def _has(self, number: int) -> bool:
        if number >= len(self._present) or not self._present[number]:
            try:
                self._call("GET", f"/kv/{self._table}:{number}{self._after}", _Position)
            except _MissingKeyError:
                return False
            self._remember(number)
        return True

    def _remember(self, number: int) -> None:
        self._present.extend(bytes(max(number + 1 - len(self._present), 0)))
        self._present[number] = True

    def _scan(self) -> None:
        for number in self._search(rb'"%b:(\d{1,8})":' % self._table.encode()):
            self._remember(int(number))

    def _search(self, key_pattern: bytes) -> Iterator[bytes]:
        text = b""
        with self._request("GET", "/dump") as response:
            while chunk := response.read(_CHUNK_BYTES):
                text = text[-2 * len(self._table) :] + chunk  # a key can span two chunks
                yield from re.findall(key_pattern, text)

    def _call[T](self, method: str, path: str, result: type[T], body: object = None) -> T:
        with self._request(method, path, body) as response:
            return msgspec.json.decode(response.read(_CHUNK_BYTES), type=result)

    @contextmanager
    def _request(self, method: str, path: str, body: object = None) -> Iterator[HTTPResponse]:
        """Yield a successful response. Any failure but a missing key closes the connection."""
        try:
            content = None if body is None else msgspec.json.encode(body)
            self._connection.request(method, self._prefix + path, content, self._headers)
            with self._connection.getresponse() as response:
                if response.status == HTTPStatus.OK:
                    yield response
                    return
                error = _error_of(response.status, response.read(_CHUNK_BYTES))
        except OSError as problem:
            symptom = Symptom.TIMED_OUT if isinstance(problem, TimeoutError) else Symptom.REFUSED
            detail = f"{self._url}: {problem.strerror or problem}"
            error = ProbeError(symptom, detail, is_definite=False)
        except HTTPException, ValueError, RecursionError:  # their messages can have the token
            detail = f"the request is invalid, or {_NOT_A_NODE}"
            error = ProbeError(Symptom.ERROR, detail, is_definite=False)
        if not isinstance(error, _MissingKeyError):
            self.close()
        raise error


def _error_of(status: int, body: bytes) -> ProbeError:
    symptom = _SYMPTOMS.get(status, Symptom.ERROR)
    try:
        failure = msgspec.json.decode(body, type=dict[str, _Failure])["error"]
    except ValueError, KeyError:
        reason = "the proxy cannot reach a node" if status in _SYMPTOMS else _NOT_A_NODE
        return ProbeError(symptom, f"{reason} (HTTP {status})", is_definite=False)
    error_type = _ERROR_TYPES.get(failure.code, ProbeError)
    symptom = Symptom.READ_ONLY if failure.code == "not_leader" else symptom
    return error_type(symptom, failure.message, is_definite=failure.definite)


class KvProbe(Probe):
    """A node's own URL is a seed, from which the other nodes are found.

    Any other URL is a proxy. It is never bypassed, since its delays are part of the downtime.
    """

    bytes_per_write = 650
    is_created_by_writes = follows_leader = True

    def __init__(self, url: str, secret: str, table: str) -> None:
        super().__init__(url, secret, table)
        self.place = f"the key range {table}:*"
        # When each node was last tried, or 0 if it was the leader then. Trying the oldest first
        # keeps new attempts from queuing behind a node that does not respond.
        self._tried_ns = {url: 0}
        self.by_hand = self._removal()

    def _removal(self) -> str:
        """Only the leader deletes keys, and any node may lead by the time that this is run."""
        nodes = " ".join(map(shell.quote, sorted(self._tried_ns)))
        return (
            f"for node in {nodes}; do {curl_command()} -fS $node/dump | "
            f"grep -o '{self.table}:[0-9]*' | xargs -I KEY curl -sf -X DELETE $node/kv/KEY "
            "|| true; done"
        )

    @staticmethod
    def parse_address(engine: Engine, address: str, option: str) -> str:
        url = network.parse_url(address, option)
        if urlsplit(url).scheme != "http":
            raise UsageError(f"{option} must be an http URL: {engine.display_name} has no TLS.")
        return url

    def connect(self, *, for_writes: bool) -> Session:
        if not for_writes:
            return KvSession(self.url, self.secret, self.table)
        urls = sorted(self._tried_ns.copy(), key=self._tried_ns.__getitem__)
        try:
            return first_session(partial(self._connect_to_leader, url) for url in urls)
        except ProbeError:
            if len(self._tried_ns) == len(urls):
                raise
        return self.connect(for_writes=True)  # a follower has named other nodes

    def _connect_to_leader(self, url: str) -> Session:
        self._tried_ns[url] = time.perf_counter_ns()
        session = KvSession(url, self.secret, self.table)
        status = session.status
        if len(self._tried_ns) == 1:
            if not session.is_direct:
                return session  # a proxy may send writes to another node than this request
            for other in {member.url for member in status.members} - {status.url}:
                with suppress(UsageError):
                    self._tried_ns[self.parse_address(KV, other, "A node's URL")] = 1
            self.by_hand = self._removal()
        if status.is_open:
            if not status.isolated:  # otherwise it would never learn of its successor
                self._tried_ns[url] = 0
            return session
        session.close()
        raise ProbeError(Symptom.READ_ONLY, f"{url} does not accept writes", is_definite=True)


PROBE = KvProbe
