"""Runs and checks the first trials of a sweep, which never count."""

from collections import Counter
from copy import replace
from typing import Final

from orchestration.config.scenario import PlannedTrial, Scenario
from orchestration.errors import QuorumeterError, TooFewFollowersError
from orchestration.latency.measuring.measurement import Measurement
from orchestration.latency.records.reasons import Code
from orchestration.latency.records.run import TrialRow
from orchestration.text import series

NAMED_ERRORS: Final = 3


def run_burn_in(measurement: Measurement, trial: PlannedTrial) -> TrialRow:
    """Run and set aside a trial, at the largest planned k up to its own that can be measured."""
    try:
        row = measurement.run(trial)
    except TooFewFollowersError:
        lower = [k for k in measurement.scenario.quorums if k < trial.k]
        if not lower:
            raise
        return run_burn_in(measurement, replace(trial, k=max(lower)))
    measurement.set_aside(trial, row)
    measurement.check_leader()
    return row


def check_workload_runs(scenario: Scenario, burn_in: TrialRow) -> None:
    """End the run if a user's workload fails completely, because every trial would be invalid."""
    if scenario.custom is None:
        return
    name, cause = scenario.custom.name, burn_in.cause
    if cause.code == Code.LOAD_FAILED:
        raise QuorumeterError(
            f"The run was stopped, because {name} failed in the burn-in trial. "
            f"{str(cause.values['text']).removesuffix('.')}."
        )
    if cause.code == Code.START_FAILED and not burn_in.samples:
        raise QuorumeterError(
            f"The run was stopped, because no task of {name} succeeded in the burn-in trial, and "
            f"{cause.describe()}. {cause.remedy}"
        )
    if cause.code != Code.NO_SUCCESS:
        return
    if errors := Counter(burn_in.errors).most_common(NAMED_ERRORS):
        causes = series(f"{code} ({times:,})" for code, times in errors)
        raise QuorumeterError(
            f"The run was stopped, because every request of {name} failed in the burn-in trial: "
            f"{causes}."
        )
    if burn_in.duration_s == scenario.duration_s:  # otherwise a longer trial may yet see one
        raise QuorumeterError(
            f"The run was stopped, because {name} completed no request in the measured time of the "
            "burn-in trial. Check that its tasks send requests, or pass a longer --duration."
        )
