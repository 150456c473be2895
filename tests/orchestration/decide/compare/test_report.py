"""What approved outputs of a comparison cannot show: other widths, hostile data, its arrows."""

import re

import pytest

from orchestration.decide.compare import report as compare_report
from orchestration.decide.compare.command import exit_code, write_comparison
from orchestration.decide.compare.report import document
from orchestration.decide.compare.results import compare
from orchestration.errors import ExitCode
from orchestration.latency.records.run import read_run
from orchestration.report import charts as report_charts
from tests.orchestration.decide.compare.answers import assert_short
from tests.orchestration.report import simulated
from tests.orchestration.report.chart_rules import faults_of, key_of
from tests.orchestration.report.media import printed


@pytest.fixture
def compare_rows(tmp_path):
    """Return a function that compares rows, and gives NEW too."""

    def make(base, new):
        runs = [
            read_run(simulated.write_run(tmp_path / name, rows, run=f"writes/{name}"))
            for name, rows in (("base", base), ("new", new))
        ]
        return compare(*runs), runs[1]

    return make


def mixed():
    """Return runs with a slower k, one that is saturated and one that is missing."""
    base = simulated.sweep([0, 1, 3, 5], trials=5)
    new = simulated.sweep([0, 1, 3], trials=5, delay_ms=(0.0, 130.0), seed=2)
    return base, [
        row | ({"stamp": "saturated", "reason": "[b]9[/b] | dropped"} if row["k"] == 0 else {})
        for row in new
    ]


def shown(comparison, new, width):
    return printed(document(comparison, new, new), width)


@pytest.mark.parametrize("delay_ms", [100.0, 150.0])
def test_answer_is_short(compare_rows, delay_ms):
    rows = simulated.sweep(trials=5, delay_ms=(0.0, delay_ms), seed=2)
    comparison, new = compare_rows(simulated.sweep(trials=5), rows)
    assert_short(document(comparison, new, new))


@pytest.mark.parametrize("width", [50, 80])
def test_change_and_verdict_stay_on_one_line(compare_rows, width):
    comparison, new = compare_rows(*mixed())
    change = comparison.configurations[-1].figures["mean"].estimate
    assert re.search(rf"k=3: mean .*{change:.1f}% +slower", shown(comparison, new, width))


@pytest.mark.parametrize("stamp", ["invalid", "generator-bound", "saturated"])
def test_unbounded_latency_is_shown_but_not_compared(compare_rows, stamp):
    rows = simulated.sweep([0], cost_ms=50.0, stamp=stamp, dropped=100)
    comparison, new = compare_rows(simulated.sweep([0]), rows)
    report = document(comparison, new, new)
    ((_, _, value, change, verdict),) = report.table.rows
    assert re.fullmatch(rf"\d\d\.\d{re.escape(report.warnings[0].mark)} ms", value)
    assert report.warnings[0].mark
    assert (change, verdict) == ("\N{EN DASH}", "unknown")
    assert comparison.configurations[0].figures["mean"].new is None
    assert comparison.has_uncompared_metrics


def test_reason_of_some_metrics_names_them(compare_rows):
    """Where only p99 lacks samples, the others are compared and the note is about p99 alone."""
    rows = simulated.sweep([1], trials=5, writes=50)
    text = " ".join(shown(*compare_rows(rows, rows), 120).split())
    assert "p99" in text


@pytest.mark.parametrize("trials", [2, 3])
def test_two_trials_are_said_to_be_too_few(compare_rows, trials):
    rows = simulated.sweep([1], trials=trials)
    assert ("--trials 5" in shown(*compare_rows(rows, rows), 200)) == (trials == 2)


def lab(factor, trials=1):
    rows = simulated.sweep([1, 2], trials=trials, writes=100)
    return [simulated.scaled(row, factor) for row in rows]


@pytest.mark.parametrize(
    ("factor", "finding", "change"),
    [
        (0.5, "The mean latency at k=1, 2 is 50.0% lower in NEW.", "-50.0%"),
        (1.1, "The mean latency at k=1, 2 is 10.0% higher in NEW.", "+10.0%"),
        (1.0, "The mean latency at k=1, 2 changed by 0.0% in NEW.", "0.0%"),
        (2.0, "NEW may be worse: the mean latency at k=", "+100%"),
    ],
)
def test_change_in_one_trial_is_shown_as_unconfirmed(compare_rows, factor, finding, change):
    comparison, new = compare_rows(lab(1.0), lab(factor))
    report = document(comparison, new, new)
    assert report.sentence.startswith(finding)
    assert report.sentence.endswith(
        "That is inconclusive, because one trial cannot confirm a change. "
        "Repeat BASE and NEW with `--trials 5`."
    )
    assert {row[-2:] for row in report.table.rows} == {(change, "unconfirmed")}
    assert exit_code(comparison) is ExitCode.UNKNOWN
    assert_short(report)


def test_chart_has_the_changes_of_one_trial(compare_rows):
    comparison, new = compare_rows(lab(1.0), lab(0.5))
    chart = document(comparison, new, new).chart
    assert not chart.is_empty
    figure = chart.draw()
    points = [line.get_xdata() for line in figure.axes[0].lines if line.get_marker() == "D"]
    assert [x for xs in points for x in xs] == pytest.approx([-50, -50], abs=0.1)
    assert figure.axes[0].get_xlim()[0] < -50
    assert faults_of(figure) == []


def test_chart_does_not_call_a_change_within_the_noise_no_change(compare_rows):
    comparison, new = compare_rows(simulated.sweep([1]), simulated.sweep([1], seed=2))
    key = key_of(document(comparison, new, new).chart.draw())
    assert "within noise" in key
    assert "no change" not in key


def test_only_the_run_with_one_trial_is_to_be_repeated(compare_rows):
    comparison, _ = compare_rows(lab(1.0, trials=5), lab(0.5))
    assert "Repeat NEW with `--trials 5`." in comparison.sentence


def test_one_trial_does_not_hide_that_another_k_failed(compare_rows):
    rows = [row | {"stamp": "invalid"} if row["k"] == 2 else row for row in lab(0.5)]
    comparison, _ = compare_rows(lab(1.0), rows)
    assert comparison.sentence.startswith("The mean latency at k=1 is 50.0% lower")
    assert comparison.sentence.endswith("Other metrics lack valid results.")


def test_regression_leaves_the_k_with_one_trial_to_a_warning(compare_rows):
    rows = [row for row in lab(3.0, trials=5) if row["k"] == 1 or row["block"] == 0]
    comparison, new = compare_rows(lab(1.0, trials=5), rows)
    assert exit_code(comparison) is ExitCode.BREACHED
    assert re.search(r"k=2: one trial.* Repeat NEW with `--trials 5`", shown(comparison, new, 200))


def test_increase_of_an_invalid_latency_is_not_followed_by_a_denial(compare_rows):
    rows = simulated.sweep([0], cost_ms=50.0, stamp="saturated", dropped=100)
    comparison, _ = compare_rows(simulated.sweep([0]), rows)
    assert comparison.sentence.startswith("NEW may be worse")
    assert "No metric" not in comparison.sentence


def test_markup_in_a_reason_is_text_and_charts_are_pictures(compare_rows, tmp_path):
    comparison, new = compare_rows(*mixed())
    assert "[b]9[/b] | dropped" in shown(comparison, new, 120)
    write_comparison(document(comparison, new, new), b"{}", tmp_path / "out")
    page = (tmp_path / "out" / "comparison.md").read_text(encoding="utf-8")
    assert r"\[b]9\[/b] \| dropped" in page
    pictures = re.findall(r"!\[.*\]\((.*)\)", page)
    assert len(pictures) == 2
    assert all((tmp_path / "out" / name).read_bytes()[:4] == b"\x89PNG" for name in pictures)


@pytest.mark.extended  # it takes seconds
@pytest.mark.parametrize(
    ("base", "new"),
    [
        ([], []),
        (simulated.sweep(trials=1, writes=50), simulated.sweep(trials=1, writes=50)),
        (
            simulated.sweep(range(21), n=20, trials=2, writes=50),
            simulated.sweep(range(21), n=20, trials=2, writes=50, cost_ms=60.0),
        ),
        (
            simulated.sweep([1], trials=2, writes=50),
            simulated.sweep([1], trials=2, writes=50, response_ms={"mean": 1e-6, "p50": 1e6}),
        ),
    ],
    ids=["nothing", "one trial", "twenty", "enormous"],
)
def test_chart_and_table_are_made_of_hostile_data(compare_rows, base, new):
    """Empty, invalid, numerous and extreme results raise no error or warning."""
    comparison, run = compare_rows(base, new)
    draw = document(comparison, run, run).chart.draw
    figure = draw()
    assert report_charts.to_svg(figure) == report_charts.to_svg(draw())
    assert report_charts.to_png(figure)[:4] == b"\x89PNG"
    assert max(len(line) for line in shown(comparison, run, 80).splitlines()) <= 80


def test_axis_reaches_the_typical_change_and_ends_before_an_outlier(compare_rows):
    """A configuration that is 20 times slower is an arrow, and does not flatten the others."""
    base = simulated.sweep(trials=3)
    new = [row | ({"achieved_rate": 2_000.0} if row["k"] == 2 else {}) for row in base]
    comparison, run = compare_rows(base, new)
    (axes,) = document(comparison, run, run).chart.draw().axes
    left, right = axes.get_xlim()
    assert left == -100
    assert 100 < right < 400
    assert [line.get_marker() for line in axes.lines if len(line.get_xdata())].count(">") == 1


def test_each_run_has_one_color_in_all_charts(compare_rows):
    comparison, run = compare_rows(*mixed())
    (curves,) = [block for block in document(comparison, run, run).blocks if block.kind == "curves"]
    panel = compare_report.draw_spectra(comparison, run, run, "").axes[0]
    colours = [line.get_color() for line in panel.lines]
    assert colours == [curves.colours["BASE"], curves.colours["NEW"]]
    assert not {*colours} & {report_charts.BLUE, report_charts.VERMILLION}
