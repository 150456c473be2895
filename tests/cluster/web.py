"""Runs `quorumeter web`, and talks to its web UI."""

from contextlib import contextmanager

import httpx

from tests.cluster.background import served
from tests.cluster.nodes import wait_until

TEXTS = "headline", "notes", "problem", "failovers"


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


@contextmanager
def playing(tool, *options):
    with tool.started("web", *options) as process, Web(served(process)) as web:
        yield web
    assert process.returncode == 143
