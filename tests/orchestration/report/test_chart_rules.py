"""Every chart of every example and recording can be read without its page."""

import re
from unittest.mock import patch

import pytest

from orchestration.cli.main import run as run_command
from orchestration.report import chart_frame, charts, media
from tests.docs.example import EXAMPLE, document_of
from tests.docs.pages import ROOT
from tests.orchestration.failover.rehearsal.simulated import save, storing
from tests.orchestration.report import approval, simulated_search
from tests.orchestration.report.chart_rules import faults_of, text_named

RECORDED = ROOT / "tests" / "orchestration" / "across_tools" / "recorded"
ANSWERS = RECORDED / "answers"
IN_DEFAULT_SUITE = {EXAMPLE / "default", ANSWERS / "store-busy"}


def case_of(folder):
    marks = () if folder in IN_DEFAULT_SUITE else pytest.mark.extended
    return pytest.param(folder, id=folder.relative_to(ROOT).as_posix(), marks=marks)


def faults_in(document):
    return [
        f"{chart.name}: {fault}"
        for chart in document.charts
        if not chart.is_empty
        for fault in faults_of(chart.draw())
    ]


def faults_of_reports(write_reports):
    documents = []
    blank_charts = media.charts

    def record(document):
        documents.append(document)
        return blank_charts(document)

    with patch.object(media, "charts", record):
        write_reports()
    assert documents
    return [fault for document in documents for fault in faults_in(document)]


@pytest.mark.parametrize(
    "folder",
    [
        case_of(manifest.parent)
        for root in (EXAMPLE, RECORDED, ROOT / "tests" / "compat")
        for manifest in sorted(root.rglob("manifest.json"))
    ],
)
def test_stored_run(folder):
    assert faults_in(document_of(folder)) == []


@pytest.mark.extended
@pytest.mark.usefixtures("no_charts")
@pytest.mark.parametrize("name", sorted(approval.RUNS.keys() - {"advise"}))
def test_simulated_run(name, tmp_path):
    assert faults_of_reports(lambda: approval.RUNS[name](tmp_path / name / "run")) == []


@pytest.mark.extended
@pytest.mark.usefixtures("no_charts")
@pytest.mark.parametrize(
    "arguments",
    [
        ("advise", EXAMPLE, EXAMPLE / "chaos"),
        ("advise", EXAMPLE / "shop"),
        ("advise", EXAMPLE / "drill"),
        ("advise", ANSWERS / "store-busy"),
        ("advise", ANSWERS / "locustfile-busy"),
        ("compare", ANSWERS / "store-idle", ANSWERS / "store-busy-slower"),
        ("compare", ANSWERS / "locustfile-busy", ANSWERS / "locustfile-busy-slower"),
        ("compare", EXAMPLE / "drill", EXAMPLE / "drill"),
    ],
    ids=lambda arguments: " ".join(getattr(word, "name", word) for word in arguments),
)
def test_page_about_several_runs(arguments, tmp_path):
    command = [*map(str, arguments), "--out", str(tmp_path)]
    assert faults_of_reports(lambda: run_command(command)) == []


@pytest.mark.extended
def test_chart_of_a_rehearsal_has_the_loss_of_the_applications_writes(tmp_path):
    document = document_of(save(tmp_path / "run", {"crash": storing(lost=3)}))
    assert faults_in(document) == []
    (chart,) = document.charts
    assert re.search(r"writes:\s3\sof\s\d+\slost", text_named(chart.draw(), "subtitle"))


@pytest.mark.extended
def test_chart_of_a_search_says_that_the_replicas_differ(tmp_path):
    goal = simulated_search.goal((1,))
    rows = simulated_search.rows(goal, {1: simulated_search.queue(1_000)})
    rows[-1]["parity"] = {"status": "mismatch", "replicas": []}
    simulated_search.write_run(tmp_path, goal, rows)
    finding = text_named(document_of(tmp_path).chart.draw(), "subtitle")
    assert finding.startswith("The replicas have different data.")


def sketch(draw=lambda _: None, finding="It rises.", caption=("On two cores.",)):
    with charts.style():
        figure = charts.new_figure()
        draw(figure.subplots())
        chart_frame.frame(figure, title="A title", finding=finding, caption=caption)
    return figure


@pytest.mark.extended
@pytest.mark.parametrize(
    ("draw", "fault"),
    [
        (lambda axes: [axes.text(0.5, 0.5, word) for word in "ab"], "'a' overlaps 'b'"),
        (lambda axes: axes.text(0.5, 0.5, "0.6*"), "* is not explained"),
        (lambda axes: axes.text(0.5, 0.5, "a", size=6), "'a' is too small"),
        (lambda axes: axes.text(2, 0.5, "a", in_layout=False), "'a' is cut off"),
        (lambda axes: axes.plot(1, 1, "o", mfc="white"), "a hollow shape is not explained"),
        (lambda axes: axes.plot([1, 1], [1, 2], marker="_"), "an error bar is not explained"),
        (lambda axes: axes.plot([1, 2], "--"), "a dashed line is not a prediction"),
        (lambda axes: axes.figure.text(0.5, 0.5, "erase all\nit."), "'it.' is alone on a line"),
        (
            lambda axes: axes.set(ylabel="Latency", ylim=(-1, 5)),
            "a linear latency axis does not start at zero",
        ),
    ],
)
def test_each_rule_can_fail(draw, fault):
    assert faults_of(sketch(draw)) == [fault]


@pytest.mark.extended
@pytest.mark.parametrize("words", [*range(14, 24), 60, 200])
def test_texts_of_any_length_leave_the_plot_two_thirds(words):
    text = f"{'word ' * words}at {'x' * 200} took 536 ms."
    figure = sketch(finding=text, caption=[text, text])
    assert faults_of(figure) == []
    assert text_named(figure, "subtitle").count("word") == words
    assert text_named(figure, "subtitle").endswith("536 ms.")
