"""Resolves the address of an existing cluster with the user's option file.

The load generator gets a URL that names everything by itself. It reads no option file, which
would also affect its connections to local clusters.

The group [client] supplies the user, password, host, port, socket and TLS options that the URL
omits. Other groups, ``!include`` lines, backslash escapes and ~/.mylogin.cnf are not interpreted.

- If the URL names a host or a socket, the file's host, port and socket are not used.
- The file's password is used only if no other is given, and the file names no different user.
- Without a user name, the login is `USER`, or through a socket the operating system's user.
- Only a mode or useSSL=false in the URL weakens the file's TLS mode.
- Unsupported TLS options in the file, such as ssl-crl, are ignored unless the mode requires TLS.
"""

import configparser
import getpass
import math
import os
import re
from collections.abc import Collection, Iterable
from contextlib import suppress
from copy import replace
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final
from urllib.parse import urlencode

from orchestration.decoding import NotTextError, decode_text
from orchestration.engines.interface.address import (
    POOL_PARAMETERS,
    AddressUse,
    check_named_file,
    check_parameters,
    check_together,
    scheme_of,
)
from orchestration.errors import UsageError
from orchestration.input_files import CERTIFICATE, CREDENTIALS, read_bytes
from orchestration.load.connections.mysql.url import (
    DEFAULT_PORT,
    LAST_PORT,
    LOCALHOST,
    Options,
    Server,
    TlsMode,
    is_about_tls,
    parse_options,
    parse_url,
    server_of,
)

USER: Final = "quorumeter"
OPTION_FILE: Final = "~/.my.cnf"
GROUP: Final = "client"
_SESSION_ATTRIBUTES: Final = "target_session_attrs"
# These only tune the application's driver, and do not select the server or the data.
_DRIVER_TUNING: Final = (
    *POOL_PARAMETERS,
    *("serverTimezone", "connectionTimeZone", "useLegacyDatetimeCode", "zeroDateTimeBehavior"),
    *("cachePrepStmts", "prepStmtCacheSize", "prepStmtCacheSqlLimit", "useServerPrepStmts"),
    *("rewriteBatchedStatements", "allowMultiQueries", "tinyInt1isBit", "statement_cache_size"),
    *("parseTime", "loc", "interpolateParams", "multiStatements", "AllowUserVariables"),
)
_SELECTION: Final = "To select a database, use mysql://USER@HOST:PORT/DATABASE."
# Parameters that ask for what Quorumeter does anyway, or that cannot affect its statements.
NEUTRAL_PARAMETERS: Final = {
    "charset": ("utf8mb4",),
    "encoding": ("utf8mb4",),
    "characterEncoding": ("UTF-8", "utf8"),
    "useUnicode": ("true",),
    "allowPublicKeyRetrieval": ("true",),
    **dict.fromkeys(_DRIVER_TUNING, ()),
    # No MySQL driver has this parameter of libpq. It says that clients skip a read-only host.
    _SESSION_ATTRIBUTES: ("read-write", "primary"),
}
# The timeouts of PyMySQL and of JDBC, with their units per second. Only a drill needs them.
LOGIN_TIMEOUTS: Final = {"connect_timeout": 1, "connecttimeout": 1_000}
READ_TIMEOUTS: Final = {"read_timeout": 1, "sockettimeout": 1_000}
_BEFORE_COMMENT: Final = re.compile(r"""(?:"[^"]*"|'[^']*'|[^#])*""")


@dataclass(frozen=True, slots=True)
class Address:
    """An address, completed by the option file.

    Attributes:
        servers: several if the address lists them; one of them is the primary.
        option_file: the file that was read, if any.
        password: from that file.
    """

    options: Options
    servers: list[Server]
    option_file: Path | None = None
    password: str = field(default="", repr=False)

    @property
    def timeout_s(self) -> int:
        return self._longest_s(LOGIN_TIMEOUTS)

    @property
    def read_timeout_s(self) -> int:
        return self._longest_s(READ_TIMEOUTS)

    @property
    def skips_read_only(self) -> bool:
        return any(name.lower() == _SESSION_ATTRIBUTES for name, _ in self.options.others)

    def _longest_s(self, names: Collection[str]) -> int:
        named = [pair for pair in self.options.others if pair[0].lower() in names]
        return max((timeout_s_of(*pair) or 0 for pair in named), default=0)


def timeout_s_of(name: str, value: str) -> int | None:
    """Return the timeout that a URL parameter sets, rounded up; 0 stands for no limit."""
    unit = (LOGIN_TIMEOUTS | READ_TIMEOUTS).get(name.lower())
    return math.ceil(int(value) / unit) if unit and re.fullmatch("[0-9]{1,7}", value) else None


def check_address(address: str, engine: str, option: str) -> str:
    """See `Engine.parse_address`. No file is read."""
    base, _, query = address.partition("?")
    pairs = [pair for pair in query.split("&") if pair]
    # Each part is parsed alone, because the parser stops at the first problem.
    check_together(
        *(partial(_parsed, url, option) for url in (base, *(f"mysql://?{pair}" for pair in pairs))),
        partial(
            check_parameters,
            _other_parameters(pairs),
            NEUTRAL_PARAMETERS,
            engine,
            option,
            _SELECTION,
        ),
    )
    options = _parsed(address, option)
    if options.hosts or options.socket or options.option_file is not None:
        return address
    # This makes a missing file an error, so that no server is guessed.
    return f"{address}{'&' if '?' in address else '?'}read_default_file={OPTION_FILE}"


def _parsed(url: str, option: str) -> Options:
    try:
        return parse_url(url)
    except ValueError as problem:
        raise UsageError(f"{option}: {problem}.") from None


def _other_parameters(pairs: Iterable[str]) -> str:
    """Return a query with the parameters that are about neither the server, TLS nor a timeout."""
    others: list[tuple[str, str]] = []
    for pair in pairs:
        with suppress(ValueError):  # `_parsed` reports it
            others += parse_url(f"mysql://?{pair}").others
    return urlencode([pair for pair in others if timeout_s_of(*pair) is None])


def unused_parameters(use: AddressUse) -> dict[str, tuple[str, ...]]:
    """See `Engine.unused_parameters`."""
    timeouts = LOGIN_TIMEOUTS | READ_TIMEOUTS if use == "load" else {}
    return dict.fromkeys((*_DRIVER_TUNING, *timeouts), ())


def resolve(address: str) -> Address:
    """Read the option file, but connect to nothing.

    Raises:
        UsageError: The file cannot be read, or the options are incomplete.
    """
    try:
        explicit = parse_url(address)
        path = _option_file(explicit)
        lines = _read_group(path) if path else {}
        from_file = _options_in(lines, path)
        options = explicit.over(from_file)
        if not options.user:
            options = replace(options, user=_login_name() if options.socket else USER)
        servers = _servers(options)
    except ValueError as problem:
        raise UsageError(f"{problem}.") from None
    unsupported = [name for name, _ in from_file.others if is_about_tls(name)]
    is_tls_requested = options.mode not in {None, TlsMode.DISABLED, TlsMode.PREFERRED}
    if unsupported and is_tls_requested:
        raise UsageError(
            f"{path} sets {unsupported[0]}, which Quorumeter does not support. Remove it, or name "
            "another option file with the URL parameter read_default_file."
        )
    is_same_user = from_file.user in {"", options.user}
    return Address(options, servers, path, lines.get("password", "") if is_same_user else "")


def resolve_replica(url: str, primary: Address) -> Server:
    """Return a replica, which has the primary's user and TLS options unless it names its own."""
    try:
        explicit = parse_url(url)
        servers = _servers(explicit.over(primary.options))
    except ValueError as problem:
        raise UsageError(f"--follower: {problem}.") from None
    if explicit.option_file or not (explicit.socket or len(explicit.hosts) == 1):
        raise UsageError(
            "--follower must name one server, and no option file. Repeat it for each replica."
        )
    return servers[0]


def url_of(server: Server, address: str) -> str:
    """Return the address itself if it is a plain URL that fully describes the server."""
    try:
        is_complete = scheme_of(address).isalpha() and server_of(address) == server
    except ValueError:
        is_complete = False
    return address if is_complete else server.url


def _servers(options: Options) -> list[Server]:
    """Return the servers with absolute paths, so that they mean the same in every process."""
    paths = {name: getattr(options, name) for name in ("socket", "ca", "capath", "cert", "key")}
    absolute = {name: str(_path(path)) for name, path in paths.items() if path}
    for name, path in absolute.items():
        check_named_file(f"ssl-{name}", path, CERTIFICATE)
    return replace(options, **absolute).servers()  # type: ignore[arg-type]  # all of them are text


def _login_name() -> str:
    try:
        return getpass.getuser()
    except OSError:
        raise ValueError("Your user ID has no name. Name the database's user in the URL") from None


def _path(text: str) -> Path:
    return Path(os.path.expanduser(text)).absolute()  # noqa: PTH111 - Path's raises without a home


def _option_file(explicit: Options) -> Path | None:
    if explicit.option_file is not None:
        return _path(explicit.option_file) if explicit.option_file else None
    path = _path(OPTION_FILE)
    return path if path.is_file() else None


def _read_group(path: Path) -> dict[str, str]:
    from pymysql.optionfile import Parser  # noqa: PLC0415 - slow to import

    try:
        text = decode_text(read_bytes(path, CREDENTIALS))
    except NotTextError as problem:
        raise ValueError(f"Cannot read the option file {path}: {problem}") from None
    except OSError as problem:
        raise ValueError(
            f"Cannot read the option file {path} ({problem.strerror}). Name the server in the URL, "
            "and add the parameter read_default_file with another path, or with none"
        ) from None
    # The parser would take an indented line for a continuation, and a comment for part of a value.
    lines = [
        match[0].strip() for line in text.splitlines() if (match := _BEFORE_COMMENT.match(line))
    ]
    parser = Parser(strict=False, delimiters=("=",), comment_prefixes=(";", "!"))
    try:
        parser.read_string("\n".join(lines))
    except configparser.Error:
        # The parser's message quotes the line, which may contain a password.
        raise ValueError(
            f"The option file {path} is not valid. It must consist of groups such as [{GROUP}], "
            "each followed by lines of the form NAME=VALUE"
        ) from None
    if not parser.has_section(GROUP):
        return {}
    return {
        name.removeprefix("loose-"): parser.get(GROUP, name) if value else ""
        for name, value in parser.items(GROUP)
    }


def _options_in(lines: dict[str, str], path: Path | None) -> Options:
    # An empty path or user cancels an earlier one. A switch needs no value.
    cancellable = {"user", "socket", "ssl-ca", "ssl-capath", "ssl-cert", "ssl-key"}
    try:
        options = parse_options(
            (name, value) for name, value in lines.items() if value or name not in cancellable
        )
    except ValueError as problem:
        raise ValueError(f"In {path}, {problem}") from None
    host = lines.get("host") or LOCALHOST
    port = lines.get("port") or str(DEFAULT_PORT)
    if not port.isdecimal() or int(port) > LAST_PORT:
        raise ValueError(f"In {path}, port must be a number from 1 to {LAST_PORT}")
    # As in the mysql client, only the name localhost selects the socket.
    is_socket = host == LOCALHOST and lines.get("protocol", "").lower() != "tcp"
    hosts = ((host.lower(), int(port) or DEFAULT_PORT),)
    return replace(options, hosts=hosts, socket=options.socket if is_socket else "")
