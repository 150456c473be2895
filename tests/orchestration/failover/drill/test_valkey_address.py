"""Which addresses of Valkey and Redis a drill accepts, and what they mean."""

import ssl

import pytest

from orchestration.config.target import engine_at, parse_probe_address, passwords_in_environment
from orchestration.engines.valkey.address import Address, tls_of
from orchestration.engines.valkey.probe import ValkeyProbe
from orchestration.errors import UsageError

TABLE = "quorumeter_drill_0123abcd"


@pytest.mark.parametrize(
    ("url", "engine", "servers", "user", "database", "wait"),
    [
        ("redis://a", "redis", [("a", 6379)], "", "", ""),
        ("redis://a/0?replicas=0", "redis", [("a", 6379)], "", "", ""),
        ("valkeys://my%20app@[::1]:1/10", "valkey", [("::1", 1)], "my app", "10", ""),
        ("rediss://a?ssl_cert_reqs=none&replicas=2", "redis", [("a", 6379)], "", "", "WAIT 2"),
        ("valkey://a?wait=aof", "valkey", [("a", 6379)], "", "", "WAITAOF 1 0"),
        (
            "valkeys+sentinel://app@a,b:2/shop/3?Replicas=1&wait=aof&sentinel_user=watcher",
            "valkey",
            [("a", 26379), ("b", 2)],
            "app",
            "3",
            "WAITAOF 1 1",
        ),
    ],
)
def test_address_is_understood(url, engine, servers, user, database, wait):
    assert parse_probe_address(url, "URL") == url
    assert engine_at(url).name == engine
    address = Address.parse(url)
    assert (list(address.servers), address.user, address.database) == (servers, user, database)
    assert " ".join(address.wait_command) == wait


@pytest.mark.parametrize(
    ("url", "remedy"),
    [
        ("rediss://db1,db2", "must be the URL of one server"),
        ("rediss://db1:port", "must be the URL of one server"),
        ("rediss+sentinel://db1", "must have the form"),
        ("rediss+cluster://db1", r"use rediss:// or rediss\+sentinel://"),
        ("redis://db1/first", "the number of a database"),
        ("redis://db1?replicas=all", "such as replicas=1"),
        ("redis://db1?replicas=-1", "such as replicas=1"),
        ("redis+sentinel://db1/shop?replicas=", "such as replicas=1"),
        ("redis://db1?wait=1", "only as wait=aof"),
        ("redis://db1?socket_timeout=soon", "must be a number of seconds"),
        ("redis://db1?sentinel_user=app", "sentinel_user is not supported"),
        ("valkey://db1?ssl_ca_certs=ca.pem", "Replace valkey with valkeys"),
        ("rediss://db1?ssl_cert_reqs=never", "required or optional or none"),
        ("rediss://db1?ssl_password=x", "contains a password"),
        ("rediss://:x@db1", "contains a password"),
    ],
)
def test_unusable_address_is_refused_without_being_repeated(url, remedy):
    with pytest.raises(UsageError, match=remedy) as refusal:
        parse_probe_address(url, "URL")
    assert "db1" not in str(refusal.value)


def test_word_before_the_at_sign_is_not_repeated_because_it_may_be_the_password():
    with pytest.raises(UsageError, match="no password is set") as refusal:
        ValkeyProbe("redis://hunter2@127.0.0.1:1", "", TABLE)
    assert "hunter2" not in str(refusal.value)


@pytest.mark.parametrize(
    ("query", "mode", "checks_name"),
    [
        ("", ssl.CERT_REQUIRED, True),
        ("ssl_check_hostname=False", ssl.CERT_REQUIRED, False),
        ("ssl_cert_reqs=none&ssl_check_hostname=true", ssl.CERT_NONE, False),
    ],
)
def test_certificate_is_verified_unless_the_address_says_otherwise(query, mode, checks_name):
    context = tls_of(f"rediss://a?{query}")
    assert (context.verify_mode, context.check_hostname) == (mode, checks_name)


@pytest.mark.parametrize("name", ["ssl_ca_certs", "ssl_certfile", "ssl_keyfile"])
def test_missing_certificate_file_is_reported_before_any_connection(name):
    with pytest.raises(UsageError, match=f"Cannot load the URL's .*{name}"):
        ValkeyProbe(f"rediss://127.0.0.1:1?{name}=missing.pem", "", TABLE)


def test_password_of_the_sentinels_counts_as_a_password(monkeypatch):
    monkeypatch.setenv("QUORUMETER_SENTINEL_PASSWORD", "hush4711")
    assert "hush4711" in passwords_in_environment("redis")
