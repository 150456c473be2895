"""Obvious spellings and old names are accepted, and likely mistakes get a hint."""

import pytest

from orchestration.cli.main import cli, run
from orchestration.commands.web import command as web_command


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
        ("chaos --further 1 --aimed", "chaos --follower-failures 1 --after-ack"),
        ("node mend-disk leader", "node restore-disk leader"),
    ],
)
def test_spelling_means_the_same_without_a_warning(typed, standard, capsys):
    assert parse(typed) == parse(standard)
    assert not capsys.readouterr().err


def test_every_k_has_a_short_form():
    options = [param for c in cli.commands.values() for param in c.params if "--k" in param.opts]
    assert options
    assert all("-k" in option.opts for option in options)


def test_scenario_file_accepts_the_same_spellings(tmp_path, result):
    (tmp_path / "typed").mkdir()
    (tmp_path / "typed" / "a.toml").write_text('cluster = {engine = "PostgreSQL", ack = ["on"]}')
    (tmp_path / "a.toml").write_text('cluster = {engine = "postgres", ack = ["fsync"]}')
    standard = result("sweep --dry-run --json --seed 1 --scenario a.toml")
    assert standard[0] == 0
    assert result("sweep --dry-run --json --seed 1 --scenario typed/a.toml") == standard


@pytest.mark.parametrize("line", ["chaos --help", "node --help", "node", "node melt leader"])
def test_old_names_are_not_offered(line, result):
    _, out, err = result(line)
    assert "restore-disk" in out + err or "--after-ack" in out
    assert not [name for name in ("--further", "--aimed", "mend-disk") if name in out + err]


@pytest.mark.parametrize(
    ("typed", "standard"),
    [
        ("help", "--help"),
        ("-h", "--help"),
        ("help help", "--help"),
        ("--debug help", "--help"),
        ("help chaos", "chaos --help"),
        ("chaos -h", "chaos --help"),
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
        ("worker a@b", "MASTER_HOST was given"),
    ],
)
def test_likely_mistake_gets_a_hint(line, hint, result):
    code, out, err = result(line)
    assert (code, out, err.count("\n")) == (64, "", 1)
    assert hint in err
    assert "127.0.0.1" not in err, "a URL may contain a secret"


@pytest.mark.parametrize("command", ["sweep --dry-run", "saturate --dry-run", "web"])
def test_follower_without_attach_gets_a_warning(command, result, monkeypatch):
    monkeypatch.setattr(web_command, "serve", lambda *_, **__: 0)
    code, _, err = result(f"{command} --follower http://127.0.0.1:1")
    assert code == 0
    assert "--follower is ignored, because it applies only to an existing cluster" in err
