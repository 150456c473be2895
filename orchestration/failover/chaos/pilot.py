"""The pilot of a chaos run, which lowers the default rate if it would use up this machine's cores.

The clients wait for their responses, so they cannot overload a cluster with requests. But without
idle cores, elections and recovery are slow, and the downtime would describe this machine.
"""

import math
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import psutil

from orchestration.analysis.pilot import LIMIT, Choice, Step, decide
from orchestration.runs.pilot import Pilot
from orchestration.system.counters import cpu_times_s
from orchestration.system.machine import machine
from orchestration.text import exact

if TYPE_CHECKING:
    from orchestration.failover.chaos.plan import ChaosPlan, ChaosRequest

LOWER_RATES_PER_S: Final = (500.0, 250.0, 100.0, 50.0, 25.0)
# It decides the default rate, so it must not follow a sweep's limit for a full machine.
MOST_CPU_SHARE: Final = 0.8
STEP_S: Final = 1.0


def planned_pilot(request: ChaosRequest, plan: ChaosPlan) -> Pilot | None:
    """Return the pilot that a run begins with. An existing cluster's CPU use is not known."""
    if request.rate_per_s is not None or plan.cluster.attached:
        return None
    return Pilot(default_rate_per_s=plan.rate_per_s)


def forecast(pilot: Pilot) -> str:
    return (
        f"Rate: up to {exact(pilot.default_rate_per_s)} operations/s. If this machine cannot "
        f"sustain that, a pilot will lower it to no less than {exact(LOWER_RATES_PER_S[-1])}/s. "
        "Pass --rate to prevent that."
    )


def choose_rate(default_per_s: float, cpu_share_at: Callable[[float], float]) -> Choice:
    """Return the highest rate that leaves enough of the cores idle."""
    strains: list[float] = []
    while isinstance(step := decide((default_per_s, *LOWER_RATES_PER_S), 1, strains), Step):
        strain = cpu_share_at(step.rate_per_s) / MOST_CPU_SHARE
        # Once the cores are used up, their use no longer shows how much too high the rate is.
        strains.append(strain if strain <= LIMIT else math.inf)
    return step


def measure_cpu_share(server_pids: Collection[int]) -> float:
    """Return the fraction of the usable cores that this run uses during the next `STEP_S`.

    Other programs do not count, so a machine that is busy for a moment keeps the default.
    """
    processes = set()
    for pid in (None, *server_pids):  # a server may have detached itself from its parent
        with suppress(psutil.Error):
            process = psutil.Process(pid)
            processes |= {process, *process.children(recursive=True)}
    before = cpu_times_s(processes)
    started_s = time.monotonic()
    time.sleep(STEP_S)
    after = cpu_times_s(before.keys())
    elapsed_s = time.monotonic() - started_s
    hardware = machine()
    cores: float = min(hardware["cores"], hardware["cpu_quota"] or math.inf)
    return sum(used_s - before[process] for process, used_s in after.items()) / elapsed_s / cores
