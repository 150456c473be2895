"""The charts of a drill."""

import math
from collections import Counter
from collections.abc import Sequence
from itertools import accumulate, pairwise
from typing import TYPE_CHECKING, Any, Final

from orchestration.commands.drill.records import NS_PER_S, DrillRun, Reads
from orchestration.commands.drill.summary import ApplicationResult, DrillSummary, ReaderResult
from orchestration.report import charts

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

TIMELINE: Final = "Writes during the drill"
VISIBILITY: Final = "Time until the reader saw a write"
# The timeline uses the largest unit of which the drill lasted at least five.
_TIME_UNITS: Final = {"Hours": 3_600, "Minutes": 60, "Seconds": 1}
REQUESTS_PER_STEP: Final = 8


def draw_timeline(
    run: DrillRun, summary: DrillSummary, footnote: str, title: str = TIMELINE
) -> "Figure":
    timeline, outages = summary.timeline, summary.outages
    unit = next((name for name, s in _TIME_UNITS.items() if summary.duration_s >= 5 * s), "Seconds")
    unit_s = _TIME_UNITS[unit]
    edges = [step * timeline.step_s / unit_s for step in range(len(timeline.lost) + 1)]

    def rates(counts: Sequence[int]) -> list[float]:
        return [writes / timeline.step_s for writes in counts]

    with charts.style():
        subtitle = f"The drill began at {run.manifest.began_at:%Y-%m-%d %H:%M:%S %z}."
        figure = charts.new_figure(title, subtitle, footnote, charts.MAIN_SIZE_INCHES)
        app = summary.application
        axes = figure.add_axes((0.12, 0.48, 0.85, 0.24) if app else (0.12, 0.2, 0.85, 0.52))
        # With this transform, y is a fraction of the plot's height.
        edge: dict[str, Any] = {"transform": axes.get_xaxis_transform(), "clip_on": False}
        acknowledged = rates(timeline.acknowledged)
        axes.stairs(acknowledged, edges, color=charts.BLUE, lw=1.6, label="acknowledged", zorder=3)
        if any(timeline.failed) or (app and any(app.failed)):
            axes.stairs(rates(timeline.failed), edges, color=charts.GREY, label="not acknowledged")
        if summary.lost:
            lost = rates(timeline.lost)
            axes.stairs(
                lost, edges, color=charts.VERMILLION, fill=True, label="later lost", zorder=2
            )
        if outages:
            spans = [
                (outage.start_s / unit_s, (outage.end_s - outage.start_s) / unit_s)
                for outage in outages
            ]
            # An outline keeps a short outage visible in a long drill, but many would fill the plot.
            outline = min(1, 20 / len(outages))
            axes.broken_barh(
                spans, (0, 1), color=charts.PALE, lw=outline, zorder=0, label="outage", **edge
            )
        if summary.lost and timeline.step_s > 1:  # the area of a loss may be too small to see
            losses = [start for start, writes in zip(edges, timeline.lost, strict=False) if writes]
            axes.plot(losses, [0] * len(losses), "s", color=charts.VERMILLION, **edge)
        if summary.rounds:
            starts = [round_.start_ns / NS_PER_S / unit_s for round_ in summary.rounds]
            axes.plot(starts, [1.02] * len(starts), "v", color=charts.INK, label="trigger", **edge)
        axes.set(xlabel=f"{unit} since the start", ylabel="Writes/s", ylim=(0, None))
        # The last step is incomplete.
        axes.set_xlim(0, max(edges[-2], edges[1]))
        figure.legend(
            loc="lower left", bbox_to_anchor=(0.01, 0.74), ncols=3, fontsize=11, frameon=False
        )
        if app:
            below = figure.add_axes((0.12, 0.2, 0.85, 0.24), sharex=axes)
            _draw_requests(below, app, edges, timeline.step_s)
            for outage in outages:
                span = outage.start_s / unit_s, outage.end_s / unit_s
                below.axvspan(*span, color=charts.PALE, lw=0, zorder=0)
            below.set(xlabel=axes.get_xlabel(), ylabel="Application\nrequests/s", ylim=(0, None))
            axes.set(xlabel="", ylabel="Database\nwrites/s")
            axes.tick_params(labelbottom=False)
    return figure


def _draw_requests(
    axes: "Axes", app: ApplicationResult, edges: Sequence[float], step_s: float
) -> None:
    """Rare requests get longer steps, because each would otherwise be a spike that hides others."""
    steps = len(app.succeeded)
    requests = sum(app.succeeded) + sum(app.failed)
    merged_steps = math.ceil(REQUESTS_PER_STEP * steps / max(requests, 1))
    bounds = [*range(0, steps, merged_steps), steps]
    merged_edges = [edges[bound] for bound in bounds]

    def rates(counts: Sequence[int]) -> list[float]:
        return [sum(counts[first:end]) / (end - first) / step_s for first, end in pairwise(bounds)]

    axes.stairs(rates(app.succeeded), merged_edges, color=charts.BLUE, lw=1.6, zorder=3)
    axes.stairs(rates(app.failed), merged_edges, color=charts.GREY)


def draw_visibility(run: DrillRun, reader: ReaderResult, footnote: str) -> "Figure":
    visible = Counter({0.0: 0})
    for reads in run.events(Reads):
        visible.update(reads.visible_ms)
    delays_ms, counts = zip(*sorted(visible.items()), strict=True)
    total = max(visible.total() + reader.never_visible, 1)
    percents = [100 * writes / total for writes in accumulate(counts)]
    with charts.style():
        figure = charts.new_figure(
            VISIBILITY, "Times include the reader's round trip.", footnote, charts.MAIN_SIZE_INCHES
        )
        axes = figure.add_axes((0.12, 0.2, 0.85, 0.6))
        axes.step(delays_ms, percents, where="post", color=charts.BLUE, lw=2)
        # One write that waited for a failover would otherwise hide all others.
        axes.set_xlim(0, 1.2 * (reader.p99_ms or delays_ms[-1] or 1))
        axes.set(
            xlabel="Time since the acknowledgment (ms)", ylabel="Writes visible (%)", ylim=(0, 102)
        )
    return figure
