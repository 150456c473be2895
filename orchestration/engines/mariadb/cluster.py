"""MariaDB: a local cluster, or an existing one. `mysql` overrides what differs in MySQL."""

from __future__ import annotations

import math
import re
import secrets
import shutil
import weakref
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import TYPE_CHECKING, Any, ClassVar
from urllib.parse import unquote, urlsplit

from orchestration.engines.base.attached import AttachedServers
from orchestration.engines.base.connections import close_all
from orchestration.engines.base.local import LocalServers, check_rule, choose, promoted
from orchestration.engines.base.programs import give
from orchestration.engines.engine import Engine
from orchestration.engines.mariadb import MARIADB
from orchestration.engines.mariadb import runbook as semisync
from orchestration.engines.mysql import MYSQL
from orchestration.engines.polling import wait_until
from orchestration.engines.protocol import Cluster
from orchestration.engines.status import FollowerPosition, Positions, Quorum, Written
from orchestration.errors import ClusterError, RefusedError
from orchestration.installation import command_to_install
from orchestration.system.network import HOST

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from pathlib import Path

    import psutil
    import pymysql

    from orchestration.engines.context import ClusterContext
    from orchestration.engines.engine import Engine
    from orchestration.engines.spec import ClusterSpec
    from orchestration.engines.status import Promotion


# --------------------------------------------------------------------------------------------------
# Queries for local and attached MariaDB.
#
# A commit waits for one replica, or for none. If no replica acknowledges in time, the primary stops
# waiting, and clients get no error: only a status variable counts the unacknowledged commits.

USER = "quorumeter"
DEFAULT_PORT = 3306
SETTING = "rpl_semi_sync_master_enabled"
CONNECT_TIMEOUT_S = 5
# Shorter than the timeout of the client: a statement that it has given up must not run later.
SHORT_LOCK_WAITS = "SET lock_wait_timeout = 3"
# The numbers of errors that come from the client library, not from the server.
CLIENT_ERRORS = range(2_000, 3_000)
TABLE = "quorumeter.kv"
CREATE = f"""
CREATE TABLE IF NOT EXISTS {TABLE} (name VARBINARY(1024) PRIMARY KEY, value LONGTEXT NOT NULL)
CHARACTER SET utf8mb4
"""
WRITES = ("Com_insert", "Com_delete")
SEMI_SYNC = re.compile("Rpl_semi_sync_(?:master|source)_(.*)")


class MariadbServers(Cluster):
    """Queries for local and attached MariaDB."""

    secret: str
    engine: Engine

    def __init__(self, engine: Engine, spec: ClusterSpec, context: ClusterContext) -> None:
        super().__init__(engine, spec, context)  # type: ignore[call-arg]  # calls a subclass's other base
        self._connections: dict[str, pymysql.Connection[Any]] = {}
        # Closes connections that were opened before `start` or after `stop`.
        weakref.finalize(self, close_all, self._connections)

    def tell_quorum(self, k: int, replicas: int | None = None) -> None:
        """Set k on the primary, and return once commits wait for k replicas.

        Args:
            k: how many replicas a commit waits for.
            replicas: how many have to be connected; None is all.
        """
        expected = self.quorum().followers if replicas is None else replicas
        for name, value in self._settings_for(k).items():
            self._ask(self.leader_url, f"SET GLOBAL {name} = {value}")

        def holds() -> bool:
            status = self._semi_sync()
            is_on = status["status"] == "ON"
            if is_on == bool(k) and (not k or int(status["clients"]) >= expected):
                return True
            # SET GLOBAL has taken effect. The status may stay OFF until the replicas return.
            return replicas is None and self._lacks_replica()

        problem = f"the {self.engine.leader_noun} is not replicating with k={k} to all its replicas"
        wait_until(holds, problem)

    def _lacks_replica(self) -> bool:
        """Whether a replica is known to be down, so that waiting for it is pointless."""
        return False

    def written(self) -> Written:
        status = self._status("Com_%")
        # No start time: MariaDB reports only its uptime.
        return Written(self.leader_url, sum(int(status[name]) for name in WRITES))

    def unconfirmed(self) -> int:
        """How many commits too few replicas acknowledged since the start."""
        return int(self._semi_sync()["no_tx"])

    def check(self) -> None:
        self._ask(self.leader_url, "SELECT 1")

    def positions(self) -> Positions:
        """The `position` of each server."""
        followers = [FollowerPosition(url, self.position(url)) for url in self.follower_urls]
        return Positions(self.position(self.leader_url) or 0, tuple(followers))

    def position(self, url: str) -> int | None:
        """How far a server has come; None if it does not answer."""
        with suppress(ClusterError):
            return self._applied(url)
        return None

    def contents(self, url: str) -> Mapping[str, str]:
        rows = self._ask(url, f"SELECT name, value FROM {TABLE}")  # noqa: S608 - a name of our own
        return {name.decode(errors="replace"): value for name, value in rows}

    def _applied(self, url: str) -> int:
        """The number of a server's last transaction, from its GTID."""
        return number_of(self._ask(url, "SELECT @@gtid_current_pos")[0][0], self._domain())

    def _domain(self) -> int:
        """The GTID domain of the primary's transactions."""
        return 0

    def _settings_for(self, k: int) -> dict[str, int]:
        """The variables that make commits wait for k replicas, in the order to set them."""
        return {SETTING: k}

    def _replication(self, url: str) -> dict[str, Any]:
        """A server's replication status; empty if it has no primary."""
        return next(iter(self._ask_by_name(url, "SHOW ALL SLAVES STATUS")), {})

    def _show(self, url: str, what: str, older: str) -> dict[str, Any]:
        """The first row of a SHOW statement, in the older words if the server needs them."""
        try:
            rows = self._ask_by_name(url, f"SHOW {what}")
        except ClusterError as problem:
            if problem.__cause__ is None or problem.__cause__.args[:1] != (PARSE_ERROR,):
                raise
            rows = self._ask_by_name(url, f"SHOW {older}")
        return next(iter(rows), {})

    def _semi_sync(self) -> dict[str, str]:
        """The primary's status variables on its waits, by the end of their names: "no_tx"."""
        found = self._status("Rpl_semi_sync_%").items()
        return {name[1]: value for whole, value in found if (name := SEMI_SYNC.match(whole))}

    def _status(self, pattern: str) -> dict[str, str]:
        return dict(self._ask(self.leader_url, "SHOW GLOBAL STATUS LIKE %s", pattern))

    def _ask(self, url: str, query: str, *values: object) -> list[tuple[Any, ...]]:
        """Rows of a query; ClusterError if the server does not answer."""
        return [tuple(row.values()) for row in self._ask_by_name(url, query, *values)]

    def _ask_by_name(self, url: str, query: str, *values: object) -> list[dict[str, Any]]:
        """As `_ask`, but each row maps the names of its columns to values."""
        try:
            import pymysql  # noqa: PLC0415 - an optional dependency
        except ImportError as problem:
            raise ClusterError(self.engine.missing_client()) from problem
        try:
            if url not in self._connections:
                self._connections[url] = pymysql.connect(
                    host=urlsplit(url).hostname,
                    port=urlsplit(url).port or DEFAULT_PORT,
                    user=unquote(urlsplit(url).username or USER),
                    password=self.secret,
                    autocommit=True,
                    charset="utf8mb4",
                    ssl_disabled=True,  # as in the load generator's client
                    connect_timeout=CONNECT_TIMEOUT_S,
                    read_timeout=CONNECT_TIMEOUT_S,
                    init_command=SHORT_LOCK_WAITS,
                )
            with self._connections[url].cursor(pymysql.cursors.DictCursor) as cursor:
                cursor.execute(query, values or None)
                return list(cursor.fetchall())
        except RuntimeError as problem:  # MySQL's login needs a package that pymysql does not bring
            raise ClusterError(
                f"Logging in to {url} requires another Python package. Install it with: "
                f"{command_to_install(MYSQL.library)}"
            ) from problem
        except (pymysql.Error, OSError) as problem:
            self._forget(url)
            number = problem.args[0] if isinstance(problem, pymysql.Error) and problem.args else 0
            if number and number not in CLIENT_ERRORS:
                raise RefusedError(f"{url} reported an error: {problem}") from problem
            raise ClusterError(f"The connection to {url} failed: {problem}") from problem

    def _forget(self, url: str) -> None:
        if connection := self._connections.pop(url, None):
            with suppress(Exception):  # pymysql raises an error if it is closed already
                connection.close()


def number_of(position: str, domain: int = 0) -> int:
    """A domain's last transaction: 42 for domain 0 in "0-1-42,1-1-7"."""
    parts = [one.split("-") for one in position.split(",") if one]
    return next((int(number) for found, _, number in parts if int(found) == domain), 0)


def quoted_account(account: str) -> str:
    """Return an account as SQL requires it: `app-1`@`10.%` for app-1@10.%."""
    user, _, host = account.rpartition("@")
    return "@".join("`" + part.replace("`", "``") + "`" for part in (user, host))


# --------------------------------------------------------------------------------------------------
# MariaDB on this machine: starts the servers, and promotes a replica.

# Only our user may log in, with the password. Each server executes this, so it is not replicated.
ACCOUNTS = """SET sql_log_bin = 0;
DELETE FROM mysql.global_priv WHERE User <> 'mariadb.sys';
FLUSH PRIVILEGES;
CREATE USER {user}@'{host}' IDENTIFIED BY '{secret}';
GRANT ALL ON *.* TO {user}@'{host}' WITH GRANT OPTION;
"""
CHANGE = """CHANGE MASTER TO MASTER_HOST=%s, MASTER_PORT=%s, MASTER_USER=%s, MASTER_PASSWORD=%s,
MASTER_USE_GTID=slave_pos, MASTER_CONNECT_RETRY=1
"""
ACCOUNTS_FILE = "accounts.sql"
# The folder with the empty database.
EMPTY = "empty"


class MariadbCluster(MariadbServers, LocalServers):
    """Servers on this machine; each starts from a copy of one empty database."""

    refuses_root = True
    ask_to_end: ClassVar[Callable[[psutil.Process], None]] = lambda process: (
        process.kill()  # a clean shutdown takes longer, for data that is deleted anyway
    )
    accounts: ClassVar[str] = ACCOUNTS
    replica: ClassVar[str] = "SLAVE"
    """The word for a replica in statements."""
    change: ClassVar[str] = CHANGE
    _tail: int | None = None
    """The position that all replicas have to reach for `is_ready`."""

    def launch(self, ports: Sequence[int]) -> None:
        self._tail = None
        self._make_database()
        accounts = self.home / ACCOUNTS_FILE
        accounts.touch(mode=0o600)
        accounts.write_text(
            self.accounts.format(user=USER, host=HOST, secret=self.secret), encoding="ascii"
        )
        give(accounts, self.account)
        for index, port in enumerate(ports):
            self._copy_empty(index)
            self.spawn(self._command(index, port), f"mysql://{USER}@{HOST}:{port}")

    def _command(self, index: int, port: int) -> list[str | Path]:
        options = {
            "datadir": self.home / str(index),
            # Not shared: a server that starts removes all temporary tables there.
            "tmpdir": self.home / str(index),
            "port": port,
            "bind-address": HOST,
            "socket": self.home / f"{index}.sock",
            "pid-file": self.home / f"{index}.pid",
            "server-id": index + 1,
            "log_bin": "binlog",
            "report-host": HOST,  # so that the primary can tell clients where its replicas are
            "init-file": self.home / ACCOUNTS_FILE,
            "skip-name-resolve": 1,
            "innodb-buffer-pool-size": "64M",
            "max-connections": 300,
            **self._own_options(),
            # `tell_quorum` turns the leader into a source.
            **semisync.parameters(self.policy(0), is_source=False),
        }
        words = [f"--{name}={value}" for name, value in options.items()]
        return [self.program, "--no-defaults", *words]

    def _own_options(self) -> dict[str, object]:
        return {
            "gtid-strict-mode": 1,
            # A replica that stops waits up to 1 s for its primary, which may be frozen.
            "rpl-semi-sync-slave-kill-conn-timeout": 1,
        }

    def rejoin(self, index: int) -> None:
        """Start an empty server in place of one that has ended; `is_ready` has it follow.

        With its own data a former primary could not follow: it may have writes that no other has.
        Its clients have to leave before it gets the table, since it would take their writes.
        """
        url = self.nodes[index].url
        self._forget(url)
        shutil.rmtree(self.home / str(index))
        self._copy_empty(index)
        self.spawn(self._command(index, urlsplit(url).port or 0), url, index=index)
        self._tail = None

    def is_ready(self) -> bool:
        if not self._ask(self.leader_url, "SHOW DATABASES LIKE 'quorumeter'"):
            self._ask(self.leader_url, "CREATE DATABASE quorumeter")
            self._ask(self.leader_url, CREATE)
        for index, node in enumerate(self.nodes):
            is_running = self._children[index].poll() is None
            if is_running and node.url != self.leader_url and not self._replication(node.url):
                self._copy_data(node.url)
                self._follow(index)
        tail, followers = self.positions()
        if self._tail is None:  # kept, since under load replicas never reach the latest position
            self._tail = tail
        return all((position or 0) >= self._tail for _, position in followers) and all(
            self._replication(url)["Slave_IO_Running"] == "Yes" for url in self.follower_urls
        )

    def stop(self) -> None:
        close_all(self._connections)
        super().stop()

    def set_quorum(self, k: int) -> None:
        super().set_quorum(k)
        self.tell_quorum(k)

    def _lacks_replica(self) -> bool:
        # A restarted server replicates only after `is_ready` has given it its data.
        with suppress(ClusterError):
            return self.is_degraded() or not all(map(self._replication, self.follower_urls))
        return True

    def positions(self) -> Positions:
        names = {node.url: node.node_id for node in self.nodes}
        leader, followers = super().positions()
        return Positions(leader, tuple(one._replace(name=names[one.name]) for one in followers))

    def promote(self, rule: str) -> Promotion:
        check_rule(rule, self.engine.promotes)
        quorum, stop = self.quorum(), f"STOP {self.replica}"
        # By "most-applied" all threads stop, and what a replica has only received is lost.
        thread = "" if rule == "most-applied" else "IO_THREAD"
        answering = self._replica_positions(rule)
        choose(rule, answering, quorum, "replica")  # or raise an error
        # A replica that has received more than the new primary could not follow it: so all stop,
        # at the same time, since each waits for a second if the old primary is frozen.
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda url: self._ask(url, f"{stop} {thread}"), answering))
        chosen = choose(rule, positions := self._replica_positions(rule), quorum, "replica")
        wait_until(
            lambda: (self.position(chosen) or 0) >= positions[chosen],
            "the replica has not applied all transactions that it received",
        )
        self._ask(chosen, stop)
        self._ask(chosen, f"RESET {self.replica} ALL")
        self.lead(chosen)
        for index, node in enumerate(self.nodes):
            if node.url in positions.keys() - {chosen}:
                self._ask(node.url, stop)
                self._follow(index)
        # The new primary has its own settings: until k is set there, commits wait for no replica.
        self.tell_quorum(quorum.k, replicas=len(positions) - 1)
        self._tail = None
        return promoted(chosen, positions, quorum)

    def _replica_positions(self, rule: str) -> dict[str, int]:
        """The position of each replica that answers and has a primary, by URL."""
        found = {}
        for url in self.follower_urls:
            with suppress(ClusterError):
                if replication := self._replication(url):
                    is_applied = rule == "most-applied"
                    found[url] = (
                        self._applied(url) if is_applied else self._received(url, replication)
                    )
        return found

    def _received(self, url: str, replication: Mapping[str, Any]) -> int:
        """The position that a replica will have once it has applied all that it has received."""
        del url
        return number_of(replication["Gtid_IO_Pos"])

    def _make_database(self) -> None:
        words = {"datadir": self.home / EMPTY, "auth-root-authentication-method": "normal"}
        self.run(
            self._tool("mariadb-install-db"),
            "--no-defaults",
            *(f"--{name}={value}" for name, value in words.items()),
            "--skip-test-db",
        )

    def _tool(self, name: str) -> Path:
        """Another program of the same installation."""
        found = self.program.with_name(name)
        # Debian has the server in sbin, and its tools in bin.
        return found if found.exists() else self.program.parents[1] / "bin" / name

    def _copy_data(self, url: str) -> None:
        """Copy the primary's data to an empty server, with the position where replication goes on.

        To replicate everything from the first write on would take longer after each failover.
        """
        self._dump_and_load(url, "mariadb-dump", "mariadb", "--master-data", "--gtid")
        # Else, as the next primary, it would take a replica at this position for one that diverged.
        ((position,),) = self._ask(url, "SELECT @@gtid_slave_pos")  # in one statement it hangs
        self._ask(url, "SET GLOBAL gtid_binlog_state = %s", position)

    def _dump_and_load(self, url: str, dump: str, client: str, *options: str) -> None:
        path = self.home / f"{urlsplit(url).port}.sql"
        self.run(
            *self._client(dump, self.leader_url),
            *("--single-transaction", *options, f"--result-file={path}"),
            *("--databases", "quorumeter"),
            MYSQL_PWD=self.secret,
        )
        # The server's own log must have only transactions of the primary.
        load = (*self._client(client, url), "--init-command=SET sql_log_bin = 0")
        with path.open("rb") as statements:
            self.run(*load, stdin=statements, MYSQL_PWD=self.secret)

    def _client(self, name: str, url: str) -> list[str | Path]:
        """The command of a client program, which reads the password from MYSQL_PWD."""
        login = (f"--host={HOST}", f"--port={urlsplit(url).port}", f"--user={USER}")
        return [self._tool(name), "--no-defaults", *login]

    def _follow(self, index: int) -> None:
        """Have a server replicate from the primary, starting where its data ends."""
        port = self.link_to_leader(index, urlsplit(self.leader_url).port or 0)
        url = self.nodes[index].url
        self._ask(url, self.change, HOST, port, USER, self.secret)
        self._ask(url, f"START {self.replica}")

    def _copy_empty(self, index: int) -> None:
        folder = self.home / str(index)
        shutil.copytree(self.home / EMPTY, folder)
        give(folder, self.account)


# --------------------------------------------------------------------------------------------------
# An existing MariaDB cluster.


# What a run does to its table. There is no table of this name, so that these statements only fail,
# and the error says whether the user lacks the right.
STATEMENTS = (
    "DROP TABLE quorumeter.{0}",
    "SELECT 1 FROM quorumeter.{0}",
    "INSERT INTO quorumeter.{0} VALUES ()",
    "UPDATE quorumeter.{0} SET value = ''",
    "DELETE FROM quorumeter.{0}",
)
# ER_DBACCESS_DENIED_ERROR, ER_TABLEACCESS_DENIED_ERROR, ER_SPECIFIC_ACCESS_DENIED_ERROR
DENIED = frozenset({1044, 1142, 1227})
PARSE_ERROR = 1_064
FILTERED = (
    "Cannot measure {url}: binlog-do-db or binlog-ignore-db keeps the test database out of "
    "the binary log. Its commits would wait for no replica, and creating its table could "
    "stop replication. Use a staging system without that filter."
)
# Each of these variables is set on a member of a cluster that replicates in another way.
OTHER_TOPOLOGIES = {"wsrep_on": "Galera", "group_replication_group_name": "Group Replication"}


class AttachedMariadb(MariadbServers, AttachedServers):
    """An existing deployment with semi-synchronous replication."""

    place = "the database quorumeter"

    def has_place(self) -> bool:
        return bool(self._ask(self.leader_url, "SHOW DATABASES LIKE 'quorumeter'"))

    def make_place(self) -> None:
        before = self._last_logged()
        self._ask(self.leader_url, "CREATE DATABASE quorumeter")
        if before is not None and self._last_logged() == before:
            self._ask(self.leader_url, "DROP DATABASE quorumeter")  # not logged either
            raise ClusterError(FILTERED.format(url=self.leader_url))
        self._ask(self.leader_url, CREATE)

    def remove_place(self) -> None:
        """Remove our table, and the database if nothing else is in it."""
        self._ask(self.leader_url, f"DROP TABLE IF EXISTS {TABLE}")
        if not self._ask(self.leader_url, "SHOW TABLES FROM quorumeter"):
            self._ask(self.leader_url, "DROP DATABASE quorumeter")

    def identify(self) -> Engine:
        return MARIADB if "MariaDB" in self._version() else MYSQL

    def examine(self) -> None:
        no_table = f"none_{secrets.token_hex(8)}"
        if any(self._is_denied(statement.format(no_table)) for statement in STATEMENTS):
            ((account,),) = self._ask(self.leader_url, "SELECT CURRENT_USER()")
            raise ClusterError(
                f"Cannot measure {self.leader_url}: the user lacks privileges on the database "
                f"quorumeter. Run GRANT ALL ON quorumeter.* TO {quoted_account(account)}."
            )
        if self._is_denied("SHOW MASTER STATUS") and self.engine is MARIADB:
            return  # it requires BINLOG MONITOR; `make_place` finds a filter without that right
        log = self._show(self.leader_url, "BINARY LOG STATUS", "MASTER STATUS")
        if log.get("Binlog_Do_DB") or "quorumeter" in log.get("Binlog_Ignore_DB", "").split(","):
            raise ClusterError(FILTERED.format(url=self.leader_url))

    def caveats(self) -> list[str]:
        caveats = ["Every semi-synchronous replica can acknowledge a commit, even a delayed one."]
        if len(self.follower_urls) < self.quorum().followers:
            caveats.append(
                "It is not known whether the replicas flush their relay logs to disk, so the "
                "acknowledgment level is reported as memory. To check their settings, pass the URL "
                "of every replica with --follower."
            )
        return caveats

    def quorum(self) -> Quorum:
        """How many replicas commits wait for now, and how many can acknowledge them."""
        if (found := self.identify()) is not self.engine:
            raise ClusterError(
                f"The server at {self.leader_url} runs {found.name}, not {self.engine.name}. Pass "
                f"--engine {found.name}."
            )
        self._refuse_other_topologies()
        # The product of a count and a switch, or the switch alone.
        k, replicas = math.prod(self._settings_now().values()), int(self._semi_sync()["clients"])
        self._refuse_replica(has_replicas=replicas > 0)
        if not replicas:
            variable = semisync.dialect_of(self.engine).replica
            raise ClusterError(
                f"{self.leader_url} has no semi-synchronous replica, so there is no write quorum "
                f"to measure. If its replicas are asynchronous, set {variable}_enabled = 1 on "
                "each, and restart its replication I/O thread."
            )
        return Quorum(min(k, replicas), replicas, is_fixed=bool(self.why_fixed()))

    def _refuse_other_topologies(self) -> None:
        query = "SHOW GLOBAL VARIABLES WHERE Variable_name IN %s"
        for name, value in self._ask(self.leader_url, query, tuple(OTHER_TOPOLOGIES)):
            if value not in {None, "", "OFF"}:
                raise ClusterError(
                    f"{self.leader_url} is a member of a {OTHER_TOPOLOGIES[name]} cluster, which "
                    "has no write quorum to choose. Only semi-synchronous replication can be "
                    "measured."
                )

    def _refuse_replica(self, *, has_replicas: bool) -> None:
        """Refuse a server that replicates; a former replica keeps its status after a failover."""
        status = self._replication(self.leader_url)
        if not status:
            return
        if not has_replicas:
            raise ClusterError(
                f"{self.leader_url} is a replica. Use the URL of its {self.engine.leader_noun}."
            )
        if {status["Slave_IO_Running"], status["Slave_SQL_Running"]} != {"No"}:
            raise ClusterError(
                f"{self.leader_url} has replicas, but also replicates from "
                f"{status['Master_Host']}. If replication forms a chain, use the URL of the "
                f"{self.engine.leader_noun} at its top. Circular replication cannot be measured."
            )

    def why_fixed(self) -> str:
        """Tested by listing the replicas, which takes the same right as changing k."""
        may_not = (
            "the user lacks the privilege to change it (GRANT REPLICATION MASTER ADMIN ON *.*)"
        )
        return may_not if self._is_denied("SHOW SLAVE HOSTS") else ""

    def set_quorum(self, k: int) -> None:
        super().set_quorum(k)
        if not self.quorum().is_fixed:
            self.tell_quorum(k)

    def setting(self) -> Mapping[str, str]:
        found = {} if self.quorum().is_fixed else self._settings_now()
        return {name: str(value) for name, value in found.items()}

    def restore(self, setting: Mapping[str, str]) -> None:
        for name, value in self._settings_now().items():
            if value != int(setting[name]):
                self._ask(self.leader_url, f"SET GLOBAL {name} = {int(setting[name])}")

    def by_hand(self, setting: Mapping[str, str]) -> str:
        statements = [f"DROP TABLE IF EXISTS {TABLE}", "DROP DATABASE IF EXISTS quorumeter"]
        statements += [f"SET GLOBAL {name} = {value}" for name, value in setting.items()]
        return "; ".join(statements) + ";"

    def ack(self) -> str:
        """Return "fsync" only if the primary syncs, and every replica is known to."""
        (source,) = self._ask(
            self.leader_url, "SELECT @@sync_binlog, @@innodb_flush_log_at_trx_commit"
        )
        replicas = [self._ask(url, "SELECT @@sync_relay_log")[0][0] for url in self.follower_urls]
        has_all = len(replicas) >= self.quorum().followers
        return "fsync" if has_all and {*source, *replicas} == {1} else "memory"

    def _last_logged(self) -> str | None:
        """The GTID of this session's last transaction; None on MySQL, which does not tell."""
        if self.engine is not MARIADB:
            return None
        return str(self._ask(self.leader_url, "SELECT @@last_gtid")[0][0])

    def _domain(self) -> int:
        return int(self._ask(self.leader_url, "SELECT @@gtid_domain_id")[0][0])

    def _version(self) -> str:
        return str(self._ask(self.leader_url, "SELECT version()")[0][0])

    def _settings_now(self) -> dict[str, int]:
        names = self._settings_for(1)
        return {name: int(self._ask(self.leader_url, f"SELECT @@{name}")[0][0]) for name in names}

    def _is_denied(self, statement: str) -> bool:
        """Whether the user lacks the right; other failures do not count."""
        try:
            self._ask(self.leader_url, statement)
        except ClusterError as problem:
            reason = problem.__cause__
            return bool(reason and reason.args and reason.args[0] in DENIED)
        return False


def create_cluster(engine: Engine, spec: ClusterSpec, context: ClusterContext) -> Cluster:
    return (AttachedMariadb if spec.attached else MariadbCluster)(engine, spec, context)
