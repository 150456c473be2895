"""Lets each trial of a plain locustfile begin with a healthy application, and with settled users.

Both take loads that are not measured: checks after an overload, and one survey of how the users'
requests change with their age. An overloaded k also gets a light load, which shows its cost.
"""

import math
import time
from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Final

from orchestration.config.scenario import PlannedTrial, Scenario
from orchestration.errors import QuorumeterError
from orchestration.findings.settling import full_stages, may_depend_on_age, settled_age
from orchestration.load.contract.behavior import LONGEST_HEAD_START_S, OLDEST_AGE
from orchestration.load.contract.results import TrialResult
from orchestration.runs.records import Recovery, TrialRow
from orchestration.text import count, exact
from orchestration.trials.delivery import has_kept_up
from orchestration.trials.health import Health
from orchestration.trials.locust import LoadgenError

LONGEST_RECOVERY_S: Final = 180.0
CHECK_USERS: Final = 4
CHECK_TASKS: Final = 15
LONGEST_CHECK_S: Final = 10.0
# A check must not overload the application again, so its tasks seldom overlap.
MOST_CHECKS_PER_S: Final = 5.0
CHECK_LOAD_SHARE: Final = 0.5
CHECK_PAUSE_S: Final = 2.0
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
        send: Callable[[PlannedTrial], tuple[TrialResult, LoadgenError | None]],
        record: Callable[..., None],
        say: Callable[[str], None],
        recoveries: Iterable[Recovery] = (),
    ) -> None:
        self._scenario, self._send, self._record, self._say = scenario, send, record, say
        self._recoveries = [*recoveries]
        self._health = Health()
        self._overload: tuple[PlannedTrial, TrialRow] | None = None
        self._cause_of_survey: tuple[PlannedTrial, TrialRow] | None = None
        self._has_surveyed = False
        self._saturated: dict[tuple[int, str], TrialRow] = {}
        self._unqueued_ms: dict[tuple[int, str], dict[str, float]] = {}
        self.head_start = 0

    def learn(self, trial: PlannedTrial, row: TrialRow, result: TrialResult) -> None:
        if not self._scenario.has_plain_users:
            return
        is_saturated = row.status != "invalid" and not has_kept_up(row)
        if self._health.is_in_doubt_after(result, is_saturated=is_saturated):
            self._overload = trial, row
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
        self._await_recovery()
        key = trial.k, trial.ack
        if key in self._saturated and key not in self._unqueued_ms:
            light = self._check_after(trial, self._saturated[key])
            result, _ = self._send(
                replace(light, purpose="light", k=trial.k, head_start=self.head_start)
            )
            self._unqueued_ms[key] = result.fastest_ms

    def unqueued_ms(self, trial: PlannedTrial) -> dict[str, float]:
        """Return each request's shortest latency under a light load, if this k has had one."""
        return self._unqueued_ms.get((trial.k, trial.ack), {})

    def needs_repeat(self, row: TrialRow) -> bool:
        """Whether the trial that has just ended had the wrong head start. It may run a survey."""
        self._survey_if_due()
        return row.behavior is not None and row.behavior.head_start != self.head_start

    def _await_recovery(self) -> None:
        """After an overload, block until tasks succeed at their usual speed.

        Raises:
            QuorumeterError: They did not within `LONGEST_RECOVERY_S`.
        """
        if self._overload is None:
            return
        (trial, row), self._overload = self._overload, None
        check = self._check_after(trial, row)
        started_s, failed_checks = time.monotonic(), 0
        while why := self._why_unwell(check):
            if time.monotonic() - started_s > LONGEST_RECOVERY_S:
                self._note(Recovery(row.k, row.rate, None, failed_checks + 1))
                load = f"{exact(row.rate)} tasks/s" if row.rate else count(row.users or 1, "user")
                raise QuorumeterError(
                    "The run was stopped, because the application did not recover within "
                    f"{LONGEST_RECOVERY_S:.0f} s after the trial with {load} at k={row.k}: {why}. "
                    "Look for the cause in the application's log, or measure a lower load."
                )
            if not failed_checks:
                self._say(
                    f"Waiting up to {LONGEST_RECOVERY_S:.0f} s for the application to recover: "
                    f"{why}."
                )
            failed_checks += 1
            time.sleep(CHECK_PAUSE_S)
        within_s = round(time.monotonic() - started_s, 1)
        self._note(Recovery(row.k, row.rate, within_s, failed_checks))
        self._say(f"The application recovered within {math.ceil(within_s)} s.")

    def _why_unwell(self, check: PlannedTrial) -> str:
        result, failure = self._send(check)
        if failure:
            return "its tasks did not succeed (see trials/recovery/locust.log)"
        return self._health.why_unwell(result)

    def _note(self, recovery: Recovery) -> None:
        self._recoveries.append(recovery)
        self._record(recoveries=self._recoveries)

    def _check_after(self, trial: PlannedTrial, row: TrialRow) -> PlannedTrial:
        check = self._unmeasured(trial, "recovery", CHECK_USERS)
        if not row.rate:
            return replace(check, duration_s=CHECK_TASKS / MOST_CHECKS_PER_S)
        busy_users = row.tasks.busy_share * row.tasks.users if row.tasks else 0.0
        rate_per_s = min(CHECK_LOAD_SHARE * row.rate / max(busy_users, 1.0), MOST_CHECKS_PER_S)
        duration_s = min(CHECK_TASKS / rate_per_s, LONGEST_CHECK_S)
        return replace(check, rate_per_s=rate_per_s, duration_s=duration_s)

    def _survey_if_due(self) -> None:
        if self._cause_of_survey is None or self._has_surveyed:
            return
        trial, row = self._cause_of_survey
        self._has_surveyed = True
        self._await_recovery()
        self._say(
            "Finding out whether the users' requests change in a long run (up to "
            f"{LONGEST_HEAD_START_S:.0f} s)."
        )
        survey = self._unmeasured(trial, "survey", SURVEY_USERS)
        result, _ = self._send(replace(survey, head_start=OLDEST_AGE, duration_s=SURVEY_DURATION_S))
        behavior, stages = result.behavior, []
        if behavior is None or behavior.was_turned_away:
            self._overload = trial, row
        elif not behavior.start_errors:
            stages = full_stages(behavior.stages)
        self._record(survey=stages)
        self.head_start = settled_age(stages)
        if self.head_start:
            self._say(
                f"They do, so each user will first run at least {self.head_start} tasks. That adds "
                f"up to {LONGEST_HEAD_START_S:.0f} s to each trial."
            )

    def _unmeasured(self, trial: PlannedTrial, purpose: str, most_users: int) -> PlannedTrial:
        """The smallest k is the fastest, and causes no failures of its own."""
        scenario = self._scenario
        k = min(
            k
            for k in (*scenario.quorums, trial.k)
            if scenario.cluster_of(replace(trial, k=k)) == scenario.cluster_of(trial)
        )
        users = min(trial.users or scenario.users or most_users, most_users)
        return replace(trial, purpose=purpose, k=k, users=users, warmup_s=0.0, head_start=0)
