"""The help is complete, fits a terminal, and says what the commands really do."""

import json
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import click
import pytest

from orchestration import shell
from orchestration.cli import cluster, drill, faults, rehearse, runs, sweep
from orchestration.cli.cluster_options import EXISTING_CLUSTER
from orchestration.cli.command import Command
from orchestration.cli.main import SECTIONS, cli, run
from orchestration.config.cluster import FIELDS
from orchestration.config.fault_names import shown_name
from orchestration.config.request import to_scenario
from orchestration.config.scenario_file import shipped_scenarios
from orchestration.decide.advise.choice.requirements import parse as parse_requirements
from orchestration.engines.base.faults.injection import FAULTS
from orchestration.engines.base.faults.node_actions import ACTIONS
from orchestration.engines.interface.engine import OWN_RULE
from orchestration.engines.interface.registry import ENGINES
from orchestration.errors import MEANINGS, ExitCode
from orchestration.failover.chaos.plan import make_plan
from orchestration.failover.reproduce import STORIES
from orchestration.workload.locust import locustfile_path
from tests.orchestration.requests import chaos_request, sweep_request

COMMANDS = sorted(cli.commands)
EXAMPLES = [(name, line) for name in COMMANDS for line in cli.commands[name].examples]
# A command that mentions a topic must have one of its options.
OPTIONS_BY_TOPIC = {
    "locustfile": "--locustfile",
    "starts your application": "--app",
    "pgbench": "--pgbench",
    "pilot": "--rate",
    " trial": "--trials --confirm",
    "compares the levels": "--durable",
}


@pytest.fixture(autouse=True)
def terminal(tmp_path, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path / "state"))


@pytest.fixture
def output(capsys):
    def output_of(*arguments):
        assert run(arguments) == 0
        return capsys.readouterr().out

    return output_of


def default_of(command, option):
    """Return the default that the help states for an option."""
    (text,) = (param.help for param in cli.commands[command].params if option in param.opts)
    return text.partition("Default: ")[2].removesuffix(".")


def words_of(line):
    return ["http://127.0.0.1:1" if word in {"URL", "$URL"} else word for word in shlex.split(line)]


def test_introduction_names_databases_main_commands_and_the_manual(output):
    text = output()
    assert "PostgreSQL" in text
    suggested = re.findall(r"^  quorumeter (\S+(?: \S+)*)  ", text, re.MULTILINE)
    assert {"sweep", "chaos", "advise", "web"} <= set(suggested)
    for name, *arguments in map(words_of, suggested):
        cli.commands[name].make_context(name, arguments)
    assert (Path(text.rpartition("The manual is in ")[2].strip()) / "tutorial.md").is_file()


def test_commands_are_listed_in_sections_with_a_whole_summary_on_one_line(output):
    text = output("--help")
    assert [*SECTIONS] == ["Measure", "Decide", "Reports", "Background cluster", "Advanced"]
    for heading, commands in SECTIONS.items():
        lines = text.partition(f"\n{heading}:\n")[2].partition("\n\n")[0].splitlines()
        assert [line.split(maxsplit=1) for line in lines] == [[c.name, c.summary] for c in commands]
        assert all(re.fullmatch(r"[A-Z][^.]+\.", command.summary) for command in commands)


def test_every_defined_command_is_in_a_section():
    modules = (cluster, drill, faults, rehearse, runs, sweep)
    values = [value for module in modules for value in vars(module).values()]
    assert {value for value in values if isinstance(value, Command)} == {*cli.commands.values()}


@pytest.mark.parametrize("command", ["", *COMMANDS])
def test_help_fits_80_columns_without_splitting_names(command, output):
    text = output(*command.split(), "--help")
    assert text.startswith(f"Usage: quorumeter {command}")
    assert text.isascii()
    assert max(map(len, text.splitlines())) < 80
    assert not re.search(r"\w-$", text, re.MULTILINE)


@pytest.mark.parametrize("command", ["", *COMMANDS])
def test_short_help_fits_one_screen_and_has_an_example(command, output):
    text = output(*command.split(), "-h")
    lines = text.splitlines()
    assert len(lines) <= 24
    assert max(map(len, lines)) < 80
    assert text.isascii()
    assert lines[0].startswith(f"Usage: quorumeter {command}")
    assert cli.commands.get(command, cli).help.partition("\n")[0] in text
    assert re.search(rf"^Example:\n  # .+\n  quorumeter {command}", text, re.MULTILINE)
    assert " ".join(["`quorumeter", *command.split(), "--help` shows all"]) in lines[-1]


@pytest.mark.parametrize("command", COMMANDS)
def test_short_help_shows_all_usual_options(command, output):
    listed = re.findall(r"^  (?:-\w, )?(--[\w-]+)", output(command, "-h"), re.MULTILINE)
    assert listed == [*cli.commands[command].usual]
    assert listed or not any(cli.commands[command].groups.values())


@pytest.mark.parametrize(
    ("command", "terms"),
    [
        ("sweep", ["-f,", "-H,", "-u,", "-t,", "--k", "--attach", "sweep --workload lab"]),
        ("web", ["-f,", "-H,", "-u,", "--k", "--attach", "--web-port", "web -f locustfile.py"]),
        ("node", [*map(shown_name, ACTIONS)]),
        ("", COMMANDS),
    ],
)
def test_short_help_has_what_a_new_user_looks_for(command, terms, output):
    text = output(*command.split(), "-h")
    assert not [term for term in terms if f" {term}" not in text]


@pytest.mark.parametrize("arguments", ["", "-h", "--help"])
def test_first_lines_name_locust_and_fastapi(arguments, output):
    first_lines = " ".join(output(*arguments.split()).splitlines()[:4])
    assert "Locust" in first_lines
    assert "FastAPI" in first_lines


@pytest.mark.parametrize("command", COMMANDS)
def test_help_lists_every_option_once_in_groups_of_readable_size(command, output):
    text = output(command, "--help")
    options = [param for param in cli.commands[command].params if isinstance(param, click.Option)]
    listed = re.findall(r"^  (?:-\w, )?(--[\w-]+)", text.partition("\nExample")[2], re.MULTILINE)
    assert listed == [*(option.opts[0] for option in options), "--help"]
    assert max(map(len, cli.commands[command].groups.values())) <= 12


def test_exit_codes_are_listed_only_in_the_main_help(output):
    text = " ".join(output("--help").split())
    assert all(f"{code:d} {MEANINGS[code]}" in text for code in ExitCode)
    assert not [name for name in COMMANDS if "Exit codes" in output(name, "--help")]


@pytest.mark.parametrize("command", COMMANDS)
def test_help_describes_only_what_the_command_has(command):
    """An option of another program or command must be in quotes or in a code span."""
    described = cli.commands[command]
    terms = [text for meanings in described.terms.values() for text in meanings.values()]
    texts = [described.help, *(option.help for option in described.options.values()), *terms]
    prose = re.sub(r"`[^`]+`|'--[^']+'", "", " ".join(" ".join(texts).split()))
    assert set(re.findall(r"(?<![\w-])--?[a-z][\w-]*", prose)) <= described.shown_names
    for topic, needed in OPTIONS_BY_TOPIC.items():
        assert topic not in prose or described.shown_names & {*needed.split()}, topic


@pytest.mark.parametrize("command", COMMANDS)
def test_every_command_shows_one_to_three_examples(command, output):
    shown = re.findall(r"^  # .*\n  (.*)", output(command, "--help"), re.MULTILINE)
    assert shown == [*cli.commands[command].examples]
    assert len(shown) in {1, 2, 3}


@pytest.mark.parametrize(("command", "line"), EXAMPLES)
def test_example_is_accepted_by_its_command(command, line, output, tmp_path, monkeypatch):
    shutil.copy(locustfile_path("http_user"), tmp_path / "locustfile.py")
    monkeypatch.chdir(tmp_path)
    program, name, *arguments = words_of(line)
    if name == "drill" and arguments[0].startswith("postgresql:"):
        pytest.importorskip("psycopg")  # it parses the URL
    assert (program, name) == ("quorumeter", command)
    values = cli.commands[name].make_context(name, [*arguments]).params
    # These values are checked only when the command runs.
    for text in values.get("require", ()):
        assert parse_requirements(text, "--require")
    if name == "reproduce":
        assert set(values["names"]) <= set(STORIES)
    if name in {"sweep", "saturate", "chaos", "calibrate"}:
        assert json.loads(output(name, *arguments, "--dry-run", "--json"))
    if name == "predict":
        assert json.loads(output(name, *arguments, "--json"))


@pytest.mark.parametrize("line", [line for _, line in EXAMPLES if re.search("['<>]", line)])
def test_example_is_quoted_for_this_shell(line, tmp_path):
    """Runs it with sh, or with cmd.exe on Windows and under Wine."""
    (tmp_path / "quorumeter").write_text("import json, sys; print(json.dumps(sys.argv))")
    command = f"{shell.quote(sys.executable)} {line}"
    printed = subprocess.check_output(command, shell=True, cwd=tmp_path, stdin=subprocess.DEVNULL)  # noqa: S602
    assert json.loads(printed) == shlex.split(line)


def test_examples_of_requirements_are_valid():
    for description in runs.advise.terms["Metrics for --require"].values():
        assert parse_requirements(description.partition("as in ")[2][:-1], "--require")


def test_help_explains_every_fault_rule_action_and_scenario(output):
    rules = {rule for engine in ENGINES.values() for rule in engine.promotes} - {OWN_RULE}
    assert {*faults.chaos.terms["Fault types"]} == {*FAULTS}
    assert {*faults.chaos.terms["Promotion rules"]} == rules
    assert {*faults.node.terms["Actions"]} == {*map(shown_name, ACTIONS)}
    text = output("chaos", "--help")
    assert all(f"\n  {name} " in text for name in (*FAULTS, *rules))
    assert all(name in output("sweep", "--help") for name in shipped_scenarios())


@pytest.mark.parametrize("command", ["saturate", "chaos", "web", "up", "predict"])
def test_commands_describe_a_cluster_with_the_options_of_sweep(command):
    def cluster_options(name):
        shared = [option for option in cli.commands[name].params if option.name in FIELDS]
        return {option.opts[0] for option in shared} | {"--k"}

    for_existing = {option.opts[0] for option in EXISTING_CLUSTER}
    assert cluster_options(command) - for_existing == cluster_options("sweep") - for_existing
    assert {"scenario", "leader_zone"} <= {option.name for option in cli.commands[command].params}


@pytest.mark.parametrize("engine", ENGINES)
def test_stated_defaults_hold_for_every_engine(engine):
    is_kv, has_sizes = engine == "kv", ENGINES[engine].axis == "size"
    scenario = to_scenario(sweep_request(engine=engine), fresh_seed=0)
    plan = make_plan(chaos_request(engine=engine), fresh_seed=0)

    assert default_of("sweep", "--delay") == "0:100 for kv, 0 for other engines"
    assert scenario.cluster.delay_ms == (0, 100 if is_kv else 0)
    assert default_of("chaos", "--delay") == "0:100 for kv, 0:5 for other engines"
    assert plan.cluster.delay_ms == (0, 100 if is_kv else 5)
    assert default_of("sweep", "--delay-model").startswith("independent for kv; other")
    assert scenario.cluster.delay_model == ("independent" if is_kv else "fifo")
    on_disk = "postgres, etcd, mariadb, mysql and patroni"
    for command in ("sweep", "chaos"):
        assert default_of(command, "--ack").startswith(f"fsync for {on_disk}, and memory for")
    assert {*scenario.acks, plan.cluster.ack} == {"fsync" if engine in on_disk else "memory"}
    assert default_of("chaos", "--followers").startswith("5 for kv, and 2 for other engines (see")
    assert default_of("chaos", "--size") == "5"
    of_databases = 4 if has_sizes else 2
    assert plan.cluster.followers == (5 if is_kv else of_databases)
    assert ",".join(plan.faults) == default_of("chaos", "--faults")
    assert plan.rule in {default_of("chaos", "--rule"), OWN_RULE}


@pytest.mark.parametrize("command", ["sweep", "saturate", "chaos", "calibrate"])
def test_passing_a_stated_default_changes_nothing(command, output):
    """Most defaults are filled in after parsing, so click cannot print them."""
    arguments = [command, "--dry-run", "--json", "--seed", "1"]
    plan = json.loads(output(*arguments))
    options = [param for param in cli.commands[command].params if isinstance(param, click.Option)]
    stated = {o.opts[0]: default_of(command, o.opts[0]) for o in options if not o.is_flag}
    plain = {name: value for name, value in stated.items() if re.fullmatch(r"\S+", value)}
    # In turn: random, not for kv, null in the plan, and valid only with --expect-workers.
    for name in ("--seed", "--size", "--record-count", "--master-bind"):
        plain.pop(name, None)
    assert len(plain) >= 6
    defaults = [word for option in plain.items() for word in option]
    assert json.loads(output(*arguments, *defaults)) == plan


def test_help_imports_no_slow_library():
    program = (
        "import sys; from orchestration.cli.main import run; run(['sweep', '--help']); "
        "sys.exit(', '.join({'httpx', 'locust', 'matplotlib', 'numpy', 'scipy'} & {*sys.modules}) "
        "or 0)"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, check=False)
    assert (done.returncode, done.stderr) == (0, b"")
