"""The addresses of Valkey and Redis: one server, or Sentinels and the name of their service."""

import re
import ssl
from typing import Final, NamedTuple, Self
from urllib.parse import unquote, urlencode, urlsplit

from orchestration.engines.interface.address import join_host, scheme_of, split_single_host
from orchestration.errors import UsageError
from orchestration.load.connections.valkey import TLS_SCHEMES, parameters_of, tls_context

DEFAULT_PORT: Final = 6379
DEFAULT_SENTINEL_PORT: Final = 26379
SENTINEL_SUFFIX: Final = "+sentinel"
SENTINEL_USER: Final = "sentinel_user"
"""The URL parameter with the user that logs in to the Sentinels."""
SENTINEL_PASSWORD_VARIABLE: Final = "QUORUMETER_SENTINEL_PASSWORD"  # noqa: S105 - a name

# urlsplit rejects a list of several IPv6 addresses.
_SENTINEL_URL: Final = re.compile(
    r"(?P<scheme>\w+)\+sentinel://(?P<login>[^/?#@]+@)?(?P<hosts>[^/?#@]+)"
    r"/(?P<service>[^/?#]+)(?:/(?P<database>[0-9]*)/?)?(?:\?(?P<query>[^#]*))?"
)


def is_sentinel_address(address: str) -> bool:
    return scheme_of(address).endswith(SENTINEL_SUFFIX)


def is_tls_address(address: str) -> bool:
    return scheme_of(address).partition("+")[0] in TLS_SCHEMES


def tls_of(address: str) -> ssl.SSLContext | None:
    try:
        return tls_context(address.partition("?")[2]) if is_tls_address(address) else None
    except ValueError as problem:
        raise UsageError(f"{problem}.") from problem


def check_login(address: str, secret: str) -> None:
    if Address.parse(address).user and not secret:
        # The message omits the URL: valkey-cli reads a single word before @ as the password.
        raise UsageError(
            "The URL has a user name, but no password is set. Set QUORUMETER_PASSWORD. "
            "If the text before the @ is the password, also remove it from the URL."
        )


class SentinelAddress(NamedTuple):
    """``redis+sentinel://[USER@]HOST[:PORT][,HOST[:PORT]...]/SERVICE[/DATABASE][?QUERY]``.

    Attributes:
        scheme: that of the servers, such as "redis".
        login: the servers' user as the URL has it, with the "@"; empty for the default user.
        service: the name under which the Sentinels monitor the primary.
    """

    scheme: str
    login: str
    sentinels: tuple[tuple[str, int], ...]
    service: str
    database: str
    query: str

    @classmethod
    def parse(cls, address: str) -> Self | None:
        """Return None unless the address has this form."""
        match = _SENTINEL_URL.fullmatch(address)
        if match is None:
            return None
        sentinels = []
        for host in match["hosts"].split(","):
            if (parts := split_single_host(f"//{host}")) is None:
                return None
            sentinels.append((parts.hostname or "", parts.port or DEFAULT_SENTINEL_PORT))
        return cls(
            match["scheme"],
            match["login"] or "",
            tuple(sentinels),
            unquote(match["service"]),
            match["database"] or "",
            match["query"] or "",
        )

    @property
    def sentinel_user(self) -> str:
        return parameters_of(self.query).get(SENTINEL_USER, "")

    def server_url(self, host: str, port: int) -> str:
        """Return the URL of one server, with the user, database and parameters of this address."""
        query = urlencode(
            [pair for pair in parameters_of(self.query).items() if pair[0] != SENTINEL_USER],
            safe="/",
        )
        url = f"{self.scheme}://{self.login}{join_host(host, port)}"
        if self.database:
            url += f"/{self.database}"
        if query:
            url += f"?{query}"
        return url


class Address(NamedTuple):
    """``servers`` has the Sentinels if there are any, and otherwise one server."""

    servers: tuple[tuple[str, int], ...]
    sentinels: SentinelAddress | None
    user: str
    database: str
    parameters: dict[str, str]

    @classmethod
    def parse(cls, url: str) -> Self:
        if sentinels := SentinelAddress.parse(url):
            servers, user, database = sentinels.sentinels, sentinels.login[:-1], sentinels.database
        else:
            parts = urlsplit(url)
            servers = ((parts.hostname or "", parts.port or DEFAULT_PORT),)
            user = parts.username or ""
            database = parts.path.strip("/")
        parameters = parameters_of(url.partition("?")[2])
        # Without SELECT 0, the user needs no privilege for it.
        return cls(servers, sentinels, unquote(user), database.lstrip("0"), parameters)

    @property
    def replicas(self) -> int:
        return int(self.parameters.get("replicas", 0))

    @property
    def timeout_s(self) -> float:
        """How long a drill's write waits for its response; 0 if the address does not say."""
        return float(self.parameters.get("socket_timeout", 0))

    @property
    def wait_command(self) -> tuple[str, ...]:
        """What follows a drill's write, without its timeout; empty if nothing does."""
        if "wait" in self.parameters:
            return "WAITAOF", "1", str(self.replicas)
        return ("WAIT", str(self.replicas)) if self.replicas else ()
