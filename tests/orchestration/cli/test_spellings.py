"""Obvious spellings are accepted, and likely mistakes get a hint."""

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from orchestration.cli import hints
from orchestration.cli.main import cli, run
from orchestration.cluster.web import command as web_command
from orchestration.runs.latest import point_latest
from tests.docs.options import options_of

RECORDED_RUN = Path(__file__).parents[1] / "across_tools" / "recorded" / "closed-loop"


@pytest.fixture(autouse=True)
def own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path / "state"))


@pytest.fixture
def result(capsys):
    def result_of(line):
        return run(line.split()), *capsys.readouterr()

    return result_of


def parse(line):
    name, *arguments = line.split()
    return cli.commands[name].make_context(name, arguments).params


@pytest.mark.parametrize(
    ("typed", "standard"),
    [
        ("sweep --engine postgresql", "sweep --engine postgres"),
        ("sweep --engine PostgreSQL", "sweep --engine postgres"),
        ("saturate --engine mongo", "saturate --engine mongodb"),
        ("chaos --engine=pg", "chaos --engine postgres"),
        ("web --engine MySQL", "web --engine mysql"),
        ("up --engine built-in", "up --engine kv"),
        (
            "compare-engines --engines pg,Mongo,postgres",
            "compare-engines --engines postgres,mongodb",
        ),
        ("sweep --ack remote_write,on,remote_apply", "sweep --ack memory,fsync,apply"),
        ("saturate --ack remote_apply", "saturate --ack apply"),
        ("chaos --ack remote_write", "chaos --ack memory"),
        ("estimate postgresql://db --ack remote_apply", "estimate postgresql://db --ack apply"),
        (
            "sweep --workload YCSB-A --delay-model FIFO",
            "sweep --workload ycsb-a --delay-model fifo",
        ),
        ("sweep -k0-2", "sweep --k 0-2"),
        ("sweep --quorum 0-2", "sweep --k 0-2"),
        ("failover --quorum=1", "failover --k 1"),
        ("sweep -t 30", "sweep --duration 30s"),
        ("sweep -t30s", "sweep --duration 30"),
        ("saturate --run-time 1m30s", "saturate --duration 90"),
        ("drill --run-time=1h", "drill --duration 3600"),
    ],
)
def test_spelling_means_the_same_without_a_warning(typed, standard, capsys):
    assert parse(typed) == parse(standard)
    assert not capsys.readouterr().err


@pytest.mark.parametrize("names", [["--k", "-k", "--quorum"], ["--duration", "-t", "--run-time"]])
def test_option_has_the_same_names_in_every_command(names):
    options = [param for c in cli.commands.values() for param in c.params if names[0] in param.opts]
    assert options
    assert all(option.opts == names for option in options)


def test_scenario_file_accepts_the_same_spellings(tmp_path, result):
    (tmp_path / "typed").mkdir()
    (tmp_path / "typed" / "a.toml").write_text('cluster = {engine = "PostgreSQL", ack = ["on"]}')
    (tmp_path / "a.toml").write_text('cluster = {engine = "postgres", ack = ["fsync"]}')
    standard = result("sweep --dry-run --json --seed 1 --scenario a.toml")
    assert standard[0] == 0
    assert result("sweep --dry-run --json --seed 1 --scenario typed/a.toml") == standard


@pytest.mark.parametrize(
    ("typed", "standard"),
    [
        ("help", "--help"),
        ("help help", "--help"),
        ("--debug help", "--help"),
        ("help chaos", "chaos --help"),
        ("version", "--version"),
    ],
)
def test_help_and_version_work_as_commands(typed, standard, result):
    expected = result(standard)
    assert expected[0] == 0
    assert result(typed) == expected


@pytest.mark.parametrize(
    ("line", "hint"),
    [
        ("sweep wan", "Did you mean --scenario wan?"),
        ("predict mine.toml", "Did you mean --scenario mine.toml?"),
        ("chaos postgresql", "Did you mean --engine postgresql?"),
        ("chaos wan", "Did you mean --scenario wan?"),
        ("calibrate wan", "Run `quorumeter calibrate --help`"),
        ("sweep postgresql://127.0.0.1:1/shop", "Put --attach before it."),
        ("failover http://127.0.0.1:1", "Put --node before it."),
        ("down http://127.0.0.1:1", "Run `quorumeter down --help`"),
        ("sweep --follower 3", "Did you mean --followers 3?"),
        ("chaos --follower 3", "Did you mean --followers 3?"),
        ("sweep --dry-run --followers 0 -k 1", "must be 0, because there are no followers"),
        ("help swep", "'sweep'"),
        ("sweep locustfile.py", "Did you mean -f locustfile.py?"),
        ("sweep -f users.py Shopper", "Did you mean --locust-options Shopper?"),
        ("locustfile.py", "`quorumeter sweep -f locustfile.py`"),
        ("-f locustfile.py --headless", "`quorumeter sweep -f locustfile.py`"),
        ("--headless -u 5", "Put a command first"),
        ("status --quorum 1", "Run `quorumeter status --help`"),
        ("sweep --trails 3", "Did you mean --trials?"),
        ("sweep --headless", "Omit it"),
        ("web --headless", "`quorumeter sweep`"),
        ("sweep --autostart", "Omit it"),
        ("sweep -r5", "--warmup"),
        ("sweep --html=report.html", "locust.html"),
        ("sweep --csv results", "locust_stats.csv"),
        ("sweep --only-summary", "--quiet"),
        ("web --tags checkout", '--locust-options "--tags checkout"'),
        ("sweep --my-option 3", "--locust-options"),
        ("sweep --web-host 0.0.0.0", "`quorumeter web`"),
        ("sweep --master", "--expect-workers"),
        ("sweep --worker", "`quorumeter worker MASTER_HOST`"),
        ("saturate --users 5", "--start"),
        ("chaos -u 5", "--rate"),
        ("chaos -t 30s", "--kills"),
        ("status --host http://127.0.0.1:1", "--attach"),
        ("sweep --require p99<50ms", "Did you mean --threshold?"),
        ("saturate --threshold p99<50ms", "Did you mean --slo?"),
        ("drill --slo p99<50ms", "Did you mean --require?"),
        ("saturate --rate 80", "Did you mean --start?"),
        ("advise --rate 80", "Did you mean --writes-per-s?"),
        ("sweep --writes-per-s 80", "Did you mean --rate?"),
        ("chaos --times 3", "Did you mean --kills?"),
        ("calibrate --kills 3", "Did you mean --trials or --runs?"),
        ("failover --attach http://127.0.0.1:1", "Did you mean --node?"),
        ("status --node http://127.0.0.1:1", "Did you mean --attach?"),
        ("estimate --attach postgresql://127.0.0.1:1/shop", "as the argument URL"),
        ("web --port 8089", "Did you mean --web-port?"),
        ("up --docker", "--in compose"),
        ("worker a@b", "MASTER_HOST was given"),
    ],
)
def test_likely_mistake_gets_a_hint(line, hint, result):
    code, out, err = result(line)
    assert (code, out, err.count("\n")) == (64, "", 1)
    assert hint in err
    assert "127.0.0.1" not in err, "a URL may contain a secret"


def test_all_of_locusts_options_on_a_line_get_their_hints_at_once(result):
    _, _, err = result("sweep --headless -u 5 -r 5 -t 9 --label --csv --html=a.html")
    assert re.findall(r"has no option (\S+)\.", err) == ["--headless", "-r", "--html"]


@pytest.mark.parametrize("line", ["sweep --fortune", "saturate --config a", "chaos --furthe 1"])
def test_guess_is_neither_far_fetched_nor_an_old_name(line, result):
    code, _, err = result(line)
    assert code == 64
    assert "Did you mean" not in err


@pytest.mark.parametrize("command", cli.commands)
def test_hints_name_only_options_that_the_command_has(command):
    names = options_of(cli.commands[command])
    for option in hints.ADVICE.keys() - names:
        hint = hints.for_option(option, names, {})
        assert set(re.findall(r"(?<= )--?[a-z][a-z-]*", re.sub("`.*?`", "", hint))) <= names, hint


@pytest.mark.extended  # it starts Locust
def test_every_option_of_locust_is_accepted_or_has_a_hint():
    text = subprocess.check_output([sys.executable, "-m", "locust", "--help"], text=True)
    terms = re.findall(r"^  (-.*?)(?:  |$)", text, re.MULTILINE)
    of_locust = set(re.findall(r"(?<!\S)--?[a-zA-Z][a-z-]*", " ".join(terms)))
    assert "--headless" in of_locust
    assert not of_locust - {*hints.ADVICE}.union(*map(options_of, cli.commands.values()))


@pytest.mark.usefixtures("no_charts")
def test_report_without_a_folder_reports_the_latest_run(tmp_path, result):
    code, out, err = result("report")
    assert (code, out) == (64, "")
    assert "no latest run" in err
    folder = tmp_path / "reports" / "second"
    shutil.copytree(RECORDED_RUN, folder)
    assert not point_latest(folder.parent, folder)

    code, out, err = result("report --json")
    assert (code, out) == result("report reports/second --json")[:2]
    assert json.loads(out)["cells"]
    # Without symbolic links, `latest` is a copy.
    name = "second" if folder.with_name("latest").is_symlink() else "latest"
    assert f"The latest run is {Path('reports', name)}." in err


@pytest.mark.parametrize("command", ["sweep --dry-run", "saturate --dry-run", "web"])
def test_follower_without_attach_gets_a_warning(command, result, monkeypatch):
    monkeypatch.setattr(web_command, "serve", lambda *_, **__: 0)
    code, _, err = result(f"{command} --follower http://127.0.0.1:1")
    assert code == 0
    assert "--follower is ignored, because it applies only to an existing cluster" in err
