"""Reads the state of a PostgreSQL primary that is in use, with SELECT statements only."""

from __future__ import annotations

import math
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

import numpy as np
from msgspec.structs import replace

from orchestration.engines.interface.observer import Sessions
from orchestration.engines.postgres.attached import NOT_READABLE, AttachedPostgres
from orchestration.engines.postgres.queries import error_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from numpy.typing import NDArray

    from orchestration.engines.interface.context import ClusterContext
    from orchestration.engines.interface.engine import Engine
    from orchestration.engines.interface.observer import Observer
    from orchestration.engines.interface.spec import ClusterSpec
    from orchestration.engines.postgres.state import State

# By what an acknowledgment means: the position that counts, and that of the step before it.
POSITIONS = {"memory": ("write", "sent"), "fsync": ("flush", "write"), "apply": ("replay", "flush")}
# One query looks many times: between two queries nothing is seen for a round trip. It ends soon
# enough not to hold up vacuum. The function stands in the select list, where it is called for each
# row; in FROM, PostgreSQL would call it once.
QUERY_S, LOOK_S = 2.0, 0.001
LOOKS = """
SELECT (sender).pid, extract(epoch FROM at)::float8, (flushed - '0/0')::float8,
  ((sender).{before}_lsn - '0/0')::float8, ((sender).{counted}_lsn - '0/0')::float8,
  extract(epoch FROM (sender).{counted}_lag)::float8
FROM (
  SELECT at, flushed, pg_stat_get_wal_senders() AS sender
  FROM (
    SELECT clock_timestamp() AS at, pg_current_wal_flush_lsn() AS flushed
    FROM generate_series(1, {number}) AS number, LATERAL pg_sleep(0.0009 + 0 * number)
  ) AS moments
) AS looks
"""
# On a busy server a look takes several times `LOOK_S`.
SHARE_OF_TIMEOUT = 0.2
# Only transactions that write get an ID. xact_commit would also count those that only read.
NEXT_TRANSACTION = "SELECT txid_snapshot_xmax(txid_current_snapshot())"
OVERRIDES = """
SELECT split_part(setting, '=', 2), rolname, datname
FROM pg_db_role_setting CROSS JOIN unnest(setconfig) AS setting
  LEFT JOIN pg_roles ON pg_roles.oid = setrole
  LEFT JOIN pg_database ON pg_database.oid = setdatabase
WHERE setting LIKE 'synchronous\\_commit=%' ORDER BY 2, 3
"""
HIDES_SERVER_LEVEL = """
SELECT source IN ('database', 'user', 'database user', 'client') FROM pg_settings
WHERE name = 'synchronous_commit'
"""
WAITING_COMMITS = "SELECT pid, query_start FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
# A commit that is still waiting after this long counts as blocked.
BLOCKED_S = 2.0
SESSIONS = """
SELECT count(*), count(*) FILTER (WHERE wait_event IN ('transactionid', 'tuple'))
FROM pg_stat_activity WHERE backend_type = 'client backend'
"""
SAMPLE_S = 0.02


class WatchedPostgres(AttachedPostgres):
    """A primary that is only read."""

    opening = ""  # SELECTs alone, which wait for no lock and no standby

    def state(self) -> State:
        self.refuse(NOT_READABLE)
        state = self.replication()
        rows = self._ask(self.leader_url, OVERRIDES)
        overrides = [row for row in rows if row[0] != state.synchronous_commit]
        return replace(
            state,
            overrides=[_describe_override(*row) for row in overrides],
            override_levels=[value for value, _, _ in overrides],
            hides_server_level=self._ask(self.leader_url, HIDES_SERVER_LEVEL)[0][0],
            blocked_commits=self._blocked_commits(),
            revealed=self.revealed(),
        )

    def _blocked_commits(self) -> int:
        waiting = set(self._ask(self.leader_url, WAITING_COMMITS))
        deadline_s = time.monotonic() + BLOCKED_S
        while waiting and time.monotonic() < deadline_s:
            time.sleep(SAMPLE_S)
            waiting &= set(self._ask(self.leader_url, WAITING_COMMITS))
        return len(waiting)

    def standbys(self) -> dict[int, str]:
        """The standbys' names, by the process that sends each the log."""
        names = {r.pid: r.name for r in self.receivers() if r.is_standby}
        times = Counter(names.values())  # a standby without a name of its own is a "walreceiver"
        return {pid: f"{name} {pid}" if times[name] > 1 else name for pid, name in names.items()}

    def next_transaction(self) -> int:
        return int(self._ask(self.leader_url, NEXT_TRANSACTION)[0][0])

    def watch(self, ack: str, duration_s: float) -> Iterator[NDArray[np.float64]]:
        """Rows of `LOOKS` for this long, query by query."""
        counted, before = POSITIONS[ack]
        timeout = "SELECT setting::int / 1000.0 FROM pg_settings WHERE name = 'statement_timeout'"
        timeout_s = float(self._ask(self.leader_url, timeout)[0][0]) or math.inf
        query_s = min(QUERY_S, SHARE_OF_TIMEOUT * timeout_s)
        end_s = time.monotonic() + duration_s
        while (left_s := end_s - time.monotonic()) > 0:
            number = math.ceil(min(left_s, query_s) / LOOK_S)
            query = LOOKS.format(counted=counted, before=before, number=number)
            yield np.array([*self._stream(query)], dtype=float).reshape(-1, 6)

    @contextmanager
    def sampling_sessions(self) -> Iterator[Sessions]:
        """Sample the sessions on a second connection for as long as the block lasts."""
        sessions = Sessions()
        is_over = threading.Event()
        sampler = WatchedPostgres(self.engine, self.spec, self.context)

        def sample() -> None:
            while not is_over.wait(SAMPLE_S):
                ((connected, waiting),) = sampler._ask(self.leader_url, SESSIONS)
                sessions.lock_waits.append(waiting)
                sessions.most = max(sessions.most, connected)

        try:
            with ThreadPoolExecutor(1) as pool:
                # If it fails, at a connection limit for example, there are just no samples.
                pool.submit(sample)
                try:
                    yield sessions
                finally:
                    is_over.set()
        finally:
            sampler.stop()

    def _stream(self, query: str) -> Iterator[tuple[Any, ...]]:
        """Rows as they come: if all were read at the end, the next query would begin later."""
        import psycopg  # noqa: PLC0415 - slow to import

        try:
            yield from self._connections[self.leader_url].cursor().stream(query)
        except psycopg.Error as problem:
            raise error_of(self.leader_url, problem) from problem


def _describe_override(level: str, role: str | None, database: str | None) -> str:
    text = level
    if role:
        text += f" for role {role}"
    if database:
        text += f" in database {database}"
    return text


def create_observer(engine: Engine, spec: ClusterSpec, context: ClusterContext) -> Observer:
    return WatchedPostgres(engine, spec, context)
