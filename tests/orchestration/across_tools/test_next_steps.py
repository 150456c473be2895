"""A suggested command removes the measured cause, and at most two follow each other.

The runs in ``recorded`` were measured on two cores. Each manifest has its command.
"""

import json
import os
import re
import shlex
import shutil
from copy import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration import shell
from orchestration.cli.main import run as run_command
from orchestration.decide.advise.choice.requirements import parse
from orchestration.decide.advise.summary import Conditions
from orchestration.failover.chaos import report as chaos_report
from orchestration.failover.chaos import results as chaos
from orchestration.latency.records.reasons import Code
from orchestration.latency.records.run import MachineUse, Run, read_run
from orchestration.latency.saturate import report as saturate
from orchestration.latency.saturate.results import summarise as summarise_search
from orchestration.latency.sweep.next_command import suggest
from orchestration.latency.sweep.report import document
from orchestration.latency.sweep.results import summarise
from orchestration.runs.pilot import Pilot
from tests.orchestration.decide.advise.joined import advise
from tests.orchestration.report import simulated, simulated_search

RECORDED = Path(__file__).with_name("recorded")
CHAOS = "quorumeter chaos --engine valkey --followers 2 --delay 0:0 --k 1 --kills 5 --faults crash"


def recorded(name, **manifest):
    run = read_run(RECORDED / name)
    return Run(replace(run.manifest, **manifest), run.rows)


def assert_is_accepted(command):
    assert run_command([*shlex.split(command)[1:], "--dry-run"]) == 0


def rate_and_delay(command):
    return tuple(shell.value_of(shlex.split(command), name) for name in ("--rate", "--delay"))


@pytest.mark.parametrize("pilot", [None, Pilot(default_rate_per_s=260, is_sustained=False)])
@pytest.mark.parametrize(
    ("name", "rate", "delay"),
    [
        pytest.param("no-delay-100", "100", "5:10", id="contention at any rate"),
        pytest.param("delay-1000", "120", "1:3", id="high load"),
        pytest.param("no-delay-1000", "180", "5:10", id="both"),
        pytest.param("postgres-3000", "160", "40:80", id="overload that looks like lag"),
        pytest.param("closed-loop", "260", "0.1:0.2", id="clients that wait for each other"),
    ],
)
def test_a_sweeps_remedy_follows_from_the_cause(name, rate, delay, pilot):
    run = recorded(name, pilot=pilot)
    summary = summarise(run)
    assert rate_and_delay(summary.next_command) == (rate, delay)
    assert ("simulated delay" in summary.advice) == (delay not in run.manifest.command)
    remedies = [warning.remedy for warning in document(run, summary).warnings if warning.remedy]
    assert remedies == [summary.advice]
    assert_is_accepted(summary.next_command)


@pytest.mark.parametrize(("error", "is_overload"), [("connect_timeout", True), ("denied", False)])
def test_a_sweep_that_timeouts_made_invalid_gets_a_lower_rate(error, is_overload):
    run = recorded("postgres-3000")
    values = {"failed": 900, "completed": 3_000, "limit": 0.01}
    invalid = {"status": "invalid", "reason_code": Code.MANY_ERRORS, "reason_values": values}
    rows = [replace(row, errors={error: 900}, **invalid) for row in run.rows]
    assert bool(summarise(Run(run.manifest, rows)).next_command) is is_overload


def test_no_delay_is_added_if_each_node_has_a_core():
    summary = summarise(recorded("postgres-3000", machine={"cores": 16}))
    assert rate_and_delay(summary.next_command) == ("260", "")


def test_a_sweep_says_if_nothing_helps():
    summary = summarise(recorded("short-delay-30"))
    assert summary.next_command is None
    assert "This machine cannot measure" in summary.advice


def test_other_programs_are_named_if_they_were_measured():
    idle = recorded("short-delay-30")
    rows = [replace(row, machine=replace(row.machine, busy=0.6)) for row in idle.rows]
    for run, is_named in ((idle, False), (Run(idle.manifest, rows), True)):
        causes = [warning.cause for warning in document(run, summarise(run)).warnings]
        assert any(cause.startswith("Other programs") for cause in causes) == is_named


@pytest.mark.parametrize(
    ("others_before", "advice"),
    [(0.5, "on an idle machine"), (0.02, "cannot measure"), (None, "cannot measure")],
)
def test_application_that_fills_the_machine_is_told_from_other_programs(others_before, advice):
    run = recorded("short-delay-30")
    rows = [
        replace(
            row,
            workload="custom",
            machine=replace(row.machine, busy=0.6, others_before=others_before),
        )
        for row in run.rows
    ]
    assert all(row.is_custom for row in rows)
    assert advice in suggest(Run(run.manifest, rows), summarise(run).configurations).advice


def test_no_rate_is_suggested_that_breaches_a_threshold():
    scenario = recorded("delay-1000").manifest.scenario | {"thresholds": ["rate >= 500/s"]}
    assert summarise(recorded("delay-1000", scenario=scenario)).next_command is None


MEASUREMENTS = st.fixed_dictionaries(
    {
        "status": st.sampled_from(["machine-bound", "generator-bound", "saturated"]),
        "achieved_rate": st.floats(1, 20_000),
        "generator_cpu_share": st.floats(0, 1),
        "machine": st.builds(MachineUse, store_cpu_us=st.none() | st.floats(1, 50_000)),
    }
)


@pytest.mark.parametrize("cores", [2, 64])
@pytest.mark.parametrize("name", ["no-delay-100", "delay-1000"])
@given(
    rate=st.none() | st.floats(1, 300) | st.floats(300, 100_000),
    results=st.tuples(MEASUREMENTS, MEASUREMENTS, MEASUREMENTS),
)
def test_no_third_sweep_is_suggested_whatever_is_measured(name, cores, rate, results):
    run = recorded(name, machine={"cores": cores})
    load = {"--rate": rate, "--users": None if rate else 20}
    words = shell.with_options(run.manifest.command, load)
    for result in results:
        rate_text, delay = rate_and_delay(shlex.join(words))
        settings = {
            "rate": float(rate_text) if rate_text else None,
            "users": None if rate_text else 20,
            "delay_ms": tuple(map(float, delay.split(":"))),
        }
        rows = [replace(row, **settings, **result) for row in run.rows]
        command = suggest(Run(replace(run.manifest, command=words), rows), []).command
        if command is None:
            return
        words = shlex.split(command)
    pytest.fail(f"the third suggestion is {command}")


@pytest.mark.parametrize(
    ("name", "command"),
    [("chaos-50", CHAOS), ("chaos-1000", f"{CHAOS} --after-ack"), ("chaos-after-ack", None)],
)
def test_chaos_leads_to_faults_that_count(name, command):
    run = chaos.read(RECORDED / name)
    assert chaos_report.document(run, chaos.summarise(run)).next_command == command
    assert_is_accepted(shlex.join(run.manifest.command))


def test_chaos_says_if_even_aimed_faults_do_not_count():
    run = chaos.read(RECORDED / "chaos-after-ack")
    run.rounds = [replace(fault, aim_ms=20.0) for fault in run.rounds]
    summary = chaos.summarise(run)
    assert summary.next_command is None
    assert "this machine is too slow" in summary.advice


def search_page(folder):
    search = saturate.read(folder)
    return saturate.document(search, summarise_search(search))


def test_a_search_on_busy_cores_suggests_no_command():
    page = search_page(RECORDED / "search")
    assert page.next_command is None
    assert "this machine cannot measure" in page.warnings[-1].remedy


@pytest.mark.parametrize(
    ("cores", "busy_cores", "processes", "generator_share", "suggested"),
    [
        (8, 1.7, 1, 0.99, 4),
        (2, 1.05, 1, 0.99, 2),
        (2, 1.7, 1, 0.99, None),
        (8, 1.7, 4, 0.99, None),
        (8, 1.7, 1, 0.1, None),
    ],
)
def test_more_processes_need_a_busy_generator_and_idle_cores(
    tmp_path, *, cores, busy_cores, processes, generator_share, suggested
):
    goal = simulated_search.goal([0])
    use = {
        "processes": processes,
        "generator_cpu_share": generator_share,
        "machine": {"busy": busy_cores / cores},
    }
    rows = simulated_search.rows(goal, {0: simulated_search.limited(2_000, 500)})
    manifest = {"machine": {"cores": cores}, "command": ["quorumeter", "saturate"]}
    folder = simulated_search.write_run(tmp_path, goal, [row | use for row in rows], **manifest)
    option = "--workers" if os.name == "nt" else "--processes"
    page = search_page(folder)
    assert page.next_command == (suggested and f"quorumeter saturate {option} {suggested}")
    assert suggested or "--expect-workers" in page.warnings[-1].remedy


@pytest.mark.parametrize(
    ("engine", "options", "command", "advice"),
    [
        ("kv", "--expect-workers 1", "quorumeter saturate --expect-workers 2", "more workers"),
        ("postgres", "", None, "`--pgbench` needs less"),
    ],
)
def test_a_lagging_generator_gets_the_remedy_that_applies(
    tmp_path, engine, options, command, advice
):
    goal = simulated_search.goal([0])
    rows = simulated_search.rows(goal, {0: simulated_search.limited(2_000, 500)})
    manifest = {"engine": engine, "command": ["quorumeter", "saturate", *options.split()]}
    page = search_page(simulated_search.write_run(tmp_path, goal, rows, **manifest))
    assert page.next_command == command
    assert advice in page.warnings[-1].remedy


def test_lower_bound_after_invalid_trials_is_explained(tmp_path):
    def store(rate_per_s, number):
        void = {"stamp": "invalid", "samples": 0} if rate_per_s > 500 else {}
        return simulated_search.queue(2_000)(rate_per_s, number) | void

    goal = simulated_search.goal([0])
    page = search_page(
        simulated_search.write_run(tmp_path, goal, simulated_search.rows(goal, {0: store}))
    )
    assert "had no valid result" in page.warnings[-1].cause


def why_open(sweep, requirement, losses=(), searches=()):
    """Return the first reason why the largest k is not recommended."""
    conditions = Conditions(
        failures_per_year=2.0, writes_per_s=None, requirements=parse(requirement, "--require")
    )
    return advise([sweep], losses, conditions, searches).options[-1].why[0]


@pytest.mark.parametrize(
    ("name", "requirement", "ending"),
    [
        (
            "postgres-3000",
            "outage<9s",
            "--engine postgres --followers 5 --ack memory --k 2",
        ),
        ("delay-1000", "outage<9s", "chaos --engine kv --followers 5 --delay 1:3 --k 3"),
        ("delay-1000", "rate>=700/s", "--followers 5 --delay 1:3 --k 0,3 --start 700"),
        ("no-delay-100", "p50<1ms", "--delay 5:10"),
        ("closed-loop", "p50<9ms", "--trials 5"),
    ],
)
@pytest.mark.usefixtures("posix_quoting")
def test_advice_has_the_whole_command(name, requirement, ending):
    (command,) = re.findall("`(.*?)`", why_open(recorded(name), requirement))
    assert command.endswith(ending)
    assert_is_accepted(command)


def test_advice_passes_on_that_nothing_helps():
    why = why_open(recorded("short-delay-30"), "p50<1ms")
    assert "this machine cannot measure" in why
    assert "quorumeter" not in why


@pytest.fixture
def valkey_sweep(tmp_path):
    rows = simulated.sweep([1], n=2, writes=200)
    return simulated.write_run(
        tmp_path / "writes" / "20250601T120000Z", rows, engine="valkey", followers=2
    )


def test_advice_says_how_long_a_percentile_takes(valkey_sweep):
    assert why_open(read_run(valkey_sweep), "p99<1s").endswith("--duration 19`")


def test_advice_passes_on_the_remedy_of_chaos(valkey_sweep):
    losses = [chaos.summarise(chaos.read(RECORDED / "chaos-50"))]
    assert why_open(read_run(valkey_sweep), "loss_events/yr<1", losses).endswith(f"`{CHAOS}`")


@pytest.mark.usefixtures("valkey_sweep")
@pytest.mark.usefixtures("no_charts")
def test_advice_uses_the_aimed_faults_that_it_asked_for(tmp_path, capsys):
    for name in ("chaos-1000", "chaos-after-ack"):
        shutil.copytree(RECORDED / name, tmp_path / chaos.read(RECORDED / name).manifest.run)
    run_command(["advise", "--out", str(tmp_path), "--require", "loss_events/yr<1", "--json"])
    advice = json.loads(capsys.readouterr().out)
    assert advice["chosen"] == {"valkey": 1}
    assert any("--after-ack" in warning for warning in advice["warnings"])
