"""Predicts how long an acknowledged write is on no node that survives a fault.

A write is sent at time 0 and acknowledged at T, when the k-th follower's acknowledgment arrives. It
reaches survivor i at S(i). A fault that isolates the leader between T and the earliest S(i) loses
the write, so the expected loss is rate * E[max(0, min S(i) - T)] writes per fault.
"""

from collections.abc import Collection
from functools import lru_cache, reduce
from typing import TYPE_CHECKING

import numpy as np
from numpy.typing import NDArray

if TYPE_CHECKING:
    from orchestration.analysis.links import Link

# With this many samples, the mean of a heavy-tailed distribution is accurate to about 1%.
DRAWN_WRITES = 100_000


def exposed_ms(
    links: tuple[Link, ...], k: int, survivors: Collection[int], spacing_ms: float | None = None
) -> float:
    """Return the mean time for which an acknowledged write has reached none of the survivors.

    Args:
        links: One per follower.
        k: The write quorum.
        survivors: Indexes into ``links``. A survivor that has the write is promoted.
        spacing_ms: The mean time between writes, if no entry overtakes another one on its link.
    """
    first_ms = _first_arrival_ms(links, frozenset(survivors), spacing_ms)
    acknowledged_ms = _acknowledgments(links, spacing_ms)[0][k - 1] if k else 0.0
    return float(np.maximum(first_ms - acknowledged_ms, 0.0).mean())


def kth_ack_fractions(
    links: tuple[Link, ...], k: int, spacing_ms: float | None = None
) -> list[float]:
    """Return for each link the fraction of writes for which its acknowledgment is the k-th."""
    kth = _acknowledgments(links, spacing_ms)[1][k - 1]
    shares: list[float] = (np.bincount(kth, minlength=len(links)) / len(kth)).tolist()
    return shares


@lru_cache(maxsize=2)
def _acknowledgments(
    links: tuple[Link, ...], spacing_ms: float | None
) -> tuple[NDArray[np.float64], NDArray[np.intp]]:
    """Return when the first, second ... acknowledgment of each write arrives, and by which link."""
    times_ms = _arrivals_ms(links, spacing_ms) + np.array([[link.ack_ms] for link in links])
    order = np.argsort(times_ms, axis=0)
    return np.take_along_axis(times_ms, order, axis=0), order


@lru_cache(maxsize=32)
def _first_arrival_ms(
    links: tuple[Link, ...], survivors: frozenset[int], spacing_ms: float | None
) -> NDArray[np.float64]:
    arrivals_ms = _arrivals_ms(links, spacing_ms)
    return reduce(np.minimum, (arrivals_ms[index] for index in survivors))


@lru_cache(maxsize=4)
def _arrivals_ms(links: tuple[Link, ...], spacing_ms: float | None) -> NDArray[np.float64]:
    """Return the simulated arrival times of writes, one row per link."""
    rng = np.random.default_rng(0)
    # Stratified: each part of a link's distribution is drawn as often as it occurs.
    middles = (np.arange(DRAWN_WRITES) + 0.5) / DRAWN_WRITES
    drawn = [np.interp(rng.permutation(middles), *np.array(link.delay_ms).T) for link in links]
    arrivals_ms: NDArray[np.float64] = np.array(drawn)
    if spacing_ms is not None:
        sent_ms = np.cumsum(rng.exponential(spacing_ms, DRAWN_WRITES))
        arrivals_ms = np.maximum.accumulate(arrivals_ms + sent_ms, axis=1) - sent_ms
    return arrivals_ms
