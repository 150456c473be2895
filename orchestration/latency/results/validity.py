"""Decides which statistics are valid, and which of the others are upper bounds."""

from collections import Counter
from collections.abc import Sequence
from copy import replace
from functools import lru_cache
from statistics import fmean
from typing import Literal, NamedTuple, get_args

from orchestration.analysis.links import same_links
from orchestration.analysis.stats import (
    SAMPLES_BEYOND,
    STATISTICS,
    describe_ms,
    level_of,
    samples_for,
)
from orchestration.analysis.wait import QuorumWait, choose_wait, steady_spacing_ms
from orchestration.config.thresholds import nouns_of
from orchestration.latency.records.reasons import Code, Reason, merge_reasons
from orchestration.latency.records.run import (
    WRITE,
    OperationRow,
    TrialLatency,
    TrialRow,
    TrialStatus,
    response_histogram,
)
from orchestration.latency.results.pooled import pooled
from orchestration.latency.trials.audit import FOREIGN_SHARE, generator_ms
from orchestration.latency.trials.delivery import has_kept_up, was_delivered
from orchestration.latency.trials.evidence import error_limit, has_many_errors
from orchestration.runs.engines import recorded_engine

# --------------------------------------------------------------------------------------------------
# Whether a statistic of a configuration is valid. Reports and comparisons share this rule, so that
# no comparison uses a value that a report marks.

Because = Literal["stamp", "operations", "samples", "absent", "failures", "generator"]
RATE = "achieved_rate"
# Fewer failures of a rare request can be chance.
LEAST_FAILURES = 3
TRIAL_STATUSES: tuple[TrialStatus, ...] = get_args(TrialStatus)
# On a busy machine latencies are invalid, but the store did achieve the rate.
STATUSES_WITH_VALID_RATE: frozenset[TrialStatus] = frozenset({"ok", "machine-bound"})


class Refusal(NamedTuple):
    """Why a statistic is not valid.

    Attributes:
        because: A trial was not ok; the trials measured different operations, had too few samples
            or did not record the statistic; too many of these requests failed; or the load
            generator caused too much of it.
    """

    because: Because
    reasons: list[Reason]

    def why(self, engine: str) -> str:
        """Return the reasons as a clause."""
        return "; ".join(reason.describe(engine) for reason in self.reasons)


def worst_status(trials: Sequence[TrialRow]) -> TrialStatus:
    return max((row.status for row in trials), key=TRIAL_STATUSES.index)


def with_headline(row: TrialRow, name: str) -> TrialRow:
    """Return a trial as if this operation were its only one; counts and rates stay the same."""
    part = row.operations.get(name) or OperationRow()
    service = part.histograms.get("service") if part.ok else None
    return replace(
        row,
        operation=name,
        operations={name: part},
        response_ms=_latency_in(part.histograms.get("response", "")) if part.ok else TrialLatency(),
        service_ms=_latency_in(service) if service else TrialLatency(),
    )


# A report reads the baseline's histograms once for each k, and decoding one takes milliseconds.
@lru_cache(maxsize=4_096)
def _latency_in(encoded: str) -> TrialLatency:
    histogram = response_histogram(OperationRow(histograms={"response": encoded}))
    return TrialLatency(**describe_ms(histogram))


def samples_of(trials: Sequence[TrialRow]) -> int:
    return sum(row.headline_ok for row in trials)


def samples_needed(trials: Sequence[TrialRow], name: str) -> int:
    """Return how many samples a statistic requires, in all these trials together.

    Trials that were planned for fewer samples keep that number, so published results stay valid.
    """
    if name not in STATISTICS:
        return samples_for(name)
    return samples_for(name, min((row.samples_beyond for row in trials), default=SAMPLES_BEYOND))


def has_enough_samples(trials: Sequence[TrialRow], name: str) -> bool:
    return samples_of(trials) >= samples_needed(trials, name)


def refusal(trials: Sequence[TrialRow], name: str, *, is_rough: bool = False) -> Refusal | None:
    """Return why a metric of a configuration is not valid; None if it is.

    Args:
        trials: The trials of one configuration; at least one.
        name: A response time's statistic, or `RATE`.
        is_rough: Whether the number of samples does not matter; see `rough_figure`.
    """
    accepted = STATUSES_WITH_VALID_RATE if name == RATE else {"ok"}
    others = [status for status in reversed(TRIAL_STATUSES) if status not in accepted]
    if reasons := [reason for status in others for reason in reasons_of(trials, status)]:
        return Refusal("stamp", reasons)
    if not is_rough and not has_enough_samples(trials, name):
        return Refusal("samples", [too_few_samples(trials, name)])
    if name == RATE:
        is_absent = any(row.achieved_rate is None for row in trials)
        return Refusal("absent", [Reason(Code.NO_VALUE)]) if is_absent else None
    return latency_refusal(trials, name)


def latency_refusal(trials: Sequence[TrialRow], name: str) -> Refusal | None:
    """Return what speaks against a statistic, whatever the statuses and the number of samples."""
    if len({row.operation for row in trials}) > 1:
        return Refusal("operations", [Reason(Code.MIXED_OPERATIONS)])
    if (latency := pooled(trials, name)) is None:
        return Refusal("absent", [Reason(Code.NO_VALUE)])
    if errors := many_errors_of(trials, trials[0].operation):
        return Refusal("failures", [errors])
    if (late_ms := generator_part_ms(trials, name)) > FOREIGN_SHARE * latency.value:
        share = late_ms / max(latency.value, late_ms)
        return Refusal("generator", [Reason(Code.LAG_IN_STATISTIC, {"share": share})])
    return None


def too_few_samples(trials: Sequence[TrialRow], name: str) -> Reason:
    operations = nouns_of(trials[0].operation).plural
    if not (samples := samples_of(trials)):
        return Reason(Code.NO_SAMPLES, {"operations": operations})
    needed = samples_needed(trials, name)
    return Reason(Code.FEW_SAMPLES, {"operations": operations, "needed": needed, "fewest": samples})


def generator_part_ms(trials: Sequence[TrialRow], name: str) -> float:
    """Return how much the load generator has added to a statistic; 0 if that is unknown."""
    response, service = pooled(trials, name), pooled(trials, name, "service")
    if response is None or service is None:
        return 0.0
    return generator_ms(response.value, service.value, _receive_delay_ms(trials, name))


def _receive_delay_ms(trials: Sequence[TrialRow], name: str) -> float:
    """It has no histogram, so a percentile such as p99.9 uses the next lower one that is stored."""
    if (level := 100 if name == "max" else level_of(name)) is not None:
        lower = [stored for stored in STATISTICS if (level_of(stored) or 0) <= level]
        name = lower[-1]
    return fmean(getattr(row.receive_delay_ms, name) or 0.0 for row in trials)


def many_errors_of(trials: Sequence[TrialRow], operation: str) -> Reason | None:
    """A trial can be ok although a rare operation often fails, because the others outnumber it."""
    parts = [row.operations.get(operation) or OperationRow() for row in trials]
    failed = sum(sum(part.errors.values()) for part in parts)
    succeeded = sum(part.ok for part in parts)
    permitted = min(row.permitted_errors for row in trials)
    if not failed or not has_many_errors(failed, succeeded, permitted):
        return None
    values = {"failed": failed, "completed": failed + succeeded, "limit": error_limit(permitted)}
    return Reason(Code.MANY_ERRORS, values)


def mostly_failing(trials: Sequence[TrialRow]) -> list[str]:
    """Return the requests that failed more often than not. No limit on errors excuses that."""
    failed, succeeded = Counter[str](), Counter[str]()
    for row in trials:
        for name, part in row.operations.items():
            failed[name] += sum(part.errors.values())
            succeeded[name] += part.ok
    often = (name for name, count in failed.items() if count >= LEAST_FAILURES)
    return [name for name in often if failed[name] > succeeded[name]]


def is_at_most_slowed(trials: Sequence[TrialRow], name: str) -> bool:
    """Whether a statistic is valid, or only measured contention and lag speak against it.

    Unlike `is_upper_bound`, this allows a closed loop to have sent less because of that lag.
    """
    return all(map(_is_trial_at_most_slowed, trials)) and _has_no_other_doubt(trials, name)


def _is_trial_at_most_slowed(row: TrialRow) -> bool:
    is_slowed = row.status in {"ok", "machine-bound"} or row.cause.code == Code.LAG_SHARE
    return is_slowed and has_kept_up(row)


def _has_no_other_doubt(trials: Sequence[TrialRow], name: str) -> bool:
    refused = latency_refusal(trials, name)
    return refused is None or refused.because == "generator"


def is_upper_bound(trials: Sequence[TrialRow], name: str) -> bool:
    """Whether a statistic that is not valid would be lower on an idle machine."""
    has_wrong_data = worst_status(trials) == "invalid"
    return not has_wrong_data and was_delivered(trials) and _has_no_other_doubt(trials, name)


def has_valid_counts(trials: Sequence[TrialRow]) -> bool:
    """Whether the throughput and the error rate are the cluster's, even if it was overloaded."""
    return all(
        row.status in {"ok", "saturated", "machine-bound"}
        or (row.status == "generator-bound" and was_delivered([row]))
        for row in trials
    )


def has_service_time(trials: Sequence[TrialRow], name: str) -> bool:
    """Return whether a configuration's service time is valid; send delay does not affect it."""
    refused = refusal(trials, name)
    if refused is not None and refused.because != "generator":
        return False
    service = pooled(trials, name, "service")
    return service is not None and _receive_delay_ms(trials, name) <= FOREIGN_SHARE * service.value


def reasons_of(trials: Sequence[TrialRow], status: TrialStatus) -> list[Reason]:
    """Return the distinct reasons of the trials with this status; none if it is ok."""
    causes = [row.cause for row in trials if row.status == status != "ok"]
    recorded = [cause for cause in causes if cause.code != Code.UNRECORDED] or causes
    return [reason for reason, _ in merge_reasons((cause, None) for cause in recorded)]


# --------------------------------------------------------------------------------------------------
# Chooses the model that predicts the latency of a trial.

# The model holds if links delay each write separately: one message per write, within 5%.
_ONE_MESSAGE = (0.95, 1.05)


def model_of(row: TrialRow) -> QuorumWait | str:
    """Return the model, or the reason why none applies, as a sentence."""
    if row.is_custom:
        return (
            "There is no predicted latency, because a request of your own workload can commit any "
            "number of times, and can wait for locks."
        )
    if row.operation != WRITE:
        return "There is no predicted latency, because reads do not wait for a write quorum."
    if row.parity.absent:
        return "There is no predicted latency, because the model assumes that all links work."
    messages = row.chunks_per_write
    if row.k and messages is not None and not _ONE_MESSAGE[0] <= messages <= _ONE_MESSAGE[1]:
        return (
            "There is no predicted latency, because the model assumes one message per write, and "
            f"the links carried {messages:.2f} messages per write."
        )
    # Only the writes of a single process are evenly spaced.
    rate = row.rate if row.workload == "writes" and row.processes == 1 else None
    links = row.links or None
    if links is None and row.delay_ms:
        links = same_links(row.followers, row.delay_ms)
    if links:
        links = recorded_engine(row.engine).counting_links(links, row.k, row.engine_settings)
    spacing_ms = steady_spacing_ms(rate, row.arrivals, row.warmup_s, links)
    return choose_wait(links, row.k, row.delay_model, spacing_ms=spacing_ms)
