"""`SqlUser`, the base class of locustfiles whose tasks run transactions on a SQL database."""
# mypy: disable-error-code="no-untyped-call"
# Locust's `on_stop` is not typed.

import logging
import math
import os
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, cast, override

import gevent
from gevent.event import Event
from locust import User, events
from locust.env import Environment
from locust.exception import RescheduleTask
from locust.user.task import LOCUST_STATE_RUNNING, LOCUST_STATE_WAITING

from orchestration.load.contract.task_check import ATTEMPTS, TASK_CHECK_VARIABLE
from orchestration.load.drivers.base import DriverError
from orchestration.load.drivers.pool import CONNECTIONS
from orchestration.load.drivers.sql import DEADLOCK, LOCK_TIMEOUT, SERIALIZATION, InvalidSqlError
from orchestration.load.integration import hooks
from orchestration.load.integration.missing_tasks import describe_missing_task
from orchestration.load.integration.source_lines import describe, location
from orchestration.load.measuring.run import Run
from orchestration.load.sending.client import NS_PER_S, Request, now_ns
from orchestration.load.sending.sql_client import SqlClient, Transaction
from orchestration.load.user import KvUser  # also installs the hooks and the options of the load

__all__ = ["SqlUser"]

CONTENTION = frozenset({DEADLOCK, SERIALIZATION, LOCK_TIMEOUT})

logger = logging.getLogger(__name__)


class SqlUser(User):
    """Runs its tasks against the PostgreSQL, MySQL or MariaDB database at `--host`.

    In an open loop, tasks start at `--rate`, and those of a process share one instance of each
    class. In a closed loop, each user runs one task after another.
    """

    abstract = True
    _open_client = SqlClient
    _request_type = "SQL"
    _client: SqlClient

    def transaction(self, name: str) -> Transaction:
        """Returns a context manager for one transaction, which is recorded under this name."""
        return Transaction(self._client, name)

    @override  # type: ignore[misc]  # Locust's own loop cannot follow a schedule
    def run(self) -> None:
        self._state = LOCUST_STATE_RUNNING
        run = hooks.current_run(self.environment)
        if run is None:
            return
        participant = _Participant(run, self)
        try:
            if outcome_path := os.environ.get(TASK_CHECK_VARIABLE):
                Path(outcome_path).write_text(participant.try_tasks(), encoding="utf-8")
                gevent.spawn(self.environment.runner.quit)
            else:
                participant.take_part()
            # As for any user, `on_stop` runs once Locust has stopped it.
            self._state = LOCUST_STATE_WAITING
            Event().wait()
        finally:
            participant.stop()


@events.init.add_listener  # type: ignore[untyped-decorator]
def _make_way_for_kv_users(environment: Environment, **_: object) -> None:
    """A run has one client, but `locust -f locustfiles` loads both kinds of user."""
    users = environment.user_classes
    if not any(issubclass(user, KvUser) for user in users):
        return
    for user in [user for user in users if issubclass(user, SqlUser)]:
        users.remove(user)
        (environment.available_user_classes or {}).pop(user.__name__, None)
        logger.info("%s is a SqlUser, which runs only without a KvUser.", user.__name__)


class _Participant:
    """One of Locust's users in a run. In an open loop, it stands for all user classes."""

    def __init__(self, run: Run, user: SqlUser) -> None:
        self._run, self._client = run, cast("SqlClient", run.client)
        self._locustfile = Path((user.environment.parsed_locustfiles or [""])[0]).absolute()
        self._users = [user]
        if run.plan.is_open_loop:
            self._users += [
                user_class(user.environment)
                for user_class in user.environment.user_classes
                if issubclass(user_class, SqlUser) and user_class is not type(user)
            ]
        self._started: list[SqlUser] = []
        self._random = run.plan.random("tasks", run.next_stream())
        self._end_ns = math.inf
        self._has_failed = False
        self._logged_codes: set[str] = set()

    def take_part(self) -> None:
        run = self._run
        try:
            self._start()
        except Exception as error:  # noqa: BLE001 - ends the run
            self._fail(error)
            return
        with suppress(DriverError):  # the transactions then fail in the same way, and are counted
            self._client.pool.open_ahead(CONNECTIONS - 1 if run.plan.is_open_loop else 1)
        requests = [
            [Request(_name_of(task), partial(self._run_task, user, task)) for task in user.tasks]
            for user in self._users
        ]
        weights = [user.weight for user in self._users]
        choice, choices = self._random.choice, self._random.choices

        def next_request() -> Request:
            return choice(choices(requests, weights)[0] if len(requests) > 1 else requests[0])

        if run.plan.end_ns is not None:
            self._end_ns = now_ns() + run.plan.end_ns
        run.take_part(next_request, closed=False)

    def try_tasks(self) -> str:
        """Runs each task a few times; returns a sentence about the first fault, or ""."""
        try:
            self._start()
            transactions = sum(
                self._try_task(user, task)
                for user in self._users
                for task in dict.fromkeys(user.tasks)
            )
            while self._started:
                self._started.pop().on_stop()
        except Exception as error:  # noqa: BLE001 - reported to the user
            self._started.clear()
            return self._describe(error)
        if not transactions:
            return (
                "No task ran a transaction, so there is nothing to measure. Put the statements "
                'inside `with self.transaction("name") as db`.'
            )
        return ""

    def stop(self) -> None:
        for user in self._started:
            try:
                user.on_stop()
            except Exception as error:  # noqa: BLE001 - the results are complete
                logger.warning("on_stop has failed. %s", self._describe(error))

    def _start(self) -> None:
        self._client.pool.set_limit(self._run.share.count)
        for user in self._users:
            user._client = self._client  # noqa: SLF001 - hidden from locustfiles
            user.on_start()
            self._started.append(user)
            if not user.tasks:
                raise TypeError(describe_missing_task(user))
            if any(isinstance(task, type) for task in user.tasks):
                raise TypeError(
                    f"{type(user).__name__} has a TaskSet, which a SqlUser does not support. "
                    "Put a sequence of transactions in one task."
                )

    def _try_task(self, user: SqlUser, task: Any) -> int:
        """Returns how many transactions ran; raises an error in the SQL, or of every attempt."""
        failures: list[DriverError] = []
        count = 0
        for _attempt in range(ATTEMPTS):
            errors: list[Exception] = []
            for transaction in self._client.run_once(partial(_call, user, task, errors)):
                count += 1
                if isinstance(transaction.outcome, InvalidSqlError):  # even if the task caught it
                    raise transaction.outcome
            for error in errors:
                if not isinstance(error, DriverError):
                    raise error
                failures.append(error)
        if len(failures) == ATTEMPTS and failures[-1].code not in CONTENTION:
            raise failures[-1]
        return count

    def _run_task(self, user: SqlUser, task: Any) -> None:
        try:
            try:
                task(user)
            except RescheduleTask, gevent.Timeout:
                pass
            except DriverError as error:  # its transaction has recorded it
                if error.code not in self._logged_codes:
                    self._logged_codes.add(error.code)
                    logger.warning(
                        "%s Further such errors are only counted.", self._describe(error)
                    )
            if not self._run.plan.is_open_loop and (wait_s := user.wait_time()) > 0:
                gevent.sleep(max(min(wait_s, (self._end_ns - now_ns()) / NS_PER_S), 0))
        except Exception as error:  # noqa: BLE001 - ends the run
            self._fail(error)

    def _fail(self, error: Exception) -> None:
        if not self._has_failed:
            self._has_failed = True
            self._run.on_done(error)

    def _describe(self, error: Exception) -> str:
        """Such as 'shop.py:12: relation "stok" does not exist (42p01).'."""
        if not isinstance(error, DriverError):
            return f"{describe(error, self._locustfile).rstrip('.')}."
        detail = " ".join(error.detail.split()).rstrip(".")
        return f"{location(error, self._locustfile)}: {detail} ({error.code})."


def _call(user: SqlUser, task: Any, errors: list[Exception]) -> None:
    try:
        with suppress(RescheduleTask, gevent.Timeout):
            task(user)
    except Exception as error:  # noqa: BLE001 - for the caller, in another greenlet
        errors.append(error)


def _name_of(task: object) -> str:
    return str(getattr(task, "__name__", "task"))
