"""Computes the summary of a rehearsal from the drills of its faults."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final, Literal

from msgspec.structs import replace

from orchestration.analysis.intervals import Result, worst
from orchestration.commands.drill import results as drill_results
from orchestration.commands.drill.kinds import is_read, without_ids
from orchestration.commands.drill.records import NS_PER_S, DrillRun, rounded_s
from orchestration.commands.drill.series import LEAD_NS, is_hanging
from orchestration.commands.drill.summary import DrillSummary, RequirementResult
from orchestration.commands.rehearsal import records
from orchestration.commands.rehearsal.records import Connections, FaultRecord, RehearsalRun
from orchestration.commands.rehearsal.sentences import headline
from orchestration.commands.rehearsal.summary import (
    Diagnosis,
    FaultResult,
    Outcome,
    Reads,
    RehearsalSummary,
)
from orchestration.config.rehearsal import FAILOVERS, Fault
from orchestration.load.contract.request_log import Line, Response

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
    )


def drill_of(run: RehearsalRun, fault: Fault) -> DrillRun:
    return DrillRun(records.folder_of(run.folder, fault), run.records[fault].drill)


def _verdict(
    faults: Sequence[FaultResult], result: Result | None
) -> Literal["valid", "violated", "breached", "unknown"]:
    if any(fault.has_unexpected_loss for fault in faults):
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
    drill = drill_results.summarise(drill_run)
    outage = max(drill.outages, key=lambda outage: outage.downtime_s, default=None)
    result = FaultResult(
        fault=fault,
        outcome=_outcome(record, drill),
        downtime_s=outage.downtime_s if outage else 0.0,
        lost=drill.lost,
        app_exit_code=record.app_exit_code,
        connections=record.connections,
        requirements=drill.requirements,
        drill=drill,
    )
    if result.outcome == "recovered" and drill.application:
        result = replace(result, app_downtime_s=drill.application.downtime_s)
    if outage and fault not in FAILOVERS:
        start_ns, end_ns = round(outage.start_s * NS_PER_S), round(outage.end_s * NS_PER_S)
        reads, after_s = judge_reads(drill_run.requests(), start_ns, end_ns)
        result = replace(result, reads=reads, reads_stopped_after_s=after_s)
    return replace(result, diagnosis=_diagnose(result, record.connections))


def _outcome(record: FaultRecord, drill: DrillSummary) -> Outcome:
    if record.app_exit_code is not None:
        return "exited"
    if drill.application and drill.application.is_broken:
        return "not-recovered"
    return "inconclusive" if drill.doubts else "recovered"


def judge_reads(lines: Iterable[Line], start_ns: int, end_ns: int) -> tuple[Reads, float | None]:
    """Return what reads did while commits were blocked, and after how long they stopped.

    They stopped if a kind of read failed or hung, and no later one worked during the outage. They
    continued only if one worked in its second half, because a pool takes time to fill.
    """
    usual_errors: set[tuple[str, str]] = set()
    usual_ns = defaultdict[str, int](int)
    worked_ns: dict[str, int] = {}
    troubled: list[Response] = []
    reads = (line for line in lines if isinstance(line, Response) and is_read(line.name))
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
        if line.start_ns > worked_ns.get(without_ids(line.name), 0)
    ]
    if stops_ns:
        return "stopped", rounded_s(max(min(stops_ns) - start_ns, 0))
    if not troubled and max(worked_ns.values(), default=0) > (start_ns + end_ns) / 2:
        return "continued", None
    return "unknown", None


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
