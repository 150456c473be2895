"""What a load process asks the system for, so that it is on time."""

import runpy
import subprocess
import sys
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from orchestration.load.contract import sleeping

# In a process of its own, since it is for good; Linux tells since 6.12 how long its turns are.
PROGRAM = """
import os
from pathlib import Path
from orchestration.load.sending.client import SLICE_NS, reduce_wakeup_latency
niceness = os.nice(3)
reduce_wakeup_latency()
reduce_wakeup_latency()
assert os.getpriority(os.PRIO_PROCESS, 0) == niceness, "it runs with another priority"
assert os.sched_getscheduler(0) == os.SCHED_OTHER
lines = Path("/proc/self/sched").read_text(encoding="utf-8").splitlines()
told = dict(line.replace(" ", "").split(":", 1) for line in lines if " : " in line)
print(told.get("se.slice", SLICE_NS) == str(SLICE_NS) or "se.slice" not in told)
"""


@pytest.mark.skipif(sys.platform != "linux", reason="no other system lets a process ask for it")
def test_load_process_requests_short_time_slices_but_no_more_cpu():
    """Other threads yield a core sooner, and the user's priority is preserved."""
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM], capture_output=True, text=True, timeout=30, check=False
    )
    assert (done.stdout, done.stderr) == ("True\n", "")


def test_sleep_ends_on_time_if_macos_is_imitated():
    slept_s = []
    clock = SimpleNamespace(
        perf_counter=lambda: sum(slept_s), sleep=lambda s: slept_s.append(1.25 * s + 1e-5)
    )
    with patch("sys.platform", "darwin"), patch.dict(sys.modules, time=clock):
        sleep_until = runpy.run_path(sleeping.__file__)["sleep_until"]
    sleep_until(0.1)
    assert 0.1 <= sum(slept_s) < 0.1001
    assert len(slept_s) < 6
