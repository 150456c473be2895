"""The page of a comparison, with its charts."""

import math
import statistics
from collections.abc import Iterator, Mapping, Sequence
from textwrap import fill
from typing import TYPE_CHECKING

import numpy as np

from orchestration.analysis import stats
from orchestration.analysis.changes import LEAST_PERCENT, TRIALS_NEEDED, both_ways
from orchestration.analysis.stats import STATISTICS
from orchestration.decide.compare.metrics import metric_name
from orchestration.decide.compare.results import (
    BETTER,
    MORE_TRIALS,
    WORSE,
    Comparison,
    MetricChange,
    Row,
    how_to_confirm,
    matched_trials,
    most_important_change,
    percent,
)
from orchestration.latency.records.run import Run, TrialRow, response_histogram
from orchestration.latency.results import wording
from orchestration.latency.results.chart_marks import explain_marks
from orchestration.latency.results.figure import Figure as Latency
from orchestration.latency.results.marks import BUSY_MACHINE, cautions, origin_notes
from orchestration.latency.results.validity import RATE
from orchestration.latency.results.wording import labels, listed
from orchestration.report import charts as report_charts
from orchestration.report.chart_frame import add_note, explain, frame
from orchestration.report.charts import BLUE, GREY, INK, INTERVAL_LABEL, PALE, VERMILLION
from orchestration.report.document import (
    Caution,
    Chart,
    Column,
    Curves,
    Document,
    Point,
    Prose,
    Result,
    Table,
    Terms,
    Tone,
    words,
)
from orchestration.report.markup import literal, plain
from orchestration.report.names import short_names
from orchestration.report.sections import PERCENTILES, name_column
from orchestration.text import ABSENT, fixed, latency_decimals, series

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure


NAME = "comparison"
SPECTRA = "percentile_spectra"
NAMES_IN_WARNING = 5
WIDE_PERCENT = 999.0
# Neither is blue or vermillion, which stand for better and worse on the same page.
RUN_COLOURS = {"BASE": GREY, "NEW": "#8A2496"}
# A table has this in place of the verdict `unknown`, if only a second trial is missing.
UNCONFIRMED = "unconfirmed"
TONES: Mapping[str, Tone] = {
    **dict.fromkeys(WORSE, "bad"),
    **dict.fromkeys(BETTER, "good"),
    "unclear": "doubtful",
    UNCONFIRMED: "doubtful",
    "unknown": "absent",
}
METHOD = (
    "A latency is that of all requests in all trials. The spread is (p90 - p10) / p50. A change is "
    "confirmed only beyond the noise floor, the range within which identical runs differ. A "
    "smaller change is unclear if it is statistically significant, or if it is a large increase. "
    "Single requests always use the assumed floor. With one trial, a change is unconfirmed, "
    "because it has neither a confidence interval nor a noise floor."
)


def document(comparison: Comparison, base: Run, new: Run) -> Document:
    rows = comparison.rows
    main = _main_rows(comparison)
    runs = {"BASE": base, "NEW": new}
    footnote = "\n".join(f"{name}: {wording.footnote(run)}" for name, run in runs.items())
    caption = _caption(base, new)
    changed = [row for row in rows if row.metric.verdict in WORSE + BETTER]
    return Document(
        name=NAME,
        sentence=comparison.sentence,
        results=[
            Result("BASE", literal(f"{comparison.base} {comparison.base_label}".strip())),
            Result("NEW", literal(f"{comparison.new} {comparison.new_label}".strip())),
        ],
        chart=Chart(
            name=NAME,
            shows="The main changes, with any confidence intervals and noise floors",
            draw=lambda: draw_changes(
                main, _short_requests(rows), plain(comparison.sentence), caption
            ),
            is_empty=not any(_is_drawn(row.metric) for row in main),
        ),
        table=Table(columns=_columns(main), look="named"),
        warnings=[*_warnings(comparison, runs)],
        blocks=[
            _full_table("Confirmed changes", changed),
            _curves(comparison),
            Chart(
                heading=SPECTRA_TITLE,
                name=SPECTRA,
                shows="Latency percentiles of both runs, in one panel per configuration",
                draw=lambda: draw_spectra(comparison, base, new, caption),
                is_empty=not comparison.configurations,
            ),
        ],
        details=[
            _full_table("All metrics", rows),
            Prose(heading="Method", paragraphs=[METHOD]),
            Terms(
                heading="Conditions",
                terms={
                    name: literal(wording.footnote(run).replace("\n", " "))
                    for name, run in runs.items()
                },
            ),
        ],
        footnote=footnote,
    )


def _caption(base: Run, new: Run) -> list[str]:
    """Return the conditions that both runs share, or else a line for each."""
    if wording.caption(base) == wording.caption(new):
        return wording.caption(base)
    return [
        f"{name}: {wording.cluster(run)} ({run.manifest.ack}), "
        f"{wording.load(run.rows[0], wording.request_noun(run.manifest))}."
        for name, run in {"BASE": base, "NEW": new}.items()
        if run.rows
    ]


def _main_rows(comparison: Comparison) -> list[Row]:
    """Return the mean of each configuration, and its largest confirmed and unconfirmed change."""
    rows = comparison.rows
    changes = [
        most_important_change(row for row in rows if row.key == configuration.key)
        for configuration in comparison.configurations
    ]
    increases = comparison.unconfirmed_increases
    changes += [
        max(large, key=lambda row: abs(row.metric.estimate))
        for configuration in comparison.configurations
        if (large := [row for row in increases if row.key == configuration.key])
    ]
    return [row for row in rows if row.is_overall_mean or row in changes]


def _columns(rows: Sequence[Row]) -> list[Column]:
    metrics = [row.metric for row in rows]
    return [
        name_column("metric", [*map(_name, rows)]),
        *(Column(side, [_value(row, side) for row in rows], rank=1) for side in RUN_COLOURS),
        Column("change", [percent(m.estimate) if m.has_estimate else ABSENT for m in metrics]),
        words("verdict", [*map(_verdict, metrics)], tones=TONES),
    ]


def _verdict(metric: MetricChange) -> str:
    return UNCONFIRMED if metric.lacks_trials else metric.verdict


def _full_table(heading: str, rows: Sequence[Row]) -> Table:
    floors = [row.metric.floor_percent for row in rows]
    reasons = [row.metric.reason for row in rows]
    columns = [
        *_columns(rows),
        Column("95% CI", [_span(row.metric.change_percent) for row in rows]),
        Column("noise floor", [_span(both_ways(floor) if floor else None) for floor in floors]),
    ]
    if any(reasons):
        columns.append(words("reason", reasons))
    return Table(heading=heading, columns=columns, look="named")


def _name(row: Row) -> str:
    name = f"{row.quorum}: {metric_name(row.name)}"
    if row.request:
        name += f" of {row.request}"
    return name


def _short_requests(rows: Sequence[Row]) -> dict[str, str]:
    return short_names(row.request for row in rows)


def _value(row: Row, side: str) -> str:
    if figure := _figure(row, side):
        return f"{figure.text(latency_decimals([figure.value]))} ms"
    value = row.metric.base if side == "BASE" else row.metric.new
    return f"{fixed(value, 1)}/s" if value and row.name == RATE else fixed(value, 2)


def _figure(row: Row, side: str) -> Latency | None:
    return row.metric.base_figure if side == "BASE" else row.metric.new_figure


def _doubtful(row: Row, side: str) -> Latency | None:
    figure = _figure(row, side)
    return figure if figure and figure.mark else None


def _span(ends: Sequence[float] | None) -> str:
    """Return "+10.9% to +23.7%"."""
    if not ends:
        return ABSENT
    return f"{_capped_percent(ends[0])} to {_capped_percent(ends[-1])}"


def _capped_percent(change: float) -> str:
    if change > WIDE_PERCENT:
        return f">{percent(WIDE_PERCENT)}"
    return percent(change)


def _warnings(comparison: Comparison, runs: Mapping[str, Run]) -> Iterator[Caution]:
    increases = comparison.unconfirmed_increases
    unknown = [row for row in comparison.rows if row.metric.reason or row in increases]
    doubtful = {side: [_doubtful(row, side) for row in unknown] for side in runs}
    valid = [
        configuration.key
        for configuration in comparison.configurations
        if not configuration.figures["mean"].reason
    ]
    short = _short_requests(comparison.rows)
    places = []
    for name, values in doubtful.items():
        for row, value in zip(unknown, values, strict=True):
            place = f"{name} at {row.quorum}"
            if row.key in valid:
                place += f" ({literal(short[row.request]) or row.name})"
            places.append((place, value))
    marked = cautions(places, runs["NEW"].manifest.engine)
    if not marked and any(_doubtful(row, side) for row in _main_rows(comparison) for side in runs):
        marked = [BUSY_MACHINE]
    yield from marked
    yield from origin_notes(_figure(row, side) for row in comparison.rows for side in runs)
    yield from map(Caution, comparison.warnings)
    shared = [configuration.key for configuration in comparison.configurations]
    keys = [*shared, *comparison.only_in_base, *comparison.only_in_new]
    if comparison.differences:
        yield Caution(f"The runs differ in {'; '.join(comparison.differences)}.")
    for run, alone in (("BASE", comparison.only_in_base), ("NEW", comparison.only_in_new)):
        if alone:
            yield Caution(f"Only {run} measured {listed(alone, among=keys)}.")
    unexplained = [
        row
        for row, *marks in zip(unknown, *doubtful.values(), strict=True)
        if row.metric.reason and row.name in STATISTICS
        if not (row.request or any(marks) or row.metric.lacks_trials)
    ]
    yield from _single_trials(comparison)
    for reason in dict.fromkeys(row.metric.reason for row in unexplained):
        affected = [row.key for row in unexplained if row.metric.reason == reason]
        yield Caution(f"{listed(affected, among=shared)}: {reason}.")
    if any(
        min(configuration.trials) == TRIALS_NEEDED for configuration in comparison.configurations
    ):
        yield Caution(
            f"With {TRIALS_NEEDED} trials, the noise floor is wide.", f"Try {MORE_TRIALS}."
        )
    yield from _one_sided_requests(
        [row for row in unknown if row.metric.reason and row.request and row.key in valid], short
    )
    yield from (Caution(note, mark="Note:") for note in comparison.notes)


def _single_trials(comparison: Comparison) -> Iterator[Caution]:
    configurations = comparison.configurations
    if all(configuration.figures["mean"].lacks_trials for configuration in configurations):
        return  # the headline says so
    if single := [each.key for each in configurations if each.has_single_trial]:
        places = listed(single, among=[each.key for each in configurations])
        yield Caution(f"{places}: one trial cannot confirm a change.", how_to_confirm(comparison))


def _one_sided_requests(requests: Sequence[Row], short: Mapping[str, str]) -> Iterator[Caution]:
    for run, names in (
        (
            "BASE",
            sorted({row.request for row in requests if row.metric.base and not row.metric.new}),
        ),
        (
            "NEW",
            sorted({row.request for row in requests if row.metric.new and not row.metric.base}),
        ),
    ):
        shown = [literal(short[name]) for name in names[:NAMES_IN_WARNING]]
        if len(names) > len(shown):
            shown.append("others")
        if shown:
            yield Caution(f"Only {run} has a valid latency for {series(shown)}.")


def _curves(comparison: Comparison) -> Curves:
    views: dict[str, dict[str, list[Point]]] = {name: {} for name in ("mean", *PERCENTILES)}
    # What distinguishes configurations besides k, such as ", fsync".
    variants = [label.partition(",")[1:] for label in labels(comparison.configurations)]
    colours: dict[str, str] = {}
    dashed: set[str] = set()
    for configuration, variant in zip(comparison.configurations, variants, strict=True):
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
        caption="Only valid latencies are drawn.",
        views=views,
        x_label="k",
        colours=colours,
        dashed=sorted(dashed),
    )


# --------------------------------------------------------------------------------------------------
# The chart of a comparison: each metric's change with its interval, over its noise floor.

# An axis reaches to this multiple of the largest estimate or floor. If that is an outlier, so more
# than OUTLIER_RATIO times the median, the axis is shorter, and an arrow at its end shows that.
AXIS_REACH = 1.9
OUTLIER_RATIO = 5.0
# No metric can fall by more.
LOWEST_PERCENT = -100.0
ROW_INCHES = 0.42
LABEL_CHARACTERS = 22


def draw_changes(
    rows: Sequence[Row], short: Mapping[str, str], finding: str, caption: Sequence[str]
) -> Figure:
    with report_charts.style():
        figure = report_charts.new_figure(ROW_INCHES * (len(rows) + 2))
        axes = figure.subplots()
        axes.set(xlim=_reach([row.metric for row in rows]), xlabel="Change in NEW (%)")
        axes.set_yticks(range(len(rows)), [_label(row, short) for row in rows], size=11)
        axes.set_ylim(len(rows) - 0.4, -0.6)
        axes.grid(visible=False)
        axes.axvline(0, color=GREY, lw=0.8)
        for position, row in enumerate(rows):
            _draw_change(axes, position, row.metric)
        explain_marks(axes, [], finding)
        frame(figure, title="Changes from BASE to NEW", finding=finding, caption=caption)
    return figure


def _label(row: Row, short: Mapping[str, str]) -> str:
    if not row.request:
        return fill(_name(row), LABEL_CHARACTERS)
    return f"{row.quorum}: {metric_name(row.name)} of\n{short[row.request]}"


def _is_drawn(metric: MetricChange) -> bool:
    return metric.change_percent is not None or metric.lacks_trials


def _reach(metrics: Sequence[MetricChange]) -> tuple[float, float]:
    sizes = [
        max(abs(metric.estimate), metric.floor_percent or LEAST_PERCENT)
        for metric in metrics
        if _is_drawn(metric)
    ]
    typical = statistics.median(sizes) if sizes else 1.0
    reach = AXIS_REACH * min(max(sizes, default=typical), OUTLIER_RATIO * typical)
    return max(-reach, LOWEST_PERCENT), reach


def _draw_change(axes: Axes, row: int, metric: MetricChange) -> None:
    if metric.lacks_trials:
        _draw_unconfirmed(axes, row, metric.estimate)
        return
    if metric.change_percent is None or metric.floor_percent is None:
        axes.text(0, row, f" {metric.verdict}", va="center", color=GREY, style="italic")
        return
    low, estimate, high = metric.change_percent
    floor = both_ways(metric.floor_percent)
    axes.fill_between(floor, row - 0.3, row + 0.3, color=PALE, lw=0, label="noise floor")
    colour, meaning = _look_of(metric)
    left, right = axes.get_xlim()
    bar = [min(max(end, left), right) for end in (low, high)]
    axes.plot(bar, [row, row], color=colour, lw=2, solid_capstyle="butt")
    explain(axes, INTERVAL_LABEL, color=GREY, lw=2)
    for limit, marker, is_past in ((left, "<", low < left), (right, ">", high > right)):
        if is_past:
            axes.plot([limit], [row], marker, ms=6, color=colour, clip_on=False)
            explain(axes, "beyond the scale", marker=marker, ls="", color=GREY)
    inside = "white" if metric.verdict == "unclear" else colour
    axes.plot([estimate], [row], "o", ms=8, color=colour, mfc=inside, label=meaning)


def _draw_unconfirmed(axes: Axes, row: int, estimate: float) -> None:
    left, right = axes.get_xlim()
    if left <= estimate <= right:
        label = "hollow: unconfirmed (one trial)"
        axes.plot([estimate], [row], "D", ms=7, color=INK, mfc="white", label=label)
        return
    limit, marker = (left, "<") if estimate < left else (right, ">")
    axes.plot([limit], [row], marker, ms=6, color=INK, clip_on=False)
    explain(axes, "beyond the scale", marker=marker, ls="", color=GREY)


def _look_of(metric: MetricChange) -> tuple[str, str]:
    """Return the color of a change, and its meaning."""
    if metric.verdict in WORSE:
        return VERMILLION, "worse"
    if metric.verdict in BETTER:
        return BLUE, "better"
    return INK, "hollow: unclear" if metric.verdict == "unclear" else metric.verdict


# --------------------------------------------------------------------------------------------------
# The latency distributions of both runs, in one panel per configuration.
#
# They are drawn, not tested: a distance of whole distributions, such as Kolmogorov and Smirnov's,
# is blind to the tail, where a hundredth of all requests can wait ten times as long.

SPECTRA_TITLE = "Latency by percentile in both runs"
MOST_PANELS, PANELS_PER_ROW = 12, 3
PANEL_INCHES = 1.7
TICK_PERCENTS = (0, 90, 99, 99.9, 99.999)


def draw_spectra(comparison: Comparison, base: Run, new: Run, caption: Sequence[str]) -> Figure:
    """Return the chart of the configurations that both runs have, at most `MOST_PANELS`."""
    names = labels(comparison.configurations)
    runs = [matched_trials(base, new), matched_trials(new, base)]
    panels = [
        (name, [_curve(trials[configuration.key]) for trials in runs])
        for name, configuration in zip(names, comparison.configurations, strict=True)
    ]
    drawn = [(name, curves) for name, curves in panels if all(len(x) for x, _ in curves)]
    shown = drawn[:MOST_PANELS]
    omitted = [name for name, _ in panels if name not in dict(shown)]
    rows = max(1, math.ceil(len(shown) / PANELS_PER_ROW))
    columns = max(1, math.ceil(len(shown) / rows))
    with report_charts.style():
        figure = report_charts.new_figure(max(report_charts.PLOT_INCHES, PANEL_INCHES * rows))
        grid = figure.subplots(rows, columns, squeeze=False)
        for axes, (name, curves) in zip(grid.flat, shown, strict=False):
            _draw_spectra_panel(axes, name, curves)
            axes.set_xlabel("Percentile", size=9)
        for axes in grid.flat[len(shown) :]:
            axes.set_axis_off()
        for axes in grid[:, 0]:
            axes.set_ylabel("Latency (ms)", size=9)
        if omitted:
            add_note(grid[0, 0], f"Omitted for lack of samples or room: {'; '.join(omitted)}.")
        finding = plain(comparison.sentence)
        explain_marks(grid[0, 0], [], finding)
        frame(figure, title=SPECTRA_TITLE, finding=finding, caption=caption)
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

    axes.set_title(name, size=10)
    for (share, latency_ms), (side, colour) in zip(curves, RUN_COLOURS.items(), strict=True):
        axes.plot(1 / (1 - share), latency_ms, lw=1.8, color=colour, label=side)
    furthest = max(share[-1] for share, _ in curves)
    axes.set_ylim(0, 1.05 * max(latency_ms[-1] for _, latency_ms in curves))
    report_charts.set_percent_axis(axes, furthest, TICK_PERCENTS)
    axes.yaxis.set_major_locator(MaxNLocator(4))
    axes.tick_params(labelsize=9)
