"""What to run if this machine, and not the store, ended a search.

Only more load processes can help, and only on idle cores. They are suggested for a run that had a
single one, so no second command follows.
"""

import os
from collections.abc import Sequence
from typing import Final

from orchestration.commands.saturate.results import QuorumResult
from orchestration.config import limits
from orchestration.findings import causes
from orchestration.report.suggestion import Suggestion, repeat, repeatable
from orchestration.runs.records import Run

CANNOT_MEASURE: Final = (
    "Unless other programs were running, this machine cannot measure the limit for this SLO."
)


def suggest(run: Run, results: Sequence[QuorumResult]) -> Suggestion:
    """Return an empty suggestion if neither the load generator nor the machine was a limit."""
    lagging = {
        (result.k, result.next_rate)
        for result in results
        if result.next_point and result.next_point.answer == "generator-bound"
    }
    if not lagging and not any(result.limited_by for result in results):
        return Suggestion()
    cores = causes.usable_cores(run.manifest.machine)
    idle_cores = [
        round(cores - max(causes.cores_used(row), cores * (row.machine.busy or 0.0)))
        for row in run.rows
        if (row.k, row.rate) in lagging and row.processes == 1 and causes.is_generator_busy(row)
    ]
    # At a higher rate, the nodes need some of the idle cores too.
    added = (min(idle_cores, default=0) + 1) // 2
    if added <= 0 or os.name == "nt":
        return Suggestion(CANNOT_MEASURE)
    return repeat(
        "Repeat the search with more load processes",
        repeatable(run.manifest.command, "saturate"),
        {"--processes": min(1 + added, limits.PROCESSES.high)},
    )
