"""A sweep of simulated users on a simulated clock, whose true duration is therefore known."""

import re
from copy import replace
from types import SimpleNamespace

import pytest

from orchestration.config.custom_workload import CustomWorkload
from orchestration.config.scenario import REPORT_S, TRIAL_OVERHEAD_S, expected_duration_s
from orchestration.latency.measuring import duration, measurement, readiness
from orchestration.latency.measuring.progress import TrialProgress
from orchestration.latency.records.run import read_run
from orchestration.latency.sweep.schedule import in_plan_order
from orchestration.load.contract.behavior import STAGE_AGES, Behavior, TaskRuns
from orchestration.load.contract.results import TimelineRow
from orchestration.load.contract.tasks import Tasks
from orchestration.workload.preparation import with_digests
from tests.orchestration.latency.sweep.faked import SCENARIO, FakeCluster, good_result, new_run
from tests.orchestration.stand_ins import group_of

USERS, TRIAL_S = 20, 10.0


def tasks(name, runs):
    return {"User.work": TaskRuns(runs, {name: runs}, {name: runs})}


@pytest.fixture
def sweep(tmp_path, monkeypatch):
    """Return a function that returns the messages, the true duration and the manifest."""
    clock = SimpleNamespace(now_s=1.0)
    clock.monotonic = lambda: clock.now_s
    for module in (duration, readiness):
        monkeypatch.setattr(module, "time", clock)
    monkeypatch.setattr(measurement, "positions_of", lambda _: None)
    monkeypatch.setattr(measurement.MeasuredApplication, "run_on", lambda *_: None)
    (path := tmp_path / "users.py").touch()

    def run_sweep(*, rate=100.0, logins_s=0.0, learning_stages=0, app="started"):
        workload = CustomWorkload(kind="locust", path=str(path), app=app, host="127.0.0.1:8000")
        custom = with_digests(workload, None)

        def run_trial(trial, _url, _folder, on_row, _on_poll):
            clock.now_s += logins_s + min(USERS * 1.125 * trial.head_start / rate, 60)
            on_row(TimelineRow(*[0] * len(TimelineRow._fields)))
            clock.now_s += trial.warmup_s + (trial.duration_s or TRIAL_S) + TRIAL_OVERHEAD_S
            names = ["young"] * learning_stages + ["old"] * (len(STAGE_AGES) - learning_stages)
            behavior = Behavior(
                mix=tasks("old", 1_000),
                has_state=learning_stages > 0,
                head_start=trial.head_start,
                stages=[tasks(name, 500) for name in names],
            )
            return replace(good_result(), behavior=behavior, tasks=Tasks(users=USERS, due={"U": 1}))

        load = {"rate_per_s": rate, "users": USERS, "duration_s": TRIAL_S, "warmup_s": 2.0}
        scenario = replace(SCENARIO, workload="custom", custom=custom, trials=5, **load)
        messages, progress, run = [], TrialProgress(), new_run(tmp_path / "out", scenario)
        progress.say = lambda text, **_: messages.append(text)
        measurement.Measurement(
            scenario,
            run,
            group_of({scenario.clusters()[0]: FakeCluster()}),
            run_trial=run_trial,
            progress=progress,
            announced_s=expected_duration_s(scenario),
        ).execute(in_plan_order)
        return " ".join(messages), clock.now_s + REPORT_S, read_run(run.folder.path).manifest

    return run_sweep


def test_a_run_that_keeps_its_plan_announces_nothing_more(sweep):
    messages, _, manifest = sweep(logins_s=1)
    assert (manifest.status, "will take" in messages) == ("complete", False)


@pytest.mark.parametrize(
    ("users", "cause"),
    [({"logins_s": 20}, "to log in"), ({"rate": 70, "learning_stages": 5}, "get a head start")],
)
def test_a_much_longer_run_says_so_once_with_the_cause(sweep, users, cause):
    messages, true_s, _ = sweep(**users)
    ((minutes, why),) = re.findall(
        r"will take about ([\d.]+) min in total, because (.*?)\.", messages
    )
    assert 60 * float(minutes) == pytest.approx(true_s, abs=40)
    assert cause in why


def test_users_get_no_survey_and_no_head_start_without_app(sweep):
    messages, _, manifest = sweep(learning_stages=1, app="")
    assert (manifest.has_new_users, manifest.survey) == (True, None)
    assert "will first run" not in messages
