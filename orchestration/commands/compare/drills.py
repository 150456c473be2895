"""Compares two drills: their downtime and data loss, side by side."""

import math
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal

import msgspec

from orchestration.commands.compare.report import NAME, RUN_COLOURS
from orchestration.commands.drill import records, sentences
from orchestration.commands.drill.results import summarise
from orchestration.commands.drill.summary import DrillSummary
from orchestration.errors import ExitCode
from orchestration.report import charts
from orchestration.report.document import (
    Caution,
    Chart,
    Column,
    Document,
    Prose,
    Result,
    Table,
    Tone,
    words,
)
from orchestration.report.markup import literal
from orchestration.text import ABSENT, count, exact, series

if TYPE_CHECKING:
    from matplotlib.figure import Figure

Verdict = Literal["worse", "better", "unclear", "similar", "unknown"]

# A manager notices a failure at some point of its polling cycle, so equal setups differ this much.
DEFAULT_MARGIN_PERCENT: Final = 25.0
# Each drill measures downtime to about 0.1 s.
RESOLUTION_S: Final = 0.2
LABELS: Final = {
    "lost": "lost writes",
    "downtime_s": "database downtime",
    "app_downtime_s": "application downtime",
    "app_errors": "failed requests",
}
_TONES: Final[dict[str, Tone]] = {"worse": "bad", "better": "good", "unclear": "doubtful"}
_METHOD: Final = (
    "A drill has too few outages for a confidence interval. A result is worse or better only if "
    "the two drills differ by more than {}% in all their outages, or if only one of them has a "
    "count above zero. It is unclear if only their worst outages differ that much."
)


class Span(msgspec.Struct, frozen=True):
    """The smallest and the largest value in the outages of a drill."""

    least: float
    most: float
    is_lower_bound: bool = False


class Metric(msgspec.Struct, frozen=True):
    base: Span | None
    new: Span | None
    verdict: Verdict


class DrillComparison(msgspec.Struct, frozen=True, kw_only=True):
    schema: int = 1
    kind: str = "drill"
    base: str
    new: str
    sentence: str
    margin_percent: float
    metrics: dict[str, Metric]
    differences: list[str]

    @property
    def exit_code(self) -> ExitCode:
        verdicts = {metric.verdict for metric in self.metrics.values()}
        if "worse" in verdicts:
            return ExitCode.BREACHED
        return ExitCode.UNKNOWN if "unknown" in verdicts else ExitCode.OK


def compare(
    base_dir: Path, new_dir: Path, margin_percent: float | None
) -> tuple[DrillComparison, Document]:
    runs = {"BASE": records.read(base_dir), "NEW": records.read(new_dir)}
    summaries = {side: summarise(run) for side, run in runs.items()}
    margin_percent = DEFAULT_MARGIN_PERCENT if margin_percent is None else margin_percent
    base, new = map(_spans, summaries.values())
    metrics = {}
    for name in LABELS:
        if name in base | new:
            pair, resolution = (base.get(name), new.get(name)), RESOLUTION_S * name.endswith("_s")
            metrics[name] = Metric(*pair, judge(*pair, margin_percent, resolution))
    comparison = DrillComparison(
        base=summaries["BASE"].run,
        new=summaries["NEW"].run,
        sentence=_headline(metrics),
        margin_percent=margin_percent,
        metrics=metrics,
        differences=_differences(*(run.manifest for run in runs.values())),
    )
    return comparison, _document(comparison, runs, summaries)


def judge(base: Span | None, new: Span | None, margin_percent: float, resolution: float) -> Verdict:
    def exceeds(value: float, other: Span) -> bool:
        limit = math.inf if other.is_lower_bound else other.most
        return value > limit * (1 + margin_percent / 100) + resolution

    def is_worse(span: Span, other: Span) -> bool:
        # One loss is enough to tell a setup that can lose writes from one that lost none.
        return exceeds(span.least if other.most else span.most, other)

    if base is None or new is None:
        return "unknown"
    if is_worse(new, base):
        return "worse"
    if is_worse(base, new):
        return "better"
    if base.is_lower_bound or new.is_lower_bound:
        return "unknown"
    return "unclear" if exceeds(new.most, base) or exceeds(base.most, new) else "similar"


def _spans(summary: DrillSummary) -> dict[str, Span | None]:
    outages = summary.outages

    def span(values: Sequence[float], *, is_lower_bound: bool) -> Span | None:
        return Span(min(values), max(values), is_lower_bound) if values else None

    losses = [summary.lost] if summary.unattributed else [outage.lost or 0 for outage in outages]
    is_down = not all(outage.is_over for outage in outages)
    spans = {
        "lost": span(losses, is_lower_bound=not summary.is_verified),
        "downtime_s": span([outage.downtime_s for outage in outages], is_lower_bound=is_down),
    }
    if (app := summary.application) and outages:
        is_down = not app.is_recovered
        spans["app_downtime_s"] = span([app.downtime_s], is_lower_bound=is_down)
        spans["app_errors"] = span([math.ceil(app.errors / len(outages))], is_lower_bound=is_down)
    return spans


def _differences(base: records.DrillManifest, new: records.DrillManifest) -> list[str]:
    """What makes the numbers differ, apart from the change that the user is testing."""
    ids = base.revealed.cluster_id, new.revealed.cluster_id
    differs = {
        "cluster": ids[0] != ids[1] if all(ids) else base.plan.url != new.plan.url,
        "write rate": base.plan.rate_per_s != new.plan.rate_per_s,
        "trigger": base.plan.trigger != new.plan.trigger,
    }
    return [name for name, is_different in differs.items() if is_different]


def _text(name: str, span: Span | None) -> str:
    if span is None:
        return ABSENT
    least, most = (
        sentences.seconds(value) if name.endswith("_s") else f"{value:,.0f}"
        for value in (span.least, span.most)
    )
    text = most if least == most else f"{least.removesuffix(' s')} to {most}"
    return "at least " * span.is_lower_bound + text


def _headline(metrics: dict[str, Metric]) -> str:
    def sentence(verdict: Verdict, of_count: str, of_time: str) -> str:
        changes = [
            f"{of_time if name.endswith('_s') else of_count} {LABELS[name]} "
            f"({_text(name, metric.new)} instead of {_text(name, metric.base)})"
            for name, metric in metrics.items()
            if metric.verdict == verdict
        ]
        return f"NEW has {series(changes[:2])}." if changes else ""

    worse, better = sentence("worse", "more", "a longer"), sentence("better", "fewer", "a shorter")
    if worse or better:
        return f"{worse} {better}".strip()
    if all(metric.verdict == "similar" for metric in metrics.values()):
        return "The two drills had similar results."
    return "The comparison is inconclusive."


def _document(
    comparison: DrillComparison,
    runs: dict[str, records.DrillRun],
    summaries: dict[str, DrillSummary],
) -> Document:
    metrics = comparison.metrics
    warnings = [
        Caution(literal(f"{side} is incomplete, because {series(summary.doubts)}."))
        for side, summary in summaries.items()
        if summary.doubts
    ] + [
        Caution(f"{warning.cause.removesuffix('.')} ({side}).")
        for side, summary in summaries.items()
        for warning in sentences.warnings(summary)
    ]
    if comparison.differences:
        warnings.append(Caution(f"The drills differ in their {series(comparison.differences)}."))
    footnote = f"BASE: {comparison.base}\nNEW: {comparison.new}"
    return Document(
        name=NAME,
        sentence=comparison.sentence,
        results=[Result(side, _describe(run, summaries[side])) for side, run in runs.items()],
        chart=Chart(
            name=NAME,
            shows="The worst outage of each drill",
            draw=lambda: _draw(metrics, footnote),
            is_empty=not any(metric.base or metric.new for metric in metrics.values()),
        ),
        table=Table(
            columns=[
                words("per outage", [LABELS[name] for name in metrics]),
                Column("BASE", [_text(name, metric.base) for name, metric in metrics.items()]),
                Column("NEW", [_text(name, metric.new) for name, metric in metrics.items()]),
                words(
                    "verdict", [metric.verdict for metric in metrics.values()], tones=_TONES, rank=1
                ),
            ],
            look="named",
        ),
        warnings=warnings,
        details=[
            Prose(heading="Method", paragraphs=[_METHOD.format(exact(comparison.margin_percent))])
        ],
        footnote=footnote,
    )


def _describe(run: records.DrillRun, summary: DrillSummary) -> str:
    manifest = run.manifest
    quorum = manifest.revealed.quorum
    replication = f"{manifest.replication or ''} {f'(k={quorum})' if quorum else ''}".strip()
    outages = count(len(summary.outages), "outage")
    return literal(", ".join(filter(None, (manifest.label or manifest.run, replication, outages))))


def _draw(metrics: dict[str, Metric], footnote: str) -> "Figure":
    with charts.style():
        figure = charts.new_figure(
            "The worst outage of each drill", "", footnote, charts.MAIN_SIZE_INCHES
        )
        panels = figure.subplots(len(metrics), gridspec_kw={"hspace": 0.7, "top": 0.8})
        for axes, (name, metric) in zip(panels, metrics.items(), strict=True):
            spans = [metric.base, metric.new]
            worst = [span and Span(span.most, span.most, span.is_lower_bound) for span in spans]
            lengths = [span.most if span else 0 for span in spans]
            bars = axes.barh([*RUN_COLOURS], lengths, color=[*RUN_COLOURS.values()])
            axes.bar_label(bars, [_text(name, span) for span in worst], padding=4)
            axes.set_title(LABELS[name].capitalize(), loc="left", fontsize=12, pad=2)
            axes.set(xlim=(0, 1.4 * max(lengths) or 1), ylim=(1.5, -0.5), xticks=[])
            axes.grid(visible=False)
            axes.spines["bottom"].set_visible(False)
    return figure
