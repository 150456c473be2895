"""Makes Locust's users ask a `TaskSchedule` before each task, instead of pausing after it.

Locust has no interface for that, so three of its methods are replaced. Its version is pinned.
"""
# mypy: disable-error-code="no-untyped-call,method-assign,misc"
# ruff: noqa: SLF001

from __future__ import annotations

import itertools
import time
from collections import defaultdict
from typing import TYPE_CHECKING, Any, Final

import gevent
from gevent.lock import Semaphore
from locust import FastHttpUser, HttpUser, SequentialTaskSet, TaskSet, User
from locust.dispatch import UsersDispatcher
from locust.user.task import LOCUST_STATE_RUNNING, LOCUST_STATE_WAITING

from orchestration.load.contract.plan import NS_PER_S, Share
from orchestration.load.contract.tasks import LOGIN_SILENCE_S, LONGEST_LOGINS_S

if TYPE_CHECKING:
    from collections.abc import Collection

    from gevent import Greenlet

    from orchestration.load.measuring.task_schedule import PooledUser, TaskSchedule

# Hundreds of logins at once would overload many applications, and some would fail.
LOGINS_AT_ONCE: Final = 10
POLL_S: Final = 0.01

_run_user, _run_next_task, _pause = User.run, TaskSet.execute_next_task, TaskSet.wait


def why_unschedulable(classes: Collection[type[User]]) -> str:
    """Return a clause on why these users cannot run at a fixed rate, or "" if they can."""
    scheduled = [user for user in classes if not user.fixed_count]
    if not scheduled:
        return "all of its user classes have a fixed_count, and such users keep their own pace"
    for user in scheduled:
        if user.run is not _run_user:
            return f"{user.__name__} has a loop of its own instead of Locust's tasks"
    return ""


def _longest_sequence(holder: Any, within: frozenset[Any] = frozenset()) -> int:
    """Return the most steps of any `SequentialTaskSet` among the tasks of a class."""
    nested = {task for task in holder.tasks if isinstance(task, type)} - within
    inner = [_longest_sequence(task_set, within | nested) for task_set in nested]
    if issubclass(holder, SequentialTaskSet):
        return len(holder.tasks) + sum(inner)
    return max(inner, default=0)


def _close_connections(user: User) -> None:
    """The session stays valid, and connects again for its next request."""
    if isinstance(user, HttpUser) and user.pool_manager is None:
        user.client.close()
    elif isinstance(user, FastHttpUser) and user.client_pool is None:
        user.client.client.close()


class EvenDispatcher(UsersDispatcher):
    """Gives every process users of every class, because each gets an equal share of the arrivals.

    Users with a `fixed_count` take no arrivals, so they come on top of the requested number.
    """

    def new_dispatch(
        self, target_user_count: int, spawn_rate: float, user_classes: Any = None
    ) -> None:
        fixed = sum(user.fixed_count for user in self._user_classes)
        super().new_dispatch(target_user_count + fixed, spawn_rate + fixed, user_classes)

    def __next__(self) -> dict[str, dict[str, int]]:
        by_worker = super().__next__()
        workers = [*by_worker.values()]
        for user in self._user_classes:
            if user.weight and not user.fixed_count:
                total = max(sum(counts[user.__name__] for counts in workers), len(workers))
                for index, counts in enumerate(workers):
                    counts[user.__name__] = Share(index, len(workers)).of_total(total)
        return by_worker


class ScheduledUsers:
    """The users of one process. They log in as usual, and then wait for the schedule.

    If all users began a sequence together, its steps would come in waves, and the last ones hardly
    at all. So such users first run a head start of tasks, which differs from user to user.
    """

    def __init__(self, schedule: TaskSchedule) -> None:
        self.schedule = schedule
        self._logins = Semaphore(LOGINS_AT_ONCE)
        self._numbers = defaultdict[type[User], "itertools.count[int]"](itertools.count)
        self._head_starts: dict[Greenlet, int] = {}
        self._progress_s = time.monotonic()

    def install(self) -> None:
        """Must be called before the first user starts."""
        # Unlike bound methods, these functions receive the user or the task set.
        User.run = lambda user: self._run(user)  # noqa: PLW0108
        TaskSet.execute_next_task = lambda tasks: self._execute(tasks)  # noqa: PLW0108
        TaskSet.wait = lambda tasks: self._wait(tasks)  # noqa: PLW0108

    def await_logins(self, greenlets: Collection[Greenlet]) -> str:
        """Block until every user is ready for a task or has stopped; return a problem, or ""."""
        scheduled = [each for each in greenlets if each and not each.args[0].fixed_count]
        started_s = time.monotonic()
        while late := [each for each in scheduled if each and each not in self.schedule.users]:
            now_s = time.monotonic()
            if now_s > min(self._progress_s + LOGIN_SILENCE_S, started_s + LONGEST_LOGINS_S):
                return (
                    f"After {now_s - started_s:.0f} s, {len(late)} of {len(scheduled)} users have "
                    f"not reached their first task, such as a {type(late[0].args[0]).__name__}. "
                    "At a fixed rate, on_start must return. If logins are slow, pass fewer --users."
                )
            gevent.sleep(POLL_S)
        return ""

    def _run(self, user: User) -> None:
        if user.fixed_count:
            _run_user(user)
            return
        if steps := _longest_sequence(type(user)):
            self._head_starts[gevent.getcurrent()] = next(self._numbers[type(user)]) % (2 * steps)
        self._logins.acquire()
        try:
            _run_user(user)
        finally:
            if gevent.getcurrent() not in self.schedule.users:
                self._logins.release()

    def _execute(self, tasks: TaskSet) -> None:
        user, task = tasks.user, tasks._task_queue[0]
        pooled = self.schedule.users.get(gevent.getcurrent())
        # Entering a nested TaskSet is no arrival, and neither is anything within a task.
        if user.fixed_count or isinstance(task, type) or (pooled and pooled.task is not None):
            _run_next_task(tasks)
            return
        if pooled is None and self._head_starts.get(gevent.getcurrent()):
            self._head_starts[gevent.getcurrent()] -= 1
            self._progress_s = time.monotonic()
            _run_next_task(tasks)
            return
        pooled = pooled or self._join(user)
        user._state = LOCUST_STATE_WAITING  # Locust stops such a user at once
        self.schedule.begin_task(pooled, getattr(task, "__code__", None) or type(task).__name__)
        user._state = LOCUST_STATE_RUNNING
        try:
            _run_next_task(tasks)
        finally:
            pooled.end_task()

    def _join(self, user: User) -> PooledUser:
        self._logins.release()
        self._head_starts.pop(gevent.getcurrent(), None)
        self._progress_s = time.monotonic()
        weights = sum(each.weight for each in user.environment.user_classes if not each.fixed_count)
        pooled = self.schedule.join(type(user).__name__, user.weight / weights)
        if pooled.reserve:
            _close_connections(user)
        return pooled

    def _wait(self, tasks: TaskSet) -> None:
        """The schedule replaces the pause after a task, but no other."""
        pooled = self.schedule.users.get(gevent.getcurrent())
        if pooled is None and gevent.getcurrent() in self._head_starts:
            gevent.sleep(0)
            return
        if pooled is None or not pooled.owes_pause:
            _pause(tasks)
            return
        pooled.owes_pause = False
        # `constant_pacing` would subtract the time that the user has waited for the schedule.
        for paced in (tasks, tasks.user):
            paced._cp_last_run, paced._cp_last_wait_time = time.perf_counter(), 0
        pooled.pause(max(round(tasks.wait_time() * NS_PER_S), 0))
