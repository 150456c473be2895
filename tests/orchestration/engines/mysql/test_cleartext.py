"""What reaches a server that asks for the password itself. A real one would need LDAP or PAM."""

import socket
import ssl
import struct
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pymysql
import pytest
from pymysql.constants import CLIENT

from orchestration.load.connections.mysql.connector import CLEARTEXT_VARIABLE, Connector
from orchestration.load.connections.mysql.url import server_of
from orchestration.system.network import HOST
from tests.certificates import temporary_certificates

SECRET = "secret-of-the-directory"


@pytest.fixture(scope="module")
def context():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with temporary_certificates() as certificates:
        context.load_cert_chain(certificates.server.combined)
    return context


def packet(number, body):
    return struct.pack("<I", number << 24 | len(body)) + body


def read_packet(peer):
    return peer.recv(int.from_bytes(peer.recv(4)[:3], "little"))


def ask_for_password(listener, plugin, context):
    """Return how the password arrived."""
    flags = CLIENT.CAPABILITIES | (CLIENT.SSL if context else 0)
    fields = (10, b"9.0.0", 1, b"saltsalt", flags % 2**16, 45, 0, flags // 2**16, 21, b"salt" * 3)
    greeting = struct.pack("<B6sI9sHBHHB10x13s", *fields) + b"mysql_native_password\0"
    with ExitStack() as stack:
        peer = stack.enter_context(listener.accept()[0])
        peer.sendall(packet(0, greeting))
        if is_encrypted := bool(int.from_bytes(read_packet(peer)[:4], "little") & CLIENT.SSL):
            peer = stack.enter_context(context.wrap_socket(peer, server_side=True))
            read_packet(peer)
        peer.sendall(packet(2 + is_encrypted, b"\xfe" + plugin))
        if SECRET.encode() not in read_packet(peer):
            return "never"
        return "encrypted" if is_encrypted else "readable"


@pytest.mark.parametrize("plugin", [b"mysql_clear_password\0", b"dialog\0\5Password: "])
@pytest.mark.parametrize(
    ("query", "consent", "expected"),
    [
        ("", "", ["never", "encrypted"]),
        ("?ssl-mode=DISABLED", "0", ["never", "never"]),
        ("", "1", ["readable", "encrypted"]),
    ],
)
def test_password_is_readable_only_by_consent(
    context, monkeypatch, plugin, query, consent, expected
):
    """The address first leads to a server without TLS, and then to one that offers it."""
    monkeypatch.setenv(CLEARTEXT_VARIABLE, consent)
    with socket.create_server((HOST, 0)) as listener, ThreadPoolExecutor() as pool:
        url = f"mysql://app@{HOST}:{listener.getsockname()[1]}{query}"
        connector = Connector(server_of(url), SECRET)
        for offered, arrival in zip((None, context), expected, strict=True):
            server = pool.submit(ask_for_password, listener, plugin, offered)
            with pytest.raises(pymysql.OperationalError):
                connector.connect(read_timeout=10)
            assert (server.result(), connector.is_encrypted) == (arrival, arrival == "encrypted")
