"""The two charts of a sweep: latency against the write quorum, and its percentiles."""

from __future__ import annotations

import textwrap
from typing import TYPE_CHECKING

import numpy as np

from orchestration.analysis.stats import estimate
from orchestration.analysis.wait import standard_errors, tail_of
from orchestration.commands.sweep.headline import main_configuration, page_decimals
from orchestration.commands.sweep.protection import guarantees_in
from orchestration.commands.sweep.tables import samples_noun, zone_waited_for
from orchestration.findings import wording
from orchestration.findings.configurations import response_times
from orchestration.findings.validity import RATE, model_of, refusal
from orchestration.report import charts as report_charts
from orchestration.report.charts import BLUE, GREY, INK, MANY_KS, PALE, TICK_PERCENTS, VERMILLION
from orchestration.text import count, decimals_for, exact, fixed, plural

if TYPE_CHECKING:
    from collections.abc import Sequence

    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

    from orchestration.commands.sweep.results import Summary
    from orchestration.findings.configurations import Configuration
    from orchestration.report.charts import LineEnd
    from orchestration.runs.records import Run, TrialRow

# --------------------------------------------------------------------------------------------------
# The main chart: latency against the write quorum, with the prediction and the overhead.

SERIES = (("mean", BLUE, "o"), ("p99", VERMILLION, "s"))
# The fraction of sweeps in which noise alone leaves the overhead at every k within its gray band.
BAND_COVERAGE = 0.95
# The axis is logarithmic if the largest value is more than this many times the largest mean.
LOG_RATIO = 20.0
# The width of a character in a label. A phone enlarges labels to 14 points.
CHARACTER_INCHES = 0.115
LONGEST_NAME = 24
NAME_LINES = 4


def draw_quorums(run: Run, summary: Summary) -> Figure:
    with report_charts.style():
        figure = report_charts.new_figure(
            summary.title, _subtitle(run, summary.cells), wording.footnote(run)
        )
        if not summary.cells:
            figure.text(0.5, 0.5, summary.missing or "No trials.", ha="center", color=GREY)
            return figure
        panels = _panels(summary.cells)
        place = {"left": 0.1, "right": 0.86, "top": 0.86}
        place |= {"bottom": 0.13, "hspace": 0.2, "wspace": 0.12}
        # A custom workload has no overhead. In a closed loop, its throughput is shown instead.
        heights = [3.2, 1.0]
        if run.manifest.custom:
            heights = [2.2, 1.0] if summary.cells[0].users else [1.0]
        grid = figure.subplots(
            *(len(heights), len(panels)),
            sharex="col",
            sharey="row",
            squeeze=False,
            height_ratios=heights,
            gridspec_kw=place,
        )
        for index, (title, configurations) in enumerate(panels):
            main, below = grid[0, index], grid[-1, index]
            main.set_title(title, size=12, loc="left", pad=26)
            _set_ks(below, run, is_narrow=len(panels) > 1)
            _shade_zone(main, run, has_label=not index)
            _draw_column(main, below, configurations, run, scale=summary.cells, panels=len(panels))
            for axes in (main, below) if index else ():
                axes.set_ylabel("")
                axes.tick_params(left=False, labelleft=False)
                axes.spines["left"].set_visible(False)
            if index == len(panels) - 1:
                _label_series(main, configurations)
    return figure


def _panels(configurations: Sequence[Configuration]) -> list[tuple[str, list[Configuration]]]:
    """Group configurations by ack (memory, fsync), with titles if there are several groups."""
    by_ack: dict[str, list[Configuration]] = {}
    for configuration in configurations:
        by_ack.setdefault(configuration.ack, []).append(configuration)
    titles = {"memory": "acknowledged from memory", "fsync": "acknowledged from disk"}
    return [
        (titles.get(ack, ack) if len(by_ack) > 1 else "", group) for ack, group in by_ack.items()
    ]


def _draw_column(
    main: Axes,
    below: Axes,
    configurations: Sequence[Configuration],
    run: Run,
    *,
    scale: Sequence[Configuration],
    panels: int,
) -> None:
    """Draw one ack; `scale` has the configurations of all panels, which share their y-axes."""
    _set_scale(main, [configuration for configuration in scale if configuration.is_quotable])
    decimals = page_decimals(scale)
    _draw_response(main, configurations, run.rows, decimals)
    main.set_ylabel("latency (ms)")
    if below is main:
        return
    if run.manifest.custom:
        _draw_throughput(below, configurations, run.rows, scale=scale)
        below.set_ylabel(f"{plural(wording.request_noun(run.manifest))}\nper second")
    else:
        bands = sum(1 for configuration in scale if configuration.theory_mean_error_ms)
        errors = standard_errors(tail_of(max(1, bands), BAND_COVERAGE))
        _draw_overhead(below, configurations, errors=errors, decimals=decimals)
        below.set_ylabel("overhead\n(ms)")
    for axes in (main, below):
        # The unit is a panel's width: two panels are half as wide as one.
        axes.yaxis.set_label_coords(-0.075 * panels, 0.5)
    main.tick_params(bottom=False, labelbottom=False)
    main.spines["bottom"].set_visible(False)


def _label_series(main: Axes, configurations: Sequence[Configuration]) -> None:
    ends = []
    for name, colour, _ in SERIES:
        shown = [
            value
            for configuration in configurations
            if (value := getattr(configuration.response_ms, name)) is not None
        ]
        if shown:
            ends.append((main.get_xlim()[1], shown[-1], name, colour))
    report_charts.label_line_ends(main, ends, size=13)


def _subtitle(run: Run, configurations: Sequence[Configuration]) -> str:
    operations = samples_noun(run, configurations[:1])
    sentences = [f"Latency of {operations} at each write quorum k. Small dots are single trials."]
    if any(configuration.response_ms.ci95.get("mean") for configuration in configurations):
        sentences.append("Vertical bars are 95% confidence intervals.")
    without_p99 = [
        configuration.key
        for configuration in configurations
        if configuration.is_quotable and configuration.response_ms.p99 is None
    ]
    if without_p99 and any(configuration.response_ms.p99 for configuration in configurations):
        where = wording.listed(
            without_p99, among=[configuration.key for configuration in configurations]
        )
        sentences.append(f"At {where}, this run measured p99 too imprecisely to show it.")
    if run.manifest.custom and any(configuration.users for configuration in configurations):
        sentences.append("The lower panel shows the throughput.")
    if any(configuration.theory_ms.max for configuration in configurations):
        sentences.append("Dashed lines show the latency predicted from the link delays.")
    if any(configuration.residual_ms.mean is not None for configuration in configurations):
        sentences.append("Overhead is the measured mean minus the prediction.")
        if any(_has_visible_band(configuration) for configuration in configurations):
            sentences.append("In the lower panel, values within a gray band can be noise.")
    return " ".join(sentences)


def _has_visible_band(configuration: Configuration) -> bool:
    overhead_ms = configuration.residual_ms.mean
    return overhead_ms is not None and abs(overhead_ms) < 10 * (
        configuration.theory_mean_error_ms or 0.0
    )


def _draw_response(
    axes: Axes, configurations: Sequence[Configuration], rows: Sequence[TrialRow], decimals: int
) -> None:
    valid = [configuration for configuration in configurations if configuration.is_quotable]
    for name, colour, marker in SERIES:
        shown = [
            configuration
            for configuration in valid
            if getattr(configuration.response_ms, name) is not None
        ]
        if not shown:
            continue
        _draw_prediction(axes, configurations, name, colour)
        _draw_measured(axes, shown, name, colour, marker)
        _label_values(axes, shown, name, colour, decimals)
        _draw_trials(axes, shown, rows, name, colour)
    for configuration in configurations:
        if not configuration.is_quotable:
            text = "no valid latency" if configuration.stamp == "ok" else configuration.stamp
            report_charts.mark_missing(
                axes, configuration.k, text, size=11 if _characters_per_k(axes) > 1 else 8
            )


def _characters_per_k(axes: Axes) -> int:
    """Return how many characters fit between two neighboring values of k."""
    left, right = axes.get_xlim()
    inches = axes.get_window_extent().width / axes.figure.dpi / (right - left)
    return int(inches / CHARACTER_INCHES)


def _set_scale(axes: Axes, valid: Sequence[Configuration]) -> None:
    """Choose limits that leave room for labels, and a log axis where p99 dwarfs every mean."""
    from matplotlib.ticker import FixedLocator, MaxNLocator  # noqa: PLC0415 - see report/charts.py

    means = [
        configuration.response_ms.mean for configuration in valid if configuration.response_ms.mean
    ]
    tops = [
        high
        for configuration in valid
        for name, _, _ in SERIES
        for high in (
            getattr(configuration.response_ms, name),
            *(configuration.response_ms.ci95.get(name) or ()),
        )
        if high
    ]
    top = max(tops, default=1.0)
    if means and top > LOG_RATIO * max(means):
        axes.set_yscale("log")
        axes.set_ylim(min(means) / 3, top * 2)
    else:
        # The strip below zero is for labels of values near zero.
        axes.set_ylim(-0.1 * top, 1.12 * top)
        axes.axhline(0, color=GREY, lw=0.8)
        ticks = MaxNLocator(6, steps=[1, 2, 2.5, 5, 10]).tick_values(0, top)
        axes.yaxis.set_major_locator(FixedLocator([at for at in ticks if 0 <= at <= 1.1 * top]))
    axes.yaxis.set_major_formatter(lambda value, _: exact(value))


def _draw_prediction(
    axes: Axes, configurations: Sequence[Configuration], name: str, colour: str
) -> None:
    points = [
        (configuration.k, getattr(configuration.theory_ms, name))
        for configuration in configurations
    ]
    predicted = [(k, value) for k, value in points if value is not None]
    if any(value for _, value in predicted):
        # A line through one point would not show.
        marker = "_" if len(predicted) == 1 else ""
        ks, values = zip(*predicted, strict=True)
        style = (0, (4, 3))
        axes.plot(ks, values, marker=marker, ls=style, lw=1.6, ms=24, color=colour, alpha=0.65)


def _draw_measured(
    axes: Axes, configurations: Sequence[Configuration], name: str, colour: str, marker: str
) -> None:
    for configuration in configurations:
        if interval := configuration.response_ms.ci95.get(name):
            axes.plot([configuration.k] * 2, interval, color=colour, lw=2, solid_capstyle="butt")
    values = [getattr(configuration.response_ms, name) for configuration in configurations]
    ks = [configuration.k for configuration in configurations]
    axes.plot(ks, values, marker, ms=7, color=colour, mec="white", mew=1, zorder=4)


def _label_values(
    axes: Axes, configurations: Sequence[Configuration], name: str, colour: str, decimals: int
) -> None:
    """Write each p99 above its point and each mean below it, if there is room for all."""
    values = [getattr(configuration.response_ms, name) for configuration in configurations]
    texts = [fixed(value, decimals) for value in values]
    if max(map(len, texts)) > _characters_per_k(axes):
        return
    is_above, lowest = name == "p99", axes.get_ylim()[0]
    for configuration, value, text in zip(configurations, values, texts, strict=True):
        low, high = configuration.response_ms.ci95.get(name) or (value, value)
        axes.annotate(
            text,
            (configuration.k, high if is_above else low if low > lowest else value),
            xytext=(0, 8 if is_above else -8),
            textcoords="offset points",
            ha="center",
            va="bottom" if is_above else "top",
            color=colour,
            size=11,
            weight="normal" if is_above else "bold",
            # Hides lines behind the number.
            bbox={"facecolor": "white", "edgecolor": "none", "pad": 0.8, "alpha": 0.85},
            zorder=3.5,
        )


def _draw_trials(
    axes: Axes,
    configurations: Sequence[Configuration],
    rows: Sequence[TrialRow],
    name: str,
    colour: str,
) -> None:
    """Draw each trial's value as a small dot right of its k, in the order of the blocks."""
    for configuration in configurations:
        values = [getattr(row.response_ms, name) for row in rows if configuration.has(row)]
        offset = [0.1 + 0.16 * index / max(1, len(values) - 1) for index in range(len(values))]
        axes.plot(
            [configuration.k + shift for shift in offset],
            values,
            ".",
            ms=5,
            color=colour,
            alpha=0.55,
            mew=0,
        )


def _draw_overhead(
    axes: Axes, configurations: Sequence[Configuration], *, errors: float, decimals: int
) -> None:
    """Draw the overhead, over a band from -errors to +errors standard errors."""
    from matplotlib.ticker import MaxNLocator  # noqa: PLC0415 - see report/charts.py

    shown = [
        (configuration, mean)
        for configuration in configurations
        if (mean := configuration.residual_ms.mean) is not None
    ]
    has_room = all(
        len(fixed(mean, decimals, sign=True)) < _characters_per_k(axes) for _, mean in shown
    )
    for configuration, mean in shown:
        if any(map(_has_visible_band, configurations)):
            half = errors * (configuration.theory_mean_error_ms or 0.0)
            axes.fill_between(
                [configuration.k - 0.3, configuration.k + 0.3], -half, half, color=PALE, lw=0
            )
        axes.plot([configuration.k], [mean], "o", ms=6, color=BLUE, zorder=4)
        if interval := configuration.residual_ms.ci95.get("mean"):
            axes.plot([configuration.k] * 2, interval, color=BLUE, lw=2, solid_capstyle="butt")
        if has_room:
            axes.annotate(
                fixed(mean, decimals, sign=True),
                (configuration.k, 1.0),
                xycoords=("data", "axes fraction"),
                ha="center",
                va="bottom",
                size=11,
                color=BLUE,
            )
    axes.margins(y=0.25)
    axes.yaxis.set_major_locator(MaxNLocator(2))
    if shown:
        axes.axhline(0, color=GREY, lw=0.8)
        return
    axes.set_yticks([])
    lacking = (
        "predicted"
        if any(configuration.is_quotable for configuration in configurations)
        else "valid"
    )
    axes.text(
        *(0.5, 0.5, f"unknown: no {lacking} latency"),
        transform=axes.transAxes,
        ha="center",
        va="center",
        color=GREY,
        size=11,
    )


def _draw_throughput(
    axes: Axes,
    configurations: Sequence[Configuration],
    rows: Sequence[TrialRow],
    *,
    scale: Sequence[Configuration],
) -> None:
    highest = max(configuration.achieved_rate or 0.0 for configuration in scale)
    for configuration in configurations:
        trials = [row for row in rows if configuration.has(row)]
        if refusal(trials, RATE):
            continue
        rate = estimate([row.achieved_rate or 0.0 for row in trials]).not_below(0.0)
        axes.bar(configuration.k, rate.value, width=0.3, color=PALE)
        if rate.interval:
            axes.plot([configuration.k] * 2, rate.interval, color=INK, lw=2, solid_capstyle="butt")
        text = fixed(rate.value, decimals_for([highest]))
        if len(text) <= _characters_per_k(axes):
            top = min(max(rate.interval or [rate.value]), 1.1 * highest)
            axes.annotate(
                text,
                (configuration.k, top),
                ha="center",
                va="bottom",
                size=11,
                xytext=(0, 3),
                textcoords="offset points",
            )
    axes.set_ylim(0, 1.4 * highest or 1.0)
    axes.set_yticks([])


def _set_ks(axes: Axes, run: Run, *, is_narrow: bool) -> None:
    """Label each k with its meaning, or with the zone that it waits for."""
    trials = {row.k: row for row in run.rows}
    ks, followers, engine = sorted(trials), run.manifest.followers, wording.engine_of(run.manifest)
    margin = max(0.0, (3 - len(ks)) / 2)
    axes.set_xlim(ks[0] - 0.5 - margin, ks[-1] + 0.4 + margin)
    axes.set_xticks(ks if _characters_per_k(axes) > 1 else ks[::2])
    label = f"write quorum k (of {count(followers, engine.follower_noun)})"
    names = {(followers + 1) // 2: "majority", followers: "all", 0: "async"}
    zones = {k: zone_waited_for(trial) for k, trial in trials.items()}
    if engine.axis == "size":
        label, names = "write quorum k", {k: count(2 * k + 1, "member") for k in ks}
    elif any(zones.values()) and len(ks) <= MANY_KS:
        label = (
            "k and the zone of the k-th ack"
            if is_narrow
            else f"{label} and the zone of the k-th acknowledgment"
        )
        names = zones | {0: "(none)"}
    axes.set_xlabel(label, labelpad=8)
    if len(ks) <= MANY_KS:
        _name_ticks(axes, {k: names[k] for k in ks if names.get(k)})


def _name_ticks(axes: Axes, names: dict[int, str]) -> None:
    """Write a name below each k: wrapped at hyphens if it fits that way, and otherwise slanted."""
    room = max(_characters_per_k(axes), 1)
    short = {k: " ".join(map(_shortened, name.split(" "))) for k, name in names.items()}
    wrapped = [textwrap.wrap(name, room, break_long_words=False) for name in short.values()]
    fits = all(
        len(lines) <= NAME_LINES and all(len(line) <= room for line in lines) for lines in wrapped
    )
    axes.xaxis.remove_overlapping_locs = False
    axes.tick_params(axis="x", which="minor", length=0, pad=24, labelsize=11)
    if fits:
        axes.set_xticks([*short], ["\n".join(lines) for lines in wrapped], minor=True)
    else:
        slant = {"rotation": 40, "ha": "right", "rotation_mode": "anchor"}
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


def _shortened(word: str) -> str:
    return word if len(word) <= LONGEST_NAME else f"{word[:11]}\N{HORIZONTAL ELLIPSIS}{word[-12:]}"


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
# The percentile spectrum: the whole latency distribution, as one curve per k.

PREDICTION_POINTS = 200
FEW_TICKS = (0, 90, 99, 99.9, 99.999)


def draw_spectrum(run: Run, summary: Summary) -> Figure:
    configurations = [configuration for configuration in summary.cells if configuration.is_quotable]
    with report_charts.style():
        figure = report_charts.new_figure(
            _title(run, summary), _spectrum_subtitle(run, configurations), wording.footnote(run)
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
        for axes, ends in drawn:
            if ends:
                axes.set_ylim(0, 1.05 * max(y for _, others in drawn for _, y, _, _ in others))
        for axes, ends in drawn:
            report_charts.label_line_ends(
                axes, ends, size=12 if len(ends) <= report_charts.MANY_KS else 9
            )
    return figure


def _spectrum_subtitle(run: Run, configurations: Sequence[Configuration]) -> str:
    operations = samples_noun(run, configurations[:1])
    subtitle = f"Latency percentiles of {operations}, over all trials."
    has_prediction = any(configuration.theory_ms.max for configuration in configurations)
    return f"{subtitle} Dashed lines show the predicted latency." if has_prediction else subtitle


def _title(run: Run, summary: Summary) -> str:
    configuration = main_configuration(summary.cells, run.manifest)
    if (
        configuration is None
        or isinstance(configuration, int)
        or configuration.response_ms.p50 is None
        or configuration.response_ms.p95 is None
    ):
        return "Latency distribution"
    decimals = page_decimals(summary.cells)
    p50, p95 = (
        fixed(value, decimals)
        for value in (configuration.response_ms.p50, configuration.response_ms.p95)
    )
    return (
        f"At k={configuration.k}, half of the {plural(wording.request_noun(run.manifest))} take at "
        f"most {p50} ms, and 95% at most {p95} ms"
    )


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
    axes.set_xlim(1, 1 / (1 - furthest))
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
