"""Reads connection options in the spellings of the mysql client, SQLAlchemy and JDBC.

A `ValueError` never repeats the URL or a value, which may be a password in an unrecognized form.
"""

import re
from collections.abc import Iterable
from copy import replace
from dataclasses import dataclass
from enum import IntEnum
from typing import Final
from urllib.parse import quote, unquote, urlencode, urlsplit

DEFAULT_PORT: Final = 3306
LAST_PORT: Final = 65_535
LOCALHOST: Final = "localhost"
URL: Final = re.compile(
    r"(?P<scheme>(?:mysql|mariadb)(?:\+\w+)?"
    r"|jdbc:(?:mysql|mariadb)(?::(?:replication|loadbalance|sequential|failover|aurora))?)"
    r"://(?:(?P<user>[^/?]*)@)?(?P<hosts>[^/?]*)(?P<path>[^?]*)(?:\?(?P<query>.*))?",
    re.DOTALL,
)


class TlsMode(IntEnum):
    """The values of ``ssl-mode``, from the weakest to the strongest."""

    DISABLED = 0
    PREFERRED = 1
    REQUIRED = 2
    VERIFY_CA = 3
    VERIFY_IDENTITY = 4


# All names and values below are in the form that `normalized` returns.
_MODES: Final = {
    **dict.fromkeys(("disabled", "disable", "none"), TlsMode.DISABLED),
    **dict.fromkeys(("preferred", "prefer"), TlsMode.PREFERRED),
    **dict.fromkeys(("required", "require", "trust"), TlsMode.REQUIRED),
    "verifyca": TlsMode.VERIFY_CA,
    **dict.fromkeys(("verifyidentity", "verifyfull"), TlsMode.VERIFY_IDENTITY),
}
_BOOLEANS: Final = {
    **dict.fromkeys(("", "1", "true", "on", "yes"), True),
    **dict.fromkeys(("0", "false", "off", "no"), False),
}
_NAME_CHECKS: Final = ("sslcheckhostname", "sslverifyidentity", "sslverifyservercert")
# The mode that a switch asks for, by its name and value. Its other value asks for nothing.
_SWITCHES: Final = {
    **{(name, False): TlsMode.DISABLED for name in ("ssl", "usessl")},
    **{(name, True): TlsMode.DISABLED for name in ("skipssl", "disablessl", "ssldisabled")},
    **{(name, True): TlsMode.REQUIRED for name in ("ssl", "usessl", "requiressl")},
    **{(name, True): TlsMode.VERIFY_CA for name in ("sslverifycert", "verifyservercertificate")},
    **{(name, True): TlsMode.VERIFY_IDENTITY for name in _NAME_CHECKS},
}
_FIELDS: Final = {
    "user": "user",
    "readdefaultfile": "option_file",
    **dict.fromkeys(("socket", "unixsocket", "localsocket"), "socket"),
    **dict.fromkeys(("sslca", "serversslcert"), "ca"),
    "sslcapath": "capath",
    "sslcert": "cert",
    "sslkey": "key",
}


def normalized(name: str) -> str:
    """Return "sslmode" for "ssl-mode", "ssl_mode" and "sslMode"."""
    return re.sub("[-_]", "", name.lower())


def is_about_tls(name: str) -> bool:
    return bool(re.search("ssl|tls|certificate|(key|trust)store", normalized(name)))


def _default_mode(socket: str) -> TlsMode:
    return TlsMode.DISABLED if socket else TlsMode.PREFERRED


@dataclass(frozen=True, slots=True, kw_only=True)
class Server:
    """Everything but the password that is needed to log in to one server.

    Attributes:
        socket: a Unix socket, which is used in place of the port.
        ca: a file with the trusted authorities; ``capath`` is a folder of them.
        cert: the client's certificate, whose ``key`` may be in the same file.
    """

    user: str
    host: str = LOCALHOST
    port: int = DEFAULT_PORT
    socket: str = ""
    mode: TlsMode = TlsMode.DISABLED
    ca: str = ""
    capath: str = ""
    cert: str = ""
    key: str = ""

    @property
    def files(self) -> dict[str, str]:
        """The paths that are set, by the name of their option."""
        names = ("ca", "capath", "cert", "key")
        return {f"ssl-{name}": path for name in names if (path := getattr(self, name))}

    @property
    def url(self) -> str:
        """The URL from which `server_of` returns this server, on any machine."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        parameters = {"socket": self.socket} if self.socket else {}
        if self.files or self.mode != _default_mode(self.socket):
            parameters |= {"ssl-mode": self.mode.name, **self.files}
        query = "?" + urlencode(parameters, safe="/", quote_via=quote) if parameters else ""
        port = "" if self.socket else f":{self.port}"
        return f"mysql://{quote(self.user, safe='')}@{host}{port}{query}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """What one URL or option file says. An empty field means that it says nothing.

    Attributes:
        hosts: with their ports.
        mode: the strongest mode that is asked for.
        is_mode_final: whether the mode overrides a stronger one from an option file.
        option_file: None for the usual file, and empty for no file.
        others: the parameters that mean nothing here, as they were given.
    """

    user: str = ""
    hosts: tuple[tuple[str, int], ...] = ()
    socket: str = ""
    mode: TlsMode | None = None
    is_mode_final: bool = False
    ca: str = ""
    capath: str = ""
    cert: str = ""
    key: str = ""
    option_file: str | None = None
    others: tuple[tuple[str, str], ...] = ()

    def over(self, base: Options) -> Options:
        """Return these options, completed by ``base``. Values that belong together stay so."""
        place = self if self.hosts or self.socket else base
        trust = self if self.ca or self.capath else base
        identity = self if self.cert or self.key else base
        modes = [self.mode] if self.is_mode_final else [self.mode, base.mode]
        return replace(
            self,
            user=self.user or base.user,
            hosts=place.hosts,
            socket=place.socket,
            mode=max((mode for mode in modes if mode is not None), default=None),
            ca=trust.ca,
            capath=trust.capath,
            cert=identity.cert,
            key=identity.key,
        )

    def servers(self) -> list[Server]:
        """Return the servers, each with only the files that its mode uses."""
        mode = _default_mode(self.socket) if self.mode is None else self.mode
        server = Server(user=self.user, mode=mode)
        if server.mode >= TlsMode.VERIFY_CA:
            server = replace(server, ca=self.ca, capath=self.capath)
        if server.mode >= TlsMode.PREFERRED:
            server = replace(server, cert=self.cert, key=self.key)
        if server.mode == TlsMode.VERIFY_CA and not (server.ca or server.capath):
            # Anyone can get a certificate for some name from a public authority.
            raise ValueError(
                "ssl-mode=VERIFY_CA requires a certificate authority. Add ssl-ca=FILE, or use "
                "ssl-mode=VERIFY_IDENTITY to trust the system's authorities"
            )
        if server.key and not server.cert:
            raise ValueError("ssl-key requires the client's certificate. Add ssl-cert=FILE")
        if self.socket:
            return [replace(server, socket=self.socket)]
        return [replace(server, host=host, port=port) for host, port in self.hosts] or [server]


def parse_options(parameters: Iterable[tuple[str, str]], scheme: str = "") -> Options:
    """Interpret the parameters of a URL with this scheme, or the lines of an option file."""
    fields: dict[str, str] = {}
    switches: dict[str, bool] = {}
    modes, others = [], []
    for spelling, value in parameters:
        name = normalized(spelling)
        if name in _FIELDS:
            if not value and name != "readdefaultfile":
                raise ValueError(f"{spelling} has no value. Give it one, or remove it")
            fields[_FIELDS[name]] = value
        elif name == "sslmode":
            if normalized(value) not in _MODES:
                raise ValueError(f"{spelling} must be one of {', '.join(TlsMode.__members__)}")
            modes.append(_MODES[normalized(value)])
        elif (name, True) in _SWITCHES:
            if value.lower() not in _BOOLEANS:
                raise ValueError(f"{spelling} must be true or false")
            switches[name] = _BOOLEANS[value.lower()]
        else:
            others.append((spelling, value))
    asked = [_SWITCHES[switch] for switch in switches.items() if switch in _SWITCHES]
    is_final = bool(modes) or TlsMode.DISABLED in asked
    if not is_final:
        asked += _implied_modes(fields, switches, scheme)
    options = Options(
        mode=max([*modes, *asked], default=None), is_mode_final=is_final, others=tuple(others)
    )
    return replace(options, **fields)  # type: ignore[arg-type]  # all of them are text


def _implied_modes(fields: dict[str, str], switches: dict[str, bool], scheme: str) -> list[TlsMode]:
    """Return what options other than the mode mean to the client that the URL was written for."""
    modes = [TlsMode.REQUIRED] if "cert" in fields or "key" in fields else []
    has_authority = "ca" in fields or "capath" in fields
    if has_authority:
        modes.append(TlsMode.VERIFY_CA)
    if scheme.startswith("jdbc:mariadb") and switches.get("usessl"):
        modes.append(TlsMode.VERIFY_IDENTITY)
    if scheme.endswith("+pymysql") and has_authority and not switches.keys() & _NAME_CHECKS:
        modes.append(TlsMode.VERIFY_IDENTITY)
    return modes


def parse_url(url: str) -> Options:
    match = URL.fullmatch(url)
    if match is None or "#" in url:
        raise ValueError("The URL is not valid. Use the form mysql://USER@HOST:PORT")
    # Not `parse_qsl`: a plus sign in a path or a user name stands for itself.
    pairs = (pair.partition("=") for pair in (match["query"] or "").split("&") if pair)
    options = parse_options(
        ((unquote(name), unquote(text)) for name, _, text in pairs), match["scheme"]
    )
    for name, value in options.others:
        if is_about_tls(name):
            # Without a value, the name may be a piece of a password.
            shown = f"The URL parameter {name}" if value else "A URL parameter without a value"
            raise ValueError(
                f"{shown} is not supported. Configure TLS with ssl-mode, and with PEM files in "
                "ssl-ca, ssl-cert and ssl-key"
            )
    options = replace(options, user=options.user or unquote(match["user"] or ""))
    hosts = unquote(match["hosts"])
    if hosts.startswith("/"):
        return replace(options, socket=options.socket or hosts)
    if not hosts:
        return options
    options = replace(options, hosts=tuple(map(_host_and_port, match["hosts"].split(","))))
    if options.socket and not all(
        host in {LOCALHOST, "127.0.0.1", "::1"} for host, _ in options.hosts
    ):
        raise ValueError("The URL names both a socket and a remote host. Remove one of them")
    return options


def database_of(url: str) -> str:
    """Return "shop" for mysql://host/shop; empty if the URL names no database."""
    match = URL.fullmatch(url)
    return unquote(match["path"].strip("/")) if match else ""


def with_database(url: str, database: str) -> str:
    match = URL.fullmatch(url)
    if match is None or not database:
        return url
    return f"{url[: match.start('path')]}/{quote(database, safe='')}{url[match.end('path') :]}"


def _host_and_port(text: str) -> tuple[str, int]:
    try:
        parts = urlsplit(f"//{text}")
        host, port = parts.hostname or "", parts.port
        host.encode("idna")  # also a ValueError, for a name that DNS cannot hold
    except ValueError:
        host, port = "", None
    if not re.fullmatch(r"[\w.:%-]+", host):
        raise ValueError(
            "The URL has an invalid host or port. Write each server as HOST or HOST:PORT, and "
            "separate them with commas"
        )
    return host, port or DEFAULT_PORT


def server_of(url: str) -> Server:
    """Return the one server that a URL describes by itself, without any option file."""
    options = parse_url(url)
    if options.option_file or not (options.socket or len(options.hosts) == 1):
        raise ValueError(
            "The URL must name one server and no option file. Use the form mysql://USER@HOST:PORT"
        )
    return options.servers()[0]
