"""Decides whether a load may have left an application unwell, and when it is well again. Pure."""

from collections.abc import Iterator
from typing import Final

from orchestration.load.contract.behavior import is_overload_error
from orchestration.load.contract.request_log import TASK_EXCEPTIONS
from orchestration.load.contract.results import TrialResult
from orchestration.text import count

# Tables grow during a run, and a few requests vary, so two checks agree within wide limits.
SLOWER_RATIO: Final = 2.0
SLOWER_MS: Final = 50.0
# An application answers with these in an overload, but also if a service that it needs is down.
UNAVAILABLE: Final = frozenset({"http_502", "http_503"})
SLOW_RESPONSE_NS: Final = 1_000_000_000

Failure = tuple[str, str]
"""A request's name, and an error code."""


class Health:
    """What has worked in one workload, and which of its errors are usual."""

    def __init__(self) -> None:
        self._working: set[str] = set()
        self._usual_errors: set[Failure] = set()
        self._last_check_ms: dict[str, float] | None = None

    def learn(self, result: TrialResult) -> None:
        """Note what a trial has shown. Only what has worked can need a recovery."""
        if not self._working:
            self.accept_errors(result)
        self._working |= result.fastest_ms.keys() | _succeeded(result)

    @property
    def has_worked(self) -> bool:
        return bool(self._working)

    def accept_errors(self, result: TrialResult) -> None:
        """From now on, these errors are a result, and no reason for a check."""
        self._usual_errors |= {*_failed_logins(result), *_failed_requests(result)}
        self._working -= {name for name, _ in _failed_requests(result)} - _succeeded(result)

    def why_failing(self, result: TrialResult) -> str:
        """Return a clause on what has stopped working; "" if nothing has.

        A usual error counts only if no request of its name has succeeded.
        """
        succeeded = _succeeded(result)
        failures = set(_failed_logins(result)) - self._usual_errors
        for name, error in _failed_requests(result):
            is_usual = (name, error) in self._usual_errors and name in succeeded
            if name in self._working and not is_usual:
                failures.add((name, error))
        if failures:
            name, error = min(failures)
            return f"{name} failed with {error}"
        if result.unfinished:
            return f"{count(result.unfinished, 'request')} got no response"
        return "" if succeeded else "no request succeeded"

    def agrees_with_last(self, check: TrialResult) -> bool:
        """Whether a successful check is about as fast as the one before it, which it replaces."""
        last_ms, self._last_check_ms = self._last_check_ms, check.fastest_ms
        if last_ms is None:
            return False
        names = last_ms.keys() & check.fastest_ms.keys()
        pairs = [sorted((last_ms[name], check.fastest_ms[name])) for name in names]
        return all(slow_ms <= SLOWER_RATIO * fast_ms + SLOWER_MS for fast_ms, slow_ms in pairs)


def has_succeeded(result: TrialResult) -> bool:
    return bool(_succeeded(result))


def _succeeded(result: TrialResult) -> set[str]:
    return {name for name, part in result.operations.items() if part.ok}


def shows_overload(result: TrialResult) -> bool:
    """Whether requests hung, timed out or were turned away. A bug or an exit fails at once."""
    if result.unfinished or (result.tasks and result.tasks.overload_errors):
        return True
    if result.behavior and result.behavior.was_turned_away:
        return True
    failures = [*_failed_logins(result), *_failed_requests(result)]
    return any(is_overload_error(error) for _, error in failures)


def is_unavailable(result: TrialResult) -> bool:
    """Whether the only sign of an overload is status 502 or 503: no request hung or was slow."""
    errors = {error for _, error in (*_failed_logins(result), *_failed_requests(result))}
    if not errors & UNAVAILABLE:
        return False
    if result.unfinished or any(map(is_overload_error, errors - UNAVAILABLE)):
        return False
    latencies = [part.histograms["response"] for part in result.operations.values() if part.ok]
    return all(counts.percentiles_ns((99,))[0] < SLOW_RESPONSE_NS for counts in latencies)


def _failed_logins(result: TrialResult) -> Iterator[Failure]:
    """A refused login is reported instead, and may last a day."""
    logins = result.behavior.start_errors if result.behavior else {}
    for name, errors in logins.items():
        yield from ((name, error) for error in errors if _is_servers(error))


def _failed_requests(result: TrialResult) -> Iterator[Failure]:
    for name, part in result.operations.items():
        for error in part.errors:
            if name != TASK_EXCEPTIONS and (_is_servers(error) or error == "http_429"):
                yield name, error


def _is_servers(error: str) -> bool:
    return not error.startswith("http_4") and error != "failed_check"
