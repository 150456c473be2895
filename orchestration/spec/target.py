"""Checks the URL of an existing deployment; pure.

An accepted URL appears in reports, so it must not contain a password. A refused one is never
repeated in the error, because it may contain a password in a form that is not recognized.
"""

import re
from collections.abc import Sequence
from urllib.parse import SplitResult, parse_qsl, urlsplit

from orchestration.engines import registry
from orchestration.errors import UsageError
from orchestration.load.contract.passwords import has_password
from orchestration.system import network

PASSWORD_VARIABLE = "QUORUMETER_PASSWORD"  # noqa: S105 - the name of the variable, not a secret
FORMS = (
    "postgresql://USER@HOST:PORT/DATABASE, mysql://USER@HOST:PORT, mongodb://USER@HOST:PORT, "
    "valkey://HOST:PORT, redis://HOST:PORT, or http://HOST:PORT for the built-in store and etcd"
)
NO_TLS = "TLS is supported only for PostgreSQL and MongoDB"
# Why the common schemes of other programs are refused.
FOREIGN_SCHEMES = {
    "rediss": NO_TLS,
    "valkeys": NO_TLS,
    "redis+sentinel": "Sentinel is not supported; use the URL of the primary",
    "mongodb+srv": "DNS seed lists are not supported; use the URL of the primary",
}


def refuse_passwords(arguments: Sequence[str]) -> None:
    """Refuse a command line with a password, before any message or file can repeat it."""
    for before, argument in zip(["", *arguments], arguments, strict=False):
        named = (re.match(r"--[a-z-]+(?==|$)", word) for word in (argument, before))
        option = next((match[0] for match in named if match), "An argument")
        # A label is free text, in which "pg:16@eu-west" is no login.
        if has_password(argument) and (option != "--label" or "://" in argument):
            raise _password_error(option)


def _password_error(name: str) -> UsageError:
    return UsageError(
        f"{name} contains a password, which would be written to logs and reports. Remove it, and "
        f"set {PASSWORD_VARIABLE} or pass --password-file. For the built-in store, set "
        "CLUSTER_TOKEN."
    )


def parse_target(text: str, name: str) -> str:
    """The URL of a leader of any engine."""
    if has_password(text):
        raise _password_error(name)
    scheme, engine = text.partition("://")[0], engine_of(text)
    if scheme in {"http", "https"}:
        return network.parse_load_url(text, name)
    if scheme in FOREIGN_SCHEMES:
        raise UsageError(f"{name} does not accept {scheme}:// URLs: {FOREIGN_SCHEMES[scheme]}.")
    if engine is None:
        raise UsageError(f"{name} must be a URL of one of these forms: {FORMS}.")
    parts = _split(text)
    if parts is None:
        raise UsageError(
            f"{name} must be the URL of one server, the {engine.leader_noun}: "
            f"{scheme}://USER@HOST:PORT. Lists of hosts and URLs without a host are not supported."
        )
    _check_parameters(parts.query, engine, name)
    return text


def _split(text: str) -> SplitResult | None:
    """The parts of a URL; None unless it names exactly one host."""
    try:
        parts = urlsplit(text)
        host, _ = parts.hostname or "", parts.port
        host.encode("idna")  # also a ValueError, for a name that DNS cannot hold
    except ValueError:
        return None
    # libpq takes several hosts if their ports are given as a parameter.
    is_list = "," in host and engine_of(text) is not registry.POSTGRES
    return parts if host and not is_list and "#" not in text else None


def _check_parameters(query: str, engine: registry.Engine, name: str) -> None:
    """Refuse a parameter that the engine's client would ignore or override."""
    if engine.url_parameters is None:
        return
    supported = {key.lower(): values for key, values in engine.url_parameters.items()}
    # MongoDB also separates options by semicolons.
    separated = query.replace(";", "&") if engine is registry.MONGODB else query
    for key, value in parse_qsl(separated, keep_blank_values=True):
        values = supported.get(key.lower())
        if values is not None and (not values or value.lower() in map(str.lower, values)):
            continue
        # A word without a value could be the rest of a secret.
        shown = f"the URL parameter {key}" if value else "a URL parameter without a value"
        if "ssl" in key.lower() and "sslmode" not in supported and "tls" not in supported:
            raise UsageError(f"{name}: {shown} cannot be used, because {NO_TLS}.")
        if values:
            raise UsageError(
                f"{name}: {shown} is supported only as {key}={' or '.join(values)}. Change or "
                "remove it."
            )
        raise UsageError(f"{name}: {shown} is not supported for {engine.name}. Remove it.")


def engine_of(url: str) -> registry.Engine | None:
    """The engine of a URL's scheme; None for http, which several engines use."""
    scheme = url.partition("://")[0]
    found = [engine for engine in registry.ENGINES.values() if scheme in engine.schemes]
    return found[0] if found else None
