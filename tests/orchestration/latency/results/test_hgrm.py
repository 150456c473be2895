"""The percentile distribution, against exact values."""

import re

import pytest

from orchestration.latency.results.hgrm import to_hgrm
from orchestration.load.contract.histogram import LatencyCounts
from tests.orchestration.report import simulated


def test_hgrm_holds_the_distribution_in_ms():
    """The plotter's columns rise together and end at the largest value and the full count."""
    values = [float(v) for v in range(1, 1001)]
    text = to_hgrm(simulated.histogram_of(values)).decode()
    heading, *lines = [line for line in text.splitlines() if line and not line.startswith("#")]
    assert heading.split() == ["Value", "Percentile", "TotalCount", "1/(1-Percentile)"]
    table = [[float(field) for field in line.split()[:3]] for line in lines]
    assert table == sorted(table)
    assert table[-1] == [pytest.approx(1000, rel=1e-3), 1.0, 1000]
    for value, percentile, total in table:
        assert total == pytest.approx(sum(v <= value for v in values), abs=1)
        assert total / 1000 >= percentile - 0.001
    deviation = re.search(r"StdDeviation += +([\d.]+)", text)
    assert deviation
    assert float(deviation[1]) == pytest.approx(288.7, rel=0.01)


def test_hgrm_of_nothing_is_refused():
    """An empty histogram has no distribution, and says so."""
    with pytest.raises(ValueError, match="empty"):
        to_hgrm(LatencyCounts())
