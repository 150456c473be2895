"""Lets each trial of an ordinary locustfile begin with a healthy application and settled users.

Both take loads that are not measured: the checks of `RecoveryWatch`, and one survey of how the
users' requests change with their age. An overloaded k also gets a light load, which shows its cost.

A user's age is the number of tasks that it has run. `results/settling.py` compares the mixes.

1. The survey runs once, if the users enter a `TaskSet` or change their attributes, or if a task
   sends no requests or varying ones. At the smallest k, up to 20 users run up to 256 tasks each.
2. The mix has settled at the age from which each request is within 2.5 percentage points of its
   final share. The head start is 1.5 times that age, because a few users can settle early by
   chance. Each user runs up to a quarter more at random, so that the users do not act in waves.
3. Both run four tasks at a time, and at least one per process, so that they build no queue.
4. Both skip the users' pauses, so both need ``--app``. Without it, the run only records that its
   users were new.
5. The report warns if a request differs from the end of the survey by over 4 percentage points and
   beyond chance, either in the trials or halfway through the survey. It also warns if the survey
   ended before the age of 64.
"""

import time
from collections.abc import Callable, Iterable
from copy import replace
from typing import Final

from orchestration.config.scenario import PlannedTrial, Scenario
from orchestration.latency.measuring.duration import Delay, Forecast
from orchestration.latency.measuring.recovery import (
    RecoveryWatch,
    SendLoad,
    light_load,
    unmeasured_load,
)
from orchestration.latency.records.run import Recovery, TrialRow
from orchestration.latency.results.settling import full_stages, may_depend_on_age, settled_age
from orchestration.load.contract.behavior import (
    HEAD_START_SPREAD,
    HEAD_START_TASKS_AT_ONCE,
    LONGEST_HEAD_START_S,
    OLDEST_AGE,
    merged_mix,
    merged_runs,
)
from orchestration.load.contract.results import TrialResult

SURVEY_USERS: Final = 20
# A survey is all head start, but a load needs a measured period in order to end.
SURVEY_DURATION_S: Final = 0.1


class Readiness:
    """For any other workload, the methods do nothing.

    Args:
        send: runs a load that is not measured.
        record: sets fields of the run's manifest.
        recoveries: those from before the run was resumed.
    """

    def __init__(
        self,
        scenario: Scenario,
        *,
        send: SendLoad,
        record: Callable[..., None],
        say: Callable[[str], None],
        forecast: Forecast,
        recoveries: Iterable[Recovery] = (),
    ) -> None:
        self._scenario, self._send, self._record, self._say = scenario, send, record, say
        self._forecast = forecast
        self._recovery = RecoveryWatch(
            scenario, send=send, record=record, say=say, forecast=forecast, recoveries=recoveries
        )
        self._may_hurry = scenario.custom is not None and bool(scenario.custom.app)
        self._cause_of_survey: tuple[PlannedTrial, TrialRow] | None = None
        self._has_surveyed = False
        self._saturated: dict[tuple[int, str], TrialRow] = {}
        self._unqueued_ms: dict[tuple[int, str], dict[str, float]] = {}
        self.head_start = 0

    def learn(self, trial: PlannedTrial, row: TrialRow, result: TrialResult) -> None:
        if not self._scenario.has_plain_users:
            return
        self._recovery.learn(trial, row, result)
        if row.status == "saturated" and trial.rate_per_s is None:  # a search has lower rates too
            self._saturated[trial.k, trial.ack] = row
        if (behavior := result.behavior) is None:
            return
        if behavior.was_turned_away:
            self.head_start = 0  # it would cause the overload that a trial is to find
        elif may_depend_on_age(behavior) and row.samples and not behavior.start_errors:
            self._cause_of_survey = trial, row

    def prepare(self, trial: PlannedTrial) -> None:
        """Block until the next trial can begin, and choose its `head_start`."""
        self._survey_if_due()
        self._recovery.wait()
        key = trial.k, trial.ack
        if key in self._saturated and key not in self._unqueued_ms:
            light = light_load(self._scenario, trial, self._saturated[key])
            result, _ = self._send(
                replace(light, purpose="light", k=trial.k, head_start=self.head_start)
            )
            self._unqueued_ms[key] = result.fastest_ms

    def check_after_failures(self) -> None:
        self._recovery.check_after_failures()

    def unqueued_ms(self, trial: PlannedTrial) -> dict[str, float]:
        """Return each request's shortest latency under a light load, if this k has had one."""
        return self._unqueued_ms.get((trial.k, trial.ack), {})

    def needs_repeat(self, row: TrialRow) -> bool:
        """Whether the trial that has just ended had the wrong head start. It may run a survey."""
        self._survey_if_due()
        return row.behavior is not None and row.behavior.head_start != self.head_start

    def _survey_if_due(self) -> None:
        if self._cause_of_survey is None or self._has_surveyed:
            return
        trial, row = self._cause_of_survey
        self._has_surveyed = True
        if not self._may_hurry:
            self._record(has_new_users=True)
            return
        self._recovery.wait()
        self._say(
            "Finding out whether the users' requests change in a long run (up to "
            f"{LONGEST_HEAD_START_S:.0f} s)."
        )
        survey = unmeasured_load(self._scenario, trial, "survey", SURVEY_USERS)
        started_s = time.monotonic()
        result, _ = self._send(replace(survey, head_start=OLDEST_AGE, duration_s=SURVEY_DURATION_S))
        survey_s = time.monotonic() - started_s
        self._forecast.spend(Delay.SURVEY, survey_s)
        behavior, stages = result.behavior, []
        if behavior is None or behavior.was_turned_away:
            self._recovery.suspect(trial, row, is_overloaded=behavior is not None)
        elif not behavior.start_errors:
            stages = full_stages(behavior.stages)
        self._record(survey=stages)
        if behavior and (head_start := settled_age(stages)):
            tasks = merged_runs(merged_mix(behavior.stages).values()).runs
            self._adopt(head_start, row, survey_s / tasks)

    def _adopt(self, head_start: int, row: TrialRow, survey_task_s: float) -> None:
        users = row.tasks.users if row.tasks else row.users or 1
        mean_age = head_start * (1 + HEAD_START_SPREAD) / 2
        self.head_start = head_start
        self._say(f"They do, so each user will first run at least {head_start} tasks.")
        # The survey ran at the smallest k, and the trial usually at the largest.
        tasks = users * mean_age
        fastest_s = tasks * survey_task_s
        slowest_s = max(fastest_s, tasks * _task_s(row) / min(users, HEAD_START_TASKS_AT_ONCE))
        for k in self._scenario.quorums:
            time_s = fastest_s if k == min(self._scenario.quorums) else slowest_s
            self._forecast.expect(Delay.HEAD_START, min(time_s, LONGEST_HEAD_START_S), k)


def _tasks(row: TrialRow) -> int:
    return max(merged_runs(row.behavior.mix.values()).runs if row.behavior else 0, 1)


def _task_s(row: TrialRow) -> float:
    """Return the mean time that a task spent in its requests."""
    return (row.response_ms.mean or 0.0) / 1_000 * row.samples / _tasks(row)
