"""The code of the guide to testing against a lagging replica, run by a pytest of its own."""

import os
import signal
import subprocess
import sys
import sysconfig
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest

from orchestration.engines.background.supervised import SUPERVISOR
from orchestration.engines.base import ownership
from tests.cluster.background import state, succeed
from tests.cluster.nodes import wait_until
from tests.cluster.replica_guide import assert_only_the_stale_read_failed, save_example

__all__ = ["state"]

needs_process_groups = pytest.mark.skipif(sys.platform == "win32", reason="needs process groups")

TIMEOUT_S = 180
PROMISES = """
import pytest

def test_write_is_held_back(lagging_db, quorumeter):
    lagging_db.primary.execute("CREATE TABLE notes (id int)")
    # The link's delay alone would usually make the read stale too.
    with pytest.raises(pytest.fail.Exception, match="follower1 is partitioned"):
        quorumeter("status")
    with pytest.raises(Exception, match="notes.* exist"):
        lagging_db.replica.execute("SELECT * FROM notes")

def test_replica_has_caught_up_for_the_next_test(db):
    db.replica.execute("SELECT * FROM notes")

def test_replica_rejects_writes(db):
    with pytest.raises(Exception, match="read-only"):
        db.replica.execute("INSERT INTO notes VALUES (1)")
"""
PAUSE = """
import time
from pathlib import Path

def test_pause(lagging_db):
    Path("held").touch()
    while not Path("released").exists():
        time.sleep(0.05)
"""
WRONG_COMMAND = """
def test_wrong_command(quorumeter):
    quorumeter("node isolate follower1")
"""


@contextmanager
def started_pytest(tool, folder, *arguments):
    """Start pytest with all installed plugins, and with the `quorumeter` command on its PATH."""
    environment = {
        name: value for name, value in tool.environment.items() if not name.startswith("PYTEST_")
    }
    path = os.pathsep.join([sysconfig.get_path("scripts"), environment["PATH"]])
    with subprocess.Popen(
        [sys.executable, "-m", "pytest", f"--basetemp={folder / 'temp'}", *arguments],
        cwd=folder,
        env=environment | {"PATH": path, "COLUMNS": "200"},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def output_of(process):
    return process.communicate(timeout=TIMEOUT_S)[0]


def wait_until_held(process, folder):
    def is_held():
        assert process.poll() is None, output_of(process)
        return (folder / "held").exists()

    wait_until(is_held, "the replica is held back", TIMEOUT_S)


def state_folders(folder):
    """Leave out the link that pytest makes to its newest folder."""
    return list(folder.glob("temp/quorumeter[0-9]*"))


def data_folders(folder, supervisor):
    """Servers that root starts have their data outside the state folder."""
    outside = Path(ownership.OPEN_FOLDER).glob(f"{ownership.PREFIX}{supervisor.pid}-*")
    return [*outside, *folder.glob("temp/quorumeter0/cluster-data/*")]


@pytest.mark.parametrize("engine", ["postgres", "mysql"])
def test_stale_read_fails_and_its_fix_passes(tool, tmp_path, require_server, engine):
    require_server(engine)
    save_example(tmp_path, engine)
    (tmp_path / "test_promises.py").write_text(PROMISES)
    with started_pytest(tool, tmp_path) as process:
        output = output_of(process)
    assert_only_the_stale_read_failed(output, passed=4)
    assert "locust" in output.partition("plugins: ")[2].splitlines()[0]
    assert not state_folders(tmp_path)


@pytest.mark.usefixtures("state")
def test_two_runs_at_once_leave_the_background_cluster_alone(tool, tmp_path, require_server):
    require_server("postgres")
    succeed(tool, "up", "--engine=postgres", "--followers=1", "--k=1", "--delay=20")
    first, second = tmp_path / "first", tmp_path / "second"
    for folder in (first, second):
        save_example(folder, "postgres")
        (folder / "test_pause.py").write_text(PAUSE)
    tests = ("test_pause.py", "test_profile.py")
    with (
        started_pytest(tool, first, *tests) as first_run,
        started_pytest(tool, second, *tests) as second_run,
    ):
        wait_until_held(first_run, first)
        wait_until_held(second_run, second)
        succeed(tool, "status")
        # The first run stops its cluster while the second still needs its own.
        for process, folder in ((first_run, first), (second_run, second)):
            (folder / "released").touch()
            assert_only_the_stale_read_failed(output_of(process), passed=1)
    succeed(tool, "status")
    succeed(tool, "parity")


@pytest.fixture
def starting_run(tool, tmp_path, require_server):
    """A pytest whose cluster has begun to start. The test ends it, and nothing may be left."""
    require_server("postgres")
    save_example(tmp_path, "postgres")
    (tmp_path / "test_pause.py").write_text(PAUSE)
    with started_pytest(tool, tmp_path, "test_pause.py") as process:
        supervisor, *_ = wait_until(lambda: tool.processes(SUPERVISOR), "`up` runs", TIMEOUT_S)
        wait_until(lambda: data_folders(tmp_path, supervisor), "there is data", TIMEOUT_S)
        yield process
        output_of(process)
    wait_until(lambda: not tool.processes(), "the watchdog has stopped the cluster", TIMEOUT_S)
    assert not data_folders(tmp_path, supervisor)
    assert not state_folders(tmp_path)


@needs_process_groups
@pytest.mark.parametrize("signal_name", ["SIGKILL", "SIGINT"])
def test_signal_while_the_replica_is_held_leaves_nothing(starting_run, tmp_path, signal_name):
    wait_until_held(starting_run, tmp_path)
    os.killpg(starting_run.pid, signal.Signals[signal_name])


@needs_process_groups
def test_killing_pytest_and_up_leaves_nothing(starting_run):
    os.killpg(starting_run.pid, signal.SIGKILL)


def test_watchdog_waits_for_a_command_that_outlives_pytest(starting_run, tool):
    """`down` would be refused while `up` has the lock of the state folder."""
    watchdogs, commands = tool.processes(sys.executable, "-c"), tool.processes("up")
    for command in commands:
        command.suspend()
    starting_run.kill()
    psutil.wait_procs(watchdogs, timeout=2)  # time for a watchdog that does not wait to fail
    for command in commands:
        command.resume()


def test_error_of_a_command_is_shown(tool, tmp_path):
    save_example(tmp_path, "postgres")
    (tmp_path / "test_wrong_command.py").write_text(WRONG_COMMAND)
    with started_pytest(tool, tmp_path, "test_wrong_command.py") as process:
        output = output_of(process)
    assert "Failed: quorumeter node isolate follower1 failed:" in output
    assert "No background cluster is running" in output
