"""The page of a comparison, with its charts."""

from __future__ import annotations

import math
import statistics
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from orchestration.analysis import stats
from orchestration.analysis.stats import TRIALS_NEEDED, both_ways
from orchestration.commands.compare.results import (
    BETTER,
    FIGURES,
    SHAPES,
    WORSE,
    MetricChange,
    headline,
    metric_name,
    percent,
    trials_by_configuration,
)
from orchestration.findings import wording
from orchestration.findings.validity import RATE
from orchestration.findings.wording import labels, listed
from orchestration.report import charts as report_charts
from orchestration.report.charts import BLUE, GREY, INK, PALE, VERMILLION
from orchestration.report.document import Chart, Column, Curves, Document, Table, words
from orchestration.report.markup import literal
from orchestration.report.sections import PERCENTILES, name_column, shortened
from orchestration.runs.records import response_histogram
from orchestration.text import ABSENT, count, exact, fixed, latency_decimals, plural, series

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    import numpy as np
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

    from orchestration.commands.compare.results import (
        ChangeVerdict,
        Comparison,
        ConfigurationComparison,
    )
    from orchestration.report.document import Point, Tone
    from orchestration.runs.records import Run, TrialRow


NAME = "comparison"
SPECTRA = "percentile_spectra"
MOST_REQUEST_ROWS = 30
NAMES_IN_NOTE = 5
# Neither is blue or vermillion, which stand for better and worse on the same page.
RUN_COLOURS = {"BASE": GREY, "NEW": "#8A2496"}


def document(comparison: Comparison, base: Run, new: Run) -> Document:
    return Document(
        name=f"{comparison.base} compared with {comparison.new}",
        sentence=comparison.sentence,
        warnings=[f"The runs differ in {difference}." for difference in comparison.differences],
        notes=notes(comparison),
        blocks=[
            _runs(comparison),
            Chart(
                name=NAME,
                shows="The change of each metric, with its confidence interval and noise floor",
                brief="changes with their confidence intervals and noise floors",
                draw=lambda: draw_changes(comparison, new),
            ),
            Table(
                heading="All changes",
                columns=columns(comparison),
                caption=lambda _: caption(comparison, wording.request_noun(new.manifest)),
                look="main",
                is_grouped=True,
            ),
            *_request_tables(comparison),
            _curves(comparison),
            Chart(
                heading=SPECTRA_TITLE,
                name=SPECTRA,
                shows="Latency percentiles of both runs, in one panel per configuration",
                brief="latency percentiles of both runs",
                draw=lambda: draw_spectra(comparison, base, new),
                is_empty=not comparison.cells,
                is_supplement=True,
            ),
        ],
        footnote=wording.footnote(new),
    )


def _runs(comparison: Comparison) -> Table:
    run_labels = [comparison.base_label, comparison.new_label]
    names = [literal(comparison.base), literal(comparison.new)]
    label = words("label", [literal(text) or ABSENT for text in run_labels])
    columns = [words("run", ["BASE", "NEW"], is_key=True), words("name", names)]
    return Table(columns=[*columns, *[label] * any(run_labels)], look="words")


class _RequestRow(NamedTuple):
    name: str
    quorum: str
    statistic: str
    metric: MetricChange

    @property
    def is_notable(self) -> bool:
        """Whether it changed, or only BASE has it."""
        is_lost = self.metric.verdict == "unknown" and self.metric.base is not None
        return is_lost or self.metric.verdict in WORSE + BETTER


def _request_tables(comparison: Comparison) -> list[Table]:
    """Return the mean and every change of each request name; of many names, only the changes."""
    rows = [
        _RequestRow(name, label, statistic, metric)
        for configuration, label in zip(comparison.cells, labels(comparison.cells), strict=True)
        for name, metrics in configuration.requests.items()
        for statistic, metric in metrics.items()
    ]
    rows.sort(key=lambda row: row.name)
    shown = [row for row in rows if row.is_notable or row.statistic == "mean"]
    explanation = "The mean latency of each request name in ms, and each percentile that changed."
    if len(shown) > MOST_REQUEST_ROWS:
        notable = [row for row in rows if row.is_notable]
        largest = sorted(
            notable, key=lambda row: -abs((row.metric.change_percent or (0, math.inf))[1])
        )
        shown = sorted(largest[:MOST_REQUEST_ROWS], key=lambda row: row.name)
        explanation = "The latencies of request names that changed, in ms."
        if len(notable) > len(shown):
            explanation += f" These are the largest {len(shown)} of {len(notable):,} changes."
    return [
        Table(
            heading="Changes by request",
            columns=_request_columns(shown),
            caption=lambda _: explanation,
            look="named",
            is_grouped=True,
        ),
        Table(
            heading="All metrics by request",
            columns=_request_columns(rows),
            look="named",
            folded=f"Show {count(len(rows), 'row')}",
        ),
    ]


def _request_columns(rows: Sequence[_RequestRow]) -> list[Column]:
    values = [(row.metric.base, row.metric.new) for row in rows]
    changes = [_change(row.metric) for row in rows]
    return [
        name_column("request", [row.name for row in rows]),
        words("quorum", [row.quorum for row in rows]),
        words("metric", [row.statistic for row in rows]),
        Column("change", [change for change, _, _ in changes]),
        Column("95% CI", [interval for _, interval, _ in changes], rank=1),
        words("verdict", [row.metric.verdict for row in rows], tones=TONES),
        Column("BASE", [fixed(pair[0], latency_decimals(pair)) for pair in values], rank=2),
        Column("NEW", [fixed(pair[1], latency_decimals(pair)) for pair in values], rank=2),
        Column("noise floor", [floor for _, _, floor in changes], rank=3),
    ]


def _curves(comparison: Comparison) -> Curves:
    views: dict[str, dict[str, list[Point]]] = {name: {} for name in ("mean", *PERCENTILES)}
    # What distinguishes configurations besides k, such as ", fsync".
    variants = [label.partition(",")[1:] for label in labels(comparison.cells)]
    colours: dict[str, str] = {}
    dashed: set[str] = set()
    for configuration, variant in zip(comparison.cells, variants, strict=True):
        lines = {run: run + "".join(variant) for run in RUN_COLOURS}
        colours |= {line: RUN_COLOURS[run] for run, line in lines.items()}
        if variant != variants[0]:
            dashed.update(lines.values())
        for name in views.keys() & configuration.figures.keys():
            metric = configuration.figures[name]
            views[name].setdefault(lines["BASE"], []).append((configuration.k, metric.base))
            views[name].setdefault(lines["NEW"], []).append((configuration.k, metric.new))
    return Curves(
        heading="Latency by write quorum",
        caption="The table above shows which of these differences are larger than the noise.",
        views=views,
        x_label="k",
        colours=colours,
        dashed=sorted(dashed),
    )


# --------------------------------------------------------------------------------------------------
# The table of a comparison, its caption and its notes.

WIDE_PERCENT = 999.0
TONES: Mapping[str, Tone] = {
    **dict.fromkeys(WORSE, "bad"),
    **dict.fromkeys(BETTER, "good"),
    "unclear": "doubtful",
    "unknown": "absent",
}


def columns(comparison: Comparison) -> list[Column]:
    """Return a row for each metric of each configuration."""
    rows = list(_rows(comparison))
    if not rows:
        return []
    row_labels, metrics, base, new, changes, intervals, floors, verdicts = map(
        list, zip(*rows, strict=True)
    )
    return [
        words("quorum", row_labels, is_key=True),
        words("metric", metrics),
        Column("BASE", base, rank=2),
        Column("NEW", new, rank=2),
        Column("change", changes),
        Column("95% CI", intervals),
        Column("noise floor", floors, rank=1),
        words("verdict", verdicts, tones=TONES),
    ]


def caption(comparison: Comparison, noun: str = "request") -> str:
    has_shapes = any(name in SHAPES for _, name, _ in comparison.figures())
    return (
        f"Latencies are in ms and throughput is in {plural(noun)}/s. Each value is the geometric "
        "mean over trials. "
        + "The spread is (p90 - p10) / p50. "
        * has_shapes
        + "The change is relative to BASE. The noise floor is the range within which identical "
        "runs differ. A change counts only if it is beyond the noise floor."
    )


def notes(comparison: Comparison) -> list[str]:
    """Return why verdicts are unknown, and which configurations only one run has."""
    alone = {"BASE": comparison.only_in_base, "NEW": comparison.only_in_new}
    keys = [*(configuration.key for configuration in comparison.cells), *comparison.only_in_base]
    keys += comparison.only_in_new
    has_few_trials = any(
        min(configuration.trials) == TRIALS_NEEDED for configuration in comparison.cells
    )
    advice = (
        f"With only {TRIALS_NEEDED} trials, even a large difference can be noise. Repeat the "
        "sweeps with `--trials 5`."
    )
    return [
        *[advice] * has_few_trials,
        *_unknown(comparison),
        *_one_sided_requests(comparison),
        *(
            f"Only {run} measured {listed(configurations, among=keys)}."
            for run, configurations in alone.items()
            if configurations
        ),
        *comparison.notes,
    ]


def _rows(comparison: Comparison) -> Iterator[tuple[str, ...]]:
    means = [metric for _, name, metric in comparison.figures() if name == "mean"]
    decimals = latency_decimals(value for mean in means for value in (mean.base, mean.new))
    for configuration, label in zip(comparison.cells, labels(comparison.cells), strict=True):
        for name, metric in configuration.figures.items():
            places = {RATE: 1, **dict.fromkeys(SHAPES, 2)}.get(name, decimals)
            yield (
                label,
                metric_name(name),
                fixed(metric.base, places),
                fixed(metric.new, places),
                *_change(metric),
                metric.verdict,
            )


def _change(metric: MetricChange) -> tuple[str, str, str]:
    if metric.change_percent is None or metric.floor_percent is None:
        return ABSENT, ABSENT, ABSENT
    low, estimate, high = metric.change_percent
    lowest, highest = both_ways(metric.floor_percent)
    return percent(estimate), _span(low, high), _span(lowest, highest)


def _span(low: float, high: float) -> str:
    """Return "+10.9 to +23.7%"."""
    return f"{_end(low).rstrip('%')} to {_end(high)}"


def _end(value: float) -> str:
    return percent(value) if value <= WIDE_PERCENT else f">{percent(WIDE_PERCENT)}"


def _one_sided_requests(comparison: Comparison) -> Iterator[str]:
    """Yield a sentence on the request names that have a valid latency in only one run."""
    means = [
        (name, metrics["mean"])
        for configuration in comparison.cells
        for name, metrics in configuration.requests.items()
    ]
    in_base = {name for name, mean in means if mean.base is not None}
    in_new = {name for name, mean in means if mean.new is not None}
    for run, names in (("BASE", in_base - in_new), ("NEW", in_new - in_base)):
        shown = [literal(shortened(name)) for name in sorted(names)[:NAMES_IN_NOTE]]
        if rest := len(names) - len(shown):
            shown.append(count(rest, "other name"))
        if shown:
            yield f"Only {run} has a valid latency for {series(shown)}."


def _unknown(comparison: Comparison) -> list[str]:
    """Return a sentence for each reason why metrics could not be compared."""
    affected: dict[tuple[str, str], list[ConfigurationComparison]] = {}
    for configuration in comparison.cells:
        names_by_reason: dict[str, list[str]] = {}
        for name, metric in configuration.figures.items():
            if metric.reason:
                names_by_reason.setdefault(metric.reason, []).append(metric_name(name))
        for reason, names in names_by_reason.items():
            metrics = "the metrics" if len(names) == len(configuration.figures) else series(names)
            affected.setdefault((metrics, reason), []).append(configuration)
    return [
        f"At {listed(configurations, among=comparison.cells)}, {metrics} cannot be compared, "
        f"because {reason}."
        for (metrics, reason), configurations in affected.items()
    ]


# --------------------------------------------------------------------------------------------------
# The chart of a comparison: each metric's change with its interval, over its noise floor.

# With more configurations than this there is no room for numbers beside the points.
MANY_CONFIGURATIONS = 12
# An axis reaches to this multiple of the largest estimate or floor. If that is an outlier, so more
# than OUTLIER_RATIO times the median, the axis is shorter, and an arrow at its end shows that.
AXIS_REACH = 1.9
OUTLIER_RATIO = 5.0
# The two ticks beside zero are at most at this share of the reach.
FARTHEST_TICK = 0.75
# No metric can fall by more.
LOWEST_PERCENT = -100.0


def draw_changes(comparison: Comparison, new: Run) -> Figure:
    """Return the chart, with a panel for each metric and a row for each configuration."""
    overall = [replace(configuration, requests={}) for configuration in comparison.cells]
    finding, _ = headline(overall, comparison.margin_percent)
    with report_charts.style():
        figure = report_charts.new_figure(
            f"Over all requests: {finding}" if overall != comparison.cells else finding,
            "Each dot is the change from BASE to NEW in percent, with its 95% confidence interval. "
            "Gray bands show the noise floor. Orange is worse, blue is better, and a hollow dot "
            "is unclear.",
            _footnote(comparison, new),
        )
        if not comparison.cells:
            figure.text(
                0.5, 0.5, "The runs have no configuration in common.", ha="center", color=GREY
            )
            return figure
        names = [name for name in FIGURES if any(name in c.figures for c in comparison.cells)]
        row_labels = labels(comparison.cells)
        left = 0.035 + 0.0105 * max(map(len, row_labels))
        grid = figure.add_gridspec(
            1, len(names), left=left, right=0.98, top=0.8, bottom=0.22, wspace=0.12
        )
        limits = _reach([change for _, _, change in comparison.figures()])
        for column, name in enumerate(names):
            axes = figure.add_subplot(grid[column])
            axes.set_xlim(*limits)
            _draw_panel(axes, comparison.cells, name)
            axes.set_yticks(range(len(row_labels)), row_labels if column == 0 else [])
            axes.tick_params(axis="y", length=0, pad=9)
            axes.tick_params(axis="x", labelsize=10)
    return figure


def _footnote(comparison: Comparison, new: Run) -> str:
    runs = (
        ("BASE", comparison.base, comparison.base_label),
        ("NEW", comparison.new, comparison.new_label),
    )
    names = [f"{run} is {name}{f' ({label})' * bool(label)}." for run, name, label in runs]
    differences = [f"The runs differ in {difference}." for difference in comparison.differences]
    return "\n".join([" ".join([*names, *differences]), wording.footnote(new)])


def _draw_panel(axes: Axes, configurations: Sequence[ConfigurationComparison], name: str) -> None:
    metrics = [configuration.figures.get(name, MetricChange()) for configuration in configurations]
    axes.set_title(metric_name(name), size=12, color=INK)
    axes.set_ylim(len(configurations) - 0.4, -0.6)
    axes.grid(visible=False)
    axes.spines["left"].set_visible(False)
    axes.axvline(0, color=GREY, lw=0.8)
    left, right = axes.get_xlim()
    axes.set_xticks([tick for tick in _ticks(right) if tick >= FARTHEST_TICK * left])
    axes.xaxis.set_major_formatter(lambda value, _: "+" * int(value > 0) + exact(value))
    for row, metric in enumerate(metrics):
        change, floor_percent = metric.change_percent, metric.floor_percent
        if change is None or floor_percent is None:
            _mark_unknown(axes, row, size=11 if len(configurations) <= MANY_CONFIGURATIONS else 8)
            continue
        _draw_change(axes, row, change, floor_percent, metric.verdict)
        if len(configurations) <= MANY_CONFIGURATIONS:
            _label(axes, row, change[1], metric.verdict)


def _reach(metrics: Sequence[MetricChange]) -> tuple[float, float]:
    """Return the limits of all panels, so that equal changes are equally far from zero."""
    sizes = [
        max(abs(metric.change_percent[1]), metric.floor_percent)
        for metric in metrics
        if metric.change_percent is not None and metric.floor_percent is not None
    ]
    typical = statistics.median(sizes) if sizes else 1.0
    reach = AXIS_REACH * min(max(sizes, default=typical), OUTLIER_RATIO * typical)
    return max(-reach, LOWEST_PERCENT), reach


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
    margin = 0.25 * (right - left)  # half the width of a label in the narrowest panel
    axes.annotate(
        percent(estimate),
        (min(max(estimate, left + margin), right - margin), row),
        xytext=(0, 7),
        textcoords="offset points",
        ha="center",
        size=9,
        color=_colour(verdict),
        weight="bold" if verdict in WORSE + BETTER else "normal",
        # Hides the zero line behind the number.
        bbox={"facecolor": "white", "edgecolor": "none", "pad": 0.6},
    )


def _colour(verdict: ChangeVerdict) -> str:
    return VERMILLION if verdict in WORSE else BLUE if verdict in BETTER else INK


# --------------------------------------------------------------------------------------------------
# The latency distributions of both runs, in one panel per configuration.
#
# They are drawn, not tested: a distance of whole distributions, such as Kolmogorov and Smirnov's,
# is blind to the tail, where a hundredth of all requests can wait ten times as long.

SPECTRA_TITLE = "Latency distributions"
MOST_PANELS, PANELS_PER_ROW = 12, 4
TICK_PERCENTS = (0, 50, 90, 99, 99.9, 99.99, 99.999)


def draw_spectra(comparison: Comparison, base: Run, new: Run) -> Figure:
    """Return the chart of the configurations that both runs have, at most `MOST_PANELS`."""
    names = labels(comparison.cells)
    runs = [trials_by_configuration(run) for run in (base, new)]
    panels = [
        (name, [_curve(trials[configuration.key]) for trials in runs])
        for name, configuration in zip(names, comparison.cells, strict=True)
    ]
    drawn = [(name, curves) for name, curves in panels if all(len(x) for x, _ in curves)]
    shown = drawn[:MOST_PANELS]
    left_out = f" Only the first {MOST_PANELS} of {len(drawn)} configurations are shown."
    with report_charts.style():
        figure = report_charts.new_figure(
            SPECTRA_TITLE,
            "Latency in ms by percentile, over all trials. BASE is gray, and NEW is purple."
            + left_out * (len(drawn) > len(shown)),
            _footnote(comparison, new),
        )
        if not shown:
            figure.text(0.5, 0.5, "There are too few samples.", ha="center", color=GREY)
            return figure
        figure.supxlabel("percentile", y=0.125, size=12)
        rows = math.ceil(len(shown) / PANELS_PER_ROW)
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
    for (share, latency_ms), colour in zip(curves, RUN_COLOURS.values(), strict=True):
        axes.plot(1 / (1 - share), latency_ms, lw=1.8, color=colour)
    furthest = max(share[-1] for share, _ in curves)
    axes.set_xlim(1, 1 / (1 - furthest))
    axes.set_ylim(0, 1.05 * max(latency_ms[-1] for _, latency_ms in curves))
    report_charts.set_percent_axis(axes, furthest, TICK_PERCENTS)
    axes.yaxis.set_major_locator(MaxNLocator(4))
    axes.tick_params(labelsize=9)
