"""Divides a test among Locust's processes, and collects their results.

Each load process sends its results to Locust's master, which writes the files. Without a master,
the only process sends them to itself.
"""
# mypy: disable-error-code="no-untyped-call"
# Locust's event hooks are not typed.

import logging
from collections.abc import Callable
from pathlib import Path
from typing import Any

import gevent
import msgspec
from gevent.event import Event
from locust import log
from locust.env import Environment
from locust.runners import MasterRunner, WorkerRunner

from orchestration.load.contract.first_failures import FirstFailure, FirstFailureLog
from orchestration.load.contract.live import Notice
from orchestration.load.contract.passwords import mask_secrets
from orchestration.load.contract.plan import Share
from orchestration.load.contract.results import TimelineRow, TrialResult
from orchestration.load.integration import background, cluster_page
from orchestration.load.measuring.recorder import ResultFiles
from orchestration.load.sending.client import now_ns

USAGE_EXIT_CODE = 2
FAILED_EXIT_CODE = 1
# Messages from a load process: the counts of one second; its result; why it failed; an exception
# in the background.
_SECOND_MESSAGE = "load_second"
_FINISHED_MESSAGE = "load_finished"
_REFUSED_MESSAGE = "load_refused"
_BACKGROUND_MESSAGE = "load_background"
# From the master to its workers: end the run now, and send the result.
_STOP_MESSAGE = "load_stop"
# ``workload/locust.py`` kills Locust 3 s after it has asked it to stop.
STOP_TIMEOUT_S = 1.5

logger = logging.getLogger(__name__)


class Coordinator:
    """The part that one Locust process has in a test, as master, worker or both.

    Args:
        end_run: ends the run of this process, if there is one, and calls `send_result`.

    Attributes:
        exit_code: not 0 if the test was aborted.
        problem: why the current or last test was aborted, or "".
    """

    def __init__(self, environment: Environment, end_run: Callable[[], None]) -> None:
        self._environment, self._end_run = environment, end_run
        runner: Any = environment.runner
        self._runner: Any = runner
        self._options: Any = environment.parsed_options
        self._files = ResultFiles(None)
        self._failures: FirstFailureLog | None = None
        self._sent_errors: set[str] = set()
        self._finished: set[int] = set()
        self._has_all = Event()
        self._is_stopping = self._has_succeeded = False
        self._last_failure = self.problem = ""
        self.exit_code = 0
        if self.is_worker:
            self._runner.register_message(_STOP_MESSAGE, lambda **_: end_run())
        else:
            self._runner.register_message(_SECOND_MESSAGE, self._on_second)
            self._runner.register_message(_FINISHED_MESSAGE, self._on_finished)
            self._runner.register_message(_REFUSED_MESSAGE, self._on_refused)
            self._runner.register_message(_BACKGROUND_MESSAGE, self._on_background)

    @property
    def is_worker(self) -> bool:
        return isinstance(self._runner, WorkerRunner)

    @property
    def share(self) -> Share | None:
        """This process's part of the load; None on a master, or if the test could not start."""
        shares: dict[str, int] = getattr(self._options, "load_shares", {})
        index = shares.get(getattr(self._runner, "client_id", ""))
        return None if index is None else Share(index, len(shares))

    def expect_results(self, folder: str) -> None:
        """Prepares for a new test; without a folder, no files are written."""
        # The workers get the options with the start message. Without a share they do not start.
        self._options.load_shares = {}
        self._files.close()
        self._files = ResultFiles(Path(folder) if folder else None)
        self._failures = FirstFailureLog(Path(folder)) if folder else None
        self._finished.clear()
        self._has_all.clear()
        self._is_stopping = self._has_succeeded = False
        self._last_failure = self.problem = ""

    def assign_shares(self) -> None:
        """Numbers the load processes; Locust's own indexes have gaps if a worker has left."""
        runner = self._runner
        if not isinstance(runner, MasterRunner):
            self._options.load_shares = {runner.client_id: 0}
            return
        clients = [*runner.clients.ready, *runner.clients.spawning, *runner.clients.running]
        names = sorted((client.id for client in clients), key=runner.get_worker_index)
        if runner.target_user_count < len(names):
            msg = f"Each load process needs at least one user. Pass --users {len(names)} or more."
            raise ValueError(msg)
        self._options.load_shares = {name: index for index, name in enumerate(names)}

    def send_second(self, share: Share, row: TimelineRow) -> None:
        self._report_background()
        self._runner.send_message(_SECOND_MESSAGE, {"process": share.index, "row": list(row)})

    def send_result(
        self,
        share: Share,
        result: TrialResult | None,
        *,
        has_succeeded: bool = True,
        last_failure: str = "",
    ) -> None:
        """The result of the last load process ends the test.

        The test fails if there was a failure, and no request of any process has succeeded.
        """
        self._check_exceptions()
        data: dict[str, Any] = {
            "process": share.index,
            "has_succeeded": has_succeeded,
            "last_failure": last_failure,
        }
        if result is not None:
            data["result"] = result.to_json()
            if self.is_worker:
                # The clocks of two machines differ, so the master gets the window's age, not its
                # start. That neglects the time that the message takes.
                data["window_age_ns"] = now_ns() - result.window_start_ns
        self._runner.send_message(_FINISHED_MESSAGE, data)

    def abort(
        self, message: str, exit_code: int = USAGE_EXIT_CODE, error: Exception | None = None
    ) -> None:
        """Logs why the run cannot start or continue, and ends the test."""
        if (exception := background.describe_first()) and exception not in message:
            message = f"{exception}. {message}"
        message = mask_secrets(message)
        logger.error("%s", message, exc_info=error)
        self.problem = message
        if self.is_worker:
            self._runner.send_message(_REFUSED_MESSAGE, (message, exit_code))
            return
        self._environment.process_exit_code = self.exit_code = exit_code
        gevent.spawn(self._end)

    def collect(self) -> None:
        """Collects all results before Locust ends the load processes."""
        self._is_stopping = True
        if not isinstance(self._runner, MasterRunner):
            self._end_run()
        elif getattr(self._options, "load_shares", None) and not self._has_all.is_set():
            self._runner.send_message(_STOP_MESSAGE)
            self._has_all.wait(STOP_TIMEOUT_S)
        self._files.close()
        self._check_exceptions()

    def _check_exceptions(self) -> None:
        """Fails the test after an exception that nothing handled, such as in an event listener.

        Locust's own exit code misses it if it was in a worker, or if a request has failed too.
        """
        self._report_background()
        if log.unhandled_greenlet_exception and not (self.exit_code or self._environment.web_ui):
            tracebacks = [entry for entry in log.get_logs() if "Traceback" in entry]
            last_line = "".join(tracebacks[-1:]).strip().rpartition("\n")[2]
            self.abort(f"An exception was not handled. {last_line}".strip(), FAILED_EXIT_CODE)

    def _report_background(self) -> None:
        """Passes on each exception once. That is not done where it occurs, which is any thread."""
        for code in [*background.failures]:
            if code in self._sent_errors:
                continue
            self._sent_errors.add(code)
            failure = background.failures[code]
            if self.is_worker:
                self._runner.send_message(_BACKGROUND_MESSAGE, msgspec.to_builtins(failure))
            else:
                self._tell_command(failure)

    def _on_background(self, msg: Any, **_: object) -> None:
        self._tell_command(FirstFailure(**msg.data))

    def _tell_command(self, failure: FirstFailure) -> None:
        if self._failures is not None:
            self._failures.note(failure.name, failure.error, failure.message)
        if cluster_page.IS_WANTED:
            cluster_page.send(Notice(f"{failure.sentence}."))

    def _on_second(self, msg: Any, **_: object) -> None:
        self._report_background()
        self._files.add_second(msg.data["process"], msg.data["row"])

    def _on_finished(self, msg: Any, **_: object) -> None:
        data = msg.data
        if "result" in data:
            result = data["result"]
            if "window_age_ns" in data:
                result["window_start_ns"] = now_ns() - data["window_age_ns"]
            self._files.add_result(data["process"], result)
        self._finished.add(data["process"])
        self._has_succeeded |= data["has_succeeded"]
        self._last_failure = data["last_failure"] or self._last_failure
        if len(self._finished) >= len(getattr(self._options, "load_shares", ())):
            self._has_all.set()
            if self._is_stopping:
                return
            if self._last_failure and not self._has_succeeded:
                problem = f"No request succeeded. The last failure was: {self._last_failure}"
                self.abort(problem, FAILED_EXIT_CODE)
            else:
                gevent.spawn(self._end)

    def _on_refused(self, msg: Any, **_: object) -> None:
        """Ends the test, because the worker's part of the load would be missing."""
        machine = msg.node_id.rpartition("_")[0]
        message, exit_code = msg.data
        failure = "did not start" if exit_code == USAGE_EXIT_CODE else "failed"
        self.abort(f"The worker on {machine} {failure}: {message}", exit_code)

    def _end(self) -> None:
        if self._options is not None and self._options.headless:
            self._runner.quit()
        else:
            self._runner.stop()
