"""Decides whether the database stalled during a trial. Pure."""

from typing import Final

from orchestration.analysis.stats import NS_PER_MS, percentiles_ns
from orchestration.load.contract.results import OperationResult, TrialResult
from orchestration.load.contract.silences import ANY_REQUEST

SHORTEST_STALL_MS: Final = 250.0
# A stall is much longer than a request usually takes. Under an overload, or over a long link, a
# silence is not. The median would not do, because a stall can delay most requests of a trial.
USUAL_PERCENTILE: Final = 25.0
LATENCY_RATIO: Final = 3.0
# At a low rate, one slow request is a silence too.
LEAST_MISSED_RESPONSES: Final = 5


def longest_stall_ms(result: TrialResult) -> float:
    """Return the length of the longest stall, of all requests or of one operation; 0 if none."""
    total = OperationResult.merged(result.operations.values())
    if not total.ok:
        return 0.0
    # While the load generator itself is held up, it receives no response either.
    send_lag_ms = percentiles_ns(total.histograms["send_delay"], [99.0])[0] / NS_PER_MS
    shortest_ms = SHORTEST_STALL_MS + max(send_lag_ms, result.generator_lag_ms)
    stalls_ms = [0.0]
    for name, part in {**result.operations, ANY_REQUEST: total}.items():
        silence_ms = result.silences_ms.get(name, 0.0)
        if part.ok and silence_ms >= shortest_ms and _is_unusual(silence_ms, part, result):
            stalls_ms.append(silence_ms)
    return max(stalls_ms)


def _is_unusual(silence_ms: float, part: OperationResult, result: TrialResult) -> bool:
    usual_ms = percentiles_ns(part.histograms["response"], [USUAL_PERCENTILE])[0] / NS_PER_MS
    usual_gap_ms = 1_000 * result.measured_s / part.completed
    return silence_ms >= max(LATENCY_RATIO * usual_ms, LEAST_MISSED_RESPONSES * usual_gap_ms)
