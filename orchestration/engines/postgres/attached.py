"""An existing PostgreSQL cluster."""

from __future__ import annotations

from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import cached_property
from typing import TYPE_CHECKING, NamedTuple

from orchestration.engines.base.attached import AttachedCluster, Replica
from orchestration.engines.interface.polling import holds_within, wait_until
from orchestration.engines.interface.status import FollowerPosition, Positions, Quorum
from orchestration.engines.postgres import safety
from orchestration.engines.postgres.address import host_and_port, server_urls
from orchestration.engines.postgres.managers import MANAGERS
from orchestration.engines.postgres.queries import (
    SETTING,
    TABLE,
    PostgresServers,
)
from orchestration.engines.postgres.revealed import AUTO_FILE, reveal
from orchestration.engines.postgres.state import StandbyState, State
from orchestration.engines.postgres.syntax import (
    SYNCHRONOUS_COMMIT,
    listed_names,
    literal,
    quorum_of,
    standby_names,
)
from orchestration.errors import ClusterError, RefusedError
from orchestration.text import exact, series

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from orchestration.analysis.guarantees import QuorumSetting
    from orchestration.engines.interface.revealed import Revealed


ROLE = "SELECT pg_is_in_recovery(), extract(epoch FROM pg_postmaster_start_time())"
PARALLEL_CONNECTIONS = 16
# SQL conditions under which a server cannot be measured, each with the reason and what to do.
# NOT_READABLE also applies if the server is only read.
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
NOT_WAITING = {
    "(SELECT reset_val FROM pg_settings WHERE name = 'synchronous_commit') IN ('off', 'local')": (
        "synchronous_commit is off or local for the role {user}"
    ),
}
# SQL conditions under which a run does not change k, each with the reason. Patroni, for example,
# chooses the next primary by what it wrote into the setting.
WHY_FIXED = {
    **NOT_WAITING,
    **{
        manager.condition: f"{manager.title} manages {{setting}}"
        for manager in MANAGERS.values()
        if not manager.is_service
    },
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
SETTINGS = """
SELECT current_setting('synchronous_standby_names'), reset_val FROM pg_settings
WHERE name = 'synchronous_commit'
"""
# Standbys report this lag whether or not commits wait for them.
ROUND_TRIPS = """
SELECT 1000 * extract(epoch FROM write_lag)::float8, current_setting('synchronous_standby_names')
FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum') ORDER BY 1
"""
# The primary cannot see recovery_min_apply_delay, only how long a standby holds WAL unapplied.
DELAYED_S = 5.0
FLUSH_TIMEOUT_S = 1.0
CURRENT_POSITION = "SELECT (pg_current_wal_flush_lsn() - '0/0')::bigint"
# No standby has this name. It marks a value as ours: ANY 1 ("db2", "db3", "quorumeter").
MARK = "quorumeter"
SET_TIMEOUT_S = 5.0
# Our own statements wait for no standby, and for a lock 3 s at most.
SHORT_WAITS = "SET synchronous_commit = local; SET lock_timeout = '3s'"
# A commit that waits for a standby outlives its client, and keeps the table locked.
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


class AttachedPostgres(PostgresServers, AttachedCluster):
    """An existing deployment; a run changes k there only if it can also restore it."""

    place = "the schema quorumeter"
    opening = SHORT_WAITS

    @cached_property
    def leader_url(self) -> str:
        """The URL of the primary alone. It stays the same, so that all changes go to one server."""
        urls = server_urls(self.location.url)
        return urls[0] if len(urls) == 1 else self._find_primary(urls)

    @cached_property
    def follower_urls(self) -> Mapping[str, str]:
        """The servers of ``--follower``. An address with several hosts may include the primary."""
        urls: dict[str, str] = {}
        for address in self.location.follower_urls:
            servers = server_urls(address, of_standbys=True)
            if len(servers) > 1:
                primary = host_and_port(self.leader_url)
                servers = [url for url in servers if host_and_port(url) != primary]
            urls |= {url: url for url in servers}
        return urls

    def _find_primary(self, urls: Sequence[str]) -> str:
        """Ask all servers, since libpq would take the first primary and miss a second one."""
        started_at: dict[str, object] = {}
        problems: dict[str, ClusterError] = {}

        def ask(url: str) -> None:
            try:
                ((is_standby, start_time),) = self._ask(url, ROLE)
            except ClusterError as problem:
                problems[url] = problem
                return
            finally:
                self._forget(url)
            if is_standby:
                problems[url] = RefusedError(f"{url} is a standby.")
            else:
                started_at[url] = start_time

        with ThreadPoolExecutor(min(len(urls), PARALLEL_CONNECTIONS)) as pool:
            list(pool.map(ask, urls))
        # The start time tells two servers from two names of one server.
        if len(set(started_at.values())) > 1:
            raise ClusterError(
                f"The address has more than one primary: {series(sorted(started_at))}. List only "
                "the servers of one cluster, or name the primary alone."
            )
        if not started_at:
            reasons = (str(problems[url]).partition("\n")[0] for url in urls)
            has_answered = all(isinstance(problem, RefusedError) for problem in problems.values())
            raise (RefusedError if has_answered else ClusterError)(
                "Cannot find a primary among the hosts of the address. Add the primary's host, or "
                "resolve the problem with it:\n" + "\n".join(f"- {reason}" for reason in reasons)
            )
        return min(started_at)

    def has_place(self) -> bool:
        return bool(self._ask(self.leader_url, "SELECT to_regnamespace('quorumeter')")[0][0])

    def make_place(self) -> None:
        self.create_table(self.follower_urls)

    def examine(self) -> None:
        self.refuse_for(safety.why_unsafe(lambda sql: self._ask(self.leader_url, sql)[0], TABLE))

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

        holds_within(FLUSH_TIMEOUT_S, have_flushed)
        holds_within(DELAYED_S, lambda: not delayed())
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
        """Use a new connection, because only connecting has a timeout."""
        self._forget(self.leader_url)
        super().check()

    def ack(self) -> str:
        """From ``synchronous_commit`` as this user's sessions have it."""
        level = self.replication().synchronous_commit
        kinds = {value: kind for kind, value in SYNCHRONOUS_COMMIT.items()}
        return kinds.get(level, f"synchronous_commit={level}")

    def quorum(self) -> Quorum:
        """How many standbys this user's commits wait for, and how many are connected."""
        self.refuse(NOT_READABLE | NOT_WRITABLE)
        if self.location.quorum_command and (reason := self._first_true(NOT_WAITING)):
            self.refuse_for(f"{reason}, so no k would take effect. Set it to on")
        standbys = len(self._counted_standbys())
        setting = self.quorum_setting()
        k = min(setting.k, standbys) if setting else 0
        return Quorum(k, standbys, is_fixed=self.is_quorum_fixed())

    def configured_quorum(self) -> int:
        self.refuse(NOT_READABLE)  # after a failover, this server's setting means nothing
        return quorum_of(self._value()[0])

    def replication(self) -> State:
        """The settings of this user's sessions, and who receives the WAL."""
        ((names, level),) = self._ask(self.leader_url, SETTINGS)
        standbys, other_receivers = [], []
        for receiver in self.receivers():
            delay_s = float(receiver.unapplied_s or 0) if receiver.is_delayed else None
            state = StandbyState(
                name=receiver.name, sync_state=receiver.sync_state, apply_delay_s=delay_s
            )
            if receiver.is_standby:
                standbys.append(state)
            else:
                other_receivers.append(state)
        return State(
            synchronous_standby_names=names,
            synchronous_commit=level,
            standbys=standbys,
            other_receivers=other_receivers,
        )

    def revealed(self) -> Revealed:
        state = self.replication()
        return reveal(
            lambda query: self._ask(self.leader_url, query)[0],
            state.synchronous_standby_names,
            state.synchronous_commit,
        )

    def quorum_setting(self) -> QuorumSetting | None:
        state = self.replication()
        return state.quorum_setting if state.waits else None

    def round_trip_ms(self) -> float | None:
        rows = self._ask(self.leader_url, ROUND_TRIPS)
        lags_ms = [lag_ms for lag_ms, _ in rows]
        k = quorum_of(rows[0][1]) if rows else 0
        return lags_ms[k - 1] if 0 < k <= len(lags_ms) and None not in lags_ms else None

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
        self.refuse_for(self._first_true(conditions))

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
        if self.may_edit_setting():
            method = self.spec.settings.get("synchronous_standbys", "ANY")
            self.apply_quorum(standby_names(method, k, [*self.counted(), MARK]))

    def setting(self) -> Mapping[str, str]:
        """``synchronous_standby_names`` as the owner has it, and the file that sets it."""
        if not self.may_edit_setting():
            return {}
        value, file = self._value()
        if MARK in listed_names(value):
            raise ClusterError(
                f"{self.leader_url} has {SETTING} = {literal(value)}, which another "
                "Quorumeter run has set. If it is in progress, wait for it. If it was killed, "
                "attach with its URL to restore the original value, or change it manually."
            )
        return {SETTING: value, "file": file}

    def restore(self, setting: Mapping[str, str]) -> None:
        """Undo our change in one statement, unless the owner has changed the setting since."""
        value, file = self._value()
        # Our value for k=0 is empty, and the versions that recorded no file set no mark.
        may_be_ours = not value or MARK in listed_names(value) or "file" not in setting
        # If the run ended between ALTER SYSTEM and the reload, our value is only in the file.
        may_be_pending = (value, file) == (setting[SETTING], setting.get("file"))
        if not (may_be_pending or (may_be_ours and file.endswith(AUTO_FILE))):
            return
        self._set(_change_back(setting))

        def is_back() -> bool:
            self._forget(self.leader_url)
            current, file = self._value()
            return current == setting[SETTING] or not file.endswith(AUTO_FILE)

        wait_until(
            is_back,
            f"{SETTING} has not returned to {literal(setting[SETTING])}",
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
        columns = ", ".join(conditions).format(**words)
        row = self._ask(self.leader_url, f"SELECT {columns}")[0]
        texts = zip(row, conditions.values(), strict=True)
        return next((text.format(**words) for is_true, text in texts if is_true), "")


def _change_back(setting: Mapping[str, str]) -> str:
    """What undoes our ALTER SYSTEM: SET the old value, or RESET if it came from another file.

    Earlier versions recorded no file. In that case, the old value is set so that it is not lost.
    """
    value = setting[SETTING]
    if not setting.get("file", AUTO_FILE if value else "").endswith(AUTO_FILE):
        return f"RESET {SETTING}"
    return f"SET {SETTING} = {literal(value)}"
