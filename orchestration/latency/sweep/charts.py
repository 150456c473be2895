"""The charts of a sweep: latency against the write quorum, by request name, and its percentiles."""

import textwrap
from collections.abc import Collection, Sequence
from itertools import chain, pairwise, product
from typing import TYPE_CHECKING, NamedTuple

import numpy as np

from orchestration.analysis.guarantees import majority_quorum
from orchestration.analysis.stats import STATISTICS
from orchestration.config.limits import format_quorums
from orchestration.latency.records.run import Run, TrialRow
from orchestration.latency.results import chart_marks, wording
from orchestration.latency.results.configurations import Configuration, measured_ms, response_times
from orchestration.latency.results.figure import Figure as Measured
from orchestration.latency.results.figure import text_of
from orchestration.latency.results.ranking import names_by_cost
from orchestration.latency.results.validity import model_of
from orchestration.latency.sweep import derived
from orchestration.latency.sweep.costs import leading_statistic, same_except_k
from orchestration.latency.sweep.headline import finding_of, page_decimals
from orchestration.latency.sweep.protection import guarantees_in
from orchestration.latency.sweep.requests import decimals_of
from orchestration.latency.sweep.results import Summary
from orchestration.latency.sweep.tables import samples_noun, zone_waited_for
from orchestration.report import charts as report_charts
from orchestration.report.chart_frame import add_note, explain, frame
from orchestration.report.chart_labels import Label, label_line_ends, label_points
from orchestration.report.charts import (
    BLUE,
    GREEN,
    GREY,
    INK,
    INTERVAL_LABEL,
    MANY_KS,
    PREDICTED,
    PREDICTED_LABEL,
    PURPLE,
    TICK_PERCENTS,
    VERMILLION,
)
from orchestration.report.markup import plain
from orchestration.report.names import short_names
from orchestration.text import count, exact, plural, series, shortened, span

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

# --------------------------------------------------------------------------------------------------
# The main chart: latency against the write quorum, with the prediction.


class Series(NamedTuple):
    """A statistic in the chart. Only a main one has its values and its prediction."""

    name: str
    label: str
    colour: str
    marker: str
    is_main: bool = False


MEAN = Series("mean", "mean", BLUE, "o", is_main=True)
P99 = Series("p99", "p99", VERMILLION, "s")
CATCH_UP = Series("catch-up", "mean", GREEN, "o", is_main=True)
MEDIAN = Series("p50", "median", GREY, "o")
P95 = Series("p95", "p95", PURPLE, "D")
LINE_AND_MARKER_SIZES = {MEAN: (2.8, 8), CATCH_UP: (1.6, 5)}
# The chart of the catch-up time is below that of the latency.
HEIGHT_RATIOS = (3, 1)
TALL_PLOT_INCHES = 4.8
# The axis is logarithmic if the largest value is more than this many times the largest mean.
LOG_RATIO = 20.0
# The width of a character in a label.
CHARACTER_INCHES = 0.1
LONGEST_NAME = 24
NAME_LINES = 4


def draw_quorums(run: Run, summary: Summary, finding: str = "") -> Figure:
    configurations = summary.configurations
    finding = finding or plain(finding_of(summary.outcome))
    catch_ups = [each.catch_up_ms for each in configurations if each.catch_up_ms]
    has_catch_up = any(shown.value for shown in catch_ups)
    statistics = _statistics(run, summary)
    rows = [statistics, (CATCH_UP,)] if has_catch_up else [statistics]
    panels = _panels(configurations) or [("", [])]
    with report_charts.style():
        figure = report_charts.new_figure(
            TALL_PLOT_INCHES if has_catch_up else report_charts.PLOT_INCHES
        )
        grid = figure.subplots(
            len(rows),
            len(panels),
            sharey="row",
            squeeze=False,
            height_ratios=HEIGHT_RATIOS[: len(rows)],
        )
        _set_scale(grid[0, 0], configurations)
        explain(grid[0, 0], "mean", color=BLUE, marker=MEAN.marker, lw=2.4)
        if has_catch_up:
            _set_catch_up_axis(grid[1, 0], catch_ups)
        for axes, (panel_title, _) in zip(grid[0], panels, strict=True):
            axes.set_title(panel_title)
        values: list[tuple[Axes, list[Label]]] = []
        for row_axes, row_series in zip(grid, rows, strict=True):
            ends = []
            for axes, (_, group) in zip(row_axes, panels, strict=True):
                _set_ks(axes, run, is_narrow=len(panels) > 1)
                _shade_zone(axes, run)
                axes.label_outer()
                lines = [_draw_series(axes, group, each, configurations) for each in row_series]
                values.append((axes, lines[-1]))
                ends = [_end_of(*pair) for pair in zip(row_series, lines, strict=True) if pair[1]]
            if row_series is statistics:
                label_line_ends(row_axes[-1], ends)
        figure.align_ylabels()
        drawn = [
            shown
            for configuration, each in product(configurations, chain(*rows))
            if (shown := _measured(configuration, each))
        ]
        chart_marks.explain_marks(grid[0, 0], drawn, finding)
        _add_notes(grid[0, 0], run, configurations)
        title = f"{_subject(run, configurations)} latency by write quorum"
        frame(figure, title=title, finding=finding, caption=derived.caption(run))
        for axes, labels in values:
            label_points(axes, labels)
    return figure


def _statistics(run: Run, summary: Summary) -> tuple[Series, ...]:
    """Return what the upper chart has, with the mean last, so that it is drawn on top."""
    if run.manifest.settings.workload == "seed":
        return MEDIAN, P95, P99, MEAN
    main = summary.outcome.sweep.main
    if main and leading_statistic(main) == MEDIAN.name:
        return MEDIAN, P99, MEAN
    return P99, MEAN


def _subject(run: Run, configurations: Sequence[Configuration]) -> str:
    """Return what the latencies are of: "Write", "Request"."""
    if run.manifest.custom:
        return wording.request_noun(run.manifest).capitalize()
    operation = configurations[0].operation if configurations else "write"
    return operation.replace("_", "-").capitalize()


def range_of(run: Run, configurations: Sequence[Configuration], statistic: str) -> str:
    """Return a finding for a chart that is not about the headline: the first and the last k."""
    measured = [pair for pair in wording.labeled(configurations) if statistic in pair[1].shown_ms]
    if not measured:
        return "No latency could be measured."
    last_ack = measured[-1][1].ack
    measured = [pair for pair in measured if pair[1].ack == last_ack]
    decimals = page_decimals(configurations)
    ends = (
        f"{each.shown_ms[statistic].text(decimals)} ms at {wording.as_seen(run.manifest, label)}"
        for label, each in (measured[0], measured[-1])
    )
    name = "median" if statistic == "p50" else statistic
    samples = samples_noun(run, configurations[:1])
    return f"The {name} latency of {samples} is {series(dict.fromkeys(ends))}."


def _add_notes(axes: Axes, run: Run, configurations: Sequence[Configuration]) -> None:
    if counts := sorted(each.headline_ok for each in configurations if "p99" in each.rough_ms):
        samples = span(map(exact, (counts[0], counts[-1])))
        add_note(axes, f"High percentiles are rough: {samples} samples.")
    lacking = [each for each in configurations if not _measured(each, MEAN)]
    _note_omitted(axes, _names(run, lacking, configurations), "too few requests succeeded")
    without_p99 = [each for each in configurations if not _measured(each, P99)]
    if len(lacking) < len(without_p99) < len(configurations):
        add_note(axes, f"{_names(run, without_p99, configurations)}: too few samples for p99.")
    if failed := sum(sum(each.errors.values()) for each in configurations):
        add_note(axes, f"Not included: {count(failed, 'failed request')}.")
    _note_run(axes, run)


def _note_run(axes: Axes, run: Run) -> None:
    """Say what every chart of the run lacks."""
    manifest = run.manifest
    if absent := max((len(row.parity.absent) for row in run.rows), default=0):
        followers = count(manifest.followers, wording.engine_of(manifest).follower_noun)
        add_note(axes, f"{absent} of {followers} stayed behind or could not be reached.")
    _note_omitted(axes, _ks(manifest.skipped_quorums), wording.why_skipped(manifest))
    if unfinished := wording.unfinished(run):
        add_note(axes, unfinished)
        measured = {row.k for row in run.rows}
        remaining = {*manifest.settings.quorums} - measured - {*manifest.skipped_quorums}
        _note_omitted(axes, _ks(remaining), "no trial ran")


def _names(run: Run, some: Collection[Configuration], among: Sequence[Configuration]) -> str:
    """Return "k=1, 2" or "k=1, fsync", or "" for no configuration."""
    if not some:
        return ""
    listed = wording.listed([each.key for each in some], among=[each.key for each in among])
    return wording.as_seen(run.manifest, listed)


def _ks(ks: Collection[int]) -> str:
    return f"k={format_quorums(ks)}" if ks else ""


def _note_omitted(axes: Axes, names: str, reason: str) -> None:
    if names:
        add_note(axes, f"{names} omitted: {reason}.")


def _set_catch_up_axis(axes: Axes, catch_ups: Sequence[Measured]) -> None:
    top = max(max(shown.ci95 or [shown.value]) for shown in catch_ups)
    axes.set(ylim=(0, 1.8 * top), ylabel="Time (ms)")
    axes.yaxis.set_major_formatter(lambda value, _: exact(value))
    title = "Mean catch-up time, from the acknowledgment until all followers have the write"
    axes.set_title(title, size=10, color=GREEN)


def _measured(configuration: Configuration, series: Series) -> Measured | None:
    if series is CATCH_UP:
        return configuration.catch_up_ms
    return measured_ms(configuration).get(series.name)


def _panels(configurations: Sequence[Configuration]) -> list[tuple[str, list[Configuration]]]:
    """Group configurations by ack (memory, fsync), with titles if there are several groups."""
    by_ack: dict[str, list[Configuration]] = {}
    for configuration in configurations:
        by_ack.setdefault(configuration.ack, []).append(configuration)
    titles = {"memory": "from memory", "fsync": "from disk"}
    return [
        (titles.get(ack, ack) if len(by_ack) > 1 else "", group) for ack, group in by_ack.items()
    ]


def _draw_series(
    axes: Axes, panel: Sequence[Configuration], drawn: Series, everything: Sequence[Configuration]
) -> list[Label]:
    """Draw a statistic at each k of a panel with its interval, and return its points."""
    points = [(each.k, shown) for each in panel if (shown := _measured(each, drawn))]
    top = axes.get_ylim()[1]
    decimals = page_decimals(everything)
    weight = "bold" if drawn is MEAN else "normal"
    labels = [
        Label(k, min(shown.value, top), shown.text(decimals), drawn.colour, weight)
        for k, shown in points
    ]
    width, size = LINE_AND_MARKER_SIZES.get(drawn, (1, 4))
    ks = [label.x for label in labels]
    axes.plot(ks, [label.y for label in labels], color=drawn.colour, lw=width, clip_on=False)
    if drawn.is_main:
        _draw_prediction(axes, panel, drawn)
    for label, (k, shown) in zip(labels, points, strict=True):
        marker = drawn.marker
        if shown.value > top:
            marker = "^"
            explain(axes, "above the scale", marker=marker, ls="", color=GREY)
        style = chart_marks.point_style(shown, drawn.colour)
        axes.plot(k, label.y, marker, ms=size, clip_on=False, **style)
        if shown.ci95:
            axes.plot([k, k], shown.ci95, color=drawn.colour, lw=1, marker="_", ms=size + 4)
            chart_marks.explain_error_bars(axes)
    return labels


def _end_of(drawn: Series, points: Sequence[Label]) -> Label:
    return points[-1]._replace(text=drawn.label)


def _characters_per_k(axes: Axes) -> int:
    """Return how many characters fit between two neighboring values of k."""
    left, right = axes.get_xlim()
    inches = axes.get_window_extent().width / axes.figure.dpi / (right - left)
    return int(inches / CHARACTER_INCHES)


def _set_scale(axes: Axes, configurations: Sequence[Configuration]) -> None:
    """Choose limits that leave room for labels, and a log axis where p99 dwarfs every mean."""
    # The latency of an overloaded cluster has no limit, and would flatten all other points.
    bounded = [
        configuration
        for configuration in configurations
        if configuration.status not in {"saturated", "invalid"}
    ]
    latencies = [
        measured_ms(configuration)
        for configuration in bounded or configurations
        if configuration.shown_ms
    ]
    means = [latency["mean"].value for latency in latencies if latency["mean"].value]
    tops = [
        max(shown.ci95 or [shown.value])
        for latency in latencies
        for name in STATISTICS
        if (shown := latency.get(name)) and shown.value
    ]
    top = max(tops, default=1.0)
    if means and top > LOG_RATIO * max(means):
        # These include the overloaded configurations, which may have a low median.
        values = (shown.value for each in configurations for shown in measured_ms(each).values())
        bottom = min(filter(None, values)) / 2
        axes.set(yscale="log", ylim=(bottom, top * 2), ylabel="Latency (ms, log scale)")
    else:
        axes.set(ylim=(0, 1.14 * top), ylabel="Latency (ms)")
    axes.yaxis.set_major_formatter(lambda value, _: exact(value))


def _draw_prediction(axes: Axes, configurations: Sequence[Configuration], drawn: Series) -> None:
    points = [
        (each.k, each.theory_catch_up_ms if drawn is CATCH_UP else each.theory_ms.mean)
        for each in configurations
    ]
    predicted = [(float(k), value) for k, value in points if value is not None]
    if not any(value for _, value in predicted):
        return
    if axes.get_yscale() == "log":
        predicted = [(k, value) for k, value in predicted if value]
    if len(predicted) == 1:  # a line through one point would not show
        ((k, value),) = predicted
        predicted = [(k - 0.3, value), (k + 0.3, value)]
    axes.plot(*zip(*predicted, strict=True), color=drawn.colour, **PREDICTED)
    explain(axes, f"mean {PREDICTED_LABEL}", color=BLUE, **PREDICTED)


def _set_ks(axes: Axes, run: Run, *, is_narrow: bool) -> None:
    """Label each k with its meaning, or with the zone that it waits for."""
    trials = {row.k: row for row in run.rows}
    ks = sorted(trials) or [0]
    followers = run.manifest.followers
    engine = wording.engine_of(run.manifest)
    axes.set_xlim(ks[0] - 0.5, ks[-1] + 0.4)
    axes.set_xticks(ks if _characters_per_k(axes) > 1 else ks[::2])
    label = f"Write quorum k ({plural(engine.follower_noun)} that must acknowledge)"
    if wording.hidden_quorum(run.manifest):
        axes.set(xlabel=label, xticklabels=["unknown"])
        return
    names = {majority_quorum(followers): "majority", followers: "all", 0: "async"}
    if engine.quorum_is_of == "client":
        names = {k: _client_settings(run, k) for k in ks}
    zones = {k: zone_waited_for(trial) for k, trial in trials.items()}
    if engine.axis == "size":
        label = "Write quorum k"
        names = {k: wording.members(run.manifest, k) for k in ks}
    elif any(zones.values()) and len(ks) <= MANY_KS:
        label = f"Write quorum k, and the zone of the last {engine.follower_noun} to acknowledge"
        names = zones | {0: "(none)"}
    axes.set_xlabel("Write quorum k" if is_narrow else label, labelpad=6)
    if len(ks) <= MANY_KS:
        _name_ticks(axes, {k: names[k] for k in ks if names.get(k)})


def _client_settings(run: Run, k: int) -> str:
    engine = wording.engine_of(run.manifest)
    acks = {row.ack or run.manifest.ack for row in run.rows}
    return " or ".join(sorted({engine.client_setting(k, ack) for ack in acks}))


def _name_ticks(axes: Axes, names: dict[int, str]) -> None:
    """Write a name below each k: wrapped at hyphens if it fits that way, and otherwise slanted."""
    gap = min((right - left for left, right in pairwise(names)), default=1)
    room = max(gap * _characters_per_k(axes), 1)
    short = {
        k: " ".join(shortened(word, LONGEST_NAME) for word in name.split(" "))
        for k, name in names.items()
    }
    wrapped = [textwrap.wrap(name, room, break_long_words=False) for name in short.values()]
    fits = all(
        len(lines) <= NAME_LINES and all(len(line) <= room for line in lines) for lines in wrapped
    )
    axes.xaxis.remove_overlapping_locs = False
    axes.tick_params(axis="x", which="minor", length=0, pad=21, labelsize=10, labelcolor=GREY)
    if fits:
        axes.set_xticks([*short], ["\n".join(lines) for lines in wrapped], minor=True)
    else:
        slant = {"rotation": 45, "ha": "right", "rotation_mode": "anchor"}
        labels = [
            textwrap.fill(
                name,
                LONGEST_NAME,
                max_lines=2,
                placeholder="\N{HORIZONTAL ELLIPSIS}",
                break_on_hyphens=False,
            )
            for name in short.values()
        ]
        axes.set_xticks([*short], labels, minor=True, **slant)


def _shade_zone(axes: Axes, run: Run) -> None:
    """Shade the values of k at which a failure of the leader's zone can lose data."""
    engine = wording.engine_of(run.manifest)
    unsafe = [
        trial.k
        for trial in run.rows
        if (zone := guarantees_in(trial, engine).leader_zone) and not zone.keeps_writes
    ]
    if not unsafe:
        return
    first, last = axes.get_xlim()
    axes.axvspan(
        first,
        min(max(unsafe) + 0.5, last),
        color=VERMILLION,
        alpha=0.1,
        lw=0,
        zorder=0,
        label=f"a failure of the {engine.leader_noun}'s zone can lose data",
    )


# --------------------------------------------------------------------------------------------------
# The latency that each k adds to each request of a custom workload.

MOST_BARS = 15


def draw_requests(
    run: Run, summary: Summary, configurations: Sequence[Configuration], main: Configuration
) -> Figure:
    baseline, *others = same_except_k(configurations, main)
    names = [name for name in names_by_cost([main], main) if main.operations[name].shown_cost_ms]
    omitted: list[Configuration] = []
    if len(names) * len(others) > MOST_BARS:
        omitted = [other for other in others if other is not main]
        names, others = names[:MOST_BARS], [main]
    bars = [
        (row, index, name, other.k, cost)
        for (row, name), (index, other) in product(enumerate(names), enumerate(others))
        if name in other.operations and (cost := other.operations[name].shown_cost_ms)
    ]
    noun = wording.request_noun(run.manifest)
    finding = plain(finding_of(summary.outcome))
    with report_charts.style():
        figure = report_charts.new_figure()
        axes = figure.subplots()
        height = 0.8 / len(others)
        for row, index, name, k, cost in bars:
            y = row - 0.4 + (index + 0.5) * height
            colour = report_charts.quorum_colour(k, run.manifest.followers)
            if len(others) == 1:
                colour = BLUE
            pale = report_charts.faded(colour, 0.55)  # a dark bar would hide its interval
            axes.barh(y, cost.value, 0.8 * height, color=pale, ec=colour, fill=not cost.mark)
            ends = cost.ci95 or (cost.value, cost.value)
            if cost.ci95:
                axes.plot(ends, [y, y], color=INK, lw=1.5, marker="|")
                explain(axes, INTERVAL_LABEL, color=INK, lw=1.5)
            text = f"{text_of(cost, decimals_of(configurations, name), sign=True)} (k={k})"
            axes.annotate(text, (max(*ends, 0), y), (6, 0), textcoords="offset points", va="center")
        short = short_names(main.operations)
        axes.set_yticks(range(len(names)), [short[name] for name in names])
        axes.invert_yaxis()
        axes.grid(visible=False)
        left = min([0.0, *(min(cost.ci95 or [cost.value]) for *_, cost in bars)])
        right = axes.get_xlim()[1]
        axes.set_xlim(left, right + 0.35 * (right - left))
        axes.set_xlabel(f"Mean latency added to k={baseline.k} (ms)")
        chart_marks.explain_marks(axes, [cost for *_, cost in bars], finding, are_differences=True)
        drawn_ks = {k for *_, k, _ in bars}
        _note_omitted(axes, _names(run, omitted, configurations), "see the report's table")
        lacking = [other for other in others if other.k not in drawn_ks]
        _note_omitted(axes, _names(run, lacking, configurations), "too few requests succeeded")
        if len(names) < len(main.operations):
            add_note(axes, f"{len(names)} of {count(len(main.operations), noun)} are shown.")
        _note_run(axes, run)
        title = f"Latency that the write quorum adds to each {noun}"
        frame(figure, title=title, finding=finding, caption=derived.caption(run))
    return figure


# --------------------------------------------------------------------------------------------------
# The percentile spectrum: the whole latency distribution, as one curve per k.

PREDICTION_POINTS = 200
FEW_TICKS = (0, 90, 99, 99.9, 99.999)


def draw_spectrum(run: Run, summary: Summary) -> Figure:
    configurations = [
        configuration for configuration in summary.configurations if configuration.is_quotable
    ]
    groups = _panels(configurations) or [("", [])]
    with report_charts.style():
        figure = report_charts.new_figure()
        (panels,) = figure.subplots(1, len(groups), sharey=True, squeeze=False)
        drawn: list[tuple[Axes, list[Label]]] = []
        for axes, (panel_title, group) in zip(panels, groups, strict=True):
            axes.set_title(panel_title)
            drawn.append((axes, _draw_curves(axes, group, run, is_narrow=len(groups) > 1)))
            axes.label_outer()
        panels[0].set_ylim(0, 1.05 * max((end.y for _, ends in drawn for end in ends), default=1))
        for axes, ends in drawn:
            label_line_ends(axes, ends, size=11 if len(ends) <= MANY_KS else 8)
        _note_missing_curves(panels[0], run, summary.configurations)
        _note_run(panels[0], run)
        finding = range_of(run, configurations, "p50")
        chart_marks.explain_marks(panels[0], [], finding)
        title = f"{_subject(run, summary.configurations)} latency by percentile"
        frame(figure, title=title, finding=finding, caption=derived.caption(run))
    return figure


def _note_missing_curves(axes: Axes, run: Run, configurations: Sequence[Configuration]) -> None:
    invalid = [each for each in configurations if not each.is_quotable]
    reason = "the latency is a bound or unreliable"
    _note_omitted(axes, _names(run, invalid, configurations), reason)
    too_few = [
        each
        for each in configurations
        if each.is_quotable and each.headline_ok <= report_charts.SAMPLES_BEYOND
    ]
    _note_omitted(axes, _names(run, too_few, configurations), "too few samples")


def _draw_curves(
    axes: Axes, configurations: Sequence[Configuration], run: Run, *, is_narrow: bool
) -> list[Label]:
    rows = run.rows
    curves = [
        (configuration, *report_charts.curve_of(response_times(rows, configuration)))
        for configuration in configurations
    ]
    curves = [curve for curve in curves if len(curve[1])]
    axes.set(xlabel="Percentile", ylabel="Latency (ms)")
    if not curves:
        axes.set_axis_off()
        axes.text(
            0.5,
            0.5,
            f"A curve requires more than {report_charts.SAMPLES_BEYOND} valid samples.",
            transform=axes.transAxes,
            ha="center",
            color=GREY,
        )
        return []
    furthest = max(share[-1] for _, share, _ in curves)
    report_charts.set_percent_axis(axes, furthest, FEW_TICKS if is_narrow else TICK_PERCENTS)
    ends = []
    for configuration, share, latency in curves:
        colour = report_charts.quorum_colour(configuration.k, run.manifest.followers)
        axes.plot(1 / (1 - share), latency, lw=1.8, color=colour)
        _draw_predicted_spectrum(axes, configuration, rows, share[-1], colour)
        name = wording.as_seen(run.manifest, f"k={configuration.k}")
        ends.append(Label(1 / (1 - share[-1]), latency[-1], name, colour))
    return ends


def _draw_predicted_spectrum(
    axes: Axes, configuration: Configuration, rows: Sequence[TrialRow], furthest: float, colour: str
) -> None:
    row = next(row for row in rows if configuration.has(row))
    wait = model_of(row)
    if isinstance(wait, str) or not wait.max_ms:
        return
    beyond = np.geomspace(1, 1 - furthest, PREDICTION_POINTS)
    latency = wait.percentiles_ms([100 * (1 - share) for share in beyond])
    axes.plot(1 / beyond, latency, color=colour, **PREDICTED)
    explain(axes, PREDICTED_LABEL, color=GREY, **PREDICTED)
