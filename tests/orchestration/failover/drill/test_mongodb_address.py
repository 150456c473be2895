"""Which MongoDB addresses a drill accepts, and where its collection then is."""

import socket
from contextlib import closing
from functools import partial
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from orchestration.config.target import engine_at, parse_probe_address, parse_target
from orchestration.engines.interface.probe import RESPONSE_TIMEOUT_S, ProbeError, probe_class
from orchestration.engines.mongodb.address import ConnectionString
from orchestration.errors import UsageError
from orchestration.failover.drill.sentences import delay_remedy

dns_name = pytest.importorskip("dns.name")
resolver = pytest.importorskip("dns.resolver")
pymongo = pytest.importorskip("pymongo")
pytest.importorskip("orchestration.engines.mongodb.probe")  # before a test replaces MongoClient


@pytest.fixture(autouse=True)
def _no_lookups(monkeypatch):
    def look_up(*arguments, **_options):
        pytest.fail(f"looked up {arguments}")

    monkeypatch.setattr(resolver, "resolve", look_up)
    monkeypatch.setattr(socket, "getaddrinfo", look_up)


def probe_at(address, secret=""):
    return probe_class(engine_at(address))(parse_probe_address(address, "URL"), secret, "numbers")


@pytest.mark.parametrize(
    "address",
    [
        "mongodb+srv://app@cluster.example.invalid/?retryWrites=true&w=majority&appName=Shop",
        "mongodb://app@db1,db2:27018/shop?replicaSet=rs0&w=2&wtimeoutMS=100&journal=true",
        "mongodb://[::1]:27017,[::2]:27017/?w=twoZones",
        "mongodb://db1/?w=0",
        "mongodb://db1/?tls=true;retryReads=true",
        "mongodb://db1/?minPoolSize=5&maxPoolSize=50&socketTimeoutMS=100&timeoutMS=100",
        "mongodb://db1,db2/?readPreference=nearest&maxStalenessSeconds=90&localThresholdMS=5",
        "mongodb://db1,db2/?readPreference=secondary&readPreferenceTags=dc:a&readPreferenceTags=",
    ],
)
def test_drill_and_attach_accept_the_address_of_an_application(address):
    assert probe_at(address).url == address
    assert parse_target(address, "--attach") == address


@pytest.mark.parametrize(
    ("address", "remedy"),
    [
        ("mongodb://db1,", "one of the forms"),
        ("mongodb+srv://db1.example.invalid:27017", "without a port"),
        ("mongodb://app:db1@a:1,b:2", "contains a password"),
        ("mongodb://a/?authMechanismProperties=AWS_SESSION_TOKEN:db1", "is not supported"),
        ("mongodb://a/?readPreference=db1", "readPreference is not valid"),
        ("mongodb://a/?wtimeoutMS=db1", "wtimeoutMS is not valid"),
        ("mongodb://db1/?loadBalanced=true", "loadBalanced is not supported"),
        ("mongodb://db1,db2/?directConnection=true", "requires a single host"),
    ],
)
def test_unusable_address_is_refused_without_being_repeated(address, remedy):
    with pytest.raises(UsageError, match=remedy) as refusal:
        parse_probe_address(address, "URL")
    assert "db1" not in str(refusal.value)


@pytest.mark.parametrize(
    ("path", "database"),
    [("", "quorumeter"), ("/?w=1", "quorumeter"), ("/shop?w=1", "shop"), ("/my%2Dshop", "my-shop")],
)
def test_collection_is_in_the_database_of_the_url(path, database):
    probe = probe_at(f"mongodb://db1{path}")
    assert probe.place == f"the collection {database}.numbers"
    assert probe.by_hand == f'db.getSiblingDB("{database}").numbers.drop()'


@pytest.mark.parametrize(
    ("query", "timeout_s"),
    [
        ("socketTimeoutMS=5000", 5),
        ("w=1;SOCKETTIMEOUTMS=250", 0.25),
        ("socketTimeoutMS=0", RESPONSE_TIMEOUT_S),
        ("", RESPONSE_TIMEOUT_S),
    ],
)
def test_socket_timeout_applies_only_to_the_measured_writes(query, timeout_s, monkeypatch):
    monkeypatch.setattr("pymongo.MongoClient", partial(pymongo.MongoClient, connect=False))
    monkeypatch.setattr("orchestration.engines.mongodb.probe.MongoSession.log_in", Mock())
    probe = probe_at(f"mongodb://db1/?{query}")
    with (
        closing(probe.connect_as_application()) as measured,
        closing(probe.connect(for_writes=True)) as check,
    ):
        assert measured._client.options.pool_options.socket_timeout == timeout_s
        assert check._client.options.pool_options.socket_timeout == RESPONSE_TIMEOUT_S


def test_warning_of_connections_that_hang_suggests_the_socket_timeout():
    assert "`socketTimeoutMS=5000`" in delay_remedy({"open_connections"}, "mongodb")


def test_majority_that_the_primary_has_alone_is_asynchronous(monkeypatch):
    reply = {"version": "8.0.0", "hosts": ["db1:27017"], "arbiters": ["db2:27017"]}
    monkeypatch.setattr("pymongo.MongoClient", partial(pymongo.MongoClient, connect=False))
    monkeypatch.setattr("orchestration.engines.mongodb.probe.MongoSession.log_in", Mock())
    with closing(probe_at("mongodb://db1/?w=majority").connect(for_writes=True)) as session:
        monkeypatch.setattr(session, "_command", lambda _name: reply)
        server = session.describe()
    assert (server.revealed.quorum, server.replication) == (0, "asynchronous")


def test_empty_tag_set_stays_as_the_last_choice_of_a_reader():
    query = "readPreference=secondary&readPreferenceTags=dc:a,rack:1&readPreferenceTags="
    parts = ConnectionString.split(f"mongodb://db1,db2/?{query}")
    assert parts.with_hosts("db3", {}) == f"mongodb://db3/?{query}"


def test_srv_name_is_looked_up_for_each_connection(monkeypatch):
    names = []

    def resolve(name, *_arguments, **_options):
        names.append(name)
        raise resolver.NXDOMAIN

    monkeypatch.setattr(resolver, "resolve", resolve)
    probe = probe_at("mongodb+srv://cluster.example.invalid")
    for _ in range(2):
        with pytest.raises(ProbeError, match="does not exist"):
            probe.connect(for_writes=True)
    assert names.count("_mongodb._tcp.cluster.example.invalid") == 2


def test_srv_name_of_a_load_balancer_is_refused(monkeypatch):
    records = {
        "SRV": [SimpleNamespace(target=dns_name.from_text("127.0.0.1"), port=1)],
        "TXT": [SimpleNamespace(strings=[b"loadBalanced=true"])],
    }
    monkeypatch.setattr(resolver, "resolve", lambda _name, kind, **_: records[kind])
    with pytest.raises(ProbeError, match="Use the address of a replica set"):
        probe_at("mongodb+srv://cluster.0.0.1").connect(for_writes=True)


def test_user_without_a_password_is_told_to_set_it():
    with pytest.raises(ProbeError, match="Set QUORUMETER_PASSWORD"):
        probe_at("mongodb://app@db1").connect(for_writes=True)
