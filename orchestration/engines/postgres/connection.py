"""A connection of psycopg that gives up on a silent server, which libpq alone never does."""

import math
import time
from typing import Any, TypeVar, cast

import psycopg
from psycopg.abc import PQGen

T = TypeVar("T")


class Connection(psycopg.Connection[Any]):
    silence_limit_s = math.inf

    def wait(self, gen: PQGen[T], *args: Any, **options: Any) -> T:
        return super().wait(self._limited(gen), *args, **options)

    def _limited(self, operation: PQGen[T]) -> PQGen[T]:
        """Relies on psycopg to resume an operation regularly, even if its socket is not ready."""
        heard_s = time.monotonic()
        try:
            awaited = next(operation)
            while True:
                if ready := (yield awaited):
                    heard_s = time.monotonic()
                elif time.monotonic() - heard_s > self.silence_limit_s:
                    self.pgconn.finish()
                    raise psycopg.OperationalError(f"no response within {self.silence_limit_s:g} s")
                awaited = operation.send(ready)
        except StopIteration as end:
            return cast("T", end.value)
