"""Decides whether a user's own workload waited for the write quorum at all."""

from collections.abc import Sequence
from typing import Final, Literal

import numpy as np

from orchestration.analysis.links import links_per_follower, same_links
from orchestration.analysis.stats import NS_PER_MS, percentiles_ns
from orchestration.latency.records.run import TrialRow, response_histogram

Doubt = Literal["no-wait", "noisy"]

# A busy machine alone causes round trips of this length.
SHORTEST_ROUND_TRIP_MS: Final = 2.0
# The mean would hide a few writes among many reads of the same name.
LEVELS: Final = (*range(1, 100), 99.9)
IS_TAIL: Final = np.greater(LEVELS, 90)


def doubt_about_wait(rows: Sequence[TrialRow]) -> Doubt | None:
    """Return "no-wait" if the largest k added less than half a round trip to every request.

    Return "noisy" if it added that only to the slowest ones, which were as slow in a trial at k=0.
    The result is None if requests waited, or if nothing suggests that they did not.
    """
    if not rows or not (largest := max(rows, key=lambda row: row.k)).is_custom or not largest.k:
        return None
    usable = [row for row in rows if row.headline_ok and row.status not in {"invalid", "saturated"}]
    trials = [row for row in usable if row.key == largest.key]
    base = [row for row in usable if row.key == largest.key.at(0)]
    if has_logged_nothing(trials):
        return "no-wait"
    round_trip_ms = min(filter(None, map(_round_trip_ms, trials)), default=0.0)
    if round_trip_ms < SHORTEST_ROUND_TRIP_MS:
        return None
    doubt: Doubt = "no-wait"
    for name in {name for row in trials for name in row.operations}:
        # Noise only adds latency, so the fastest trials are compared.
        at_k_ms = _percentiles_ms(trials, name).min(axis=0)
        base_ms = _percentiles_ms(base, name)
        added_ms = at_k_ms - base_ms.min(axis=0)
        beyond_noise_ms = np.where(IS_TAIL, at_k_ms - base_ms.max(axis=0), added_ms)
        # If requests became faster by as much, a slow baseline can have hidden the wait.
        if max(beyond_noise_ms.max(), -np.median(added_ms)) >= round_trip_ms / 2:
            return None
        if added_ms.max() >= round_trip_ms / 2:
            doubt = "noisy"
    return doubt


def has_logged_nothing(trials: Sequence[TrialRow]) -> bool:
    """Whether the trials of a k above 0 wrote nothing that could have waited for it."""
    return bool(trials) and all(row.k and row.is_log_unchanged for row in trials)


def _round_trip_ms(row: TrialRow) -> float | None:
    """Return the typical delay of the k-th nearest link, or else what the leader reported."""
    if row.delay_ms is None:
        return row.round_trip_ms
    links = links_per_follower(row.links or same_links(1, row.delay_ms), row.followers)
    return max(sorted(link.median_ms for link in links)[: row.k])


def _percentiles_ms(trials: Sequence[TrialRow], name: str) -> np.ndarray:
    """Return a row of percentiles for each trial.

    Without such requests they are 0: k cannot have added more than the whole latency.
    """
    parts = [part for row in trials if (part := row.operations.get(name)) and part.ok]
    values_ns = [percentiles_ns(response_histogram(part), LEVELS) for part in parts]
    return np.array(values_ns or [[0]]) / NS_PER_MS
