"""Sweeps that do not show what k costs: the workload did not wait, or the trials were too noisy."""

from types import SimpleNamespace

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.analysis.stats import effect_of
from orchestration.decide import compare_engines
from orchestration.decide.advise.observations.cost import main_cost
from orchestration.decide.advise.summary import Conditions
from orchestration.decide.advise.wording import memo
from orchestration.errors import ExitCode
from orchestration.latency.records.run import OperationRow, TrialRow
from orchestration.latency.results.waiting import doubt_about_wait
from orchestration.latency.saturate.results import effect_on_rate
from orchestration.latency.sweep import report
from orchestration.latency.sweep.results import conclude, exit_code
from orchestration.load.contract.results import OTHER_REQUESTS
from orchestration.runner.index import find_runs
from tests.orchestration.decide.advise.joined import advise
from tests.orchestration.decide.advise.local_runs import KNOWN, losses
from tests.orchestration.latency.sweep.custom_reports import reported
from tests.orchestration.report import simulated
from tests.orchestration.report.simulated_custom import SHOP, Request, sweep, trial

LOCAL, ATTACHED = {"delay_ms": (20.0, 20.0)}, {"round_trip_ms": 20.0}
WORK_MS = np.linspace(100, 104, 400)
STALL_MS = np.where(np.arange(400) < 8, 30, 0)


def row(k, latencies_ms, **fields):
    encoded = simulated.histogram_of(latencies_ms).encode()
    operations = {"all": OperationRow(len(latencies_ms), {}, {"response": encoded})}
    custom = {"workload": "custom", "operation": "all", "operations": operations}
    return TrialRow(scenario="", k=k, block=0, followers=1, **custom, **fields)


@pytest.mark.parametrize("link", [LOCAL, ATTACHED])
@pytest.mark.parametrize("writes", [0, 1, 20, 400])
def test_one_waiting_write_among_reads_of_the_same_name_is_enough(link, writes):
    waits_ms = np.where(np.arange(400) < writes, 20, 0)
    rows = [row(0, WORK_MS, **link), row(1, WORK_MS + waits_ms, **link)]
    assert doubt_about_wait(rows) == (None if writes else "no-wait")


@pytest.mark.parametrize(
    ("base_ms", "latencies_ms", "fields", "expected"),
    [
        pytest.param([0], [0], {"round_trip_ms": 0.2}, None, id="loopback"),
        pytest.param([0], [0], {}, None, id="unknown round trip"),
        pytest.param([0], [0], {"is_log_unchanged": True}, "no-wait", id="nothing logged"),
        pytest.param([0, 20], [20, 20], LOCAL, None, id="one slow baseline"),
        pytest.param([50], [20], LOCAL, None, id="only a slow baseline"),
        pytest.param([0, 0], [0, 30], LOCAL, "no-wait", id="one slow trial"),
        pytest.param([0, STALL_MS], [STALL_MS], LOCAL, "noisy", id="stalls or rare writes"),
        pytest.param([], [-99], ATTACHED, "no-wait", id="fixed k, fast requests"),
        pytest.param([], [0], ATTACHED, None, id="fixed k, slow requests"),
        pytest.param([0], [0], LOCAL | {"status": "invalid"}, None, id="failed trials"),
    ],
)
def test_missing_wait_needs_evidence(base_ms, latencies_ms, fields, expected):
    shifts = enumerate((base_ms, latencies_ms))
    rows = [row(k, WORK_MS + shift, **fields) for k, each in shifts for shift in each]
    assert doubt_about_wait(rows) == expected


@pytest.mark.parametrize(("commits", "doubt"), [(0, "no-wait"), (1, None)])
def test_workload_that_does_not_wait_gets_no_guarantee_or_advice(tmp_path, commits, doubt):
    requests = {"read": Request(0, work_ms=1.0), "write": Request(commits, 30, work_ms=1.0)}
    run, summary, _ = reported(tmp_path, sweep(requests))
    advice = advise([run], [losses(10)], Conditions(**KNOWN))
    assert summary.doubt == doubt
    assert bool(summary.guarantees) is (advice.chosen is not None) is (doubt is None)


@given(st.floats(0, 100), st.floats(0, 100))
def test_only_a_narrow_interval_around_zero_shows_that_there_is_no_effect(below, above):
    assert effect_of((-below, above)) == ("none" if max(below, above) <= 10 else "noisy")
    assert effect_of((below + 1, below + above + 1)) == "higher"
    assert effect_of((-below - above - 1, -below - 1)) == "lower"


@pytest.mark.parametrize(
    ("added_ms", "effect"),
    [
        ((-6, 1.3, 8), "noisy"),
        ((-0.1, 0, 0.1), "none"),
        ((5, 5.1, 5.2), "higher"),
        ((5,), "untested"),
    ],
)
def test_commands_agree_on_what_is_too_noisy(tmp_path, added_ms, effect):
    rows = [
        trial(k, block, {"order": Request(0, work_ms=20 + k * added)}, achieved_rate=100.0)
        | {"delay_ms": None}
        for block, added in enumerate(added_ms)
        for k in (0, 1)
    ]
    run, summary, document = reported(tmp_path / "run", rows)
    is_noisy = effect == "noisy"
    assert (summary.verdict, exit_code(summary)) == ("valid", ExitCode.OK)
    assert (summary.doubt == "noisy") is (document.judgements[0].tone != "good") is is_noisy
    (tmp_path / "run" / "summary.json").write_bytes(report.files(run, summary)["summary.json"])
    assert find_runs(tmp_path)[0].doubt == summary.doubt
    advice = advise([run], [losses(10)], Conditions(**KNOWN))
    assert bool(main_cost(advice.options[1], advice).mark) is is_noisy
    assert ("inconclusive" in next(memo.results(advice)).value) is is_noisy
    assert (
        "uncertain" in compare_engines.sentence(compare_engines.compare_engines([run]))
    ) is is_noisy


@pytest.mark.parametrize(
    ("rate", "missed", "effect"), [(100, 105, "none"), (100, 150, "noisy"), (95, 105, "lower")]
)
def test_equal_limits_of_a_coarse_search_do_not_show_that_k_is_free(rate, missed, effect):
    result = SimpleNamespace(rate=rate, share_is="exact")
    assert effect_on_rate(result, SimpleNamespace(rate=100, next_rate=missed)) == effect


@pytest.mark.parametrize("blocks", [1, 2])
def test_names_that_cannot_be_compared_share_a_row(tmp_path, blocks):
    rows = [
        trial(k, block, SHOP | {f"PUT /{k}/{block}/{n}": Request(1, 1, 0.1) for n in range(9)})
        for block in range(blocks)
        for k in (0, 1)
    ]
    _, summary, document = reported(tmp_path, rows)
    added_ms = {name: float(added.split()[0]) for name, _, added, _ in document.table.rows}
    assert added_ms.keys() == {*SHOP, OTHER_REQUESTS}
    assert added_ms[OTHER_REQUESTS] == pytest.approx(added_ms["POST /cart"], abs=0.2)
    assert "PUT /1/0/0" in summary.configurations[1].operations


@pytest.mark.parametrize(
    ("commits", "rate_at_1", "doubt"), [(0, 100.0, "noisy"), (1, 100.0, None), (0, 50.0, None)]
)
def test_slower_request_or_lower_throughput_is_an_answer_despite_a_noisy_mean(
    tmp_path, commits, rate_at_1, doubt
):
    rows = [
        trial(
            k,
            block,
            {"search": Request(0, work_ms=40 + k * noise_ms), "order": Request(commits)},
            achieved_rate=(rate_at_1 if k else 100.0) + block,
        )
        | {"delay_ms": None}
        for block, noise_ms in enumerate((-20, 1, 20))
        for k in (0, 1)
    ]
    assert reported(tmp_path, rows)[1].doubt == doubt


def test_sweep_without_a_valid_latency_exits_with_the_cause(tmp_path):
    _, summary, _ = reported(tmp_path, sweep(stamp="invalid", reason="the disk was full"))
    code, message = conclude(summary)
    assert code is ExitCode.UNKNOWN
    assert "the disk was full" in message


def test_one_invalid_k_makes_the_sweep_inconclusive(tmp_path):
    _, summary, _ = reported(tmp_path, sweep(ks=[0, 1]) + sweep(ks=[2], stamp="invalid"))
    assert summary.title == "A trial at k=2 is invalid, so this run is inconclusive"
    assert conclude(summary)[0] is ExitCode.UNKNOWN
