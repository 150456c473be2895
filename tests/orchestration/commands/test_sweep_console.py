"""What a sweep prints: latency by k, and a diagnostic only if something is wrong."""

import pytest

from orchestration.commands.sweep.report import document
from orchestration.commands.sweep.results import exit_code, summarise
from tests.orchestration.commands.test_words import stamped
from tests.orchestration.report import simulated
from tests.orchestration.report.media import printed

BUSY = {"stamp": "machine-bound", "reason_code": "cpu_contention"}


def shown(run):
    return " ".join(printed(document(run, summarise(run)), 200).split())


def test_a_good_sweep_shows_latencies_and_no_diagnostics(make_run):
    text = shown(make_run(simulated.sweep()))
    assert text.startswith("k mean p50 p95 p99 added vs k=0 ")
    assert "k=3 because it is the smallest write quorum that puts each write on a majority" in text
    assert text.endswith("Measurement: valid")
    for word in ("status", "replica", "overhead", "uncorrected", "predicted", "error", "Warning"):
        assert word not in text


def test_a_problem_of_several_trials_appears_once_with_its_remedy(make_run):
    rows = [
        row | (BUSY | {"reason_values": {"share": 0.3 + row["block"] / 10}} if row["k"] > 3 else {})
        for row in simulated.sweep()
    ]
    text = shown(make_run(rows))
    assert text.startswith("k status mean ")
    assert text.count("k=4, 5: latency is not reported because nodes spent about 30% to 50%") == 1
    assert text.count("Reduce the load") == 1


def test_a_stall_that_waiting_clients_would_miss_is_pointed_out(make_run):
    rows = simulated.sweep([3], uncorrected_ms={"p99": 20.0}, uncorrected_samples=1_000)
    assert "k=3: the cluster stalled." in shown(make_run(rows))


@pytest.mark.parametrize(
    ("rows", "thresholds", "judgement", "code"),
    [
        (stamped("generator-bound", 0), [], "unknown, no valid baseline at k=0", 2),
        (stamped("saturated", 0), [], "unknown, no valid baseline at k=0", 2),
        (stamped("invalid", 0, 1), [], "unknown, no valid baseline at k=0", 2),
        (stamped("invalid", 1, ks=(1, 2)), [], "unknown, no valid baseline at k=1", 2),
        (stamped("invalid", 0, trials=1), [], "unknown, no valid baseline at k=0", 2),
        (
            [simulated.trial(0, samples=0, operations={}, response_ms={}), simulated.trial(3)],
            [],
            "unknown, no valid baseline at k=0",
            2,
        ),
        # The user asked about k=3 alone, and that has an answer.
        (stamped("invalid", 0), ["p99 < 1s at k=3"], "partial, no valid baseline at k=0", 0),
        # The baseline's error is too small to matter for the added latencies.
        (stamped("machine-bound", 0), [], "partial, no valid latency at k=0", 0),
        (stamped("invalid", 5), [], "partial, no valid latency at k=5", 0),
        (simulated.sweep([2]), [], "valid", 0),
    ],
)
def test_a_sweep_without_a_baseline_is_not_called_valid(
    make_run, rows, thresholds, judgement, code
):
    run = make_run(rows, scenario={"thresholds": thresholds})
    assert shown(run).endswith(f"Measurement: {judgement}")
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
def test_unknown_contention_of_a_local_target_comes_first(make_run, url, machine, is_warned):
    run = make_run(simulated.sweep([0, 3], machine=machine), engine="attached", leader_url=url)
    assert shown(run).startswith("Warning: the cluster's address is on this machine") is is_warned


def test_a_long_send_delay_in_a_stored_ok_trial_is_pointed_out(make_run):
    run = make_run(simulated.sweep([0], send_delay_ms={"p99": 149.0}))
    assert "k=0: the load generator sent requests 149 ms late at p99" in shown(run)
