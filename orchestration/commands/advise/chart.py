"""The chart of the advice: the latency that each k adds, beside the data loss that remains."""

from __future__ import annotations

from typing import TYPE_CHECKING

from orchestration.commands.advise.cost import main_cost
from orchestration.commands.advise.evidence import (
    LOST,
    Source,
)
from orchestration.commands.advise.tables import (
    added_column,
    label_of,
    losing_failovers,
    metric_of,
)
from orchestration.findings.figure import NOT_MEASURED
from orchestration.report import charts as report_charts
from orchestration.report.charts import BLUE, INK, VERMILLION
from orchestration.report.marks import origin_notes
from orchestration.text import count

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

    from orchestration.commands.advise.summary import Advice, Option


def draw_frontier(advice: Advice, footnote: str) -> Figure:
    options = advice.options
    costs = [main_cost(option, advice) for option in options]
    is_forced = any(
        option.outcome and option.outcome.forced > option.outcome.losing for option in options
    )
    legend = []
    if any(cost.mark for cost in costs):
        legend.append("Hollow bars are bounds or inconclusive.")
    if origin_notes(cost.added for cost in costs):
        legend.append(f"Values with {NOT_MEASURED} were not measured at that k.")
    if is_forced:
        legend.append("Pale bars are forced promotions, which risked data loss.")
    width, height = report_charts.MAIN_SIZE_INCHES
    with report_charts.style():
        figure = report_charts.new_figure(
            "Cost and data loss",
            " ".join(legend),
            footnote,
            (width, max(height, 0.4 * len(options))),
        )
        grid = {"left": 0.17, "right": 0.98, "top": 0.76, "wspace": 0.08}
        latency, loss = figure.subplots(1, 2, sharey=True, gridspec_kw=grid)
        bars = latency.barh(
            [label_of(option, advice) + ("" if option.quorum else "\nasync") for option in options],
            [max(cost.added.value, 0) if cost.added else 0 for cost in costs],
            height=0.6,
            color=["white" if cost.mark else BLUE for cost in costs],
            edgecolor=BLUE,
        )
        latency.bar_label(bars, added_column("", costs).short, padding=4, size=13)
        latency.set(title=f"Latency added to\n{metric_of(advice)} (ms)", xmargin=0.5, xticks=[])
        latency.set_xlim(left=0)
        loss.set(title="Failovers with\ndata loss", xlim=(0, 2), xticks=[])
        loss.invert_yaxis()
        for row, option in enumerate(options):
            _draw_loss(loss, row, option, "local: " if option.engine in advice.existing else "")
            if option in advice.recommended_options:
                latency.get_yticklabels()[row].set(weight="bold", color=BLUE, size=15)
        for axes in (latency, loss):
            axes.grid(visible=False)
            axes.spines["bottom"].set_visible(False)
    return figure


def _draw_loss(axes: Axes, row: int, option: Option, prefix: str) -> None:
    losing = 0.0
    forced = 0.0
    label = losing_failovers(option)
    if (lost := option.evidence(LOST)) and lost.source is not Source.CHAOS:
        # Writes can also be lost in a restart, which is not a failover.
        failed = sum(
            max(observation.losing, observation.is_loss) for observation in lost.observations
        )
        total = sum(max(observation.failovers, 1) for observation in lost.observations)
        runs = {observation.run for observation in lost.observations}
        losing = failed / total
        label = f"{failed} of {total}\nin {count(len(runs), lost.source)}"
    elif (outcome := option.outcome) and outcome.faults:
        losing, forced = outcome.losing / outcome.faults, outcome.forced / outcome.faults
        label = prefix + label
        # The bound on the risk is left to the table: it mostly reflects the number of failovers.
        if forced > losing:
            label += f"\n{outcome.forced:,} forced"
    pale = axes.barh(row, forced, height=0.6, color=report_charts.faded(VERMILLION, 0.75))
    solid = axes.barh(row, losing, height=0.6, color=VERMILLION)
    colour = VERMILLION if losing else INK
    axes.bar_label(pale if forced > losing else solid, [label], padding=4, size=13, color=colour)
