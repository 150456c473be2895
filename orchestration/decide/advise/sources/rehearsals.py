"""What rehearsals on a local cluster add to the advice; pure.

They show how the application reacts to a fault. Their downtimes are never used, because the
rehearsal itself decides how long a fault lasts.
"""

from collections.abc import Collection, Iterator, Sequence
from copy import replace
from pathlib import Path

from orchestration.analysis.intervals import Result, worst
from orchestration.config.rehearsal import ENGINES, Fault, choose_faults
from orchestration.config.requirements import is_rehearsed
from orchestration.config.thresholds import Threshold
from orchestration.decide.advise.summary import RehearsedFault, UnpassedRehearsal
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.failover.rehearsal import report, write_sentences
from orchestration.failover.rehearsal.records import CheckedWrites
from orchestration.failover.rehearsal.results import judge_limit
from orchestration.failover.rehearsal.summary import FaultResult, RehearsalSummary
from orchestration.report.markup import literal
from orchestration.text import exact, seconds, series


def judged(result: FaultResult, limits: Sequence[Threshold]) -> FaultResult:
    """Return a result as if its rehearsal had had these limits instead of its own."""
    tested = [limit for limit in dict.fromkeys(limits) if is_rehearsed(limit)]
    return replace(result, requirements=[judge_limit(limit, result) for limit in tested])


def limits_with(outcome: Result, results: Sequence[FaultResult]) -> list[str]:
    """Return the limits whose worst outcome in these faults is this one."""
    tests = [test for result in results for test in result.requirements]
    return [
        text
        for text in dict.fromkeys(test.text for test in tests)
        if worst(test.result for test in tests if test.text == text) == outcome
    ]


def is_complete(runs: Sequence[RehearsalSummary], unsupported: Collection[Fault]) -> bool:
    """Whether they have every default fault that can be injected, at one k."""
    for run in runs:
        faults = {result.fault for other in runs if other.k == run.k for result in other.faults}
        if {*default_faults(run.engine)} <= {*faults, *unsupported}:
            return True
    return False


def default_faults(engine: str) -> tuple[Fault, ...]:
    return choose_faults(ClusterSpec(engine=engine, followers=1), None) if engine in ENGINES else ()


def rehearsed_faults(runs: Sequence[RehearsalSummary]) -> Iterator[RehearsedFault]:
    """Yield the newest clear result of each fault, at whichever k, and every loss."""
    seen = set()
    for run in runs:
        for result in run.faults:
            if (result.fault in seen or result.is_undecided) and not result.lost:
                continue
            seen.add(result.fault)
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
        has_failed = any(is_failure(result, run.k) for result in run.faults)
        if has_failed or any(map(_is_inconclusive, run.faults)):
            yield UnpassedRehearsal(run=run.run, k=run.k, has_failed=has_failed)


def is_failure(result: FaultResult, k: int) -> bool:
    """The database's loss at k=0 is expected, and is the reason for a quorum."""
    is_breached = any(test.result == "breached" for test in result.requirements)
    has_lost = bool(result.lost and k)
    return result.has_failed or result.has_unexpected_writes or is_breached or has_lost


def has_answer(result: FaultResult, k: int) -> bool:
    """Whether the application passed or failed."""
    return is_failure(result, k) or not _is_inconclusive(result)


def _is_inconclusive(result: FaultResult) -> bool:
    return result.is_undecided or any(test.result == "unknown" for test in result.requirements)


def warnings(runs: Sequence[RehearsalSummary]) -> Iterator[str]:
    """Yield the cause and the fix of each fault that did not pass, in the words of its report."""
    for run in runs:
        faults_by_text: dict[str, list[str]] = {}
        for result in run.faults:
            if is_failure(result, run.k) or _is_inconclusive(result):
                faults_by_text.setdefault(_explain(result, run), []).append(result.name)
        for text, faults in faults_by_text.items():
            yield f"{literal(run.run)} (k={run.k}), {series(faults)}: {text}"


def _explain(result: FaultResult, run: RehearsalSummary) -> str:
    if is_failure(result, run.k):  # an undecided limit is then no news
        breached = [test for test in result.requirements if test.result == "breached"]
        result = replace(result, requirements=breached)
    sentences = [write_sentences.headline([result])]
    if result.has_failed and result.diagnosis != "exited":
        sentences.insert(0, "The application did not recover.")
    cautions = [
        *report.unmet_requirements(result),
        *report.findings(result, run.engine, Path(run.run)),
    ]
    for caution in cautions:
        sentences += [caution.cause, caution.remedy]
    return " ".join(filter(None, sentences))


def writes_in_words(results: Sequence[FaultResult]) -> str:
    """Word the writes of several faults as a rehearsal does those of one: "all 198 stored"."""
    unchecked = CheckedWrites(request="", acknowledged=0, met_fault=0, obstacle="not-searched")
    total = replace(
        results[0],
        writes=[kind for result in results for kind in result.writes or [unchecked]],
        untested_retries=[kind for result in results for kind in result.untested_retries],
        app_lost=sum(result.app_lost or 0 for result in results),
        app_duplicates=sum(result.app_duplicates or 0 for result in results),
        unprotected_writes=sum(result.unprotected_writes for result in results),
    )
    return write_sentences.outcome(total)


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
