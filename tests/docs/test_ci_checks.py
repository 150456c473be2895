"""Which long checks CI chooses for a change."""

import runpy
from pathlib import Path
from types import SimpleNamespace

import pytest

SCRIPT = Path(__file__).parents[2] / ".ci/choose_checks.py"


@pytest.fixture(scope="module")
def ci():
    return SimpleNamespace(**runpy.run_path(str(SCRIPT)))


def test_change_is_checked_whatever_the_commit(ci):
    change = {"orchestration/commands/rehearsal/watch.py": 30, "kv_app/api/ops.py": 2}
    firsts = {next(ci.choose(change, turn)).name for turn in range(len(ci.CHECKS))}
    assert firsts == {"rehearsals:test_faults", "rehearsals:test_writes"}


def test_without_a_covered_change_all_checks_take_turns(ci):
    runs = [[*ci.choose({"README.md": 9}, turn)] for turn in range(len(ci.CHECKS))]
    assert {check for run in runs for check in run} == {*ci.CHECKS}
    assert all(sum(check.minutes for check in run) <= ci.MINUTES for run in runs if run[1:])
