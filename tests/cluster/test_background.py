"""Background clusters that a supervisor runs: real databases, and an engine of another package."""

import json
import os
import re
import signal
import socket
import stat
import subprocess
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

import psutil
import psycopg
import pymysql
import pytest

from orchestration.cluster.web.controller import Controller
from orchestration.config.cluster import ClusterRequest
from orchestration.config.target import parse_target
from orchestration.engines.background import lookup
from orchestration.engines.background.messages import Call, Reply, read_record
from orchestration.engines.background.proxy import ClusterProxy
from orchestration.engines.base import ownership
from orchestration.engines.base.failover_wording import quorum_of_clients
from orchestration.engines.base.faults import injection
from orchestration.engines.base.operations import change_keys
from orchestration.engines.interface.administration import FailoverRequest
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.registry import find
from orchestration.engines.kv.client import NodeClient
from orchestration.errors import ClusterError, UsageError
from orchestration.json_lines import Channel, ChannelClosedError
from orchestration.load.contract.live import Click
from orchestration.runner.clusters import ask_consent, identify_cluster
from orchestration.system import processes
from orchestration.system.network import free_ports
from tests.cluster.background import execute, state, succeed
from tests.cluster.nodes import http_client, wait_until
from tests.cluster.plugin_site import site, with_packages  # noqa: F401 - a fixture
from tests.cluster.tool import ROOT, rows_of, run_folder

__all__ = ["state"]
SHORT_SWEEP = ("--trials", "1", "--warmup", "0s", "--duration", "300ms", "--rate", "50", "--quiet")


def refuse(tool, *arguments, code=2):
    done = execute(tool, arguments, {})
    assert done.returncode == code, done.stdout + done.stderr
    return done.stderr


def roles_of(status):
    return {node["node_id"]: (node["role"], node["state"]) for node in status["nodes"]}


def assert_gone(state, record):
    """Servers overwrite their environment, so the tool's own check does not see all of them."""
    assert record.processes
    assert not any(map(processes.find_own, (record.supervisor, *record.processes)))
    assert not any(path.exists() for path in (state.path, state.password_path, state.data_dir))
    assert not [*Path(ownership.OPEN_FOLDER).glob(f"{ownership.PREFIX}{record.supervisor.pid}-*")]


def test_postgres_from_up_to_down(tool, state, require_server, tmp_path):
    program = Path(require_server("postgres"))
    up = succeed(tool, "up", "--engine", "postgres", "--followers", "2", "--delay", "1:3", "--json")
    url, password_file = up["leader_url"], Path(up["password_file"])
    password = password_file.read_text().strip()
    assert {stat.S_IMODE(path.stat().st_mode) for path in (password_file, state.path)} == {0o600}
    assert password not in json.dumps(up) + state.path.read_text()
    assert "A background cluster is already running" in refuse(tool, "up")

    for parameter in ("currentSchema=x", "role=x", "dbname=x", "options=-csearch_path%3Dx"):
        with pytest.raises(UsageError, match=r"cannot apply the parameter (options|dbname)"):
            identify_cluster(ClusterRequest(attach_url=parse_target(f"{url}?{parameter}", "URL")))
    identify_cluster(ClusterRequest(attach_url=f"{url}?sslmode=disable&application_name=x"))

    succeed(tool, "node", "freeze", "follower1")
    assert "follower1 is frozen" in refuse(tool, "status")
    succeed(tool, "node", "kill", "leader")
    assert "(1 of 2, 2 required)" in refuse(tool, "failover", "--yes")
    succeed(tool, "node", "thaw", "follower1")
    assert succeed(tool, "failover", "--dry-run", "--json")["promotion"] is None
    promotion = succeed(tool, "failover", "--to", "follower2", "--yes", "--json")["promotion"]
    assert (promotion["write_quorum"], promotion["may_have_lost"]) == (1, "")
    succeed(tool, "node", "start", "leader")

    # The URL that `up` printed is now a standby's.
    out = tmp_path / "out"
    reads = ("--workload", "mixed", "--read-from", "followers")
    sweep = tool.run("sweep", "--attach", url, "--k", "2", *reads, *SHORT_SWEEP, "--out", out)
    assert sweep.returncode in {0, 2}, sweep.stderr
    (row,) = rows_of(out)
    assert (row["k"], row["errors"], row["parity"]["status"]) == (2, {}, "match")
    assert row["samples"]
    assert "delays were simulated" in (run_folder(out) / "report.html").read_text()
    assert not any(
        password.encode() in path.read_bytes() for path in out.rglob("*") if path.is_file()
    )
    assert "--ack does not match" in refuse(
        tool, "sweep", "--attach", url, "--ack", "apply", code=64
    )

    status = succeed(tool, "status", "--attach", url, "--json")
    assert (status["write_quorum"], status["leader_url"]) == (1, promotion["leader_url"])
    assert roles_of(status)["leader"] == ("follower", "up")
    manual = (ROOT / "docs/guides/clusters.md").read_text(encoding="utf-8")
    (command,) = re.findall(r"^\$ (PGPASSWORD=.*)$", manual, re.MULTILINE)
    path = f"{program.resolve().parent}{os.pathsep}{os.environ['PATH']}"
    variables = {"FILE": str(password_file), "URL": status["leader_url"], "PATH": path}
    psql = subprocess.run(
        ["/bin/sh", "-c", command], env=variables, capture_output=True, check=True
    )
    assert psql.stdout.split()[2] == b"0"  # neither the sweep nor the test write left a row

    # With another state folder, it is an existing cluster like any other.
    existing = ("--attach", status["leader_url"], "--password-file", password_file, "--json")
    elsewhere = {"QUORUMETER_STATE_DIR": str(tmp_path / "elsewhere")}
    assert len(succeed(tool, "status", *existing, **elsewhere)["nodes"]) == 3
    assert succeed(tool, "parity", *existing, **elsewhere)["status"] == "match"

    record = read_record(state)
    succeed(tool, "node", "freeze", "follower1")
    assert "Stopped 3 nodes" in succeed(tool, "down")
    assert_gone(state, record)


@pytest.mark.parametrize("command", [("down",), ("up", "--followers", "0")])
def test_killed_supervisor_is_cleaned_up_after(tool, state, require_server, command):
    require_server("valkey")
    succeed(tool, "up", "--engine", "valkey", "--followers", "1", "--delay", "1", "--ack", "fsync")
    record = read_record(state)
    assert state.data_dir.exists()
    processes.freeze([processes.find(record.nodes[1].process)])  # so that it outlives its parent
    psutil.Process(record.supervisor.pid).kill()
    wait_until(lambda: not processes.find_own(record.supervisor), "the supervisor has exited")
    assert "has exited. Run quorumeter down" in refuse(tool, "status")
    succeed(tool, *command)
    assert not any(map(processes.find_own, record.processes))
    assert not state.data_dir.exists()


def test_interrupted_up_leaves_nothing(tool, state, require_server):
    require_server("postgres")
    with tool.started("up", "--engine", "postgres", "--followers", "2", "--delay", "1") as up:
        wait_until(
            lambda: state.path.exists() and read_record(state).processes, "a process runs", 60
        )
        record = read_record(state)
        up.send_signal(signal.SIGINT)
        up.communicate(timeout=60)
    assert up.returncode == 130
    assert_gone(state, record)


def test_supervisor_lends_the_cluster_and_restores_it(tool, state, require_server):
    require_server("valkey")
    succeed(tool, "up", "--engine", "valkey", "--followers", "1")
    check_lending(state)


def check_lending(state):
    background, context = lookup.current(), ClusterContext()
    engine, secret = find(background.spec.engine), background.secret
    url, original = background.leader_url, {"changed": "1", "deleted": "2"}
    change_keys(engine, url, secret, original, k=1)
    with background.connect(context) as observer:

        def is_restored():
            return (observer.quorum().k, observer.contents(url)) == (1, original)

        with background.borrow(context) as cluster:
            cluster.set_quorum(0)
            change_keys(engine, url, secret, {"changed": "3", "deleted": None, "added": "4"}, k=0)
            assert not is_restored()
            with pytest.raises(ClusterError, match="is using this"), background.borrow(context):
                pass
        assert is_restored()

        record = read_record(state)

        def connect():
            return Channel.over_socket(socket.create_connection(("127.0.0.1", record.port)), Reply)

        with connect() as killed_command:
            for method, arguments in (("start", {}), ("set_quorum", {"k": 0})):
                killed_command.send(Call(record.token, method, arguments, time.time() + 60))
                killed_command.receive(60)
            assert not is_restored()
        wait_until(is_restored, "the cluster is restored")

        with connect() as without_token:
            without_token.send(Call("wrong", "set_quorum", {"k": 0}, time.time() + 60))
            with pytest.raises(ChannelClosedError):
                without_token.receive(60)
        assert is_restored()


def test_switchover_and_watch(tool, state, require_server):
    require_server("valkey")
    succeed(tool, "up", "--engine", "valkey", "--followers", "2")
    check_switchover_and_watch(tool, state)


def check_switchover_and_watch(tool, state):
    assert "nothing to do" in succeed(tool, "failover")
    result = succeed(tool, "failover", "--to", "follower2", "--k", "0", "--yes", "--json")
    assert (result["promotion"]["leader"], result["promotion"]["write_quorum"]) == ("follower2", 0)
    assert "with k=0" in refuse(tool, "failover", "--to", "leader", "--yes")
    result = succeed(tool, "failover", "--to", "leader", "--k", "1", "--force", "--yes", "--json")
    assert "may have been lost" in result["promotion"]["may_have_lost"]
    succeed(tool, "node", "kill", "leader")
    assert "was promoted" in succeed(tool, "watch", "--after", "1s", "--once")
    assert read_record(state).leader_url != read_record(state).nodes[0].url


def test_postgres_is_lent_switched_over_and_watched(tool, state, require_server):
    require_server("postgres")
    succeed(tool, "up", "--engine", "postgres", "--followers", "2")
    check_lending(state)
    check_switchover_and_watch(tool, state)


@pytest.mark.usefixtures("state")
def test_postgres_failovers_that_leave_nodes_behind(tool, require_server, monkeypatch):
    def restart(_cluster, _name):
        raise ClusterError("The disk is full.")

    def show(name):
        with psycopg.connect(lookup.current().leader_url, password=lookup.current().secret) as db:
            return db.execute(f"SHOW {name}").fetchone()[0]

    require_server("postgres")
    options = ("--followers=3", "--k=2", "--ack=apply", "--set=synchronous_standbys=FIRST")
    succeed(tool, "up", "--engine=postgres", *options)
    assert show("synchronous_commit") == "remote_apply"
    assert show("synchronous_standby_names").startswith("FIRST 2")

    succeed(tool, "node", "freeze", "follower1")
    monkeypatch.setattr(ClusterProxy, "restart", restart, raising=False)
    assert "The disk is full." in refuse(tool, "failover", "--to=follower3", "--k=1", "--yes")
    assert show("synchronous_standby_names").startswith("FIRST 1")

    succeed(tool, "node", "thaw", "follower1")
    wait_until(lambda: "missed a failover" in refuse(tool, "status"), "follower1 responds", 60)
    crash_leader()
    assert "(1 of 3, 3 required)" in refuse(tool, "failover", "--yes")
    assert "k=1 and the new primary has only 0" in refuse(tool, "failover", "--force", "--yes")
    roles = roles_of(json.loads(execute(tool, ("status", "--json"), {}).stdout))
    assert roles["follower1"] == ("follower", "killed")


@pytest.mark.usefixtures("state")
def test_failover_waits_for_the_followers_to_reconnect(tool, require_server):
    require_server("valkey")
    succeed(tool, "up", "--engine", "valkey", "--followers", "2", "--k", "1", "--delay", "100")
    succeed(tool, "node", "kill", "leader")
    assert succeed(tool, "failover", "--yes", "--json")["promotion"]["write_problem"] == ""


@pytest.mark.parametrize("is_isolated", [False, True])
@pytest.mark.usefixtures("state")
def test_node_that_missed_a_failover_is_not_promoted(tool, require_server, is_isolated):
    """Its position can be the highest, although it lacks every write since then."""
    require_server("valkey")
    succeed(tool, "up", "--engine", "valkey", "--followers", "5", "--k", "3", "--delay", "1")
    background, engine = lookup.current(), find("valkey")
    with background.connect(ClusterContext()) as cluster:
        for number in range(2, 6):
            cluster.isolate(f"follower{number}", is_on=True)
        change_keys(engine, background.leader_url, "", {"lost": "x" * 10_000}, k=1)
        cluster.isolate("follower1", is_on=is_isolated)
        succeed(tool, "node", "freeze", "follower1")
        succeed(tool, "node", "kill", "leader")
        with background.administer() as administration:
            first = administration.plan_failover(FailoverRequest()).decision.execute().leader
        succeed(tool, "node", "thaw", "follower1")
        wait_until(lambda: "missed a failover" in cluster.status().node("follower1").detail, "thaw")
        wait_until(lambda: sum(node.lag == 0 for node in cluster.status().nodes) == 3, "3 follow")
        change_keys(engine, background.leader_url, "", {"kept": "1"}, k=3)
        succeed(tool, "node", "kill", first)
        with background.administer() as administration:
            plan = administration.plan_failover(FailoverRequest())
            # With Valkey, every failover has this reason. The stale node adds no other.
            assert plan.decision.execute().data_loss.endswith(f": {quorum_of_clients(engine)}.")
        assert cluster.contents(background.leader_url) == {"kept": "1"}
        assert "follower1 will be killed, because it missed a failover." in plan.explanation


@pytest.mark.parametrize("is_leaving", [False, True])
@pytest.mark.usefixtures("state")
def test_live_page_promotes_no_node_that_missed_a_failover(tool, require_server, is_leaving):
    require_server("valkey")
    succeed(tool, "up", "--engine", "valkey", "--followers", "5", "--k", "3", "--delay", "1")
    background, engine = lookup.current(), find("valkey")
    with background.connect(ClusterContext()) as cluster:
        page = Controller(cluster, engine, ())

        def click(action, name):
            page.poll()
            return page.act(Click(action, name))

        for number in range(2, 6):
            cluster.isolate(f"follower{number}", is_on=True)
        change_keys(engine, background.leader_url, "", {"lost": "x" * 10_000}, k=1)
        click("freeze", "follower1")
        click("kill", "leader")
        first = click("replace", "leader").leader
        wait_until(lambda: sum(node.lag == 0 for node in cluster.status().nodes) == 3, "3 follow")
        change_keys(engine, background.leader_url, "", {"kept": "1"}, k=3)
        click("kill", first)
        click("thaw", "follower1")
        if is_leaving:
            page.undo_faults()
            assert cluster.status().node("follower1").state != "killed"
        else:
            click("replace", first)
        assert cluster.contents(background.leader_url) == {"kept": "1"}


@pytest.mark.usefixtures("state")
def test_live_page_says_if_its_last_promotion_may_have_lost_writes(tool, require_server, capsys):
    require_server("valkey")
    succeed(tool, "up", "--engine", "valkey", "--followers", "1", "--k", "1")
    with lookup.current().connect(ClusterContext()) as cluster:
        page = Controller(cluster, find("valkey"), ())
        page.poll()
        page.act(Click("kill", "leader"))
        page.undo_faults()
    assert "may have been lost" in " ".join(capsys.readouterr().err.split())


@pytest.mark.usefixtures("state")
def test_other_addresses_of_the_background_cluster_get_a_warning(tool, require_server, capsys):
    require_server("valkey")
    succeed(tool, "up", "--engine", "valkey", "--followers", "1")
    url, followers = lookup.current().leader_url, lookup.current().follower_urls

    def is_warned(url, *follower_urls):
        request = ClusterRequest(attach_url=url, follower_urls=follower_urls, is_confirmed=True)
        ask_consent(identify_cluster(request), request, ClusterContext())
        return "ignored" in capsys.readouterr().err

    assert not is_warned(url, *followers.values())
    assert not is_warned(f"{url}?socket_timeout=5")
    assert is_warned(url.replace("valkey:", "valkeys:"))
    assert "parameter wait" in refuse(tool, "sweep", "--attach", f"{url}?wait=aof", code=64)
    assert is_warned(url, "valkey://127.0.0.1:9")


@pytest.mark.usefixtures("state")
def test_switchover_is_reported_if_the_old_leader_cannot_restart(tool, require_server, monkeypatch):
    def restart(_cluster, _name):
        raise ClusterError("The disk is full.")

    require_server("valkey")
    succeed(tool, "up", "--engine", "valkey", "--followers", "2", "--k", "2")
    monkeypatch.setattr(ClusterProxy, "restart", restart, raising=False)
    done = execute(tool, ("failover", "--to", "follower2", "--k", "1", "--yes", "--json"), {})
    assert "New primary: follower2 (k=1)." in done.stderr
    assert json.loads(done.stdout)["promotion"]["write_problem"] == ""
    assert "The disk is full." in done.stderr
    assert done.returncode == 2


@pytest.mark.usefixtures("state")
def test_promotion_is_reported_if_k_cannot_be_set(tool, require_server, monkeypatch):
    def set_quorum(_cluster, _k):
        raise ClusterError("The server is busy.")

    require_server("valkey")
    succeed(tool, "up", "--engine", "valkey", "--followers", "2", "--k", "2")
    monkeypatch.setattr(ClusterProxy, "set_quorum", set_quorum, raising=False)
    done = execute(tool, ("failover", "--to", "follower2", "--k", "1", "--yes", "--json"), {})
    assert "New primary: follower2 (k=2)." in done.stderr
    assert "The server is busy." in json.loads(done.stdout)["promotion"]["write_problem"]
    assert done.returncode == 2


def test_engine_that_elects_its_leader_is_not_promoted(tool, state, require_server, tmp_path):
    require_server("etcd")
    assert "--k does not apply" in refuse(tool, "up", "--engine", "etcd", "--k", "1", code=64)
    up = succeed(tool, "up", "--engine", "etcd", "--size", "3", "--json")
    assert "elect a new leader" in refuse(tool, "watch", code=64)
    assert "quorumeter node crash" in refuse(tool, "failover", "--to", up["follower_urls"][0])
    # An http URL would otherwise mean the built-in store.
    plan = succeed(tool, "sweep", "--attach", up["leader_url"], "--dry-run", "--out", tmp_path)
    assert "etcd" in plan
    (leader,) = (
        node.node_id for node in read_record(state).nodes if node.url == lookup.current().leader_url
    )
    succeed(tool, "node", "kill", leader)
    assert succeed(tool, "failover", "--json")["leader_url"] in up["follower_urls"]
    record = read_record(state)
    lookup.stop()
    assert_gone(state, record)


@pytest.mark.parametrize("engine", ["nats", "mariadb", "mongodb"])
def test_up_status_down(tool, state, require_server, engine):
    require_server(engine)
    up = succeed(tool, "up", "--engine", engine, "--followers", "2", "--json")
    status = succeed(tool, "status", "--attach", up["follower_urls"][0], "--json")
    succeed(tool, "sweep", "--attach", up["leader_url"], "--dry-run")
    assert (status["engine"], status["write_quorum"], len(status["nodes"])) == (engine, 1, 3)
    record = read_record(state)
    lookup.stop()
    assert_gone(state, record)


def test_engine_of_another_package(tool, state, site):  # noqa: F811 - the fixture
    variables = with_packages(site)
    try:
        succeed(tool, "up", "--engine", "minidb", "--followers", "2", **variables)
        record = read_record(state)
        succeed(tool, "node", "kill", "leader", **variables)
        promotion = succeed(tool, "failover", "--yes", "--json", **variables)["promotion"]
        assert promotion["leader"] in {"follower1", "follower2"}
    finally:
        succeed(tool, "down")  # even if the package has been uninstalled meanwhile
    assert_gone(state, record)


@pytest.mark.parametrize("engine", ["kv", "postgres"])
@pytest.mark.usefixtures("state")
def test_leader_listens_on_the_requested_port(tool, require_server, engine):
    require_server(engine)
    (port,) = free_ports(1)
    printed = succeed(tool, "up", "--engine", engine, "--followers=0", f"--port={port}")
    assert f"127.0.0.1:{port}" in printed.splitlines()[0]
    assert ("in the file" in printed) == (engine == "postgres")
    socket.create_connection(("127.0.0.1", port)).close()
    lookup.stop()


@pytest.mark.usefixtures("state")
def test_status_and_failover_tell_unequal_followers_apart(tool):
    up = succeed(tool, "up", "--delay=3,300,40", "--delay-model=fifo", "--k=1", "--json")
    url, followers = up["leader_url"], up["follower_urls"]
    with http_client(60) as client:

        def links():
            return client.get(f"{url}/admin/links").json()["links"]

        wait_until(lambda: execute(tool, ["status"], {}).returncode == 0, "all nodes follow", 60)
        for name, follower in (("follower1", followers[0]), ("follower3", followers[2])):
            seq = client.put(f"{url}/kv/a", json={"value": name}).json()["seq"]
            wait_until(lambda at=follower, seq=seq: links()[at]["contiguous"] == seq, name, 60)
            client.post(f"{url}/admin/links/{name}", json={"state": "down"})
        last = client.put(f"{url}/kv/a", json={"value": "last"})
        assert last.elapsed.total_seconds() >= 0.3

        shown = execute(tool, ["status"], {})
        assert (shown.returncode, re.findall(r"link to (\w+)", shown.stderr)) == (
            2,
            ["follower1", "follower3"],
        )
        assert "k=1 of 3 followers, link delay 3 to 300 ms (fifo)" in shown.stdout
        assert [line.split() for line in shown.stdout.splitlines() if "http" in line] == [
            ["leader", "leader", url, "1", str(seq + 1), "0", "up"],
            ["follower1", "follower", followers[0], "1", str(seq - 1), "0", "down"],
            ["follower2", "follower", followers[1], "1", str(seq + 1), "0", "up"],
            ["follower3", "follower", followers[2], "1", str(seq), "0", "down"],
        ]

        succeed(tool, "node", "kill", "leader")
        assert (
            succeed(tool, "failover", "--k=2", "--yes", "--json")["promotion"]["leader"]
            == "follower2"
        )
        assert client.get(f"{followers[1]}/admin/quorum").json()["write_quorum"] == 2
    lookup.stop()


def test_built_in_store_gets_a_data_folder_for_fsync(tool, state, tmp_path):
    succeed(tool, "up", "--followers", "0", "--ack", "fsync")
    assert [*state.data_dir.glob("leader/*")]
    for action in ("slow-disk", "restore-disk"):
        succeed(tool, "node", action, "leader")
    (log,) = state.path.parent.rglob("leader.log")
    assert re.findall(r"each disk sync to (\d+) ms", log.read_text("utf-8")) == ["100", "0"]
    lookup.stop()
    assert not state.data_dir.exists()
    succeed(tool, "up", "--followers", "0", "--data-dir", tmp_path / "data")
    assert lookup.current().spec.ack == "fsync"
    lookup.stop()
    assert [*(tmp_path / "data").glob("leader/*")]


@pytest.mark.usefixtures("state")
def test_up_continues_with_the_ports_leader_and_quorum_of_a_data_folder(tool, tmp_path):
    up = ("up", "--followers", "1", "--delay", "0", "--data-dir", tmp_path / "data", "--json")
    first = succeed(tool, *up, "--k", "1")
    succeed(tool, "failover", "--to", "follower1", "--yes")
    lookup.stop()
    done = execute(tool, (*up, "--k", "0"), {})
    assert done.returncode == 0, done.stderr
    again = json.loads(done.stdout)
    assert [again["leader_url"]] == first["follower_urls"]
    assert again["follower_urls"] == [first["leader_url"]]
    assert "keeps k=1" in done.stderr
    lookup.stop()
    fewer = execute(tool, (*up, "--followers", "0"), {})
    assert fewer.returncode == 64
    assert "Pass --followers 1" in fewer.stderr


TO_K0 = {
    "postgres": ["ALTER SYSTEM RESET synchronous_standby_names", "SELECT pg_reload_conf()"],
    "mariadb": ["SET GLOBAL rpl_semi_sync_master_enabled = OFF"],
    "mysql": ["SET GLOBAL rpl_semi_sync_source_enabled = OFF"],
}


def k_on_server(tool, state):
    """With another state folder, the supervisor is not asked."""
    existing = ("--attach", lookup.current().leader_url, "--password-file", state.password_path)
    elsewhere = {"QUORUMETER_STATE_DIR": str(tool.home / "elsewhere")}
    return succeed(tool, "status", *existing, "--json", **elsewhere)["write_quorum"]


def run_on_leader(state, *statements):
    url, engine = lookup.current().leader_url, lookup.current().spec.engine
    password, address = state.password_path.read_text().strip(), urlsplit(url)
    login = {"host": address.hostname, "port": address.port, "user": address.username}
    connect = partial(psycopg.connect, url) if engine == "postgres" else pymysql.connect
    with connect(**login, password=password, autocommit=True) as connection:
        for statement in statements:
            connection.cursor().execute(statement)


def set_k0_on_server(tool, state):
    url, engine = lookup.current().leader_url, lookup.current().spec.engine
    if engine == "kv":
        with NodeClient.from_environment() as client:
            client.set_quorum(url, 0)
        return
    run_on_leader(state, *TO_K0[engine])
    wait_until(lambda: k_on_server(tool, state) == 0, "the server has k=0", 60)


def crash_leader():
    """Kill the leader without `quorumeter node`."""
    with lookup.current().connect(ClusterContext()) as cluster:
        (leader,) = (node for node in cluster.nodes if node.url == cluster.leader_url)
        injection.begin("crash", cluster, leader)


@pytest.mark.parametrize("engine", TO_K0)
@pytest.mark.parametrize("is_borrowed", [False, True])
def test_a_k_that_was_set_on_the_server_is_shown_and_restored(
    tool, state, require_server, engine, is_borrowed
):
    require_server(engine)
    succeed(tool, "up", "--engine", engine, "--followers=1", "--k=1")
    set_k0_on_server(tool, state)
    if is_borrowed:
        with lookup.current().borrow(ClusterContext()) as cluster:
            cluster.set_quorum(1)
    assert (succeed(tool, "status", "--json")["write_quorum"], k_on_server(tool, state)) == (0, 0)


@pytest.mark.parametrize(
    ("engine", "fault"),
    [("kv", "crash"), ("postgres", "crash"), ("mariadb", "freeze"), ("mysql", "kill")],
)
def test_failover_uses_the_k_in_force(tool, state, require_server, engine, fault):
    if engine != "kv":
        require_server(engine)
    succeed(tool, "up", "--engine", engine, "--followers=2", "--k=1")
    set_k0_on_server(tool, state)
    if fault == "crash":
        crash_leader()
    else:
        succeed(tool, "node", fault, "leader")
    assert "k=0" in refuse(tool, "failover", "--yes")
    assert succeed(tool, "failover", "--force", "--yes", "--json")["promotion"]["may_have_lost"]


@pytest.mark.parametrize(("engine", "is_known"), [("postgres", True), ("mariadb", False)])
@pytest.mark.usefixtures("state")
def test_failover_says_if_the_k_in_force_is_unknown(tool, require_server, engine, is_known):
    require_server(engine)
    succeed(tool, "up", "--engine", engine, "--followers=2", "--k=1")
    succeed(tool, "node", "kill", "leader")
    first = succeed(tool, "failover", "--yes", "--json")["promotion"]
    assert first["may_have_lost"] == ""
    succeed(tool, "node", "start", "leader")
    succeed(tool, "node", "freeze", first["leader"])
    succeed(tool, "node", "thaw", first["leader"])
    crash_leader()
    assert ("is unknown" not in succeed(tool, "failover", "--dry-run")) == is_known
    second = succeed(tool, "failover", "--yes", "--json")
    assert second["promotion"]["write_quorum"] == 1
    assert (not second["reason"], not second["promotion"]["may_have_lost"]) == (is_known, is_known)


def assert_failover_needs_force(tool):
    assert "acknowledged writes with k=0" in " ".join(refuse(tool, "failover", "--yes").split())
    promotion = succeed(tool, "failover", "--force", "--yes", "--json")["promotion"]
    assert "acknowledged writes with k=0" in promotion["may_have_lost"]
    assert promotion["write_quorum"] == 1
    with lookup.current().connect(ClusterContext()) as cluster:
        assert "lost" not in cluster.contents(cluster.leader_url)


@pytest.mark.parametrize(("engine", "source"), [("mariadb", "master"), ("mysql", "source")])
def test_failover_is_unsafe_while_a_fallback_lasts(tool, state, require_server, engine, source):
    require_server(engine)
    succeed(tool, "up", "--engine", engine, "--followers=2", "--k=1", "--delay=1")

    def fall_back(key):
        succeed(tool, "node", "isolate", "leader")
        timeout = f"SET GLOBAL rpl_semi_sync_{source}_timeout"
        write = f"INSERT INTO quorumeter.kv VALUES ('{key}', '')"  # noqa: S608 - our own key
        run_on_leader(state, f"{timeout} = 1", write, f"{timeout} = 60000")

    def is_safe():
        return execute(tool, ("failover", "--to", "follower1", "--dry-run"), {}).returncode == 0

    fall_back("kept")
    assert not is_safe()
    succeed(tool, "node", "reconnect", "leader")
    wait_until(is_safe, "the replicas have caught up", 60)
    fall_back("lost")
    with lookup.current().administer() as administration:
        assert any("is asynchronous" in text for text in administration.report_status().problems)
    succeed(tool, "node", "kill", "leader")
    assert_failover_needs_force(tool)


@pytest.mark.parametrize(
    ("engine", "is_by_hand"), [("postgres", False), ("postgres", True), ("mariadb", False)]
)
def test_failover_is_unsafe_until_a_follower_has_the_writes_from_before_k_was_raised(
    tool, state, require_server, engine, is_by_hand
):
    require_server(engine)
    succeed(tool, "up", "--engine", engine, "--followers=2", "--k=1", "--delay=1")
    succeed(tool, "node", "isolate", "leader")
    write = "INSERT INTO quorumeter.kv VALUES ('lost', '')"
    if is_by_hand:  # the supervisor sees only k=1
        raise_k = "ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (*)'"
        run_on_leader(state, *TO_K0[engine], write, raise_k, "SELECT pg_reload_conf()")
        log = state.log_dir / "leader.log"
        wait_until(lambda: b'changed to "ANY 1 (*)"' in log.read_bytes(), "the reload")
    else:
        with lookup.current().connect(ClusterContext()) as cluster:
            cluster.set_quorum(0)
            run_on_leader(state, write)
            cluster.set_quorum(1)
    succeed(tool, "node", "kill", "leader")
    assert_failover_needs_force(tool)


def test_switchover_ends_if_the_k_in_force_changes_after_its_plan(tool, state, require_server):
    require_server("postgres")
    succeed(tool, "up", "--engine", "postgres", "--followers=1", "--k=1")
    with lookup.current().administer() as administration:
        plan = administration.plan_failover(FailoverRequest(target="follower1"))
        set_k0_on_server(tool, state)
        with pytest.raises(ClusterError, match="has changed since the failover was planned"):
            plan.decision.execute()


@pytest.mark.usefixtures("state")
def test_run_that_loses_its_leader_leaves_its_k_in_force(tool, require_server):
    require_server("valkey")
    succeed(tool, "up", "--engine", "valkey", "--followers=2", "--k=1")
    plan = succeed(tool, "failover", "--to", "follower1", "--dry-run")
    with suppress(ClusterError), lookup.current().borrow(ClusterContext()) as cluster:
        cluster.set_quorum(0)
        crash_leader()
    assert "with k=0" in refuse(tool, "failover", "--yes")
    assert "This failover may lose data" in plan


@pytest.mark.usefixtures("state")
def test_partitioned_primary_is_replaced_and_clients_are_told_of_the_risk(tool, require_server):
    require_server("valkey")
    succeed(tool, "up", "--engine", "valkey", "--followers=2", "--k=1", "--delay=1")
    succeed(tool, "node", "isolate", "leader")
    with lookup.current().connect(ClusterContext()) as cluster:
        wait_until(
            lambda: all(position is None for _, position in cluster.positions().followers),
            "the replicas have noticed the partition",
        )
    promotion = succeed(tool, "failover", "--to", "follower1", "--yes", "--json")["promotion"]
    assert "each client chooses its write quorum" in promotion["may_have_lost"]
