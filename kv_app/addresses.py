"""Parses node addresses, and gives each a canonical spelling. Pure.

A member of a cluster is identified by the text of its URL: two spellings of one URL would be two
members. So addresses from users pass through here before they are used or compared.

A cluster created by an earlier version keeps its members' URLs as they were typed, such as
``http://DB1:8000``. ``recorded_url`` finds them.
"""

import ipaddress
import socket
from collections.abc import Sequence
from urllib.parse import urlsplit

from kv_app.core.bounds import MAX_URL_CHARS
from kv_app.core.membership import Member, named_url

LOCALHOST = "localhost"
DEFAULT_HTTP_PORT = 80

IPAddress = ipaddress.IPv4Address | ipaddress.IPv6Address


def ip_of(host: str) -> IPAddress | None:
    """Returns a text as an IP address, also from a short form (``127.1``); None if it is a name."""
    text = host.removeprefix("[").removesuffix("]")
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        return _short_ipv4(text)
    mapped = address.ipv4_mapped if isinstance(address, ipaddress.IPv6Address) else None
    return mapped or address


def _short_ipv4(text: str) -> IPAddress | None:
    """Reads the short forms of IPv4 addresses that the system accepts, such as ``0``."""
    if not text or not set(text.lower()) <= set("0123456789abcdefx."):
        return None
    try:
        return ipaddress.IPv4Address(socket.inet_aton(text))
    except OSError:
        return None


def normal_host(host: str) -> str:
    """Returns a host in its canonical spelling, without brackets."""
    address = ip_of(host)
    return host.lower() if address is None else str(address)


def is_loopback(host: str) -> bool:
    """Returns whether only this machine can reach a host."""
    address = ip_of(host)
    return host.lower() == LOCALHOST if address is None else address.is_loopback


def is_unspecified(host: str) -> bool:
    """Returns whether a host is a wildcard address, at which no other node can reach it."""
    address = ip_of(host)
    return address is not None and address.is_unspecified


def url_of(host: str, port: int) -> str:
    normal = normal_host(host)
    return f"http://[{normal}]:{port}" if ":" in normal else f"http://{normal}:{port}"


def base_url(text: str) -> str:
    """Returns a URL ``http://HOST:PORT`` in its canonical spelling.

    Raises:
        ValueError: The URL has another form, or no other node can reach it.
    """
    url = text.strip().rstrip("/")
    parts = urlsplit(url)
    host, port = parts.hostname or "", parts.port  # an invalid port raises ValueError, too
    host.encode("idna")
    is_bare = url == f"http://{parts.netloc}" and not {"@", " "} & set(url)
    is_short = len(url) <= MAX_URL_CHARS and url.isprintable()
    if not is_bare or not is_short or not host or port == 0 or is_unspecified(host):
        raise ValueError(text)
    return url_of(host, DEFAULT_HTTP_PORT if port is None else port)


def recorded_url(members: Sequence[Member], url: str) -> str:
    """Returns a URL as the list of members spells it; unchanged if no member has it."""
    return next((member.url for member in members if _is_spelling_of(member.url, url)), url)


def own_url(members: Sequence[Member], node_id: str, url: str) -> str:
    """Returns a node's URL in the list of members.

    Args:
        members: All nodes of the cluster.
        node_id: The node's name.
        url: The node's ``ADVERTISE_URL``, which is used if no member has that name.
    """
    return named_url(members, node_id) or recorded_url(members, url)


def _is_spelling_of(recorded: str, url: str) -> bool:
    try:
        return url in {recorded, base_url(recorded)}
    except ValueError:  # such as http://0.0.0.0:8000, which earlier versions accepted
        return False
