"""Chooses the number of users and the warm-up for scheduled tasks, from earlier trials. Pure.

Every user logs in for every trial, so a trial starts with few of them. It gets more once tasks are
known to be long: six times the mean number of users that its tasks would keep busy without a queue.
`trials/audit.py` finds that a trial had too few users if over 1% of its tasks waited for one, and
that mean is at least a quarter of the users. With a smaller mean, the wait is the application's.
"""

import math
from copy import replace
from typing import Final

from orchestration.config.scenario import PlannedTrial, Scenario
from orchestration.latency.records.reasons import Code
from orchestration.latency.records.run import TrialRow

# Without further knowledge, a trial has one user for each task that is due in a second.
FEWEST_USERS: Final = 20
MOST_FIRST_USERS: Final = 100
MOST_USERS_PER_PROCESS: Final = 2_000
# Tasks keep this share of the users busy on average, which leaves room for bursts and queues.
BUSY_SHARE: Final = 1 / 6
LONGEST_WARMUP_S: Final = 120.0


class TaskNeeds:
    """For any other workload, the methods change nothing."""

    def __init__(self, scenario: Scenario) -> None:
        self._scenario = scenario
        self._busy_per_rate: dict[int, float] = {}
        self._pause_s = self._last_warmup_s = 0.0

    def learn(self, row: TrialRow) -> None:
        if row.tasks and row.rate:
            self._busy_per_rate[row.k] = row.tasks.busy_share * row.tasks.users / row.rate
            self._pause_s = max(self._pause_s, row.tasks.pause_s)

    def provided_for(self, trial: PlannedTrial) -> PlannedTrial:
        if not self._scenario.schedules_tasks:
            return trial
        self._last_warmup_s = self._warmup_s()
        return replace(trial, users=self._users(trial), warmup_s=self._last_warmup_s)

    def would_help(self, trial: PlannedTrial, row: TrialRow) -> bool:
        """Whether the trial that has just ended lacked something that a repeat would get."""
        if row.tasks and row.cause.code == Code.FEW_USERS:
            return self._users(trial) > row.tasks.users
        return row.cause.code == Code.SHORT_WARMUP and self._warmup_s() > self._last_warmup_s

    def _users(self, trial: PlannedTrial) -> int:
        scenario = self._scenario
        if scenario.users is not None:
            return scenario.users
        rate_per_s = trial.rate_per_s or scenario.rate_per_s or 0.0
        highest = max(self._busy_per_rate.values(), default=0.0)
        needed = rate_per_s * self._busy_per_rate.get(trial.k, highest) / BUSY_SHARE
        users = max(FEWEST_USERS * scenario.processes, min(rate_per_s, MOST_FIRST_USERS), needed)
        return min(math.ceil(users), MOST_USERS_PER_PROCESS * scenario.processes)

    def _warmup_s(self) -> float:
        planned_s = self._scenario.warmup_s
        return max(planned_s, min(round(self._pause_s, 1), LONGEST_WARMUP_S))
