"""What a sweep prints: latency by k, and a diagnostic only if something is wrong."""

import re

import msgspec
import pytest

from orchestration.analysis.links import Link
from orchestration.latency.sweep.report import document
from orchestration.latency.sweep.results import exit_code, summarise
from tests.orchestration.latency.sweep.statuses import stamped
from tests.orchestration.report import simulated, simulated_custom
from tests.orchestration.report.media import assert_fits_screen, page, printed

BUSY = {"stamp": "machine-bound", "reason_code": "cpu_contention"}


def shown(run):
    return " ".join(printed(document(run, summarise(run)), 200).split())


@pytest.mark.parametrize("is_custom", [False, True])
def test_an_ordinary_sweep_is_brief(make_run, is_custom):
    manifest = simulated_custom.manifest(simulated_custom.LOCUSTFILE) if is_custom else {}
    run = make_run((simulated_custom if is_custom else simulated).sweep(), **manifest)
    report = document(run, summarise(run))
    assert report.warnings == []
    assert_fits_screen(report)
    hidden = r"(?s)<(details|table|style|script)\b.*?</\1>|<[^>]*>"
    assert len(re.sub(hidden, " ", page(report)).split()) <= 350


def test_a_busy_machine_gives_marked_numbers_and_one_warning(make_run):
    rows = [
        row | BUSY | {"reason_values": {"share": 0.3 + row["block"] / 10}}
        for row in simulated.sweep()
    ]
    run = make_run(rows, scenario={"thresholds": ["mean < 1s"]})
    summary = summarise(run)
    report = document(run, summary)
    assert all(re.fullmatch(r"[\d.]+\*", text) for row in report.table.rows for text in row[1:5])
    assert report.table.rows[3][1] in report.sentence
    (warning,) = report.warnings
    assert warning.cause.startswith("This includes CPU contention")
    assert "30% to 50%" in str(report.details)
    assert (summary.result, summary.advice, exit_code(summary)) == ("passed", "", 0)
    assert exit_code(summary, is_strict=True) == 2


def test_a_distorted_sweep_at_a_low_rate_is_brief(make_run):
    busy = BUSY | {"reason_values": {"share": 0.3}}
    rows = [row | (busy if row["k"] else {}) for row in simulated.sweep([0, 1], writes=100)]
    run = make_run(rows, command=["quorumeter", "sweep"], planned_trials=len(rows))
    report = document(run, summarise(run))
    assert_fits_screen(report)


def test_a_risk_of_data_loss_is_printed(make_run):
    links = msgspec.to_builtins([Link(((0.0, 1.0), (1.0, 2.0)), zone=zone) for zone in "abb"])
    run = make_run(simulated.sweep([1], n=3, links=links), followers=3, left_out_names=["backup"])
    durability, _, zone = summarise(run).guarantees
    assert [*map(str, document(run, summarise(run)).warnings)] == [durability, zone]


def test_a_stall_is_named_with_its_length(make_run):
    rows = simulated.sweep([0, 3])
    rows[-1] = rows[-1] | {"stall_ms": 1_020.0}
    text = shown(make_run(rows))
    assert "Responses stalled at k=3, for up to 1.02 s, in 1 of 3 trials." in text
    assert text.count("30 s of measured load at each k") == 1


def test_a_stall_in_a_run_that_recorded_none_is_inferred(make_run):
    uncorrected = {"uncorrected_ms": {"p99": 20.0}, "uncorrected_samples": 1_000}
    assert "stalled at k=3" in shown(make_run([simulated.trial(3, **uncorrected)]))


@pytest.mark.parametrize(
    ("rows", "thresholds", "judgement", "code"),
    [
        (stamped("generator-bound", 0, dropped=1), [], "doubtful", 2),
        (stamped("saturated", 0), [], "doubtful", 2),
        (stamped("invalid", 0, 1), [], "doubtful", 2),
        (stamped("invalid", 1, ks=(1, 2)), [], "doubtful", 2),
        (stamped("invalid", 0, trials=1), [], "doubtful", 2),
        (
            [simulated.trial(0, samples=0, operations={}, response_ms={}), simulated.trial(3)],
            [],
            "doubtful",
            2,
        ),
        (stamped("invalid", 0), ["p99 < 1s at k=3"], "doubtful", 2),
        # The user asked about k=3 alone, and that has an answer.
        (stamped("generator-bound", 0, dropped=1), ["p99 < 1s at k=3"], "doubtful", 0),
        # The baseline's error is too small to matter for the added latencies.
        (stamped("machine-bound", 0), [], "good", 0),
        (stamped("generator-bound", 0), [], "good", 0),
        (stamped("invalid", 5), [], "doubtful", 2),
        (simulated.sweep([2]), [], "good", 0),
    ],
)
def test_a_sweep_without_a_baseline_is_not_called_valid(
    make_run, rows, thresholds, judgement, code
):
    run = make_run(rows, scenario={"thresholds": thresholds})
    assert document(run, summarise(run)).judgements[-1].tone == judgement
    assert exit_code(summarise(run)) == code


@pytest.mark.parametrize(
    ("url", "machine", "is_warned"),
    [
        ("http://127.0.0.1:8000", {}, True),
        ("http://localhost:8000", {"leader_wait": 0.01}, True),
        ("http://127.0.0.1:8000", {"leader_wait": 0.01, "followers_wait": 0.01}, False),
        ("http://db.example:8000", {}, False),
    ],
)
def test_unknown_contention_of_a_local_target_is_a_warning(make_run, url, machine, is_warned):
    run = make_run(simulated.sweep([0, 3], machine=machine), engine="attached", leader_url=url)
    assert ("CPU contention" in shown(run)) is is_warned
    assert "Run quorumeter on another machine" not in shown(run), "it could not reach the cluster"


def test_a_long_send_delay_in_a_stored_ok_trial_is_pointed_out(make_run):
    run = make_run(simulated.sweep([0], send_delay_ms={"p99": 149.0}))
    assert "149 ms" in shown(run)
