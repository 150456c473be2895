"""The main job and the tests of what it stands on, with Python for Windows, run by Wine.

Wine is not Windows: what it lacks has tests that stand in for it, such as those of
`tests/orchestration/load/programs/as_on_windows.py`.
"""

import json
import os
import re
import subprocess
import sys
from functools import partial
from pathlib import Path

import psutil
import pytest

from tests.cluster.drill import advice
from tests.packaging.user import build_distributions

ROOT = Path(__file__).parents[2]
PYTHON = ROOT / ".nox" / "windows" / "python"
WINE = PYTHON.with_name("wine")  # unlike PYTHON, it does not make the checkout importable
# What differs there: timers, sockets, processes, files. Nothing with a disk: Wine never returns
# from closing a database of RocksDB.
TESTS = (
    "tests/kv_app/replication/test_send_queue.py",
    "tests/kv_app/replication/test_timer.py",
    "tests/orchestration/load/test_client.py",
    "tests/orchestration/runs",
    "tests/orchestration/system",
    "tests/orchestration/test_shell.py",
)
# Most commands end within a minute. On a busy machine, a sweep repeats trials, which is no failure.
TIMEOUT_S = 600


def on_windows(*command, state, **variables):
    """What a program prints, which has to end well.

    Its output is not read to the end of the pipe: what goes on in the background keeps that open.
    """
    reader, writer = os.pipe()
    environment = os.environ | {"QUORUMETER_STATE_DIR": as_there(state), "NO_COLOR": "1"}
    try:
        process = subprocess.run(
            command,
            cwd=state,
            env=environment | variables,
            stdin=subprocess.DEVNULL,
            stdout=writer,
            stderr=writer,
            timeout=TIMEOUT_S,
            check=False,
        )
        os.set_blocking(reader, False)
        output = os.read(reader, 1 << 16).decode(errors="replace")
    finally:
        os.close(reader)
        os.close(writer)
    assert process.returncode == 0, output
    return output


def as_there(path):
    """A path of this machine as Wine has it."""
    return "Z:" + str(path).replace("/", "\\")


def nodes():
    """The pids of all nodes that Wine runs."""
    wanted = ["python.exe", "-m", "kv_app"]
    every = [
        (process.pid, process.info["cmdline"] or []) for process in psutil.process_iter(["cmdline"])
    ]
    return {pid for pid, line in every if [part.split("\\")[-1] for part in line[:3]] == wanted}


@pytest.fixture(scope="module")
def programs(tmp_path_factory):
    """The folder into which pipx for Windows has installed the command, from the wheel."""
    home = tmp_path_factory.mktemp("pipx")
    _, wheel = build_distributions(home / "dist")
    base = PYTHON.with_name("base")
    on_windows(
        *(WINE, base / "python.exe", "-m", "pipx", "install", as_there(wheel)),
        state=home,
        WINEPATH=as_there(base / "Lib/site-packages/bin"),  # pipx is faster if it finds uv
        PIPX_HOME=as_there(home),
        PIPX_BIN_DIR=as_there(home / "bin"),
    )
    return home / "bin"


@pytest.fixture
def quorumeter(programs, tmp_path):
    command = (WINE, programs / "quorumeter.exe")
    return partial(on_windows, *command, state=tmp_path, WINEPATH=as_there(programs))


@pytest.fixture(autouse=True)
def no_node_left():
    before = nodes()
    yield
    assert nodes() <= before


def test_a_sweep_ends_with_a_whole_report(quorumeter, tmp_path):
    """Each k is measured and its replicas match; no log has a traceback."""
    options = ("--trials", "1", "--k", "0,1", "--followers", "2", "--duration", "3")
    options += ("--delay", "200")  # so that a busy machine cannot distort what k=1 adds
    reports = tmp_path / "reports"
    output = quorumeter("sweep", *options, "--out", as_there(reports))
    summary = json.loads((reports / "latest" / "summary.json").read_text())
    assert [cell["k"] for cell in summary["cells"]] == [0, 1], output
    for name in ("report.html", "report.md", "quorum_vs_latency.png", "percentile_spectrum.png"):
        assert (reports / "latest" / name).stat().st_size
    trials = (reports / "latest" / "trials.jsonl").read_text().splitlines()
    assert [json.loads(line)["parity"]["status"] for line in trials] == ["match", "match"], output
    for log in reports.glob("writes/*/**/*.log"):
        assert "Traceback" not in log.read_text(), log


def test_a_cluster_stays_until_it_is_ended(quorumeter):
    """`up` leaves its nodes running, which other commands find, and `down` ends each of them."""
    assert "Stop it with: quorumeter down" in quorumeter("up", "--followers", "2")
    assert len(re.findall(r"\bfollower ", quorumeter("status"))) == 2
    assert quorumeter("parity").count("match") == 2
    assert "Ended 3 of 3 nodes." in quorumeter("down")


def test_drill_follows_a_failover_and_removes_its_keys(quorumeter, tmp_path):
    started = quorumeter("up", "--followers", "3", "--k", "2", "--delay", "0")
    try:
        url = re.search(r"Leader\s+(http://\S+)", started)[1]
        options = ("--trigger", advice.KV_CRASH, "--settle", "1", "--timeout", "3m", "--yes")
        output = quorumeter("drill", url, *options, "--out", as_there(tmp_path / "reports"))
    finally:
        quorumeter("down")
    (folder,) = tmp_path.glob("reports/drill/2*")
    summary = json.loads((folder / "summary.json").read_text())
    assert (summary["verdict"], summary["failovers"], summary["lost"]) == ("valid", 1, 0), output
    assert "epoch 2" in (folder / "trigger-1.log").read_text(errors="replace")
    assert (folder / "report.html").stat().st_size
    assert not [*tmp_path.glob("drill-*.json")], "the keys were not removed"


def test_tests_of_what_differs_there_pass(tmp_path):
    """They are the same tests as everywhere; the marks in them say what a system lacks."""
    tests = [as_there(ROOT / path) for path in TESTS]
    rootdir = f"--rootdir={as_there(ROOT)}"
    config = f"--config-file={as_there(ROOT / 'pyproject.toml')}"
    options = ("-q", "-p", "no:cacheprovider", "--no-header", rootdir, config)
    output = on_windows(PYTHON, "-m", "pytest", *options, *tests, state=tmp_path)
    sys.stdout.write(output)


if not PYTHON.exists():
    pytest.exit("There is no Python for Windows here: run `nox -s wine`.", returncode=4)
