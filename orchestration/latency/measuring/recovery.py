"""Checks an application with a light load, after a trial in which it fell behind or failed.

A check has up to four new users at the smallest k. They run at a low rate, or with their own pauses
in a closed loop. `latency/trials/health.py` decides what a check shows.

Only an overload is waited out. The application has recovered once a check has no unanswered request
and no server error, and agrees with the successful check before it. Two checks agree if the fastest
requests of each name differ by at most a factor of two plus 50 ms. An error does not count if its
request has never succeeded, or if the first trial had it too and the request also succeeds in the
check: such errors belong to the workload, and waiting would not end them.

Status 502 or 503 alone does not prove an overload. The wait is short if no request of the trial or
of the checks hung or was slow, unless only lighter loads have run without that status.

After a server error that the first trial did not have, the run stops if nothing succeeds in two
checks. Otherwise it continues, and the errors are a result.
"""

import math
import time
from collections.abc import Callable, Iterable
from copy import replace
from typing import Final, NamedTuple

from orchestration.config.scenario import PlannedTrial, Scenario
from orchestration.errors import QuorumeterError
from orchestration.latency.measuring.duration import Delay, Forecast
from orchestration.latency.records.run import Recovery, TrialRow
from orchestration.latency.trials.delivery import has_kept_up
from orchestration.latency.trials.health import (
    Health,
    has_succeeded,
    is_unavailable,
    shows_overload,
)
from orchestration.load.contract.results import TrialResult
from orchestration.text import count, exact
from orchestration.workload.locust import LoadgenError

LONGEST_RECOVERY_S: Final = 180.0
LONGEST_UNAVAILABLE_S: Final = 20.0
CHECK_USERS: Final = 4
CHECK_TASKS: Final = 15
LONGEST_CHECK_S: Final = 10.0
# A check must not overload the application again, so its tasks seldom overlap.
MOST_CHECKS_PER_S: Final = 5.0
CHECK_LOAD_SHARE: Final = 0.5
CHECK_PAUSE_S: Final = 2.0

SendLoad = Callable[[PlannedTrial], tuple[TrialResult, LoadgenError | None]]
"""Runs a load that is not measured."""


class _Suspect(NamedTuple):
    trial: PlannedTrial
    row: TrialRow
    is_overloaded: bool


class RecoveryWatch:
    """The health of one run's application. The arguments are those of `Readiness`."""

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
        self._recoveries = [*recoveries]
        self._health = Health()
        self._suspect: _Suspect | None = None
        self._carried: list[TrialRow] = []
        self._is_only_unavailable = False

    def learn(self, trial: PlannedTrial, row: TrialRow, result: TrialResult) -> None:
        self._health.learn(result)
        self._is_only_unavailable = is_unavailable(result) and not self._is_heavier(row)
        if not self._health.has_worked:
            return
        # A trial whose load generator lagged is not invalid, even if the application has exited.
        load = row if shows_overload(result) else replace(row, errors={})
        is_behind = row.status != "invalid" and not has_kept_up(load)
        was_turned_away = result.behavior is not None and result.behavior.was_turned_away
        if is_behind or was_turned_away:
            self.suspect(trial, row, is_overloaded=True)
        elif self._health.why_failing(result):
            self.suspect(trial, row, is_overloaded=shows_overload(result))
        else:
            self._carried.append(row)
            self._forecast.expect(Delay.RECOVERY, 0.0, row.k)

    def _is_heavier(self, row: TrialRow) -> bool:
        """Whether the application has carried a load before, but only a lighter one."""
        return bool(self._carried) and all(
            earlier.k < row.k or _size_of(earlier) < _size_of(row) for earlier in self._carried
        )

    def suspect(self, trial: PlannedTrial, row: TrialRow, *, is_overloaded: bool) -> None:
        """Have the application checked before the next load."""
        self._suspect = _Suspect(trial, row, is_overloaded)

    def check_after_failures(self) -> None:
        """Raise `QuorumeterError` if the last load had failures, and nothing succeeds any more."""
        if self._suspect is None or self._suspect.is_overloaded:
            return
        (trial, row, _), self._suspect = self._suspect, None
        started_s = time.monotonic()
        if self._finds_overload(light_load(self._scenario, trial, row)):
            self.suspect(trial, row, is_overloaded=True)
        self._forecast.spend(Delay.RECOVERY, time.monotonic() - started_s)

    def wait(self) -> None:
        """Block until the application can be measured.

        Raises:
            QuorumeterError: It has stopped working, or did not recover in `LONGEST_RECOVERY_S`.
        """
        self.check_after_failures()
        if self._suspect is None:
            return
        (trial, row, _), self._suspect = self._suspect, None
        started_s = time.monotonic()
        self._await_recovery(light_load(self._scenario, trial, row), row, started_s)
        self._forecast.spend(Delay.RECOVERY, time.monotonic() - started_s)
        self._forecast.expect(Delay.RECOVERY, time.monotonic() - started_s, row.k)

    def _finds_overload(self, check: PlannedTrial) -> bool:
        # By chance, the few tasks of one check may all send the same broken request.
        for _ in range(2):
            result, failure = self._send(check)
            if shows_overload(result):
                return True
            if has_succeeded(result) or not (failure or result.offered):
                self._health.accept_errors(result)
                return False
        why = failure.reason if failure else self._health.why_failing(result)
        raise QuorumeterError(
            "The run was stopped, because the workload no longer succeeds, even under a light "
            f"load: {why.removesuffix('.')}. Check that the application is still running, and "
            "read its log."
        )

    def _await_recovery(self, check: PlannedTrial, row: TrialRow, started_s: float) -> None:
        failed_checks = 0
        while why := self._why_unwell(check):
            limit_s = LONGEST_UNAVAILABLE_S if self._is_only_unavailable else LONGEST_RECOVERY_S
            if time.monotonic() - started_s > limit_s:
                self._note(Recovery(row.k, row.rate, None, failed_checks + 1))
                raise self._no_recovery_error(row, why, limit_s)
            if not failed_checks:
                self._say(f"Waiting up to {limit_s:.0f} s for the application to recover: {why}.")
            failed_checks += 1
            time.sleep(CHECK_PAUSE_S)
        within_s = round(time.monotonic() - started_s, 1)
        self._note(Recovery(row.k, row.rate, within_s, failed_checks))
        self._say(f"The application recovered within {math.ceil(within_s)} s.")

    def _no_recovery_error(self, row: TrialRow, why: str, limit_s: float) -> QuorumeterError:
        load = f"{exact(row.rate)} tasks/s" if row.rate else count(row.users or 1, "user")
        advice = (
            "Look for the cause in the application's log. If it was the load, measure a lower one."
        )
        if self._is_only_unavailable:
            advice = (
                "No request hung or was slow, and a light load fails too, so this does not look "
                "like an overload. Read the application's log, and check the services that it "
                "needs."
            )
        return QuorumeterError(
            f"The run was stopped, because the application did not recover within {limit_s:.0f} s "
            f"after the trial with {load} at k={row.k}: {why}. {advice}"
        )

    def _why_unwell(self, check: PlannedTrial) -> str:
        """An application that is well may be slower than at first, but no longer changes."""
        for _ in range(2):
            result, failure = self._send(check)
            if shows_overload(result) and not is_unavailable(result):
                self._is_only_unavailable = False
            if failure:
                return failure.reason.removesuffix(".")
            if why := self._health.why_failing(result):
                return why
            if self._health.agrees_with_last(result):
                return ""
        return "its response times are still changing"

    def _note(self, recovery: Recovery) -> None:
        self._recoveries.append(recovery)
        self._record(recoveries=self._recoveries)


def _size_of(row: TrialRow) -> float:
    return row.rate or row.users or 0.0


def light_load(scenario: Scenario, trial: PlannedTrial, row: TrialRow) -> PlannedTrial:
    """Return the check that follows a trial."""
    check = unmeasured_load(scenario, trial, "recovery", CHECK_USERS)
    if not row.rate:
        return replace(check, duration_s=CHECK_TASKS / MOST_CHECKS_PER_S)
    busy_users = row.tasks.busy_share * row.tasks.users if row.tasks else 0.0
    rate_per_s = min(CHECK_LOAD_SHARE * row.rate / max(busy_users, 1.0), MOST_CHECKS_PER_S)
    duration_s = min(CHECK_TASKS / rate_per_s, LONGEST_CHECK_S)
    return replace(check, rate_per_s=rate_per_s, duration_s=duration_s)


def unmeasured_load(
    scenario: Scenario, trial: PlannedTrial, purpose: str, most_users: int
) -> PlannedTrial:
    """The smallest k is the fastest, and causes no failures of its own."""
    k = min(
        k
        for k in (*scenario.quorums, trial.k)
        if scenario.cluster_of(replace(trial, k=k)) == scenario.cluster_of(trial)
    )
    users = min(trial.users or scenario.users or most_users, most_users)
    return replace(trial, purpose=purpose, k=k, users=users, warmup_s=0.0, head_start=0)
