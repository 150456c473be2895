"""The results of each configuration of a run, with confidence intervals and predictions.

A configuration is one combination of scenario, ack, rate, users and k.
docs/reference/run-files.md explains its fields. A result that is not valid is null, and ``remarks``
has the reasons.
"""

from __future__ import annotations

from collections import Counter
from statistics import fmean
from typing import TYPE_CHECKING, Any, Literal, get_args

import msgspec
from msgspec.structs import replace

from orchestration.analysis import stats
from orchestration.analysis.stats import STATISTICS, Estimate, estimate
from orchestration.engines.interface.replica_check import ParityStatus
from orchestration.findings.notes import Note, notes_on
from orchestration.findings.shown import Shown, shown_latency
from orchestration.findings.validity import (
    RATE,
    has_service_time,
    is_upper_bound,
    model_of,
    reasons_of,
    refusal,
    samples_needed,
    with_headline,
    worst_status,
)
from orchestration.runs.records import (
    ConfigurationKey,
    TrialLatency,
    TrialStatus,
    response_histogram,
)
from orchestration.trials.audit import FOREIGN_SHARE, generator_ms

if TYPE_CHECKING:
    from collections.abc import Sequence

    from orchestration.load.contract.histogram import LatencyCounts
    from orchestration.runs.records import TrialRow


ACKS = ("memory", "fsync")
PARITIES: tuple[ParityStatus, ...] = get_args(ParityStatus)
RunVerdict = Literal["valid", "violated", "unknown"]


class Latency(TrialLatency, frozen=True):
    """The statistics of one quantity in ms, averaged over trials, with 95% intervals.

    Attributes:
        mean, p50, p95, p99: the mean over trials of each trial's statistic.
        max: the largest value in any trial.
        ci95: the 95% confidence interval ``[low, high]`` of each statistic.
    """

    ci95: dict[str, tuple[float, float] | None] = msgspec.field(default_factory=dict)

    def estimate(self, statistic: str) -> Estimate | None:
        """Return mean, p50, p95 or p99 with its interval; None if it is not valid."""
        value = getattr(self, statistic)
        return None if value is None else Estimate(value, self.ci95.get(statistic))


class Difference(Latency, frozen=True):
    """Paired differences from a baseline, over the blocks that have a trial of both.

    Attributes:
        against, blocks: the k that it is compared with, and the number of pairs.
    """

    against: int = 0
    blocks: int = 0


class Operation(msgspec.Struct, frozen=True, omit_defaults=True):
    """One operation over all trials.

    Attributes:
        ok: successful requests.
        errors: failed requests, by error code.
        cost_ms: the latency that this k adds to a request of a custom workload, if it is known.
        too_few_for: the statistics for which a trial had too few of these requests.
        shown_ms, shown_cost_ms: as in a configuration.
    """

    ok: int
    errors: dict[str, int]
    response_ms: Latency
    cost_ms: Difference | None = None
    too_few_for: tuple[str, ...] = ()
    shown_ms: dict[str, Shown] = {}
    shown_cost_ms: Shown | None = None


class ThroughputChange(msgspec.Struct, frozen=True, kw_only=True):
    """The requests per second of a closed loop and of its baseline, over their common blocks.

    Attributes:
        against, blocks: the k that it is compared with, and the number of their common blocks.
        base_rate, rate: requests per second at the k in ``against``, and at this k.
        percent: the change.
        ci95: its 95% confidence interval.
    """

    against: int
    blocks: int
    base_rate: float
    rate: float
    percent: float
    ci95: tuple[float, float] | None

    @property
    def is_significant(self) -> bool:
        return stats.effect_of(self.ci95) in {"higher", "lower"}


class Configuration(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The results of all trials of one configuration.

    Attributes:
        ack: the acknowledgment level.
        operation: the operation that the latencies describe: ``write``, or ``read_modify_write`` or
            ``read`` in a workload without writes, or ``all`` for all requests of a custom workload.
        rate: None in a closed loop.
        users: None in an open loop.
        status: the status.
        reason: why the status is not ``ok``.
        trials: the number of trials.
        samples, headline_ok: successful requests after the warm-up: all of them, and those of
            ``operation``.
        dropped, unfinished: requests that were not sent, and requests that were in flight when the
            run was stopped.
        offered_rate, achieved_rate: scheduled and successful requests per second, averaged over
            trials.
        errors: failed requests, by error code.
        parity: the worst replica check. It is ``none`` if no replica was checked.
        response_ms, service_ms, send_delay_ms, uncorrected_ms: latency, service time, scheduling
            lag and uncorrected latency.
        theory_ms: the predicted latency.
        theory_mean_error_ms: the standard error of its mean.
        residual_ms: the overhead: latency minus predicted latency.
        cost_ms: the added latency compared with the smallest k, paired by block.
        disk_cost_ms: the added latency compared with the same k acknowledged from memory, paired by
            block.
        operations: each other operation. For a custom workload, they are the request names.
        notes: sentences on missing values and on replicas that differ.
        remarks: the same notes as data.
        throughput: only for a custom workload in a closed loop.
        shown_ms: for display only: each measured statistic, and ``max``.
        shown_cost_ms: for display only: the added mean.
    """

    scenario: str
    k: int
    ack: str
    operation: str
    rate: float | None
    users: int | None
    status: TrialStatus = msgspec.field(name="stamp")
    reason: str
    trials: int
    samples: int
    headline_ok: int
    dropped: int
    unfinished: int
    offered_rate: float | None
    achieved_rate: float | None
    errors: dict[str, int]
    parity: ParityStatus
    response_ms: Latency
    service_ms: Latency
    send_delay_ms: Latency
    uncorrected_ms: Latency
    theory_ms: Latency
    theory_mean_error_ms: float | None
    residual_ms: Latency
    cost_ms: Difference | None
    disk_cost_ms: Difference | None
    operations: dict[str, Operation]
    notes: list[str]
    remarks: list[Note]
    throughput: ThroughputChange | None = None
    shown_ms: dict[str, Shown] = {}
    shown_cost_ms: Shown | None = None

    @property
    def key(self) -> ConfigurationKey:
        return ConfigurationKey(self.scenario, self.ack, self.rate, self.users, self.k)

    def has(self, row: TrialRow) -> bool:
        return row.key.or_ack(self.ack) == self.key

    @property
    def is_quotable(self) -> bool:
        """Whether there is a valid mean response time."""
        return self.response_ms.mean is not None


def latency_effect(
    result: Configuration | Operation, statistic: str, cost: Difference | None = None
) -> stats.Effect:
    """Return the effect of k on a statistic, or that of another difference from a baseline."""
    if (added := (cost or result.cost_ms or Difference()).estimate(statistic)) is None:
        return "untested"
    base_ms = (getattr(result.response_ms, statistic) or added.value) - added.value
    negligible_ms = max(base_ms * stats.NEGLIGIBLE_PERCENT / 100, stats.NEGLIGIBLE_MS)
    return stats.effect_of(added.interval, negligible_ms)


def configurations_of(rows: Sequence[TrialRow], ack: str) -> list[Configuration]:
    """Group trials into configurations. `ack` is the default for rows that have none."""
    grouped: dict[ConfigurationKey, list[TrialRow]] = {}
    for row in rows:
        grouped.setdefault(row.key, []).append(row)
    keys = sorted(grouped, key=_sort_key)
    return [
        _summarize_trials(
            grouped[key],
            base=grouped[min((other for other in keys if other.at(key.k) == key), key=_sort_key)],
            in_memory=grouped.get(replace(key, ack="memory"), []),
            ack=key.ack or ack,
        )
        for key in keys
    ]


def _sort_key(key: ConfigurationKey) -> tuple[object, ...]:
    """Sort key: memory before disk, then by k."""
    ack = ACKS.index(key.ack) if key.ack in ACKS else len(ACKS)
    return key.scenario, ack, key.ack, key.rate or 0.0, key.users or 0, key.k


def _summarize_trials(
    trials: list[TrialRow], *, base: list[TrialRow], in_memory: list[TrialRow], ack: str
) -> Configuration:
    first = trials[0]
    status = worst_status(trials)
    timed = {name for name in STATISTICS if has_service_time(trials, name)}
    response = _response(trials)
    others = sorted({name for row in trials for name in row.operations} - {first.operation})
    predicted, error_ms = _predict_latency(trials)
    notes = notes_on(trials)
    fewest_uncorrected = min(row.uncorrected_samples for row in trials)
    cost = _difference(trials, base)
    return Configuration(
        scenario=first.scenario,
        k=first.k,
        ack=ack,
        operation=first.operation,
        rate=first.rate,
        users=first.users,
        status=status,
        reason="; ".join(reason.describe(first.engine) for reason in reasons_of(trials, status)),
        trials=len(trials),
        samples=sum(row.samples for row in trials),
        headline_ok=sum(row.headline_ok for row in trials),
        dropped=sum(row.dropped for row in trials),
        unfinished=sum(row.unfinished for row in trials),
        offered_rate=_mean_rate([row.offered_rate for row in trials]),
        achieved_rate=_mean_rate([row.achieved_rate for row in trials]),
        errors=dict(sum((Counter(row.errors) for row in trials), Counter())),
        parity=max((row.parity.status for row in trials), key=PARITIES.index),
        response_ms=response,
        service_ms=_latency([row.service_ms for row in trials], timed),
        send_delay_ms=_latency([row.send_delay_ms for row in trials], timed),
        uncorrected_ms=_latency(
            [row.uncorrected_ms for row in trials],
            {name for name in timed if fewest_uncorrected >= samples_needed(trials)[name]},
        ),
        theory_ms=predicted,
        theory_mean_error_ms=error_ms,
        residual_ms=_overhead(response, predicted),
        cost_ms=cost,
        disk_cost_ms=_difference(trials, in_memory) if in_memory else None,
        operations={name: _operation(trials, base, name) for name in others},
        notes=[note.text for note in notes],
        remarks=notes,
        throughput=throughput_change(trials, base) if first.is_custom else None,
        shown_ms=_shown(trials),
        shown_cost_ms=_shown_cost(trials, base, cost),
    )


def _shown(trials: Sequence[TrialRow]) -> dict[str, Shown]:
    latencies = {name: shown for name in STATISTICS if (shown := shown_latency(trials, name))}
    if latencies and (longest := [ms for row in trials if (ms := row.response_ms.max)]):
        # Whatever has distorted the highest percentile has distorted the maximum.
        latencies["max"] = replace([*latencies.values()][-1], value=max(longest), ci95=None)
    return latencies


def _shown_cost(
    trials: Sequence[TrialRow], base: Sequence[TrialRow], cost: Difference | None
) -> Shown | None:
    """Return the added mean latency. If it is not valid, it has the mark of a distorted mean."""
    if cost and (valid := cost.estimate("mean")):
        return Shown(valid.value, valid.interval)
    new, old = shown_latency(trials, "mean"), shown_latency(base, "mean")
    if new and old and _pairs(trials, base):
        return Shown(new.value - old.value, mark=new.mark or old.mark)
    return None


def _latency(latencies: Sequence[TrialLatency], valid: set[str]) -> Latency:
    estimates = {name: _over_trials(latencies, name) for name in STATISTICS if name in valid}
    largest = [trial.max for trial in latencies if trial.max is not None]
    return Latency(**_fields(estimates), max=max(largest) if valid and largest else None)


def _fields(estimates: dict[str, Estimate | None]) -> dict[str, Any]:
    """Return the fields of a `Latency` for these estimates."""
    valid = {name: statistic for name, statistic in estimates.items() if statistic}
    intervals = {name: valid[name].interval if name in valid else None for name in STATISTICS}
    return {name: statistic.value for name, statistic in valid.items()} | {"ci95": intervals}


def _over_trials(latencies: Sequence[TrialLatency], name: str) -> Estimate | None:
    values = [getattr(trial, name) for trial in latencies]
    # An interval by Student's t may reach below 0, but a latency cannot.
    return None if None in values else estimate(values).not_below(0.0)


def _mean_rate(rates: Sequence[float | None]) -> float | None:
    recorded = [rate for rate in rates if rate is not None]
    return sum(recorded) / len(recorded) if recorded else None


def _predict_latency(trials: Sequence[TrialRow]) -> tuple[Latency, float | None]:
    """Return the predicted latency and the sampling error of its mean, if a model applies."""
    first = trials[0]
    wait = model_of(first)
    if isinstance(wait, str):
        return Latency(ci95=dict.fromkeys(STATISTICS)), None
    p50, p95, p99 = wait.percentiles_ms([50, 95, 99])
    predicted = Latency(wait.mean_ms, p50, p95, p99, wait.max_ms, dict.fromkeys(STATISTICS))
    headline_ok = sum(row.headline_ok for row in trials)
    return predicted, wait.mean_error_ms(headline_ok) if headline_ok else None


def _response(trials: Sequence[TrialRow]) -> Latency:
    valid = {name for name in STATISTICS if refusal(trials, name) is None}
    return _latency([row.response_ms for row in trials], valid)


def _operation(trials: Sequence[TrialRow], base: Sequence[TrialRow], name: str) -> Operation:
    """Return the results of a secondary operation, under the headline operation's rules."""
    rows = [with_headline(row, name) for row in trials]
    operation = Operation(
        ok=sum(row.headline_ok for row in rows),
        errors=dict(sum((Counter(row.operations[name].errors) for row in rows), Counter())),
        response_ms=_response(rows),
        shown_ms=_shown(rows),
    )
    if not trials[0].is_custom:
        return operation
    fewest = min(row.headline_ok for row in rows)
    needed = samples_needed(rows)
    base = [with_headline(row, name) for row in base]
    cost = _difference(rows, base)
    return replace(
        operation,
        cost_ms=cost,
        shown_cost_ms=_shown_cost(rows, base, cost),
        too_few_for=tuple(statistic for statistic in STATISTICS if fewest < needed[statistic]),
    )


def throughput_change(
    trials: Sequence[TrialRow], base: Sequence[TrialRow]
) -> ThroughputChange | None:
    """Return how a closed loop's throughput differs from the baseline's; None if it is unknown.

    The interval is that of a ratio of means of paired values, by the delta method.
    """
    pairs = [
        (new.achieved_rate or 0.0, old.achieved_rate or 0.0) for new, old in _pairs(trials, base)
    ]
    if not pairs or trials[0].users is None or refusal(trials, RATE) or refusal(base, RATE):
        return None
    rate, base_rate = (fmean(rates) for rates in zip(*pairs, strict=True))
    if not base_rate:
        return None
    ratio = rate / base_rate
    ratios = [ratio + (new - ratio * old) / base_rate for new, old in pairs]
    percent = estimate([100 * value for value in ratios]).not_below(0.0).shifted(-100)
    return ThroughputChange(
        against=base[0].k,
        blocks=len(pairs),
        base_rate=base_rate,
        rate=rate,
        percent=percent.value,
        ci95=percent.interval,
    )


def _pairs(trials: Sequence[TrialRow], base: Sequence[TrialRow]) -> list[tuple[TrialRow, TrialRow]]:
    """Return each trial with the baseline's trial of its block; none for the baseline itself."""
    base_by_block = {row.block: row for row in base if row.key != trials[0].key}
    return [(row, base_by_block[row.block]) for row in trials if row.block in base_by_block]


def _overhead(response: Latency, predicted: Latency) -> Latency:
    overheads: dict[str, Estimate | None] = {}
    for name in STATISTICS:
        measured = response.estimate(name)
        model = getattr(predicted, name)
        overheads[name] = measured.shifted(-model) if measured and model is not None else None
    return Latency(**_fields(overheads))


def _difference(trials: Sequence[TrialRow], base: Sequence[TrialRow]) -> Difference | None:
    """Return the paired difference from the baseline; None for the baseline, or if invalid.

    Only blocks with a trial of both configurations count. The trials of a block ran consecutively
    with the same arrivals, so slow drift of the machine cancels out.
    """
    pairs = _pairs(trials, base)
    differences: dict[str, Estimate | None] = {
        name: estimate(
            [getattr(new.response_ms, name) - getattr(old.response_ms, name) for new, old in pairs]
        )
        for name in STATISTICS
        if pairs and _is_due_to_store(trials, base, pairs, name)
    }
    if not differences:
        return None
    return Difference(**_fields(differences), against=base[0].k, blocks=len(pairs))


def _is_due_to_store(
    trials: Sequence[TrialRow],
    base: Sequence[TrialRow],
    pairs: Sequence[tuple[TrialRow, TrialRow]],
    name: str,
) -> bool:
    """Whether the store, not the load generator or the machine, made a statistic differ.

    On a busy machine 1 ms at k=0 is invalid, but 50 ms at k=3 still cost about 49 ms more: the
    machine added at most that 1 ms.
    """
    if not (is_upper_bound(trials, name) and is_upper_bound(base, name)):
        return False
    difference_ms = sum(
        getattr(new.response_ms, name) - getattr(old.response_ms, name) for new, old in pairs
    )
    new_ms = sum(_distortion_ms(new, name) for new, _ in pairs)
    old_ms = sum(_distortion_ms(old, name) for _, old in pairs)
    # Two measured lags cancel each other out, but an upper bound cancels nothing.
    are_measured = worst_status([*trials, *base]) == "ok"
    distortion_ms = new_ms - old_ms if are_measured else max(new_ms, old_ms)
    is_valid = not (refusal(trials, name) or refusal(base, name))
    return is_valid or abs(distortion_ms) <= FOREIGN_SHARE * abs(difference_ms)


def _distortion_ms(trial: TrialRow, name: str) -> float:
    """An upper bound of what the generator and the machine added to a response time."""
    if trial.status != "ok":
        return getattr(trial.response_ms, name) or 0.0
    return generator_ms(trial, name)


def response_times(rows: Sequence[TrialRow], configuration: Configuration) -> LatencyCounts:
    """Return the response times of a configuration's operation over all its trials, in ns."""
    parts = [
        row.operations[configuration.operation]
        for row in rows
        if configuration.has(row) and configuration.operation in row.operations
    ]
    return stats.merge_histograms(response_histogram(part) for part in parts)
