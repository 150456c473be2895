"""The chart of a search for the highest rate: a cluster sustains what lies left of the bend."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from orchestration.config.limits import format_quorums
from orchestration.engines.interface.unknown import HiddenQuorum
from orchestration.latency.records.run import Run
from orchestration.latency.results import chart_marks, marks, wording
from orchestration.latency.results.figure import UNRELIABLE
from orchestration.latency.results.figure import Figure as Latency
from orchestration.latency.saturate import results
from orchestration.latency.saturate.results import QuorumResult, SaturationSummary, SearchRun
from orchestration.report import charts
from orchestration.report.chart_frame import add_note, explain, frame
from orchestration.report.chart_labels import Label, label_line_ends
from orchestration.report.charts import GREY, VERMILLION
from orchestration.report.markup import plain
from orchestration.text import exact, series

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

ROOM: Final = 1.35
LABEL_INCHES: Final = 0.3


def draw_rates(search: SearchRun, summary: SaturationSummary) -> Figure:
    run = search.counted
    curves = [(result, _curve(run, result, summary.quantity)) for result in summary.results]
    name = {"mean": "Mean", "p50": "Median"}.get(summary.quantity, summary.quantity)
    with charts.style():
        figure = charts.new_figure(max(charts.PLOT_INCHES, LABEL_INCHES * len(curves)))
        axes = figure.subplots(subplot_kw={"yscale": "log"})
        labels = [_draw_curve(axes, summary, result, curve) for result, curve in curves if curve]
        _set_axes(axes, summary, f"{name} latency (ms, log scale)")
        axes.axhspan(
            summary.limit_ms,
            axes.get_ylim()[1],
            color=VERMILLION,
            alpha=0.1,
            lw=0,
            label=f"above the SLO of {exact(summary.limit_ms)} ms",
        )
        label_line_ends(axes, labels)
        _add_notes(axes, search.run, curves)
        frame(
            figure,
            title=f"{name} latency by offered rate",
            finding=plain(summary.headline),
            caption=results.caption(search.run),
        )
    return figure


def _curve(run: Run, result: QuorumResult, quantity: str) -> dict[float, Latency]:
    """Return the latency by offered rate, up to the first rate that did not pass.

    Higher rates were offered but not served, and would pass for throughput in a chart.
    """
    return {
        point.rate: latency
        for point in result.points
        if (result.next_rate is None or point.rate <= result.next_rate)
        and (latency := results.latency_at(run, result.k, point, quantity))
    }


def _add_notes(
    axes: Axes, run: Run, curves: Sequence[tuple[QuorumResult, dict[float, Latency]]]
) -> None:
    hollow = {
        latency.mark
        for result, curve in curves
        for rate, latency in curve.items()
        if rate != result.next_rate
    }
    if meanings := [text for mark, text in marks.DIRECTIONS.items() if mark in hollow]:
        text = f"hollow: the latency is {series(meanings, 'or')}"
        explain(axes, text, marker="o", **chart_marks.HOLLOW)
    if any(result.breach for result, _ in curves):
        add_note(axes, f"{UNRELIABLE}: most trials passed, but together they miss the SLO")
    if any(_is_lower_bound(result) for result, curve in curves if curve):
        add_note(axes, "≥: the limit may be higher")
    if omitted := [result.k for result, curve in curves if not curve]:
        add_note(axes, f"k={format_quorums(omitted)} omitted: no latency was measured.")
    if unfinished := wording.unfinished(run):
        add_note(axes, unfinished)


def _draw_curve(
    axes: Axes, summary: SaturationSummary, result: QuorumResult, curve: dict[float, Latency]
) -> Label:
    """Draw one k, and return its label, which points at its maximum rate if it has one."""
    colour = charts.quorum_colour(result.k, summary.followers)
    axes.plot([*curve], [latency.value for latency in curve.values()], color=colour, lw=1.8)
    labelled = max(curve)
    for rate, latency in curve.items():
        marker, size, meaning = "o", 5, "tested rate"
        if rate == result.next_rate:
            marker, size, meaning = "x", 8, "rate that did not pass"
        if rate == result.rate and not result.reason:
            marker, size, meaning = "D", 9, "highest rate that passed"
            labelled = rate
        axes.plot(rate, latency.value, marker, ms=size, **chart_marks.point_style(latency, colour))
        explain(axes, meaning, marker=marker, ms=min(size, 7), mew=1.5, ls="", color=GREY)
    name = "k unknown" if isinstance(summary.hidden, HiddenQuorum) else f"k={result.k}"
    return Label(labelled, curve[labelled].value, f"{name}: {_maximum(result)}", colour)


def _is_lower_bound(result: QuorumResult) -> bool:
    if result.found in {"none", "unknown"} or result.breach:
        return False
    return result.found == "at-least" or bool(result.limited_by)


def _maximum(result: QuorumResult) -> str:
    if result.found in {"none", "unknown"}:
        return "none" if result.found == "none" else "inconclusive"
    rate = f"{results.rate_in_words(result.rate)}/s"
    if result.breach:
        return rate + UNRELIABLE
    return f"≥ {rate}" if _is_lower_bound(result) else rate


def _set_axes(axes: Axes, summary: SaturationSummary, y_label: str) -> None:
    from matplotlib.ticker import LogLocator, NullLocator  # noqa: PLC0415 - see report/charts.py

    low, high = axes.get_ylim()
    axes.set(
        xlabel=f"Offered {summary.rate_unit}",
        ylabel=y_label,
        xlim=(0, None),
        ylim=(min(low, summary.limit_ms / ROOM), max(high, summary.limit_ms * ROOM)),
    )
    axes.locator_params(axis="x", nbins=5, min_n_ticks=4)
    axes.yaxis.set_major_locator(LogLocator(10, subs=(1.0, 2.0, 5.0)))
    axes.yaxis.set_minor_locator(NullLocator())
    for axis in (axes.xaxis, axes.yaxis):
        axis.set_major_formatter(lambda value, _: exact(value))
