"""The results of each configuration of a run, with confidence intervals and predictions.

A configuration is one combination of scenario, ack, rate, users and k.
docs/reference/run-files.md explains its fields. A result that is not valid is null, and ``remarks``
has the reasons. Those bare numbers are for other programs: commands read the figures.
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from copy import replace
from functools import lru_cache
from statistics import fmean
from typing import Any, Literal, get_args

import msgspec

from orchestration.analysis import stats
from orchestration.analysis.stats import FIGURES, STATISTICS, Estimate, estimate
from orchestration.engines.interface.replica_check import ParityStatus
from orchestration.latency.records.run import (
    ConfigurationKey,
    TrialLatency,
    TrialRow,
    TrialStatus,
    stored_histogram,
)
from orchestration.latency.results.figure import Figure
from orchestration.latency.results.keeping_up import KeptUp, kept_up
from orchestration.latency.results.latencies import (
    added_figure,
    latency_figure,
    pairs_of,
    rough_figure,
)
from orchestration.latency.results.notes import Note, notes_on
from orchestration.latency.results.pooled import Quantity, pooled
from orchestration.latency.results.validity import (
    RATE,
    has_enough_samples,
    has_service_time,
    is_at_most_slowed,
    model_of,
    reasons_of,
    refusal,
    samples_needed,
    with_headline,
    worst_status,
)
from orchestration.latency.trials.audit import FOREIGN_SHARE
from orchestration.load.contract.histogram import LatencyCounts
from orchestration.load.contract.tasks import Tasks, merged_tasks

ACKS = ("memory", "fsync")
PARITIES: tuple[ParityStatus, ...] = get_args(ParityStatus)
# With fewer successful requests, a mean is shown, but no conclusion rests on it.
HANDFUL = 10
RunVerdict = Literal["valid", "violated", "unknown"]


class Latency(TrialLatency, frozen=True):
    """The statistics of one quantity in ms, with 95% intervals.

    Attributes:
        mean, p50, p95, p99: the statistics of all requests in all trials.
        max: the largest value in any trial.
        ci95: the 95% confidence interval ``[low, high]`` of each statistic.
    """

    ci95: dict[str, tuple[float, float] | None] = msgspec.field(default_factory=dict)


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
        too_few_for: the statistics for which the trials had too few of these requests.
        shown_ms, rough_ms, added_ms, shown_cost_ms: as in a configuration.
        unqueued_cost_ms: what this k adds to the fastest of these requests, if they are of
            scheduled tasks and their added mean is not valid.
    """

    ok: int
    errors: dict[str, int]
    response_ms: Latency
    cost_ms: Difference | None = None
    too_few_for: tuple[str, ...] = ()
    shown_ms: dict[str, Figure] = {}
    added_ms: dict[str, Figure] = {}
    shown_cost_ms: Figure | None = None
    unqueued_cost_ms: float | None = None
    rough_ms: dict[str, Figure] = {}

    @property
    def is_handful(self) -> bool:
        return self.ok < HANDFUL

    @property
    def slowdown_ms(self) -> float | None:
        """What ranks the requests by how much k slows them."""
        if self.unqueued_cost_ms is not None:
            return self.unqueued_cost_ms
        return self.shown_cost_ms.value if self.shown_cost_ms else None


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
        shown_ms: the figure of each measured statistic and of ``max``, even if it is not valid.
        added_ms, disk_added_ms: likewise, those of ``cost_ms`` and ``disk_cost_ms``.
        shown_cost_ms: the ``mean`` of ``added_ms``.
        measured_s: the measured time of all trials.
        stalls_ms: the longest stall of each trial that had one.
        kept_up: only for a custom workload: ``yes`` if it kept up with the load, ``no`` if most
            trials were saturated, ``doubtful`` if some were or their backlog grew, ``machine`` if
            this machine lacked the CPU time for scheduled tasks, or ``unknown``.
        tasks: as in a trial, but summed over the trials.
        has_unqueued_latencies: whether a trial has ``unqueued_ms``.
        rough_ms: the percentiles that have too few samples for ``shown_ms``, but at least one
            request beyond them.
        catch_up_ms, theory_catch_up_ms: the mean catch-up time, and its prediction. Only the
            built-in store has them.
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
    shown_ms: dict[str, Figure] = {}
    added_ms: dict[str, Figure] = {}
    disk_added_ms: dict[str, Figure] = {}
    shown_cost_ms: Figure | None = None
    measured_s: float = 0.0
    stalls_ms: list[float] = []
    kept_up: KeptUp = "unknown"
    tasks: Tasks | None = None
    has_unqueued_latencies: bool = False
    rough_ms: dict[str, Figure] = {}
    catch_up_ms: Figure | None = None
    theory_catch_up_ms: float | None = None

    @property
    def key(self) -> ConfigurationKey:
        return ConfigurationKey(self.scenario, self.ack, self.rate, self.users, self.k)

    def has(self, row: TrialRow) -> bool:
        return row.key.or_ack(self.ack) == self.key

    @property
    def is_quotable(self) -> bool:
        """Whether there is a valid mean response time."""
        return "mean" in valid_among(self.shown_ms)

    @property
    def is_handful(self) -> bool:
        return self.headline_ok < HANDFUL


def measured_ms(result: Configuration | Operation) -> dict[str, Figure]:
    """Return all that a sweep shows beside the count of requests, including rough percentiles."""
    figures = result.shown_ms | result.rough_ms
    return {name: figures[name] for name in FIGURES if name in figures}


def valid_among(figures: Mapping[str, Figure]) -> dict[str, Figure]:
    return {statistic: figure for statistic, figure in figures.items() if figure.is_valid}


def latency_effect(result: Configuration | Operation, statistic: str) -> stats.Effect:
    """Return the effect of k on a statistic."""
    added = result.added_ms.get(statistic)
    if added is None or not added.is_conclusive:
        return "untested"
    if not added.is_valid:
        return "higher"
    total = valid_among(result.shown_ms).get(statistic, added)
    base_ms = total.value - added.value
    negligible_ms = max(base_ms * stats.NEGLIGIBLE_PERCENT / 100, stats.NEGLIGIBLE_MS)
    return stats.effect_of(added.ci95, negligible_ms)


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
    latencies = _latencies(trials)
    added, disk_added = _added(trials, base), _added(trials, in_memory)
    others = sorted({name for row in trials for name in row.operations} - {first.operation})
    predicted, error_ms = _predict_latency(trials)
    notes = notes_on(trials)
    uncorrected = sum(row.uncorrected_samples for row in trials)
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
        response_ms=Latency(**_fields(latencies)),
        service_ms=_part_of_latency(trials, "service", timed),
        send_delay_ms=_part_of_latency(trials, "send_delay", timed),
        uncorrected_ms=_part_of_latency(
            trials,
            "uncorrected",
            {name for name in timed if uncorrected >= samples_needed(trials, name)},
        ),
        theory_ms=predicted,
        theory_mean_error_ms=error_ms,
        residual_ms=_overhead(latencies, predicted),
        cost_ms=_difference(added, trials, base),
        disk_cost_ms=_difference(disk_added, trials, in_memory),
        operations={name: _operation(trials, base, name) for name in others},
        notes=[note.text for note in notes],
        remarks=notes,
        throughput=throughput_change(trials, base) if first.is_custom else None,
        shown_ms=latencies,
        added_ms=added,
        disk_added_ms=disk_added,
        shown_cost_ms=added.get("mean"),
        measured_s=sum(row.measured_s or row.duration_s for row in trials),
        stalls_ms=[row.stall_ms for row in trials if row.stall_ms],
        kept_up=kept_up(trials) if first.is_custom else "unknown",
        tasks=merged_tasks([row.tasks for row in trials if row.tasks]),
        has_unqueued_latencies=any(row.unqueued_ms for row in trials),
        rough_ms=_rough(trials),
        catch_up_ms=_catch_up_figure(trials),
        theory_catch_up_ms=_predicted_catch_up_ms(trials),
    )


def _latencies(trials: Sequence[TrialRow]) -> dict[str, Figure]:
    return {name: figure for name in FIGURES if (figure := latency_figure(trials, name))}


def _rough(trials: Sequence[TrialRow]) -> dict[str, Figure]:
    return {name: figure for name in STATISTICS if (figure := rough_figure(trials, name))}


def _added(trials: Sequence[TrialRow], base: Sequence[TrialRow]) -> dict[str, Figure]:
    return {name: figure for name in STATISTICS if (figure := added_figure(trials, base, name))}


def _fields(figures: Mapping[str, Figure]) -> dict[str, Any]:
    """Return the fields of a `Latency`, which has only the valid values."""
    valid = valid_among(figures)
    if valid and "max" in figures:
        valid["max"] = figures["max"]
    intervals = {name: valid[name].ci95 if name in valid else None for name in STATISTICS}
    return {name: figure.value for name, figure in valid.items()} | {"ci95": intervals}


def _difference(
    added: Mapping[str, Figure], trials: Sequence[TrialRow], base: Sequence[TrialRow]
) -> Difference | None:
    if not valid_among(added):
        return None
    return Difference(**_fields(added), against=base[0].k, blocks=len(pairs_of(trials, base)))


def _part_of_latency(
    trials: Sequence[TrialRow], quantity: Quantity, valid: Collection[str]
) -> Latency:
    figures = {
        name: Figure(part.value, part.estimate.interval)
        for name in (*valid, "max")
        if valid and (part := pooled(trials, name, quantity))
    }
    return Latency(**_fields(figures))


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


def _operation(trials: Sequence[TrialRow], base: Sequence[TrialRow], name: str) -> Operation:
    """Return the results of a secondary operation, under the headline operation's rules."""
    rows = [with_headline(row, name) for row in trials]
    latencies = _latencies(rows)
    operation = Operation(
        ok=sum(row.headline_ok for row in rows),
        errors=dict(sum((Counter(row.operations[name].errors) for row in rows), Counter())),
        response_ms=Latency(**_fields(latencies)),
        shown_ms=latencies,
        rough_ms=_rough(rows),
    )
    if not trials[0].is_custom:
        return operation
    base = [with_headline(row, name) for row in base]
    added = _added(rows, base)
    is_distorted = "mean" in added and not added["mean"].is_valid
    return replace(
        operation,
        cost_ms=_difference(added, rows, base),
        added_ms=added,
        shown_cost_ms=added.get("mean"),
        too_few_for=tuple(name for name in STATISTICS if not has_enough_samples(rows, name)),
        unqueued_cost_ms=_unqueued_cost_ms(rows, base, name) if is_distorted else None,
    )


def _unqueued_cost_ms(
    trials: Sequence[TrialRow], base: Sequence[TrialRow], name: str
) -> float | None:
    """In an overload all requests wait in the same queue, so only the fastest show its cause."""
    new_ms, old_ms = _fastest_ms(trials, name), _fastest_ms(base, name)
    return min(new_ms) - min(old_ms) if new_ms and old_ms else None


def _fastest_ms(trials: Sequence[TrialRow], name: str) -> list[float]:
    """If there was a light load, a request that it lacks is known only with a queue."""
    light = [row.unqueued_ms for row in trials if row.unqueued_ms]
    if light and not any(name in each for each in light):
        return []
    return [each[name] for each in (*light, *(row.fastest_ms for row in trials)) if name in each]


def throughput_change(
    trials: Sequence[TrialRow], base: Sequence[TrialRow]
) -> ThroughputChange | None:
    """Return how a closed loop's throughput differs from the baseline's; None if it is unknown.

    The interval is that of a ratio of means of paired values, by the delta method.
    """
    pairs = [
        (new.achieved_rate or 0.0, old.achieved_rate or 0.0) for new, old in pairs_of(trials, base)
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


def _overhead(latencies: Mapping[str, Figure], predicted: Latency) -> Latency:
    overheads = {}
    for name in STATISTICS:
        measured, model_ms = latencies.get(name), getattr(predicted, name)
        if measured and model_ms is not None:
            overhead = Estimate(measured.value, measured.ci95).shifted(-model_ms)
            overheads[name] = Figure(overhead.value, overhead.interval, measured.mark)
    return Latency(**_fields(overheads))


def response_times(rows: Sequence[TrialRow], configuration: Configuration) -> LatencyCounts:
    """Return the response times of a configuration's operation over all its trials, in ns."""
    parts = [
        row.operations[configuration.operation]
        for row in rows
        if configuration.has(row) and configuration.operation in row.operations
    ]
    return _merged(tuple(part.histograms.get("response", "") for part in parts))


# A report needs each result twice, for a chart and for a file. Neither changes it.
@lru_cache(maxsize=64)
def _merged(histograms: tuple[str, ...]) -> LatencyCounts:
    return stats.merge_histograms(map(stored_histogram, histograms))


def _catch_up_figure(trials: Sequence[TrialRow]) -> Figure | None:
    """Return the mean over the trials; None if one has no value, since that may be the worst.

    If the mean latency is marked, the catch-up time gets the same mark. It stays unmarked if CPU
    contention or lag is the only cause, and the latency is at most `FOREIGN_SHARE` of the catch-up
    time.
    """
    times_ms = [row.catch_up_ms for row in trials if row.catch_up_ms is not None]
    latency = latency_figure(trials, "mean")
    if len(times_ms) < len(trials) or latency is None:
        return None
    mean = estimate(times_ms).not_below(0.0)
    # A busy machine has added at most the whole latency, which at k=0 is tiny beside the links.
    is_unaffected = (
        is_at_most_slowed(trials, "mean") and latency.value <= FOREIGN_SHARE * mean.value
    )
    if latency.is_valid or is_unaffected or not mean.value:
        return Figure(mean.value, mean.interval, origin=latency.origin)
    return Figure(mean.value, None, latency.mark, latency.reasons, latency.origin)


def _predicted_catch_up_ms(trials: Sequence[TrialRow]) -> float | None:
    """Return what the link delays alone cause, if the trials measured it and a model applies."""
    wait = model_of(trials[0])
    if isinstance(wait, str) or trials[0].catch_up_ms is None:
        return None
    return replace(wait, write_quorum=len(wait.links)).mean_ms - wait.mean_ms
