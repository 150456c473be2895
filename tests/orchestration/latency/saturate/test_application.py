"""The search, the audit and the choice of users, on a model of a hot row beside fast reads."""

import itertools
import random
from copy import replace
from functools import partial
from statistics import fmean

import msgspec
import pytest

from orchestration.cli.main import run as run_command
from orchestration.config.custom_workload import CustomWorkload
from orchestration.config.goal import make_goal
from orchestration.config.scenario import PlannedTrial
from orchestration.decide.advise.observations.observing import of_search
from orchestration.engines.interface.status import Positions
from orchestration.errors import TooFewFollowersError, UsageError
from orchestration.latency.measuring import measurement as measurement_module
from orchestration.latency.measuring import recovery
from orchestration.latency.measuring.measurement import Measurement
from orchestration.latency.measuring.progress import TrialProgress
from orchestration.latency.records.reasons import Code
from orchestration.latency.records.run import read_run
from orchestration.latency.saturate import command as saturate_command
from orchestration.latency.saturate import results as saturate_results
from orchestration.latency.saturate.command import search
from orchestration.latency.saturate.report import RUN_TYPE as SATURATE
from orchestration.latency.sweep.schedule import in_plan_order
from orchestration.load.contract.behavior import Behavior
from orchestration.load.contract.histogram import LatencyCounts
from orchestration.load.contract.plan import LoadPlan
from orchestration.load.contract.results import QUANTITIES, OperationResult, TrialResult
from orchestration.load.contract.tasks import Tasks
from orchestration.workload.preparation import with_digests
from tests.orchestration.latency.sweep.faked import SCENARIO, FakeCluster, new_run
from tests.orchestration.stand_ins import group_of

pytestmark = pytest.mark.usefixtures("no_charts")

COMMIT_S, READ_S, WARMUP_S = 0.1, 0.002, 2.0


@pytest.fixture
def scenario(tmp_path, monkeypatch):
    monkeypatch.setattr(measurement_module, "positions_of", lambda _: None)  # it has no real log
    (path := tmp_path / "shop.py").touch()
    custom = with_digests(CustomWorkload(kind="locust", path=str(path)), None)
    changes = {"workload": "custom", "quorums": (1,), "warmup_s": WARMUP_S, "arrivals": "poisson"}
    return replace(SCENARIO, custom=custom, **changes)


def requests_of(rate, end_s, write_share, seed):
    """Yield the name, the due time and the end of each request."""
    chance, due_s, free_s = random.Random(seed), 0.0, 0.0
    while (due_s := due_s + chance.expovariate(rate)) < end_s:
        if chance.random() < write_share:
            free_s = max(free_s, due_s) + COMMIT_S
            yield "write", due_s, free_s
        else:
            yield "read", due_s, due_s + READ_S


def operation_of(latencies_s):
    histograms = {name: LatencyCounts() for name in QUANTITIES}
    for latency_s in latencies_s:
        for name in ("response", "service"):
            histograms[name].add(round(latency_s * 1e9))
        histograms["send_delay"].add(0)
    return OperationResult(ok=len(latencies_s), errors={}, histograms=histograms)


def hot_row(write_share, trial, *_, **tasks):
    rate, duration_s = trial.rate_per_s or 10.0, trial.duration_s or 10.0
    end_s = WARMUP_S + duration_s
    requests = [*requests_of(rate, end_s, write_share, trial.seed)]
    measured = [request for request in requests if request[1] >= WARMUP_S]

    def open_at(at_s, names):
        return sum(name in names and due_s < at_s <= done_s for name, due_s, done_s in requests)

    names = {name for name, _, _ in measured}
    return TrialResult(
        operations={
            name: operation_of([done - due for each, due, done in measured if each == name])
            for name in names
        },
        offered=len(measured),
        dropped=0,
        unfinished=0,
        measured_s=duration_s,
        ended_early=False,
        ok_in_window=sum(WARMUP_S <= done_s < end_s for _, _, done_s in requests),
        open_at_start=open_at(WARMUP_S, names),
        open_at_end=open_at(end_s, names),
        backlogs={name: (open_at(WARMUP_S, {name}), open_at(end_s, {name})) for name in names},
        fastest_ms={"write": 1_000 * COMMIT_S, "read": 1_000 * READ_S},
        tasks=Tasks(users=trial.users, due={"Customer": len(measured)}, **tasks),
    )


def measured(folder, scenario, run_trial, schedule, **details):
    run = new_run(folder, scenario, **details)
    clusters = group_of({scenario.clusters()[0]: FakeCluster()})
    Measurement(scenario, run, clusters, run_trial=run_trial, progress=TrialProgress()).execute(
        schedule
    )
    return run.folder.path


def true_limit(write_share, limit_s):
    """The highest rate with that mean latency, by the formula for an M/D/1 queue."""
    wait_s = (limit_s - (1 - write_share) * READ_S) / write_share - COMMIT_S
    return 2 * wait_s / (2 * wait_s + COMMIT_S) / COMMIT_S / write_share


@pytest.mark.parametrize(("write_share", "limit_s"), [(0.75, 0.2), (0.75, 0.5), (0.1, 0.5)])
@pytest.mark.extended
def test_the_search_finds_the_limit_of_a_hot_row(tmp_path, scenario, write_share, limit_s):
    """With few writes the mean stays below the limit, and only their backlog shows an overload."""
    ratios = []
    for seed in range(0, 800, 100):
        seeded = replace(scenario, seed=seed)
        goal = make_goal(seeded, f"mean<{limit_s}s", precision=0.1, confirm=3, may_lengthen=True)
        folder = measured(
            tmp_path / str(seed),
            seeded,
            partial(hot_row, write_share),
            partial(search, goal),
            run_type="saturate",
            saturation=msgspec.to_builtins(goal),
        )
        summary = SATURATE.summarise(SATURATE.read(folder))
        assert summary.rate_unit == "tasks/s"
        ratios.append(summary.results[0].rate / true_limit(write_share, limit_s))
    assert fmean(ratios) == pytest.approx(1, abs=0.1)
    assert all(0.8 < ratio < 1.2 for ratio in ratios), ratios


@pytest.mark.parametrize(
    ("users", "trouble", "attempts", "code"),
    [
        (None, {"queued": 50, "busy_share": 0.9}, [(20, 2.0), (108, 2.0)], ""),
        (5, {"queued": 50, "busy_share": 0.9}, [(5, 2.0)], Code.FEW_USERS),
        (None, {"queued": 50, "busy_share": 0.1}, [(20, 2.0)], ""),
        (None, {"pause_s": 7.0}, [(20, 2.0), (20, 7.0)], ""),
        (None, {"overload_errors": 20}, [(20, 2.0)], Code.OVERLOAD_ERRORS),
    ],
)
def test_a_trial_is_repeated_only_with_what_it_lacked(
    tmp_path, scenario, users, trouble, attempts, code
):
    seen, rows = [], []

    def run_trial(trial, *_):
        seen.append((trial.users, trial.warmup_s))
        return hot_row(0.1, trial, **trouble if len(seen) == 1 else {})

    def schedule(measurement):
        rows.append(measurement.run(PlannedTrial(0, 1, 1, "memory", rate_per_s=10.0)))

    measured(tmp_path / "out", replace(scenario, users=users), run_trial, schedule)
    assert (seen, rows[0].reason_code) == (attempts, code)


def test_dropped_tasks_are_an_overload_even_with_many_errors(tmp_path, scenario):
    rows = []

    def run_trial(trial, *_):
        result = hot_row(0.1, trial)
        failing = replace(result.operations["read"], errors={"http_500": 50})
        return replace(result, dropped=9, operations=result.operations | {"read": failing})

    def schedule(measurement):
        rows.append(measurement.run(PlannedTrial(0, 1, 1, "memory")))

    measured(tmp_path / "out", scenario, run_trial, schedule)
    assert (rows[0].status, rows[0].reason_code) == ("saturated", Code.TASKS_DROPPED)


def test_a_latency_above_the_sweeps_load_is_met_only_by_the_search(tmp_path, scenario, capsys):
    """The sweep ran at 2/s, where a write takes 110 ms. At 11/s it takes over 250 ms."""
    scenario = replace(scenario, rate_per_s=2.0, duration_s=60.0, trials=5)
    goal = make_goal(scenario, "mean<1s", precision=0.1, confirm=3, start_per_s=3.0)
    run_trial = partial(hot_row, 0.75)

    def at_its_rate(trial, *_):
        return run_trial(replace(trial, rate_per_s=trial.rate_per_s or 2.0, duration_s=60.0))

    measured(tmp_path / "out", scenario, at_its_rate, in_plan_order, planned_trials=5)
    details = {"run_type": "saturate", "saturation": msgspec.to_builtins(goal)}
    named = replace(scenario, name="saturate")
    measured(tmp_path / "out", named, at_its_rate, partial(search, goal), **details)

    def advise(rate, limit):
        options = [f"--writes-per-s={rate}", f"--require=mean<{limit}ms"]
        return run_command(["advise", "--out", str(tmp_path / "out"), *options])

    assert [advise(2, 200), advise(11, 200), advise(20, 200)] == [0, 2, 99]
    capsys.readouterr()
    assert advise(3, 800) == 0
    assert "in the search at your rate or above" in " ".join(capsys.readouterr().out.split())


def test_a_miss_that_a_hypervisor_can_explain_is_repeated_once(tmp_path, scenario, monkeypatch):
    monkeypatch.setattr(saturate_command, "was_cpu_withheld", lambda row: row.rate == 20)
    goal = make_goal(scenario, "mean<500ms", precision=0.5, confirm=1)
    folder = measured(tmp_path / "out", scenario, partial(hot_row, 0.75), partial(search, goal))
    run = read_run(folder)
    assert {(row.rate, row.attempt) for row in run.set_aside} == {(20, 1)}
    assert [row.attempt for row in run.rows if row.rate == 20] == [2] * len(run.set_aside)


def test_a_miss_with_cpu_time_to_spare_bounds_a_limit_that_the_machine_hides(
    tmp_path, scenario, monkeypatch
):
    monkeypatch.setattr(saturate_results, "is_machine_full", lambda row: row.rate < 20)
    goal = make_goal(scenario, "mean<500ms", precision=0.5, confirm=1)
    details = {"run_type": "saturate", "saturation": msgspec.to_builtins(goal)}
    run_trial = partial(hot_row, 0.9)
    folder = measured(tmp_path / "out", scenario, run_trial, partial(search, goal), **details)
    (result,) = SATURATE.summarise(SATURATE.read(folder)).results
    (observation,) = of_search("", result)
    assert result.limited_by == "machine"
    assert observation.most == pytest.approx(20)


def test_an_overloaded_k_of_a_sweep_gets_one_light_load(tmp_path, scenario):
    loads = []

    def run_trial(trial, *_):
        loads.append((trial.purpose, trial.k))
        return hot_row(1.0, replace(trial, rate_per_s=trial.rate_per_s or 30.0))

    scenario = replace(scenario, rate_per_s=30.0, trials=2)
    rows = read_run(measured(tmp_path / "out", scenario, run_trial, in_plan_order)).rows
    assert loads.count(("light", 1)) == 1
    assert [row.unqueued_ms["write"] for row in rows] == [100.0, 100.0]


def hanging(result):
    return replace(result, operations={}, fastest_ms={}, unfinished=result.offered)


def refusing(result):
    writes = replace(operation_of([]), errors={"http_503": 5})
    return replace(result, operations=result.operations | {"write": writes})


def slowed(result, latency_s):
    parts = result.operations.items()
    operations = {name: operation_of([latency_s] * part.ok) for name, part in parts}
    fastest_ms = dict.fromkeys(operations, 1_000 * latency_s)
    return replace(result, operations=operations, fastest_ms=fastest_ms)


def draining(result, latencies_s=itertools.cycle([30.0, 8.0, 2.0])):  # noqa: B008 - it has state
    return slowed(result, next(latencies_s))


def search_with_outages(folder, scenario, symptom, loads):
    """A rate above the row's 10 writes/s spoils that many further loads."""
    spoiled = 0

    def run_trial(trial, *_):
        nonlocal spoiled
        result = hot_row(1.0, trial)
        if spoiled:
            spoiled -= 1
            return symptom(result)
        if trial.rate_per_s > 15:
            spoiled = loads
        return result

    goal = make_goal(scenario, "mean<500ms", precision=0.1, confirm=1, start_per_s=4.0)
    details = {"saturation": msgspec.to_builtins(goal)}
    return read_run(measured(folder, scenario, run_trial, partial(search, goal), **details))


@pytest.mark.parametrize("symptom", [hanging, refusing, draining])
def test_an_outage_after_an_overload_does_not_change_the_search(
    tmp_path, scenario, monkeypatch, symptom
):
    monkeypatch.setattr(recovery, "CHECK_PAUSE_S", 0)
    healthy = search_with_outages(tmp_path / "healthy", scenario, symptom, 0)
    fragile = search_with_outages(tmp_path / "fragile", scenario, symptom, 3)
    assert [(row.rate, row.response_ms) for row in fragile.rows] == [
        (row.rate, row.response_ms) for row in healthy.rows
    ]
    assert fragile.manifest.recoveries[0].failed_checks == (2 if symptom is draining else 3)


def failing(result, name, error):
    part = replace(result.operations.get(name, operation_of([])), errors={error: 20})
    return replace(result, operations=result.operations | {name: part})


@pytest.mark.parametrize(
    ("first", "later"),
    [
        pytest.param(lambda result: result, partial(slowed, latency_s=3.0), id="grown"),
        pytest.param(
            partial(failing, name="typo", error="http_502"),
            partial(failing, name="typo", error="http_502"),
            id="never-worked",
        ),
        pytest.param(
            partial(failing, name="write", error="http_429"),
            partial(failing, name="write", error="http_429"),
            id="rate-limit",
        ),
    ],
)
def test_an_overloaded_application_recovers_without_becoming_what_it_never_is(
    tmp_path, scenario, first, later
):
    symptoms = itertools.chain([first], itertools.repeat(later))

    def run_trial(trial, *_):
        return next(symptoms)(hot_row(1.0, replace(trial, rate_per_s=trial.rate_per_s or 30.0)))

    scenario = replace(scenario, rate_per_s=30.0, trials=2)
    run = read_run(measured(tmp_path / "out", scenario, run_trial, in_plan_order))
    assert (run.manifest.status, len(run.rows)) == ("complete", 2)
    assert {each.failed_checks for each in run.manifest.recoveries} == {0}


def test_a_new_error_without_an_overload_is_checked_once_and_then_a_result(tmp_path, scenario):
    purposes = []

    def run_trial(trial, *_):
        purposes.append(trial.purpose)
        result = hot_row(0.1, trial)
        return failing(result, "read", "http_500") if len(purposes) > 1 else result

    scenario = replace(scenario, rate_per_s=10.0, trials=3)
    run = read_run(measured(tmp_path / "out", scenario, run_trial, in_plan_order))
    assert purposes == ["", "", "recovery", "", ""]
    assert [row.errors for row in run.rows] == [{"http_500": 20}] * 3


def test_a_search_goes_on_without_the_k_that_lacks_a_follower(tmp_path, scenario, monkeypatch):
    def set_quorum(_cluster, k):
        if k:
            raise TooFewFollowersError("One follower is absent.")

    monkeypatch.setattr(FakeCluster, "set_quorum", set_quorum)
    scenario = replace(scenario, quorums=(0, 1))
    goal = make_goal(scenario, "mean<500ms", precision=0.5, confirm=1)
    details = {"run_type": "saturate", "saturation": msgspec.to_builtins(goal)}
    run_trial = partial(hot_row, 0.75)
    folder = measured(tmp_path / "out", scenario, run_trial, partial(search, goal), **details)
    summary = SATURATE.summarise(SATURATE.read(folder))
    assert [result.found for result in summary.results] == ["sustained", "unknown"]
    assert (summary.status, summary.verdict) == ("complete", "unknown")
    assert summary.headline.startswith("A follower was missing")
    assert "It skipped k=1" in summary.missing


def test_users_who_send_nothing_to_the_leader_meet_no_slo(tmp_path, scenario, monkeypatch):
    monkeypatch.setattr(measurement_module, "positions_of", lambda _: Positions(7, ()))
    scenario = replace(scenario, custom=replace(scenario.custom, loads_leader=True))

    def run_trial(trial, *_):
        return replace(hot_row(0.0, trial), behavior=Behavior(has_ignored_leader=True))

    goal = make_goal(scenario, "mean<500ms", precision=0.5, confirm=1)
    details = {"run_type": "saturate", "saturation": msgspec.to_builtins(goal)}
    folder = measured(tmp_path / "out", scenario, run_trial, partial(search, goal), **details)
    summary = SATURATE.summarise(SATURATE.read(folder))
    assert (summary.verdict, summary.results[0].rate) == ("unknown", None)
    assert "sent nothing to the leader" in summary.results[0].reason


def test_a_search_stops_with_its_results_if_the_application_stays_down(
    tmp_path, scenario, monkeypatch
):
    monkeypatch.setattr(recovery, "LONGEST_RECOVERY_S", -1)
    run = search_with_outages(tmp_path / "out", scenario, refusing, 99)
    assert ([row.rate for row in run.rows], run.manifest.status) == ([4, 8, 16], "failed")
    stopped = SATURATE.read(next(tmp_path.rglob("manifest.json")).parent)
    warnings = SATURATE.document(stopped, SATURATE.summarise(stopped)).warnings
    text = " ".join(warning.cause for warning in warnings)
    assert "After an overload or a fault, the application did not recover." in text
    assert "So far, k=1 met the SLO at " in text


def test_an_application_is_searched_from_a_low_rate_and_the_largest_k(scenario):
    scenario = replace(scenario, quorums=(0, 1))
    goal = make_goal(scenario, None, precision=0.1, confirm=3, may_lengthen=True)
    assert (goal.objective, goal.search.first_rate_per_s, goal.quorums) == ("p95 < 1s", 10, (1, 0))
    assert goal.search_duration_s(scenario, 10) * 10 > 200  # the samples of a p95
    assert goal.confirm_duration_s(scenario, 1_000) == 20


def test_a_request_limit_is_refused_for_tasks(scenario):
    with pytest.raises(UsageError, match="counts tasks"):
        replace(scenario, total_requests=100)


def test_plain_users_follow_only_a_rate_that_has_an_end():
    """The live page has no end, and sets the number of users instead."""
    assert LoadPlan(rate_per_s=5, duration_s=1).schedules_tasks
    assert not LoadPlan(rate_per_s=5).schedules_tasks
    assert not LoadPlan(rate_per_s=0, duration_s=1).schedules_tasks
