"""The figures of a configuration's latency, and of what it adds to that of a baseline."""

from collections.abc import Sequence
from copy import replace
from statistics import fmean
from typing import Final

from orchestration.analysis.stats import STATISTICS, Estimate, samples_for
from orchestration.latency.records.reasons import Code, Reason
from orchestration.latency.records.run import TrialRow
from orchestration.latency.results.distortion import link_delay_ms, possible_distortion_ms
from orchestration.latency.results.figure import TOO_HIGH, TOO_LOW, UNRELIABLE, Figure, Origin
from orchestration.latency.results.pooled import added, pooled
from orchestration.latency.results.validity import (
    Refusal,
    generator_part_ms,
    has_enough_samples,
    is_at_most_slowed,
    is_upper_bound,
    many_errors_of,
    refusal,
    samples_of,
    worst_status,
)
from orchestration.latency.trials.audit import FOREIGN_SHARE
from orchestration.latency.trials.delivery import missing_queue_ms, unmeasured_lag_ms

_UNDERSTATING: Final = frozenset({Code.MANY_ERRORS, Code.UNANSWERED, Code.QUORUM_BYPASSED})


def latency_figure(trials: Sequence[TrialRow], statistic: str) -> Figure | None:
    """Return the mean, the maximum or any percentile; None if there are too few samples."""
    if statistic == "max":
        return _maximum(trials)
    if worst_status(trials) != "saturated" and not has_enough_samples(trials, statistic):
        return None
    return _figure(trials, statistic)


def rough_figure(trials: Sequence[TrialRow], statistic: str) -> Figure | None:
    """Return a percentile that has a request beyond it, but too few for `latency_figure`.

    It describes these requests, and is shown only beside their count. No conclusion rests on it.
    """
    if samples_of(trials) < samples_for(statistic, beyond=1) or latency_figure(trials, statistic):
        return None
    figure = _figure(trials, statistic)
    return replace(figure, ci95=None, within=None) if figure else None


def _figure(trials: Sequence[TrialRow], statistic: str) -> Figure | None:
    is_growing = worst_status(trials) == "saturated"
    if len({row.operation for row in trials if row.headline_ok}) != 1:
        return None
    latency = pooled(trials, statistic)
    if latency is None:
        return None
    origin = origin_of(trials)
    if (refused := refusal(trials, statistic, is_rough=True)) is None:
        figure = Figure(latency.value, latency.estimate.interval, origin=origin)
    elif is_upper_bound(trials, statistic):
        figure = Figure(latency.value, None, TOO_HIGH, refused.reasons, origin)
    else:
        mark, reasons = _without_upper_bound(trials, refused)
        return Figure(latency.value, None, mark, reasons, origin, is_growing)
    return _with_bounds(figure, latency.estimate, trials, statistic)


def _without_upper_bound(trials: Sequence[TrialRow], refused: Refusal) -> tuple[str, list[Reason]]:
    """Return the mark and all its reasons, including those that the statuses hide."""
    affected = [row for row in trials if row.status != "ok"]
    is_understated = [
        row.status == "saturated" or row.cause.code in _UNDERSTATING for row in affected
    ]
    if refused.because != "generator" and all(is_understated):
        return TOO_LOW, refused.reasons
    if any(row.status in {"invalid", "saturated"} for row in affected):
        return UNRELIABLE, refused.reasons
    hidden = many_errors_of(trials, trials[0].operation) or Reason(Code.LOAD_NOT_DELIVERED)
    return UNRELIABLE, [*refused.reasons, hidden]


def _with_bounds(
    figure: Figure, estimate: Estimate, trials: Sequence[TrialRow], statistic: str
) -> Figure:
    below_ms = possible_distortion_ms(trials, statistic)
    above_ms = fmean(map(missing_queue_ms, trials))
    if figure.is_valid and not below_ms and not above_ms:
        return figure
    least_ms, most_ms = _ends(estimate)
    floor_ms = min(least_ms, link_delay_ms(trials[0], statistic))
    return replace(
        figure,
        within=(max(least_ms - below_ms, floor_ms), most_ms + above_ms),
        is_single_trial=not figure.is_valid and estimate.interval is None,
    )


def _ends(estimate: Estimate) -> tuple[float, float]:
    ends = estimate.value, *(estimate.interval or ())
    return min(ends), max(ends)


def why_not_measured(trials: Sequence[TrialRow], statistic: str) -> list[Reason]:
    """Return why `latency_figure` has no figure."""
    refused = refusal(trials, statistic)
    return refused.reasons if refused else [Reason(Code.NO_VALUE)]


def _maximum(trials: Sequence[TrialRow]) -> Figure | None:
    """Whatever has distorted the highest percentile has distorted the maximum."""
    figures = (latency_figure(trials, statistic) for statistic in reversed(STATISTICS))
    highest, longest = next(filter(None, figures), None), pooled(trials, "max")
    if not (highest and longest):
        return None
    figure = replace(highest, value=longest.value, ci95=None, within=None)
    return _with_bounds(figure, longest.estimate, trials, "max") if highest.is_bounded else figure


def origin_of(trials: Sequence[TrialRow]) -> Origin:
    return "derived" if any(row.is_derived for row in trials) else "measured"


def pairs_of(
    trials: Sequence[TrialRow], base: Sequence[TrialRow]
) -> list[tuple[TrialRow, TrialRow]]:
    """Return each trial with the baseline's trial of its block; none for the baseline itself."""
    base_by_block = {row.block: row for row in base if row.key != trials[0].key}
    return [(row, base_by_block[row.block]) for row in trials if row.block in base_by_block]


def added_figure(
    trials: Sequence[TrialRow], base: Sequence[TrialRow], statistic: str
) -> Figure | None:
    """Return the difference from the baseline; None for the baseline, or with too few samples.

    Only blocks with a trial of both configurations count. The trials of a block ran consecutively
    with the same arrivals, so slow drift of the machine cancels out.
    """
    if not (pairs := pairs_of(trials, base)):
        return None
    new, old = latency_figure(trials, statistic), latency_figure(base, statistic)
    after, before = (pooled(paired, statistic) for paired in zip(*pairs, strict=True))
    if not (new and old and after and before):
        return None
    difference = added(after, before)
    origin = origin_of(trials)
    are_slowed = is_at_most_slowed(trials, statistic) and is_at_most_slowed(base, statistic)
    if (new.is_valid and old.is_valid) or (
        are_slowed and _is_due_to_store(trials, base, statistic, difference.value)
    ):
        return Figure(difference.value, difference.interval, origin=origin)
    distorted = old if new.is_valid else new
    figure = Figure(difference.value, None, distorted.mark, distorted.reasons, origin)
    if difference.interval is None or not (are_slowed or (new.is_bounded and old.is_bounded)):
        return figure
    least_ms, most_ms = difference.interval
    least_ms -= possible_distortion_ms(trials, statistic) + fmean(map(unmeasured_lag_ms, base))
    most_ms += possible_distortion_ms(base, statistic) + fmean(map(unmeasured_lag_ms, trials))
    return replace(figure, within=(max(least_ms, new.bounds.least - old.bounds.most), most_ms))


def _is_due_to_store(
    trials: Sequence[TrialRow], base: Sequence[TrialRow], statistic: str, difference_ms: float
) -> bool:
    """Whether the store, not the load generator or the machine, made a statistic differ.

    On a busy machine 1 ms at k=0 is invalid, but 50 ms at k=3 still cost about 49 ms more: the
    machine added at most that 1 ms. So if only the baseline is distorted, a difference of at least
    five times its latency is valid.
    """
    new_ms, old_ms = _distortion_ms(trials, statistic), _distortion_ms(base, statistic)
    # Two measured lags cancel each other out, but an upper bound cancels nothing.
    are_measured = worst_status([*trials, *base]) == "ok"
    distortion_ms = new_ms - old_ms if are_measured else max(new_ms, old_ms)
    return abs(distortion_ms) <= FOREIGN_SHARE * abs(difference_ms)


def _distortion_ms(trials: Sequence[TrialRow], statistic: str) -> float:
    """An upper bound of what the generator and the machine added to a response time."""
    if worst_status(trials) == "ok":
        return generator_part_ms(trials, statistic)
    latency = pooled(trials, statistic)
    return latency.value if latency else 0.0
