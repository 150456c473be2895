"""The charts of a sweep: latency against the write quorum, by request name, and its percentiles."""

from __future__ import annotations

import textwrap
from itertools import pairwise, product
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

import numpy as np

from orchestration.analysis.guarantees import majority_quorum
from orchestration.analysis.stats import STATISTICS
from orchestration.commands.sweep import derived
from orchestration.commands.sweep.costs import same_except_k
from orchestration.commands.sweep.headline import page_decimals
from orchestration.commands.sweep.protection import guarantees_in
from orchestration.commands.sweep.requests import decimals_of
from orchestration.commands.sweep.tables import samples_noun, zone_waited_for
from orchestration.config.limits import format_quorums
from orchestration.findings import wording
from orchestration.findings.configurations import measured_ms, response_times
from orchestration.findings.figure import text_of
from orchestration.findings.ranking import names_by_cost
from orchestration.findings.validity import model_of
from orchestration.report import charts as report_charts
from orchestration.report.charts import (
    BLUE,
    GREEN,
    GREY,
    INK,
    MANY_KS,
    PURPLE,
    TICK_PERCENTS,
    VERMILLION,
)
from orchestration.report.marks import point_style
from orchestration.report.markup import spans
from orchestration.text import count, exact, plural, shortened, span

if TYPE_CHECKING:
    from collections.abc import Sequence

    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

    from orchestration.commands.sweep.results import Summary
    from orchestration.findings.configurations import Configuration
    from orchestration.findings.figure import Figure as Measured
    from orchestration.report.charts import LineEnd
    from orchestration.runs.records import Run, TrialRow

# --------------------------------------------------------------------------------------------------
# The main chart: latency against the write quorum, with the prediction.


class Series(NamedTuple):
    """A statistic in the chart. One without values is drawn as a thin line, without its trials."""

    name: str
    colour: str
    marker: str
    values: Literal["above", "below"] | None = None


MEAN = Series("mean", BLUE, "o", "below")
P99 = Series("p99", VERMILLION, "s", "above")
CATCH_UP = Series("catch-up", GREEN, "o", "above")
SEED_SERIES = (Series("p50", INK, "o"), Series("p95", PURPLE, "D"), MEAN, P99)
LINE_LABELS = {"p50": "median", CATCH_UP.name: "mean"}
# The chart of the catch-up time is below that of the latency.
HEIGHT_RATIOS = (2.3, 1)
TALL_SIZE_INCHES = (6.4, 5.8)
# The axis is logarithmic if the largest value is more than this many times the largest mean.
LOG_RATIO = 20.0
# The width of a character in a label. A phone enlarges labels to 14 points.
CHARACTER_INCHES = 0.115
LONGEST_NAME = 24
NAME_LINES = 4


def _main_figure(
    run: Run, summary: Summary, subtitle: str, title: str = "", *, is_tall: bool = False
) -> Figure:
    title = title or "".join(span.text for span in spans(summary.title))
    size_inches = TALL_SIZE_INCHES if is_tall else report_charts.MAIN_SIZE_INCHES
    return report_charts.new_figure(title, subtitle, derived.footnote(run), size_inches)


def _subtitle(run: Run, configurations: Sequence[Configuration]) -> str:
    subtitle = f"Latency of {samples_noun(run, configurations[:1])}"
    if any(configuration.theory_ms.max for configuration in configurations):
        subtitle += "; dashed lines are predicted from the link delays"
    return f"{subtitle}."


def draw_quorums(run: Run, summary: Summary, title: str = "") -> Figure:
    configurations = summary.configurations
    catch_ups = [each.catch_up_ms for each in configurations if each.catch_up_ms]
    has_catch_up = any(shown.value for shown in catch_ups)
    decimals = page_decimals(configurations)
    statistics = SEED_SERIES if run.manifest.settings.workload == "seed" else (MEAN, P99)
    rows = [statistics, (CATCH_UP,)] if has_catch_up else [statistics]
    with report_charts.style():
        figure = _main_figure(run, summary, _key(run, configurations), title, is_tall=has_catch_up)
        if not (panels := _panels(configurations)):
            return figure
        place = {"left": 0.12, "right": 0.88, "top": 0.84, "bottom": 0.2}
        grid = figure.subplots(
            len(rows),
            len(panels),
            sharey="row",
            squeeze=False,
            height_ratios=HEIGHT_RATIOS[: len(rows)],
            gridspec_kw=place | {"wspace": 0.08, "hspace": 0.25},
        )
        _set_scale(grid[0, 0], configurations)
        grid[0, 0].set_ylabel("latency (ms)")
        if has_catch_up:
            _set_catch_up_axis(grid[1, 0], catch_ups)
        for axes, (panel_title, _) in zip(grid[0], panels, strict=True):
            axes.set_title(panel_title, size=12, loc="left", pad=26)
        for row_axes, row_series in zip(grid, rows, strict=True):
            for axes, (_, group) in zip(row_axes, panels, strict=True):
                _set_ks(axes, run, is_narrow=len(panels) > 1)
                _shade_zone(axes, run, has_label=axes is grid[0, 0])
                axes.label_outer()
                ends = [
                    _draw_series(axes, group, run.rows, series, decimals)
                    for series in row_series
                    if any(_measured(configuration, series) for configuration in group)
                ]
            report_charts.label_line_ends(row_axes[-1], ends, size=13)
    return figure


def _key(run: Run, configurations: Sequence[Configuration]) -> str:
    sentences = [_subtitle(run, configurations)]
    if any(configuration.trials > 1 for configuration in configurations):
        sentences.append("Small dots are single trials.")
    if counts := sorted(each.headline_ok for each in configurations if "p99" in each.rough_ms):
        samples = span(map(exact, (counts[0], counts[-1])))
        sentences.append(f"High percentiles of {samples} samples are rough.")
    if absent := max((len(row.parity.absent) for row in run.rows), default=0):
        followers = count(run.manifest.followers, wording.engine_of(run.manifest).follower_noun)
        sentences.append(f"{absent} of {followers} stayed behind or could not be reached.")
    if skipped := run.manifest.skipped_quorums:
        sentences.append(f"The run skipped k={format_quorums(skipped)}.")
    return " ".join(sentences)


def _set_catch_up_axis(axes: Axes, catch_ups: Sequence[Measured]) -> None:
    top = max(shown.value for shown in catch_ups)
    axes.set(ylim=(0, 1.45 * top), ylabel="catch-up (ms)")
    axes.yaxis.set_major_formatter(lambda value, _: exact(value))
    title = "From the acknowledgment until all followers have the write"
    axes.set_title(title, size=11, loc="left", color=GREEN)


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
    axes: Axes,
    configurations: Sequence[Configuration],
    rows: Sequence[TrialRow],
    series: Series,
    decimals: int,
) -> LineEnd:
    """Draw a statistic at each k, with its interval, its value, and a small dot for each trial."""
    name, colour, marker, values = series
    points = [(each, shown) for each in configurations if (shown := _measured(each, series))]
    has_room = all(len(text_of(shown, decimals)) <= _characters_per_k(axes) for _, shown in points)
    is_above = values == "above"
    top = axes.get_ylim()[1]
    if values:
        _draw_prediction(axes, configurations, series)
    else:
        heights = [min(shown.value, top) for _, shown in points]
        axes.plot([each.k for each, _ in points], heights, color=colour, lw=0.8)
    for configuration, shown in points:
        height = min(shown.value, top)
        shape = "^" if shown.value > top else marker
        style = point_style(shown, colour) | ({"ms": 7} if values else {"ms": 4, "zorder": 2})
        axes.plot(configuration.k, height, shape, clip_on=False, **style)
        if not values:
            continue
        if shown.ci95:
            axes.plot([configuration.k] * 2, shown.ci95, color=colour, lw=2, solid_capstyle="butt")
        trials: list[Any] = [
            row.catch_up_ms if series is CATCH_UP else getattr(row.response_ms, name)
            for row in rows
            if configuration.has(row)
        ]
        if len(trials) > 1:
            places = configuration.k + np.linspace(0.12, 0.26, len(trials))
            axes.plot(places, trials, ".", ms=5, color=colour, alpha=0.55, mew=0)
        if has_room:
            axes.annotate(
                text_of(shown, decimals),
                (configuration.k, height),
                xytext=(0, 8 if is_above else -8),
                textcoords="offset points",
                ha="center",
                va="bottom" if is_above else "top",
                color=colour,
                size=11,
                annotation_clip=False,
                # Hides lines behind the number.
                bbox={"facecolor": "white", "edgecolor": "none", "pad": 0.8, "alpha": 0.85},
            )
    return axes.get_xlim()[1], height, LINE_LABELS.get(name, name), colour


def _characters_per_k(axes: Axes) -> int:
    """Return how many characters fit between two neighboring values of k."""
    left, right = axes.get_xlim()
    inches = axes.get_window_extent().width / axes.figure.dpi / (right - left)
    return int(inches / CHARACTER_INCHES)


def _set_scale(axes: Axes, configurations: Sequence[Configuration]) -> None:
    """Choose limits that leave room for labels, and a log axis where p99 dwarfs every mean."""
    from matplotlib.ticker import FixedLocator, MaxNLocator  # noqa: PLC0415 - see report/charts.py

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
        axes.set_yscale("log")
        axes.set_ylim(min(means) / 3, top * 2)
    else:
        # The strip below zero is for labels of values near zero.
        axes.set_ylim(-0.14 * top, 1.12 * top)
        axes.axhline(0, color=GREY, lw=0.8)
        ticks = MaxNLocator(6, steps=[1, 2, 2.5, 5, 10]).tick_values(0, top)
        axes.yaxis.set_major_locator(
            FixedLocator([tick for tick in ticks if 0 <= tick <= 1.1 * top])
        )
    axes.yaxis.set_major_formatter(lambda value, _: exact(value))


def _draw_prediction(axes: Axes, configurations: Sequence[Configuration], series: Series) -> None:
    name, colour = series.name, series.colour
    points = [
        (each.k, each.theory_catch_up_ms if series is CATCH_UP else getattr(each.theory_ms, name))
        for each in configurations
    ]
    predicted = [(k, value) for k, value in points if value is not None]
    if any(value for _, value in predicted):
        # A line through one point would not show.
        marker = "_" if len(predicted) == 1 else ""
        ks, values = zip(*predicted, strict=True)
        style = (0, (4, 3))
        axes.plot(ks, values, marker=marker, ls=style, lw=1.6, ms=24, color=colour, alpha=0.65)


def _set_ks(axes: Axes, run: Run, *, is_narrow: bool) -> None:
    """Label each k with its meaning, or with the zone that it waits for."""
    trials = {row.k: row for row in run.rows}
    ks = sorted(trials)
    followers = run.manifest.followers
    engine = wording.engine_of(run.manifest)
    margin = max(0.0, (3 - len(ks)) / 2)
    axes.set_xlim(ks[0] - 0.5 - margin, ks[-1] + 0.4 + margin)
    axes.set_xticks(ks if _characters_per_k(axes) > 1 else ks[::2])
    label = f"{plural(engine.follower_noun)} waited for (k)"
    if wording.hidden_quorum(run.manifest):
        axes.set(xlabel=label, xticklabels=["unknown"])
        return
    names = {majority_quorum(followers): "majority", followers: "all", 0: "async"}
    if engine.quorum_is_of == "client":
        names = {k: _client_settings(run, k) for k in ks}
    zones = {k: zone_waited_for(trial) for k, trial in trials.items()}
    if engine.axis == "size":
        label = "write quorum k"
        names = {k: wording.members(run.manifest, k) for k in ks}
    elif any(zones.values()) and len(ks) <= MANY_KS:
        label += ", and the zone of the last"
        names = zones | {0: "(none)"}
    axes.set_xlabel("k" if is_narrow else label, labelpad=8)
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
    axes.tick_params(axis="x", which="minor", length=0, pad=24, labelsize=11)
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


def _shade_zone(axes: Axes, run: Run, *, has_label: bool) -> None:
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
    axes.axvspan(first, min(max(unsafe) + 0.5, last), color=VERMILLION, alpha=0.1, lw=0, zorder=0)
    if has_label:
        text = f"Shaded: a failure of the {engine.leader_noun}'s zone can lose data"
        axes.text(0, 1.025, text, transform=axes.transAxes, size=11, color=INK)


# --------------------------------------------------------------------------------------------------
# The latency that each k adds to each request of a custom workload.

MOST_BARS = 15


def draw_requests(
    run: Run, summary: Summary, configurations: Sequence[Configuration], main: Configuration
) -> Figure:
    baseline, *others = same_except_k(configurations, main)
    names = [name for name in names_by_cost([main], main) if main.operations[name].shown_cost_ms]
    if len(names) * len(others) > MOST_BARS:
        names, others = names[:MOST_BARS], [main]
    bars = [
        (row, index, name, other.k, cost)
        for (row, name), (index, other) in product(enumerate(names), enumerate(others))
        if name in other.operations and (cost := other.operations[name].shown_cost_ms)
    ]
    has_intervals = any(cost.ci95 for *_, cost in bars)
    with report_charts.style():
        subtitle = "Black lines are 95% confidence intervals." if has_intervals else ""
        figure = _main_figure(run, summary, subtitle)
        axes = figure.subplots(gridspec_kw={"left": 0.3, "right": 0.95, "top": 0.84, "bottom": 0.2})
        height = 0.8 / len(others)
        for row, index, name, k, cost in bars:
            y = row - 0.4 + (index + 0.5) * height
            colour = report_charts.quorum_colour(k, run.manifest.followers)
            pale = report_charts.faded(colour, 0.65)  # a dark bar would hide its interval
            axes.barh(y, cost.value, 0.8 * height, color=pale, ec=colour, fill=not cost.mark)
            ends = cost.ci95 or (cost.value, cost.value)
            axes.plot(ends, [y, y], color=INK, lw=1.5, marker="|" if cost.ci95 else "")
            text = f"{text_of(cost, decimals_of(configurations, name), sign=True)} (k={k})"
            axes.annotate(text, (max(*ends, 0), y), (5, -4), textcoords="offset points", size=11)
        axes.set_yticks(range(len(names)), [shortened(name, LONGEST_NAME) for name in names])
        axes.invert_yaxis()
        axes.grid(visible=False)
        left, right = axes.get_xlim()
        axes.set_xlim(left, right + 0.35 * (right - left))
        axes.set_xlabel(f"mean latency added to k={baseline.k} (ms)")
    return figure


# --------------------------------------------------------------------------------------------------
# The percentile spectrum: the whole latency distribution, as one curve per k.

PREDICTION_POINTS = 200
FEW_TICKS = (0, 90, 99, 99.9, 99.999)


def draw_spectrum(run: Run, summary: Summary) -> Figure:
    configurations = [
        configuration for configuration in summary.configurations if configuration.is_quotable
    ]
    with report_charts.style():
        figure = report_charts.new_figure(
            "Latency distribution", _subtitle(run, configurations), derived.footnote(run)
        )
        groups = _panels(configurations) or [("", [])]
        place = {"left": 0.1, "right": 0.895, "top": 0.84 if len(groups) == 1 else 0.81}
        place |= {"bottom": 0.235, "wspace": 0.25}
        grid = figure.subplots(1, len(groups), sharey=True, squeeze=False, gridspec_kw=place)
        drawn: list[tuple[Axes, list[LineEnd]]] = []
        for axes, (title, group) in zip(grid[0], groups, strict=True):
            axes.set_title(title, size=12, loc="left")
            drawn.append((axes, _draw_curves(axes, group, run, is_narrow=len(groups) > 1)))
            axes.label_outer()
        grid[0, 0].set_ylim(
            0, 1.05 * max((y for _, ends in drawn for _, y, _, _ in ends), default=1)
        )
        for axes, ends in drawn:
            report_charts.label_line_ends(
                axes, ends, size=12 if len(ends) <= report_charts.MANY_KS else 9
            )
    return figure


def _draw_curves(
    axes: Axes, configurations: Sequence[Configuration], run: Run, *, is_narrow: bool
) -> list[LineEnd]:
    rows = run.rows
    curves = [
        (configuration, *report_charts.curve_of(response_times(rows, configuration)))
        for configuration in configurations
    ]
    curves = [curve for curve in curves if len(curve[1])]
    axes.set_ylabel("latency (ms)")
    axes.set_xlabel("percentile")
    if not curves:
        axes.set_axis_off()
        axes.text(
            0.5,
            0.5,
            f"A curve requires more than {report_charts.SAMPLES_BEYOND} valid samples.",
            transform=axes.transAxes,
            ha="center",
            color=report_charts.GREY,
        )
        return []
    furthest = max(share[-1] for _, share, _ in curves)
    report_charts.set_percent_axis(axes, furthest, FEW_TICKS if is_narrow else TICK_PERCENTS)
    ends = []
    for configuration, share, latency in curves:
        colour = report_charts.quorum_colour(configuration.k, run.manifest.followers)
        axes.plot(1 / (1 - share), latency, lw=2.2, color=colour)
        _draw_predicted_spectrum(axes, configuration, rows, share[-1], colour)
        ends.append((1 / (1 - share[-1]), latency[-1], f"k={configuration.k}", colour))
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
    axes.plot(1 / beyond, latency, ls=(0, (4, 3)), lw=1.3, color=colour, alpha=0.8)
