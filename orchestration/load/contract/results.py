"""The results of load processes: their files, and how they are merged.

Each process appends a row per second to its `timeline-<index>.csv`, and at the end writes a
`process-<index>.json` (a `TrialResult`). Merging adds histograms, so that a trial's percentiles do
not depend on the number of processes.
"""

import math
import os
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple, Self

import msgspec

from orchestration.load.contract.behavior import Behavior, merged_behavior
from orchestration.load.contract.histogram import LatencyCounts, decode_histogram
from orchestration.load.contract.renaming import put_in_place
from orchestration.load.contract.silences import Silence, longest
from orchestration.load.contract.tasks import Tasks, merged_tasks

SCHEMA = 2
QUANTITIES = ("response", "service", "send_delay", "uncorrected")
# A trial keeps this many names of requests, the most frequent ones, and pools all others.
MAX_REQUEST_NAMES = 50
OTHER_REQUESTS = "(other requests)"


class ResultsError(Exception):
    """A result file is missing or damaged; the message names it."""


def pooled_names(counts: Mapping[str, int]) -> dict[str, list[str]]:
    """For each name that a result keeps, the names that it stands for."""
    by_frequency = sorted(counts.keys() - {OTHER_REQUESTS}, key=lambda name: (-counts[name], name))
    kept_names = set(by_frequency[:MAX_REQUEST_NAMES])
    pools: dict[str, list[str]] = {}
    for name in counts:
        pools.setdefault(name if name in kept_names else OTHER_REQUESTS, []).append(name)
    return pools


@dataclass(frozen=True, slots=True)
class OperationResult:
    """The results of one operation's requests that were due after the warm-up."""

    ok: int  # how many succeeded
    errors: dict[str, int]  # how many failed, by error code
    # Of the successes, in ns, by `QUANTITIES`: response (end - intended start), service (end -
    # actual start), send_delay (actual - intended start), uncorrected (the service times that
    # clients would measure if each waited for its answers, see `load/measuring/waiting.py`).
    histograms: dict[str, LatencyCounts]

    @property
    def completed(self) -> int:
        return self.ok + sum(self.errors.values())

    @classmethod
    def merged(cls, parts: Iterable[Self]) -> Self:
        ok = 0
        errors: dict[str, int] = {}
        histograms = {name: LatencyCounts() for name in QUANTITIES}
        for part in parts:
            ok += part.ok
            for code, count in part.errors.items():
                errors[code] = errors.get(code, 0) + count
            for name, histogram in histograms.items():
                histogram.add_all(part.histograms[name])
        return cls(ok=ok, errors=errors, histograms=histograms)


@dataclass(frozen=True, slots=True, kw_only=True)
class TrialResult:
    """One trial, as measured by one load process or by all of them together.

    Counts are of requests due after the warm-up.
    """

    operations: dict[str, OperationResult]  # by operation: "write", "read", "delete"
    offered: int  # requests that were due
    dropped: int  # requests that were not sent, because too many others were in flight
    unfinished: int  # requests still open when the run was stopped
    measured_s: float  # length of the measured window
    generator_cpu_share: float = 0.0  # of one core, 0 to 1, used by the busiest process
    ended_early: bool  # whether the run was stopped before its planned end
    recorded: int = 0  # all ended requests, warm-up included
    # All successful writes, warm-up included; the store must have counted at least as many. 0 if
    # unknown.
    written: int = 0
    ok_in_window: int = 0  # requests that succeeded within the window, even if due before
    open_at_start: int = 0  # requests in flight when the window began
    open_at_end: int = 0  # requests in flight when the window ended
    # How late the event loop ran, 99th percentile, of the process with the highest.
    generator_lag_ms: float = 0.0
    # Start of the measured window on the system's monotonic clock (`time.perf_counter_ns`), which
    # all processes of a machine share; 0 if unknown.
    window_start_ns: int = 0
    # In a closed loop the mean time from an answer to the same client's next request. It is the
    # generator's, not the store's.
    pause_ms: float | None = None
    # Whether a request ends when the system received its answer. Otherwise it ends when the
    # generator read the answer, which includes the generator's wait for a core.
    has_arrival_times: bool = False
    # Which requests of the schedule were sent, warm-up included: ranges (start, stop, step) of
    # their numbers from 0, such as (0, 100, 2) for every other one. None in a closed loop.
    sent_arrivals: tuple[tuple[int, int, int], ...] = ()
    # The mean lag; None unless the event loop was probed at regular intervals.
    generator_mean_lag_ms: float | None = None
    queued: int = 0  # requests that had to wait for one of the generator's connections
    connections: int = 0  # how many connections it had when the first of them waited
    # The shortest latency of each operation, warm-up included: what it takes without any queue.
    fastest_ms: dict[str, float] = field(default_factory=dict)
    silences: dict[str, Silence] = field(default_factory=dict)
    # The parts of `open_at_start` and `open_at_end` of each operation, as far as they have ended.
    backlogs: dict[str, tuple[int, int]] = field(default_factory=dict)
    tasks: Tasks | None = None  # only for an ordinary locustfile at a fixed rate
    behavior: Behavior | None = None  # only for an ordinary locustfile

    @property
    def completed(self) -> int:
        return sum(operation.completed for operation in self.operations.values())

    @property
    def sent(self) -> int:
        """How many requests were sent, warm-up included."""
        return self.recorded + self.unfinished

    @property
    def offered_rate_per_s(self) -> float:
        return self._per_s(self.offered)

    @property
    def ok_rate_per_s(self) -> float:
        """Successes within the window, per second.

        Later ones do not count, or a store that answers a backlog after the window would seem to
        keep up.
        """
        return self._per_s(self.ok_in_window)

    def _per_s(self, count: int) -> float:
        return count / self.measured_s if self.measured_s > 0 else 0.0

    @classmethod
    def merged(cls, parts: Iterable[Self]) -> Self:
        parts = list(parts)
        mean_lags_ms = [lag for part in parts if (lag := part.generator_mean_lag_ms) is not None]
        counts = Counter[str]()
        for part in parts:
            counts.update({name: result.completed for name, result in part.operations.items()})
        return cls(
            operations={
                pooled_name: OperationResult.merged(
                    part.operations[name]
                    for part in parts
                    for name in names
                    if name in part.operations
                )
                for pooled_name, names in sorted(pooled_names(counts).items())
            },
            offered=sum(part.offered for part in parts),
            dropped=sum(part.dropped for part in parts),
            unfinished=sum(part.unfinished for part in parts),
            measured_s=max((part.measured_s for part in parts), default=0.0),
            generator_cpu_share=max((part.generator_cpu_share for part in parts), default=0.0),
            ended_early=any(part.ended_early for part in parts),
            recorded=sum(part.recorded for part in parts),
            written=sum(part.written for part in parts),
            ok_in_window=sum(part.ok_in_window for part in parts),
            open_at_start=sum(part.open_at_start for part in parts),
            open_at_end=sum(part.open_at_end for part in parts),
            generator_lag_ms=max((part.generator_lag_ms for part in parts), default=0.0),
            generator_mean_lag_ms=max(mean_lags_ms, default=None),
            window_start_ns=min((part.window_start_ns for part in parts), default=0),
            queued=sum(part.queued for part in parts),
            connections=sum(part.connections for part in parts),
            fastest_ms={
                name: min(part.fastest_ms.get(name, math.inf) for part in parts)
                for name in sorted({name for part in parts for name in part.fastest_ms})
            },
            silences={
                name: longest(part.silences.get(name, Silence()) for part in parts)
                for name in sorted({name for part in parts for name in part.silences})
            },
            backlogs={
                name: _merged_backlog(parts, name)
                for name in sorted({name for part in parts for name in part.backlogs})
            },
            tasks=merged_tasks([part.tasks for part in parts if part.tasks]),
            behavior=merged_behavior([part.behavior for part in parts if part.behavior]),
            pause_ms=_mean_pause_ms(parts),
            has_arrival_times=bool(parts) and all(part.has_arrival_times for part in parts),
            sent_arrivals=tuple(sorted(span for part in parts for span in part.sent_arrivals)),
        )

    def to_json(self) -> dict[str, Any]:
        document: dict[str, Any] = msgspec.to_builtins(self, enc_hook=LatencyCounts.encode)
        return document


def process_path(folder: Path, process: int) -> Path:
    return folder / f"process-{process}.json"


def write_process(folder: Path, process: int, result: Mapping[str, Any]) -> Path:
    """Writes the file of a process atomically; `result` comes from `TrialResult.to_json`."""
    path = process_path(folder, process)
    partial = path.with_suffix(".partial")
    partial.write_bytes(msgspec.json.encode({"schema": SCHEMA, "process": process, **result}))
    put_in_place(partial, path)
    return path


def _merged_backlog(parts: Sequence[TrialResult], name: str) -> tuple[int, int]:
    backlogs = [part.backlogs[name] for part in parts if name in part.backlogs]
    return sum(start for start, _ in backlogs), sum(end for _, end in backlogs)


def _mean_pause_ms(parts: Sequence[TrialResult]) -> float | None:
    """The mean over the requests of all processes with closed loops."""
    pauses = [(part.pause_ms, part.completed) for part in parts if part.pause_ms is not None]
    requests = sum(count for _, count in pauses)
    return sum(pause * count for pause, count in pauses) / requests if requests else None


def read_process(path: Path) -> TrialResult:
    try:
        document = msgspec.json.decode(path.read_bytes())
        if document["schema"] != SCHEMA:
            raise ResultsError(
                f"{path} uses schema {document['schema']}, but this version of Quorumeter reads "
                f"schema {SCHEMA}"
            )
        return msgspec.convert(
            document, TrialResult, dec_hook=lambda _, text: decode_histogram(text)
        )
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise ResultsError(f"{path} is not a valid load generator result: {error!r}") from error


def read_trial(folder: Path, processes: int) -> TrialResult:
    return TrialResult.merged(
        read_process(folder / f"process-{index}.json") for index in range(processes)
    )


class TimelineRow(NamedTuple):
    """The requests since the previous row, warm-up included."""

    t_s: float  # when the row was written, in seconds from the start of the load
    offered: int
    completed: int
    ok: int
    errors: int
    dropped: int
    in_flight: int
    response_p50_ms: float  # of the successes, as are the next two; ``nan`` without any
    response_p99_ms: float
    response_max_ms: float
    change: str = ""  # what has changed since the previous row, such as "rate 200/s"
    response_p95_ms: float = math.nan  # last, since programs may count the columns before it


def merged_row(rows: Sequence[TimelineRow]) -> TimelineRow:
    """Merges the rows of all processes for one second.

    Percentiles are estimates: p50 is the mean weighted by successes, others the highest of a
    process. Exact ones come from the merged histograms at the end.
    """
    ok = sum(row.ok for row in rows)
    answered = [row for row in rows if row.ok]
    return TimelineRow(
        t_s=max(row.t_s for row in rows),
        offered=sum(row.offered for row in rows),
        completed=sum(row.completed for row in rows),
        ok=ok,
        errors=sum(row.errors for row in rows),
        dropped=sum(row.dropped for row in rows),
        in_flight=sum(row.in_flight for row in rows),
        response_p50_ms=sum(row.response_p50_ms * row.ok for row in answered) / ok
        if ok
        else math.nan,
        response_p99_ms=max((row.response_p99_ms for row in answered), default=math.nan),
        response_max_ms=max((row.response_max_ms for row in answered), default=math.nan),
        change="; ".join(dict.fromkeys(row.change for row in rows if row.change)),
        response_p95_ms=max((row.response_p95_ms for row in answered), default=math.nan),
    )


def timeline_path(folder: Path, process: int) -> Path:
    return folder / f"timeline-{process}.csv"


class TimelineWriter:
    """Appends rows to a CSV file; other processes can read each row at once."""

    def __init__(self, path: Path) -> None:
        self._file = path.open("w", encoding="utf-8", newline="\n")
        self._append(",".join(TimelineRow._fields))

    def append(self, row: TimelineRow) -> None:
        cells = (f"{cell:.3f}" if isinstance(cell, float) else str(cell) for cell in row)
        self._append(",".join(cells))

    def close(self) -> None:
        self._file.close()

    def _append(self, line: str) -> None:
        self._file.write(line + "\n")
        self._file.flush()


class TimelineTail:
    """Reads a timeline while another process writes it."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._offset_bytes = 0

    def new_rows(self) -> list[TimelineRow]:
        """The complete rows since the last call."""
        try:
            with self._path.open("rb") as file:
                file.seek(self._offset_bytes, os.SEEK_SET)
                data = file.read()
        except FileNotFoundError:
            return []
        complete = data[: data.rfind(b"\n") + 1]
        self._offset_bytes += len(complete)
        lines = complete.decode("utf-8").splitlines()
        return [_parse_row(line) for line in lines if not line.startswith(TimelineRow._fields[0])]


def _parse_row(line: str) -> TimelineRow:
    """The stored rows of a resumed run may lack the last columns."""
    kinds: Any = (float, *[int] * 6, *[float] * 3, str, float)
    return TimelineRow(*(kind(cell) for kind, cell in zip(kinds, line.split(","), strict=False)))
