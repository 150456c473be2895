"""Drills on the built-in store: its probe, and the exit codes of real failovers."""

import json
import shlex
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from orchestration.engines.interface.probe import ProbeError, Symptom
from orchestration.engines.kv import probe as kv_probe
from orchestration.engines.kv.probe import KvProbe
from orchestration.engines.lifecycle import open_cluster
from tests.cluster.drill import advice
from tests.cluster.drill.drills import wait_for
from tests.cluster.drill.in_process import latest_summary, quorumeter  # noqa: F401 - a fixture
from tests.cluster.drill.proxies import HAPROXY, running_haproxy
from tests.cluster.nodes import http_client
from tests.features import require_disk
from tests.orchestration.clusters import described
from tests.orchestration.report.junit_files import parse

# ruff: noqa: F811 - pytest passes the imported fixture

TOKEN = "hush-4711-hush-4711"
TABLE = "quorumeter_drill_0badcafe"
COMMAND = f"{shlex.quote(sys.executable)} -m orchestration"


def failure_of(operation, *arguments, **keywords):
    with pytest.raises(ProbeError) as failure:
        operation(*arguments, **keywords)
    return failure.value.symptom, failure.value.is_definite


def drill_keys(cluster, url):
    return [key for key in cluster.client.get(f"{url}/dump").json() if "drill" in key]


def leader_of(probe):
    with closing(probe.connect(for_writes=True)) as session:
        session.write(0)
        return session.identity.name


def test_keys_are_read_and_removed_without_touching_others(make_cluster, monkeypatch):
    cluster = make_cluster(1, 1, CLUSTER_TOKEN=TOKEN)
    cluster.wait_ready()
    monkeypatch.setattr(kv_probe, "BATCH_OPERATIONS", 7)
    monkeypatch.setattr(kv_probe, "_CHUNK_BYTES", 2_000)
    others = {f"{TABLE}0:1": "x", "quote": f'"{TABLE}:2":' * 99}
    cluster.put_many([*others.items()])
    numbers, url = {*range(0, 450, 3)}, cluster.followers[0].url
    probe = KvProbe(url, TOKEN, TABLE)
    with closing(probe.connect(for_writes=True)) as session:
        assert session.identity.name == "leader of epoch 1"
        assert session.describe().durability == "k=1, acknowledged from memory"
        assert session.describe().replication == "synchronous"
        assert session.describe().revealed.quorum == 1
        assert session.describe().revealed.cluster_id
        for number in numbers:
            session.write(number)
        assert (session.read(3, 9), session.read(0, 500)) == ({3, 6}, numbers)
        with closing(probe.connect(for_writes=False)) as reader:
            assert (reader.identity.name, reader.read(1, 10_000)) == ("follower1", numbers - {0})
            assert failure_of(reader.write, 1) == (Symptom.READ_ONLY, True)
    with closing(probe.connect(for_writes=True)) as session:
        session.drop()
    dump = cluster.client.get(f"{url}/dump", headers={"Authorization": f"Bearer {TOKEN}"})
    assert dump.json() == others
    for token in ("", "wrong", "hush\n"):
        with pytest.raises(ProbeError, match=r"token|invalid") as failure:
            KvProbe(url, token, TABLE).connect(for_writes=True)
        assert "hush" not in str(failure.value)


def test_keys_are_removed_within_the_batch_limit_of_the_node(make_cluster):
    cluster = make_cluster(0, 0, MAX_BATCH_OPERATIONS="2")
    cluster.wait_ready()
    cluster.put_many([(f"{TABLE}:{number}", "1") for number in range(9)])
    with closing(KvProbe(cluster.leader.url, "", TABLE).connect(for_writes=True)) as session:
        session.drop()
    assert drill_keys(cluster, cluster.leader.url) == []


def test_follower_without_a_disk_is_not_said_to_flush(make_cluster, tmp_path):
    require_disk()
    cluster = make_cluster(1, 1)
    cluster.stop()
    cluster.client = http_client(timeout_s=20)
    cluster.leader.environment["DATA_DIR"] = str(tmp_path / "leader")
    cluster.start(*cluster.nodes)
    cluster.wait_ready()
    with closing(KvProbe(cluster.leader.url, "", TABLE).connect(for_writes=True)) as session:
        assert session.describe().durability == "k=1, acknowledged from memory by some nodes"


@pytest.mark.parametrize("token", ["", TOKEN])
def test_command_for_manual_removal_works(token, make_cluster, require_program, monkeypatch):
    require_program("curl")
    cluster = make_cluster(0, 0, CLUSTER_TOKEN=token)
    cluster.wait_ready()
    cluster.put_many([(f"{TABLE}:0", "1"), (f"{TABLE}:12", "1"), ("other", "1")])
    monkeypatch.setenv("CLUSTER_TOKEN", token)
    monkeypatch.setenv("NO_PROXY", "*")
    by_hand = KvProbe(cluster.leader.url, token, TABLE).by_hand
    assert TOKEN not in by_hand
    if token:
        assert subprocess.run(
            ["sh", "-c", f"unset CLUSTER_TOKEN; {by_hand}"], check=False
        ).returncode
    subprocess.run(["sh", "-c", by_hand], check=True)
    keys = (f"{TABLE}:0", f"{TABLE}:12", "other")
    assert [cluster.get(key).status_code for key in keys] == [404, 404, 200]


def test_manual_removal_works_from_a_followers_url_and_after_a_failover(
    make_cluster, require_program, monkeypatch
):
    require_program("curl")
    monkeypatch.setenv("NO_PROXY", "*")
    cluster = make_cluster(2, 1)
    cluster.wait_connected()
    probe = KvProbe(cluster.followers[0].url, "", TABLE)
    leader_of(probe)
    cluster.promote(cluster.nodes["follower2"])
    assert drill_keys(cluster, cluster.followers[1].url)
    subprocess.run(["sh", "-c", probe.by_hand], check=True)
    assert not drill_keys(cluster, cluster.followers[1].url)


def test_probe_leaves_an_isolated_leader_that_still_accepts_writes(make_cluster):
    cluster = make_cluster(2, 0)
    cluster.wait_connected()
    probe = KvProbe(cluster.leader.url, "", TABLE)
    assert leader_of(probe) == "leader of epoch 1"
    cluster.admin("isolation", isolated=True).raise_for_status()
    assert leader_of(probe) == "leader of epoch 1"
    members = [node.url for node in cluster.followers]
    cluster.promote(cluster.followers[0], force=True, members=members)
    assert leader_of(probe) == "leader of epoch 2"


def test_unacknowledged_write_is_unknown_and_a_dead_node_refuses(make_cluster):
    cluster = make_cluster(1, 1, REQUEST_TIMEOUT="0.3")
    cluster.wait_ready()
    probe = KvProbe(cluster.leader.url, "", TABLE)
    with closing(probe.connect(for_writes=True)) as session, cluster.followers[0].paused():
        assert failure_of(session.write, 1) == (Symptom.TIMED_OUT, False)
    with closing(probe.connect(for_writes=False)) as session:
        cluster.leader.kill()
        assert failure_of(session.write, 2) == (Symptom.REFUSED, False)
    assert failure_of(probe.connect, for_writes=True) == (Symptom.REFUSED, True)


def test_load_balancer_is_never_bypassed(make_cluster, require_program):
    require_program(*HAPROXY)
    cluster = make_cluster(2, 1)
    cluster.wait_connected()
    ports = [int(node.environment["PORT"]) for node in cluster.nodes.values()]
    with running_haproxy(ports) as proxy:
        probe = KvProbe(f"http://127.0.0.1:{proxy.port}", "", TABLE)
        assert leader_of(probe) == "leader of epoch 1"
        cluster.promote(cluster.nodes["follower1"])
        health = f"{cluster.leader.url}/health"
        wait_for(lambda: cluster.client.get(health).json()["role"] == "follower", "the step-down")
        assert failure_of(leader_of, probe) == (Symptom.READ_ONLY, True)
        proxy.switch_to(ports[1])
        assert leader_of(probe) == "leader of epoch 2"


def test_etcd_is_refused(require_server, tmp_path, quorumeter):
    require_server("etcd")
    folders = {"log_dir": tmp_path / "nodes", "data_dir": tmp_path / "data"}
    with open_cluster(*described("etcd", followers=0, **folders)) as cluster:
        result = quorumeter("drill", cluster.leader_url, "--yes")
    assert (result.code, "etcd is not supported" in result.err) == (2, True), result.err


def test_crash_of_the_background_clusters_leader_is_measured(tool, quorumeter):
    assert tool.run("up", "--followers", "3", "--k", "2", "--delay", "0").returncode == 0
    try:
        url = json.loads(quorumeter("status", "--json").out)["leader_url"]
        # Writes resume before this trigger ends, and --settle is above its default.
        command = advice.KV_CRASH.replace("quorumeter", COMMAND) + " && sleep 2"
        trigger = ("--trigger", command, "--settle", "12", "--rate", "10")
        required = ("--expect", "failover", "--require", "downtime<5m", "--require", "lost=0")
        result = quorumeter("drill", url, *trigger, *required, "--yes", "--out", "out")
    finally:
        quorumeter("down")
    summary = latest_summary()
    assert (result.code, summary["failovers"], summary["result"]) == (0, 1, "passed"), result
    assert "a new server (127.0.0.1:" in result.err
    assert summary["duration_s"] - summary["rounds"][0]["end_ns"] / 1e9 > 11
    assert summary["acknowledged"] < 20 * summary["duration_s"]
    verdict, *limits = parse(Path("out/latest/junit.xml").read_bytes()).iter("testcase")
    assert [case.get("name") for case in limits] == ["downtime<5m", "lost=0"]
    assert not any(map(len, (verdict, *limits)))
    assert "passed: lost=0" in Path("out/latest/summary.md").read_text("utf-8")


def test_each_round_fails_over_and_a_breach_exits_with_99(make_cluster, quorumeter):
    cluster = make_cluster(2, 1)
    cluster.wait_connected()
    trigger = f"{COMMAND} failover --node {cluster.leader.url} --to follower$QUORUMETER_ROUND --yes"
    options = ("--trigger", trigger, "--times", "2", "--settle", "1", "--require", "downtime<1us")
    options += ("--expect", "no-failover")
    result = quorumeter("drill", cluster.leader.url, *options, "--yes", "--out", "out", "--json")
    summary = json.loads(result.out)
    assert (result.code, summary["failovers"], summary["lost"]) == (99, 2, 0), result.err
    assert [round_["exit_code"] for round_ in summary["rounds"]] == [0, 0]
    assert "the primary changed despite --expect no-failover" in summary["doubts"]
    for number in (1, 2):
        log = Path(f"out/latest/trigger-{number}.log").read_text("utf-8")
        assert f"New leader: follower{number}" in log
    assert not drill_keys(cluster, cluster.followers[1].url)


@pytest.mark.parametrize(
    ("ending", "require", "code"), [("false", "rpo=0", 1), ("true", "lost<100000", 0)]
)
def test_loss_outranks_a_failed_trigger_unless_it_is_permitted(
    ending, require, code, make_cluster, quorumeter
):
    cluster = make_cluster(1, 0)
    cluster.wait_connected()
    cluster.admin("delays", min_delay_ms=60_000, max_delay_ms=60_000).raise_for_status()
    follower = cluster.followers[0].url
    failover = f"{COMMAND} failover --node {follower} --force --yes"
    trigger = f"kill -9 {cluster.leader.pid} && {failover} && {ending}"
    options = ("--trigger", trigger, "--settle", "1", "--require", require)
    result = quorumeter("drill", cluster.leader.url, *options, "--yes", "--out", "out")
    assert (result.code, latest_summary()["lost"] > 0) == (code, True), result
    assert not drill_keys(cluster, follower)


def test_quiet_drill_takes_no_output_of_its_trigger_for_markup(make_cluster, quorumeter):
    cluster = make_cluster(1, 0)
    cluster.wait_connected()
    options = ("--trigger", "echo '[/etc/patroni.yml]'; exit 3", "--settle", "1", "--quiet")
    result = quorumeter("drill", cluster.leader.url, *options, "--yes", "--out", "out")
    assert result.code == 2, result
