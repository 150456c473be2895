"""The live page over HTTP: who may click, and what clicks do. tests/browser tests its layout."""

import json
import os
import re
import subprocess
import sys
from types import SimpleNamespace

import httpx
import pytest

from orchestration.cluster.web.coordinator import MOST_WAITING_CLICKS
from orchestration.text import ABSENT
from tests.cluster.background import served, tool
from tests.cluster.nodes import wait_until
from tests.cluster.web import Web, playing

__all__ = ["tool"]
ROUTES = """
from locust.env import Environment
for rule in Environment().create_web_ui(delayed_start=True).app.url_map.iter_rules():
    print(rule.rule)
"""


def p50_ms(row):
    return 0 if row["p50"] == ABSENT else float(row["p50"].replace(",", ""))


def test_without_the_secret_only_the_page_and_its_state_answer(tool):
    routes = subprocess.check_output([sys.executable, "-c", ROUTES], text=True).split()
    assert "/stop" in routes
    routes += [f"/cluster/{name}" for name in ("", "state", "click", "order", "%2e%2e/stop")]
    with playing(tool, "--followers", "1", "--web-host", "127.0.0.1") as web:
        wrong = {"Cookie": f"quorumeter-{web.base_url.port}=x", "Authorization": "x"}
        for headers in ({}, wrong):
            assert {
                (method, route)
                for route in routes
                for method in ("GET", "HEAD", "POST", "PUT", "DELETE", "OPTIONS")
                if web.request(method, f"{route}?secret=ü", headers=headers).status_code != 403
            } == {("GET", "/"), ("GET", "/cluster/"), ("GET", "/cluster/state")}
        for typed in ("/", "/cluster"):
            assert web.get(typed, follow_redirects=True).url == web.page
        assert web.get(web.printed).status_code == 303
        assert web.get("/").status_code == 200
        for foreign in ({"Origin": "http://a.example"}, {"Host": "a.example"}):
            assert web.post("/cluster/click", headers=foreign).status_code == 403
        assert web.post("/cluster/order").status_code == 404  # not even with the secret
        assert web.post("/cluster/click", content=b"[").status_code == 400
        web.click("k", "7", then="from 0 to 1")


def test_program_drives_locust_at_the_printed_address(tool):
    """As with released versions: no other load runs before its own."""
    with playing(tool, "--followers", "0") as web:
        stats = f"{web.printed}/stats/requests"
        assert web.get(stats).json()["state"] == "ready"
        web.post(
            "/swarm", data={"user_count": 1, "spawn_rate": 1, "total_requests": 7, "warmup": 0}
        )
        web.until(lambda state: sum(row[4] for row in state["seconds"]) == 7)


@pytest.mark.skipif(os.name == "nt", reason="needs a pseudo-terminal")
def test_in_a_terminal_the_load_starts_at_once_and_followers_select_a_new_cluster(tool):
    background = json.loads(tool.run("up", "--followers", "0", "--json").stdout)["leader_url"]
    screen, terminal = os.openpty()
    command = tool.command("web", "--followers", "0")
    with (
        os.fdopen(screen) as lines,
        subprocess.Popen(
            command, env=tool.environment, stdout=terminal, stderr=terminal
        ) as process,
    ):
        os.close(terminal)
        try:
            said = served(SimpleNamespace(stdout=lines))
            assert background not in said
            with Web(said) as web:
                assert web.printed == web.page
                web.until(lambda state: state["chosen"]["load"] == "50")
                web.await_writes()
        finally:
            process.terminate()


def test_cluster_of_up_stays_whole_with_its_settings(tool):
    tool.run("up", "--followers", "2", "--delay", "2:4")
    with playing(tool, "--delay", "6:8") as web:
        assert web.shown()["chosen"]["delays"] == "6:8"
        web.click("delays", "0:0")
        web.until(lambda state: state["chosen"]["delays"] == "0:0")
        web.click("k", "2", then="2 of 2")
        web.click("freeze", "follower1", then="1 is reachable")
        web.click("kill", "follower2", then="none is reachable")
    wait_until(lambda: tool.run("status").returncode == 0, "all nodes follow", 30)
    status = json.loads(tool.run("status", "--json").stdout)
    assert (status["write_quorum"], status["delay_ms"]) == (1, [2, 4])


def test_attached_cluster_gets_no_fault_and_load_only_by_a_click(tool):
    url = json.loads(tool.run("up", "--followers", "1", "--json").stdout)["leader_url"]

    def quorum():
        return httpx.get(f"{url}/admin/quorum", trust_env=False, timeout=30).json()["write_quorum"]

    with playing(tool, "--attach", url, "--k", "0") as web:
        assert quorum() == 0
        web.click("opened", "")
        state = web.click("kill", "leader", then="not available")
        assert state["chosen"]["load"] == "0"
        assert state["choices"].keys() == {"k", "load"}
        web.click("load", "10")
        web.await_writes()
        web.click("load", "0", then="The load is off")
    assert quorum() == 1


def test_lost_zone_takes_force_and_the_load_follows_with_its_token(tool, monkeypatch):
    with_token = tool.environment | {"CLUSTER_TOKEN": "a-token-that-is-long-enough"}
    monkeypatch.setattr(type(tool), "environment", with_token)
    with playing(tool, "--delay", "a=1,b=200") as web:
        web.click("load", "50", then="whole zone, a")
        web.until(
            lambda state: [wait["text"][-3:] for wait in state["waits"][1:]] == [", a", ", b"]
        )
        web.click("kill", "follower1")
        web.click("kill", "leader", then="There is no leader")
        web.click("k", "0", then="without a leader")
        web.click("lead", "follower2", then="click Force promotion")
        web.click("force", "follower2", then="lowered to k=0")
        web.until(lambda state: state["cards"][2]["leads"])
        web.await_writes()


def test_page_counts_the_writes_that_a_partitioned_leader_lost(tool):
    with playing(tool, "--followers", "2", "--delay", "0") as web:
        web.click("k", "0", then="any follower")
        web.click("isolate", "leader", then="is partitioned")
        web.click("load", "50")
        lag = web.until(lambda state: (state["cards"][1]["lag"] or 0) > 20)["cards"][1]["lag"]
        web.click("lead", "follower1", then="click Force promotion")
        assert "with k=0" in web.shown()["problem"]
        state = web.click("force", "follower1", then="At least")
        text = state["failovers"][0]["text"]
        lost = int(re.search(r"([\d,]+) writes acknowledged at k=0 were", text)[1].replace(",", ""))
        assert lag - 1 <= lost <= 50 * (len(web.shown()["seconds"]) + 3)


def test_old_leader_gets_the_link_of_its_zone_after_a_promotion(tool):
    with playing(tool, "--delay", "a=1,b=20,far=300") as web:
        chosen = web.shown()["chosen"]["delays"]
        web.click("lead", "follower2", then="No acknowledged write was lost")
        state = web.until(lambda state: state["cards"][2]["leads"] and not state["pending"])
        nodes = json.loads(tool.run("status", "--json").stdout)["nodes"]
        urls = {node["node_id"]: node["url"] for node in nodes}
        links = httpx.get(f"{urls['follower2']}/admin/delays", trust_env=False).json()["links"]
        assert links[urls["leader"]] == links[urls["follower1"]] != links[urls["follower3"]]
        assert state["chosen"]["delays"] == chosen
        assert "--delay a=1,b=20,far=300 " in state["command"]


def test_k_option_sets_the_first_quorum(tool):
    with playing(tool, "--delay", "300,1", "--k", "2") as web:
        assert web.shown()["chosen"]["k"] == "2"
        web.click("load", "10")
        state = web.until(lambda state: any(map(p50_ms, state["rows"])))
        assert state["chosen"]["load"] == "10"
        assert min(filter(None, map(p50_ms, state["rows"]))) >= 299
    assert tool.run("web", "--followers", "1", "--k", "2").returncode == 64


def test_leader_can_be_alone_in_its_zone(tool):
    with playing(tool, "--leader-zone", "a", "--delay", "b=1,b=2") as web:
        state = web.click("k", "1", then="also survives a failure of the leader's whole zone, a")
    assert [card["facts"][0] for card in state["cards"]] == ["zone a", "zone b", "zone b"]
    assert "--leader-zone a " in state["command"]
    assert tool.run(*state["command"].split()[1:], "--dry-run").returncode == 0


def test_ignored_click_is_reported(tool):
    """Raising k on a partitioned leader takes until it times out, so later clicks queue up."""
    with playing(tool, "--followers", "1") as web:
        web.click("k", "0", then="any follower")
        web.click("isolate", "leader", then="is partitioned")
        web.click("k", "1")
        for _ in range(MOST_WAITING_CLICKS + 1):
            web.click("load", "0")
        web.until(lambda state: "was ignored" in state["problem"])


def test_cluster_that_forms_again_has_a_leader_again(tool):
    """Nodes without disks forget their epoch."""
    tool.run("up", "--followers", "1")
    with playing(tool, "--delay", "1,2") as web:  # these links do not fit the background cluster
        web.click("lead", "follower1")
        web.until(lambda state: state["cards"][1]["leads"])
        names = "leader", "follower1", "follower2"
        for action in ("kill", "start"):
            for index, name in enumerate(names):
                web.until(lambda state, at=index, due=action: due in state["cards"][at]["actions"])
                web.click(action, name)
            web.until(lambda state, due=action: due not in state["cards"][-1]["actions"])
        web.until(lambda state: state["cards"][0]["leads"])


def test_page_follows_an_election(tool, require_server):
    require_server("etcd")
    with playing(tool, "--engine", "etcd", "--size", "3") as web:
        (old,) = (card["name"] for card in web.shown()["cards"] if card["leads"])
        web.click("kill", old)
        web.until(lambda state: {card["name"] for card in state["cards"] if card["leads"]} - {old})


def test_restarted_replica_of_mariadb_follows_while_another_is_down(tool, require_server):
    require_server("mariadb")
    with playing(tool, "--engine", "mariadb", "--followers", "2") as web:
        web.click("kill", "follower1")
        web.click("kill", "follower2")
        web.until(lambda state: state["cards"][2]["actions"] == ["start"])
        web.click("start", "follower2")
        web.until(lambda state: state["cards"][2]["lag"] == 0)


@pytest.mark.parametrize("engine", ["postgres", "valkey"])
def test_other_engine_takes_a_k_and_a_new_leader(tool, require_server, engine):
    require_server(engine)
    with playing(tool, "--engine", engine, "--followers", "2", "--delay", "20") as web:
        web.click("load", "50")
        web.click("k", "1", then="1 of 2")
        web.until(
            lambda state: any(p50_ms(row) >= 20 for row in state["rows"] if "k=1" in row["name"])
        )
        web.click("kill", "leader", then="There is no primary")
        web.until(lambda state: not state["seconds"][-1][4])
        web.click("replace", "leader", then="1 of 2")
        web.await_writes()
        new = next(card["name"] for card in web.shown()["cards"] if card["leads"])
        state = web.click("kill", new, then="There is no primary")
        assert state["cards"][0]["actions"] == []  # it has no leader to copy
        web.click("replace", new, then="Click Force failover")
        web.until(lambda state: any("override" in card["actions"] for card in state["cards"]))
        web.click("override", new, then="none is reachable")


def test_background_cluster_of_another_engine_is_used_and_left_whole(tool, require_server):
    require_server("valkey")
    tool.run("up", "--engine", "valkey", "--followers", "2", "--delay", "1", "--k", "1")
    with playing(tool) as web:
        assert "--engine valkey --followers 2 " in web.shown()["command"]
        web.click("freeze", "leader", then="There is no primary")
        web.until(lambda state: "replace" in state["cards"][0]["actions"])
        web.click("replace", "leader", then="was promoted")
        web.click("load", "50")
        web.await_writes()
    wait_until(lambda: tool.run("status").returncode == 0, "all nodes follow", 30)
