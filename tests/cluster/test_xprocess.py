"""`pytest --xshow` and `--xkill`, after a test run that was killed."""

import os
import subprocess
import sys

import psutil

from tests.cluster.nodes import ROOT

DIES_IN_THE_FIRST_TEST = "import os\ndef pytest_runtest_call():\n    os._exit(9)\n"


def test_nodes_of_a_killed_run_are_shown_and_stopped(tool, tmp_path):
    (tmp_path / "dying.py").write_text(DIES_IN_THE_FIRST_TEST, "utf-8")
    path = os.pathsep.join([str(tmp_path), str(ROOT)])

    def pytest(*arguments):
        return subprocess.run(
            [sys.executable, "-m", "pytest", "-o", f"cache_dir={tmp_path}", *arguments],
            cwd=ROOT,
            env=tool.environment | {"PYTHONPATH": path, "PYTEST_ADDOPTS": ""},
            capture_output=True,
            text=True,
            check=False,
        ).stdout

    pytest("-p", "dying", "tests/cluster/test_replication.py")
    with psutil.Popen([sys.executable, "-c", "open(0).read()"], stdin=subprocess.PIPE) as other:
        reused = tmp_path / "d/.xprocess/leader-of-an-earlier-run"
        reused.mkdir()
        (reused / "xprocess.PID").write_text(str(other.pid))
        assert [line.split()[2] for line in pytest("--xshow").splitlines()] == ["LIVE"] * 4
        assert pytest("--xkill").count("TERMINATED") == 4
        assert other.poll() is None
    assert not tool.processes()
