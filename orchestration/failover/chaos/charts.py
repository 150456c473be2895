"""The charts of a chaos run: data loss, writes around each fault, and a violation."""

import statistics
from collections.abc import Sequence
from itertools import zip_longest
from typing import TYPE_CHECKING

from orchestration.config.limits import format_quorums
from orchestration.engines.base.faults.injection import SILENT_FOLLOWER
from orchestration.failover import history_chart
from orchestration.failover.chaos import results
from orchestration.failover.chaos.plan import ChaosPlan
from orchestration.failover.chaos.results import (
    SHOWN_S,
    STEP_S,
    ChaosRun,
    Contradiction,
    Part,
    QuorumOutcome,
    fault_name,
)
from orchestration.report import charts, sections
from orchestration.report.chart_frame import add_note, frame
from orchestration.report.charts import INK, PALE, VERMILLION
from orchestration.report.document import Chart, Curves, Point
from orchestration.report.markup import plain
from orchestration.text import count, seconds, series

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure


PANEL_INCHES = 1.5
BAR_INCHES = 0.7


def draw_losses(
    plan: ChaosPlan, outcomes: Sequence[QuorumOutcome], caption: Sequence[str]
) -> Figure:
    with charts.style():
        figure = charts.new_figure(BAR_INCHES * (len(outcomes) + 1))
        axes = figure.subplots()
        names = [f"k={outcome.k}" if outcome.k else "k=0\nasync" for outcome in outcomes]
        percents = [100 * outcome.losing / max(outcome.faults, 1) for outcome in outcomes]
        bars = axes.barh(names, percents, 0.6, color=VERMILLION)
        texts = [_loss_label(plan, outcome) for outcome in outcomes]
        labels = axes.bar_label(bars, texts, padding=8, annotation_clip=False)
        for label, outcome in zip(labels, outcomes, strict=True):
            label.set_color(VERMILLION if outcome.lost else INK)
        axes.set(xlim=(0, 100), xlabel="Failovers with data loss (%)")
        axes.invert_yaxis()
        axes.grid(visible=False)
        finding = plain(results.headline(outcomes, plan))
        frame(figure, title="Data loss by write quorum", finding=finding, caption=caption)
    return figure


def _loss_label(plan: ChaosPlan, outcome: QuorumOutcome) -> str:
    if outcome.lost:
        finding = f"{count(outcome.lost, 'write')} lost"
    elif outcome.verdict == "violated":
        finding = "a check failed"
    elif outcome.verdict == "unknown" or not outcome.faults:
        return "inconclusive"
    else:
        finding = "no loss seen" if plan.keeps_writes(outcome.k) else "loss is still possible"
    return f"{results.failovers_with_loss(outcome)}\n{finding}"


def drawn_faults(run: ChaosRun) -> list[str]:
    """Return the types of faults for which there is a timeline."""
    return [
        fault
        for fault in results.FAULT_NAMES
        if any(rate is not None for part in run.parts for rate in part.timeline.get(fault, ()))
        # A truncated run can have a timeline without its faults.
        if any(round_.fault == fault and not round_.is_interrupted for round_ in run.rounds)
    ]


def draw_faults(run: ChaosRun, outcomes: Sequence[QuorumOutcome], caption: Sequence[str]) -> Figure:
    faults = drawn_faults(run)
    finding = _promotion_times(run, faults) or plain(results.headline(outcomes, run.manifest.plan))
    with charts.style():
        figure = charts.new_figure(max(charts.PLOT_INCHES, PANEL_INCHES * len(faults)))
        if faults:
            _draw_panels(figure, run, faults)
        frame(figure, title="Write throughput around each fault", finding=finding, caption=caption)
    return figure


def _promotion_times(run: ChaosRun, faults: Sequence[str]) -> str:
    engine = run.manifest.plan.engine
    times = [
        f"{seconds(_median_promotion_s(run, fault))} ({fault_name(fault, engine)})"
        for fault in faults
        if fault != SILENT_FOLLOWER
    ]
    return f"The median time to the promotion was {series(times)}." if times else ""


def _draw_panels(figure: Figure, run: ChaosRun, faults: Sequence[str]) -> None:
    timelines = [timeline for part in run.parts for timeline in part.timeline.values()]
    last_s = max(at_s for at_s, rate in _mean_line(timelines) if rate is not None) + STEP_S / 2
    figure.subplots(len(faults), sharex=True)
    for axes, fault in zip(figure.axes, faults, strict=True):
        _draw_panel(axes, run, fault)
    figure.axes[-1].set(xlim=(SHOWN_S[0], last_s), xlabel="Seconds since the fault")
    drawn = {line.get_label() for axes in figure.axes for line in axes.lines}
    if omitted := [k for k in run.manifest.plan.quorums if f"k={k}" not in drawn]:
        add_note(figure.axes[0], f"k={format_quorums(omitted)} omitted: no fault was completed.")


def _draw_panel(axes: Axes, run: ChaosRun, fault: str) -> None:
    plan = run.manifest.plan
    axes.set_title(fault_name(fault, plan.engine).capitalize())
    promotion_s = _median_promotion_s(run, fault)
    if fault != SILENT_FOLLOWER:
        axes.axvspan(
            0, promotion_s, color=PALE, alpha=0.6, lw=0, label="from the fault to the promotion"
        )
    for k in plan.quorums:
        timelines = [part.timeline.get(fault, ()) for part in run.parts if part.k == k]
        points = [(at_s, rate) for at_s, rate in _mean_line(timelines) if rate is not None]
        if not points:
            continue
        axes.plot(*zip(*points, strict=True), color=_colour(run, k), lw=1.8, label=f"k={k}")
        partitioned = [point for point in points if 0 <= point[0] <= promotion_s]
        has_lost = any(
            round_.lost for round_ in run.rounds if (round_.k, round_.fault) == (k, fault)
        )
        if partitioned and has_lost and k == 0 and fault in results.SPLIT_BRAIN_FAULTS:
            _draw_lost(axes, partitioned)
    axes.set(ylim=(0, None), ylabel="Writes/s")


def _colour(run: ChaosRun, k: int) -> str:
    return charts.quorum_colour(k, max(run.manifest.plan.quorums))


def _median_promotion_s(run: ChaosRun, fault: str) -> float:
    """Return the median time from a fault to the promotion."""
    rounds = [
        round_ for round_ in run.rounds if round_.fault == fault and not round_.is_interrupted
    ]
    return statistics.median((round_.led_ns - round_.began_ns) / 1e9 for round_ in rounds)


def _mean_line(lines: Sequence[Sequence[float | None]]) -> list[Point]:
    """Return the mean over clusters for each step around a fault."""
    steps = ([mean for mean in step if mean is not None] for step in zip_longest(*lines))
    return [
        (round(SHOWN_S[0] + STEP_S * (index + 0.5), 2), statistics.fmean(means) if means else None)
        for index, means in enumerate(steps)
    ]


def response_times(run: ChaosRun, fault: str) -> Curves:
    parts = [part for part in run.parts if fault in part.response_ms]
    has_failover = fault != SILENT_FOLLOWER
    caption = "Lost writes are included. A gap means that no write was acknowledged."
    if len(parts) > len({part.k for part in parts}):  # a part stores no histograms
        caption += " A line is the mean of several clusters' percentiles, so it understates peaks."
    return Curves(
        heading=f"Write latency: {fault_name(fault, run.manifest.plan.engine)}",
        caption=caption,
        views={
            name: {
                f"k={k}": _mean_line(
                    [part.response_ms[fault][name] for part in parts if part.k == k]
                )
                for k in dict.fromkeys(part.k for part in parts)
            }
            for name in sections.PERCENTILES
        },
        x_label="seconds since the fault",
        shades=[(0, _median_promotion_s(run, fault))] if has_failover else [],
        colours={f"k={k}": _colour(run, k) for k in run.manifest.plan.quorums},
    )


def _draw_lost(axes: Axes, points: Sequence[tuple[float, float]]) -> None:
    """Hatch the writes that the old leader acknowledged and that were lost in the failover."""
    times_s, writes = zip(*points, strict=True)
    label = "acknowledged at k=0, then lost"
    axes.fill_between(times_s, writes, hatch="///", fc="white", ec=VERMILLION, lw=0, label=label)


def violation_chart(run: ChaosRun, caption: Sequence[str]) -> list[Chart]:
    """Return a chart of a violation at the largest k that has one."""
    violated = [(part, part.contradiction) for part in run.parts if part.contradiction]
    if not violated:
        return []
    part, violation = max(violated, key=lambda pair: pair[0].k)
    return [
        Chart(
            name="contradiction",
            heading="Example of a violation",
            shows="Client operations around a violation",
            draw=lambda: _draw_violation(run, part, violation, caption),
        )
    ]


def _draw_violation(
    run: ChaosRun, part: Part, violation: Contradiction, caption: Sequence[str]
) -> Figure:
    first, last = violation.witness[0], violation.witness[-1]
    engine = run.manifest.plan.engine
    spans = [
        history_chart.Span(fault_name(fault.fault, engine), fault.began_ns, fault.led_ns)
        for fault in run.rounds
        if fault.part == part.part
        and first.start_ns < fault.led_ns
        and fault.began_ns < last.start_ns
    ]
    sentence = f"At k={part.k}, {violation.sentence}."
    return history_chart.draw(violation.operations, violation.witness, sentence, caption, spans)
