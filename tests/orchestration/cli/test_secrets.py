"""No command prints or stores a password that was typed into a connection string."""

import json
from pathlib import Path

import click
import pytest

from orchestration.cli import options
from orchestration.cli.main import cli, run
from orchestration.load.drivers.base import client_of

MARKER = "hush4711"
# Port 1 of this machine, in case a string is not refused.
STRINGS = [
    f"{scheme}://{rest}"
    for scheme in ("postgresql", "mysql", "mongodb", "valkey", "redis", "http", "jdbc:postgresql")
    for rest in (
        f"app:{MARKER}@127.0.0.1:1/shop",
        f":{MARKER}@127.0.0.1:1",
        f"app%3A{MARKER}@127.0.0.1:1",
        f"127.0.0.1:1/{MARKER}@127.0.0.1:1/shop",
        f"127.0.0.1:1?x={MARKER}@127.0.0.1:1",
        f"127.0.0.1:1#{MARKER}@127.0.0.1:1",
        f"127.0.0.1:1/shop?user=app&password={MARKER}",
        f"127.0.0.1:1/shop?PASS%57ORD={MARKER}",
        f"127.0.0.1:1/shop?sslpassword={MARKER}",
        f"127.0.0.1:1/?tlsCertificateKeyFilePassword={MARKER}",
        f"127.0.0.1:1/shop;pwd={MARKER}",
    )
] + [
    f"postgresql+asyncpg://app:{MARKER}@127.0.0.1:1,127.0.0.1:2/shop",
    f"jdbc:mysql://(host=127.0.0.1,port=1)(password1={MARKER})/shop",
    f"host=127.0.0.1 port=1 scram_client_key={MARKER}",
    f"host=127.0.0.1 port=1 password={MARKER}",
    f"host=127.0.0.1 password = '{MARKER} x'",
    f"Server=127.0.0.1;Uid=app;Pwd={MARKER};",
    f"127.0.0.1:1,password={MARKER}",
    f"app:{MARKER}@tcp(127.0.0.1:1)/shop",
    f"app:{MARKER}@127.0.0.1",
]
# No pattern recognises these, so they must be refused for another reason, and not be repeated.
UNRECOGNISED = [
    f"app/{MARKER}@127.0.0.1",
    f"postgresql://127.0.0.1:1/shop?auth={MARKER}",
    f"postgresql://127.0.0.1:1/shop?{MARKER}",
    f"postgresql://127.0.0.1:{MARKER}/shop",
    f"postgresql://127.0.0.1:1/%zz{MARKER}",
    f"jdbc:postgresql://127.0.0.1:1/shop?auth={MARKER}",
    f"host=127.0.0.1 port=1 {MARKER}",
    f"host=127.0.0.1 port=1 user='{MARKER}",
    f"mongodb://127.0.0.1:1/?authMechanismProperties=AWS_SESSION_TOKEN:{MARKER}",
    f"redis://{MARKER}@127.0.0.1:1",
    f"http://127.0.0.1:1/?token={MARKER}",
]
URL_OPTIONS = [
    [name, parameter.opts[0]] if isinstance(parameter, click.Option) else [name]
    for name, command in cli.commands.items()
    for parameter in command.params
    if isinstance(parameter.type, options.Parsed) and parameter.type.name == "URL"
]


@pytest.fixture
def leaks(tmp_path, monkeypatch, capfd):
    """Runs a command line, which must fail; returns whether the marker is in any output or file."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.delenv("QUORUMETER_PASSWORD", raising=False)

    def check(*arguments):
        assert run(["--debug", *arguments]) in {2, 64}, arguments
        files = [path for path in tmp_path.rglob("*") if path.is_file() and path.suffix != ".toml"]
        return MARKER in "".join([*capfd.readouterr(), *map(Path.read_text, files)])

    return check


@pytest.mark.parametrize("words", URL_OPTIONS, ids=" ".join)
def test_no_option_for_a_url_leaks_a_password(leaks, words):
    attach = ["--attach", "valkey://127.0.0.1:1"] if "--follower" in words else []
    assert not [text for text in STRINGS + UNRECOGNISED if leaks(*words, text, *attach)]


@pytest.mark.parametrize("command", cli.commands)
def test_no_command_leaks_a_password_in_the_wrong_place(leaks, command):
    assert not [text for text in STRINGS[::7] + STRINGS[-6:] if leaks(command, text, text)]


def test_password_in_an_overridden_or_unquoted_option_does_not_leak(leaks):
    assert not leaks("sweep", f"--attach={STRINGS[0]}", "--attach", "postgresql://127.0.0.1:1")
    assert not leaks("sweep", "--attach", "host=127.0.0.1", f"password={MARKER}")
    assert not leaks("sweep", f"--attach {STRINGS[0]}")
    assert not leaks("sweep", "--label", STRINGS[0])


@pytest.mark.parametrize("label", ["pg:16@eu-west", "note: ask bob@example.org", "pwd=/srv"])
def test_label_that_resembles_a_login_is_accepted(label):
    assert run(["sweep", "--dry-run", "--label", label]) == 0


def test_scenario_files_and_variables_leak_no_password(leaks, monkeypatch):
    monkeypatch.setenv("SPAWN_CLUSTER", "false")
    for text in STRINGS + UNRECOGNISED:
        Path("mine.toml").write_text(f"cluster.attach = {json.dumps(text)}")
        assert not leaks("sweep", "--scenario", "mine.toml"), text
        monkeypatch.setenv("LEADER_URL", text)
        assert not leaks("sweep", "--workload", "seed"), text


@pytest.mark.parametrize("engine", ["postgres", "mariadb", "mongodb", "valkey"])
def test_load_generator_refuses_a_host_with_a_password(engine):
    for text in STRINGS:
        with pytest.raises(ValueError, match="contains a password") as refused:
            client_of(engine)(text)
        assert MARKER not in str(refused.value)
