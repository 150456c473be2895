"""The metrics that are compared: a value for each trial, or the reason why there is none."""

import math
from collections.abc import Mapping, Sequence
from copy import replace
from dataclasses import dataclass
from statistics import fmean

import numpy as np

from orchestration.analysis.changes import TRIALS_NEEDED, geometric_mean, values_per_trial
from orchestration.analysis.stats import (
    SAMPLES_NEEDED,
    STATISTICS,
    filled_buckets,
    merge_histograms,
    samples_for,
)
from orchestration.latency.records.run import ConfigurationKey, Run, TrialRow, response_histogram
from orchestration.latency.results.configurations import HANDFUL
from orchestration.latency.results.distortion import possible_distortion_ms
from orchestration.latency.results.figure import Figure
from orchestration.latency.results.latencies import latency_figure
from orchestration.latency.results.pooled import pooled
from orchestration.latency.results.validity import (
    RATE,
    Refusal,
    has_enough_samples,
    is_upper_bound,
    many_errors_of,
    refusal,
    samples_of,
    worst_status,
)
from orchestration.text import count

TAIL, SPREAD = "p99_over_p50", "spread"  # the spread is (p90 - p10) / p50
SHAPES = (TAIL, SPREAD)
FIGURES = (*STATISTICS, *SHAPES, RATE)
# A shape is valid only if these percentiles are.
PERCENTILES_OF: Mapping[str, tuple[str, ...]] = {TAIL: ("p50", "p99"), SPREAD: ("p50",)}
SHAPE_SAMPLES: Mapping[str, int] = {TAIL: SAMPLES_NEEDED["p99"], SPREAD: samples_for("p90")}
# Shapes scatter more than their percentiles: with three trials per run, no change would show.
SHAPE_TRIALS = 4
# In standard errors. A workload can have dozens of request names.
CHANCE_ERRORS = 3.0


@dataclass(frozen=True, slots=True, kw_only=True)
class MetricValues:
    """A metric of one configuration.

    Attributes:
        values: one per trial; none if the metric is not valid.
        reason: what a run has that keeps it from being compared, such as "only 3 samples".
        figure: that of a latency, even if it is not valid.
        samples: the successful requests.
        rate: the same per second, even if that is not valid.
        is_short: whether the metric lacks nothing but samples.
        has_failures: whether over 1% of the requests failed.
        is_slowed: whether it is not valid only because of CPU contention or lag.
        distortion_ms: how much of a latency may be due to those.
        has_bad_trial: whether the status of a trial leaves nothing to compare.
        lacks_trials: whether it is valid, but the configuration has only one trial.
    """

    values: Sequence[float] = ()
    reason: str = ""
    figure: Figure | None = None
    samples: int = 0
    rate: float = 0.0
    is_short: bool = False
    has_failures: bool = False
    is_slowed: bool = False
    has_bad_trial: bool = False
    lacks_trials: bool = False
    distortion_ms: float = 0.0

    @property
    def is_bounded(self) -> bool:
        return self.is_slowed or not self.reason

    @property
    def mean(self) -> float | None:
        """The value of all trials together; None if it is not valid."""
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
    if name not in SHAPES:
        return True
    return len(trials) >= SHAPE_TRIALS and samples_of(trials) >= SHAPE_SAMPLES[name]


def values_of(trials: Sequence[TrialRow], name: str) -> MetricValues:
    """Return a metric of a configuration, or why it is not valid."""
    metric = MetricValues(
        figure=latency_figure(trials, name) if name in STATISTICS else None,
        samples=samples_of(trials),
        rate=fmean(row.achieved_rate or 0.0 for row in trials),
        has_failures=many_errors_of(trials, trials[0].operation) is not None,
        distortion_ms=possible_distortion_ms(trials, name) if name in STATISTICS else 0.0,
    )
    for part in PERCENTILES_OF.get(name, (name,)):
        if refused := refusal(trials, part):
            return _refused(metric, trials, part, refused)
    if metric.samples < HANDFUL:
        return replace(metric, reason=f"only {count(metric.samples, 'sample')}", is_short=True)
    if not (values := _values(trials, name)):
        return replace(metric, reason=f"no valid {metric_name(name)} (one trial did not record it)")
    if len(values) < TRIALS_NEEDED:
        reason = f"only one trial (a confidence interval requires {TRIALS_NEEDED})"
        return replace(
            metric, values=values, reason=reason, lacks_trials=len(trials) < TRIALS_NEEDED
        )
    return replace(metric, values=values)


def _refused(
    metric: MetricValues, trials: Sequence[TrialRow], part: str, refused: Refusal
) -> MetricValues:
    problem = f"no valid {metric_name(part)}"
    if refused.because == "stamp":
        problem = f"the status {worst_status(trials)}"
    reason = f"{problem} ({refused.why(trials[0].engine)})"
    if refused.because == "samples":
        return replace(metric, reason=reason, is_short=True)
    if len(trials) < TRIALS_NEEDED or not is_upper_bound(trials, "mean"):
        return replace(metric, reason=reason, has_bad_trial=refused.because == "stamp")
    is_short = metric.samples < HANDFUL or not has_enough_samples(trials, part)
    is_slowed = not is_short and refused.because != "absent"
    return replace(metric, reason=reason, is_short=is_short, is_slowed=is_slowed)


def chance_factor(base: Sequence[TrialRow], new: Sequence[TrialRow]) -> float:
    """Return by what factor the mean of a rare request can rise through the choice of samples."""
    samples = samples_of(base), samples_of(new)
    if not all(samples):
        return 1.0
    variation = 1.0  # a handful does not show it
    if samples[0] >= HANDFUL:
        parts = (row.operations[row.operation] for row in base if row.headline_ok)
        values_ns, _, counts = filled_buckets(merge_histograms(map(response_histogram, parts)))
        mean_ns = np.average(values_ns, weights=counts)
        variation = math.sqrt(np.average((values_ns - mean_ns) ** 2, weights=counts)) / mean_ns
    return math.exp(CHANCE_ERRORS * variation * math.sqrt(sum(1 / number for number in samples)))


def _values(trials: Sequence[TrialRow], name: str) -> list[float]:
    if name == RATE:
        rates = [row.achieved_rate or 0.0 for row in trials]
        return rates if all(rates) else []

    def of(statistic: str) -> np.ndarray:
        """The value of all trials, followed by that without each trial."""
        latency = pooled(trials, statistic)
        return np.array([latency.value, *latency.without_each_trial] if latency else [np.nan])

    if name == TAIL:
        values = of("p99") / of("p50")
    elif name == SPREAD:
        values = (of("p90") - of("p10")) / of("p50")
    else:
        values = of(name)
    return values_per_trial(float(values[0]), values[1:].tolist()) if (values > 0).all() else []
