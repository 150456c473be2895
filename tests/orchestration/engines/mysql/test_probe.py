"""The probe's addresses, and its logins to something that is not a working server."""

import socket
import struct
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from unittest.mock import Mock

import pymysql
import pytest

from orchestration.config.target import parse_probe_address
from orchestration.engines.interface.probe import ProbeError, Symptom, probe_class
from orchestration.engines.mysql import MYSQL
from orchestration.errors import UsageError
from orchestration.load.drivers.base import DriverError, Write, client_of
from orchestration.system.network import HOST

TABLE = "quorumeter_drill_0123abcd"
TIMEOUT_S = 20
# The protocol, version, connection and salt; then capabilities that include TLS, and the rest.
TLS_GREETING = b"\x0a8.4\0" + bytes(13) + struct.pack("<H", 2_048) + bytes(29)


def packet(payload):
    return struct.pack("<I", len(payload)) + payload


def probe_at(url):
    return probe_class(MYSQL)(parse_probe_address(url, "URL"), "", TABLE)


@contextmanager
def server_sending(greeting):
    def serve():
        with listener.accept()[0] as connection, suppress(OSError):
            connection.settimeout(TIMEOUT_S)
            connection.sendall(greeting)
            while greeting and connection.recv(4_096):
                pass

    with socket.create_server((HOST, 0)) as listener, ThreadPoolExecutor() as pool:
        listener.settimeout(TIMEOUT_S)
        pool.submit(serve)
        yield f"mysql://{HOST}:{listener.getsockname()[1]}/shop?ssl-mode=REQUIRED"


@pytest.mark.parametrize("url", [f"mysql://app@{HOST}", f"jdbc:mariadb://{HOST}/?user=app"])
def test_address_without_a_database_is_refused(url):
    with pytest.raises(UsageError, match=r"^URL names no database.*HOST:PORT/DATABASE"):
        probe_at(url)


def test_missing_certificate_is_reported_before_any_connection(tmp_path):
    with pytest.raises(UsageError, match=r"ssl-ca names .* does not exist"):
        probe_at(f"mysql://app@{HOST}/shop?ssl-ca={tmp_path / 'ca.pem'}")


@pytest.mark.parametrize(("database", "name"), [("shop", "shop"), ("my-%60shop", "`my-``shop`")])
def test_manual_removal_names_the_database(database, name):
    assert probe_at(f"mysql://{HOST}/{database}").by_hand == f"DROP TABLE IF EXISTS {name}.{TABLE}"


@pytest.mark.parametrize(
    ("greeting", "symptom"),
    [
        (b"", Symptom.REFUSED),
        (b"SSH-2.0-OpenSSH\r\n", Symptom.ERROR),
        (packet(b"\x0a"), Symptom.ERROR),
        (packet(b"\xff" + struct.pack("<H", 1_053) + b"Shutdown in progress"), Symptom.REFUSED),
        (packet(TLS_GREETING), Symptom.TIMED_OUT),
    ],
    ids=["closed", "another protocol", "truncated", "shutdown", "stalled TLS handshake"],
)
def test_failed_login_has_a_symptom(greeting, symptom, monkeypatch):
    if symptom is Symptom.TIMED_OUT:
        monkeypatch.setattr("orchestration.engines.mysql.probe.CONNECT_TIMEOUT_S", 0.5)

    with server_sending(greeting) as url:
        probe = probe_at(url)
        with pytest.raises(ProbeError) as failure:
            probe.connect(for_writes=True)
    assert (failure.value.symptom, failure.value.is_definite) == (symptom, True)


def test_stalled_tls_handshake_also_ends_a_login_of_the_load(monkeypatch):
    monkeypatch.setattr("orchestration.load.drivers.mariadb.READ_TIMEOUT_S", 0.5)
    with server_sending(packet(TLS_GREETING)) as url, pytest.raises(DriverError) as failure:
        client_of("mariadb")(url).followers()
    assert "timed out" in failure.value.detail


@pytest.mark.parametrize(
    ("number", "is_definite"),
    [(1_053, False), (1_927, False), (3_169, False), (4_031, False), (2_013, False), (1_290, True)],
)
def test_write_on_a_session_that_the_server_ends_may_have_committed(number, is_definite):
    """`chaos` would report a violation if a write that it recorded as failed were present."""
    connection = Mock(**{"next_result.side_effect": pymysql.OperationalError(number, "text")})
    driver = client_of("mariadb")(f"mysql://app@{HOST}:1")
    try:
        failure = driver._receive(connection, Write("key", "value"))
    except DriverError as error:
        failure = error
    assert failure.definite == is_definite
