"""PostgreSQL: started here, or a deployment that runs already."""

from __future__ import annotations

import re
import shutil
import signal
import weakref
from contextlib import suppress
from typing import TYPE_CHECKING, Any, ClassVar
from urllib.parse import urlsplit

from orchestration.engines.cluster import (
    Cluster,
    FollowerPosition,
    Positions,
    Quorum,
    Written,
    close_all,
    wait_until,
)
from orchestration.engines.registry import POSTGRES, Engine
from orchestration.engines.servers.attached import AttachedServers
from orchestration.engines.servers.local import NOWHERE, LocalServers, choose
from orchestration.engines.servers.programs import give
from orchestration.errors import ClusterError
from orchestration.system.network import HOST

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping, Sequence
    from pathlib import Path

    import psutil
    import psycopg

    from orchestration.engines.cluster import ClusterOrder


# --------------------------------------------------------------------------------------------------
# Queries for local and attached PostgreSQL.
#
# Two settings of the primary say what a commit waits for: ``synchronous_standby_names`` has k, and
# ``synchronous_commit`` whether those standbys write, sync or apply it. If fewer than k are
# connected, a commit waits without end; if its client gives up, the write stays on the primary.

CONNECT_TIMEOUT_S = 5
SYNCHRONOUS_COMMIT = {"memory": "remote_write", "fsync": "on", "apply": "remote_apply"}
# The ``sync_state`` of standbys in pg_stat_replication, under ANY k (...) and FIRST k (...).
STANDBY_STATES = {"ANY": ("quorum",), "FIRST": ("sync", "potential")}
SETTING = "synchronous_standby_names"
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

    order: ClusterOrder
    secret: str
    kind: ClassVar[Engine] = POSTGRES
    opening: ClassVar[str] = ""
    """SQL that each new connection executes first."""

    def __init__(self, order: ClusterOrder) -> None:
        super().__init__(self.kind, order)  # type: ignore[call-arg]  # calls a subclass's other base
        self._connections: dict[str, psycopg.Connection[Any]] = {}
        # Closes connections that were opened before `start` or after `stop`.
        weakref.finalize(self, close_all, self._connections)

    def tell_quorum(self, k: int, names: str, standbys: int | None = None) -> None:
        """Set k on the primary; returns once commits wait for k, and the standbys are connected.

        Args:
            k: how many standbys a commit waits for.
            names: the standbys that count, such as "follower1, follower2".
            standbys: how many have to be connected; None is all.
        """
        expected = self.quorum().followers if standbys is None else standbys
        way = self.order.settings.get("synchronous_standbys", "ANY")
        wanted = f"{way} {k} ({names})" if k else ""
        self._set(f"SET {SETTING} = {_quoted(wanted)}")
        states = list(STANDBY_STATES[way] if k else ("async",))

        def holds() -> bool:
            # Only a new connection is sure to show the value that the server has now.
            self._forget(self.leader_url)
            (shown,) = self._ask(self.leader_url, f"SHOW {SETTING}")[0]
            query = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = ANY(%s)"
            (following,) = self._ask(self.leader_url, query, states)[0]
            return bool(shown == wanted and following >= expected)

        wait_until(holds, f"the primary does not take k={k}, or lacks a standby")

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
                connection = self._connections[url] = psycopg.connect(
                    url,
                    password=self.secret or None,
                    autocommit=True,
                    connect_timeout=CONNECT_TIMEOUT_S,
                )
                if self.opening:
                    connection.execute(self.opening)
            cursor = connection.execute(query, values or None)
            return cursor.fetchall() if cursor.description else []
        except psycopg.Error as problem:
            self._forget(url)
            raise ClusterError(f"{url} does not answer: {problem}") from problem

    def _forget(self, url: str) -> None:
        if connection := self._connections.pop(url, None):
            connection.close()


def _quoted(text: str) -> str:
    """A text as an SQL literal: ALTER SYSTEM takes no parameters."""
    return "'" + text.replace("'", "''") + "'"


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
RECEIVED = "pg_last_wal_receive_lsn()"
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
            "synchronous_commit": SYNCHRONOUS_COMMIT[self.order.ack],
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
        if self._ask(self.leader_url, streaming)[0][0] < self.order.followers:
            return False
        if self._ask(self.leader_url, f"SELECT to_regclass('{TABLE}')")[0][0] is None:
            self._ask(self.leader_url, CREATE)
        return True

    def stop(self) -> None:
        close_all(self._connections)
        super().stop()

    def set_quorum(self, k: int) -> None:
        super().set_quorum(k)
        self.tell_quorum(k, self._standbys())

    def _standbys(self) -> str:
        """The names of the standbys, such as "follower1, follower2"."""
        urls = [node.url for node in self.nodes]
        return ", ".join(_standby_name(urls.index(url)) for url in self.follower_urls)

    def promote(self, rule: str) -> str:
        if rule not in self.engine.promotes:
            return super().promote(rule)
        function, quorum = POSITIONS.get(rule, RECEIVED), self.quorum()
        choose(rule, answering := self._standby_positions(function), quorum)  # or raise an error
        # A standby that has received more than the new primary could not follow it: so all stop.
        self._follow(answering, NOWHERE)
        wait_until(
            lambda: not any(self._ask(url, RECEIVING) for url in answering),
            "a standby still receives from the old primary",
        )
        chosen = choose(rule, positions := self._standby_positions(function), quorum)
        # The standby first applies all that it has received; a waiting session could block that.
        self._ask(chosen, "SELECT pg_promote(wait => false)")
        in_recovery = "SELECT pg_is_in_recovery()"
        wait_until(lambda: not self._ask(chosen, in_recovery)[0][0], f"{chosen} is still a standby")
        self.lead(chosen)
        self._follow(positions.keys() - {chosen}, urlsplit(chosen).port or 0)
        # The new primary has its own settings: until k is set there, commits wait for no standby.
        self.tell_quorum(quorum.k, self._standbys(), standbys=len(positions) - 1)
        return chosen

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
        connection = f"host={HOST} port={port} user={USER} application_name={_standby_name(index)}"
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


def _standby_name(index: int) -> str:
    """The name by which the primary knows a standby."""
    return f"follower{index}"


# --------------------------------------------------------------------------------------------------
# A deployment of PostgreSQL that runs already.

# SQL conditions under which a server cannot be measured, each with the reason and what to do; the
# first ones also if it is only read.
NOT_READABLE = {
    "pg_is_in_recovery()": "it is a standby; attach to its primary",
    "pg_backend_pid() <> {pid}": "a connection pooler answers there; attach to the server itself",
    "NOT pg_has_role('pg_monitor', 'USAGE')": (
        "{user} may not see its standbys; run GRANT pg_monitor TO {user}"
    ),
}
NOT_WRITABLE = {
    "NOT has_database_privilege(current_database(), 'CREATE')": (
        "{user} may not create a schema there; run GRANT CREATE ON DATABASE {database} TO {user}"
    ),
}
# SQL conditions under which a run does not change k, each with the reason. Patroni, for example,
# chooses the next primary by what it wrote into the setting.
WHY_FIXED = {
    "(SELECT reset_val FROM pg_settings WHERE name = 'synchronous_commit') IN ('off', 'local')": (
        "commits of {user} wait for no standby (synchronous_commit)"
    ),
    "EXISTS (SELECT FROM pg_stat_activity WHERE application_name ~ '^(Patroni|cnpg)')": (
        "Patroni or CloudNativePG manages {setting}"
    ),
    "{may_not_set}": "{user} may not change {setting} (ALTER SYSTEM ON PARAMETER)",
    "NOT has_function_privilege('pg_reload_conf()', 'EXECUTE')": (
        "{user} may not reload the settings (EXECUTE ON FUNCTION pg_reload_conf())"
    ),
    "current_setting('allow_alter_system', true) = 'off'": "allow_alter_system is off",
    "(SELECT source FROM pg_settings WHERE name = '{setting}') = 'command line'": (
        "{setting} was set on the command line of the server"
    ),
}
# Before PostgreSQL 15 only superusers have ALTER SYSTEM; since then it is granted for a setting.
PRIVILEGES_SINCE = 150_000
MAY_NOT_SET = "NOT has_parameter_privilege('synchronous_standby_names', 'ALTER SYSTEM')"
IS_NO_SUPERUSER = "NOT (SELECT rolsuper FROM pg_roles WHERE rolname = current_user)"
# Receivers of the log: name, position, pid, whether commits may wait for it, if it is a standby.
# Only a standby applies the log (pg_receivewal does not) and needs no logical slot (Debezium does).
RECEIVERS = """
SELECT application_name, (replay_lsn - '0/0')::bigint, pid, sync_state <> 'async',
  replay_lsn IS NOT NULL AND NOT EXISTS (
    SELECT FROM pg_replication_slots WHERE active_pid = pid AND slot_type = 'logical')
FROM pg_stat_replication
"""
# No standby has this name. It marks a value as ours: ANY 1 ("db2", "db3", quorumeter).
MARK = "quorumeter"
AUTO_FILE = "postgresql.auto.conf"
SET_TIMEOUT_S = 5.0
# Our own statements wait for no standby, and for a lock 3 s at most.
SHORT_WAITS = "SET synchronous_commit = local; SET lock_timeout = '3s'"
# A commit that waits for a standby goes on without its client, and keeps the table locked.
END_WRITES = """
SELECT pg_terminate_backend(pid) FROM pg_locks
WHERE relation = to_regclass('quorumeter.kv') AND pid <> pg_backend_pid()
"""


class AttachedPostgres(PostgresServers, AttachedServers):
    """An existing deployment; a run changes k there only if it can also restore it."""

    place = "the schema quorumeter"
    opening = SHORT_WAITS

    def has_place(self) -> bool:
        return bool(self._ask(self.leader_url, "SELECT to_regnamespace('quorumeter')")[0][0])

    def make_place(self) -> None:
        self._ask(self.leader_url, CREATE)

    def remove_place(self) -> None:
        """Remove our table, and the schema if nothing else is in it."""
        self._ask(self.leader_url, END_WRITES)
        self._ask(self.leader_url, f"DROP TABLE IF EXISTS {TABLE}")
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
        kinds = {value: kind for kind, value in SYNCHRONOUS_COMMIT.items()}
        return kinds.get(found, f"synchronous_commit={found}")

    def quorum(self) -> Quorum:
        """How many standbys this user's commits wait for, and how many follow."""
        self.refuse(NOT_READABLE | NOT_WRITABLE)
        receivers = self._ask(self.leader_url, RECEIVERS)
        standbys = sum(is_standby for *_, is_standby in receivers)
        # With k=2 and one pg_receivewal among the receivers, only one standby surely has a write.
        readers = sum(counts and not is_standby for *_, counts, is_standby in receivers)
        k = min(max(quorum_of(self._value()[0]) - readers, 0), standbys)
        is_local = self.ack() in {"synchronous_commit=off", "synchronous_commit=local"}
        return Quorum(0 if is_local else k, standbys, is_fixed=bool(self.why_fixed()))

    def refuse(self, conditions: Mapping[str, str]) -> None:
        """Raise `ClusterError` for the first condition that is true."""
        if problem := self._first_true(conditions):
            raise ClusterError(f"{self.leader_url} cannot be measured: {problem}.")

    def why_fixed(self) -> str:
        if reason := self._first_true(WHY_FIXED):
            return reason
        standbys, others = self._names()
        shared = ", ".join(standbys & others)
        return f"a standby and another reader of the log are both named {shared}" if shared else ""

    def set_quorum(self, k: int) -> None:
        super().set_quorum(k)
        if not self.quorum().is_fixed:
            names = [f'"{name}"' for name in sorted(self._names()[0])]
            self.tell_quorum(k, ", ".join([*names, MARK]))

    def setting(self) -> Mapping[str, str]:
        """``synchronous_standby_names`` as the owner has it, and the file that sets it."""
        if self.quorum().is_fixed:
            return {}
        value, file = self._value()
        if MARK in value:
            raise ClusterError(
                f"{self.leader_url} has {SETTING} = {value!r} from another run. To restore "
                "the old value, attach with the URL of that run, or set it by hand."
            )
        return {SETTING: value, "file": file}

    def restore(self, setting: Mapping[str, str]) -> None:
        """Undo our change in one statement, unless the owner has changed the setting since."""
        value, file = self._value()
        if not file.endswith(AUTO_FILE) or (value and MARK not in value and "file" in setting):
            return
        self._set(_change_back(setting))

        def is_back() -> bool:
            self._forget(self.leader_url)
            found, file = self._value()
            return found == setting[SETTING] or not file.endswith(AUTO_FILE)

        wait_until(is_back, f"{SETTING} is not back to {setting[SETTING]!r}", SET_TIMEOUT_S)

    def by_hand(self, setting: Mapping[str, str]) -> str:
        statements = [f"DROP TABLE IF EXISTS {TABLE}", "DROP SCHEMA IF EXISTS quorumeter"]
        if setting:
            statements += [f"ALTER SYSTEM {_change_back(setting)}", "SELECT pg_reload_conf()"]
        return "; ".join(statements) + ";"

    def positions(self) -> Positions:
        """Bytes of the log that the primary has synced, and that each standby has applied."""
        query = "SELECT (pg_current_wal_flush_lsn() - '0/0')::bigint"
        leader = int(self._ask(self.leader_url, query)[0][0])
        rows = self._ask(self.leader_url, RECEIVERS)
        followers = [FollowerPosition(name, at) for name, at, *_, is_standby in rows if is_standby]
        return Positions(leader, tuple(followers))

    def _names(self) -> tuple[set[str], set[str]]:
        """Names of the standbys, and of all other receivers of the log."""
        rows = self._ask(self.leader_url, RECEIVERS)
        standbys = {name for name, *_, is_standby in rows if is_standby}
        return standbys, {name for name, *_, is_standby in rows if not is_standby}

    def _value(self) -> tuple[str, str]:
        """The value of the setting, and the file that sets it; "" if none does."""
        query = "SELECT setting, coalesce(sourcefile, '') FROM pg_settings WHERE name = %s"
        value, file = self._ask(self.leader_url, query, SETTING)[0]
        return value, file

    def _first_true(self, conditions: Mapping[str, str]) -> str:
        """The text for the first condition that is true; "" if none is."""
        query = "SELECT current_user, current_database(), current_setting('server_version_num')"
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
    return f"SET {SETTING} = {_quoted(value)}"


def quorum_of(setting: str) -> int:
    """The k of "ANY 2 (a, b)", "FIRST 1 (a)", "2 (a, b)" or "a, b"."""
    if not setting.strip():
        return 0
    found = re.match(r"\s*(?:ANY|FIRST)?\s*(\d+)\s*\(", setting, re.IGNORECASE)
    return int(found[1]) if found else 1


def make_cluster(order: ClusterOrder) -> Cluster:
    return AttachedPostgres(order) if order.place == "attached" else PostgresCluster(order)
