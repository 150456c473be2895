"""Writes at a steady rate on a pool of connections, as an application does, and opens new ones.

The pool shows what open connections experience, including an old leader that keeps acknowledging.
New connections show where the address leads now. They are opened on schedule, without waiting for
earlier attempts, so that a timeout never delays the discovery that the database is back. A new
connection adds a write only if an acknowledgment is overdue, or if it has reached another server.
An address with several hosts leads to the first that works. So each host is also watched by itself,
for a second leader; see `hosts.py`.

Invariant: every write that is sent gets exactly one line in the history, in the order in which the
writes end. Whoever removes an attempt from `Pool.pending` records it: its own thread, or `stop`.

One thread keeps the schedule, and each connection has a thread of its own. One lock guards every
change of the pool, the clock, the tracker, the records and the schedule. It is never held during
network I/O. Other threads may read single values of the public attributes without it.
"""

import sys
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from copy import replace
from functools import partial
from typing import Final

from orchestration.engines.interface.probe import Probe, ProbeError, Session, Symptom
from orchestration.errors import QuorumeterError
from orchestration.failover.drill.analysis.outages import Outage, OutageTracker
from orchestration.failover.drill.analysis.roster import Roster
from orchestration.failover.drill.live import table
from orchestration.failover.drill.live.hosts import WatchedHost
from orchestration.failover.drill.live.pool import Idle, Inbox, Pending, Pool
from orchestration.failover.drill.live.recording import Clock, History, Logins
from orchestration.failover.drill.records import NS_PER_MS, NS_PER_S, Attempt, DrillRun, Suspect
from orchestration.failover.drill.timing import MAX_SPLIT_BRAIN_NS, PROBE_NS, STEADY_PROBE_NS
from orchestration.histories.operation import Outcome
from orchestration.system.polling import poll

# Enough for logins to three silent hosts.
MAX_LOGINS: Final = 100
# Each leader that vanishes without a reset leaves its unanswered writes until they time out.
MAX_OPEN: Final = 300
# A connection can take two descriptors, and macOS allows only 256 by default.
OPEN_FILES: Final = 1_024
TICK_NS: Final = 10 * NS_PER_MS
DRAIN_S: Final = 2.0
_ENDED: Final = "no response before the end of the drill"


def _raise_file_limit() -> None:
    if sys.platform != "win32":
        import resource  # noqa: PLC0415 - Windows lacks it

        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        if 0 <= soft < OPEN_FILES:
            with suppress(OSError, ValueError):
                resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES, hard))


def _has_any(session: Session, first: int, end: int) -> bool:
    with suppress(ProbeError):
        return bool(session.read(first, end))
    return False


class Writers:
    """Writes until `stop`. ``on_ack`` gets what the current leader acknowledges, under the lock."""

    def __init__(
        self,
        probe: Probe,
        run: DrillRun,
        roster: Roster,
        now_ns: Callable[[], int],
        on_ack: Callable[[Attempt], None],
    ) -> None:
        self._probe, self._run, self._on_ack = probe, run, on_ack
        self._lock = threading.Lock()
        self._clock = Clock(now_ns)
        self._pool = Pool()
        self.tracker = OutageTracker(run.manifest.plan.interval_ns)
        self.history = History(run, probe.secret)
        self.logins = Logins(probe, run, self._clock, roster)
        self.crash: BaseException | None = None
        self._due_ns = self._clock.tick_ns  # of the next write
        self._end_ns = self._clock.tick_ns  # of the history so far
        self._sought_ns = 0  # when the leader was last asked for a former leader's write
        self._last_ack: Attempt | None = None  # of the leader
        self._is_stopping = False
        _raise_file_limit()
        self._start(self._schedule)
        for position, log_in in enumerate(probe.logins_per_host()):
            self._start(partial(self._watch_host, position, log_in))

    @property
    def outages(self) -> list[Outage]:
        with self._lock:
            return self.tracker.outages[:]

    @property
    def is_down(self) -> bool:
        with self._lock:
            has_result = bool(self.tracker.server or self.history.last_failure)
            return has_result and self._is_down(self._clock.tick_ns)

    @property
    def steady_s(self) -> float:
        """How long one server has been acknowledging writes, while this process was running."""
        with self._lock:
            steady_ns = self.tracker.steady_ns(self._clock.tick_ns - self._clock.paused_ns)
            return min(steady_ns, self._clock.tick_ns - self._clock.resumed_ns) / NS_PER_S

    def has_ended(self) -> bool:
        return self.history.is_closed

    def stop(self) -> None:
        """Wait briefly for the writes in flight, and record the outcome of the rest as unknown."""
        with self._lock:
            self._is_stopping, self._end_ns = True, self._clock.tick()

        def is_drained() -> bool:
            with self._lock:
                self._clock.tick()
                return not self._pool.writes_in_flight

        poll(is_drained, DRAIN_S, TICK_NS / NS_PER_S)
        with self._lock, closing(self.history):
            self._pool.close_idle()
            for pending in [*self._pool.pending]:
                if pending.number or pending.is_urgent:
                    self._finish(pending, ProbeError(Symptom.TIMED_OUT, _ENDED, is_definite=False))
            self._pool.pending.clear()

    # --- the threads, which take the lock ---------------------------------------------------------

    def _start(self, work: Callable[[], None]) -> None:
        def run() -> None:
            try:
                work()
            except Exception as error:  # noqa: BLE001 - the main thread raises it
                self.crash = self.crash or error

        threading.Thread(target=run, daemon=True).start()

    def _schedule(self) -> None:
        interval_ns, probed_ns = self.tracker.interval_ns, -STEADY_PROBE_NS
        while True:
            login = None
            with self._lock:
                if self._is_stopping:
                    return
                now_ns = self._clock.tick()
                # Only a short delay is made up for.
                self._due_ns = max(self._due_ns, now_ns - PROBE_NS)
                while self._pool.idle and self._due_ns <= now_ns:
                    self._due_ns += interval_ns
                    self._write_to_each_server()
                is_starved = self._due_ns <= now_ns and self._pool.has_room(self.tracker.server)
                period_ns = PROBE_NS if is_starved or self._is_overdue() else STEADY_PROBE_NS
                if now_ns - probed_ns >= period_ns and self._may_log_in():
                    probed_ns = now_ns
                    login = Pending(now_ns, is_fresh=True, is_urgent=self._is_overdue())
                    self._pool.pending.add(login)
                wait_ns = self._due_ns - now_ns if self._due_ns > now_ns else interval_ns
            if login:  # starting a thread waits for it, so that must not hold the lock
                self._start(partial(self._serve, login, self._probe.connect_as_application))
            time.sleep(min(wait_ns, TICK_NS) / NS_PER_S)

    def _watch_host(self, position: int, log_in: Callable[[], Session]) -> None:
        host = WatchedHost()
        while not self._is_stopping:
            suspect = host.suspect
            try:
                self._visit(host, log_in())
            except ProbeError as error:
                host.note_failure(error.symptom)
            with self._lock:
                if host.suspect != suspect and not self._is_stopping:
                    self._run.add(Suspect(position, host.suspect))
            time.sleep(STEADY_PROBE_NS / NS_PER_S)

    def _visit(self, host: WatchedHost, session: Session) -> None:
        server, name, now_ns = session.identity, self._name(session), self._clock.tick_ns
        if name == self.tracker.server:
            host.note_leading(server, now_ns)
        elif not host.is_promoted(server, now_ns):
            host.note_writable(server, now_ns)
            if self._last_ack:
                host.check(name, self._last_ack, partial(_has_any, session))
        elif self._write_to_rival(session):
            return
        session.close()

    def _name(self, session: Session) -> str:
        with self._lock:
            # A response after the end must not change the run's files.
            return "" if self.has_ended() else self.logins.identify(session.identity)

    def _write_to_rival(self, session: Session) -> bool:
        """Return whether it is written to. Only the application's address can end an outage."""
        with self._lock:
            if self._is_stopping or self._is_overdue():
                return False
            self._pool.pending.add(login := Pending(self._clock.tick_ns, is_fresh=True))
        self._start(partial(self._serve, login, lambda: session))
        return True

    def _serve(self, login: Pending, log_in: Callable[[], Session]) -> None:
        """Open a connection, and write on it for as long as it belongs in the pool."""
        pending = login
        inbox = Inbox()
        session = None
        try:
            session = log_in()
            server = self._name(session)
            with self._lock:
                self.logins.record_skips()
                self._admit(login, server)
            while self._write(session, pending, inbox) and (following := inbox.get()):
                pending = following
        except ProbeError as error:
            with self._lock:
                if not session:
                    self._pool.note_disruption(login.start_ns)
                self._finish(pending, error)
        finally:
            if session:
                session.close()

    def _write(self, session: Session, pending: Pending, inbox: Inbox) -> bool:
        """Send a write if the attempt has one, and return whether the connection is in the pool."""
        try:
            if pending.number:
                table.write(session, pending.number, self.has_ended)
        except ProbeError as error:
            if error.symptom is not Symptom.READ_ONLY or self._probe.follows_leader:
                raise
            return self._keep_rejected(pending, error, inbox)
        server = self._name(session)
        if pending.sought and not (
            server == pending.server and _has_any(session, pending.sought, pending.sought + 1)
        ):
            pending.sought = 0
        with self._lock:
            # If a pooler has chosen another server, that shows where the address leads now.
            # A server that accepts writes again was promoted, and is not in a split brain.
            pending.is_fresh |= pending.server != server or bool(pending.rejected_ns)
            pending.server = server
            self._finish(pending, None)
            if is_kept := self._belongs_in_pool(server, pending):
                self._pool.idle.append(Idle(server, inbox))
            return is_kept

    def _keep_rejected(self, pending: Pending, error: ProbeError, inbox: Inbox) -> bool:
        """Record a rejected write, and return whether its connection is in the pool.

        An application's pool keeps a connection to a read-only server, since it is healthy.
        """
        with self._lock:
            self._finish(pending, error)
            since_ns = pending.rejected_ns or self._clock.tick_ns
            is_followed = (
                self._clock.tick_ns - since_ns < MAX_SPLIT_BRAIN_NS and not self._is_stopping
            )
            if is_kept := is_followed and self._pool.has_room(pending.server):
                self._pool.idle.append(Idle(pending.server, inbox, since_ns))
            return is_kept

    # --- called only with the lock held -----------------------------------------------------------

    def _may_log_in(self) -> bool:
        if self._pool.writes_in_flight + len(self._pool.idle) >= MAX_OPEN:
            # To go on without new connections would report the drill's own limit as downtime.
            raise QuorumeterError(
                f"The drill stopped at its limit of {MAX_OPEN} open connections, because former "
                "servers never answered their last writes. Leave more time between failovers, for "
                "example with --settle."
            )
        return self._pool.logins < MAX_LOGINS

    def _write_to_each_server(self) -> None:
        # The connections to an old leader, working or not, take no write from the new one.
        for connection in self._pool.take_one_per_server():
            write = Pending(self._clock.tick_ns, is_fresh=False, rejected_ns=connection.rejected_ns)
            self._pool.pending.add(write)
            self._mark_sent(write, connection.server)
            if connection.server == self.tracker.server:
                write.sought = self._next_sought()
            connection.inbox.put(write)

    def _next_sought(self) -> int:
        sought, now_ns = self.tracker.sought, self._clock.tick_ns
        if sought is None or sought.is_overdue(now_ns) or now_ns - self._sought_ns < PROBE_NS:
            return 0
        self._sought_ns = now_ns
        return sought.number

    def _is_down(self, at_ns: int) -> bool:
        return self.tracker.is_down(at_ns - self._clock.paused_ns)

    def _is_overdue(self) -> bool:
        return self._clock.tick_ns - self.tracker.last_ack_ns > self.tracker.interval_ns + PROBE_NS

    def _mark_sent(self, pending: Pending, server: str) -> None:
        pending.number = self.history.next_number()
        pending.server = server
        pending.sent_ns = self._clock.tick_ns

    def _finish(self, pending: Pending, error: ProbeError | None) -> None:
        if pending in self._pool.pending:
            self._pool.pending.remove(pending)
            if error or pending.number:
                self._record(pending, error)

    def _admit(self, pending: Pending, server: str) -> None:
        """Decide whether a new connection gets a write."""
        if self._is_stopping and pending.is_urgent:
            raise ProbeError(Symptom.TIMED_OUT, _ENDED, is_definite=True)
        is_wanted = pending.is_urgent or self._is_overdue() or server != self.tracker.server
        if self._is_stopping or not is_wanted:
            return
        if not self._pool.may_add_write(server):
            detail = "the server accepts connections, but does not complete writes"
            raise ProbeError(Symptom.TIMED_OUT, detail, is_definite=True)
        self._mark_sent(pending, server)

    def _belongs_in_pool(self, server: str, pending: Pending) -> bool:
        outage = self.tracker.replaced.get(server)
        if outage and (
            pending.is_fresh
            or outage.is_shared
            or self._clock.tick_ns - outage.switched_ns > MAX_SPLIT_BRAIN_NS
        ):
            return False
        return not self._is_stopping and self._pool.has_room(server)

    def _record(self, pending: Pending, error: ProbeError | None) -> None:
        now_ns = self._clock.tick()
        leader = self.tracker.server
        # The silence after the last write of the drill must not look like an outage.
        is_in_time = pending.server == leader and not self._is_down(now_ns)
        if not self._is_stopping or (not error and (is_in_time or self._is_down(self._end_ns))):
            self._end_ns = now_ns
        paused_ns = self._clock.take_paused_ns()
        attempt = self.history.add(pending, error, end_ns=self._end_ns, paused_ns=paused_ns)
        self.tracker.add(attempt)
        if error:
            if attempt.outcome is Outcome.UNKNOWN and error.symptom is Symptom.TIMED_OUT:
                self._pool.note_timeout(pending)
            # A dead connection must not use up a turn.
            if not pending.is_fresh and not pending.rejected_ns:
                self._due_ns = min(self._due_ns, self._end_ns)
            return
        self._pool.note_acknowledgment(
            pending.server, overtaken_ns=pending.sent_ns - STEADY_PROBE_NS
        )
        if leader and leader != self.tracker.server:
            self._pool.note_disruption(now_ns)
        if pending.server == self.tracker.server:
            self._last_ack = attempt
            self._on_ack(replace(attempt, end_ns=now_ns))
