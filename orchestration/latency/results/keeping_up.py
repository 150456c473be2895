"""Decides whether a workload kept up with its load over all trials of a k."""

from collections.abc import Sequence
from typing import Literal

from orchestration.latency.records.run import TrialRow
from orchestration.latency.results.full_machine import is_full, is_machine_full
from orchestration.latency.results.validity import is_at_most_slowed, is_upper_bound
from orchestration.latency.trials.delivery import has_growing_backlog

KeptUp = Literal["yes", "no", "doubtful", "machine", "unknown"]


def kept_up(trials: Sequence[TrialRow]) -> KeptUp:
    """Return "no" if most trials were saturated, and "doubtful" if the load is near the limit."""
    saturated = [row for row in trials if row.rate and row.status == "saturated"]
    if 2 * sum(not _lacked_cpu(row) for row in saturated) > len(trials):
        return "no"
    if saturated:
        return "machine" if any(map(_lacked_cpu, saturated)) else "doubtful"
    if not (is_at_most_slowed(trials, "mean") or is_upper_bound(trials, "mean")):
        return "unknown"
    return "doubtful" if has_growing_backlog(trials) else "yes"


def _lacked_cpu(row: TrialRow) -> bool:
    """A built-in workload that fills this machine has found the machine's limit, not that of k."""
    return is_machine_full(row) or (not row.is_custom and is_full(row.machine.busy))


def has_backlog(trials: Sequence[TrialRow]) -> bool:
    """Whether requests were due faster than they were answered, for whichever reason."""
    if any(row.rate and row.status == "saturated" for row in trials):
        return True
    return trials[0].is_custom and has_growing_backlog(trials)
