"""One scenario describes an application for sweep, saturate, rehearse and advise."""

import json
from pathlib import Path

import pytest

from orchestration.cli.main import run
from tests.cluster.drill.rehearsing import LOCUSTFILE
from tests.orchestration.decide.advise.folders import Reports

HOST = "http://127.0.0.1:1"
OPTIONS = ("--app=./other", "-f", "shop/users.py", f"--host={HOST}")
LOAD = f'load.locustfile = "users.py"\nload.host = "{HOST}"\nsweep.k = "0,2"\n'
OLD = LOAD + 'thresholds = ["p95 < 100ms"]\nload.users = 30\n'
APP = LOAD + 'load.app = "./serve"\nrequire = ["p95 < 100ms", "app_downtime<9s and app_lost=0"]\n'

pytestmark = pytest.mark.usefixtures("as_if_installed")


@pytest.fixture(autouse=True)
def in_project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path / "state"))
    Path("shop").mkdir()
    Path("shop/users.py").write_text(LOCUSTFILE)


def scenario(text):
    Path("shop/mine.toml").write_text(text)
    return "--scenario=shop/mine.toml"


@pytest.fixture
def plan(capsys):
    def dry_run(*arguments):
        assert run([*arguments, "--dry-run", "--json"]) == 0
        printed = capsys.readouterr()
        return json.loads(printed.out), printed.err

    return dry_run


def texts(part):
    return [limit["text"] for limit in part["requirements"]]


def test_commands_share_the_cluster_and_take_their_own_limits(plan):
    file = scenario(APP + "load.users = 30\nload.rate = 40")
    sweep, notes = plan("sweep", file)
    search, rehearsal = plan("saturate", file)[0], plan("rehearse", file)[0]
    assert sweep["clusters"] == search["clusters"] == [rehearsal["cluster"]]
    assert sweep["scenario"]["thresholds"] == [search["saturation"]["objective"]] == ["p95 < 100ms"]
    for settings in (sweep["scenario"], search["scenario"]):
        assert (settings["quorums"], settings["rate_per_s"], settings["users"]) == ([0, 2], 40, 30)
        assert settings["custom"]["app_folder"] == str(Path("shop").absolute())
    rehearsed = rehearsal["plan"]
    assert (rehearsed["app"], rehearsed["k"], rehearsed["users"]) == ("./serve", 2, 30)
    assert rehearsed["workload"]["app_folder"] == str(Path("shop").absolute())
    assert texts(rehearsed) == ["app_downtime<9s", "app_lost=0"]
    assert "limit `app_lost=0`" in notes
    assert "with:\n  ./serve" in notes


def test_options_override_the_file(plan):
    options = ("--app=./other", "--k=0", "--users=2", "--require=app_downtime<20s")
    rehearsal, _ = plan("drill", scenario(APP + "load.users = 30"), *options)
    rehearsed = rehearsal["plan"]
    assert (rehearsed["app"], rehearsed["k"], rehearsed["users"]) == ("./other", 0, 2)
    assert not rehearsed["workload"]["app_folder"]
    assert texts(rehearsed) == ["app_lost=0", "app_downtime<20s"]
    assert rehearsal["cluster"]["followers"] == 3


def test_older_scenario_keeps_its_meaning_and_what_is_ignored_is_named(plan):
    rehearsal, notes = plan("rehearse", scenario(OLD), *OPTIONS)
    assert (rehearsal["plan"]["k"], rehearsal["plan"]["users"]) == (1, 10)
    assert "k=0,2, users=30 and limit `p95 < 100ms`" in notes
    search, notes = plan("saturate", scenario(OLD), *OPTIONS, "--engine=postgres")
    assert search["saturation"]["objective"] == "p95 < 1s"
    assert "users=30 and limit `p95 < 100ms`" in notes


@pytest.mark.parametrize("engine", [(), ("--engine=postgres",), ("--engine=mysql",)])
def test_app_gets_the_cluster_of_a_rehearsal(plan, engine):
    sweep, _ = plan("sweep", *OPTIONS, *engine)
    assert sweep["clusters"] == [plan("rehearse", *OPTIONS, *engine)[0]["cluster"]]
    assert sweep["scenario"]["quorums"] == [0, 1]


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ('load.app = "DB_PASSWORD=hunter2 serve"', "load.app contains a password"),
        ('load.app = ["serve", "hunter2"]', "load.app must be the command"),
        ('require = "app_lost>0"', "require 'app_lost>0' must be an upper bound"),
        ('require = "stale<1%"', "require was given"),
        ("require = [1]", "require"),
    ],
)
def test_wrong_value_is_refused_with_its_line(line, message, capsys):
    assert run(["sweep", scenario(line), "--dry-run"]) == 64
    error = capsys.readouterr().err
    assert f"line 1: {message}" in error
    assert "hunter2" not in error


def test_advice_takes_the_rate_and_the_limits_but_no_sweep_of_another_workload(capsys):
    reports = Reports(Path("reports").absolute())
    sweep = reports.root / reports.sweep(url="")
    limits = 'require = "p95<1ms and app_downtime<9s"\nthresholds = ["p50<1s at k=2"]\n'
    file = scenario(LOAD + limits + "load.rate = 40")
    assert run(["advise", file]) == 64
    assert "not a sweep of the scenario" in capsys.readouterr().err
    assert run(["advise", file, str(sweep), "--json", "--require=p95<9s"]) == 2
    printed = capsys.readouterr()
    conditions = json.loads(printed.out)["conditions"]
    assert (conditions["writes_per_s"], texts(conditions)) == (40, ["app_downtime<9s", "p95<9s"])
    assert "limit `p50 < 1s at k=2`" in printed.err


@pytest.mark.parametrize(("limit", "exit_code"), [("p50<9s", 0), ("p50<1us", 99)])
def test_latency_limit_in_a_scenario_does_not_permit_data_loss(limit, exit_code, capsys):
    reports = Reports(Path("reports").absolute())
    sweep = reports.root / reports.sweep(url="")
    assert run(["advise", scenario(f'require = "{limit}"'), str(sweep), "--json"]) == exit_code
    assert "missed" in json.loads(capsys.readouterr().out)["options"][0]["answers"]
