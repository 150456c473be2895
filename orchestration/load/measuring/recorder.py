"""Records the requests of one process, and writes a trial's files.

Recording a request takes a few microseconds and no memory: latencies are counts per bucket of an
HdrHistogram.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import lru_cache
from pathlib import Path
from typing import Any

from orchestration.load.contract.histogram import LatencyCounts
from orchestration.load.contract.passwords import name_masker
from orchestration.load.contract.plan import LoadPlan
from orchestration.load.contract.results import (
    OTHER_REQUESTS,
    QUANTITIES,
    OperationResult,
    TimelineRow,
    TimelineWriter,
    TrialResult,
    pooled_names,
    timeline_path,
    write_process,
)
from orchestration.load.contract.silences import Silences
from orchestration.load.sending.client import NS_PER_MS, NS_PER_S, Exchange

type OnRequests = Callable[[Iterable[Exchange]], None]

# Operations that change the store.
WRITING = ("write", "read_modify_write", "delete")
# Which names are frequent is known only at the end, so more are counted than a result keeps.
MAX_COUNTED_NAMES = 2_000
MAX_NAME_LENGTH = 200


@lru_cache(maxsize=MAX_COUNTED_NAMES)
def storable_name(name: str) -> str:
    """The name is masked first, because the cut may be inside a secret."""
    return name_masker()(name)[:MAX_NAME_LENGTH].encode(errors="replace").decode()


class Ended:
    """The latencies of one operation's requests that ended within one second."""

    __slots__ = ("errors", "response")

    def __init__(self) -> None:
        # By error code, and whether the error is definite.
        self.errors: dict[tuple[str, bool], LatencyCounts] = {}
        self.response = LatencyCounts()


class _Measured:
    """One operation's requests that were due in the measured window."""

    __slots__ = ("errors", "ok", "response", "send_delay", "service", "uncorrected")

    def __init__(self) -> None:
        self.ok = 0
        self.errors: dict[str, int] = {}
        self.response = LatencyCounts()
        self.service = LatencyCounts()
        self.send_delay = LatencyCounts()
        self.uncorrected = LatencyCounts()


def _result_of(parts: Sequence[_Measured]) -> OperationResult:
    errors = Counter[str]()
    latencies = {name: LatencyCounts() for name in QUANTITIES}
    for part in parts:
        errors.update(part.errors)
        for name, counts in latencies.items():
            counts.add_all(getattr(part, name))
    ok = sum(part.ok for part in parts)
    return OperationResult(ok=ok, errors=dict(errors), histograms=latencies)


class Recorder:
    """Records one process's requests.

    Invariant: offered = dropped + completed + unfinished. A request belongs to the measured window
    if it was due in the window, whenever it ends.

    Args:
        plan: the load.
        start_ns: when the warm-up begins.
        on_requests: called with all ended requests.
        has_late_requests: whether requests also begin after the window, and must be left out.
    """

    def __init__(
        self,
        plan: LoadPlan,
        start_ns: int,
        on_requests: OnRequests | None = None,
        *,
        has_late_requests: bool = False,
    ) -> None:
        self._on_requests = on_requests
        self._start_ns = start_ns
        self._window_start_ns = start_ns + plan.warmup_ns
        self._plan = plan
        self._measured = defaultdict[str, _Measured](_Measured)
        self._window_end_ns = math.inf
        if plan.end_ns is not None and not plan.total_requests:
            self._window_end_ns = start_ns + plan.end_ns
        self._late_ns = self._window_end_ns if has_late_requests else math.inf
        self._dropped = self._completed = self._written = self.recorded = 0
        self._ok_in_window = 0
        self._open_at_start, self._open_at_end = Counter[str](), Counter[str]()
        self._queued = self._connections = 0
        self._fastest_ms: dict[str, float] = {}
        self._silences = Silences()
        self._last_end_ns = start_ns
        self._names: set[str] = set()
        self._second: dict[str, Ended] = {}
        self._second_dropped = self._was_in_flight = 0

    def drop(self, intended_ns: int) -> None:
        """Counts a request that was not sent, because too many others were in flight."""
        self._second_dropped += 1
        self._dropped += intended_ns >= self._window_start_ns

    def take(self, exchanges: Iterable[Exchange]) -> None:  # noqa: C901 - calls would slow it
        if self._on_requests is not None:
            self._on_requests(exchanges)
        window_start_ns, window_end_ns = self._window_start_ns, self._window_end_ns
        seconds = self._second
        for exchange in exchanges:
            operation, error = exchange.request.operation, exchange.error
            intended_ns, end_ns = exchange.intended_ns, exchange.end_ns
            self.recorded += 1
            second = seconds.get(operation)
            if second is None:
                operation = self._counted_name(operation)
                second = seconds.get(operation) or seconds.setdefault(operation, Ended())
            response_ns = end_ns - intended_ns
            if error is None:
                second.response.add(response_ns)
            else:
                kind = error, getattr(exchange.outcome, "definite", False)
                second.errors.setdefault(kind, LatencyCounts()).add(response_ns)
            if intended_ns >= self._late_ns:
                continue
            self._silences.add(
                operation, exchange.start_ns, end_ns, is_measured=end_ns >= window_start_ns
            )
            # The achieved rate counts all that ended in the window, even if they were due before.
            if window_start_ns <= end_ns < window_end_ns:
                self._ok_in_window += error is None
            if end_ns >= window_end_ns:
                self._open_at_end[operation] += 1
            if intended_ns < window_start_ns:
                self._open_at_start[operation] += end_ns >= window_start_ns
                continue
            self._completed += 1
            if exchange.queued_behind:
                self._queued += 1
                self._connections = self._connections or exchange.queued_behind
            self._last_end_ns = max(self._last_end_ns, end_ns)
            measured = self._measured[operation]
            if error is not None:
                measured.errors[error] = measured.errors.get(error, 0) + 1
                continue
            measured.ok += 1
            measured.response.add(response_ns)
            service_ns = end_ns - exchange.start_ns
            measured.service.add(service_ns)
            measured.send_delay.add(exchange.start_ns - intended_ns)
            if exchange.is_uncorrected:
                measured.uncorrected.add(service_ns)

    def _counted_name(self, name: str) -> str:
        name = storable_name(name)
        if len(self._names) < MAX_COUNTED_NAMES:
            self._names.add(name)
        return name if name in self._names else OTHER_REQUESTS

    def take_second(self, at_ns: int, in_flight: int) -> tuple[TimelineRow, Mapping[str, Ended]]:
        """The requests since the last call: all in a row, and those of each operation."""
        self._written += self._written_in_second()
        self._note_fastest()
        ended, self._second = self._second, {}
        dropped, self._second_dropped = self._second_dropped, 0
        before, self._was_in_flight = self._was_in_flight, in_flight
        response = LatencyCounts()
        for part in ended.values():
            response.add_all(part.response)
        ok = response.total
        errors = sum(failed.total for part in ended.values() for failed in part.errors.values())
        # Without a success there is no latency; 0 would look like the best one.
        percentiles_ns = response.percentiles_ns((50, 95, 99, 100)) if ok else [math.nan] * 4
        p50_ns, p95_ns, p99_ns, max_ns = percentiles_ns
        row = TimelineRow(
            t_s=(at_ns - self._start_ns) / NS_PER_S,
            offered=ok + errors + dropped + in_flight - before,
            completed=ok + errors,
            ok=ok,
            errors=errors,
            dropped=dropped,
            in_flight=in_flight,
            response_p50_ms=p50_ns / NS_PER_MS,
            response_p95_ms=p95_ns / NS_PER_MS,
            response_p99_ms=p99_ns / NS_PER_MS,
            response_max_ms=max_ns / NS_PER_MS,
        )
        return row, ended

    def result(
        self, unfinished: Iterable[Exchange] = (), stopped_ns: int | None = None
    ) -> TrialResult:
        """The process's result, without the metrics of the load generator itself.

        Args:
            unfinished: requests that are still in flight.
            stopped_ns: when the run was stopped; None if it has ended as planned.
        """
        self._note_fastest()
        still_open = [
            exchange.intended_ns >= self._window_start_ns
            for exchange in unfinished
            if exchange.intended_ns < self._late_ns
        ]
        counts = {
            name: part.ok + sum(part.errors.values()) for name, part in self._measured.items()
        }
        return TrialResult(
            operations={
                pooled_name: _result_of([self._measured[name] for name in names])
                for pooled_name, names in pooled_names(counts).items()
            },
            offered=self._completed + self._dropped + sum(still_open),
            dropped=self._dropped,
            unfinished=sum(still_open),
            measured_s=self._measured_ns(stopped_ns) / NS_PER_S,
            ended_early=stopped_ns is not None and self._plan.has_end,
            recorded=self.recorded,
            written=self._written + self._written_in_second(),
            ok_in_window=self._ok_in_window,
            open_at_start=self._open_at_start.total() + still_open.count(False),
            open_at_end=self._open_at_end.total() + len(still_open),
            backlogs={
                name: (self._open_at_start[name], self._open_at_end[name])
                for name in self._open_at_start + self._open_at_end
            },
            window_start_ns=self._window_start_ns,
            queued=self._queued,
            connections=self._connections,
            fastest_ms=dict(self._fastest_ms),
            silences=dict(self._silences.by_operation),
        )

    def _note_fastest(self) -> None:
        for name, ended in self._second.items():
            if buckets := ended.response.items():
                fastest_ms = min(buckets)[0] / NS_PER_MS
                self._fastest_ms[name] = min(self._fastest_ms.get(name, math.inf), fastest_ms)

    def _written_in_second(self) -> int:
        parts = (self._second[name] for name in WRITING if name in self._second)
        return sum(part.response.total for part in parts)

    def _measured_ns(self, stopped_ns: int | None) -> int:
        # The window ends as planned, even if the last answer came later; or when the run was
        # stopped, or had answered all of its `total_requests`.
        ends_ns = []
        if self._plan.end_ns is not None:
            ends_ns.append(self._start_ns + self._plan.end_ns)
        if stopped_ns is not None:
            ends_ns.append(stopped_ns)
        elif self._plan.total_requests:
            ends_ns.append(self._last_end_ns)
        return max(min(ends_ns) - self._window_start_ns, 0)


# --------------------------------------------------------------------------------------------------
# Writes a trial's files from the messages of its load processes, which may be on other machines.


class ResultFiles:
    """The files of one trial, in a folder that it creates; without a folder it writes none."""

    def __init__(self, folder: Path | None) -> None:
        self._folder = folder
        self._timelines: dict[int, TimelineWriter] = {}
        if folder is not None:
            folder.mkdir(parents=True, exist_ok=True)

    def add_second(self, process: int, row: Sequence[Any]) -> None:
        """Appends a `TimelineRow`, given as its fields, to the timeline of a process."""
        if self._folder is None:
            return
        if process not in self._timelines:
            self._timelines[process] = TimelineWriter(timeline_path(self._folder, process))
        self._timelines[process].append(TimelineRow(*row))

    def add_result(self, process: int, result: Mapping[str, Any]) -> None:
        if self._folder is not None:
            write_process(self._folder, process, result)

    def close(self) -> None:
        """Closes the timelines; later messages are ignored."""
        self._folder = None
        for timeline in self._timelines.values():
            timeline.close()
