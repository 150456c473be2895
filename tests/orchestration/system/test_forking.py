"""A forked process behaves like one that `processes.spawn` has started."""

import json
import os
import signal
import subprocess
import sys

import psutil
import pytest

from orchestration.system import processes
from orchestration.system.cores import usable_cores
from orchestration.system.forking import ForkServer

pytestmark = pytest.mark.skipif(os.name == "nt", reason="Windows cannot fork")
linux_only = pytest.mark.skipif(sys.platform != "linux", reason="uses prctl or CPU affinity")
MODULES = {
    "preloaded": "import os, random; importer = os.getpid()",
    "sleeper": "import time; time.sleep(60)",
    "reporter": """
import gc, json, os, random, subprocess, sys, preloaded
print(json.dumps({
    "importer": preloaded.importer,
    "random": random.random(),
    "arguments": sys.argv[1:],
    "folder": os.getcwd(),
    "variable": os.environ.get("VARIABLE"),
    "has_session": os.getsid(0) == os.getpid(),
    "collects_garbage": gc.isenabled(),
    "descriptors": sorted(os.listdir("/dev/fd")),
    "child_exit_code": subprocess.call(["false"]),
    "contains_tool": "orchestration" in sys.modules,
}))
sys.exit(3)
""",
}


@pytest.fixture
def launch(tmp_path):
    """A function that starts one of the `MODULES`, by default through a fork server."""
    for name, source in MODULES.items():
        (tmp_path / f"{name}.py").write_text(source)
    # PYTHONPATH may name another version of the project.
    (tmp_path / "orchestration.py").write_text("raise ImportError('another version')")

    with ForkServer(["preloaded"]) as server:

        def launch(module, *arguments, spawn=server.spawn, cores=(), **variables):
            environment = {**os.environ, "PYTHONPATH": str(tmp_path), **variables}
            command = [sys.executable, "-m", module, *arguments]
            return spawn(command, environment, tmp_path / "log", cores)

        yield launch


def reports_in(folder):
    return [json.loads(line) for line in (folder / "log").read_text("utf-8").splitlines()]


def server_of(process):
    return psutil.Process(process.pid).parent().parent()


def test_forked_process_matches_a_spawned_one(launch, tmp_path):
    not_utf8 = os.fsdecode(b"\xff")
    assert launch("reporter", "-m", not_utf8, VARIABLE=not_utf8).wait(60) == 3
    assert launch("reporter", "-m", not_utf8, VARIABLE=not_utf8, spawn=processes.spawn).wait() == 3
    forked, spawned = reports_in(tmp_path)
    assert {name for name in forked if forked[name] != spawned[name]} == {"importer", "random"}
    assert forked["arguments"] == ["-m", not_utf8]


def test_processes_share_imports_but_not_variables_or_random_numbers(launch, tmp_path):
    launch("reporter", VARIABLE="secret").wait(60)
    launch("reporter").wait(60)
    first, second = reports_in(tmp_path)
    assert first["importer"] == second["importer"]
    assert first["random"] != second["random"]
    assert (first["variable"], second["variable"]) == ("secret", None)


def test_concurrent_processes_report_their_own_exit_codes(launch):
    killed, terminated = launch("sleeper"), launch("sleeper")
    os.kill(killed.pid, signal.SIGKILL)
    assert killed.wait(60) == -signal.SIGKILL
    with pytest.raises(subprocess.TimeoutExpired):
        terminated.wait(0.01)
    terminated.terminate()
    assert terminated.wait(60) == terminated.poll() == -signal.SIGTERM


@linux_only
def test_cores_apply_to_one_process_only(launch):
    cores = usable_cores()
    pinned, unpinned = launch("sleeper", cores=cores[-1:]), launch("sleeper")
    assert os.sched_getaffinity(pinned.pid) == {cores[-1]}
    assert os.sched_getaffinity(unpinned.pid) == set(cores)


@pytest.mark.parametrize("ending", ["", "del server"])
def test_server_that_nobody_stops_leaves_no_warning(ending):
    """The server of the built-in store serves every cluster of a thread, so it has no owner."""
    program = (
        "import os; from orchestration.system.forking import ForkServer\n"
        f"server = ForkServer([]); server.start(os.environ)\n{ending}"
    )
    command = [sys.executable, "-W", "default::ResourceWarning", "-c", program]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")


@linux_only
def test_killed_server_takes_its_processes_down_and_is_replaced(launch):
    first = launch("sleeper")
    process, server = psutil.Process(first.pid), server_of(first)
    server.kill()
    assert first.wait(60) == -signal.SIGTERM
    assert psutil.wait_procs([process], 60)[1] == []
    os.waitid(os.P_PID, server.pid, os.WEXITED | os.WNOWAIT)
    assert server_of(launch("sleeper")).ppid() == os.getpid()
