"""Compares two drills: their downtime and data loss, side by side."""

from collections.abc import Iterator, Sequence
from copy import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from orchestration.decide.compare.drill_results import (
    ENOUGH_OUTAGES,
    MAX_CHANCE,
    Metric,
    Span,
    Verdict,
    compare_metrics,
)
from orchestration.decide.compare.report import NAME, RUN_COLOURS
from orchestration.decide.conditions import Difference, names_in, of_drill
from orchestration.errors import ExitCode
from orchestration.failover.drill import records, sentences
from orchestration.failover.drill.results import summarise
from orchestration.failover.drill.summary import DrillSummary
from orchestration.report import charts
from orchestration.report.chart_frame import add_note, frame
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
from orchestration.report.markup import literal, plain
from orchestration.text import ABSENT, count, exact, seconds, series

if TYPE_CHECKING:
    from matplotlib.figure import Figure

# A manager notices a failure at some point of its polling cycle, so equal setups differ this much.
DEFAULT_MARGIN_PERCENT: Final = 25.0
# These conditions may differ. Results are per outage, and the machine runs only the clients.
FREE: Final = names_in("machine") | {"trials", "duration_s"}
LABELS: Final = {
    "lost": "lost writes",
    "downtime_s": "database downtime",
    "app_downtime_s": "application downtime",
    "app_errors": "failed requests",
}
TONES: Final[dict[str, Tone]] = {"worse": "bad", "better": "good", "unclear": "doubtful"}
_METHOD: Final = (
    "A difference is large if it exceeds {margin}% between all outages of the two drills, or if "
    "only one drill has a count above zero. It is worse or better only if it also appears in so "
    "many outages that equal setups would show it with a probability of at most {chance:.0%}. The "
    "application's downtime is that of its worst outage, and its failed requests are the mean."
)


class DrillComparison(msgspec.Struct, frozen=True, kw_only=True):
    """What changed between two drills; written as ``comparison.json``.

    Attributes:
        kind: ``drill``.
        base, new, sentence, margin_percent, differences: as for two sweeps.
        metrics: by name: ``lost``, ``downtime_s``, ``app_downtime_s`` and ``app_errors``.
    """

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
        codes = {metric.exit_code for metric in self.metrics.values()}
        if ExitCode.BREACHED in codes:
            return ExitCode.BREACHED
        if any(metric.may_be_longer(self.margin_percent) for metric in self.metrics.values()):
            return ExitCode.UNKNOWN
        return ExitCode.UNKNOWN if ExitCode.UNKNOWN in codes else ExitCode.OK


def compare(
    base_dir: Path, new_dir: Path, margin_percent: float | None
) -> tuple[DrillComparison, Document]:
    runs = {"BASE": records.read(base_dir), "NEW": records.read(new_dir)}
    summaries = {side: summarise(run) for side, run in runs.items()}
    margin_percent = DEFAULT_MARGIN_PERCENT if margin_percent is None else margin_percent
    metrics = compare_metrics(summaries["BASE"], summaries["NEW"], margin_percent)
    differences = of_drill(runs["BASE"]).differences(of_drill(runs["NEW"]), FREE)
    comparison = DrillComparison(
        base=summaries["BASE"].run,
        new=summaries["NEW"].run,
        sentence=" ".join([*_failures(summaries), _headline(metrics)]),
        margin_percent=margin_percent,
        metrics=metrics,
        differences=names_of(differences),
    )
    return comparison, _document(comparison, runs, summaries, differences)


def names_of(differences: Sequence[Difference]) -> list[str]:
    """Return ``differences`` of ``comparison.json``, whose entries programs may look for."""
    names = {"cluster": "cluster", "workload_digest": "locustfile"}
    return [names.get(difference.name, difference.label) for difference in differences]


def _text(name: str, span: Span | None) -> str:
    if span is None:
        return ABSENT
    least, most = (
        seconds(value) if name.endswith("_s") else f"{value:,.0f}"
        for value in span.interval or (span.least, span.most)
    )
    text = most if least == most else f"{least.removesuffix(' s')} to {most}"
    return f"at least {text}" if span.is_lower_bound else text


def _failures(summaries: dict[str, DrillSummary]) -> Iterator[str]:
    """State what went wrong in each drill, whatever the verdicts are."""
    for side, summary in reversed(summaries.items()):
        if summary.lost:
            provisional = "" if summary.is_verified else " so far"
            yield f"{side} lost {count(summary.lost, 'write')}{provisional}."
        if not all(outage.is_over for outage in summary.outages):
            yield f"In {side}, the database did not recover."
        elif summary.has_fault and (app := summary.application) and not app.is_recovered:
            outcome = "did not recover" if app.is_broken else "was not seen to recover"
            yield f"In {side}, the application {outcome}."


def _too_few_outages(summaries: dict[str, DrillSummary]) -> Caution:
    fewest = min(len(summary.outages) for summary in summaries.values())
    times = (
        f"`--times {ENOUGH_OUTAGES}` or more" if fewest < ENOUGH_OUTAGES else "a higher `--times`"
    )
    return Caution(
        "An unclear difference may be due to chance.", f"Repeat both drills with {times}."
    )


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
    if unclear := [LABELS[name] for name, metric in metrics.items() if metric.verdict == "unclear"]:
        return f"The drills do not show whether the setups differ in {series(unclear)}."
    return "The comparison is inconclusive."


def _document(
    comparison: DrillComparison,
    runs: dict[str, records.DrillRun],
    summaries: dict[str, DrillSummary],
    differences: Sequence[Difference],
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
    for side, summary in summaries.items():
        known = [outage for outage in summary.outages if not outage.is_failover_unknown]
        if restarts := sum(outage.is_over and not outage.new_server for outage in known):
            warnings.append(
                Caution(f"In {side}, {count(restarts, 'outage')} ended without a failover.")
            )
    if differences:
        labels = series(difference.label for difference in differences)
        warnings.append(Caution(f"The drills differ in their {labels}."))
    unclear = [metric for metric in metrics.values() if metric.verdict == "unclear"]
    if any(metric.observed != "similar" for metric in unclear):
        warnings.append(_too_few_outages(summaries))
    if any(span and span.interval for metric in unclear for span in (metric.base, metric.new)):
        warnings.append(
            Caution("The application's downtime is known only as a range.", "Raise `--users`.")
        )
    method = _METHOD.format(margin=exact(comparison.margin_percent), chance=MAX_CHANCE)
    footnote = f"BASE: {comparison.base}\nNEW: {comparison.new}"
    caption = [f"{side}: {_conditions(run.manifest)}." for side, run in runs.items()]
    return Document(
        name=NAME,
        sentence=comparison.sentence,
        results=[Result(side, _describe(run, summaries[side])) for side, run in runs.items()],
        chart=Chart(
            name=NAME,
            shows="The worst outage of each drill",
            draw=lambda: _draw(metrics, plain(comparison.sentence), caption),
            is_empty=not any(metric.base or metric.new for metric in metrics.values()),
        ),
        table=Table(
            columns=[
                words("per outage", [LABELS[name] for name in metrics]),
                Column("BASE", [_text(name, metric.base) for name, metric in metrics.items()]),
                Column("NEW", [_text(name, metric.new) for name, metric in metrics.items()]),
                words(
                    "verdict", [metric.verdict for metric in metrics.values()], tones=TONES, rank=1
                ),
            ],
            look="named",
        ),
        warnings=warnings,
        details=[Prose(heading="Method", paragraphs=[method])],
        footnote=footnote,
    )


def _describe(run: records.DrillRun, summary: DrillSummary) -> str:
    manifest = run.manifest
    outages = count(len(summary.outages), "outage")
    parts = manifest.label or manifest.run, _replication(manifest), outages
    return literal(", ".join(filter(None, parts)))


def _conditions(manifest: records.DrillManifest) -> str:
    rate = f"{exact(manifest.plan.rate_per_s)} writes/s"
    return ", ".join(
        filter(None, (manifest.label, manifest.engine_version, _replication(manifest), rate))
    )


def _replication(manifest: records.DrillManifest) -> str:
    quorum = manifest.revealed.quorum
    return f"{manifest.replication or ''} {f'(k={quorum})' if quorum else ''}".strip()


def _draw(metrics: dict[str, Metric], finding: str, caption: Sequence[str]) -> Figure:
    with charts.style():
        figure = charts.new_figure()
        panels = figure.subplots(len(metrics))
        for axes, (name, metric) in zip(panels, metrics.items(), strict=True):
            spans = [metric.base, metric.new]
            worst = [replace(span, least=span.most) if span else None for span in spans]
            lengths = [span.extremes[-1].most if span else 0 for span in spans]
            bars = axes.barh([*RUN_COLOURS], lengths, color=[*RUN_COLOURS.values()])
            axes.bar_label(bars, [_text(name, span) for span in worst], padding=4)
            axes.set_title(LABELS[name].capitalize(), pad=2)
            axes.set(xlim=(0, (1.4 * max(lengths)) or 1), ylim=(1.5, -0.5), xticks=[])
            axes.grid(visible=False)
            axes.spines["bottom"].set_visible(False)
        if "app_errors" in metrics:
            add_note(panels[0], "Failed requests are the mean per outage.")
        frame(figure, title="The worst outage of each drill", finding=finding, caption=caption)
    return figure
