"""The chart of the advice: the latency that each k adds, beside the data loss that remains."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from orchestration.decide.advise.evidence import LOST, Source
from orchestration.decide.advise.observations.cost import main_cost
from orchestration.decide.advise.summary import Advice, Option
from orchestration.decide.advise.wording.tables import label_of, losing_failovers, metric_of
from orchestration.latency.results.chart_marks import explain_marks
from orchestration.report import charts as report_charts
from orchestration.report.chart_frame import frame
from orchestration.report.charts import BLUE, GREEN, INK, VERMILLION
from orchestration.text import count, latency_decimals

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

ROW_INCHES: Final = 0.55
# With fewer rows, the bars would become blocks.
LEAST_ROWS: Final = 3


def draw_frontier(advice: Advice, finding: str, caption: Sequence[str]) -> Figure:
    options = advice.options
    costs = [main_cost(option, advice) for option in options]
    with report_charts.style():
        figure = report_charts.new_figure(ROW_INCHES * (len(options) + 1))
        latency, loss = figure.subplots(1, 2, sharey=True)
        bars = latency.barh(
            [_name(option, advice) for option in options],
            [max(cost.added.value, 0) if cost.added else 0 for cost in costs],
            height=0.6,
            color=["white" if cost.mark else BLUE for cost in costs],
            edgecolor=BLUE,
        )
        decimals = latency_decimals(cost.added.value for cost in costs if cost.added)
        texts = [
            cost.added.text(decimals, sign=True) if cost.added else "unknown" for cost in costs
        ]
        latency.bar_label(bars, texts, padding=4)
        latency.set(title=_latency_title(advice), xmargin=0.5, xticks=[])
        latency.set_xlim(left=0)
        loss.set(title="Failovers that lost or risked data", xlim=(0, 2.6), xticks=[])
        loss.set_ylim(max(len(options), LEAST_ROWS) - 0.5, -0.5)
        for row, option in enumerate(options):
            _draw_loss(loss, row, option, "local: " if advice.existing else "")
            if option == advice.recommended:
                latency.get_yticklabels()[row].set(weight="bold", color=GREEN)
        for axes in (latency, loss):
            axes.grid(visible=False)
            axes.spines["bottom"].set_visible(False)
        explain_marks(
            latency, [cost.added for cost in costs if cost.added], finding, are_differences=True
        )
        title = "Added latency and data loss by write quorum"
        frame(figure, title=title, finding=finding, caption=caption)
    return figure


def _name(option: Option, advice: Advice) -> str:
    lines = [label_of(option)]
    if not option.quorum:
        lines.append("async")
    if option == advice.recommended:
        lines.append("recommended")
    return "\n".join(lines)


def _latency_title(advice: Advice) -> str:
    metric = metric_of(advice)
    if metric == "median":
        return "Added median latency (ms)"
    return f"Latency (ms) added to\n{metric}"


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
        label = f"{failed} of {total} lost data\nin {count(len(runs), lost.source)}"
    elif (outcome := option.outcome) and outcome.faults:
        losing, forced = outcome.losing / outcome.faults, outcome.forced / outcome.faults
        label = f"{prefix}{label} lost data"
        # The bound on the risk is left to the table: it mostly reflects the number of failovers.
        if forced > losing:
            label += f"\n{outcome.forced:,} forced"
    bar = axes.barh(row, losing, 0.6, color=VERMILLION, label="lost data" if losing else None)
    if forced > losing:
        meaning = "forced: promoted without proof that the node had every acknowledged write"
        pale = report_charts.faded(VERMILLION, 0.7)
        bar = axes.barh(row, forced, 0.6, color=pale, zorder=0.9, label=meaning)
    colour = VERMILLION if losing else INK
    axes.bar_label(bar, [label], padding=4, color=colour, annotation_clip=False)
