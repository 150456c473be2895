"""Evaluates thresholds on a run's results."""

from __future__ import annotations

import math
from decimal import Decimal
from difflib import get_close_matches
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

import msgspec
from msgspec.structs import asdict

from orchestration.analysis.intervals import Interval, compare_with_limit
from orchestration.analysis.stats import (
    FIGURES,
    NS_PER_MS,
    SAMPLES_NEEDED,
    STATISTICS,
    Estimate,
    describe_ms,
    estimate,
    percentiles_ns,
)
from orchestration.config.limits import format_quorums
from orchestration.config.quantities import Unit
from orchestration.config.thresholds import (
    Threshold,
    ThresholdStatus,
    parse_thresholds,
    quoted,
)
from orchestration.errors import OF_THRESHOLD, ExitCode
from orchestration.findings.notes import why_missing
from orchestration.findings.validity import many_errors_of, refusal, too_few_samples, with_headline
from orchestration.findings.wording import labels, listed, with_interval
from orchestration.runs.reasons import Code, Reason
from orchestration.runs.records import ConfigurationKey, OperationRow, response_histogram
from orchestration.text import decimals_for, latency_decimals, series

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from orchestration.findings.configurations import Configuration
    from orchestration.load.contract.histogram import LatencyCounts
    from orchestration.runs.records import TrialRow


# The result of all objectives of a run.
RunResult = Literal["passed", "failed", "unclear", "unknown"]
_WORST_FIRST: Final[tuple[ThresholdStatus, ...]] = ("breached", "unknown", "unclear", "passed")
NAMES_SUGGESTED: Final = 3


class Check(ConfigurationKey, frozen=True, kw_only=True):
    """A threshold's result for one configuration.

    Attributes:
        measured: the measured value.
        ci95: its 95% confidence interval.
        reason: why there is no value.
        obstacle: the same in short: the status of the configuration, or the missing statistic.
    """

    status: ThresholdStatus
    measured: float | None = None
    ci95: tuple[float, float] | None = None
    reason: str = ""
    obstacle: str = ""


class _Unmeasured(NamedTuple):
    """Why a threshold has no value to check: `Check.obstacle`, and a clause with the details."""

    obstacle: str
    details: str


class ThresholdResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of one threshold.

    Attributes:
        text: for example ``p99 < 50ms at k=3``, which has the ``limit`` 50 and the ``unit`` ``ms``.
        status: the worst result of its checks.
        reason: which configurations are missing.
        checks: one per configuration.
    """

    text: str
    status: ThresholdStatus
    limit: float
    unit: Unit
    reason: str
    checks: list[Check]


def evaluate_all(
    texts: Sequence[str],
    configurations: Sequence[Configuration],
    rows: Sequence[TrialRow],
    planned: Sequence[int] = (),
) -> list[ThresholdResult]:
    return [
        evaluate(threshold, configurations, rows, planned)
        for threshold in parse_thresholds(texts, "A threshold of the run")
    ]


def evaluate(
    threshold: Threshold,
    configurations: Sequence[Configuration],
    rows: Sequence[TrialRow],
    planned: Sequence[int] = (),
) -> ThresholdResult:
    """Evaluate one threshold, at its own values of k or else at all that were ``planned``.

    The status is ``unknown`` if a selected configuration has no valid result. It is ``unclear`` if
    the limit lies within the 95% interval, so that another run might fall on the other side. A
    saturated configuration breaches every upper bound on latency, because its queue grows without
    limit.
    """
    wanted = threshold.quorums
    no_request = why_no_request(threshold, rows)
    checks = [
        _check(threshold, configuration, [row for row in rows if configuration.has(row)])
        for configuration in configurations
        if not no_request and (wanted is None or configuration.k in wanted)
    ]
    reason = no_request or _why_absent(
        wanted or planned, {configuration.k for configuration in configurations}
    )
    statuses: set[ThresholdStatus] = {check.status for check in checks}
    return ThresholdResult(
        text=threshold.text,
        status=_worst(statuses | {"unknown"} if reason else statuses),
        limit=threshold.limit,
        unit=threshold.unit,
        reason=reason,
        checks=checks,
    )


def result_of(outcomes: Sequence[ThresholdResult]) -> RunResult | None:
    """Return the worst result of a run's objectives; None without any."""
    if not outcomes:
        return None
    worst = _worst({outcome.status for outcome in outcomes})
    return "failed" if worst == "breached" else worst


def exit_code(outcomes: Iterable[ThresholdResult]) -> ExitCode:
    """99 if a threshold is breached, else 2 if one is unknown or unclear, else 0."""
    return OF_THRESHOLD[_worst({outcome.status for outcome in outcomes})]


def _worst(statuses: set[ThresholdStatus]) -> ThresholdStatus:
    return next((status for status in _WORST_FIRST if status in statuses), "passed")


def why_no_request(threshold: Threshold, rows: Sequence[TrialRow]) -> str:
    """Return a clause if no trial had the request that a threshold names; otherwise ""."""
    names = sorted({name for row in rows if row.is_custom for name in row.other_operations})
    if not threshold.request or not rows or threshold.request in names:
        return ""
    similar = get_close_matches(threshold.request, names, n=NAMES_SUGGESTED, cutoff=0.0)
    which = "the closest names are" if len(names) > len(similar) else "the run has only"
    hint = f" ({which} {series(map(quoted, similar))})" if similar else ""
    return f"no request is named {quoted(threshold.request)}{hint}"


def _why_absent(wanted: Sequence[int], measured: set[int]) -> str:
    absent = set(wanted) - measured
    if absent:
        return f"k={format_quorums(absent)} was not measured"
    return "" if measured else "nothing was measured"


def _check(threshold: Threshold, configuration: Configuration, trials: Sequence[TrialRow]) -> Check:
    value = _measure(threshold, configuration, trials)
    if isinstance(value, _Unmeasured):
        is_latency_limit = threshold.is_response_time and threshold.is_upper_bound
        return Check(
            **asdict(configuration.key),
            status="breached"
            if is_latency_limit and configuration.status == "saturated"
            else "unknown",
            reason=f"{value.obstacle}: {value.details}",
            obstacle=value.obstacle,
        )
    ends = value.value, *(value.interval or ())
    result = compare_with_limit(Interval(min(ends), max(ends)), threshold.is_met_by)
    status: ThresholdStatus = "unclear" if result == "unknown" else result
    return Check(
        **asdict(configuration.key), status=status, measured=value.value, ci95=value.interval
    )


def _measure(
    threshold: Threshold, configuration: Configuration, trials: Sequence[TrialRow]
) -> Estimate | _Unmeasured:
    """Return the configuration's result in the threshold's unit, or why there is none."""
    if threshold.is_response_time:
        operation = threshold.request or threshold.operation or configuration.operation
        latency = _response_time(threshold, operation, configuration, trials)
        # The successes understate the latency, so they can breach a limit but not pass it.
        is_met = isinstance(latency, Estimate) and threshold.is_met_by(latency.value)
        if is_met and (errors := many_errors_of(trials, operation)):
            return _Unmeasured("too many errors", errors.describe())
        return latency
    value = _rate(configuration, trials) if threshold.quantity == "rate" else _error_percent(trials)
    if not _is_valid(threshold, configuration, value):
        return _Unmeasured(configuration.status, configuration.reason)
    return value or _Unmeasured("no data", Reason(Code.NONE_FINISHED).describe())


def _is_valid(
    threshold: Threshold, configuration: Configuration, measured: Estimate | None
) -> bool:
    """Whether a throughput or an error rate is valid, which does not require the status ok.

    Both are valid if the store was overloaded or the machine was busy. The errors of an invalid
    configuration can breach a threshold but not pass it, because some may not have been counted.
    """
    if (
        configuration.status == "invalid"
        and threshold.quantity == "errors"
        and measured is not None
    ):
        return not threshold.is_met_by(measured.value)
    return configuration.status in {"ok", "saturated", "machine-bound"}


def _error_percent(trials: Sequence[TrialRow]) -> Estimate | None:
    """Return the percentage of scheduled requests that failed."""
    succeeded = sum(row.samples for row in trials)
    failed = sum(sum(row.errors.values()) + row.dropped + row.unfinished for row in trials)
    return Estimate(100 * failed / (succeeded + failed), None) if succeeded + failed else None


def _rate(configuration: Configuration, trials: Sequence[TrialRow]) -> Estimate | None:
    """Return the achieved rate.

    If the store kept up with an open loop, this is the planned rate minus failures. The number of
    responses in the window varies with the requests in flight at its ends, so at a planned rate of
    100/s, noise would decide "rate >= 100/s".
    """
    if (
        configuration.rate is not None
        and configuration.status in {"ok", "machine-bound"}
        and all(row.offered for row in trials)
    ):
        return estimate([configuration.rate * row.samples / row.offered for row in trials])
    rates = [row.achieved_rate for row in trials if row.achieved_rate is not None]
    return estimate(rates) if len(rates) == len(trials) else None


def _response_time(
    threshold: Threshold, operation: str, configuration: Configuration, trials: Sequence[TrialRow]
) -> Estimate | _Unmeasured:
    name = threshold.quantity
    if configuration.status != "ok":
        return _Unmeasured(configuration.status, configuration.reason)
    reported = name if name in FIGURES else _next_lower(name)
    if threshold.request or operation != configuration.operation:
        rows = [with_headline(row, operation) for row in trials]
        if refused := refusal(rows, reported):
            return _Unmeasured(f"no {reported}", refused.why(rows[0].engine))
    else:
        value: float | None = getattr(configuration.response_ms, reported)
        if value is None:
            return _Unmeasured(f"no {reported}", why_missing(configuration.remarks, reported))
        if reported == name:
            return Estimate(value, configuration.response_ms.ci95.get(name))
    parts = [row.operations.get(operation) or OperationRow() for row in trials]
    fewest = min(part.ok for part in parts)
    needed = samples_needed(name)
    if fewest < needed:
        return _Unmeasured(f"no {name}", too_few_samples(operation, fewest, needed).describe())
    values = [_value_ms(response_histogram(part), name) for part in parts]
    return Estimate(max(values), None) if name == "max" else estimate(values).not_below(0.0)


def samples_needed(quantity: str) -> int:
    """The samples per trial that a statistic needs: 1,000 for p99, 10,000 for p99.9."""
    if not (level := level_of(quantity)):
        return SAMPLES_NEEDED.get(quantity, 1)
    return math.ceil(SAMPLES_NEEDED["p99"] / (100 - level))


def level_of(quantity: str) -> Decimal | None:
    """99.9 for p99.9; None for a quantity that is not a percentile."""
    return Decimal(quantity[1:]) if quantity[1:2].isdigit() else None


def _next_lower(percentile: str) -> str:
    """The nearest reported statistic below a percentile, p99 for p99.9; it has to be valid too."""
    level = level_of(percentile) or 0
    lower = [
        name for name in STATISTICS if (other_level := level_of(name)) and other_level <= level
    ]
    return lower[-1] if lower else STATISTICS[0]


def _value_ms(histogram: LatencyCounts, name: str) -> float:
    if (level := level_of(name)) is None:
        return float(describe_ms(histogram)[name] or 0.0)
    return percentiles_ns(histogram, [float(level)])[0] / NS_PER_MS


# --------------------------------------------------------------------------------------------------
# The results of thresholds in words, for every medium.

MOST_DECIMALS = 3


def finding(outcome: ThresholdResult) -> str:
    """Return the worst value that decided the status, and where else that status applies."""
    checks = outcome.checks
    deciding = [check for check in checks if check.status == outcome.status]
    measured = [check for check in deciding if check.measured is not None]
    if not deciding:
        return outcome.reason
    if measured:
        choose = max if outcome.status == "breached" else min
        worst = choose(measured, key=lambda check: abs((check.measured or 0.0) - outcome.limit))
        text = f"{_describe_value(worst, outcome)} at {listed([worst], among=checks)}"
        if others := [check for check in deciding if check is not worst]:
            text += f" (also {outcome.status} at {listed(others, among=checks)})"
    else:
        obstacles = ", ".join(dict.fromkeys(check.obstacle for check in deciding))
        text = f"no result at {listed(deciding, among=checks)} ({obstacles})"
    return f"{text}; {outcome.reason}" if outcome.reason else text


def details(outcome: ThresholdResult) -> str:
    """Return a line per configuration: its status, and the measured value or the reason."""
    lines = [
        f"{name}: {check.status}, "
        f"{check.reason if check.measured is None else _describe_value(check, outcome)}"
        for name, check in zip(labels(outcome.checks), outcome.checks, strict=True)
    ]
    return "\n".join([*lines, *filter(None, [outcome.reason])])


def _describe_value(check: Check, outcome: ThresholdResult) -> str:
    """Return "45.2 ±1.3 ms", and whether the limit lies within that interval."""
    measured = Estimate(check.measured or 0.0, check.ci95)
    unit = " ms" if outcome.unit == "ms" else outcome.unit
    text = with_interval(measured, _decimals(measured.value, outcome)) + unit
    return f"{text} (the 95% CI includes the limit)" if check.status == "unclear" else text


def _decimals(measured: float, outcome: ThresholdResult) -> int:
    """Return how many decimals show on which side of the limit the value lies."""
    limit = outcome.limit
    least = latency_decimals([measured]) if outcome.unit == "ms" else decimals_for([measured])
    for decimals in range(least, MOST_DECIMALS):
        shown = round(measured, decimals)
        if (shown > limit, shown < limit) == (measured > limit, measured < limit):
            return decimals
    return MOST_DECIMALS
