"""The pages on drills: their advice is what the tests run, and their limits are the code's."""

import json
import os
import re
import signal
import socket
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest
from rich.filesize import decimal

from orchestration.cli.main import cli
from orchestration.engines.interface import probe
from orchestration.engines.interface.registry import ENGINES
from orchestration.errors import UsageError
from orchestration.failover.drill import records
from orchestration.failover.drill.live import monitor, pool, reader, trigger, writers
from orchestration.failover.drill.records import NS_PER_S
from orchestration.failover.drill.sentences import SYMPTOMS
from orchestration.system import user_command
from orchestration.system.network import HOST, free_ports
from tests.cluster.drill import advice
from tests.cluster.tool import Tool
from tests.docs.pages import ROOT, commands_of, invocations_of, table_after

PAGE = ROOT / "docs" / "guides" / "drills.md"
REFERENCE = ROOT / "docs" / "reference" / "drills.md"
LIMITS = dict(table_after(REFERENCE, "Limits"))
ADVICE = {name: text for name, text in vars(advice).items() if name.isupper()}
URL = "http://127.0.0.1:8100"


def parse(*arguments):
    """Returns the options of a drill, without running it."""
    return cli.commands["drill"].make_context("drill", [*arguments]).params


def test_worked_example_has_the_figures_of_its_run():
    summary = json.loads((ROOT / "reports/example/drill/summary.json").read_bytes())
    application = summary["application"]
    (stock,) = (kind for kind in application["kinds"] if kind["name"] == "GET /stock")
    bounds = "downtime_at_least_s", "downtime_at_most_s"
    times_s = [result[name] for result in (stock, application) for name in bounds]
    example = REFERENCE.read_text("utf-8").partition("## Requirements")[0]
    assert re.findall(r"\d+\.\d\d", example) == [f"{time_s:.2f}" for time_s in times_s]


@pytest.mark.parametrize("name", ADVICE)
def test_advice_is_on_the_page_and_in_a_test(name):
    assert any(ADVICE[name] in command for command in commands_of(PAGE) + commands_of(REFERENCE))
    tests = Path(advice.__file__).parent.glob("*.py")
    assert any(re.search(rf"\badvice\.{name}\b", path.read_text("utf-8")) for path in tests)


def test_page_has_no_untested_privilege_or_command():
    privileges = {row[1].strip("`") for row in table_after(REFERENCE, "Privileges")}
    text = PAGE.read_text("utf-8") + REFERENCE.read_text("utf-8")
    typed = re.findall(r"^\$ (?!quorumeter |export )(.*)", text, re.MULTILINE)
    assert {*privileges, *typed} <= set(ADVICE.values())


def test_every_drill_is_accepted_and_has_a_tested_trigger(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    calls = [call.arguments for call in invocations_of(PAGE, "quorumeter")]
    drills = [arguments[1:] for arguments in calls if arguments[:1] == ["drill"] and arguments[1:]]
    assert drills
    for arguments in drills:
        options = parse(*(re.sub(r"^\$\w*URL$", URL, word) for word in arguments))
        assert options["trigger"] in {None, advice.PATRONI_SWITCHOVER, advice.KV_CRASH}


def test_each_quantity_has_an_example_that_is_accepted():
    rows = table_after(REFERENCE, "Requirements")
    for quantity, _, example in rows:
        ((requirement,),) = parse("--require", example.strip("`"))["requirements"]
        assert requirement.quantity == quantity.split("`")[1]
    with pytest.raises(UsageError) as refusal:
        parse("--require", "?")
    named = set(re.findall(r"\w+", str(refusal.value)))
    assert {name for row in rows for name in re.findall(r"`(\w+)`", row[0])} <= named


def test_each_symptom_is_explained():
    assert {row[0].lower() for row in table_after(REFERENCE, "Symptoms")} == {
        *map(str.lower, SYMPTOMS.values())
    }


@pytest.mark.parametrize(
    ("resource", "limits"),
    [
        ("Rate", [1, 500, pool.MAX_POOL]),
        ("Outages", [monitor.MAX_OUTAGES]),
        ("Connections", [writers.MAX_LOGINS, writers.MAX_OPEN]),
        ("Timeouts", [probe.CONNECT_TIMEOUT_S, probe.RESPONSE_TIMEOUT_S]),
        ("Blocked commits", [pool.MAX_UNANSWERED, pool.MAX_TRIALS]),
        ("Split brain", [writers.MAX_SPLIT_BRAIN_NS / NS_PER_S]),
        ("Stale reads", [reader.MAX_WAIT_NS / NS_PER_S, reader.DRAIN_NS / NS_PER_S]),
        ("The trigger's output", [user_command.KEPT_BYTES / 1e6, trigger.MAX_OUTPUT_BYTES / 1e6]),
        ("This machine", [records.HISTORY_BYTES_PER_WRITE]),
    ],
)
def test_limits_are_those_of_the_code(resource, limits):
    numbers = re.findall(r"\d+", LIMITS[resource].replace(",", ""))
    assert [int(number) for number in numbers] == limits


def test_names_are_those_of_the_code():
    assert {trigger.ROUND_VARIABLE, probe.TABLE_PREFIX} <= set(commands_of(REFERENCE))


def test_growth_is_stated_for_each_engine():
    stated = dict(re.findall(r"`(\w+)` (\d+ [kM]B)", LIMITS["Table growth per hour"]))
    engines = [engine for engine in ENGINES.values() if engine.probe]
    assert {ENGINES[name].probe for name in stated} == {engine.probe for engine in engines}
    for name, size in stated.items():
        per_write = probe.probe_class(ENGINES[name]).bytes_per_write
        assert size == decimal(round(parse()["rate_per_s"] * 3_600 * per_write), precision=0), name


def first_of_free_ports(count):
    """The followers take the ports after the leader's."""
    while True:
        (first,) = free_ports(1)
        with suppress(OSError):
            for port in range(first, first + count):
                socket.create_server((HOST, port)).close()
            return first


def test_drill_without_a_database_works_as_shown(tmp_path, require_program):
    block = PAGE.read_text("utf-8").partition("### Without a database")[2].split("```")[1]
    script = re.sub(r"(?m)^\$ ", "", block).replace("8100", str(first_of_free_ports(3)))
    script = script.replace("quorumeter drill", "quorumeter drill --yes --settle 1")
    tool = Tool(tmp_path)
    environment = tool.environment
    environment["PATH"] = os.pathsep.join([str(Path(sys.executable).parent), environment["PATH"]])
    log = tmp_path / "shell.log"
    with log.open("w") as output:
        shell = subprocess.Popen(
            [require_program("bash"), "-ec", script],
            cwd=tmp_path,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
    try:
        assert shell.wait(180) == 0, log.read_text("utf-8")
        tool.assert_nothing_left()
    finally:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGTERM)
        tool.run("down")
    summary = json.loads((tmp_path / "reports/latest/summary.json").read_bytes())
    assert (summary["verdict"], summary["failovers"], summary["lost"]) == ("valid", 1, 0)
