"""What was normal for one kind of request before the fault; pure."""

import math
import re
from dataclasses import dataclass, field
from typing import Final

from orchestration.commands.drill.kinds import is_write, without_ids
from orchestration.commands.drill.records import NS_PER_S
from orchestration.load.contract.request_log import Response

# A shorter gap between successes is not downtime.
MIN_GAP_NS: Final = NS_PER_S // 2
FREQUENT_FOR_NS: Final = 3 * NS_PER_S
REDIRECTED: Final = "redirected"
_LOGIN_OR_ERROR_PAGE: Final = re.compile(r"(log|sign)[-_]?[io]n|session|error", re.IGNORECASE)
_TOP_LEVEL: Final = re.compile(r"/[^/?]+/?")
# A request may lead to so many different pages without creating any.
_FIXED_PAGES: Final = 3
_LEADS_TO_LOGIN: Final = re.compile(r"(log|sign)[-_]?(in|on|out|up)|regist|session", re.IGNORECASE)


@dataclass(slots=True)
class Baseline:
    """``success_ns`` is when the last success ended. A destination is empty without a redirect."""

    successes: int = 0
    failures: int = 0
    errors: set[str] = field(default_factory=set)
    slowest_ns: int = 0
    success_ns: int = 0
    _steady_since_ns: int = 0
    _destinations: set[str] = field(default_factory=set)
    _last_new_page: str = ""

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
        self._destinations.add(_destination(response))

    def is_frequent(self, end_ns: int) -> bool:
        """Whether successes had no gap in the last seconds of the baseline."""
        return (
            self._steady_since_ns + FREQUENT_FOR_NS <= self.success_ns
            and end_ns - self.success_ns <= MIN_GAP_NS
        )

    def error_of(self, response: Response) -> str:
        """Return Locust's error, or `REDIRECTED` for a success that has a new destination."""
        destination = _destination(response)
        if response.error or destination in self._destinations:
            return response.error
        if not self.successes:
            is_expected = _LEADS_TO_LOGIN.search(response.name)
            return (
                REDIRECTED if _LOGIN_OR_ERROR_PAGE.search(destination) and not is_expected else ""
            )
        if not destination:
            # A form that normally redirects is shown again if it cannot be saved.
            return REDIRECTED if is_write(response.name) else ""
        return "" if self._is_own_page(destination) else REDIRECTED

    def _is_own_page(self, destination: str) -> bool:
        """Whether requests lead to pages of their own, such as /posts/TITLE, and this is one."""
        are_varied = 2 * len(self._destinations) > self.successes
        # A word that every page had, as in /sessions/TITLE, is no sign of trouble.
        has_new_word = any(
            word[0] not in known
            for word in _LOGIN_OR_ERROR_PAGE.finditer(destination)
            for known in self._destinations
        )
        if not are_varied or has_new_word:
            return False
        # With /TITLE, only a repetition tells /maintenance from a page that was just created.
        pages = (destination, *self._destinations)
        if len(self._destinations) > _FIXED_PAGES and all(map(_TOP_LEVEL.fullmatch, pages)):
            is_repeated = destination == self._last_new_page
            self._last_new_page = destination
            return not is_repeated
        return any(_section(known) == _section(destination) for known in self._destinations)

    def most_errors_in(self, requests: int) -> float:
        """Return how many usual errors chance can explain among this many requests."""
        if not self.successes:
            return requests
        # Laplace's estimate, plus three standard deviations, plus a margin for small counts.
        share = (self.failures + 1) / (self.failures + self.successes + 2)
        return requests * share + 3 * math.sqrt(requests * share * (1 - share)) + 2


def _destination(response: Response) -> str:
    return without_ids(response.redirect)


def _section(path: str) -> list[str]:
    return path.split("/")[:2]
