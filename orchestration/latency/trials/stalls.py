"""Decides whether the database stalled during a trial. Pure.

A *silence* is a time in which requests were in flight, but none got a response. It is a stall if
its length reaches all of these limits:

- `SHORTEST_STALL_MS` plus the load generator's own lag.
- `LATENCY_RATIO` times the request's usual latency. That is its lower quartile, or its minimum if
  the silence covers more than half of the trial.
- The time in which a load process receives `LEAST_MISSED_RESPONSES` responses on average, or
  `LEAST_MISSED_TASKS` if an ordinary locustfile runs at a fixed rate.
"""

from typing import Final

from orchestration.analysis.stats import NS_PER_MS, percentiles_ns
from orchestration.load.contract.results import OperationResult, TrialResult
from orchestration.load.contract.silences import SHORTEST_STALL_MS, Silence

# A stall is much longer than that request usually takes. Under an overload, or over a long link, a
# silence is not.
USUAL_PERCENTILE: Final = 25.0
LATENCY_RATIO: Final = 3.0
# At a low rate, one slow request is a silence too.
LEAST_MISSED_RESPONSES: Final = 5
# Scheduled tasks are drawn at random, so a request name has long gaps by chance. In an overload,
# some of its requests are in flight during all of them.
LEAST_MISSED_TASKS: Final = 15


def longest_stall_ms(result: TrialResult, processes: int) -> float:
    """Return the length of the longest stall, of all requests or of one operation; 0 if none."""
    total = OperationResult.merged(result.operations.values())
    if not (total.ok and result.silences):
        return 0.0
    # While the load generator itself is held up, it receives no response either.
    own_lag_ms = max(_percentile_ms(total, "send_delay", 99.0), result.generator_lag_ms)
    # Each process measures its own silences, so only its share of the responses can be missed.
    missed = LEAST_MISSED_TASKS if result.tasks else LEAST_MISSED_RESPONSES
    missing_ms = missed * 1_000 * result.measured_s * processes
    stalls_ms = [0.0]
    for name, part in result.operations.items():
        if not part.ok:
            continue
        own_ms, shared_ms = result.silences.get(name, Silence())
        usual_ms = _percentile_ms(part, "response", USUAL_PERCENTILE)
        if own_ms > 1_000 * result.measured_s / 2:  # it can have delayed nearly every request
            usual_ms = result.fastest_ms.get(name, usual_ms)
        shortest_ms = max(SHORTEST_STALL_MS + own_lag_ms, LATENCY_RATIO * usual_ms)
        for silence_ms, responses in ((own_ms, part.completed), (shared_ms, total.completed)):
            if silence_ms >= max(shortest_ms, missing_ms / responses):
                stalls_ms.append(silence_ms)
    return max(stalls_ms)


def _percentile_ms(part: OperationResult, quantity: str, level: float) -> float:
    return percentiles_ns(part.histograms[quantity], [level])[0] / NS_PER_MS
