"""The Locust workers that a user asks for, on this machine or on others. Does no I/O."""

import ipaddress
from dataclasses import dataclass
from typing import NamedTuple, override
from urllib.parse import urlsplit

from orchestration.errors import bad_value

# Locust's default.
DEFAULT_PORT = 5557
LOOPBACK = "127.0.0.1"


class Address(NamedTuple):
    """The address at which a sweep waits for its workers: this port and the next one."""

    host: str
    port: int = DEFAULT_PORT

    @override
    def __str__(self) -> str:
        return self.host if self.port == DEFAULT_PORT else f"{self.host}:{self.port}"

    @property
    def is_loopback(self) -> bool:
        """Whether only programs on this machine can reach this address."""
        return is_loopback(self.host)


@dataclass(frozen=True, slots=True)
class WorkerOptions:
    """The workers of a sweep; ``address`` is None if the sweep starts them itself."""

    count: int
    address: Address | None


def parse_address(text: str, name: str) -> Address:
    """A host, and a port if it is not Locust's default."""
    allowed = "an IPv4 address or a host name with an optional port, such as 10.0.0.5 or vm1:6000"
    try:
        parts = urlsplit(f"//{text}")
        host, port = parts.hostname or "", parts.port
        host.encode("idna")  # raises ValueError for a name that DNS cannot hold
    except ValueError:
        raise bad_value(name, text, allowed) from None
    is_bare = text.isprintable() and parts.netloc == text and not {" ", "@"} & set(text)
    if not host or ":" in host or not is_bare or port in {0, 65_535}:
        raise bad_value(name, text, allowed)
    return Address(host, port or DEFAULT_PORT)


def is_loopback(host: str) -> bool:
    """Whether only this machine can reach the host."""
    if host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False
