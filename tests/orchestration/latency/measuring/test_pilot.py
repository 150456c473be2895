"""A sweep without a rate, on a simulated load generator."""

import json
import re
from copy import replace

import pytest

from orchestration.analysis.links import same_links
from orchestration.cli.main import run as run_command
from orchestration.config.request import to_scenario
from orchestration.config.scenario import BURN_IN
from orchestration.failover.chaos.pilot import choose_rate
from orchestration.latency.measuring.measurement import Measurement
from orchestration.latency.measuring.pilot import (
    at_rate,
    describe_choice,
    planned_pilot,
    probes_of,
    rates_of,
    strain_of,
)
from orchestration.latency.measuring.progress import TrialProgress
from orchestration.latency.records.run import MachineUse, TrialLatency, TrialRow, read_run
from orchestration.latency.sweep import command
from orchestration.latency.sweep.schedule import in_plan_order
from orchestration.runs.pilot import Pilot
from orchestration.system.interrupt import Interrupted, SignalGuard
from orchestration.workload.locust import load_plan
from tests.orchestration.latency.sweep.faked import FakeCluster, good_result
from tests.orchestration.requests import sweep_request
from tests.orchestration.stand_ins import group_of

SMALL = {"followers": 1, "trials": 1}


def measure(benchmark, capacity_per_s, stop_at=None):
    """Run a sweep on a cluster that drops requests above a rate; return the loads it got."""
    scenario, loads = benchmark.scenario, []

    def run_trial(trial, *_):
        if len(loads) == stop_at:
            raise Interrupted(2)
        load = load_plan(scenario, trial)
        loads.append((trial.k, load.rate_per_s, load.duration_s))
        return replace(good_result(), dropped=int(load.rate_per_s > capacity_per_s))

    clusters = group_of({scenario.clusters()[0]: FakeCluster()})
    Measurement(
        scenario,
        benchmark.run,
        clusters,
        run_trial=run_trial,
        progress=TrialProgress(),
        done=benchmark.done,
    ).execute(in_plan_order)
    return loads


def started(tmp_path, **options):
    return command.start(sweep_request(out=tmp_path, **SMALL | options), fresh_seed=1)


def test_a_fast_machine_keeps_the_default_for_one_short_trial(tmp_path):
    benchmark = started(tmp_path)
    loads = measure(benchmark, 1_000)
    assert loads[:2] == [(1, 260, 4), (0, 260, 2)]
    assert sorted(loads[2:]) == [(0, 260, 4), (1, 260, 4)]
    run = read_run(benchmark.run.folder.path)
    assert run.manifest.pilot == Pilot(default_rate_per_s=260, rate_per_s=260, may_lengthen=True)


@pytest.mark.parametrize(("given_s", "duration_s"), [(None, 8), (3.0, 3)])
def test_a_slow_machine_is_measured_at_a_lower_rate(tmp_path, given_s, duration_s):
    benchmark = started(tmp_path, duration_s=given_s)
    loads = measure(benchmark, 200)
    assert sorted(loads[-2:]) == [(0, 130, duration_s), (1, 130, duration_s)]
    run = read_run(benchmark.run.folder.path)
    assert [(row.rate, row.duration_s, row.status) for row in run.rows] == [
        (130, duration_s, "ok")
    ] * 2
    assert [(row.attempt, row.rate) for row in run.set_aside] == [
        (BURN_IN, rate) for rate in (260, 260, 130, 130)
    ]
    assert run.manifest.scenario["rate_per_s"] == 130


@pytest.mark.parametrize(("capacity_per_s", "is_advised"), [(1, True), (200, False)])
def test_a_pilot_that_finds_no_rate_suggests_a_delay_at_once(
    tmp_path, monkeypatch, capacity_per_s, is_advised
):
    said, info = [], FakeCluster().info()._replace(delay_ms=(0.0, 0.0))
    monkeypatch.setattr(FakeCluster, "info", lambda _: info)
    monkeypatch.setattr("orchestration.latency.measuring.pilot.machine", lambda: {"cores": 2})
    monkeypatch.setattr(TrialProgress, "say", lambda _, text, **__: said.append(text))
    measure(started(tmp_path, links=same_links(1, (0.0, 0.0))), capacity_per_s)
    assert any("add:\n  --delay" in text for text in said) == is_advised


@pytest.mark.parametrize(("stop_at", "rate_per_s"), [(1, 260), (5, 130)])
def test_resuming_repeats_only_an_unfinished_pilot(tmp_path, stop_at, rate_per_s):
    benchmark = started(tmp_path)
    measure(benchmark, 200, stop_at)
    measure(command.open_run(benchmark.run.folder.path), 1_000)
    assert [row.rate for row in read_run(benchmark.run.folder.path).rows] == [rate_per_s] * 2


@pytest.mark.parametrize(
    ("delays", "pilots", "sweeps"),
    [
        pytest.param(("independent", "fifo"), 2, 3, id="the second cluster is slower"),
        pytest.param(("fifo", "independent"), 2, 2, id="the first cluster is slower"),
        pytest.param(("fifo", "fifo"), 1, 2, id="a calibration"),
    ],
)
def test_a_series_of_sweeps_ends_with_one_load(tmp_path, monkeypatch, delays, pilots, sweeps):
    measured = []

    def run_benchmark(benchmark, *_):
        is_slow = benchmark.scenario.cluster.delay_model == "fifo"
        measured.append(measure(benchmark, 200 if is_slow else 1_000))
        return 0

    monkeypatch.setattr(command, "run_benchmark", run_benchmark)
    requests = {
        f"Sweep {number}": sweep_request(out=tmp_path, delay_model=model, **SMALL)
        for number, model in enumerate(delays)
    }
    folders, _ = command.sweep_all(requests, SignalGuard(), ends_at=(), is_quiet=True)
    runs = [read_run(folder) for folder in folders]
    assert [(row.rate, row.duration_s) for run in runs for row in run.rows] == [(130, 8)] * 4
    assert all(run.manifest.pilot.is_lowered for run in runs)
    assert (sum(len(loads) > 3 for loads in measured), len(measured)) == (pilots, sweeps)


@pytest.mark.parametrize(
    "options",
    [{"rate_per_s": 260.0}, {"users": 4}, {"duration_s": 1.0}, {"thresholds": ("p50 < 1s",)}],
)
def test_some_sweeps_have_no_pilot(options):
    request = sweep_request(**options)
    assert planned_pilot(request, to_scenario(request, fresh_seed=1)) is None


@pytest.mark.parametrize(
    ("options", "probes"),
    [
        ({}, [(5, "memory"), (0, "memory")]),
        ({"quorums": "2"}, [(2, "memory")]),
        ({"is_quick": True}, [(0, "memory")]),
        ({"acks": ("memory", "fsync")}, [(k, ack) for k in (0, 5) for ack in ("memory", "fsync")]),
        ({"engine": "etcd", "sizes": "1,3,5"}, [(k, "fsync") for k in range(3)]),
    ],
)
def test_the_extremes_of_each_cluster_are_probed(options, probes):
    trials = probes_of(to_scenario(sweep_request(**options), fresh_seed=1))
    assert sorted((trial.k, trial.ack) for trial in trials) == sorted(probes)


def test_lower_rates_have_the_documented_durations_and_name_their_cost():
    request = sweep_request()
    scenario = to_scenario(request, fresh_seed=1)
    pilots = [
        Pilot(default_rate_per_s=260, rate_per_s=rate, may_lengthen=True)
        for rate in rates_of(scenario, planned_pilot(request, scenario))
    ]
    loads = [(pilot.rate_per_s, at_rate(scenario, pilot).duration_s) for pilot in pilots]
    assert loads == [(260, 4), (130, 4), (60, 4), (25, 9), (10, 5)]
    sentence = describe_choice(at_rate(scenario, pilots[4]), pilots[4])
    assert "too short for p99" in sentence
    rate, duration = re.search(r"--rate (\d+) --duration (\d+)s", sentence).groups()
    assert int(rate) * int(duration) * scenario.trials > 1_000


def test_no_rate_is_too_low_for_a_median():
    request = sweep_request(workload="ycsb-b")  # 5% of its requests are writes
    scenario = to_scenario(request, fresh_seed=1)
    assert rates_of(scenario, planned_pilot(request, scenario)) == [260, 130, 60, 25]


LAGGING = {"response_ms": TrialLatency(p50=1.0), "service_ms": TrialLatency(p50=0.6)}


@pytest.mark.parametrize(
    ("fields", "strain"),
    [
        ({"contention_share": 0.1}, 0.5),
        (LAGGING | {"machine": MachineUse(busy=0.9)}, 2.0),
        (LAGGING | {"machine": MachineUse(busy=0.1)}, 0.0),
        ({"status": "invalid", "reason_code": "many_errors"}, float("inf")),
        ({"status": "invalid", "reason_code": "replicas_differ"}, 0.0),
    ],
)
def test_only_what_a_lower_rate_can_cure_is_strain(fields, strain):
    row = TrialRow(scenario="writes", k=0, block=0, followers=1, **fields)
    assert strain_of(row) == pytest.approx(strain)


@pytest.mark.parametrize(
    ("cores_per_request", "rate"),
    [(0.0003, 1_000), (0.00079, 1_000), (0.00081, 500), (0.01, 50), (1.0, 25)],
)
def test_chaos_leaves_a_fifth_of_the_cores_idle(cores_per_request, rate):
    assert choose_rate(1_000.0, lambda at: min(at * cores_per_request, 1.0)).rate_per_s == rate


@pytest.mark.parametrize("name", ["sweep", "chaos", "calibrate", "compare-engines"])
def test_a_dry_run_announces_the_pilot(capsys, name):
    for options, is_announced in ([], True), (["--rate", "100"], False):
        assert run_command([name, "--dry-run", *options]) == 0
        assert ("a pilot will lower" in " ".join(capsys.readouterr().out.split())) is is_announced


def test_a_dry_run_has_the_pilot_in_json(capsys):
    assert run_command(["chaos", "--dry-run", "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["pilot"]["default_rate_per_s"] == 1_000


@pytest.mark.parametrize(
    ("added_ms", "is_harmless"),
    [([17, 83], True), ([0.5, 83], False), ([4, 5], False), ([-17], False)],
)
def test_a_distortion_that_changes_no_difference_is_no_strain(added_ms, is_harmless):
    busy = {"status": "machine-bound", "contention_share": 0.6, "response_ms": TrialLatency(2.0)}
    row = TrialRow(scenario="writes", k=0, block=0, followers=5, samples=500, **busy)
    assert (strain_of(row, added_ms) < 1) is is_harmless
