"""What every run of CI has, and which long checks it chooses for a change."""

import re
import runpy
import subprocess
import sys
from types import SimpleNamespace

import pytest

from tests.docs.pages import ROOT, table_after
from tests.suites import PARTS

SCRIPT = ROOT / ".ci/choose_checks.py"
PAGE = ROOT / "docs/testing.md"


@pytest.fixture(scope="module")
def ci():
    return SimpleNamespace(**runpy.run_path(str(SCRIPT)))


def test_change_is_checked_whatever_the_commit(ci):
    change = {"orchestration/commands/rehearsal/watch.py": 30, "kv_app/api/ops.py": 2}
    firsts = {next(ci.choose(change, turn)).name for turn in range(len(ci.CHECKS))}
    assert firsts == {f"rehearsals:test_{name}" for name in ("faults", "healthy", "writes")}


def test_without_a_covered_change_all_checks_take_turns(ci):
    runs = [[*ci.choose({"README.md": 9}, turn)] for turn in range(len(ci.CHECKS))]
    assert {check for run in runs for check in run} == {*ci.CHECKS}
    assert all(sum(check.minutes for check in run) <= ci.MINUTES for run in runs if run[1:])


def test_each_part_but_the_fixed_one_is_a_long_check(ci):
    names = {check.name for check in ci.CHECKS if check.name.startswith("extended:")}
    assert names == {f"extended:{part}" for part in PARTS if part != "fixed"}


@pytest.mark.parametrize(
    ("path", "name"),
    [
        ("orchestration/engines/mongodb/probe.py", "extended:mongodb"),
        ("orchestration/load/drivers/valkey.py", "extended:valkey"),
    ],
)
def test_change_to_another_engine_can_get_its_tests(ci, path, name):
    turns = range(len(ci.CHECKS))
    firsts = {next(ci.choose({path: 1}, turn)).name for turn in turns}
    assert [first for first in firsts if first.startswith("extended:")] == [name]


def fixed_tests_by_guide():
    return {
        re.search(r"\(guides/(.+)\)", guide)[1]: re.findall(r"`(tests/[^`]+)`", tests)
        for guide, tests in table_after(PAGE, "Guides in the fixed part")
    }


def test_each_guide_names_a_test():
    named = {guide for guide, tests in fixed_tests_by_guide().items() if tests}
    assert named == {path.name for path in ROOT.glob("docs/guides/*.md")}


@pytest.mark.extended  # it imports the tests of the extended suite
def test_named_tests_are_in_the_fixed_part():
    named = sorted({test for tests in fixed_tests_by_guide().values() for test in tests})
    command = [sys.executable, "-m", "pytest", "--collect-only", "--quiet", "--part=fixed", *named]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert [test for test in named if test not in done.stdout] == []


def test_page_names_each_folder_that_the_full_suite_omits(pytestconfig):
    folders = {path.relative_to(ROOT).parts[1] for path in ROOT.glob("tests/*/**/test_*.py")}
    omitted = {f"tests/{name}" for name in folders} - set(pytestconfig.getini("testpaths"))
    rows = table_after(PAGE, "Directories with their own sessions")
    assert {folder.strip("`") for folder, _ in rows} == omitted
