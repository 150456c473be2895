"""From the cluster options of any command to a `ClusterSpec`."""

from copy import replace

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.analysis.links import same_links
from orchestration.config.cluster import ClusterRequest
from orchestration.config.links import parse_links
from orchestration.engines.interface import cluster_fields
from orchestration.engines.interface.registry import ENGINES
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.errors import UsageError

URL = "postgresql://app@127.0.0.1/shop"
TWO_LINKS = parse_links("a=1:2,b=3:4", "--delay")


@pytest.mark.parametrize(
    ("engine", "place", "expected"),
    [
        (None, None, ("kv", "local")),
        ("kv", "compose", ("kv", "compose")),
        ("local", None, ("kv", "local")),
        ("compose", None, ("kv", "compose")),
        ("compose", "compose", ("kv", "compose")),
        ("valkey", None, ("valkey", "local")),
    ],
)
def test_name_of_a_place_means_the_built_in_store_there(engine, place, expected):
    spec = ClusterRequest(engine=engine, place=place).to_spec()
    assert (spec.engine, spec.place) == expected


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"engine": "local", "place": "compose"}, "--engine local conflicts with --in compose"),
        ({"engine": "valkey", "place": "compose"}, "valkey cannot be measured in Docker Compose"),
        ({"engine": "redish"}, "Unknown engine 'redish'"),
        ({"followers": 21}, "--followers"),
        ({"links": same_links(1, (0.0, 1e9))}, "--delay"),
        ({"place": "compose", "acks": ("fsync",)}, "set DATA_DIR"),
        ({"acks": ("memory", "apply")}, "--ack must be memory or fsync for kv"),
        ({"engine": "etcd", "acks": ("memory",)}, "--ack must be fsync for etcd"),
        ({"engine": "etcd", "followers": 3}, "odd number of members"),
        ({"engine": "etcd", "followers": 2, "sizes": "5"}, "a cluster of 3 members"),
        ({"engine": "etcd", "links": TWO_LINKS, "sizes": "1,3"}, "a cluster of 3 members"),
        ({"engine": "nats", "sizes": "7"}, "at most 5 members"),
        ({"engine": "mongodb", "followers": 7}, "at most 6 voting secondaries"),
        ({"engine": "postgres", "sizes": "3"}, "--size does not apply"),
        ({"engine": "postgres", "delay_model": "independent"}, "always replicates writes in order"),
        ({"engine": "postgres", "settings": ("a=b",)}, "has no setting 'a'"),
        ({"attach_url": URL, "links": TWO_LINKS}, "cannot delay its links"),
        ({"attach_url": URL, "engine": "mongodb"}, "is for postgres"),
        ({"replica_names": ("a",)}, "applies only to an existing cluster"),
        ({"attach_url": "http://127.0.0.1:1", "replica_names": ("a",)}, "every follower counts"),
    ],
)
def test_cluster_that_cannot_run_is_refused_with_the_option(options, words):
    with pytest.raises(UsageError, match=words):
        ClusterRequest(**options).to_spec()


def test_user_of_postgres_gets_no_advice_about_the_built_in_store():
    with pytest.raises(UsageError, match="--ack cannot be used with --attach") as refusal:
        ClusterRequest(attach_url=URL, acks=("fsync",)).to_spec()
    assert "DATA_DIR" not in str(refusal.value)


def test_replica_applies_to_the_existing_cluster_of_a_scenario():
    request = ClusterRequest(replica_names=("a",)).over(ClusterRequest(attach_url=URL))
    assert request.to_spec().attached.replica_names == ("a",)


@pytest.mark.parametrize(("followers", "k"), [(1, 1), (2, 1), (3, 2), (4, 2)])
def test_majority_is_the_only_k(followers, k):
    options = {"engine": "mongodb", "acks": ("majority",), "followers": followers}
    spec = ClusterRequest(**options).to_spec()
    assert ClusterRequest(**options).select_quorums(spec) == (k,)
    with pytest.raises(UsageError, match=f"--k must be {k} with --ack majority"):
        ClusterRequest(**options, quorums="0").select_quorums(spec)


@pytest.mark.parametrize("options", [{"sizes": "3"}, {"followers": 2}, {"links": TWO_LINKS}])
def test_size_followers_and_links_each_determine_the_members(options):
    request = ClusterRequest(engine="etcd", **options)
    spec = request.to_spec()
    assert (spec.followers, request.select_quorums(spec)) == (2, (1,))


def test_command_with_one_cluster_says_which_one_it_chose():
    request = ClusterRequest(engine="nats", sizes="1,3", acks=("fsync", "memory"))
    request, (about_ack,) = request.with_one_ack()
    request, (about_size,) = request.with_one_size()
    assert (request.to_spec().ack, request.to_spec().followers) == ("fsync", 2)
    assert "uses fsync, and ignores memory" in about_ack
    assert "uses the size 3" in about_size
    assert ClusterRequest(engine="nats").with_one_size()[1] == []


@st.composite
def specs(draw):
    engine = ENGINES[draw(st.sampled_from([*ENGINES]))]
    delays = draw(st.sampled_from([None, "0", "1:3", "a=1:3", "a=0.5:1,b=2:3"]))
    settings = [
        f"{name}={draw(st.sampled_from([*values]))}"
        for name, values in engine.settings.items()
        if draw(st.booleans())
    ]
    request = ClusterRequest(
        engine=engine.name,
        followers=2,
        acks=(draw(st.sampled_from([*engine.acks])),),
        links=delays and parse_links(delays, "--delay"),
        settings=tuple(settings),
    )
    return request.to_spec()


@given(specs())
def test_spec_comes_back_from_json(spec):
    decoded = msgspec.json.decode(msgspec.json.encode(spec), type=ClusterSpec)
    assert {decoded} == {spec}


@given(specs())
def test_separate_fields_describe_the_same_cluster(spec):
    fields = msgspec.json.decode(msgspec.json.encode(cluster_fields.scenario_fields(spec)))
    (derived,) = cluster_fields.clusters_of(
        fields, {}, engine=fields["engine"], followers=spec.followers, ack=spec.ack
    )
    assert derived.link_per_follower == spec.link_per_follower
    assert replace(derived, links=spec.links) == spec
