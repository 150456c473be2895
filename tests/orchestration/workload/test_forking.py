"""Forked Locust processes behave like newly started ones, but start faster."""

import os
import signal
import subprocess
import sys

import psutil
import pytest

from orchestration.system import processes
from orchestration.workload.locust import locust_environment
from orchestration.workload.locust_process import locust_spawner

pytestmark = pytest.mark.skipif(os.name == "nt", reason="Windows cannot fork")
LOCUST = (sys.executable, "-m", "locust")
SLEEPER = """
import os, time
print(os.getcwd(), os.environ["NAME"], os.environ.get("HIDDEN"), flush=True)
time.sleep(60)
"""


@pytest.fixture(scope="module")
def start():
    with locust_spawner() as start:
        yield start


def started(start, folder, *arguments, **variables):
    """Locust in this folder, with these variables beside the usual ones."""
    folder.mkdir(exist_ok=True)
    environment = locust_environment(folder) | variables
    return start([*LOCUST, *arguments], environment, folder / "locust.log", ())


def sleeping(start, folder, **variables):
    """Locust that is busy with reading its locustfile for a minute; it has begun."""
    folder.mkdir(exist_ok=True)
    (folder / "sleeper.py").write_text(SLEEPER)
    locust = started(start, folder, "-f", "sleeper.py", NAME=folder.name, **variables)
    log = folder / "locust.log"
    while not (log.exists() and log.read_text("utf-8").endswith("\n")):  # it writes word by word
        with pytest.raises(subprocess.TimeoutExpired):
            locust.wait(0.01)
    return locust


def test_each_is_a_process_of_its_own_with_its_log_and_exit_code(start, tmp_path):
    """Locust's own words and codes, as if it had been called."""
    good = started(start, tmp_path / "good", "--version")
    assert good.wait(30) == 0
    bad = started(start, tmp_path / "bad", "--no-such-option", "-f", "-")
    assert bad.wait(30) == bad.poll() == bad.returncode != 0
    assert good.pid != bad.pid
    assert "locust" in (tmp_path / "good" / "locust.log").read_text("utf-8")
    assert (tmp_path / "bad" / "locust.log").read_text("utf-8")


def test_it_works_in_its_folder_with_its_variables_alone(start, tmp_path):
    """Nothing of the trial before reaches the next one."""
    for name, hidden in (("first", {"HIDDEN": "token"}), ("second", {})):
        locust = sleeping(start, tmp_path / name, **hidden)
        printed = (tmp_path / name / "locust.log").read_text("utf-8").split()
        assert printed == [str(tmp_path / name), name, hidden.get("HIDDEN", "None")]
        assert locust.poll() is None
        locust.terminate()
        assert locust.wait(10) == -signal.SIGTERM


@pytest.mark.skipif(sys.platform != "linux", reason="no other system tells a child")
def test_it_does_not_outlive_what_it_was_forked_from(tmp_path):
    """A tool that is killed leaves no load behind."""
    with locust_spawner() as start:
        locust = sleeping(start, tmp_path / "trial")
        process = psutil.Process(locust.pid)
    psutil.wait_procs([process], timeout=10)
    assert not process.is_running()
    assert locust.wait(0) == -signal.SIGTERM


def test_one_that_cannot_be_forked_says_why_in_its_own_log(tmp_path):
    """A broken installation is reported in the log that a failed trial's message quotes."""
    (tmp_path / "locust.py").write_text("raise ImportError('broken here')")
    with locust_spawner() as start, processes.no_child_left():
        locust = started(start, tmp_path / "trial", PYTHONPATH=str(tmp_path))
        assert locust.wait(30) != 0
    assert "broken here" in (tmp_path / "trial" / "locust.log").read_text("utf-8")
