"""Recognizes different spellings of one node URL, without a network lookup."""

import ipaddress
import socket
from contextlib import suppress
from urllib.parse import urlsplit

_DEFAULT_PORTS = {"http": 80, "https": 443}


def endpoint(url: str) -> str:
    """Return one spelling for URLs such as http://localhost:8000 and http://127.1:8000/.

    The result is only for comparisons. Text that is not a URL is returned unchanged.
    """
    try:
        parts = urlsplit(url)
        port = parts.port or _DEFAULT_PORTS.get(parts.scheme)
    except ValueError:
        return url
    if not parts.hostname:
        return url
    return f"{parts.scheme}://{_host(parts.hostname)}:{port}{parts.path.rstrip('/')}"


def _host(name: str) -> str:
    name = name.removesuffix(".")
    if name == "localhost":
        return "127.0.0.1"
    with suppress(ValueError):
        address = ipaddress.IPv6Address(name)
        return str(address.ipv4_mapped or address)
    with suppress(OSError, ValueError):
        return socket.inet_ntoa(socket.inet_aton(name))  # also reads short and hexadecimal forms
    return name
