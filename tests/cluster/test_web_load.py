"""One load, started and changed from both pages. tests/browser/test_one_load.py has sequences."""

import json
import shlex
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.cluster.background import tool
from tests.cluster.nodes import ROOT, wait_until
from tests.cluster.web import HELD_STOP, await_row, playing, table

__all__ = ["tool"]
HTTP_USER = ROOT / "locustfiles" / "http_user.py"
WITH_OWN_QUORUM = """
import os
from locust import HttpUser, constant, events, task

@events.init_command_line_parser.add_listener
def add_option(parser):
    parser.add_argument("--write-quorum", default="one")
    parser.add_argument("--items", type=int, default=1)

class Reader(HttpUser):
    host = os.environ["QUORUMETER_DATABASE_URL"] + "/"
    wait_time = constant(0.1)

    @task
    def read(self):
        self.client.get("health", name=self.environment.parsed_options.write_quorum)
"""
HANGS_ON_STOP = """
from locust import HttpUser, constant, task

class Patient(HttpUser):
    wait_time = constant(0.1)

    @task
    def read(self):
        self.client.get("/health")

    def on_stop(self):
        while self.client.get("/admin/quorum").json()["write_quorum"]:
            pass
"""


def submit(web, **fields):
    return web.post("/swarm", data={"user_count": 1, "spawn_rate": 1} | fields).json()


def test_ramp_up_is_shown_and_pauses_for_a_replica_check(tool):
    """At this spawn rate, the ramp-up would take hours."""
    with playing(tool, "--followers", "1", "-f", HTTP_USER) as web:
        assert submit(web, user_count=3, spawn_rate=0.0001)["success"]
        state = web.until(lambda state: "ramping to 3, and 1 is" in state["notes"].get("Load", ""))
        assert state["chosen"]["load"] == "3"
        web.await_writes()
        web.click("compare", "")
        state = web.until(lambda state: state["parity"]["tone"] != "soft" and not state["pending"])
        assert state["parity"]["tone"] == "good"
        web.await_writes()


def test_button_starts_a_load_without_the_limits_of_an_earlier_form(tool):
    with playing(tool, "--followers", "0") as web:
        assert submit(web, total_requests=3, warmup=0, duration=1, run_time=3)["success"]
        web.until(lambda state: state["seconds"] and state["chosen"]["load"] == "0")
        web.click("load", "50")
        await_row(web, "key-value store", more_than=250)


@pytest.mark.parametrize("engine", ["kv", "postgres"])
def test_replica_check_gives_way_to_a_start_and_shows_no_result(tool, require_server, engine):
    """The check waits for the partitioned follower, which lacks the writes.

    On PostgreSQL, it runs in the cluster's supervisor.
    """
    if engine != "kv":
        require_server(engine)
    with playing(tool, "--engine", engine, "--followers", "2", "--k", "1", "--delay", "1:3") as web:
        web.click("isolate", "follower2", then="one more")
        web.click("load", "50")
        web.await_writes()
        web.click("load", "0")
        web.until(lambda state: [click["action"] for click in state["pending"]] == ["compare"])
        assert submit(web, write_quorum=0)["success"]
        state = web.until(lambda state: state["chosen"]["load"] != "0" and not state["pending"])
    assert (state["chosen"]["k"], state["parity"]["tone"]) == ("0", "soft")


def test_own_load_goes_to_no_other_host(tool):
    with playing(tool, "--followers", "1") as web:
        nodes = json.loads(tool.run("status", "--json").stdout)["nodes"]
        leader, follower = (node["url"] for node in nodes)
        refusal = submit(web, host=follower, write_quorum=0)
        assert f"goes to the cluster's leader, {leader}." in refusal["message"]
        assert web.shown()["chosen"]["k"] == "1"
        assert submit(web, host=f"{leader.replace('127.0.0.1', 'localhost')}/")["success"]
        web.await_writes()


def test_locustfile_keeps_its_own_option_and_its_path_on_the_new_leader(tool, tmp_path):
    (path := tmp_path / "own.py").write_text(WITH_OWN_QUORUM)
    with playing(tool, "--followers", "1", "-f", path) as web:
        assert "--items must be" in submit(web, items="x", cluster_write_quorum=0)["message"]
        assert "Unknown fields: item." in submit(web, item=1, cluster_write_quorum=0)["message"]
        assert web.shown()["chosen"]["k"] == "1"
        assert submit(web, write_quorum="all", cluster_write_quorum=0)["success"]
        await_row(web, "all")
        assert web.shown()["chosen"]["k"] == "0"
        web.click("k", "1", then="1 of 1")
        web.click("lead", "follower1", then="was promoted")
        leader_url = json.loads(tool.run("status", "--json").stdout)["leader_url"]
        wait_until(
            lambda: web.get("/running-load").json()["shared"]["host"] == f"{leader_url}/",
            "the users have the new host",
        )
        assert "all (k=0)" in table(web)


def test_existing_redis_gets_the_k_of_the_form(tool, require_server):
    """Such a cluster does not know the k that its clients send."""
    require_server("redis")
    started = tool.run("up", "--engine", "redis", "--followers", "1", "--delay", "100", "--json")
    with playing(tool, "--attach", json.loads(started.stdout)["leader_url"], "--yes") as web:
        assert submit(web, write_quorum=1)["success"]
        assert float(await_row(web, "key-value store")["key-value store"]["50%"]) >= 100
        assert web.shown()["chosen"]["k"] == "1"


def test_k_can_be_changed_while_users_hang_in_on_stop(tool, tmp_path):
    """Such a user may be waiting for the very quorum that a lower k would give it."""
    (path := tmp_path / "hanging.py").write_text(HANGS_ON_STOP)
    with playing(tool, "--followers", "1", "-f", path) as web, ThreadPoolExecutor() as threads:
        web.click("load", "1")
        web.await_writes()
        stopping = threads.submit(web.post, "/stop")
        wait_until(
            lambda: web.get("/running-load").json()["shared"]["state"] == "cleanup", "it stops"
        )
        web.click("k", "0", then="any follower")
        assert stopping.result().json()["success"]


def test_button_starts_a_load_after_a_form_with_no_users(tool):
    with playing(tool, "--followers", "0") as web:
        assert submit(web, user_count=0)["success"]
        wait_until(lambda: web.get("/stats/requests").json()["state"] == "running", "it runs")
        web.click("load", "50")
        web.await_writes()


def test_restarted_load_keeps_its_limit(tool):
    with playing(tool, "--followers", "1", "--delay", "0") as web:
        assert submit(web, rate=20, total_requests=200, warmup=0)["success"]
        await_row(web, "key-value store", more_than=10)
        web.click("compare", "")
        web.until(lambda state: state["parity"]["tone"] == "good" and not state["pending"])
        wait_until(lambda: web.get("/stats/requests").json()["state"] == "stopped", "it ends", 60)
        seconds = web.shown()["seconds"]
    # The page may not have the last second yet.
    assert 150 < sum(sum(row[4:7]) for row in seconds) <= 201


def test_new_k_on_redis_loses_no_request(tool, require_server):
    require_server("redis")
    with playing(tool, "--engine", "redis", "--followers", "1", "--delay", "500") as web:
        assert submit(web, rate=20, total_requests=120, warmup=0, write_quorum=1)["success"]
        await_row(web, "key-value store")
        web.click("k", "0")
        wait_until(lambda: web.get("/stats/requests").json()["state"] == "stopped", "it ends", 60)
        rows = table(web)
    assert rows.keys() == {"key-value store (k=0)", "key-value store (k=1)"}
    assert sum(int(row["Request Count"]) for row in rows.values()) == 120


def test_failover_interrupts_users_that_hang_in_on_stop(tool, tmp_path):
    (path := tmp_path / "hanging.py").write_text(HANGS_ON_STOP)
    with playing(tool, "--followers", "2", "--k", "2", "-f", path) as web:
        web.click("load", "1")
        web.await_writes()
        web.click("freeze", "leader", then="There is no leader")
        web.click("lead", "follower1", then="was promoted")
        wait_until(lambda: "Interrupting on_stop" in web.get("/logs").text, "they are stopped", 60)
        web.await_writes()
        web.click("k", "0", then="any follower")  # so that they can stop at the end


def test_replica_check_does_not_revive_a_load_that_is_ending(tool, tmp_path):
    (path := tmp_path / "hanging.py").write_text(HANGS_ON_STOP)
    with playing(tool, "--followers", "1", "-f", path) as web:
        assert submit(web, run_time=2)["success"]
        wait_until(lambda: web.get("/stats/requests").json()["state"] == "cleanup", "it ends", 60)
        web.click("compare", "")
        web.until(lambda state: state["parity"]["tone"] == "good" and not state["pending"])
        report = web.get("/stats/requests").json()
    assert (report["state"], report["user_count"]) == ("stopped", 0)


def test_edit_during_a_pause_does_not_revive_a_load_that_is_then_stopped(tool, tmp_path):
    (path := tmp_path / "held.py").write_text(HELD_STOP)
    with playing(tool, "--followers", "1", "-f", path) as web, ThreadPoolExecutor() as pool:
        assert submit(web)["success"]
        web.until(lambda state: state["chosen"]["load"] == "1")
        web.click("compare", "")
        wait_until(lambda: web.get("/running-load").json()["shared"]["state"] == "paused", "paused")
        edit = pool.submit(submit, web, user_count=2)
        wait_until((tmp_path / "submitted").exists, "the form has arrived")
        stop = pool.submit(web.post, "/stop")
        wait_until(lambda: web.get("/running-load").json()["shared"]["state"] != "paused", "Stop")
        (tmp_path / "may-stop").touch()
        stop.result().raise_for_status()
        assert "has stopped" in edit.result()["message"]
        assert web.get("/running-load").json()["shared"]["state"] == "stopped"


def test_replicas_are_compared_again_after_a_load_that_had_no_users(tool):
    with playing(tool, "--followers", "1", "-f", HTTP_USER) as web:
        for keys in ("(1 key)", "(2 keys)"):  # each user has a key of its own
            assert submit(web, user_count=1)["success"]
            web.until(lambda state: state["chosen"]["load"] == "1")
            web.await_writes()
            assert submit(web, user_count=0)["success"]
            web.until(lambda state, due=keys: due in state["parity"]["text"])


def test_edit_keeps_the_run_time(tool):
    with playing(tool, "--followers", "0") as web:
        assert submit(web, rate=10, run_time=15)["success"]
        web.await_writes()
        assert submit(web, rate=20)["success"]
        web.until(lambda state: state["chosen"]["load"] == "0")


@pytest.mark.parametrize(("engine", "option"), [("kv", "--attach"), ("postgres", "--app")])
def test_suggested_sweep_connects_an_application_to_its_cluster(
    tool, require_server, engine, option
):
    require_server("postgres")
    application = "-f", HTTP_USER, "--host", "http://127.0.0.1:1"
    with playing(tool, "--engine", engine, "--followers", "1", *application) as web:
        _, *arguments = shlex.split(web.shown()["command"])
        values = {
            "--attach": json.loads(tool.run("status", "--json").stdout)["leader_url"],
            "--app": f'"{sys.executable}" -m http.server 1',
        }
        arguments[arguments.index(option) + 1] = values[option]
        done = tool.run(*arguments, "--dry-run")
    assert done.returncode == 0, done.stderr
