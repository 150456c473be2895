"""Works out which configurations acknowledged the writes that a failover lost."""

from collections import deque
from collections.abc import Hashable
from dataclasses import dataclass
from itertools import dropwhile
from typing import NamedTuple

from orchestration.cluster.web.view import Failover, View

MOST_SPANS = 1_000


@dataclass(slots=True)
class _Span[C: Hashable]:
    """One configuration under one leader, which committed the positions in (first, last]."""

    configuration: C
    epoch: int
    k: int
    first: int
    last: int
    from_s: float
    to_s: float


class Loss(NamedTuple):
    """A number of lost writes, and the period in which they were acknowledged."""

    writes: int
    from_s: float
    to_s: float


class Ledger[C: Hashable]:
    """Records which log positions were committed under each configuration."""

    def __init__(self) -> None:
        self._spans: deque[_Span[C]] = deque(maxlen=MOST_SPANS)

    def record(self, configuration: C, view: View, at_s: float) -> None:
        if view.leader is None:
            return
        span = self._spans[-1] if self._spans else None
        # A change of k is a log entry but not a write, so the poll that reveals it counts nothing.
        if span and (span.epoch, span.k) == (view.epoch, view.k) and view.committed > span.last:
            span.last, span.to_s = view.committed, at_s
        if span is None or (span.epoch, span.configuration) != (view.epoch, configuration):
            first = view.committed
            self._spans.append(_Span(configuration, view.epoch, view.k, first, first, at_s, at_s))

    def configuration_before(self, failover: Failover) -> C | None:
        """Return the old leader's last configuration."""
        return next((span.configuration for span in self._before(failover)), None)

    def losses(self, failover: Failover) -> list[tuple[C, Loss]]:
        """Return the losses, newest first. They are a lower bound, since the leader is polled."""
        if failover.kept is None or not failover.is_forced:
            return []
        losses = []
        spans = self._before(failover)
        ceiling = spans[0].last if spans else 0
        for span in spans:
            low = max(span.first, failover.kept)
            high = min(span.last, ceiling)
            if high > low:
                # The load is constant within a span, so time is proportional to position.
                step_s = (span.to_s - span.from_s) / (span.last - span.first)
                from_s, to_s = (
                    span.from_s + step_s * (number - span.first) for number in (low, high)
                )
                losses.append((span.configuration, Loss(high - low, from_s, to_s)))
            # Higher positions of older spans were reused after an earlier failover lost them.
            ceiling = min(ceiling, span.first)
        return losses

    def _before(self, failover: Failover) -> list[_Span[C]]:
        """Return the spans, newest first. A poll may have seen the new leader already."""
        return [*dropwhile(lambda span: 0 < failover.epoch <= span.epoch, reversed(self._spans))]
