"""Which MongoDB connection strings are accepted, and what they mean."""

import socket

import dns.resolver
import pytest

from orchestration.config.cluster import ClusterRequest
from orchestration.config.target import engine_of, parse_target
from orchestration.engines.mongodb.address import ConnectionString
from orchestration.errors import UsageError
from orchestration.load.drivers.base import client_of


@pytest.fixture(autouse=True)
def _no_lookups(monkeypatch):
    def look_up(*arguments, **_options):
        pytest.fail(f"looked up {arguments}")

    monkeypatch.setattr(dns.resolver, "resolve", look_up)
    monkeypatch.setattr(socket, "getaddrinfo", look_up)


@pytest.mark.parametrize(
    ("address", "is_direct"),
    [
        ("mongodb://db1", True),
        ("mongodb://db1?journal=true;w=majority", True),
        ("mongodb://%2Ftmp%2Fmongodb.sock", True),
        ("mongodb://db1/?replicaSet=rs0&directConnection=true", True),
        ("mongodb://db1/?replicaSet=rs0", False),
        ("mongodb://db1/?directConnection=false", False),
        ("mongodb://app@db1:27017,db2:27018/shop?replicaSet=rs0;appName=a", False),
        ("mongodb://[::1]:27017,[::2]:27017", False),
        ("mongodb+srv://app@cluster.example.invalid/?w=majority&srvServiceName=db", False),
    ],
)
def test_address_is_accepted_without_a_lookup(address, is_direct):
    assert parse_target(address, "--attach") == address
    assert engine_of(address).name == "mongodb"
    assert ConnectionString.split(address).is_direct == is_direct


@pytest.mark.parametrize(
    ("address", "remedy"),
    [
        ("mongodb://", "one of the forms"),
        ("mongodb://db1,", "one of the forms"),
        ("mongodb://a,db1..example", "one of the forms"),
        ("mongodb://a:db1", "one of the forms"),
        ("mongodb://a/#db1", "one of the forms"),
        ("mongodb+srv://db1.example.invalid:27017", "without a port"),
        ("mongodb+srv://db1.example.invalid,db2.example.invalid", "one of the forms"),
        ("mongodb+srv://app:db1@cluster.example.invalid", "contains a password"),
        ("mongodb://app:db1@a:1,b:2", "contains a password"),
        ("mongodb://a/db1$", "invalid user, host or database"),
        ("mongodb://db1,db2/?directConnection=true", "requires a single host"),
        ("mongodb://db1/?srvServiceName=db", r"only to mongodb\+srv"),
        ("mongodb://db1/?journal=true;fsync=true", "fsync is not supported"),
        ("mongodb://db1/?journal=true;tls=true&appName=a", "not mix"),
        ("mongodb://db1/?tls=true&ssl=false", "conflicting values"),
        ("mongodb://a/?tls=db1", "value of the URL parameter tls is not valid"),
        ("mongodb://a/?tlsCAFile=/missing/db1.pem", "tlsCAFile cannot be read"),
    ],
)
def test_unusable_address_is_refused_without_being_repeated(address, remedy):
    with pytest.raises(UsageError, match=remedy) as refusal:
        parse_target(address, "--attach")
    assert "db1" not in str(refusal.value)


@pytest.mark.parametrize("address", ["mongodb://a:1,b:2", "mongodb+srv://db.example.invalid"])
def test_follower_and_load_generator_take_one_member(address):
    with pytest.raises(UsageError, match="--follower must be the URL of one secondary"):
        ClusterRequest(attach_url="mongodb://a", follower_urls=(address,)).to_spec()
    with pytest.raises(ValueError, match="connects to one member"):
        client_of("mongodb")(address)


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("", "replicaSet=rs0&authSource=users&tls=true"),
        ("ssl=false;authsource=$external", "ssl=false&authsource=$external&replicaSet=rs0"),
        (
            "srvServiceName=db&directConnection=false&tlsCAFile=/a%20b/c%26d.pem",
            "tlsCAFile=/a%20b/c%26d.pem&replicaSet=rs0&authSource=users&tls=true",
        ),
    ],
)
def test_url_of_a_member_has_the_options_of_the_address_and_then_those_from_dns(query, expected):
    parts = ConnectionString.split(f"mongodb+srv://me%40corp@cluster.example.invalid/shop?{query}")
    from_dns = {"replicaSet": "rs0", "authSource": "users", "tls": True}
    assert parts.with_hosts("db2:1", from_dns) == f"mongodb://me%40corp@db2:1/shop?{expected}"
