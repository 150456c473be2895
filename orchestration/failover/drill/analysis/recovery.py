"""Finds an application's downtime in the log of its requests, live and for the report; pure.

Invariant: **the true downtime is at least what was seen to fail, and at most what was not seen to
work.** Each kind of request has such an interval (`series.py`), and only its own successes limit
it. The application has the largest of each end. There is no upper end if a kind was not seen to
recover, or if the database was down and no request showed it.

docs/reference/drills.md lists the assumptions under which the invariant holds.

Two rules detect errors with status 200: no request reacted to an outage, or an unchecked write
succeeded without waiting while the database was down. If other requests fail visibly, they miss
such an error in a read, in a write that was not sent during the outage, and in a kind that also has
visible errors. A response that the locustfile checks with ``catch_response`` is trusted.
"""

from collections.abc import Sequence
from copy import replace
from typing import Final, Literal

from orchestration.failover.drill.analysis.baseline import MIN_GAP_NS
from orchestration.failover.drill.analysis.kinds import Kinds, is_write
from orchestration.failover.drill.analysis.outages import Outage
from orchestration.failover.drill.analysis.series import HANG_NS, LEAD_NS, Fault, Series, is_hanging
from orchestration.failover.drill.records import MAX_TIME_NS, NS_PER_S, rounded_s
from orchestration.failover.drill.summary import ApplicationResult, RequestResult
from orchestration.load.contract.request_log import TASK_EXCEPTIONS, Line, Response, Waiting

MAX_NAMES: Final = 100
OTHER_NAMES: Final = "(other requests)"
# A login need not be in `on_start`, and a log may not say whether it is.
STARTUP_NS: Final = NS_PER_S

Judgement = Literal["succeeded", "failed", "unknown"]


def is_inside(response: Response, start_ns: int, end_ns: int) -> bool:
    """Whether a request began and ended well within an outage.

    An application with a weaker quorum can resume writing before the drill does.
    """
    return start_ns + MIN_GAP_NS < response.start_ns <= response.end_ns < end_ns - LEAD_NS


class Recovery:
    """Follows the application through the database's outages.

    Args:
        outages: may grow, but must have each outage before the lines that follow its start.
        trigger_ns: from when the user's fault may have taken effect, if that is known.
        settle_s: how long no request must fail or hang before the errors count as over.
        suspects_writes: whether a write that succeeds during an outage leaves its kind unchecked.
        given_up_ns: when the drill went on to another round, in order. That round can rescue a
            kind that is still broken, such as by switching back to the server that it is stuck on.
    """

    def __init__(
        self,
        kinds: Kinds,
        outages: Sequence[Outage],
        trigger_ns: int | None,
        settle_s: float,
        *,
        suspects_writes: bool = True,
        given_up_ns: Sequence[int] = (),
    ) -> None:
        self._given_up_ns = [*given_up_ns]
        self._stuck: set[str] = set()
        self._suspects_writes = suspects_writes
        self._kinds, self._outages = kinds, outages
        self._settle_ns = round(settle_s * NS_PER_S)
        self._baseline_end_ns = MAX_TIME_NS if trigger_ns is None else trigger_ns
        if outages:
            self._baseline_end_ns = min(self._baseline_end_ns, outages[0].start_ns - LEAD_NS)
        # The kinds decide. The names are only listed in the summary.
        self._by_kind: dict[str, Series] = {}
        self._by_name: dict[str, Series] = {}
        # The end of the baseline, and then each outage that has begun.
        self._faults: list[Fault] = []
        self._waiting = Waiting(0, {})
        self._first_ns: int | None = None
        self._now_ns = self._success_ns = self._silence_ns = 0
        self._usual_ns = 0  # of the slowest request in the baseline
        self._has_worked = False

    def add(self, line: Line) -> Judgement:
        """Take the next line of `attribute_exceptions`, and return what a response counts as."""
        if self._given_up_ns and line.end_ns > self._given_up_ns[0]:
            del self._given_up_ns[0]
            if result := self.result():
                self._stuck |= {kind.name for kind in result.kinds_in("failing", "hanging")}
        self._now_ns = line.end_ns
        self._enter_faults()
        if isinstance(line, Waiting):
            self._waiting = line
            return "unknown"
        return self._add_response(line)

    def _add_response(self, line: Response) -> Judgement:
        if self._first_ns is None:
            self._first_ns = line.end_ns
        kind = self._series(self._by_kind, self._kinds.kind_of(line.name))
        concerned = [kind, self._series(self._by_name, line.name)]
        is_decided = not self._faults or line.error or line.is_approved
        is_unknown = not is_decided and kind.baseline.redirects.is_unlike(line)
        if not line.error and not is_unknown:  # exceptions have no successes of their own
            concerned.append(self._series(self._by_kind, TASK_EXCEPTIONS))
        if not line.is_setup and line.start_ns > self._first_ns + STARTUP_NS:
            for series in concerned:
                series.is_recurring = True
        if is_unknown:
            for series in concerned:
                series.add_unknown(line)
            return "unknown"
        if self._faults:
            self._measure(line, kind, concerned)
        else:
            self._learn(line, concerned)
        return "failed" if line.error else "succeeded"

    def _enter_faults(self) -> None:
        if not self._faults:
            if self._now_ns <= self._baseline_end_ns:
                return
            self._enter(Fault(self._baseline_end_ns, self._baseline_end_ns))
        for outage in self._outages[len(self._faults) - 1 :]:
            if self._now_ns <= outage.start_ns - LEAD_NS:
                break
            self._enter(Fault(outage.start_ns, outage.end_ns))

    def _enter(self, fault: Fault) -> None:
        self._faults.append(fault)
        for series in (*self._by_kind.values(), *self._by_name.values()):
            self._announce(series, fault)

    def _announce(self, series: Series, fault: Fault) -> None:
        # An outage says when the trigger took effect.
        series.enter(fault, may_be_down=fault != self._faults[0] or not self._outages)

    def _series(self, known: dict[str, Series], name: str) -> Series:
        if name not in known and len(known) >= MAX_NAMES:
            name = OTHER_NAMES
        if name not in known:
            known[name] = self._new_series(name)
        return known[name]

    def _new_series(self, name: str) -> Series:
        series = Series(name, self._settle_ns)
        for fault in self._faults:
            self._announce(series, fault)
        return series

    def _learn(self, response: Response, concerned: Sequence[Series]) -> None:
        for series in concerned:
            series.learn(response)
        if not response.is_setup:
            self._usual_ns = max(self._usual_ns, response.end_ns - response.start_ns)
        if not response.error:
            self._has_worked, self._success_ns = True, response.end_ns

    def _measure(self, response: Response, kind: Series, concerned: Sequence[Series]) -> None:
        if not response.error:
            self._silence_ns = max(self._silence_ns, response.end_ns - self._success_ns)
            self._success_ns = response.end_ns
            if len(self._faults) > 1:
                self._compare_with_outage(response, kind, self._outages[len(self._faults) - 2])
        for series in concerned:
            series.add(response)

    def _compare_with_outage(self, success: Response, kind: Series, outage: Outage) -> None:
        """Note whether a success waited for the database, or did not although it should have."""
        delay_ns = success.end_ns - success.start_ns - self._usual_ns_of(kind)
        is_unchecked_write = is_write(kind.name) and not success.is_checked and not success.is_setup
        for start_ns, end_ns in outage.gaps:
            # A short delay in the middle of an outage is noise, and not a wait for the database.
            needed_ns = (end_ns - start_ns) / 2
            if success.end_ns > end_ns - LEAD_NS:
                needed_ns = min(needed_ns, HANG_NS)
            if success.start_ns < end_ns and delay_ns > needed_ns:
                kind.has_waited = True
            if is_unchecked_write and is_inside(success, start_ns, end_ns) and not kind.has_waited:
                kind.is_suspicious = self._suspects_writes

    def _usual_ns_of(self, series: Series | None) -> int:
        if series is None or series.usual_ns is None:
            return self._usual_ns
        return series.usual_ns

    def _hanging(self) -> dict[str, int]:
        """Return, by name, when the oldest request was sent that hangs now."""
        hanging = {}
        for name, sent_ns in self._waiting.since_ns.items():
            kind = self._by_kind.get(self._kinds.kind_of(name))
            # Such a request never ends, like a stream of events.
            is_endless = kind is None and is_hanging(
                self._baseline_end_ns - sent_ns, self._usual_ns
            )
            waited_ns = self._waiting.end_ns - sent_ns
            if not is_endless and is_hanging(waited_ns, self._usual_ns_of(kind)):
                hanging[name] = sent_ns
        return hanging

    def is_worth_waiting(self) -> bool:
        """Whether further requests could still change the result."""
        if len(self._faults) <= len(self._outages):
            return True  # the log has not reached the last fault
        if not self._has_worked or self._waiting.running_users == 0:
            return False
        return bool(self._hanging()) or any(
            series.is_worth_waiting_for(self._now_ns) for series in self._by_kind.values()
        )

    def result(self) -> ApplicationResult | None:
        """The result so far; None unless a request succeeded before the first fault."""
        if not self._has_worked:
            return None
        hanging_names = self._hanging()
        hanging_kinds = dict[str, int]()
        for name, sent_ns in hanging_names.items():
            kind = self._kinds.kind_of(name)
            hanging_kinds[kind] = min(sent_ns, hanging_kinds.get(kind, sent_ns))
        kinds = [*map(self._unless_stuck, self._results(self._by_kind, hanging_kinds))]
        errors = sum(kind.errors for kind in kinds)
        was_down = any(outage.downtime_s * NS_PER_S > MIN_GAP_NS for outage in self._outages)
        has_reacted = any(
            series.has_waited or series.was_diverted for series in self._by_kind.values()
        )
        is_observed = bool(errors or hanging_names) or has_reacted or not was_down
        if not is_observed:
            kinds = [replace(kind, downtime_at_most_s=None) for kind in kinds]
        resumed_ns = self._outages[-1].end_ns if self._outages else 0
        is_recovered = self._success_ns > resumed_ns and all(kind.is_recovered for kind in kinds)
        bounds_s = [
            kind.downtime_at_most_s for kind in kinds if kind.downtime_at_most_s is not None
        ]
        is_bounded = is_recovered and len(bounds_s) == len(kinds)
        silence_s = rounded_s(max(self._silence_ns, self._now_ns - self._success_ns))
        # A rare request that has failed once has no run of failures, but it was down.
        failed_once_s = [
            kind.downtime_at_most_s or silence_s
            for kind in kinds
            if kind.errors and not kind.is_frequent
        ]
        return ApplicationResult(
            downtime_s=max(kind.downtime_s for kind in kinds) or max(failed_once_s, default=0.0),
            downtime_at_least_s=max(kind.downtime_at_least_s for kind in kinds),
            downtime_at_most_s=max(bounds_s) if is_bounded else None,
            is_observed=is_observed,
            is_recovered=is_recovered,
            is_settled=is_recovered,
            errors=errors,
            ignored_errors=sum(series.errors.ignored for series in self._by_kind.values()),
            unknown_responses=sum(kind.unknown_responses for kind in kinds),
            silence_s=silence_s,
            stopped_users=self._waiting.stopped_users,
            hanging=sum(self._waiting.overdue.get(name, 0) for name in hanging_names),
            kinds=kinds,
            requests=self._named_results(hanging_names, kinds),
        )

    def _unless_stuck(self, kind: RequestResult) -> RequestResult:
        if kind.name not in self._stuck or kind.state in {"failing", "hanging"}:
            return kind
        return replace(kind, state="stuck", is_recovered=False, downtime_at_most_s=None)

    def _named_results(
        self, hanging: dict[str, int], kinds: Sequence[RequestResult]
    ) -> list[RequestResult]:
        """A name has its own counts and times, and the conclusions about its kind."""
        by_kind = {kind.name: kind for kind in kinds}
        results = []
        for request in self._results(self._by_name, hanging):
            kind = by_kind.get(self._kinds.kind_of(request.name), request)
            most_s = None if kind.downtime_at_most_s is None else request.downtime_at_most_s
            results.append(
                replace(
                    request,
                    is_recovered=kind.is_recovered,
                    state=kind.state,
                    downtime_at_most_s=most_s,
                )
            )
        return results

    def _results(self, known: dict[str, Series], hanging: dict[str, int]) -> list[RequestResult]:
        """Return the worst first."""
        unanswered = {name: self._new_series(name) for name in hanging if name not in known}
        results = [
            series.result(self._now_ns, self._baseline_end_ns, hanging.get(name))
            for name, series in (known | unanswered).items()
            if name != TASK_EXCEPTIONS or series.errors.counted or series.baseline.errors
        ]
        return sorted(results, key=lambda result: (-result.downtime_s, -result.errors, result.name))
