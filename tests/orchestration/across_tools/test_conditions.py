"""Every condition of a run, through every command that compares runs."""

import json
import re
from copy import replace
from dataclasses import fields
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import pytest

from orchestration.analysis.links import Link, same_links
from orchestration.config.custom_workload import CustomWorkload
from orchestration.config.scenario import Scenario
from orchestration.decide import compare_engines
from orchestration.decide.advise.sources import joining
from orchestration.decide.compare import drills, rehearsals
from orchestration.decide.compare import results as sweeps
from orchestration.decide.conditions import RunConditions, of_calibration, of_sweep
from orchestration.engines.interface import registry
from orchestration.engines.interface.cluster_fields import manifest_fields, scenario_fields
from orchestration.engines.interface.spec import Attached, ClusterSpec, Local
from orchestration.errors import UsageError
from orchestration.failover.drill.records import DrillPlan
from orchestration.failover.rehearsal.records import RehearsalPlan
from orchestration.latency.measuring.benchmark import resolve
from orchestration.latency.records.run import read_run
from orchestration.report.settings import label_of
from orchestration.system.machine import machine
from tests.orchestration.failover.drill.scripted import Incident, Simulation
from tests.orchestration.failover.rehearsal import simulated as simulated_rehearsal
from tests.orchestration.report import simulated
from tests.orchestration.requests import sweep_request

COMPAT = Path(__file__).parents[2] / "compat"
LINK = Link(((0.0, 1.0), (1.0, 3.0)), zone="a", leader_zone="a")
CLUSTER = ClusterSpec(
    engine="postgres", followers=2, ack="memory", links=(LINK,), delay_model="fifo"
)
EXISTING = Attached("postgresql://db.example/shop")
SHOP = CustomWorkload(
    kind="locust", path="/a/shop.py", digest="a" * 64, init="/a/init.sql", init_digest="c" * 64
)
SCENARIO = resolve(sweep_request(quorums="0-1", rate_per_s=100.0), fresh_seed=1).as_dict()
MACHINE = simulated.manifest()["machine"] | {"cpu_quota": None}


class Change(NamedTuple):
    """Another value for a field of a type, and the condition that it changes; "" for none.

    Attributes:
        given: the fields that both runs have, if the usual ones do not fit.
    """

    source: Any
    field: str
    value: Any
    condition: str
    given: tuple[tuple[str, Any], ...] = ()


def same_name(source, **values):
    return [Change(source, name, value, name) for name, value in values.items()]


def no_condition(source, **values):
    return [Change(source, name, value, "") for name, value in values.items()]


PGBENCH = (("kind", "pgbench"), ("scripts", ("/a/a.sql", "/a/b.sql")))
PLAN = {"users": 3, "spawn_rate": 2.0, "timeout_s": 30.0, "settle_s": 11.0}
REQUIREMENT = {"quantity": "lost", "comparison": "<", "limit": 1, "text": "lost<1"}
CHANGES = [
    *same_name(ClusterSpec, engine="mysql", followers=3, ack="fsync", delay_model="independent"),
    *same_name(ClusterSpec, settings={"synchronous_standbys": "FIRST"}),
    Change(ClusterSpec, "links", (replace(LINK, zone="b"),), "zones"),
    Change(ClusterSpec, "location", EXISTING, "place"),
    Change(Link, "delay_ms", ((0.0, 1.0), (1.0, 4.0)), "delays"),
    Change(Link, "ack_ms", 2.0, "delays"),
    Change(Link, "zone", "b", "zones"),
    *same_name(Link, leader_zone="b"),
    *no_condition(Local, port=9000),
    Change(Attached, "url", "postgresql://other.example/shop", "cluster"),
    *same_name(Attached, replica_names=("a",), quorum_command="PGPASSWORD=hunter2 ./set-k"),
    *no_condition(Attached, follower_urls=("postgresql://replica.example/shop",)),
    *same_name(Scenario, workload="mixed", record_count=7, request_distribution="uniform"),
    *same_name(Scenario, value_bytes=[9, 9], read_share=0.9, read_from="followers"),
    *same_name(Scenario, rate_per_s=7.0, arrivals="poisson", processes=2, is_pinned=True),
    *same_name(Scenario, quorums=[0, 2], trials=9, warmup_s=7.0, duration_s=7.0),
    *same_name(Scenario, total_requests=7, is_quick=True),
    Change(Scenario, "users", 3, "users", (("rate_per_s", None), ("users", 2))),
    Change(Scenario, "workload", "ycsb-c", "operation"),
    Change(Scenario, "acks", ["memory", "fsync"], "ack"),
    Change(Scenario, "custom", msgspec.to_builtins(SHOP), "workload_kind"),
    *no_condition(Scenario, seed=7, name="other", thresholds=["p99<1s"]),
    *same_name(CustomWorkload, host="http://shop.example", init_digest="d" * 64),
    *same_name(CustomWorkload, app="PGPASSWORD=hunter2 ./serve"),
    Change(CustomWorkload, "kind", "sql", "workload_kind"),
    Change(CustomWorkload, "digest", "b" * 64, "workload_digest"),
    Change(CustomWorkload, "arguments", ("--url=db://a:hunter2@b/c",), "workload_options"),
    Change(CustomWorkload, "scripts", ("/a/a.sql@9", "/a/b.sql"), "scripts", PGBENCH),
    Change(CustomWorkload, "scale", 50, "scale", PGBENCH),
    *no_condition(CustomWorkload, path="/b/shop.py", init="/b/init.sql", app_folder="/b"),
    *no_condition(CustomWorkload, loads_leader=True),  # it follows from the file and the host
    *same_name(DrillPlan, engine="mysql", duration_s=60.0, trigger="PGPASSWORD=hunter2 ./kill"),
    *same_name(DrillPlan, **PLAN),
    Change(DrillPlan, "url", "postgresql://app@other.example/shop", "cluster"),
    Change(DrillPlan, "rate_per_s", 21.0, "write_rate"),
    Change(DrillPlan, "times", 2, "trials"),
    Change(DrillPlan, "reader_url", "postgresql://replica.example/shop", "reader"),
    Change(DrillPlan, "workload", None, "workload_kind"),
    *no_condition(DrillPlan, table="quorumeter_drill_00000000", expect="failover"),
    *no_condition(DrillPlan, requirements=[REQUIREMENT]),
    *same_name(RehearsalPlan, app="./other", faults=["crash", "read-only"], fault_s=6.0, **PLAN),
    Change(RehearsalPlan, "k", 2, "quorums"),
    Change(RehearsalPlan, "rate_per_s", 11.0, "write_rate"),
    Change(RehearsalPlan, "workload", replace(SHOP, digest="b" * 64), "workload_digest"),
    *no_condition(RehearsalPlan, requirements=[REQUIREMENT]),
    *same_name("machine", machine_id="1", cpu="other", cores=4, cpu_quota=1.5, memory_gib=1.0),
    *same_name("machine", kernel="Linux 7", python="3.14"),
    *no_condition("machine", physical_cores=1),  # it follows from the CPU and the cores
    *same_name("versions", locust="2.1"),
    *no_condition("versions", quorumeter="9.0"),
    *same_name("manifest", engine_version="PostgreSQL 18.1"),
]
CLUSTER_TYPES = (ClusterSpec, Link, Local, Attached)


def cluster_with(source, values):
    if source is Link:
        return replace(CLUSTER, links=(replace(LINK, **values),))
    if source in {Local, Attached}:
        location = replace(EXISTING if source is Attached else Local(), **values)
        return replace(CLUSTER, location=location)
    return replace(CLUSTER, **values) if source is ClusterSpec else CLUSTER


def header_with(source, values):
    header = {"machine": MACHINE, "versions": {"locust": "2.0"}, "engine_version": "postgres 17.2"}
    if source in header:
        header[source] = header[source] | values
    return header | values if source == "manifest" else header


def write_sweep(folder, scenario, spec, header):
    """Write a run whose trials agree with its settings."""
    facts = {
        "rate": scenario["rate_per_s"],
        "operation": "read" if scenario["workload"] == "ycsb-c" else "write",
        "followers": spec.followers,
        "links": scenario_fields(spec)["links"],
        "delay_model": spec.delay_model,
        **{name: scenario[name] for name in ("users", "warmup_s", "duration_s")},
    }
    rows = [
        row | facts | {"ack": ack, "delay_ms": spec.delay_ms}
        for ack in scenario["acks"]
        for row in simulated.sweep(scenario["quorums"], trials=2, n=2)
    ]
    clusters = msgspec.to_builtins([replace(spec, ack=ack) for ack in scenario["acks"]])
    manifest = header | manifest_fields(spec) | {"scenario": scenario, "clusters": clusters}
    return read_run(simulated.write_run(folder, rows, run=folder.name, **manifest))


def sweep_with(folder, source, values):
    spec = cluster_with(source, values)
    scenario = SCENARIO | scenario_fields(spec) | {"acks": [spec.ack]}
    if source is Scenario:
        scenario |= values
    if source is CustomWorkload:
        scenario |= {"workload": "custom", "custom": msgspec.to_builtins(replace(SHOP, **values))}
    return write_sweep(folder, scenario, spec, header_with(source, values))


def with_plan(folder, source, values):
    path = folder / "manifest.json"
    manifest = json.loads(path.read_bytes()) | header_with(source, values)
    workload = replace(SHOP, **values) if source is CustomWorkload else SHOP
    manifest["plan"] |= {"workload": workload, "users": 10}
    if source in {DrillPlan, RehearsalPlan}:
        manifest["plan"] |= values
    manifest["clusters"] = [cluster_with(source, values)]
    path.write_bytes(msgspec.json.encode(manifest))
    return folder


def drill_with(folder, source, values):
    Simulation([Incident()]).save(folder)
    return with_plan(folder, source, values)


def rehearsal_with(folder, source, values):
    return with_plan(simulated_rehearsal.save(folder, {"crash": None}), source, values)


def of_documents(compare, base, new):
    warnings = compare(base, new, None)[1].warnings
    return [warning.cause for warning in warnings if "differ in their" in warning.cause]


def of_join(base, new):
    try:
        return joining.join([*map(joining.clusters_of_benchmark, (base, new))])[1]
    except UsageError as refusal:
        return [str(refusal)]


class Command(NamedTuple):
    make_run: Any
    sources: tuple[Any, ...]
    free: frozenset[str]
    messages: Any


OF_ANY_RUN = (CustomWorkload, "machine", "versions")
OF_SWEEP = (*OF_ANY_RUN, *CLUSTER_TYPES, Scenario, "manifest")
COMMANDS = {
    "compare": Command(
        sweep_with, OF_SWEEP, sweeps.FREE, lambda *runs: sweeps.compare(*runs).differences
    ),
    "compare drills": Command(
        drill_with,
        (*OF_ANY_RUN, DrillPlan, "manifest"),
        drills.FREE,
        partial(of_documents, drills.compare),
    ),
    "compare rehearsals": Command(
        rehearsal_with,
        (*OF_ANY_RUN, *CLUSTER_TYPES[:3], RehearsalPlan),
        rehearsals.FREE,
        partial(of_documents, rehearsals.compare),
    ),
    "compare-engines": Command(
        sweep_with,
        OF_SWEEP,
        compare_engines.FREE,
        lambda *runs: compare_engines.compare_engines(runs).warnings,
    ),
    "advise": Command(sweep_with, OF_SWEEP, joining.FREE, of_join),
}
LABELS = {
    each.name: each.metadata["label"] or label_of(each.name) for each in fields(RunConditions)
}
# Without identifiers, two clusters are only known to have different addresses.
LABELS["cluster"] = "address"


def field_names(source):
    return getattr(source, "__struct_fields__", None) or [each.name for each in fields(source)]


@pytest.mark.parametrize(
    "source", [*CLUSTER_TYPES, Scenario, CustomWorkload, DrillPlan, RehearsalPlan, "machine"]
)
def test_every_setting_is_classified(source):
    """Add a new field to `RunConditions` and to CHANGES, or to CHANGES as no condition."""
    names = machine() if source == "machine" else field_names(source)
    classified = {change.field for change in CHANGES if change.source == source}
    assert classified == {*names} - ({"cluster"} if source is Scenario else set())


def test_every_condition_has_a_change_and_every_free_name_is_a_condition():
    assert {change.condition for change in CHANGES} - {""} == LABELS.keys()
    assert all(command.free <= LABELS.keys() for command in COMMANDS.values())


@pytest.mark.parametrize(
    ("name", "change"),
    [
        pytest.param(name, change, id=f"{name}-{change.field}-{change.condition}")
        for name, command in COMMANDS.items()
        for change in CHANGES
        if change.source in command.sources
        # The advice uses only one level of a sweep that has several.
        and not (name.startswith("advise") and change.field == "acks")
    ],
)
@pytest.mark.extended
def test_condition_is_named_unless_it_is_free_or_unknown(tmp_path, monkeypatch, name, change):
    command, given = COMMANDS[name], dict(change.given)
    base = command.make_run(tmp_path / "base", change.source, given)
    new = command.make_run(tmp_path / "new", change.source, given | {change.field: change.value})

    def is_named():
        text = " ".join(command.messages(base, new))
        assert "hunter2" not in text
        if not change.condition:
            return bool(text)
        return bool(re.search(rf"(?<![\w-]){re.escape(LABELS[change.condition])}(?![\w=])", text))

    assert is_named() == (change.condition not in {"", *command.free})
    if change.condition:
        differences, lacking = RunConditions.differences, {change.condition: None}
        monkeypatch.setattr(
            RunConditions,
            "differences",
            lambda ours, theirs, free: differences(replace(ours, **lacking), theirs, free),
        )
        assert not is_named()


@pytest.mark.parametrize("name", [name for name in COMMANDS if "drills" not in name])
def test_run_that_recorded_little_differs_from_none(tmp_path, name):
    command = COMMANDS[name]
    old, new = (command.make_run(tmp_path / age, "", {}) for age in ("old", "new"))
    path = tmp_path / "old" / "manifest.json"
    manifest = json.loads(path.read_bytes())
    # Early versions stored only the name of an existing server.
    manifest |= {"scenario": {}, "machine": {}, "versions": {}, "engine_version": "postgres"}
    path.write_text(json.dumps(manifest), encoding="utf-8")
    old = old if isinstance(old, Path) else read_run(path.parent)
    assert command.messages(old, new) == command.messages(new, old) == []


def test_equal_sweeps_of_two_released_versions_do_not_differ():
    old, newer = (
        of_sweep(read_run(next((COMPAT / version / "finished" / "writes").glob("2*"))))
        for version in ("7f12491", "af77791e")
    )
    of_the_machine = {"machine_id", "cpu", "cores", "cpu_quota", "memory_gib", "kernel"}
    assert old.differences(newer, of_the_machine | {"python", "locust"}) == []


def test_calibration_has_the_conditions_of_its_own_run(tmp_path):
    run = sweep_with(tmp_path, "", {})
    assert of_calibration(run.manifest.scenario).differences(of_sweep(run), ()) == []
    changed = of_calibration(run.manifest.scenario | {"followers": 3, "trials": 9})
    assert [each.name for each in changed.differences(of_sweep(run), ())] == ["followers", "trials"]
    assert of_calibration({"trials": 3, "acks": [], "followers": "many"}) == RunConditions()


def test_cluster_on_this_machine_may_have_another_port(tmp_path):
    base, new = (
        sweep_with(tmp_path / str(port), Attached, {"url": f"postgresql://127.0.0.1:{port}/db"})
        for port in (5432, 5433)
    )
    assert sweeps.compare(base, new).differences == []


def test_search_is_compared_with_the_sweep_also_beside_a_chaos_run(tmp_path):
    chaos = joining.RunClusters("chaos", (CLUSTER,), is_chaos=True)
    runs = (
        sweep_with(tmp_path / str(size), Scenario, {"value_bytes": [size, size]}) for size in (1, 2)
    )
    _, (warning,) = joining.join([chaos, *map(joining.clusters_of_benchmark, runs)])
    assert "value size" in warning


@pytest.mark.usefixtures("as_if_installed")
@pytest.mark.parametrize(
    "options",
    [{}, {"followers": 4, "quorums": "0-1"}, {"links": same_links(1, (1.0, 3.0))}],
    ids=str,
)
def test_sweeps_that_compare_engines_plans_are_comparable(tmp_path, options):
    plan = compare_engines.EnginesOptions(
        request=sweep_request(**options), engines=None, seed=1, out=tmp_path
    )
    requests = compare_engines._with_one_delay_model(
        {name: plan.sweep_of(name) for name in registry.ENGINES}
    )
    scenarios = {name: resolve(request, fresh_seed=0) for name, request in requests.items()}
    runs = [
        write_sweep(
            tmp_path / name, scenario.as_dict(), scenario.cluster, {"engine_version": f"{n}.0"}
        )
        for n, (name, scenario) in enumerate(scenarios.items())
    ]
    assert compare_engines.compare_engines(runs).warnings == []


def test_delay_of_acknowledgments_is_stated_apart_from_that_of_writes():
    ours, theirs = (RunConditions().with_cluster(cluster_with(Link, {"ack_ms": n})) for n in (2, 0))
    (difference,) = ours.differences(theirs, ())
    assert difference.values == ("1 to 3 ms plus 2 ms per acknowledgment", "1 to 3 ms")
