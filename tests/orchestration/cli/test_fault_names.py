"""Every command accepts both names of its faults, stores the same, and offers one of them."""

import json
import re
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.shell_completion import ShellComplete

from orchestration.cli.main import cli, run
from orchestration.config.fault_names import OTHER_NAMES
from orchestration.engines.background import lookup
from tests.cluster.drill.rehearsing import LOCUSTFILE

APP = "--app ./serve -f users.py --host http://127.0.0.1:1"


@pytest.fixture(autouse=True)
def in_project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path / "state"))
    Path("users.py").write_text(LOCUSTFILE)


@pytest.fixture
def plan_of(capsys):
    """The plan that a run stores in its manifest."""

    def printed_plan(line):
        assert run([*line.split(), "--dry-run", "--json"]) == 0
        printed = json.loads(capsys.readouterr().out)
        return printed.get("plan", printed)

    return printed_plan


@pytest.mark.parametrize(
    ("command", "shown", "other", "stored"),
    [
        ("chaos --seed 1", "crash", "kill", "crash"),
        ("chaos --seed 1", "pause", "freeze", "pause"),
        ("chaos --seed 1", "silent-follower", "one-standby", "silent-follower"),
        (f"rehearse {APP}", "crash", "kill", "crash"),
        (f"rehearse {APP}", "silent-follower", "one-standby", "one-standby"),
        (f"drill {APP}", "crash", "kill", "crash"),
        (f"drill {APP}", "silent-follower", "one-standby", "one-standby"),
    ],
)
def test_both_names_give_the_same_stored_plan(command, shown, other, stored, plan_of):
    plan = plan_of(f"{command} --faults {shown}")
    assert plan["faults"] == [stored]
    assert plan_of(f"{command} --faults {other}") == plan


def test_rehearsal_has_a_fault_once_if_both_names_are_passed(plan_of):
    plan = plan_of(f"rehearse {APP} --faults silent-follower,kill,one-standby,crash")
    assert plan["faults"] == ["one-standby", "crash"]


@pytest.mark.parametrize(
    ("names", "action"),
    [(["crash", "kill", "KILL"], "kill"), (["pause", "freeze", "Pause"], "freeze")],
)
def test_both_names_give_the_same_action_on_a_node(names, action, monkeypatch, capsys):
    cluster = SimpleNamespace(apply_action=lambda action, node: f"{action} {node}")
    monkeypatch.setattr(lookup, "current", lambda: cluster)
    for name in names:
        assert run(["node", name, "leader"]) == 0
        assert capsys.readouterr().out == f"{action} leader\n"


@pytest.mark.parametrize(
    ("line", "offered"),
    [
        ("node", {"crash", "pause"}),
        ("node flood leader", {"crash", "pause"}),
        ("chaos --faults flood --dry-run", {"crash", "pause", "silent-follower"}),
        (f"rehearse {APP} --faults pause --dry-run", {"crash", "silent-follower"}),
        (f"rehearse {APP} --followers 1 --dry-run", {"silent-follower"}),
    ],
)
def test_error_offers_only_the_shown_names(line, offered, capsys):
    assert run(line.split()) == 64
    words = set(re.findall(r"[\w-]+", capsys.readouterr().err))
    assert offered <= words
    assert words.isdisjoint(OTHER_NAMES)


def test_shell_completion_offers_only_the_shown_names():
    completion = ShellComplete(cli, {}, "quorumeter", "_QUORUMETER_COMPLETE")
    words = {item.value for item in completion.get_completions(["node"], "")}
    assert {"crash", "pause", "thaw"} <= words
    assert words.isdisjoint(OTHER_NAMES)
