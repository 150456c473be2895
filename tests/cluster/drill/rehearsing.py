"""Rehearses `pooled_app` with the real command."""

import json
import sys
from datetime import datetime
from itertools import pairwise
from pathlib import Path

from orchestration import shell
from orchestration.system.network import HOST, free_ports
from tests.cluster.tool import Tool, run_folder

LOCUSTFILE = """
from uuid import uuid4

from locust import HttpUser, between, task

class Customer(HttpUser):
    wait_time = between(0.1, 0.3)

    def on_start(self):
        self.client.get("/login")

    @task
    def shop(self):
        self.client.get("/stock")
        note = uuid4().hex
        self.client.post(f"/orders?{note}", name="/orders", context={"stored": note})
"""
MOSTLY_READS = LOCUSTFILE.replace(
    'self.client.get("/stock")', 'for _ in range(9): self.client.get("/stock")'
)
SCHEMA = "CREATE TABLE orders (note text); CREATE TABLE jobs (note text);"


class Rehearsal:
    def __init__(self, folder, style, *options, schema=SCHEMA, users=LOCUSTFILE):
        self.tool, self.out, self._log = Tool(folder), folder / "out", folder / "orders.log"
        (folder / "users.py").write_text(users)
        (folder / "schema.sql").write_text(schema)
        (port,) = free_ports(1)
        program = Path(__file__).with_name("pooled_app.py")
        app = shell.join([sys.executable, "-P", str(program), style, str(port), str(self._log)])
        self.arguments = [
            *("rehearse", "--app", app, "-f", folder / "users.py", "-H", f"http://{HOST}:{port}"),
            *("--init", folder / "schema.sql", "--out", self.out),
            *("--users=5", "--rate=20", "--settle=2s", *options),
        ]

    def run(self, exit_code):
        """Return the output, with each run of white space as one space."""
        with self.tool.started(*self.arguments) as process:
            output, _ = process.communicate()
        assert process.returncode == exit_code, output
        self.assert_nothing_left()
        return " ".join(output.split())

    def assert_nothing_left(self):
        self.tool.assert_nothing_left()
        assert not (run_folder(self.out) / "data").exists()

    @property
    def markdown(self):
        """Unlike the console, it does not wrap the cells of the table."""
        return (run_folder(self.out) / "summary.md").read_text("utf-8")

    @property
    def faults(self):
        summary = json.loads((run_folder(self.out) / "summary.json").read_text())
        return {result["fault"]: result for result in summary["faults"]}

    def lines(self, name):
        """The records of a file in the folder of the only fault."""
        (path,) = run_folder(self.out).glob(f"faults/*/{name}")
        return [*map(json.loads, path.read_text().splitlines())]

    def own_values(self, fate):
        """The values that the application has logged as "lost" or "twice", and Locust as stored."""
        lines = self.lines("application/requests.jsonl")
        acknowledged = {line.get("stored") for line in lines if "error" not in line}
        return acknowledged & {*Path(f"{self._log}.{fate}").read_text().split()}

    def own_downtime_s(self, fault):
        """The longest gap between two orders in the application's log, during a fault's drill."""
        record = json.loads((run_folder(self.out) / "faults" / fault / "fault.json").read_text())
        began_s = datetime.fromisoformat(record["drill"]["began_at"]).timestamp()
        end_s = began_s + self.faults[fault]["drill"]["duration_s"]
        times_s = sorted(map(float, self._log.read_text().split()))
        during_s = [at_s for at_s in times_s if began_s < at_s < end_s]
        return max(later - earlier for earlier, later in pairwise(during_s))
