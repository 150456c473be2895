"""A locustfile for two users with one task each, whose transactions end in every possible way."""

import itertools
from contextlib import suppress
from unittest.mock import patch

import gevent
from gevent.event import Event
from locust import task

from orchestration.load.drivers.base import DriverError
from orchestration.load.sending import sql_client
from orchestration.load.sql import SqlUser

SELL = "UPDATE stock SET n = n - 1 WHERE id = %s"
ORDER = "INSERT INTO orders (item) VALUES (%(item)s)"
NUMBERS = itertools.count()
HAS_LOCK = (Event(), Event())


class Outcomes(SqlUser):
    def on_start(self):
        self.is_postgres = self.host.startswith("postgresql")
        with self.transaction("start") as db:
            self.is_mariadb = "MariaDB" in db.execute("SELECT version()")[0][0]

    def on_stop(self):
        with self.transaction("stop") as db:
            db.execute(ORDER, {"item": "stop"})

    @task
    def run_all(self):
        number = next(NUMBERS)
        with suppress(DriverError):
            self.deadlock(number)
        if number:
            return
        cases = [self.rows, self.exception, self.caught_error, self.lock_timeout, self.lost]
        cases += [self.lost_commit, self.timeout, self.frozen, self.rows]
        if self.is_postgres or self.is_mariadb:  # MySQL uses locks instead
            cases.append(self.serialization)
        for case in cases:
            with suppress(DriverError, KeyError), self.transaction(case.__name__) as db:
                case(db)

    def deadlock(self, number):
        with self.transaction("deadlock") as db:
            if self.is_postgres:
                db.execute("SET LOCAL deadlock_timeout = '50ms'")
            db.execute(SELL, [1 + number])
            HAS_LOCK[number].set()
            HAS_LOCK[1 - number].wait()
            db.execute(SELL, [2 - number])

    def rows(self, db):
        text = "it's 100% \\ tea ☕"
        assert db.execute("SELECT %s, %s, 5 %% 3, %s", [7, text, None]) == [(7, text, 2, None)]
        assert db.execute("SELECT id FROM stock WHERE id < 3 ORDER BY id") == [(1,), (2,)]
        assert db.execute(ORDER, {"item": "rows"}) == []

    def exception(self, db):
        db.execute(ORDER, {"item": "exception"})
        raise KeyError

    def caught_error(self, db):
        db.execute(ORDER, {"item": "caught_error"})
        with suppress(DriverError):
            db.execute("INSERT INTO stock VALUES (1, 0)")

    def lock_timeout(self, db):
        has_lock, is_done = Event(), Event()

        def hold():
            with self.transaction("hold") as other:
                other.execute(SELL, [3])
                has_lock.set()
                is_done.wait()

        gevent.spawn(hold)
        has_lock.wait()
        try:
            db.execute("SELECT n FROM stock WHERE id = 3 FOR UPDATE NOWAIT")
        finally:
            is_done.set()

    def lost(self, db):
        self.lost_commit(db)
        db.execute("SELECT 1")

    def lost_commit(self, db):
        db.execute(ORDER, {"item": "lost"})
        if self.is_postgres:
            ((session,),) = db.execute("SELECT pg_backend_pid()")
            self.elsewhere("SELECT pg_terminate_backend(%s, 5000)", [session])
        else:
            self.elsewhere("KILL %s", db.execute("SELECT connection_id()")[0])

    def timeout(self, db):
        db.execute(ORDER, {"item": "timeout"})
        with patch.object(sql_client, "CANCEL_AFTER_NS", 0):
            db.execute("SELECT pg_sleep(60)" if self.is_postgres else "SELECT sleep(60)")

    def frozen(self, db):
        """To the client, a server that ignores the cancellation looks like a frozen one."""
        db._session.cancel = lambda: None
        with patch.multiple(sql_client, CANCEL_AFTER_NS=0, INTERRUPT_AFTER_NS=0):
            db.execute("SELECT pg_sleep(90)" if self.is_postgres else "SELECT sleep(90)")

    def serialization(self, db):
        db.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        if self.is_mariadb:
            db.execute("SET innodb_snapshot_isolation = ON")
        db.execute("SELECT n FROM stock WHERE id = 4")
        self.elsewhere(SELL, [4])
        db.execute(SELL, [4])

    def elsewhere(self, sql, params):
        def run():
            with self.transaction("elsewhere") as db:
                db.execute(sql, params)

        gevent.spawn(run).get()
