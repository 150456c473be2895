"""Decides the outcome of a search, which its headline, badge and exit code express. Pure.

A search expects to miss its SLO above some rate. A k that misses it at every rate is overloaded.
"""

from collections.abc import Callable, Mapping, Sequence
from enum import Enum, auto
from typing import Final, NamedTuple, Protocol

from orchestration.latency.records.run import Run
from orchestration.latency.results.configurations import RunVerdict
from orchestration.latency.results.figure import Figure
from orchestration.latency.results.outcomes import Conclusion
from orchestration.latency.results.validity import mostly_failing
from orchestration.latency.results.waiting import has_logged_nothing


class Status(Enum):
    REPLICAS_DIFFER = auto()
    TRUNCATED = auto()
    FOLLOWER_MISSING = auto()
    NO_RESULT = auto()
    SLO_MISSED = auto()
    REQUESTS_FAILED = auto()
    NO_WRITES = auto()
    NO_RATE = auto()
    ERROR = auto()
    LOWER_BOUND = auto()
    VALID = auto()


CONCLUSIONS: Final[Mapping[Status, Conclusion]] = {
    Status.REPLICAS_DIFFER: "violated",
    Status.TRUNCATED: "inconclusive",
    Status.FOLLOWER_MISSING: "inconclusive",
    Status.NO_RESULT: "inconclusive",
    Status.SLO_MISSED: "overload",
    Status.REQUESTS_FAILED: "inconclusive",
    Status.NO_WRITES: "inconclusive",
    Status.NO_RATE: "inconclusive",
    Status.ERROR: "inconclusive",
    Status.LOWER_BOUND: "valid",
    Status.VALID: "valid",
}


class Outcome(NamedTuple):
    """The first rule that applies, and the values of k at which it does."""

    status: Status
    quorums: Sequence[int] = ()

    @property
    def conclusion(self) -> Conclusion:
        return CONCLUSIONS[self.status]

    @property
    def verdict(self) -> RunVerdict:
        """Whether the search has any result, even if it is no pass."""
        if self.status is Status.REPLICAS_DIFFER:
            return "violated"
        if self.status in {Status.TRUNCATED, Status.FOLLOWER_MISSING, Status.NO_RESULT}:
            return "unknown"
        return "valid"


class Result(Protocol):
    """What the rules read of the result at one k."""

    @property
    def k(self) -> int: ...
    @property
    def found(self) -> str: ...
    @property
    def rate(self) -> float | None: ...
    @property
    def breach(self) -> Figure | None: ...
    @property
    def limited_by(self) -> str: ...


def outcome_of(run: Run, results: Sequence[Result]) -> Outcome:
    if run.has_mismatch:
        return Outcome(Status.REPLICAS_DIFFER)
    if run.truncated:
        return Outcome(Status.TRUNCATED)
    if all(each.found == "unknown" and not _lacked_follower(run, each) for each in results):
        return Outcome(Status.NO_RESULT)
    applies: dict[Status, Callable[[Result], object]] = {
        Status.FOLLOWER_MISSING: lambda each: _lacked_follower(run, each),
        Status.SLO_MISSED: lambda each: each.found == "none" and not each.limited_by,
        Status.REQUESTS_FAILED: lambda each: _has_failing_request(run, each),
        Status.NO_WRITES: lambda each: _has_logged_nothing(run, each),
        Status.NO_RATE: lambda each: each.found in {"unknown", "none"} or each.breach,
        Status.ERROR: lambda _: run.manifest.status == "failed",
        Status.LOWER_BOUND: lambda each: each.limited_by,
    }
    for status, applies_to in applies.items():
        if quorums := [each.k for each in results if applies_to(each)]:
            return Outcome(status, quorums)
    return Outcome(Status.VALID)


def _has_failing_request(run: Run, result: Result) -> bool:
    """A trial tolerates 1% of errors, which can be all requests of one name."""
    highest = result.rate or 0.0
    sustained = [row for row in run.rows if row.k == result.k and (row.rate or 0.0) <= highest]
    return bool(mostly_failing(sustained))


def _has_logged_nothing(run: Run, result: Result) -> bool:
    return has_logged_nothing([row for row in run.rows if row.k == result.k])


def _lacked_follower(run: Run, result: Result) -> bool:
    """Above the sustained rate, a follower is expected to fall behind."""
    if result.k in run.manifest.skipped_quorums:
        return True
    trials = [row for row in run.rows if row.k == result.k and row.parity.absent]
    return any((row.rate or 0.0) <= (result.rate or 0.0) for row in trials)
