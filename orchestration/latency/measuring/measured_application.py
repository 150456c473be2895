"""Keeps the application of ``sweep --app`` running on the cluster that is being measured."""

from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path

from orchestration.config.scenario import Scenario
from orchestration.engines.interface.capabilities import CountsClients
from orchestration.engines.interface.protocol import Cluster
from orchestration.errors import UsageError
from orchestration.workload.application import RunningApplication, running_application
from orchestration.workload.connection_check import ConnectionCheck


class MeasuredApplication:
    """The application of a scenario. Without ``--app``, no method does anything."""

    def __init__(
        self,
        scenario: Scenario,
        *,
        password: str,
        log_path: Path,
        held: Callable[[], AbstractContextManager[None]],
        say: Callable[[str], None],
    ) -> None:
        self._scenario = scenario
        self._password = password
        self._log_path = log_path
        self._held = held
        self._say = say
        self._stack = ExitStack()
        self._running: RunningApplication | None = None
        self._database_url = ""

    def run_on(self, cluster: Cluster) -> None:
        """Start the application, or restart it if it runs on another cluster of the sweep.

        Raises:
            ApplicationError: It must get no load, because it has not connected to this cluster.
        """
        custom = self._scenario.custom
        if custom is None or not custom.app:
            return
        database_url = self._scenario.engine.sql_url(self._scenario.cluster, cluster.leader_url)
        if database_url == self._database_url:
            return
        if not isinstance(cluster, CountsClients):
            raise UsageError("This cluster cannot tell whether an application uses it. Omit --app.")
        self.stop()
        self._say("Starting the application.")
        check = ConnectionCheck(cluster, database_url)
        application = self._stack.enter_context(
            running_application(
                custom.app,
                host=custom.host,
                database_url=database_url,
                password=self._password,
                log_path=self._log_path,
                held=self._held,
                folder=Path(custom.app_folder),
            )
        )
        check.await_connection(application, custom)
        self._running, self._database_url = application, database_url

    def check(self) -> None:
        """Raise `ApplicationError` if it has exited."""
        if self._running is not None:
            self._running.check_running()

    def last_lines(self) -> str:
        return self._running.last_lines() if self._running else ""

    def stop(self) -> None:
        self._stack.close()
