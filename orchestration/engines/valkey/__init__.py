"""The engines valkey and redis."""

import re
from collections.abc import Mapping
from copy import replace
from functools import partial
from typing import Final
from urllib.parse import urlsplit

from orchestration.engines.interface.address import (
    AddressUse,
    check_parameters,
    check_together,
    join_host,
    scheme_of,
)
from orchestration.engines.interface.engine import Engine, Manual, Program
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.valkey.address import (
    SENTINEL_PASSWORD_VARIABLE,
    SENTINEL_SUFFIX,
    SENTINEL_USER,
    Address,
    SentinelAddress,
    is_sentinel_address,
    is_tls_address,
)
from orchestration.errors import UsageError
from orchestration.load.connections.valkey import TLS_PARAMETERS, parameters_of

# Observed with strace in 9.0.3 and 9.1.0. Other versions of Valkey were not tested.
_WITHOUT_NODELAY: Final = ("valkey 9.0.", "valkey 9.1.")
# The URL parameters that are numbers, each with its pattern and its meaning.
_NUMBERS: Final = {
    "replicas": (
        r"[0-9]{1,3}",
        "the number of replicas that have to acknowledge each write, such as replicas=1",
    ),
    "socket_timeout": (r"[0-9]{1,4}(\.[0-9]+)?", "a number of seconds, such as socket_timeout=5"),
}


def _check_number(name: str, value: str, option: str) -> None:
    if name not in _NUMBERS:
        return
    pattern, meaning = _NUMBERS[name]
    if not re.fullmatch(pattern, value):
        raise UsageError(f"{option}: the URL parameter {name} must be {meaning}.")


class ValkeyEngine(Engine):
    """Also accepts TLS, and the address of Sentinels."""

    def recognizes(self, address: str) -> bool:
        return super().recognizes(address) or (
            is_tls_address(address) and address.startswith(self.name)
        )

    def parse_address(self, address: str, option: str) -> str:
        if scheme_of(address).removesuffix(SENTINEL_SUFFIX) not in {self.name, f"{self.name}s"}:
            raise UsageError(
                f"{option} has an unknown scheme. For TLS, use {self.name}s:// or "
                f"{self.name}s+sentinel://."
            )
        base, _, query = address.partition("?")
        permitted = dict(self.url_parameters or {})
        if is_sentinel_address(address):
            permitted[SENTINEL_USER] = ()
        selection = (
            f"To select a database, end the path with its number: {self.name}://HOST:PORT/3."
        )
        check_together(
            partial(self._check_servers, address if "#" in address else base, option),
            partial(check_parameters, query, permitted, self.name, option, selection),
            *(partial(_check_number, *pair, option) for pair in parameters_of(query).items()),
            partial(self._check_tls, address, option),
        )
        return address

    def _check_servers(self, address: str, option: str) -> None:
        if not is_sentinel_address(address):
            super().parse_address(address, option)
        elif SentinelAddress.parse(address) is None:
            raise UsageError(
                f"{option} must have the form {self.name}+sentinel://HOST:PORT,HOST:PORT/SERVICE, "
                "optionally followed by /DATABASE. SERVICE is the name under which the Sentinels "
                "monitor the primary, such as mymaster, and DATABASE is a number."
            )
        if not re.fullmatch(r"[0-9]*", Address.parse(address).database):
            raise UsageError(f"{option}: the path must be the number of a database, such as /0.")

    def _check_tls(self, address: str, option: str) -> None:
        parameters = parameters_of(address.partition("?")[2])
        if not is_tls_address(address) and parameters.keys() & TLS_PARAMETERS:
            raise UsageError(
                f"{option} has parameters for TLS, but its scheme does not use TLS. Replace "
                f"{self.name} with {self.name}s in the scheme, or remove the parameters."
            )

    def unused_parameters(self, use: AddressUse) -> Mapping[str, tuple[str, ...]]:
        return {"socket_timeout": ()} if use == "load" else {}

    def sql_url(self, spec: ClusterSpec, leader_url: str) -> str:
        """If the address names no database, the user's keys are in 0, and ours in another."""
        if spec.attached and not Address.parse(spec.attached.url).database:
            return urlsplit(leader_url)._replace(path="").geturl()
        return leader_url

    def cluster_address(self, url: str) -> str:
        address = Address.parse(url)
        servers = ",".join(sorted({join_host(*server) for server in address.servers}))
        return f"{servers}/{address.sentinels.service}" if address.sentinels else servers

    def client_setting(self, k: int, ack: str) -> str:
        if ack == "waitaof":
            return f"WAITAOF 1 {k}"
        return f"WAIT {k}" if k else "no WAIT"

    def quorum_warning(self, version: str) -> str:
        if not version.startswith(_WITHOUT_NODELAY):
            return ""
        return (
            "The cost of k may include a defect of Valkey, seen in 9.0.3 and 9.1.0: replicas do "
            "not set `TCP_NODELAY`, so `WAIT` can take until the next write."
        )

    def check(self, spec: ClusterSpec) -> None:
        super().check(spec)
        if spec.attached and any(map(is_sentinel_address, spec.attached.follower_urls)):
            raise UsageError(
                f"--follower must be the URL of one replica, {self.name}://HOST:PORT. Pass the "
                "address of the Sentinels with --attach."
            )


VALKEY: Final = ValkeyEngine(
    name="valkey",
    title="Valkey with WAIT k",
    module="orchestration.engines.valkey.cluster",
    reads=("leader", "followers"),
    places={"local": 1.5, "attached": 0.0},
    schemes=("valkey", "valkey+sentinel"),
    quorum_is_of="client",
    acks={
        "memory": "the replica has the write in memory, where a power failure can erase it",
        "fsync": (
            "the replica and the primary have both flushed the write to their append-only files "
            "(appendfsync always), although WAIT does not guarantee this"
        ),
        "waitaof": (
            "the replica and the primary both report that they have flushed the write to their "
            "append-only files (WAITAOF 1 k)"
        ),
    },
    promise=(
        "WAIT makes data loss less likely, but it does not make the store strongly consistent. "
        "According to the documentation of WAIT, a failover can still lose acknowledged writes."
    ),
    program=Program(
        "valkey-server", package="valkey-server", conda="valkey-server", has_windows_version=False
    ),
    password_variable="REDISCLI_AUTH",  # noqa: S106 - a name
    other_secret_variables=(SENTINEL_PASSWORD_VARIABLE,),
    delay_ms=(0.0, 0.0),
    promotes=("quorum", "most-received", "most-applied", "first"),
    runbook="orchestration.engines.valkey.runbook",
    probe="orchestration.engines.valkey.probe",
    leader_noun="primary",
    follower_noun="replica",
    url_parameters={"wait": ("aof",), "replicas": (), "socket_timeout": (), **TLS_PARAMETERS},
    timeout_parameters="socket_timeout=5",
    manual=Manual(
        too_few="`WAIT` times out and returns a number below k",
        next_leader="Promote a replica manually, or use Sentinel to automate failover.",
    ),
    lag_unit="byte",
)


REDIS: Final = replace(
    VALKEY,
    name="redis",
    title="Redis with WAIT k",
    client="valkey",
    schemes=("redis", "redis+sentinel"),
    acks={kind: VALKEY.acks[kind] for kind in ("memory", "fsync")},
    # A local server may be older than 7.2, which added WAITAOF.
    existing_acks={"waitaof": VALKEY.acks["waitaof"]},
    program=Program(
        "redis-server",
        package="redis-server",
        conda="redis-server",
        says="Redis",
        oldest="7.0",
        has_windows_version=False,
    ),
)
