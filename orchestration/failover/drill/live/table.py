"""The drill's table: writes to it, compares it with the history, and removes it."""

import threading
from collections.abc import Callable, Collection
from concurrent.futures import Future, wait
from contextlib import closing, suppress
from functools import partial
from typing import Final

from orchestration.engines.interface.probe import (
    MissingTableError,
    Probe,
    ProbeError,
    Session,
    Symptom,
)
from orchestration.failover.drill.analysis.roster import Roster
from orchestration.failover.drill.records import Attempt, Check, Ranges, Setting, extend
from orchestration.histories.operation import Outcome
from orchestration.system.polling import poll

MARKER: Final = 0
"""The first row. Writing it again shows that a connection leads to a working leader."""
PAGE_ROWS: Final = 10_000
POLL_S: Final = 0.05
# For each page of the final check, and for the removal.
STATEMENT_LIMIT_S = 40.0
_CODES: Final = {Outcome.OK: 1, Outcome.UNKNOWN: 2}


def in_background[T](work: Callable[[], T]) -> Future[T]:
    """Start a daemon thread. An executor's thread would delay the exit while a server hangs."""
    future: Future[T] = Future()

    def run() -> None:
        try:
            future.set_result(work())
        except Exception as error:  # noqa: BLE001 - `result` raises it
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future


def call_with_timeout[T](limit_s: float, work: Callable[[], T]) -> T:
    """Call a function with a time limit. Ctrl-C works meanwhile, also on Windows."""
    future = in_background(work)
    if not poll(lambda: bool(wait([future], POLL_S).done), limit_s, pause_s=0):
        detail = f"the server did not respond within {limit_s:g} s"
        raise ProbeError(Symptom.TIMED_OUT, detail, is_definite=False)
    return future.result()


def write(session: Session, number: int, has_ended: Callable[[], bool] = lambda: False) -> None:
    """Write a row, and create the table again if it is missing.

    A new leader lacks the table if it was far behind. That is data loss, but not downtime. Once the
    drill has ended, the table may be missing because it was removed, and must stay so.
    """
    if has_ended():
        raise ProbeError(Symptom.TIMED_OUT, "the drill has ended", is_definite=True)
    try:
        session.write(number)
    except MissingTableError:
        if has_ended():
            raise
        session.create()
        session.write(MARKER)
        session.write(number)


def read(session: Session, first: int, end: int) -> Collection[int]:
    try:
        return session.read(first, end)
    except MissingTableError:
        return ()


def open_leader(probe: Probe, has_ended: Callable[[], bool] = lambda: False) -> Session:
    """Return a new connection on which a write has succeeded."""
    return _marked(probe.connect(for_writes=True), has_ended)


def open_among_hosts(probe: Probe, roster: Roster, servers: Collection[str]) -> Session:
    """Like `open_leader`, for one of these servers, wherever the address lists it."""
    for log_in in probe.logins_per_host():
        with suppress(ProbeError):
            session = log_in()
            if roster.name_of(session.identity) in servers:
                return _marked(session, lambda: False)
            session.close()
    raise ProbeError(Symptom.ERROR, "no host leads to the expected server", is_definite=True)


def _marked(session: Session, has_ended: Callable[[], bool]) -> Session:
    try:
        write(session, MARKER, has_ended)
    except ProbeError:
        session.close()
        raise
    return session


def read_setting(session: Session, roster: Roster, at_ns: int) -> Setting:
    """Ask a session of `open_leader` how its server replicates."""
    server = session.describe()
    return Setting(
        at_ns=at_ns,
        server=roster.name_of(session.identity),
        durability=server.durability,
        replication=server.replication,
        revealed=server.revealed,
    )


def exists(probe: Probe) -> bool:
    with closing(probe.connect(for_writes=True)) as session:
        # A failover can lose the marker and keep the table.
        return bool(read(session, MARKER, PAGE_ROWS))


def drop(probe: Probe) -> None:
    """Remove the table. This avoids `open_leader`, whose write would recreate a missing one."""
    with closing(probe.connect(for_writes=True)) as session:
        session.drop()


class Outcomes:
    """How each write ended, in one byte per write."""

    def __init__(self) -> None:
        self._codes, self._end_ns = bytearray(), 0

    def add(self, attempt: Attempt) -> None:
        self._codes.extend(bytes(max(attempt.key + 1 - len(self._codes), 0)))
        self._codes[attempt.key], self._end_ns = _CODES.get(attempt.outcome, 0), attempt.end_ns

    def check(self, session: Session, roster: Roster, *, is_final: bool = False) -> Check:
        """Read the whole table. Writes that end meanwhile are left to the next check."""
        at_ns = self._end_ns
        codes = bytes(self._codes)
        lost: Ranges = []
        committed: Ranges = []
        ok, unknown = _CODES.values()
        for first in range(0, len(codes), PAGE_ROWS):
            page = range(first, min(first + PAGE_ROWS, len(codes)))
            read_page = partial(read, session, page.start, page.stop)
            present = call_with_timeout(STATEMENT_LIMIT_S, read_page) if is_final else read_page()
            extend(lost, (n for n in page if codes[n] == ok and n not in present))
            extend(committed, (n for n in page if codes[n] == unknown and n in present))
        return Check(
            at_ns=at_ns,
            server=roster.name_of(session.identity),
            lost=lost,
            committed=committed,
            is_final=is_final,
        )
