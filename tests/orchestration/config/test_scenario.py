"""The description of a sweep, and the order of its trials."""

import itertools
import json
from collections import Counter
from copy import replace
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.analysis.links import same_links
from orchestration.config.custom_workload import CustomWorkload
from orchestration.config.scenario import (
    QUORUM_COMMAND_S,
    PlannedTrial,
    Scenario,
    burn_ins,
    expected_duration_s,
    expected_loading_s,
    expected_trial_s,
    plan,
    records_bytes,
    written_bytes,
)
from orchestration.engines.interface.spec import Attached, ClusterSpec
from orchestration.errors import UsageError

SCENARIO = Scenario(
    workload="writes",
    cluster=ClusterSpec(engine="kv", followers=5, ack="memory", links=same_links(1, (0.0, 100.0))),
    quorums=(0, 1, 2, 3, 4, 5),
    trials=3,
    warmup_s=1.0,
    duration_s=4.0,
    rate_per_s=100.0,
    users=None,
    total_requests=None,
    record_count=None,
    seed=1,
)
EXISTING = ClusterSpec(engine="kv", location=Attached("http://127.0.0.1:1"), followers=5)


@given(
    trials=st.integers(1, 6),
    quorums=st.sets(st.integers(0, 5), min_size=1),
    acks=st.sampled_from([("memory",), ("fsync",), ("memory", "fsync")]),
    seed=st.integers(0, 2**32 - 1),
)
def test_plan_of_any_scenario_has_complete_blocks(trials, quorums, acks, seed):
    """Every block holds every k once with every ack, and blocks follow one another."""
    ordered = tuple(sorted(quorums))
    cells = plan(replace(SCENARIO, trials=trials, quorums=ordered, acks=acks, seed=seed))
    assert [cell.block for cell in cells] == sorted(cell.block for cell in cells)
    counted = Counter((cell.block, cell.k, cell.ack) for cell in cells)
    assert counted == Counter(itertools.product(range(trials), ordered, acks))
    assert len({cell.folder for cell in cells}) == len(cells)


def test_trials_at_different_rates_have_folders_of_their_own():
    """Those of one k and block are told apart by their rate only."""
    cells = [PlannedTrial(0, 1, 7, "fsync", rate) for rate in (None, 100.0, 150.0, 150.5)]
    assert [cell.folder for cell in cells] == [
        "block0-k1-fsync",
        "block0-k1-fsync-rate100",
        "block0-k1-fsync-rate150",
        "block0-k1-fsync-rate150.5",
    ]


def test_plan_of_the_same_seed_is_the_same():
    """A recorded seed repeats the order."""
    assert plan(SCENARIO) == plan(replace(SCENARIO))


def test_plan_depends_on_the_seed():
    """Orders are shuffled: among some seeds there are many orders."""
    orders = {tuple(c.k for c in plan(replace(SCENARIO, seed=seed))) for seed in range(20)}
    assert len(orders) == 20


def test_trials_of_one_block_share_their_seed_and_blocks_differ():
    """Within a block all k see the same arrivals, so that differences are paired."""
    seeds = {(cell.block, cell.seed) for cell in plan(SCENARIO)}
    assert len(seeds) == 3
    assert len({seed for _, seed in seeds}) == 3


@pytest.mark.parametrize(
    ("changes", "name"),
    [
        ({"trials": 0}, "--trials"),
        ({"warmup_s": -1.0}, "--warmup"),
        ({"duration_s": 0.0}, "--duration"),
        ({"duration_s": None}, "--duration"),
        ({"rate_per_s": 0.0}, "--rate"),
        ({"rate_per_s": None}, "--rate"),
        ({"users": 5}, "--users"),
        ({"rate_per_s": None, "users": 0}, "--users"),
        ({"quorums": ()}, "--k"),
        ({"quorums": (6,)}, "--k"),
        ({"quorums": (-1,)}, "--k"),
        ({"seed": -1}, "--seed"),
        ({"total_requests": 0}, "TOTAL_WRITES"),
        ({"record_count": 0}, "--record-count"),
        ({"value_bytes": (10, 64)}, "--value-bytes"),
        ({"read_share": 1.5}, "--read-share"),
        ({"processes": 0}, "--processes"),
        ({"rate_per_s": None, "users": 1, "processes": 2}, "--users"),
        (
            {
                "cluster": SCENARIO.cluster.with_followers(0),
                "quorums": (0,),
                "read_from": "followers",
            },
            "--read-from",
        ),
        ({"thresholds": ("p99 <",)}, "--threshold"),
        ({"quorums": (0, 3), "thresholds": ("p99 < 5ms at k=1,2",)}, "p99 < 5ms at k=1-2"),
        ({"thresholds": ("p99 of read < 5ms",)}, "writes workload does not have. Use write"),
        ({"cluster": EXISTING, "acks": ("",), "is_pinned": True}, "--pin"),
        (
            {
                "cluster": replace(SCENARIO.cluster, engine="etcd"),
                "acks": ("fsync",),
                "is_quick": True,
            },
            "only with the built-in store",
        ),
        ({"rate_per_s": None, "users": 5, "is_quick": True}, "--quick requires a fixed --rate"),
        (
            {"cluster": EXISTING, "acks": ("",), "quorums": (1,), "is_quick": True},
            "Add 0 to --k",
        ),
    ],
)
def test_a_bad_setting_is_refused_by_its_name(changes, name):
    """No scenario exists that cannot be run, and the refusal names the option."""
    with pytest.raises(UsageError, match=name):
        replace(SCENARIO, **changes)


def test_burn_in_of_a_long_trial_is_short():
    long = replace(SCENARIO, trials=1, quorums=(1,), duration_s=100.0)
    assert [trial.duration_s for trial in burn_ins(long)] == [10]
    assert 110 < expected_duration_s(long) < 130


def test_burn_in_has_the_largest_k_and_needs_a_warm_up():
    """One for each kind of cluster."""
    assert [trial.k for trial in burn_ins(SCENARIO)] == [5]
    assert burn_ins(replace(SCENARIO, warmup_s=0.0)) == ()


def test_expected_duration_holds_every_trial():
    """The estimate is at least the time that the trials themselves take."""
    assert expected_duration_s(SCENARIO) > 18 * 5


def test_expected_trial_of_counted_writes_grows_with_k():
    """A closed loop of 100 writes, 10 at a time, takes ten quorum waits."""
    seed_like = replace(
        SCENARIO,
        duration_s=None,
        rate_per_s=None,
        users=10,
        total_requests=100,
        warmup_s=0.0,
        cluster=replace(SCENARIO.cluster, links=same_links(1, (0.0, 1_000.0))),
    )
    assert expected_trial_s(seed_like, 3) == pytest.approx(10 * 0.5 + 1.0)
    assert expected_trial_s(seed_like, 5) > expected_trial_s(seed_like, 1)


@pytest.mark.parametrize(("duration_s", "expected_s"), [(None, 101), (200.0, 101), (20.0, 21)])
def test_counted_requests_of_an_open_loop_take_as_long_as_their_arrivals(duration_s, expected_s):
    counted = replace(SCENARIO, rate_per_s=10.0, total_requests=1_000, duration_s=duration_s)
    assert expected_trial_s(counted, 0) == expected_trial_s(counted, 5) == expected_s


def test_records_are_counted_on_the_cluster_of_each_size():
    etcd = ClusterSpec(engine="etcd", followers=4, ack="fsync")
    five = replace(SCENARIO, workload="ycsb-a", cluster=etcd, quorums=(2,), acks=("fsync",))
    sizes = replace(five, quorums=(0, 1, 2))
    assert records_bytes(sizes) == records_bytes(five) * (1 + 3 + 5) / 5
    assert expected_loading_s(sizes) == 3 * expected_loading_s(five)


def test_written_bytes_hold_all_values_of_all_trials():
    """By rate and time, by number, and those written before."""
    large = replace(SCENARIO, value_bytes=(10**6, 10**6))
    trials_bytes = 18 * 500 * 10**6
    assert trials_bytes < written_bytes(large) < 1.5 * trials_bytes
    fewer = replace(large, total_requests=50)
    assert written_bytes(fewer) == pytest.approx(written_bytes(large) / 10)
    filled = replace(fewer, workload="ycsb-a", record_count=1_000)
    assert written_bytes(filled) - written_bytes(fewer) == pytest.approx(10**9, rel=0.01)


def test_settings_as_json_hold_every_field():
    """The manifest has the whole scenario."""
    assert SCENARIO.as_dict()["quorums"] == [0, 1, 2, 3, 4, 5]
    of_cluster = {"engine", "place", "followers", "delay_ms", "links", "delay_model", "settings"}
    own = Scenario.__dataclass_fields__.keys() - {"cluster"}
    assert SCENARIO.as_dict().keys() == own | of_cluster


def test_a_scenario_comes_back_from_its_json():
    """A run that was stopped is resumed by what its manifest says."""
    odd = replace(
        SCENARIO, acks=("memory", "fsync"), value_bytes=(64, 99), thresholds=("p99 < 1s",)
    )
    for scenario in (SCENARIO, odd):
        stored = json.loads(json.dumps(scenario.as_dict()))
        assert Scenario.from_dict(stored, scenario.cluster) == scenario


def test_the_expected_duration_includes_each_run_of_the_quorum_command():
    plain = replace(SCENARIO, cluster=EXISTING, acks=("",))
    location = Attached("http://127.0.0.1:1", quorum_command="./set-k")
    managed = replace(plain, cluster=replace(EXISTING, location=location))
    ks = [None, max(managed.quorums), *(trial.k for trial in plan(managed)), None]
    changes = sum(before != after for before, after in pairwise(ks))
    added_s = expected_duration_s(managed) - expected_duration_s(plain)
    assert added_s == pytest.approx(changes * QUORUM_COMMAND_S)


def test_quorum_command_needs_an_application_if_clients_choose_k():
    location = Attached("redis://127.0.0.1:1", quorum_command="true")
    with pytest.raises(UsageError, match="--set-quorum reconfigures your application"):
        replace(SCENARIO, cluster=ClusterSpec(engine="redis", location=location, followers=5))


def test_own_transactions_have_no_built_in_operations_and_no_known_size():
    scenario = replace(
        SCENARIO, workload="custom", custom=CustomWorkload(kind="sql", path="shop.py")
    )
    assert written_bytes(scenario) == 0
    assert replace(scenario, thresholds=("p99 < 5ms",)).thresholds
    with pytest.raises(UsageError, match="an operation of the built-in workloads"):
        replace(scenario, thresholds=("p99 of write < 5ms",))


def test_application_that_a_quorum_command_reconfigures_is_accepted():
    location = Attached("redis://127.0.0.1:1", quorum_command="true")
    cluster = ClusterSpec(engine="redis", location=location, followers=5)
    custom = CustomWorkload(kind="locust", path="shop.py", host="http://127.0.0.1:2")
    closed_loop = replace(SCENARIO, rate_per_s=None, users=2)
    assert replace(closed_loop, workload="custom", custom=custom, cluster=cluster).custom == custom
