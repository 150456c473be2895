"""What the baseline documented is still there, unless an intended break has its upgrade step."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from orchestration.cli.main import run
from orchestration.load.contract.results import read_trial
from tests.compat import interface
from tests.compat.baseline import BREAKS, COMMIT, FOLDER
from tests.orchestration.load import conftest

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
# Locust comes first, because it patches the standard library.
PRINT_IMPORTABLE = """
import contextlib, locust, pkgutil, sys
for name in sys.argv[1:]:
    with contextlib.suppress(ImportError, AttributeError):
        pkgutil.resolve_name(name)
        print(name)
"""
leader_url = conftest.leader_url


def recorded(kind):
    return set((FOLDER / f"{kind}.txt").read_text("utf-8").splitlines())


def assert_only_breaks_are_missing(kind, today):
    broken = {name for each in BREAKS for name in each.names}
    assert recorded(kind) - set(today) == recorded(kind) & broken


def test_every_command_and_option_is_there_with_its_values():
    assert_only_breaks_are_missing("options", interface.options())


def test_every_file_and_field_is_there():
    assert_only_breaks_are_missing("fields", interface.fields(ROOT))


def test_every_name_that_the_manual_imported_is_there():
    command = [sys.executable, "-c", PRINT_IMPORTABLE, *recorded("imports")]
    assert_only_breaks_are_missing("imports", subprocess.check_output(command, text=True).split())


def test_every_session_of_nox_is_there(require_program):
    """nox itself lists them, so a function that is not registered does not count."""
    command = [require_program("nox"), "--noxfile", ROOT / "noxfile.py", "--list"]
    listing = subprocess.check_output(command, text=True)
    assert_only_breaks_are_missing("sessions", interface.sessions(listing))


@pytest.mark.parametrize("change", BREAKS, ids=lambda change: change.step)
def test_break_has_its_upgrade_step(change):
    page = (ROOT / "docs" / "upgrading.md").read_text("utf-8")
    assert change.step in page.split("\n## ")[1]


def test_baseline_is_the_one_that_the_architecture_names():
    assert COMMIT in (ROOT / "docs" / "architecture.md").read_text("utf-8")


def load(leader_url, folder, options):
    """Runs Locust with files that follow the manual, and returns it with its results."""
    usual = ("--headless", "--only-summary", "--host", leader_url, "--warmup", "0")
    locust = subprocess.run(
        [sys.executable, "-m", "locust", *options.split(), *usual, "--results-dir", folder],
        cwd=HERE / "programs",
        env={**os.environ, "HEARD": str(folder / "heard")},
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    return locust, read_trial(folder, 1).operations


def test_workload_runs_and_a_listener_hears_of_each_request(leader_url, tmp_path):
    options = "-f erase.py,heard.py --rate 100 --duration 0.5 --record-count 50"
    locust, operations = load(leader_url, tmp_path, options)
    assert locust.returncode == 0, locust.stderr
    assert {name: each.errors for name, each in operations.items()} == {"write": {}, "delete": {}}
    assert sum(each.ok for each in operations.values()) == 50
    events = map(json.loads, (tmp_path / "heard").read_text("utf-8").splitlines())
    assert [others for _, *others in events] == [["key-value store", True, 0, None, {}]] * 50


def test_operations_and_steps_run_until_a_mistake_ends_locust(leader_url, tmp_path):
    options = "-f erase.py,swap.py --rate 0 --users 2 --spawn-rate 2 --record-count 1"
    locust, operations = load(leader_url, tmp_path, options)
    assert locust.returncode == 1, locust.stderr
    assert "ValueError('the key is gone')" in locust.stderr
    assert operations["delete"].ok
    assert operations["swap"].ok
    assert not any(each.errors for each in operations.values())


@pytest.mark.parametrize(
    ("typed", "told"),
    [
        ("saturate --start 100", "the search begins at 262.5/s"),
        ("sweep --k 0,1 --k 0", "the last one counts"),
        ("sweep --read-share 0.9 --read-from leader", "--read-share is ignored"),
        ("sweep --users 3 --arrivals poisson", "--arrivals is ignored"),
        ("sweep --scenario reads.toml", "--read-from is ignored"),
    ],
)
def test_a_command_line_is_carried_out_with_a_line_on_what_is_other(
    typed, told, tmp_path, monkeypatch, capsys
):
    monkeypatch.chdir(tmp_path)
    Path("reads.toml").write_text('load = {read_share = 0.9, read_from = "followers"}')
    assert run([*typed.split(), "--dry-run", "--json"]) == 0
    printed = capsys.readouterr()
    assert told in printed.err
    plan = json.loads(printed.out)
    if "--k" in typed:
        assert {trial["k"] for trial in plan["trials"]} == {0}
