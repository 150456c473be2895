"""The catch-up time: from a write's acknowledgment until the last follower has the write.

A write is acknowledged after wait(k), and is on all n followers after wait(n). If both means cover
the same writes, their difference is the mean catch-up time.
"""

from collections import Counter
from typing import Final

# The leader records any longer wait as this one.
LONGEST_WAIT_MS: Final = 10_000.0


def mean_catch_up_ms(
    waits: Counter[tuple[int, float]], k: int, followers: int, *, in_flight_share: float = 0.0
) -> float | None:
    """Return wait(n) - wait(k); None unless every follower has acknowledged all these writes.

    Args:
        waits: see `ReportsWaits.waits`.
        in_flight_share: by how much the counts may differ, because the load is still running.
    """
    writes = Counter[int]()
    total_ms = dict.fromkeys((k, followers), 0.0)
    for (rank, wait_ms), times in waits.items():
        if wait_ms >= LONGEST_WAIT_MS:
            return None
        writes[rank] += times
        if rank in total_ms:
            total_ms[rank] += wait_ms * times
    counts = writes[0], writes[k], writes[followers]
    if not followers or not min(counts) or min(counts) < (1 - in_flight_share) * max(counts):
        return None
    return max(total_ms[followers] / writes[followers] - total_ms[k] / writes[k], 0.0)
