"""The report of a search for the highest rate: its page, its chart and ``saturation.json``."""

from __future__ import annotations

from itertools import pairwise
from statistics import median
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from orchestration.errors import OF_VERDICT, ExitCode
from orchestration.experiments.kind import Kind
from orchestration.experiments.saturate import results as saturate_results
from orchestration.experiments.saturate.results import QuorumResult, SearchRun, summarise
from orchestration.findings import wording
from orchestration.report import charts as report_charts
from orchestration.report import sections
from orchestration.report.charts import GREY, MANY_KS
from orchestration.report.document import Chart, Column, Document, Prose, Table, Terms, words
from orchestration.report.sections import STAMP_TONES
from orchestration.runs.folder import to_json
from orchestration.runs.records import UnreadableRunError, read_manifest, read_run
from orchestration.spec.goal import Goal
from orchestration.text import ABSENT, decimals_for, fixed

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

    from orchestration.experiments.saturate.results import SaturationSummary
    from orchestration.report.charts import LineEnd
    from orchestration.report.document import Block
    from orchestration.runs.records import Run


def document(search: SearchRun, summary: SaturationSummary) -> Document:
    return Document(
        name=summary.run,
        sentence=summary.sentence,
        judgements=[sections.measured(summary.verdict, summary.status)],
        missing=summary.missing,
        notes=notes(summary),
        blocks=_blocks(search, summary),
        footnote=saturate_results.footnote(search.run),
    )


def _blocks(search: SearchRun, summary: SaturationSummary) -> Sequence[Block]:
    tried = sum(len(result.points) for result in summary.results)
    return [
        Chart(
            name="throughput_vs_latency",
            shows="Response time against the achieved rate, a curve for each write quorum",
            draw=lambda: draw_rates(search, summary),
            is_supplement=True,
        ),
        Table(
            columns=columns(summary),
            caption=lambda shown: caption(summary, shown),
            look="main",
        ),
        sections.over_time(search.run),
        sections.acknowledgment(search.run),
        method(summary),
        limits(search.run),
        Table(
            heading="Every rate",
            columns=points(summary),
            folded=f"{tried} rates with what they measured",
        ),
        sections.settings(search.run),
        sections.every_trial(search.run),
    ]


# --------------------------------------------------------------------------------------------------
# The tables of a search for the highest rate.


def columns(summary: SaturationSummary) -> list[Column]:
    """Return a row per k; latencies are those at the sustained rate."""
    results = summary.results
    shown = dict.fromkeys(("p50", summary.quantity))
    return [
        Column("k", [str(result.k) for result in results], is_key=True),
        Column(
            "sustains/s",
            [saturate_results.sustained_in_words(each.found, each.rate) for each in results],
        ),
        Column("met in", [saturate_results.votes_in_words(result) for result in results]),
        *_shares(results),
        *(Column(name, _figures(results, name), rank=2) for name in shown),
        Column(
            "next/s",
            [saturate_results.rate_in_words(result.next_rate) for result in results],
            rank=3,
        ),
        words("there", [result.next_because.short or ABSENT for result in results]),
        Column("trials", [str(result.trials) for result in results], rank=4),
    ]


def caption(summary: SaturationSummary, shown: Sequence[Column]) -> str:
    of_writes = saturate_results.of_operation(summary.workload, summary.operation)
    objective = saturate_results.objective_of(summary.objective, summary.quantity, of_writes)
    whole = " of all requests" if of_writes else ""
    what = f"Sustains: the highest offered rate{whole} that met {objective}."
    higher = f"at most {100 * summary.precision:.3g}% higher"
    headings = {column.heading for column in shown}
    following = f"Next: the lowest rate that failed, {higher}. There: how it failed."
    if "next/s" not in headings:
        following = f"There: how the next rate failed, {higher}."
    parts = [what, "Met in: how many of its confirming trials met it."]
    if "p50" in headings:
        parts.append(f"Response times{of_writes} in ms: medians over these trials.")
    parts.append(following)
    if any(result.found == "at-least" for result in summary.results):
        parts.append("≥: a lower bound, the store was not the limit.")
    if any(ABSENT in column.texts for column in shown):
        parts.append(f"{ABSENT}: unknown, or no valid figure.")
    return " ".join(parts)


def points(summary: SaturationSummary) -> list[Column]:
    """Return a row for each rate that was tried."""
    tried = [(result.k, point) for result in summary.results for point in result.points]
    shown = dict.fromkeys(("p50", summary.quantity))
    return [
        Column("k", [str(k) for k, _ in tried]),
        Column("offered/s", [saturate_results.rate_in_words(point.rate) for _, point in tried]),
        Column("achieved/s", [fixed(point.achieved_rate, 1) for _, point in tried]),
        *(
            Column(name, [_ms(getattr(point.response_ms, name)) for _, point in tried])
            for name in shown
        ),
        Column("store CPU-µs", [fixed(point.store_cpu_us, 0) for _, point in tried]),
        Column(
            "cores busy",
            [ABSENT if point.busy is None else f"{point.busy:.0%}" for _, point in tried],
        ),
        words("answer", [point.answer or "open" for _, point in tried]),
        Column("trials", [str(point.trials) for _, point in tried]),
        words("stamp", [p.stamp for _, p in tried], tones=STAMP_TONES),
        words("reason", [point.reason for _, point in tried]),
    ]


def notes(summary: SaturationSummary) -> list[str]:
    return [
        f"k={result.k}: no result, because {result.reason}."
        for result in summary.results
        if result.reason
    ]


def _shares(results: Sequence[QuorumResult]) -> list[Column]:
    texts = [saturate_results.share_in_words(result) for result in results]
    return [Column(f"of k={results[0].k}", texts, rank=1)] if len(results) > 1 else []


def _figures(results: Sequence[QuorumResult], name: str) -> list[str]:
    values = [
        getattr(result.point.response_ms, name)
        if result.point and result.found in {"sustained", "at-least"}
        else None
        for result in results
    ]
    return [fixed(value, decimals_for(values)) for value in values]


def _ms(value: float | None) -> str:
    return fixed(value, decimals_for([value]))


# --------------------------------------------------------------------------------------------------
# Throughput against latency, all k on one chart: a store sustains what lies left of the bend.

# They mark the highest rate that met the objective.
MARKERS = {"sustained": "D", "at-least": ">"}
ROOM = 1.35


class Spot(NamedTuple):
    achieved_per_s: float
    latency_ms: float
    is_quotable: bool


def draw_rates(search: SearchRun, summary: SaturationSummary) -> Figure:
    run = search.counted
    with report_charts.style():
        figure = report_charts.new_figure(
            saturate_results.title(summary),
            _subtitle(summary),
            saturate_results.footnote(search.run),
        )
        tried = [result for result in summary.results if _spots(run, result, summary.quantity)]
        if not tried:
            figure.text(0.5, 0.5, summary.missing or "No trials.", ha="center", color=GREY)
            return figure
        axes = figure.add_axes((0.1, 0.235, 0.725, 0.605))
        ends = [_draw_result(axes, run, summary, result) for result in tried]
        _set_axes(axes)
        _draw_objective(axes, summary)
        if len(ends) <= MANY_KS:
            report_charts.label_line_ends(axes, ends, size=12)
        else:
            _list_results(axes, ends)
    return figure


def _subtitle(summary: SaturationSummary) -> str:
    found = {result.found for result in summary.results}
    shown = {
        f"Thick: {summary.quantity}, thin: p50.": summary.quantity != "p50",
        "Diamond: confirmed.": "sustained" in found,
        "Triangle: at least.": "at-least" in found,
        "Hollow: not valid.": any(
            getattr(point.response_ms, summary.quantity) is None
            for result in summary.results
            for point in result.points
        ),
    }
    key = " ".join(text for text, is_shown in shown.items() if is_shown)
    return f"Throughput and latency. {key}"


def _spots(run: Run, result: QuorumResult, name: str) -> list[Spot]:
    found = []
    for point in result.points:
        rows = [row for row in run.rows if (row.k, row.rate) == (result.k, point.rate)]
        figures = [getattr(row.response_ms, name) for row in rows]
        known = [figure for figure in figures if figure]
        if known and point.achieved_rate:
            is_quotable = getattr(point.response_ms, name) is not None
            found.append(Spot(point.achieved_rate, median(known), is_quotable))
    return found


def _draw_result(axes: Axes, run: Run, summary: SaturationSummary, result: QuorumResult) -> LineEnd:
    """Draw a k's curves and its result; return the labelled end of the main one."""
    colour = report_charts.quorum_colour(result.k, summary.followers)
    if summary.quantity != "p50":
        _draw_curve(axes, _spots(run, result, "p50"), colour, is_thin=True)
    spots = _spots(run, result, summary.quantity)
    _draw_curve(axes, spots, colour, is_thin=False)
    if result.found in MARKERS and result.point:
        place = [s for s in spots if s.achieved_per_s == result.point.achieved_rate]
        for spot in place:
            axes.plot(
                *spot[:2],
                MARKERS[result.found],
                ms=12,
                mec=report_charts.INK if spot.is_quotable else colour,
                mew=1.4 if spot.is_quotable else 2.0,
                mfc=colour if spot.is_quotable else "white",
                zorder=6,
            )
    label = f"k={result.k}: {saturate_results.sustained_in_words(result.found, result.rate)}"
    return spots[-1].achieved_per_s, spots[-1].latency_ms, label, colour


def _draw_curve(axes: Axes, spots: Sequence[Spot], colour: str, *, is_thin: bool) -> None:
    """Draw a solid line between valid points, and a dotted one to others."""
    for one, other in pairwise(spots):
        is_solid = one.is_quotable and other.is_quotable
        axes.plot(
            [one.achieved_per_s, other.achieved_per_s],
            [one.latency_ms, other.latency_ms],
            lw=1.0 if is_thin or not is_solid else 2.2,
            ls="-" if is_solid else ":",
            color=colour,
        )
    for spot in spots:
        axes.plot(
            *spot[:2],
            "o",
            ms=3.5 if is_thin else 6,
            mec=colour,
            mfc=colour if spot.is_quotable else "white",
            zorder=4,
        )


def _set_axes(axes: Axes) -> None:
    from matplotlib.ticker import LogLocator, NullLocator  # noqa: PLC0415 - see report/charts.py

    axes.set_xlabel("achieved rate, requests per second")
    axes.set_ylabel("response time, ms")
    axes.yaxis.set_label_coords(-0.09, 0.5)
    for axis, set_scale in ((axes.xaxis, axes.set_xscale), (axes.yaxis, axes.set_yscale)):
        set_scale("log")
        axis.set_major_locator(LogLocator(10, subs=(1.0, 2.0, 5.0)))
        axis.set_minor_locator(NullLocator())
        axis.set_major_formatter(lambda value, _: f"{value:,g}")


def _list_results(axes: Axes, ends: Sequence[LineEnd]) -> None:
    """Write the labels in a column by k: so many connecting lines would cross."""
    for index, (_, _, text, colour) in enumerate(ends):
        height = 1 - index / (len(ends) - 1)
        axes.text(
            *(1.03, height, text),
            transform=axes.transAxes,
            color=report_charts.readable(colour),
            size=9,
            va="center",
        )


def _draw_objective(axes: Axes, summary: SaturationSummary) -> None:
    low, high = axes.get_ylim()
    axes.set_ylim(min(low, summary.limit_ms / ROOM), max(high, summary.limit_ms * ROOM))
    axes.axhline(summary.limit_ms, color=GREY, lw=1.4, ls=(0, (6, 3)), zorder=1)
    axes.annotate(
        summary.objective,
        (0.01, summary.limit_ms),
        xycoords=("axes fraction", "data"),
        xytext=(0, 5),
        textcoords="offset points",
        color=GREY,
        size=12,
        bbox={"facecolor": "white", "edgecolor": "none", "pad": 1, "alpha": 0.8},
        zorder=5,
    )


# --------------------------------------------------------------------------------------------------
# How the highest rates were measured, and what they do not show.


def method(summary: SaturationSummary) -> Terms:
    operation = (summary.operation or "write").replace("_", "-")
    terms = {
        "The objective": (
            f"{summary.objective}, of the response time of each {operation}: from the "
            "moment at which a request was due in the schedule to its answer. A rate also "
            "misses the objective if more than 1% of the requests fail, arrivals are dropped, "
            "or too few requests finish."
        ),
        "The search": (
            "For one k after the other, in shuffled order. The rate rises until a trial misses "
            "the objective. Then the gap between the highest rate that met it and the lowest that "
            f"missed it is halved, until they differ by {100 * summary.precision:.3g}% at most. "
            "The higher rate has to miss it in two trials for the same reason."
        ),
        "The confirmation": (
            "The found rate has to meet the objective in most of several further trials. The "
            "trial that found it does not count, since it may have been lucky. These trials come "
            "in blocks of all k that are to be confirmed, so that a machine that slows down "
            "affects them alike. If most trials miss it, the search goes on at lower rates."
        ),
        "Figures at the found rate": (
            "Medians over the confirming trials. They are a little too good, since only a rate "
            "that passed these trials is reported: at the same rate another run may miss the "
            "objective."
        ),
        "The machine's limit": (
            "Store and load generator may share its cores. A missed objective is put down to the "
            "store if the generator's own lateness is a small part of the response time."
        ),
        "The load generator's limit": (
            "A trial in which the generator fell behind its own schedule shows nothing "
            "about the store. If that ended the search, the result is a lower bound."
        ),
    }
    return Terms(heading="How it was measured", terms=terms)


def limits(run: Run) -> Prose:
    text = (
        "Compactions, leaks and full disks take longer to show than a trial lasts. If a backlog "
        "grows by a few requests a second, a trial may end before it misses the objective. "
        f"{wording.cores(run.manifest)} So the result depends on the hardware, too. "
        f"{wording.network(run)}"
    )
    return Prose(heading="What this does not measure", paragraphs=[text])


# --------------------------------------------------------------------------------------------------
# The files of a search for the highest rate.


def read(run_dir: Path) -> SearchRun:
    run = read_run(run_dir)
    try:
        found = read_manifest(run_dir).get("saturation")
        goal = None if found is None else msgspec.convert(found, Goal)
    except msgspec.MsgspecError as error:
        raise UnreadableRunError(f"{run_dir / 'manifest.json'} is damaged: {error}") from error
    if goal is None:
        raise UnreadableRunError(f"{run_dir} is no saturation run: its manifest names no goal")
    return SearchRun(run, goal, _stored(run_dir, run) if run.manifest.schema == 1 else {})


def _stored(run_dir: Path, run: Run) -> dict[int, QuorumResult]:
    """Return `SearchRun.stored`."""
    try:
        found = msgspec.json.decode((run_dir / "saturation.json").read_bytes(), type=dict)
        results = msgspec.convert(
            found["results"], list[QuorumResult], dec_hook=lambda kind, value: kind(value)
        )
    except (OSError, LookupError, msgspec.MsgspecError):
        return {}  # then results are computed from the trials

    def completed(result: QuorumResult) -> QuorumResult:
        above = next((point for point in result.points if point.rate == result.next_rate), None)
        why = saturate_results.ended_by(above, run.manifest) if above else ""
        return msgspec.structs.replace(result, ended_by=why)

    return {result.k: completed(result) for result in results if result.found != "unknown"}


def files(_: SearchRun, summary: SaturationSummary) -> dict[str, bytes]:
    return {"saturation.json": to_json(summary)}


# --------------------------------------------------------------------------------------------------
# A search for the highest rate as a kind of run.


def conclude(summary: SaturationSummary, **_: bool) -> tuple[ExitCode, str]:
    if summary.verdict == "violated":
        return ExitCode.VIOLATED, "Replicas differ from the leader after a trial."
    return OF_VERDICT[summary.verdict], summary.sentence if summary.verdict == "unknown" else ""


KIND = Kind(
    read=read,
    summarise=summarise,
    document=document,
    files=files,
    conclude=conclude,
    to_finish="A search cannot be resumed: start a new one with --seed {seed}.",
    why_incomparable=(
        "a run of quorumeter saturate, which chooses its own rates: "
        "compare runs of quorumeter sweep"
    ),
    why_unresumable="a search for the highest rate: start a new one with its seed",
)
