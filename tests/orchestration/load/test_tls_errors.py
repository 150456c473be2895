"""The failure of one TLS connection does not affect the others of its thread."""

import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from orchestration.load.contract import valkey
from orchestration.load.contract.mysql import connector
from orchestration.load.contract.mysql.url import server_of
from tests.certificates import temporary_certificates


def mysql_context(ca):
    return connector._tls_context(
        server_of(f"mysql://me@127.0.0.1:1?ssl-mode=VERIFY_IDENTITY&ssl-ca={ca}")
    )


def valkey_context(ca):
    return valkey.tls_context(f"ssl_ca_certs={ca}")


@contextmanager
def connected(client_context, server_context):
    near, far = socket.socketpair()
    with ThreadPoolExecutor(1) as pool:
        accepted = pool.submit(server_context.wrap_socket, far, server_side=True)
        with (
            client_context.wrap_socket(near, server_hostname="localhost") as client,
            accepted.result() as server,
        ):
            yield client, server


def send_forever(connection):
    while True:
        connection.sendall(b"request")


@pytest.mark.parametrize("context_of", [mysql_context, valkey_context])
def test_healthy_connection_keeps_waiting_after_another_one_broke(context_of):
    """Only a recent OpenSSL, such as that of conda-forge's Python, leaves the error behind."""
    server_context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with temporary_certificates() as certificates:
        server_context.load_cert_chain(certificates.server.combined)
        context = context_of(certificates.ca)
    with connected(context, server_context) as (healthy, its_server):
        its_server.sendall(b"!")
        assert healthy.recv(1) == b"!"
        with connected(context, server_context) as (broken, crashed):
            crashed.close()
            with pytest.raises((ConnectionError, ssl.SSLEOFError)):
                send_forever(broken)
        healthy.setblocking(False)  # noqa: FBT003 - it has no keyword
        with pytest.raises(ssl.SSLWantReadError):
            healthy.recv(1)
