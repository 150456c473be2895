"""A command undoes its faults and settings on the background cluster, however it ends.

The nodes are asked directly. `status` is no witness, because a partitioned follower counts as
connected for some seconds.
"""

import json
import signal
from contextlib import suppress
from pathlib import Path

import httpx
import psycopg
import pytest

from tests.cluster.background import served, tool
from tests.cluster.nodes import http_client, wait_until
from tests.cluster.tool import rows_of
from tests.cluster.web import Web

__all__ = ["tool"]
pytestmark = pytest.mark.usefixtures("no_charts_in_commands")

TIMEOUT_S = 60


def start_cluster(tool, *options):
    done = tool.run("up", "--followers=3", "--k=1", "--delay=2:4", "--json", *options)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


class Store:
    def __init__(self, tool):
        up = start_cluster(tool)
        self.urls = [up["leader_url"], *up["follower_urls"]]

    def ask(self, path):
        """Return the answers of the nodes that serve this route in their present role."""
        with http_client(TIMEOUT_S) as client:
            responses = [client.get(f"{url}{path}") for url in self.urls]
        return [response.json() for response in responses if response.is_success]

    def settings(self):
        """Return the leader's k, and the range of its link delays."""
        (quorum,), (delays,) = self.ask("/admin/quorum"), self.ask("/admin/delays")
        return quorum["write_quorum"], delays["min_delay_ms"], delays["max_delay_ms"]

    def isolated(self):
        return [node["node_id"] for node in self.ask("/admin/status") if node["isolated"]]

    def assert_restored(self):
        def is_replicated():
            with suppress(httpx.HTTPError), http_client(5) as client:
                for url in self.urls:  # the leader may have changed
                    client.put(f"{url}/kv/mine", json={"value": "new"})
                return self.ask("/dump") == [{"mine": "new"}] * len(self.urls)
            return False

        wait_until(is_replicated, "every node has a new write, and no other", TIMEOUT_S)
        assert (self.isolated(), self.settings()) == ([], (1, 2, 4))


class Postgres:
    def __init__(self, tool):
        up = start_cluster(tool, "--engine=postgres")
        self.urls = [up["leader_url"], *up["follower_urls"]]
        self._password = Path(up["password_file"]).read_text("utf-8").strip()

    def query(self, url, statement):
        login = {"password": self._password, "options": "-c synchronous_commit=local"}
        with psycopg.connect(url, connect_timeout=5, **login) as connection:
            return connection.execute(statement).fetchone()[0]

    def k(self):
        return int(self.query(self.urls[0], "SHOW synchronous_standby_names").split()[1])

    def assert_restored(self):
        lsn = self.query(self.urls[0], "SELECT pg_logical_emit_message(true, 'mine', 'new')")

        def is_replicated():
            with suppress(psycopg.OperationalError):
                has_it = f"SELECT pg_last_wal_replay_lsn() >= '{lsn}'"
                return all(self.query(url, has_it) for url in self.urls[1:])
            return False

        wait_until(is_replicated, "every standby has a new write", TIMEOUT_S)
        assert self.k() == 1


def end_with(process, signal_name):
    number = getattr(signal, signal_name)
    process.send_signal(number)
    process.send_signal(signal.SIGCONT)
    output, _ = process.communicate(timeout=2 * TIMEOUT_S)
    assert process.returncode == 128 + number, output


# --- web ------------------------------------------------------------------------------------------

STATES = {"isolate": "partitioned", "freeze": "frozen", "kill": "killed"}
OF_FOLLOWERS = "isolate follower1, freeze follower2, kill follower3"


def change_on_page(process, faults):
    with Web(served(process)) as web:
        web.click("k", "2", then="2 of 3")
        if "delays" in web.shown()["choices"]:
            web.click("delays", "1:3")
            web.until(lambda state: state["chosen"]["delays"] == "1:3")
        for action, name in map(str.split, faults.split(", ")):
            web.click(action, name)
            web.until(
                lambda state, shown=(name, STATES[action]): (
                    shown in [(card["name"], card["state"]) for card in state["cards"]]
                )
            )


@pytest.mark.parametrize(
    ("faults", "signal_name"),
    [
        (OF_FOLLOWERS, "SIGINT"),
        ("isolate leader", "SIGHUP"),
        ("isolate follower2, kill leader", "SIGTERM"),
    ],
)
def test_web_after_a_signal(tool, faults, signal_name):
    store = Store(tool)
    with tool.started("web") as process:
        change_on_page(process, faults)
        end_with(process, signal_name)
    store.assert_restored()


def test_web_after_locust_has_exited(tool):
    store = Store(tool)
    with tool.started("web") as process:
        change_on_page(process, "isolate follower1, freeze leader")
        (locust,) = tool.processes("locust")
        locust.kill()
        output, _ = process.communicate(timeout=2 * TIMEOUT_S)
    assert (process.returncode, "Locust exited unexpectedly" in output) == (2, True)
    store.assert_restored()


def test_web_on_postgres(tool, require_server):
    require_server("postgres")
    postgres = Postgres(tool)
    with tool.started("web") as process:
        change_on_page(process, OF_FOLLOWERS)
        end_with(process, "SIGINT")
    postgres.assert_restored()


# --- chaos ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(("role", "signal_name"), [("follower", "SIGINT"), ("leader", "SIGTERM")])
def test_chaos_after_a_signal_during_a_partition(tool, role, signal_name):
    store = Store(tool)

    def is_partitioned():
        nodes = store.ask("/admin/status")
        return any(node["isolated"] and node["role"] == role for node in nodes)

    faults = ("--allow-faults=leader,follower1,follower2,follower3", "--lagging=1", "--kills=100")
    options = ("--attach", store.urls[0], "--k=0", "--rate=50", "--yes", "--out", tool.home)
    with tool.started("chaos", *faults, *options) as process:

        def is_caught():
            """The partition could end before the signal arrives, unless the run is stopped."""
            process.send_signal(signal.SIGSTOP)
            if not (is_still_partitioned := is_partitioned()):
                process.send_signal(signal.SIGCONT)
            return is_still_partitioned

        wait_until(lambda: is_partitioned() and is_caught(), f"a {role} is cut off", 2 * TIMEOUT_S)
        end_with(process, signal_name)
    store.assert_restored()


# --- sweep and saturate ---------------------------------------------------------------------------


def measuring(tool, cluster, *options):
    trials = ("--k=2", "--warmup=0", "--yes", "--out", tool.home)
    return (*options, "--attach", cluster.urls[0], *trials)


@pytest.mark.parametrize(
    ("command", "signal_name"), [("sweep --rate=20", "SIGINT"), ("saturate --start=20", "SIGTERM")]
)
def test_measurement_after_a_signal(tool, command, signal_name):
    store = Store(tool)
    with tool.started(*measuring(tool, store, *command.split(), "--delay=6:8")) as process:
        wait_until(lambda: store.settings() == (2, 6, 8), "the settings apply", TIMEOUT_S)
        wait_until(lambda: len(store.ask("/dump")[0]) > 2, "the load has written", TIMEOUT_S)
        end_with(process, signal_name)
    store.assert_restored()


def test_search_after_its_end(tool):
    store = Store(tool)
    search = ("saturate", "--slo=p50<1us", "--start=80", "--duration=300ms", "--delay=6:8")
    done = tool.run(*measuring(tool, store, *search))
    rows = rows_of(tool.home)
    assert {(row["k"], *row["delay_ms"]) for row in rows} == {(2, 6, 8)}, done.stderr
    store.assert_restored()


def test_sweep_of_postgres_after_a_signal(tool, require_server):
    require_server("postgres")
    postgres = Postgres(tool)
    with tool.started(*measuring(tool, postgres, "sweep", "--rate=20")) as process:
        wait_until(lambda: postgres.k() == 2, "the sweep's k applies", TIMEOUT_S)
        end_with(process, "SIGTERM")
    postgres.assert_restored()
