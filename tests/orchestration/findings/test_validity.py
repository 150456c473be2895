"""Which statistics of a configuration are valid, and whether a trial met an SLO."""

import pytest

from orchestration.config.thresholds import parse_threshold
from orchestration.findings.validity import RATE, check_slo, refusal
from tests.orchestration.findings.test_thresholds import row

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
