"""The command line: what it refuses, and what it plans."""

import errno
import json
import sys
from types import ModuleType

import click
import pytest

from orchestration import __main__ as entry
from orchestration.cli.main import cli, run
from orchestration.cluster import up as up_command


@pytest.fixture(autouse=True)
def own_state(tmp_path, monkeypatch):
    """No test sees a cluster that the user keeps."""
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path / "state"))


def test_the_version_is_printed(capsys):
    """--version names the program and its version."""
    assert run(["--version"]) == 0
    assert capsys.readouterr().out.startswith("quorumeter, version ")


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["--k", "9"], ["--k", "has 5 followers", "--followers with 9"]),
        (["--k", "2", "--followers", "1"], ["--k", "'2'", "0 to 1"]),
        (["--trials", "0"], ["--trials", "'0'", "1 to 1,000"]),
        (["--warmup", "soon"], ["--warmup", "'soon'", "0s to 3,600s"]),
        (["--duration", "0"], ["--duration", "'0'", "0.1s to 86,400s"]),
        (["--rate", "-5"], ["--rate", "'-5'", "0.1 to 100,000"]),
        (["--users", "0"], ["--users", "'0'", "1 to 10,000"]),
        (["--followers", "99"], ["--followers", "'99'", "0 to 20"]),
        (["--delay", "9:1"], ["--delay", "'9:1'", "0:60,000"]),
        (["--seed", "-1"], ["--seed", "'-1'", "0 to 4,294,967,295"]),
        (
            ["--attach", "here"],
            ["--attach", "the database's own URL", "http://127.0.0.1:8000"],
        ),
        (["--workload", "reads"], ["--workload", "'reads'", "mixed"]),
        (["--engine", "oracle"], ["--engine", "'oracle'", "postgres"]),
        (["--engine", "compose", "--followers", "3"], ["--followers", "3", "always has 5"]),
        (["--rate", "5", "--users", "5"], ["--rate", "--users"]),
        (["--workers", "2", "--processes", "2"], ["--workers", "--processes", "one of them"]),
        (["--workers", "2", "--expect-workers", "2"], ["--workers", "--expect-workers"]),
        (["--master-bind", "10.0.0.5"], ["--master-bind", "--expect-workers"]),
        (["--master-bind", "a b"], ["--master-bind", "'a b'", "10.0.0.5"]),
        (["--expect-workers", "2", "--master-bind", "10.0.0.5"], ["--master-bind", "--attach"]),
        (["--expect-workers", "2", "--engine", "postgres"], ["password", "--workers"]),
        (["--workers", "3", "--users", "2"], ["3 load generator processes", "--users is 2"]),
        (["--no-such-option"], ["--no-such-option", "`quorumeter sweep --help`"]),
        (["stray"], ["stray"]),
        (["--attach", "http://127.0.0.1:1", "--delay-model", "fifo"], ["--delay-model"]),
    ],
)
def test_a_bad_option_is_refused_in_one_sentence(arguments, words, capsys):
    """Exit code 64; the sentence names the option, what was given and what is allowed."""
    assert run(["sweep", "--dry-run", *arguments]) == 64
    captured = capsys.readouterr()
    assert not captured.out
    assert captured.err.count("\n") == 1
    for word in words:
        assert word in captured.err


@pytest.mark.parametrize(
    "arguments",
    [
        ["failover", "--node"],
        ["watch", "--node"],
        ["status", "--attach"],
        ["parity", "--attach"],
        ["web", "--attach"],
        ["sweep", "--attach"],
        ["saturate", "--attach"],
    ],
)
def test_a_url_that_is_none_is_refused_in_one_sentence(arguments, capsys):
    """A crash would exit with 1, the code of a violation."""
    url = "http://127.0.0.1:80a"
    assert run([*arguments, url]) == 64
    told = capsys.readouterr().err
    assert f"{arguments[-1]} must be the URL of a node" in told
    assert told.count("\n") == 1


@pytest.mark.parametrize("arguments", [["no-such-command"], ["report"], ["up", "--port", "80"]])
def test_a_bad_command_line_exits_with_the_usage_code(arguments):
    """Click's own 2 would mean an unknown verdict."""
    assert run(arguments) == 64


@pytest.mark.parametrize("command", sorted(cli.commands))
def test_the_last_value_of_an_option_counts(command, capsys):
    """A script may put its own values before the user's; the warning is still printed."""
    for option in cli.commands[command].params:
        if not isinstance(option, click.Option) or option.multiple or option.is_flag:
            continue
        run([command, option.opts[0], "1", option.opts[0], "2", "--help"])
        told = f"{option.opts[0]} was passed 2 times, and the last one counts.\n"
        assert told in capsys.readouterr().err


def test_a_dry_run_prints_the_plan_and_its_duration(capsys):
    """Nothing is started; every block has every k."""
    assert run(["sweep", "--dry-run", "--k", "0-2,5", "--seed", "4"]) == 0
    out = capsys.readouterr().out
    assert "seed 4" in out
    assert "20 trials will take about" in out


@pytest.mark.parametrize("command", ["sweep", "saturate"])
def test_the_plan_names_the_delay_model_that_was_chosen(command, capsys):
    """What --delay-model asks for is in the plan, in words and as JSON."""
    arguments = [command, "--dry-run", "--delay-model", "fifo"]
    assert run(arguments) == 0
    assert "0 to 100 ms (FIFO)" in " ".join(capsys.readouterr().out.split())
    assert run([*arguments, "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["scenario"]["delay_model"] == "fifo"


@pytest.mark.parametrize("command", ["sweep", "saturate", "up", "web", "calibrate"])
def test_every_command_that_starts_nodes_takes_a_delay_model(command, capsys):
    """One option with the same two models; any other is refused."""
    assert run([command, "--delay-model", "lifo"]) == 64
    assert "independent" in capsys.readouterr().err


def test_a_dry_run_as_json_is_the_plan(capsys):
    """The plan has the scenario, its configurations in order, and the expected duration."""
    assert run(["sweep", "--dry-run", "--json", "--k", "1,3", "--trials", "2", "--seed", "4"]) == 0
    plan = json.loads(capsys.readouterr().out)
    assert plan["scenario"]["quorums"] == [1, 3]
    assert sorted((c["block"], c["k"]) for c in plan["trials"]) == [(0, 1), (0, 3), (1, 1), (1, 3)]
    assert plan["expected_duration_s"] > 20


@pytest.mark.parametrize(
    "chosen",
    [
        ["--warmup", "0"],
        ["--seed", "0"],
        ["--read-share", "0"],
        ["--scenario", "wan"],
        ["--dry-run"],
        ["--threshold", "p99 < 1s"],
        ["--pin"],
    ],
)
def test_what_a_resumed_run_says_itself_cannot_be_chosen(chosen, tmp_path, capsys):
    """A 0 is a choice, too: accepted and ignored, it would be taken for measured."""
    assert run(["sweep", "--resume", str(tmp_path), *chosen]) == 64
    assert f"Omit {chosen[0]}." in capsys.readouterr().err


@pytest.mark.parametrize("chosen", [["--json"], ["--quiet"], ["--strict"]])
def test_how_a_resumed_run_speaks_can_be_chosen(chosen, tmp_path, capsys):
    """These options do not affect what is measured."""
    assert run(["sweep", "--resume", str(tmp_path), *chosen]) == 64
    assert "cannot be resumed" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("options", "acks"),
    [
        ([], ["memory"]),
        (["--ack", "fsync"], ["fsync"]),
        (["--ack", "fsync, memory"], ["fsync", "memory"]),
        (["--durable"], ["memory", "fsync"]),
    ],
)
@pytest.mark.usefixtures("as_if_installed")
def test_ack_means_the_same_in_every_command(options, acks, capsys):
    """As in a scenario file: from where nodes acknowledge; --durable is short for both."""
    assert run(["sweep", "--dry-run", "--json", *options]) == 0
    assert json.loads(capsys.readouterr().out)["scenario"]["acks"] == acks
    if len(acks) == 1:
        assert run(["saturate", "--dry-run", "--json", *options]) == 0
        assert json.loads(capsys.readouterr().out)["scenario"]["acks"] == acks


@pytest.mark.parametrize(
    ("options", "words"),
    [
        (["--ack", "paper"], "--ack was given 'paper'"),
        (["--ack", "fsync", "--durable"], "Pass only one of them"),
        (["--ack", "fsync", "--engine", "compose"], "--ack"),
    ],
)
def test_an_ack_that_cannot_be_had_is_refused(options, words, capsys):
    """In a sentence that names the option."""
    assert run(["sweep", "--dry-run", *options]) == 64
    assert words in capsys.readouterr().err


def test_a_dry_run_knows_of_loading_and_of_memory(capsys):
    """A million records of 1,000 bytes are written first, and held by six nodes."""
    options = ["sweep", "--workload", "ycsb-c", "--trials", "1", "--dry-run"]
    assert run([*options, "--json"]) == 0
    few = json.loads(capsys.readouterr().out)
    assert run([*options, "--json", "--record-count", "300000"]) == 0
    many = json.loads(capsys.readouterr().out)
    loading_s = many["expected_loading_s"]
    assert loading_s > 20
    assert many["expected_duration_s"] - few["expected_duration_s"] > 0.9 * loading_s
    assert many["records_bytes"] == 300_000 * 1_500 * 6
    assert run([*options, "--record-count", "300000"]) == 0
    told = " ".join(capsys.readouterr().out.split())
    assert "300,000 records. That takes about" in told
    assert "2.5 GiB of memory across all nodes" in told


@pytest.mark.parametrize("command", ["sweep", "saturate", "calibrate", "compare-engines"])
def test_a_dry_run_reports_what_it_will_not_find_out(command, capsys):
    """Instead of minutes later."""
    assert run([command, "--delay", "9000:9000", "--dry-run"]) == 0
    assert "writes will time out" in "".join(capsys.readouterr())


@pytest.mark.parametrize(("rate", "is_told"), [("1", True), ("10", False)])
def test_chaos_warns_that_faults_will_hit_no_write(rate, capsys, *, is_told):
    """They would not count, and all would have been lost in vain."""
    assert run(["chaos", "--rate", rate, "--dry-run"]) == 0
    assert ("are not counted" in capsys.readouterr().err) == is_told


def test_records_that_no_memory_here_holds_are_refused(tmp_path, capsys):
    """Before anything starts: the machine would swap, or kill what it can."""
    options = ["--workload", "ycsb-c", "--record-count", "1000000", "--value-bytes", "1048576"]
    for more in (["--dry-run"], ["--out", str(tmp_path / "reports")]):
        assert run(["sweep", *options, *more]) == 64
        told = capsys.readouterr().err
        assert "5,862.2 GiB" in told
        assert "--record-count" in told
    assert not (tmp_path / "reports").exists()


@pytest.mark.parametrize("command", ["status", "parity"])
def test_without_a_cluster_a_command_says_how_to_get_one(command, capsys):
    """Exit code 2: what was asked is unknown."""
    assert run([command]) == 2
    assert "quorumeter up" in capsys.readouterr().err


def test_down_without_a_cluster_has_nothing_to_do(capsys):
    """It is not an error if nothing is running."""
    assert run(["down"]) == 0
    assert "nothing to stop" in capsys.readouterr().out


def test_a_report_of_no_run_is_a_usage_error(tmp_path, capsys):
    """The sentence says what a run's folder looks like."""
    assert run(["report", str(tmp_path)]) == 64
    assert "manifest.json" in capsys.readouterr().err


def test_a_crash_on_a_file_never_exits_with_the_code_of_a_violation(monkeypatch, capsys):
    """Any operating system error yields a message and exit code 74."""

    def refuse():
        raise PermissionError(errno.EACCES, "Permission denied", "/full/disk")

    monkeypatch.setattr(up_command, "down", refuse)
    assert run(["down"]) == 74
    assert capsys.readouterr().err == "quorumeter: /full/disk: Permission denied.\n"


def test_ctrl_c_while_the_tool_is_loaded_is_reported_like_any_other(monkeypatch, capsys):
    """No traceback, and the exit code of a signal."""

    class Interrupted(ModuleType):
        def __getattr__(self, name):
            raise KeyboardInterrupt

    monkeypatch.setitem(sys.modules, "orchestration.cli.exit_codes", Interrupted("exit_codes"))
    with pytest.raises(SystemExit) as ended:
        entry.main()
    assert ended.value.code == 130
    assert capsys.readouterr().err == "quorumeter: stopped by SIGINT\n"
