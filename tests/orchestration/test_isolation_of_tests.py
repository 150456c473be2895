"""The tests neither see nor change what the user has set up."""

import os
import subprocess
import sys

from orchestration.system.network import free_ports
from tests.docs.pages import ROOT

INNER_TEST = """
import os
from pathlib import Path

import pytest

from tests.cluster.tool import Tool

AT_IMPORT = dict(os.environ)

@pytest.fixture(scope="module")
def _shared():
    assert not Path("reports").exists()

@pytest.mark.usefixtures("_shared")
def test_inner(tmp_path):
    assert not [name for name, value in AT_IMPORT.items() if value == "of-the-user"]
    assert Path(AT_IMPORT["QUORUMETER_STATE_DIR"]).is_dir()
    assert Tool(tmp_path).run("report").returncode == 64
    Path("reports").mkdir()

def test_next():
    assert not Path("reports").exists()
"""


def test_a_test_has_its_own_reports_state_and_variables(tmp_path):
    (tmp_path / "reports").mkdir()
    (tmp_path / "test_inner.py").write_text(INNER_TEST, "utf-8")
    names = "QUORUMETER_STATE_DIR", "SPAWN_CLUSTER", "MAX_DELAY_MS", "PGHOST", "LOCUST_USERS"
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "tests.isolation", "--basetemp", tmp_path / "tmp"],
        cwd=tmp_path,
        env=os.environ
        | dict.fromkeys(names, "of-the-user")
        | {"PYTEST_ADDOPTS": "", "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        check=False,
    )
    assert b"2 passed" in done.stdout, done.stdout + done.stderr


CONTESTED_CLEANUP = """
import errno
import os

def test_inner(tmp_path_factory):
    (tmp_path_factory.getbasetemp().parent / "garbage-of-another-run").mkdir()

    def rmdir(*args, **kwargs):
        raise OSError(errno.ENOTEMPTY, "Directory not empty")

    os.rmdir = rmdir
"""


def test_run_passes_if_another_run_is_removing_the_same_old_folder(tmp_path):
    (tmp_path / "test_inner.py").write_text(CONTESTED_CLEANUP, "utf-8")
    options = ["-c", ROOT / "pyproject.toml", "--rootdir", tmp_path, "--noconftest"]
    done = subprocess.run(
        [sys.executable, "-m", "pytest", *options, "test_inner.py"],
        cwd=tmp_path,
        env=os.environ | {"PYTEST_ADDOPTS": "", "PYTEST_DEBUG_TEMPROOT": str(tmp_path)},
        capture_output=True,
        check=False,
    )
    output = done.stdout + done.stderr
    assert b"(rm_rf) error removing" in output
    assert done.returncode == 0, output


def test_no_port_is_given_to_two_processes():
    """If they were drawn at random, about 20 of these would be repeated."""
    code = "from orchestration.system.network import free_ports; print(*free_ports(100))"
    ports = [port for _ in range(5) for port in free_ports(100)]
    for _ in range(2):
        ports += map(int, subprocess.check_output([sys.executable, "-c", code]).split())
    assert len(set(ports)) == len(ports) == 700
