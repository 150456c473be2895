"""Hands tasks to an ordinary locustfile's users at a fixed rate, so the load does not slow down.

The users of each class form a pool. An arrival is given to a class at random, and there to an idle
user. If none is idle, it waits, and that wait counts toward the task's first request.

The pauses of `wait_time` are drawn, but not slept. They only decide the mix: a class or a user
with shorter pauses gets more arrivals, as it would run more tasks in Locust itself. Every task's
requests count as 10 ms for this purpose. With real response times, the requests that a quorum slows
down would become rarer. Within a class, `integration/task_hooks.py` deals the tasks from a shuffled
deck, so that chance has little effect on their shares.

Each user keeps its connection open, and some servers accept only 100. So a limited number of users
take turns, and the others are a reserve for the times when all of those are busy.
"""

import heapq
import math
from collections import Counter, deque
from collections.abc import Callable, Hashable, Iterator
from statistics import fmean
from typing import Any, Final

from gevent import Greenlet, get_hub, getcurrent
from gevent.hub import Waiter

from orchestration.load.contract.plan import CLIENT_TIMEOUT_S, LoadPlan, Share
from orchestration.load.contract.tasks import Tasks
from orchestration.load.contract.workload import arrival_offsets_ns
from orchestration.load.sending.client import NS_PER_MS, NS_PER_S, now_ns

# The event loop's timers round up to a millisecond, so a task may start this much early instead.
EARLY_NS: Final = NS_PER_MS
# A task that has waited this long for a user is dropped, which bounds the queue.
LONGEST_WAIT_NS: Final = round(CLIENT_TIMEOUT_S * NS_PER_S)
# Stands for a task's response times in the mix, so that classes without pauses share by weight.
NOMINAL_TASK_NS: Final = 10 * NS_PER_MS
# The first tasks of a trial find the application without a backlog.
FIRST_TASKS: Final = 10
REGULAR_USERS: Final = 64


class TaskTimes:
    """The finished runs of one task. Their time is either in requests or in pauses."""

    __slots__ = ("count", "least_requests_ns", "pauses_ns", "requests_ns")

    def __init__(self, requests_ns: int) -> None:
        self.count = self.pauses_ns = self.requests_ns = 0
        self.least_requests_ns = requests_ns


class Pool:
    """The users of one class in one process, and the arrivals that wait for them."""

    def __init__(self, name: str, weight: float) -> None:
        self.name, self.weight = name, weight
        self.users = self.started = self.ended = self.due = self.queued = 0
        self.idle: list[tuple[int, int, float, PooledUser]] = []
        self.waiting: deque[tuple[int, int]] = deque()  # when each was due, and when it came up
        self.times: dict[Hashable, TaskTimes] = {}
        self.first_tasks_ns: list[int] = []
        self.cycles_ns = 0  # the time that its tasks would have taken, with their `wait_time`

    def unloaded_task_s(self, running: Counter[Hashable]) -> float:
        """Estimate how long a task takes if the application has no queue.

        The fastest run of a task is too low if its time varies by itself. The first runs are too
        high if they already queue behind each other, so only half of their time counts. Pauses
        count half too: they do not grow with the load, and so need less of a reserve.
        """
        runs = {task: times.count + running[task] for task, times in self.times.items()}
        if not runs:
            return 0.0
        fastest_ns = [
            times.pauses_ns / times.count / 2 + times.least_requests_ns
            for times in self.times.values()
        ]
        first_ns = fmean(self.first_tasks_ns or [0]) / 2
        return max(fmean(fastest_ns, [*runs.values()]), first_ns) / NS_PER_S

    def plain_pace(self) -> float:
        requests_ns = sum(times.requests_ns for times in self.times.values())
        cycles_ns = self.cycles_ns + requests_ns - self.ended * NOMINAL_TASK_NS
        return self.weight * self.ended * NS_PER_S / max(cycles_ns, 1)


class PooledUser:
    """A user, and the task that it is running.

    Attributes:
        clock_ns: how far the user would have come in Locust itself. The one that is furthest
            behind gets the next task.
        order: decides at random between users with equal clocks.
        reserve: its number in the reserve, from 1; 0 for a regular user.
        task: what identifies the running task; None between tasks.
        wait_ns: how late the task started, until its first request has taken that over.
        lag_ns: the part of that wait which is the load generator's own.
        owes_pause: whether a task has ended, and Locust has not asked for the pause after it yet.
    """

    __slots__ = (
        "clock_ns",
        "due_ns",
        "is_first",
        "lag_ns",
        "order",
        "owes_pause",
        "pool",
        "requests",
        "requests_ns",
        "reserve",
        "start_ns",
        "task",
        "wait_ns",
        "waiter",
    )

    def __init__(self, pool: Pool, order: float, reserve: int) -> None:
        self.pool, self.order, self.reserve = pool, order, reserve
        self.waiter = Waiter()
        self.task: Hashable | None = None
        self.clock_ns = self.due_ns = self.start_ns = self.wait_ns = self.lag_ns = 0
        self.requests = self.requests_ns = 0
        self.owes_pause = self.is_first = False

    def pause(self, pause_ns: int) -> None:
        self.clock_ns += pause_ns
        self.pool.cycles_ns += pause_ns

    def end_task(self) -> None:
        pool, task_ns, requests_ns = self.pool, now_ns() - self.start_ns, self.requests_ns
        pauses_ns = max(task_ns - requests_ns, 0)  # a task may send several requests at once
        times = pool.times.get(self.task)
        if times is None:
            times = pool.times[self.task] = TaskTimes(requests_ns)
        times.count += 1
        times.pauses_ns += pauses_ns
        times.requests_ns += requests_ns
        times.least_requests_ns = min(times.least_requests_ns, task_ns - pauses_ns)
        pool.ended += 1
        if self.is_first:
            pool.first_tasks_ns.append(task_ns)
        self.pause(pauses_ns + NOMINAL_TASK_NS)
        self.task, self.owes_pause = None, True


class TaskSchedule:
    """The arrivals of one process. Users join it first, and `start` then begins the arrivals."""

    def __init__(self, plan: LoadPlan, share: Share) -> None:
        self._plan, self._processes = plan, share.count
        self._offsets_ns = arrival_offsets_ns(plan, share)
        self._random = plan.random("users", share.index)
        self._pools: dict[str, Pool] = {}
        self._timer: Any = None
        self._start_ns = self._window_start_ns = 0
        self._next_ns: int | None = None
        self._on_drop: Callable[[int], None] = lambda _: None
        self.users: dict[Greenlet, PooledUser] = {}

    def join(self, class_name: str, weight: float) -> PooledUser:
        """Add the calling greenlet as a user. The weights of all classes must add up to 1."""
        pool = self._pools.setdefault(class_name, Pool(class_name, weight))
        pool.users += 1
        reserve = max(pool.users - math.ceil(REGULAR_USERS * weight / self._processes), 0)
        user = self.users[getcurrent()] = PooledUser(pool, self._random.random(), reserve)
        return user

    def begin_task(self, user: PooledUser) -> None:
        """Block the calling user until its next task is due. It must then set its `task`."""
        pool = user.pool
        if pool.waiting:
            self._drop_stale(pool, now_ns())
        if pool.waiting:
            due_ns, noticed_ns = pool.waiting.popleft()
            start_ns = now_ns()
        else:
            heapq.heappush(pool.idle, (user.reserve, user.clock_ns, user.order, user))
            due_ns = user.waiter.get()
            user.waiter.clear()
            start_ns = noticed_ns = now_ns()
        user.due_ns, user.start_ns = due_ns, start_ns
        user.wait_ns, user.lag_ns = max(start_ns - due_ns, 0), max(noticed_ns - due_ns, 0)
        user.requests = user.requests_ns = 0
        user.owes_pause, user.is_first = False, pool.started < FIRST_TASKS
        pool.started += 1

    def start(self, start_ns: int, on_drop: Callable[[int], None]) -> None:
        """Begin the arrivals; ``on_drop`` receives the due time of each task that is dropped."""
        self._start_ns, self._on_drop = start_ns, on_drop
        self._window_start_ns = start_ns + self._plan.warmup_ns
        self._advance()
        self._set_timer()

    def stop(self) -> None:
        """Start no further task."""
        self._next_ns = None
        self._close_timer()
        for pool in self._pools.values():
            pool.waiting.clear()

    def waiting(self) -> Iterator[int]:
        """Yield when each task was due that still waits for a user."""
        for pool in self._pools.values():
            self._drop_stale(pool, now_ns())
            yield from (due_ns for due_ns, _ in pool.waiting)

    def running(self) -> dict[Greenlet, PooledUser]:
        return {greenlet: user for greenlet, user in self.users.items() if user.task is not None}

    def counts(self, overload_errors: int) -> Tasks:
        pools = self._pools.values()
        return Tasks(
            users=len(self.users),
            due={pool.name: pool.due for pool in pools},
            plain_pace={pool.name: pool.plain_pace() for pool in pools if pool.ended},
            queued=sum(pool.queued for pool in pools),
            busy_share=max(map(self._busy_share, pools), default=0.0),
            pause_s=max(
                (
                    times.pauses_ns / times.count / NS_PER_S
                    for pool in pools
                    for times in pool.times.values()
                ),
                default=0.0,
            ),
            overload_errors=overload_errors,
        )

    def _busy_share(self, pool: Pool) -> float:
        """By Little's law."""
        running = Counter(user.task for user in self.users.values() if user.pool is pool)
        return pool.due / self._plan.duration_s * pool.unloaded_task_s(running) / pool.users

    def _advance(self) -> None:
        offset_ns = next(self._offsets_ns, None)
        self._next_ns = None if offset_ns is None else self._start_ns + offset_ns

    def _set_timer(self) -> None:
        self._close_timer()
        if self._next_ns is not None:
            delay_ns = max(self._next_ns - EARLY_NS - now_ns(), 0)
            self._timer = get_hub().loop.timer(delay_ns / NS_PER_S)
            self._timer.start(self._hand_out, update=True)

    def _close_timer(self) -> None:
        if self._timer is not None:
            self._timer.close()
            self._timer = None

    def _hand_out(self) -> None:
        """Runs in the event loop, which can switch straight to a user."""
        until_ns = now_ns() + EARLY_NS
        while (due_ns := self._next_ns) is not None and due_ns <= until_ns:
            self._advance()
            pool = self._choose_pool()
            is_measured = due_ns >= self._window_start_ns
            pool.due += is_measured
            if pool.idle:
                heapq.heappop(pool.idle)[-1].waiter.switch(due_ns)
            else:
                pool.queued += is_measured
                noticed_ns = now_ns()
                self._drop_stale(pool, noticed_ns)
                pool.waiting.append((due_ns, noticed_ns))
        self._set_timer()

    def _choose_pool(self) -> Pool:
        """A class whose pace is not known yet counts as the fastest, so that it soon is."""
        pools = [*self._pools.values()]
        if len(pools) == 1:
            return pools[0]
        paces = {pool: pool.ended / pool.cycles_ns for pool in pools if pool.ended}
        fastest = max(paces.values(), default=1.0)
        weights = [pool.weight * paces.get(pool, fastest) for pool in pools]
        return self._random.choices(pools, weights)[0]

    def _drop_stale(self, pool: Pool, at_ns: int) -> None:
        while pool.waiting and at_ns - pool.waiting[0][0] > LONGEST_WAIT_NS:
            self._on_drop(pool.waiting.popleft()[0])
