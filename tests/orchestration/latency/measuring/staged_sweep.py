"""A program that shows the progress of a sweep, without measuring anything.

Its argument names the case. Each trial at k has a mean latency of 10 k + 1 ms.
"""

import sys
from contextlib import suppress
from copy import replace

from orchestration.config.scenario import BURN_IN, PlannedTrial
from orchestration.latency.measuring.progress import make_trial_progress
from orchestration.latency.measuring.trial_table import TrialTable
from orchestration.latency.records.run import TrialLatency, TrialRow
from orchestration.system.terminal import make_console, prepare_streams

ORDER = (2, 0, 1, 1, 2, 0)
PLAN = [PlannedTrial(block=index // 3, k=k, seed=1) for index, k in enumerate(ORDER)]
TROUBLES = {
    "errors": {"errors": {"timeout": 2}},
    "stall": {"stall_ms": 1_100.0},
    "invalid": {"status": "invalid", "reason": "the replicas differ"},
    "busy": {"status": "machine-bound"},
    "interrupted": {"status": "machine-bound"},
}


def row_of(trial, **fields):
    mean_ms = 10.0 * trial.k + 1
    latency = TrialLatency(mean=mean_ms, p50=mean_ms, p99=mean_ms, max=mean_ms)
    row = TrialRow(
        scenario="writes",
        k=trial.k,
        block=trial.block,
        followers=2,
        samples=1_000,
        response_ms=latency,
    )
    return replace(row, **fields)


def main(case):
    prepare_streams()
    progress = make_trial_progress(
        make_console(stderr=True), is_quiet=False, table=TrialTable(PLAN)
    )
    with suppress(KeyboardInterrupt), progress.running(len(PLAN)):
        progress.trial_set_aside(replace(PLAN[0], attempt=BURN_IN), row_of(PLAN[0]))
        for index, trial in enumerate(PLAN):
            progress.trial_started(trial, index)
            if case == "retry" and index == 2:
                progress.trial_set_aside(trial, row_of(trial, status="machine-bound"))
            if case == "interrupted" and index == 4:
                raise KeyboardInterrupt
            trouble = TROUBLES.get(case, {}) if trial.k == 1 else {}
            progress.trial_ended(trial, row_of(trial, **trouble))
    progress.finish()


if __name__ == "__main__":
    main(sys.argv[1])
