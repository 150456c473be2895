"""Finds how long some clients failed although other writes were acknowledged; pure.

The drill writes on whichever connection works. An application that needs a new connection, or that
keeps an old one, is down for as long as that kind fails.
"""

from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from orchestration.engines.interface.probe import CONNECT_TIMEOUT_S, Symptom
from orchestration.failover.drill.analysis.outages import MERGE_NS, MIN_STALL_NS, OutageTracker
from orchestration.failover.drill.records import NS_PER_S, Attempt
from orchestration.failover.drill.summary import Delay, DelayCause
from orchestration.failover.drill.timing import MAX_SPLIT_BRAIN_NS, STEADY_PROBE_NS

LOGINS: Final = "logins"
OPEN_CONNECTIONS: Final = "open_connections"
# The connections of any failover fail and recover at slightly different times.
TOLERANCE_NS: Final = NS_PER_S // 2


class Delays:
    def __init__(self) -> None:
        self._spans = defaultdict[DelayCause, list[tuple[int, int]]](list)
        self._newest_start_ns = 0  # of the acknowledged writes

    def add(self, attempt: Attempt) -> None:
        """Take the next attempt, in the order in which they ended.

        A write has hung if a much later one was acknowledged before it ended. The time of a new
        connection's write includes its login, so a success shows only that it was slow.
        """
        is_overtaken = attempt.start_ns + MIN_STALL_NS < self._newest_start_ns
        has_hung = is_overtaken and not (attempt.is_fresh and attempt.is_ok)
        if attempt.is_ok:
            self._newest_start_ns = max(self._newest_start_ns, attempt.start_ns)
        if attempt.node is None:
            # A login that times out says nothing about the logins that began after it.
            self._extend(LOGINS, attempt.start_ns, attempt.start_ns)
        elif attempt.symptom is Symptom.READ_ONLY or has_hung:
            self._extend(OPEN_CONNECTIONS, attempt.start_ns, attempt.end_ns)

    def _extend(self, cause: DelayCause, first_ns: int, last_ns: int) -> None:
        spans = self._spans[cause]
        while spans and first_ns - spans[-1][1] < MERGE_NS:
            earlier = spans.pop()
            first_ns, last_ns = min(first_ns, earlier[0]), max(last_ns, earlier[1])
        spans.append((first_ns, last_ns))

    def longest(self, tracker: OutageTracker, end_ns: int) -> Iterator[Delay]:
        for cause in self._spans:
            if delays := [*self._beyond_outages(cause, tracker, end_ns)]:
                yield max(delays, key=lambda delay: (not delay.is_over, delay.duration_s))

    def _beyond_outages(
        self, cause: DelayCause, tracker: OutageTracker, end_ns: int
    ) -> Iterator[Delay]:
        for first_ns, last_ns in self._spans[cause]:
            near = [
                (outage.start_ns, outage.end_ns)
                for outage in tracker.outages
                if outage.start_ns - MERGE_NS < last_ns and first_ns < outage.end_ns + MERGE_NS
            ]
            down_ns = sum(max(min(last_ns, end) - max(first_ns, start), 0) for start, end in near)
            if last_ns - first_ns - down_ns < TOLERANCE_NS + tracker.interval_ns:
                continue
            # Failures also stop because the drill ends, or closes the connection.
            if cause == LOGINS:
                is_over = end_ns - last_ns > MERGE_NS + CONNECT_TIMEOUT_S * NS_PER_S
            else:
                is_over = (
                    end_ns - last_ns > TOLERANCE_NS + tracker.interval_ns
                    and last_ns - first_ns < MAX_SPLIT_BRAIN_NS - TOLERANCE_NS
                )
            ends_in_outage = any(last_ns < end for _, end in near)
            is_over |= ends_in_outage
            # Outside an outage, logins are too rare to show when the failures began and ended.
            from_ns, until_ns = first_ns, last_ns
            if cause == LOGINS and is_over:
                from_ns -= STEADY_PROBE_NS
                if not ends_in_outage:
                    until_ns += STEADY_PROBE_NS
            for start, end in near:
                from_ns, until_ns = min(from_ns, start), max(until_ns, end)
            duration_s = round((until_ns - from_ns) / NS_PER_S, 3)
            yield Delay(cause, duration_s, is_over=is_over)
