"""What ``--engine`` and ``--in`` stand for, and what each engine has to have."""

from dataclasses import replace
from importlib import import_module

import pytest

from orchestration.commands.chaos.plan import make_plan
from orchestration.compat import renamed
from orchestration.config.links import parse_links
from orchestration.config.request import to_scenario
from orchestration.config.scenario import Scenario
from orchestration.engines import registry
from orchestration.engines.kv import KV
from orchestration.engines.registry import ENGINES
from orchestration.errors import UsageError
from orchestration.load.contract.plan import DEFAULT_ENGINE
from tests.orchestration.commands.test_sweep import SCENARIO
from tests.orchestration.requests import chaos_request, sweep_request


@pytest.mark.parametrize("name", ENGINES)
def test_each_engine_has_its_module(name):
    """It is imported only once a cluster is asked for."""
    assert callable(import_module(ENGINES[name].module).make_cluster)
    assert registry.find(name).place in ENGINES[name].places


def test_both_sides_have_the_same_default():
    """The load generator imports nothing of the registry."""
    assert registry.find(None).name == DEFAULT_ENGINE == KV.name


@pytest.mark.parametrize(
    ("name", "place", "found"),
    [
        (None, None, "local"),
        ("kv", None, "local"),
        ("kv", "compose", "compose"),
        ("local", None, "local"),
        ("compose", None, "compose"),
        ("compose", "compose", "compose"),
        (None, "attached", "attached"),
        ("valkey", None, "local"),
    ],
)
def test_name_of_a_place_means_kv_there(name, place, found):
    """As it did before there were other engines."""
    assert registry.place_of(name, place) == found
    assert (registry.find(name) is KV) == (name != "valkey")


@pytest.mark.parametrize(
    ("name", "place", "words"),
    [
        ("local", "compose", "--engine local conflicts with --in compose"),
        ("valkey", "compose", "valkey cannot be measured in Docker Compose"),
        ("redish", None, "Unknown engine 'redish'"),
    ],
)
def test_contradiction_is_refused(name, place, words):
    """In a sentence that says what is possible."""
    with pytest.raises(UsageError, match=words):
        registry.place_of(name, place)


@pytest.mark.parametrize("place", ["local", "compose", "attached"])
def test_manifest_of_before_is_read_the_same_way(place):
    """It named the place of kv's nodes as the engine, and had no word for the place."""
    acks = ["memory"] if place == "local" else [""]
    old = SCENARIO.as_dict() | {"engine": place, "acks": acks}
    del old["place"]
    found = Scenario.from_dict(renamed.manifest({"scenario": old})["scenario"])
    assert (found.engine, found.place, found.cluster_kind) == ("kv", place, place)


def test_run_of_an_unknown_engine_claims_nothing():
    """Its report is drawn all the same."""
    assert registry.keeps_acknowledged("local")
    assert not registry.keeps_acknowledged("valkey")
    assert not registry.keeps_acknowledged("of next year")


@pytest.mark.parametrize(("followers", "k"), [(1, 1), (2, 1), (3, 2), (4, 2)])
def test_a_majority_is_the_one_k_of_a_sweep(followers, k):
    request = sweep_request(engine="mongodb", acks=("majority",))
    assert to_scenario(request, followers=followers, fresh_seed=1).quorums == (k,)
    with pytest.raises(UsageError, match=f"--k must be {k} with --ack majority"):
        to_scenario(replace(request, quorums="0"), followers=followers, fresh_seed=1)


def test_links_that_differ_fit_one_size():
    request = sweep_request(engine="etcd", links=parse_links("1:2,3:4", "--delay"))
    with pytest.raises(UsageError, match="Pass --size 3"):
        to_scenario(request, followers=2, fresh_seed=1)
    assert len(to_scenario(replace(request, sizes="3"), followers=2, fresh_seed=1).links) == 2
    assert make_plan(chaos_request(engine="etcd", links=request.links), fresh_seed=1).followers == 2


@pytest.mark.parametrize(
    ("name", "k", "settings", "phrase"),
    [
        ("kv", 0, (), "no follower"),
        ("kv", 1, (), "the fastest follower"),
        ("postgres", 11, (), "the 11 fastest standbys"),
        ("postgres", 1, ("synchronous_standbys=FIRST",), "the first standby in priority order"),
        ("patroni", "k", ("synchronous_mode=on",), "the first k standbys in priority order"),
        ("mariadb", "k", (), "the fastest replica"),
        ("mysql", "k", (), "the k fastest replicas"),
        ("mongodb", 2, (), "the 2 fastest secondaries"),
        ("etcd", 1, (), "the fastest follower and the leader's own disk"),
    ],
)
def test_followers_that_a_write_waits_for_have_the_engines_noun(name, k, settings, phrase):
    assert ENGINES[name].who_counts(k, settings) == phrase
