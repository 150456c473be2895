"""Rejects requests from other sites' web pages, and requests without the cluster token.

A browser lets any page send requests to any address that the browser can reach, including a node on
the same machine. If such a request could change something or opens a WebSocket, its ``Origin``
header names the page's origin. DNS rebinding defeats that check: the page's owner points the page's
host name at the node while the page is open, so the node becomes the page's own origin. The
``Host`` header then still carries the page's host name.
"""

import functools
import hmac
import re
from collections.abc import Iterable
from typing import Any, Final
from urllib.parse import urlsplit

from fastapi import Depends, Request
from starlette.types import Scope

from kv_app.addresses import LOCALHOST, ip_of
from kv_app.errors import (
    ForeignOriginError,
    MalformedError,
    UnauthorizedError,
    UnknownHostError,
)
from kv_app.settings import Settings

# Paths that begin like this are for other nodes only.
NODES_ONLY: Final = "/replication"
# These show no data, and load balancers may call them with any ``Host``.
HEALTH_CHECKS: Final = frozenset({"/health", "/ready"})
# For how many values of ``Host`` the result of the check is cached.
REMEMBERED_HOSTS: Final = 256
MAX_SHOWN_CHARS: Final = 80

# A name or an address, then a port. A name may end with a dot, as in ``example.org.``.
_HOST: Final = re.compile(r"(?:\[([0-9a-f:.]+)\]|([^:\[\]]+?)\.?)(?::[0-9]*)?")


class Callers:
    """Rejects requests from other sites' pages, based on their headers.

    ``Host`` is checked only if the node has no token, which would protect it, or if the operator
    has set ALLOWED_HOSTS. Addresses are always allowed: a page cannot have one as its name.
    """

    def __init__(self, settings: Settings) -> None:
        own = (settings.host, urlsplit(settings.advertise_url).hostname or "")
        self._names = frozenset({LOCALHOST, *map(_as_sent, own), *settings.allowed_hosts})
        self._domains = tuple(name for name in settings.allowed_hosts if name.startswith("."))
        self._checks_host = settings.cluster_token is None or bool(settings.allowed_hosts)
        self._is_known = functools.lru_cache(REMEMBERED_HOSTS)(self._knows)

    def check(self, scope: Scope) -> None:
        """Checks a request, or the handshake of a WebSocket.

        Raises:
            MalformedError: The request has no ``Host``, or two (RFC 9112, 3.2).
            ForeignOriginError: The request comes from a page of another origin.
            UnknownHostError: ``Host`` is not one of the node's names.
        """
        host = origin = None
        hosts = 0
        for name, value in scope["headers"]:
            if name == b"host":
                host = value
                hosts += 1
            elif name == b"origin":
                origin = value
        if hosts != 1 and (hosts or scope.get("http_version") == "1.1"):
            raise MalformedError("The request must have exactly one Host header.")
        if origin is not None:
            _check_origin(origin, host, scope["path"])
        if host is None or not self._checks_host or self._is_known(host):
            return
        # A real server has an IP address here. A test client that calls the application directly
        # has the name that it also sends, such as "testserver".
        server_name, _ = scope.get("server") or (None, None)
        if scope["path"] not in HEALTH_CHECKS and _name_in(host) != server_name:
            raise UnknownHostError(
                f"This node does not accept the host name {_shown(host)}. Use its IP address, "
                "localhost or the name in its ADVERTISE_URL, or add the name to its ALLOWED_HOSTS."
            )

    def _knows(self, host: bytes) -> bool:
        name = _name_in(host)
        return name in self._names or name.endswith(self._domains) or ip_of(name) is not None


def check_token(token: str | None, headers: Iterable[tuple[bytes, bytes]]) -> None:
    """Checks the ``Authorization`` header of a request, in constant time.

    Args:
        token: The cluster's token; None allows all requests.
        headers: The names in lower case, with their values.

    Raises:
        UnauthorizedError: The request has no token, or a wrong one.
    """
    if token is None:
        return
    authorization = next((value for name, value in headers if name == b"authorization"), b"")
    if not hmac.compare_digest(authorization, f"Bearer {token}".encode()):
        raise UnauthorizedError(
            "The cluster token is missing or wrong. Send it in the header Authorization: Bearer "
            "TOKEN."
        )


def token_dependency(settings: Settings) -> Any:
    """Returns a FastAPI dependency for calls that need the cluster's token, if there is one."""

    async def check(request: Request) -> None:
        check_token(settings.cluster_token, request.headers.raw)

    return Depends(check)


def _check_origin(origin: bytes, host: bytes | None, path: str) -> None:
    """Checks that a request of a web page comes from this node's own page, and may do so."""
    if path.startswith(NODES_ONLY):
        raise ForeignOriginError(
            f"Web pages cannot call {NODES_ONLY}, which is reserved for other nodes. See /docs "
            "for the client API."
        )
    # The scheme may differ, because a proxy may terminate TLS.
    if host is None or origin.partition(b"://")[2].lower() != host.lower():
        raise ForeignOriginError(
            f"This node refuses requests from web pages of {_shown(origin)}. Send the request "
            "from a client other than a browser."
        )


def _name_in(host: bytes) -> str:
    """Returns the name or the address in a ``Host``, without the port; empty if it is invalid."""
    match = _HOST.fullmatch(host.decode("latin-1").lower())
    return match[1] or match[2] if match else ""


def _as_sent(host: str) -> str:
    """Returns a name as browsers send it in ``Host``: in lower case and ASCII."""
    return host.lower() if host.isascii() else host.encode("idna").decode()


def _shown(header: bytes) -> str:
    return repr(header[:MAX_SHOWN_CHARS].decode("latin-1"))
