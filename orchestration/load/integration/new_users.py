"""Takes the new users of a trial through their logins and their head start, and counts their tasks.

Locust has no interface for that, so three of its methods are replaced. Its version is bounded.
"""
# mypy: disable-error-code="no-untyped-call,method-assign,misc"
# ruff: noqa: SLF001

import itertools
import math
import random
import time
from bisect import bisect_right
from collections import Counter, defaultdict, deque
from collections.abc import Collection
from functools import lru_cache
from typing import Any, Final

import gevent
from gevent import Greenlet
from gevent.event import Event
from gevent.lock import Semaphore
from locust import SequentialTaskSet, TaskSet, User

from orchestration.load.contract.behavior import (
    HEAD_START_SPREAD,
    HEAD_START_TASKS_AT_ONCE,
    LONGEST_HEAD_START_S,
    LONGEST_STAGGERING_S,
    OLDEST_AGE,
    OVERLOAD_ERRORS,
    STAGE_AGES,
    Behavior,
    Mix,
    TaskRuns,
)
from orchestration.load.contract.plan import LoadPlan, Share
from orchestration.load.contract.request_names import without_certain_ids
from orchestration.load.contract.results import MAX_REQUEST_NAMES, OTHER_REQUESTS
from orchestration.load.contract.tasks import LOGIN_SILENCE_S, LONGEST_LOGINS_S
from orchestration.load.measuring.observer import of_calling_user
from orchestration.load.measuring.recorder import MAX_COUNTED_NAMES, storable_name

POLL_S: Final = 0.01
# Steps of this size around a circle leave any number of points evenly spread.
GOLDEN_STEP: Final = (math.sqrt(5) - 1) / 2
_LOCUST_ATTRIBUTES: Final = ("_state", "_cp_")

run_user, run_next_task, pause = User.run, TaskSet.execute_next_task, TaskSet.wait


class Life:
    """One user's progress.

    Attributes:
        number: its number among the users of its class.
        first_state: its attributes before its first task; None until then.
        requests: those of the running task; None between tasks.
        last_step_s: the latest time for a step of its login, at a fixed rate.
        is_logged_in: whether its login is over, which includes its first steps of a sequence.
        is_ready: whether its head start is over.
    """

    def __init__(self, user: User, number: int) -> None:
        self.user, self.number = user, number
        self.first_state: dict[str, object] | None = None
        self.requests: dict[str, int] | None = None
        self.age = 0
        self.last_step_s = math.inf
        self.head_start_factor = random.uniform(1.0, HEAD_START_SPREAD)  # noqa: S311 - no secret
        self.has_task_set = self.is_logged_in = self.is_ready = False

    @property
    def has_state(self) -> bool:
        return self.has_task_set or self.first_state not in (None, _state_of(self.user))


class NewUsers:
    """The users of one process, in a closed loop.

    If all users began a sequence together, its steps would come in waves, and the last ones hardly
    at all. So such a user's login includes a number of steps, which differs from user to user
    and is less than twice the length of the sequence. It then waits there for the others.

    Args:
        head_start: how many tasks each user runs at least before the warm-up.
        may_hurry: whether users skip their `wait_time` before the warm-up.
    """

    def __init__(self, plan: LoadPlan, share: Share, head_start: int, *, may_hurry: bool) -> None:
        self._plan, self._share = plan, share
        self._head_start, self._may_hurry = head_start, may_hurry
        self._lives: dict[Greenlet, Life] = {}
        self._numbers = defaultdict[type[User], "itertools.count[int]"](itertools.count)
        self._offset = plan.random("task sets", share.index).random()
        self._turns = Semaphore(max(share.of_total(HEAD_START_TASKS_AT_ONCE), 1))
        self._are_logged_in, self._are_ready = Event(), Event()
        self._progress_s = time.monotonic()
        self._head_start_end_s = self._window_start_s = math.inf
        self._was_turned_away = False
        self._class_sizes: dict[str, int] = {}
        self._names: set[str] = set()
        self._task_names: set[str] = set()
        self._stages = [Mix() for _ in STAGE_AGES]
        self._mix = Mix()
        self.start_errors: dict[str, dict[str, int]] = {}

    def install(self) -> None:
        """Must be called before the first user starts."""
        # Unlike bound methods, these functions receive the user or the task set.
        User.run = lambda user: self._run(user)  # noqa: PLW0108
        TaskSet.execute_next_task = lambda tasks: self._execute(tasks)  # noqa: PLW0108
        TaskSet.wait = lambda tasks: self._wait(tasks)  # noqa: PLW0108

    def must_prepare(self, greenlets: Collection[Greenlet]) -> bool:
        return self._head_start > 0 or any(map(_has_sequence, _weighted(greenlets)))

    def prepare(self, greenlets: Collection[Greenlet]) -> str:
        """Block until every user is ready for the warm-up or has stopped; return any problem."""
        users = _weighted(greenlets)
        if self._needs_all_logins:
            return self._await_logins(users) or self._await_head_starts(users)
        self._await_staggering([*filter(_has_sequence, users)])
        return ""

    @property
    def _needs_all_logins(self) -> bool:
        return self._head_start > 0

    def begin_warmup(self) -> None:
        self._window_start_s = time.monotonic() + self._plan.warmup_s
        self._are_ready.set()

    def note_request(self, name: str, error: str | None) -> None:
        """Count a request that the caller has just finished."""
        if (life := of_calling_user(self._lives)) is None:
            return
        if life.requests is not None:
            name = self._counted_name(name)
            self._task_names.add(name)
            life.requests[name] = life.requests.get(name, 0) + 1
            if error in OVERLOAD_ERRORS and life.is_logged_in and not life.is_ready:
                self._was_turned_away = True
        elif error and life.first_state is None:
            errors = self.start_errors.setdefault(self._counted_name(name), {})
            errors[error] = errors.get(error, 0) + 1

    def behavior(self) -> Behavior:
        lives = [life for life in self._lives.values() if not life.user.fixed_count]
        return Behavior(
            start_errors=self.start_errors,
            mix=self._mix,
            has_state=any(life.has_state for life in lives),
            head_start=self._head_start,
            stages=[stage for stage in self._stages if stage],
            was_turned_away=self._was_turned_away,
            users=dict(Counter(type(life.user).__name__ for life in lives)),
            names=sorted(self._task_names - {OTHER_REQUESTS}),
        )

    def _await_staggering(self, users: Collection[Greenlet]) -> None:
        """A step may take any time in a closed loop, so a late user is no problem."""
        end_s = time.monotonic() + LONGEST_STAGGERING_S
        while time.monotonic() < end_s and self._not_logged_in(users):
            gevent.sleep(POLL_S)

    def _await_logins(self, users: Collection[Greenlet]) -> str:
        started_s = time.monotonic()
        while late := self._not_logged_in(users):
            now_s = time.monotonic()
            if now_s > min(self._progress_s + LOGIN_SILENCE_S, started_s + LONGEST_LOGINS_S):
                return (
                    f"After {now_s - started_s:.0f} s, {len(late)} of {len(users)} users have "
                    f"not reached their first task, such as a {type(late[0].args[0]).__name__}. "
                    "Either the application does not respond, or on_start does not return. If "
                    "logins are slow, pass fewer --users."
                )
            gevent.sleep(POLL_S)
        return ""

    def _not_logged_in(self, users: Collection[Greenlet]) -> list[Greenlet]:
        return [each for each in users if each and not self._is_logged_in(each)]

    def _is_logged_in(self, greenlet: Greenlet) -> bool:
        return greenlet in self._lives and self._lives[greenlet].is_logged_in

    def _await_head_starts(self, users: Collection[Greenlet]) -> str:
        self._head_start_end_s = time.monotonic() + LONGEST_HEAD_START_S
        self._are_logged_in.set()
        while any(each and not self._lives[each].is_ready for each in users):
            if time.monotonic() > self._head_start_end_s + LOGIN_SILENCE_S:
                return f"A task of the users' head start did not end in {LOGIN_SILENCE_S:.0f} s."
            gevent.sleep(POLL_S)
        return ""

    def _run(self, user: User) -> None:
        self._lives[gevent.getcurrent()] = Life(user, next(self._numbers[type(user)]))
        run_user(user)

    def _execute(self, tasks: TaskSet) -> None:
        life = self._lives.get(gevent.getcurrent())
        if life is None or life.requests is not None:  # part of a task that is already running
            run_next_task(tasks)
        elif isinstance(tasks._task_queue[0], type):
            self._enter_task_set(life, tasks)
        else:
            if life.first_state is None:
                life.first_state = _state_of(life.user)
                life.last_step_s = time.monotonic() + LONGEST_STAGGERING_S
            if life.user.fixed_count:
                life.is_ready = True
                run_next_task(tasks)
            else:
                self._run_task(life, tasks)

    def _enter_task_set(self, life: Life, tasks: TaskSet) -> None:
        """A user may never leave its first task set, so that is assigned by weight, not chance."""
        task_sets = [task for task in life.user.tasks if isinstance(task, type)]
        if not life.has_task_set and tasks._task_queue[0] in task_sets:
            place = (self._offset + life.number * GOLDEN_STEP) % 1
            tasks._task_queue[0] = task_sets[int(place * len(task_sets))]
        life.has_task_set = True
        run_next_task(tasks)

    def _run_task(self, life: Life, tasks: TaskSet) -> None:
        if not life.is_logged_in:
            self._progress_s = time.monotonic()
            if life.age < self._first_step(life) and self._await_step(life):
                self._run_counted(life, tasks, Mix())
                return
            self._end_login(life)
        if self._is_too_young(life):
            self._are_logged_in.wait()
            gevent.sleep(0)  # the users take turns, so that a time limit leaves them equally old
            with self._turns:
                if self._is_too_young(life):
                    self._run_unmeasured(life, tasks)
                    return
        life.is_ready = True
        self._run_measured(life, tasks)

    def _first_step(self, life: Life) -> int:
        """Return how many steps of a sequence the user runs in its login.

        With 9 steps, three users run 0, 3 and 6. Many users run from 0 to 17, because other tasks
        may come between the steps.
        """
        steps = _longest_sequence(type(life.user))
        if not steps:
            return 0
        if not self._class_sizes:  # each call makes Locust count all its users
            self._class_sizes = life.user.environment.runner.user_classes_count
        users = self._share.count * (self._class_sizes.get(type(life.user).__name__) or 1)
        number = self._share.count * life.number + self._share.index
        return int(number * max(steps / users, 1)) % (2 * steps)

    def _end_login(self, life: Life) -> None:
        life.is_logged_in = True
        life.age = 0  # so that a head start keeps the users apart

    def _await_step(self, _life: Life) -> bool:
        """Block until a step of the login is due; False if it is too late for one."""
        return not self._are_ready.is_set()

    def _is_too_young(self, life: Life) -> bool:
        if life.is_ready or self._was_turned_away or time.monotonic() > self._head_start_end_s:
            return False
        return life.age < min(self._head_start * life.head_start_factor, OLDEST_AGE)

    def _run_unmeasured(self, life: Life, tasks: TaskSet) -> None:
        self._run_counted(life, tasks, self._stages[bisect_right(STAGE_AGES, life.age) - 1])

    def _run_measured(self, life: Life, tasks: TaskSet) -> None:
        if not self._are_ready.is_set() and self.must_prepare([gevent.getcurrent()]):
            self._are_ready.wait()
        is_in_window = time.monotonic() >= self._window_start_s
        self._run_counted(life, tasks, self._mix if is_in_window else Mix())

    def _run_counted(self, life: Life, tasks: TaskSet, mix: Mix) -> None:
        task = _task_name(tasks)
        requests = life.requests = {}
        has_returned = False
        try:
            run_next_task(tasks)
            has_returned = True
        finally:
            life.requests = None
            life.age += 1
            if requests or has_returned:  # but not a task that only calls `interrupt`
                mix.setdefault(task, TaskRuns()).add(requests)

    def _wait(self, tasks: TaskSet) -> None:
        life = self._lives.get(gevent.getcurrent())
        if life is None or life.first_state is None or life.requests is not None:
            pause(tasks)  # within on_start or a task, which may be polling
        elif self._may_hurry and not (life.is_ready or self._are_ready.is_set()):
            gevent.sleep(0)
        else:
            self._pause(life, tasks)

    def _pause(self, _life: Life, tasks: TaskSet) -> None:
        pause(tasks)

    def _counted_name(self, name: str) -> str:
        name = _grouped_name(name)
        if len(self._names) < MAX_REQUEST_NAMES:
            self._names.add(name)
        return name if name in self._names else OTHER_REQUESTS


@lru_cache(maxsize=MAX_COUNTED_NAMES)
def _grouped_name(name: str) -> str:
    return without_certain_ids(storable_name(name))


def _weighted(greenlets: Collection[Greenlet]) -> list[Greenlet]:
    """Return the running users that have no `fixed_count`."""
    return [each for each in greenlets if each and not each.args[0].fixed_count]


def _has_sequence(user: Greenlet) -> bool:
    return _longest_sequence(type(user.args[0])) > 0


def _longest_sequence(holder: Any, within: frozenset[Any] = frozenset()) -> int:
    """Return the most steps of any `SequentialTaskSet` among the tasks of a class."""
    nested = {task for task in holder.tasks if isinstance(task, type)} - within
    inner = [_longest_sequence(task_set, within | nested) for task_set in nested]
    if issubclass(holder, SequentialTaskSet):
        return len(holder.tasks) + sum(inner)
    return max(inner, default=0)


def _task_name(tasks: TaskSet) -> str:
    """Return a name such as "Customer.browse", or "Customer.Checkout.pay" in a task set."""
    user, task = tasks.user, tasks._task_queue[0]
    task_set = "" if tasks is user._taskset_instance else f"{type(tasks).__name__}."
    return f"{type(user).__name__}.{task_set}{getattr(task, '__name__', type(task).__name__)}"


def _state_of(user: User) -> dict[str, object]:
    """Return the user's numbers and flags, and the sizes of its collections."""
    state: dict[str, object] = {}
    for name, value in vars(user).items():
        if name.startswith(_LOCUST_ATTRIBUTES):
            continue
        if isinstance(value, int | float | None):
            state[name] = value
        elif isinstance(value, str | list | dict | set | deque):
            state[name] = len(value)
    return state
