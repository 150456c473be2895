"""A benchmark run: its load plan, its preflight checks, its messages and its exit code."""

import os
import re
import signal
from typing import Any

import httpx
import pytest

from orchestration.config import limits
from orchestration.config.request import SweepRequest, to_scenario, with_environment
from orchestration.config.scenario import WORKLOADS, PlannedTrial
from orchestration.config.scenario import plan as plan_cells
from orchestration.engines.kv.client import NodeClient
from orchestration.errors import UsageError
from orchestration.latency.measuring import benchmark
from orchestration.latency.measuring.benchmark import Benchmark, context_of, delay_seed_of, resolve
from orchestration.latency.measuring.measurement import Measurement
from orchestration.latency.sweep.command import start
from orchestration.latency.sweep.schedule import in_plan_order
from orchestration.runner.lifecycle import ActiveRun
from orchestration.runner.outcome import RunOutcome
from orchestration.runner.output import OutputOptions, report_run
from orchestration.runs.folder import RunFolder
from orchestration.system import machine
from orchestration.system.interrupt import Interrupted, SignalGuard
from orchestration.workload.locust import load_plan, locustfile_of, locustfile_path
from tests.orchestration.report import simulated
from tests.orchestration.requests import sweep_request

pytestmark = pytest.mark.usefixtures("no_charts")

CELL = PlannedTrial(block=1, k=3, seed=42)
COMPLETE = RunOutcome("complete")


@pytest.mark.parametrize("workload", WORKLOADS)
def test_every_workload_has_its_locustfile(workload):
    """What can be chosen can be run."""
    assert locustfile_path(locustfile_of(workload)).is_file()


def test_an_open_loop_keeps_its_rate_and_its_trials_seed():
    """The plan of a trial is the scenario's load with the trial's seed."""
    plan = load_plan(to_scenario(SweepRequest(), fresh_seed=1), CELL)
    assert (plan.rate_per_s, plan.warmup_s, plan.duration_s, plan.seed) == (260.0, 1.0, 4.0, 42)
    assert plan.is_open_loop


def test_every_trial_of_a_plan_has_a_name_of_its_own_for_its_values():
    """Trials of a block share their seed, so that by it alone values would repeat."""
    scenario = to_scenario(sweep_request(acks=("memory", "fsync"), followers=2), fresh_seed=1)
    names = [load_plan(scenario, cell).trial for cell in plan_cells(scenario)]
    assert len(set(names)) == len(names) == 30


def test_a_closed_loop_has_no_rate():
    """Clients send back to back until the window ends."""
    plan = load_plan(to_scenario(sweep_request(users=4), fresh_seed=1), CELL)
    assert not plan.is_open_loop
    assert plan.has_end


def test_the_original_workload_ends_by_its_writes():
    """100 writes to 10 keys, however long they take."""
    request = with_environment(sweep_request(workload="seed"), {})
    plan = load_plan(to_scenario(request, fresh_seed=1), CELL)
    assert (plan.total_requests, plan.record_count, plan.duration_s) == (100, 10, 0.0)
    assert not plan.is_open_loop


def test_an_attached_cluster_is_asked_for_its_followers(monkeypatch):
    """K runs from 0 to the n that the leader reports, whichever node was named."""

    def answer(request):
        url = str(request.url)
        if url == "http://leader/admin/quorum":
            return httpx.Response(200, json={"write_quorum": 1, "followers": 2})
        role = "leader" if url.startswith("http://leader") else "follower"
        body = {"role": role, "leader_url": "http://leader", "links": {}}
        return httpx.Response(200, json=body | {"epoch": 1, "last_seq": 0, "stable_seq": 0})

    control = NodeClient(transport=httpx.MockTransport(answer))
    monkeypatch.setattr(NodeClient, "from_environment", lambda: control)
    scenario = resolve(sweep_request(attach_url="http://follower/"), fresh_seed=1)
    assert (scenario.cluster.followers, scenario.quorums) == (2, (0, 1, 2))


def test_a_run_is_repeated_by_its_seed_and_a_resumed_one_draws_other_link_delays(tmp_path):
    """Else its trials would repeat those that are there, and intervals come out too narrow."""
    request = sweep_request(seed=limits.SEED.high)
    scenario = to_scenario(request, fresh_seed=1)
    run = RunFolder(path=tmp_path, root=tmp_path)
    manifests: list[dict[str, Any]] = [{}, {"resumed_at": ["a"]}, {"resumed_at": ["a", "b"]}]
    seeds = [
        delay_seed_of(Benchmark(request, scenario, ActiveRun(run, manifest)))
        for manifest in manifests
    ]
    assert seeds == [limits.SEED.high, 0, 1]
    (spec,) = scenario.clusters()
    job = Benchmark(request, scenario, ActiveRun(run, manifests[1]))
    assert context_of(job, spec, SignalGuard(), "").delay_seed == seeds[1]


def finished(tmp_path, output, outcome=COMPLETE, **changes):
    """The end of a simulated run with thresholds, as `report_run` makes it."""
    scenario = {"thresholds": ["p99 < 5ms at k=3", "errors < 1%"]}
    path = simulated.write_run(
        tmp_path / "writes" / "now",
        simulated.sweep([0, 3], trials=2, **changes),
        status=outcome.status,
        scenario=scenario,
    )
    run = RunFolder(path=path, root=tmp_path)
    return report_run(path, outcome, output, root=tmp_path), run


@pytest.mark.parametrize("output", [OutputOptions(), OutputOptions(is_quiet=True)])
def test_a_breach_is_part_of_the_answer(tmp_path, output, capsys):
    assert finished(tmp_path, output)[0] == 99
    assert " ".join("".join(capsys.readouterr()).split()).count("FAILED: p99 < 5ms at k=3") == 1


def test_with_json_a_breach_is_reported_in_one_line_on_stderr(tmp_path, capsys):
    code, run = finished(tmp_path, OutputOptions(is_json=True))
    message, where = capsys.readouterr().err.splitlines()
    assert (code, where) == (99, f"Report: {run.path / 'report.html'}")
    assert re.match(
        r"quorumeter: 1 threshold breached: p99 < 5ms at k=3, measured \d+\.\d", message
    )


@pytest.mark.parametrize(
    ("changes", "code", "words"),
    [
        (
            {"stamp": "invalid", "reason": "x[y]"},
            2,
            "inconclusive: p99 < 5ms at k=3: invalid at k=3",
        ),
        ({"parity": {"status": "mismatch", "replicas": []}}, 1, "different data at k=0, 3."),
    ],
)
def test_the_reason_for_a_nonzero_exit_code_is_reported(tmp_path, changes, code, words, capsys):
    """The reason that decides the code, not another one."""
    assert finished(tmp_path, OutputOptions(is_json=True), **changes)[0] == code
    assert words in capsys.readouterr().err


def test_a_run_that_was_stopped_says_how_to_resume(tmp_path, capsys):
    """The command that measures the rest, and no plain "valid"."""
    outcome = RunOutcome("interrupted", 130, "The run was stopped by SIGINT.")
    code, run = finished(tmp_path, OutputOptions(is_quiet=True), outcome)
    captured = capsys.readouterr()
    assert code == 130
    assert f"quorumeter sweep --resume {run.path}" in captured.err
    assert "4 of 18" in captured.out


def test_what_a_cluster_left_is_reported_beside_the_result(tmp_path, capsys):
    """A run that ended well has it alone, another one beside what decides its code."""
    left = RunOutcome("complete", None, "Containers are left.")
    code, _ = finished(tmp_path, OutputOptions(is_json=True), left)
    stderr = capsys.readouterr().err
    assert code == 99
    assert stderr.index("breached") < stderr.index("Containers are left.")
    rows = simulated.sweep([0, 3], trials=2)
    path = simulated.write_run(tmp_path / "writes" / "good", rows)
    assert report_run(path, left, OutputOptions(is_json=True)) == 0
    assert "Containers are left." in capsys.readouterr().err


def test_a_run_that_is_good_says_nothing_on_stderr(tmp_path, capsys):
    """Silence is 0."""
    rows = simulated.sweep([0, 3], trials=2)
    path = simulated.write_run(tmp_path / "writes" / "now", rows)
    assert report_run(path, COMPLETE, OutputOptions(is_quiet=True), root=tmp_path) == 0
    assert not capsys.readouterr().err
    assert (tmp_path / "latest/summary.json").read_bytes() == (path / "summary.json").read_bytes()


def test_a_latest_of_the_users_is_left_and_reported(tmp_path, capsys):
    """The run is there, and so is what was there before."""
    (tmp_path / "latest").mkdir()
    (tmp_path / "latest" / "thesis.tex").write_text("mine")
    code, _ = finished(tmp_path, OutputOptions(is_json=True))
    assert code == 99
    assert (tmp_path / "latest" / "thesis.tex").read_text("utf-8") == "mine"
    assert "was left unchanged" in capsys.readouterr().err


@pytest.mark.parametrize("options", [{"processes": 2}])
def test_what_this_machine_cannot_do_is_refused_before_there_is_a_folder(
    tmp_path, options, monkeypatch
):
    """A run that is refused has not begun; Locust does not fork on Windows."""
    request = sweep_request(out=tmp_path / "reports", **options)
    monkeypatch.setattr(os, "name", "nt")
    scenario = to_scenario(request, fresh_seed=1)
    with pytest.raises(UsageError, match="--processes"):
        benchmark.begin(request, scenario, planned_trials=18)
    assert not (tmp_path / "reports").exists()


def test_records_that_a_container_cannot_hold_are_refused(tmp_path, monkeypatch):
    """Its machine may have the memory, but the system ends a container that takes it."""
    (tmp_path / "memory.max").write_text(f"{2 * 2**30}")
    monkeypatch.setattr(machine, "control_files", lambda *_: [tmp_path / "memory.max"])
    request = sweep_request(workload="ycsb-c", load={"record_count": 500_000})
    with pytest.raises(UsageError, match=r"need about 4\.\d GiB .* 2\.0 GiB"):
        benchmark.check_machine(to_scenario(request, fresh_seed=1))


@pytest.mark.parametrize(("duration_s", "told"), [(4.0, ""), (5_000.0, "take about 41.7 h")])
def test_a_sweep_of_hours_says_so_when_it_starts(tmp_path, capsys, duration_s, told):
    """Who copied 5000 from a tool that counts in ms would notice it on the next day."""
    start(sweep_request(out=tmp_path, duration_s=duration_s), fresh_seed=1)
    stderr = capsys.readouterr().err
    assert told in stderr
    assert bool(told) == bool(stderr)


def test_cores_that_cannot_be_divided_leave_no_folder_behind(tmp_path, monkeypatch):
    """No run without a manifest in the root of outputs."""

    def refuse(_):
        raise UsageError("--pin takes two cores at least")

    monkeypatch.setattr(benchmark, "divide_cores", refuse)
    request = sweep_request(out=tmp_path / "reports", is_pinned=True)
    with pytest.raises(UsageError, match="--pin"):
        benchmark.begin(request, to_scenario(request, fresh_seed=1), planned_trials=18)
    assert not (tmp_path / "reports").exists()


def test_ctrl_c_while_data_are_removed_does_not_cost_the_report(tmp_path, monkeypatch):
    """Gigabytes take a while, and the sweep was complete."""
    scenario = to_scenario(sweep_request(out=tmp_path), fresh_seed=1)
    job = benchmark.begin(sweep_request(out=tmp_path), scenario, planned_trials=18)

    def execute(_, _schedule):
        rows = simulated.sweep([0, 3], trials=2)
        simulated.write_run(job.run.folder.path, rows)
        return COMPLETE

    def remove(_):
        signal.raise_signal(signal.SIGINT)

    monkeypatch.setattr(Measurement, "execute", execute)
    monkeypatch.setattr(RunFolder, "remove_node_data", remove)
    with SignalGuard() as guard, pytest.raises(Interrupted):
        benchmark.run_benchmark(job, in_plan_order, guard, OutputOptions(is_quiet=True))
    assert (job.run.folder.path / "report.html").is_file()
