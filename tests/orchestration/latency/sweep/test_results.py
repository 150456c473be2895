"""The summary of simulated runs, whose truth is known beforehand."""

import json
from typing import Any

import numpy as np
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from orchestration.analysis.stats import STATISTICS
from orchestration.engines.interface.replica_check import Parity, ReplicaParity
from orchestration.latency.records.run import MachineUse, Run, TrialLatency
from orchestration.latency.sweep.results import summarise
from orchestration.runs.folder import to_json
from tests.orchestration.clusters import manifest_of
from tests.orchestration.latency.results import trial_rows
from tests.orchestration.report import simulated


def row(k, block, value, **changes):
    """Return a trial whose four latencies are value, value + 1, + 2, + 3."""
    figures = TrialLatency(value, value + 1, value + 2, value + 3, value + 4)
    plain: dict[str, Any] = {
        "scenario": "writes",
        "k": k,
        "block": block,
        "followers": 5,
        "samples": 1_000,
        "delay_ms": (0.0, 60.0),
        "response_ms": figures,
        "machine": MachineUse(leader_wait=0.0, followers_wait=0.0),
        "parity": Parity("match"),
    }
    return trial_rows.row(**plain | {"rate": None, "achieved_rate": None} | changes)


def summary_of(*rows, **manifest):
    return summarise(Run(manifest_of(**manifest), list(rows)))


def test_simulated_sweep_finds_the_predicted_and_the_added_latency(make_run):
    """With delays plus 0.6 ms simulated, each mean is near the model, with 0.6 ms overhead."""
    summary = summarise(make_run(simulated.sweep(writes=2_000)))
    for cell in summary.configurations:
        chance = 4 * (cell.theory_mean_error_ms or 0)
        assert cell.theory_ms.mean == pytest.approx(100 * cell.k / 6)
        assert cell.residual_ms.mean == pytest.approx(0.68, abs=0.05 + chance)
        above_theory = (cell.response_ms.mean or 0) - (cell.theory_ms.mean or 0)
        assert cell.residual_ms.mean == pytest.approx(above_theory)
        assert cell.samples == 6_000
    assert summary.verdict == "valid"
    assert summary.missing is None


values = st.floats(0, 1e4)


@given(st.lists(st.tuples(values, values), min_size=1, max_size=8))
def test_difference_is_paired_within_blocks(pairs):
    """The difference is the mean of per-block differences, and drift of blocks cancels."""
    rows = [row(0, block, base) for block, (base, _) in enumerate(pairs)]
    rows += [row(3, block, base + cost) for block, (base, cost) in enumerate(pairs)]
    difference = summary_of(*rows).configurations[1].cost_ms
    costs = [cost for _, cost in pairs]
    assert difference.against == 0
    assert difference.blocks == len(pairs)
    assert difference.mean == pytest.approx(np.mean(costs), abs=1e-6)
    if len(pairs) > 1:
        low, high = difference.ci95["mean"]
        assert high - low <= 30 * np.std(costs) + 1e-6
    else:
        assert difference.ci95["mean"] is None


def test_difference_uses_only_blocks_that_have_both():
    """A block without the base is left out of the pairs, not matched with another's."""
    rows = [row(0, 0, 10), row(3, 0, 15), row(3, 1, 500), row(0, 2, 20), row(3, 2, 27)]
    assert summary_of(*rows).configurations[1].cost_ms.mean == pytest.approx(6)
    assert summary_of(row(0, 0, 1), row(3, 1, 2)).configurations[1].cost_ms is None


@settings(suppress_health_check=[HealthCheck.too_slow])
@given(
    st.permutations(["ok", "saturated", "generator-bound", "invalid"]),
    st.permutations(["match", "error", "mismatch"]),
)
def test_configuration_has_the_worst_status_and_replica_check(statuses, parities):
    """Whatever the order of trials, one bad trial decides the configuration's status."""
    rows = [
        row(1, block, 9, status=status, reason=f"why {status}", parity=Parity(parity))
        for block, (status, parity) in enumerate(zip(statuses, [*parities, "match"], strict=True))
    ]
    cell = summary_of(*rows).configurations[0]
    assert (cell.status, cell.reason, cell.parity) == ("invalid", "why invalid", "mismatch")


@pytest.mark.parametrize("status", ["saturated", "generator-bound", "invalid"])
def test_configuration_that_is_not_ok_reports_no_latency(status):
    """All its latencies are null, and so are the differences from it."""
    rows = [row(0, 0, 10, status=status, reason="too slow"), row(0, 1, 10), row(3, 0, 40)]
    base, other = summary_of(*rows).configurations
    for block in (base.response_ms, base.service_ms, base.send_delay_ms, base.residual_ms):
        assert {getattr(block, name) for name in (*STATISTICS, "max")} == {None}
        assert set(block.ci95.values()) == {None}
    assert other.response_ms.mean == 40
    assert other.cost_ms is None
    assert any("too slow" in note for note in base.notes)


@pytest.mark.parametrize(
    ("changes", "is_noted"),
    [
        ({}, False),
        ({"machine": MachineUse()}, True),
        ({"machine": MachineUse(), "status": "invalid"}, False),
    ],
)
def test_reported_results_say_if_the_machine_was_not_audited(changes, is_noted):
    (cell,) = summary_of(row(1, 0, 9, **changes)).configurations
    assert any("CPU contention on the nodes was not" in note for note in cell.notes) == is_noted


@pytest.mark.parametrize(
    ("writes", "missing"),
    [
        (1_000, set()),
        (999, {"p99"}),
        (200, {"p99"}),
        (199, {"p95", "p99"}),
        (20, {"p95", "p99"}),
        (19, {"p50", "p95", "p99"}),
    ],
)
def test_percentile_needs_samples_beyond_it(writes, missing):
    """p99 takes 1,000 writes in all trials together, p95 takes 200; a note says what is missing."""
    cell = summary_of(row(2, 0, 9, samples=10), row(2, 1, 9, samples=writes - 10)).configurations[0]
    assert {name for name in STATISTICS if getattr(cell.response_ms, name) is None} == missing
    assert {note.partition(" is not reported because ")[0] for note in cell.notes} == missing


def test_trials_without_acknowledged_writes_quote_nothing():
    """With a dead store the status stays ok, the errors are reported, and there is no latency."""
    dead = row(5, 0, 0, samples=0, response_ms=TrialLatency(), errors={"outcome_unknown": 7})
    summary = summary_of(dead, row(5, 1, 9, samples=0, errors={"outcome_unknown": 2, "timeout": 1}))
    cell = summary.configurations[0]
    assert cell.status == "ok"
    assert cell.response_ms.mean is None
    assert cell.errors == {"outcome_unknown": 9, "timeout": 1}
    assert summary.verdict == "unknown"


def test_verdict_is_violated_by_a_single_mismatch():
    """One replica that differs once outweighs everything, and its keys are named."""
    replica = ReplicaParity("http://f3", "mismatch", mismatch_keys=["alpha"])
    parity = Parity("mismatch", [replica])
    summary = summary_of(row(0, 0, 1), row(1, 0, 2, parity=parity))
    assert summary.verdict == "violated"
    assert any("alpha" in note and "http://f3" in note for note in summary.configurations[1].notes)


def test_no_interval_of_a_latency_reaches_below_zero(make_run):
    """No request takes less than no time: an interval that would say so begins at 0."""
    rows = simulated.sweep([0], trials=3)
    for row, mean in zip(rows, (1.0, 2.0, 9.0), strict=True):
        row["response_ms"]["mean"] = row["service_ms"]["mean"] = mean
    (cell,) = summarise(make_run(rows)).configurations
    low, high = cell.response_ms.ci95["mean"] or (None, None)
    assert low == 0.0
    assert high == pytest.approx(4.0 + 4.303 * 4.359 / 3**0.5, abs=0.01)  # Student's t, 2 degrees


def test_fifo_and_unknown_delays_have_no_prediction():
    """Without a model, prediction and overhead are null, and a note says why."""
    for changes in ({"delay_model": "fifo"}, {"delay_ms": None}):
        cell = summary_of(row(2, 0, 30, **changes)).configurations[0]
        assert cell.theory_ms.mean is None
        assert cell.residual_ms.mean is None
        assert cell.response_ms.mean == 30
        assert [note.reason.code for note in cell.remarks] == ["no_model"]


def test_interrupted_run_says_what_is_missing(make_run):
    rows = simulated.sweep(writes=5)[:8]
    summary = summarise(make_run(rows, status="interrupted"))
    assert summary.trials_done == 8
    assert "interrupted after 8 of 18 trials" in (summary.missing or "")


def test_summary_json_has_the_documented_names(make_run):
    """The file holds at least the names that others read, with null for invalid results."""
    rows = simulated.sweep(writes=30)
    summary = json.loads(to_json(summarise(make_run(rows))))
    top = {"schema", "run", "engine", "followers", "seed", "ack", "verdict", "cells", "sentence"}
    assert top <= summary.keys()
    assert summary["schema"] == 2
    cell = summary["cells"][3]
    assert {
        "scenario",
        "rate",
        "k",
        "stamp",
        "reason",
        "trials",
        "samples",
        "offered_rate",
        "achieved_rate",
        "errors",
        "parity",
    } <= cell.keys()
    for name in ("response_ms", "service_ms", "send_delay_ms", "theory_ms"):
        assert {"mean", "p50", "p95", "p99", "max", "ci95"} <= cell[name].keys()
    assert cell["errors"] == {}
    assert cell["response_ms"]["p99"] is None
    low, high = cell["response_ms"]["ci95"]["p50"]
    assert low < cell["response_ms"]["p50"] < high
