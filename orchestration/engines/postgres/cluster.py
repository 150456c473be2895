"""PostgreSQL: a local cluster, or an existing one."""

from __future__ import annotations

import re
import shutil
import signal
import weakref
from collections import Counter
from contextlib import suppress
from typing import TYPE_CHECKING, Any, ClassVar, NamedTuple
from urllib.parse import parse_qsl, urlsplit

from orchestration.engines.base.attached import AttachedServers, Replica
from orchestration.engines.base.connections import close_all
from orchestration.engines.base.local import NOWHERE, LocalServers, check_rule, choose, promoted
from orchestration.engines.base.programs import give
from orchestration.engines.engine import Engine
from orchestration.engines.polling import wait_until
from orchestration.engines.postgres import POSTGRES, runbook
from orchestration.engines.protocol import Cluster
from orchestration.engines.status import FollowerPosition, Positions, Quorum, Written
from orchestration.errors import ClusterError, RefusedError
from orchestration.system.network import HOST
from orchestration.text import exact, series

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping, Sequence
    from pathlib import Path

    import psutil
    import psycopg

    from orchestration.engines.context import ClusterContext
    from orchestration.engines.engine import Engine
    from orchestration.engines.spec import ClusterSpec
    from orchestration.engines.status import Promotion


# --------------------------------------------------------------------------------------------------
# Queries for local and attached PostgreSQL.
#
# Two settings of the primary say what a commit waits for: ``synchronous_standby_names`` has k, and
# ``synchronous_commit`` whether those standbys write, sync or apply it. If fewer than k are
# connected, a commit waits without end; if its client gives up, the write stays on the primary.

CONNECT_TIMEOUT_S = 5
# The ``sync_state`` of standbys in pg_stat_replication, under ANY k (...) and FIRST k (...).
STANDBY_STATES = {"ANY": ("quorum",), "FIRST": ("sync", "potential")}
SETTING = runbook.STANDBY_NAMES
# The primary's WAL senders reload the setting even if their standby is frozen. A standby that has
# not reported a position yet is always "async".
STREAMING = """
SELECT application_name, sync_state FROM pg_stat_replication
WHERE state = 'streaming' AND flush_lsn IS NOT NULL
"""
_STANDBY_NAME = re.compile(r'"((?:[^"]|"")*)"|([^\s,()"]+)')
# Tells the connections of this tool from those of others, unless the URL has an application_name.
APPLICATION = "quorumeter"
TABLE = "quorumeter.kv"
# Half-empty pages have room for the next version of a row: then an update changes no index.
CREATE = f"""
CREATE SCHEMA quorumeter;
CREATE TABLE {TABLE} (key text PRIMARY KEY, value text NOT NULL) WITH (fillfactor = 50)
"""


class PostgresServers(Cluster):
    """Queries for local and attached PostgreSQL.

    Attributes:
        secret: the password; if it is empty, libpq looks for one, such as in ``PGPASSFILE``.
    """

    secret: str
    engine: Engine
    opening: ClassVar[str] = ""
    """SQL that each new connection executes first."""

    def __init__(self, engine: Engine, spec: ClusterSpec, context: ClusterContext) -> None:
        super().__init__(engine, spec, context)  # type: ignore[call-arg]  # calls a subclass's other base
        self._connections: dict[str, psycopg.Connection[Any]] = {}
        # Closes connections that were opened before `start` or after `stop`.
        weakref.finalize(self, close_all, self._connections)

    def tell_quorum(self, wanted: str, standbys: int = 0) -> None:
        """Set `SETTING` on the primary, and return once it is in force for every connected standby.

        Args:
            wanted: its new value.
            standbys: how many standbys must also be connected.
        """
        self._set(f"SET {SETTING} = {runbook.literal(wanted)}")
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
        wait_until(holds, problem + " with all remaining standbys connected" * bool(standbys))

    def written(self) -> Written:
        """Rows written; the server may count a write up to a second later."""
        query = (
            "SELECT pg_postmaster_start_time()::text, n_tup_ins + n_tup_upd + n_tup_del "
            "FROM pg_stat_user_tables WHERE relid = %s::regclass"
        )
        started, writes = self._ask(self.leader_url, query, TABLE)[0]
        return Written(started, int(writes))

    def positions(self) -> Positions:
        """Bytes of the log that the primary has written, and that each standby has applied."""
        query = "SELECT (pg_current_wal_lsn() - '0/0')::bigint"
        leader = int(self._ask(self.leader_url, query)[0][0])
        names = {node.url: node.node_id for node in self.nodes}
        followers = [
            FollowerPosition(names[url], self._position(url, "pg_last_wal_replay_lsn()"))
            for url in self.follower_urls
        ]
        return Positions(leader, tuple(followers))

    def check(self) -> None:
        self._ask(self.leader_url, "SELECT 1")

    def contents(self, url: str) -> Mapping[str, str]:
        return dict(self._ask(url, f"SELECT key, value FROM {TABLE}"))  # noqa: S608 - a name of our own

    def _set(self, change: str) -> None:
        """Change a setting of the primary for good, by "SET name = value" or "RESET name"."""
        self._ask(self.leader_url, f"ALTER SYSTEM {change}")
        self._ask(self.leader_url, "SELECT pg_reload_conf()")

    def _position(self, url: str, function: str) -> int | None:
        with suppress(ClusterError):
            (position,) = self._ask(url, f"SELECT ({function} - '0/0')::bigint")[0]
            return None if position is None else int(position)
        return None

    def _ask(self, url: str, query: str, *values: object) -> list[tuple[Any, ...]]:
        """Rows of a query; ClusterError if the server does not answer."""
        try:
            import psycopg  # noqa: PLC0415 - an optional dependency
        except ImportError as problem:
            raise ClusterError(POSTGRES.missing_client()) from problem
        try:
            connection = self._connections.get(url)
            if connection is None or connection.closed:
                defaults: dict[str, Any] = {
                    "connect_timeout": CONNECT_TIMEOUT_S,
                    "fallback_application_name": APPLICATION,
                }
                for name, _ in parse_qsl(urlsplit(url).query):
                    defaults.pop(name, None)
                connection = self._connections[url] = psycopg.connect(
                    url, password=self.secret or None, autocommit=True, **defaults
                )
                if self.opening:
                    connection.execute(self.opening)
            cursor = connection.execute(query, values or None)
            return cursor.fetchall() if cursor.description is not None else []
        except psycopg.Error as problem:
            self._forget(url)
            raise error_of(url, problem) from problem

    def _forget(self, url: str) -> None:
        if connection := self._connections.pop(url, None):
            connection.close()


def error_of(url: str, problem: psycopg.Error) -> ClusterError:
    """Tell a server's refusal from a failed connection.

    libpq gives a failed login no SQLSTATE, but it quotes the server's message with its severity.
    """
    if problem.sqlstate:
        return RefusedError(f"{url} reported an error: {problem}")
    if problem.pgconn is not None and problem.pgconn.needs_password:
        return RefusedError(f"{url} requires a password. Set QUORUMETER_PASSWORD.")
    if reason := str(problem).partition("FATAL:")[2].strip().partition("\n")[0]:
        return RefusedError(f"{url} rejected the connection: {reason}")
    return ClusterError(f"The connection to {url} failed: {problem}")


# --------------------------------------------------------------------------------------------------
# PostgreSQL on this machine: starts the servers, and promotes a standby.

USER = "quorumeter"
PARAMETERS = {
    "unix_socket_directories": "",
    "max_connections": 300,
    "max_wal_senders": 32,  # enough for all standbys and a pg_basebackup
    "shared_buffers": "32MB",
    "wal_keep_size": "256MB",  # a copy follows although another one was made after it
    "wal_retrieve_retry_interval": "100ms",  # between two tries to reach the primary
    "lc_messages": "C",  # in English, as `start` looks for PORT_TAKEN in the log
}
# The standby that has received most is promoted; by the rule "most-applied", that has applied most.
POSITIONS = {"most-applied": "pg_last_wal_replay_lsn()"}
RECEIVING = "SELECT pid FROM pg_stat_wal_receiver WHERE status = 'streaming'"


class PostgresCluster(PostgresServers, LocalServers):
    """Servers on this machine; each standby starts from a copy of the primary's files."""

    refuses_root = True
    ask_to_end: ClassVar[Callable[[psutil.Process], None]] = lambda process: process.send_signal(
        # SIGQUIT does not wait for clients, nor write a checkpoint of data that is deleted anyway.
        getattr(signal, "SIGQUIT", signal.SIGTERM)
    )

    def launch(self, ports: Sequence[int]) -> None:
        self._make_database()
        for index in range(1, len(ports)):
            folder = self.home / str(index)
            shutil.copytree(self.home / "0", folder)
            (folder / "standby.signal").touch()
            self._set_leader(index, self.link_to_leader(index, ports[0]))
            give(folder, self.account)
        for index, port in enumerate(ports):
            url = f"postgresql://{USER}@{HOST}:{port}/postgres"
            self.spawn(self._command(index, port), url, None, **self._login)

    @property
    def _login(self) -> dict[str, str]:
        """The environment variable with the password."""
        return {"PGPASSWORD": self.secret}

    def _command(self, index: int, port: int) -> list[str | Path]:
        options = {
            "port": port,
            "listen_addresses": HOST,
            "synchronous_commit": runbook.parameters(self.policy(0))["synchronous_commit"],
            **PARAMETERS,
        }
        words = [word for name, value in options.items() for word in ("-c", f"{name}={value}")]
        return [self.program, "-D", self.home / str(index), *words]

    def rejoin(self, index: int) -> None:
        """Start a server as a standby, from a new copy of the primary's files.

        With its own files a former primary could not follow: it may have writes that no other has.
        """
        url, leader = self.nodes[index].url, urlsplit(self.leader_url)
        self._forget(url)
        folder = self.home / str(index)
        self.remove(folder)
        self.run(
            self._program("pg_basebackup"),
            *(f"--pgdata={folder}", f"--host={HOST}", f"--port={leader.port}"),
            *(f"--username={USER}", "--checkpoint=fast", "--no-sync", "--no-password"),
            PGPASSWORD=self.secret,
        )
        (folder / "standby.signal").touch()
        self._set_leader(index, self.link_to_leader(index, leader.port or 0))
        give(folder, self.account)
        self.spawn(self._command(index, urlsplit(url).port or 0), url, index=index, **self._login)

    def remove(self, folder: Path) -> None:
        free_shared_memory(self, self.program, folder)
        super().remove(folder)

    def is_ready(self) -> bool:
        """Whether all standbys stream from the primary and have the table."""
        streaming = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'"
        if self._ask(self.leader_url, streaming)[0][0] < self.spec.followers:
            return False
        if self._ask(self.leader_url, f"SELECT to_regclass('{TABLE}')")[0][0] is None:
            self._ask(self.leader_url, CREATE)
        return True

    def stop(self) -> None:
        close_all(self._connections)
        super().stop()

    def set_quorum(self, k: int) -> None:
        super().set_quorum(k)
        self.tell_quorum(runbook.parameters(self.policy(k))[SETTING])

    def promote(self, rule: str) -> Promotion:
        check_rule(rule, self.engine.promotes)
        function, quorum = POSITIONS.get(rule, runbook.RECEIVED), self.quorum()
        answering = self._standby_positions(function)
        choose(rule, answering, quorum, "standby")  # or raise an error
        # A standby that has received more than the new primary could not follow it: so all stop.
        self._follow(answering, NOWHERE)
        wait_until(
            lambda: not any(self._ask(url, RECEIVING) for url in answering),
            "a standby is still receiving WAL from the old primary",
        )
        chosen = choose(rule, positions := self._standby_positions(function), quorum, "standby")
        # The standby first applies all that it has received; a waiting session could block that.
        self._ask(chosen, "SELECT pg_promote(wait => false)")
        in_recovery = "SELECT pg_is_in_recovery()"
        wait_until(
            lambda: not self._ask(chosen, in_recovery)[0][0],
            f"{chosen} has not finished its promotion",
        )
        self.lead(chosen)
        self._follow(positions.keys() - {chosen}, urlsplit(chosen).port or 0)
        # The new primary has its own settings: until k is set there, commits wait for no standby.
        self.tell_quorum(runbook.parameters(self.policy(quorum.k))[SETTING], len(positions) - 1)
        return promoted(chosen, positions, quorum)

    def _standby_positions(self, function: str) -> dict[str, int]:
        """The position of each standby that answers, by URL."""
        found = {url: self._position(url, function) for url in self.follower_urls}
        return {url: position for url, position in found.items() if position is not None}

    def _follow(self, urls: Collection[str], port: int) -> None:
        """Have these running standbys stream from this port; from `NOWHERE`, they stop."""
        for index, node in enumerate(self.nodes):
            if node.url in urls:
                self._set_leader(index, self.link_to_leader(index, port))
                self._ask(node.url, "SELECT pg_reload_conf()")

    def _make_database(self) -> None:
        """Create the files of the primary; each login will need the password."""
        password = self.home / "password"
        password.touch(mode=0o600)
        password.write_text(self.secret, encoding="ascii")
        give(password, self.account)
        self.run(
            self._program("initdb"),
            *(f"--pgdata={self.home / '0'}", f"--username={USER}", f"--pwfile={password}"),
            *("--auth=scram-sha-256", "--encoding=UTF8", "--locale=C"),
            *("--no-sync", "--no-instructions"),
        )
        password.unlink()

    def _program(self, name: str) -> Path:
        """Another program of the same installation."""
        return self.program.resolve().with_name(self.program.name.replace("postgres", name))

    def _set_leader(self, index: int, port: int) -> None:
        """Have a standby connect to this port from its next start or reload on."""
        connection = f"host={HOST} port={port} user={USER} application_name={self.name_of(index)}"
        path = self.home / str(index) / "postgresql.auto.conf"
        path.write_text(f"primary_conninfo = '{connection}'\n", encoding="ascii")


def free_shared_memory(servers: LocalServers, program: Path, folder: Path) -> None:
    """Free the shared memory that killed servers of a folder have left; else it stays until a boot.

    A new start on their data frees it. A standby in single-user mode exits right after that.
    """
    for pid_file in [*folder.glob("postmaster.pid"), *folder.glob("*/postmaster.pid")]:
        with suppress(ClusterError, OSError):
            pid_file.unlink()
            pid_file.with_name("standby.signal").touch()
            servers.run(program, "--single", "-D", pid_file.parent, "postgres")


# --------------------------------------------------------------------------------------------------
# An existing PostgreSQL cluster.

# SQL conditions under which a server cannot be measured, each with the reason and what to do; the
# first ones also if it is only read.
NOT_READABLE = {
    "pg_is_in_recovery()": "it is a standby. Use the URL of its primary",
    "pg_backend_pid() <> {pid}": "it is a connection pooler. Use the URL of the server itself",
    "NOT pg_has_role('pg_read_all_stats', 'USAGE')": (  # a part of pg_monitor
        "the role {user} is not allowed to see the standbys. Run GRANT pg_monitor TO {user}"
    ),
}
NOT_WRITABLE = {
    "NOT has_database_privilege(current_database(), 'CREATE')": (
        "the role {user} is not allowed to create a schema. Run GRANT CREATE ON DATABASE "
        "{database} TO {user}"
    ),
    "NOT pg_has_role('pg_read_all_settings', 'USAGE')": (
        "the role {user} is not allowed to read the settings. Run GRANT pg_monitor TO {user}"
    ),
}
# Conditions under which a new table, or another k, would harm something else that uses the server.
ELSEWHERE = "Use another database on this server, such as a new one (CREATE DATABASE quorumeter)"
HARMFUL = {
    "EXISTS (SELECT FROM pg_publication WHERE puballtables)": (
        "the database {database} has a publication FOR ALL TABLES, whose subscribers would stop at "
        f"the first row of the test table. {ELSEWHERE}"
    ),
    "EXISTS (SELECT FROM pg_replication_slots "
    "WHERE database = current_database() AND plugin <> 'pgoutput')": (
        "the database {database} has a logical replication slot, whose consumer would receive "
        f"every row of the test table. {ELSEWHERE}"
    ),
    "EXISTS (SELECT FROM pg_stat_replication WHERE state = 'backup') OR EXISTS (SELECT FROM "
    "pg_stat_activity WHERE application_name = 'pg_dump' AND datname = current_database())": (
        "a backup is running, and could capture the test table or a temporary setting. Try "
        "again when it has finished"
    ),
}
# SQL conditions under which a run does not change k, each with the reason. Patroni, for example,
# chooses the next primary by what it wrote into the setting.
WHY_FIXED = {
    "(SELECT reset_val FROM pg_settings WHERE name = 'synchronous_commit') IN ('off', 'local')": (
        "synchronous_commit is off or local for the role {user}"
    ),
    "EXISTS (SELECT FROM pg_stat_activity WHERE application_name ~ '^(Patroni|cnpg)')": (
        "Patroni or CloudNativePG manages {setting}"
    ),
    "EXISTS (SELECT FROM pg_stat_replication "
    "WHERE application_name ~ '^(pgautofailover_standby|stolon)_')": (
        "pg_auto_failover or Stolon manages {setting}"
    ),
    "{may_not_set}": "the role {user} lacks the privilege ALTER SYSTEM ON PARAMETER {setting}",
    "NOT has_function_privilege('pg_reload_conf()', 'EXECUTE')": (
        "the role {user} lacks the privilege EXECUTE ON FUNCTION pg_reload_conf()"
    ),
    "current_setting('allow_alter_system', true) = 'off'": "allow_alter_system is off",
    "(SELECT source FROM pg_settings WHERE name = '{setting}') = 'command line'": (
        "{setting} is set on the server's command line"
    ),
}
# Before PostgreSQL 15 only superusers have ALTER SYSTEM; since then it is granted for a setting.
PRIVILEGES_SINCE = 150_000
MAY_NOT_SET = "NOT has_parameter_privilege('synchronous_standby_names', 'ALTER SYSTEM')"
IS_NO_SUPERUSER = "NOT (SELECT rolsuper FROM pg_roles WHERE rolname = current_user)"
# Only a standby applies the log (pg_receivewal does not) and needs no logical slot (Debezium does).
RECEIVERS = """
SELECT application_name, pid, sync_state,
  replay_lsn IS NOT NULL AND NOT EXISTS (
    SELECT FROM pg_replication_slots WHERE active_pid = pid AND slot_type = 'logical'),
  (flush_lsn - '0/0')::bigint, (replay_lsn - '0/0')::bigint,
  CASE WHEN replay_lsn < flush_lsn
    THEN extract(epoch FROM replay_lag - coalesce(flush_lag, '0')) END
FROM pg_stat_replication ORDER BY application_name, pid
"""
# The primary cannot see recovery_min_apply_delay, only how long a standby holds WAL unapplied.
DELAYED_S = 5.0
FLUSH_TIMEOUT_S = 1.0
CURRENT_POSITION = "SELECT (pg_current_wal_flush_lsn() - '0/0')::bigint"
# No standby has this name. It marks a value as ours: ANY 1 ("db2", "db3", "quorumeter").
MARK = "quorumeter"
AUTO_FILE = "postgresql.auto.conf"
SET_TIMEOUT_S = 5.0
# Our own statements wait for no standby, and for a lock 3 s at most.
SHORT_WAITS = "SET synchronous_commit = local; SET lock_timeout = '3s'"
# A commit that waits for a standby goes on without its client, and keeps the table locked.
# Only writers take this lock; others, such as pg_dump, are left alone.
END_WRITES = """
SELECT pg_terminate_backend(pid) FROM pg_stat_activity
WHERE usename = session_user AND application_name = current_setting('application_name') AND pid IN (
  SELECT pid FROM pg_locks WHERE relation = to_regclass('quorumeter.kv')
    AND mode = 'RowExclusiveLock' AND pid <> pg_backend_pid())
"""
LOCK_HOLDERS = """
SELECT DISTINCT application_name, pid FROM pg_locks JOIN pg_stat_activity USING (pid)
WHERE relation = to_regclass('quorumeter.kv') AND datname = current_database()
"""


class Receiver(NamedTuple):
    """A row of `RECEIVERS`: a process that receives the primary's WAL.

    Attributes:
        unapplied_s: how long it has held WAL without applying it; None if it has applied all.
    """

    name: str
    pid: int
    sync_state: str
    is_standby: bool
    flushed: int | None
    replayed: int | None
    unapplied_s: float | None

    @property
    def is_delayed(self) -> bool:
        return (self.unapplied_s or 0) >= DELAYED_S


class AttachedPostgres(PostgresServers, AttachedServers):
    """An existing deployment; a run changes k there only if it can also restore it."""

    place = "the schema quorumeter"
    opening = SHORT_WAITS

    def has_place(self) -> bool:
        return bool(self._ask(self.leader_url, "SELECT to_regnamespace('quorumeter')")[0][0])

    def make_place(self) -> None:
        self._ask(self.leader_url, CREATE)

    def examine(self) -> None:
        self.refuse(HARMFUL)

    def start(self) -> None:
        super().start()
        if not self.location.replica_names:
            self._refuse_delayed_standbys()

    def _refuse_delayed_standbys(self) -> None:
        """Refuse a standby that does not apply our table; on an idle server no lag had shown."""
        ((goal,),) = self._ask(self.leader_url, CURRENT_POSITION)

        def have_flushed() -> bool:
            return all((standby.flushed or 0) >= goal for standby in self._counted_standbys())

        def delayed() -> list[str]:
            standbys = self._counted_standbys()
            return [s.name for s in standbys if (s.replayed or 0) < goal <= (s.flushed or 0)]

        with suppress(ClusterError):
            wait_until(have_flushed, "", FLUSH_TIMEOUT_S)
        with suppress(ClusterError):
            wait_until(lambda: not delayed(), "", DELAYED_S)
        if names := delayed():
            raise ClusterError(
                f"{series(names)} did not apply a commit within {exact(DELAYED_S)} s, so "
                "recovery_min_apply_delay may be set there. Use --replica to name the "
                "standbys that should count toward k."
            )

    def remove_place(self) -> None:
        """Remove our table, and the schema if nothing else is in it."""
        self._ask(self.leader_url, END_WRITES)
        try:
            self._ask(self.leader_url, f"DROP TABLE IF EXISTS {TABLE}")
        except ClusterError as problem:
            holders = self._ask(self.leader_url, LOCK_HOLDERS)
            if not holders:
                raise
            named = ", ".join(f"{name or 'a session'} (pid {pid})" for name, pid in holders)
            raise ClusterError(f"{TABLE} is still in use by {named}") from problem
        others = "SELECT FROM pg_class WHERE relnamespace = 'quorumeter'::regnamespace"
        if not self._ask(self.leader_url, others):
            self._ask(self.leader_url, "DROP SCHEMA quorumeter")

    def check(self) -> None:
        """Ask on a new connection: only connecting has a time limit."""
        self._forget(self.leader_url)
        super().check()

    def stop(self) -> None:
        try:
            super().stop()
        finally:
            close_all(self._connections)

    def ack(self) -> str:
        """From ``synchronous_commit`` as this user's sessions have it."""
        query = "SELECT reset_val FROM pg_settings WHERE name = 'synchronous_commit'"
        (found,) = self._ask(self.leader_url, query)[0]
        kinds = {value: kind for kind, value in runbook.SYNCHRONOUS_COMMIT.items()}
        return kinds.get(found, f"synchronous_commit={found}")

    def quorum(self) -> Quorum:
        """How many standbys this user's commits wait for, and how many follow."""
        self.refuse(NOT_READABLE | NOT_WRITABLE)
        standbys = self._counted_standbys()
        counted = {standby.pid for standby in standbys}
        # With k=2 and one pg_receivewal among the receivers, only one standby surely has a write.
        others = sum(r.sync_state != "async" and r.pid not in counted for r in self.receivers())
        k = min(max(quorum_of(self._value()[0]) - others, 0), len(standbys))
        is_local = self.ack() in {"synchronous_commit=off", "synchronous_commit=local"}
        return Quorum(0 if is_local else k, len(standbys), is_fixed=bool(self.why_fixed()))

    def receivers(self) -> list[Receiver]:
        return [Receiver(*row) for row in self._ask(self.leader_url, RECEIVERS)]

    def replicas(self) -> list[Replica]:
        return [
            Replica(r.name, f"it applies WAL {r.unapplied_s:.0f} s late" if r.is_delayed else "")
            for r in self.receivers()
            if r.is_standby
        ]

    def refuse(self, conditions: Mapping[str, str]) -> None:
        """Raise `ClusterError` for the first condition that is true."""
        if problem := self._first_true(conditions):
            raise ClusterError(f"Cannot measure {self.leader_url}: {problem}.")

    def why_fixed(self) -> str:
        if reason := self._first_true(WHY_FIXED):
            return reason
        # PostgreSQL compares these names without regard to case, and reads even "*" as a wildcard.
        counted = Counter(name.lower() for name in self.counted())
        connected = Counter(receiver.name.lower() for receiver in self.receivers())
        if MARK in connected:
            return f"a standby is named {MARK}, which Quorumeter reserves for itself"
        if "*" in counted and connected != counted:
            return f"a standby is named *, which matches every WAL receiver in {SETTING}"
        if shared := sorted(name for name in counted if connected[name] > counted[name]):
            return f"a standby and an excluded WAL receiver are both named {series(shared)}"
        return ""

    def set_quorum(self, k: int) -> None:
        super().set_quorum(k)
        if not self.quorum().is_fixed:
            method = self.spec.settings.get("synchronous_standbys", "ANY")
            self.tell_quorum(runbook.standby_names(method, k, [*self.counted(), MARK]))

    def setting(self) -> Mapping[str, str]:
        """``synchronous_standby_names`` as the owner has it, and the file that sets it."""
        if self.quorum().is_fixed:
            return {}
        value, file = self._value()
        if MARK in listed_names(value):
            raise ClusterError(
                f"{self.leader_url} has {SETTING} = {runbook.literal(value)}, which another "
                "Quorumeter run has set. To restore the original value, attach with the URL "
                "of that run, or change the setting manually."
            )
        return {SETTING: value, "file": file}

    def restore(self, setting: Mapping[str, str]) -> None:
        """Undo our change in one statement, unless the owner has changed the setting since."""
        value, file = self._value()
        is_owners = value and MARK not in listed_names(value) and "file" in setting
        if not file.endswith(AUTO_FILE) or is_owners:
            return
        self._set(_change_back(setting))

        def is_back() -> bool:
            self._forget(self.leader_url)
            found, file = self._value()
            return found == setting[SETTING] or not file.endswith(AUTO_FILE)

        wait_until(
            is_back,
            f"{SETTING} has not returned to {runbook.literal(setting[SETTING])}",
            SET_TIMEOUT_S,
        )

    def by_hand(self, setting: Mapping[str, str]) -> str:
        statements = [f"DROP TABLE IF EXISTS {TABLE}", "DROP SCHEMA IF EXISTS quorumeter"]
        if setting:
            statements += [f"ALTER SYSTEM {_change_back(setting)}", "SELECT pg_reload_conf()"]
        return "; ".join(statements) + ";"

    def positions(self) -> Positions:
        """Bytes of the log that the primary has synced, and that each standby has.

        A standby has what it has synced; to compare its contents, it must also have applied that.
        """
        leader = int(self._ask(self.leader_url, CURRENT_POSITION)[0][0])
        followers = [
            FollowerPosition(s.name, s.replayed if self.location.follower_urls else s.flushed)
            for s in self._counted_standbys()
        ]
        return Positions(leader, tuple(followers))

    def _counted_standbys(self) -> list[Receiver]:
        counted = self.counted()
        return [r for r in self.receivers() if r.is_standby and r.name in counted]

    def _value(self) -> tuple[str, str]:
        """The value of the setting, and the file that sets it; "" if none does."""
        query = "SELECT setting, coalesce(sourcefile, '') FROM pg_settings WHERE name = %s"
        value, file = self._ask(self.leader_url, query, SETTING)[0]
        return value, file

    def _first_true(self, conditions: Mapping[str, str]) -> str:
        """The text for the first condition that is true; "" if none is."""
        query = (
            "SELECT quote_ident(current_user), quote_ident(current_database()), "
            "current_setting('server_version_num')"
        )
        user, database, version = self._ask(self.leader_url, query)[0]
        words = {
            "user": user,
            "database": database,
            "setting": SETTING,
            "pid": self._connections[self.leader_url].info.backend_pid,
            "may_not_set": MAY_NOT_SET if int(version) >= PRIVILEGES_SINCE else IS_NO_SUPERUSER,
        }
        asked = ", ".join(conditions).format(**words)
        found = self._ask(self.leader_url, f"SELECT {asked}")[0]
        texts = zip(found, conditions.values(), strict=True)
        return next((text.format(**words) for is_true, text in texts if is_true), "")


def _change_back(setting: Mapping[str, str]) -> str:
    """What undoes our ALTER SYSTEM: SET the old value, or RESET if it stands in another file.

    Earlier versions noted no file: then an old value is set, so that it is not lost.
    """
    value = setting[SETTING]
    if not setting.get("file", AUTO_FILE if value else "").endswith(AUTO_FILE):
        return f"RESET {SETTING}"
    return f"SET {SETTING} = {runbook.literal(value)}"


def quorum_of(setting: str) -> int:
    """The k of "ANY 2 (a, b)", "FIRST 1 (a)", "2 (a, b)" or "a, b"."""
    if not setting.strip():
        return 0
    found = re.match(r"\s*(?:ANY|FIRST)?\s*(\d+)\s*\(", setting, re.IGNORECASE)
    return int(found[1]) if found else 1


def listed_names(setting: str) -> list[str]:
    """Return the names in 'ANY 1 ("db-2", db3)' or in 'db2, db3'."""
    inside = re.fullmatch(
        r"\s*(?:ANY|FIRST)?\s*\d+\s*\((.*)\)\s*", setting, re.IGNORECASE | re.DOTALL
    )
    matches = _STANDBY_NAME.findall(inside[1] if inside else setting)
    return [bare or quoted.replace('""', '"') for quoted, bare in matches]


def create_cluster(engine: Engine, spec: ClusterSpec, context: ClusterContext) -> Cluster:
    return (AttachedPostgres if spec.attached else PostgresCluster)(engine, spec, context)
