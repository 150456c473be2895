"""A baseline for the part ``generator``: Locust's own FastHttpUser, writing in a closed loop.

It saves its number of requests, duration and CPU time to the file named by ``RESULT_FILE``.
``TASKS_PER_USER`` paces its users, with random pauses.
"""

# Locust's event hooks have no type annotations.
# mypy: disable-error-code="untyped-decorator"
import itertools
import json
import os
import random
import time
from pathlib import Path

from locust import FastHttpUser, events, task

VALUE = "v" * 64
KEYS = 1_000
TASKS_PER_USER = float(os.environ.get("TASKS_PER_USER", "0"))
_numbers = itertools.count()


@events.test_start.add_listener
def _measure(**_: object) -> None:
    begin_s, begin_cpu_s = time.monotonic(), time.process_time()

    @events.test_stop.add_listener
    def save(**_: object) -> None:
        result = next(_numbers), time.monotonic() - begin_s, time.process_time() - begin_cpu_s
        Path(os.environ["RESULT_FILE"]).write_text(json.dumps(result), encoding="utf-8")


class PlainUser(FastHttpUser):
    if TASKS_PER_USER:

        def wait_time(self) -> float:
            return random.expovariate(TASKS_PER_USER)

    @task
    def write(self) -> None:
        self.client.put(f"/kv/key-{next(_numbers) % KEYS}", json={"value": VALUE}, name="write")
