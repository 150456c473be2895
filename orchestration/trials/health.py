"""Decides whether a load may have left an application unwell, and when it is well again. Pure."""

from typing import Final

from orchestration.load.contract.request_log import TASK_EXCEPTIONS
from orchestration.load.contract.results import TrialResult
from orchestration.text import count, ms

# Tables grow during a run, and a few requests vary, so the usual speed has wide limits.
SLOWER_RATIO: Final = 2.0
SLOWER_MS: Final = 50.0
# A low percentile, because a trial near the limit has queues.
USUAL_PERCENTILE: Final = 25


class Health:
    """What is usual for the requests of one workload."""

    def __init__(self) -> None:
        self._usual_ms: dict[str, float] = {}
        self._usual_errors: set[tuple[str, str]] | None = None

    def is_in_doubt_after(self, result: TrialResult, *, is_saturated: bool) -> bool:
        """Learn from a trial, and return whether the application must be checked after it."""
        if self._usual_errors is None:
            if not result.offered:
                return False  # the workload has never run
            has_overload_errors = result.unfinished or (
                result.tasks and result.tasks.overload_errors
            )
            self._usual_errors = set() if has_overload_errors else _server_errors(result)
        was_turned_away = result.behavior is not None and result.behavior.was_turned_away
        if is_saturated or was_turned_away or self._why_failing(result):
            # Its first requests still found the application well.
            for name, fastest_ms in result.fastest_ms.items():
                self._usual_ms[name] = max(self._usual_ms.get(name, 0.0), fastest_ms)
            return True
        for name, part in result.operations.items():
            if part.ok:
                (usual_ns,) = part.histograms["response"].percentiles_ns((USUAL_PERCENTILE,))
                self._usual_ms[name] = usual_ns / 1e6
        return False

    def why_unwell(self, check: TrialResult) -> str:
        """Return a clause on what is wrong under a light load; "" if nothing is."""
        if why := self._why_failing(check):
            return why
        for name, fastest_ms in check.fastest_ms.items():
            usual_ms = self._usual_ms.get(name, fastest_ms)
            if fastest_ms > SLOWER_RATIO * usual_ms + SLOWER_MS:
                return f"{name} took {ms(fastest_ms)} instead of {ms(usual_ms)}"
        return ""

    def _why_failing(self, result: TrialResult) -> str:
        if errors := _server_errors(result) - (self._usual_errors or set()):
            name, error = min(errors)
            return f"{name} failed with {error}"
        if result.unfinished:
            return f"{count(result.unfinished, 'request')} got no response"
        return "" if any(part.ok for part in result.operations.values()) else "no request succeeded"


def _server_errors(result: TrialResult) -> set[tuple[str, str]]:
    """Return names and error codes. A refused login is reported instead, and may last a day."""
    logins = result.behavior.start_errors if result.behavior else {}
    return {
        (name, error) for name, errors in logins.items() for error in errors if _is_servers(error)
    } | {
        (name, error)
        for name, part in result.operations.items()
        for error in part.errors
        if name != TASK_EXCEPTIONS and (_is_servers(error) or error == "http_429")
    }


def _is_servers(error: str) -> bool:
    return not error.startswith("http_4") and error != "failed_check"
