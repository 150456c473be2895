"""The conditions that a k must meet even if the user states no requirement."""

import pytest

from orchestration.decide.advise.observations.policy import leaving_zone
from orchestration.engines.interface.registry import find
from tests.orchestration.decide.advise.local_runs import advice
from tests.orchestration.engines.runbooks.memos import advice_for


@pytest.mark.parametrize(("followers", "majority"), [(2, 1), (3, 2), (4, 2)])
def test_engine_that_elects_its_leader_needs_a_majority(followers, majority):
    options = advice_for("mongodb", followers=followers).options
    assert [option.k for option in options if option.answer == "missed"] == [*range(majority)]


@pytest.mark.parametrize(
    ("require", "k"),
    [
        ("p99<1s", 1),
        ("p99<1s and lost<1", 1),
        ("p99<1s and lost=0 and loss_events/yr<5", 1),
        ("p99<1s and lost<1000", 0),
        ("p99<1s and loss_events/yr<5", 0),
    ],
)
def test_protection_is_required_unless_a_limit_permits_a_loss(require, k):
    assert advice(require).chosen == k


@pytest.mark.parametrize(("zones", "k"), [("bbb", 1), ("abb", 2), ("aab", 3), ("aaa", 0)])
def test_write_leaves_the_zone_once_k_exceeds_the_followers_in_it(zones, k):
    nodes = {"leader": "a"} | {f"follower{number}": zone for number, zone in enumerate(zones)}
    assert leaving_zone(find("kv"), nodes, "fsync") == k
