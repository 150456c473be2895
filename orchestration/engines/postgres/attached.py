"""An existing PostgreSQL cluster."""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cached_property, partial
from itertools import pairwise
from typing import Any, NamedTuple

from orchestration.analysis.guarantees import QuorumSetting
from orchestration.engines.base.attached import AttachedCluster, Replica
from orchestration.engines.base.cleanup.record import Record
from orchestration.engines.interface.managers import service_named
from orchestration.engines.interface.revealed import Revealed
from orchestration.engines.interface.server import Role, Server, is_same_process
from orchestration.engines.interface.status import FollowerPosition, Leftover, Positions, Quorum
from orchestration.engines.postgres import pending, record, restoring, safety
from orchestration.engines.postgres.address import (
    host_and_port,
    server_urls,
    with_local_commits,
    with_parameters,
)
from orchestration.engines.postgres.managers import CONDITIONS, title_of
from orchestration.engines.postgres.queries import (
    SETTING,
    SILENCE_LIMIT_S,
    TABLE,
    PostgresServers,
    applied_position,
)
from orchestration.engines.postgres.restoring import MARK
from orchestration.engines.postgres.revealed import WAL_POSITIONS, reveal
from orchestration.engines.postgres.server import IDENTITY, server_from
from orchestration.engines.postgres.state import StandbyState, State
from orchestration.engines.postgres.syntax import (
    SYNCHRONOUS_COMMIT,
    is_listed,
    listed_names,
    literal,
    quorum_of,
    quoted_name,
    standby_names,
)
from orchestration.errors import ClusterError, RefusedError
from orchestration.system.polling import holds_within
from orchestration.text import exact, series

IS_PRIMARY_WITH_SCHEMA = (
    "SELECT NOT pg_is_in_recovery() AND to_regnamespace('quorumeter') IS NOT NULL"
)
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
}
SETTINGS_HIDDEN = {
    "NOT pg_has_role('pg_read_all_settings', 'USAGE')": (
        "the role {user} is not allowed to read the settings. Run GRANT pg_monitor TO {user}"
    ),
}
NOT_WAITING = {
    "(SELECT reset_val FROM pg_settings WHERE name = 'synchronous_commit') IN ('off', 'local')": (
        "synchronous_commit is off or local for the role {user}"
    ),
}
# No service grants that privilege, so whoever has it has left the service.
ON_SERVICE = {
    f"{condition} AND {{may_not_set}}": f"{title_of(name)} manages {{setting}}"
    for name, condition in CONDITIONS.items()
    if service_named(name)
}
# SQL conditions under which a run does not change k, each with the reason. Patroni, for example,
# chooses the next primary by what it wrote into the setting.
WHY_FIXED = {
    **NOT_WAITING,
    **{
        condition: f"{title_of(name)} manages {{setting}}"
        for name, condition in CONDITIONS.items()
        if not service_named(name)
    },
    **ON_SERVICE,
    "{may_not_set}": "the role {user} lacks the privilege ALTER SYSTEM ON PARAMETER {setting}",
    "NOT has_function_privilege('pg_reload_conf()', 'EXECUTE')": (
        "the role {user} lacks the privilege EXECUTE ON FUNCTION pg_reload_conf()"
    ),
    "current_setting('allow_alter_system', true) = 'off'": "allow_alter_system is off",
    "(SELECT source FROM pg_settings WHERE name = '{setting}') = 'command line'": (
        "{setting} is set on the server's command line"
    ),
    pending.ARE_FILES_HIDDEN: pending.FILES_HIDDEN,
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
    THEN extract(epoch FROM replay_lag - coalesce(flush_lag, '0')) END,
  state = 'catchup'
FROM pg_stat_replication ORDER BY application_name, pid
"""
# Either of the last two gives a standby its name. pg_settings omits what the role may not read.
SETTINGS = """
SELECT current_setting('synchronous_standby_names'), reset_val, current_setting('cluster_name'),
  (SELECT setting FROM pg_settings WHERE name = 'primary_conninfo')
FROM pg_settings WHERE name = 'synchronous_commit'
"""
ABSENT = (
    f"it is listed in {SETTING}, but is not connected. If it is the primary's own name, set that "
    "as application_name in the primary's primary_conninfo"
)
# Standbys report this lag whether or not commits wait for them.
ROUND_TRIPS = """
SELECT 1000 * extract(epoch FROM write_lag)::float8, current_setting('synchronous_standby_names')
FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum') ORDER BY 1
"""
# The primary cannot see recovery_min_apply_delay, only how long a standby holds WAL unapplied.
DELAYED_S = 5.0
FLUSH_TIMEOUT_S = 1.0
CURRENT_POSITION = "SELECT (pg_current_wal_flush_lsn() - '0/0')::bigint"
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
COPIES = (
    f"A backup or a standby that is copied during the run keeps the run's {SETTING} in its "
    "postgresql.auto.conf, and the run cannot restore that."
)
HAS_OTHER_RELATIONS = """
SELECT FROM pg_class WHERE relnamespace = 'quorumeter'::regnamespace
  AND relname NOT IN ('kv', 'kv_pkey')
"""
OTHER_DATABASES = """
SELECT datname FROM pg_database WHERE datallowconn AND NOT datistemplate
  AND datname <> current_database() AND has_database_privilege(oid, 'CONNECT') ORDER BY 1 LIMIT 20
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
    is_catching_up: bool = False

    @property
    def is_delayed(self) -> bool:
        return (self.unapplied_s or 0) >= DELAYED_S


class AttachedPostgres(PostgresServers, AttachedCluster):
    """An existing deployment; a run changes k there only if it can also restore it."""

    place = "the schema quorumeter"
    restore_condition = (
        "unless you have set k with ALTER SYSTEM since. The reload activates all pending edits"
    )
    opening = SHORT_WAITS
    silence_limit_s = apply_timeout_s = SILENCE_LIMIT_S
    _has_local_commits = _awaits_reload = False

    @cached_property
    def leader_url(self) -> str:
        """The URL of the primary alone. It stays the same until the cleanup."""
        urls = server_urls(self.location.url)
        return urls[0] if len(urls) == 1 else self._find_primary(urls)

    @cached_property
    def follower_urls(self) -> Mapping[str, str]:
        """The servers of ``--follower``, which may include the primary."""
        return {
            url: url
            for address in self.location.follower_urls
            for url in server_urls(address, of_standbys=True)
            if host_and_port(url) != host_and_port(self.leader_url)
        }

    def server_at(self, url: str) -> Server:
        return server_from(self._ask(url, f"SELECT {IDENTITY}")[0])

    def _find_primary(self, urls: Sequence[str]) -> str:
        """Ask all servers, since libpq would take the first primary and miss a second one."""
        primaries: dict[str, Server] = {}
        problems: dict[str, ClusterError] = {}

        def ask(url: str) -> None:
            try:
                server = self.server_at(url)
            except ClusterError as problem:
                problems[url] = problem
                return
            finally:
                self._forget(url)
            if server.role is Role.FOLLOWER:
                problems[url] = RefusedError(f"{url} is a standby.")
            else:
                primaries[url] = server

        with ThreadPoolExecutor(min(len(urls), PARALLEL_CONNECTIONS)) as pool:
            list(pool.map(ask, urls))
        if not all(is_same_process(*pair) for pair in pairwise(primaries.values())):
            raise ClusterError(
                f"The address has more than one primary: {series(sorted(primaries))}. List only "
                "the servers of one cluster, or name the primary alone."
            )
        if not primaries:
            reasons = (str(problems[url]).partition("\n")[0] for url in urls)
            has_answered = all(isinstance(problem, RefusedError) for problem in problems.values())
            raise (RefusedError if has_answered else ClusterError)(
                "Cannot find a primary among the hosts of the address. Add the primary's host, or "
                "resolve the problem with it:\n" + "\n".join(f"- {reason}" for reason in reasons)
            )
        return min(primaries)

    def has_place(self) -> bool:
        return bool(self._ask(self.leader_url, "SELECT to_regnamespace('quorumeter')")[0][0])

    def make_place(self) -> None:
        # In one transaction, so that the schema never exists without its record.
        comments = [record.comment(self.record.text)] if self.record else []
        self.create_table(self.follower_urls, *comments)

    def examine(self) -> None:
        self.refuse(NOT_WRITABLE)
        self._refuse_wait_for_excluded()
        self.refuse_for(safety.why_unsafe(lambda sql: self._ask(self.leader_url, sql)[0], TABLE))
        if self.context.planned_quorums and self.setting():
            self._refuse_pending_edits()

    def _refuse_wait_for_excluded(self) -> None:
        """`quorum` limits k to the counted standbys, so the results would show too low a k."""
        state = self.replication()
        listed = sum(standby.sync_state != "async" for standby in state.standbys)
        awaited = min(state.k, listed) if state.waits else 0
        if awaited > len(self._counted_standbys()) and self.is_quorum_fixed():
            self.refuse_for(
                f"at its k={state.k}, commits also wait for an excluded standby, and the run "
                f"cannot change k because {self.why_fixed()}. Name at least {awaited} of the "
                "standbys with --replica"
            )

    def caveats(self) -> list[str]:
        sentences = []
        planned, is_edited = self.context.planned_quorums, bool(self.setting())
        if self.has_private_k0() and (0 in planned or not planned):
            sentences.append("For k=0, only the run's own sessions use synchronous_commit = local.")
        if not is_edited and not self.location.quorum_command:
            sentences.append("The run changes no setting of the server.")
        if self.only_quorums():
            sentences.append("It measures your list of standbys as it is.")
            sentences.append(
                f"It cannot change that list because {self.why_fixed()}. {self.how_to_vary()}"
            )
        if is_edited:
            sentences.append(COPIES)
        return [sentence.rstrip() for sentence in sentences]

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
        schema = "" if self._ask_leader(HAS_OTHER_RELATIONS) else "DROP SCHEMA quorumeter"
        try:
            self._ask(self.leader_url, f"DROP TABLE IF EXISTS {TABLE}; {schema}")
        except ClusterError as problem:
            holders = self._ask(self.leader_url, LOCK_HOLDERS)
            if not holders:
                raise
            named = ", ".join(f"{name or 'a session'} (pid {pid})" for name, pid in holders)
            raise ClusterError(f"{TABLE} is still in use by {named}") from problem

    def ack(self) -> str:
        """From ``synchronous_commit`` as this user's sessions have it."""
        level = self.replication().synchronous_commit
        kinds = {value: kind for kind, value in SYNCHRONOUS_COMMIT.items()}
        return kinds.get(level, f"synchronous_commit={level}")

    def quorum(self) -> Quorum:
        """How many standbys this user's commits wait for, and how many are connected."""
        self.refuse(NOT_READABLE | SETTINGS_HIDDEN)
        self._refuse_hidden_wal()
        if self.location.quorum_command and (reason := self._first_true(NOT_WAITING)):
            self.refuse_for(f"{reason}, so no k would take effect. Set it to on")
        standbys = len(self._counted_standbys())
        setting = self.quorum_setting()
        k = min(setting.k, standbys) if setting else 0
        return Quorum(k, standbys, is_fixed=self.is_quorum_fixed())

    def _refuse_hidden_wal(self) -> None:
        try:
            self._ask_leader(WAL_POSITIONS)
        except RefusedError as problem:
            self.refuse_for(
                "it does not report its position in the WAL, as on Amazon Aurora. Use `quorumeter "
                f"drill` to measure its failovers. The error was: {str(problem).rstrip('.')}"
            )

    def configured_quorum(self) -> int:
        self.refuse(NOT_READABLE)  # after a failover, this server's setting means nothing
        return quorum_of(self._value()[0])

    def replication(self) -> State:
        """The settings of this user's sessions, and who receives the WAL."""
        ((names, level, cluster_name, conninfo),) = self._ask(self.leader_url, SETTINGS)
        own_name = _application_name(conninfo or "") or cluster_name
        standbys, other_receivers = [], []
        for receiver in self.receivers():
            delay_s = float(receiver.unapplied_s or 0) if receiver.is_delayed else None
            state = StandbyState(
                name=receiver.name,
                sync_state=receiver.sync_state,
                apply_delay_s=delay_s,
                is_catching_up=receiver.is_catching_up,
            )
            if receiver.is_standby:
                standbys.append(state)
            else:
                other_receivers.append(state)
        return State(
            synchronous_standby_names=names,
            synchronous_commit=level,
            own_name=own_name,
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
        return state.quorum_setting if state.waits and not self._has_local_commits else None

    def round_trip_ms(self) -> float | None:
        rows = self._ask(self.leader_url, ROUND_TRIPS)
        lags_ms = [lag_ms for lag_ms, _ in rows]
        k = quorum_of(rows[0][1]) if rows and not self._has_local_commits else 0
        return lags_ms[k - 1] if 0 < k <= len(lags_ms) and None not in lags_ms else None

    def receivers(self) -> list[Receiver]:
        return [Receiver(*row) for row in self._ask(self.leader_url, RECEIVERS)]

    def replicas(self) -> list[Replica]:
        return [Replica(standby.name, self._why_unfit(standby)) for standby in self._standbys()]

    def _why_unfit(self, standby: Receiver) -> str:
        if standby.is_delayed:
            return f"it applies WAL {standby.unapplied_s:.0f} s late"
        if standby.sync_state == "async" and self._first_true(ON_SERVICE) and self._value()[0]:
            return "it is a read replica"
        return ""

    def absent_followers(self) -> Mapping[str, str]:
        return dict.fromkeys(self.replication().missing, ABSENT)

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

    # --- setting k ------------------------------------------------------------------------------

    def may_edit_setting(self) -> bool:
        return not self.location.quorum_command and not self.why_fixed()

    def is_quorum_fixed(self) -> bool:
        return super().is_quorum_fixed() and not self.has_private_k0()

    def only_quorums(self) -> tuple[int, ...]:
        if self.has_private_k0() and self.why_fixed():
            return 0, self.configured_quorum()
        return ()

    def has_private_k0(self) -> bool:
        if not self.context.follows_load_url or self.location.quorum_command:
            return False
        state = self.replication()
        return state.waits and state.k <= len(self.counted())

    @property
    def load_url(self) -> str:
        return with_local_commits(self.leader_url) if self._has_local_commits else self.leader_url

    def set_quorum(self, k: int) -> None:
        super().set_quorum(k)
        if self.location.quorum_command:
            return
        in_force = self._value()[0]
        original = self.record.original if self.record else self.setting()
        wanted = self._value_for(k, original[SETTING]) if original else in_force
        is_local = (
            self.context.follows_load_url
            and k == 0 < quorum_of(wanted)
            and not self._first_true(NOT_WAITING)
        )
        if not is_local and k != quorum_of(wanted) and not self.is_quorum_fixed():
            raise ClusterError(
                f"Cannot set k={k}, because {self.why_fixed() or 'it was not planned'}."
            )
        if wanted != in_force:
            self._refuse_pending_edits()
            with self.changing({SETTING: wanted}):
                if wanted == original[SETTING]:
                    self.restore(original)
                else:
                    self.apply_quorum(wanted)
        self._has_local_commits = is_local

    def _value_for(self, k: int, owners: str) -> str:
        """Keep the owner's value if possible. If other k are compared, all get the same list.

        The owner's list is replaced for any k but 0 and the current one, for a load that does not
        use `load_url`, with ``--replica`` or ``--set``, and if it matches a receiver that does not
        count.
        """
        if self.context.follows_load_url:
            is_customized = bool(self.spec.settings or self.location.replica_names)
            listed = [r.name for r in self.receivers() if is_listed(r.name, owners)]
            is_usable = k == quorum_of(owners) <= len(listed) and {*listed} <= {*self.counted()}
            is_alone = set(self.context.planned_quorums) <= {0, k}
            if k == 0 or (is_usable and is_alone and not is_customized):
                return owners
        method = self.spec.settings.get("synchronous_standbys", "ANY")
        return standby_names(method, k, [*self.counted(), MARK])

    def setting(self) -> Mapping[str, str]:
        """``synchronous_standby_names``, the file that sets it, and the connected receivers."""
        value, file = self._value()
        if not self.record and (stored := self.stored_record()) and SETTING in stored.changed:
            value = stored.original[SETTING]  # the run will first restore that
        planned = self.context.planned_quorums
        is_needed = not planned or any(self._value_for(k, value) != value for k in planned)
        if not is_needed or not self.may_edit_setting():
            return {}
        receivers = ", ".join(quoted_name(receiver.name) for receiver in self.receivers())
        return {SETTING: value, "file": file, "receivers": receivers}

    def in_force(self) -> Mapping[str, str]:
        value = self._value()[0]
        # A manager exchanges the standbys in its list by itself.
        return {"k": str(quorum_of(value))} if self._is_managed else {SETTING: value}

    @cached_property
    def _is_managed(self) -> bool:
        return bool(self.revealed().manager and self.why_fixed())

    def _refuse_pending_edits(self) -> None:
        edits = pending.pending_edits(self._ask_leader)
        if SETTING in edits and not self.record and self.stored_record():
            edits.remove(SETTING)  # the cleanup after that run decides whose edit it is
        if edits:
            raise ClusterError(
                f"Cannot change k on {self.leader_url}, because an edit of {series(edits)} awaits "
                "a reload. Undo that edit, or activate it with SELECT pg_reload_conf()."
            )

    # --- restoring k ----------------------------------------------------------------------------

    def leftover(self) -> Leftover | None:
        """Change not even the session: a drill's address may lead through a transparent pooler."""
        reader = self.apart()
        reader.opening = ""
        try:
            return AttachedCluster.leftover(reader)
        finally:
            reader.disconnect()

    def record_store(self) -> record.SchemaComment:
        url, apart = self.leader_url, self.apart()
        ask_apart = partial(apart._ask, url)  # noqa: SLF001 - of this class
        return record.SchemaComment(self._ask_leader, ask_apart, apart.disconnect, _address(url))

    def reconnect(self) -> None:
        self.disconnect()
        if len(urls := self._known_urls()) == 1:
            return
        with suppress(ClusterError):
            if self.server_at(self.leader_url).role is Role.LEADER:
                return
        with suppress(ClusterError):  # k can be restored on a standby too
            self.leader_url = self._find_primary(urls)

    def promoted_with_place(self) -> list[str]:
        def is_promoted(url: str) -> bool:
            with suppress(ClusterError):
                return bool(self._ask(url, IS_PRIMARY_WITH_SCHEMA)[0][0])
            return False

        urls = self._known_urls()
        with ThreadPoolExecutor(PARALLEL_CONNECTIONS) as pool:  # several may be silent
            answers = zip(urls, pool.map(is_promoted, urls), strict=True)
            return [url for url, is_one in answers if is_one]

    def _known_urls(self) -> list[str]:
        """A record's address is never used, because that server would receive the password."""
        urls = [self.leader_url, *self.follower_urls]
        urls += server_urls(self.location.url, of_standbys=True)
        return [*{_address(url): url for url in urls}.values()]

    def restore(self, setting: Mapping[str, str]) -> None:
        stored = self.record or Record(run="", original=dict(setting))
        if stored.changed:
            try:
                restoring.restore(partial(self._ask, self._changed_server(stored)), stored)
            except restoring.ReloadWithheldError:
                self._awaits_reload = True
                raise

    def cleanup_steps(self, setting: Mapping[str, str]) -> list[Callable[[], None]]:
        return [*super().cleanup_steps(setting), partial(self._warn_of_copies, setting)]

    def _warn_of_copies(self, setting: Mapping[str, str]) -> None:
        if "receivers" in setting:
            known = Counter(listed_names(setting["receivers"]))
            if new := Counter(receiver.name for receiver in self.receivers()) - known:
                self.context.say(f"New since the run began: {series(sorted(new))}. {COPIES}")

    def _changed_server(self, stored: Record) -> str:
        """The setting is not replicated, so after a failover only the former primary has it."""
        if stored.server_id in {"", self._ask_leader(record.TIMELINE)[0][0]}:
            return self.leader_url
        for url in self._known_urls():
            with suppress(ClusterError):
                value, _ = restoring.value_in_force(partial(self._ask, url))
                is_demoted = (
                    _address(url) == stored.server and self.server_at(url).role is Role.FOLLOWER
                )
                if is_demoted or restoring.is_marked(value):
                    return url
        raise self.former_leader_error(stored)

    def unrecorded_change(self) -> str:
        if change := super().unrecorded_change():
            return change
        with ThreadPoolExecutor(PARALLEL_CONNECTIONS) as pool:  # several may be silent
            if changes := [*filter(None, pool.map(self._change_on_standby, self.follower_urls))]:
                return " ".join(changes)
        value, file = self._value()
        if not restoring.could_be_ours(value, file):
            return ""
        found = (
            f"{self.leader_url} has {SETTING} = {literal(value)}, which a Quorumeter run has set"
        )
        for (database,) in self._ask_leader(OTHER_DATABASES):
            url = with_parameters(self.leader_url, dbname=database)
            with suppress(ClusterError):
                stored = Record.parse(self._ask(url, record.READ)[0][0])
                self._forget(url)
                if stored and stored.is_ours(SETTING, value):
                    return (
                        f"{found} ({stored.origin}). If that run has ended, start a sweep on "
                        f"{url}, which has its record, or run there:{self.steps(stored)}"
                    )
        if restoring.is_marked(value) and MARK not in (r.name for r in self.receivers()):
            return (
                f"{found}. Its record is missing, so the original value is unknown. If that run "
                "has ended, set or reset the value with ALTER SYSTEM, and reload."
            )
        return ""

    def _change_on_standby(self, url: str) -> str:
        with suppress(ClusterError):
            value, _ = restoring.value_in_force(partial(self._ask, url))
            if restoring.is_marked(value):
                return (
                    f"The standby {url} has {SETTING} = {literal(value)}, which a Quorumeter run "
                    "has set. It applies after a promotion. Set the value that you want there "
                    "with ALTER SYSTEM, and reload."
                )
        return ""

    def left_to_restore(self, stored: Record) -> dict[str, str]:
        setting = super().left_to_restore(stored)
        if SETTING not in setting:
            return {}
        return {"reload": "only"} if self._awaits_reload else setting

    def by_hand(self, setting: Mapping[str, str]) -> str:
        statements = []
        if SETTING in setting:
            statements.append(restoring.statement_to_restore(setting))
        if setting:
            statements.append("SELECT pg_reload_conf()")
        statements += restoring.statements_to_drop(TABLE, "DROP SCHEMA IF EXISTS quorumeter")
        return "\n".join(f"{statement};" for statement in statements)

    # --- reading the server ---------------------------------------------------------------------

    def _ask_leader(self, query: str) -> list[tuple[Any, ...]]:
        return self._ask(self.leader_url, query)

    def positions(self) -> Positions:
        """Bytes of the log that the primary has synced, and that each standby has applied."""
        leader = int(self._ask(self.leader_url, CURRENT_POSITION)[0][0])
        standbys = self._counted_standbys() if self.is_in_run else self._standbys()
        followers = [
            FollowerPosition(standby.name, self._position_of(standby)) for standby in standbys
        ]
        return Positions(leader, tuple(followers))

    def _position_of(self, standby: Receiver) -> int | None:
        # --replica can choose a standby that applies the log hours later by design.
        if self.location.replica_names and not self.location.follower_urls:
            return standby.flushed
        return applied_position(standby.replayed, standby.flushed)

    def _counted_standbys(self) -> list[Receiver]:
        counted = self.counted()
        return [standby for standby in self._standbys() if standby.name in counted]

    def _standbys(self) -> list[Receiver]:
        return [receiver for receiver in self.receivers() if receiver.is_standby]

    def _value(self) -> tuple[str, str]:
        return restoring.value_in_force(self._ask_leader)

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


def _application_name(conninfo: str) -> str:
    import psycopg  # noqa: PLC0415 - slow to import

    try:
        return str(psycopg.conninfo.conninfo_to_dict(conninfo).get("application_name", ""))
    except psycopg.ProgrammingError:  # a primary does not use it, so it may be invalid
        return ""


def _address(url: str) -> str:
    return ":".join(host_and_port(url))
