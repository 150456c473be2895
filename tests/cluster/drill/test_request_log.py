"""What a real Locust writes to the request log when the drill stops it."""

import socket

from orchestration.failover.drill.live.application import Application
from orchestration.load.contract.request_log import Waiting, clock_ns
from orchestration.system.network import HOST
from tests.cluster.drill.drills import wait_for
from tests.orchestration.failover.drill.scripted import write_run

# The shutdown lasts for several ticks, as it can on a busy machine.
LOCUSTFILE = """
import time
from locust import HttpUser, events, task

class Customer(HttpUser):
    @task
    def order(self):
        self.client.post("/orders")

    def on_stop(self):
        events.request.fire(request_type="GET", name="/logout", response_time=1, response_length=0)

events.test_stop.add_listener(lambda **_: time.sleep(1))
"""


def test_log_ends_with_the_requests_that_hung_when_the_drill_ended(tmp_path):
    (locustfile := tmp_path / "locustfile.py").write_text(LOCUSTFILE)
    with socket.create_server((HOST, 0)) as silent:
        host = f"http://{HOST}:{silent.getsockname()[1]}"
        workload = {"kind": "locust", "path": str(locustfile), "host": host}
        plan = {"rate_per_s": 1, "workload": workload, "users": 2}
        run = write_run(tmp_path / "run", [], [], plan)
        application = Application(run, clock_ns(), [])
        try:
            wait_for(
                lambda: any(tick.since_ns and tick.running_users for tick in run.requests()),
                "a request that hangs",
            )
        finally:
            application.stop()
    lines = [*run.requests()]
    assert ([*lines[-1].since_ns], lines[-1].stopped_users) == (["POST /orders"], 0)
    assert all(isinstance(line, Waiting) for line in lines)
