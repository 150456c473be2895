"""Which statistics of a configuration are valid, and whether a trial met an SLO."""

import pytest

from orchestration.config.thresholds import parse_threshold
from orchestration.latency.records.reasons import Code, Reason
from orchestration.latency.records.run import TrialLatency
from orchestration.latency.results.slo import check_slo
from orchestration.latency.results.validity import RATE, has_service_time, refusal, with_headline
from tests.orchestration.latency.results.trial_rows import operation, row

SLO = parse_threshold("p99 < 50ms", "--slo")


def test_latencies_of_two_operations_are_not_combined_but_their_rates_are():
    trials = [row(1, 0, operation="write"), row(1, 1, operation="read")]
    assert refusal(trials, "mean").because == "operations"
    assert refusal(trials, RATE) is None


@pytest.mark.parametrize(
    ("changes", "answer"),
    [
        ({"open_at_start": 200, "open_at_end": 250}, "met"),
        ({"open_at_start": 200, "open_at_end": 251}, "generator-bound"),
        ({"errors": {"timeout": 1}}, "generator-bound"),
        ({"dropped": 1}, "generator-bound"),
        ({"unfinished": 1}, "generator-bound"),
    ],
)
def test_slo_is_met_despite_generator_lag_only_if_the_store_kept_up(changes, answer):
    assert check_slo(row(1, status="generator-bound", offered=1_000, **changes), SLO) == answer


@pytest.mark.parametrize(("status", "is_valid"), [("ok", True), ("machine-bound", False)])
def test_service_time_is_valid_despite_late_sending_but_not_on_a_busy_machine(status, is_valid):
    trials = [row(1, status=status, service_ms=TrialLatency(mean=1.0))]
    assert refusal(trials, "mean")
    assert has_service_time(trials, "mean") is is_valid


@pytest.mark.parametrize(("service_ms", "because"), [(10, None), (5, "generator")])
def test_each_request_is_checked_for_its_own_generator_lag(service_ms, because):
    part = operation(*[10] * 1_000)
    part.histograms["service"] = operation(*[service_ms] * 1_000).histograms["response"]
    refused = refusal([with_headline(row(1, operations={"read": part}), "read")], "mean")
    assert (refused and refused.because) == because


def test_lag_of_one_trial_invalidates_only_what_it_changes():
    def trial(block, late_ms):
        part = operation(*[10] * 900, *[10 + late_ms] * 100)
        part.histograms["service"] = operation(*[10] * 1_000).histograms["response"]
        return with_headline(row(1, block, operations={"write": part}), "write")

    trials = [trial(block, late_ms) for block, late_ms in enumerate((8, 0, 0, 0, 0))]
    assert refusal(trials, "mean") is refusal(trials, "p95") is None
    assert refusal(trials, "p99").because == "generator"


def test_recorded_reason_replaces_a_missing_one():
    trials = [row(1, status="invalid"), row(1, status="invalid", reason_code=Code.NO_SUCCESS)]
    assert refusal(trials, "mean").reasons == [Reason(Code.NO_SUCCESS)]
