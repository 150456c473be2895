"""Tells the causes of distorted trials apart, from what the trials recorded. Pure.

The same status can have different causes. Nodes wait for a core if the load is too high, but also
at any rate if each write wakes more nodes than there are cores.
"""

from collections.abc import Mapping, Sequence
from statistics import fmean, median
from typing import Any, Final, NamedTuple, override

from orchestration.engines.interface.registry import known
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.latency.records.run import TrialRow
from orchestration.latency.results.full_machine import is_full
from orchestration.latency.trials.audit import FOREIGN_SHARE
from orchestration.latency.trials.delivery import was_delivered

# Below this use of a core, the load generator was delayed by something other than its own work.
IDLE_GENERATOR_SHARE: Final = 0.5
# Less than this share of the cores may be the relay, the tool itself, or the system's rounding.
OTHER_PROGRAMS_SHARE: Final = 0.35
SHORTEST_DELAYS_MS: Final = (5, 10, 20, 40)
# An added latency is valid if a distorted baseline is at most `FOREIGN_SHARE` of it. This factor
# leaves room for a baseline that doubles.
DELAY_PER_BASELINE: Final = 2 / FOREIGN_SHARE


class Delay(NamedTuple):
    shortest_ms: int
    longest_ms: int

    @override
    def __str__(self) -> str:
        return f"{self.shortest_ms}:{self.longest_ms}"


def usable_cores(machine: Mapping[str, Any]) -> float:
    return min(filter(None, [machine.get("cores"), machine.get("cpu_quota")]), default=1.0)


def cores_used(row: TrialRow) -> float:
    """Return how many cores the load generator and the nodes on this machine kept busy."""
    request_us = (row.machine.store_cpu_us or 0.0) + (row.machine.generator_cpu_us or 0.0)
    completed = row.samples + sum(row.errors.values())
    return request_us * completed / row.measured_s / 1e6 if row.measured_s else 0.0


def has_timed_out(row: TrialRow) -> bool:
    """Whether most errors were timeouts while other requests succeeded, as in an overload."""
    timeouts = sum(errors for code, errors in row.errors.items() if code.endswith("timeout"))
    return row.samples > 0 and 2 * timeouts > sum(row.errors.values())


def is_generator_busy(row: TrialRow) -> bool:
    return (row.generator_cpu_share or 0.0) > IDLE_GENERATOR_SHARE


def is_load_too_high(rows: Sequence[TrialRow], cores: float) -> bool:
    """Whether requests got in each other's way, so that fewer of them would be less distorted."""
    if any(row.users or not was_delivered([row]) or is_generator_busy(row) for row in rows):
        return True
    # The nodes' own CPU time is unknown if they run in containers, say.
    if all(row.machine.store_cpu_us is None and is_full(row.machine.busy) for row in rows):
        return True
    return fmean(map(cores_used, rows)) > FOREIGN_SHARE * cores


def is_crowded(spec: ClusterSpec, cores: float) -> bool:
    """Whether there is no core for each local node and the load generator."""
    return spec.attached is None and spec.followers + 2 > cores


def separating_delay(spec: ClusterSpec, rows: Sequence[TrialRow], cores: float) -> Delay | None:
    """Return a link delay if nodes compete for cores at any rate; otherwise None.

    Without link delays, each write wakes all followers at once. Delays and zones that the user
    has chosen are the subject of the measurement, so they are never replaced.
    """
    engine = known(spec.engine)
    has_links = spec.custom_links or any(any(row.delay_ms or ()) for row in rows)
    if engine is None or engine.delay_ms is None or has_links:
        return None
    if not is_crowded(spec, cores) or not any(row.k and row.operation != "read" for row in rows):
        return None
    baseline_ms = min(filter(None, (row.service_ms.mean for row in rows)), default=0.0)
    long_enough = (ms for ms in SHORTEST_DELAYS_MS if ms >= DELAY_PER_BASELINE * baseline_ms)
    shortest_ms = next(long_enough, SHORTEST_DELAYS_MS[-1])
    return Delay(shortest_ms, 2 * shortest_ms)


def were_others_running(rows: Sequence[TrialRow], machine: Mapping[str, Any]) -> bool:
    """Whether other programs used much of the CPU time in every trial.

    The user's application is part of the run, so for the user's workload, the pauses before the
    trials decide. They are short, so only their median counts.
    """
    if any(row.is_custom for row in rows):
        return median(row.machine.others_before or 0.0 for row in rows) > OTHER_PROGRAMS_SHARE
    cores = machine.get("cores", 1)
    return all(
        row.machine.store_cpu_us
        and (row.machine.busy or 0.0) - cores_used(row) / cores > OTHER_PROGRAMS_SHARE
        for row in rows
    )
