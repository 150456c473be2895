"""A peer of the load generator: Locust's own FastHttpUser, writing in a closed loop.

Like the scenario ``writes``, it writes a new value to a random key. It measures itself once its
users have started and warmed up, and saves a `LoadResult` to the file named by ``RESULT_FILE``.
``TASKS_PER_USER`` paces its users, with random pauses.
"""

# Locust's event hooks have no type annotations.
# mypy: disable-error-code="untyped-decorator, no-untyped-call"
import itertools
import json
import os
import random
import time
from pathlib import Path

import gevent
from locust import FastHttpUser, events, task
from locust.env import Environment

KEYS = int(os.environ["KEYS"])
VALUE_BYTES = int(os.environ["VALUE_BYTES"])
WARMUP_S = float(os.environ["WARMUP_S"])
TASKS_PER_USER = float(os.environ["TASKS_PER_USER"])
_numbers = itertools.count()


def next_key() -> str:
    return f"key-{random.randrange(KEYS)}"


def next_value() -> str:
    return str(next(_numbers)).ljust(VALUE_BYTES, ".")


@events.test_start.add_listener
def _measure_after_warmup(environment: Environment, **_: object) -> None:
    gevent.spawn_later(WARMUP_S, _measure, environment)


def _measure(environment: Environment) -> None:
    environment.stats.reset_all()
    begin_s, begin_cpu_s = time.monotonic(), time.process_time()

    @events.test_stopping.add_listener
    def save(**_: object) -> None:
        duration_s, cpu_s = time.monotonic() - begin_s, time.process_time() - begin_cpu_s
        total = environment.stats.total
        succeeded = total.num_requests - total.num_failures
        result = {
            "succeeded": succeeded,
            "failed": total.num_failures,
            "rate_per_s": succeeded / duration_s,
            "p50_ms": total.get_response_time_percentile(0.5),
            "p99_ms": total.get_response_time_percentile(0.99),
            "cpu_share": cpu_s / duration_s,
        }
        Path(os.environ["RESULT_FILE"]).write_text(json.dumps(result), encoding="utf-8")


class PlainUser(FastHttpUser):
    if TASKS_PER_USER:

        def wait_time(self) -> float:
            return random.expovariate(TASKS_PER_USER)

    @task
    def write(self) -> None:
        self.client.put(f"/kv/{next_key()}", json={"value": next_value()}, name="write")
