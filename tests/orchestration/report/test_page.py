"""What the pages of all runs share: chart texts, colors, settings, label and index link."""

import re

import pytest

from orchestration.latency.records.run import read_run
from orchestration.latency.results.blocks import over_time, settings
from orchestration.latency.sweep.report import RUN_TYPE as SWEEP
from orchestration.report import charts, media
from orchestration.report.chart_frame import frame
from orchestration.report.document import Chart, Document
from orchestration.runner.index import write_index
from tests.orchestration.report import simulated
from tests.orchestration.report.timelines import write_timeline


def chart_with(title, finding):
    with charts.style():
        figure = charts.new_figure()
        figure.subplots().set_xlabel("write quorum k")
        frame(figure, title=title, finding=finding, caption=["Measured on two cores."])
    return figure


def test_page_shows_chart_texts_as_html_and_each_only_once():
    blocks = [
        Chart(name="first", shows="", draw=lambda: chart_with("Latency by k", "k=2 adds 3 ms.")),
        Chart(name="second", shows="", draw=lambda: chart_with("Percentiles", "The tail is long.")),
    ]
    files = media.pages(
        Document(name="run", sentence="k=2 adds 3 ms.", chart=blocks[0], blocks=blocks[1:])
    )
    page = files["report.html"].decode()
    html = re.sub("<svg.*?</svg>", "", page, flags=re.DOTALL)
    expected = {"k=2 adds 3 ms": 1, "Latency by k": 1, "Percentiles": 1, "tail is": 1, "on two": 0}
    assert {text: page.count(text) for text in expected} == expected
    assert {text: html.count(text) for text in expected} == expected
    assert b"k=2 adds 3 ms" in files["first.svg"]


def test_k_has_the_same_color_over_time_as_in_the_drawings(tmp_path):
    write_timeline(simulated.write_run(tmp_path, simulated.sweep([0, 3])))
    colours = over_time(read_run(tmp_path)).colours
    assert colours == {f"k={k}": charts.quorum_colour(k, 5) for k in (0, 3)}


def test_settings_have_names_and_units_and_omit_what_is_unused(make_run):
    scenario = {
        "is_pinned": False,
        "users": None,
        "read_share": 0.5,
        "warmup_s": 0.5,
        "quorums": [0, 1],
        "delay_ms": [0.5, 9.0],
        "links": [
            {"delay_ms": [[0.0, 0.5], [1.0, 1.0]], "zone": "eu-central-1a"},
            {"delay_ms": [[0.0, 2.0], [0.5, 3.0], [1.0, 9.0]]},
        ],
    }
    facts = dict(settings(make_run(simulated.sweep([0]), scenario=scenario)).facts)
    assert facts["Link delays"] == "0.5 to 1 ms to zone eu-central-1a; 2 to 9 ms (median 3.0 ms)"
    assert (facts["Warm-up"], facts["Write quorums"]) == ("0.5 s", "0, 1")
    assert facts["Engine"] == "the built-in store"
    assert not re.search("pinned|clients|reads|_", " ".join(facts).lower())


@pytest.mark.usefixtures("no_charts")
def test_label_is_at_the_top_of_each_report(tmp_path):
    SWEEP.write(simulated.write_run(tmp_path, simulated.sweep([0]), label="new disks"))
    assert "<b>new disks</b>" in (tmp_path / "report.html").read_text("utf-8").partition("<h1>")[0]
    assert "Label: new disks." in (tmp_path / "summary.md").read_text("utf-8")


@pytest.mark.usefixtures("no_charts")
@pytest.mark.parametrize(
    ("folder", "has_index", "url"),
    [
        ("writes/now", False, "../../index.html"),
        ("renamed", True, "../index.html"),
        ("renamed", False, ""),
    ],
)
def test_report_links_to_the_index_that_lists_it(tmp_path, folder, has_index, url):
    run_dir = simulated.write_run(tmp_path / folder, simulated.sweep([0]), run="writes/now")
    if has_index:
        write_index(tmp_path)
    SWEEP.write(run_dir)
    links = re.findall('href="(.*?)">All runs', (run_dir / "report.html").read_text("utf-8"))
    assert links == ([url] if url else [])
