"""A quick sweep: every k from one run at k=0, and the waits that the leader has timed."""

from collections import Counter
from copy import replace
from functools import partial

import pytest

from orchestration.config.scenario import plan
from orchestration.latency.records.run import read_run
from orchestration.latency.sweep.report import document
from orchestration.latency.sweep.results import summarise
from orchestration.latency.trials.waits import TrialWaits
from tests.orchestration.latency.sweep import faked
from tests.orchestration.latency.sweep.faked import FakeCluster, good_result, rows, run_sweep

SCENARIO = replace(faked.SCENARIO, is_quick=True)


class TimingCluster(FakeCluster):
    """One whose follower takes 5 ms to acknowledge each of 1,000 writes, or of fewer."""

    acknowledged = 1_000
    asked = 0

    def waits(self):
        self.asked += 1
        return Counter({(0, 0.0): 1_000 * self.asked, (1, 5.0): self.acknowledged * self.asked})


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    monkeypatch.setattr(faked, "SCENARIO", SCENARIO)
    monkeypatch.setattr(faked, "new_run", partial(faked.new_run, scenario=SCENARIO))


def test_each_k_of_a_block_is_derived_from_one_run(tmp_path):
    """The load is sent once per block, at k=0; a write at another k takes its wait longer."""
    cluster, runs = TimingCluster(), []

    def trial(index):
        runs.append(index)
        return good_result()

    _, run = run_sweep(tmp_path, cluster, trial)
    assert (len(runs), cluster.quorums) == (SCENARIO.trials, [0] * SCENARIO.trials)
    assert [(row["block"], row["k"]) for row in rows(run)] == [
        (planned.block, planned.k) for planned in plan(SCENARIO)
    ]
    for row in rows(run):
        wait_ms = 5 * row["k"]
        assert (row["stamp"], row["samples"]) == ("ok", 1_000)
        assert row["response_ms"]["mean"] == pytest.approx(1.0 + wait_ms, rel=0.001)
        assert row["service_ms"]["p99"] == pytest.approx(0.9 + wait_ms, rel=0.001)
        assert row["send_delay_ms"]["p99"] == pytest.approx(0.1, rel=0.001)
    stored = read_run(run.path)
    report = document(stored, summarise(stored))
    assert "--quick" in str(report.warnings)
    assert "derived from 2 trials at k=0" in report.sentence
    assert [row[1].startswith("~") for row in report.table.rows] == [False, True]
    assert "(2 trials" in report.check.text


@pytest.mark.parametrize("is_overloaded", [False, True])
def test_a_pilot_runs_only_if_the_first_trial_is_overloaded(tmp_path, is_overloaded):
    def trial(index):
        cpu_share = 1.0 if is_overloaded and index == 0 else 0.1
        return replace(good_result(), generator_cpu_share=cpu_share)

    cluster = TimingCluster()
    run = faked.new_run(tmp_path, pilot={"default_rate_per_s": SCENARIO.rate_per_s})
    faked.carry_on(run, cluster, trial)
    stored = read_run(run.folder.path)
    assert [row.generator_cpu_share for row in stored.rows] == [0.1] * len(plan(SCENARIO))
    assert bool(stored.set_aside) is is_overloaded
    assert len(cluster.quorums) == SCENARIO.trials + len(stored.set_aside)
    assert stored.manifest.pilot.rate_per_s is not None


def test_write_that_too_few_followers_acknowledged_has_no_answer(tmp_path):
    """At k=0 it is none the worse."""
    cluster = TimingCluster()
    cluster.acknowledged = 900
    _, run = run_sweep(tmp_path, cluster, lambda _: good_result())
    by_k = {row["k"]: (row["stamp"], row["errors"]) for row in rows(run)}
    assert by_k == {0: ("ok", {}), 1: ("invalid", {"outcome_unknown": 100})}


def test_waits_of_the_initial_records_do_not_count():
    cluster = TimingCluster()
    waits = TrialWaits(replace(SCENARIO, workload="ycsb-a"), cluster)
    cluster.asked += 20
    waits.note_second()
    waits.note_second()
    waits.finish()
    assert waits.without_loading[0, 0.0] == 1_000
