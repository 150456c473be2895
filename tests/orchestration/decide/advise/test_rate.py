"""The memo holds only up to the load at which the user's own workload was measured."""

import re
import shlex

import pytest

from orchestration.cli.main import run as run_command
from orchestration.errors import ExitCode
from orchestration.latency.records.run import read_run
from orchestration.latency.results.configurations import configurations_of
from orchestration.latency.results.threshold_results import evaluate_all
from tests.orchestration.decide.advise.folders import Reports
from tests.orchestration.decide.advise.sweeps import BACKLOG, scheduled
from tests.orchestration.report import simulated_custom


@pytest.fixture
def reports(tmp_path):
    return Reports(tmp_path)


def paced(reports, custom=simulated_custom.LOCUSTFILE):
    return reports.sweep(custom, url="", row={"offered_rate": 6.3, "achieved_rate": 6.3})


def overloaded(reports, rate):
    return scheduled(reports, rate, {1: BACKLOG, 2: BACKLOG})


@pytest.fixture
def advise(reports, capsys, no_charts):  # noqa: ARG001 - a fixture
    def run(*options):
        exit_code = run_command(["advise", "--out", str(reports.root), *options])
        return exit_code, " ".join(capsys.readouterr().out.split())

    return run


def test_the_cost_names_its_load_and_no_throughput_that_pauses_decide(reports, advise):
    paced(reports)
    exit_code, text = advise()
    assert exit_code == ExitCode.OK
    assert " at 6.30 requests/s " in text
    assert "hroughput" not in (reports.root / "advice" / "summary.md").read_text("utf-8")


def test_the_throughput_of_users_without_pauses_is_reported(reports, advise):
    reports.sweep(url="", row={"users": 1})
    assert "Throughput -4" in advise()[1]


@pytest.mark.parametrize("requirement", [(), ("--require", "mean<300ms")])
def test_a_rate_above_the_measured_one_is_not_known(reports, advise, requirement):
    paced(reports)
    assert advise("--writes-per-s=6", *requirement)[0] == ExitCode.OK
    exit_code, text = advise("--writes-per-s=20", *requirement)
    assert exit_code == ExitCode.UNKNOWN
    assert "is taken as 20 requests/s" in text
    command = shlex.split(re.search(r"`(quorumeter sweep .*?)`", text)[1])
    assert command[-2:] == ["--rate", "20"]
    assert "--users" not in command


def test_a_synthetic_workload_only_warns(reports, advise):
    paced(reports, simulated_custom.PGBENCH)
    exit_code, text = advise("--writes-per-s=20")
    assert exit_code == ExitCode.OK
    assert "may be higher at your 20 writes/s" in text


@pytest.mark.parametrize("options", [(), ("--writes-per-s=20",)])
def test_an_overload_comes_first_and_no_quieter_sweep_hides_it(reports, advise, options):
    paced(reports)
    overloaded(reports, 20)
    exit_code, text = advise(*options)
    assert exit_code == ExitCode.BREACHED
    assert text.startswith(
        "Synchronous replication (k=1-2) does not sustain 20 tasks/s. "
        "Apart from queueing, `POST /checkout` slows most."
    )
    assert "or a nearer standby" in text


def test_an_overload_comes_before_a_k_that_meets_the_limits_but_can_lose_data(reports, advise):
    overloaded(reports, 20)
    _, text = advise("--writes-per-s=25", "--require=mean<300ms")
    assert text.startswith("Synchronous replication (k=1-2) does not sustain 25 tasks/s.")


def test_the_quorum_is_not_blamed_if_k0_falls_behind_too(reports, advise):
    scheduled(reports, 20, dict.fromkeys(range(3), BACKLOG))
    _, text = advise()
    assert "and neither does k=0" in text
    assert "nearer standby" not in text


@pytest.mark.parametrize(
    ("trouble", "why"),
    [
        (BACKLOG | {"machine": {"busy": 0.9}}, "this machine's CPUs were overloaded"),
        (BACKLOG | {"machine": {"busy": 0.2, "stolen": 0.4}}, "CPUs were overloaded"),
        ({"backlogs": {"POST /checkout": [1, 9]}}, "a backlog grew in the sweep"),
    ],
)
def test_a_doubtful_limit_decides_nothing(reports, advise, trouble, why):
    scheduled(reports, 20, {1: trouble, 2: trouble})
    exit_code, text = advise("--writes-per-s=20")
    assert exit_code == ExitCode.UNKNOWN
    assert why in text


def test_each_rate_is_decided_only_by_a_sweep_that_reaches_it(reports, advise):
    def codes():
        return [advise(f"--writes-per-s={rate}")[0] for rate in (5, 10, 15, 20, 30)]

    overloaded(reports, 20)
    assert codes() == [2, 2, 2, 99, 99]
    scheduled(reports, 10)
    assert codes() == [0, 0, 2, 2, 2]
    assert "Yes, at your 10 tasks/s (about 20.0 requests/s," in advise("--writes-per-s=10")[1]


@pytest.mark.parametrize("custom", [simulated_custom.LOCUSTFILE, simulated_custom.SQL])
def test_an_older_sweep_does_not_overrule_a_newer_overload(reports, advise, custom):
    scheduled(reports, 260, custom=custom)
    overloaded(reports, 80)
    assert advise("--writes-per-s=60")[0] == ExitCode.UNKNOWN


def test_an_overloaded_baseline_does_not_decide_which_request_slows_most(reports, advise):
    """Beside a baseline with a queue, the request that is least affected adds the most."""
    slow = simulated_custom.trial(5, 0)
    scheduled(reports, 20, {0: BACKLOG | {"operations": slow["operations"]}})
    _, text = advise("--writes-per-s=20", "--require=mean<10ms")
    assert "ms for `POST /checkout`" in text
    assert "Use synchronous" not in text


def test_a_threshold_on_the_rate_counts_tasks_in_an_overload_too(reports):
    """30 requests/s are 15 tasks/s."""
    name = scheduled(reports, 20, {1: BACKLOG | {"achieved_rate": 30.0}})
    rows = read_run(reports.root / name).rows
    (result,) = evaluate_all(["rate>=18/s at k=1"], configurations_of(rows, "fsync"), rows, [1])
    assert result.status == "breached"


@pytest.mark.usefixtures("no_charts")
def test_the_report_of_an_overloaded_sweep_names_the_same_request_as_the_memo(reports, capsys):
    run_command(["report", str(reports.root / overloaded(reports, 20))])
    text = " ".join(capsys.readouterr().out.split())
    assert text.startswith("k=1-2 do not sustain 20 tasks/s. k=0 sustains that rate")
    assert "`POST /checkout` slows most, apart from queueing." in text


@pytest.mark.parametrize(("sweep", "has_intervals"), [(scheduled, True), (overloaded, False)])
@pytest.mark.extended
def test_a_chart_explains_confidence_intervals_only_if_it_has_any(reports, sweep, has_intervals):
    folder = reports.root / sweep(reports, 20)
    run_command(["report", str(folder)])
    page = (folder / "report.html").read_text("utf-8")
    assert "Mean latency added to k=0" in page
    assert (
        "95% confidence interval" in (folder / "added_latency.svg").read_text("utf-8")
    ) == has_intervals


def closed_loop_of_long_tasks(reports):
    """Each task sends five requests, so 50 requests/s are 10 tasks/s."""
    mix = {"Customer.order": {"runs": 100, "requests": {"GET /products": 500}}}
    reports.sweep(url="", row={"achieved_rate": 50.0, "behavior": {"mix": mix}})


def scenario_with_rate(reports, rate):
    reports.of_scenario("sweep/10", "shop.toml")
    path = reports.root / "shop.toml"
    path.write_text(f'require = ["p95 < 1s"]\nload.rate = {rate}')
    return f"--scenario={path}"


def test_a_scenarios_rate_counts_tasks_even_after_a_closed_loop(reports, advise):
    closed_loop_of_long_tasks(reports)
    exit_code, text = advise(scenario_with_rate(reports, 30))
    assert exit_code == ExitCode.UNKNOWN
    assert "the sweep ran at only 10.0 tasks/s" in text
    assert advise(scenario_with_rate(reports, 9))[0] == ExitCode.OK
    exit_code, text = advise("--writes-per-s=30")
    assert (exit_code, "30 requests/s" in text) == (ExitCode.OK, True)


def test_a_closed_loop_that_counted_no_tasks_confirms_no_rate_of_a_scenario(reports, advise):
    reports.sweep(url="", row={"achieved_rate": 50.0})
    exit_code, text = advise(scenario_with_rate(reports, 30))
    assert (exit_code, "at your rate, counted in tasks" in text) == (ExitCode.UNKNOWN, True)
