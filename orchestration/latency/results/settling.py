"""Decides from which age users send the requests of a long run, and whether a trial's did. Pure."""

import math
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from orchestration.load.contract.behavior import STAGE_AGES, Behavior, Mix, TaskRuns, merged_runs
from orchestration.load.contract.results import OTHER_REQUESTS

# A request may differ by this share of all requests. A head start aims lower, to leave some room.
TOLERANCE: Final = 0.04
HEAD_START_TOLERANCE: Final = 0.025
DEVIATIONS: Final = 3.2
# The few users of a survey can settle early by chance.
AGE_MARGIN: Final = 1.5
# A survey that ends in an earlier stage says little about a long run.
LEAST_SURVEYED_AGE: Final = 64


class Shift(NamedTuple):
    """How often a request is sent per task, by younger and by older users."""

    name: str
    young: float
    old: float


def may_depend_on_age(behavior: Behavior) -> bool:
    """False if the users keep no state, and each task always sent the same requests."""
    return any(
        behavior.has_state or not runs.requests or _varies(runs) for runs in behavior.mix.values()
    )


def full_stages(stages: Sequence[Mix]) -> list[Mix]:
    """Return a survey's stages, without one that had only begun."""
    has_only_begun = len(stages) > 1 and 2 * _runs(stages[-1]) < _runs(stages[-2])
    return [*stages[:-1]] if has_only_begun else [*stages]


def is_long_enough(stages: Sequence[Mix]) -> bool:
    return len(stages) > STAGE_AGES.index(LEAST_SURVEYED_AGE)


def remaining_shift(stages: Sequence[Mix], measured: Sequence[Mix]) -> Shift | None:
    """Compare a long survey's last stage with measured tasks, and with users of half its age."""
    halfway = stages[STAGE_AGES.index(STAGE_AGES[len(stages) - 1] // 2)]
    shifts = (largest_shift(young, stages[-1]) for young in (*measured, halfway))
    return next(filter(None, shifts), None)


def settled_age(stages: Sequence[Mix]) -> int:
    """Return an age from which users behave as in the last stage of their survey."""
    ends = [
        STAGE_AGES[index + 1]
        for index, stage in enumerate(stages[:-1])
        if largest_shift(stage, stages[-1], HEAD_START_TOLERANCE)
    ]
    return round(AGE_MARGIN * max(ends, default=0))


def largest_shift(young: Mix, old: Mix, tolerance: float = TOLERANCE) -> Shift | None:
    """Return the request that differs most, if that is beyond both the tolerance and chance.

    Comparing task by task is precise, because it removes the random choice of the tasks. Comparing
    class by class also shows if that choice changes.
    """
    shifts = [*_shifts(young, old, tolerance)]
    shifts = shifts or [*_shifts(_by_class(young), _by_class(old), tolerance)]
    return max(shifts, key=lambda shift: abs(shift.old - shift.young), default=None)


def silent_tasks(mix: Mix) -> list[str]:
    """Return the frequent tasks that never sent a request."""
    least_runs = TOLERANCE * _runs(mix)
    return [task for task, runs in mix.items() if not runs.requests and runs.runs > least_runs]


def _shifts(young: Mix, old: Mix, tolerance: float) -> Iterator[Shift]:
    weights = {task: runs.runs / _runs(young) for task, runs in young.items() if task in old}
    names = _names(merged_runs([*young.values(), *old.values()]).requests)

    def per_task(mix: Mix, name: str) -> float:
        return sum(weight * mix[task].mean(name) for task, weight in weights.items())

    all_per_task = sum(per_task(old, name) for name in (*names, OTHER_REQUESTS))
    for name in names:
        variance = sum(
            weight**2 * _variance_of_difference(young[task], old[task], name)
            for task, weight in weights.items()
        )
        shift = Shift(name, per_task(young, name), per_task(old, name))
        allowed = max(tolerance * all_per_task, DEVIATIONS * math.sqrt(variance))
        if abs(shift.old - shift.young) > allowed:
            yield shift


def _variance_of_difference(young: TaskRuns, old: TaskRuns, name: str) -> float:
    """Use the larger variance, because chance alone can triple the count of a rare request."""
    if not _varies(old):
        return 0.0
    return max(young.variance(name), old.variance(name)) * (1 / young.runs + 1 / old.runs)


def _varies(runs: TaskRuns) -> bool:
    return any(map(runs.variance, _names(runs.requests)))


def _by_class(mix: Mix) -> Mix:
    classes = {task: task.partition(".")[0] for task in mix}
    return {
        name: merged_runs(runs for task, runs in mix.items() if classes[task] == name)
        for name in set(classes.values())
    }


def _runs(mix: Mix) -> int:
    return sum(runs.runs for runs in mix.values())


def _names(requests: dict[str, int]) -> list[str]:
    """Which names are pooled depends on their order, so that pool cannot be compared."""
    return sorted(requests.keys() - {OTHER_REQUESTS})
