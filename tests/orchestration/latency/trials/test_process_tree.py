"""Servers that work in several threads and processes: what all of them ran, as one."""

import subprocess
import sys

import pytest

from orchestration.latency.trials.machine import ProcessTree

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="Linux counts threads")

# A child and a thread work for a tenth of a second each; the first thread does nothing.
BUSY = """
import subprocess, sys, threading, time
WORK = "import time\\nwhile time.process_time() < 0.1: pass"
child = subprocess.Popen([sys.executable, "-c", WORK + "\\nprint(flush=True); input()"],
    stdin=subprocess.PIPE, stdout=subprocess.PIPE)
child.stdout.readline()
done = threading.Event()
def work():
    while time.thread_time() < 0.1: pass
    done.set()
    time.sleep(60)
threading.Thread(target=work, daemon=True).start()
done.wait()
print(flush=True)
input()
child.communicate()
print(flush=True)
input()
"""
EACH_NS = 0.1e9


def test_work_of_threads_and_children_counts_also_after_their_end():
    """The counts of exited threads are kept, or speeds would be negative."""
    with subprocess.Popen(
        [sys.executable, "-c", BUSY], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        tree = ProcessTree(process.pid)
        process.stdout.readline()
        ran_ns, _, turns = tree.sample()
        assert ran_ns >= 2 * EACH_NS
        assert turns > 2
        process.stdin.write(b"\n")
        process.stdin.flush()
        process.stdout.readline()
        assert tree.sample()[0] >= ran_ns
        process.kill()
    with pytest.raises(OSError, match=str(process.pid)):
        tree.sample()
