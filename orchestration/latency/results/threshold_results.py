"""Evaluates thresholds on a run's results."""

import math
from collections.abc import Sequence
from copy import replace
from difflib import get_close_matches
from typing import TYPE_CHECKING, Final, Literal

import msgspec
from msgspec.structs import asdict

from orchestration.analysis.stats import estimate
from orchestration.config.limits import format_quorums
from orchestration.config.quantities import Unit
from orchestration.config.thresholds import Threshold, ThresholdStatus, parse_thresholds, quoted
from orchestration.latency.records.reasons import Code, Reason
from orchestration.latency.records.run import ConfigurationKey, TrialRow
from orchestration.latency.results.figure import TOO_HIGH, TOO_LOW, UNRELIABLE, Figure
from orchestration.latency.results.keeping_up import has_backlog
from orchestration.latency.results.latencies import latency_figure, origin_of, why_not_measured
from orchestration.latency.results.stalls import with_stalls_ms
from orchestration.latency.results.validity import (
    has_enough_samples,
    has_valid_counts,
    samples_needed,
    too_few_samples,
    with_headline,
)
from orchestration.latency.results.waiting import has_logged_nothing
from orchestration.latency.results.wording import SHORT_CAUSES, labels, listed
from orchestration.latency.trials.delivery import has_kept_up
from orchestration.text import count, decimals_for, fixed, latency_decimals, series, span

if TYPE_CHECKING:
    from orchestration.latency.results.configurations import Configuration


# The result of all objectives of a run.
RunResult = Literal["passed", "failed", "unclear", "unknown"]
_WORST_FIRST: Final[tuple[ThresholdStatus, ...]] = ("breached", "unknown", "unclear", "passed")
NAMES_SUGGESTED: Final = 3
_OBJECTIONS: Final = {
    Code.GROWING_BACKLOG: "growing backlog",
    Code.STALL_LEFT_OUT: "stall",
    Code.LEADER_IGNORED: "no load on the cluster",
    Code.NOTHING_LOGGED: "no writes on the cluster",
}


class Check(ConfigurationKey, frozen=True, kw_only=True):
    """A threshold's result for one configuration.

    Attributes:
        measured: the measured value; None if it is only an upper bound, or decided nothing.
        ci95: its 95% confidence interval.
        reason: why there is no value.
        obstacle: the same in short: the status of the configuration, or the missing statistic.
        samples_needed: how many requests the statistic needs, if the trials had fewer.
        figure: the value that was tested, even if it is not valid.
    """

    status: ThresholdStatus
    measured: float | None = None
    ci95: tuple[float, float] | None = None
    reason: str = ""
    obstacle: str = ""
    samples_needed: int | msgspec.UnsetType = msgspec.UNSET
    figure: Figure | None = None

    @property
    def shown(self) -> Figure | None:
        """The figure, if its value says anything about the limit."""
        has_bounds = self.figure is not None and self.figure.is_bounded
        return self.figure if has_bounds or self.measured is not None else None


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
    """Evaluate one threshold, at its own values of k or else at all that were ``planned``."""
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


def without_pass(result: ThresholdResult, reason: str) -> ThresholdResult:
    """Return the result of a threshold in a run that has lost records. Only a breach remains."""
    checks = [
        replace(check, status="unknown", reason=reason, obstacle=reason)
        if check.status == "passed"
        else check
        for check in result.checks
    ]
    return replace(result, status=_worst({result.status, "unknown"}), reason=reason, checks=checks)


def result_of(outcomes: Sequence[ThresholdResult]) -> RunResult | None:
    """Return the worst result of a run's objectives; None without any."""
    if not outcomes:
        return None
    worst = _worst({outcome.status for outcome in outcomes})
    return "failed" if worst == "breached" else worst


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
    obstacle, details = str(configuration.status), configuration.reason
    needed: int | msgspec.UnsetType = msgspec.UNSET
    if threshold.is_response_time:
        name = threshold.quantity
        of_subject = trials
        if threshold.subject not in {"", configuration.operation}:
            of_subject = [with_headline(row, threshold.subject) for row in trials]
        figure = latency_figure(of_subject, name)
        if configuration.status == "ok":
            reasons = figure.reasons if figure else why_not_measured(of_subject, name)
            has_errors = any(reason.code == Code.MANY_ERRORS for reason in reasons)
            obstacle = "too many errors" if has_errors else f"no {name}"
            details = "; ".join(reason.describe(trials[0].engine) for reason in reasons)
        # A busy machine is not the cause then, because an idle one would give no value either.
        is_only_distorted = configuration.status in {"ok", *SHORT_CAUSES}
        if figure is None and is_only_distorted and not has_enough_samples(of_subject, name):
            needed = samples_needed(of_subject, name)
            obstacle = f"no {name}"
            details = too_few_samples(of_subject, name).describe(trials[0].engine)
    else:
        figure = (_rate if threshold.quantity == "rate" else _error_percent)(configuration, trials)
        if figure is None and has_valid_counts(trials):
            obstacle, details = "no data", Reason(Code.NONE_FINISHED).describe()
    status = figure.check(threshold.is_met_by) if figure else "unknown"
    if figure and status == "passed" and (code := _objection(threshold, figure, trials)):
        reason = Reason(code)
        figure = Figure(figure.value, None, UNRELIABLE, [reason], figure.origin)
        status, obstacle, details = "unknown", _OBJECTIONS[code], reason.describe()
        if code is Code.STALL_LEFT_OUT and not any(row.stall_ms for row in trials):
            obstacle = f"possible {obstacle}"
    check = Check(**asdict(configuration.key), status=status, samples_needed=needed, figure=figure)
    if figure is None or status == "unknown" or figure.is_growing or figure.mark == TOO_HIGH:
        return replace(check, reason=f"{obstacle}: {details}", obstacle=obstacle)
    return replace(check, measured=figure.value, ci95=figure.ci95)


def _objection(threshold: Threshold, figure: Figure, trials: Sequence[TrialRow]) -> Code | None:
    """Return what the run reports against a pass, although the figure meets the limit."""
    if all(row.has_ignored_leader for row in trials):
        return Code.LEADER_IGNORED
    if has_logged_nothing(trials):
        return Code.NOTHING_LOGGED
    if threshold.is_response_time:
        if has_backlog(trials) and not threshold.is_met_by(math.inf):
            return Code.GROWING_BACKLOG
        operation = threshold.subject or trials[0].operation
        most_ms = with_stalls_ms(trials, operation, threshold.quantity, figure.bounds.most)
        if not threshold.is_met_by(most_ms):
            return Code.STALL_LEFT_OUT
    if threshold.quantity == "rate" and has_backlog(trials):
        # With random arrivals, a trial that falls behind can still exceed the planned rate.
        below_planned = math.nextafter(trials[0].rate or 0.0, 0.0)
        if not threshold.is_met_by(below_planned):
            return Code.GROWING_BACKLOG
    return None


def _error_percent(configuration: Configuration, trials: Sequence[TrialRow]) -> Figure | None:
    """Return the percentage of scheduled requests that failed.

    In an invalid configuration it is a lower bound, because some may not have been counted.
    """
    succeeded = sum(row.samples for row in trials)
    failed = sum(sum(row.errors.values()) + row.dropped + row.unfinished for row in trials)
    if not succeeded + failed:
        return None
    mark = TOO_LOW if configuration.status == "invalid" else _mark_of_count(trials)
    return Figure(100 * failed / (succeeded + failed), mark=mark, origin=origin_of(trials))


def _rate(configuration: Configuration, trials: Sequence[TrialRow]) -> Figure | None:
    """Return the achieved rate.

    If the store kept up with an open loop, this is the planned rate minus failures. The number of
    responses in the window varies with the requests in flight at its ends, so at a planned rate of
    100/s, noise would decide "rate >= 100/s".
    """
    rates = [
        row.achieved_rate / _requests_per_arrival(row)
        for row in trials
        if row.achieved_rate is not None
    ]
    is_served = all(row.offered and has_kept_up(row) for row in trials) and not has_backlog(trials)
    if configuration.rate is not None and is_served:
        rates = [configuration.rate * row.samples / row.offered for row in trials]
    if len(rates) < len(trials):
        return None
    rate, mark = estimate(rates), _mark_of_count(trials)
    return Figure(rate.value, None if mark else rate.interval, mark, origin=origin_of(trials))


def _requests_per_arrival(row: TrialRow) -> float:
    """The rate of scheduled tasks counts tasks, whether or not the application keeps up."""
    sent = row.offered - row.dropped
    return sent / max(row.tasks.total - row.dropped, 1) if row.tasks and sent else 1.0


def _mark_of_count(trials: Sequence[TrialRow]) -> str:
    return "" if has_valid_counts(trials) else UNRELIABLE


# --------------------------------------------------------------------------------------------------
# The results of thresholds in words, for every medium.

MOST_DECIMALS = 3


def in_words(status: ThresholdStatus | RunResult) -> str:
    return "inconclusive" if status in {"unclear", "unknown"} else status


def finding(outcome: ThresholdResult) -> str:
    """Return the worst value that decided the status, and where else that status applies."""
    checks = outcome.checks
    deciding = [check for check in checks if check.status == outcome.status]
    measured = [(check, check.shown.value) for check in deciding if check.shown]
    if not deciding:
        return outcome.reason
    if measured:
        choose = max if outcome.status == "breached" else min
        worst, _ = choose(measured, key=lambda pair: abs(pair[1] - outcome.limit))
        text = f"{_describe_value(worst, outcome)} at {listed([worst], among=checks)}"
        if others := [check for check in deciding if check is not worst]:
            text += f" (also {in_words(outcome.status)} at {listed(others, among=checks)})"
    else:
        by_obstacle: dict[str, list[Check]] = {}
        for check in deciding:
            by_obstacle.setdefault(_obstacle(check), []).append(check)
        text = "; ".join(
            f"{obstacle} at {listed(same, among=checks)}" for obstacle, same in by_obstacle.items()
        )
    return f"{text}; {outcome.reason}" if outcome.reason else text


def _obstacle(check: Check) -> str:
    is_short = check.figure and Reason(Code.LOAD_NOT_DELIVERED) in check.figure.reasons
    if is_short:
        return "load not delivered"
    if check.samples_needed:
        return f"{check.obstacle} (it needs {count(check.samples_needed, 'request')})"
    return SHORT_CAUSES.get(check.obstacle, check.obstacle)


def details(outcome: ThresholdResult) -> str:
    """Return a line per configuration: its status, and the measured value or the reason."""
    lines = [
        f"{name}: {check.status}, "
        f"{_describe_value(check, outcome) if check.shown else check.reason}"
        for name, check in zip(labels(outcome.checks), outcome.checks, strict=True)
    ]
    return "\n".join([*lines, *filter(None, [outcome.reason])])


def _describe_value(check: Check, outcome: ThresholdResult) -> str:
    """Return "45.2 ±1.3 ms", and whether the limit lies within that interval."""
    measured = check.figure or Figure(0.0)
    unit = " ms" if outcome.unit == "ms" else outcome.unit
    decimals = _decimals(measured.value, outcome)
    text = measured.text(decimals, margin=True) + unit
    if check.status in {"passed", "breached"}:
        return text
    if measured.ci95 and measured.ci95[0] <= outcome.limit <= measured.ci95[1]:
        return f"{text} (the 95% CI includes the limit)"
    ends = span(fixed(end, decimals) for end in measured.bounds)
    return f"{text} ({ends}{unit} without CPU contention and scheduling lag)"


def _decimals(measured: float, outcome: ThresholdResult) -> int:
    """Return how many decimals show on which side of the limit the value lies."""
    limit = outcome.limit
    least = latency_decimals([measured]) if outcome.unit == "ms" else decimals_for([measured])
    for decimals in range(least, MOST_DECIMALS):
        shown = round(measured, decimals)
        if (shown > limit, shown < limit) == (measured > limit, measured < limit):
            return decimals
    return MOST_DECIMALS
