"""The settings of a node, read from environment variables and checked once, when it starts.

``docs/store/settings.md`` lists them. An error names the variable, its value and its bounds.
"""

import math
import os
import re
import secrets
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any, Final

import msgspec

from kv_app.addresses import base_url, is_loopback, is_unspecified, normal_host, url_of
from kv_app.core.bounds import (
    MAX_BATCH_LIMIT_OPERATIONS,
    MAX_FOLLOWERS,
    MAX_KEY_LIMIT_BYTES,
    MAX_NAME_CHARS,
    MAX_VALUE_LIMIT_BYTES,
)
from kv_app.core.delays import MAX_DELAY_LIMIT_MS, DelayKind, LinkDelay
from kv_app.core.membership import Role
from kv_app.errors import SettingsError

MAX_TOKEN_CHARS = 1024
# A name as browsers send it, so in ASCII. A dot before it stands for all names below it.
_HOST_NAME = re.compile(r"\.?[a-z0-9_-]+(\.[a-z0-9_-]+)*")


def _number(default: float, low: float, high: float, variable: str = "") -> Any:
    """Returns a field for a variable that holds a number from ``low`` to ``high``.

    Args:
        default: If it is an int, the variable must be a whole number.
        low: The lowest value.
        high: The highest value.
        variable: The variable's name, if it is not the field's name in capitals.
    """
    return field(default=default, metadata={"number": (variable, default, low, high)})


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """The settings of one node.

    Attributes:
        advertise_url: The URL at which other nodes reach it, as ``addresses.base_url`` spells it.
        follower_urls: The n followers, spelled in the same way; none twice.
        write_quorum: The k that was requested for a new cluster; see ``initial_write_quorum``.
        is_write_quorum_set: False if ``write_quorum`` is the default.
    """

    role: Role = Role.LEADER
    node_id: str = "node"
    start_id: str = field(default_factory=lambda: secrets.token_hex(8))
    host: str = "127.0.0.1"
    port: int = _number(8000, 1, 65535)
    advertise_url: str = "http://127.0.0.1:8000"
    follower_urls: tuple[str, ...] = ()
    write_quorum: int = 0
    is_write_quorum_set: bool = field(default=False, compare=False)
    min_delay_ms: float = _number(0.0, 0.0, MAX_DELAY_LIMIT_MS)
    max_delay_ms: float = _number(0.0, 0.0, MAX_DELAY_LIMIT_MS)
    link_delays: Mapping[str, LinkDelay] = field(default_factory=dict)
    delay_kind: DelayKind = DelayKind.INDEPENDENT
    delay_seed: int = 0
    request_timeout_s: float = _number(5.0, 0.001, 3600.0, "REQUEST_TIMEOUT")
    cluster_token: str | None = field(default=None, repr=False)
    allowed_hosts: tuple[str, ...] = ()
    max_key_bytes: int = _number(1024, 1, MAX_KEY_LIMIT_BYTES)
    max_value_bytes: int = _number(1024 * 1024, 0, MAX_VALUE_LIMIT_BYTES)
    max_body_bytes: int = _number(4 * 1024 * 1024, 64, 1 << 30)
    max_batch_operations: int = _number(1000, 1, MAX_BATCH_LIMIT_OPERATIONS)
    # Applies separately to writes, to reads that wait for a position, and to linearizable reads.
    max_in_flight: int = _number(20_000, 1, 10_000_000)
    max_connections: int = _number(10_000, 1, 1_000_000)
    request_read_timeout_s: float = _number(10.0, 0.1, 3600.0)
    # Clients should close idle connections before the node does, or they may send a request just as
    # it closes the connection. Go's client closes them after 90 s.
    keep_alive_s: int = _number(95, 0, 86_400)
    data_dir: Path | None = None
    log_bytes: int = _number(256 * 1024 * 1024, 1 << 20, 1 << 40)
    log_entries: int = 100_000
    idempotency_keys: int = _number(100_000, 0, 100_000_000)
    heartbeat_timeout_s: float = _number(10.0, 0.1, 3600.0)
    reconnect_max_s: float = _number(1.0, 0.01, 3600.0)
    log_level: str = "info"

    @property
    def is_single_node(self) -> bool:
        """Whether the node is a leader that has no followers and stores nothing on disk."""
        return self.role is Role.LEADER and not self.follower_urls and self.data_dir is None

    @property
    def initial_write_quorum(self) -> int:
        """The k of a new cluster. Above n, the leader runs but refuses writes.

        Only a single node ignores ``write_quorum``: its data ends with its process, so nobody
        relies on it. With a ``data_dir``, a forgotten FOLLOWER_URLS would create a permanent
        cluster without replicas.
        """
        return 0 if self.is_single_node else self.write_quorum

    @classmethod
    def from_environment(cls, environment: Mapping[str, str] | None = None) -> Settings:
        """Reads and validates all settings.

        Args:
            environment: Variables to read; those of the process if not given.

        Raises:
            SettingsError: A variable is invalid.
        """
        return _read(_Reader(os.environ if environment is None else environment))


_NUMBERS: Final = {
    setting.name: setting.metadata["number"]
    for setting in fields(Settings)
    if "number" in setting.metadata
}


class _Reader:
    """Reads typed values from environment variables; an empty variable counts as unset."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        self._environment = environment

    def text(self, name: str, default: str) -> str:
        return self._environment.get(name, "").strip() or default

    def integer(self, name: str, default: int, low: int, high: int) -> int:
        return int(self._within(name, default, low, high, int, "a whole number"))

    def number(self, name: str) -> Any:
        """Returns the value of a field that ``_number`` made."""
        variable, default, low, high = _NUMBERS[name]
        variable = variable or name.upper()
        if isinstance(default, int):
            return self.integer(variable, default, low, high)
        return self._within(variable, default, low, high, float, "a number")

    def choice(self, name: str, default: str, allowed: list[str]) -> str:
        value = self.text(name, default).lower()
        if value not in allowed:
            raise SettingsError(
                f"{name}={value!r} is invalid. It must be one of {', '.join(allowed)}."
            )
        return value

    def flag(self, name: str) -> bool:
        return self.choice(name, "0", ["0", "1", "true", "false"]) in {"1", "true"}

    def _within(
        self,
        name: str,
        default: float,
        low: float,
        high: float,
        parse: Callable[[str], float],
        noun: str,
    ) -> float:
        text = self.text(name, str(default))
        try:
            value = parse(text)
        except ValueError:
            value = math.nan
        if not low <= value <= high:  # not true of a NaN either
            raise SettingsError(
                f"{name}={text!r} is invalid. It must be {noun} from {low} to {high}."
            )
        return value


def _read(reader: _Reader) -> Settings:
    role = Role(reader.choice("ROLE", Role.LEADER, list(Role)))
    host = _host(reader.text("HOST", "127.0.0.1"))
    port = reader.number("port")
    follower_urls = _follower_urls(reader.text("FOLLOWER_URLS", ""), role)
    is_alone = role is Role.LEADER and not follower_urls
    advertise_url = _advertise_url(reader.text("ADVERTISE_URL", ""), host, port, is_alone=is_alone)
    _check_delay_range(reader)
    token = _token(reader.text("CLUSTER_TOKEN", ""))
    _check_bind(host, token, allowed=reader.flag("ALLOW_INSECURE_BIND"))
    if advertise_url in follower_urls:
        raise SettingsError(
            f"FOLLOWER_URLS includes this node's own URL (ADVERTISE_URL={advertise_url}). List "
            "only the other nodes, and give each node a different ADVERTISE_URL."
        )
    least_log_entries = max(100_000, reader.number("max_in_flight"))
    return Settings(
        role=role,
        start_id=reader.text("START_ID", secrets.token_hex(8)),
        node_id=_node_id(reader.text("NODE_ID", "node")),
        host=host,
        advertise_url=advertise_url,
        follower_urls=follower_urls,
        write_quorum=reader.integer("WRITE_QUORUM", min(1, len(follower_urls)), 0, MAX_FOLLOWERS),
        is_write_quorum_set=bool(reader.text("WRITE_QUORUM", "")),
        link_delays=_link_delays(reader.text("LINK_DELAYS", "")),
        delay_kind=DelayKind(reader.choice("DELAY_MODEL", DelayKind.INDEPENDENT, list(DelayKind))),
        delay_seed=reader.integer("DELAY_SEED", secrets.randbits(32), 0, (1 << 63) - 1),
        cluster_token=token,
        allowed_hosts=_allowed_hosts(reader.text("ALLOWED_HOSTS", "")),
        data_dir=_data_dir(reader.text("DATA_DIR", "")),
        log_entries=reader.integer("LOG_ENTRIES", least_log_entries, 1, 100_000_000),
        log_level=reader.choice("LOG_LEVEL", "info", ["debug", "info", "warning", "error"]),
        **{name: reader.number(name) for name in _NUMBERS},
    )


def _node_id(text: str) -> str:
    if len(text) > MAX_NAME_CHARS or not text.isprintable():
        raise SettingsError(
            f"NODE_ID={text[:80]!r} is invalid. It must be 1 to {MAX_NAME_CHARS} printable "
            "characters."
        )
    return text


def _data_dir(text: str) -> Path | None:
    return Path(text).expanduser() if text else None


def _token(text: str) -> str | None:
    # Some programs change other characters in a header. The message must not show the token.
    if len(text) > MAX_TOKEN_CHARS or not (text.isascii() and text.isprintable()):
        raise SettingsError(
            f"CLUSTER_TOKEN is invalid. It must be 1 to {MAX_TOKEN_CHARS} printable ASCII "
            "characters."
        )
    return text or None


def _allowed_hosts(text: str) -> tuple[str, ...]:
    names = tuple(part.strip().lower() for part in text.split(",") if part.strip())
    for name in names:
        if not _HOST_NAME.fullmatch(name):
            raise SettingsError(
                f"ALLOWED_HOSTS={name!r} is invalid. Each item must be a host name without a "
                "scheme or port, or .DOMAIN to allow all subdomains of DOMAIN."
            )
    return names


def _host(text: str) -> str:
    host = normal_host(text)
    try:
        host.encode("idna" if not host.isascii() else "ascii")
    except UnicodeError:
        raise SettingsError(
            f"HOST={text!r} is invalid. It must be a host name or an IP address of this machine."
        ) from None
    return host


def _advertise_url(text: str, host: str, port: int, *, is_alone: bool) -> str:
    """Returns the URL at which other nodes reach this one; by default where it listens."""
    if text:
        return _url("ADVERTISE_URL", text)
    if not is_unspecified(host):
        return url_of(host, port)
    if is_alone:  # no other node needs the URL
        return url_of("::1" if ":" in host else "127.0.0.1", port)
    raise SettingsError(
        f"HOST={host} listens on all addresses, so other nodes cannot tell which address to use. "
        "Set ADVERTISE_URL=http://HOST:PORT to the URL at which they can reach this node."
    )


def _url(name: str, text: str) -> str:
    try:
        return base_url(text)
    except ValueError:
        raise SettingsError(
            f"{name}={text!r} is invalid. It must be a URL of the form http://HOST:PORT that "
            "other nodes can reach."
        ) from None


def _follower_urls(text: str, role: Role) -> tuple[str, ...]:
    urls = tuple(_url("FOLLOWER_URLS", part.strip()) for part in text.split(",") if part.strip())
    if len(urls) > MAX_FOLLOWERS:
        raise SettingsError(
            f"FOLLOWER_URLS lists {len(urls)} followers, but the limit is {MAX_FOLLOWERS}."
        )
    for url in urls:
        if urls.count(url) > 1:
            raise SettingsError(f"FOLLOWER_URLS lists {url} more than once. Remove the duplicate.")
    return urls if role is Role.LEADER else ()


def _check_delay_range(reader: _Reader) -> None:
    low, high = reader.number("min_delay_ms"), reader.number("max_delay_ms")
    if low > high:
        raise SettingsError(f"MIN_DELAY_MS={low:.10g} must not exceed MAX_DELAY_MS={high:.10g}.")


class _LinkDelay(msgspec.Struct, forbid_unknown_fields=True):
    delay_ms: list[float | list[float]]
    ack_ms: float = 0.0


def _link_delays(text: str) -> dict[str, LinkDelay]:
    if not text:
        return {}
    try:
        delays = msgspec.json.decode(text, type=dict[str, _LinkDelay])
        return {
            base_url(url): LinkDelay.of(delay.delay_ms, delay.ack_ms)
            for url, delay in delays.items()
        }
    except (msgspec.MsgspecError, ValueError) as error:
        raise SettingsError(
            f"LINK_DELAYS is invalid: {error}. It must map follower URLs to delays, as in "
            '{"http://HOST:PORT": {"delay_ms": [1, 2]}}.'
        ) from None


def _check_bind(host: str, token: str | None, *, allowed: bool) -> None:
    if not (token or allowed or is_loopback(host)):
        raise SettingsError(
            f"HOST={host} would let other machines reach this node without authentication. Set "
            "CLUSTER_TOKEN, or unset HOST (with uvicorn or fastapi, pass --host 127.0.0.1). On a "
            "trusted network, you can set ALLOW_INSECURE_BIND=1 instead."
        )
