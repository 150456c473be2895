"""Records the requests of an ordinary locustfile whose tasks come from a `TaskSchedule`."""

from copy import replace
from typing import Any, Final

from orchestration.load.contract.behavior import is_overload_error
from orchestration.load.contract.plan import CLIENT_TIMEOUT_S
from orchestration.load.contract.results import TrialResult
from orchestration.load.contract.tasks import LONGEST_DRAIN_S
from orchestration.load.measuring.observer import Observer, is_sleeping, of_calling_user
from orchestration.load.measuring.task_schedule import PooledUser, TaskSchedule
from orchestration.load.sending.client import (
    NS_PER_MS,
    NS_PER_S,
    Exchange,
    Request,
    now_ns,
)

# A pool's timeout often shows as status 500, like a bug. But a bug fails at once.
SLOW_FAILURE_NS: Final = NS_PER_S
# A task that is still running after this many requests is not merely waiting for the application.
MANY_REQUESTS: Final = 10
LONGEST_TASK_NS: Final = 60 * NS_PER_S
SILENCE_NS: Final = round(CLIENT_TIMEOUT_S * NS_PER_S)


class TaskObserver(Observer):
    """One run in one process, from the moment when all users are ready for their first task.

    The further arguments are those of `Observer`.
    """

    def __init__(self, schedule: TaskSchedule, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._schedule = schedule
        self._overload_errors = 0
        self._last_response_ns = self._start_ns
        schedule.start(self._start_ns, self._recorder.drop)

    def record(self, name: str, response_ms: float, error: str | None) -> None:
        """A task's first request counts from when the task was due."""
        end_ns = now_ns()
        response_ns = max(round(response_ms * NS_PER_MS), 0)
        intended_ns = start_ns = end_ns - response_ns
        if user := self._running_user():
            # A task that started early must not move into the warm-up.
            end_ns += max(user.due_ns - start_ns, 0)
            intended_ns = end_ns - response_ns - user.wait_ns
            start_ns = intended_ns + user.lag_ns
            user.wait_ns = user.lag_ns = 0
            user.requests += 1
            user.requests_ns += response_ns
            self._last_response_ns = end_ns
        if error is not None and self._window_start_ns <= intended_ns < self._end_ns:
            self._overload_errors += response_ns >= SLOW_FAILURE_NS or is_overload_error(error)
        exchange = Exchange(Request(name, None), intended_ns)
        exchange.start_ns, exchange.end_ns, exchange.error = start_ns, end_ns, error
        self._recorder.take((exchange,))

    def close(self) -> TrialResult:
        result = super().close()
        self._schedule.stop()
        return replace(result, tasks=self._schedule.counts(self._overload_errors))

    def _running_user(self) -> PooledUser | None:
        user = of_calling_user(self._schedule.users)
        return user if user is not None and user.task is not None else None

    def _is_over(self) -> bool:
        """The last tasks may finish while responses keep coming, so that no queue stays behind."""
        at_ns = now_ns()
        if at_ns < self._end_ns:
            return False
        if unseen := self._unseen_tasks():
            self.problem = self._why_endless(min(unseen, key=lambda user: user.start_ns), at_ns)
            return bool(self.problem)
        is_silent = at_ns >= max(self._end_ns, self._last_response_ns) + SILENCE_NS
        is_late = at_ns >= self._end_ns + LONGEST_DRAIN_S * NS_PER_S
        return is_silent or is_late or not self._unanswered()

    def _unanswered(self) -> int:
        running = sum(not is_sleeping(greenlet) for greenlet in self._schedule.running())
        return running + sum(1 for _ in self._schedule.waiting())

    def _in_flight(self) -> int:
        return self._unanswered()

    def _unseen_tasks(self) -> list[PooledUser]:
        """The users in a long task that has never ended. The next trial needs its length."""
        return [
            user
            for greenlet, user in self._schedule.running().items()
            if user.task not in user.pool.times
            and (is_sleeping(greenlet) or user.requests >= MANY_REQUESTS)
        ]

    def _why_endless(self, user: PooledUser, at_ns: int) -> str:
        limit_ns = max(LONGEST_TASK_NS, self._window_start_ns - self._start_ns)
        if at_ns - user.start_ns < limit_ns:
            return ""
        return (
            f"The task {getattr(user.task, 'co_name', user.task)} of {user.pool.name} did not end "
            f"once in {limit_ns / NS_PER_S:.0f} s. If it is only long, pass a --warmup that is "
            "longer. A task that loops forever cannot run at a fixed rate, so remove its loop, or "
            "give its class a fixed_count."
        )
