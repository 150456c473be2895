"""Computes the summary of a rehearsal from the drills of its faults.

A write that is acknowledged during the outage makes the fault inconclusive, unless its stored value
was checked or the locustfile accepted it with ``catch_response``, which suits a search by POST.
Neither exception applies if the application canceled commits that waited for the quorum.

A connection that stays on an old server makes the fault inconclusive only if it has failed. A
healthy pool keeps idle ones too, because it learns of the fault only when it uses them.
"""

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from copy import replace
from pathlib import Path
from typing import Final, Literal

import msgspec

from orchestration.analysis.intervals import Interval, Result, compare_with_limit, worst
from orchestration.config.rehearsal import CRASHES, FAILOVERS, WRITE_QUANTITIES, Fault
from orchestration.config.thresholds import Threshold
from orchestration.failover.drill import results as drill_results
from orchestration.failover.drill import verdict as drill_verdict
from orchestration.failover.drill.analysis.baseline import MIN_GAP_NS
from orchestration.failover.drill.analysis.kinds import is_read, is_write
from orchestration.failover.drill.analysis.recovery import is_inside
from orchestration.failover.drill.analysis.series import LEAD_NS, is_hanging
from orchestration.failover.drill.records import NS_PER_S, DrillRun, Round, rounded_s
from orchestration.failover.drill.summary import RequirementResult
from orchestration.failover.rehearsal import records, writes
from orchestration.failover.rehearsal.records import (
    Connections,
    FaultRecord,
    RehearsalPlan,
    RehearsalRun,
)
from orchestration.failover.rehearsal.sentences import headline
from orchestration.failover.rehearsal.summary import (
    Diagnosis,
    FaultResult,
    Outcome,
    Reads,
    RehearsalSummary,
)
from orchestration.load.contract.request_log import Line, Response, Waiting
from orchestration.load.contract.request_names import without_ids
from orchestration.text import count

# Only this much of the baseline says how long a read takes, since the first ones are slow.
WARM_NS: Final = 3 * NS_PER_S


def read(folder: Path) -> RehearsalSummary:
    """Return the results of the rehearsal in a folder, or raise `UsageError`."""
    return summarise(records.read(folder))


def summarise(run: RehearsalRun) -> RehearsalSummary:
    manifest, plan, spec = run.manifest, run.manifest.plan, run.manifest.clusters[0]
    faults = [fault_result(run, fault) for fault in plan.faults]
    result = worst(test.result for fault in faults for test in fault.requirements)
    return RehearsalSummary(
        run=manifest.run,
        sentence=headline(faults),
        verdict=_verdict(faults, result),
        result=result,
        status=manifest.status,
        engine=spec.engine,
        followers=spec.followers,
        k=plan.k,
        app=plan.app,
        workload=plan.workload,
        users=plan.users,
        fault_s=plan.fault_s,
        faults=faults,
        command=manifest.command,
        truncated=run.truncated or msgspec.UNSET,
    )


def drill_of(run: RehearsalRun, fault: Fault) -> DrillRun:
    """If any file of the run is truncated, none of its faults may pass a limit."""
    return DrillRun(records.folder_of(run.folder, fault), run.records[fault].drill, run.truncated)


def _verdict(
    faults: Sequence[FaultResult], result: Result | None
) -> Literal["valid", "violated", "breached", "unknown"]:
    if any(fault.has_unexpected_loss or fault.has_unexpected_writes for fault in faults):
        return "violated"
    if result == "breached" or any(fault.has_failed for fault in faults):
        return "breached"
    if result == "unknown" or any(fault.is_undecided for fault in faults):
        return "unknown"
    return "valid"


def fault_result(run: RehearsalRun, fault: Fault) -> FaultResult:
    if fault not in run.records:
        untested = [
            RequirementResult(text=requirement.text, quantity=requirement.quantity)
            for requirement in run.manifest.plan.requirements
        ]
        return FaultResult(fault=fault, outcome="not-tested", requirements=untested)
    record = run.records[fault]
    drill_run = drill_of(run, fault)
    drill = drill_results.summarise(drill_run, suspects_writes=False, settled_ns=record.settled_ns)
    outage = max(drill.outages, key=lambda outage: outage.downtime_s, default=None)
    result = FaultResult(
        fault=fault,
        outcome="recovered",
        downtime_s=outage.downtime_s if outage else 0.0,
        lost=drill.lost,
        app_exit_code=record.app_exit_code,
        untested_retries=_untested_retries(fault, record, run.manifest.plan.k),
        writes=record.writes,
        exited_processes=record.exited_processes if record.app_exit_code is None else [],
        rejected_writes=record.rejected_writes,
        has_stopped_listening=record.has_stopped_listening,
        canceled_commits=record.canceled_commits,
        connections=record.connections,
        drill=drill,
    )
    result = replace(
        result,
        app_lost=_total(result.write_counts("app_lost")),
        app_duplicates=_total(result.write_counts("app_duplicates")),
    )
    if outage:
        start_ns, end_ns = round(outage.start_s * NS_PER_S), round(outage.end_s * NS_PER_S)
        result = replace(result, waited_s=round(drill.duration_s - outage.end_s, 3))
        has_spare_follower = run.manifest.clusters[0].followers > run.manifest.plan.k
        if fault != "one-standby" or not has_spare_follower:
            result = _with_early_writes(result, drill_run, start_ns, end_ns)
            if fault not in FAILOVERS and result.canceled_commits:
                result = _with_canceled_writes(
                    result, drill_run, start_ns, run.manifest.plan.fault_s
                )
        if fault not in FAILOVERS:
            reads, after_s = judge_reads(writes.judged_requests(drill_run), start_ns, end_ns)
            result = replace(result, reads=reads, reads_stopped_after_s=after_s)
    result = replace(result, doubts=[*drill.doubts, *_doubts(result, record)])
    result = replace(result, outcome=_outcome(result))
    if result.outcome == "recovered" and drill.application:
        result = replace(result, app_downtime_s=drill.application.downtime_s)
    return replace(
        result,
        requirements=[judge_limit(limit, result) for limit in _in_order(run.manifest.plan)],
        diagnosis=_diagnose(result, record.connections),
    )


def _total(counts: Sequence[int | None]) -> int | None:
    total = sum(filter(None, counts))
    return total if total or (counts and None not in counts) else None


def _untested_retries(fault: Fault, record: FaultRecord, k: int) -> list[str]:
    """Without a quorum, the commit may have been lost, and then its retry does no harm."""
    if fault not in CRASHES:
        return []
    tested = [
        kind
        for kind, interrupted in record.interrupted_commits.items()
        if k and len(interrupted.values) == interrupted.commits
    ]
    return [kind.request for kind in record.writes if kind.request not in tested]


def _with_early_writes(
    result: FaultResult, run: DrillRun, start_ns: int, end_ns: int
) -> FaultResult:
    """Count the writes that succeeded during an outage, apart from those that were looked up."""
    # On a busy machine, the drill can notice the end of the fault late.
    end_ns = min([end_ns, *(fault.end_ns for fault in run.events(Round))])
    looked_up = {kind.request for kind in result.writes if not kind.obstacle}
    early = [
        success
        for success in writes.successes(run)
        if is_inside(success, start_ns, end_ns)
        and (is_write(success.name) or success.stored)
        and not success.is_setup
        and not (success.stored and success.name in looked_up)
    ]
    exempt = sum(write.is_checked for write in early)
    return replace(result, unproven_writes=len(early) - exempt, exempt_writes=exempt)


def _with_canceled_writes(
    result: FaultResult, run: DrillRun, start_ns: int, fault_s: float
) -> FaultResult:
    """After canceled commits, no write that succeeded without the quorum is excused.

    The search finds such a write, but only because this fault spared the leader.
    """
    end_ns = (run.trigger_ns() or start_ns) + fault_s * NS_PER_S
    early = [
        success
        for success in writes.successes(run)
        if start_ns < success.start_ns
        and start_ns + MIN_GAP_NS < success.end_ns < end_ns
        and (is_write(success.name) or success.stored)
    ]
    # A request without a stored value may be a search.
    named = sum(bool(write.stored) for write in early)
    return replace(
        result,
        unprotected_writes=min(named, result.canceled_commits),
        unproven_writes=len(early) - named,
        exempt_writes=0,
    )


def _doubts(result: FaultResult, record: FaultRecord) -> Iterator[str]:
    """Yield clauses that can follow "because"."""
    if result.unproven_writes:
        number = count(result.unproven_writes, "write")
        yield f"the application acknowledged {number} while the database could not commit"
    if result.fault == "dead-host" and not record.connections.before:
        yield "no connection was open when the host went silent"
    if kept := record.connections.kept:
        yield f"the application kept {count(kept, 'connection')} that had failed"
    if any(kind.obstacle for kind in result.writes):
        yield "some of the application's writes could not be checked"
    if any(kind.backlog for kind in result.writes):
        yield "the application may have stopped processing the work that it accepts"


def _outcome(result: FaultResult) -> Outcome:
    if result.app_exit_code is not None or result.exited_processes:
        return "exited"
    if result.drill and result.drill.truncated:
        return "inconclusive"
    is_broken = result.application and result.application.is_broken
    if is_broken or result.is_still_rejected or result.has_stopped_listening:
        return "not-recovered"
    return "inconclusive" if result.doubts else "recovered"


def _in_order(plan: RehearsalPlan) -> list[Threshold]:
    """Return each requirement once, with those on the application's writes last."""
    requirements = dict.fromkeys(plan.requirements)
    return sorted(requirements, key=lambda limit: limit.quantity in WRITE_QUANTITIES)


def judge_limit(requirement: Threshold, result: FaultResult) -> RequirementResult:
    if requirement.quantity in WRITE_QUANTITIES:
        return _test_writes(result, requirement)
    if result.drill is None:
        return RequirementResult(text=requirement.text, quantity=requirement.quantity)
    test = drill_verdict.judge_limit(requirement, result.drill)
    is_about_responses = test.quantity in {"app_downtime", "app_errors"}
    if is_about_responses and test.result == "passed" and result.outcome != "recovered":
        return replace(test, result="unknown", at_most=None, is_lower_bound=True)
    return test


def _test_writes(result: FaultResult, requirement: Threshold) -> RequirementResult:
    test = RequirementResult(text=requirement.text, quantity=requirement.quantity)
    counts = result.write_counts(requirement.quantity)
    if (value := _total(counts)) is None:
        return test
    is_partial = None in counts or bool(result.drill and result.drill.truncated)
    interval = Interval(value, math.inf if is_partial else value)
    return replace(
        test,
        value=value,
        is_lower_bound=is_partial,
        at_least=value,
        at_most=None if is_partial else value,
        result=compare_with_limit(interval, requirement.is_met_by),
    )


def judge_reads(lines: Iterable[Line], start_ns: int, end_ns: int) -> tuple[Reads, float | None]:
    """Return what reads did while commits were blocked, and after how long they stopped.

    They stopped if a kind of read failed or hung, and no later one worked during the outage. They
    continued only if one worked in its second half, because a pool takes time to fill.
    """
    usual_errors: set[tuple[str, str]] = set()
    usual_ns = defaultdict[str, int](int)
    worked_ns: dict[str, int] = {}
    troubled: list[Response] = []
    reads = (line for line in _with_unanswered(lines, start_ns) if is_read(line.name))
    for line in reads:
        kind = without_ids(line.name)
        waited_ns = min(line.end_ns, end_ns) - line.start_ns
        if line.end_ns < start_ns:
            if line.error:
                usual_errors.add((kind, line.error))
            elif line.start_ns > start_ns - WARM_NS:
                usual_ns[kind] = max(usual_ns[kind], waited_ns)
        elif line.start_ns < end_ns and (kind, line.error) not in usual_errors:
            # The application may resume writing before the drill does.
            if not line.error and line.end_ns < end_ns - LEAD_NS:
                worked_ns[kind] = max(worked_ns.get(kind, 0), line.start_ns)
            elif line.error or is_hanging(waited_ns, usual_ns[kind]):
                troubled.append(line)
    stops_ns = [
        line.start_ns
        for line in troubled
        if line.error != writes.UNKNOWN and line.start_ns > worked_ns.get(without_ids(line.name), 0)
    ]
    if stops_ns:
        return "stopped", rounded_s(max(min(stops_ns) - start_ns, 0))
    if not troubled and max(worked_ns.values(), default=0) > (start_ns + end_ns) / 2:
        return "continued", None
    return "unknown", None


def _with_unanswered(lines: Iterable[Line], start_ns: int) -> Iterator[Response]:
    """Yield the responses, and then the requests that were still waiting at the end of the log.

    One from before ``start_ns`` is left out, because it may be endless, like a stream of events.
    """
    last = Waiting(0, {})
    for line in lines:
        if isinstance(line, Response):
            yield line
        else:
            last = line
    for name, sent_ns in last.since_ns.items():
        if sent_ns >= start_ns:
            yield Response(name, sent_ns, last.end_ns)


def _diagnose(result: FaultResult, connections: Connections) -> Diagnosis | None:
    if result.outcome == "exited":
        return "exited"
    if connections.stranded:  # even after a recovery, since the pool may yet hand them out
        return "stayed-on-dead-host" if result.fault == "dead-host" else "stayed-read-only"
    if connections.lingering:
        return "left-late"
    if result.has_failed:
        return "no-reconnect" if result.fault in FAILOVERS and not connections.new else "other"
    return "reads-stopped" if result.reads == "stopped" else None
