"""The charts, as text of their SVG: what they say, not where each pixel lies."""

import re
from copy import replace
from itertools import pairwise
from pathlib import Path

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.analysis.links import Link
from orchestration.latency.records.run import Run, TrialSecond
from orchestration.latency.results import blocks
from orchestration.latency.sweep import charts as sweep_charts
from orchestration.latency.sweep.results import summarise
from orchestration.report import chart_labels
from orchestration.report import charts as report_charts
from tests.docs.example import document_of
from tests.orchestration.report import simulated
from tests.orchestration.report.chart_rules import faults_of, key_of, text_named

ANSWERS = Path(__file__).parents[2] / "across_tools" / "recorded" / "answers"


def texts(run, draw):
    """Return all texts of a chart in the order of drawing."""
    svg = report_charts.to_svg(draw(run, summarise(run))).decode()
    return [re.sub("<.*?>", "", t).strip() for t in re.findall(r"<text.*?</text>", svg, re.DOTALL)]


def in_zones(make_run, zones, acks=("memory",)):
    """Return a sweep of every k, with followers in these zones from the nearest to the farthest."""
    run = make_run(
        [
            row | {"ack": ack}
            for ack in acks
            for row in simulated.sweep(range(len(zones) + 1), n=len(zones), trials=1)
        ],
        followers=len(zones),
    )
    links = tuple(Link(((0.0, float(at)), (1.0, 99.0)), zone=zone) for at, zone in enumerate(zones))
    return Run(run.manifest, [replace(row, links=links) for row in run.rows])


@pytest.mark.parametrize(("zones", "last_unsafe_k"), [("aab", 2), ("abb", 1), ("aaa", 3)])
def test_chart_shades_each_k_that_can_lose_data_with_the_leaders_zone(
    make_run, zones, last_unsafe_k
):
    run = in_zones(make_run, zones)
    (shade,) = sweep_charts.draw_quorums(run, summarise(run)).axes[0].patches
    assert last_unsafe_k < shade.get_x() + shade.get_width() < last_unsafe_k + 1
    shown = texts(run, sweep_charts.draw_quorums)
    assert "a failure of the leader's zone can lose data" in shown


@pytest.mark.extended
@pytest.mark.parametrize("acks", [("memory",), ("memory", "fsync")])
@pytest.mark.parametrize(
    "zones",
    [
        ["eu-central-1a", "eu-central-1b", "eu-central-1c", "us-east-1a"],
        [f"northamerica-northeast1-{letter}" for letter in "abcde"],
        ["australiasoutheast", "germanywestcentral", "x" * 200],
        [f"ap-southeast-2{letter}" for letter in "abcdefghi"],
    ],
)
def test_zone_names_do_not_overlap(make_run, zones, acks):
    """Level names keep their distance, and slanted ones are at least a line apart."""
    run = in_zones(make_run, zones, acks)
    figure = sweep_charts.draw_quorums(run, summarise(run))
    axes = figure.axes[-1]
    names = axes.get_xticklabels(minor=True)
    assert len(names) == len(zones) + 1
    (left, _), (right, _) = axes.transData.transform([(0, 0), (1, 0)])
    for name, following in pairwise(names):
        if angle := name.get_rotation():
            line_height = name.get_fontsize() * figure.dpi / 72
            assert (right - left) * np.sin(np.radians(angle)) > line_height
        else:
            assert not name.get_window_extent().overlaps(following.get_window_extent())


def test_a_k_has_the_same_color_in_the_spectrum_and_over_time(make_run):
    run = make_run(simulated.sweep([0, 2, 5], trials=1))
    seconds = [TrialSecond("block0", k, 1.0, 9, 1.0, 2.0) for k in (0, 2, 5)]
    over_time = blocks.over_time(replace(run, timeline=seconds))
    lines = sweep_charts.draw_spectrum(run, summarise(run)).axes[0].lines
    colours = [line.get_color() for line in lines if line.get_linestyle() == "-"]
    assert colours == [*over_time.colours.values()]


def test_spectrum_curve_is_the_share_of_values_at_or_below():
    """Each point of the curve agrees with counting the recorded values, to three digits."""
    values = np.random.default_rng(5).exponential(20, 500)
    share, latency = report_charts.curve_of(simulated.histogram_of(values))
    for point, value in zip(share, latency, strict=True):
        assert point == pytest.approx(np.mean(values <= value), abs=1e-9)
    assert share[-1] <= 1 - report_charts.SAMPLES_BEYOND / 500


@pytest.mark.extended
@pytest.mark.parametrize("draw", [sweep_charts.draw_quorums, sweep_charts.draw_spectrum])
def test_chart_is_the_same_each_time(make_run, draw):
    """Drawing a run again gives the same bytes, without a date."""
    run = make_run(simulated.sweep(trials=1))
    summary = summarise(run)
    first, second = (report_charts.to_svg(draw(run, summary)) for _ in range(2))
    assert first == second
    assert b"dc:date" not in first


@pytest.mark.extended  # it takes seconds
@pytest.mark.parametrize("draw", [sweep_charts.draw_quorums, sweep_charts.draw_spectrum])
@pytest.mark.parametrize(
    "rows",
    [
        [],
        simulated.sweep([2], trials=1, writes=3),
        simulated.sweep(range(21), n=20, trials=1, writes=50),
        simulated.sweep(delay_ms=(0.0, 0.0), cost_ms=0.05, trials=2, writes=50),
        simulated.sweep(delay_ms=None, trials=2, writes=50),
        simulated.sweep(stamp="invalid", reason="x", trials=1, writes=50),
        simulated.sweep(trials=1, writes=50, operations={}),
    ],
    ids=["nothing", "three writes", "twenty", "tiny", "no theory", "invalid", "no histograms"],
)
def test_chart_is_drawn_from_hostile_data(make_run, draw, rows):
    """Nothing, little, much, and broken data give a picture with a title and no warning."""
    run = make_run(rows)
    assert report_charts.to_png(draw(run, summarise(run))).startswith(b"\x89PNG")


def test_text_of_users_is_no_formula(make_run):
    """A zone's name with dollars is drawn as it is, and is no error of a parser."""
    run = in_zones(make_run, ["A$B_{x$"])
    assert "A$B_{x$" in texts(run, sweep_charts.draw_quorums)


def test_title_names_the_plot_and_the_caption_leaves_the_machine_to_the_page(make_run):
    run = make_run(simulated.sweep())
    figure = sweep_charts.draw_quorums(run, summarise(run))
    assert text_named(figure, "title") == "Write latency by write quorum"
    assert text_named(figure, "subtitle").replace("\n", " ") == f"{summarise(run).title}."
    assert text_named(figure, "caption").splitlines() == [
        "Cluster: the built-in store with 5 followers and simulated link delays of 0 to 100 ms.",
        "Acknowledged from memory. Load: 100 requests/s, 3 trials of 10 s per k.",
    ]


def test_the_mean_is_the_strongest_line_and_has_its_values(make_run):
    run = make_run(simulated.sweep())
    summary = summarise(run)
    means = [each.shown_ms["mean"] for each in summary.configurations]
    axes = sweep_charts.draw_quorums(run, summary).axes[0]
    solid = [line for line in axes.lines if line.get_linestyle() == "-"]
    strongest = max(solid, key=lambda line: line.get_linewidth())
    assert [*strongest.get_ydata()] == [mean.value for mean in means]
    assert {mean.text(1) for mean in means} <= {text.get_text() for text in axes.texts}


def test_a_finding_about_the_median_has_its_line_and_its_reason():
    figure = document_of(ANSWERS / "pause").chart.draw()
    assert "median" in {text.get_text() for text in figure.axes[0].texts}
    assert "the slowest request took 340 ms" in text_named(figure, "subtitle").replace("\n", " ")


def test_chart_counts_the_failed_requests_that_it_does_not_include(make_run):
    rows = simulated.sweep([0, 1], trials=1)
    rows[1]["operations"]["write"]["errors"] = rows[1]["errors"] = {"timeout": 2}
    run = make_run(rows)
    key = key_of(sweep_charts.draw_quorums(run, summarise(run)))
    assert "Not included: 2 failed requests." in key


def test_an_omitted_k_is_named_with_its_acknowledgment_level(make_run):
    rows = [simulated.trial(k, ack=ack) for ack in ("memory", "fsync") for k in (0, 1)]
    rows[0] |= {"stamp": "generator-bound", "reason": "late"}
    run = make_run(rows, ack="memory and fsync")
    figure = sweep_charts.draw_spectrum(run, summarise(run))
    assert any(entry.startswith("k=0, memory omitted") for entry in key_of(figure))
    assert "memory" not in text_named(figure, "subtitle")


def test_spectrum_names_each_k_that_it_omits(make_run):
    rows = [
        simulated.trial(0, stamp="generator-bound", reason="late"),
        simulated.trial(1),
        simulated.trial(2, writes=10),
    ]
    run = make_run(rows, status="interrupted", scenario={"quorums": [0, 1, 2, 3]})
    key = key_of(sweep_charts.draw_spectrum(run, summarise(run)))
    assert sorted(entry[:3] for entry in key if "omitted" in entry) == ["k=0", "k=2", "k=3"]


@pytest.mark.extended
@pytest.mark.parametrize("draw", [sweep_charts.draw_quorums, sweep_charts.draw_spectrum])
@pytest.mark.parametrize("followers", [1, 9, 20])
@pytest.mark.parametrize("acks", [["memory"], ["memory", "fsync"]])
def test_labels_of_many_k_do_not_overlap(make_run, draw, followers, acks):
    rows = simulated.sweep(range(followers + 1), n=followers, trials=2, followers=followers)
    run = make_run([row | {"ack": ack} for ack in acks for row in rows], followers=followers)
    assert faults_of(draw(run, summarise(run))) == []


@given(st.lists(st.floats(0, 1), max_size=30), st.floats(0.001, 0.2))
def test_spread_labels_keep_apart_in_order(positions, gap):
    """Labels stay in range and order, and apart by the gap or by all the room there is."""
    placed = chart_labels.spread(positions, gap, 0.0, 1.0)
    order = sorted(range(len(positions)), key=lambda i: positions[i])
    in_order = [placed[i] for i in order]
    wanted = min(gap, 1 / max(1, len(positions) - 1))
    assert all(b - a >= wanted - 1e-9 for a, b in pairwise(in_order))
    assert all(-1e-9 <= place <= 1 + 1e-9 for place in placed)


def test_marked_points_are_hollow_and_an_overload_does_not_set_the_scale(make_run):
    rows = [simulated.trial(1), simulated.trial(2, stamp="saturated", cost_ms=5_000)]
    run = make_run(rows)
    (axes,) = sweep_charts.draw_quorums(run, summarise(run)).axes
    hollow = [line for line in axes.lines if line.get_mfc() == "white"]
    assert {k for line in hollow for k in line.get_xdata()} == {2}
    assert {"above the scale", "hollow or ^: lower bound"} <= {*key_of(axes.figure)}
    assert axes.get_ylim()[1] < 100
