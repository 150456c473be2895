"""Which trials of a sweep are run, and which of them count."""

import math
from collections import Counter
from contextlib import nullcontext
from copy import replace

import msgspec
import numpy as np
import pytest

from orchestration.config.scenario import BURN_IN, PlannedTrial, burn_ins, plan
from orchestration.engines.interface.replica_check import Parity
from orchestration.latency.measuring.duration import Forecast
from orchestration.latency.records.run import TrialRow, read_run
from orchestration.latency.sweep import schedule
from orchestration.latency.sweep.command import open_run
from orchestration.latency.sweep.report import document
from orchestration.latency.sweep.results import summarise
from orchestration.latency.sweep.schedule import in_plan_order, is_distorted
from orchestration.system.interrupt import Interrupted
from orchestration.workload.locust import LoadgenError
from tests.orchestration.latency.sweep.faked import (
    SCENARIO,
    FakeCluster,
    carry_on,
    good_result,
    run_sweep,
)

pytestmark = pytest.mark.usefixtures("no_charts")

LATE = {"stamp": "generator-bound", "reason": "late"}


class SilentProgress:
    """A mock would record the calls, which takes longer than the schedule itself."""

    def running(self, *_, **__):
        return nullcontext()

    def trial_ended(self, _trial, _row):
        pass


class Measured:
    """As much of a measurement as a schedule needs; a function decides each trial's result."""

    def __init__(self, scenario, outcome):
        self.scenario = scenario
        self.progress = SilentProgress()
        self.forecast = Forecast(self.progress, math.inf)
        self.pilot = None
        self.done: frozenset[PlannedTrial] = frozenset()
        self.repeats: Counter[PlannedTrial] = Counter()
        self.run_trials: list[PlannedTrial] = []
        self.kept: list[TrialRow] = []
        self._outcome = outcome

    def run(self, trial):
        self.run_trials.append(trial)
        place = {"scenario": "writes", "block": trial.block, "k": trial.k, "followers": 5}
        fields = place | {"offered": 1, "parity": {"status": "match"}} | self._outcome(trial)
        return msgspec.convert(fields, TrialRow)

    def keep(self, row):
        self.kept.append(row)

    def set_aside(self, trial, _row):
        """The trial is discarded."""
        if trial.attempt != BURN_IN:
            self.repeats[trial] += 1

    def check_leader(self):
        """The leader never fails here."""


def carried_out(scenario, outcome):
    """The measurement after the schedule of a sweep."""
    measured = Measured(scenario, outcome)
    in_plan_order(measured)
    return measured


@pytest.mark.parametrize("trials", [3, 5, 10, 20])
@pytest.mark.extended
def test_a_few_distorted_trials_do_not_cost_a_k_its_latencies(trials):
    """With 3 of 100 trials distorted by chance, most sweeps have all six k ok, however long.

    If nothing were measured again, it would be 58%, 40%, 16% and 3%: 0.97 ** (6 * trials).
    """
    rng = np.random.default_rng(14)
    scenario = replace(
        SCENARIO,
        cluster=replace(SCENARIO.cluster, followers=5),
        quorums=tuple(range(6)),
        trials=trials,
    )

    def all_are_ok():
        measured = carried_out(scenario, lambda _: LATE if rng.random() < 0.03 else {})
        return len(measured.kept) == 6 * trials and all(row.status == "ok" for row in measured.kept)

    runs = 200
    assert sum(all_are_ok() for _ in range(runs)) >= 0.85 * runs


def test_a_distorted_trial_is_measured_again_at_the_end_of_its_block():
    """What disturbed it may be over then, and it is still near to the trials it is paired with."""
    scenario = replace(
        SCENARIO, cluster=replace(SCENARIO.cluster, followers=5), quorums=(0, 1, 2), trials=2
    )
    first, second, third, *others = plan(scenario)
    measured = carried_out(scenario, lambda trial: LATE if trial == first else {})
    again = replace(first, attempt=2)
    assert measured.run_trials[1:] == [first, second, third, again, *others]
    assert again.folder != first.folder, "or its values would be those that the replicas have"


def test_a_trial_that_is_distorted_each_time_stays_distorted():
    """The last attempt counts, whatever it is; there is no second repeat."""
    scenario = replace(
        SCENARIO, cluster=replace(SCENARIO.cluster, followers=5), quorums=tuple(range(6)), trials=5
    )
    bad = plan(scenario)[7]
    measured = carried_out(
        scenario, lambda trial: LATE if (trial.block, trial.k) == (bad.block, bad.k) else {}
    )
    attempts = [
        trial.attempt for trial in measured.run_trials if trial.folder.startswith(bad.folder)
    ]
    assert attempts == [1, 2]
    assert [row.k for row in measured.kept if row.status != "ok"] == [bad.k]


def test_k_whose_repeat_was_distorted_too_is_not_repeated_again():
    scenario = replace(
        SCENARIO, cluster=replace(SCENARIO.cluster, followers=5), quorums=tuple(range(6)), trials=5
    )

    def outcome(trial):
        return LATE if trial.k == 0 or (trial.k, trial.block, trial.attempt) == (3, 4, 1) else {}

    repeats = carried_out(scenario, outcome).repeats
    assert [(trial.k, trial.block) for trial in repeats.elements()] == [(0, 0), (3, 4)]


def test_a_machine_that_distorts_all_trials_costs_a_fifth_more_time_at_most():
    """It is not fit for the measurement: the report should say so, and soon."""
    scenario = replace(
        SCENARIO, cluster=replace(SCENARIO.cluster, followers=5), quorums=tuple(range(6)), trials=5
    )
    measured = carried_out(scenario, lambda _: LATE)
    assert len(measured.kept) == 30
    assert measured.repeats.total() == 30 * schedule.REPEATED_SHARE


@pytest.mark.parametrize(
    ("changes", "again"),
    [
        ({}, False),
        ({"status": "generator-bound"}, True),
        ({"status": "machine-bound"}, True),
        ({"status": "invalid", "reason_code": "ended_early"}, True),
        ({"status": "invalid", "reason": "Locust ended with exit code 1", "offered": 0}, True),
        ({"status": "saturated"}, False),
        ({"status": "invalid", "reason": "no request succeeded"}, False),
        ({"status": "invalid", "errors": {"timeout": 90}}, False),
        ({"status": "invalid", "reason_code": "ended_early", "parity": Parity("error")}, False),
        ({"status": "generator-bound", "parity": Parity("mismatch")}, False),
    ],
)
def test_only_what_the_instrument_distorted_is_measured_again(
    changes,
    again,
):
    """A slow, failing or lost store is a result: to repeat it until it is good would flatter."""
    values = {"scenario": "writes", "k": 1, "block": 0, "followers": 5, "offered": 1_000}
    row = TrialRow(**values | {"parity": Parity("match")} | changes)
    assert is_distorted(row) is again


def test_each_kind_of_cluster_has_a_burn_in_before_the_first_trial():
    """The first trial after a cluster's start is slower, and would fall to one k."""
    scenario = replace(SCENARIO, acks=("memory", "fsync"))
    measured = carried_out(scenario, lambda _: LATE)
    first = measured.run_trials[:3]
    assert [trial.attempt for trial in first] == [BURN_IN, BURN_IN, 1]
    assert {(trial.ack, trial.k) for trial in first[:2]} == {("memory", 1), ("fsync", 1)}
    assert len(measured.kept) == 8
    assert not burn_ins(replace(scenario, warmup_s=0.0)), "who wants no warm-up gets none"


def flaky(*distorted, stop=None):
    """A load generator that fails in some of its runs, counted from 0, and is stopped in one."""

    def trial(index):
        if index == stop:
            raise Interrupted(2)
        if index in distorted:
            raise LoadgenError("Locust was killed")
        return good_result()

    return trial


def test_what_does_not_count_is_recorded_beside_what_does(tmp_path):
    """It has its own file, so that readers need not filter it out; the report mentions it."""
    _, folder = run_sweep(tmp_path, FakeCluster(), flaky(0))
    run = read_run(folder.path)
    assert [row.attempt for row in run.set_aside] == [BURN_IN, 1]
    assert sorted(row.attempt for row in run.rows) == [1, 1, 1, 2]
    assert {row.status for row in run.rows} == {"ok"}
    summary = summarise(run)
    assert (summary.trials_done, summary.missing) == (4, None)
    assert "discarded 1 trial" in str(document(run, summary).details)


def test_a_resumed_run_remembers_what_it_has_measured_again(tmp_path):
    """The bounds are those of the whole run; its new cluster gets a burn-in, too."""
    _, run = run_sweep(tmp_path, FakeCluster(), flaky(0, stop=2))
    with (run.path / "set_aside.jsonl").open("ab") as file:
        file.write(b'{"cut')
    job = open_run(run.path)
    assert (job.done, job.repeated) == (plan(SCENARIO)[1:2], plan(SCENARIO)[:1])
    carry_on(job.run, FakeCluster(), flaky(0), job.done, job.repeated)
    stored = read_run(run.path)
    assert [row.attempt for row in stored.set_aside] == [BURN_IN, 1, BURN_IN]
    assert [(row.attempt, row.status) for row in stored.rows] == [
        (1, "ok"),
        (2, "invalid"),
        (1, "ok"),
        (1, "ok"),
    ]
    complete = open_run(run.path)
    cluster = FakeCluster()
    carry_on(complete.run, cluster, flaky(), complete.done, complete.repeated)
    assert not cluster.quorums, "nothing was missing"
