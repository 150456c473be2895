"""Runs of earlier versions are brought to the current format as they are read."""

import json
import shutil
from datetime import UTC, datetime
from pathlib import Path

import msgspec
import pytest

from orchestration.cli.main import cli
from orchestration.config.links import parse_links
from orchestration.failover.chaos.plan import make_plan
from orchestration.runner.lifecycle import ActiveRun
from orchestration.runner.run_types import run_type_of
from orchestration.runs.folder import read_stored_manifest, trials_path
from orchestration.runs.manifest import read_manifest
from orchestration.runs.migration import FORMAT
from orchestration.runs.migration.manifests import migrate_manifest, migrate_scenario
from orchestration.runs.migration.records import migrate_fault, migrate_round, migrate_trial
from orchestration.runs.migration.results import (
    migrate_noise_floor,
    migrate_perf_summary,
    migrate_summary,
)
from tests.orchestration.requests import chaos_request

COMPAT = Path(__file__).parents[2] / "compat"
ARCHIVES = [
    path for path in COMPAT.glob("*/*.zip") if path.stem not in {"data", "kv_app", "engines"}
]
STORED = sorted([*(path.parent for path in COMPAT.rglob("manifest.json")), *ARCHIVES])
RECORDS = {
    "cells.jsonl": migrate_trial,
    "trials.jsonl": migrate_trial,
    "set_aside.jsonl": migrate_trial,
    "rounds.jsonl": migrate_round,
}


def contents(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


@pytest.fixture(params=STORED, ids=lambda path: path.relative_to(COMPAT).as_posix())
def stored(request, tmp_path):
    if request.param.is_dir():
        return Path(shutil.copytree(request.param, tmp_path / "run"))
    shutil.unpack_archive(request.param, tmp_path / "run")
    return tmp_path / "run"


def test_stored_run_opens_and_stays_as_it_is(stored):
    before = contents(stored)
    run_type = run_type_of(stored)
    assert run_type.summarise(run_type.read(stored))
    assert contents(stored) == before


def test_second_migration_changes_nothing(stored):
    manifest = read_manifest(stored)
    assert migrate_manifest(manifest) == manifest
    for name, migrate in RECORDS.items():
        for path in stored.glob(name):
            for record in map(json.loads, path.read_bytes().splitlines()):
                once = migrate(record, manifest)
                assert migrate(once, manifest) == once


def test_new_run_has_the_current_format_and_needs_no_step(tmp_path):
    run = ActiveRun.create(tmp_path, run_type="drill", clusters=[], details={"durability": "w=1"})
    run.record()
    manifest = read_stored_manifest(run.folder.path)
    assert manifest["format"] == FORMAT
    assert read_manifest(run.folder.path) == manifest
    record = {"seen": 1, "k": 0, "fault": "crash", "drill": {}}
    for migrate in (migrate_trial, migrate_round, migrate_fault):
        assert migrate(record, manifest) == record


def test_resumed_run_keeps_its_format_and_its_fields(tmp_path):
    """Otherwise its old records would no longer be migrated."""
    run = ActiveRun.create(tmp_path, run_type="drill", clusters=[], details={"durability": "w=1"})
    del run.manifest["format"]
    run.record()
    for reopened in (ActiveRun.reopen(run.folder.path), ActiveRun.load(run.folder.path)):
        reopened.record(finished_at=datetime.now(UTC))
        assert not {"format", "client_setting"} & read_stored_manifest(run.folder.path).keys()
    assert read_manifest(run.folder.path)["client_setting"] == "w=1"


@pytest.mark.parametrize(
    ("scenario", "today"),
    [
        ({"engine": "local"}, {"engine": "local", "place": "local", "acks": ["memory"]}),
        (
            {"engine": "local", "durable": True},
            {"engine": "local", "place": "local", "acks": ["fsync"]},
        ),
        ({"engine": "attached"}, {"engine": "attached", "place": "attached", "acks": [""]}),
        (
            {"keys": 10, "key_choice": "hotset", "total_writes": None},
            {"record_count": 10, "request_distribution": "hotspot", "total_requests": None},
        ),
        ({"keys": 1, "record_count": 2}, {"record_count": 2}),
    ],
)
def test_scenario_gets_its_current_names_and_implied_settings(scenario, today):
    assert migrate_scenario(scenario) == today


@pytest.mark.parametrize(
    ("typed", "today"),
    [
        ("sweep --keys=50", "sweep --record-count=50"),
        ("sweep --key-choice hotset", "sweep --request-distribution hotspot"),
        ("sweep --key-choice=hotset", "sweep --request-distribution=hotspot"),
        ("sweep --durable --label hotset", "sweep --durable --label hotset"),
        ("saturate --durable", "saturate --ack=fsync"),
        ("chaos --further 1 --aimed", "chaos --follower-failures 1 --after-ack"),
    ],
)
def test_stored_command_can_be_repeated(typed, today):
    _, name, *arguments = migrate_manifest({"command": ["quorumeter", *typed.split()]})["command"]
    assert [name, *arguments] == today.split()
    assert cli.commands[name].make_context(name, arguments).params


@pytest.mark.parametrize(
    ("typed", "cluster", "added"),
    [
        ("sweep --engine postgres", ("postgres", 5, "memory"), "--ack memory --followers 5"),
        ("chaos --engine=mysql --followers=5", ("mysql", 5, "memory"), "--ack memory"),
        ("saturate --engine mariadb --ack on", ("mariadb", 5, "fsync"), "--followers 5"),
        ("rehearse --scenario shop.toml", ("postgres", 2, "memory"), "--ack memory"),
        ("sweep --engine valkey", ("valkey", 5, "memory"), "--followers 5"),
        ("sweep --engine nats", ("nats", 4, "memory"), ""),
        ("sweep", ("kv", 5, "memory"), ""),
        ("compare-engines", ("postgres", 2, "memory"), ""),
    ],
)
def test_stored_command_names_the_defaults_that_have_changed(typed, cluster, added):
    described = dict(zip(("engine", "followers", "ack"), cluster, strict=True))
    stored = {"command": ["quorumeter", *typed.split()], "clusters": [described]}
    assert migrate_manifest(stored)["command"][1:] == [*typed.split(), *added.split()]


def test_stored_command_of_an_application_keeps_its_quorums():
    stored = {
        "command": ["quorumeter", "sweep", "--app=./serve", "--engine=postgres", "--ack=on"],
        "clusters": [{"engine": "postgres", "followers": 2, "ack": "fsync"}],
        "scenario": {"custom": {"app": "./serve"}, "quorums": [0, 1, 2]},
    }
    assert migrate_manifest(stored)["command"] == [*stored["command"], "--k", "0,1,2"]


@pytest.mark.parametrize(
    "manifest", [{"scenario": 5}, {"attach": 5}, {"kind": "chaos"}, {"kind": "chaos", "plan": []}]
)
def test_damaged_manifest_is_refused_as_one_of_the_current_format_is(manifest):
    with pytest.raises(msgspec.ValidationError):
        migrate_manifest(manifest)


@pytest.mark.parametrize("migrate", [migrate_trial, migrate_round, migrate_fault])
@pytest.mark.parametrize("record", [5, None, [], {}, {"drill": 5, "reason": 5}])
def test_invalid_record_is_left_to_its_reader(migrate, record):
    assert migrate(record, {}) == record


def test_trials_stay_in_the_file_that_a_run_has(tmp_path):
    assert trials_path(tmp_path).name == "trials.jsonl"
    (tmp_path / "cells.jsonl").touch()
    assert trials_path(tmp_path).name == "cells.jsonl"
    (tmp_path / "trials.jsonl").touch()
    assert trials_path(tmp_path).name == "trials.jsonl"


def migrated_round(k, fault="crash", **request):
    plan = make_plan(chaos_request(**request), fresh_seed=1)
    manifest = migrate_manifest({"kind": "chaos", "plan": plan.as_dict()})
    return migrate_round({"k": k, "fault": fault}, manifest), plan


@pytest.mark.parametrize(("k", "is_forced"), [(0, True), (1, False)])
def test_promotion_at_k_0_counts_as_forced(k, is_forced):
    assert migrated_round(k)[0]["is_refused"] is is_forced


@pytest.mark.parametrize("fault", ["crash", "zone", "silent-follower"])
@pytest.mark.parametrize("k", range(5))
def test_writes_were_blocked_with_fewer_than_k_followers(k, fault):
    links = parse_links("a=1,b=1,b=1,c=1", "--delay")
    request = {"links": links, "further": 1, "quorums": "1"}
    round_, plan = migrated_round(k, fault, engine="postgres", **request)
    assert round_["is_blocked"] is (plan.followers_left(fault) < k)
    # The built-in store lowered k at a promotion.
    assert migrated_round(k, fault, **request)[0]["is_blocked"] is False


@pytest.mark.parametrize(("losing", "is_expected"), [({0}, True), ({1}, False), (set(), False)])
def test_summary_says_whether_only_a_k_that_was_too_small_lost_data(losing, is_expected):
    goods = [{"k": k, "verdict": "violated" if k in losing else "valid"} for k in (0, 1)]
    summary = migrate_summary({"goods": goods, "most_taken": 0})
    assert summary["is_loss_expected"] is is_expected
    assert migrate_summary(summary) == summary


@pytest.mark.parametrize("path", sorted(COMPAT.glob("*/calibrated/noise_floor.json")))
def test_only_the_first_noise_floor_is_an_upper_bound(path):
    floor = migrate_noise_floor(json.loads(path.read_bytes()))
    assert (floor["schema"], "is_upper_bound" in floor) == (3, "b25db94" in path.parts)
    assert migrate_noise_floor(floor) == floor


@pytest.mark.parametrize(
    ("results", "workload"),
    [
        ([{"quorum": 2, "keys_after_waiting": []}], "seed"),
        ([{"quorum": k} for k in range(1, 6)], "seed"),
        ([{"quorum": k} for k in range(6)], None),
    ],
)
def test_summary_of_a_lab_is_recognized_without_its_workload(results, workload):
    assert migrate_perf_summary({"results": results})["workload"] == workload
