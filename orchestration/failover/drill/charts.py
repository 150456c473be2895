"""The charts of a drill."""

import math
from collections import Counter
from collections.abc import Sequence
from itertools import accumulate, pairwise
from typing import TYPE_CHECKING, Any, Final

from orchestration.failover.drill import sentences
from orchestration.failover.drill.records import NS_PER_S, DrillRun, Reads
from orchestration.failover.drill.summary import ApplicationResult, DrillSummary, ReaderResult
from orchestration.report import charts
from orchestration.report.chart_frame import add_note, frame
from orchestration.report.markup import plain

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

TIMELINE: Final = "Throughput during the drill"
VISIBILITY: Final = "Time until the reader saw a write"
# The timeline uses the largest unit of which the drill lasted at least five.
_TIME_UNITS: Final = {"Hours": 3_600, "Minutes": 60, "Seconds": 1}
REQUESTS_PER_STEP: Final = 8
# With a baseline, a line would drop to zero at its end, as in an outage.
SUCCEEDED: Final[dict[str, Any]] = {"color": charts.BLUE, "lw": 1.6, "zorder": 3, "baseline": None}
FAILED: Final[dict[str, Any]] = {"color": charts.PURPLE, "baseline": None}


def draw_timeline(
    run: DrillRun, summary: DrillSummary, title: str, finding: str, caption: Sequence[str]
) -> Figure:
    timeline, outages = summary.timeline, summary.outages
    unit = next((name for name, s in _TIME_UNITS.items() if summary.duration_s >= 5 * s), "Seconds")
    unit_s = _TIME_UNITS[unit]
    edges = [step * timeline.step_s / unit_s for step in range(len(timeline.lost) + 1)]

    def rates(counts: Sequence[int]) -> list[float]:
        return [writes / timeline.step_s for writes in counts]

    with charts.style():
        figure = charts.new_figure()
        app = summary.application
        panels = figure.subplots(2 if app else 1, sharex=True, squeeze=False)[:, 0]
        axes = panels[0]
        # With this transform, y is a fraction of the plot's height.
        edge: dict[str, Any] = {"transform": axes.get_xaxis_transform(), "clip_on": False}
        acknowledged = rates(timeline.acknowledged)
        axes.stairs(acknowledged, edges, label="succeeded", **SUCCEEDED)
        if any(timeline.failed) or (app and any(app.failed)):
            axes.stairs(rates(timeline.failed), edges, label="failed or timed out", **FAILED)
        if summary.lost:
            lost = rates(timeline.lost)
            axes.stairs(
                lost,
                edges,
                color=charts.VERMILLION,
                fill=True,
                label="acknowledged, then lost",
                zorder=2,
            )
        if outages:
            spans = [
                (outage.start_s / unit_s, (outage.end_s - outage.start_s) / unit_s)
                for outage in outages
            ]
            # An outline keeps a short outage visible in a long drill, but many would fill the plot.
            outline = min(1, 20 / len(outages))
            axes.broken_barh(
                spans,
                (0, 1),
                color=charts.PALE,
                lw=outline,
                zorder=0,
                label="database outage",
                **edge,
            )
        if summary.lost and timeline.step_s > 1:  # the area of a loss may be too small to see
            losses = [start for start, writes in zip(edges, timeline.lost, strict=False) if writes]
            label = "time of a loss"
            axes.plot(losses, [0] * len(losses), "s", color=charts.VERMILLION, label=label, **edge)
        if summary.rounds:
            starts = [round_.start_ns / NS_PER_S / unit_s for round_ in summary.rounds]
            label = "fault triggered"
            axes.plot(starts, [1.03] * len(starts), "v", color=charts.INK, label=label, **edge)
        axes.set(ylabel="Writes/s", ylim=(0, None))
        began_at = f"{run.manifest.began_at:%Y-%m-%d %H:%M:%S %z}"
        panels[-1].set_xlabel(f"{unit} since the start ({began_at})")
        # The last step is incomplete, so the axis ends just before the line drops to it.
        axes.set_xlim(0, 0.997 * max(edges[-2], edges[1]))
        if app:
            below = panels[1]
            _draw_requests(below, app, edges, timeline.step_s)
            for outage in outages:
                span = outage.start_s / unit_s, outage.end_s / unit_s
                below.axvspan(*span, color=charts.PALE, lw=0, zorder=0)
            below.set(ylabel="Application's requests/s", ylim=(0, None))
            axes.set(ylabel="The drill's writes/s")
            figure.align_ylabels()
        frame(figure, title=title, finding=plain(finding), caption=caption)
    return figure


def _draw_requests(
    axes: Axes, app: ApplicationResult, edges: Sequence[float], step_s: float
) -> None:
    """Rare requests get longer steps, because each would otherwise be a spike that hides others."""
    steps = len(app.succeeded)
    requests = sum(app.succeeded) + sum(app.failed)
    merged_steps = math.ceil(REQUESTS_PER_STEP * steps / max(requests, 1))
    bounds = [*range(0, steps, merged_steps), steps]
    merged_edges = [edges[bound] for bound in bounds]

    def rates(counts: Sequence[int]) -> list[float]:
        return [sum(counts[first:end]) / (end - first) / step_s for first, end in pairwise(bounds)]

    axes.stairs(rates(app.succeeded), merged_edges, **SUCCEEDED)
    axes.stairs(rates(app.failed), merged_edges, **FAILED)


def draw_visibility(run: DrillRun, reader: ReaderResult, caption: Sequence[str]) -> Figure:
    visible = Counter({0.0: 0})
    for reads in run.events(Reads):
        visible.update(reads.visible_ms)
    delays_ms, counts = zip(*sorted(visible.items()), strict=True)
    total = max(visible.total() + reader.never_visible, 1)
    percents = [100 * writes / total for writes in accumulate(counts)]
    with charts.style():
        figure = charts.new_figure()
        axes = figure.subplots()
        axes.step(delays_ms, percents, where="post", color=charts.BLUE, lw=2)
        # One write that waited for a failover would otherwise hide all others.
        axes.set_xlim(0, 1.2 * (reader.p99_ms or delays_ms[-1] or 1))
        axes.set(
            xlabel="Time since the acknowledgment (ms)", ylabel="Writes visible (%)", ylim=(0, 102)
        )
        add_note(axes, "Times include the reader's round trip.")
        frame(figure, title=VISIBILITY, finding=sentences.reader_headline(reader), caption=caption)
    return figure
