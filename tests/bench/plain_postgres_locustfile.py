"""A peer of the load generator: a plain Locust user on psycopg, writing in a closed loop.

It is Locust's own ``PostgresUser`` with parameters, so that psycopg prepares the statement. Each
user has a connection, and psycopg lets the other users run while it waits.
"""

# Locust's event hooks have no type annotations.
# mypy: disable-error-code="no-untyped-call"
import time

from locust import User, task  # isort: skip - psycopg looks for gevent when it is imported

import psycopg

from orchestration.load.drivers.postgres import UPSERT
from tests.bench.plain_locustfile import next_key, next_value


class PlainPostgresUser(User):
    def on_start(self) -> None:
        connection = psycopg.connect(self.host or "", autocommit=True)
        self._cursor = connection.cursor()

    def on_stop(self) -> None:
        self._cursor.connection.close()

    @task
    def write(self) -> None:
        row = next_key(), next_value()
        failure = None
        begin_s = time.perf_counter()
        try:
            self._cursor.execute(UPSERT, row)
        except psycopg.Error as error:
            failure = error
        self.environment.events.request.fire(
            request_type="SQL",
            name="write",
            response_time=(time.perf_counter() - begin_s) * 1_000,
            response_length=0,
            exception=failure,
        )
