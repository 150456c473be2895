"""The run of one load process: it loads the records, starts a loop, and collects the result."""

import gc
import itertools
import logging
import math
import re
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from copy import replace

import gevent
from gevent import Greenlet
from gevent.event import Event

from orchestration.load.contract.plan import LoadPlan, Share
from orchestration.load.contract.results import TimelineRow, TrialResult
from orchestration.load.contract.workload import (
    InsertedKeys,
    arrival_offsets_ns,
    key_name,
    node_chooser,
    sent_arrivals,
    value_maker,
)
from orchestration.load.drivers.base import Read, Write
from orchestration.load.measuring.loops import ClosedLoop, OpenLoop
from orchestration.load.measuring.recorder import Ended, OnRequests, Recorder
from orchestration.load.measuring.waiting import WaitingClients
from orchestration.load.sending.client import (
    NS_PER_MS,
    NS_PER_S,
    Client,
    Request,
    now_ns,
)

type OnSecond = Callable[[TimelineRow, Mapping[str, Ended]], None]
"""Called each second with a row on all its requests, and with those of each operation."""


# From the first user's start to the first arrival: time to prepare.
START_LEAD_NS = 20 * NS_PER_MS
TIMELINE_INTERVAL_NS = NS_PER_S
# Up to this fraction of responses may lack the arrival time, such as the first ones.
MOST_WITHOUT_TIME = 0.001

logger = logging.getLogger(__name__)


class Run:
    """One run in one process, from its start to its results, as Locust's hooks use it.

    Args:
        plan: the load.
        share: this process's part of it.
        client: carries the requests; closed with the run.
        on_second: called each second, and a last time when the run is closed.
        on_done: called once this process has sent its share, or with an exception of the scenario.
        target: the leader's address.
        find_listener: called when the load begins; returns the `on_requests` of `Recorder`.
    """

    def __init__(
        self,
        *,
        plan: LoadPlan,
        share: Share,
        client: Client,
        on_second: OnSecond,
        on_done: Callable[[Exception | None], None],
        target: str = "",
        find_listener: Callable[[], OnRequests | None] = lambda: None,
    ) -> None:
        self.target = target
        self.plan = plan
        self.write_quorum = plan.write_quorum
        self.share = share
        self.client = client
        self.on_second = on_second
        self.on_done = on_done
        self.inserted = InsertedKeys(plan, share)
        self._find_listener = find_listener
        self._readers = _readers(client, plan)
        self._next_node = node_chooser(plan, share.index, len(self._readers))
        self._streams = 0
        self._has_idle_users = False
        self._measurement: _Measurement | None = None
        # Locust's modules are never freed. Unless frozen, each full garbage collection would scan
        # all of them, and delay requests by tens of milliseconds.
        gc.collect()
        gc.freeze()

    def lead(self, target: str) -> None:
        """Sends to another leader from now on."""
        if self._measurement is not None and self.client.lead(target):
            self.target = target
            self._measurement.note(f"leader {target}")

    def change_quorum(self, write_quorum: int) -> None:
        """Changes the k that the client sends with each write, if it can do so under load."""
        if self.client.change_quorum(write_quorum):
            self.write_quorum = write_quorum

    def change_rate(self, rate_per_s: float) -> None:
        """Changes the rate of an open loop; a closed loop has none."""
        if self.plan.is_open_loop and rate_per_s and rate_per_s != self.plan.rate_per_s:
            self.plan = replace(self.plan, rate_per_s=rate_per_s)
            if self._measurement is not None:
                self._measurement.on_new_rate()

    def next_stream(self) -> int:
        """A number for a user's random streams, unique over all processes."""
        stream = self.share.index + self._streams * self.share.count
        self._streams += 1
        return stream

    def next_reader(self) -> str | None:
        """The node to read from next, for `Read.node`."""
        return self._readers[self._next_node()]

    def take_part(self, next_request: Callable[[], Request], *, closed: bool) -> None:
        """Sends a user's requests until the end; in an open loop the first user sends them all."""
        # Two loops cannot share the client.
        has_schedule = self._measurement is not None and self._measurement.has_schedule
        if (closed or not self.plan.is_open_loop) and not has_schedule:
            self._ensure_begun(0).serve_user(next_request)
        elif self._measurement is None:
            self._ensure_begun(START_LEAD_NS).follow_schedule(next_request)
        elif not self._has_idle_users:
            self._has_idle_users = True
            logger.warning(
                "Additional users add no load, because one user sends all requests at the fixed "
                "--rate. To have each user send requests back to back, pass --rate 0."
            )

    def close(self) -> TrialResult | None:
        """Ends the run and returns its result; None if no user ever started."""
        measurement, self._measurement = self._measurement, None
        if measurement is None:
            return None
        result = measurement.close()
        _log_summary(result)
        self.client.close()
        gc.unfreeze()
        return result

    def _ensure_begun(self, lead_ns: int) -> _Measurement:
        if self._measurement is None:
            self._measurement = _Measurement(self, now_ns() + lead_ns, self._find_listener())
        return self._measurement


class _Measurement:
    """The part of a run that begins with the first user."""

    def __init__(self, run: Run, start_ns: int, on_requests: OnRequests | None) -> None:
        plan, share = run.plan, run.share
        self._run, self._client = run, run.client
        self._start_ns = start_ns
        self._done = Event()
        self._recorder = Recorder(
            plan, start_ns, on_requests, has_late_requests=run.client.splits_requests
        )
        self._open: OpenLoop | None = None
        self._closed = ClosedLoop(
            run.client,
            self._recorder,
            end_ns=None if plan.end_ns is None else start_ns + plan.end_ns,
            requests=share.of_total(plan.total_requests) if plan.total_requests else None,
        )
        self._changes: list[str] = []
        self._sender: Greenlet | None = None
        self._cpu_start_ns = time.process_time_ns()
        self._ticker = gevent.spawn(self._tick)

    @property
    def has_schedule(self) -> bool:
        return self._open is not None

    def follow_schedule(self, next_request: Callable[[], Request]) -> None:
        """Sends all requests of an open loop, from the caller's greenlet."""
        plan, share = self._run.plan, self._run.share
        closed_loop_model = WaitingClients(plan.rate_per_s / share.count)
        self._open = OpenLoop(
            self._client, self._recorder, closed_loop_model, plan.in_flight_limit(share)
        )
        # The schedule of each new rate has all of the requests again.
        limit = share.of_total(plan.total_requests) if plan.total_requests else None
        offsets_ns = itertools.islice(self._offsets_ns(), limit)
        try:
            self._open.run(self._start_ns, offsets_ns, next_request)
        except Exception as error:  # noqa: BLE001 - reported to Locust
            self._run.on_done(error)
        else:
            self._finish()

    def _offsets_ns(self) -> Iterator[int]:
        """When requests are due; if the rate changes after 10 s, a new schedule begins there."""
        begun_ns = 0
        end_ns = self._run.plan.end_ns or math.inf
        while True:
            plan, offset_ns = self._run.plan, 0
            for offset_ns in arrival_offsets_ns(plan, self._run.share):
                if plan is not self._run.plan or begun_ns + offset_ns >= end_ns:
                    break
                yield begun_ns + offset_ns
            if plan is self._run.plan:
                return
            begun_ns += offset_ns

    def on_new_rate(self) -> None:
        plan = self._run.plan
        if self._open is not None:
            self._open.in_flight_limit = plan.in_flight_limit(self._run.share)
        self.note(f"rate {plan.rate_per_s:g}/s")

    def note(self, change: str) -> None:
        """Writes a change to the log and the timeline."""
        logger.info("The load changed: %s", change)
        self._changes.append(change)

    def serve_user(self, next_request: Callable[[], Request]) -> None:
        """Adds a user to the closed loop; returns when the loop has ended."""
        user = self._closed.join(next_request)
        if self._sender is None or self._sender.dead:
            self._sender = gevent.spawn(self._send_for_users)
        try:
            self._done.wait()
        finally:
            user.is_leaving = True

    def _send_for_users(self) -> None:
        try:
            self._closed.run()
        except Exception as error:  # noqa: BLE001 - as above
            self._run.on_done(error)
        else:
            if self._closed.is_done:
                self._finish()

    def _finish(self) -> None:
        if not self._done.is_set():
            self._done.set()
            self._run.on_done(None)

    def close(self) -> TrialResult:
        ended_ns = now_ns()
        cpu_ns = time.process_time_ns() - self._cpu_start_ns
        self._ticker.kill()
        if self._sender is not None:
            self._sender.kill()
        self._end_second(ended_ns)
        unfinished = self._client.unfinished()
        for exchange in unfinished:
            exchange.give_up()
        stopped_ns = None if self._done.is_set() else ended_ns
        without, recorded = self._client.without_arrival_time, self._recorder.recorded
        has_times = self._client.has_arrival_times and without <= MOST_WITHOUT_TIME * recorded
        sent: tuple[tuple[int, int, int], ...] = ()
        if self._open is not None:
            sent = sent_arrivals(self._run.share, self._open.due, self._open.dropped)
        return replace(
            self._recorder.result(unfinished, stopped_ns),
            generator_cpu_share=min(cpu_ns / max(ended_ns - self._start_ns, 1), 1.0),
            generator_lag_ms=self._client.lag_ms(),
            pause_ms=self._closed.pause_ms,
            has_arrival_times=has_times,
            sent_arrivals=sent,
        )

    def _tick(self) -> None:
        due_ns = self._start_ns
        while True:
            due_ns += TIMELINE_INTERVAL_NS
            gevent.sleep(max(due_ns - now_ns(), 0) / NS_PER_S)
            self._end_second(now_ns())

    def _end_second(self, at_ns: int) -> None:
        if self._open is not None:
            self._client.read_answers()
            self._open.record()
        row, ended = self._recorder.take_second(at_ns, self._client.in_flight)
        changes, self._changes = self._changes, []
        self._run.on_second(row._replace(change="; ".join(changes)), ended)


def _readers(client: Client, plan: LoadPlan) -> Sequence[str | None]:
    """The nodes that serve reads, where None is the leader."""
    if plan.read_from == "leader":
        return [None]
    followers = client.followers()
    if not followers:
        raise ValueError(
            "Cannot read from followers, because the leader has none. Start a follower, or pass "
            "--read-from leader."
        )
    return followers


def _log_summary(result: TrialResult) -> None:
    if not result.operations:
        logger.warning("Nothing was measured, because no request was scheduled after the warm-up.")
    for name, operation in result.operations.items():
        latency = ""
        if operation.ok:
            p50_ns, p99_ns = operation.histograms["response"].upper_percentiles_ns((50, 99))
            latency = f"; latency p50 {p50_ns / NS_PER_MS:.2f} ms, p99 {p99_ns / NS_PER_MS:.2f} ms"
        causes = ", ".join(f"{code}: {number}" for code, number in operation.errors.items())
        logger.info(
            "%s: %d succeeded, %d failed%s, %d dropped%s (without any warm-up)",
            name,
            operation.ok,
            sum(operation.errors.values()),
            f" ({causes})" if causes else "",
            result.dropped,
            latency,
        )


MAX_BATCH_KEYS = 128
MAX_BATCH_BYTES = 512 * 1024
BATCHES_IN_FLIGHT = 8
RECORDS_STREAM = 0xFFFFFF  # the streams of clients count up from 0
# The start of a value that `value_maker` has made for a client.
_CLIENTS_VALUE = re.compile(rf"[0-9a-f]{{10}}(?!{RECORDS_STREAM:x})[0-9a-f]{{6}}-")
SAMPLED_KEYS = 100


def load_records(client: Client, plan: LoadPlan) -> bool:
    """Writes a value to each of the plan's keys, unless they exist; returns whether it did.

    The last key is written after all others. So if a batch fails, the next call writes all of them
    again.
    """
    if _has_records(client, plan):
        return False
    last = plan.record_count - 1
    value_of = value_maker(plan, RECORDS_STREAM)
    size = max(1, min(MAX_BATCH_KEYS, MAX_BATCH_BYTES // plan.value_bytes[1]))
    batches = (
        client.batches(
            {
                key_name(number, plan.key_prefix): value_of()
                for number in range(first, min(first + size, last))
            }
        )
        for first in range(0, last, size)
    )
    client.ask_all(itertools.chain.from_iterable(batches), at_once=BATCHES_IN_FLIGHT)
    client.ask(Write(key_name(last, plan.key_prefix), value_of()))
    return True


def _has_records(client: Client, plan: LoadPlan) -> bool:
    """The last key proves that the others exist, unless a client has written it at random."""
    last = plan.record_count - 1
    last_value = client.ask(Read(key_name(last, plan.key_prefix)))
    if not _is_record(last_value, plan):
        return False
    count = SAMPLED_KEYS if _CLIENTS_VALUE.match(last_value) else 1
    numbers = {last * index // count for index in range(count)}
    reads = (Read(key_name(number, plan.key_prefix)) for number in numbers)
    values = client.ask_all(reads, at_once=BATCHES_IN_FLIGHT)
    return all(_is_record(value, plan) for value in values)


def _is_record(value: str | None, plan: LoadPlan) -> bool:
    smallest, largest = plan.value_bytes
    return value is not None and smallest <= len(value.encode()) <= largest
