"""A semi-synchronous cluster on this machine: starts the servers, and promotes a replica."""

import math
import os
import re
import shutil
from abc import abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any, ClassVar
from urllib.parse import urlsplit

from orchestration.engines.base.dump import read_dump
from orchestration.engines.base.local import LocalCluster, check_rule, choose, promoted
from orchestration.engines.base.ownership import give, write_secret
from orchestration.engines.base.programs import tool_of
from orchestration.engines.base.scripts import run_client
from orchestration.engines.interface.status import Promotion
from orchestration.engines.mysql import LOCAL_DATABASE
from orchestration.engines.mysql import runbook as semisync
from orchestration.engines.mysql.address import USER
from orchestration.engines.mysql.queries import CREATE, TABLE, SemiSyncQueries
from orchestration.errors import ClusterError
from orchestration.load.connections.mysql.read_only import LOCAL_COMMENT
from orchestration.system.network import HOST
from orchestration.system.polling import wait_until, with_retries

ACCOUNTS_FILE = "accounts.sql"
# The account that makes a server read-only, which our usual one may no longer be permitted to do.
OPERATOR = f"{USER}_operator"
# The folder with the empty database.
EMPTY = "empty"
# The client names the line on which the statement begins.
CLIENT_ERROR = re.compile(
    r"^ERROR(?: \d+ \(\w+\))? at line (?P<line>\d+)(?: in file: '(?P<file>[^\n]+?)')?: "
    r"(?P<message>.*)",
    re.MULTILINE | re.DOTALL,
)
DUMPED_TABLE = re.compile(rb"\n-- Dumping data for table `(.+)`")
# The servers count no rejected statements, but log every statement that they receive.
LOGGED_WRITES = """
SELECT count(*) FROM mysql.general_log
WHERE command_type IN ('Query', 'Prepare', 'Execute') AND user_host LIKE %s
  AND CONVERT(LEFT(argument, 1000) USING latin1) REGEXP %s
"""
WRITING_STATEMENT = r"(?is)^\s*(/\*.*?\*/\s*)*(insert|update|delete|replace)\s"


class LocalSemiSync(SemiSyncQueries, LocalCluster):
    """Servers on this machine; each starts from a copy of one empty database."""

    refuses_root = True
    stop_signal = "SIGKILL"  # a clean shutdown takes longer, for data that is deleted anyway
    accounts: ClassVar[str]
    """Statements after which only our user can log in. Each server executes them itself."""
    server_flags: ClassVar[tuple[str, ...]] = ()
    client_program: ClassVar[str]
    client_options: ClassVar[tuple[str, ...]] = ()
    dump_program: ClassVar[str]
    dump_options: ClassVar[tuple[str, ...]] = ()
    """What a dump needs in order to take no global lock."""
    read_only: ClassVar[str]
    """The variable that makes a server reject writes."""
    obeying_read_only: ClassVar[tuple[str, ...]] = ()
    """Statements after which that variable applies to the new connections of our user too."""
    replica: ClassVar[str]
    """The word for a replica in statements."""
    change: ClassVar[str]
    """The statement that points a replica at a host and port, with a user and password."""
    _tail: int | None = None
    """The position that all replicas have to reach for `is_ready`."""
    _unconfirmed = 0
    """The result of `unconfirmed` when `_recent_quorums` was last called."""

    def launch(self, ports: Sequence[int]) -> None:
        self._tail = None
        self._make_database()
        accounts = self.accounts.format(user=USER, host=HOST, secret=self.secret)
        write_secret(self.home / ACCOUNTS_FILE, accounts, self.account)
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
            # Relative to datadir, because the path of a socket is limited to about 100 bytes.
            "socket": "mysql.sock",
            "pid-file": self.home / f"{index}.pid",
            "server-id": index + 1,
            "log_bin": "binlog",
            "report-host": HOST,  # so that the primary can tell clients where its replicas are
            "init-file": self.home / ACCOUNTS_FILE,
            "skip-name-resolve": 1,
            "innodb-buffer-pool-size": "64M",
            "max-connections": 300,
            **self._own_options(),
            # `apply_quorum` turns the leader into a source.
            **semisync.parameters(self.policy(0)),
        }
        words = [f"--{name}={value}" for name, value in options.items()]
        # Without --console, a server on Windows logs to a file in its datadir.
        return [self.program, "--no-defaults", "--console", *self.server_flags, *words]

    @abstractmethod
    def _own_options(self) -> dict[str, object]:
        """Return the server options that only this engine has."""

    def rejoin(self, index: int) -> None:
        """Start an empty server in place of a stopped one; `is_ready` starts its replication.

        A former primary cannot reuse its data, as it may have writes that no other server has.
        Its clients must disconnect before it gets the table, since it would accept their writes.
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
            self._ask(self.leader_url, f"{CREATE} COMMENT '{LOCAL_COMMENT}'")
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

    def set_quorum(self, k: int) -> None:
        with self._changing_quorum(k):
            self.apply_quorum(k)

    def _quorum_of_failed_leader(self) -> int | None:
        return None  # SET GLOBAL changes only the server's memory

    def _recent_quorums(self, *, is_leader_up: bool) -> list[int]:
        """A fallback counts as k=0, even if it has ended since the last call."""
        if not is_leader_up:
            return []
        try:
            known, self._unconfirmed = self._unconfirmed, self.unconfirmed()
            return [0] if self._unconfirmed != known or self.fallback() else []
        except ClusterError:
            return [0]

    def _end_of_weaker_writes(self) -> float:
        return math.inf if self.fallback() else self._applied(self.leader_url)

    def _received_positions(self) -> dict[str, int]:
        return self._replica_positions(self.engine.default_rule)

    def run_script(self, path: Path) -> None:
        options = ("--batch", "--default-character-set=utf8mb4", f"--database={LOCAL_DATABASE}")
        command = [*self._client(self.client_program, self.leader_url), *options]
        run_client(command, path, os.environ | self._login, CLIENT_ERROR)

    def drop_test_table(self, *, keeps_schema: bool) -> None:
        del keeps_schema  # here, the schema is the database
        self._ask(self.leader_url, f"DROP TABLE {TABLE}")

    def make_read_only(self, url: str) -> None:
        self._prepare_read_only(url)
        self._set_read_only(url)

    def prepare_demotion(self) -> None:
        self._prepare_read_only(self.leader_url)

    def demote(self) -> None:
        self._set_read_only(self.leader_url)
        last = self._applied(self.leader_url)
        wait_until(
            lambda: all(self._applied(url) >= last for url in self.follower_urls),
            "a replica has not caught up with the read-only primary",
        )

    def _prepare_read_only(self, url: str) -> None:
        self._ask(url, "SET sql_log_bin = 0")
        self._ask(url, "CREATE USER %s@%s IDENTIFIED BY %s", OPERATOR, HOST, self.secret)
        self._ask(url, "GRANT ALL ON *.* TO %s@%s", OPERATOR, HOST)
        for statement in (*self.obeying_read_only, "SET sql_log_bin = 1"):
            self._ask(url, statement)

    def _set_read_only(self, url: str) -> None:
        as_operator = url.replace(f"{USER}@", f"{OPERATOR}@")
        # It waits for running statements, and times out if one of them waits for a row lock.
        with_retries(lambda: self._ask(as_operator, f"SET GLOBAL {self.read_only} = ON"))
        self._ask(as_operator, "SET GLOBAL log_output = 'TABLE', general_log = ON")

    def dump(self) -> Iterator[tuple[str, bytes]]:
        command = [
            *self._client(self.dump_program, self.leader_url),
            *("--single-transaction", "--no-create-info", "--skip-triggers", "--hex-blob"),
            *("--skip-extended-insert", "--max-allowed-packet=1G", *self.dump_options),
            LOCAL_DATABASE,
        ]
        return read_dump(command, os.environ | self._login, DUMPED_TABLE)

    def end_of_log(self, size: int) -> bytes:
        newest = max((self.home / str(self._leader)).glob("binlog.[0-9]*"))
        with newest.open("rb") as log:
            log.seek(max(log.seek(0, os.SEEK_END) - size, 0))
            return log.read(size)

    def rejected_writes(self, url: str) -> int:
        return int(self._ask(url, LOGGED_WRITES, f"%[{HOST}]", WRITING_STATEMENT)[0][0])

    def canceled_commits(self) -> int:
        return 0

    def _lacks_replica(self) -> bool:
        # A restarted server replicates only after `is_ready` has given it its data.
        with suppress(ClusterError):
            return self.is_degraded() or not all(map(self._replication, self.follower_urls))
        return True

    def promote(self, rule: str) -> Promotion:
        check_rule(rule, self.engine.promotes)
        quorum = self.quorum()
        stop = f"STOP {self.replica}"
        # With "most-applied", all threads stop, and received but unapplied writes are lost.
        thread = "" if rule == "most-applied" else "IO_THREAD"
        answering = self._replica_positions(rule)
        choose(rule, answering, quorum, "replica")  # or raise an error
        # A replica that has received more than the new primary could not follow it. Stop them all
        # concurrently, since each takes a second if the old primary is frozen.
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda url: self._ask(url, f"{stop} {thread}"), answering))
        chosen = choose(rule, positions := self._replica_positions(rule), quorum, "replica")
        wait_until(
            lambda: (self.position(chosen) or 0) >= positions[chosen],
            "the replica has not applied all transactions that it received",
        )
        protection = quorum._replace(k=self.weakest_quorum())
        self._ask(chosen, stop)
        self._ask(chosen, f"RESET {self.replica} ALL")
        self.lead(chosen)
        for index, node in enumerate(self.nodes):
            if node.url in positions.keys() - {chosen}:
                self._ask(node.url, stop)
                self._follow(index)
        # The new primary has its own settings: until k is set there, commits wait for no replica.
        self.apply_quorum(quorum.k, replicas=len(positions) - 1)
        self._tail = None
        return promoted(chosen, positions, protection)

    def _replica_positions(self, rule: str) -> dict[str, int]:
        """The position of each reachable replica that has a primary, by URL."""
        positions = {}
        for url in self.follower_urls:
            with suppress(ClusterError):
                if replication := self._replication(url):
                    is_applied = rule == "most-applied"
                    positions[url] = (
                        self._applied(url) if is_applied else self._received(url, replication)
                    )
        return positions

    @abstractmethod
    def _received(self, url: str, replication: Mapping[str, Any]) -> int:
        """Return the position of a replica once it has applied all that it has received."""

    @abstractmethod
    def _make_database(self) -> None:
        """Create the folder `EMPTY`."""

    @abstractmethod
    def _copy_data(self, url: str) -> None:
        """Copy the primary's data to an empty server, with the position where replication resumes.

        Replicating everything from the first write would take longer after each failover.
        """

    def _dump_and_load(self, url: str, *options: str) -> None:
        path = self.home / f"{urlsplit(url).port}.sql"
        self.run(
            *self._client(self.dump_program, self.leader_url),
            *("--single-transaction", *options, f"--result-file={path}"),
            *("--databases", "quorumeter"),
            stdin=None,
            **self._login,
        )
        # The server's own log must have only transactions of the primary.
        load = (*self._client(self.client_program, url), "--init-command=SET sql_log_bin = 0")
        with path.open("rb") as statements:
            self.run(*load, stdin=statements, **self._login)

    @property
    def _login(self) -> dict[str, str]:
        # Despite --no-defaults, a password in ~/.mylogin.cnf would override ours.
        return {"MYSQL_PWD": self.secret, "MYSQL_TEST_LOGIN_FILE": os.devnull}

    def _client(self, name: str, url: str) -> list[str | Path]:
        """The command of a client program, which reads the password from MYSQL_PWD."""
        login = (f"--host={HOST}", f"--port={urlsplit(url).port}", f"--user={USER}")
        return [tool_of(self.program, name), "--no-defaults", *login, *self.client_options]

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
