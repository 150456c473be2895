"""``quorumeter chaos`` and ``quorumeter node`` as a user runs them."""

import json
import re
import signal
import socket
import sys
from collections import defaultdict
from itertools import pairwise
from typing import NamedTuple
from urllib.parse import urlsplit

import httpx
import psutil
import pytest

from orchestration.cli.main import run as run_command
from orchestration.engines.base.faults import injection
from orchestration.engines.lifecycle import open_cluster
from orchestration.engines.postgres import local as postgres
from orchestration.failover.chaos.campaign import RESUME_LIMIT_S
from orchestration.failover.chaos.plan import CLIENTS
from orchestration.histories.files import read_history
from orchestration.system import processes
from tests.cluster.nodes import http_client, wait_until
from tests.cluster.tool import run_folder
from tests.features import require_disk
from tests.orchestration.clusters import cluster_of, described

NAMES = "leader,follower1,follower2,follower3"
SHORT = ("--followers", "2", "--kills", "2", "--quiet", "--json")
ONE_FAULT = ("--k", "1", "--followers", "2", "--kills", "1", "--rate", "200", "--quiet")
# Ended by the test; few writes show what it asks.
ENDLESS = ("--k", "1", "--followers", "2", "--kills", "100", "--rate", "100")


class Kept(NamedTuple):
    """A cluster that was not started for a run: its nodes, the first leader first."""

    urls: list[str]
    client: httpx.Client

    def isolated(self):
        statuses = [self.client.get(f"{url}/admin/status").json() for url in self.urls]
        return [status["node_id"] for status in statuses if status["isolated"]]


def summary_of(out):
    """The results of the only run."""
    return dict(json.loads((run_folder(out) / "summary.json").read_text("utf-8")))


def highest_rate_per_s(out):
    """The rate if all clients kept the shortest interval between two writes in the history."""
    (history,) = run_folder(out).glob("histories/*")
    starts_ns = defaultdict(list)
    for operation in read_history(history):
        if operation.kind == "write":
            starts_ns[operation.process].append(operation.start_ns)
    pairs = (pair for own in starts_ns.values() for pair in pairwise(sorted(own)))
    return CLIENTS * 1e9 / min(later - earlier for earlier, later in pairs)


@pytest.mark.smoke
def test_short_run_fails_over_without_data_loss(tool, tmp_path):
    """On a busy machine the crash may meet no write in flight; then the verdict is unknown."""
    options = ("--k", "1", "--followers", "2", "--kills", "1", "--faults", "crash", "--rate", "100")
    done = tool.run("chaos", *options, "--seed", "4711", "--json", "--out", tmp_path)
    assert done.returncode in {0, 2}, done.stderr
    (outcome,) = json.loads(done.stdout)["goods"]
    assert (outcome["faults"] + outcome["idle"], outcome["lost"]) == (1, 0)
    assert (outcome["acknowledged"] > 0, outcome["history"]) == (True, "valid")
    assert 60 < highest_rate_per_s(tmp_path) <= 100
    assert "delay_seed=4711" in (run_folder(tmp_path) / "nodes/k1-0/leader.log").read_text("utf-8")


def test_leaders_that_crash_or_are_partitioned_lose_no_acknowledged_write(tool, tmp_path):
    """At k=1. The history confirms it, and can be checked again on its own."""
    done = tool.run("chaos", "--k", "1", *SHORT, "--label", "my note", "--out", tmp_path)
    assert done.returncode == 0, done.stderr
    told = json.loads(done.stdout)
    assert told == summary_of(tmp_path)
    (goods,) = told["goods"]
    assert (goods["faults"], goods["losing"], goods["lost"]) == (2, 0, 0)
    assert goods["survived"] + goods["vanished"] > 0  # of the writes under way
    assert goods["losing_share_at_most"] == pytest.approx(0.95)  # one fault of each type
    assert set(goods["outages"]) == {"crash", "isolate"}
    assert goods["history"] == "valid"
    (history,) = run_folder(tmp_path).glob("histories/*")
    again = tool.run("check", history)
    assert again.returncode == 0, again.stdout + again.stderr
    assert "0 of" in again.stdout
    more = tool.run("chaos", "--resume", run_folder(tmp_path), "--kills", "1", "--quiet", "--json")
    assert json.loads(more.stdout)["goods"][0]["faults"] == 3, more.stderr
    assert "<b>my note</b>" in (tmp_path / "index.html").read_text("utf-8")
    assert "Write latency: crash" in (run_folder(tmp_path) / "report.html").read_text("utf-8")
    tool.assert_nothing_left()


@pytest.mark.alone  # both faults must follow an acknowledgment in time
def test_lost_disk_of_a_leader_costs_no_acknowledged_write(tool, tmp_path):
    """At k=1, whether the leader's data is wiped or its disk is full, and even if followers lag."""
    faults = ("wipe", "full-disk") if sys.platform == "linux" else ("wipe",)
    options = ("--k", "1", "--ack", "fsync", "--faults", ",".join(faults), "--lagging", "1")
    done = tool.run("chaos", *options, *SHORT, "--after-ack", "--out", tmp_path)
    assert done.returncode == 0, done.stderr
    (goods,) = summary_of(tmp_path)["goods"]
    # On a busy machine one may come too late after an acknowledgment, and does not count.
    assert (goods["faults"] + goods["idle"], goods["lost"]) == (2, 0)
    assert set(goods["outages"]) == set(faults)
    log = (run_folder(tmp_path) / "nodes" / "k1-0" / "follower1.log").read_text("utf-8")
    log += (run_folder(tmp_path) / "nodes" / "k1-0" / "follower2.log").read_text("utf-8")
    assert "isolated from all other nodes" in log
    assert "File too large" in log
    tool.assert_nothing_left()


@pytest.mark.parametrize(
    ("name", "options", "model"),
    [
        # The second partitioned leader had been promoted; it must wait for a replica too.
        pytest.param("mariadb", ("--k", "1", "--faults", "isolate"), "session", id="mariadb"),
        pytest.param("etcd", ("--faults", "crash,pause"), "linearizable", id="etcd"),
    ],
)
def test_other_engines_keep_what_a_follower_has_acknowledged(
    tool, tmp_path, require_server, name, options, model
):
    """This holds for every leader fault, and whoever chooses the new leader."""
    require_server(name)
    done = tool.run("chaos", "--engine", name, *options, *SHORT, "--out", tmp_path)
    assert done.returncode == 0, done.stderr
    (goods,) = json.loads(done.stdout)["goods"]
    # A crash may hit no write in flight, because etcd responds within a millisecond.
    assert (goods["k"], goods["faults"] + goods["idle"], goods["lost"]) == (1, 2, 0)
    assert (goods["model"], goods["history"]) == (model, "valid")
    tool.assert_nothing_left()


def test_leader_that_acknowledges_alone_takes_writes_with_it(tool, tmp_path):
    """At k=0 the loss is counted and sets the exit code, but needs no investigation."""
    options = ("--k", "0", "--faults", "isolate", "--ack", "fsync", *SHORT)
    done = tool.run("chaos", *options, "--out", tmp_path)
    assert done.returncode == 1, done.stderr
    (goods,) = json.loads(done.stdout)["goods"]
    assert (goods["losing"], goods["forced"]) == (2, 2)
    assert goods["lost"] > 0
    assert "lost data" in done.stderr
    run = run_folder(tmp_path)
    assert "acknowledged but then lost" in (run / "contradiction.svg").read_text("utf-8")
    assert not [*run.glob("*data")]


@pytest.mark.usefixtures("no_charts_in_commands")
def test_writes_that_only_one_zone_has_are_lost_with_it(tool, tmp_path):
    """At k=1 only a forced promotion succeeds; k=2 waits for a follower in another zone."""
    options = ("--k", "1,2", "--kills", "1", "--faults", "zone", "--quiet")
    done = tool.run("chaos", *options, "--delay", "a=5,b=400:500,c=400:500", "--out", tmp_path)
    assert done.returncode == 1, done.stderr
    assert summary_of(tmp_path)["is_loss_expected"]
    assert "lost data" in done.stdout
    at_k1, at_k2 = summary_of(tmp_path)["goods"]
    assert (at_k1["losing"], at_k1["refused"]) == (1, 1)
    assert (at_k2["lost"], at_k2["refused"]) == (0, 0)
    assert not list(run_folder(tmp_path).glob("violated_data/*"))
    rounds = (run_folder(tmp_path) / "rounds.jsonl").read_text("utf-8").splitlines()
    # Another node is promoted only after the longest link delay.
    assert all(fault["led_ns"] - fault["began_ns"] > 500e6 for fault in map(json.loads, rounds))


def one_fault(tool, out, engine, fault, *options):
    """Returns the exit code, the outcome at k=1, and the console output."""
    done = tool.run(
        "chaos", "--engine", engine, "--faults", fault, *ONE_FAULT, *options, "--out", out
    )
    assert done.returncode in {0, 1, 99}, done.stderr
    return done.returncode, summary_of(out)["goods"][0], " ".join(done.stdout.split())


@pytest.mark.usefixtures("no_charts_in_commands")
def test_writes_that_stay_blocked_after_a_zone_failure_are_no_downtime(
    tool, tmp_path, require_server
):
    require_server("postgres")
    code, outcome, printed = one_fault(tool, tmp_path, "postgres", "zone", "--delay", "a=1,b=5")
    assert code == (1 if outcome["lost"] else 99)
    assert outcome["outages"]["zone"]["blocked"] == 1
    assert "until repaired" in printed
    assert "did not resume until the failed nodes were restored" in printed


@pytest.mark.parametrize(("timeout_ms", "exit_code"), [("5000", 1), ("4294967295", 0)])
def test_partition_that_outlasts_the_timeout_loses_data(
    tool, tmp_path, require_server, timeout_ms, exit_code
):
    require_server("mariadb")
    setting = f"rpl_semi_sync_master_timeout={timeout_ms}"
    code, outcome, _ = one_fault(tool, tmp_path, "mariadb", "long-isolate", "--set", setting)
    assert (code, outcome["losing"]) == (exit_code, exit_code)


@pytest.mark.parametrize("method", ["ANY", "FIRST"])
@pytest.mark.usefixtures("no_charts")
def test_silent_standby_blocks_commits_only_with_first(
    tmp_path, require_server, monkeypatch, method
):
    """With FIRST they wait for wal_sender_timeout. ANY keeps the default, as a wide margin."""
    require_server("postgres")
    timeout_ms = {"ANY": 60_000, "FIRST": 15_000}[method]
    monkeypatch.setitem(postgres.PARAMETERS, "wal_sender_timeout", timeout_ms)
    options = ("--engine=postgres", "--faults=silent-follower", f"--out={tmp_path}", *ONE_FAULT)
    code = run_command(["chaos", *options, f"--set=synchronous_standbys={method}"])
    (outcome,) = summary_of(tmp_path)["goods"]
    outage = outcome["outages"]["silent-follower"]
    assert (code, outcome["faults"], outage["blocked"]) == (0, 0, 0)
    assert (outage["median_ms"] > timeout_ms * 5 / 6) == (method == "FIRST")
    assert timeout_ms / 1_000 < RESUME_LIMIT_S


def test_wipe_deletes_the_data_and_the_follower_with_the_most_is_promoted(tmp_path):
    require_disk()
    options = {"log_dir": tmp_path, "data_dir": tmp_path / "data", "ack": "fsync"}
    with open_cluster(*described("kv", followers=3, **options)) as cluster:
        leader, first, second, third = cluster.nodes
        wait_until(cluster.is_whole, "all nodes follow", 60)
        cluster.set_quorum(1)
        with http_client(60) as client:
            for node in (first, third):
                client.post(f"{leader.url}/admin/links/{node.node_id}", json={"state": "down"})
            client.put(f"{leader.url}/kv/a", json={"value": "1"}).raise_for_status()
        injection.begin("wipe", cluster, leader)
        assert [node.data_dir.exists() for node in cluster.nodes] == [False, True, True, True]
        assert cluster.promote("most-received").leader_url == second.url


def test_rule_chooses_between_the_standby_that_received_and_the_one_that_applied(
    tmp_path, require_server, monkeypatch
):
    require_server("postgres")
    options = {
        "log_dir": tmp_path,
        "data_dir": tmp_path / "data",
        "ack": "fsync",
        "secret": "hush-4711",
    }
    with open_cluster(*described("postgres", followers=2, delay_ms=(1, 1), **options)) as cluster:
        leader, applying, receiving = cluster.nodes

        def wait_for(node, condition):
            wait_until(lambda: cluster._ask(node.url, f"SELECT {condition}")[0][0], condition, 60)

        cluster.set_quorum(1)
        cluster._ask(receiving.url, "SELECT pg_wal_replay_pause()")
        wait_for(receiving, "pg_get_wal_replay_pause_state() = 'paused'")
        cluster._ask(leader.url, "CREATE TABLE applied ()")
        wait_for(applying, "to_regclass('applied')")
        cluster.isolate(applying.node_id, is_on=True)
        cluster._ask(leader.url, "CREATE TABLE received ()")

        def stop_at_the_choice(*arguments, choose=postgres.choose):
            raise LookupError(choose(*arguments))  # so that all rules see the same standbys

        monkeypatch.setattr(postgres, "choose", stop_at_the_choice)
        expected = {"most-applied": applying, "most-received": receiving, "quorum": receiving}
        for rule, node in expected.items():
            with pytest.raises(LookupError, match=node.url):
                cluster.promote(rule)


def test_silent_follower_of_a_full_quorum_blocks_writes(tool, tmp_path):
    _, outcome, _ = one_fault(tool, tmp_path, "kv", "silent-follower", "--k", "2")
    assert (outcome["lost"], outcome["outages"]["silent-follower"]["blocked"]) == (0, 1)
    page = (run_folder(tmp_path) / "report.html").read_text(encoding="utf-8")
    assert "were restored" in page
    assert not re.search("failovers with|forced promotion|each failover|to the promotion", page)


def test_leader_acknowledges_nothing_once_its_zone_is_lost(tmp_path, monkeypatch):
    """Not even at k=0, however late its process is killed."""
    cluster = cluster_of("kv", log_dir=tmp_path)
    states = []
    try:
        cluster.start()
        kill = processes.kill
        monkeypatch.setattr(
            processes, "kill", lambda victims: (states.append(victims[0].status()), kill(victims))
        )
        injection.begin("zone", cluster, cluster.nodes[0])
    finally:
        cluster.stop()
    assert states == [psutil.STATUS_STOPPED]


def test_data_of_nodes_that_lost_what_they_had_promised_are_kept(tool, tmp_path):
    """No loss is expected in this configuration; the choice of the new leader provokes one."""
    options = ("--k", "1", "--rule", "most-received", "--ack", "fsync", *SHORT)
    options += ("--faults", "zone", "--delay", "0:500", "--kills", "4")  # one fault may lose none
    done = tool.run("chaos", *options, "--out", tmp_path)
    assert done.returncode == 1, done.stderr
    run = run_folder(tmp_path)
    kept = {path.name for path in (run / "violated_data" / "k1-0").iterdir()}
    assert kept == {"leader", "follower1", "follower2"}
    assert "was saved in violated_data/k1-0" in (run / "report.html").read_text("utf-8")


def test_what_a_killed_run_leaves_is_cleaned_up_by_the_next_command(tool, tmp_path):
    """A frozen node does not end with the process that has started it."""
    with tool.started("chaos", *ENDLESS, "--faults", "pause", "--out", tmp_path) as run:
        histories = tmp_path / "chaos"
        wait_until(lambda: [*histories.glob("*/histories/*")], "clients write", 40)
        nodes = [tool.node(name) for name in ("leader", "follower1", "follower2")]
        stopped = psutil.STATUS_STOPPED
        wait_until(lambda: any(node.status() == stopped for node in nodes), "one is frozen", 40)
        run.kill()
        run.wait()
    next_command = tool.run("node", "freeze", "leader")
    assert "No background cluster is running" in next_command.stderr
    assert "left behind by a chaos run that was killed" in next_command.stderr
    tool.assert_nothing_left()


@pytest.mark.usefixtures("no_charts_in_commands")
def test_interrupted_run_heals_and_reports_what_it_has(tool, tmp_path):
    """Whatever the leader suffers at that moment."""
    with tool.started("chaos", *ENDLESS, "--faults", "crash", "--out", tmp_path) as run:
        wait_until(lambda: [*tmp_path.glob("chaos/*/histories/*")], "clients write", 40)
        log = run_folder(tmp_path) / "nodes" / "k1-0" / "leader.log"
        wait_until(
            lambda: "is following" in log.read_text("utf-8"), "a leader was lost, and follows", 40
        )
        wait_until(lambda: log.read_text("utf-8").count("is following") > 1, "and another one", 40)
        run.send_signal(signal.SIGINT)
        told, _ = run.communicate(timeout=60)
    assert run.returncode == 130, told
    assert summary_of(tmp_path)["status"] == "interrupted"
    assert summary_of(tmp_path)["goods"][0]["lost"] == 0
    tool.assert_nothing_left()


@pytest.mark.usefixtures("no_charts_in_commands")
def test_partition_that_is_interrupted_counts_as_a_failover_with_data_loss(tool, tmp_path):
    """The run can then be resumed with the command that it prints."""
    options = ("--k", "0", "--followers", "2", "--kills", "1", "--faults", "isolate")
    with tool.started("chaos", *options, "--rate", "100", "--out", tmp_path) as run:
        wait_until(lambda: [*tmp_path.glob("chaos/*/histories/*")], "clients write", 40)
        logs = [*run_folder(tmp_path).glob("nodes/k0-0/follower*.log")]
        # A partition that ends before the promotion loses nothing.
        wait_until(
            lambda: any("epoch 2" in log.read_text("utf-8") for log in logs), "a promotion", 40
        )
        run.send_signal(signal.SIGINT)
        printed, _ = run.communicate(timeout=60)
    assert run.returncode == 130, printed
    (outcome,) = summary_of(tmp_path)["goods"]
    assert (outcome["losing"], outcome["faults"], outcome["outages"]) == (1, 1, {})
    assert outcome["lost_in_a_fault"] == [outcome["lost"]]
    assert "incomplete" in printed
    (folder,) = re.findall(r"quorumeter chaos --resume ([^\s`]+)", printed)
    resumed = tool.run("chaos", "--resume", folder, "--json")
    (outcome,) = json.loads(resumed.stdout)["goods"]
    assert (outcome["losing"], outcome["faults"]) == (2, 2), resumed.stderr
    assert outcome["outages"]["isolate"]["faults"] == 2
    tool.assert_nothing_left()


def test_second_ctrl_c_leaves_out_the_last_checks(tool, tmp_path):
    """Their result is then unknown, but no process is left running."""
    with tool.started("chaos", *ENDLESS, "--faults", "crash", "--out", tmp_path) as run:
        wait_until(lambda: [*tmp_path.glob("chaos/*/histories/*")], "clients write", 40)
        log = run_folder(tmp_path) / "nodes" / "k1-0" / "leader.log"
        wait_until(
            lambda: log.read_text("utf-8").count("is following") > 1, "a leader was lost", 40
        )
        run.send_signal(signal.SIGINT)
        assert run.stdout is not None
        while "Ctrl-C again" not in run.stdout.readline():
            assert run.poll() is None
        run.send_signal(signal.SIGINT)
        told, _ = run.communicate(timeout=60)
    assert run.returncode == 130, told
    (goods,) = summary_of(tmp_path)["goods"]
    assert (goods["verdict"], goods["lost"]) == ("unknown", 0)
    tool.assert_nothing_left()


@pytest.fixture
def kept(tool):
    """A background cluster that keeps running after each command except the last."""
    up = tool.run("up", "--followers", "3", "--k", "2", "--delay", "0:2", "--json")
    assert up.returncode == 0, up.stderr
    addresses = json.loads(up.stdout)
    with http_client(10) as client:
        yield Kept([addresses["leader_url"], *addresses["follower_urls"]], client)
    assert tool.run("down").returncode == 0
    tool.assert_nothing_left()


@pytest.mark.usefixtures("no_charts_in_commands")
def test_running_cluster_keeps_its_data_and_its_quorum(tool, kept, tmp_path):
    """Its leaders are partitioned at another k. The output names the new leader, and how to revert.

    The nodes know each other by different URLs than those passed, as containers do.
    """
    theirs = {"once-a-0": "theirs", "key-0": "theirs too"}
    for key, value in theirs.items():
        kept.client.put(f"{kept.urls[0]}/kv/{key}", json={"value": value}).raise_for_status()
    leader, *followers = [url.replace("127.0.0.1", "localhost") for url in kept.urls]
    reached = [word for url in followers for word in ("--follower", url)]
    options = ("--attach", leader, *reached, "--allow-faults", NAMES, "--k", "1", "--lagging", "1")
    done = tool.run("chaos", *options, "--kills", "1", "--json", "--yes", "--out", tmp_path)
    assert done.returncode == 0, done.stderr
    (goods,) = json.loads(done.stdout)["goods"]
    assert (goods["faults"], goods["lost"], goods["history"]) == (1, 0, "valid")
    (back,) = re.findall("switch back to the node leader, run:\n  quorumeter (.*)", done.stderr)
    assert tool.run(*back.split(), "--yes").returncode == 0
    assert kept.client.get(f"{kept.urls[0]}/dump").json() == theirs
    assert kept.client.get(f"{kept.urls[0]}/admin/quorum").json()["write_quorum"] == 2


def test_isolation_that_a_killed_run_leaves_is_cleaned_up_by_the_next_command(tool, kept, tmp_path):
    """Nothing else would end the partition, because the nodes keep running."""
    options = ("--attach", kept.urls[0], "--allow-faults", NAMES, "--lagging", "1", "--yes")
    with tool.started("chaos", *options, "--kills", "100", "--out", tmp_path) as run:

        def is_caught():
            run.send_signal(signal.SIGSTOP)
            if kept.isolated():
                return True
            run.send_signal(signal.SIGCONT)
            return False

        wait_until(lambda: kept.isolated() and is_caught(), "a node is cut off", 60)
        run.kill()
        run.wait()
    assert kept.isolated()
    next_command = tool.run("engines")
    assert "which was left partitioned by a chaos run that was killed" in next_command.stderr
    assert not kept.isolated()
    assert tool.run("engines").stderr == ""


def test_nodes_are_injured_by_hand(tool):
    """A node is frozen, partitioned and killed, and recovers each time."""
    up = tool.run("up", "--followers", "2", "--k", "1", "--json")
    assert up.returncode == 0, up.stderr
    try:

        def is_well():
            return tool.run("status").returncode == 0

        for injury, cure in (("freeze", "thaw"), ("isolate", "reconnect"), ("kill", "start")):
            assert tool.run("node", injury, "follower1").returncode == 0
            assert injury == "isolate" or not is_well()
            if injury == "freeze":  # or it would be partitioned once it resumes
                assert "follower1 is frozen" in tool.run("node", "isolate", "follower1").stderr
            if injury == "kill":
                address = urlsplit(json.loads(up.stdout)["follower_urls"][0])
                with socket.create_server((str(address.hostname), address.port or 0)):
                    taken = tool.run("node", cure, "follower1")
                assert (taken.returncode, "failed to start" in taken.stderr) == (2, True)
            assert tool.run("node", cure, "follower1").returncode == 0
            wait_until(is_well, f"follower1 is well after {cure}")
        twice = tool.run("node", "start", "follower1")
        assert (twice.returncode, "is already running" in twice.stderr) == (2, True)
        unknown = tool.run("node", "freeze", "follower9")
        assert (unknown.returncode, "follower1, follower2" in unknown.stderr) == (64, True)
    finally:
        assert tool.run("down").returncode == 0
    tool.assert_nothing_left()
