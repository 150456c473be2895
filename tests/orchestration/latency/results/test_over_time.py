"""The chart of response times second by second, from ``timeline.csv``."""

import pytest

from orchestration.latency.records.run import read_run
from orchestration.latency.results.blocks import MOST_POINTS, over_time
from tests.orchestration.report import simulated
from tests.orchestration.report.timelines import write_timeline


@pytest.fixture
def folder(tmp_path):
    return simulated.write_run(tmp_path / "run", simulated.sweep([0, 3], warmup_s=1.0))


@pytest.mark.parametrize("has_p95", [True, False])
def test_trials_of_a_k_follow_each_other_and_a_second_without_answers_is_a_gap(folder, has_p95):
    write_timeline(folder, has_p95=has_p95)
    chart = over_time(read_run(folder))
    assert chart.views["p50"]["k=3"] == [*enumerate([None, 31, None, 33] * 2)]
    assert chart.views["p95"]["k=0"][3] == (3, 6 if has_p95 else None)
    assert chart.views["p99"]["k=0"][3] == (3, 9)
    assert chart.shades == [(0, 1), (4, 5)]


def test_long_run_keeps_its_peak_in_few_points(folder):
    write_timeline(folder, 2_000)
    line = over_time(read_run(folder)).views["p50"]["k=0"]
    assert len(line) <= MOST_POINTS
    assert max(ms or 0 for _, ms in line) == 2_000


@pytest.mark.parametrize("content", [b"", b"\xff\xfe", b"trial;k\n1;2", b"trial,k\n1,2,3"])
def test_damaged_timeline_costs_only_this_chart(folder, content):
    (folder / "timeline.csv").write_bytes(content)
    assert over_time(read_run(folder)).is_empty
