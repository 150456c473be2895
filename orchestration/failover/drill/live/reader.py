"""Measures read-your-writes: reads each acknowledged write from another address until it is there.

Connections take turns, so that a load balancer can lead to every replica. Each follows the writes
of its turn until they are visible, because a faster replica would hide the delay of a slower one.
It reads them all with one query. Writes that it cannot read, because it fails or hangs, are missed.

One lock guards every change of the counts, the list of turns, the current turn and each turn's
writes. It is never held during network I/O. `expect` is called with the lock of `Writers` held, so
the reader must never call the writers.

The time until a write is visible can be overstated by two round trips, plus the interval
between reads; see `PRECISION`.
"""

import threading
import time
from collections import OrderedDict, deque
from collections.abc import Callable, Collection
from contextlib import closing
from dataclasses import dataclass, field
from typing import Final

from orchestration.engines.interface.probe import Probe, ProbeError, Session
from orchestration.engines.interface.server import Relation, Role, Server, is_same_process, relate
from orchestration.failover.drill.analysis.roster import Roster
from orchestration.failover.drill.live import table
from orchestration.failover.drill.records import NS_PER_MS, NS_PER_S, Attempt, DrillRun, Reads
from orchestration.failover.drill.timing import DRAIN_NS
from orchestration.system.polling import poll

TURN_S: Final = 1.0
MAX_CONNECTIONS: Final = 8
# A first read that is sent later than this does not show whether an immediate one would be stale.
FIRST_READ_NS: Final = 10 * NS_PER_MS
# A read that takes longer than this hangs.
MAX_READ_NS: Final = NS_PER_S
MAX_WAIT_NS: Final = 60 * NS_PER_S
# Reads are repeated after this fraction of the oldest write's age, within these limits.
PRECISION: Final = 0.02
MIN_PAUSE_S, MAX_PAUSE_S = 0.001, 0.1
SAVE_NS: Final = 10 * NS_PER_S


@dataclass(slots=True, eq=False)
class _Turn:
    """The writes of one connection that are not visible yet, in the order of acknowledgment."""

    unread: deque[Attempt] = field(default_factory=deque)
    missed: OrderedDict[int, Attempt] = field(default_factory=OrderedDict)
    wakeup: threading.Event = field(default_factory=threading.Event)
    has_tried_login: threading.Event = field(default_factory=threading.Event)
    is_failing: bool = False
    is_over: bool = False

    @property
    def has_writes(self) -> bool:
        return bool(self.unread or self.missed)


class Reader:
    def __init__(
        self, probe: Probe, run: DrillRun, roster: Roster, now_ns: Callable[[], int]
    ) -> None:
        self._roster = roster
        self._leaders: dict[str | None, Server] = {}  # all that have acknowledged a write
        self.crash: BaseException | None = None
        self._probe, self._run, self._now_ns = probe, run, now_ns
        self._reads, self._saved_ns = Reads(), 0
        self._lock, self._is_stopped = threading.Lock(), False
        self._turns: list[_Turn] = []
        self._current = self._open_turn()
        self._start(self._take_turns)

    def expect(self, write: Attempt) -> None:
        with self._lock:
            self._leaders[write.node] = self._roster.latest(write.node or "")
            self._current.unread.append(write)
            self._current.wakeup.set()

    def stop(self) -> None:
        poll(lambda: not any(turn.has_writes for turn in self._turns[:]), DRAIN_NS / NS_PER_S)
        with self._lock:
            self._is_stopped = True
            for turn in self._turns:
                self._miss_unread(turn)
                self._reads.never_visible += len(turn.missed)
                turn.wakeup.set()
            self._run.add(self._reads)

    def _start(self, work: Callable[[], None]) -> None:
        def keep_crash(error: BaseException | None) -> None:
            self.crash = self.crash or error

        table.in_background(work).add_done_callback(lambda done: keep_crash(done.exception()))

    def _open_turn(self) -> _Turn:
        with self._lock:
            self._turns.append(turn := _Turn())
        self._start(lambda: self._serve(turn))
        return turn

    def _take_turns(self) -> None:
        """A connection is opened before its turn, so that no write has to wait for a login."""
        self._current.has_tried_login.wait()
        while not self._is_stopped:
            # A connection that fails is opened again anyway.
            if self._current.is_failing or len(self._turns) >= MAX_CONNECTIONS:
                time.sleep(MAX_PAUSE_S)
                continue
            following = self._open_turn()
            following.has_tried_login.wait()
            time.sleep(TURN_S)
            with self._lock:
                self._current.is_over, self._current = True, following

    def _is_active(self, turn: _Turn) -> bool:
        return not self._is_stopped and (not turn.is_over or turn.has_writes)

    def _serve(self, turn: _Turn) -> None:
        while self._is_active(turn):
            try:
                with closing(self._probe.connect(for_writes=False)) as session:
                    self._follow(turn, session)
            except ProbeError:
                with self._lock:
                    turn.is_failing = True
                    self._reads.errors += 1
                    self._miss_unread(turn)
                    self._expire_and_save(turn)
                turn.has_tried_login.set()
                time.sleep(MAX_PAUSE_S)
        turn.has_tried_login.set()  # even if the reader stopped first
        with self._lock:
            self._turns.remove(turn)

    def _follow(self, turn: _Turn, session: Session) -> None:
        with self._lock:
            if turn.is_failing:
                self._miss_unread(turn)
            turn.unread.clear()  # the drill's first login is no delay of the replica
        turn.has_tried_login.set()
        self._read(turn, session)  # even without a write, since a connection's first read is slower
        turn.is_failing = False
        while self._is_active(turn):
            pause_s = MAX_PAUSE_S
            with self._lock:
                if oldest := next(iter(turn.missed.values()), None):
                    pause_s = min(PRECISION * (self._now_ns() - oldest.end_ns) / NS_PER_S, pause_s)
            turn.wakeup.wait(max(pause_s, MIN_PAUSE_S))
            turn.wakeup.clear()
            if turn.has_writes and not self._is_stopped:
                self._read(turn, session)

    def _read(self, turn: _Turn, session: Session) -> None:
        with self._lock:
            # They stay in the queue, so that they count if the read fails or never returns.
            sent_ns = self._now_ns()
            new_writes = len(turn.unread)
            numbers = [*turn.missed, *(write.key for write in turn.unread)] or [table.MARKER]
        present = table.read(session, min(numbers), max(numbers) + 1)
        with self._lock:
            if (now_ns := self._now_ns()) - sent_ns > MAX_READ_NS:
                self._miss_unread(turn)
            for _ in range(min(new_writes, len(turn.unread))):
                write = turn.unread.popleft()
                turn.missed[write.key] = write
                if sent_ns - write.end_ns <= FIRST_READ_NS:
                    self._reads.writes += 1
                    self._reads.stale += write.key not in present
                    role = self._role_of(session.identity, write)
                    self._reads.on_leader += role is Role.LEADER
                    self._reads.on_unknown += role is Role.UNKNOWN
            # A server can hold a read back until it has caught up, so only the response counts.
            self._see(turn, present, now_ns)
            self._expire_and_save(turn)

    # --- called only with the lock held -----------------------------------------------------------

    def _role_of(self, server: Server, write: Attempt) -> Role:
        """Return the role of the reader's server, which may have been promoted since the login."""
        writer = self._leaders[write.node]
        if server.role is Role.LEADER or is_same_process(writer, server):
            return Role.LEADER
        # A node that has never acknowledged a write can only get it by replication.
        leaders = [writer] if server.role is Role.FOLLOWER else [*self._leaders.values()]
        is_another = all(relate(leader, server) is Relation.OTHER_NODE for leader in leaders)
        return Role.FOLLOWER if is_another else Role.UNKNOWN

    def _miss_unread(self, turn: _Turn) -> None:
        self._reads.writes += len(turn.unread)
        self._reads.stale += len(turn.unread)
        self._reads.unanswered += len(turn.unread)
        turn.missed.update((write.key, write) for write in turn.unread)
        turn.unread.clear()

    def _see(self, turn: _Turn, present: Collection[int], at_ns: int) -> None:
        visible = [turn.missed.pop(number) for number in present if number in turn.missed]
        for write in visible:
            delay_ms = float(f"{(at_ns - write.end_ns) / NS_PER_MS:.3g}")
            self._reads.visible_ms[delay_ms] = self._reads.visible_ms.get(delay_ms, 0) + 1
            self._forget_lost(write)

    def _forget_lost(self, visible: Attempt) -> None:
        """A write that one of a later leader has overtaken was lost, which is not a delay."""
        for turn in self._turns:
            while oldest := next(iter(turn.missed.values()), None):
                if oldest.node == visible.node or oldest.end_ns > visible.end_ns:
                    break
                del turn.missed[oldest.key]

    def _expire_and_save(self, turn: _Turn) -> None:
        now_ns = self._now_ns()
        while turn.missed and now_ns - next(iter(turn.missed.values())).end_ns > MAX_WAIT_NS:
            turn.missed.popitem(last=False)
            self._reads.never_visible += 1
        if now_ns - self._saved_ns > SAVE_NS and not self._is_stopped:
            self._run.add(self._reads)
            self._reads, self._saved_ns = Reads(), now_ns
