"""What to run if the load generator or this machine, and not the store, ended a search."""

import os
from collections.abc import Sequence
from typing import Final

from orchestration import shell
from orchestration.config import limits
from orchestration.latency.records.reasons import Code
from orchestration.latency.records.run import Run, TrialRow
from orchestration.latency.results import causes
from orchestration.latency.saturate.results import QuorumResult
from orchestration.report.suggestion import Suggestion, repeat, repeatable
from orchestration.runs.engines import recorded_engine

CANNOT_MEASURE: Final = (
    "Unless other programs were running, this machine cannot measure the limit for this SLO."
)
USE_WORKERS: Final = (
    "Workers on other machines can load an existing cluster, with `--expect-workers`."
)
USE_PGBENCH: Final = "`--pgbench` needs less CPU time per request."


def suggest(run: Run, results: Sequence[QuorumResult]) -> Suggestion:
    """Return an empty suggestion if neither the load generator nor the machine was a limit."""
    limits_reached = {
        (result.k, result.next_rate)
        for result in results
        if result.next_point and result.next_point.answer == "generator-bound"
    }
    lagging = [row for row in run.rows if (row.k, row.rate) in limits_reached]
    if not lagging:
        return Suggestion(CANNOT_MEASURE if any(result.limited_by for result in results) else "")
    manifest = run.manifest
    command = repeatable(manifest.command, "saturate")
    if manifest.scenario.get("users") and any(row.cause.code == Code.FEW_USERS for row in lagging):
        return repeat(
            "Repeat the search with as many users as it needs", command, {"--users": None}
        )
    if shell.value_of(manifest.command, "--expect-workers"):
        workers = min(2 * lagging[0].processes, limits.PROCESSES.high)
        advice = "Repeat the search with more workers, each on a core of its own"
        return repeat(advice, command, {"--expect-workers": workers})
    if added := _processes_to_add(run, lagging):
        # Locust cannot fork on Windows.
        option = "--workers" if os.name == "nt" else "--processes"
        changes = {"--processes": None, "--workers": None, option: 1 + added}
        return repeat("Repeat the search with more load processes", command, changes)
    sentences = [CANNOT_MEASURE, USE_WORKERS]
    uses_pgbench = manifest.custom is not None and manifest.custom.kind == "pgbench"
    if uses_pgbench:
        sentences.remove(USE_WORKERS)
    elif recorded_engine(manifest.engine).pgbench and not lagging[0].tasks:
        sentences.append(USE_PGBENCH)
    return Suggestion(" ".join(sentences))


def _processes_to_add(run: Run, lagging: Sequence[TrialRow]) -> int:
    """Only idle cores can help. They are used if the run had one process, so this happens once."""
    cores = causes.usable_cores(run.manifest.machine)
    idle_cores = [
        round(cores - max(causes.cores_used(row), cores * (row.machine.busy or 0.0)))
        for row in lagging
        if row.processes == 1 and causes.is_generator_busy(row)
    ]
    # At a higher rate, the nodes need some of the idle cores too.
    added = (min(idle_cores, default=0) + 1) // 2
    return min(max(added, 0), limits.PROCESSES.high - 1)
