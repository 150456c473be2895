"""Decides whether a user's own workload waited for the write quorum at all."""

from collections.abc import Sequence
from typing import Final

import numpy as np

from orchestration.analysis.links import links_per_follower, same_links
from orchestration.analysis.stats import NS_PER_MS, percentiles_ns
from orchestration.runs.records import TrialRow, response_histogram

# A busy machine alone causes round trips of this length.
SHORTEST_ROUND_TRIP_MS: Final = 2.0
# The mean would hide a few writes among many reads of the same name.
LEVELS: Final = (*range(1, 100), 99.9)


def skips_quorum(rows: Sequence[TrialRow]) -> bool:
    """Whether the largest k added less than half a round trip to every request of a sweep.

    False if that is unknown. If the leader logged nothing, no round trip has to be known.
    """
    if not rows or not (largest := max(rows, key=lambda row: row.k)).is_custom or not largest.k:
        return False
    usable = [row for row in rows if row.headline_ok and row.stamp not in {"invalid", "saturated"}]
    trials = [row for row in usable if row.key == largest.key]
    base = [row for row in usable if row.key == largest.key.at(0)]
    if trials and all(row.is_log_unchanged for row in trials):
        return True
    round_trip_ms = min(filter(None, map(_round_trip_ms, trials)), default=0.0)
    names = {name for row in trials for name in row.operations}
    shifts_ms = (_percentiles_ms(trials, name) - _percentiles_ms(base, name) for name in names)
    # If requests became faster by as much, noise can have hidden the wait.
    return round_trip_ms >= SHORTEST_ROUND_TRIP_MS and all(
        max(shift_ms.max(), -np.median(shift_ms)) < round_trip_ms / 2 for shift_ms in shifts_ms
    )


def _round_trip_ms(row: TrialRow) -> float | None:
    """Return the typical delay of the k-th nearest link, or else what the leader reported."""
    if row.delay_ms is None:
        return row.round_trip_ms
    links = links_per_follower(row.links or same_links(1, row.delay_ms), row.followers)
    return max(sorted(link.median_ms for link in links)[: row.k])


def _percentiles_ms(trials: Sequence[TrialRow], name: str) -> np.ndarray:
    """Return the lowest value of each percentile in any trial, because noise only adds latency.

    Without such requests they are 0: k cannot have added more than the whole latency.
    """
    parts = [part for row in trials if (part := row.operations.get(name)) and part.ok]
    values_ns = [percentiles_ns(response_histogram(part), LEVELS) for part in parts]
    return np.asarray(np.min(values_ns or [[0]], axis=0) / NS_PER_MS)
