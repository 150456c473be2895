"""Runs `quorumeter web`, and talks to its web UI."""

import csv
from contextlib import contextmanager

import httpx

from tests.cluster.background import served
from tests.cluster.nodes import wait_until

TEXTS = "headline", "notes", "problem", "failovers"
# Its test stops only once the file "may-stop" exists. A form with two users creates "submitted".
HELD_STOP = """
import time
from pathlib import Path
from flask import request, request_started
from locust import HttpUser, constant, events, task

def note_form(app, **_):
    if request.form.get("user_count") == "2":
        Path(__file__).with_name("submitted").touch()

request_started.connect(note_form)

@events.test_stop.add_listener
def tidy(**_):
    while not Path(__file__).with_name("may-stop").exists():
        time.sleep(0.05)

class Reader(HttpUser):
    wait_time = constant(0.1)

    @task
    def read(self):
        self.client.get("/health")
"""


class Web(httpx.Client):
    def __init__(self, said):
        self.printed = next(line for line in said.splitlines() if line.startswith("http"))
        url = self.printed.partition("/cluster")[0]
        self.page = f"{url}/cluster/"
        super().__init__(base_url=url, trust_env=False, timeout=30)

    def shown(self):
        return self.get("/cluster/state").json()

    def until(self, holds):
        try:
            return wait_until(
                lambda: holds(state := self.shown()) and state, "the page shows it", 40
            )
        except BaseException as error:
            error.add_note(str(self.shown()))
            raise

    def click(self, action, value, then=""):
        """Clicks, and waits for these words."""
        self.post("/cluster/click", json={"action": action, "value": value}).raise_for_status()
        return self.until(lambda state: any(then in str(state[name]) for name in TEXTS))

    def await_writes(self):
        known = len(self.shown()["seconds"])
        self.until(lambda state: any(row[4] for row in state["seconds"][known:]))


def all_rows(locust, kind="requests"):
    """Locust's rows by name. Unlike /stats/requests, the downloads are not cached."""
    rows = csv.DictReader(locust.get(f"/stats/{kind}/csv").text.splitlines())
    return {row["Name"]: row for row in rows if row["Name"] != "Aggregated"}


def table(locust, kind="requests"):
    """Without the rows for a change of k, which exist only if a request began during one."""
    rows = all_rows(locust, kind)
    return {name: row for name, row in rows.items() if not name.endswith("(k changing)")}


def await_row(locust, name, more_than=0):
    def find():
        rows = table(locust)
        return name in rows and int(rows[name]["Request Count"]) > more_than and rows

    return wait_until(find, f"{name} has more than {more_than} requests", 40)


@contextmanager
def playing(tool, *options):
    with tool.started("web", *options) as process, Web(served(process)) as web:
        yield web
    assert process.returncode == 143
