"""Reports of saturation runs on stores whose truth is known."""

import html
import json
import re

import pytest

from orchestration.latency.records.run import UnreadableRunError
from orchestration.latency.saturate.report import RUN_TYPE as SATURATE
from orchestration.latency.saturate.results import rate_in_words
from orchestration.runs.folder import run_type_name
from tests.orchestration.latency.saturate.documents import EXAMPLE, assert_short, document_of
from tests.orchestration.latency.sweep.pages import Page
from tests.orchestration.report import simulated
from tests.orchestration.report.media import printed
from tests.orchestration.report.simulated_search import (
    LATE,
    STORES,
    goal,
    limited,
    queue,
    rows,
    summary_of,
    write_run,
)


@pytest.fixture
def folder(tmp_path):
    """The folder of a run, below a root."""
    return tmp_path / "reports" / "saturate" / "now"


def test_ordinary_answer_is_short():
    assert_short(document_of(EXAMPLE / "saturate"))


def busy(rate, n):
    return queue(1_000)(rate, n) | {"stamp": "machine-bound", "reason": "busy"}


@pytest.mark.parametrize(
    ("stores", "marks", "share"),
    [
        ({}, ["", ""], r"\d+%"),
        ({3: busy}, ["", "^"], r"≥ \d+%"),
        ({0: limited(9_000, 1_500)}, ["^", ""], r"≤ \d+%"),
        ({0: limited(9_000, 1_500), 3: busy}, ["^", "^"], r"\d+%\?"),
    ],
)
def test_limited_rate_is_marked_and_decides_no_comparison(folder, stores, marks, share):
    summary_of(folder, STORES | stores)
    document = document_of(folder)
    _, rates, shares, *_ = document.table.columns
    assert [text.lstrip("≥ ,0123456789") for text in rates.texts] == marks
    assert re.fullmatch(share, shares.texts[1])
    explained_marks = [mark for mark in marks if mark]
    if all(marks):
        explained_marks.append("?")
    assert [warning.mark for warning in document.warnings] == explained_marks
    assert ("at least" in document.sentence) == bool(marks[1])
    assert ("%" in document.sentence) == (document.judgements[-1].tone == "good") == (not stores)
    labels = document.chart.draw().axes[0].texts
    assert ["≥" in label.get_text() for label in labels] == [*map(bool, marks)]


@pytest.mark.parametrize("name", ["saturate", "shop-saturate"])
def test_chart_labels_each_maximum_and_ends_at_the_next_rate(name):
    results = SATURATE.summarise(SATURATE.read(EXAMPLE / name)).results
    (axes,) = document_of(EXAMPLE / name).chart.draw().axes
    for result, label in zip(results, axes.texts, strict=True):
        mark = "?" if result.breach else ""
        assert label.get_text().endswith(f" {rate_in_words(result.rate)}/s{mark}")
        assert label.xy[0] == result.rate
    crosses = [x for line in axes.lines if line.get_marker() == "x" for x in line.get_xdata()]
    assert crosses == [result.next_rate for result in results]
    assert axes.get_xlabel().startswith("Offered ")
    low, high = axes.get_xlim()
    assert high < 1.1 * max(crosses)
    assert sum(low <= tick <= high for tick in axes.get_xticks()) >= 4


@pytest.mark.extended
def test_run_is_drawn_the_same_again(folder):
    """The report follows from the files alone; its chart shows the objective."""
    write_run(folder, goal(), rows(goal(), STORES))
    names = ("saturation.json", "report.html", "report.md", "throughput_vs_latency.svg")
    first, second = (
        (SATURATE.write(folder), [(folder / name).read_bytes() for name in names])[1]
        for _ in range(2)
    )
    assert first == second
    assert b">above the SLO of 50 ms</text>" in first[-1]
    assert b"p99 &lt; 50ms" in first[-1]


def test_runs_are_distinguished(folder, tmp_path):
    """A sweep is no saturation run, and neither is nothing."""
    write_run(folder, goal(), [])
    assert run_type_name(folder) == "saturate"
    sweep = simulated.write_run(tmp_path / "sweep", [])
    assert run_type_name(sweep) == "sweep"
    assert run_type_name(tmp_path) == "sweep"
    with pytest.raises(UnreadableRunError, match="no SLO"):
        SATURATE.write(sweep)
    (sweep / "manifest.json").write_text(
        json.dumps(simulated.manifest(saturation={"objective": 5}))
    )
    assert run_type_name(sweep) == "sweep"
    with pytest.raises(UnreadableRunError, match="damaged"):
        SATURATE.write(sweep)


def test_page_needs_nothing_but_itself_and_escapes_the_run(folder):
    """It refers only to parts of its own, holds the sentence, and its tags close."""
    evil = "<script>alert(1)</script>"
    stores = {0: queue(2_000), 3: lambda *_: {"stamp": "invalid", "reason": evil}}
    write_run(folder, goal(), rows(goal(), stores), command=[evil])
    summary = SATURATE.write(folder).summary
    text = (folder / "report.html").read_text(encoding="utf-8")
    page = Page()
    page.feed(text)
    assert page.open == []
    assert all(reference.startswith("#") for reference in page.references)
    assert evil not in text
    assert html.escape(evil, quote=False) in text
    title, _, others = summary.headline.partition(". ")
    assert f"<h1>{title}.</h1>" in html.unescape(text)
    assert others == "At k=3, the search is inconclusive."


@pytest.mark.parametrize("width", [45, 60, 80, 120])
@pytest.mark.usefixtures("no_charts")
def test_table_fits_and_keeps_the_result(folder, width):
    """k, what it sustains and its share are not truncated at any width."""
    summary = summary_of(folder, {0: limited(9_000, 1_500), 3: queue(1_000)})
    text = printed(SATURATE.write(folder).document, width)
    lines = text.splitlines()
    assert max(len(line) for line in lines) <= width
    assert "…" not in text
    assert summary.headline in " ".join(text.split())
    assert "≥ 1," in text
    assert "≤ " in text


@pytest.mark.extended  # it takes seconds
@pytest.mark.parametrize(
    ("stores", "objective", "ks"),
    [
        ({}, "p99<50ms", [0, 3]),
        ({0: queue(30)}, "p99<50ms", [0]),
        ({0: queue(1_000)}, "p50<20ms", [0]),
        ({0: queue(1_000)}, "max<200us", [0]),
        (dict.fromkeys(range(21), queue(700)), "p99<50ms", range(21)),
        ({0: lambda *_: LATE}, "p99<50ms", [0]),
        ({0: lambda *_: {"stamp": "invalid", "reason": "x", "response_ms": {}}}, "p99<50ms", [0]),
        ({0: lambda *_: {"achieved_rate": 0.0, "errors": {"timeout": 99}}}, "p99<50ms", [0]),
    ],
    ids=["nothing", "none", "median", "never", "twenty", "generator", "invalid", "dead"],
)
def test_report_is_drawn_from_hostile_data(folder, stores, objective, ks):
    """Nothing, little, much, and broken data give a picture with a title and no warning."""
    search_goal = goal(ks, objective)
    status = "complete" if stores else "failed"
    write_run(folder, search_goal, rows(search_goal, stores), followers=max(5, *ks), status=status)
    summary = SATURATE.write(folder).summary
    assert (folder / "throughput_vs_latency.png").read_bytes().startswith(b"\x89PNG")
    assert summary.headline in html.unescape((folder / "report.md").read_text("utf-8"))


def test_run_without_one_of_its_lines_is_refused_with_a_sentence(folder):
    """Each trial must be there, at a rate that the search can ask for; else nothing is written."""
    written = rows(goal([3]), STORES)
    for index in range(len(written) - 1):
        write_run(folder, goal([3]), [*written[:index], *written[index + 1 :]])
        with pytest.raises(UnreadableRunError, match=rf"Trial {index + 1} of k=3 is missing"):
            SATURATE.write(folder)
    assert not (folder / "saturation.json").exists()
    write_run(folder, goal([3]), [written[0] | {"rate": None}])
    with pytest.raises(UnreadableRunError, match=r"Trial 1 of k=3 .* rate"):
        SATURATE.write(folder)
    write_run(folder, goal([3]), [written[0] | {"rate": 101.0}])
    with pytest.raises(UnreadableRunError, match=r"Trial 1 of k=3 .* rate"):
        SATURATE.write(folder)


@pytest.mark.parametrize(("operation", "noun"), [("write", "writes"), ("read", "reads")])
@pytest.mark.usefixtures("no_charts")
def test_mix_says_whose_latency_is_bounded(folder, operation, noun):
    """The rate is that of all requests, the latency that of one operation."""
    written = [
        row | {"operation": operation, "operations": {operation: {"ok": 1_000}}}
        for row in rows(goal([3]), STORES)
    ]
    write_run(folder, goal([3]), written, scenario={"name": "saturate", "workload": "ycsb-b"})
    summary = SATURATE.write(folder).summary
    assert summary.operation == operation
    assert re.search(rf"8\d\d requests/s .* p99 of {noun} < 50ms", summary.headline)
