"""Decides whether a user's own workload kept up with its load over all trials of a k."""

from collections.abc import Iterator, Sequence
from typing import Final, Literal

from orchestration.findings.validity import is_upper_bound
from orchestration.runs.records import TrialRow
from orchestration.trials.audit import Backlog

KeptUp = Literal["yes", "no", "doubtful", "machine", "unknown"]

# Each trial starts without a queue, so its backlog also grows a little just below the limit.
GROWTH_SHARE: Final = 0.02
DEVIATIONS: Final = 3.0
# An application, its database and the load generator do not get every last cycle.
FULL_SHARE: Final = 0.85
# If a hypervisor withholds a share of the CPU time, throughput can fall by about twice that share.
LOSS_PER_WITHHELD: Final = 2.0
LEAST_WITHHELD: Final = 0.05


def was_cpu_withheld(row: TrialRow) -> bool:
    """Whether a hypervisor or a CPU limit can explain why scheduled tasks fell behind."""
    if row.tasks is None or not row.offered_rate:
        return False
    withheld = (row.machine.stolen or 0.0) + (row.machine.throttled or 0.0)
    shortfall = 1 - (row.achieved_rate or 0.0) / row.offered_rate
    return withheld > max(LEAST_WITHHELD, shortfall / LOSS_PER_WITHHELD)


def is_machine_full(row: TrialRow) -> bool:
    """Whether a trial of scheduled tasks lacked CPU time, so that its limit is this machine's."""
    used = (row.machine.busy or 0.0) + (row.machine.stolen or 0.0)
    return was_cpu_withheld(row) or (row.tasks is not None and used >= FULL_SHARE)


def kept_up(trials: Sequence[TrialRow]) -> KeptUp:
    """Return "no" if most trials were saturated, and "doubtful" if the load is near the limit."""
    saturated = [row for row in trials if row.rate and row.status == "saturated"]
    if 2 * sum(not is_machine_full(row) for row in saturated) > len(trials):
        return "no"
    if saturated:
        return "machine" if any(map(is_machine_full, saturated)) else "doubtful"
    if not is_upper_bound(trials, "mean"):
        return "unknown"
    # A trial that ends in a stall has a backlog at any load.
    steady = [row for row in trials if row.rate and not row.stall_ms]
    is_growing = any(
        backlog.growth > max(GROWTH_SHARE * backlog.requests, DEVIATIONS * backlog.deviation)
        for backlog in _backlogs(steady)
    )
    return "doubtful" if is_growing else "yes"


def _backlogs(trials: Sequence[TrialRow]) -> Iterator[Backlog]:
    """Yield the sums over the trials, for all requests and for each name."""
    yield Backlog(
        sum(row.open_at_start for row in trials),
        sum(row.open_at_end for row in trials),
        sum(row.offered for row in trials),
    )
    for name in {name for row in trials for name in row.backlogs}:
        ends = [row.backlogs[name] for row in trials if name in row.backlogs]
        requests = sum(row.operations[name].ok for row in trials if name in row.operations)
        yield Backlog(sum(start for start, _ in ends), sum(end for _, end in ends), requests)
