"""Runs the tasks of a `SqlUser` in greenlets, and times their transactions."""

import logging
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Self, cast

import gevent
from gevent import Greenlet
from gevent.event import Event
from gevent.lock import Semaphore
from gevent.pool import Group
from gevent.queue import SimpleQueue

from orchestration.load.contract.plan import CLIENT_TIMEOUT_S, STORE_TIMEOUT_S
from orchestration.load.drivers.base import DriverError
from orchestration.load.drivers.sql import (
    CONNECTION_LOST,
    Parameters,
    Rows,
    Session,
    session_opener,
)
from orchestration.load.sending.client import NS_PER_MS, NS_PER_S, Client, Exchange, Request, now_ns

TIMEOUT = "timeout"
COMMIT_UNKNOWN = "commit_unknown"
ROLLED_BACK = "rolled_back"

# Of all load processes together. On Windows, `select` takes at most 512 sockets.
MAX_CONNECTIONS = 500
# A transaction is canceled after the first time. After the second, its connection is closed even
# if the server has not responded.
CANCEL_AFTER_NS = round(STORE_TIMEOUT_S * NS_PER_S)
INTERRUPT_AFTER_NS = round(CLIENT_TIMEOUT_S * NS_PER_S)
TIMEOUT_CHECK_S = 0.1
# Each cancellation opens a connection of its own.
CONCURRENT_CANCELS = 8
# Shorter than the time that a master gives its workers to stop.
CLOSE_TIMEOUT_S = 1.0
# gevent's timers can expire a millisecond late.
TIMER_MARGIN_NS = 3 * NS_PER_MS // 2

logger = logging.getLogger(__name__)


class SessionPool:
    """Lends each transaction a connection, up to a limit; the one used last is used next."""

    def __init__(self, engine: str, target: str, password: str | None) -> None:
        self._connect = session_opener(engine, target, password)
        self._target = target
        self._idle: list[Session] = []
        self._abandoned: set[Session] = set()
        self._free_on_server = 0
        self.limit = 0
        self._slots = Semaphore(0)
        self._cancels, self._cancel_slots = Group(), Semaphore(CONCURRENT_CANCELS)
        self._is_closed = self._has_waited = False

    def check_server(self) -> None:
        session = self._connect()
        self._idle.append(session)
        if session.is_replica():
            raise ValueError(
                f"{self._target} is a replica. Pass the URL of the primary with --host"
            )
        self._free_on_server = session.free_connections() + 1

    def set_limit(self, processes: int) -> None:
        """Takes this process's part of half of the connections that the server had free."""
        if not self.limit:
            self.limit = max(min(self._free_on_server // 2, MAX_CONNECTIONS) // processes, 1)
            self._slots = Semaphore(self.limit)

    def open_ahead(self, count: int) -> None:
        """Opens further connections before they are needed, since a login takes milliseconds."""
        for _ in range(count):
            if len(self._idle) >= self._slots.counter:
                return
            with self._slots:
                self._idle.append(self._connect())

    @property
    def is_exhausted(self) -> bool:
        return bool(self._slots.locked())

    def take(self) -> Session:
        if self.is_exhausted and not self._has_waited:
            self._has_waited = True
            logger.warning(
                "All %d connections of this process are in use, so transactions wait for one. The "
                "load uses at most half of the server's free connections, and at most %d.",
                self.limit,
                MAX_CONNECTIONS,
            )
        if not self._slots.acquire(timeout=STORE_TIMEOUT_S):
            raise DriverError("connect_timeout", definite=True, detail="No connection became free")
        try:
            return self._idle.pop() if self._idle else self._connect()
        except BaseException:
            self._slots.release()
            raise

    def give_back(self, session: Session) -> None:
        if self._is_closed:
            session.close()
        else:
            self._idle.append(session)
        self._slots.release()

    def discard(self, session: Session) -> None:
        session.close()
        self._slots.release()

    def cancel(self, session: Session) -> Greenlet:
        return self._cancels.spawn(self._cancel, session)

    def abandon(self, session: Session, cancellation: Greenlet | None) -> None:
        """Discards a session once its statement, which may still run, has been canceled."""
        self._abandoned.add(session)
        (cancellation or self.cancel(session)).link(lambda _: self._discard_abandoned(session))

    def close(self) -> None:
        self._is_closed = True
        self._cancels.join(CLOSE_TIMEOUT_S)
        self._cancels.kill()
        for session in [*self._abandoned]:
            self._discard_abandoned(session)
        while self._idle:
            self._idle.pop().close()

    def _cancel(self, session: Session) -> None:
        with self._cancel_slots:
            session.cancel()

    def _discard_abandoned(self, session: Session) -> None:
        if session in self._abandoned:
            self._abandoned.remove(session)
            self.discard(session)


class Transaction:
    """The statements of one `with` block. It commits at the end, unless there was an exception."""

    __slots__ = ("_cancellation", "_client", "_error", "_exchange", "_name", "_session")

    def __init__(self, client: SqlClient, name: str) -> None:
        if not isinstance(cast("object", name), str) or not name:
            raise TypeError(f"The name of a transaction must be a nonempty string, not {name!r}")
        self._client, self._name = client, name
        self._session: Session | None = None
        self._error: DriverError | None = None
        self._cancellation: Greenlet | None = None

    def execute(self, sql: str, params: Parameters | None = None) -> Rows:
        """Runs one statement, and returns its rows as tuples; an empty list if it has none."""
        if (session := self._session) is None:
            raise RuntimeError("execute() must be called inside `with self.transaction(name)`")
        if isinstance(params, (str, bytes)):
            raise TypeError("The parameters must be a list, a tuple or a dict, not a string")
        # Even if the task has caught the error. After a deadlock, MySQL would run the statement
        # in a new transaction, and commit only a part of the block.
        if (earlier := self._error) is not None:
            raise earlier
        try:
            return session.execute(sql, params)
        except DriverError as error:
            self._error = self._error or error
            raise self._error from None

    def __enter__(self) -> Self:
        client = self._client
        self._exchange = client.begin(self, self._name)
        self._error = self._cancellation = None
        if client.pool.is_exhausted:
            self._exchange.queued_behind = client.pool.limit
        try:
            self._session = client.pool.take()
            self._session.begin()
        except BaseException as error:
            if isinstance(error, DriverError):
                self._error = error
            self.__exit__(type(error), error, None)
            raise
        return self

    def __exit__(self, _: object, exception: BaseException | None, __: object) -> None:
        session, pool = self._session, self._client.pool
        error = self._error
        if error is None and exception is not None:
            error = DriverError(ROLLED_BACK, definite=True, detail=repr(exception))
        # After an exception such as GreenletExit, a statement may still be running.
        is_idle = exception is None or isinstance(exception, Exception)
        is_usable = False
        try:
            if error is not None:
                error.definite = True  # nothing was committed
                is_usable = session is not None and is_idle and self._roll_back(session)
            elif session is not None:
                error = DriverError(COMMIT_UNKNOWN, definite=False)  # if the task is interrupted
                error, is_usable = self._commit(session)
        finally:
            self._session = None
            self._client.end(self._exchange, error)
            if session is None:
                pass
            elif is_usable and self._cancellation is None:
                pool.give_back(session)
            else:
                pool.abandon(session, self._cancellation)
        if exception is None and error is not None:
            raise error

    def _commit(self, session: Session) -> tuple[DriverError | None, bool]:
        """Returns the failure, if any, and whether the session is still usable."""
        try:
            session.commit()
        except DriverError as failure:
            if failure.code == CONNECTION_LOST:
                return DriverError(COMMIT_UNKNOWN, definite=False, detail=failure.detail), False
            if not failure.definite:
                return failure, False
            return self._error or failure, self._roll_back(session)
        return None, True

    def _roll_back(self, session: Session) -> bool:
        """Returns whether the session is still usable."""
        if self._cancellation is not None:
            return False
        try:
            session.rollback()
        except DriverError:
            return False
        return True

    def _check_time(self, at_ns: int) -> None:
        age_ns, session = at_ns - self._exchange.start_ns, self._session
        if session is None or age_ns < CANCEL_AFTER_NS:
            return
        if self._cancellation is None:
            detail = f"The transaction was canceled after {STORE_TIMEOUT_S:g} s"
            self._error = self._error or DriverError(TIMEOUT, definite=True, detail=detail)
            self._cancellation = self._client.pool.cancel(session)
        elif age_ns >= INTERRUPT_AFTER_NS:
            session.interrupt()


class _Worker:
    """A greenlet that runs one task after another."""

    __slots__ = ("is_first_transaction", "queue", "task")

    def __init__(self) -> None:
        self.queue: SimpleQueue[Exchange] = SimpleQueue()
        self.task: Exchange | None = None
        self.is_first_transaction = False


class SqlClient(Client):
    """The loops send it tasks, whose `Request.work` is a function; it records transactions.

    In an open loop, a task's first transaction is timed from when the task was due. Every other
    transaction is timed from its own beginning.
    """

    def __init__(self, engine: str, target: str, token: str | None = None, *_: float) -> None:
        """Takes the arguments of `open_client`, whose timeout does not apply."""
        self.pool = SessionPool(engine, target, token)
        super().__init__()
        self._workers: dict[Greenlet, _Worker] = {}
        self._idle: list[_Worker] = []
        self._open: dict[Greenlet, Transaction] = {}
        # Each transaction that has not been recorded yet, with its task.
        self._ended: list[tuple[Exchange, Exchange]] = []
        self._has_ended_task = Event()
        self._watchdog: Greenlet | None = None
        self._is_closed = False

    def prepare(self, write_quorum: int | None) -> None:
        if write_quorum is not None:
            raise ValueError(
                "A SqlUser cannot set the write quorum, which is a setting of the server. Remove "
                "--write-quorum, or use `quorumeter sweep -f FILE`"
            )
        self.pool.check_server()

    def followers(self) -> list[str]:
        return []

    def batches(self, values: Mapping[str, str]) -> Iterable[Any]:  # noqa: ARG002 - an override
        raise ValueError("A SqlUser loads no records. Create its data with --init")

    def send(self, exchange: Exchange) -> None:
        self.in_flight += 1
        if self._is_closed:  # on a signal, Locust collects the results before it stops its users
            return
        if self._idle:
            worker = self._idle.pop()
        else:
            worker = _Worker()
            self._workers[gevent.spawn(self._work, worker)] = worker
        exchange.start_ns = now_ns()
        worker.task, worker.is_first_transaction = exchange, True
        worker.queue.put(exchange)
        self._others.run()

    def run_once(self, work: Callable[[], None]) -> list[Exchange]:
        """Runs a task outside the loops, and returns its transactions."""
        self.ask(work)
        return self.requests_in([])

    @property
    def splits_requests(self) -> bool:
        return True

    def requests_in(self, ended: list[Exchange]) -> list[Exchange]:  # noqa: ARG002 - an override
        """The transactions that have ended since the last call, even if their tasks have not."""
        transactions, self._ended = self._ended, []
        for transaction, task in transactions:
            transaction.is_uncorrected = task.is_uncorrected
        return [transaction for transaction, _ in transactions]

    def unfinished(self) -> list[Exchange]:
        """The open transactions of tasks, and the tasks that have not begun their first."""
        exchanges = []
        for greenlet, worker in self._workers.items():
            if worker.task is None:
                continue
            if (transaction := self._open.get(greenlet)) is not None:
                exchanges.append(transaction._exchange)  # noqa: SLF001 - hidden from locustfiles
            elif worker.is_first_transaction:
                exchanges.append(worker.task)
        return exchanges

    def close(self) -> None:
        self._is_closed = True
        # First, so that no task starts a statement when the cancellations release its locks.
        workers, self._workers = [*self._workers], {}
        gevent.killall(workers, block=False)
        gevent.joinall(workers, CLOSE_TIMEOUT_S / 4)  # a task can swallow the kill
        if self._watchdog is not None:
            self._watchdog.kill()
            self._watchdog = None
        self.pool.close()
        super().close()

    def begin(self, transaction: Transaction, name: str) -> Exchange:
        greenlet = gevent.getcurrent()
        at_ns = now_ns()
        if greenlet in self._open:
            raise RuntimeError("Transactions cannot be nested. End the first `with` block before")
        self._open[greenlet] = transaction
        if self._watchdog is None:
            self._watchdog = gevent.spawn(self._watch)
        exchange = Exchange(Request(name, None), at_ns)
        exchange.start_ns = at_ns
        worker = self._workers.get(greenlet)
        if worker is not None and worker.task is not None and worker.is_first_transaction:
            worker.is_first_transaction = False
            if worker.task.user is None:
                exchange.intended_ns = worker.task.intended_ns
        return exchange

    def end(self, exchange: Exchange, error: DriverError | None) -> None:
        exchange.end_ns = now_ns()
        exchange.end(error)
        greenlet = gevent.getcurrent()
        del self._open[greenlet]
        if (worker := self._workers.get(greenlet)) is not None and worker.task is not None:
            self._ended.append((exchange, worker.task))

    def _work(self, worker: _Worker) -> None:
        while True:
            task = worker.queue.get()
            task.request.work()
            worker.task = None
            self._idle.append(worker)
            self._end(task, now_ns())
            self._has_ended_task.set()

    def _watch(self) -> None:
        while True:
            gevent.sleep(TIMEOUT_CHECK_S)
            at_ns = now_ns()
            for transaction in [*self._open.values()]:
                transaction._check_time(at_ns)  # noqa: SLF001 - hidden from locustfiles

    def _wait(self, longest_ns: int) -> None:
        """Stays in gevent's event loop, which then serves each statement without this greenlet."""
        if longest_ns <= TIMER_MARGIN_NS:
            super()._wait(longest_ns)
            return
        self._has_ended_task.clear()
        self._has_ended_task.wait((longest_ns - TIMER_MARGIN_NS) / NS_PER_S)

    def _receive(self) -> None:
        """Does nothing: the workers receive their responses."""
