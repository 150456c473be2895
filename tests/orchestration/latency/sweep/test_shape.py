"""The console shows the shape of a sweep's result: bars, and the lab's whole range."""

import io
import re

import pytest
from rich.console import Console

from orchestration.latency.sweep.report import document
from orchestration.latency.sweep.results import summarise
from orchestration.report.media import print_document
from tests.orchestration.report import simulated
from tests.orchestration.report.media import printed

BAR = re.compile(r"^ (k=\d+(?:, \w+)?) +([█░#.]*) ?(\S+ ms)$", re.MULTILINE)
LAB = {"scenario": {"workload": "seed"}}


def bars_of(run, width=80, **options):
    return BAR.findall(printed(document(run, summarise(run)), width, **options))


def lab_trials(quorums=range(1, 6), trials=1):
    return simulated.sweep(quorums, trials=trials, writes=100, delay_ms=(0.0, 1_000.0))


@pytest.mark.parametrize("width", [40, 80, 200])
def test_each_k_has_a_bar_from_zero_in_proportion_to_its_mean(make_run, width):
    run = make_run(simulated.sweep())
    means_ms = [each.shown_ms["mean"].value for each in summarise(run).configurations]
    labels, bars, texts = zip(*bars_of(run, width), strict=True)
    assert labels == tuple(f"k={k}" for k in range(6))
    assert texts == tuple(f"{mean_ms:.1f} ms" for mean_ms in means_ms)
    longest = len(bars[-1])
    assert longest >= 20
    assert bars == tuple("█" * round(longest * mean_ms / means_ms[-1]) for mean_ms in means_ms)


@pytest.mark.parametrize("stamp", ["generator-bound", "saturated", "invalid"])
def test_a_marked_value_has_a_lighter_bar_and_keeps_its_mark(make_run, stamp):
    doubt = {"stamp": stamp, "reason": "late"}
    rows = [row | (doubt if row["k"] == 5 else {}) for row in simulated.sweep([0, 3, 5])]
    _, (_, valid, _), (_, marked, text) = bars_of(make_run(rows))
    assert (set(valid), set(marked)) == ({"█"}, {"░"})
    assert re.fullmatch(r"[\d.]+[*^?] ms", text)


def test_a_derived_value_has_a_lighter_bar(make_run):
    rows = [row | {"is_derived": row["k"] > 0} for row in simulated.sweep([0, 3], trials=1)]
    _, (_, bar, text) = bars_of(make_run(rows, scenario={"is_quick": True}))
    assert set(bar) == {"░"}
    assert text.startswith("~")


@pytest.mark.parametrize(("encoding", "is_legacy"), [("ascii", False), ("utf-8", True)])
def test_bars_need_no_unicode(make_run, encoding, is_legacy):
    doubt = {"stamp": "saturated", "reason": "late"}
    run = make_run([row | (doubt if row["k"] == 5 else {}) for row in simulated.sweep([3, 5])])
    stream = io.TextIOWrapper(io.BytesIO(), encoding=encoding, errors="replace")
    console = Console(file=stream, width=80, legacy_windows=is_legacy)
    print_document(console, document(run, summarise(run)))
    stream.seek(0)
    assert [set(bar) for _, bar, _ in BAR.findall(stream.read())] == [{"#"}, {"."}]


@pytest.mark.parametrize(
    ("rows", "width"),
    [
        (simulated.sweep([3]), 80),
        (simulated.sweep(), 25),
        (simulated.sweep(range(13), trials=1, n=12, followers=12, writes=100), 80),
    ],
    ids=["nothing to compare", "narrow", "many k"],
)
def test_bars_are_left_out_without_room_or_a_comparison(make_run, rows, width):
    run = make_run(rows, followers=rows[0]["followers"])
    assert not bars_of(run, width)
    assert "Mean latency of" not in printed(document(run, summarise(run)), width)


@pytest.mark.parametrize(("trials", "opening"), [(1, "With one trial per k, the"), (3, "The")])
def test_first_sentence_of_the_lab_covers_its_whole_range(make_run, trials, opening):
    summary = summarise(make_run(lab_trials(trials=trials), **LAB))
    first, *_, last = (round(each.shown_ms["mean"].value) for each in summary.configurations)
    change = f"from {first} ms at k=1 to {last} ms at k=5"
    assert summary.title == f"{opening} mean write latency rose {change}"
    assert summary.main_k == 3


def test_lab_says_if_the_latency_fell(make_run):
    first, last = lab_trials([1, 5])
    summary = summarise(make_run([last | {"k": 1}, first | {"k": 5}], **LAB))
    assert "rose" not in summary.title


@pytest.mark.parametrize("k", [1, 3, 5])
def test_lab_claims_no_rise_beside_an_inconclusive_trial(make_run, k):
    doubt = {"stamp": "invalid", "reason": "late"}
    rows = [row | (doubt if row["k"] == k else {}) for row in lab_trials()]
    assert "rose" not in summarise(make_run(rows, **LAB)).title


def test_measured_time_does_not_read_like_a_latency(make_run):
    run = make_run(simulated.sweep())
    text = printed(document(run, summarise(run)), 80)
    assert "Duration: 30 s of measured load at each k" in text
