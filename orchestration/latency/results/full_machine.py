"""Decides whether this machine had no CPU time left. Pure."""

from typing import Final

from orchestration.latency.records.run import TrialRow

# An application, its database and the load generator do not get every last cycle.
FULL_SHARE: Final = 0.85
# If a hypervisor withholds a share of the CPU time, throughput can fall by about twice that share.
LOSS_PER_WITHHELD: Final = 2.0
LEAST_WITHHELD: Final = 0.05


def is_full(utilization: float | None) -> bool:
    return (utilization or 0.0) >= FULL_SHARE


def was_cpu_withheld(row: TrialRow) -> bool:
    """Whether a hypervisor or a CPU limit can explain why scheduled tasks fell behind.

    The withheld fraction of the CPU time must exceed both `LEAST_WITHHELD` and half of the relative
    shortfall in throughput. A sweep repeats such a trial, unlike one that merely filled the cores.
    """
    if row.tasks is None or not row.offered_rate:
        return False
    withheld = (row.machine.stolen or 0.0) + (row.machine.throttled or 0.0)
    shortfall = 1 - (row.achieved_rate or 0.0) / row.offered_rate
    return withheld > max(LEAST_WITHHELD, shortfall / LOSS_PER_WITHHELD)


def is_machine_full(row: TrialRow) -> bool:
    """Whether a trial of scheduled tasks lacked CPU time, so that its limit is this machine's."""
    used = (row.machine.busy or 0.0) + (row.machine.stolen or 0.0)
    return was_cpu_withheld(row) or (row.tasks is not None and is_full(used))
