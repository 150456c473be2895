"""MongoDB connection strings: one member, a seed list, or a ``mongodb+srv`` name."""

import re
import warnings
from collections.abc import Collection, Mapping
from functools import partial
from typing import Any, Final, NamedTuple, Self
from urllib.parse import parse_qsl, quote, urlencode

from orchestration.engines.interface.address import (
    check_together,
    split_single_host,
    with_parameters,
)
from orchestration.errors import UsageError
from orchestration.load.connections.mongodb import options_of

DEFAULT_PORT: Final = 27017
SRV_SCHEME: Final = "mongodb+srv"
FORMS: Final = (
    "mongodb://USER@HOST:PORT, mongodb://USER@HOST:PORT,HOST:PORT/?replicaSet=NAME, or "
    "mongodb+srv://USER@NAME without a port"
)
# These say how to find the members, so the URL of one member does not have them.
_DISCOVERY_OPTIONS: Final = frozenset({"directconnection", "srvservicename"})
# A mongodb+srv name implies TLS, and its TXT record can have the other two.
_OPTIONS_FROM_DNS: Final = ("replicaSet", "authSource", "tls")
# urlsplit rejects a list of several IPv6 addresses.
_PARTS: Final = re.compile(r"([^:]*)://([^/?]*@)?([^/?]*)/?([^?]*)\??(.*)", re.DOTALL)


class ConnectionString(NamedTuple):
    """The parts of a connection string as it spells them. PyMongo validates and resolves it.

    Attributes:
        login: the user with the "@"; empty if there is none.
        query: the options, separated by "&" even if the string has semicolons.
    """

    scheme: str
    login: str
    hosts: str
    database: str
    query: str

    @classmethod
    def split(cls, address: str) -> Self:
        match = _PARTS.fullmatch(address)
        assert match is not None  # noqa: S101 - it matches whatever has a scheme
        scheme, login, hosts, database, query = match.groups("")
        return cls(scheme, login, hosts, database, query.replace(";", "&"))

    @property
    def options(self) -> dict[str, str]:
        """The options by their names in lower case."""
        return options_of(self.query)

    @property
    def is_one_host(self) -> bool:
        return self.scheme != SRV_SCHEME and "," not in self.hosts

    @property
    def is_direct(self) -> bool:
        """Whether it means its one host, and not the primary of that host's replica set."""
        default = "false" if "replicaset" in self.options else "true"
        return self.is_one_host and self.options.get("directconnection", default) == "true"

    def with_options(self, values: Mapping[str, object]) -> str:
        url = f"{self.scheme}://{self.login}{self.hosts}/{self.database}?{self.query}"
        return with_parameters(url, values)

    def with_hosts(self, hosts: str, resolved_options: Mapping[str, Any]) -> str:
        """Return a ``mongodb://`` URL that logs in to these hosts as this address would.

        Args:
            resolved_options: the options from PyMongo's `parse_uri`, which include those from DNS.
        """
        options = [
            (name, value)
            for name, value in parse_qsl(self.query, keep_blank_values=True)
            if name.lower() not in _DISCOVERY_OPTIONS
            and (value or name.lower() == "readpreferencetags")  # no tags means any member
        ]
        resolved = {name.lower(): value for name, value in resolved_options.items()}
        explicit = {"tls" if name == "ssl" else name for name in self.options}
        options += [
            (name, "true" if value is True else value)
            for name in _OPTIONS_FROM_DNS
            if name.lower() not in explicit and (value := resolved.get(name.lower()))
        ]
        query = urlencode(options, safe="/,:$", quote_via=quote)
        url = f"mongodb://{self.login}{hosts}/{self.database}"
        return f"{url}?{query}" if query else url


def w_of(k: int, ack: str) -> str:
    """Return the value of the option ``w``, which counts the primary."""
    return "majority" if k and ack == "majority" else str(k + 1)


def with_only(address: str, names: Collection[str]) -> str:
    """Return an address without other options than these. Its separators stay as they are."""
    base, _, query = address.partition("?")
    known = {name.lower() for name in names}
    pairs = re.findall(r"[&;]?[^&;]+", query)
    kept = [pair for pair in pairs if pair.lstrip("&;").partition("=")[0].lower() in known]
    return address if kept == pairs else f"{base}?{''.join(kept).lstrip('&;')}"


def check_connection_string(address: str, option: str) -> None:
    """Refuse what PyMongo would refuse or ignore, without a DNS lookup.

    The names of the options must have been checked, because the errors repeat them.
    """
    parts = ConnectionString.split(address)
    pairs = parse_qsl(parts.query, keep_blank_values=True)
    with warnings.catch_warnings(action="ignore"):
        check_together(
            partial(_check_hosts, address, option),
            *(partial(_check_option, name, value, option) for name, value in pairs),
        )
        _check_with_pymongo(parts, address.partition("?")[2], option)


def _check_hosts(address: str, option: str) -> None:
    parts = ConnectionString.split(address)
    hosts = [split_single_host(f"//{host}") for host in parts.hosts.split(",")]
    is_srv = parts.scheme == SRV_SCHEME
    if "#" in address or None in hosts or (is_srv and re.search("[,:]", parts.hosts)):
        raise UsageError(f"{option} must have one of the forms {FORMS}.")
    if parts.options.get("directconnection") == "true" and not parts.is_one_host:
        raise UsageError(f"{option}: directConnection=true requires a single host. Remove it.")
    if "srvservicename" in parts.options and not is_srv:
        raise UsageError(f"{option}: srvServiceName applies only to {SRV_SCHEME}://. Remove it.")


def _check_option(name: str, value: str, option: str) -> None:
    from pymongo import uri_parser  # noqa: PLC0415 - slow to import
    from pymongo.errors import PyMongoError  # noqa: PLC0415

    try:
        uri_parser.split_options(urlencode({name: value}, safe=":,"))  # as in a tag set
    except OSError as error:
        raise UsageError(
            f"{option}: the file in the URL parameter {name} cannot be read: {error.strerror}."
        ) from None
    except PyMongoError, ValueError, TypeError:
        raise UsageError(
            f"{option}: the value of the URL parameter {name} is not valid. Change or remove it."
        ) from None


def _check_with_pymongo(parts: ConnectionString, query: str, option: str) -> None:
    """PyMongo's own messages are shown only where they cannot quote a part of the address."""
    from pymongo import uri_parser  # noqa: PLC0415 - slow to import
    from pymongo.errors import PyMongoError  # noqa: PLC0415

    try:
        if query:
            uri_parser.split_options(query, validate=False)
    except PyMongoError as error:
        raise UsageError(f"{option}: the URL parameters are not valid: {error}") from None
    try:
        # With the plain scheme, the parser looks nothing up.
        uri_parser.parse_uri(f"mongodb://{parts.login}{parts.hosts}/{parts.database}")
    except PyMongoError, ValueError:
        raise UsageError(
            f"{option} has an invalid user, host or database. Percent-encode special characters, "
            f"and use one of the forms {FORMS}."
        ) from None
