"""Checks that the addresses of most engines share. Each engine applies them in `parse_address`.

An error never repeats the address, which may contain a password in an unrecognized form.
"""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Literal
from urllib.parse import SplitResult, parse_qsl, unquote, urlsplit

from orchestration.errors import UsageError
from orchestration.input_files import (
    CERTIFICATE,
    CREDENTIALS,
    FileKind,
    FileLimitError,
    check_file,
    why_unreadable,
)

AddressUse = Literal["load", "drill", "reader"]
"""Who connects: a drill's writers, its reader, or any other command ("load")."""

# The URL parameters that name a file, which the client library would read without any limit.
_FILE_PARAMETERS = {
    "passfile": CREDENTIALS,
    **dict.fromkeys(("sslcert", "sslkey", "sslrootcert", "sslcrl"), CERTIFICATE),
    **dict.fromkeys(("ssl_ca_certs", "ssl_certfile", "ssl_keyfile"), CERTIFICATE),
    **dict.fromkeys(("tlscafile", "tlscertificatekeyfile", "tlscrlfile"), CERTIFICATE),
}


def scheme_of(address: str) -> str:
    scheme, is_url, _ = address.partition("://")
    return scheme if is_url else ""


def without_driver(address: str) -> str:
    """Return a JDBC or SQLAlchemy URL without the part that selects a driver.

    Both "jdbc:mysql://db1" and "mysql+pymysql://db1" become "mysql://db1". This is only for engines
    in whose own schemes a plus sign means nothing, unlike in "mongodb+srv".
    """
    return re.sub(r"^(?:jdbc:)?(\w+)(?:\+\w+)?://", r"\1://", address)


def join_host(host: str, port: int | str | None) -> str:
    """Return HOST:PORT, with an IPv6 address in brackets, or only the host if there is no port."""
    name = f"[{host}]" if ":" in host else host
    return f"{name}:{port}" if port else name


def hosts_of(url: str) -> list[str]:
    """Return the host names, IP addresses and socket paths in a URL, which may list several."""
    location, _, query = url.partition("://")[2].partition("?")
    parameters = dict(parse_qsl(query))
    for name in ("hostaddr", "host", "unix_socket", "socket"):
        if name in parameters:
            return parameters[name].split(",")
    servers = location.partition("/")[0].rpartition("@")[2].split(",")
    hosts = (re.sub(r":\d*$", "", server).strip("[]") for server in servers)
    return [unquote(host) for host in hosts if host]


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
            if kind := _FILE_PARAMETERS.get(key.lower()):
                check_named_file(key, value, kind)
            continue
        # A word without a value could be the rest of a secret.
        shown = f"the URL parameter {key}" if value else "a URL parameter without a value"
        if values:
            raise UsageError(
                f"{option}: {shown} is supported only as {key}={' or '.join(values)}. Change or "
                "remove it."
            )
        raise UsageError(f"{option}: {shown} is not supported for {engine}. Remove it.")


def unused_in(address: str, unused: Mapping[str, tuple[str, ...]]) -> list[str]:
    """Return the names of an address's parameters that have no effect, as it spells them.

    Args:
        unused: see `Engine.unused_parameters`.
    """
    implied = {name.lower(): [*map(str.lower, values)] for name, values in unused.items()}
    # MongoDB also separates them with semicolons, and libpq's keywords with spaces.
    pairs = parse_qsl(re.sub(r"[?;\s]", "&", address))
    names = (
        name
        for name, value in pairs
        if name.lower() in implied and value.lower() not in implied[name.lower()]
    )
    return [*dict.fromkeys(names)]


def check_named_file(parameter: str, path: str, kind: FileKind) -> None:
    """Refuse an oversized file. Whether a missing one matters is up to the client library."""
    try:
        check_file(Path(path), kind)
    except FileLimitError as error:
        raise UsageError(why_unreadable(f"the file in {parameter}", error)) from None
    except OSError, ValueError:
        return


def with_parameters(address: str, values: Mapping[str, object]) -> str:
    """Replace or add URL parameters, whatever their case. The others keep their spelling."""
    start, _, query = address.partition("?")
    replaced = {name.lower() for name in values}
    kept = [
        pair for pair in query.split("&") if pair and pair.partition("=")[0].lower() not in replaced
    ]
    added = [f"{name}={value}" for name, value in values.items()]
    return f"{start}?{'&'.join(kept + added)}"
