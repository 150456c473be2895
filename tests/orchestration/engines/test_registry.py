"""The requirements that every engine must meet."""

from importlib import import_module

import pytest

from orchestration.engines.interface import registry
from orchestration.engines.interface.registry import ENGINES
from orchestration.engines.kv import KV
from orchestration.load.contract.plan import DEFAULT_ENGINE


@pytest.mark.parametrize("name", ENGINES)
def test_each_engine_has_its_module(name):
    """It is imported only once a cluster is asked for."""
    assert callable(import_module(ENGINES[name].module).create_cluster)
    assert registry.find(name).place in ENGINES[name].places


def test_both_sides_have_the_same_default():
    """The load generator imports nothing of the registry."""
    assert registry.find(None).name == DEFAULT_ENGINE == KV.name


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
