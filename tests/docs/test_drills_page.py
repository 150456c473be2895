"""docs/guides/drills.md: its advice is what the tests run, and its limits are those of the code."""

import json
import os
import re
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest
from rich.filesize import decimal

from orchestration.analysis.stats import greatest_share
from orchestration.cli.main import cli
from orchestration.commands.drill import (
    cleanup,
    monitor,
    outages,
    reader,
    records,
    trigger,
    writers,
)
from orchestration.commands.drill.records import NS_PER_S
from orchestration.commands.drill.sentences import SYMPTOMS
from orchestration.engines import probe
from orchestration.engines.registry import ENGINES
from orchestration.errors import UsageError
from orchestration.system import user_command
from orchestration.system.network import free_ports
from tests.cluster.drill import advice
from tests.cluster.tool import Tool
from tests.docs.pages import ROOT, commands_of, invocations_of, name_of, table_after

PAGE, README = ROOT / "docs" / "guides" / "drills.md", ROOT / "README.md"
TEXT = " ".join(PAGE.read_text(encoding="utf-8").split())
ADVICE = {name: text for name, text in vars(advice).items() if name.isupper()}
URL = "http://127.0.0.1:8100"


def parse(*arguments):
    """Returns the options of a drill, without running it."""
    return cli.commands["drill"].make_context("drill", [*arguments]).params


@pytest.mark.parametrize("name", ADVICE)
def test_advice_is_on_the_page_and_in_a_test(name):
    assert any(ADVICE[name] in command for command in commands_of(PAGE))
    tests = Path(advice.__file__).parent.glob("*.py")
    assert any(re.search(rf"\badvice\.{name}\b", path.read_text("utf-8")) for path in tests)


def test_page_has_no_untested_privilege_or_command():
    privileges = {row[1].strip("`") for row in table_after(PAGE, "Addresses and privileges")}
    typed = re.findall(r"^\$ (?!quorumeter )(.*)", PAGE.read_text("utf-8"), re.MULTILINE)
    assert {*privileges, *typed} <= set(ADVICE.values())


@pytest.mark.parametrize("page", [PAGE, README], ids=name_of)
def test_every_drill_is_accepted_and_has_a_tested_trigger(page, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    calls = [call.arguments for call in invocations_of(page, "quorumeter")]
    drills = [arguments[1:] for arguments in calls if arguments[:1] == ["drill"] and arguments[1:]]
    assert len(drills) >= 3
    for arguments in drills:
        options = parse(*(re.sub(r"^\$\w*URL$", URL, word) for word in arguments))
        assert options["trigger"] in {None, advice.PATRONI_SWITCHOVER, advice.KV_CRASH}


def test_each_quantity_has_an_example_that_is_accepted():
    rows = table_after(PAGE, "Repeated drills and CI")
    for quantity, _, example in rows:
        ((requirement,),) = parse("--require", example.strip("`"))["requirements"]
        assert requirement.quantity == quantity.strip("`")
    with pytest.raises(UsageError) as refusal:
        parse("--require", "?")
    named = set(re.findall(r"\w+", str(refusal.value)))
    assert {row[0].strip("`") for row in rows} <= named


def test_each_symptom_is_explained():
    assert all(f"| {symptom.capitalize()} |" in TEXT for symptom in SYMPTOMS.values())


def test_figures_are_those_of_the_code():
    rate_per_s, probe_s = parse()["rate_per_s"], writers.PROBE_NS / NS_PER_S
    phrases = [
        f"(default: {rate_per_s:g} per second), on a pool of up to {writers.MAX_POOL} connections",
        f"every {probe_s:g} s while writes fail",
        f"that is {1 / rate_per_s + probe_s:.2f} s plus one login",
        f"after {probe.CONNECT_TIMEOUT_S} s per host",
        f"a write after {probe.RESPONSE_TIMEOUT_S} s",
        f"overdue by {outages.MIN_STALL_NS / NS_PER_S:g} s",
        f"by {outages.MIN_GAP_WITH_ERRORS_NS / NS_PER_S:g} s with errors",
        f"Gaps within {outages.MERGE_NS / NS_PER_S:g} s",
        f"| Outages | {monitor.MAX_OUTAGES:,},",
        f"{writers.MAX_LOGINS} logins in progress, and {writers.MAX_OPEN} open connections",
        f"{writers.MAX_UNANSWERED} writes wait",
        f"an old primary for {writers.MAX_SPLIT_BRAIN_NS / NS_PER_S:g} s",
        f"after {reader.MAX_WAIT_NS / NS_PER_S:g} s, or {reader.DRAIN_NS / NS_PER_S:g} s after",
        f"The last {user_command.KEPT_BYTES / 1e6:g} MB",
        f"more than {trigger.MAX_OUTPUT_BYTES / 1e6:g} MB",
        f"about {records.HISTORY_BYTES_PER_WRITE} bytes per write",
        f"reconnects for up to {cleanup.SEARCH_LIMIT_S:g} s",
        f"After {cleanup.MAX_CHECKS} checks",
        f"`{trigger.ROUND_VARIABLE}`",
        f"`{probe.TABLE_PREFIX}`",
        *(f"{greatest_share(0, failovers):.0%} for n={failovers}" for failovers in (5, 20, 59)),
    ]
    assert [phrase for phrase in phrases if phrase not in TEXT] == []


def test_growth_is_stated_for_each_engine():
    rows = re.findall(r"\| ((?:`\w+`(?:, )?)+) \| (\d+ [kM]B) \|", TEXT)
    stated = {name: size for names, size in rows for name in re.findall(r"\w+", names)}
    engines = [engine for engine in ENGINES.values() if engine.probe]
    assert {ENGINES[name].probe for name in stated} == {engine.probe for engine in engines}
    for name, size in stated.items():
        per_write = probe.probe_class(ENGINES[name]).bytes_per_write
        assert size == decimal(round(parse()["rate_per_s"] * 3_600 * per_write), precision=0), name


def test_drill_without_a_database_works_as_shown(tmp_path, require_program):
    block = PAGE.read_text("utf-8").partition("### Without a database")[2].split("```")[1]
    (port,) = free_ports(1)
    script = re.sub(r"(?m)^\$ ", "", block).replace("8100", str(port))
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
        assert shell.wait(180) == 0, log.read_text()
        tool.assert_nothing_left()
    finally:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGTERM)
        tool.run("down")
    summary = json.loads((tmp_path / "reports/latest/summary.json").read_bytes())
    assert (summary["verdict"], summary["failovers"], summary["lost"]) == ("valid", 1, 0)
