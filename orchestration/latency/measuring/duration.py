"""Tells the user when a run will take much longer than it has announced.

The estimate is the time so far, plus the planned time of the remaining trials, plus the delays that
trials at their k have had on average. The cause that it names is the largest delay, and it names
each cause only once.
"""

import time
from collections import defaultdict
from collections.abc import Iterable
from enum import StrEnum
from statistics import fmean
from typing import Final

from orchestration.config.scenario import (
    REPORT_S,
    TRIAL_OVERHEAD_S,
    PlannedTrial,
    Scenario,
    expected_trial_s,
)
from orchestration.runner.progress import Progress, format_estimate

MUCH_LONGER_RATIO: Final = 1.2
MUCH_LONGER_S: Final = 10.0


class Delay(StrEnum):
    """Each value completes "because"."""

    LOGINS = "the users of each trial need time to log in and start"
    HEAD_START = "the users get a head start in each trial"
    SURVEY = "it had to find out whether the users' requests change"
    RECOVERY = "it checks that the application has recovered from a trial"
    LATE_END = "its trials end later than planned"
    OTHER = "it started slowly, or has repeated trials"


class LoadClock:
    """Finds out when the warm-up of a load began. The load is launched now."""

    def __init__(self) -> None:
        self._launched_s = time.monotonic()
        self._warmup_start_s: float | None = None

    def note_second(self, since_warmup_start_s: float) -> None:
        if self._warmup_start_s is None:
            self._warmup_start_s = time.monotonic() - since_warmup_start_s

    @property
    def warmup_start_s(self) -> float:
        return self._warmup_start_s or self._launched_s

    @property
    def lead_s(self) -> float:
        return self.warmup_start_s - self._launched_s


def planned_s(scenario: Scenario, trial: PlannedTrial) -> float:
    return expected_trial_s(scenario, trial.k, trial.duration_s) + TRIAL_OVERHEAD_S


class Forecast:
    """The duration of one run, which begins now.

    Args:
        announced_s: how long the run has said that it will take.
    """

    def __init__(self, progress: Progress, announced_s: float) -> None:
        self._progress = progress
        self._started_s = time.monotonic()
        self._logins_s = 0.0
        self._named: set[Delay] = set()
        self._planned_s = self._announced_s = announced_s
        self._remaining: list[tuple[int, float]] = []
        self._spent_s = dict.fromkeys(Delay, 0.0)
        self._per_trial_s = defaultdict[tuple[Delay, int | None], list[float]](list)

    def plan(self, trials: Iterable[tuple[int, float]]) -> None:
        """Set the k and the planned time of each remaining trial."""
        self._remaining = [*trials]

    def replace_announcement(self, remaining_s: float) -> None:
        """Note that the run has announced another plan."""
        self._planned_s = self._announced_s = time.monotonic() - self._started_s + remaining_s

    def finish(self, k: int) -> None:
        """Note that one of the remaining trials is done."""
        if trial := next((trial for trial in self._remaining if trial[0] == k), None):
            self._remaining.remove(trial)

    def spend(self, delay: Delay, time_s: float) -> None:
        """Note a delay that is over."""
        self._spent_s[delay] += time_s

    def expect(self, delay: Delay, time_s: float, k: int | None = None) -> None:
        """Note a delay that each trial at ``k``, or at any k, is likely to have."""
        self._per_trial_s[delay, k].append(time_s)

    def note_trial(self, scenario: Scenario, trial: PlannedTrial, load: LoadClock) -> None:
        """Note the delays of a trial that has just ended, and expect them again."""
        late_s = time.monotonic() - load.warmup_start_s - planned_s(scenario, trial)
        self._note(Delay.LATE_END, late_s, trial.k)
        if trial.head_start:
            self._note(Delay.HEAD_START, load.lead_s - self._logins_s, trial.k)
        elif scenario.has_plain_users:  # any other workload prepares its data only once
            self._logins_s = load.lead_s
            self._note(Delay.LOGINS, load.lead_s, None)

    def _note(self, delay: Delay, time_s: float, k: int | None) -> None:
        self.spend(delay, time_s)
        self.expect(delay, time_s, k)

    def review(self) -> None:
        """Before a trial, announce a new duration if the last one is much too short."""
        if not self._remaining:
            return
        coming_s = self._coming_s()
        left_s = sum(trial_s for _, trial_s in self._remaining) + sum(coming_s.values())
        total_s = time.monotonic() - self._started_s + left_s + REPORT_S
        if total_s <= max(MUCH_LONGER_RATIO * self._announced_s, self._announced_s + MUCH_LONGER_S):
            return
        delays_s = {delay: self._spent_s[delay] + coming_s[delay] for delay in Delay}
        delays_s[Delay.OTHER] = total_s - self._planned_s - sum(delays_s.values())
        cause = max(delays_s, key=lambda delay: delays_s[delay])
        if cause in self._named:
            return
        self._named.add(cause)
        self._announced_s = total_s
        self._progress.expect(left_s)
        self._progress.say(
            f"The run will take about {format_estimate(total_s)} in total, because {cause}."
        )

    def _coming_s(self) -> dict[Delay, float]:
        coming_s = dict.fromkeys(Delay, 0.0)
        for (delay, k), times_s in self._per_trial_s.items():
            trials = sum(k in {None, trial_k} for trial_k, _ in self._remaining)
            coming_s[delay] += trials * fmean(times_s)
        return coming_s
