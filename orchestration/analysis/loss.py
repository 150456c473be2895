"""Predicts how long an acknowledged write is on no node that survives a fault.

A write is sent at 0 and acknowledged with the k-th answer, at T. Survivor i has it at S(i), when it
has arrived. A fault that cuts the leader's links between T and the first S(i) takes the write: that
are rate * E[max(0, min S(i) - T)] writes a fault.
"""

from __future__ import annotations

from functools import lru_cache, reduce
from typing import TYPE_CHECKING

import numpy as np

if TYPE_CHECKING:
    from collections.abc import Collection

    from numpy.typing import NDArray

    from orchestration.analysis.links import Link

# Of which the mean of a heavy tail is known to about 1%.
DRAWN_WRITES = 100_000


def exposed_ms(
    links: tuple[Link, ...], k: int, survivors: Collection[int], spacing_ms: float | None = None
) -> float:
    """Return the mean time for which an acknowledged write has reached none of the survivors.

    Args:
        links: One a follower.
        k: The write quorum.
        survivors: Indexes of links. The new leader is the one of them that has the write.
        spacing_ms: The mean time between writes, if no entry overtakes another one on its link.
    """
    first_ms = _first_arrival_ms(links, frozenset(survivors), spacing_ms)
    acknowledged_ms = _acknowledgments(links, spacing_ms)[0][k - 1] if k else 0.0
    return float(np.maximum(first_ms - acknowledged_ms, 0.0).mean())


def shares_of_last_answer(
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
    """Return when drawn writes arrive, a row for each link."""
    source = np.random.default_rng(0)
    # Stratified: each part of a link's distribution is drawn as often as it occurs.
    middles = (np.arange(DRAWN_WRITES) + 0.5) / DRAWN_WRITES
    drawn = [np.interp(source.permutation(middles), *np.array(link.delay_ms).T) for link in links]
    found: NDArray[np.float64] = np.array(drawn)
    if spacing_ms is not None:
        sent_ms = np.cumsum(source.exponential(spacing_ms, DRAWN_WRITES))
        found = np.maximum.accumulate(found + sent_ms, axis=1) - sent_ms
    return found
