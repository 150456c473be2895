"""Writes at a steady rate on a pool of connections, as an application does, and opens new ones.

The pool shows what open connections experience, including an old leader that keeps acknowledging.
New connections show where the address leads now. They are opened on schedule, without waiting for
earlier attempts, so that a timeout never delays the discovery that the database is back. A new
connection adds a write only if an acknowledgment is overdue, or if it has reached another server.
"""

import itertools
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from queue import SimpleQueue
from typing import Final, NamedTuple

import msgspec

from orchestration.commands.drill import table
from orchestration.commands.drill.outages import Outage, OutageTracker
from orchestration.commands.drill.records import (
    HISTORY_FILE,
    NS_PER_MS,
    NS_PER_S,
    Attempt,
    DrillRun,
    Skip,
    Start,
)
from orchestration.config.target import mask_passwords
from orchestration.engines.probe import Probe, ProbeError, Session, Symptom
from orchestration.errors import QuorumeterError
from orchestration.histories.operation import Kind, Outcome

# How often a new connection is opened while writes fail or lack a connection, and otherwise.
PROBE_NS: Final = 100 * NS_PER_MS
STEADY_PROBE_NS: Final = NS_PER_S
MAX_POOL: Final = 8
# More writes would only use up the connections of a server whose commits are blocked.
MAX_UNANSWERED: Final = 12
# This many more, one at a time, test whether a server has lost those writes in a restart.
MAX_TRIALS: Final = 4
# Enough for logins to three silent hosts.
MAX_LOGINS: Final = 100
# Each leader that vanishes without a reset leaves its unanswered writes until they time out.
MAX_OPEN: Final = 300
# A connection can take two descriptors, and macOS allows only 256 by default.
OPEN_FILES: Final = 1_024
# The pool then leaves an old leader that still acknowledges writes, or a read-only server.
MAX_SPLIT_BRAIN_NS: Final = 60 * NS_PER_S
# If the schedule is this late, the process or its machine was suspended.
PAUSE_NS: Final = 500 * NS_PER_MS
TICK_NS: Final = 10 * NS_PER_MS
DRAIN_S: Final = 2.0
MAX_ERROR_CHARACTERS: Final = 200
_ENDED: Final = "no response before the end of the drill"


@dataclass(slots=True, eq=False)
class _Pending:
    start_ns: int
    is_fresh: bool
    is_urgent: bool = False
    # These are set when the write is sent.
    number: int = 0
    server: str = ""
    sent_ns: int = 0
    # Since when the server has been rejecting the writes of this connection as read-only.
    rejected_ns: int = 0


_Inbox = SimpleQueue[_Pending | None]


class _Idle(NamedTuple):
    """A connection whose thread waits for its next write, or for None to close it."""

    server: str
    inbox: _Inbox
    rejected_ns: int = 0


def _raise_file_limit() -> None:
    if sys.platform != "win32":
        import resource  # noqa: PLC0415 - Windows lacks it

        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        if 0 <= soft < OPEN_FILES:
            with suppress(OSError, ValueError):
                resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES, hard))


class Writers:
    """Each connection has its own thread. ``on_ack`` gets what the current leader acknowledges."""

    def __init__(
        self,
        probe: Probe,
        run: DrillRun,
        now_ns: Callable[[], int],
        on_ack: Callable[[Attempt], None],
    ) -> None:
        self.tracker = OutageTracker(run.manifest.plan.interval_ns)
        self.outcomes = table.Outcomes()
        self.acknowledged = 0
        self.last_failure: Attempt | None = None
        self.crash: BaseException | None = None
        self.starts: dict[str, Start] = {}
        self._probe, self._run, self._now_ns, self._on_ack = probe, run, now_ns, on_ack
        asked = {Symptom.TIMED_OUT: probe.host_timeout_s, Symptom.READ_ONLY: probe.skips_read_only}
        self._skips_to_record = {symptom for symptom, is_asked in asked.items() if not is_asked}
        self._history = (run.folder / HISTORY_FILE).open("ab")
        self._lock = threading.Lock()
        self._numbers = itertools.count(table.MARKER + 1)
        self._idle: list[_Idle] = []
        self._pending: set[_Pending] = set()
        self._tick_ns = self._due_ns = self._end_ns = now_ns()
        self._paused_ns = self._resumed_ns = 0
        # The last change of the leader, or the start of the last login that failed.
        self._disrupted_ns = 0
        # By server. Earlier writes wait on a dead connection, since much later ones succeeded.
        self._overtaken_ns: defaultdict[str, int] = defaultdict(int)
        self._blocked_server, self._is_stopping = "", False
        _raise_file_limit()
        self._start(self._schedule)

    @property
    def outages(self) -> list[Outage]:
        with self._lock:
            return self.tracker.outages[:]

    @property
    def is_down(self) -> bool:
        with self._lock:
            has_result = bool(self.tracker.server or self.last_failure)
            return has_result and self._is_down(self._tick_ns)

    @property
    def steady_s(self) -> float:
        """How long one server has been acknowledging writes, while this process was running."""
        with self._lock:
            steady_ns = self.tracker.steady_ns(self._tick_ns - self._paused_ns)
            return min(steady_ns, self._tick_ns - self._resumed_ns) / NS_PER_S

    def has_ended(self) -> bool:
        return self._history.closed

    def stop(self) -> None:
        """Wait briefly for the writes in flight, and record the outcome of the rest as unknown."""
        with self._lock:
            self._is_stopping, self._end_ns = True, self._tick()
        deadline_s = time.monotonic() + DRAIN_S
        while time.monotonic() < deadline_s:
            with self._lock:
                self._tick()
                if not any(pending.number for pending in self._pending):
                    break
            time.sleep(TICK_NS / NS_PER_S)
        with self._lock, self._history:
            while self._idle:
                self._idle.pop().inbox.put(None)
            for pending in [*self._pending]:
                if pending.number or pending.is_urgent:
                    self._finish(pending, ProbeError(Symptom.TIMED_OUT, _ENDED, is_definite=False))
            self._pending.clear()

    def _start(self, work: Callable[[], None]) -> None:
        def run() -> None:
            try:
                work()
            except Exception as error:  # noqa: BLE001 - the main thread raises it
                self.crash = self.crash or error

        threading.Thread(target=run, daemon=True).start()

    def _tick(self) -> int:
        now_ns = self._now_ns()
        if now_ns - self._tick_ns > PAUSE_NS:
            self._paused_ns += now_ns - self._tick_ns
            self._resumed_ns = now_ns
        self._tick_ns = now_ns
        return now_ns

    def _schedule(self) -> None:
        interval_ns, probed_ns = self.tracker.interval_ns, -STEADY_PROBE_NS
        while True:
            login = None
            with self._lock:
                if self._is_stopping:
                    return
                now_ns = self._tick()
                # Only a short delay is made up for.
                self._due_ns = max(self._due_ns, now_ns - PROBE_NS)
                while self._idle and self._due_ns <= now_ns:
                    self._due_ns += interval_ns
                    self._write_to_each_server()
                is_starved = self._due_ns <= now_ns and self._has_room(self.tracker.server)
                period_ns = PROBE_NS if is_starved or self._is_overdue() else STEADY_PROBE_NS
                if now_ns - probed_ns >= period_ns and self._may_log_in():
                    probed_ns = now_ns
                    login = _Pending(now_ns, is_fresh=True, is_urgent=self._is_overdue())
                    self._pending.add(login)
                wait_ns = self._due_ns - now_ns if self._due_ns > now_ns else interval_ns
            if login:  # starting a thread waits for it, so that must not hold the lock
                self._start(partial(self._serve, login))
            time.sleep(min(wait_ns, TICK_NS) / NS_PER_S)

    def _may_log_in(self) -> bool:
        logins = sum(not pending.number for pending in self._pending)
        if len(self._pending) - logins + len(self._idle) >= MAX_OPEN:
            # To go on without new connections would report the drill's own limit as downtime.
            raise QuorumeterError(
                f"The drill stopped at its limit of {MAX_OPEN} open connections, because former "
                "servers never answered their last writes. Leave more time between failovers, for "
                "example with --settle."
            )
        return logins < MAX_LOGINS

    def _write_to_each_server(self) -> None:
        """The connections to an old leader, working or not, take no write from the new one."""
        for connection in {idle.server: idle for idle in reversed(self._idle)}.values():
            self._idle.remove(connection)
            pending = _Pending(self._tick_ns, is_fresh=False, rejected_ns=connection.rejected_ns)
            self._pending.add(pending)
            self._mark_sent(pending, connection.server)
            connection.inbox.put(pending)

    def _is_down(self, at_ns: int) -> bool:
        return self.tracker.is_down(at_ns - self._paused_ns)

    def _is_overdue(self) -> bool:
        return self._tick_ns - self.tracker.last_ack_ns > self.tracker.interval_ns + PROBE_NS

    def _unanswered(self, server: str) -> list[int]:
        """Return when the writes were sent that the server may still be working on."""
        return [
            pending.sent_ns
            for pending in self._pending
            if pending.server == server and pending.sent_ns > self._overtaken_ns[server]
        ]

    def _has_room(self, server: str) -> bool:
        idle = sum(connection.server == server for connection in self._idle)
        return idle + len(self._unanswered(server)) < MAX_POOL

    def _mark_sent(self, pending: _Pending, server: str) -> None:
        pending.number, pending.server, pending.sent_ns = next(self._numbers), server, self._tick_ns

    def _serve(self, login: _Pending) -> None:
        """Open a connection, and write on it for as long as it belongs in the pool."""
        pending, inbox = login, _Inbox()
        session = None
        try:
            session = self._probe.connect_as_application()
            with self._lock:
                self._record_login(session.server)
                self._admit(login, session.server)
            while self._write(session, pending, inbox) and (following := inbox.get()):
                pending = following
        except ProbeError as error:
            with self._lock:
                if not session:
                    self._disrupted_ns = max(self._disrupted_ns, login.start_ns)
                self._finish(pending, error)
        finally:
            if session:
                session.close()

    def _record_login(self, server: str) -> None:
        if server in self._probe.uptimes and server not in self.starts:
            address, uptime_s = self._probe.uptimes[server]
            self.starts[server] = Start(server, address, self._tick() - round(uptime_s * NS_PER_S))
            self._run.add(self.starts[server])
        for symptom in self._skips_to_record & self._probe.skipped:
            self._skips_to_record.remove(symptom)
            self._run.add(Skip(symptom))

    def _write(self, session: Session, pending: _Pending, inbox: _Inbox) -> bool:
        """Send a write if the attempt has one, and return whether the connection is in the pool."""
        try:
            if pending.number:
                table.write(session, pending.number, self.has_ended)
        except ProbeError as error:
            if error.symptom is not Symptom.READ_ONLY or self._probe.follows_leader:
                raise
            return self._keep_rejected(pending, error, inbox)
        with self._lock:
            # If a pooler has chosen another server, that shows where the address leads now.
            # A server that accepts writes again was promoted, and is not in a split brain.
            pending.is_fresh |= pending.server != session.server or bool(pending.rejected_ns)
            pending.server = session.server
            self._finish(pending, None)
            if is_kept := self._belongs_in_pool(session.server, pending):
                self._idle.append(_Idle(session.server, inbox))
            return is_kept

    def _keep_rejected(self, pending: _Pending, error: ProbeError, inbox: _Inbox) -> bool:
        """An application's pool keeps a connection to a read-only server, since it is healthy."""
        with self._lock:
            self._finish(pending, error)
            since_ns = pending.rejected_ns or self._tick_ns
            is_followed = self._tick_ns - since_ns < MAX_SPLIT_BRAIN_NS and not self._is_stopping
            if is_kept := is_followed and self._has_room(pending.server):
                self._idle.append(_Idle(pending.server, inbox, since_ns))
            return is_kept

    def _finish(self, pending: _Pending, error: ProbeError | None) -> None:
        if pending in self._pending:
            self._pending.remove(pending)
            if error or pending.number:
                self._record(pending, error)

    def _admit(self, pending: _Pending, server: str) -> None:
        """Decide whether a new connection gets a write."""
        if self._is_stopping and pending.is_urgent:
            raise ProbeError(Symptom.TIMED_OUT, _ENDED, is_definite=True)
        is_wanted = pending.is_urgent or self._is_overdue() or server != self.tracker.server
        if self._is_stopping or not is_wanted:
            return
        # A server can keep the connections of writes that timed out, so few may follow those.
        limit = 1 if server == self._blocked_server else MAX_UNANSWERED
        unanswered = self._unanswered(server)
        if all(sent_ns < self._disrupted_ns for sent_ns in unanswered):
            limit += MAX_TRIALS
        if len(unanswered) >= limit:
            detail = "the server accepts connections, but does not complete writes"
            raise ProbeError(Symptom.TIMED_OUT, detail, is_definite=True)
        self._mark_sent(pending, server)

    def _belongs_in_pool(self, server: str, pending: _Pending) -> bool:
        outage = self.tracker.replaced.get(server)
        if outage and (pending.is_fresh or self._tick_ns - outage.switched_ns > MAX_SPLIT_BRAIN_NS):
            return False
        return not self._is_stopping and self._has_room(server)

    def _record(self, pending: _Pending, error: ProbeError | None) -> None:
        now_ns, leader = self._tick(), self.tracker.server
        # The silence after the last write of the drill must not look like an outage.
        is_in_time = pending.server == leader and not self._is_down(now_ns)
        if not self._is_stopping or (not error and (is_in_time or self._is_down(self._end_ns))):
            self._end_ns = now_ns
        outcome, detail, number = Outcome.OK, "", pending.number or next(self._numbers)
        if error:
            outcome = Outcome.FAILED if error.is_definite or not pending.number else Outcome.UNKNOWN
            detail = mask_passwords(error, self._probe.secret)
        attempt = Attempt(
            process=number,
            kind=Kind.WRITE,
            outcome=outcome,
            start_ns=pending.start_ns,
            end_ns=self._end_ns,
            key=number,
            value=number,
            node=pending.server or None,
            symptom=error.symptom if error else None,
            error=detail[:MAX_ERROR_CHARACTERS],
            is_fresh=pending.is_fresh,
            paused_ns=self._paused_ns,
        )
        self._paused_ns = 0
        self._history.write(msgspec.json.encode(attempt) + b"\n")
        self._history.flush()  # the history must survive if this process is killed
        self.tracker.add(attempt)
        self.outcomes.add(attempt)
        if error:
            self.last_failure = attempt
            has_timed_out = outcome is Outcome.UNKNOWN and error.symptom is Symptom.TIMED_OUT
            if has_timed_out and pending.sent_ns > self._overtaken_ns[pending.server]:
                self._blocked_server = pending.server
            # A dead connection must not use up a turn.
            if not pending.is_fresh and not pending.rejected_ns:
                self._due_ns = min(self._due_ns, self._end_ns)
            return
        self.acknowledged += 1
        if pending.server == self._blocked_server:
            self._blocked_server = ""
        overtaken_ns = max(self._overtaken_ns[pending.server], pending.sent_ns - STEADY_PROBE_NS)
        self._overtaken_ns[pending.server] = overtaken_ns
        if leader not in {"", self.tracker.server}:
            self._disrupted_ns = now_ns
        if pending.server == self.tracker.server:
            self._on_ack(msgspec.structs.replace(attempt, end_ns=now_ns))
