"""What changed between two runs: the content of ``comparison.json``.

`analysis.changes` decides whether a change is confirmed. This module adds whether an increase is
*large*, in which case the comparison does not pass even without a confirmation. An increase is
large if it exceeds `LARGE_PERCENT`, or ``--margin`` if that is more. It counts from:

- the value of BASE, for the mean, the median and the throughput of all requests;
- the value of BASE, for the mean of one request name or of the reads of a built-in workload. With
  few samples, the increase must also exceed three standard errors (`chance_factor`);
- the upper end of BASE's interval, for other percentiles, which vary more.

A latency must also rise by more than a tolerance (`_Tolerance.ms`), which is at least 0.5 ms. At
k=0, or if the latency is marked, the tolerance is a quarter of the difference between BASE's two
smallest k. Between valid latencies, that quarter is capped at `MOST_NOISE_MS`. For a marked mean or
median, it is capped at `MOST_NOISE_MS` or BASE's value, whichever is more.

Two kinds of increase beyond the noise floor are ``unclear`` rather than ``slower``:

- An increase of at most 0.5 ms at k=0, if BASE has another k. It passes.
- An increase that the growth of the possible distortion explains. It counts as large.

A busier BASE can hide an increase. If its possible distortion exceeds that of NEW, the difference
is therefore first subtracted from its mean and its median. A marked latency that is large only for
that reason, without having risen, is ``unknown``.

One trial gives no confidence interval, so its verdict is ``unknown`` too. If both values are valid,
reports show their ratio, and call it ``unconfirmed``.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from copy import replace
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, cast

import msgspec
from msgspec.structs import asdict

from orchestration.analysis.changes import (
    ASSUMED_PERCENT,
    LARGE_PERCENT,
    LEAST_PERCENT,
    TRIALS_NEEDED,
    Calibrated,
    Direction,
    change,
    judge,
    noise_floor,
)
from orchestration.analysis.stats import NEGLIGIBLE_MS, STATISTICS
from orchestration.config.limits import format_quorums
from orchestration.decide.compare.metrics import (
    FIGURES,
    SHAPES,
    MetricValues,
    chance_factor,
    has_metric,
    metric_name,
    trials_by_configuration,
    values_of,
)
from orchestration.decide.compare.noise import ONLY_CALIBRATED, can_calibrate
from orchestration.decide.conditions import of_sweep
from orchestration.engines.interface.unknown import known_ack
from orchestration.latency.records.run import ConfigurationKey, Run, TrialRow, TrialStatus
from orchestration.latency.results.configurations import HANDFUL
from orchestration.latency.results.figure import Figure
from orchestration.latency.results.incidents import incidents, wait_doubts
from orchestration.latency.results.latencies import added_figure
from orchestration.latency.results.validity import (
    RATE,
    many_errors_of,
    samples_of,
    with_headline,
    worst_status,
)
from orchestration.latency.results.wording import (
    engine_of,
    hidden_quorum,
    labels,
    listed,
    load_options,
)
from orchestration.latency.sweep.outcome import Outcome, Status, outcome_of
from orchestration.report.markup import code
from orchestration.text import count, exact, fixed, latency_decimals, ms, series, shortened, span

if TYPE_CHECKING:
    from orchestration.decide.compare.noise import NoiseFloor


# Two each for latencies, shapes and rates; the others apply to all metrics.
ChangeVerdict = Literal[
    "slower",
    "faster",
    "wider",
    "narrower",
    "lower",
    "higher",
    "no change",
    "within noise",
    "unclear",
    "unknown",
]

SCHEMA = 2
WORSE: tuple[ChangeVerdict, ...] = ("slower", "wider", "lower")
BETTER: tuple[ChangeVerdict, ...] = ("faster", "narrower", "higher")
# The others often differ by `LARGE_PERCENT` between equal runs, so their increase counts from the
# upper end of BASE's interval.
STEADY = frozenset({"mean", "p50"})
# Whatever k costs, noise adds no more than this to a valid latency. Nor does it both double a
# marked mean or median and add more than this.
MOST_NOISE_MS = 2.0
# These conditions may differ, because they only change which trials are run.
FREE = frozenset({"quorums", "trials"})


class MetricChange(msgspec.Struct, frozen=True, kw_only=True):
    """One metric of a configuration in two runs.

    Attributes:
        base, new: the valid values. A latency in ms is that of all requests, and a throughput in
            requests/s is the geometric mean over trials.
        change_percent: ``[low, estimate, high]``.
        floor_percent: the upper end of the noise floor.
        floor_source: ``least`` (1%), ``trials``, ``calibrated`` or ``assumed``.
        reason: why the verdict is ``unknown``.
        is_large: whether it got worse by so much that the comparison must not pass, whatever the
            verdict.
        is_uncompared: whether the verdict is ``unknown`` for a reason that can hide a regression.
        lacks_trials: whether the verdict is ``unknown`` only because a run has one trial. Reports
            then show the change from ``base`` to ``new`` as ``unconfirmed``.
        base_figure, new_figure: the figures of a latency, even if they are not valid.
        tolerated_ms: an increase of a latency up to this size is not large.
    """

    base: float | None = None
    new: float | None = None
    change_percent: tuple[float, float, float] | None = None
    floor_percent: float | None = None
    floor_source: str | None = None
    verdict: ChangeVerdict = "unknown"
    reason: str = ""
    is_large: bool = False
    is_uncompared: bool = False
    lacks_trials: bool = False
    base_figure: Figure | None = None
    new_figure: Figure | None = None
    tolerated_ms: float | None = None

    @property
    def has_estimate(self) -> bool:
        return self.verdict != "unknown" or self.lacks_trials

    @property
    def estimate(self) -> float:
        """The change in percent; 0 if it is unknown."""
        if self.change_percent:
            return self.change_percent[1]
        if self.lacks_trials and self.base and self.new:
            return 100 * (self.new / self.base - 1)
        old, new = self.base_figure, self.new_figure
        if old and new and old.value and self.verdict != "unknown":
            return 100 * (new.value / old.value - 1)
        return 0.0


class ConfigurationComparison(ConfigurationKey, frozen=True, kw_only=True, omit_defaults=True):
    """A configuration of both runs.

    Attributes:
        trials: the number of trials in BASE and in NEW.
        statuses: the status in BASE and in NEW.
        figures: by metric: ``mean``, ``p50``, ``p95``, ``p99``, ``p99_over_p50``, ``spread`` and
            ``achieved_rate``.
        requests: by request name or further operation, the latencies in the form of ``figures``.
        lacks_followers: whether a follower was behind or unreachable in either run.
    """

    trials: tuple[int, int]
    statuses: tuple[TrialStatus, TrialStatus] = msgspec.field(name="stamps")
    figures: dict[str, MetricChange]
    requests: dict[str, dict[str, MetricChange]] = msgspec.field(default_factory=dict)
    lacks_followers: bool = False

    @property
    def key(self) -> ConfigurationKey:
        return ConfigurationKey(self.scenario, self.ack, self.rate, self.users, self.k)

    @property
    def has_single_trial(self) -> bool:
        return min(self.trials) < TRIALS_NEEDED


class Row(NamedTuple):
    """A metric of one request name, or of all requests if `request` is empty."""

    key: ConfigurationKey
    quorum: str
    request: str
    name: str
    metric: MetricChange

    @property
    def is_overall_mean(self) -> bool:
        return not self.request and self.name == "mean"


class Comparison(msgspec.Struct, frozen=True, kw_only=True):
    """What changed from BASE to NEW; written as ``comparison.json``.

    Attributes:
        base, new: the names of the two runs.
        base_label, new_label: the ``--label`` of each run.
        sentence: the main result.
        margin_percent: the value of ``--margin``.
        differences, notes: the conditions that differ between the runs, and further remarks.
        warnings: sentences on failed requests, stalls, and a workload that did not wait.
        doubts: sentences on the findings of the sweeps that keep the comparison from passing.
        configurations: the configurations that both runs have.
        only_in_base, only_in_new: configurations that only one run has.
    """

    schema: int = SCHEMA
    base: str
    new: str
    base_label: str = ""
    new_label: str = ""
    sentence: str
    margin_percent: float | None = None
    differences: list[str]
    notes: list[str]
    warnings: list[str] = []
    doubts: list[str] = []
    configurations: list[ConfigurationComparison] = msgspec.field(name="cells")
    only_in_base: list[ConfigurationKey]
    only_in_new: list[ConfigurationKey]

    @property
    def rows(self) -> list[Row]:
        return [
            Row(configuration.key, label, request, name, metric)
            for configuration, label in zip(
                self.configurations, labels(self.configurations), strict=True
            )
            for request, metrics in [("", configuration.figures), *configuration.requests.items()]
            for name, metric in metrics.items()
        ]

    @property
    def metrics(self) -> list[MetricChange]:
        return [row.metric for row in self.rows]

    @property
    def has_regression(self) -> bool:
        return any(metric.verdict in WORSE for metric in self.metrics)

    @property
    def has_uncompared_metrics(self) -> bool:
        """Whether it is unknown if NEW is worse, so that a CI gate must not pass.

        For example, NEW lacks a valid p99 that BASE has: the store may be too slow to measure.
        """
        if self.only_in_base or self.doubts:
            return True
        metrics = self.metrics
        return all(metric.verdict == "unknown" for metric in metrics) or any(
            metric.is_uncompared for metric in metrics
        )

    @property
    def unconfirmed_increases(self) -> list[Row]:
        return [row for row in self.rows if row.metric.is_large and row.metric.verdict not in WORSE]


# --------------------------------------------------------------------------------------------------
# Compares two runs, metric by metric, in each configuration that both have.


def compare(
    base: Run,
    new: Run,
    calibration: NoiseFloor | None = None,
    *,
    margin_percent: float | None = None,
    notes: Sequence[str] = (),
) -> Comparison:
    """Return the changes between two runs in each configuration.

    Args:
        calibration: The machine's noise floor, if it was measured.
        margin_percent: The largest change that the user would ignore.
        notes: Further sentences for the reader.
    """
    base_trials, new_trials = matched_trials(base, new), matched_trials(new, base)
    configurations = [
        _compare_configuration(
            key,
            base_trials[key],
            new_trials[key],
            calibration,
            _tolerance(key, base_trials, margin_percent),
        )
        for key in sorted(base_trials.keys() & new_trials.keys(), key=_sort_key)
    ]
    outcomes = {"BASE": outcome_of(base), "NEW": outcome_of(new)}
    comparison = Comparison(
        base=base.manifest.run,
        new=new.manifest.run,
        base_label=base.manifest.label,
        new_label=new.manifest.label,
        sentence="",
        margin_percent=margin_percent,
        differences=[
            difference.describe("in BASE", "in NEW")
            for difference in of_sweep(base).differences(of_sweep(new), FREE)
        ],
        notes=[],
        warnings=[
            warning.cause
            for name, outcome in outcomes.items()
            for warning in (
                *incidents(outcome.sweep.run, outcome.sweep.measured, name),
                *wait_doubts(outcome.doubt_about_wait, name),
            )
        ],
        doubts=[*_doubts(outcomes)],
        configurations=configurations,
        only_in_base=sorted(base_trials.keys() - new_trials.keys(), key=_sort_key),
        only_in_new=sorted(new_trials.keys() - base_trials.keys(), key=_sort_key),
    )
    return replace(
        comparison,
        sentence=" ".join([*_headline(comparison), _different_rates(base, new)]).strip(),
        notes=[*notes, *_notes(comparison, base, new)],
    )


def _doubts(outcomes: Mapping[str, Outcome]) -> Iterator[str]:
    for name, outcome in outcomes.items():
        if outcome.has(Status.REPLICAS_DIFFER):
            yield f"The replicas of {name} differed."
        elif outcome.has(Status.FOLLOWER_MISSING):
            follower = engine_of(outcome.sweep.run.manifest).follower_noun
            yield f"A {follower} was missing in {name}."
        elif outcome.has(Status.ERROR):
            yield f"An error stopped {name}."
    if outcomes["NEW"].has(Status.NO_WAIT) and not outcomes["BASE"].has(Status.NO_WAIT):
        yield "Only the workload of NEW did not wait for the quorum."
    # Short trials can have nearly the same latencies, however much the backlog would add later.
    in_base = outcomes["BASE"].at(Status.OVERLOAD, Status.BACKLOG, Status.FULL_MACHINE)
    in_new = outcomes["NEW"].at(Status.BACKLOG)
    kept_up = {each.key for each in outcomes["BASE"].sweep.configurations if each not in in_base}
    if quorums := {each.k for each in in_new if each.key in kept_up}:
        yield f"Only NEW had a growing backlog at k={format_quorums(quorums)}."


def matched_trials(run: Run, other: Run) -> dict[ConfigurationKey, list[TrialRow]]:
    """Return a run's trials. What it does not know takes the value of the other run.

    A hidden k is that of the cluster as it is, and so is paired with the other's k in force.
    """
    changes: dict[str, Any] = {}
    levels = {key.ack for key in trials_by_configuration(other)}
    if known_ack(run.manifest.ack) is None and len(levels) == 1:
        changes["ack"] = levels.pop()
    if hidden_quorum(run.manifest):
        changes["k"] = other.manifest.revealed.quorum or 0
    return {replace(key, **changes): rows for key, rows in trials_by_configuration(run).items()}


class _Tolerance(NamedTuple):
    """Which increases matter in one configuration.

    Attributes:
        costs_ms: by statistic, what the second k of BASE adds to the first. That is what a sweep is
            about, so noise is weighed against it.
        factor: an increase by more is large.
        steady: the statistics whose increase counts from BASE's value, and not from its interval.
    """

    margin_percent: float | None
    is_asynchronous: bool
    costs_ms: Mapping[str, float]
    factor: float
    steady: frozenset[str] = STEADY

    def ms(self, name: str, base_ms: float, *, is_marked: bool) -> float:
        if not (is_marked or self.is_asynchronous):
            return NEGLIGIBLE_MS
        tolerated_ms = LARGE_PERCENT / 100 * self.costs_ms.get(name, 0.0)
        if not is_marked:
            tolerated_ms = min(tolerated_ms, MOST_NOISE_MS)
        elif name in STEADY:
            tolerated_ms = min(tolerated_ms, max(base_ms, MOST_NOISE_MS))
        return max(NEGLIGIBLE_MS, tolerated_ms)


def _tolerance(
    key: ConfigurationKey,
    base: Mapping[ConfigurationKey, Sequence[TrialRow]],
    margin_percent: float | None,
) -> _Tolerance:
    first, *others = sorted((other for other in base if other.at(key.k) == key), key=_sort_key)
    costs_ms = {}
    for name in STATISTICS if others else ():
        added = added_figure(base[others[0]], base[first], name)
        if added and added.is_conclusive:
            costs_ms[name] = added.value
    factor = 1 + max(LARGE_PERCENT, margin_percent or 0.0) / 100
    return _Tolerance(margin_percent, key.k == 0 and bool(others), costs_ms, factor)


def _compare_configuration(
    key: ConfigurationKey,
    base: Sequence[TrialRow],
    new: Sequence[TrialRow],
    calibration: NoiseFloor | None,
    tolerance: _Tolerance,
) -> ConfigurationComparison:
    metrics = {}
    for name in FIGURES:
        if not (has_metric(base, name) and has_metric(new, name)):
            continue
        restarts = calibration.of(key.k, key.ack, name) if calibration else None
        old, now = values_of(base, name), values_of(new, name)
        metrics[name] = _compare_metric(name, old, now, restarts, tolerance)
    return ConfigurationComparison(
        **asdict(key),
        trials=(len(base), len(new)),
        statuses=(worst_status(base), worst_status(new)),
        figures=metrics,
        requests=_compare_requests(base, new, tolerance),
        lacks_followers=any(row.parity.absent for row in (*base, *new)),
    )


def _compare_requests(
    base: Sequence[TrialRow], new: Sequence[TrialRow], tolerance: _Tolerance
) -> dict[str, dict[str, MetricChange]]:
    """Compare each request name, without a calibration, which has measured other requests."""
    if base[0].is_custom != new[0].is_custom:
        return {}
    requests = {}
    for name in sorted({name for row in (*base, *new) for name in row.other_operations}):
        old, now = ([with_headline(row, name) for row in rows] for rows in (base, new))
        if not samples_of(old) and not samples_of(now) and many_errors_of(old, name):
            continue  # it never succeeded, so nothing about it can have got worse
        factor = max(tolerance.factor, chance_factor(old, now))
        of_request = tolerance._replace(factor=factor, steady=frozenset({"mean"}))
        metrics = {}
        for statistic in STATISTICS:
            values = values_of(old, statistic), values_of(now, statistic)
            metric = _compare_metric(statistic, *values, None, of_request)
            if _is_short_by_chance(*values):
                metric = replace(metric, is_uncompared=False)
            if statistic == "mean" or any(each.values or each.is_slowed for each in values):
                metrics[statistic] = metric
        requests[name] = metrics
    return requests


def _is_short_by_chance(base: MetricValues, new: MetricValues) -> bool:
    """Users choose their tasks at random, so NEW can have 19 samples where BASE has 20."""
    has_vanished = base.samples >= 2 * max(new.samples, HANDFUL)
    return new.is_short and not (has_vanished or new.has_failures)


def _different_rates(base: Run, new: Run) -> str:
    """Return what to do if the runs have different rates, of which a pilot chose at least one."""
    runs = {"BASE": base.manifest, "NEW": new.manifest}
    rates = [manifest.settings.rate_per_s for manifest in runs.values()]
    piloted = [name for name, manifest in runs.items() if manifest.pilot]
    if not piloted or not rates[0] or not rates[1] or rates[0] == rates[1]:
        return ""
    # The lower rate is the one that both can sustain.
    lower, higher = ("BASE", "NEW") if rates[0] < rates[1] else ("NEW", "BASE")
    options = " ".join(f"{name} {value}" for name, value in load_options(runs[lower]).items())
    problem = (
        f"BASE ran at {exact(rates[0])} requests/s and NEW at {exact(rates[1])}, because a pilot "
        f"chose the rate of {series(piloted)}."
    )
    if lower == "NEW" and "NEW" in piloted:
        problem += " The lower rate of NEW may itself be a regression."
    return f"{problem} Repeat {higher} with {code(options)}."


def _compare_metric(
    name: str,
    base: MetricValues,
    new: MetricValues,
    restarts: Calibrated | None,
    tolerance: _Tolerance,
) -> MetricChange:
    metric = MetricChange(
        base=base.mean, new=new.mean, base_figure=base.figure, new_figure=new.figure
    )
    if base.figure and new.figure:
        metric = _with_size(metric, name, base, new, tolerance)
    elif name == RATE and base.mean and new.mean:
        metric = replace(metric, is_large=base.mean > tolerance.factor * new.mean)
    elif name == RATE:
        metric = replace(metric, is_uncompared=base.rate > tolerance.factor * new.rate)
    if reason := _reason(base, new):
        if base.is_bounded and new.is_bounded:
            return _compare_bounds(metric, reason, tolerance)
        is_expected = base.mean is not None or base.is_slowed
        is_uncompared = is_expected or base.has_bad_trial or new.has_failures
        lacks_trials = all(each.lacks_trials or not each.reason for each in (base, new))
        return replace(
            metric, reason=reason, is_uncompared=is_uncompared, lacks_trials=lacks_trials
        )
    trials = len(base.values), len(new.values)
    measured = change(base.values, new.values, restarts.apart(trials) if restarts else 0.0)
    floor = noise_floor(base.values, new.values, restarts)
    # Without a calibration a restart may change a metric by more than the margin.
    margin_percent = tolerance.margin_percent if restarts else None
    verdict = _verdict(name, judge(measured, floor.percent, margin_percent))
    if verdict == "slower" and base.mean and new.mean:
        increase_ms = new.mean - base.mean
        if tolerance.is_asynchronous and increase_ms <= NEGLIGIBLE_MS:
            verdict = "unclear"
        elif increase_ms <= new.distortion_ms - base.distortion_ms:
            # A busier machine can explain it, which neither confirms nor refutes it.
            verdict, metric = "unclear", replace(metric, is_large=True)
    return replace(
        metric,
        change_percent=(measured.low, measured.estimate, measured.high),
        floor_percent=floor.percent,
        floor_source=floor.source,
        verdict="unclear" if metric.is_large and verdict not in WORSE else verdict,
    )


def _reason(base: MetricValues, new: MetricValues) -> str:
    """Return why a metric has no confidence interval, or ""."""
    if base.reason and base.reason == new.reason:
        return f"BASE and NEW have {base.reason}"
    runs = {"BASE": base, "NEW": new}
    return ", and ".join(f"{run} has {each.reason}" for run, each in runs.items() if each.reason)


def _with_size(
    metric: MetricChange, name: str, base: MetricValues, new: MetricValues, tolerance: _Tolerance
) -> MetricChange:
    """Add whether the increase of a latency is large, or could be had BASE not been busier.

    The noise of NEW excuses nothing, because a regression can consist of stalls.
    """
    old, now = cast("Figure", base.figure), cast("Figure", new.figure)
    tolerated_ms = tolerance.ms(name, old.value, is_marked=bool(old.mark or now.mark))
    is_steady = name in tolerance.steady
    highest_ms = max(old.ci95 or [old.value]) if old.is_valid else old.bounds.most
    usual_ms = old.value if is_steady else highest_ms
    if is_steady:
        usual_ms -= max(base.distortion_ms - new.distortion_ms, 0.0)
    may_be_large = now.value > max(tolerance.factor * usual_ms, usual_ms + tolerated_ms)
    return replace(
        metric,
        tolerated_ms=tolerated_ms,
        is_large=may_be_large and now.value > old.value,
        is_uncompared=may_be_large and base.is_slowed,
    )


def _compare_bounds(metric: MetricChange, reason: str, tolerance: _Tolerance) -> MetricChange:
    """Compare a metric of which CPU contention or lag has marked at least one side.

    It has no noise floor. It is slower or faster if the two intervals are 25% (or ``--margin`` if
    that is more) plus 0.5 ms apart, and its increase is large if they are 10% plus 0.5 ms apart.
    """
    if not (metric.base_figure and metric.new_figure):
        return replace(metric, reason=reason)
    old, new = metric.base_figure.bounds, metric.new_figure.bounds
    if new.least > tolerance.factor * old.most + NEGLIGIBLE_MS:
        return replace(metric, verdict="slower", is_uncompared=False)
    if old.least > tolerance.factor * new.most + NEGLIGIBLE_MS:
        return replace(metric, verdict="faster")
    if metric.is_large or new.least > (1 + ASSUMED_PERCENT / 100) * old.most + NEGLIGIBLE_MS:
        return replace(metric, verdict="unclear", is_large=True, is_uncompared=False)
    if metric.is_uncompared:
        return replace(metric, reason=reason)
    return replace(metric, verdict="within noise")


def _verdict(name: str, outcome: Direction) -> ChangeVerdict:
    if name == RATE:
        return outcome
    words: dict[Direction, ChangeVerdict] = {"higher": "slower", "lower": "faster"}
    if name in SHAPES:
        words = {"higher": "wider", "lower": "narrower"}
    return words.get(outcome, outcome)


def _notes(comparison: Comparison, base: Run, new: Run) -> Iterator[str]:
    if base.manifest == new.manifest:
        yield "BASE and NEW are the same run."
    elif not all(run.manifest.machine.get("machine_id") for run in (base, new)):
        yield "A machine ID is missing, so the machines may differ."
    for name, run in (("BASE", base), ("NEW", new)):
        if hidden_quorum(run.manifest):
            yield f"The k of {name} is unknown, so the clusters are compared as they were."
        if known_ack(run.manifest.ack) is None and base.manifest.ack != new.manifest.ack:
            yield f"The acknowledgment level of {name} is unknown, so the levels may differ."
    means = [row.metric for row in comparison.rows if row.is_overall_mean]
    floors = sorted(metric.floor_percent for metric in means if metric.floor_percent)
    is_open = comparison.unconfirmed_increases or any(map(_has_worsened, comparison.rows))
    if floors and (is_open or comparison.margin_percent is not None):
        smallest = span(
            percent(floor, sign=False) if floor < HUGE_PERCENT else "over 1,000%"
            for floor in (floors[0], floors[-1])
        )
        note = f"The smallest change in mean latency that these runs could confirm is {smallest}."
        if any(metric.floor_source == "assumed" for metric in means):
            note = " ".join([note, *_on_calibration(comparison, base, new)])
        yield note
    if comparison.margin_percent is not None and any(row.request for row in comparison.rows):
        yield "Single requests can be slower within `--margin`, because no calibration covers them."


def _on_calibration(comparison: Comparison, base: Run, new: Run) -> Iterator[str]:
    has_margin = comparison.margin_percent is not None
    if can_calibrate(base) and can_calibrate(new):
        yield "To measure the noise of a restart, run `quorumeter calibrate`."
        if has_margin:
            yield "Until then, `--margin` cannot show that nothing changed."
    elif has_margin:
        yield f"`--margin` cannot show that nothing changed, because {ONLY_CALIBRATED}."


def _sort_key(key: ConfigurationKey) -> tuple[str | float, ...]:
    return key.scenario, key.ack, key.rate or 0.0, key.users or 0, key.k


# --------------------------------------------------------------------------------------------------
# A comparison in words.

# From here on, percentages have no decimals.
WHOLE_PERCENT = 100.0
HUGE_PERCENT = 1_000.0
MORE_TRIALS = "`--trials 5`"


def percent(value: float, *, sign: bool = True) -> str:
    """Return "+9.1%", or "+120%"."""
    decimals = 1 if round(abs(value), 1) < WHOLE_PERCENT else 0
    return f"{fixed(value, decimals, sign=sign)}%"


def most_important_change(rows: Iterable[Row]) -> Row | None:
    """Return the confirmed change that matters most: a regression, of a request, of a latency."""
    return max(
        (row for row in rows if row.metric.verdict in WORSE + BETTER),
        key=lambda row: (
            row.metric.verdict in WORSE,
            bool(row.request),
            row.name in STATISTICS,
            abs(row.metric.estimate),
        ),
        default=None,
    )


def _subject(row: Row) -> str:
    subject = metric_name(row.name)
    if row.name in STATISTICS:
        subject += " latency"
    request = f" of {code(shortened(row.request, 60))}" if row.request else ""
    return f"{subject}{request} at {row.quorum}"


def how_to_confirm(comparison: Comparison) -> str:
    """Return the remedy for a comparison in which a configuration has only one trial."""
    trials = [configuration.trials for configuration in comparison.configurations]
    fewest = {"BASE": min(base for base, _ in trials), "NEW": min(new for _, new in trials)}
    runs = series(run for run, number in fewest.items() if number < TRIALS_NEEDED)
    return f"Repeat {runs} with {MORE_TRIALS}."


def _one_trial(comparison: Comparison) -> Iterator[str]:
    yield "That is inconclusive, because one trial cannot confirm a change."
    yield how_to_confirm(comparison)
    if any(metric.is_uncompared and not metric.lacks_trials for metric in comparison.metrics):
        yield "Other metrics lack valid results."


def _change_of_means(means: Sequence[Row], comparison: Comparison) -> str:
    """Return the range of their changes, because the largest alone would overstate the effect."""
    keys = [configuration.key for configuration in comparison.configurations]
    subject = f"The mean latency at {listed([row.key for row in means], among=keys)}"
    changes = [round(row.metric.estimate, 1) for row in means]
    least, most = min(changes), max(changes)
    if least <= 0 <= most:
        return f"{subject} changed by {span(map(percent, (least, most)))} in NEW."
    sizes = span(percent(size, sign=False) for size in sorted([abs(least), abs(most)]))
    return f"{subject} is {sizes} {'higher' if least > 0 else 'lower'} in NEW."


def _unconfirmed(comparison: Comparison) -> Iterator[str]:
    increases = comparison.unconfirmed_increases
    row = max(increases, key=lambda row: (row.is_overall_mean, abs(row.metric.estimate)))
    old, new = row.metric.base_figure, row.metric.new_figure
    if old and new:
        moved = f"rose {_from_to(old, new)}"
    else:
        moved = f"fell from {fixed(row.metric.base, 1)} to {fixed(row.metric.new, 1)}/s"
    yield f"NEW may be worse: the {_subject(row)} {moved}."
    if row.metric.lacks_trials:
        yield from _one_trial(comparison)
    else:
        yield "That is inconclusive, so run more or longer trials."


def _why_inconclusive(comparison: Comparison) -> Iterator[str]:
    """Begin the headline of a comparison without a confirmed regression."""
    means = [row for row in comparison.rows if row.is_overall_mean and row.metric.lacks_trials]
    if comparison.unconfirmed_increases:
        yield from _unconfirmed(comparison)
    elif means:
        yield _change_of_means(means, comparison)
        yield from _one_trial(comparison)
    elif comparison.doubts:
        yield "The comparison is inconclusive."
    elif comparison.has_uncompared_metrics:
        yield "The comparison is inconclusive, because valid results are missing."


def _tally(verdicts: Sequence[ChangeVerdict]) -> str:
    worse, better = (sum(map(verdicts.count, group)) or "none" for group in (WORSE, BETTER))
    clauses = [f"{worse} got worse"]
    if unclear := verdicts.count("unclear"):
        clauses.append(f"{unclear} {'is' if unclear == 1 else 'are'} unclear")
    clauses.append(f"{better} improved")
    return f"Of {count(len(verdicts), 'metric')}, {series(clauses)}."


def _headline(comparison: Comparison) -> Iterator[str]:
    metrics = [metric for metric in comparison.metrics if metric.verdict != "unknown"]
    verdicts = [metric.verdict for metric in metrics]
    total = count(len(metrics), "metric")
    if not comparison.has_regression:
        yield from _why_inconclusive(comparison)
    yield from comparison.doubts
    if row := most_important_change(comparison.rows):
        yield f"The {_change(row)}."
        yield _tally(verdicts)
    elif comparison.unconfirmed_increases:
        return
    elif not metrics:
        if not any(metric.has_estimate for metric in comparison.metrics):
            yield "No metric of NEW can be compared with BASE."
    elif comparison.doubts:
        yield f"No change is confirmed in {total}."
    elif comparison.has_uncompared_metrics:
        yield f"No change is confirmed in the other {total}."
    elif {*verdicts} == {"no change"}:
        yield f"Nothing changed by more than {exact(comparison.margin_percent or 0)}%."
    else:
        yield from _nothing_found(comparison)


def _nothing_found(comparison: Comparison) -> Iterator[str]:
    """Say what was found, and then what could have been missed."""
    means = [row for row in comparison.rows if row.is_overall_mean]
    old, new = means[-1].metric.base_figure, means[-1].metric.new_figure
    if risen := [row for row in comparison.rows if _has_worsened(row)]:
        row = max(risen, key=lambda row: abs(row.metric.estimate))
        yield f"No regression is confirmed, although the {_change(row)}."
    elif old and new:
        yield f"No regression was found: the {_subject(means[-1])} went {_from_to(old, new)}."
    else:
        yield "No regression was found."
    if not (means := [row for row in means if row.metric.verdict != "unknown"]):
        return
    places = (f"{ms(_hidden_ms(row.metric))} at {row.quorum}" for row in _extremes(means))
    yield f"An increase in the mean of about {series(places, 'or')} could have been missed."


def _has_worsened(row: Row) -> bool:
    """Whether a metric is significantly worse, but by no more than a restart can explain."""
    metric = row.metric
    if metric.verdict != "unclear" or not (metric.base and metric.new):
        return False
    if row.name == RATE:
        return metric.estimate < -LEAST_PERCENT
    return row.name in STATISTICS and metric.new - metric.base > (metric.tolerated_ms or 0.0)


def _change(row: Row) -> str:
    size = percent(abs(row.metric.estimate), sign=False)
    return f"{_subject(row)} is {size} {'higher' if row.metric.estimate > 0 else 'lower'} in NEW"


def _extremes(means: Sequence[Row]) -> list[Row]:
    """Return the smallest k, which has a scale of its own, and the least certain other one."""
    first, *others = means
    return [first, max(others, key=lambda row: _hidden_ms(row.metric))] if others else [first]


def _hidden_ms(metric: MetricChange) -> float:
    """Return the largest increase of a latency that fits the runs, or that was tolerated."""
    old, new = metric.base_figure, metric.new_figure
    if not (old and new):
        return 0.0
    most_ms = new.bounds.most - old.bounds.least
    if metric.change_percent:
        most_ms = min(most_ms, old.value * metric.change_percent[2] / 100)
    return max(most_ms, metric.tolerated_ms or 0.0)


def _from_to(old: Figure, new: Figure) -> str:
    decimals = latency_decimals([old.value, new.value])
    return f"from {old.text(decimals)} to {new.text(decimals)} ms"
