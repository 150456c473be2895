"""What a rehearsal accepts and refuses before it starts a server."""

import json
import re
import socket
from pathlib import Path

import pytest

from orchestration.cli.main import run
from orchestration.config.cluster import ClusterRequest
from orchestration.config.rehearsal import MEANINGS, choose_cluster
from orchestration.failover.rehearsal.command import _Rehearsal
from orchestration.runner import lifecycle
from orchestration.system import silence
from orchestration.system.network import HOST, free_ports
from orchestration.workload.application import ApplicationError
from tests.cluster.drill.rehearsing import LOCUSTFILE
from tests.orchestration.failover.rehearsal.simulated import STUCK, Behavior, save

APP = ["--app", "./serve", "-f", "users.py"]


@pytest.fixture(autouse=True)
def in_project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path / "state"))
    Path("users.py").write_text(LOCUSTFILE)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--engine=postgres"], "starts your application with --app"),
        (["--app=./serve"], "--app requires -f"),
        (["http://127.0.0.1:1", *APP, "--k=1"], "Omit --app and --k"),
        ([*APP, "--trigger=true", "--duration=5s"], "Omit --trigger and --duration"),
        ([*APP, "--engine=valkey"], "Choose postgres, "),
        ([*APP, "--engine=patroni"], "does not support"),
        ([*APP, "--faults=crash,flood"], "one or more of crash, read-only"),
        ([*APP, "--k=2", "--followers=2"], "requires 3 standbys"),
        ([*APP, "--engine=mariadb", "--k=2"], "at most 1 replica"),
        (["http://127.0.0.1:1", "--require=app_lost=0"], "never searches your own database"),
        ([*APP, "--timeout=2s"], "shorter than --settle"),
    ],
)
def test_wrong_arguments_are_refused(arguments, message, capsys):
    assert run(["drill", *arguments]) == 64
    assert message in capsys.readouterr().err
    assert not Path("reports").exists()


def test_plan_names_the_level_and_whose_rate_it_is(capsys):
    load = f"--host=http://{HOST}:1", "--users=7", "--rate=83"
    assert run(["rehearse", *APP, *load, "--dry-run"]) == 0
    plan = " ".join(capsys.readouterr().out.split())
    assert "Acknowledgment level fsync: " in plan
    assert "The application's load comes from 7 users" in plan
    assert "83 test writes/s of its own" in plan


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["-f", "users.py"], "--app is missing"),
        ([*APP, "--require=stale<1%"], "applies only to `quorumeter drill`"),
        ([*APP, "--faults=switchover"], "Use the fault read-only instead"),
        ([*APP, "--fault-duration=1s"], "--fault-duration"),
    ],
)
def test_rehearse_refuses_wrong_arguments(arguments, message, capsys):
    assert run(["rehearse", *arguments]) == 64
    assert message in capsys.readouterr().err


def test_rehearse_has_the_plan_of_a_drill_without_url(capsys):
    options = (f"--host=http://{HOST}:1", "--fault-duration=20s", "--require=app_lost=0")
    plans = []
    for command in ("rehearse", "drill"):
        assert run([command, *APP, *options, "--dry-run", "--json"]) == 0
        plans.append(json.loads(capsys.readouterr().out))
    assert plans[0] == plans[1]
    assert plans[0]["plan"]["fault_s"] == 20


def test_announced_duration_grows_with_each_known_wait(capsys):
    def announced_s(*options):
        plan = (f"--host=http://{HOST}:1", "--faults=crash", "--users=10", "--dry-run")
        assert run(["rehearse", *APP, *plan, *options]) == 0
        printed = " ".join(capsys.readouterr().out.split())
        assert "does not recover adds about 30 s" in printed
        return int(re.search(r"Measuring \d faults? will take about (\d+) s", printed)[1])

    usual_s = announced_s()
    assert announced_s("--fault-duration=25s") == usual_s + 20
    assert announced_s("--settle=15s") == usual_s + 10
    assert announced_s("--spawn-rate=0.5") == usual_s + 20
    assert announced_s("--faults=crash,no-quorum") > usual_s + 10


@pytest.mark.parametrize(("k", "followers"), [(0, 2), (1, 2), (3, 4)])
def test_default_cluster_keeps_its_quorum_after_a_promotion(k, followers):
    spec = choose_cluster(ClusterRequest(), k, MEANINGS)
    assert (spec.engine, spec.followers) == ("postgres", followers)


def test_program_that_already_listens_gets_no_request(capsys):
    with socket.create_server((HOST, 0)) as other:
        assert run(["drill", *APP, f"--host=http://{HOST}:{other.getsockname()[1]}"]) == 2
        with other.accept()[0] as connection:
            assert connection.recv(1) == b""
    assert "already answers" in capsys.readouterr().err


@pytest.mark.extended  # it takes seconds
@pytest.mark.parametrize(
    ("first", "exit_code"), [(Behavior(), 2), (STUCK, 99), (Behavior(lost_s=1), 1)]
)
def test_error_in_a_later_fault_does_not_hide_a_failure(first, exit_code, monkeypatch, capsys):
    def abort(rehearsal, _faults):
        save(rehearsal.folder.path, {"crash": first})
        raise ApplicationError("The application did not start again.")

    monkeypatch.setattr(lifecycle, "find_programs", lambda _: None)
    monkeypatch.setattr(_Rehearsal, "run", abort)
    host = f"--host=http://{HOST}:{free_ports(1)[0]}"
    assert run(["rehearse", *APP, host, "--faults=crash,no-quorum"]) == exit_code
    assert "did not start again" in capsys.readouterr().err


def test_system_that_ignores_the_socket_option_passes_nothing(require_server, monkeypatch, capsys):
    require_server("postgres")
    monkeypatch.setattr(silence, "set_silent", lambda *_, **__: None)
    host = f"--host=http://{HOST}:{free_ports(1)[0]}"
    assert run(["drill", *APP, host, "--faults=dead-host", "--require=lost=0", "--json"]) == 2
    (result,) = json.loads(capsys.readouterr().out)["faults"]
    assert (result["outcome"], result["requirements"][0]["result"]) == ("not-tested", "unknown")
    (memo,) = Path("reports/rehearsal").glob("*/summary.md")
    assert "cannot make a connection go silent" in memo.read_text("utf-8")
    assert not Path("reports/latest").exists()
