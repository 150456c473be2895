"""Which addresses of Valkey and Redis are accepted, and what they mean."""

import pytest

from orchestration.config.cluster import ClusterRequest
from orchestration.config.target import engine_of, parse_target
from orchestration.decide.advise.observations.policy import recommended_ack
from orchestration.engines.valkey import REDIS
from orchestration.engines.valkey.address import SentinelAddress
from orchestration.errors import UsageError
from orchestration.report.settings import ack_meaning
from tests.orchestration.clusters import cluster_of


@pytest.mark.parametrize(
    ("address", "engine", "sentinels", "service", "server_url"),
    [
        ("redis+sentinel://a/main", "redis", [("a", 26379)], "main", "redis://db:1"),
        (
            "valkey+sentinel://app@a:1,b:2/my%20shop/3?wait=aof&sentinel_user=Watcher",
            "valkey",
            [("a", 1), ("b", 2)],
            "my shop",
            "valkey://app@db:1/3?wait=aof",
        ),
        (
            "redis+sentinel://[::1]:1,[::2]/main/",
            "redis",
            [("::1", 1), ("::2", 26379)],
            "main",
            "redis://db:1",
        ),
    ],
)
def test_sentinel_address_is_understood(address, engine, sentinels, service, server_url):
    assert parse_target(address, "--attach") == address
    assert engine_of(address).name == engine
    parsed = SentinelAddress.parse(address)
    assert (list(parsed.sentinels), parsed.service) == (sentinels, service)
    assert parsed.server_url("db", 1) == server_url


@pytest.mark.parametrize(
    ("address", "remedy"),
    [
        ("redis+sentinel://db1", r"redis\+sentinel://HOST:PORT,HOST:PORT/SERVICE"),
        ("valkey+sentinel://db1,/main", r"valkey\+sentinel://HOST"),
        ("redis+sentinel://db1:port/main", "must have the form"),
        ("redis+sentinel://db1/main/first", "DATABASE is a number"),
        ("redis+sentinel://db1/main?db=3", "db is not supported"),
        ("redis+sentinel://:db1@a:1,b:2/main", "contains a password"),
        ("redis+sentinel://a/main?sentinel_password=db1", "contains a password"),
        ("redis://db1?sentinel_user=app", "sentinel_user is not supported"),
        ("redis+sentinel://db1/main?ssl_cert_reqs=none", "Replace redis with rediss"),
    ],
)
def test_unusable_address_is_refused_without_being_repeated(address, remedy):
    with pytest.raises(UsageError, match=remedy) as refusal:
        parse_target(address, "--attach")
    assert "db1" not in str(refusal.value)


def test_word_before_the_at_sign_is_not_repeated_because_it_may_be_the_password():
    with pytest.raises(UsageError, match="no password is set") as refusal:
        cluster_of("redis", url="redis+sentinel://hunter2@127.0.0.1:1,127.0.0.1:2/main")
    assert "hunter2" not in str(refusal.value)


@pytest.mark.parametrize(
    ("address", "database"),
    [
        ("redis://a", 15),
        ("redis://a/0", 0),
        ("redis://a/3?wait=aof", 3),
        ("redis+sentinel://a/main", 15),
        ("redis+sentinel://a/main/3", 3),
    ],
)
def test_follower_is_read_in_the_database_of_the_primary(address, database):
    cluster = cluster_of("redis", url=address, follower_urls=("redis://b", "redis://c/7"))
    assert [*cluster.follower_urls] == [f"redis://b/{database}", f"redis://c/{database}"]


def test_follower_in_another_database_is_named_before_the_run():
    followers = ("redis://b", "redis://c/0", "redis://d/15")
    cluster = cluster_of("redis", url="redis://a", follower_urls=followers)
    (caveat,) = (text for text in cluster.caveats() if "another database" in text)
    assert caveat.startswith("redis://c/0 ")


def test_follower_must_be_one_server():
    request = ClusterRequest(attach_url="redis://a", follower_urls=("redis+sentinel://a/main",))
    with pytest.raises(UsageError, match="--follower must be the URL of one replica"):
        request.to_spec()


def test_existing_redis_is_described_by_the_command_that_its_address_selects():
    ack = cluster_of("redis", url="redis://127.0.0.1:1?wait=aof").ack()
    assert REDIS.client_setting(1, ack) == "WAITAOF 1 1"
    assert "(WAITAOF 1 k)" in ack_meaning(ack, "redis")
    assert recommended_ack(REDIS, ack, k=1, followers=2) == "waitaof"
    with pytest.raises(UsageError, match="--ack must be memory or fsync"):
        ClusterRequest(engine="redis", acks=("waitaof",)).to_spec()


@pytest.mark.parametrize(
    ("address", "expected"),
    [
        ("redis://127.0.0.1:6379", "redis://127.0.0.1:6379"),
        ("redis://127.0.0.1:6379/?wait=aof", "redis://127.0.0.1:6379?wait=aof"),
        ("redis://127.0.0.1:6379/15", "redis://127.0.0.1:6379/15"),
    ],
)
def test_locustfile_gets_the_database_of_the_address_and_not_that_of_the_test_keys(
    address, expected
):
    cluster = cluster_of("redis", url=address)
    assert REDIS.sql_url(cluster.spec, cluster.leader_url) == expected
