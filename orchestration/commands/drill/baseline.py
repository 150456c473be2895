"""What was normal for one kind of request before the fault; pure."""

import math
import re
from dataclasses import dataclass, field
from typing import Final

from orchestration.commands.drill.kinds import without_ids
from orchestration.commands.drill.records import NS_PER_S
from orchestration.load.contract.request_log import Response

# A shorter gap between successes is not downtime.
MIN_GAP_NS: Final = NS_PER_S // 2
FREQUENT_FOR_NS: Final = 3 * NS_PER_S
REDIRECTED: Final = "redirected"
_LOGIN_OR_ERROR_PAGE: Final = re.compile(r"(log|sign)[-_]?[io]n|session|error", re.IGNORECASE)


@dataclass(slots=True)
class Baseline:
    """``success_ns`` is when the last success ended."""

    successes: int = 0
    failures: int = 0
    errors: set[str] = field(default_factory=set)
    slowest_ns: int = 0
    success_ns: int = 0
    _steady_since_ns: int = 0
    _redirects: set[str] = field(default_factory=set)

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
        if response.redirect:
            self._redirects.add(without_ids(response.redirect))

    def is_frequent(self, end_ns: int) -> bool:
        """Whether successes had no gap in the last seconds of the baseline."""
        return (
            self._steady_since_ns + FREQUENT_FOR_NS <= self.success_ns
            and end_ns - self.success_ns <= MIN_GAP_NS
        )

    def error_of(self, response: Response) -> str:
        """Return Locust's error, or `REDIRECTED` for a success that has a new destination."""
        if response.error or not response.redirect or not self.successes:
            return response.error
        if without_ids(response.redirect) in self._redirects:
            return ""
        # A request that normally redirects may lead to a new page each time.
        if self._redirects and not _LOGIN_OR_ERROR_PAGE.search(response.redirect):
            return ""
        return REDIRECTED

    def most_errors_in(self, requests: int) -> float:
        """Return how many usual errors chance can explain among this many requests."""
        if not self.successes:
            return requests
        # Laplace's estimate, plus three standard deviations, plus a margin for small counts.
        share = (self.failures + 1) / (self.failures + self.successes + 2)
        return requests * share + 3 * math.sqrt(requests * share * (1 - share)) + 2
