"""What `quorumeter drill` accepts, refuses and plans, before it connects to anything."""

import json
import socket

import pytest

from orchestration.cli.main import run
from orchestration.decide.advise.choice.requirements import parse as parse_for_advise
from orchestration.engines.base.cleanup import journal

URL = "http://127.0.0.1:1"


@pytest.fixture(autouse=True)
def no_side_effects(tmp_path, monkeypatch):
    attempts = []
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setattr(socket, "getaddrinfo", lambda *address, **_: attempts.append(address))
    yield
    assert not attempts
    assert not (tmp_path / "reports").exists()


@pytest.fixture
def plan_of(capsys):
    def plan(*options):
        assert run(["drill", URL, *options, "--dry-run", "--json"]) == 0
        return json.loads(capsys.readouterr().out)["plan"]

    return plan


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ([], "The URL is missing"),
        ([URL, URL], "Unexpected URL"),
        (["db.example"], "postgres, mysql, mariadb, mongodb, mongodb+srv and http."),
        (["nats://127.0.0.1:1"], "does not support nats"),
        (["https://127.0.0.1:1"], "must be an http URL"),
        (["http://127.0.0.1:1,127.0.0.1:2"], "must be the URL of a node"),
        (["--yes", "postgresql://app:hush@127.0.0.1:1/shop"], "An argument contains a password"),
        ([URL, "--reader", "http://app:hush@127.0.0.1:2"], "--reader contains a password"),
        ([URL, "--trigger", "PGPASSWORD=hush psql"], "put the command in a script"),
        ([URL, "--password-file", "token"], "Set CLUSTER_TOKEN instead"),
        ([URL, "--trigger", " "], "--trigger is empty"),
        ([URL, "--trigger", "./caf\udce9.sh"], "not valid UTF-8"),
        ([URL, "--times", "2"], "apply only to --trigger"),
        ([URL, "--settle", "2"], "apply only to --trigger"),
        ([URL, "--trigger", "true", "--times", "0"], "from 1 to 500"),
        ([URL, "--rate", "nan"], "from 1 to 500 writes per second"),
        ([URL, "--duration", "25h"], "from 1s to 86,400s"),
        ([URL, "--require", "stale<1%"], "only with --reader"),
        ([URL, "--require", "downtime>1s"], "must be an upper bound"),
        ([URL, "--require", "downtime<30"], "expected a unit (us, ms, s or m)"),
        ([URL, "--require", "mttr<30s"], "expected downtime, lost, rpo, app_downtime, "),
        ([URL, "--require", "app_downtime<30s"], "only with -f"),
        ([URL, "--require", "app_errors=0"], "only with -f"),
        ([URL, "--users", "5"], "apply only to -f"),
        ([URL, "--host", URL], "apply only to -f"),
        ([URL, "-f", "a.py", "-H", "http://app:hush@127.0.0.1:2"], "contains a password"),
        (["--resume", ".", "-f", "a.py"], "Omit --locustfile"),
        ([URL, "--require", "lost=1"], "expected <, <=, > or >="),
        ([URL, "--require", "lost<5s"], "expected nothing more"),
        ([URL, "--require", "lost=0 or rpo<1s"], "Example: 'downtime<30s and lost=0'"),
        ([URL, "--require", "lost=0,"], "at the end, expected downtime"),
        (["--resume", ".", URL], "cannot be read as a drill"),
        (["--resume", ".", "--rate", "50"], "Omit --rate"),
        (["--resume", ".", "--dry-run"], "Omit --dry-run"),
        (["--resume", ".", "--json", "--yes"], "cannot be read as a drill"),
    ],
)
def test_wrong_arguments_are_refused_in_one_line(arguments, message, capsys):
    assert run(["drill", *arguments]) == 64
    printed = capsys.readouterr()
    assert message in printed.err
    assert (printed.out, printed.err.count("\n"), "hush" in printed.err) == ("", 1, False)


@pytest.mark.parametrize(
    ("options", "phrases"),
    [
        ([], ["50 writes/s", "Ctrl-C", "24 h.", "and 36 MB to the local", "causes no failover"]),
        (["--trigger", "./kill.sh", "--duration", "150"], ["150 s.", "once:\n  ./kill.sh"]),
        (["--trigger", "x", "--times", "5", "--duration", "90m"], ["90 min.", "command 5 times"]),
    ],
)
def test_dry_run_says_what_the_drill_would_do(options, phrases, capsys):
    assert run(["drill", URL, *options, "--dry-run"]) == 0
    text = capsys.readouterr().out
    assert not [phrase for phrase in phrases if phrase not in text], text


def test_dry_run_leaves_an_abandoned_drill_alone(plan_of):
    names = dict.fromkeys(("table", "place", "by_hand"), "left")
    entry = journal.DrillTable(engine="kv", url=URL, folder="", **names)
    journal.record_table(entry)
    plan_of()
    assert [*journal.abandoned_tables()] == [entry]


def test_defaults_are_those_of_the_help(plan_of):
    stated = ("--times", "1", "--settle", "10s", "--timeout", "5m", "--duration", "24h")
    implicit, explicit = (
        plan_of("--trigger", "x"),
        plan_of("--trigger", "x", *stated, "--rate", "50"),
    )
    assert implicit.pop("table") != explicit.pop("table")
    assert implicit == explicit


@pytest.mark.parametrize(
    ("texts", "bounds"),
    [
        (["downtime<30s and lost=0"], [("downtime", "<", 30_000), ("lost", "<=", 0)]),
        ([" rpo == 0s,downtime <= 1.5m "], [("rpo", "<=", 0), ("downtime", "<=", 90_000)]),
        (["lost<10", "stale=0%"], [("lost", "<", 10), ("stale", "<=", 0)]),
        (["visible<250ms"], [("visible", "<", 250)]),
    ],
)
def test_requirements_become_bounds_in_base_units(texts, bounds, plan_of):
    options = [word for text in texts for word in ("--require", text)]
    parsed = plan_of("--reader", URL, *options)["requirements"]
    assert [(bound["quantity"], bound["comparison"], bound["limit"]) for bound in parsed] == bounds


def test_advise_has_the_same_grammar():
    latency, loss = parse_for_advise("p99 < 0.08s and loss_events/yr=0", "--require")
    assert (latency.limit, latency.text, latency.quantity) == (80, "p99 < 0.08s", "p99")
    assert (loss.is_met_by(0), loss.is_met_by(0.001)) == (True, False)
