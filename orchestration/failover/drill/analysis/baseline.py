"""What was normal for one kind of request before the fault; pure."""

import math
from dataclasses import dataclass, field
from typing import Final

from orchestration.failover.drill.analysis.redirects import Redirects
from orchestration.failover.drill.records import NS_PER_S
from orchestration.load.contract.request_log import Response

# A shorter gap between successes is not downtime.
MIN_GAP_NS: Final = NS_PER_S // 2
FREQUENT_FOR_NS: Final = 3 * NS_PER_S


@dataclass(slots=True)
class Baseline:
    """``success_ns`` is when the last success ended."""

    successes: int = 0
    failures: int = 0
    errors: set[str] = field(default_factory=set)
    slowest_ns: int = 0
    success_ns: int = 0
    redirects: Redirects = field(default_factory=Redirects)
    _steady_since_ns: int = 0

    def add(self, response: Response) -> None:
        self.slowest_ns = max(self.slowest_ns, response.end_ns - response.start_ns)
        if response.error:
            self.failures += 1
            self.errors.add(response.error)
            return
        if not self.successes or response.end_ns - self.success_ns > MIN_GAP_NS:
            self._steady_since_ns = response.end_ns
        self.successes += 1
        self.success_ns = response.end_ns
        self.redirects.learn(response.redirect)

    def is_frequent(self, end_ns: int) -> bool:
        """Whether successes had no gap in the last seconds of the baseline."""
        return (
            self._steady_since_ns + FREQUENT_FOR_NS <= self.success_ns
            and end_ns - self.success_ns <= MIN_GAP_NS
        )

    def most_errors_in(self, requests: int) -> float:
        """Return how many usual errors chance can explain among this many requests."""
        if not self.successes:
            return requests
        # Laplace's estimate, plus three standard deviations, plus a margin for small counts.
        share = (self.failures + 1) / (self.failures + self.successes + 2)
        return requests * share + 3 * math.sqrt(requests * share * (1 - share)) + 2
