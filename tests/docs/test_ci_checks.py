"""What every run of CI has, and which long checks cover a change."""

import os
import re
import runpy
import subprocess
import sys
from types import SimpleNamespace

import pytest

from tests.docs.pages import ROOT
from tests.suites import PART_OF_ENGINE, PARTS, PATHS_OF_SUBJECT, STRICT_TESTS

SCRIPT = ROOT / ".ci/choose_checks.py"


@pytest.fixture(scope="module")
def ci():
    return SimpleNamespace(**runpy.run_path(str(SCRIPT)))


def names_covering(ci, *paths):
    return [check.name for check in ci.covering(paths)]


def test_every_check_that_covers_a_change_is_listed(ci):
    names = names_covering(ci, "orchestration/failover/rehearsal/watch.py", "kv_app/api/ops.py")
    rehearsals = [f"rehearsals:test_{name}" for name in ("faults", "healthy", "writes")]
    assert names == ["fuzz", "extended:failover", *rehearsals]
    assert names_covering(ci, "README.md") == []


@pytest.mark.parametrize(
    ("path", "required"),
    [
        (".dockerignore", ["containers"]),
        ("Dockerfile", ["containers"]),
        ("docker-compose.yml", ["containers"]),
        ("orchestration/engines/kv/compose.py", ["containers"]),
        ("pyproject.toml", ["containers"]),
        ("requirements/node.txt", ["containers"]),
        ("kv_app/api/ops.py", []),
    ],
)
def test_compose_runs_if_its_files_or_the_dependencies_change(
    tmp_path, require_program, path, required
):
    def run(*command, **variables):
        environment = os.environ | {"CI_BASE": ""} | variables
        return subprocess.check_output(command, cwd=tmp_path, env=environment, text=True)

    git = (require_program("git"), "-c", "user.name=test", "-c", "user.email=test@example.com")
    run(*git, "init")
    for time, changed in (("01:00", "Dockerfile"), ("11:00", path), ("12:00", "README.md")):
        (tmp_path / changed).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / changed).write_text(time)
        run(*git, "add", ".")
        run(*git, "commit", "-m", changed, GIT_COMMITTER_DATE=f"2025-06-01T{time}:00Z")
    assert run(sys.executable, SCRIPT, "required").split() == required
    assert run(sys.executable, SCRIPT, "required", CI_BASE="HEAD~").split() == []


@pytest.mark.parametrize("failing", ["a", "c", "e", None])
def test_failed_command_fails_its_step_and_the_run_but_later_steps_run(
    tmp_path, require_program, failing
):
    script = f"""
        set -euo pipefail
        source .ci/steps.sh
        work=$1
        run_step() {{ [ "$1" != {failing} ]; echo "finished $1"; }}
        together "a b" "c d"
        steps e f
        summarize
    """
    command = [require_program("bash"), "-c", script, "bash", tmp_path]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    finished = re.findall(r"finished (\w)", done.stdout)
    assert finished == [name for name in "abcdef" if name != failing]
    expected = (1, f"Failed steps: {failing}") if failing else (0, "All steps passed.")
    assert (done.returncode, done.stdout.splitlines()[-1]) == expected


@pytest.mark.parametrize(("arguments", "checks"), [(["lint", "typo"], ""), ([], "packaging typo")])
def test_unknown_step_is_refused_before_any_runs(require_program, arguments, checks):
    done = subprocess.run(
        [require_program("bash"), ROOT / ".ci/run", *arguments],
        env=os.environ | {"CI_CHECKS": checks},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert (done.returncode, done.stdout) == (64, "")
    assert 'there is no step "typo"' in done.stderr


def test_fixed_part_runs_each_of_its_steps():
    script = (ROOT / ".ci/run").read_text(encoding="utf-8")
    accepted = re.search(r"fixed_steps=\((.+)\)", script)[1].split()
    words = re.findall(r"\w+", re.search(r"fixed_part\(\) \{([^}]+)", script)[1])
    assert set(words) - {"together", "debian_packages"} == set(accepted)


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
def test_change_to_another_engine_is_covered_by_its_part(ci, path, name):
    of_engines = {f"extended:{part}" for part in PART_OF_ENGINE.values()}
    assert of_engines & {*names_covering(ci, path)} == {name}


@pytest.mark.parametrize("part", PATHS_OF_SUBJECT)
def test_change_to_the_tests_of_a_subject_is_covered_by_its_part(ci, part):
    for path in PATHS_OF_SUBJECT[part]:
        assert (ROOT / "tests" / path).exists()
        assert f"extended:{part}" in names_covering(ci, f"tests/{path}/test_it.py"), path


def test_each_guide_has_a_strict_test():
    assert set(STRICT_TESTS) == {path.stem for path in ROOT.glob("docs/guides/*.md")}


@pytest.mark.extended  # it imports the tests of the extended suite
def test_strict_tests_are_in_the_fixed_part():
    named = sorted({f"tests/{test}" for test in STRICT_TESTS.values()})
    command = [sys.executable, "-m", "pytest", "--collect-only", "--quiet", "--part=fixed", *named]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert [test for test in named if test not in done.stdout] == []


def test_session_runs_each_folder_that_the_full_suite_omits(pytestconfig):
    folders = {path.relative_to(ROOT).parts[1] for path in ROOT.glob("tests/*/**/test_*.py")}
    omitted = {f"tests/{name}" for name in folders} - set(pytestconfig.getini("testpaths"))
    sessions = (ROOT / "noxfile.py").read_text(encoding="utf-8")
    assert [folder for folder in omitted if f'"{folder}"' not in sessions] == []
