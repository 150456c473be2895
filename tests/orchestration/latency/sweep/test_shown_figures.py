"""Figures that a sweep shows, but draws no conclusion from: rough percentiles and catch-up."""

import json
import re

import pytest

from orchestration.cli.main import run as run_command
from orchestration.latency.sweep.charts import draw_quorums
from orchestration.latency.sweep.files import perf_summary
from orchestration.latency.sweep.report import document
from orchestration.latency.sweep.results import summarise
from tests.orchestration.report.chart_rules import key_of
from tests.orchestration.report.media import printed
from tests.orchestration.report.simulated import trial


@pytest.mark.parametrize(
    ("writes", "shown"),
    [(19, ["p50"]), (20, ["p50", "p95"]), (99, ["p50", "p95"]), (100, ["p50", "p95", "p99"])],
)
def test_a_percentile_is_shown_with_one_request_beyond_it_but_passes_no_limit(
    make_run, writes, shown
):
    row = trial(3, writes=writes)
    run = make_run([row], scenario={"thresholds": ["p95<5s"]})
    summary = summarise(run)
    report = document(run, summary)
    columns = {column.heading: column.texts for column in report.table.columns}
    assert [heading for heading in columns if heading.startswith("p")] == shown
    assert float(columns[shown[-1]][0]) == pytest.approx(row["response_ms"][shown[-1]], abs=0.06)
    assert ("too few samples" in printed(report, 80)) == (writes < 100)
    assert summary.result == "unknown"
    assert summary.configurations[0].response_ms.p95 is None
    assert "p95" not in summary.configurations[0].shown_ms


def test_perf_summary_has_the_measured_number_beside_a_null(make_run):
    row = trial(1, writes=100, stamp="machine-bound")
    run = make_run([row])
    (result,) = perf_summary(run, summarise(run))["results"]
    assert (result["avg_latency_ms"], result["status"]) == (None, "machine-bound")
    assert result["measured_ms"] == pytest.approx(row["response_ms"])
    assert result["marks"]["mean"] == result["marks"]["p99"] == "*"


@pytest.mark.parametrize(
    ("k", "status", "times_ms", "text"),
    [
        (1, "ok", (60, 70), "65"),
        (1, "ok", (60, None), None),
        (0, "machine-bound", (80, 84), "82"),
        (4, "machine-bound", (16, 18), "17*"),
        (0, "saturated", (80, 84), "82^"),
    ],
)
def test_catch_up_time_covers_all_trials_and_has_their_doubts(make_run, k, status, times_ms, text):
    rows = [trial(k, block, stamp=status, catch_up_ms=ms) for block, ms in enumerate(times_ms)]
    figure = summarise(make_run(rows)).configurations[0].catch_up_ms
    assert (figure and figure.text(0)) == text


def test_seed_chart_has_four_statistics_and_the_catch_up_time_with_its_theory(make_run):
    rows = [trial(k, writes=100, catch_up_ms=90.0 - 15 * k) for k in range(6)]
    run = make_run(rows, scenario={"workload": "seed"})
    latency, catch_up = draw_quorums(run, summarise(run)).axes
    assert {"mean", "median", "p95", "p99"} <= {text.get_text() for text in latency.texts}
    measured, theory, *_ = catch_up.lines
    assert [*map(round, theory.get_ydata())] == [83, 67, 50, 33, 17, 0]
    assert [*measured.get_ydata()] == [90, 75, 60, 45, 30, 15]


@pytest.mark.parametrize(
    ("variables", "delay_ms"),
    [
        ({"MAX_DELAY_MS": "50"}, [0, 50]),
        ({"MIN_DELAY_MS": "5"}, [5, 1_000]),
        ({"MIN_DELAY_MS": "0.5", "MAX_DELAY_MS": "20"}, [0.5, 20]),
    ],
)
def test_seed_workload_gives_the_option_for_delays_it_ignores(
    monkeypatch, capsys, variables, delay_ms
):
    for name, text in variables.items():
        monkeypatch.setenv(name, text)
    command = ["sweep", "--workload", "seed", "--dry-run", "--json"]
    run_command(command)
    advice = re.search(r"ignores (.*)\. To .* pass (.*)\.", capsys.readouterr().err)
    assert advice[1] == " and ".join(variables)
    run_command([*command, *advice[2].split()])
    output = capsys.readouterr()
    assert (json.loads(output.out)["scenario"]["delay_ms"], output.err) == (delay_ms, "")


def test_lab_names_our_variables_for_delays_without_a_unit(monkeypatch, capsys):
    monkeypatch.setenv("MAX_DELAY", "340")
    run_command(["sweep", "--workload", "lab", "--dry-run", "--json"])
    output = capsys.readouterr()
    assert re.search(r"ignores MAX_DELAY\..*--delay.*MAX_DELAY_MS", output.err)
    assert json.loads(output.out)["scenario"]["delay_ms"] == [0, 1_000]


def test_catch_up_time_that_the_links_cannot_explain_gets_a_warning(make_run):
    run = make_run([trial(1, catch_up_ms=90.0), trial(4, catch_up_ms=900.0)])
    assert "At k=4, the catch-up time is far longer" in printed(document(run, summarise(run)), 80)


def test_chart_says_that_a_follower_and_a_k_are_missing(make_run):
    replica = {"url": "http://f5", "status": "error", "cause": "behind"}
    run = make_run(
        [trial(1, parity={"status": "error", "replicas": [replica]})], skipped_quorums=[5]
    )
    assert key_of(draw_quorums(run, summarise(run)))[-2:] == [
        "1 of 5 followers stayed behind or could not be reached.",
        "k=5 omitted: too few followers could acknowledge writes.",
    ]


@pytest.mark.parametrize(("after_ms", "is_late"), [(5, False), (40, True)])
def test_stale_copies_that_were_read_too_late_get_a_warning(make_run, after_ms, is_late):
    last_write = {"parity": {"status": "match"}, "after_ms": after_ms}
    run = make_run([trial(1, catch_up_ms=67.0, last_write=last_write)])
    assert ("while they were read" in printed(document(run, summarise(run)), 80)) == is_late
