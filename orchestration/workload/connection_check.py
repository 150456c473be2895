"""Holds back the load of ``--app`` until the running application has connected to our cluster.

An application that ignores ``DATABASE_URL`` uses another database, which may be a real one.

1. A connection of the *running application* is one that stays open after the application has begun
   to respond, or is opened later. One that was closed by then belongs to its *migration*.
   Connections from before its start, such as ours and that of ``--init``, are neither.
2. Many applications connect only when a request needs it. So we send a GET request to ``--host``,
   and then run one user of each class, whose requests other than GET and HEAD are withheld.
3. If the migration has connected, one user may also log in.
4. Without a connection by then, the run stops. Otherwise, the load begins in a new Locust, which
   therefore needs no guard in any of its processes.

A process beside the server may be a late migration or a background worker. The server cannot be
credited with a connection while such a process starts, exits or connects. If only that process
connects, and it outlasts `LONGEST_MIGRATION_S`, it is a worker, and thus part of the application.
"""

import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import urlsplit

import msgspec
import psutil

from orchestration import shell
from orchestration.config.application import listening_address
from orchestration.config.custom_workload import CustomWorkload
from orchestration.engines.interface.address import scheme_of
from orchestration.engines.interface.capabilities import CountsClients
from orchestration.load.contract.connection_check import (
    CHECK_VARIABLE,
    LONGEST_VISIT_S,
    CheckReport,
    CheckRequest,
)
from orchestration.load.contract.locustfile import URL_VARIABLE
from orchestration.load.contract.plan import LoadPlan
from orchestration.system import processes
from orchestration.system.network import HOST
from orchestration.system.polling import poll
from orchestration.workload import locust
from orchestration.workload.application import ApplicationError, RunningApplication, status_of
from orchestration.workload.idle_server import connections_to, side_processes
from orchestration.workload.inspection import IMPORT_TIMEOUT_S
from orchestration.workload.locust_process import LocustProcesses

POLL_S: Final = 0.05
# A server may list a connection for a moment after its client has closed it.
CLOSING_S: Final = 0.5
# An application may connect in the background, or after it has responded.
LATE_CONNECTION_S: Final = 1.0
MOST_USER_CLASSES: Final = 1_000
# The time for a process beside the server to finish, before the check and after a failed one.
SIDE_STEP_S: Final = 4.0
LONGEST_MIGRATION_S: Final = 20.0


class _Side(NamedTuple):
    """The processes beside the server, and their connections to the database."""

    processes: set[psutil.Process]
    connections: set[object]


class _ServerWatch:
    """Notices a new connection of the server.

    Attributes:
        has_side_connected: whether a process beside the server seems to have connected.
        seen_connected: the processes beside the server that were seen to hold a connection.
    """

    def __init__(
        self, database: CountsClients, port: int | None, application: RunningApplication
    ) -> None:
        self._database, self._port, self._application = database, port, application
        self._has_connected = self.has_side_connected = False
        self.seen_connected: set[psutil.Process] = set()
        self.restart()

    def restart(self) -> None:
        """Disregard the connections so far."""
        self._side = self.side()
        self._total = self._database.total_connections()
        self.has_side_connected |= bool(self._side.connections)
        self.seen_connected.update(
            process for process in self._side.processes if connections_to(self._port, [process])
        )

    def side(self) -> _Side:
        beside = side_processes(self._application.members())
        return _Side(beside, connections_to(self._port, beside))

    def is_clear(self) -> bool:
        """Whether nothing runs beside the server, or the server itself holds a connection."""
        return not self.side().processes or self._does_server_hold_one()

    def _does_server_hold_one(self) -> bool:
        members = set(self._application.members())
        return bool(connections_to(self._port, members - side_processes(members)))

    def has_connected(self) -> bool:
        if not self._has_connected and self._database.total_connections() > self._total:
            self._has_connected = self._is_from_server()
        return self._has_connected

    def _is_from_server(self) -> bool:
        if not self._side.processes:
            return True
        time.sleep(CLOSING_S)  # a migration may be about to exit
        if self.side() == self._side or self._does_server_hold_one():
            return True
        self.has_side_connected = True
        self.restart()
        return False


class ConnectionCheck:
    """The check for one start of the application. Create it just before that start.

    Args:
        database: must get no new connection from us until `await_connection` has returned.
    """

    def __init__(self, database: CountsClients, database_url: str) -> None:
        self._database, self._scheme = database, scheme_of(database_url)
        self._port = urlsplit(database_url).port
        self._own_clients = database.client_ids()
        self._own_connections = database.total_connections()

    def await_connection(self, application: RunningApplication, workload: CustomWorkload) -> None:
        """Return once the load may be sent. The application must already respond.

        Raises:
            ApplicationError: It has not connected, or has exited.
            UsageError: A user of the locustfile has no task.
        """
        watch = _ServerWatch(self._database, self._port, application)
        poll(watch.is_clear, SIDE_STEP_S, POLL_S)
        watch.restart()
        has_migrated = self._database.total_connections() > self._own_connections
        may_be_of_side = bool(watch.side().connections) and not watch.is_clear()
        if not may_be_of_side and self._keeps_a_connection():
            return
        status_of(workload.host)
        if watch.has_connected():
            return
        with tempfile.TemporaryDirectory(prefix="quorumeter-check-") as name:
            folder = Path(name)
            ports = frozenset({listening_address(workload.host)[1], *application.ports()})
            request = CheckRequest(has_migrated, ports, str(folder / "report.json"))
            locust_failure = self._visit(workload, request, folder, watch.has_connected)
            if poll(watch.has_connected, LATE_CONNECTION_S, POLL_S):
                return
            application.check_running()
            report = _read_report(Path(request.report_path))
        if watch.has_side_connected and self._has_connected_worker(watch):
            return
        problem = _describe(report, locust_failure, has_migrated=has_migrated)
        raise ApplicationError(f"{problem}\n{application.last_lines()}")

    def _has_connected_worker(self, watch: _ServerWatch) -> bool:
        """Whether a process beside the server stays, and has used the database."""
        total = self._database.total_connections()
        if poll(lambda: not watch.side().processes, LONGEST_MIGRATION_S, POLL_S):
            return False
        if watch.seen_connected & watch.side().processes:  # its pool may have closed since
            return True
        return self._database.total_connections() > total or self._keeps_a_connection()

    def _keeps_a_connection(self) -> bool:
        clients = self._database.client_ids() - self._own_clients
        if not clients:
            return False
        time.sleep(CLOSING_S)
        return bool(clients & self._database.client_ids())

    def _visit(
        self,
        workload: CustomWorkload,
        request: CheckRequest,
        folder: Path,
        has_connected: Callable[[], bool],
    ) -> str:
        """Run the guarded users. If Locust fails, return a sentence about that; otherwise ""."""
        load = locust.LocustRun(
            scenario="",
            custom=workload,
            url=workload.host,
            folder=folder,
            plan=LoadPlan(rate_per_s=0, warmup_s=0),
            users=MOST_USER_CLASSES,
        )
        variables = locust.locust_environment(folder) | {
            CHECK_VARIABLE: msgspec.json.encode(request).decode(),
            # A connection of the locustfile itself would look like one of the application.
            URL_VARIABLE: f"{self._scheme}://{HOST}:0",
        }
        log_path = folder / locust.LOG_FILE_NAME
        child = processes.spawn(locust.command_line(load), variables, log_path)
        running = LocustProcesses(child)
        try:
            poll(
                lambda: child.poll() is not None or has_connected(),
                IMPORT_TIMEOUT_S + LONGEST_VISIT_S,
                POLL_S,
            )
            exit_code = child.poll()
        finally:
            running.stop()
        if not exit_code:
            return ""
        locust.check_tasks(exit_code, log_path)
        return f"Locust exited with code {exit_code}{locust.logged_cause(log_path)}."


def _read_report(path: Path) -> CheckReport:
    try:
        return msgspec.json.decode(path.read_bytes(), type=CheckReport)
    except FileNotFoundError, msgspec.DecodeError:
        return CheckReport()


def how_to_pass_database() -> str:
    example = shell.how_to_pass_to_app("MY_DATABASE", "DATABASE_URL")
    return f"Pass the address under the name that the application reads, {example}."


def _describe(report: CheckReport, locust_failure: str, *, has_migrated: bool) -> str:
    facts = [
        "The run was stopped because the running application did not connect to DATABASE_URL.",
        "It may be using another database, such as one from a .env file.",
    ]
    if has_migrated:
        facts.append("Only its startup connected, as a migration does.")
    login = f", and one login ({report.login})" if report.login else ""
    facts.append(f"It received only GET and HEAD requests{login}.")
    if report.withheld:
        facts.append(f"Quorumeter withheld {report.withheld}.")
    if report.failed_read:
        facts.append(f"{report.failed_read}.")
    if report.exception:
        facts.append(f"{report.exception}.")
    if locust_failure:
        facts.append(locust_failure)
    remedies = _remedies(report, has_migrated=has_migrated, has_failed=bool(locust_failure))
    return "\n- ".join([" ".join(facts), *remedies])


def _remedies(report: CheckReport, *, has_migrated: bool, has_failed: bool) -> Iterator[str]:
    if report.unavailable:
        yield (
            f"The locustfile cannot use {report.unavailable} until the application has connected. "
            "Move that into a task, catch the exception, or let the application open a connection "
            "at startup and keep it."
        )
        if has_failed:  # no user ran, so nothing else is known to be wrong
            return
    if report.doubtful_login and not report.login:
        yield (
            f"If {report.doubtful_login} is the login, it was not recognized. A login needs a path "
            "that ends like /login, /token or /session, or a password field in its body."
        )
    yield how_to_pass_database()
    read = "a GET request that reads from the database"
    if not has_migrated:
        read += " without a login"
    yield (
        f"If it already gets that address, add a task with {read}, or let the application open a "
        "connection at startup and keep it."
    )
    if not has_migrated:
        yield "To let one user log in first, add the migration to the command of --app."
