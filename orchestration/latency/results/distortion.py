"""How much of a latency may be due to a busy machine and to the load generator. Pure."""

from collections.abc import Sequence
from statistics import fmean
from typing import Final

from orchestration.latency.records.reasons import Code
from orchestration.latency.records.run import TrialRow
from orchestration.latency.results.pooled import pooled
from orchestration.latency.results.validity import generator_part_ms, model_of

# Delayed requests arrive in bursts and find cold caches, which the measured waits leave out.
SAFETY_FACTOR: Final = 2.0
# The load generator needs a CPU to send a request, and again to read its response.
TURNS_PER_REQUEST: Final = 2


def possible_distortion_ms(trials: Sequence[TrialRow], statistic: str) -> float:
    """Estimate by how much a statistic could be lower on an idle machine.

    The estimate is the sum of two parts:

    - Twice the CPU contention of the nodes.
    - Twice the lag of the load generator, or its own wait for a CPU if that is more. That wait is
      the fraction of the time for which it had no CPU, times the latency, but at most twice its
      p99 lag.

    It never takes a mean or a median below the predicted latency, which no machine can change.
    """
    if (latency := pooled(trials, statistic)) is None:
        return 0.0
    contention_ms = latency.value * fmean(map(_contention_share, trials))
    lag_ms = max(generator_part_ms(trials, statistic), 0.0)
    own_wait_ms = fmean(_generator_wait_ms(row, latency.value) for row in trials)
    # The lag includes some of that wait, so they do not add up.
    estimate_ms = SAFETY_FACTOR * contention_ms + max(SAFETY_FACTOR * lag_ms, own_wait_ms)
    return max(min(estimate_ms, latency.value - link_delay_ms(trials[0], statistic)), 0.0)


def _contention_share(row: TrialRow) -> float:
    """If a trial did not measure the effect of what distorted it, that can be the whole latency."""
    if row.status == "generator-bound" and row.cause.code != Code.LAG_SHARE:
        return 1.0
    if row.contention_share is None:
        return 1.0 if row.status == "machine-bound" else 0.0
    return row.contention_share


def _generator_wait_ms(row: TrialRow, latency_ms: float) -> float:
    """The load generator's wait for a CPU, unless the system timed the response for it."""
    if row.receive_delay_ms.mean is None:
        return 0.0
    share = row.machine.generator_wait or row.machine.crowded or 0.0
    return min(share * latency_ms, TURNS_PER_REQUEST * (row.generator_lag_ms or 0.0))


def link_delay_ms(row: TrialRow, statistic: str) -> float:
    """Return what the simulated links take on any machine; 0 if that is unknown."""
    if statistic not in {"mean", "p50"} or isinstance(wait := model_of(row), str):
        return 0.0
    return wait.mean_ms if statistic == "mean" else wait.percentiles_ms([50])[0]
