"""What the new users of a trial did: how they started, and which requests each task sent."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import zip_longest
from typing import Final

import msgspec

# A user's age is the number of tasks that it has run. A head start is recorded in these stages.
STAGE_AGES: Final = (0, 4, 8, 16, 24, 32, 48, 64, 128)
OLDEST_AGE: Final = 256
LONGEST_HEAD_START_S: Final = 60.0
# Users of one age would do everything in waves, so each runs up to this many times the head start.
HEAD_START_SPREAD: Final = 1.25
# So few open requests build no queue, however slow the application is.
HEAD_START_TASKS_AT_ONCE: Final = 4
# How long users may take to reach different steps of a sequence.
LONGEST_STAGGERING_S: Final = 30.0
OVERLOAD_ERRORS: Final = frozenset({"http_429", "http_502", "http_503", "http_504"})


class TaskRuns(msgspec.Struct):
    """The finished runs of one task.

    Attributes:
        runs: their number.
        requests: how many requests of each name they sent. IDs in a name are replaced by ``*``.
        squares: the sum of the squared counts of each run, which gives their variance.
    """

    runs: int = 0
    requests: dict[str, int] = {}
    squares: dict[str, int] = {}

    def add(self, requests: Mapping[str, int]) -> None:
        self.runs += 1
        for name, count in requests.items():
            self.requests[name] = self.requests.get(name, 0) + count
            self.squares[name] = self.squares.get(name, 0) + count**2

    def mean(self, name: str) -> float:
        return self.requests.get(name, 0) / self.runs

    def variance(self, name: str) -> float:
        return max(self.squares.get(name, 0) / self.runs - self.mean(name) ** 2, 0.0)


Mix = dict[str, TaskRuns]
"""By user class and task, such as "Customer.browse"."""


class Behavior(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What the users of an ordinary locustfile did.

    Attributes:
        start_errors: the requests that failed before a user's first task, by name and error code.
        mix: the tasks after the warm-up, by user class and task.
        has_state: whether a user entered a task set, or its tasks changed one of its attributes.
        head_start: how many tasks each user was to run at least before the warm-up.
        stages: those tasks, like ``mix``, by the users' age. A trial's row omits them.
        was_turned_away: whether status 429, 502, 503 or 504 ended the head start.
        users: the number of users by class, without those that have a ``fixed_count``.
        names: up to 50 requests that tasks sent at any time, named as in ``mix``.
        has_ignored_leader: whether users that were to load the leader did not connect to it.
    """

    start_errors: dict[str, dict[str, int]] = {}
    mix: Mix = {}
    has_state: bool = False
    head_start: int = 0
    stages: list[Mix] = []
    was_turned_away: bool = False
    users: dict[str, int] = {}
    names: list[str] = []
    has_ignored_leader: bool = False


def is_overload_error(error: str) -> bool:
    return error in OVERLOAD_ERRORS or "timeout" in error.lower()


def commonest_error(errors: Mapping[str, Mapping[str, int]]) -> tuple[str, str]:
    """Return a request's name and its error code."""
    counts = {(name, error): errors[name][error] for name in errors for error in errors[name]}
    return max(counts, key=lambda failure: counts[failure])


def merged_runs(parts: Iterable[TaskRuns]) -> TaskRuns:
    runs, requests, squares = 0, Counter[str](), Counter[str]()
    for part in parts:
        runs += part.runs
        requests.update(part.requests)
        squares.update(part.squares)
    return TaskRuns(runs, dict(requests), dict(squares))


def merged_mix(parts: Sequence[Mix]) -> Mix:
    tasks = sorted({task for part in parts for task in part})
    return {task: merged_runs(part[task] for part in parts if task in part) for task in tasks}


def merged_behavior(parts: Sequence[Behavior]) -> Behavior | None:
    """Merge several processes or trials; None if there are none."""
    if not parts:
        return None
    errors: dict[str, Counter[str]] = {}
    for part in parts:
        for name, counts in part.start_errors.items():
            errors.setdefault(name, Counter()).update(counts)
    stages = zip_longest(*(part.stages for part in parts), fillvalue=Mix())
    return Behavior(
        start_errors={name: dict(counts) for name, counts in errors.items()},
        mix=merged_mix([part.mix for part in parts]),
        has_state=any(part.has_state for part in parts),
        head_start=max(part.head_start for part in parts),
        stages=[merged_mix(stage) for stage in stages],
        was_turned_away=any(part.was_turned_away for part in parts),
        users=dict(sum((Counter(part.users) for part in parts), Counter())),
        names=sorted({name for part in parts for name in part.names}),
        has_ignored_leader=all(part.has_ignored_leader for part in parts),
    )
