"""A trial's row in ``trials.jsonl``."""

import json
import math
from collections import Counter
from collections.abc import Mapping, Sequence
from copy import replace
from pathlib import Path

import msgspec

from orchestration.analysis.links import Link, links_per_follower, same_links
from orchestration.analysis.stats import delayed, describe_ms
from orchestration.analysis.wait import QuorumWait
from orchestration.config.custom_workload import ALL_REQUESTS
from orchestration.config.scenario import PlannedTrial, Scenario
from orchestration.config.thresholds import permitted_errors
from orchestration.engines.interface.registry import engine_field
from orchestration.engines.interface.status import ClusterInfo
from orchestration.latency.records.reasons import Reason
from orchestration.latency.records.run import MachineUse, OperationRow, TrialLatency, TrialRow
from orchestration.latency.trials.audit import audit, core_wait_share, usually_open
from orchestration.latency.trials.evidence import Backlog, Evidence
from orchestration.latency.trials.stalls import longest_stall_ms
from orchestration.latency.trials.watch import Observations
from orchestration.load.contract.results import QUANTITIES, OperationResult, TrialResult
from orchestration.load.contract.workload import YCSB

# An event loop rounds its timeouts up to whole milliseconds, so up to one is not lag.
LOOP_TIMER_MS = 1.0
# Fields of a `TrialRow` that are filled in when it is read, and those that are stored only if set.
_UNSTORED = ("engine_settings", "samples_beyond", "is_derived")
_OPTIONAL = (
    "quorum_setting",
    "round_trip_ms",
    "is_log_unchanged",
    "node_ids",
    "own_exit_code",
    "tasks",
    "behavior",
    "backlogs",
    "fastest_ms",
    "unqueued_ms",
    "stall_ms",
    "permitted_errors",
    "last_write",
)


def trial_row(
    scenario: Scenario,
    trial: PlannedTrial,
    result: TrialResult,
    facts: ClusterInfo,
    observed: Observations,
    started_at: str,
) -> TrialRow:
    """All that reports need to know about one trial.

    The latencies ``response_ms``, ``service_ms``, ``send_delay_ms``, ``uncorrected_ms`` and
    ``receive_delay_ms`` are of one operation, the headline; counts and rates are of all operations.
    """
    headline = scenario.headline
    followers = scenario.cluster_of(trial).followers
    total = OperationResult.merged(result.operations.values())
    operations = _with_total(result.operations, total) if scenario.custom else result.operations
    main = operations.get(headline) or OperationResult.merged([])
    latencies = {
        f"{name}_ms": TrialLatency(**describe_ms(main.histograms[name])) for name in QUANTITIES
    }
    latencies["receive_delay_ms"] = _receive_delay(result, observed.machine)
    if scenario.custom is not None:
        # A request may write any number of times, so no count of writes can be expected.
        observed = observed._replace(stored=None, chunks=None)
    if scenario.workload in YCSB:
        # The store also counts the records that were written before the load.
        observed = observed._replace(is_alone=False)
    links = facts.links or same_links(followers, facts.delay_ms or (0.0, 0.0))
    k = 0 if headline == "read" else trial.k
    wait = QuorumWait(scenario.engine.counting_links(links, k, scenario.cluster.assignments), k)
    mean_s = (describe_ms(total.histograms["response"])["mean"] or 0.0) / 1_000
    stall_ms = longest_stall_ms(result, scenario.processes)
    if scenario.total_requests and stall_ms <= wait.max_ms:
        stall_ms = 0.0  # the last of these requests waits for its links while no others are sent
    permitted = permitted_errors(scenario.thresholds, trial.k) or 0.0
    evidence = Evidence(
        offered=result.offered,
        completed=result.completed,
        dropped=result.dropped,
        samples=total.ok,
        headline_ok=main.ok,
        response_ms=latencies["response_ms"],
        service_ms=latencies["service_ms"],
        receive_delay_ms=latencies["receive_delay_ms"],
        generator_cpu_share=result.generator_cpu_share,
        pause_ms=result.pause_ms,
        open_at_start=result.open_at_start,
        open_at_end=result.open_at_end,
        usually_open=usually_open(result.ok_rate_per_s, mean_s, result.measured_s),
        k=k,
        link_wait_ms=wait.mean_ms,
        machine=observed.machine,
        written=result.written,
        sent=result.sent + observed.late if observed.is_alone else None,
        stored=observed.stored,
        has_ended_early=result.ended_early,
        parity=observed.parity.status,
        lacks_followers=bool(observed.parity.absent),
        unconfirmed=observed.unconfirmed,
        queued=result.queued,
        connections=result.connections,
        needed_connections=_needed_connections(result, {headline: wait.mean_ms}),
        send_delay_ms=latencies["send_delay_ms"],
        is_custom=scenario.custom is not None,
        has_think_time=scenario.has_plain_users,
        is_pgbench=not scenario.uses_locust,
        stalled=result.offered_rate_per_s * stall_ms / 1_000,
        tasks=result.tasks,
        start_errors=result.behavior.start_errors if result.behavior else None,
        backlogs=_backlogs(result, total) if result.tasks else (),
        warmup_s=trial.warmup_s or scenario.warmup_s,
        measured_s=result.measured_s,
        permitted_errors=permitted,
    )
    status, reason = audit(evidence)
    row = TrialRow(
        scenario=scenario.name,
        workload=scenario.workload,
        ack=facts.ack,
        kind=trial.ack,
        operation=headline,
        engine=engine_field(scenario.cluster),
        block=trial.block,
        attempt=trial.attempt,
        k=trial.k,
        arrivals=scenario.arrivals,
        rate=trial.rate_per_s or scenario.rate_per_s,
        users=None if scenario.schedules_tasks else scenario.users,
        processes=scenario.processes,
        seed=trial.seed,
        warmup_s=scenario.warmup_s,
        duration_s=trial.duration_s or scenario.duration_s or 0.0,
        delay_ms=facts.delay_ms or None,
        links=_in_zones(facts.links, links_per_follower(scenario.cluster.custom_links, followers)),
        delay_model=facts.delay_model,
        followers=followers,
        started_at=started_at,
        offered=result.offered,
        dropped=result.dropped,
        unfinished=result.unfinished,
        open_at_start=result.open_at_start,
        open_at_end=result.open_at_end,
        measured_s=result.measured_s,
        generator_cpu_share=result.generator_cpu_share,
        generator_lag_ms=result.generator_lag_ms,
        pause_ms=result.pause_ms,
        queued=result.queued,
        uncorrected_samples=main.histograms["uncorrected"].total,
        samples=total.ok,
        errors=dict(total.errors),
        offered_rate=result.offered_rate_per_s,
        achieved_rate=result.ok_rate_per_s,
        response_ms=latencies["response_ms"],
        service_ms=latencies["service_ms"],
        send_delay_ms=latencies["send_delay_ms"],
        uncorrected_ms=latencies["uncorrected_ms"],
        receive_delay_ms=latencies["receive_delay_ms"],
        operations={name: _operation_row(part) for name, part in operations.items()},
        chunks_per_write=_chunks_per_write(result, observed),
        contention_share=core_wait_share(evidence),
        machine=observed.machine,
        parity=observed.parity,
        tasks=result.tasks,
        behavior=result.behavior and replace(result.behavior, stages=[]),
        backlogs=_of_tasks(result, result.backlogs),
        fastest_ms=_of_tasks(result, result.fastest_ms),
        stall_ms=stall_ms,
        permitted_errors=permitted,
        status=status,
    )
    return with_reason(row, reason) if reason else row


def _operation_row(part: OperationResult) -> OperationRow:
    histograms = {name: histogram.encode() for name, histogram in part.histograms.items()}
    return OperationRow(part.ok, dict(part.errors), histograms)


def _of_tasks[T](result: TrialResult, by_name: Mapping[str, T]) -> dict[str, T]:
    """Return the values of the names that the row keeps, if the trial had scheduled tasks."""
    names = result.operations.keys() & by_name.keys() if result.tasks else ()
    return {name: by_name[name] for name in sorted(names)}


def _backlogs(result: TrialResult, total: OperationResult) -> list[Backlog]:
    """Return the backlog of all requests, and then that of each name."""
    unloaded = _needed_connections(result, {})
    backlogs = [Backlog(result.open_at_start, result.open_at_end, total.completed, unloaded)]
    for name, (at_start, at_end) in _of_tasks(result, result.backlogs).items():
        requests = result.operations[name].completed
        busy_s = requests * result.fastest_ms.get(name, 0.0) / 1_000
        backlogs.append(Backlog(at_start, at_end, requests, busy_s / result.measured_s))
    return backlogs


def _needed_connections(result: TrialResult, link_waits_ms: Mapping[str, float]) -> float:
    """How many requests would be in flight on average if none had to wait for another."""
    busy_ms = sum(
        part.completed * max(result.fastest_ms.get(name, 0.0), link_waits_ms.get(name, 0.0))
        for name, part in result.operations.items()
    )
    return busy_ms / 1_000 / result.measured_s if result.measured_s else 0.0


def _with_total(
    operations: Mapping[str, OperationResult], total: OperationResult
) -> dict[str, OperationResult]:
    """Add the operation that merges all others. A request that has its name gets another one."""
    free_name = ALL_REQUESTS
    while free_name in operations:
        free_name += " (request)"
    named = {free_name if name == ALL_REQUESTS else name: part for name, part in operations.items()}
    return {ALL_REQUESTS: total, **named}


def with_reason(row: TrialRow, reason: Reason) -> TrialRow:
    """Return the row with the reason why its trial is not ok."""
    return replace(
        row,
        reason=reason.describe(row.engine),
        reason_code=str(reason.code),
        reason_values=dict(reason.values),
    )


def _in_zones(cluster_links: Sequence[Link], scenario_links: Sequence[Link]) -> tuple[Link, ...]:
    """Return the links of a cluster, which does not know its zones, with those of the scenario."""
    if not any(link.zone or link.leader_zone for link in scenario_links):
        return tuple(cluster_links)
    pairs = zip(cluster_links or scenario_links, scenario_links, strict=True)
    return tuple(
        replace(configured, delay_ms=link.delay_ms, ack_ms=link.ack_ms)
        for link, configured in pairs
    )


def _chunks_per_write(result: TrialResult, observed: Observations) -> float | None:
    """Messages per write and link, the mean over links with a relay; None without a relay."""
    writes = observed.stored if observed.stored is not None else result.sent
    if not observed.chunks or not writes:
        return None
    return sum(observed.chunks) / len(observed.chunks) / writes


def empty_result() -> TrialResult:
    """The result of a trial whose load processes left none."""
    return TrialResult(
        operations={},
        offered=0,
        dropped=0,
        unfinished=0,
        measured_s=0.0,
        generator_cpu_share=0.0,
        ended_early=True,
    )


def at_quorum(result: TrialResult, k: int, waits: Counter[tuple[int, float]]) -> TrialResult:
    """The result of the same requests at another k, from one at k=0.

    Args:
        result: of the trial at k=0.
        k: the other write quorum.
        waits: those of the trial's writes, see `Cluster.waits`. If fewer than k followers have
            acknowledged a write, its client would have had no answer.
    """
    waits_ms = Counter({ms: count for (rank, ms), count in waits.items() if rank == k})
    sample = sum(count for (rank, _), count in waits.items() if rank == 0)
    unanswered = max(sample - waits_ms.total(), 0)
    if not waits_ms:
        unanswered = max(unanswered, 1)  # even without a sample, all writes count as unanswered
    waits_ms[math.inf] = unanswered

    def waited(part: OperationResult) -> OperationResult:
        histograms = {
            name: histogram if name == "send_delay" else delayed(histogram, waits_ms)
            for name, histogram in part.histograms.items()
        }
        ok = histograms["response"].total
        errors = dict(Counter(part.errors) + Counter(outcome_unknown=part.ok - ok))
        return OperationResult(ok=ok, errors=errors, histograms=histograms)

    parts = result.operations.items()
    waiting = {name: waited(part) for name, part in parts if name not in {"read", "scan"}}
    return replace(result, operations={**result.operations, **waiting})


def append_row(path: Path, row: TrialRow) -> None:
    fields = {
        name: value
        for name, value in msgspec.to_builtins(row).items()
        if name not in _UNSTORED and (value or name not in _OPTIONAL)
    }
    if row.catch_up_ms is None:
        del fields["catch_up_ms"]
    with path.open("a", encoding="utf-8") as file:
        file.write(json.dumps(fields, allow_nan=False) + "\n")


def _receive_delay(result: TrialResult, machine: MachineUse) -> TrialLatency:
    """How late the generator read answers; empty if the system has recorded when they arrived.

    The mean is the generator's wait for a core per request. Its event loop may have been busy, too:
    of that only the 99th percentile is known, which counts for p95 and p99.
    """
    if result.has_arrival_times:
        return TrialLatency()
    waited_ms = (machine.generator_wait or 0.0) * result.measured_s * 1_000
    usual_ms = waited_ms / max(result.completed, 1)
    if result.generator_mean_lag_ms is not None:
        # With few requests, most waits for a core are those of the probe, and delay no request.
        usual_ms = max(result.generator_mean_lag_ms - LOOP_TIMER_MS, 0.0)
    worst_ms = max(usual_ms, result.generator_lag_ms - LOOP_TIMER_MS)
    return TrialLatency(mean=usual_ms, p50=usual_ms, p95=worst_ms, p99=worst_ms)
