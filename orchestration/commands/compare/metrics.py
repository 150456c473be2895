"""The metrics that are compared: a value for each trial, or the reason why there is none."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from orchestration.analysis.changes import TRIALS_NEEDED, geometric_mean
from orchestration.analysis.stats import STATISTICS, percentiles_ns
from orchestration.findings.validity import RATE, metric_of, refusal, worst_status
from orchestration.runs.records import ConfigurationKey, response_histogram

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from orchestration.runs.records import Run, TrialRow

TAIL, SPREAD = "p99_over_p50", "spread"  # the spread is (p90 - p10) / p50
SHAPES = (TAIL, SPREAD)
FIGURES = (*STATISTICS, *SHAPES, RATE)
# A shape is valid only if these percentiles are.
PERCENTILES_OF: Mapping[str, tuple[str, ...]] = {TAIL: ("p50", "p99"), SPREAD: ("p50",)}
# Ten samples must lie beyond a percentile: p99 needs 1,000, p90 100. With fewer it is too low, and
# scatters so much that a change of the shape does not show.
SHAPE_SAMPLES: Mapping[str, int] = {TAIL: 1_000, SPREAD: 100}
# Shapes scatter more than their percentiles: with three trials per run, no change would show.
SHAPE_TRIALS = 4


@dataclass(frozen=True, slots=True)
class MetricValues:
    values: list[float]
    reason: str = ""

    @property
    def mean(self) -> float | None:
        """The geometric mean over trials; None if it is not valid."""
        return geometric_mean(self.values) if self.values else None


def metric_name(name: str) -> str:
    return {RATE: "throughput", TAIL: "p99/p50"}.get(name, name)


def trials_by_configuration(run: Run) -> dict[ConfigurationKey, list[TrialRow]]:
    """Return the trials of each configuration in block order; every key includes its ack."""
    by_key: dict[ConfigurationKey, list[TrialRow]] = {}
    for row in sorted(run.rows, key=lambda row: row.block):
        by_key.setdefault(row.key.or_ack(run.manifest.ack), []).append(row)
    return by_key


def has_metric(trials: Sequence[TrialRow], name: str) -> bool:
    """Whether a metric is compared: shapes need several trials and enough samples."""
    fewest = min(row.headline_ok for row in trials)
    return name not in SHAPES or (len(trials) >= SHAPE_TRIALS and fewest >= SHAPE_SAMPLES[name])


def values_of(trials: Sequence[TrialRow], name: str) -> MetricValues:
    """Return a metric's value in each trial of a configuration, or why it is not valid."""
    for part in PERCENTILES_OF.get(name, (name,)):
        if refused := refusal(trials, part):
            why = refused.why(trials[0].engine)
            if refused.because == "stamp":
                return MetricValues([], f"has the status {worst_status(trials)} ({why})")
            return MetricValues([], f"has no valid {metric_name(part)} ({why})")
    values = [value for row in trials if (value := _value_of(row, name))]
    if len(values) < len(trials):
        return MetricValues([], f"has no valid {metric_name(name)} (one trial did not record it)")
    if len(values) < TRIALS_NEEDED:
        reason = f"has only one trial (a confidence interval requires {TRIALS_NEEDED})"
        return MetricValues(values, reason)
    return MetricValues(values)


def _value_of(row: TrialRow, name: str) -> float | None:
    if name == TAIL:
        return (row.response_ms.p99 or 0.0) / (row.response_ms.p50 or 1.0)
    if name != SPREAD:
        return metric_of(row, name)
    part = row.operations.get(row.operation)
    if part is None or "response" not in part.histograms:
        return None  # runs of early versions have no histograms
    p10, p50, p90 = percentiles_ns(response_histogram(part), (10.0, 50.0, 90.0))
    return (p90 - p10) / p50
