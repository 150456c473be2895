"""The one form in which every run supports or refutes a write quorum; pure.

An *observation* says that one run found a quantity to lie in an interval. The *evidence* on a
quantity at one k combines its observations, and requirements are tested on it. A latency comes from
a single run, so its own `Figure` is tested.

The invariant: every observation can raise the evidence, but only a conclusive one gives it an upper
bound. For example, a restart of 10 s gives a downtime of "at least 10 s". Together with a failover
of 21 s, it is 21 s. Together with an outage that had not ended after 110 s, it is "at least 110 s".
"""

import math
from collections.abc import Iterable, Sequence
from enum import StrEnum
from typing import Final, NamedTuple

import msgspec

from orchestration.analysis.intervals import Interval

LATENCIES: Final = ("mean", "p50", "p95", "p99")
RATE: Final = "rate"
DOWNTIME: Final = "downtime"
APP_DOWNTIME: Final = "app_downtime"
OUTAGE: Final = "outage"
"""The longer of `DOWNTIME` and `APP_DOWNTIME`. It has evidence, but is never an observation."""
DOWNTIMES: Final = (OUTAGE, DOWNTIME, APP_DOWNTIME)
PAUSE: Final = "pause"
"""How long writes stopped in a fault that was not meant to replace the leader."""
DELAYS: Final = ("logins", "open_connections")
"""For how long such clients of an address failed, including the outage. No k changes that."""
LOST: Final = "lost"
LOST_SPAN: Final = "rpo"
APP_LOST: Final = "app_lost"
APP_ERRORS: Final = "app_errors"
LOSS_EVENTS: Final = "loss_events/yr"
FURTHER_LOSSES: Final = "further_losses"


class Source(StrEnum):
    """Where an observation comes from. Of those that have a quantity, the first is preferred."""

    DRILL = "drill"
    CHAOS = "chaos"
    REHEARSAL = "rehearsal"
    BENCHMARK = "benchmark"
    GUARANTEE = "guarantee"


class Ending(StrEnum):
    """How an outage ended."""

    FAILOVER = "failover"
    SAME_SERVER = "same-server"
    SPLIT_BRAIN = "split-brain"
    UNFINISHED = "unfinished"
    UNKNOWN_SERVER = "unknown-server"


class Observation(msgspec.Struct, frozen=True, kw_only=True):
    """What one run showed about one quantity.

    Attributes:
        k: the write quorum. Unless ``is_k_known``, it is the last one that the run had read.
        least: the lower bound. Times are in ms.
        most: the upper bound, or None if the run has only a lower one.
        is_conclusive, is_k_known: the observation supports k only if both are true.
        subject: the request of a latency, the trigger of a drill, the fault, or the address of a
            delay.
        ending: how a downtime ended.
        failovers, losing: for lost writes, how many failovers were checked, and how many of them
            lost data.
    """

    run: str
    source: Source
    k: int | None
    quantity: str
    least: float
    most: float | None
    is_conclusive: bool = True
    is_k_known: bool = True
    subject: str = ""
    ending: Ending | None = None
    failovers: int = 0
    losing: int = 0

    @property
    def known_k(self) -> int | None:
        return self.k if self.is_k_known else None

    @property
    def is_loss(self) -> bool:
        return self.quantity == LOST and self.least > 0

    @property
    def supports_k(self) -> bool:
        return self.is_conclusive and self.is_k_known


class Evidence(NamedTuple):
    """The total of lost writes, or the largest value of another quantity, from a single source."""

    interval: Interval
    observations: Sequence[Observation]

    @property
    def source(self) -> Source:
        return self.observations[0].source

    @property
    def endings(self) -> set[Ending]:
        return {observation.ending for observation in self.observations if observation.ending}


def of_quantity(observations: Iterable[Observation], *quantities: str) -> list[Observation]:
    return [observation for observation in observations if observation.quantity in quantities]


def evidence_of(observations: Iterable[Observation], quantity: str) -> Evidence | None:
    """Return None if nothing was observed. Sources are never pooled, and any loss comes first."""
    quantities = (DOWNTIME, APP_DOWNTIME) if quantity == OUTAGE else (quantity,)
    candidates = of_quantity(observations, *quantities)
    if quantity == LOST:
        candidates = [
            observation
            for observation in candidates
            if observation.is_loss or observation.supports_k
        ]
    if not candidates:
        return None
    best = min(
        candidates,
        key=lambda observation: (not observation.is_loss, [*Source].index(observation.source)),
    )
    used = [observation for observation in candidates if observation.source is best.source]
    lower = [observation.least for observation in used]
    upper = [math.inf if observation.most is None else observation.most for observation in used]
    if not any(observation.supports_k for observation in used):
        upper = [math.inf]
    if quantity == LOST:
        return Evidence(Interval(sum(lower), sum(upper)), used)
    return Evidence(Interval(max(lower), max(upper)), used)


def lost_span(observations: Sequence[Observation]) -> Evidence | None:
    """Return the evidence on `LOST_SPAN`, which is observed only for the losses of drills."""
    lost, spans = evidence_of(observations, LOST), evidence_of(observations, LOST_SPAN)
    if lost is None or not lost.interval.least:
        return lost
    if spans is None:  # even a single lost write is more than none
        return lost._replace(interval=Interval(1.0))
    has_every_span = len(spans.observations) == sum(each.is_loss for each in observations)
    if has_every_span and math.isfinite(lost.interval.most):
        return spans
    return spans._replace(interval=Interval(spans.interval.least))
