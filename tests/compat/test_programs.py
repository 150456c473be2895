"""Programs that were written for earlier versions, by their documentation, work with this one."""

import importlib
import json
import os
import re
import runpy
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from types import SimpleNamespace

import click
import pytest

from orchestration.cli.main import cli, run
from orchestration.compat import renamed
from orchestration.engines.base import faults
from orchestration.engines.interface import registry
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.polling import wait_until
from orchestration.engines.lifecycle import for_failovers, open_cluster
from orchestration.errors import ClusterError
from orchestration.load.contract.results import read_trial
from orchestration.runner import benchmark
from tests.compat import fake_pymongo, released_engine
from tests.compat.released import VERSIONS
from tests.orchestration.clusters import described
from tests.orchestration.commands.sweep.external_engines import swept, write_by
from tests.orchestration.load import conftest

HERE = Path(__file__).parent
SESSIONS = """
    sweep saturate engines gallery chaos web tests bench truth browser compose lint types coverage
    lock simulate kills failovers catchup soak fuzz verdicts mutants random_mutants comparisons
    example wine power forecasts tests_full drills patroni_drills journeys rehearsals packaging
    pools platform docs hosts interruptions members wine_full
"""
leader_url = conftest.leader_url
pymongo = fake_pymongo.pymongo


@pytest.fixture(scope="module")
def loads(leader_url, tmp_path_factory):
    """Locust with what users wrote for each version: at once, since each takes seconds to start."""
    folder = tmp_path_factory.mktemp("loads")
    chosen = {
        "b25db94": "-f erase.py,heard.py --rate 100 --duration 0.5 --keys 50 --key-choice hotset",
        "7f12491": "-f erase.py,swap.py --rate 0 --users 2 --spawn-rate 2 --record-count 1",
    }
    common_options = ("--headless", "--only-summary", "--host", leader_url, "--warmup", "0")
    with ExitStack() as ended:
        started = {}
        for version, options in chosen.items():
            results = ("--results-dir", str(folder / version))
            started[version] = process = subprocess.Popen(
                [sys.executable, "-m", "locust", *options.split(), *common_options, *results],
                cwd=HERE / version,
                env={**os.environ, "HEARD": str(folder / "heard")},
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
            )
            ended.enter_context(process)
            ended.callback(process.kill)
        yield {
            version: SimpleNamespace(
                said=process.communicate(timeout=60)[0],
                code=process.returncode,
                operations=read_trial(folder / version, 1).operations,
                heard=folder / "heard",
            )
            for version, process in started.items()
        }


def test_the_workload_of_the_oldest_page_runs(loads):
    load = loads["b25db94"]
    assert load.code == 0, load.said
    errors = {name: operation.errors for name, operation in load.operations.items()}
    assert errors == {"write": {}, "delete": {}}
    assert sum(operation.ok for operation in load.operations.values()) == 50


def test_a_listener_hears_of_each_request(loads):
    events = [json.loads(line) for line in loads["b25db94"].heard.read_text("utf-8").splitlines()]
    assert len(events) == 50
    for _, *others in events:
        assert others == ["key-value store", True, 0, None, {"requests": 1}]


def test_operations_and_steps_run_until_a_mistake_ends_locust(loads):
    load = loads["7f12491"]
    assert load.code == 1, load.said
    assert "ValueError('the key is gone')" in load.said
    assert load.operations["delete"].ok
    assert load.operations["swap"].ok
    assert not any(operation.errors for operation in load.operations.values())


@pytest.mark.parametrize(
    ("typed", "told"),
    [
        ("saturate --durable", "--durable is now --ack=fsync"),
        ("saturate --start 100", "the search begins at 262.5/s"),
        ("sweep --k 0,1 --k 0", "the last one counts"),
        ("sweep --read-share 0.9 --read-from leader", "--read-share is ignored"),
        ("sweep --users 3 --arrivals poisson", "--arrivals is ignored"),
        ("sweep --scenario reads.toml", "--read-from is ignored"),
    ],
)
def test_a_command_line_is_carried_out_with_a_line_on_what_is_other(
    typed, told, tmp_path, monkeypatch, capsys
):
    monkeypatch.chdir(tmp_path)
    Path("reads.toml").write_text('load = {read_share = 0.9, read_from = "followers"}')
    assert run([*typed.split(), "--dry-run", "--json"]) == 0
    printed = capsys.readouterr()
    assert told in printed.err
    plan = json.loads(printed.out)
    if "--k" in typed:
        assert {trial["k"] for trial in plan["trials"]} == {0}
    if "--durable" in typed:
        assert plan["scenario"]["acks"] == ["fsync"]


@pytest.mark.parametrize("version", VERSIONS)
def test_every_option_is_there_with_its_values(version):
    """By what `--help` of each command said."""
    for line in (HERE / version / "options.txt").read_text("utf-8").splitlines():
        name, option, *values = line.split()
        command = cli if name == "quorumeter" else cli.commands[name]
        context = click.Context(command, parent=click.Context(cli, **cli.context_settings))
        parameters = {word: param for param in command.get_params(context) for word in param.opts}
        typed = [f"{option}={value}" for value in values] or [option]
        for word in renamed.arguments(typed, parameters, {}):
            today, _, value = word.partition("=")
            assert today in parameters, line
            assert not values or value in parameters[today].type.choices, line


def test_every_session_of_nox_is_there(require_program):
    """nox itself lists them, so a function that is not registered does not count."""
    command = [require_program("nox"), "--noxfile", HERE.parents[1] / "noxfile.py", "--list"]
    listed = re.findall(r"(?m)^[*-] (\w+)", subprocess.check_output(command, text=True))
    assert [name for name in SESSIONS.split() if name not in listed] == []


def test_a_history_of_the_page_on_histories_is_judged():
    assert runpy.run_path(str(HERE / "7f12491" / "history.py"))["found"].verdict == "valid"


def module(name):
    return f"tests.compat.7f12491.engines.{name}"


@pytest.mark.usefixtures("no_charts")
@pytest.mark.extended  # it starts Locust
def test_an_engine_of_users_is_swept(tmp_path, monkeypatch):
    engine = Engine(
        name="fake",
        title="a dict behind a socket",
        module=module("fake"),
        client=module("fake_driver"),
        places={"local": 0.0},
        acks={"memory": "the follower has it"},
    )
    monkeypatch.setitem(registry.ENGINES, "fake", engine)
    _, manifest, (row,) = swept(tmp_path, engine="fake", quorums="1", followers=2)
    assert (manifest["status"], row["errors"]) == ("complete", {})
    assert (row["parity"]["status"], row["samples"] > 0) == ("match", True)


@pytest.mark.usefixtures("no_charts", "pymongo")
def test_a_deployment_of_an_engine_of_users_is_measured(tmp_path, monkeypatch):
    mongodb = importlib.import_module(module("mongodb"))
    monkeypatch.setitem(registry.ENGINES, "mongodb", mongodb.MONGODB)

    def write(url, k, key, value):
        client = mongodb.CLIENT(url)
        client.prepare(k)
        assert client.ask(mongodb.Write(key, value)) == mongodb.Committed(None, None)
        client.close()

    monkeypatch.setattr(benchmark, "make_runner", write_by(write))
    leader, follower = "mongodb://127.0.0.1:27017", "mongodb://127.0.0.1:27018"
    code, manifest, rows = swept(
        tmp_path, attach_url=leader, follower_urls=(follower,), is_confirmed=True, quorums="0-2"
    )
    assert (code, manifest["status"], manifest["engine"]) == (0, "complete", "mongodb")
    assert {row["k"]: row["parity"]["status"] for row in rows} == dict.fromkeys(range(3), "match")
    assert not fake_pymongo.Collection.data, "what was written is removed"


@pytest.fixture
def released():
    """The module ``orchestration.engines.cluster``, which exists only under its released name."""
    return importlib.import_module("orchestration.engines.cluster")


@pytest.mark.extended  # it starts nodes
def test_a_released_program_controls_a_cluster_of_this_version(released, tmp_path):
    order = released.ClusterOrder(
        place="local", followers=2, ack="memory", delay_ms=(1, 2), write_quorum=2, log_dir=tmp_path
    )
    cluster = released.make_cluster("kv", order)
    try:
        cluster.start()
        assert cluster.quorum() == released.Quorum(k=2, followers=2)
        facts = cluster.facts()
        assert isinstance(facts, released.Facts)
        assert (facts.ack, facts.delay_ms) == ("memory", (1, 2))
        assert (cluster.warning(), cluster.unconfirmed(), cluster.chunks()) == ("", None, None)
        assert cluster.find_leader() is None
        cluster.set_quorum(1)
        old = cluster.nodes[0]
        faults.begin("crash", cluster, old)
        assert cluster.promote("quorum") == cluster.leader_url != old.url
        cluster.restart(old.node_id)
        released.wait_until(cluster.is_whole, "the old leader has not rejoined")
        assert cluster.compare().status == "match"
    finally:
        cluster.stop()


@pytest.mark.extended  # it starts nodes
def test_a_subclass_of_the_released_base_class_fails_over(tmp_path, monkeypatch):
    monkeypatch.setitem(registry.ENGINES, "released", released_engine.ENGINE)
    options = {"followers": 1, "ack": "memory", "delay_ms": (1.0, 2.0), "log_dir": tmp_path}
    with open_cluster(*described("released", **options)) as started:
        cluster = for_failovers(started)
        assert cluster.info().version == "released, delays (1.0, 2.0)"
        cluster.set_quorum(1)
        assert released_engine.ask(cluster.leader_url, "write", key="a", value="b") == {"acks": 1}
        assert cluster.chunks()[0] > 0, "the write went through the relay"
        old, follower = cluster.nodes
        faults.begin("crash", cluster, old)
        assert cluster.promote("most-received").leader_url == cluster.leader_url == follower.url
        cluster.restart(old.node_id)
        wait_until(cluster.is_whole, "the old leader has not rejoined")
        assert cluster.contents(old.url) == {"a": "b"}
        assert cluster.compare().status == "match"


def test_a_released_program_gets_its_own_class_back(released, monkeypatch):
    monkeypatch.setitem(registry.ENGINES, "released", released_engine.ENGINE)
    order = released.ClusterOrder(
        engine="released", place="local", followers=3, write_quorum=2, variables={"A": "b"}, tag="t"
    )
    cluster = released.make_cluster("released", order)
    assert type(cluster) is released_engine.ReleasedCluster
    assert cluster.order == order


def test_a_released_engine_keeps_the_defaults_of_optional_methods(monkeypatch):
    engine = Engine(name="fake", title="", module=module("fake"), places={"local": 0.0}, acks={})
    monkeypatch.setitem(registry.ENGINES, "fake", engine)
    with open_cluster(*described("fake", followers=1)) as cluster:
        assert cluster.info().ack == "memory"
        assert (cluster.positions(), cluster.written(), cluster.nodes) == (None, None, ())
        assert (cluster.waits(), cluster.is_whole()) == ({}, False)
        with pytest.raises(ClusterError, match="does not support the promotion rule quorum"):
            cluster.promote("quorum")
        with pytest.raises(ClusterError, match="Cannot restart leader"):
            cluster.restart("leader")


@pytest.mark.parametrize(
    ("old_module", "names"),
    [
        ("engines.cluster", "Cluster ClusterOrder Facts Node Parity Positions Quorum make_cluster"),
        ("engines.servers.local", "LocalServers ElectingServers choose"),
        ("engines.servers.attached", "AttachedServers"),
        ("engines.registry", "Engine Manual Program ENGINES KV POSTGRES REDIS OWN_RULE"),
        ("experiments.gallery", "STORIES Story"),
        ("spec.scenario", "Workload"),
        ("load.contract.renamed", "SETTINGS"),
    ],
)
def test_a_released_module_name_can_be_imported(old_module, names):
    imported = importlib.import_module(f"orchestration.{old_module}")
    assert [name for name in names.split() if not hasattr(imported, name)] == []


def test_a_moved_module_is_loaded_only_once():
    old = importlib.import_module("orchestration.experiments.sweep.results")
    assert old is importlib.import_module("orchestration.commands.sweep.results")
    with pytest.raises(ModuleNotFoundError):
        importlib.import_module("orchestration.experiments.missing")


def test_only_the_built_in_store_is_own():
    assert [name for name, engine in registry.ENGINES.items() if engine.is_own] == ["kv"]
