"""Sweeps of external engines, which only their own module and driver know about."""

import json
from typing import Literal

import pytest

from orchestration.analysis.links import same_links
from orchestration.cli.main import run as run_command
from orchestration.engines.interface import registry
from orchestration.engines.interface.engine import Engine
from orchestration.engines.valkey import client as valkey
from orchestration.errors import ClusterError, UsageError
from orchestration.latency.measuring import benchmark
from orchestration.latency.records.run import read_run
from orchestration.latency.sweep.command import resume
from orchestration.runner.output import OutputOptions
from orchestration.system import processes
from tests.orchestration.clusters import cluster_of
from tests.orchestration.engines import fake
from tests.orchestration.latency.sweep.external_engines import swept, write_by

pytestmark = pytest.mark.usefixtures("no_charts")


@pytest.fixture(params=["k", "size"])
def axis(request, monkeypatch):
    """What a sweep of the engine ``fake`` varies."""
    engine = Engine(
        name="fake",
        title="a dict behind a socket",
        module=fake.__name__,
        client=f"{fake.__name__}_driver",
        places={"local": 0.0},
        acks={"memory": "the follower has it"},
        axis=request.param,
    )
    monkeypatch.setitem(registry.ENGINES, "fake", engine)
    fake.DATA.clear()
    varied: Literal["k", "size"] = request.param
    return varied


def test_engine_of_hundred_lines_is_swept(tmp_path, axis, monkeypatch):
    """By its write quorum, or by its number of members; its contents are compared each time."""
    monkeypatch.setattr(
        benchmark, "make_runner", write_by(lambda url, _, key, value: fake.ask(url, key, value))
    )
    chosen = {"quorums": "0-2", "followers": 2} if axis == "k" else {"sizes": "1,3,5"}
    code, manifest, rows = swept(tmp_path, engine="fake", **chosen)
    assert (code, manifest["status"], manifest["engine"]) == (0, "complete", "fake")
    followers = {row["k"]: row["followers"] for row in rows}
    assert followers == ({0: 2, 1: 2, 2: 2} if axis == "k" else {0: 0, 1: 2, 2: 4})
    assert {row["stamp"] for row in rows} == {"ok"}
    assert [len(row["parity"]["replicas"]) for row in rows] == [row["followers"] for row in rows]
    assert len(fake.DATA) == 10


@pytest.mark.extended  # it starts Locust
def test_engine_of_hundred_lines_takes_a_real_load(tmp_path, axis):
    """Locust finds the client by the name that the registry has, and writes through it."""
    chosen = {"quorums": "0,1", "followers": 1} if axis == "k" else {"sizes": "1,3"}
    _, manifest, rows = swept(tmp_path, engine="fake", **chosen)
    assert manifest["status"] == "complete"
    # Not their stamps: on a busy machine the generator is late.
    assert [row["errors"] for row in rows] == [{}, {}]
    parities = {row["k"]: row["parity"]["status"] for row in rows}
    assert parities == {
        0: "match" if axis == "k" else "none",
        1: "match",
    }  # one member has no other
    assert all(row["samples"] >= 40 for row in rows)
    assert fake.DATA


@pytest.mark.parametrize(
    ("options", "name"),
    [
        ({"quorums": "1"}, "--k"),
        ({"followers": 3}, "--followers"),
        ({"sizes": "2"}, "--size"),
        ({"links": same_links(1, (0.0, 9.0))}, "--delay"),
        ({"read_from": "followers", "workload": "mixed"}, "--read-from"),
        ({"acks": ("fsync",)}, "--ack"),
        ({"place": "compose"}, "compose"),
    ],
)
def test_what_an_engine_cannot_do_is_refused(axis, tmp_path, options, name):
    """Before anything starts, by the name of the option."""
    if axis == "k" and name in {"--k", "--followers"}:
        options = {"sizes": "3"}
        name = "--size"
    elif name == "--followers":
        name = "even number of followers"
    with pytest.raises(UsageError, match=name):
        swept(tmp_path, engine="fake", **options)
    assert not list(tmp_path.iterdir())


def test_more_members_than_there_can_be_are_refused(tmp_path):
    with pytest.raises(UsageError, match="nats supports at most 5 members"):
        swept(tmp_path, engine="nats", sizes="3,7")


def test_valkey_is_swept(tmp_path, monkeypatch, require_server):
    """A primary and its replicas are started, compared by contents, ended, and leave only logs."""
    require_server("valkey")

    def write(url, k, key, value):
        _, replicas = valkey.ask_all(url, [("SET", key, value), ("WAIT", str(k), "4000")])
        assert replicas >= k

    monkeypatch.setattr(benchmark, "make_runner", write_by(write))
    code, manifest, rows = swept(tmp_path, engine="valkey", quorums="0-2", followers=2)
    assert (code, manifest["ack"], manifest["scenario"]["place"]) == (0, "memory", "local")
    assert manifest["engine_version"].startswith("valkey ")
    assert {row["parity"]["status"] for row in rows} == {"match"}
    logs = {path.name for path in (tmp_path / "writes").glob("*/nodes/*")}
    assert logs == {"leader.log", "follower1.log", "follower2.log"}
    with pytest.raises(ClusterError):
        valkey.ask(manifest["leader_url"], "PING")


def test_run_on_servers_with_a_password_is_resumed(tmp_path, require_server):
    """They get a new one each time, and so does the load generator."""
    require_server("postgres")
    _, _, rows = swept(tmp_path, engine="postgres", quorums="0,1", followers=1)
    (folder,) = (tmp_path / "writes").iterdir()
    assert not (folder / "data").exists()
    first, _ = (folder / "trials.jsonl").read_text("utf-8").splitlines()
    (folder / "trials.jsonl").write_text(f"{first}\n")
    resume(folder, OutputOptions(is_quiet=True, prints_report=False))
    again = [*map(json.loads, (folder / "trials.jsonl").read_text("utf-8").splitlines())]
    assert [row["k"] for row in again] == [row["k"] for row in rows]
    assert all(row["samples"] and not row["errors"] for row in again)


def test_valkey_promotes_who_holds_most(tmp_path, require_server):
    """The others follow it from then on; the old primary is missing."""
    require_server("valkey")
    options = {"followers": 2, "log_dir": tmp_path}
    cluster = cluster_of("valkey", **options)
    cluster.start()
    try:
        # WAIT covers only the writes of its own connection.
        commands = [("SET", "key", "value"), ("WAIT", "2", "4000")]
        assert valkey.ask_all(cluster.leader_url, commands) == [b"OK", 2]
        old = cluster.nodes[0]
        assert old.process is not None
        processes.stop([old.process])
        assert cluster.compare().status == "error"
        assert cluster.promote("most-received").leader_url == cluster.leader_url != old.url
        assert cluster.contents(cluster.leader_url) == {"key": "value"}
        assert {replica.url: replica.status for replica in cluster.compare().replicas}[
            old.url
        ] == "error"
        with pytest.raises(ClusterError, match="does not support the promotion rule luck"):
            cluster.promote("luck")
    finally:
        cluster.stop()


def test_one_link_with_a_zone_applies_to_every_cluster_size(tmp_path, require_server):
    require_server("etcd")
    options = "--engine etcd --size 1,3 --leader-zone a --delay b=1:2 --trials 1 --rate 30"
    short = ["--duration", "1", "--warmup", "0", "--quiet", "--out", str(tmp_path)]
    assert run_command(["sweep", *options.split(), *short]) in {0, 2}  # 2 on a busy machine
    rows = read_run(tmp_path / "latest").rows
    assert {row.followers: [link.zone for link in row.links] for row in rows} == {
        0: [],
        2: ["b", "b"],
    }
