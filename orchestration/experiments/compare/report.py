"""The page of a comparison, with its charts."""

from __future__ import annotations

import math
import statistics
from typing import TYPE_CHECKING

from orchestration.analysis import stats
from orchestration.analysis.stats import TRIALS_NEEDED, both_ways
from orchestration.experiments.compare.results import (
    BETTER,
    SHAPES,
    WORSE,
    figure_name,
    headline,
    percent,
    trials_by_cell,
)
from orchestration.findings import wording
from orchestration.findings.validity import RATE
from orchestration.findings.wording import labels, listed
from orchestration.report import charts as report_charts
from orchestration.report.charts import BLUE, GREY, INK, PALE, VERMILLION
from orchestration.report.document import Chart, Column, Curves, Document, Table
from orchestration.report.sections import PERCENTILES
from orchestration.runs.records import response_histogram
from orchestration.text import ABSENT, decimals_for, fixed

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    import numpy as np
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

    from orchestration.experiments.compare.results import (
        CellComparison,
        ChangeVerdict,
        Comparison,
        FigureChange,
    )
    from orchestration.report.document import Point, Tone
    from orchestration.runs.records import Run, TrialRow


NAME = "comparison"
SPECTRA = "percentile_spectra"


def document(comparison: Comparison, base: Run, new: Run) -> Document:
    return Document(
        name=comparison.new,
        sentence=comparison.sentence,
        warnings=[f"The runs differ in {difference}." for difference in comparison.differences],
        notes=notes(comparison),
        blocks=[
            Chart(
                name=NAME,
                shows="Each figure's change with its interval, over its noise floor",
                brief="what changed, with intervals and noise floors",
                draw=lambda: draw_changes(comparison, new),
            ),
            _curves(comparison),
            Table(
                columns=columns(comparison),
                caption=lambda _: caption(comparison),
                look="main",
                is_grouped=True,
            ),
            Chart(
                name=SPECTRA,
                shows="Percentiles of the response time in both runs, a panel for each cell",
                brief="the whole distributions of both runs",
                draw=lambda: draw_spectra(comparison, base, new),
                is_empty=not comparison.cells,
                is_supplement=True,
            ),
        ],
        footnote=wording.footnote(new),
    )


def _curves(comparison: Comparison) -> Curves:
    views: dict[str, dict[str, list[Point]]] = {name: {} for name in ("mean", *PERCENTILES)}
    for cell, label in zip(comparison.cells, labels(comparison.cells), strict=True):
        rest = label.removeprefix(f"k={cell.k}")
        for name in views.keys() & cell.figures.keys():
            figure = cell.figures[name]
            views[name].setdefault(f"BASE{rest}", []).append((cell.k, figure.base))
            views[name].setdefault(f"NEW{rest}", []).append((cell.k, figure.new))
    return Curves(
        heading="Both runs",
        caption="The response time at each k. The table says which changes are beyond the noise.",
        views=views,
        x_label="k",
    )


# --------------------------------------------------------------------------------------------------
# The table of a comparison, its caption and its notes.

VERDICT = "verdict"
WIDE_PERCENT = 999.0
TONES: Mapping[str, Tone] = {
    **dict.fromkeys(WORSE, "bad"),
    **dict.fromkeys(BETTER, "good"),
    "unclear": "doubtful",
    "unknown": "absent",
}


def columns(comparison: Comparison) -> list[Column]:
    """Return a row for each figure of each cell."""
    rows = list(_rows(comparison))
    headings = ("cell", "figure", "BASE", "NEW", "change", "95% interval", "floor", VERDICT)
    words = {"cell", "figure", VERDICT}
    # A narrow terminal leaves out the values first, then the floor.
    ranks = {"BASE": 2, "NEW": 2, "floor": 1}
    return [
        Column(
            heading,
            list(texts),
            is_number=heading not in words,
            rank=ranks.get(heading, 0),
            is_key=heading == "cell",
            tones=TONES if heading == VERDICT else {},
        )
        for heading, texts in zip(headings, zip(*rows, strict=True), strict=bool(rows))
    ]


def caption(comparison: Comparison) -> str:
    shapes = any(name in SHAPES for _, name, _ in comparison.figures())
    return (
        f"BASE is {comparison.base}, NEW is {comparison.new}. Response times in ms, rates in "
        "operations/s, geometric means over trials. "
        + ("Spread: (p90 - p10)/p50. " if shapes else "")
        + "Change: NEW/BASE - 1 in %, with its 95% interval. Floor: what identical runs differ by, "
        "down and up. A change counts only beyond the floor."
    )


def notes(comparison: Comparison) -> list[str]:
    """Return why verdicts are unknown, and which cells only one run has."""
    alone = {"BASE": comparison.only_in_base, "NEW": comparison.only_in_new}
    keys = [*(cell.key for cell in comparison.cells), *comparison.only_in_base]
    keys += comparison.only_in_new
    is_wide = any(min(cell.trials) == TRIALS_NEEDED for cell in comparison.cells)
    advice = f"With {TRIALS_NEEDED} trials even a large change can be chance: run with --trials 5."
    return [
        *[advice] * is_wide,
        *_unknown(comparison),
        *(f"Only in {run}: {listed(cells, among=keys)}." for run, cells in alone.items() if cells),
        *comparison.notes,
    ]


def _rows(comparison: Comparison) -> Iterator[tuple[str, ...]]:
    for cell, label in zip(comparison.cells, labels(comparison.cells), strict=True):
        for name, figure in cell.figures.items():
            places = 1 if name == RATE else decimals_for([figure.base, figure.new])
            yield (
                label,
                figure_name(name),
                fixed(figure.base, places),
                fixed(figure.new, places),
                *_change(figure),
                figure.verdict,
            )


def _change(figure: FigureChange) -> tuple[str, str, str]:
    if figure.change_percent is None or figure.floor_percent is None:
        return ABSENT, ABSENT, ABSENT
    low, estimate, high = figure.change_percent
    lowest, highest = both_ways(figure.floor_percent)
    return percent(estimate), _span(low, high), _span(lowest, highest)


def _span(low: float, high: float) -> str:
    """Return "+10.9/+23.7%"."""
    return f"{_end(low).rstrip('%')}/{_end(high)}"


def _end(value: float) -> str:
    return percent(value) if value <= WIDE_PERCENT else f">{percent(WIDE_PERCENT)}"


def _unknown(comparison: Comparison) -> list[str]:
    """Return a line for each reason why figures could not be judged."""
    found: dict[tuple[str, str], list[CellComparison]] = {}
    for cell in comparison.cells:
        for reason in dict.fromkeys(f.reason for f in cell.figures.values() if f.reason):
            names = [figure_name(n) for n, f in cell.figures.items() if f.reason == reason]
            which = "" if len(names) == len(cell.figures) else f" {', '.join(names)}"
            found.setdefault((which, reason), []).append(cell)
    return [
        f"{listed(cells, among=comparison.cells)}{which}: {reason}."
        for (which, reason), cells in found.items()
    ]


# --------------------------------------------------------------------------------------------------
# The chart of a comparison: each figure's change with its interval, over its noise floor.

# With more cells than this there is no room for numbers beside the points.
MANY_CELLS = 12
# An axis reaches to this multiple of the largest estimate or floor. If that is an outlier, so more
# than OUTLIER_RATIO times the median, the axis is shorter, and an arrow at its end shows that.
AXIS_REACH = 1.9
OUTLIER_RATIO = 5.0
# The two ticks beside zero are at most at this share of the reach.
FARTHEST_TICK = 0.75


def draw_changes(comparison: Comparison, new: Run) -> Figure:
    """Return the chart, a panel for each figure and a row for each cell."""
    with report_charts.style():
        figure = report_charts.new_figure(
            headline(comparison.cells, comparison.margin_percent)[0],
            "Change from BASE to NEW in %, bars: 95%, hollow: unclear. Grey: the noise floor.",
            _footnote(comparison, new),
        )
        if not comparison.cells:
            figure.text(0.5, 0.5, "No cell in common.", ha="center", color=GREY)
            return figure
        names = list(comparison.cells[0].figures)
        cell_labels = labels(comparison.cells)
        left = 0.035 + 0.0105 * max(map(len, cell_labels))
        grid = figure.add_gridspec(
            1, len(names), left=left, right=0.98, top=0.8, bottom=0.22, wspace=0.12
        )
        for column, name in enumerate(names):
            axes = figure.add_subplot(grid[column])
            _draw_panel(axes, comparison.cells, name)
            axes.set_yticks(range(len(cell_labels)), cell_labels if column == 0 else [])
            axes.tick_params(axis="y", length=0, pad=9)
            axes.tick_params(axis="x", labelsize=10)
    return figure


def _footnote(comparison: Comparison, new: Run) -> str:
    lines = [f"BASE: {comparison.base}. NEW: {comparison.new}.", wording.footnote(new)]
    if comparison.differences:
        lines.insert(1, f"The runs differ in {'; '.join(comparison.differences)}.")
    return "\n".join(lines)


def _draw_panel(axes: Axes, cells: Sequence[CellComparison], name: str) -> None:
    figures = [cell.figures[name] for cell in cells]
    axes.set_title(figure_name(name), size=13, color=INK)
    axes.set_ylim(len(cells) - 0.4, -0.6)
    axes.set_xlim(*_reach(figures))
    axes.grid(visible=False)
    axes.spines["left"].set_visible(False)
    axes.axvline(0, color=GREY, lw=0.8)
    axes.set_xticks(_ticks(axes.get_xlim()[1]))
    axes.xaxis.set_major_formatter(lambda value, _: f"{value:+,g}" if value else "0")
    for row, figure in enumerate(figures):
        change, floor_percent = figure.change_percent, figure.floor_percent
        if change is None or floor_percent is None:
            _mark_unknown(axes, row, size=11 if len(cells) <= MANY_CELLS else 8)
            continue
        _draw_change(axes, row, change, floor_percent, figure.verdict)
        if len(cells) <= MANY_CELLS:
            _label(axes, row, change[1], figure.verdict)


def _reach(figures: Sequence[FigureChange]) -> tuple[float, float]:
    """Return the limits of the axis, symmetric around zero."""
    sizes = [
        max(abs(figure.change_percent[1]), figure.floor_percent)
        for figure in figures
        if figure.change_percent is not None and figure.floor_percent is not None
    ]
    typical = statistics.median(sizes) if sizes else 1.0
    reach = AXIS_REACH * min(max(sizes, default=typical), OUTLIER_RATIO * typical)
    return -reach, reach


def _ticks(reach: float) -> list[float]:
    """Return zero and the largest round number within the limits, in both directions."""
    farthest = FARTHEST_TICK * reach
    scale = 10 ** math.floor(math.log10(farthest))
    tick = next(step * scale for step in (5, 4, 3, 2, 1) if step * scale <= farthest)
    return [-tick, 0, tick]


def _mark_unknown(axes: Axes, row: int, *, size: float) -> None:
    axes.text(
        0,
        row,
        "unknown",
        ha="center",
        va="center",
        size=size,
        color=GREY,
        style="italic",
        bbox={"facecolor": "white", "edgecolor": "none", "pad": 1},
    )


def _draw_change(
    axes: Axes,
    row: int,
    change: tuple[float, float, float],
    floor_percent: float,
    verdict: ChangeVerdict,
) -> None:
    low, estimate, high = change
    axes.fill_between(both_ways(floor_percent), row - 0.36, row + 0.36, color=PALE, lw=0)
    colour = _colour(verdict)
    left, right = axes.get_xlim()
    bar = [min(max(end, left), right) for end in (low, high)]
    axes.plot(bar, [row, row], color=colour, lw=2, solid_capstyle="butt")
    for limit, marker, is_past in ((left, "<", low < left), (right, ">", high > right)):
        if is_past:
            axes.plot([limit], [row], marker, ms=6, color=colour, clip_on=False)
    if left <= estimate <= right:
        inside = "white" if verdict == "unclear" else colour
        axes.plot([estimate], [row], "o", ms=6, color=colour, mfc=inside)


def _label(axes: Axes, row: int, estimate: float, verdict: ChangeVerdict) -> None:
    left, right = axes.get_xlim()
    axes.annotate(
        percent(estimate),
        (min(max(estimate, 0.85 * left), 0.85 * right), row),
        xytext=(0, 7),
        textcoords="offset points",
        ha="center",
        size=9,
        color=_colour(verdict),
        weight="bold" if verdict in WORSE + BETTER else "normal",
    )


def _colour(verdict: ChangeVerdict) -> str:
    return VERMILLION if verdict in WORSE else BLUE if verdict in BETTER else GREY


# --------------------------------------------------------------------------------------------------
# The response times of both runs as whole distributions, a panel for each cell.
#
# They are drawn, not judged: a distance of whole distributions, such as Kolmogorov and Smirnov's,
# is blind to the tail, where a hundredth of all requests can wait ten times as long.

MOST_PANELS, PANELS_A_ROW = 12, 4
TICK_PERCENTS = (0, 50, 90, 99, 99.9, 99.99, 99.999)


def draw_spectra(comparison: Comparison, base: Run, new: Run) -> Figure:
    """Return the chart of common cells, at most `MOST_PANELS`."""
    names = labels(comparison.cells)
    runs = [trials_by_cell(run) for run in (base, new)]
    cells = [
        (name, [_curve(trials[cell.key]) for trials in runs])
        for name, cell in zip(names, comparison.cells, strict=True)
    ]
    drawn = [(name, curves) for name, curves in cells if all(len(x) for x, _ in curves)]
    shown = drawn[:MOST_PANELS]
    left_out = f" The first {MOST_PANELS} of {len(drawn)} cells." if len(drawn) > len(shown) else ""
    with report_charts.style():
        figure = report_charts.new_figure(
            "How response times spread in BASE and NEW",
            f"Percentiles in ms, all trials together. Grey: BASE, blue: NEW.{left_out}",
            f"BASE: {comparison.base}. NEW: {comparison.new}.\n{wording.footnote(new)}",
        )
        if not shown:
            figure.text(0.5, 0.5, "No cell has enough samples.", ha="center", color=GREY)
            return figure
        rows = math.ceil(len(shown) / PANELS_A_ROW)
        columns = math.ceil(len(shown) / rows)
        grid = figure.add_gridspec(
            *(rows, columns), left=0.06, right=0.98, top=0.82, bottom=0.2, hspace=0.5, wspace=0.25
        )
        for index, (name, curves) in enumerate(shown):
            _draw_spectra_panel(figure.add_subplot(grid[divmod(index, columns)]), name, curves)
    return figure


def _curve(trials: Sequence[TrialRow]) -> tuple[np.ndarray, np.ndarray]:
    parts = [row.operations[row.operation] for row in trials if row.operation in row.operations]
    return report_charts.curve_of(
        stats.merge_histograms(
            response_histogram(part) for part in parts if "response" in part.histograms
        )
    )


def _draw_spectra_panel(
    axes: Axes, name: str, curves: Sequence[tuple[np.ndarray, np.ndarray]]
) -> None:
    from matplotlib.ticker import MaxNLocator  # noqa: PLC0415 - see report/charts.py

    axes.set_title(name, size=12, loc="left")
    for (share, latency_ms), colour in zip(curves, (GREY, BLUE), strict=True):
        axes.plot(1 / (1 - share), latency_ms, lw=1.8, color=colour)
    furthest = max(share[-1] for share, _ in curves)
    axes.set_xlim(1, 1 / (1 - furthest))
    axes.set_ylim(0, 1.05 * max(latency_ms[-1] for _, latency_ms in curves))
    report_charts.set_percent_axis(axes, furthest, TICK_PERCENTS)
    axes.yaxis.set_major_locator(MaxNLocator(4))
    axes.yaxis.set_major_formatter(lambda value, _: f"{value:,g}")
    axes.tick_params(labelsize=9)
