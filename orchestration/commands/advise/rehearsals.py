"""What rehearsals on a local cluster add to the advice; pure.

They show how the application reacts to a fault. Their downtimes are never used, because the
rehearsal itself decides how long a fault lasts.
"""

from collections.abc import Iterator, Sequence

from orchestration.commands.advise.summary import RehearsedFault, UnpassedRehearsal
from orchestration.commands.rehearsal import write_sentences
from orchestration.commands.rehearsal.summary import FaultResult, RehearsalSummary
from orchestration.report.markup import code, literal
from orchestration.text import count, exact, seconds, series


def rehearsed_faults(runs: Sequence[RehearsalSummary]) -> Iterator[RehearsedFault]:
    for run in runs:
        for result in run.faults:
            yield RehearsedFault(
                run=run.run,
                fault=result.fault,
                fault_s=run.fault_s,
                has_failed=result.has_failed,
                app_lost=result.app_lost,
                app_duplicates=result.app_duplicates,
                reads=result.reads,
                reads_stopped_after_s=result.reads_stopped_after_s,
            )


def unpassed(runs: Sequence[RehearsalSummary]) -> Iterator[UnpassedRehearsal]:
    for run in runs:
        has_failed = any(_is_failure(result, run.k) for result in run.faults)
        if has_failed or any(map(_is_inconclusive, run.faults)):
            yield UnpassedRehearsal(run=run.run, k=run.k, has_failed=has_failed)


def _is_failure(result: FaultResult, k: int) -> bool:
    """The database's loss at k=0 is expected, and is the reason for a quorum."""
    return (
        result.has_failed
        or result.has_unexpected_writes
        or bool(result.lost and k)
        or any(test.result == "breached" for test in result.requirements)
    )


def _is_inconclusive(result: FaultResult) -> bool:
    return result.is_undecided or any(test.result == "unknown" for test in result.requirements)


def warnings(runs: Sequence[RehearsalSummary]) -> Iterator[str]:
    for run in runs:
        name = literal(run.run)
        if failed := [result.fault for result in run.faults if result.has_failed]:
            yield (
                f"{name}: The application did not recover from {series(failed)}. That run's report "
                "has the likely cause."
            )
        if wrong_writes := write_sentences.headline(run.faults):
            yield f"{name} (k={run.k}): {wrong_writes}"
        if lost := sum(result.lost for result in run.faults):
            yield f"{name} lost {count(lost, 'acknowledged write')} at k={run.k}."
        tests = (test for result in run.faults for test in result.requirements)
        if breached := dict.fromkeys(
            code(test.text) for test in tests if test.result == "breached"
        ):
            yield f"{name} (k={run.k}) did not meet {series(breached)}."
        if undecided := [result.fault for result in run.faults if _is_inconclusive(result)]:
            yield f"{name} (k={run.k}) is inconclusive for {series(undecided)}. Repeat it."


def measured_risk(faults: Sequence[RehearsedFault]) -> Iterator[str]:
    """Yield what the application's reads did while its commits had no quorum."""
    for result in faults:
        if result.fault != "no-quorum":
            continue
        when = f"In a local rehearsal of {exact(result.fault_s)} s without a quorum"
        if result.reads == "stopped":
            yield f"{when}, reads stopped after {seconds(result.reads_stopped_after_s or 0.0)}."
        elif result.reads == "continued":
            yield f"{when}, however, reads continued."
