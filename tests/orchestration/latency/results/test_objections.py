"""A limit does not pass against a growing backlog, or a stall that the latencies leave out."""

from copy import replace

import msgspec
import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.analysis import stats
from orchestration.latency.records.run import OperationRow, TrialRow
from orchestration.latency.results.configurations import configurations_of
from orchestration.latency.results.keeping_up import kept_up
from orchestration.latency.results.threshold_results import evaluate_all, finding
from orchestration.load.contract.behavior import Behavior
from orchestration.load.contract.silences import SHORTEST_STALL_MS
from tests.orchestration.latency.sweep.troubled import Story, run_of
from tests.orchestration.report import simulated

USERS = 4
TRIAL_MS = 10_000


def result_of(text, rows):
    (result,) = evaluate_all([text], configurations_of(rows, "memory"), rows)
    return result


def closed_loop(usual_ms, stall_ms, stalls):
    """Return trials in which each user sends back to back, and waits once for each stall."""
    answered = int((TRIAL_MS - stalls * stall_ms) / usual_ms)
    histogram = simulated.histogram_of(USERS * ([usual_ms] * answered + [stall_ms] * stalls))
    encoded, latency = histogram.encode(), stats.describe_ms(histogram)
    write = {"ok": histogram.total, "histograms": {"response": encoded, "service": encoded}}
    changes = {"rate": None, "users": USERS, "operations": {"write": write}}
    if stall_ms >= SHORTEST_STALL_MS:
        changes["stall_ms"] = stall_ms
    changes |= {"response_ms": latency, "offered": histogram.total, "samples": histogram.total}
    rows = [simulated.trial(1, block, writes=20, **changes) for block in range(3)]
    return msgspec.convert(rows, list[TrialRow])


def open_loop_ms(usual_ms, stall_ms, stalls):
    """Return the latency of a request that arrives in each millisecond of the same trial."""
    during_stalls = np.tile(np.arange(stall_ms, 0, -1), stalls) + usual_ms
    return np.concatenate([during_stalls, np.full(TRIAL_MS - stalls * stall_ms, usual_ms)])


@given(
    st.integers(10, 30),
    st.integers(100, 1_500),
    st.integers(1, 6),
    st.sampled_from(["mean", "p50", "p95", "p99"]),
    st.integers(10, 2_000),
)
def test_closed_loop_passes_only_what_independent_users_would_get(
    usual_ms, stall_ms, stalls, statistic, limit_ms
):
    status = result_of(f"{statistic}<{limit_ms}ms", closed_loop(usual_ms, stall_ms, stalls)).status
    true_ms = open_loop_ms(usual_ms, stall_ms, stalls)
    level = stats.level_of(statistic)
    truth_ms = np.percentile(true_ms, float(level)) if level else true_ms.mean()
    if status == "passed":
        assert truth_ms < 1.002 * limit_ms  # a histogram has three digits
    if limit_ms > 1.01 * (stall_ms + usual_ms):
        assert status == "passed"


@pytest.mark.parametrize(
    ("text", "status"),
    [
        ("p95<200ms", "unknown"),
        ("mean<60ms", "unknown"),
        ("p50<30ms", "passed"),
        ("max<1100ms", "passed"),
        ("p95<10ms", "breached"),
        ("rate>1/s", "passed"),
    ],
)
def test_stall_matters_only_if_it_could_change_the_answer(text, status):
    result = result_of(text, closed_loop(20, 1_000, 1))
    assert result.status == status
    assert (finding(result) == "stall at k=1") == (status == "unknown")


def test_stalls_count_for_a_request_that_few_users_were_waiting_for():
    rows = with_reads(closed_loop(20, 300, 3), *[20] * 100)
    assert finding(result_of("p95 of read < 100ms", rows)) == "stall at k=1"


@pytest.mark.parametrize(("unsent", "status"), [(0, "passed"), (30, "unknown")])
def test_stall_at_a_fixed_rate_leaves_out_only_what_was_not_sent(unsent, status):
    changes = {"stall_ms": 1_000.0, "offered": 1_000 + unsent}
    rows = msgspec.convert(simulated.sweep([1], **changes), list[TrialRow])
    assert result_of("p99<500ms", rows).status == status


@pytest.mark.parametrize(
    ("text", "status"),
    [
        ("p95<60s", "unknown"),
        ("rate>=100/s", "breached"),
        ("rate>=90/s", "passed"),
        ("errors<1%", "passed"),
        ("p95<1ms", "breached"),
    ],
)
def test_backlog_passes_no_latency_and_only_the_achieved_rate(text, status):
    rows = run_of(Story("tasks", at_k1="backlog")).rows
    assert result_of(f"{text} at k=1", rows).status == status
    assert result_of("p95<60s at k=0", rows).status == "passed"


@pytest.mark.parametrize("text", ["p95<60s", "errors<1%", "rate>1/s"])
def test_users_who_ignored_the_leader_pass_no_limit(text):
    rows = run_of(Story("tasks")).rows
    assert result_of(f"{text} at k=1", rows).status == "passed"
    behavior = Behavior(has_ignored_leader=True)
    rows = [replace(row, behavior=behavior) for row in rows]
    assert finding(result_of(f"{text} at k=1", rows)) == "no load on the cluster at k=1"


def test_lucky_arrivals_do_not_pass_the_planned_rate_against_a_backlog():
    rows = run_of(Story("tasks", at_k1="backlog")).rows
    rows = [replace(row, achieved_rate=101.0) for row in rows]
    assert finding(result_of("rate>=100/s at k=1", rows)) == "growing backlog at k=1"


def test_load_that_was_delivered_in_bursts_is_sustained():
    first, *others = (row for row in run_of(Story("tasks")).rows if row.k)
    late = replace(first, status="generator-bound", reason_code="send_lag")
    assert kept_up([late, *others]) == "yes"


@pytest.mark.parametrize("text", ["p95<60s", "errors<1%", "rate>1/s"])
def test_no_limit_on_a_quorum_passes_if_the_leader_logged_nothing(text):
    rows = run_of(Story("tasks", "unlogged", "unlogged")).rows
    assert finding(result_of(f"{text} at k=1", rows)) == "no writes on the cluster at k=1"
    assert result_of(f"{text} at k=0", rows).status == "passed"


def test_stall_that_began_in_the_warm_up_counts_for_the_maximum():
    """Its first requests were due before the measured period, so no latency is as long."""
    rows = msgspec.convert(simulated.sweep([1], stall_ms=990.0), list[TrialRow])
    assert max(row.response_ms.max for row in rows) < 800
    assert finding(result_of("max<800ms", rows)) == "stall at k=1"
    assert result_of("max<1s", rows).status == result_of("p99<800ms", rows).status == "passed"


def with_reads(rows, *latencies_ms):
    encoded = simulated.histogram_of(latencies_ms).encode()
    read = OperationRow(ok=len(latencies_ms), histograms={"response": encoded, "service": encoded})
    return [replace(row, operations=row.operations | {"read": read}) for row in rows]


def test_slow_requests_of_one_name_are_no_stall_of_another():
    rows = with_reads(closed_loop(10, 230, 10), *[5] * 100)
    assert finding(result_of("p95 of write < 120ms", rows)) == "possible stall at k=1"
    assert result_of("p95 of read < 10ms", rows).status == "passed"


def test_users_that_pause_for_longer_than_a_stall_leave_nothing_out():
    rows = [replace(row, users=1_000) for row in closed_loop(10, 230, 10)]
    assert result_of("p95<120ms", rows).status == "passed"
