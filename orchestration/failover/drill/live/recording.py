"""Records what the writers see: each write in the history, and facts about logins as events.

Nothing here is thread-safe: the lock of `Writers` guards every change.
"""

import itertools
from collections.abc import Callable
from copy import replace
from typing import Final

import msgspec

from orchestration.config.target import mask_passwords
from orchestration.engines.interface.probe import Probe, ProbeError, Symptom
from orchestration.engines.interface.server import Server
from orchestration.failover.drill.analysis.roster import Roster
from orchestration.failover.drill.live import table
from orchestration.failover.drill.live.pool import Pending
from orchestration.failover.drill.records import (
    HISTORY_FILE,
    NS_PER_S,
    Attempt,
    DrillRun,
    Host,
    Sighting,
    Skip,
    Start,
)
from orchestration.failover.drill.timing import PAUSE_NS
from orchestration.histories.operation import Kind, Outcome

MAX_ERROR_CHARACTERS: Final = 200


class Clock:
    """Notices when the drill itself did not run, so that this is not taken for an outage.

    Attributes:
        tick_ns: the time of the last `tick`.
        paused_ns: the length of the pauses that the history does not have yet.
        resumed_ns: when the last pause ended.
    """

    def __init__(self, now_ns: Callable[[], int]) -> None:
        self._now_ns = now_ns
        self.tick_ns = now_ns()
        self.paused_ns = 0
        self.resumed_ns = 0

    def tick(self) -> int:
        """Return the time. A long interval between two calls counts as a pause."""
        now_ns = self._now_ns()
        if now_ns - self.tick_ns > PAUSE_NS:
            self.paused_ns += now_ns - self.tick_ns
            self.resumed_ns = now_ns
        self.tick_ns = now_ns
        return now_ns

    def take_paused_ns(self) -> int:
        paused_ns, self.paused_ns = self.paused_ns, 0
        return paused_ns


class History:
    """Numbers the writes, appends them to the history file, and keeps their totals."""

    def __init__(self, run: DrillRun, secret: str) -> None:
        self.outcomes = table.Outcomes()
        self.acknowledged = 0
        self.last_failure: Attempt | None = None
        self._secret = secret
        self._numbers = itertools.count(table.MARKER + 1)
        self._file = (run.folder / HISTORY_FILE).open("ab")

    @property
    def is_closed(self) -> bool:
        return self._file.closed

    def close(self) -> None:
        self._file.close()

    def next_number(self) -> int:
        return next(self._numbers)

    def add(
        self, pending: Pending, error: ProbeError | None, *, end_ns: int, paused_ns: int
    ) -> Attempt:
        """Record how an attempt ended. A failed login counts as a write that had no effect."""
        number = pending.number or self.next_number()
        outcome, detail = Outcome.OK, ""
        if error:
            outcome = Outcome.FAILED if error.is_definite or not pending.number else Outcome.UNKNOWN
            detail = mask_passwords(error, self._secret)
        attempt = Attempt(
            process=number,
            kind=Kind.WRITE,
            outcome=outcome,
            start_ns=pending.start_ns,
            end_ns=end_ns,
            key=number,
            value=number,
            node=pending.server or None,
            symptom=error.symptom if error else None,
            error=detail[:MAX_ERROR_CHARACTERS],
            is_fresh=pending.is_fresh,
            paused_ns=paused_ns,
            found=0 if error else pending.sought,
        )
        self._file.write(msgspec.json.encode(attempt) + b"\n")
        self._file.flush()  # the history must survive if this process is killed
        self.outcomes.add(attempt)
        if error:
            self.last_failure = attempt
        else:
            self.acknowledged += 1
        return attempt


class Logins:
    """Records, once each, what a server says about itself, and a host that was skipped."""

    def __init__(self, probe: Probe, run: DrillRun, clock: Clock, roster: Roster) -> None:
        self._roster = roster
        self._names: dict[Server, str] = {}
        self.addresses: dict[str, str] = {}
        self._probe, self._run, self._clock = probe, run, clock
        self._skips_to_record: set[Symptom] = set()
        if not probe.host_timeout_s:
            self._skips_to_record.add(Symptom.TIMED_OUT)
        if not probe.skips_read_only:
            self._skips_to_record.add(Symptom.READ_ONLY)

    def identify(self, server: Server) -> str:
        """Return a server's name in the history."""
        key = replace(server, uptime_s=None)
        if key not in self._names:
            self._names[key] = self._roster.name_of(server)
            self._record(Sighting(self._clock.tick(), self._names[key], server))
        return self._names[key]

    def _record(self, sighting: Sighting) -> None:
        name, server = sighting.server, sighting.identity
        if server.uptime_s is not None and name not in self._roster:
            started_ns = sighting.at_ns - round(server.uptime_s * NS_PER_S)
            self._run.add(Start(name, ":".join([*server.interfaces, server.node]), started_ns))
        if server.address and name not in self.addresses:
            self.addresses[name] = server.address
            self._run.add(Host(name, server.address))
        self._roster.add(sighting)
        self._run.add(sighting)

    def record_skips(self) -> None:
        for symptom in self._skips_to_record & self._probe.skipped:
            self._skips_to_record.remove(symptom)
            self._run.add(Skip(symptom))
