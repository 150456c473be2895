"""Thresholds in a report: the same finding in every output."""

import re

import pytest

from orchestration.latency.results.figure import Figure
from orchestration.latency.results.threshold_results import (
    Check,
    ThresholdResult,
    finding,
    result_of,
)
from orchestration.latency.results.wording import labels
from orchestration.latency.sweep.report import document
from orchestration.latency.sweep.results import summarise
from tests.orchestration.report import simulated
from tests.orchestration.report.media import printed

TEXTS = [
    "p99 < 1s",
    "mean < 40ms at k=1,3",
    "p50 < 80ms at k=4-5",
    "errors < 1%",
    "p99 < 9ms at k=6",
]


def rows():
    """Trials of k from 0 to 5; at 5 the generator was late."""
    late = {"stamp": "generator-bound", "reason": "requests left late", "dropped": 1}
    return [row | (late if row["k"] == 5 else {}) for row in simulated.sweep(writes=200)]


def scenario(*texts):
    return {"name": "writes", "quorums": [0, 1, 2, 3, 4, 5], "thresholds": list(texts)}


def check(measured=45.2, **changes):
    """A check of k=3 that passed."""
    cell = {"scenario": "writes", "ack": "memory", "rate": 100.0, "users": None, "k": 3}
    figure = None if measured is None else Figure(measured, changes.get("ci95"))
    return Check(**cell | {"status": "passed", "measured": measured, "figure": figure} | changes)


def outcome(*checks, status="passed", limit=50.0, **changes):
    """Return the result of the threshold p99 < 50 ms."""
    values = {"text": "p99 < 50ms", "unit": "ms", "reason": "", "checks": list(checks)}
    return ThresholdResult(**values | {"status": status, "limit": limit} | changes)


@pytest.fixture
def summary(make_run):
    """The summary of a run with one threshold of each kind."""
    return summarise(make_run(rows(), scenario=scenario(*TEXTS)))


def test_configurations_are_named_by_their_differences():
    """K alone where that is enough; rates, clients and workloads where they differ."""
    same = [check(k=0), check(k=3)]
    assert labels(same) == ["k=0", "k=3"]
    assert labels([*same, check(rate=1500.0)]) == ["k=0, 100/s", "k=3, 100/s", "k=3, 1,500/s"]
    closed = check(rate=None, users=1, scenario="mixed")
    assert labels([check(), closed]) == ["k=3, writes, 100/s", "k=3, mixed, 1 client"]
    assert labels([check(), check(ack="fsync")]) == ["k=3, memory", "k=3, fsync"]
    assert labels([]) == []


@pytest.mark.parametrize(
    ("evaluated", "text"),
    [
        (outcome(check()), "45.2 ms at k=3"),
        (outcome(check(ci95=(44.0, 46.4))), "45.2 ±1.2 ms at k=3"),
        (
            outcome(check(9.0), check(40.0, k=5)),
            "40.0 ms at k=5 (also passed at k=3)",
        ),
        (outcome(check(99.8), unit="/s", limit=95.0), "99.8/s at k=3"),
        (outcome(check(0.0), unit="%", limit=1.0), "0.0% at k=3"),
        (
            outcome(check(9.0, k=0), check(61.0, status="breached"), status="breached"),
            "61.0 ms at k=3",
        ),
        (
            outcome(
                check(None, status="unknown", obstacle="saturated"),
                status="unknown",
            ),
            "saturated at k=3",
        ),
        (
            outcome(
                check(None, k=0, status="unknown", obstacle="invalid"),
                check(61.0, k=1, status="breached"),
                check(70.0, k=2, status="breached"),
                check(None, status="breached", obstacle="saturated"),
                status="breached",
            ),
            "70.0 ms at k=2 (also breached at k=1, 3)",
        ),
        (
            outcome(
                check(None, k=0, status="unknown", obstacle="machine-bound"),
                check(None, k=1, status="unknown", obstacle="invalid"),
                check(None, k=3, status="unknown", obstacle="invalid"),
                status="unknown",
            ),
            "busy machine at k=0; invalid at k=1, 3",
        ),
        (
            outcome(status="unknown", reason="nothing was measured"),
            "nothing was measured",
        ),
    ],
)
def test_finding_names_the_deciding_configurations(evaluated, text):
    assert finding(evaluated) == text


@pytest.mark.parametrize(
    ("measured", "limit", "text"),
    [
        (100.2, 100.0, "100.2 ms"),
        (100.6, 100.0, "101 ms"),
        (49.96, 50.0, "49.96 ms"),
        (50.0, 50.0, "50.0 ms"),
        (49.99999, 50.0, "50.000 ms"),
        (0.00001, 0.0, "0.000 ms"),
    ],
)
def test_value_near_its_limit_shows_on_which_side_it_lies(measured, limit, text):
    """Rounding does not contradict the status, down to a microsecond."""
    assert finding(outcome(check(measured), limit=limit)) == f"{text} at k=3"


def test_result_counts_the_worst_first(summary):
    """Failed as soon as one is breached; and nothing for a run without thresholds."""
    assert [each.status for each in summary.thresholds] == [
        "unknown",
        "breached",
        "unknown",
        "unknown",
        "unknown",
    ]
    assert (summary.result, result_of([])) == ("failed", None)


@pytest.mark.parametrize("width", [30, 60, 100])
def test_console_shows_thresholds_at_any_width(make_run, width):
    """Long findings are folded, never cut."""
    run = make_run(rows(), scenario=scenario(*TEXTS))
    text = printed(document(run, summarise(run)), width)
    *lines, _parity = text.splitlines()  # a log keeps that line whole
    assert max(map(len, lines)) <= width
    assert "…" not in text
    words = re.sub(r"\s", "", text)
    assert (words.count("FAILED:"), words.count("inconclusive:")) == (1, 4)
    assert all(cause in words for cause in ("loadgeneratorlagged", "loadnotdelivered", "(itneeds"))
