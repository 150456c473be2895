"""The measured and the predicted catch-up time of a configuration."""

from collections.abc import Sequence
from copy import replace

from orchestration.analysis.stats import estimate
from orchestration.latency.records.run import TrialRow
from orchestration.latency.results.figure import Figure
from orchestration.latency.results.latencies import latency_figure
from orchestration.latency.results.validity import is_at_most_slowed, model_of
from orchestration.latency.trials.audit import FOREIGN_SHARE


def catch_up_figure(trials: Sequence[TrialRow]) -> Figure | None:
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


def predicted_catch_up_ms(trials: Sequence[TrialRow]) -> float | None:
    """Return what the link delays alone cause, if the trials measured it and a model applies."""
    wait = model_of(trials[0])
    if isinstance(wait, str) or trials[0].catch_up_ms is None:
        return None
    return replace(wait, write_quorum=len(wait.links)).mean_ms - wait.mean_ms
