"""A sweep's headline states the guarantees of its write quorum, and no others."""

import msgspec
import pytest

from orchestration.analysis.links import Link
from orchestration.latency.results import wording
from orchestration.latency.sweep.results import summarise
from tests.orchestration.clusters import described
from tests.orchestration.report import simulated

LOSES = "a failure of the leader's zone (a) can lose acknowledged writes"
NO_FAILOVER = "after a failure of zone a, too few nodes remain"


def guarantees(make_run, zones, k, leader_zone="", **manifest):
    links = [Link(((0.0, 1.0), (1.0, 2.0)), zone=zone, leader_zone=leader_zone) for zone in zones]
    rows = simulated.sweep([k], n=len(zones), trials=1, links=msgspec.to_builtins(links))
    return summarise(make_run(rows, followers=len(zones), **manifest)).guarantees


@pytest.mark.parametrize(
    ("zones", "leader_zone", "k", "warnings"),
    [
        ("abb", "", 2, ["a failure of zone b leaves too few nodes", NO_FAILOVER]),
        ("abb", "", 1, [LOSES]),
        ("abbc", "", 2, []),
        ("abc", "", 3, ["a failure of zone b or c leaves too few nodes", NO_FAILOVER]),
        ("abc", "", 0, [LOSES]),
        ("aa", "", 2, [LOSES, NO_FAILOVER]),
        ("bbc", "a", 1, []),
        ("bbc", "a", 2, ["a failure of zone b leaves too few nodes"]),
        ("b", "a", 1, ["a failure of zone b leaves too few nodes", NO_FAILOVER]),
        (["", "", ""], "", 2, []),
    ],
)
def test_each_zone_failure_that_k_cannot_bear_has_a_warning(
    make_run, zones, leader_zone, k, warnings
):
    durability, _, *warned = guarantees(make_run, zones, k, leader_zone)
    assert len(warned) == len(warnings)
    assert all(words in text for words, text in zip(warnings, warned, strict=True))
    assert ("survive the failure of zone a" in durability) is (any(zones) and LOSES not in warnings)


def test_an_engine_that_needs_a_majority_tolerates_fewer_failures(make_run):
    availability = guarantees(make_run, [""] * 4, 1, engine="mongodb")[1]
    assert availability == "Availability: writes continue with up to 2 of 4 secondaries down."


@pytest.mark.parametrize(
    ("manifest", "condition"),
    [
        ({"ack": "memory"}, "if the remaining nodes also crash or lose power"),
        ({"ack": "mixed"}, "Followers may acknowledge from memory"),
        ({"ack": "fsync", "engine": "mysql"}, "after it has stopped waiting for the write quorum"),
        (
            {"engine": "postgres", "scenario": {"settings": ["synchronous_standbys=FIRST"]}},
            "pause until a failed synchronous standby is replaced",
        ),
    ],
)
def test_a_guarantee_comes_with_its_conditions(make_run, manifest, condition):
    assert condition in " ".join(guarantees(make_run, ["", ""], 1, **manifest))


def test_a_run_whose_replicas_differ_claims_no_guarantee(make_run):
    summary = summarise(make_run(simulated.sweep([1], trials=1, parity={"status": "mismatch"})))
    assert (summary.guarantees, summary.verdict) == ([], "violated")
    assert "replicas" in summary.title


def test_a_run_whose_engine_is_not_installed_is_not_described_as_the_built_in_store(make_run):
    rows = simulated.sweep([0, 1], trials=1, engine="absent")
    run = make_run(rows, engine="absent", scenario={"place": "local"})
    assert "Measured on absent with 5 followers" in wording.footnote(run)
    assert "the engine's own definition of memory applies" in wording.footnote(run)
    assert "simulated" in wording.network(run)
    assert "writes time out or are rejected" not in " ".join(
        guarantees(make_run, [""], 1, engine="absent")
    )


@pytest.mark.parametrize(
    ("engine", "ack", "is_named"),
    [("valkey", "memory", True), ("mongodb", "fsync", True), ("mongodb", "majority", False)],
)
def test_an_excluded_replica_that_can_acknowledge_is_named(make_run, engine, ack, is_named):
    manifest = {"engine": engine, "ack": ack, "left_out_names": ["backup"]}
    assert ("backup" in guarantees(make_run, ["", ""], 1, **manifest)[0]) is is_named


def test_an_old_run_under_the_owners_setting_claims_no_availability(make_run):
    spec, _ = described("postgres", url="postgresql://app@127.0.0.1/shop", followers=2)
    manifest = {"engine": "postgres", "clusters": [msgspec.to_builtins(spec)]}
    assert "unknown" in guarantees(make_run, ["", ""], 1, **manifest)[1]


@pytest.mark.parametrize("manager", ["", "Patroni"])
def test_durability_is_conditional_if_a_manager_can_lower_k(make_run, manager):
    revealed = {"manager": manager}
    durability, *_ = guarantees(make_run, "ab", 1, engine="postgres", revealed=revealed)
    assert ("does not cover" in durability) is bool(manager)
