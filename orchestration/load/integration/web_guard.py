"""Which requests to Locust's web UI are refused.

Locust's UI sets any option that a request names, and its own check of other sites covers only
some requests. A page open in a browser on this machine must not be able to start tests, or choose
the server to which they send the cluster's token.
"""

import ipaddress
import socket
from collections.abc import Collection, Mapping
from typing import Any
from urllib.parse import urlsplit

from orchestration.load.contract.live import PAGE_PATH

DEFAULT_PORTS = {"http": 80, "https": 443}
# What the form sends beside the options that it shows.
LOCUST_FIELDS = frozenset({
    "host", "profile", "run_time", "shape_class", "spawn_rate", "user_classes", "user_count",
})  # fmt: skip
# Values of Sec-Fetch-Site for requests from the UI itself, and for addresses that a user typed.
OWN_SITES = frozenset({"same-origin", "none"})


def why_foreign(
    method: str, path: str, headers: Mapping[str, str], *, own_names: Collection[str] | None
) -> str | None:
    """Why a request is refused, as one that another site's page has sent; None if it is not.

    Programs and the UI's own pages may send any request, other pages only link to the UI.

    Args:
        method: the HTTP method.
        path: of the request.
        headers: by their names, in any case.
        own_names: the host names of the UI, which may also be called by IP address. So a site whose
            name was made to point here (DNS rebinding) is refused. None if users have to log in:
            then any name is accepted.
    """
    lowercase_headers = {name.lower(): value for name, value in headers.items()}
    host = lowercase_headers.get("host", "")
    if own_names is not None and not _is_own(host, own_names):
        return (
            f"The web UI does not accept the host name {host!r}. Open it by IP address or as "
            "localhost, or restart it and pass that name to --web-host."
        )
    origin = lowercase_headers.get("origin")
    if origin is not None and urlsplit(origin).netloc.lower() != host.lower():
        return f"Cross-origin requests from {origin!r} are not allowed. Open the web UI directly."
    is_page = method == "GET" and path in {"/", PAGE_PATH, PAGE_PATH.rstrip("/")}
    is_link = is_page and lowercase_headers.get("sec-fetch-mode") == "navigate"
    if lowercase_headers.get("sec-fetch-site", "none") not in OWN_SITES and not is_link:
        return "Requests from other sites are not allowed. Open the web UI directly."
    return None


def own_names(web_host: str | None) -> frozenset[str]:
    """The host names by which a browser may call the UI."""
    names = {"localhost", socket.gethostname(), socket.getfqdn(), web_host or ""}
    return frozenset(name.lower() for name in names if name)


def leave_names_to_us(web_ui: Any) -> None:
    """Turns off Locust's check of host names, for a UI whose requests pass `why_foreign`.

    From version 2.49, Locust would refuse this machine's own name, and every name with a login.
    """
    web_ui.allowed_hosts = {"*"}


def hidden_fields(
    fields: Collection[str], options: Collection[str], shown: Collection[str]
) -> list[str]:
    """The fields of a request that would set an option that the form does not have.

    Args:
        fields: of the request.
        options: all of Locust's command line; Locust ignores other fields.
        shown: those of them that the form has.
    """
    return sorted((set(fields) & set(options)) - set(shown) - LOCUST_FIELDS)


def origin_of(url: str | None) -> str | None:
    """Scheme, host and port of an address, to compare whether two addresses are one server.

    An address that can name its server in another way is returned whole. For example, libpq accepts
    several hosts, keywords instead of a URL, and a parameter such as ``?host=other``.
    """
    if not url:
        return None
    try:
        parts = urlsplit(url)
        port = parts.port or DEFAULT_PORTS.get(parts.scheme)
    except ValueError:
        return url
    if not parts.hostname or "?" in url or "#" in url or url.count("@") > 1:
        return url
    return f"{parts.scheme}://{parts.hostname.lower()}:{port}"


def _is_own(host: str, names: Collection[str]) -> bool:
    try:
        name = urlsplit(f"//{host}").hostname or ""
    except ValueError:
        return False
    if name in names or name.endswith(".localhost"):
        return True
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return False
    return True
