"""Computes the summary of a drill from its files."""

import math
from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from copy import replace
from datetime import datetime, timedelta
from itertools import accumulate, islice, pairwise, takewhile
from typing import Final, NamedTuple

import msgspec

from orchestration.engines.interface.server import Relation
from orchestration.errors import UsageError
from orchestration.failover.drill.analysis import protection
from orchestration.failover.drill.analysis.attribution import Causes, Checks, Symptoms
from orchestration.failover.drill.analysis.delays import Delays
from orchestration.failover.drill.analysis.kinds import Kinds
from orchestration.failover.drill.analysis.outages import SHARING_NS, Outage, OutageTracker
from orchestration.failover.drill.analysis.recovery import Recovery
from orchestration.failover.drill.analysis.roster import Roster
from orchestration.failover.drill.analysis.series import LEAD_NS
from orchestration.failover.drill.analysis.task_exceptions import attribute_exceptions
from orchestration.failover.drill.records import (
    HISTORY_FILE,
    NS_PER_S,
    Attempt,
    Check,
    DrillPlan,
    DrillRun,
    Host,
    Reads,
    Round,
    Setting,
    Sighting,
    Skip,
    Start,
    Suspect,
    contains,
    rounded_s,
    size,
)
from orchestration.failover.drill.sentences import is_split_brain_open, main_results, warnings
from orchestration.failover.drill.summary import (
    UNOBSERVED,
    ApplicationResult,
    DrillSummary,
    OutageResult,
    ReaderResult,
    Timeline,
)
from orchestration.failover.drill.verdict import judge
from orchestration.histories.operation import Outcome

MAX_TIMELINE_POINTS: Final = 600
TIMELINE_STEP_NS: Final = NS_PER_S // 5
MAX_ERROR_EXAMPLES: Final = 10


class _Loss(NamedTuple):
    """When an outage's first lost write was acknowledged, and the last surviving one before it."""

    survivor_ns: int | None
    first_ns: int


def summarise(
    run: DrillRun, *, suspects_writes: bool = True, settled_ns: int | None = None
) -> DrillSummary:
    """Read the history twice: first to find the outages, then to attribute each write to one.

    Args:
        suspects_writes: as for `Recovery`. A rehearsal judges such writes itself.
        settled_ns: when the wait for the application ended because it had recovered. Trouble that
            begins while the load is stopped gets no time to end, so it proves nothing.
    """
    manifest, plan = run.manifest, run.manifest.plan
    # The drill may still be running, so no check must be newer than the history that is read.
    check_count = sum(1 for _ in run.events(Check))
    tracker = OutageTracker(plan.interval_ns)
    delays = Delays()
    attempts = end_ns = paused_ns = longest_pause_ns = longest_gap_ns = 0
    for attempt in run.attempts():
        if tracker.last_ack_ns:
            longest_gap_ns = max(longest_gap_ns, attempt.end_ns - tracker.last_ack_ns)
        tracker.add(attempt)
        delays.add(attempt)
        attempts, end_ns = attempts + 1, attempt.end_ns
        paused_ns += attempt.paused_ns
        longest_pause_ns = max(longest_pause_ns, attempt.paused_ns)
    tracker.finish(end_ns)
    stored_checks = [*islice(run.events(Check), check_count)]
    # A check says nothing about the outages of a history that ends before it.
    usable = [check for check in stored_checks if check.at_ns <= end_ns or not run.truncated]
    checks = Checks(iter(usable), tracker)
    relations = _relations(run, tracker.outages)
    suspects = {suspect.host: suspect.server for suspect in run.events(Suspect)}
    summary = DrillSummary(
        run=manifest.run,
        status=manifest.status,
        engine=plan.engine,
        version=manifest.engine_version,
        url=plan.url,
        expect=plan.expect,
        client_setting=manifest.client_setting,
        duration_s=rounded_s(end_ns),
        paused_s=rounded_s(paused_ns),
        longest_pause_s=rounded_s(longest_pause_ns),
        longest_gap_s=rounded_s(longest_gap_ns),
        is_verified=checks.last.is_final,
        is_check_misdirected=checks.is_misdirected,
        outages=[
            _outage_result(number, outage, relations[number - 1], manifest.began_at, checks.last)
            for number, outage in enumerate(tracker.outages, 1)
        ],
        delays=[*delays.longest(tracker, end_ns)],
        skipped_hosts=[skip.symptom for skip in run.events(Skip)],
        addresses={host.server: host.address for host in run.events(Host)},
        failovers=relations.count(Relation.OTHER_NODE),
        service=manifest.service,
        suspects=sorted({server for server in suspects.values() if server}),
        rounds=[*run.events(Round)],
        reader=_reader_result(run.events(Reads)) if plan.reader_url else None,
        background_exceptions=run.background_exceptions(),
        timeline=_empty_timeline(end_ns, plan.interval_ns),
        truncated=run.truncated or msgspec.UNSET,
    )
    _count_writes(summary, islice(run.attempts(), attempts), tracker, checks)
    if run.truncated and stored_checks:
        summary.lost = max(summary.lost, size(stored_checks[-1].lost))
    elif checks.last.at_ns > end_ns or summary.lost != size(checks.last.lost):
        raise UsageError(
            f"{run.folder / HISTORY_FILE} is incomplete: it lacks writes that the drill has "
            "checked. Restore the file to report the drill again."
        )
    quorums = protection.quorums(manifest, [*run.events(Setting)], tracker.outages)
    for outage, (before, after) in zip(summary.outages, pairwise(quorums), strict=True):
        outage.k, outage.k_after = before, after
    recovery = Recovery(
        Kinds(run.requests()),
        tracker.outages,
        run.trigger_ns(),
        plan.settle_s,
        suspects_writes=suspects_writes,
        given_up_ns=[*_timeouts_ns(summary.rounds, tracker.outages, plan)],
    )
    watched_ns = min(end_ns, settled_ns or end_ns)
    summary.application = _application_result(run, recovery, summary.timeline, watched_ns)
    judge(summary, plan)
    summary.sentence = " ".join(
        [f"{topic.value}: {value}." for topic, value in main_results(summary, plan).items()]
        + [warning.cause for warning in warnings(summary)]
    )
    return summary


def _relations(run: DrillRun, outages: Sequence[Outage]) -> list[Relation | None]:
    is_service = bool(run.manifest.service)
    if sightings := [*run.events(Sighting)]:
        roster = Roster(sightings)
        return [roster.relation_across(outage, is_service=is_service) for outage in outages]
    starts = {start.server: start for start in run.events(Start)}
    return [_relation_by_name(outage, starts, is_service=is_service) for outage in outages]


def _timeouts_ns(
    rounds: Sequence[Round], outages: Sequence[Outage], plan: DrillPlan
) -> Iterator[int]:
    """Yield a time just before each round that began after the application's time was up."""
    for round_ in rounds[1:]:
        ends_ns = [outage.end_ns for outage in outages if outage.end_ns < round_.start_ns]
        if ends_ns and round_.start_ns - ends_ns[-1] >= (plan.settle_s + plan.timeout_s) * NS_PER_S:
            # The outage begins at the last acknowledgment, which can precede the trigger.
            yield round_.start_ns - plan.interval_ns - LEAD_NS


def _application_result(
    run: DrillRun, recovery: Recovery, timeline: Timeline, end_ns: int
) -> ApplicationResult | None:
    succeeded, failed = [0] * len(timeline.lost), [0] * len(timeline.lost)
    step_ns = round(timeline.step_s * NS_PER_S)
    for line in takewhile(lambda line: line.end_ns <= end_ns, attribute_exceptions(run.requests())):
        judgement = recovery.add(line)
        if judgement != "unknown":
            counts = failed if judgement == "failed" else succeeded
            counts[line.end_ns // step_ns] += 1
    result = recovery.result()
    if result is None:
        return None
    return replace(result, succeeded=succeeded, failed=failed)


def _outage_result(
    number: int, outage: Outage, relation: Relation | None, began_at: datetime, last: Check
) -> OutageResult:
    is_checked = last.is_final or last.at_ns > outage.end_ns
    return OutageResult(
        number=number,
        started_at=began_at + timedelta(seconds=rounded_s(outage.start_ns)),
        start_s=rounded_s(outage.start_ns),
        end_s=rounded_s(outage.end_ns),
        downtime_s=round(outage.downtime_s, 3),
        is_over=outage.is_over,
        old_server=outage.old_server,
        new_server=outage.new_server if relation is Relation.OTHER_NODE else "",
        relation=relation,
        split_brain_s=rounded_s(outage.split_brain_ns),
        lost=0 if is_checked else None,
        committed=0 if is_checked else None,
    )


def _empty_timeline(end_ns: int, interval_ns: int) -> Timeline:
    # A whole number of writes per step, since the line would otherwise alternate between two rates.
    least_ns = (end_ns // (MAX_TIMELINE_POINTS * TIMELINE_STEP_NS) + 1) * TIMELINE_STEP_NS
    writes = math.ceil(least_ns / interval_ns)
    zeros = [0] * (end_ns // (writes * interval_ns) + 1)
    return Timeline(
        step_s=writes * interval_ns / NS_PER_S, acknowledged=zeros, lost=zeros[:], failed=zeros[:]
    )


def _count_writes(
    summary: DrillSummary, attempts: Iterable[Attempt], tracker: OutageTracker, checks: Checks
) -> None:
    causes = Causes(tracker.outages)
    symptoms = Symptoms(tracker.outages, tracker.interval_ns)
    timeline = summary.timeline
    errors = summary.errors
    losses = dict[int, _Loss]()
    survivor_ns = None
    # A member of a Galera cluster may not have the newest writes of its peers yet.
    transit_ns = SHARING_NS if any(outage.is_shared for outage in tracker.outages) else 0
    step_ns = round(timeline.step_s * NS_PER_S)
    for attempt in attempts:
        symptoms.add(attempt)
        step = attempt.end_ns // step_ns
        if not attempt.is_ok:
            timeline.failed[step] += 1
            if attempt.error in errors or len(errors) < MAX_ERROR_EXAMPLES:
                errors[attempt.error] = errors.get(attempt.error, 0) + 1
            if attempt.outcome is Outcome.UNKNOWN:
                _count_unknown(summary, attempt, causes, checks.last)
            continue
        timeline.acknowledged[step] += 1
        gone = checks.disappearance(attempt.key)
        if gone is None or not contains(checks.last.lost, attempt.key):
            if gone and gone.by_ns - attempt.end_ns >= transit_ns:
                summary.reappeared += 1
            survivor_ns = attempt.end_ns
            continue
        timeline.lost[step] += 1
        if (index := causes.of_loss(attempt, gone)) is not None:
            loss = losses.setdefault(index, _Loss(survivor_ns, attempt.end_ns))
            result = summary.outages[index]
            result.lost = (result.lost or 0) + 1
            result.lost_span_s = rounded_s(attempt.end_ns - loss.first_ns)
    summary.acknowledged, summary.lost = sum(timeline.acknowledged), sum(timeline.lost)
    for result, outage in zip(summary.outages, tracker.outages, strict=True):
        durations_ns = symptoms.durations_ns(outage)
        result.seconds_by_symptom = {name: rounded_s(ns) for name, ns in durations_ns.items()}
    for index, loss in losses.items():
        result = summary.outages[index]
        # Replication keeps the order of writes, so none has arrived if the first has not.
        result.is_unreplicated = bool(result.new_server) and loss.survivor_ns is None
        result.lost_span_at_most_s = _longest_span_s(
            result, loss, tracker.interval_ns, summary.duration_s
        )


def _longest_span_s(
    outage: OutageResult, loss: _Loss, interval_ns: int, duration_s: float
) -> float | None:
    """Return the span that a client could have lost by writing all the time, if it has a limit."""
    if loss.survivor_ns is None or is_split_brain_open(outage, duration_s):
        return None
    # The next survivor comes after the downtime, in which nothing was acknowledged or lost.
    margins_ns = max(loss.first_ns - loss.survivor_ns, interval_ns) + interval_ns
    unobserved_s = outage.seconds_by_symptom.get(UNOBSERVED, 0.0)
    return round(outage.lost_span_s + margins_ns / NS_PER_S + unobserved_s, 3)


def _count_unknown(summary: DrillSummary, write: Attempt, causes: Causes, last: Check) -> None:
    is_committed = contains(last.committed, write.key)
    summary.unknown += 1
    summary.committed += is_committed
    if (index := causes.of_unknown(write)) is not None:
        result = summary.outages[index]
        result.unknown += 1
        if result.committed is not None:
            result.committed = (
                result.committed + is_committed if write.end_ns <= last.at_ns else None
            )


def _reader_result(batches: Iterable[Reads]) -> ReaderResult:
    totals: Counter[str] = Counter()
    visible: Counter[float] = Counter()
    for reads in batches:
        counts = msgspec.structs.asdict(reads)
        visible.update(counts.pop("visible_ms"))
        totals.update(counts)
    delays_ms = sorted(visible)
    ranks = [*accumulate(visible[delay_ms] for delay_ms in delays_ms)]

    def percentile(percent: int) -> float | None:
        index = bisect_left(ranks, percent * (visible.total() + totals["never_visible"]) / 100)
        return delays_ms[index] if index < len(delays_ms) else None

    names = ("writes", "stale", "never_visible", "on_leader", "on_unknown", "errors", "unanswered")
    return ReaderResult(
        p50_ms=percentile(50), p99_ms=percentile(99), **{name: totals[name] for name in names}
    )


def _relation_by_name(
    outage: Outage, starts: Mapping[str, Start], *, is_service: bool
) -> Relation | None:
    """Relate servers of which a drill has recorded only names and starts, and no identities.

    Return None for an unchanged name, which a restart keeps on some engines.
    """
    if not outage.new_server:
        return None
    old, new = starts.get(outage.old_server), starts.get(outage.new_server)
    is_restart = old and new and old.address == new.address and new.at_ns > outage.start_ns
    if not is_restart:
        return Relation.OTHER_NODE
    return Relation.UNKNOWN if is_service else Relation.RESTARTED
