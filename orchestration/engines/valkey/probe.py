"""The probe of Valkey and Redis. The table is one key, a bitmap with one bit for each number.

The search for the keys of other drills requires SCAN, and covers about 100,000 keys.
"""

import ssl
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any, Final

import redis

from orchestration.engines.interface.address import join_host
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
from orchestration.engines.interface.server import Role, Server
from orchestration.engines.valkey import REDIS, VALKEY, safety
from orchestration.engines.valkey.address import Address, SentinelAddress, check_login, tls_of
from orchestration.engines.valkey.client import (
    describe_error,
    expecting_valkey,
    fields_of,
    new_connection,
    parse_info,
    symptom_of,
)
from orchestration.engines.valkey.privileges import grant_for_drills
from orchestration.engines.valkey.revealed import CONFIG_PATTERNS, DOWN_AFTER, reveal
from orchestration.engines.valkey.sentinel import ask_sentinel
from orchestration.engines.valkey.server import server_from
from orchestration.errors import ClusterError
from orchestration.load.connections.valkey import WAIT_TIMEOUT_MS

_OF_CLUSTER_MODE: Final = {"ASK", "CLUSTERDOWN", "MOVED"}
# A server sends these instead of running a command. ERR can also come from a proxy that ran it.
_SCAN_KEYS, _MAX_SCANS = 1_000, 100
_REJECTIONS: Final = _OF_CLUSTER_MODE | {
    *("BUSY", "LOADING", "MASTERDOWN", "MISCONF", "NOAUTH", "NOPERM", "NOREPLICAS", "OOM"),
    *("READONLY", "WRONGTYPE"),
}
_CLOSED: Final = (BrokenPipeError, ConnectionResetError, ssl.SSLEOFError)
_UNSUPPORTED_MODES: Final = {
    "cluster": "runs in cluster mode, which is not supported; use a standalone primary",
    "sentinel": "is a Sentinel; use an address of the form redis+sentinel://HOST:PORT/SERVICE",
}


class ValkeySession:
    def __init__(self, connection: Any, address: Address, key: str) -> None:
        self._connection, self._address, self._key = connection, address, key
        self.info: dict[str, str] = {}
        self.identity = Server()
        self.timeout_s: float = RESPONSE_TIMEOUT_S
        self.down_after_ms = ""

    def log_in(self, *, for_writes: bool) -> None:
        where = join_host(self._connection.host, self._connection.port)
        with self._translating(is_definite=True):
            self._connection.connect()
            self.info = info = self._identify()
        self.identity = server_from(info, where)
        mode = info.get("server_mode") or info.get("redis_mode", "")
        if problem := _UNSUPPORTED_MODES.get(mode):
            raise ProbeError(Symptom.ERROR, f"{where} {problem}", is_definite=True)
        # A replica can be configured to accept writes, but it does not pass them on.
        if for_writes and self.identity.role is Role.FOLLOWER:
            raise ProbeError(Symptom.READ_ONLY, f"{where} is a replica", is_definite=True)

    def _identify(self) -> dict[str, str]:
        """Return the fields of INFO. It counts as dangerous, so many users may not run it."""
        if reply := self._ask_if_permitted("INFO"):
            return parse_info(reply)
        hello = fields_of(self._ask("HELLO", "2", timeout_s=CONNECT_TIMEOUT_S))
        client = (self._ask_if_permitted("CLIENT", "INFO") or b"").decode()
        return {
            "role": hello.get("role", ""),
            "server_mode": hello["mode"],
            f"{hello['server']}_version": hello["version"],
            **dict(field.split("=", 1) for field in client.split() if field.startswith("laddr=")),
        }

    def describe(self) -> ServerInfo:
        info = self.info
        wait = " ".join(self._address.wait_command)
        engine = VALKEY if "valkey_version" in info else REDIS
        version = f"{engine.name.title()} {info.get(f'{engine.name}_version', '')}".strip()
        facts = [f"{wait} after each write" if wait else "asynchronous replication, no WAIT"]
        if "aof_enabled" in info:
            facts.append(f"appendonly {'yes' if info['aof_enabled'] == '1' else 'no'}")
        if not (self._address.sentinels or info.keys() & {"run_id", "laddr"}):
            facts.append("servers behind this address cannot be told apart without +info")
        # A client that only reads the replication stream has the port 0.
        readers = sum(",port=0," in line for line in info.values())
        followers = int(info["connected_slaves"]) - readers if "connected_slaves" in info else None
        return ServerInfo(
            engine.name,
            version,
            "; ".join(facts),
            replication="synchronous" if self._address.replicas else "asynchronous",
            revealed=reveal(
                info,
                self._config(),
                self._address,
                quorum=self._address.replicas,
                followers=followers,
            ),
            client_setting=wait or "no WAIT",
        )

    def _config(self) -> dict[str, str]:
        config = {DOWN_AFTER: self.down_after_ms}
        if "aof_enabled" not in self.info:  # a proxy may answer CONFIG by closing the connection
            return config
        with self._translating(is_definite=True):
            for pattern in CONFIG_PATTERNS:
                config |= fields_of(self._ask_if_permitted("CONFIG", "GET", pattern) or [])
        return config

    def why_unsafe(self, planned_bytes: int, /) -> str:
        return safety.why_unsafe(self.info, planned_bytes)

    def create(self) -> None:
        """The first write creates the key. If its WAIT cannot succeed, fail before that."""
        self._wait(is_definite=True)

    def write(self, number: int) -> None:
        with self._translating(is_definite=False, rejections=_REJECTIONS):
            if self._ask("SETBIT", self._key, number, 1) not in {0, 1}:
                raise redis.InvalidResponse
        self._wait(is_definite=False)

    def read(self, first: int, end: int) -> Collection[int]:
        with self._translating(is_definite=True):
            bitmap = self._ask("GETRANGE", self._key, first // 8, (end - 1) // 8)
            bits = enumerate("".join(f"{byte:08b}" for byte in bitmap), first - first % 8)
            return {number for number, bit in bits if bit == "1" and first <= number < end}

    def drill_tables(self) -> Collection[str]:
        names, cursor = set[str](), "0"
        options = "MATCH", f"{TABLE_PREFIX}*", "COUNT", str(_SCAN_KEYS)
        with self._translating(is_definite=True):
            for _ in range(_MAX_SCANS):
                position, keys = self._ask_if_permitted("SCAN", cursor, *options) or (b"0", ())
                names.update(key.decode(errors="replace") for key in keys)
                if (cursor := position.decode()) == "0":
                    break
        return names

    def drop(self) -> None:
        with self._translating(is_definite=False, rejections=_REJECTIONS):
            self._ask("DEL", self._key)

    def close(self) -> None:
        self._connection.disconnect()

    def _wait(self, *, is_definite: bool) -> None:
        if not (command := self._address.wait_command):
            return
        with self._translating(is_definite=is_definite):
            reply = self._ask(*command, WAIT_TIMEOUT_MS)
            on_primary, replicas = reply if command[0] == "WAITAOF" else (1, reply)
            if on_primary and replicas >= self._address.replicas:
                return
        detail = f"{' '.join(command)} returned {reply} after {WAIT_TIMEOUT_MS / 1_000:g} s"
        raise ProbeError(
            Symptom.TIMED_OUT, f"too few acknowledgments: {detail}", is_definite=is_definite
        )

    def _ask(self, *words: str | int, timeout_s: float = 0) -> Any:
        if not self._connection.is_connected:  # redis-py would reconnect, perhaps to another server
            raise redis.ConnectionError("the connection is closed")
        self._connection.send_command(*words)
        return self._connection.read_response(timeout=timeout_s or self.timeout_s)

    def _ask_if_permitted(self, *words: str) -> Any:
        try:
            return self._ask(*words, timeout_s=CONNECT_TIMEOUT_S)
        except redis.ResponseError as error:
            if error.status_code in {"NOPERM", "ERR"}:  # ERR if the command was renamed
                return None
            raise

    @contextmanager
    def _translating(
        self, *, is_definite: bool, rejections: Collection[str] = ()
    ) -> Iterator[None]:
        try:
            with expecting_valkey():
                yield
        except redis.RedisError as error:
            detail = describe_error(error, self._connection.password or "")
            if error.status_code in _OF_CLUSTER_MODE:
                detail = f"the server {_UNSUPPORTED_MODES['cluster']} ({detail})"
            if error.status_code == "NOPERM":
                detail += f". {grant_for_drills(self._address)}"
            # With TLS 1.3, a server that requires a certificate may just close the connection.
            is_closed = isinstance(error.__cause__, _CLOSED) and not self.info
            if (
                is_closed
                and self._connection.tls
                and "ssl_certfile" not in self._address.parameters
            ):
                detail += "; if the server requires a client certificate, add ssl_certfile"
            is_definite |= error.status_code in rejections
            raise ProbeError(symptom_of(error), detail, is_definite=is_definite) from None


class ValkeyProbe(Probe):
    bytes_per_write = 1 / 8
    is_created_by_writes = True

    def __init__(self, url: str, secret: str, table: str) -> None:
        super().__init__(url, secret, table)
        check_login(url, secret)
        self._address = Address.parse(url)
        self._tls = tls_of(url)
        self._timed_out_at_s: dict[tuple[str, int], float] = {}
        self.place = f"the key {table} in database {self._address.database or 0}"
        self.by_hand = f"DEL {table}"
        if self._address.database not in {"", "0"}:
            self.by_hand = f"SELECT {self._address.database}\n  {self.by_hand}"

    def connect(self, *, for_writes: bool) -> ValkeySession:
        servers, sentinels = self._address.servers, self._address.sentinels
        if sentinels is None:
            return self._open(servers[0], for_writes=for_writes)
        # A Sentinel often fails with the primary. Its timeout must not add to the downtime.
        in_order = sorted(servers, key=lambda sentinel: self._timed_out_at_s.get(sentinel, 0.0))
        failures: dict[tuple[str, int], ProbeError] = {}
        return first_session(
            partial(self._open_primary, sentinel, sentinels, failures) for sentinel in in_order
        )

    def connect_as_application(self) -> Session:
        return self._with_timeout(self.connect(for_writes=False))

    def logins_per_host(self) -> Sequence[Callable[[], Session]]:
        if (sentinels := self._address.sentinels) is None or not self._address.servers[1:]:
            return ()

        def log_in(sentinel: tuple[str, int]) -> Session:
            return self._with_timeout(self._open_primary(sentinel, sentinels, {}))

        return [partial(log_in, sentinel) for sentinel in self._address.servers]

    def _with_timeout(self, session: ValkeySession) -> Session:
        session.timeout_s = self._address.timeout_s or RESPONSE_TIMEOUT_S
        return session

    def _open_primary(
        self,
        sentinel: tuple[str, int],
        sentinels: SentinelAddress,
        failures: dict[tuple[str, int], ProbeError],
    ) -> ValkeySession:
        """Connect to the server that a Sentinel names, unless ``failures`` already has it."""
        try:
            primary, down_after_ms = ask_sentinel(sentinel, sentinels, self.secret, self._tls)
        except ClusterError as error:
            symptom = error.symptom if isinstance(error, ProbeError) else Symptom.ERROR
            if symptom is Symptom.TIMED_OUT:
                self._timed_out_at_s[sentinel] = time.monotonic()
            detail = f"Sentinel {join_host(*sentinel)}: {error}"
            raise ProbeError(symptom, detail, is_definite=True) from error
        if primary not in failures:
            try:
                session = self._open(primary, for_writes=True)
            except ProbeError as error:
                failures[primary] = error
            else:
                session.down_after_ms = down_after_ms
                return session
        raise failures[primary]

    def _open(self, server: tuple[str, int], *, for_writes: bool) -> ValkeySession:
        user, database = self._address.user, self._address.database
        connection = new_connection(
            server, CONNECT_TIMEOUT_S, user, self.secret, database=database, tls=self._tls
        )
        session = ValkeySession(connection, self._address, self.table)
        try:
            session.log_in(for_writes=for_writes)
        except ProbeError:
            session.close()
            raise
        return session


PROBE = ValkeyProbe
