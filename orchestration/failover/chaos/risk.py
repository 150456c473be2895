"""Bounds the probability that a failover loses data, and finds how many faults lower it; pure.

Types of fault are never pooled. Their mixture in a run is arbitrary, and harmless types would
dilute the losses of a dangerous one. The bound of a run is that of its worst type.
"""

import math
from collections.abc import Mapping, Sequence
from typing import NamedTuple

import msgspec

from orchestration.analysis.stats import CONFIDENCE, greatest_share, least_share
from orchestration.engines.base.faults.injection import SILENT_FOLLOWER


class FaultCounts(msgspec.Struct, frozen=True, kw_only=True):
    """The faults of one type at one k.

    Attributes:
        faults, idle: those that counted, and those that did not.
        losing: those that lost data.
    """

    faults: int = 0
    idle: int = 0
    losing: int = 0


class LossBound(NamedTuple):
    """The highest 95% upper bound, and the type of fault that has it."""

    most: float
    fault: str


def loss_bound(by_fault: Mapping[str, FaultCounts], unattributed: int) -> LossBound | None:
    """Return None without a failover, or if writes were lost in an unknown fault.

    A type that never counted has an upper bound of 1.
    """
    if unattributed or not any(counts.faults for counts in by_fault.values()):
        return None
    return max(
        LossBound(greatest_share(counts.losing, counts.faults), fault)
        for fault, counts in by_fault.items()
    )


def least_loss(by_fault: Mapping[str, FaultCounts]) -> float:
    """Return the 95% lower bound for the worst type of fault."""
    # The highest lower bound is wrong if any one is, so the types share the 5% (Bonferroni). The
    # highest upper bound needs no correction: it is wrong only if that of the worst type is.
    confidence = 1 - (1 - CONFIDENCE) / max(len(by_fault), 1)
    bounds = (least_share(counts.losing, counts.faults, confidence) for counts in by_fault.values())
    return max(bounds, default=0.0)


def failovers_needed(probability: float) -> int:
    """Return how many failovers of one type, without data loss, give this upper bound."""
    return math.ceil(math.log(1 - CONFIDENCE) / math.log1p(-probability))


def kills_needed(
    failovers: int, by_fault: Mapping[str, FaultCounts], rotation: Sequence[str]
) -> int:
    """Return the ``--kills`` with which a resumed run reaches so many failovers of each type.

    Args:
        by_fault: each of its types must have counted at least once.
        rotation: see `ChaosPlan.rotation`.
    """
    kills = 0
    for fault in {*rotation} - {SILENT_FOLLOWER}:
        counts = by_fault.get(fault, FaultCounts())
        if counts.faults < failovers:
            wanted = with_margin(failovers - counts.faults, _counted_share(counts))
            positions = [position for position, other in enumerate(rotation, 1) if other == fault]
            full, last = divmod(wanted - 1, len(positions))
            kills = max(kills, full * len(rotation) + positions[last])
    return kills


def with_margin(failovers: int, counted_share: float) -> int:
    """Return how many faults give so many that count, with a margin of two standard deviations."""
    return math.ceil((failovers + 2 * math.sqrt(failovers * (1 - counted_share))) / counted_share)


def _counted_share(counts: FaultCounts) -> float:
    """Return a cautious estimate: that five faults all counted does not mean that 50 will."""
    injected = counts.faults + counts.idle
    observed = counts.faults / injected if injected else 1.0
    # After one or two faults, the confidence bound alone would ask for thousands.
    return max(least_share(counts.faults, injected), observed / 2)
