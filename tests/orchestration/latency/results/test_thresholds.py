"""Parsing, rejection and evaluation of thresholds."""

from contextlib import suppress
from copy import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.config import thresholds
from orchestration.config.thresholds import OPERATIONS, Threshold, parse_threshold
from orchestration.errors import UsageError
from orchestration.latency.records.run import Run, TrialLatency
from orchestration.latency.results import threshold_results
from orchestration.latency.results.slo import check_slo
from orchestration.latency.sweep.results import summarise
from tests.orchestration.clusters import manifest_of
from tests.orchestration.latency.results.trial_rows import operation, row

NAME = "--threshold"


def cells(*rows):
    return summarise(Run(manifest_of(), list(rows))).configurations


def outcome(text, *rows):
    """Evaluate the threshold in this text on a run of these trials."""
    return threshold_results.evaluate(parse_threshold(text, NAME), cells(*rows), rows)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("p99 < 50ms at k=3", Threshold("p99", "<", 50.0, quorums=(3,))),
        ("errors<1%", Threshold("errors", "<", 1.0)),
        (" rate  >95/s at  k=0-2", Threshold("rate", ">", 95.0, quorums=(0, 1, 2))),
        ("mean <= .5 s at k = 5 , 0 - 2", Threshold("mean", "<=", 500.0, quorums=(0, 1, 2, 5))),
        ("max >= 250us", Threshold("max", ">=", 0.25)),
        ("p99.90 of read<20ms at k=3", Threshold("p99.9", "<", 20.0, "", (3,), "read")),
        ("mean of scan < 1s", Threshold("mean", "<", 1_000.0, operation="scan")),
    ],
)
def test_objectives_are_parsed(text, expected):
    """Quantity, comparison, number, unit and quorums are parsed with any spacing."""
    assert replace(parse_threshold(text, NAME), text="") == expected


kinds = st.one_of(
    st.tuples(
        st.sampled_from(["mean", "p1", "p50", "p90", "p99", "p99.9", "p99.999", "max"]),
        st.sampled_from(["us", "ms", "s"]),
        st.floats(0, 3_600),
        st.sampled_from(["", *OPERATIONS]),
    ),
    st.tuples(st.just("errors"), st.just("%"), st.floats(0, 100), st.just("")),
    st.tuples(st.just("rate"), st.just("/s"), st.floats(0, 100_000), st.just("")),
)


def objective_of(kind, comparison, quorums):
    quantity, unit, value, operation = kind
    of_clause = f" of {operation}" if operation else ""
    at_clause = f" at k={','.join(map(str, quorums))}" if quorums else ""
    return parse_threshold(f"{quantity}{of_clause}{comparison}{value:.9f}{unit}{at_clause}", NAME)


objectives = st.builds(
    objective_of,
    kinds,
    st.sampled_from(["<", "<=", ">", ">="]),
    st.none() | st.sets(st.integers(0, 20), min_size=1),
)


@given(objectives)
def test_an_objectives_own_text_says_the_same(objective):
    """What a report shows can be pasted into a scenario."""
    assert parse_threshold(objective.text, NAME) == objective


@pytest.mark.parametrize(
    ("text", "place", "expected"),
    [
        ("", "the end", "mean, max, errors, rate or a percentile such as p99 or p99.9"),
        ("p0 < 5ms", "character 1 ('p0 < 5ms')", "mean, max, errors"),
        ("p100 < 5ms", "character 1 ('p100 < 5ms')", "mean, max, errors"),
        ("p999 < 5ms", "character 1 ('p999 < 5ms')", "mean, max, errors"),
        ("p99 of reads < 5ms", "character 8 ('reads < 5ms')", "write, read, scan"),
        ("p99 = 5ms", "character 5 ('= 5ms')", "<, <=, > or >="),
        ("p99 << 50ms", "character 6 ('< 50ms')", "a number"),
        ("p99 < -5ms", "character 7 ('-5ms')", "a number"),
        ("p99 < infms", "character 7 ('infms')", "a number"),
        ("p99 < 50", "the end", "a unit (us, ms, s or m)"),
        ("p99 < 50 %", "character 10 ('%')", "a unit (us, ms, s or m)"),
        ("p99 < 50msec", "character 9 ('msec')", "a unit (us, ms, s or m)"),
        ("errors < 1", "the end", "a unit (%)"),
        ("rate > 5ms", "character 9 ('ms')", "a unit (/s)"),
        ("p99 < 5ms k=3", "character 11 ('k=3')", "'at k=LIST' or nothing more"),
        ("p99 < 5ms at 3", "character 14 ('3')", "'k='"),
        ("p99 < 5ms at k=", "the end", "write quorums from 0 to 20"),
        ("p99 < 5ms at k=3-1", "character 16 ('3-1')", "write quorums from 0 to 20"),
        ("p99 < 5ms at k=21", "character 16 ('21')", "write quorums from 0 to 20"),
        ("p99 < 5ms at k=1 2", "character 18 ('2')", "nothing more"),
    ],
)
def test_syntax_error_names_its_position(text, place, expected):
    """The sentence shows the text, where it went wrong, what belongs there, and an example."""
    with pytest.raises(UsageError) as refused:
        parse_threshold(text, NAME)
    assert str(refused.value).startswith(f"{NAME} was given {text!r}, which is invalid: ")
    assert f"at {place}, expected {expected}" in str(refused.value)
    assert "Example: 'p99 < 50ms at k=3'." in str(refused.value)


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("errors < 101%", "errors cannot exceed 100%"),
        ("errors of read < 1%", "errors always covers all requests"),
        ("p99 < 5ms" + " " * 300, "longer than 200 characters"),
    ],
)
def test_objective_out_of_range_is_rejected(text, reason):
    """A limit that nothing could reach is a typo."""
    with pytest.raises(UsageError, match=reason):
        parse_threshold(text, NAME)


@given(st.text(max_size=250))
def test_any_text_is_an_objective_or_a_usage_error(text):
    """Nothing that a user writes ends in another error."""
    with suppress(UsageError):
        assert parse_threshold(text, NAME).text


def test_equal_objectives_count_once_and_too_many_are_refused():
    """Their order is preserved, and their number is limited."""
    texts = ["p99 < 5ms", "errors < 1%", "p99<5 ms"]
    assert [each.text for each in thresholds.parse_thresholds(texts, NAME)] == [
        "p99 < 5ms",
        "errors < 1%",
    ]
    with pytest.raises(UsageError, match="101 thresholds, but at most 100"):
        thresholds.parse_thresholds(["p99 < 5ms"] * 101, NAME)


@pytest.mark.parametrize(
    ("text", "status"),
    [
        ("p99 < 42ms", "unclear"),
        ("p99 > 42ms", "unclear"),
        ("p99 < 45ms", "unclear"),
        ("p99 < 0.05s", "passed"),
        ("p99 >= 50ms", "breached"),
        ("p99 < 38400us", "breached"),
        ("p99 > 38.4ms", "passed"),
        ("mean < 11ms", "passed"),
        ("mean < 10ms", "breached"),
        ("mean <= 10ms", "passed"),
        ("p50 < 10.9ms", "breached"),
        ("p95 < 33ms", "passed"),
        ("max < 80ms", "breached"),
        ("rate > 98/s", "passed"),
        ("rate > 99/s", "breached"),
        ("errors < 2%", "passed"),
        ("errors < 1%", "breached"),
    ],
)
def test_value_is_compared_with_the_limit_in_its_unit(text, status):
    """All of the interval decides: p99 is 42 ms, from 41 to 49; 31 of 3,031 requests failed."""
    errors = {"timeout": 30, "outcome_unknown": 1}
    rows = [row(1, 0, errors=errors), row(1, 1), row(1, 2)]
    assert outcome(text, *rows).status == status


def test_check_has_the_measured_value_and_its_interval():
    """The estimate in the threshold's unit, with its interval over trials."""
    evaluated = outcome("p99 < 0.05s", row(1, 0), row(1, 1), row(1, 2))
    (check,) = evaluated.checks
    assert (evaluated.limit, evaluated.unit, evaluated.text) == (50.0, "ms", "p99 < 0.05s")
    assert check.measured == pytest.approx(42.0, rel=0.001)
    assert check.ci95 is not None
    low, high = check.ci95
    assert 40 < low < check.measured < high < 50
    assert (check.k, check.rate, check.scenario, check.reason) == (1, 100.0, "writes", "")


def test_worst_configuration_decides_and_the_others_are_reported():
    """A breach outweighs what is unknown, and that outweighs what passed."""
    slow = row(5, response_ms=TrialLatency(10, 11, 30, 90, 90))
    few = row(2, samples=99)
    assert outcome("p99 < 50ms", row(0), few, slow).status == "breached"
    assert outcome("p99 < 50ms at k=0,2", row(0), few, slow).status == "unknown"
    assert outcome("p99 < 50ms at k=0", row(0), few, slow).status == "passed"
    statuses = [check.status for check in outcome("p99 < 50ms", row(0), few, slow).checks]
    assert statuses == ["passed", "unknown", "breached"]


def test_too_few_requests_are_the_reason_on_a_busy_machine_too():
    busy = row(0, samples=120, status="machine-bound", reason="busy")
    undecided = outcome("p95 < 1s", busy, row(1, samples=120))
    assert threshold_results.finding(undecided) == "no p95 (it needs 200 requests) at k=0, 1"
    assert all(check.reason.endswith("the trials had 120") for check in undecided.checks)


@pytest.mark.parametrize(
    ("changes", "text", "reason"),
    [
        ({"samples": 99}, "p99 < 50ms", "no p99: it requires 1,000 acknowledged writes, and"),
        ({"samples": 0}, "p99 < 50ms", "no p99: the trials had no acknowledged writes"),
        ({"samples": 0}, "errors < 1%", "no data: no request finished"),
        ({"response_ms": TrialLatency(1, 2, 3, 4, None)}, "max < 9ms", "no max: one trial did not"),
        ({"status": "saturated", "reason": "too slow"}, "p99 > 50ms", "saturated: too slow"),
        (
            {"status": "generator-bound", "reason": "late", "dropped": 1},
            "rate > 9/s",
            "generator-bound: late",
        ),
        ({"status": "invalid", "reason": "ended"}, "errors < 1%", "invalid: ended"),
        ({"achieved_rate": None}, "rate > 9/s", "no data: no request finished"),
    ],
)
def test_invalid_result_is_unknown_with_a_reason(changes, text, reason):
    """It neither passes nor breaches, and the status or the note explains why."""
    (check,) = outcome(text, row(1, **changes)).checks
    assert (check.status, check.measured, check.ci95) == ("unknown", None, None)
    assert check.reason.startswith(reason)
    assert not check.reason.endswith(".")


@pytest.mark.parametrize(
    "text", ["rate > 95/s", "errors < 1%", "p99 < 50ms", "p50 <= 1s", "p99.9 < 50ms"]
)
def test_saturated_store_breaches_rate_error_and_latency_thresholds(text):
    """Its latencies are not reported, but they grow for as long as the load lasts."""
    behind = row(
        1, status="saturated", reason="x", offered=1_040, achieved_rate=61.0, errors={"timeout": 40}
    )
    assert outcome(text, behind).status == "breached"


@pytest.mark.parametrize("lost", [{"errors": {"timeout": 20}}, {"dropped": 20}, {"unfinished": 20}])
def test_a_request_without_an_answer_is_an_error(lost):
    """Whether it was refused, never sent, or still waits: nobody was served."""
    (check,) = outcome("errors < 1%", row(1, samples=980, **lost)).checks
    assert (check.status, check.measured) == ("breached", 2.0)


@pytest.mark.parametrize("in_flight", [-0.3, 0.0, 0.3])
def test_an_open_loop_that_was_served_achieved_its_rate(in_flight):
    """How many answers happen to fall within the window does not decide "rate >= 100/s"."""
    served = [row(1, block, offered=1_000, achieved_rate=100 + in_flight) for block in range(3)]
    assert outcome("rate >= 100/s", *served).status == "passed"
    failing = row(1, 3, offered=1_000, samples=900, errors={"timeout": 100}, achieved_rate=90.0)
    assert outcome("rate >= 100/s", failing).status == "breached"


def test_the_rate_of_clients_that_wait_has_an_interval():
    """Theirs is the store's speed, and varies from trial to trial."""
    clients = [
        row(1, block, rate=None, users=4, offered=1_000, achieved_rate=rate)
        for block, rate in enumerate([990.0, 1_000.0, 1_010.0])
    ]
    limits = ("rate > 900/s", "rate > 995/s", "rate > 1100/s")
    assert [outcome(text, *clients).status for text in limits] == ["passed", "unclear", "breached"]


def test_an_objective_may_be_about_any_operation_and_percentile():
    """They are taken from the histograms of that operation, with an interval."""
    times = [tenths / 10 for tenths in range(1, 10_001)]  # as many as a p99.9 requires
    operations = {"write": operation(*times), "read": operation(*times, *[5_000.0] * 100)}
    trials = [row(1, block, operations=operations) for block in range(3)]
    for text, measured in (
        ("p90 < 1s", 900.0),
        ("p99.9 < 1s", 999.0),
        ("p99.9 of read < 1s", 5_000.0),
        ("mean of read < 1s", 544.6),
        ("max of read < 1s", 5_000.0),
    ):
        (check,) = outcome(text, *trials).checks
        assert check.measured == pytest.approx(measured, rel=0.002), text
        assert (check.ci95 is None) == text.startswith("max")


def test_samples_of_all_trials_count_together():
    trials = [row(1, block, samples=250) for block in range(4)]
    assert outcome("p99 < 1s", *trials[:3]).status == "unknown"
    assert outcome("p99 < 1s", *trials).status == "passed"


def test_stall_in_one_trial_of_five_breaches_a_limit_that_the_average_p99_meets():
    stalled = TrialLatency(130, 11, 800, 960, 1_000)
    trials = [row(1, 0, response_ms=stalled), *(row(1, block) for block in range(1, 5))]
    (check,) = outcome("p99 < 250ms", *trials).checks
    assert (check.status, round(check.measured, -1)) == ("breached", 800)


def test_a_percentile_of_too_few_requests_is_unknown():
    """The reason names the operation and the required number of samples."""
    few = row(1, operations={"write": operation(1.0), "read": operation(1.0, 2.0)})
    (check,) = outcome("p99 of read < 5ms", few).checks
    assert check.status == "unknown"
    assert check.reason == "no p99: it requires 1,000 reads, and the trials had 2"
    (check,) = outcome("p99.9 < 5ms", row(1)).checks
    assert check.reason.startswith("no p99.9: it requires 10,000")


@pytest.mark.parametrize(
    ("text", "status"), [("errors < 1%", "breached"), ("errors < 9%", "unknown")]
)
def test_errors_of_an_invalid_configuration_can_breach_but_not_pass(text, status):
    """A breach always counts. A low error count of such a configuration is not reliable."""
    bad = row(1, status="invalid", reason="50 of 1,050 requests failed", errors={"timeout": 50})
    evaluated = outcome(text, bad)
    assert evaluated.status == status
    assert (evaluated.checks[0].measured is None) == (status == "unknown")
    assert outcome("rate > 9/s", bad).status == "unknown"


def test_served_rate_is_the_planned_one_on_a_busy_machine_too():
    busy = row(1, offered=1_000, achieved_rate=99.7, status="machine-bound")
    assert outcome("rate >= 100/s", busy).status == "passed"


def test_lag_of_the_generator_decides_no_limit_on_another_operation():
    reads = operation(*[4.0] * 1_000)
    reads.histograms["service"] = operation(*[0.4] * 1_000).histograms["response"]
    lagging = row(1, operations={"write": operation(*[10.0] * 1_000), "read": reads})
    assert outcome("p99 of read < 2ms", lagging).status == "unknown"


def test_threshold_without_a_k_applies_to_all_that_were_planned():
    (result,) = threshold_results.evaluate_all(["p99<1s"], cells(row(3)), [row(3)], [3, 4])
    assert (result.status, result.reason) == ("unknown", "k=4 was not measured")


def test_unmeasured_configuration_is_unknown():
    """A k that matches nothing does not pass silently."""
    assert outcome("p99 < 50ms").reason == "nothing was measured"
    evaluated = outcome("p99 < 50ms at k=1-4", row(1), row(3))
    assert (evaluated.status, evaluated.reason) == ("unknown", "k=2,4 was not measured")
    assert [check.status for check in evaluated.checks] == ["passed", "passed"]


@pytest.mark.parametrize(
    ("texts", "result"),
    [
        ([], None),
        (["p99 < 50ms"], "passed"),
        (["p99 < 50ms", "p99 < 50ms at k=4"], "unknown"),
        (["p99 < 50ms at k=4", "p99 < 5ms", "p99 < 50ms"], "failed"),
    ],
)
def test_the_worst_threshold_decides_the_result(texts, result):
    evaluated = threshold_results.evaluate_all(texts, cells(row(1)), [row(1)])
    assert threshold_results.result_of(evaluated) == result


@pytest.mark.parametrize(("succeeded", "failed"), [(1_000, 0), (500, 500), (0, 1_000)])
def test_error_rate_is_the_share_of_all_requests(succeeded, failed):
    (check,) = outcome("errors < 1%", row(1, samples=succeeded, dropped=failed)).checks
    assert check.measured == failed / 10


def test_one_slow_request_breaches_a_maximum():
    trial = row(1, operations={"write": operation(5), "read": operation(70)})
    assert outcome("max of read < 50ms", trial).status == "breached"


def test_successful_reads_do_not_hide_failed_writes():
    errors = {"timeout": 12}
    writes, reads = replace(operation(*[10] * 48), errors=errors), operation(*[1] * 1_140)
    trial = row(1, samples=1_188, errors=errors, operations={"write": writes, "read": reads})
    (check,) = outcome("mean of write < 80ms", trial).checks
    assert check.status == "unknown"
    assert "12 of 60" in check.reason
    assert outcome("mean of read < 80ms", trial).status == "passed"
    assert outcome("mean of write < 1ms", trial).status == "breached"
    assert check_slo(trial, parse_threshold("mean < 80ms", NAME)) == "missed"
