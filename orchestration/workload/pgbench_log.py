"""Turns pgbench's per-transaction logs into the result of a trial.

Each thread of pgbench writes a log, with a line for each transaction that has ended:

    client_id transaction_no time script_no time_epoch time_us [schedule_lag] [retries]

``time`` counts from the scheduled start, and is a word if the transaction did not succeed. All
times in this module are in microseconds, and points in time count from the Unix epoch.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from orchestration.load.contract.histogram import LatencyCounts
from orchestration.load.contract.results import (
    QUANTITIES,
    OperationResult,
    TimelineRow,
    TrialResult,
)
from orchestration.load.contract.silences import Silences

US_PER_S: Final = 1_000_000
NS_PER_US: Final = 1_000
NS_PER_MS: Final = 1_000_000
# Histograms end here, and would ignore a larger value.
LONGEST_US: Final = 3_600 * US_PER_S
# With --latency-limit, pgbench does not send a transaction that is already too late.
SKIPPED: Final = "skipped"


class Transaction(NamedTuple):
    """A line of a log.

    Attributes:
        due_us: its scheduled start. pgbench logs none for a failure, so there it is the end.
        start_us: when it was sent.
        failure: "deadlock", "serialization" or `SKIPPED`; "" if it succeeded.
    """

    client: int
    script: int
    due_us: int
    start_us: int
    end_us: int
    failure: str = ""


def parse_line(line: str, *, has_rate: bool) -> Transaction:
    """Raise ValueError if the line does not have the expected format."""
    client, _, elapsed, script, seconds, micros, *optional = line.split()
    end_us = int(seconds) * US_PER_S + int(micros)
    if elapsed.isalpha():
        return Transaction(int(client), int(script), end_us, end_us, end_us, elapsed)
    due_us = end_us - int(elapsed)
    lag, *_ = optional if has_rate else ["0"]
    return Transaction(int(client), int(script), due_us, due_us + int(lag), end_us)


@dataclass(frozen=True, slots=True, kw_only=True)
class LogPlan:
    """What pgbench was asked to do.

    Attributes:
        names: the request name of each script, in the order of the command line.
        rate_per_s: of all threads together; None for a closed loop.
        stop_us: the earliest time at which pgbench stops starting transactions.
    """

    names: Sequence[str]
    threads: int
    rate_per_s: float | None
    warmup_us: int
    duration_us: int
    stop_us: int


class _Operation:
    """The transactions of one script that were due in the measured window."""

    def __init__(self) -> None:
        self.errors: Counter[str] = Counter()
        self.latencies = {name: LatencyCounts() for name in QUANTITIES}

    def result(self) -> OperationResult:
        return OperationResult(
            ok=self.latencies["response"].total,
            errors=dict(self.errors),
            histograms=self.latencies,
        )


@dataclass(slots=True)
class _Second:
    due: int = 0
    ok: int = 0
    errors: int = 0
    dropped: int = 0
    percentiles_ms: Sequence[float] = (math.nan,) * 4


@dataclass(slots=True)
class _Thread:
    """How far a thread's log has been read.

    Attributes:
        last_due_us: the latest scheduled start of a success.
        free_us: when each client's last transaction ended.
    """

    last_end_us: int = 0
    last_due_us: int = 0
    free_us: dict[int, int] = field(default_factory=dict)


class LogRecorder:
    """Records transactions while pgbench runs. Its memory does not grow with their number.

    The logs do not say when the load began, so the trial begins with its first transaction. As in
    Locust, a transaction is measured if it was due in the window, whenever it ended.
    """

    def __init__(self, plan: LogPlan) -> None:
        self._plan = plan
        self._threads = [_Thread() for _ in range(plan.threads)]
        # Transactions are held back until every log has one, which determines the start.
        self._held: dict[int, list[Transaction]] | None = {}
        self._start_us = self._window_start_us = self._window_end_us = 0
        self._operations: defaultdict[str, _Operation] = defaultdict(_Operation)
        self._seconds: defaultdict[int, _Second] = defaultdict(_Second)
        self._latencies: defaultdict[int, LatencyCounts] = defaultdict(LatencyCounts)
        self._reported_seconds = self._in_flight = 0
        self._recorded = self._dropped = self._ok_in_window = 0
        self._open_at_start = self._open_at_end = 0
        self._pauses = self._paused_us = self._queued = 0
        self._fastest_ms: dict[str, float] = {}
        self._silences = Silences()

    @property
    def window_us(self) -> tuple[int, int]:
        return self._window_start_us, self._window_end_us

    def add(self, thread: int, transactions: Iterable[Transaction]) -> None:
        """Record the next lines of a thread's log."""
        if self._held is None:
            for transaction in transactions:
                self._record(self._threads[thread], transaction)
        else:
            self._held.setdefault(thread, []).extend(transactions)

    def new_rows(self) -> list[TimelineRow]:
        """The seconds that all logs have passed since the last call, for a live display.

        They lack the transactions that are still in flight, which `timeline` includes.
        """
        if self._held is not None:
            if sum(map(bool, self._held.values())) < len(self._threads):
                return []
            self._begin()
        passed_us = min(self._window_end_us, *(thread.last_end_us for thread in self._threads))
        indexes = range(self._reported_seconds, self._second_of(passed_us))
        rows = self._rows(indexes, self._in_flight)
        if rows:
            self._reported_seconds, self._in_flight = indexes.stop, rows[-1].in_flight
        return rows

    def timeline(self) -> list[TimelineRow]:
        """All seconds up to the end of the window, once the logs are complete."""
        self._begin()
        length_us = min(self._window_end_us, self._plan.stop_us) - self._start_us
        return self._rows(range(math.ceil(length_us / US_PER_S)), 0)

    def result(self) -> TrialResult:
        """The result of complete logs, without the metrics of pgbench's process."""
        self._begin()
        operations = {name: operation.result() for name, operation in self._operations.items()}
        completed = sum(operation.completed for operation in operations.values())
        unsent = self._unsent_since(self._window_start_us)
        unsent_before = self._unsent_since(self._start_us) - unsent
        return TrialResult(
            operations=operations,
            offered=completed + self._dropped + unsent,
            dropped=self._dropped,
            unfinished=unsent,
            measured_s=(self._window_end_us - self._window_start_us) / US_PER_S,
            ended_early=False,
            recorded=self._recorded,
            ok_in_window=self._ok_in_window,
            open_at_start=self._open_at_start + unsent_before,
            open_at_end=self._open_at_end + unsent_before + unsent,
            pause_ms=self._paused_us / self._pauses / 1_000 if self._pauses else None,
            queued=self._queued,
            connections=sum(len(thread.free_us) for thread in self._threads),
            fastest_ms=self._fastest_ms,
            silences=dict(self._silences.by_operation),
        )

    def _begin(self) -> None:
        if self._held is None:
            return
        plan, held, self._held = self._plan, self._held, None
        due_us = (transaction.due_us for log in held.values() for transaction in log)
        self._start_us = min(due_us, default=plan.stop_us)
        self._window_start_us = self._start_us + plan.warmup_us
        planned_end_us = self._window_start_us + plan.duration_us
        self._window_end_us = max(min(planned_end_us, plan.stop_us), self._window_start_us)
        for thread, transactions in held.items():
            self.add(thread, transactions)

    def _record(self, thread: _Thread, transaction: Transaction) -> None:
        client, script, due_us, start_us, end_us, failure = transaction
        thread.last_end_us = end_us
        free_us, thread.free_us[client] = thread.free_us.get(client), end_us
        if not failure:
            thread.last_due_us = max(thread.last_due_us, due_us)
            name, took_ms = self._plan.names[script], (end_us - start_us) / 1_000
            self._fastest_ms[name] = min(self._fastest_ms.get(name, math.inf), took_ms)
        self._count_in_second(transaction)
        is_measured = self._window_start_us <= due_us < self._window_end_us
        if failure == SKIPPED:
            self._dropped += is_measured
            return
        self._recorded += 1
        self._silences.add(
            self._plan.names[script],
            start_us * NS_PER_US,
            end_us * NS_PER_US,
            is_measured=due_us < self._window_end_us and self._window_start_us <= end_us,
        )
        self._ok_in_window += not failure and self._window_start_us <= end_us < self._window_end_us
        self._open_at_start += due_us < self._window_start_us <= end_us
        self._open_at_end += due_us < self._window_end_us <= end_us
        if is_measured:
            self._measure(transaction, free_us)

    def _measure(self, transaction: Transaction, free_us: int | None) -> None:
        """Record a transaction of the window, whose client has been idle since ``free_us``."""
        _, script, due_us, start_us, end_us, failure = transaction
        operation = self._operations[self._plan.names[script]]
        if failure:
            operation.errors[failure] += 1
            return
        # pgbench's schedule lag includes the wait for a free client, which a slow server causes.
        # Like the wait for a pooled connection, that is service time. Only the rest is pgbench's.
        delay_us = max(start_us - max(due_us, free_us or 0), 0)
        service_ns = _bounded_ns(end_us - due_us - delay_us)
        operation.latencies["response"].add(_bounded_ns(end_us - due_us))
        operation.latencies["service"].add(service_ns)
        operation.latencies["send_delay"].add(_bounded_ns(delay_us))
        if self._plan.rate_per_s is None:
            operation.latencies["uncorrected"].add(service_ns)
            if free_us is not None:
                self._pauses += 1
                self._paused_us += max(start_us - free_us, 0)
        elif free_us is not None and free_us > due_us:
            self._queued += 1

    def _count_in_second(self, transaction: Transaction) -> None:
        self._seconds[self._second_of(transaction.due_us)].due += 1
        index = self._second_of(transaction.end_us)
        second = self._seconds[index]
        if transaction.failure == SKIPPED:
            second.dropped += 1
        elif transaction.failure:
            second.errors += 1
        else:
            second.ok += 1
            self._latencies[index].add(_bounded_ns(transaction.end_us - transaction.due_us))

    def _second_of(self, at_us: int) -> int:
        return max(at_us - self._start_us, 0) // US_PER_S

    def _rows(self, indexes: range, in_flight: int) -> list[TimelineRow]:
        rows = []
        for index in indexes:
            second = self._seconds[index]
            if latencies := self._latencies.pop(index, None):
                percentiles_ns = latencies.percentiles_ns((50, 95, 99, 100))
                second.percentiles_ms = [value_ns / NS_PER_MS for value_ns in percentiles_ns]
            p50_ms, p95_ms, p99_ms, max_ms = second.percentiles_ms
            in_flight += second.due - second.ok - second.errors - second.dropped
            rows.append(
                TimelineRow(
                    t_s=index + 1.0,
                    offered=second.due,
                    completed=second.ok + second.errors,
                    ok=second.ok,
                    errors=second.errors,
                    dropped=second.dropped,
                    in_flight=in_flight,
                    response_p50_ms=p50_ms,
                    response_p95_ms=p95_ms,
                    response_p99_ms=p99_ms,
                    response_max_ms=max_ms,
                )
            )
        return rows

    def _unsent_since(self, since_us: int) -> int:
        """Estimate how many transactions were due before the window's end, but were never sent.

        pgbench does not log the backlog of a thread whose clients are all busy when its time is up.
        If that thread is 2 s short of the end at 500 transactions per second, 1,000 are missing.
        """
        if self._plan.rate_per_s is None:
            return 0
        missing_us = sum(
            max(self._window_end_us - max(thread.last_due_us, since_us), 0)
            for thread in self._threads
            if min(thread.free_us.values(), default=0) >= self._plan.stop_us
        )
        return round(self._plan.rate_per_s / len(self._threads) * missing_us / US_PER_S)


def _bounded_ns(duration_us: int) -> int:
    return min(duration_us, LONGEST_US) * NS_PER_US
