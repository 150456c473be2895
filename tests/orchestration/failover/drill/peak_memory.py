"""Prints the peak memory of summarizing drills of several lengths: ``FOLDER SECONDS...``.

It is a program of its own because tracemalloc also counts what other threads allocate.
"""

import sys
import tracemalloc
from pathlib import Path

from orchestration.failover.drill.results import summarise
from tests.orchestration.failover.drill.scripted import Incident, Simulation


def peak_bytes(folder, steady_s):
    simulation = Simulation([Incident(lost_s=steady_s, steady_s=steady_s)], warmup_s=steady_s)
    run = simulation.save(folder)
    tracemalloc.start()
    try:
        assert summarise(run).lost == 20 * steady_s
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


if __name__ == "__main__":
    folder = Path(sys.argv[1])
    peak_bytes(folder, 1)  # fills caches
    for seconds in sys.argv[2:]:
        sys.stdout.write(f"{peak_bytes(folder, int(seconds))}\n")
