"""Checks that the addresses of most engines share. Each engine applies them in `parse_address`.

An error never repeats the address, which may contain a password in an unrecognized form.
"""

from collections.abc import Mapping
from urllib.parse import SplitResult, parse_qsl, urlsplit

from orchestration.errors import UsageError


def scheme_of(address: str) -> str:
    scheme, is_url, _ = address.partition("://")
    return scheme if is_url else ""


def split_single_host(url: str) -> SplitResult | None:
    """Return the parts of a URL; None unless it names exactly one valid host."""
    try:
        parts = urlsplit(url)
        host, _ = parts.hostname or "", parts.port
        host.encode("idna")  # also a ValueError, for a name that DNS cannot hold
    except ValueError:
        return None
    return parts if host and "," not in host and "#" not in url else None


def check_parameters(
    query: str, permitted: Mapping[str, tuple[str, ...]], engine: str, option: str
) -> None:
    """Refuse a URL parameter that the engine's client would ignore or override.

    Args:
        permitted: see `Engine.url_parameters`.
    """
    supported = {key.lower(): values for key, values in permitted.items()}
    for key, value in parse_qsl(query, keep_blank_values=True):
        values = supported.get(key.lower())
        if values is not None and (not values or value.lower() in map(str.lower, values)):
            continue
        # A word without a value could be the rest of a secret.
        shown = f"the URL parameter {key}" if value else "a URL parameter without a value"
        if values:
            raise UsageError(
                f"{option}: {shown} is supported only as {key}={' or '.join(values)}. Change or "
                "remove it."
            )
        raise UsageError(f"{option}: {shown} is not supported for {engine}. Remove it.")
