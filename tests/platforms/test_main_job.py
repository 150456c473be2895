"""The main job, and the tests of what differs between operating systems.

`nox -s platform` runs them on this machine's system, and `nox -s wine` with Python for Windows.
"""

import json
import os
import re
import sys
from functools import partial
from pathlib import Path

import pytest

from tests.cluster.drill import advice
from tests.platforms.systems import HUNG, Native, Wine

ROOT = Path(__file__).parents[2]
# What differs: timers, sockets, processes, files.
TESTS = (
    "tests/kv_app/replication/test_send_queue.py",
    "tests/kv_app/replication/test_timer.py",
    "tests/kv_app/server/test_nagle.py",
    "tests/orchestration/failover/drill/live/test_trigger.py",
    "tests/orchestration/load/test_client.py",
    "tests/orchestration/workload/test_application.py",
    "tests/orchestration/runs",
    "tests/orchestration/system",
    "tests/orchestration/test_shell.py",
)


@pytest.fixture(scope="module")
def system(tmp_path_factory):
    home = tmp_path_factory.mktemp("home")
    python = os.environ.get("QUORUMETER_TEST_WINE_PYTHON")
    return Wine(home, python) if python else Native(home)


@pytest.fixture
def quorumeter(system, tmp_path):
    with system.leaving_no_nodes():
        yield partial(system.run, *system.quorumeter, state=tmp_path)


def test_a_sweep_ends_with_a_whole_report(system, quorumeter, tmp_path):
    """Each k is measured and its replicas match; no log has a traceback.

    A busy machine makes the sweep inconclusive, which every system must be able to notice.
    """
    options = ("--trials", "1", "--k", "0,1", "--followers", "2", "--duration", "3")
    options += ("--delay", "200", "--rate", "25")
    reports = tmp_path / "reports"
    output = quorumeter("sweep", *options, "--out", system.path(reports), exit_codes=(0, 2))
    summary = json.loads((reports / "latest" / "summary.json").read_bytes())
    assert [cell["k"] for cell in summary["cells"]] == [0, 1], output
    for name in ("report.html", "report.md", "quorum_vs_latency.png", "percentile_spectrum.png"):
        assert (reports / "latest" / name).stat().st_size
    trials = (reports / "latest" / "trials.jsonl").read_bytes().splitlines()
    assert [json.loads(line)["parity"]["status"] for line in trials] == ["match", "match"], output
    assert all(json.loads(line)["contention_share"] is not None for line in trials)
    for log in reports.glob("writes/*/**/*.log"):
        assert b"Traceback" not in log.read_bytes(), log


def test_a_cluster_stays_until_it_is_ended(quorumeter):
    """`up` leaves its nodes running, which other commands find, and `down` ends each of them."""
    assert "Stop it with `quorumeter down`." in quorumeter("up", "--followers", "2")
    assert len(re.findall(r"\bfollower ", quorumeter("status"))) == 2
    assert quorumeter("parity").split().count("match") == 2
    assert "Stopped 3 of 3 nodes." in quorumeter("down")


def test_drill_follows_a_failover_and_removes_its_keys(system, quorumeter, tmp_path):
    started = quorumeter("up", "--followers", "3", "--k", "2", "--delay", "0")
    try:
        url = re.search(r"Leader\s+(http://\S+)", started)[1]
        options = ("--trigger", advice.KV_CRASH, "--settle", "1", "--timeout", "3m", "--yes")
        output = quorumeter("drill", url, *options, "--out", system.path(tmp_path / "reports"))
    finally:
        quorumeter("down")
    (folder,) = tmp_path.glob("reports/drill/2*")
    summary = json.loads((folder / "summary.json").read_bytes())
    assert (summary["verdict"], summary["failovers"], summary["lost"]) == ("valid", 1, 0), output
    assert "epoch 2" in (folder / "trigger-1.log").read_text(errors="replace")
    assert (folder / "report.html").stat().st_size
    assert not [*tmp_path.glob("drill-*.json")], "the keys were not removed"


def run_pytest(system, folder, paths, *options):
    tests = [system.path(ROOT / path) for path in paths]
    rootdir = f"--rootdir={system.path(ROOT)}"
    config = f"--config-file={system.path(ROOT / 'pyproject.toml')}"
    options += ("-q", "-p", "no:cacheprovider", "--no-header", rootdir, config)
    return system.run(system.python, "-m", "pytest", *options, *tests, state=folder)


def test_tests_of_what_differs_between_systems_pass(system, tmp_path, capsys):
    """They are the same tests as everywhere; the marks in them say what a system lacks."""
    run = partial(run_pytest, system, tmp_path, TESTS, "--timeout=120")
    try:
        sys.stdout.write(run())
    except AssertionError as failure:
        # Under Wine they can hang, for an unknown reason. A failed test is never repeated.
        if not isinstance(system, Wine) or not re.search(rf"\+ Timeout \+|{HUNG}", str(failure)):
            raise
        with capsys.disabled():
            sys.stdout.write(f"The tests hung, and are repeated once:\n{failure}\n")
        sys.stdout.write(run())


def test_the_default_suite_can_be_collected(system, tmp_path, pytestconfig):
    paths = pytestconfig.getini("testpaths")
    output = run_pytest(system, tmp_path, paths, "--suite=default", "--collect-only", "-q")
    assert "test_api.py" in output
