"""PostgreSQL on this machine: starts the servers, and promotes a standby."""

import os
import re
import shutil
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from urllib.parse import urlsplit

from orchestration.engines.base.dump import read_dump
from orchestration.engines.base.local import NOWHERE, LocalCluster, check_rule, choose, promoted
from orchestration.engines.base.ownership import give, write_secret
from orchestration.engines.base.programs import tool_of
from orchestration.engines.base.scripts import run_client
from orchestration.engines.interface.status import Node, Promotion
from orchestration.engines.postgres import runbook
from orchestration.engines.postgres.queries import SETTING, PostgresServers
from orchestration.engines.postgres.syntax import quorum_of
from orchestration.errors import ClusterError
from orchestration.system.network import HOST
from orchestration.system.polling import wait_until

USER = "quorumeter"
PARAMETERS = {
    "unix_socket_directories": "",
    "max_connections": 300,
    "max_wal_senders": 32,  # enough for all standbys and a pg_basebackup
    "shared_buffers": "32MB",
    "wal_keep_size": "256MB",  # a base backup can still catch up after another was taken
    "wal_retrieve_retry_interval": "100ms",  # between attempts to reach the primary
    "lc_messages": "C",  # in English, as `start` looks for PORT_TAKEN in the log
}
# Without a locale, a server on macOS aborts with "postmaster became multithreaded during startup".
LOCALE = {"LC_ALL": "C"}
# The standby that has received the most WAL is promoted, or with "most-applied", replayed the most.
POSITIONS = {"most-applied": "pg_last_wal_replay_lsn()"}
RECEIVING = "SELECT pid FROM pg_stat_wal_receiver WHERE status = 'streaming'"
FLUSHED = "SELECT (pg_current_wal_flush_lsn() - '0/0')::bigint"
END_OF_WAL = """
SELECT pg_read_binary_file('pg_wal/' || file_name, file_offset - size, size)
FROM pg_walfile_name_offset(pg_current_wal_lsn()), least(file_offset, %s) AS size
"""

# psql names the line on which the statement ends. Details and hints follow on further lines.
PSQL_ERROR = re.compile(
    r"^psql:(?:<stdin>|(?P<file>[^\n]+?)):(?P<line>\d+): (?:ERROR|error|FATAL): (?P<message>.*)",
    re.MULTILINE | re.DOTALL,
)
DUMPED_TABLE = re.compile(rb"\nCOPY (.+?) \(.*\) FROM stdin;")
# In a server's log.
REJECTED_WRITE = re.compile(rb"ERROR:  cannot execute .* in a read-only transaction")
CANCELED_COMMIT = re.compile(rb"WARNING:  canceling (the )?wait for synchronous replication")
CHANGED_SETTING = re.compile(
    rf'LOG: .*parameter "{SETTING}" (?:changed to "(?P<value>.*)"|removed from)'.encode()
)


class PostgresCluster(PostgresServers, LocalCluster):
    """Servers on this machine; each standby starts from a copy of the primary's files."""

    refuses_root = True
    unset = ("PG",)
    # It does not wait for clients, nor write a checkpoint of data that is deleted anyway.
    stop_signal = "SIGQUIT"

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
            self.spawn(self._command(index, port), url, None, **self._variables)

    @property
    def _variables(self) -> dict[str, str]:
        return {"PGPASSWORD": self.secret, **LOCALE}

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

        A former primary cannot reuse its files, as it may have writes that no other server has.
        """
        url = self.nodes[index].url
        leader = urlsplit(self.leader_url)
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
        self.spawn(
            self._command(index, urlsplit(url).port or 0), url, index=index, **self._variables
        )

    def remove(self, folder: Path) -> None:
        free_shared_memory(self, self.program, folder)
        super().remove(folder)

    def is_ready(self) -> bool:
        return self.are_standbys_ready()

    def set_quorum(self, k: int) -> None:
        with self._changing_quorum(k):
            self.apply_quorum(runbook.parameters(self.policy(k))[SETTING])

    def _quorum_on_leader(self) -> int:
        return quorum_of(self._ask(self.leader_url, f"SHOW {SETTING}")[0][0])

    def _quorum_of_failed_leader(self) -> int | None:
        """Read the log, because the configuration files may have edits that were never loaded."""
        try:
            quorums, _ = self._logged_quorums(self.nodes[self._leader].log_start)
        except OSError:
            return None
        return quorums[-1] if quorums else 0  # as in every server when it starts

    def _recent_quorums(self, *, is_leader_up: bool) -> list[int]:
        del is_leader_up
        leader = self.nodes[self._leader]
        start = max(self._log_offsets.get(leader.node_id, 0), leader.log_start)
        try:
            quorums, self._log_offsets[leader.node_id] = self._logged_quorums(start)
        except OSError:
            return []
        return quorums

    @cached_property
    def _log_offsets(self) -> dict[str, int]:
        """How far `_recent_quorums` has read each server's log."""
        return {}

    def _logged_quorums(self, start: int) -> tuple[list[int], int]:
        """Return each k that the primary has logged from an offset on, and the log's size."""
        with self.log_of(self.nodes[self._leader].node_id).open("rb") as log:
            log.seek(start)
            values = [
                change["value"] or b"" for change in map(CHANGED_SETTING.search, log) if change
            ]
            return [quorum_of(value.decode(errors="replace")) for value in values], log.tell()

    def _end_of_weaker_writes(self) -> float:
        return int(self._ask(self.leader_url, FLUSHED)[0][0])

    def _received_positions(self) -> dict[str, int]:
        return self._standby_positions(runbook.RECEIVED)

    def run_script(self, path: Path) -> None:
        with self.yielding_search_path() as opening:
            run_psql(self.program, self.leader_url, self.secret, path, opening)

    def dump(self) -> Iterator[tuple[str, bytes]]:
        options = ("--data-only", "--load-via-partition-root", "--lock-wait-timeout=30s")
        command = (self._program("pg_dump"), *options, "--no-password", self.leader_url)
        return read_dump(command, _client_environment(self.secret), DUMPED_TABLE)

    def end_of_log(self, size: int) -> bytes:
        return bytes(self._ask(self.leader_url, END_OF_WAL, size)[0][0])

    def rejected_writes(self, url: str) -> int:
        return sum(self._logged(node, REJECTED_WRITE) for node in self.nodes if node.url == url)

    def canceled_commits(self) -> int:
        return sum(self._logged(node, CANCELED_COMMIT) for node in self.nodes)

    def _logged(self, node: Node, message: re.Pattern[bytes]) -> int:
        with self.log_of(node.node_id).open("rb") as log:
            return sum(1 for line in log if message.search(line))

    def promote(self, rule: str) -> Promotion:
        check_rule(rule, self.engine.promotes)
        function = POSITIONS.get(rule, runbook.RECEIVED)
        quorum = self.quorum()
        answering = self._standby_positions(function)
        choose(rule, answering, quorum, "standby")  # or raise an error
        # Stop all standbys, since one that received more than the new primary could not follow it.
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
        protection = quorum._replace(k=self.weakest_quorum())
        self.lead(chosen)
        self._follow(positions.keys() - {chosen}, urlsplit(chosen).port or 0)
        # The new primary has its own settings: until k is set there, commits wait for no standby.
        self.apply_quorum(runbook.parameters(self.policy(quorum.k))[SETTING], len(positions) - 1)
        return promoted(chosen, positions, protection)

    def _standby_positions(self, function: str) -> dict[str, int]:
        """The position of each reachable standby, by URL."""
        positions = {url: self._position(url, function) for url in self.follower_urls}
        return {url: position for url, position in positions.items() if position is not None}

    def _follow(self, urls: Collection[str], port: int) -> None:
        """Have these running standbys stream from this port; from `NOWHERE`, they stop."""
        for index, node in enumerate(self.nodes):
            if node.url in urls:
                self._set_leader(index, self.link_to_leader(index, port))
                self._ask(node.url, "SELECT pg_reload_conf()")

    def _make_database(self) -> None:
        """Create the files of the primary; each login will need the password."""
        password = write_secret(self.home / "password", self.secret, self.account)
        self.run(
            self._program("initdb"),
            *(f"--pgdata={self.home / '0'}", f"--username={USER}", f"--pwfile={password}"),
            *("--auth=scram-sha-256", "--encoding=UTF8", "--locale=C"),
            *("--no-sync", "--no-instructions"),
        )
        password.unlink()

    def _program(self, name: str) -> Path:
        return tool_of(self.program, name)

    def _set_leader(self, index: int, port: int) -> None:
        """Have a standby connect to this port from its next start or reload on."""
        connection = f"host={HOST} port={port} user={USER} application_name={self.name_of(index)}"
        path = self.home / str(index) / "postgresql.auto.conf"
        path.write_text(f"primary_conninfo = '{connection}'\n", encoding="ascii")


def run_psql(server: Path, url: str, password: str, script: Path, opening: Sequence[str]) -> None:
    """Run some opening statements and a script with the psql that belongs to a server program."""
    psql = tool_of(server, "psql")
    inputs = (*(f"--command={statement}" for statement in opening), "--file=-")
    options = ("--no-psqlrc", "--no-password", "--set=ON_ERROR_STOP=1", *inputs)
    run_client(
        [psql, *options, f"--dbname={url}"], script, _client_environment(password), PSQL_ERROR
    )


def _client_environment(password: str) -> dict[str, str]:
    # Variables such as PGHOSTADDR and PGSERVICE could send a client to another server.
    environment = {name: text for name, text in os.environ.items() if not name.startswith("PG")}
    return environment | {"PGPASSWORD": password, "PGCLIENTENCODING": "UTF8", "LC_ALL": "C"}


def free_shared_memory(servers: LocalCluster, program: Path, folder: Path) -> None:
    """Free the shared memory of killed servers in a folder, which would remain until a reboot.

    Starting a server on their data frees it. A standby in single-user mode exits right after that.
    """
    for pid_file in [*folder.glob("postmaster.pid"), *folder.glob("*/postmaster.pid")]:
        with suppress(ClusterError, OSError):
            pid_file.unlink()
            pid_file.with_name("standby.signal").touch()
            servers.run(program, "--single", "-D", pid_file.parent, "postgres")
