"""Decides which rate a pilot tries next, and which it chooses. Pure.

A pilot tests some configurations, its *probes*, one after the other. Each begins at the rate that
the previous one ended with, and moves down a fixed list of rates until it finds one with valid
results. The list is fixed so that runs on one machine tend to choose the same rate, and can be
compared.
"""

import math
from collections.abc import Sequence
from typing import Final, NamedTuple

LIMIT: Final = 1.0
"""The highest strain of a valid trial. An overloaded trial's strain is infinite."""
# All trials of a run have to be valid, so one that barely is does not prove a rate.
COMFORTABLE: Final = 0.75
MOST_TRIALS_PER_RATE: Final = 3
MOST_TRIALS: Final = 20
# If no rate is sustained, a lower one is chosen only if it reduces the strain by this factor.
WORTHWHILE_RATIO: Final = 1.5


class Step(NamedTuple):
    """The next trial: an index into the probes, and its rate."""

    probe: int
    rate_per_s: float


class Choice(NamedTuple):
    """The result of a pilot. It is sustained if every probe had valid results at some rate."""

    rate_per_s: float
    is_sustained: bool


def decide(rates_per_s: Sequence[float], probes: int, strains: Sequence[float]) -> Step | Choice:
    """Return the next trial of a pilot, or its choice after at most `MOST_TRIALS`.

    Args:
        rates_per_s: descending, from the default to the floor.
        strains: the results of the earlier steps, in order: how near each trial came to being
            invalid because of its rate, where `LIMIT` is the boundary.
    """
    probe, is_sustained = 0, True
    tried: dict[float, list[float]] = {}
    rate = rates_per_s[0]
    for strain in strains:
        tried.setdefault(rate, []).append(strain)
        # One bad trial may be due to another program. It must not cost the default, nor end the
        # search at the floor. In between, the next rate is the safer choice.
        is_valid = _is_sustained(
            tried[rate], forgiven=int(rate in {rates_per_s[0], rates_per_s[-1]})
        )
        if is_valid is None:
            continue
        if not is_valid and rate != rates_per_s[-1]:
            rate = rates_per_s[rates_per_s.index(rate) + 1]
            continue
        if not is_valid:
            rate = _least_bad(tried)
            is_sustained = False
        probe, tried = probe + 1, {}
    if probe >= probes:
        return Choice(rate, is_sustained)
    return Step(probe, rate) if len(strains) < MOST_TRIALS else Choice(rate, is_sustained=False)


def _is_sustained(strains: Sequence[float], *, forgiven: int) -> bool | None:
    """Whether the trials at one rate prove it; None if another trial is needed."""
    failures = sum(strain > LIMIT for strain in strains)
    if failures > forgiven:
        return False
    if strains[-1] <= COMFORTABLE:
        return True
    return not failures if len(strains) >= MOST_TRIALS_PER_RATE else None


def _least_bad(tried: dict[float, list[float]]) -> float:
    """Return the highest rate that did about as well as any, because it gives the most samples."""
    least = {rate: min(strains) for rate, strains in tried.items()}
    limit = WORTHWHILE_RATIO * min(least.values())
    if math.isinf(limit):
        return min(least)
    return max(rate for rate, strain in least.items() if strain <= limit)
