"""Finds an application's downtime in the log of its requests, live and for the report; pure.

The time before the first outage shows what is normal for each request name: whether it is frequent,
how slow it can be, and which errors it gets anyway. Afterward, a request is down during a gap
between two of its successes in which it failed or hung.
"""

from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Final

from orchestration.commands.drill.outages import Outage
from orchestration.commands.drill.records import NS_PER_S, rounded_s
from orchestration.commands.drill.summary import ApplicationResult, RequestResult
from orchestration.load.contract.request_log import Line, Response

# The application may notice an outage this long before the drill's last write is acknowledged.
LEAD_NS: Final = NS_PER_S
# A shorter gap between successes is no downtime. A request is frequent if it had no longer one
# for `FREQUENT_FOR_NS` before the first outage.
MIN_GAP_NS: Final = NS_PER_S // 2
FREQUENT_FOR_NS: Final = 3 * NS_PER_S
# A request hangs if it takes this much longer than it ever did before the first outage.
HANG_NS: Final = NS_PER_S
# A locustfile that does not name its requests can have a name for each URL.
MAX_NAMES: Final = 100
OTHER_NAMES: Final = "(other requests)"


@dataclass(slots=True)
class _Gap:
    """The failed and hanging attempts since a request's last success.

    Attributes:
        sent_ns: when the latest of them was sent.
        usual_errors: those with an error that the request also got before the first outage.
    """

    start_ns: int
    end_ns: int = 0
    sent_ns: int = 0
    usual_errors: int = 0


@dataclass(slots=True)
class _Series:
    """The requests of one name."""

    usual_errors: set[str] = field(default_factory=set)
    usual_ns: int = 0
    steady_since_ns: int = 0
    is_frequent: bool = False
    success_ns: int = 0
    gap: _Gap | None = None
    down_ns: int = 0
    errors: int = 0
    ignored_errors: int = 0
    errors_until_ns: int | None = None
    slowest_ns: int = 0

    def learn(self, start_ns: int, end_ns: int, error: str | None) -> None:
        self.usual_ns = max(self.usual_ns, end_ns - start_ns)
        if error:
            self.usual_errors.add(error)
        elif error is not None:
            if not self.success_ns or end_ns - self.success_ns > MIN_GAP_NS:
                self.steady_since_ns = end_ns
            self.success_ns = end_ns

    def add_to_gap(self, start_ns: int, end_ns: int) -> _Gap:
        gap = self.gap = self.gap or _Gap(start_ns)
        gap.start_ns = max(min(gap.start_ns, start_ns), self.success_ns)
        gap.end_ns, gap.sent_ns = end_ns, max(gap.sent_ns, start_ns)
        return gap

    def gap_ns(self, at_ns: int) -> int:
        """The downtime in the present gap. Between a rare request's attempts, nobody looked."""
        if not self.gap:
            return 0
        gap_ns = (
            at_ns - self.success_ns if self.is_frequent else self.gap.end_ns - self.gap.start_ns
        )
        return gap_ns if gap_ns > MIN_GAP_NS else 0

    def end_gap(self, at_ns: int) -> None:
        if self.gap and (gap_ns := self.gap_ns(at_ns)):
            self.down_ns = max(self.down_ns, gap_ns)
            self.errors += self.gap.usual_errors
            self.ignored_errors -= self.gap.usual_errors
        self.gap = None


class Recovery:
    """Follows the application through the database's outages.

    Args:
        outages: may grow, but must have each outage before the lines that follow its start.
        settle_s: how long no request must fail or hang before the errors count as over.
    """

    def __init__(self, outages: Sequence[Outage], settle_s: float) -> None:
        self._outages, self._settle_ns = outages, round(settle_s * NS_PER_S)
        self._series: dict[str, _Series] = {}
        self._is_learning, self._has_worked = True, False
        self._now_ns = self._success_ns = self._trouble_ns = self._silence_ns = 0

    def add(self, line: Line) -> None:
        """Take the next line of the log."""
        self._now_ns = line.end_ns
        if self._is_learning and self._outages and self._now_ns > self._learned_ns:
            self._is_learning = False
            for series in self._series.values():
                series.is_frequent = (
                    series.steady_since_ns + FREQUENT_FOR_NS <= series.success_ns
                    and self._learned_ns - series.success_ns <= MIN_GAP_NS
                )
        if isinstance(line, Response):
            self._add(line.name, line.start_ns, line.error)
        else:
            for name, start_ns in line.since_ns.items():
                self._add(name, start_ns, None)

    @property
    def _learned_ns(self) -> int:
        return self._outages[0].start_ns - LEAD_NS

    def _add(self, name: str, start_ns: int, error: str | None) -> None:
        """``error`` is None for a request that is still waiting."""
        is_listed = name in self._series or len(self._series) < MAX_NAMES
        name = name if is_listed else OTHER_NAMES
        series = self._series.get(name) or self._series.setdefault(name, _Series())
        if self._is_learning:
            series.learn(start_ns, self._now_ns, error)
            self._has_worked |= error == ""
        else:
            self._measure(series, start_ns, error)
        if error == "":
            self._success_ns = self._now_ns

    def _measure(self, series: _Series, start_ns: int, error: str | None) -> None:
        now_ns, gap = self._now_ns, series.gap
        index = bisect_right(self._outages, now_ns + LEAD_NS, key=attrgetter("start_ns")) - 1
        if index and gap and not series.is_frequent:
            previous, current = self._outages[index - 1 : index + 1]
            # A rare request that was not sent between two outages may well have worked then.
            if gap.sent_ns <= previous.end_ns and start_ns >= current.start_ns - LEAD_NS:
                series.end_gap(now_ns)
        series.slowest_ns = max(series.slowest_ns, now_ns - start_ns)
        is_new_error = bool(error) and error not in series.usual_errors
        if is_new_error or now_ns - start_ns > series.usual_ns + HANG_NS:
            series.add_to_gap(max(start_ns, self._learned_ns), now_ns)
            self._trouble_ns = now_ns
        if is_new_error:
            series.errors += 1
            series.errors_until_ns = max(
                series.errors_until_ns or 0, now_ns - self._outages[index].start_ns
            )
        elif error:
            series.ignored_errors += 1
            if series.is_frequent:
                series.add_to_gap(start_ns, now_ns).usual_errors += 1
        elif error is not None:
            self._silence_ns = max(self._silence_ns, now_ns - self._success_ns)
            series.end_gap(now_ns)
            series.success_ns = now_ns

    def result(self) -> ApplicationResult | None:
        """The result so far; None unless a request succeeded before the first outage."""
        if not self._has_worked:
            return None
        silence_ns = max(self._silence_ns, self._now_ns - self._success_ns)
        resumed_ns = self._outages[-1].end_ns if self._outages else 0
        requests = [self._request(name, silence_ns, resumed_ns) for name in self._series]
        requests.sort(key=lambda request: (-request.downtime_s, -request.errors, request.name))
        is_recovered = self._success_ns > resumed_ns and all(
            request.is_recovered for request in requests
        )
        is_quiet = not self._trouble_ns or self._now_ns - self._trouble_ns >= self._settle_ns
        downtime_s, errors = requests[0].downtime_s, sum(request.errors for request in requests)
        # The usual errors of a request that never works cannot hide any that the outage caused.
        ignored = sum(
            series.ignored_errors for series in self._series.values() if series.success_ns
        )
        return ApplicationResult(
            downtime_s=downtime_s,
            is_recovered=is_recovered,
            errors=errors,
            is_settled=is_recovered and is_quiet,
            silence_s=rounded_s(silence_ns),
            ignored_errors=ignored,
            requests=requests,
        )

    def _request(self, name: str, silence_ns: int, resumed_ns: int) -> RequestResult:
        series, now_ns = self._series[name], self._now_ns
        gap = series.gap if series.success_ns else None
        open_ns = series.gap_ns(now_ns) if gap else 0
        # A rare request that has not been sent since the database resumed may well work.
        is_down = (
            gap
            and open_ns
            and (series.is_frequent or gap.sent_ns > resumed_ns or now_ns - gap.end_ns < HANG_NS)
        )
        # Users that all wait for other requests cannot send this one.
        is_starved = series.is_frequent and silence_ns > HANG_NS
        until_ns = series.errors_until_ns
        return RequestResult(
            name=name,
            downtime_s=rounded_s(max(series.down_ns, open_ns, silence_ns * is_starved)),
            is_recovered=not is_down and not (is_starved and self._success_ns <= resumed_ns),
            errors=series.errors + (gap.usual_errors if gap and open_ns else 0),
            errors_until_s=None if until_ns is None else rounded_s(until_ns),
            slowest_s=rounded_s(series.slowest_ns),
            is_frequent=series.is_frequent,
            usual_errors=sorted(series.usual_errors),
        )
