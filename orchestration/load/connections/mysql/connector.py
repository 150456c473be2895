"""Opens PyMySQL connections with exactly the TLS that was asked for, and explains failures."""

import os
import ssl
from pathlib import Path
from typing import Any, Final

import pymysql
from pymysql.constants import CLIENT

from orchestration.load.connections.mysql.url import Server, TlsMode
from orchestration.load.connections.tls_errors import isolate_errors

CONNECT_TIMEOUT_S: Final = 5
# The numbers of errors that come from the client library or the network, not from the server.
_CLIENT_ERRORS: Final = range(2_000, 3_000)
_ACCESS_DENIED: Final = 1_045
_CONNECTION_LOST: Final = frozenset({2_006, 2_013})
# The server shuts down, or has ended the session, possibly after a commit.
GOING_AWAY: Final = frozenset({1_053, 1_927, 3_169, 4_031})
_NO_TLS: Final = 2_026
_PLUGIN_REFUSED: Final = 2_059
_TLS_REQUIRED: Final = 3_159
# OpenSSL's X509_V_ERR_ codes.
_OUTSIDE_VALIDITY: Final = frozenset({9, 10})
_WRONG_NAME: Final = frozenset({62, 64})
_ADD_TLS: Final = "add ssl-mode=VERIFY_IDENTITY and ssl-ca=FILE to the URL, or ssl-mode=REQUIRED"
# With these plugins, which LDAP, PAM and IAM accounts use, the client sends the password itself.
_CLEARTEXT_PLUGINS: Final = ("mysql_clear_password", "dialog")
CLEARTEXT_VARIABLE: Final = "LIBMYSQL_ENABLE_CLEARTEXT_PLUGIN"  # that of the mysql client


class Connector:
    """Connects to one server. The certificates are read once, because that can take 0.1 s.

    Attributes:
        is_encrypted: whether the latest login used TLS. With PREFERRED, the server decides.

    Raises:
        ValueError: A certificate or key cannot be used.
    """

    def __init__(self, server: Server, password: str) -> None:
        self.server = server
        self._password = password
        self._context = _tls_context(server) if server.mode else None
        self.is_encrypted = bool(server.mode)

    def connect(self, **session: Any) -> pymysql.Connection[Any]:
        """Log in, with further arguments of `pymysql.connect`, whose errors are raised."""
        server = self.server
        is_required = self.server.mode >= TlsMode.REQUIRED
        options: dict[str, Any] = {"connect_timeout": CONNECT_TIMEOUT_S} | session
        connection: pymysql.Connection[Any] = pymysql.connect(
            host=server.host,
            port=server.port,
            unix_socket=server.socket or None,
            user=server.user,
            password=self._password.encode(errors="surrogateescape"),  # PyMySQL would use Latin-1
            ssl=self._context if is_required else None,
            ssl_disabled=not is_required,  # PREFERRED turns it on again below
            auth_plugin_map=dict.fromkeys(_CLEARTEXT_PLUGINS, self._check_cleartext),
            autocommit=True,
            charset="utf8mb4",
            defer_connect=True,
            write_timeout=session.get("read_timeout"),  # this one limits the TLS handshake
            **options,
        )
        if server.mode == TlsMode.PREFERRED:
            # In its own PREFERRED mode, PyMySQL reads the system's certificates for each login.
            vars(connection).update(ssl=True, ctx=self._context)
        try:
            connection.connect()
        finally:
            self.is_encrypted = self._uses_tls(connection)
        return connection

    def _uses_tls(self, connection: pymysql.Connection[Any]) -> bool:
        offered = getattr(connection, "server_capabilities", CLIENT.SSL)  # set by the greeting
        return bool(self.server.mode and offered & CLIENT.SSL)

    def _check_cleartext(self, connection: pymysql.Connection[Any]) -> None:
        """PyMySQL calls this to create a plugin's handler, and uses its own if there is none."""
        is_allowed = os.environ.get(CLEARTEXT_VARIABLE, "").startswith(("1", "Y", "y"))
        if not (is_allowed or self.server.socket or self._uses_tls(connection)):
            raise pymysql.OperationalError(
                _PLUGIN_REFUSED,
                "The server asks for the password in cleartext, but the connection is not "
                f"encrypted. Use TLS, or set {CLEARTEXT_VARIABLE}=1 if you trust the network",
            )

    def explain(self, error: Exception) -> str:
        """Return why `connect` failed, and what to do if that is known."""
        server = self.server
        number = error_number(error)
        message = message_of(error)
        cause = getattr(error, "original_exception", None) or error.__context__
        if isinstance(cause, ssl.SSLCertVerificationError):
            return self._explain_certificate(cause)
        if number == _NO_TLS:
            return (
                f"The server does not offer TLS, which ssl-mode={server.mode.name} requires. "
                "Enable TLS on the server, or use ssl-mode=DISABLED to connect without encryption."
            )
        if number == _TLS_REQUIRED:
            return f"The server requires TLS. To use it, {_ADD_TLS}."
        if number == _ACCESS_DENIED:
            # This is also the answer to a login without the TLS that the account requires.
            remedy = (
                "a client certificate, add ssl-cert=FILE and ssl-key=FILE to the URL"
                if self.is_encrypted
                else f"TLS, {_ADD_TLS}"
            )
            return (
                f"{message}. Check the user name and the password. If the server or the account "
                f"requires {remedy}."
            )
        if server.cert and (isinstance(cause, ssl.SSLError) or number in _CONNECTION_LOST):
            return f"{message}. Check that the server trusts the authority that signed ssl-cert."
        if isinstance(cause, ssl.SSLError):
            return (
                f"The TLS handshake failed ({cause.reason}). Enable TLS 1.2 on the server, or use "
                "ssl-mode=DISABLED to connect without encryption."
            )
        return message

    def _explain_certificate(self, error: ssl.SSLCertVerificationError) -> str:
        server = self.server
        if error.verify_code in _WRONG_NAME:
            return (
                f"The server's certificate is not valid for {server.host}. Use a host name that "
                "the certificate lists, or ssl-mode=VERIFY_CA to check only who signed it."
            )
        if error.verify_code in _OUTSIDE_VALIDITY:
            return (
                f"The server's certificate is not valid now ({error.verify_message}). Renew it, or "
                "correct the clock of this machine."
            )
        trusted = server.ca or server.capath or "the system's certificate store"
        return (
            f"The server's certificate was not signed by an authority in {trusted} "
            f"({error.verify_message}). Set ssl-ca to the certificate of the server's authority."
        )


def error_number(error: Exception) -> int:
    """Return the number of a server's or PyMySQL's error; 0 if it has none."""
    number = error.args[0] if isinstance(error, pymysql.Error) and error.args else 0
    return number if isinstance(number, int) else 0


def message_of(error: Exception) -> str:
    """Return an error as a sentence. PyMySQL itself formats it as a tuple."""
    number = error_number(error)
    return f"{error.args[-1]} (error {number})" if number else str(error)


def is_from_server(error: Exception) -> bool:
    """Whether the server sent the error, and not the client library or the network."""
    number = error_number(error)
    return number != 0 and number not in _CLIENT_ERRORS


def is_connection_lost(error: Exception) -> bool:
    """Whether the session has ended, so that its last statement may have taken effect."""
    return not is_from_server(error) or error_number(error) in GOING_AWAY


def _tls_context(server: Server) -> ssl.SSLContext:
    for option, path in server.files.items():
        if not Path(path).exists():
            raise ValueError(f"{option} names {path}, which does not exist. Correct the path")
    # Not `create_default_context`, which rejects certificates that MySQL generates.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = server.mode == TlsMode.VERIFY_IDENTITY
    if server.mode < TlsMode.VERIFY_CA:
        context.verify_mode = ssl.CERT_NONE
    elif server.ca or server.capath:
        try:
            context.load_verify_locations(server.ca or None, server.capath or None)
        except OSError as error:
            raise ValueError(
                f"Cannot read {server.ca or server.capath} ({error.strerror}). Set ssl-ca to a "
                "certificate in PEM format"
            ) from error
    else:
        context.load_default_certs()
    if server.cert:
        try:
            # Without a password, OpenSSL would ask for that of an encrypted key on the terminal.
            context.load_cert_chain(server.cert, server.key or None, password="")
        except OSError as error:
            raise ValueError(
                f"Cannot use the client certificate {server.cert} ({error.strerror}). Set ssl-cert "
                "and ssl-key to a certificate and its unencrypted key in PEM format"
            ) from error
    return isolate_errors(context)
