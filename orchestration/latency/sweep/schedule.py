"""The order of a sweep's trials: a burn-in, then the trials of its plan, block by block.

A trial that the load generator or the machine distorted is repeated once, because a single one
marks all latencies of its k. If the repeat is distorted too, that k has its marks, and further
repeats could not remove them.

The database's own behavior is a result, however bad, and is never measured again: repeating slow
trials until one is fast would bias the results in its favor.

If a follower is missing, each k that the others cannot meet is skipped. The sweep can still stop if
a follower fails while k is being changed, or while the current k of an existing cluster needs it.
"""

import math
from collections import deque
from collections.abc import Iterable
from copy import replace
from itertools import groupby
from typing import Final

from orchestration.config.scenario import PlannedTrial, burn_ins, expected_measuring_s, plan
from orchestration.errors import TooFewFollowersError
from orchestration.latency.measuring.burn_in import check_workload_runs, run_burn_in
from orchestration.latency.measuring.duration import planned_s
from orchestration.latency.measuring.measurement import Measurement
from orchestration.latency.measuring.pilot import run_pilot
from orchestration.latency.records.reasons import Code
from orchestration.latency.records.run import ConfigurationKey, TrialRow
from orchestration.latency.results.full_machine import was_cpu_withheld
from orchestration.latency.sweep.quick import measure_quickly
from orchestration.runner.progress import announcement
from orchestration.text import count

REPEATED_SHARE: Final = 0.2
"""The most repeats, as a fraction of the planned trials. If more trials are distorted, the machine
is unsuitable for the measurement, and the report should say so."""


def in_plan_order(measurement: Measurement) -> None:
    """Measure all missing trials of the plan, after the pilot or a burn-in on each cluster."""
    if measurement.scenario.is_quick:
        measure_quickly(measurement)
        return
    announced_duration_s = measurement.scenario.duration_s
    warming: Iterable[PlannedTrial] = burn_ins(measurement.scenario)
    if (pilot := measurement.pilot) and pilot.rate_per_s is None:
        with measurement.progress.running(len(plan(measurement.scenario))):
            warming = run_pilot(measurement, pilot)
    scenario = measurement.scenario  # a pilot may have changed its rate and duration
    trials = plan(scenario)
    missing = [trial for trial in trials if trial not in measurement.done]
    in_use = {scenario.cluster_of(trial) for trial in missing}
    most_repeats = math.ceil(REPEATED_SHARE * len(trials))
    expected_s = expected_measuring_s(scenario, measurement.done)
    if scenario.duration_s != announced_duration_s:
        measurement.progress.say(announcement(count(len(missing), "longer trial"), expected_s))
        measurement.forecast.replace_announcement(expected_s)
    measurement.forecast.plan((trial.k, planned_s(scenario, trial)) for trial in missing)
    with measurement.progress.running(len(trials), expected_s, done=len(measurement.done)):
        for trial in warming:
            if scenario.cluster_of(trial) in in_use:
                check_workload_runs(scenario, run_burn_in(measurement, trial))
        marked: set[ConfigurationKey] = set()
        for _, block in groupby(missing, key=lambda trial: trial.block):
            _measure_block(measurement, block, most_repeats, marked)


def _measure_block(
    measurement: Measurement,
    block: Iterable[PlannedTrial],
    most_repeats: int,
    marked: set[ConfigurationKey],
) -> None:
    """Measure the trials of a block, then repeat those that were distorted.

    At the end of the block a disturbance may have passed, and the trials that a repeated one is
    compared with are still recent.

    Args:
        marked: the configurations that have kept a distorted trial; this block adds its own.
    """
    waiting = deque(block)
    while waiting:
        trial = waiting.popleft()
        repeats = measurement.repeats
        may_repeat = not repeats[trial] and repeats.total() < most_repeats
        try:
            row = measurement.run(replace(trial, attempt=repeats[trial] + 1))
        except TooFewFollowersError:
            measurement.skip(trial)
            continue
        if may_repeat and is_distorted(row) and row.key not in marked:
            measurement.set_aside(trial, row)
            waiting.append(trial)
        else:
            if is_distorted(row):
                marked.add(row.key)
            measurement.keep(row)
            measurement.progress.trial_ended(trial, row)
        measurement.check_leader()


def is_distorted(row: TrialRow) -> bool:
    """Whether the load generator or the machine distorted a trial.

    Other trials are results, even if the store stalled, fell behind, failed requests, had a leader
    failure or has replicas that differ.
    """
    if row.parity.status in {"error", "mismatch"}:
        return False
    if row.status == "invalid":
        # Without a single planned request, the load process left no result.
        return row.cause.code == Code.ENDED_EARLY or not row.offered
    if row.status == "saturated":
        return was_cpu_withheld(row)
    if row.cause.code in {Code.CONNECTION_LIMIT, Code.FEW_USERS}:
        return False  # a repeat would have no more of them
    # The database's own work during a stall, or the flood after it, can fill the cores.
    return row.status in {"machine-bound", "generator-bound"} and not row.stall_ms
