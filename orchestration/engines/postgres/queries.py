"""Queries that local and existing PostgreSQL clusters share.

Two settings of the primary decide what a commit waits for: ``synchronous_standby_names`` has k, and
``synchronous_commit`` whether those standbys write, flush or apply it. If fewer than k are
connected, a commit waits indefinitely; if its client gives up, the write stays on the primary.
"""

import json
import math
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, ClassVar

from orchestration.engines.base.connections import ConnectedCluster
from orchestration.engines.interface.status import FollowerPosition, Positions, Written
from orchestration.engines.postgres.address import host_and_port
from orchestration.engines.postgres.syntax import STANDBY_NAMES, listed_names, literal, quorum_of
from orchestration.errors import ClusterError, RefusedError
from orchestration.load.connections.postgres import FREE_CONNECTIONS, refusal
from orchestration.system.polling import wait_until

if TYPE_CHECKING:
    import psycopg


# The ``sync_state`` of standbys in pg_stat_replication, under ANY k (...) and FIRST k (...).
STANDBY_STATES = {"ANY": ("quorum",), "FIRST": ("sync", "potential")}
SETTING = STANDBY_NAMES
# The primary's WAL senders reload the setting even if their standby is frozen. A standby that has
# not reported a position yet is always "async".
STREAMING = """
SELECT application_name, sync_state FROM pg_stat_replication
WHERE state = 'streaming' AND flush_lsn IS NOT NULL
"""
# What a standby has replayed, and what it has received if it is waiting for more. There is no row
# if replay is paused. On a standby that was promoted, the test for that raises an error.
REPLAY = """
SELECT (pg_last_wal_replay_lsn() - '0/0')::bigint,
  (SELECT (pg_last_wal_receive_lsn() - '0/0')::bigint FROM pg_stat_activity
   WHERE backend_type = 'startup' AND wait_event = 'RecoveryWalStream')
WHERE NOT pg_is_wal_replay_paused()
"""
WAL_PAGE_BYTES = 8192
FLUSH_METHOD = "SELECT version(), current_setting('wal_sync_method')"
WINDOWS_BUILD = re.compile(r"windows|mingw|Visual C")
SILENCE_LIMIT_S = 8.0
TABLE = "quorumeter.kv"
# Half-empty pages have room for the next version of a row: then an update changes no index.
CREATE = f"""
CREATE SCHEMA quorumeter;
CREATE TABLE {TABLE} (key text PRIMARY KEY, value text NOT NULL) WITH (fillfactor = 50)
"""
# The schema of the test table has the name of a local cluster's user, so by default it would come
# before "public", and receive or hide the user's tables. Other roles keep their own schemas first.
ALTER_OWN_ROLE = "ALTER ROLE CURRENT_USER IN DATABASE postgres"
OUR_PATH = "public, quorumeter"
SET_OUR_PATH = f"SET search_path = {OUR_PATH}"
PUBLIC_FIRST = f"{ALTER_OWN_ROLE} {SET_OUR_PATH}"
# The search paths that are configured for a new session of this role in this database.
CONFIGURED_PATHS = """
SELECT split_part(setting, '=', 2) FROM pg_db_role_setting, unnest(setconfig) AS setting
WHERE starts_with(setting, 'search_path=')
  AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
  AND setrole IN (0, to_regrole(current_user))
UNION ALL
SELECT setting FROM pg_file_settings WHERE name = 'search_path'
"""


class PostgresServers(ConnectedCluster["psycopg.Connection[Any]"]):
    """Queries for local and attached PostgreSQL.

    Attributes:
        secret: the password; if it is empty, libpq looks for one, such as in ``PGPASSFILE``.
    """

    opening = ""
    """SQL that each new connection executes first, unless it leads through a pooler."""
    silence_limit_s: ClassVar[float] = math.inf
    apply_timeout_s: ClassVar[float] = 30.0
    _has_had_table = False

    def apply_quorum(self, wanted: str, standbys: int = 0) -> None:
        """Set `SETTING` on the primary, and return once it is in force for every connected standby.

        Args:
            wanted: its new value.
            standbys: how many standbys must also be connected.
        """
        self._set(f"SET {SETTING} = {literal(wanted)}")
        states = STANDBY_STATES[wanted.partition(" ")[0]] if wanted else ("async",)
        names = listed_names(wanted)

        def holds() -> bool:
            # Only a new connection is sure to show the value that the server has now.
            self._forget(self.leader_url)
            (shown,) = self._ask(self.leader_url, f"SHOW {SETTING}")[0]
            has_reloaded = [
                state in states
                for name, state in self._ask(self.leader_url, STREAMING)
                if name in names or not wanted
            ]
            return shown == wanted and all(has_reloaded) and len(has_reloaded) >= standbys

        problem = f"the primary has not applied k={quorum_of(wanted)}"
        if standbys:
            problem += " with all remaining standbys connected"
        wait_until(holds, problem, self.apply_timeout_s)

    def cached_flush_setting(self) -> str:
        """Follows the section "Reliability" of PostgreSQL's manual."""
        with suppress(ClusterError):  # an owner may have revoked these functions
            ((build, method),) = self._ask(self.leader_url, FLUSH_METHOD)
            is_cached_on_macos = "darwin" in build and method != "fsync_writethrough"
            is_cached_on_windows = WINDOWS_BUILD.search(build) and method == "open_datasync"
            if is_cached_on_macos or is_cached_on_windows:
                return f"wal_sync_method = {method}"
        return ""

    def create_table(self, server_urls: Iterable[str], *further_statements: str) -> None:
        """Create the test table, with a comment that lists these servers for the load generator.

        A primary does not know at which addresses clients reach its standbys.
        """
        servers = json.dumps([host_and_port(url) for url in server_urls])
        comment = f"COMMENT ON TABLE {TABLE} IS {literal(servers)}"
        self._ask(self.leader_url, "; ".join([CREATE, comment, *further_statements]))

    def has_table(self, url: str) -> bool:
        return self._ask(url, f"SELECT to_regclass('{TABLE}')")[0][0] is not None

    def are_standbys_ready(self) -> bool:
        """Whether all local standbys stream. If so, also make sure that they have the table."""
        if len(self._ask(self.leader_url, STREAMING)) < self.spec.followers:
            return False
        self.ensure_table()
        return True

    def ensure_table(self) -> None:
        """Create the test table of a new local cluster, and wait until all servers have it.

        It is not created again, since a user's own SQL may drop it to make room for another ``kv``.
        """
        if not self._has_had_table and not self.has_table(self.leader_url):
            self.create_table((node.url for node in self.nodes), PUBLIC_FIRST)
            wait_until(
                lambda: all(map(self.has_table, self.follower_urls)),
                "a standby has not applied the test table",
            )
            # A session that starts while its standby replays CREATE SCHEMA can keep a search path
            # without that schema, and would then never find a table by its unqualified name.
            for url in self.follower_urls:
                self._forget(url)
        self._has_had_table = True

    def reset_search_path(self) -> None:
        self._ask(self.leader_url, f"{ALTER_OWN_ROLE} RESET search_path")

    @contextmanager
    def yielding_search_path(self) -> Iterator[list[str]]:
        """Let a script configure its own search path, and return to ours only if it has not.

        Yields:
            The statements with which the script's first session must begin.
        """
        if (OUR_PATH,) not in self._ask(self.leader_url, CONFIGURED_PATHS):
            yield []
            return
        self.reset_search_path()
        try:
            yield [SET_OUR_PATH]
        finally:  # a background cluster outlives a failed script
            if not self._ask(self.leader_url, CONFIGURED_PATHS):
                self._ask(self.leader_url, PUBLIC_FIRST)

    def drop_test_table(self, *, keeps_schema: bool) -> None:
        self._ask(self.leader_url, f"DROP TABLE {TABLE}")
        if not keeps_schema:
            # It has the user's name, and so would come before "public" in the search path.
            self._ask(self.leader_url, "DROP SCHEMA quorumeter")

    def written(self) -> Written | None:
        """Upserts, if the server counts rows. It may do so up to a second later.

        If two upserts create the same key at once, one of them inserts a row, deletes it again, and
        then updates the other's. Built-in workloads cause no other deletes, and only their writes
        are checked against this count, so each delete cancels an insert.
        """
        query = (
            "SELECT pg_postmaster_start_time()::text, n_tup_ins - n_tup_del + n_tup_upd, "
            "current_setting('track_counts') "
            "FROM pg_stat_user_tables WHERE relid = to_regclass(%s)"
        )
        rows = self._ask(self.leader_url, query, TABLE)
        if not rows:  # a user's workload has no need of the test table
            return None
        started, writes, track_counts = rows[0]
        return Written(started, int(writes)) if track_counts == "on" else None

    def positions(self) -> Positions:
        """Bytes of the log that the primary has written, and that each standby has applied."""
        query = "SELECT (pg_current_wal_lsn() - '0/0')::bigint"
        leader = int(self._ask(self.leader_url, query)[0][0])
        names = {node.url: node.node_id for node in self.nodes}
        followers = [
            FollowerPosition(names[url], self._applied_position(url)) for url in self.follower_urls
        ]
        return Positions(leader, tuple(followers))

    def _applied_position(self, url: str) -> int | None:
        """None if the standby is unreachable, or its replay is paused."""
        with suppress(ClusterError):
            if rows := self._ask(url, REPLAY):
                replayed, received = rows[0]
                return applied_position(replayed, received)
        return None

    def total_connections(self) -> int:
        return int(self._ask(self.leader_url, "SELECT sum(sessions) FROM pg_stat_database")[0][0])

    def client_ids(self) -> set[int]:
        clients = (
            "SELECT pid FROM pg_stat_activity "
            "WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()"
        )
        return {pid for (pid,) in self._ask(self.leader_url, clients)}

    def check(self) -> None:
        self._ask(self.leader_url, "SELECT 1")

    def contents(self, url: str) -> Mapping[str, str]:
        return dict(self._ask(url, f"SELECT key, value FROM {TABLE}"))  # noqa: S608 - a name of our own

    def _set(self, change: str) -> None:
        """Change a setting of the primary persistently, with "SET name = value" or "RESET name"."""
        self._ask(self.leader_url, f"ALTER SYSTEM {change}")
        self._ask(self.leader_url, "SELECT pg_reload_conf()")

    def _position(self, url: str, function: str) -> int | None:
        with suppress(ClusterError):
            (position,) = self._ask(url, f"SELECT ({function} - '0/0')::bigint")[0]
            return None if position is None else int(position)
        return None

    def _ask(self, url: str, query: str, *values: object) -> list[tuple[Any, ...]]:
        """Return the rows of a query, or raise `ClusterError`."""
        self.refuse_if_frozen(url)
        import psycopg  # noqa: PLC0415 - slow to import

        from orchestration.engines.postgres.connection import open_session  # noqa: PLC0415

        try:
            connection = self._connections.get(url)
            if connection is None or connection.closed:
                connection = self._connections[url] = open_session(
                    url, self.secret, self.silence_limit_s, self.opening
                )
            results = connection.execute(query, values or None).results()
            return [
                row for rows in results if rows.description is not None for row in rows.fetchall()
            ]
        except psycopg.Error as problem:
            self._forget(url)
            raise error_of(url, problem) from problem


def free_connections(url: str, secret: str) -> int:
    """How many more connections the server accepts from ordinary users."""
    import psycopg  # noqa: PLC0415 - slow to import

    from orchestration.engines.postgres.connection import open_session  # noqa: PLC0415

    try:
        with open_session(url, secret, SILENCE_LIMIT_S) as connection:
            (free,) = connection.execute(FREE_CONNECTIONS).fetchone() or (0,)
    except psycopg.Error as problem:
        raise error_of(url, problem) from problem
    return int(free)


def error_of(url: str, problem: psycopg.Error) -> ClusterError:
    if response := refusal(problem):
        return RefusedError(f"{url} {response}")
    return ClusterError(f"The connection to {url} failed: {problem}")


def applied_position(replayed: int | None, received: int | None) -> int | None:
    """Return the position up to which a standby has nothing left to apply.

    Between commits, the primary sends only whole pages, so the last record is usually incomplete.
    A read that prunes rows can cause that, and an idle primary sends the rest up to 15 s later.
    A standby therefore counts as having applied all that it has received if that ends at a page
    boundary, and at most two pages (16 kB) of it remain to be replayed.
    """
    if replayed is None or received is None:
        return replayed
    ends_with_page = received % WAL_PAGE_BYTES == 0
    # Such a record has at most two images of a page.
    is_within_record = 0 < received - replayed <= 2 * WAL_PAGE_BYTES
    return received if ends_with_page and is_within_record else replayed
