"""The failure of one TLS connection does not affect the others of its thread."""

import socket
import socketserver
import ssl
import struct
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import bson
import pytest
from pymongo.errors import AutoReconnect

from orchestration.engines.mongodb.client import create_client
from orchestration.load.connections import valkey
from orchestration.load.connections.mysql import connector
from orchestration.load.connections.mysql.url import server_of
from orchestration.load.drivers.mongodb import MongoDriver
from tests.certificates import temporary_certificates

OP_MSG = 2013
# More than the buffers of a connection hold, so that it breaks during the write.
LARGE_BYTES = 15_000_000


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


class FragileMongo(socketserver.StreamRequestHandler):
    """Answers every command as a primary answers ``hello``, but hangs up on a large one."""

    def handle(self):
        reply = bytes(5) + bson.encode({"ok": 1, "ismaster": True, "maxWireVersion": 25})
        with suppress(OSError):
            while header := self.rfile.read(16):
                length, request_id, _, _ = struct.unpack("<4i", header)
                if length > LARGE_BYTES:
                    return
                self.rfile.read(length - 16)
                self.wfile.write(struct.pack("<4i", 16 + len(reply), 0, request_id, OP_MSG) + reply)


@contextmanager
def fragile_mongo(server_context):
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), FragileMongo) as server:
        server.daemon_threads = True
        server.socket = server_context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


def control_client(url):
    return create_client(url, "", 30_000, is_direct=True)


def load_client(url):
    return MongoDriver(f"{url}&minPoolSize=0&serverSelectionTimeoutMS=30000")._client


@pytest.mark.parametrize("client_of", [control_client, load_client])
def test_healthy_connection_keeps_waiting_after_one_of_pymongo_broke(client_of):
    server_context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with temporary_certificates() as certificates:
        server_context.load_cert_chain(certificates.server.combined)
        context = ssl.create_default_context(cafile=certificates.ca)
        with (
            fragile_mongo(server_context) as port,
            client_of(f"mongodb://127.0.0.1:{port}/?tlsCAFile={certificates.ca}") as client,
            connected(context, server_context) as (healthy, its_server),
        ):
            its_server.sendall(b"!")
            assert healthy.recv(1) == b"!"
            client.admin.command("ping")
            with pytest.raises(AutoReconnect):
                client.admin.command("ping", comment="x" * LARGE_BYTES)
            healthy.setblocking(False)  # noqa: FBT003 - it has no keyword
            with pytest.raises(ssl.SSLWantReadError):
                healthy.recv(1)
