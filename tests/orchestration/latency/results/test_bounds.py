"""Which end of a figure's interval each doubt moves."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.config.thresholds import parse_threshold
from orchestration.latency.records.run import MachineUse, OperationRow, TrialLatency
from orchestration.latency.results.configurations import configurations_of
from orchestration.latency.results.latencies import latency_figure
from orchestration.latency.results.slo import may_meet_when_idle
from orchestration.latency.results.threshold_results import evaluate, finding
from tests.orchestration.latency.results.trial_rows import row

BUSY = {"status": "machine-bound", "contention_share": 0.3}
LAG = {"status": "generator-bound", "reason_code": "lag_share", "reason_values": {"share": 0.3}}
# Each user sends a request every 100 ms.
CLOSED = {"rate": None, "users": 10, "achieved_rate": 100.0}
FEW_USERS = {"reason_code": "few_users", "reason_values": {"queued": 99, "due": 999, "users": 1}}
FULL_CORE = {"reason_code": "generator_cpu", "reason_values": {"share": 0.99}}


def trial(block=0, **changes):
    """Its mean is 10 ms."""
    return row(1, block, **{"offered": 1_000} | changes)


def result(text, *trials):
    return evaluate(parse_threshold(text, ""), configurations_of(trials, "memory"), trials)


@given(share=st.floats(0, 0.99), limit_ms=st.floats(0.01, 20))
def test_contention_causes_no_wrong_answer_and_withholds_no_pass(share, limit_ms):
    status = "machine-bound" if share > 0.2 else "ok"
    busy = trial(status=status, contention_share=share, operations={})
    answer = latency_figure([busy], "mean").check(lambda ms: ms < limit_ms)
    assert (answer == "passed") == (limit_ms > 10)
    assert answer != "breached" or 10 * (1 - share) >= limit_ms


@pytest.mark.parametrize(
    ("changes", "bounds"),
    [
        ({"contention_share": 0.1}, (8, 10)),
        (BUSY, (4, 10)),
        ({"status": "machine-bound"}, (0, 10)),
        ({"status": "machine-bound", "delay_ms": (9.0, 9.0)}, (9, 10)),
        (LAG | {"service_ms": TrialLatency(mean=7)}, (4, 10)),
        (LAG | FULL_CORE, (0, 10)),
        (BUSY | CLOSED | {"pause_ms": 4.0}, (4, 26)),
        (CLOSED | {"pause_ms": 6.0}, (10, 34)),
    ],
)
def test_doubt_moves_one_end(changes, bounds):
    assert latency_figure([trial(**changes)], "mean").bounds == pytest.approx(bounds)


@pytest.mark.parametrize(("read_ms", "lag_ms", "least_ms"), [(0, 9, 6), (0, 1, 8), (None, 9, 10)])
def test_generators_wait_counts_if_it_timed_the_responses(read_ms, lag_ms, least_ms):
    waiting = trial(
        machine=MachineUse(generator_wait=0.4),
        generator_lag_ms=lag_ms,
        receive_delay_ms=TrialLatency(mean=read_ms),
    )
    assert latency_figure([waiting], "mean").bounds.least == least_ms


@pytest.mark.parametrize(
    "changes",
    [
        LAG | {"dropped": 1},
        LAG | {"errors": {"timeout": 99}},
        LAG | {"open_at_end": 51},
        LAG | FEW_USERS,
        LAG | CLOSED | FULL_CORE,
        BUSY | {"open_at_end": 30},
        BUSY | CLOSED | {"pause_ms": 6.0},
        BUSY | {"operations": {"write": OperationRow(1_000, {"timeout": 99})}},
    ],
)
def test_status_does_not_hide_that_there_is_no_upper_bound(changes):
    (check,) = result("mean<10s", trial(**changes)).checks
    assert (check.status, check.figure.mark) == ("unknown", "?")
    assert check.figure.reasons[-1].code in {"load_not_delivered", "many_errors"}


def test_busy_trial_does_not_hide_a_saturated_one():
    behind = trial(1, status="saturated", reason="behind", achieved_rate=50.0)
    trials = trial(reason="busy", **BUSY), behind
    assert result("rate>=99/s", *trials).status != "passed"
    (check,) = result("mean<10s", *trials).checks
    assert check.status == "unknown"
    assert [reason.describe() for reason in check.figure.reasons] == ["busy", "behind"]


@pytest.mark.parametrize("text", ["errors<1%", "rate>=100/s", "max<1s"])
def test_lag_with_a_delivered_load_withholds_no_other_answer(text):
    assert result(text, trial(errors={"timeout": 1}, **LAG)).status == "passed"


@pytest.mark.parametrize(
    ("limit", "status", "text"),
    [
        (11, "passed", "10.0* ms at k=1"),
        (
            9,
            "unknown",
            "10.0* ms (4.0 to 10.0 ms without CPU contention and scheduling lag) at k=1",
        ),
        (3, "breached", "10.0* ms at k=1"),
    ],
)
def test_upper_bound_is_shown_but_stays_null_for_programs(limit, status, text):
    outcome = result(f"mean<{limit}ms", trial(**BUSY))
    assert (outcome.status, finding(outcome), outcome.checks[0].measured) == (status, text, None)


@pytest.mark.parametrize(
    ("status", "limit", "is_excused"), [("ok", 9, True), ("ok", 7, False), ("saturated", 9, False)]
)
def test_search_excuses_only_a_miss_within_the_distortion(status, limit, is_excused):
    slo = parse_threshold(f"mean<{limit}ms", "--slo")
    assert may_meet_when_idle(trial(status=status, contention_share=0.1), slo) is is_excused
