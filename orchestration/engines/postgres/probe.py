"""The probe of PostgreSQL. Each statement is one simple query, so that poolers can route it.

The probe changes no setting of its sessions. If the default isolation level makes a statement fail,
as ``serializable`` does on a standby, that statement and later ones use ``READ COMMITTED``.

If the URL lists several hosts, writes go to the first that is not read-only. A reader follows
``target_session_attrs``, ``load_balance_hosts`` and their JDBC equivalents.
"""

import random
import re
import selectors
import time
from collections import defaultdict, deque
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

import psycopg
from psycopg.conninfo import conninfo_attempts, conninfo_to_dict, make_conninfo
from psycopg.pq import ExecStatus

from orchestration.engines.interface.address import join_host
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.probe import (
    CONNECT_TIMEOUT_S,
    RESPONSE_TIMEOUT_S,
    TABLE_PREFIX,
    MissingTableError,
    Probe,
    ProbeError,
    Replication,
    ServerInfo,
    Session,
    Symptom,
    first_session,
)
from orchestration.engines.postgres import POSTGRES, safety
from orchestration.engines.postgres.address import (
    effective_parameters,
    parse,
    server_urls,
    with_environment,
)
from orchestration.engines.postgres.connection import READ_COMMITTED, open_session
from orchestration.engines.postgres.restoring import statements_to_drop
from orchestration.engines.postgres.revealed import reveal
from orchestration.engines.postgres.server import POOLED_IDENTITY, server_from
from orchestration.engines.postgres.syntax import literal
from orchestration.load.connections.postgres import GOING_AWAY, is_canceled_wait

# Pgpool-II would otherwise send a writer's SELECT to a standby.
_TO_PRIMARY: Final = "/*NO LOAD BALANCE*/ "
# Only a warning shows that a commit's wait was canceled. The setting ends with the transaction, but
# after that wait, so a pooler cannot pass it on.
_SHOW_WARNINGS: Final = "set_config('client_min_messages', 'warning', true)"
_SETTINGS: Final = ("server_version", "synchronous_commit", "synchronous_standby_names")
# current_schema() skips the schemas that are missing, or that the user may not use.
_MAY_CREATE: Final = """
SELECT has_schema_privilege(current_schema(), 'CREATE'), quote_ident(current_user),
  current_setting('search_path')
"""
_SCHEMA_IN_PATH: Final = re.compile(r'(?:"[^"]*")+|[^\s,]+')
# The server splits the options of a login at spaces that have no backslash.
_OPTION: Final = re.compile(r"(?:-c\s*|--)([\w.-]+)=((?:\\.|\S)*)|(?:\\.|\S)+")
# PgBouncer keeps the connection of a waiting query even after its client has left, and would soon
# have none for the application. A few waiting queries suffice to notice when it has a server again.
_MAX_UNANSWERED: Final = 8
_ASK_AGAIN_S: Final = 1.0
_UNDEFINED_TABLE: Final = "42P01"
_READ_ONLY_TRANSACTION: Final = "25006"
# How a standby rejects a serializable transaction, and a serialization failure.
_OF_ISOLATION: Final = frozenset({"0A000", "40001"})
# libpq gives a failed login no SQLSTATE, and PgBouncer gives all its errors the same one.
_SYMPTOMS: Final = {
    r"timeout|timed out": Symptom.TIMED_OUT,
    r"refused|reset by|closed the conn|EOF detected|No route|unreachable|No such file"
    r"|the database system is|terminating conn|login has been failing": Symptom.REFUSED,
}
_PREAMBLE: Final = re.compile(
    r"^(connection (failed|is bad): |consuming input failed: )?"
    r"(connection to server .*? failed: )?(FATAL: +)?"
)


class PostgresSession:
    """``asked_s`` has the times of the latest first queries at this address without a response."""

    def __init__(
        self,
        parameters: dict[str, Any],
        secret: str,
        table: str,
        asked_s: deque[float],
        *,
        for_writes: bool,
        accepts_read_only: bool,
        may_have_consumers: bool,
    ) -> None:
        self._may_have_consumers = may_have_consumers
        host = parameters.get("host") or parameters.get("hostaddr") or "default socket"
        self._table, self._address = table, join_host(host, parameters.get("port"))
        self._canceled_waits, self._prefix = 0, _TO_PRIMARY if for_writes else ""
        self._isolation = ""
        self._options = parameters.get("options", "")
        try:
            self._client = open_session(make_conninfo(**parameters), secret)
        except (psycopg.Error, OSError, UnicodeError) as error:
            raise self._failure(error, is_definite=True) from error
        self._client.add_notice_handler(self._note)
        try:
            *identity, read_only, self.schema = self._identify(
                asked_s, parameters["connect_timeout"]
            )
        except ProbeError:
            self.close()
            raise
        self.identity = server_from(identity)
        if read_only == "on" and not accepts_read_only:
            self.close()
            raise self._failure("the server is read-only", Symptom.READ_ONLY, is_definite=True)

    def _identify(self, asked_s: deque[float], timeout_s: int) -> list[str]:
        """A pooler accepts the login, and lets this first query wait until it has a server."""
        now_s = time.monotonic()
        earlier_s = list(asked_s)
        if len(earlier_s) == _MAX_UNANSWERED and now_s - earlier_s[-1] < _ASK_AGAIN_S:
            raise self._failure("logins succeed, but queries get no response", Symptom.TIMED_OUT)
        asked_s.append(now_s)
        query = (
            f"SELECT {POOLED_IDENTITY}, current_setting('transaction_read_only'), "
            "quote_ident(current_schema())"
        )
        try:
            row = self._query(query, timeout_s)
        except ProbeError as error:
            if error.symptom is not Symptom.TIMED_OUT:
                asked_s.clear()
            raise
        asked_s.clear()
        return row

    def describe(self) -> ServerInfo:
        settings = ", ".join(f"current_setting('{name}')" for name in _SETTINGS)
        version, level, standbys, database, schema = self._query(
            f"SELECT {settings}, current_database(), current_schema()"
        )
        durability = f"synchronous_commit = {level}, synchronous_standby_names = '{standbys}'"
        waits = bool(standbys) and level not in {"off", "local"}
        revealed = reveal(self._query, standbys, level)
        replication = None if POSTGRES.hidden_quorum(revealed) else self._replication(waits=waits)
        return ServerInfo(
            POSTGRES.name,
            f"PostgreSQL {version.split()[0]}",
            durability,
            database,
            caveat=f"The drill uses the schema {schema}.",
            replication=replication,
            revealed=revealed,
            ignored_selection=self._ignored_selection(),
        )

    def _ignored_selection(self) -> str:
        """PgBouncer drops the options of a login if ignore_startup_parameters names them."""
        requested = _settings_in(self._options)
        path, user = self._query("SELECT current_setting('search_path'), current_user")
        if _schemas_in(requested.get("search_path", path)) != _schemas_in(path):
            name, actual = "search_path", path
        elif requested.get("role", "none") not in {"none", user}:
            name, actual = "role", user
        else:
            return ""
        return (
            f"it sets {name} to {requested[name]}, but the server uses {actual}. A pooler may have "
            f"dropped the setting. Give the drill its own user, and set {name} for that user with "
            "`ALTER ROLE`"
        )

    def _replication(self, *, waits: bool) -> Replication | None:
        # A managed service may replicate without a visible standby, or deny access to this view.
        with suppress(ProbeError):
            (senders,) = self._query(
                "SELECT count(*) FROM pg_stat_replication WHERE NOT pg_is_in_recovery()"
            )
            if int(senders):
                return "synchronous" if waits else "asynchronous"
        return None

    def why_unsafe(self, _planned_bytes: int, /) -> str:
        self._check_privilege()
        return safety.why_unsafe(self._query, self._table)

    def create(self) -> None:
        self._check_privilege()
        # After a cutover, this can be another server, with publications of its own.
        if self._may_have_consumers and (reason := safety.why_consumed(self._query, self._table)):
            raise ProbeError(Symptom.ERROR, reason, is_definite=True)
        self._query(f"CREATE TABLE IF NOT EXISTS {self._table} (n bigint PRIMARY KEY)")

    def _check_privilege(self) -> None:
        may_create, user, search_path = self._query(_MAY_CREATE)
        if may_create != "t":
            statement = self._statement_to_allow(user, search_path)
            detail = (
                f"the user cannot create tables. Run `{statement}`, or start its search_path with "
                "a schema in which it can"
            )
            raise ProbeError(Symptom.ERROR, detail, is_definite=True)

    def _statement_to_allow(self, user: str, search_path: str) -> str:
        """Return what lets the user create tables in the first schema that its path names."""
        named = (name for name in _SCHEMA_IN_PATH.findall(search_path) if "$user" not in name)
        schema = self.schema or next((name for name in named if name.strip('"')), "public")
        (found,) = self._query(f"SELECT to_regnamespace({literal(schema)})")
        if found:
            return f"GRANT USAGE, CREATE ON SCHEMA {schema} TO {user}"
        return f"CREATE SCHEMA {schema} AUTHORIZATION {user}"

    def write(self, number: int) -> None:
        canceled_waits = self._canceled_waits
        # A pooler can send each transaction of one connection to another server.
        *identity, _ = self._query(
            f"INSERT INTO {self._table} VALUES ({number}) "  # noqa: S608 - our own name
            "ON CONFLICT (n) DO UPDATE SET n = excluded.n "
            f"RETURNING {POOLED_IDENTITY}, {_SHOW_WARNINGS}"
        )
        self.identity = server_from(identity)
        if self._canceled_waits > canceled_waits:
            raise self._failure("the wait for synchronous standbys was canceled", Symptom.TIMED_OUT)

    def read(self, first: int, end: int) -> Collection[int]:
        query = f"SELECT string_agg(n::text, ' ') FROM {self._table}"  # noqa: S608 - as above
        (numbers,) = self._query(f"{query} WHERE n >= {first} AND n < {end}")
        return set(map(int, numbers.split()))

    def drill_tables(self) -> Collection[str]:
        (names,) = self._query(
            "SELECT string_agg(relname::text, ' ') FROM pg_class "  # noqa: S608 - a constant
            f"WHERE relname ~ '^{TABLE_PREFIX}' AND relkind = 'r' AND pg_table_is_visible(oid)"
        )
        return names.split()

    def drop(self) -> None:
        self._query(f"DROP TABLE IF EXISTS {self._table}")

    def close(self) -> None:
        self._client.close()

    def _note(self, notice: psycopg.errors.Diagnostic) -> None:
        self._canceled_waits += is_canceled_wait(notice)

    def _query(self, statement: str, timeout_s: float = RESPONSE_TIMEOUT_S) -> list[str]:
        """Return the first row as text. psycopg's own `execute` has no timeout."""
        connection, row = self._client.pgconn, []
        deadline_s = time.monotonic() + timeout_s
        reported: psycopg.Error | None = None
        try:
            with selectors.DefaultSelector() as selector:
                selector.register(connection.socket, selectors.EVENT_READ)
                connection.send_query((self._prefix + self._isolation + statement).encode())
                while True:
                    if connection.is_busy():
                        if not selector.select(deadline_s - time.monotonic()):
                            detail = f"no response within {timeout_s:g} s"
                            raise self._failure(detail, Symptom.TIMED_OUT)
                        connection.consume_input()
                    elif (result := connection.get_result()) is None:
                        break
                    elif result.status == ExecStatus.FATAL_ERROR:
                        reported = reported or psycopg.errors.error_from_result(result)
                    elif result.ntuples:
                        row = [result.get_value(0, column) for column in range(result.nfields)]
        except (psycopg.Error, OSError) as error:
            # A server or a pooler that ends a session first says why.
            raise self._failure(reported or error, fallback=Symptom.REFUSED) from error
        if reported is not None:
            if reported.sqlstate in _OF_ISOLATION and not self._isolation:
                # Not sooner, because Pgpool-II sends a query with two statements to the primary.
                self._isolation = READ_COMMITTED
                return self._query(statement, timeout_s)
            raise self._statement_failure(reported)
        return [(value or b"").decode(errors="replace") for value in row]

    def _statement_failure(self, error: psycopg.Error) -> ProbeError:
        if error.sqlstate == _UNDEFINED_TABLE:
            return MissingTableError(f"{self._address}: {error.diag.message_primary}")
        if self._client.closed or not error.sqlstate or error.sqlstate.startswith(GOING_AWAY):
            return self._failure(error, Symptom.REFUSED)
        is_read_only = error.sqlstate == _READ_ONLY_TRANSACTION
        symptom = Symptom.READ_ONLY if is_read_only else Symptom.ERROR
        return self._failure(error, symptom, is_definite=True)

    def _failure(
        self, cause: object, fallback: Symptom = Symptom.ERROR, *, is_definite: bool = False
    ) -> ProbeError:
        """Return an error whose symptom follows from the cause's words, or else is `fallback`."""
        # The other lines have hints and the statement.
        text = _PREAMBLE.sub("", str(cause).partition("\n")[0])
        symptoms = (symptom for words, symptom in _SYMPTOMS.items() if re.search(words, text))
        detail = f"{self._address}: {text}"
        return ProbeError(next(symptoms, fallback), detail, is_definite=is_definite)


def _settings_in(options: str) -> dict[str, str]:
    return {
        name.lower().replace("-", "_"): re.sub(r"\\(.)", r"\1", value)
        for name, value in _OPTION.findall(options)
        if name
    }


def _schemas_in(search_path: str) -> list[str]:
    """A pooler that passes the setting on can quote it differently."""
    names = _SCHEMA_IN_PATH.findall(search_path)
    return [name[1:-1] if name.startswith('"') else name.lower() for name in names]


def _removal_of(table: str) -> str:
    return "; ".join(statements_to_drop(table)) + ";"


class PostgresProbe(Probe):
    bytes_per_write = 60

    def __init__(self, url: str, secret: str, table: str) -> None:
        super().__init__(url, secret, table)
        self.place = f"the table {table} in database {conninfo_to_dict(url).get('dbname')}"
        self.by_hand = _removal_of(table)
        self._asked_s = defaultdict[str, deque[float]](partial(deque, maxlen=_MAX_UNANSWERED))
        # The session tests for itself whether a server is read-only. libpq would trust what a
        # pooler remembers from before the failover.
        self._servers = [
            conninfo_to_dict(server, target_session_attrs="any") for server in server_urls(url)
        ]
        effective = effective_parameters(url)
        timeout_s = effective.get("connect_timeout", "")
        self.host_timeout_s = int(timeout_s) if timeout_s.isdecimal() else 0
        self.skips_read_only = effective.get("target_session_attrs") in {"read-write", "primary"}
        self._is_balanced = effective.get("load_balance_hosts") == "random"

    @staticmethod
    def parse_address(engine: Engine, address: str, option: str) -> str:  # noqa: ARG004 - inherited
        return with_environment(parse(address, option, keeps_routing=True), option)

    def connect(self, *, for_writes: bool, is_measured: bool = False) -> Session:
        # A reader's target_session_attrs decides among its hosts, so they stay together.
        servers = self._servers if for_writes else [conninfo_to_dict(self.url)]
        if self._is_balanced:
            servers = random.sample(servers, len(servers))
        return self._first_of(servers, for_writes=for_writes, is_measured=is_measured)

    def logins_per_host(self) -> Sequence[Callable[[], Session]]:
        log_in = partial(self._first_of, for_writes=True, is_measured=False)
        return [partial(log_in, [server]) for server in self._servers if self._servers[1:]]

    def _first_of(
        self, servers: Sequence[dict[str, Any]], *, for_writes: bool, is_measured: bool
    ) -> Session:
        log_in = partial(self._log_in, for_writes=for_writes, is_measured=is_measured)
        session = first_session((partial(log_in, server) for server in servers), self.skipped)
        # An administrator's search_path may lack the schema. The name also goes into a literal.
        if for_writes and session.schema and "'" not in session.schema:
            self.by_hand = _removal_of(f"{session.schema}.{self.table}")
        return session

    def connect_as_application(self) -> Session:
        return self.connect(for_writes=True, is_measured=True)

    def _log_in(
        self, parameters: dict[str, Any], *, for_writes: bool, is_measured: bool
    ) -> PostgresSession:
        """Resolve the names, and try each of their addresses."""
        try:
            attempts = conninfo_attempts(parameters)
        except (psycopg.Error, UnicodeError) as error:
            raise ProbeError(Symptom.ERROR, error, is_definite=True) from error
        is_list = len(self._servers) > 1 or len(attempts) > 1
        # Logins overlap, so with one host a longer timeout would only let more of them pile up.
        timeout = {"connect_timeout": CONNECT_TIMEOUT_S}
        if is_list and self.host_timeout_s:
            timeout = {"connect_timeout": self.host_timeout_s}
        accepts_read_only = not for_writes or (
            is_measured and not (is_list or self.skips_read_only)
        )
        session = partial(
            PostgresSession,
            for_writes=for_writes,
            accepts_read_only=accepts_read_only,
            may_have_consumers=self.may_have_consumers,
        )
        return first_session(
            (
                partial(
                    session, attempt | timeout, self.secret, self.table, self._asked_s[str(attempt)]
                )
                for attempt in attempts
            ),
            self.skipped,
        )


PROBE = PostgresProbe
