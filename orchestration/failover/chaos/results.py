"""The results of a chaos run: its records, ``summary.json``, and its sentences.

docs/reference/run-files.md explains each field of the files.
"""

import statistics
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from copy import replace
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from orchestration.analysis.guarantees import Layout, guarantees
from orchestration.analysis.links import zones_of_nodes
from orchestration.analysis.wait import MS_PER_S
from orchestration.config.limits import format_quorums
from orchestration.engines.base.faults.injection import SILENT_FOLLOWER
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.errors import UsageError
from orchestration.failover.chaos.next_command import suggest
from orchestration.failover.chaos.plan import ChaosPlan
from orchestration.failover.chaos.risk import FaultCounts, LossBound, loss_bound
from orchestration.histories.operation import Operation, impossible, unwritten
from orchestration.histories.register import check_register
from orchestration.histories.sessions import behind, lost_write
from orchestration.load.contract.clients import WATCHED_SHARE
from orchestration.report.suggestion import Suggestion
from orchestration.runs.folder import CHAOS
from orchestration.runs.manifest import RunHeader, read_manifest
from orchestration.runs.migration.records import migrate_round
from orchestration.runs.pilot import Pilot
from orchestration.runs.record_lines import read_records
from orchestration.runs.truncation import clause, find_truncated
from orchestration.text import ABSENT, count, exact, fixed, plural, series, share

# --------------------------------------------------------------------------------------------------
# The records of a chaos run: a line for each fault, and one for each cluster.

ROUNDS_FILE = "rounds.jsonl"
PARTS_FILE = "parts.jsonl"
HISTORIES = "histories"
# With --after-ack, a fault counts if it came within this time after the acknowledgment of a write.
MOST_AIM_MS = 5.0
# Writes are shown from 1 s before a fault to 5 s after it, in steps of 0.1 s. After a slow
# failover they are shown for 3 s after the promotion.
SHOWN_S = (-1.0, 5.0)
SHOWN_AFTER_S = 3.0
STEP_S = 0.1


class Round(msgspec.Struct, kw_only=True):
    """One fault and its effects. Times are in ns on the clock of the history.

    Attributes:
        part: the cluster's number.
        fault, node: the type of fault, and the node that failed.
        began_ns, led_ns, whole_ns: when the fault began, when another node was promoted, and when
            all nodes followed it.
        checked: the number of acknowledged writes that were checked.
        lost: the keys of those that were missing.
        survived, vanished: writes without a response that were applied, and that were not.
        in_flight, recent: writes in flight at the fault, and writes acknowledged in the second
            before it.
        outage_ms: the longest time without an acknowledged write.
        aim_ms: with ``--after-ack``, the time from the last acknowledgment to the fault.
        is_refused: whether the promotion had to be forced.
        is_blocked: whether writes did not resume until the failed nodes were restored.
        writes_per_s: the write rate since the previous fault.
        lost_late: lost writes that the old leader acknowledged after the promotion.
        is_interrupted: whether the run stopped during this fault. Its lost writes count, but its
            times do not.
    """

    k: int
    part: int
    fault: str
    node: str
    began_ns: int
    led_ns: int
    whole_ns: int
    checked: int
    lost: list[str]
    survived: int
    vanished: int
    in_flight: int = 0
    recent: int = 0
    outage_ms: float = 0.0
    aim_ms: float | None = None
    is_refused: bool = False
    is_blocked: bool
    writes_per_s: float | None = None
    lost_late: int = 0
    is_interrupted: bool = False

    @property
    def could_lose_write(self) -> bool:
        """Whether some writes were in flight at the fault, and some had just been acknowledged.

        With ``--after-ack``, the fault has to come within `MOST_AIM_MS` after an acknowledgment.
        """
        if self.is_interrupted:
            return False
        if self.aim_ms is not None:
            return self.aim_ms <= MOST_AIM_MS
        return bool(self.in_flight and self.recent)


class Contradiction(msgspec.Struct, kw_only=True):
    """A lost write or another contradiction, in words and as operations.

    Attributes:
        witness, operations: the operations that contradict each other, and the same with those near
            them.
    """

    sentence: str
    witness: list[Operation]
    operations: list[Operation]


class Part(msgspec.Struct, kw_only=True):
    """One cluster, from its start to its last check.

    Attributes:
        part: the cluster's number.
        history: the file that contains the client operations.
        operations: their number.
        acknowledged: the acknowledged writes that were checked.
        lost_unseen: the keys of writes that only the final check found missing.
        model, verdict, reason, witness, reads, stale: the result of ``quorumeter check`` on the
            history.
        replicas: the result of the final replica check.
        unknown: writes without a response that could not be checked.
        timeline: acknowledged writes per second in steps of 0.1 s, starting 1 s before each type of
            fault.
        contradiction: the operations shown in the chart of a violation.
        data: after a violation, the folder with the nodes' data.
        response_ms: the ``p50``, ``p95`` and ``p99`` latency of the writes in ``timeline``.
    """

    part: int
    k: int
    seed: int
    history: str
    operations: int
    acknowledged: int
    lost_unseen: list[str]
    model: str
    verdict: str
    reason: str
    witness: list[Any]
    reads: int
    stale: int | None
    replicas: str
    unknown: int
    timeline: dict[str, list[float | None]]
    contradiction: Contradiction | None = None
    data: str = ""
    response_ms: dict[str, dict[str, list[float | None]]] = {}


class ChaosManifest(RunHeader, kw_only=True):
    """``manifest.json`` of a chaos run.

    Attributes:
        ack: as in ``summary.json``.
        forecast_ms: for ``chaos --faults zone``, by k: the mean time for which an acknowledged
            write exists only in the leader's zone.
        pilot: None or absent without a pilot.
    """

    plan: ChaosPlan
    ack: str = ""
    engine_version: str = ""
    forecast_ms: dict[int, float] = msgspec.field(default_factory=dict)
    pilot: Pilot | None = None

    @property
    def cluster(self) -> ClusterSpec:
        return self.plan.cluster

    @property
    def clusters(self) -> tuple[ClusterSpec, ...]:
        return (self.cluster,)

    def as_dict(self) -> dict[str, Any]:
        """Return the content of ``manifest.json``."""
        values: dict[str, Any] = msgspec.to_builtins(self, str_keys=True)
        clusters = msgspec.to_builtins(self.clusters)
        return values | {"kind": CHAOS, "clusters": clusters, "plan": self.plan.as_dict()}


class ChaosRun(msgspec.Struct, kw_only=True):
    manifest: ChaosManifest
    rounds: list[Round]
    parts: list[Part]
    truncated: list[str] = []


def read(run_dir: Path) -> ChaosRun:
    try:
        values = read_manifest(run_dir)
        fields = values | {"plan": ChaosPlan.fields_in(values)}
        manifest = msgspec.convert(fields, ChaosManifest, str_keys=True)
    except (
        OSError,
        msgspec.MsgspecError,
        LookupError,
        TypeError,
        ValueError,
        AttributeError,
    ) as problem:
        raise UsageError(
            f"{run_dir} is not the folder of a chaos run, or its manifest.json cannot be read "
            f"({problem}). To list your runs, use `quorumeter runs`."
        ) from problem
    run = ChaosRun(
        manifest=manifest,
        rounds=[
            *read_records(run_dir / ROUNDS_FILE, Round, partial(migrate_round, manifest=values))
        ],
        parts=[_reworded(part) for part in read_records(run_dir / PARTS_FILE, Part)],
    )
    return replace(run, truncated=find_truncated(run_dir, values, partial(_lacking_records, run)))


def _lacking_records(run: ChaosRun) -> Iterator[str]:
    """A complete run has the planned faults at each k, and each of its clusters has a fault."""
    plan = run.manifest.plan
    faults = Counter(round_.k for round_ in run.rounds)
    with_faults = {round_.part for round_ in run.rounds}
    checked = {part.part for part in run.parts}
    if checked - with_faults or any(faults[k] < plan.kills for k in plan.quorums):
        yield ROUNDS_FILE
    if with_faults - checked or {*plan.quorums} - {part.k for part in run.parts}:
        yield PARTS_FILE


def _reworded(part: Part) -> Part:
    """Describe a cluster's violations from their operations, instead of by the stored sentences."""
    witness = msgspec.convert(part.witness, list[Operation])
    reason = part.reason
    if len(witness) == 1:
        reason = unwritten(witness[0])
    elif witness and part.model == "session":
        first, *between, last = witness
        reason = (impossible(witness) if between else behind(last, first)).sentence
    elif rechecked := check_register(witness).witness:
        reason = rechecked.sentence
    drawn = part.contradiction
    if drawn is not None:
        # The chart shows the same violation, or else a lost write and its read. A single
        # operation may be a final read, which differs because `part.witness` loses that mark.
        is_same = drawn.witness == witness or len(drawn.witness) == 1
        text = reason if is_same else lost_write(*drawn.witness).sentence
        drawn = replace(drawn, sentence=text)
    return replace(part, reason=reason, contradiction=drawn)


def append(path: Path, record: Round | Part) -> None:
    with path.open("a+b") as file:
        # Readers skip a truncated line only while it is the last one.
        file.seek(max(file.tell() - 1, 0))
        if file.read() not in {b"", b"\n"}:
            file.seek(0)
            *_, last = file
            try:
                msgspec.json.decode(last)
            except msgspec.MsgspecError, ValueError:
                file.truncate(file.tell() - len(last))
            else:
                file.write(b"\n")
        file.write(msgspec.json.encode(record) + b"\n")


# --------------------------------------------------------------------------------------------------
# The results of a chaos run, as records: ``summary.json``.

SCHEMA = 1

# After these faults the old leader keeps acknowledging at k=0, until clients find the new one.
SPLIT_BRAIN_FAULTS = ("isolate", "long-isolate")


class Outage(msgspec.Struct, frozen=True, kw_only=True):
    """The write downtime after one type of fault.

    Attributes:
        median_ms, longest_ms: the write downtime.
        cycle_s: the time until all nodes followed the new leader.
        blocked: the faults after which writes did not resume until the run restored the failed
            nodes. If there are any, the times show only how soon it did that.
    """

    faults: int
    median_ms: float
    longest_ms: float
    cycle_s: float
    blocked: int = 0


class QuorumOutcome(msgspec.Struct, frozen=True, kw_only=True):
    """The outcome at one k.

    Attributes:
        why: the reasons for the verdict.
        faults, idle: failovers with writes in flight, and without.
        losing: failovers with data loss.
        losing_share_at_most: the 95% upper bound on their probability, for the worst type of fault.
            It is None without a failover, or if writes were lost in an unknown fault.
        acknowledged, lost: the acknowledged writes that were checked, and those that were missing.
        writes_per_s: acknowledged writes per second.
        lost_in_a_fault: the lost writes in each failover that lost any.
        outages: the write downtime, by type of fault.
        survived, vanished, unknown: writes without a response that were applied, were not applied,
            or could not be checked.
        model, history: the consistency model of reads, and the verdict on it.
        reads: the number of reads.
        stale: the reads that missed a newer write.
        followers_may_fail: the number of followers that can fail without blocking writes.
        further_losses, losses_without_force: the number of followers that can fail together with
            the leader without data loss, and without a forced promotion.
        lost_by_fault: like ``lost_in_a_fault``, by type of fault.
        refused, forced: forced promotions: after all faults, and after those counted in ``faults``.
        forecast: the predicted number of lost writes per zone failure.
        lost_late: lost writes that the old leader acknowledged after another node had been
            promoted.
        by_fault: the counts for each type of fault that causes a failover or lost data.
        rotation: the sequence of fault types that the run repeats.
    """

    k: int
    verdict: str
    why: list[str]
    faults: int
    idle: int
    losing: int
    losing_share_at_most: float | None
    acknowledged: int
    writes_per_s: float
    lost: int
    lost_in_a_fault: list[int]
    outages: dict[str, Outage]
    survived: int
    vanished: int
    unknown: int
    model: str
    history: str
    reads: int
    stale: int | None
    followers_may_fail: int
    further_losses: int
    losses_without_force: int
    lost_by_fault: dict[str, list[int]] = {}
    refused: int = 0
    forced: int = 0
    forecast: float | None = None
    lost_late: int = 0
    by_fault: dict[str, FaultCounts] = {}
    rotation: tuple[str, ...] = ()

    @property
    def loss_bound(self) -> LossBound | None:
        """The bound for the worst type of fault, computed from the counts."""
        return loss_bound(self.by_fault, self.unattributed)

    @property
    def most_losing_fault(self) -> str | None:
        """The type of fault that lost data most often, relative to its number; None if none did."""
        shares = {
            fault: counts.losing / counts.faults
            for fault, counts in self.by_fault.items()
            if counts.losing
        }
        return max(shares, key=lambda fault: shares[fault], default=None)

    @property
    def unattributed(self) -> int:
        """How many lost writes only the final check found, so that their fault is unknown."""
        return self.lost - sum(self.lost_in_a_fault)

    @property
    def counted_share(self) -> float:
        """The fraction of the completed faults that counted; see `Round.could_lose_write`."""
        counted = max(self.faults, sum(outage.faults for outage in self.outages.values()))
        return counted / (counted + self.idle) if self.idle else 1.0

    @property
    def has_too_few_faults(self) -> bool:
        """Whether the risk of loss is unknown, because too few faults counted."""
        is_open = self.verdict == "unknown" or not (self.faults or self.lost)
        return is_open and self.counted_share < MIN_COUNTED_FRACTION

    @property
    def is_blocked(self) -> bool:
        return any(outage.blocked for outage in self.outages.values())

    def is_split_brain(self, fault: str) -> bool:
        """Whether the old leader kept acknowledging writes, so that clients saw no downtime."""
        return self.k == 0 and fault in SPLIT_BRAIN_FAULTS

    def outage_in_words(self, fault: str) -> str:
        """Return the median write downtime for a table cell: "0.52 s", or "until repaired"."""
        if fault not in self.outages:
            return ABSENT
        if self.is_split_brain(fault):
            return "split brain"
        if self.outages[fault].blocked:
            return "until repaired"
        return f"{fixed(self.outages[fault].median_ms / MS_PER_S, 2)} s"


class ChaosSummary(msgspec.Struct, frozen=True, kw_only=True):
    """The results of a run; written as ``summary.json``.

    Attributes:
        run, sentence, verdict, status, engine, ack, followers, seed: as in a sweep's
            ``summary.json``.
        version: the engine's version.
        rule: the value of ``--rule``.
        is_aimed: the value of ``--after-ack``.
        delay_ms: the range of the link delays.
        most_taken, follower_failures: the largest number of followers that failed together with the
            leader, and the value of ``--follower-failures``.
        is_loss_expected: whether the verdict is ``violated`` only because of data loss at a k that
            gives no guarantee against these faults, while at least one other k is ``valid``.
        settings: the values of ``--set``.
        zones: the zone of each node, if zones were named.
        outcomes: one per k.
        command: the command line.
        advice: what to do if too few faults counted.
        next_command: the command for that.
        truncated: the files that have lost records, which makes the run inconclusive.
    """

    schema: int = SCHEMA
    run: str
    sentence: str
    verdict: str
    status: str
    engine: str
    version: str
    ack: str
    rule: str
    is_aimed: bool = False
    followers: int
    delay_ms: tuple[float, float]
    seed: int
    most_taken: int = 0
    follower_failures: int = 0
    is_loss_expected: bool = False
    settings: tuple[str, ...] = ()
    zones: dict[str, str] = {}
    cluster: ClusterSpec
    outcomes: list[QuorumOutcome] = msgspec.field(name="goods")
    command: list[str] = []
    advice: str = ""
    next_command: str | None = None
    truncated: list[str] | msgspec.UnsetType = msgspec.UNSET


# --------------------------------------------------------------------------------------------------
# The results of a chaos run, computed for each write quorum.

# The result is unknown unless this fraction of the faults occurs while writes are in flight.
MIN_COUNTED_FRACTION = 0.5


def summarise(run: ChaosRun) -> ChaosSummary:
    manifest, plan = run.manifest, run.manifest.plan
    engine = plan.engine
    outcomes = []
    for k in plan.quorums:
        rounds = [round_ for round_ in run.rounds if round_.k == k]
        parts = [part for part in run.parts if part.k == k]
        if parts or (run.truncated and any(round_.lost for round_ in rounds)):
            exposed_ms = manifest.forecast_ms.get(k)
            outcomes.append(_outcome_at(k, plan, rounds, parts, exposed_ms, run.truncated))
    verdict = _worst(outcome.verdict for outcome in outcomes)
    if len(outcomes) < len(plan.quorums) and verdict == "valid":
        verdict = "unknown"
    suggestion = Suggestion()
    if not run.truncated and any(outcome.has_too_few_faults for outcome in outcomes):
        suggestion = suggest(plan, manifest.command)
    return ChaosSummary(
        run=manifest.run,
        sentence=f"{headline(outcomes, plan)} {exposure(outcomes, plan)}".strip(),
        verdict=verdict,
        status=manifest.status,
        engine=plan.cluster.engine,
        version=manifest.engine_version or engine.name,
        ack=plan.cluster.ack,
        rule=plan.rule,
        is_aimed=plan.is_aimed,
        followers=plan.cluster.followers,
        delay_ms=plan.delay_ms,
        seed=plan.seed,
        most_taken=plan.most_taken,
        follower_failures=plan.further,
        is_loss_expected=_is_loss_expected(outcomes, plan)
        and all(part.replicas != "mismatch" for part in run.parts),
        settings=plan.cluster.assignments,
        zones=zones_of_nodes(plan.cluster.link_per_follower),
        cluster=plan.cluster,
        outcomes=outcomes,
        command=manifest.command,
        advice=suggestion.advice,
        next_command=suggestion.command,
        truncated=run.truncated or msgspec.UNSET,
    )


def _is_loss_expected(outcomes: Sequence[QuorumOutcome], plan: ChaosPlan) -> bool:
    """Whether data was lost only where k does not protect it, while the other k were valid."""
    failed = [outcome for outcome in outcomes if outcome.verdict != "valid"]
    return 0 < len(failed) < len(outcomes) and all(
        outcome.lost and not plan.keeps_writes(outcome.k) for outcome in failed
    )


def _worst(verdicts: Iterable[str]) -> str:
    distinct = set(verdicts)
    return next((bad for bad in ("violated", "unknown") if bad in distinct), "valid")


def _outcome_at(
    k: int,
    plan: ChaosPlan,
    rounds: Sequence[Round],
    parts: Sequence[Part],
    exposed_ms: float | None,
    truncated: Sequence[str],
) -> QuorumOutcome:
    # An interrupted fault can prove a loss, but cannot prove that there would have been none.
    rounds = [round_ for round_ in rounds if round_.lost or not round_.is_interrupted]
    counted = [round_ for round_ in rounds if round_.could_lose_write or round_.lost]
    failovers = [round_ for round_ in counted if round_.fault != SILENT_FOLLOWER or round_.lost]
    losing = [round_ for round_ in counted if round_.lost]
    unseen = sum(len(part.lost_unseen) for part in parts)
    why = violations(counted, parts)
    verdict = "violated" if why else "valid"
    doubts = [clause(truncated)] if truncated else _doubts(rounds, counted, parts)
    if doubts and not why:
        why, verdict = doubts, "unknown"
    stale = [part.stale for part in parts if part.stale is not None]
    writes_per_s = statistics.median(
        [round_.writes_per_s or round_.recent for round_ in rounds] or [0.0]
    )
    forecast = None
    if exposed_ms is not None:
        forecast = exposed_ms / MS_PER_S * writes_per_s * WATCHED_SHARE
    by_fault = {
        fault: _fault_counts(rounds, counted, fault)
        for fault in _fault_types(rounds)
        if fault != SILENT_FOLLOWER or fault in _fault_types(losing)
    }
    bound = loss_bound(by_fault, unseen)
    return QuorumOutcome(
        k=k,
        verdict=verdict,
        why=why,
        faults=len(failovers),
        idle=len(rounds) - len(counted),
        losing=len(losing),
        losing_share_at_most=bound.most if bound else None,
        acknowledged=sum(part.acknowledged for part in parts),
        writes_per_s=writes_per_s,
        lost=unseen + sum(len(round_.lost) for round_ in losing),
        lost_in_a_fault=sorted(len(round_.lost) for round_ in losing),
        outages={
            fault: _outage(counted, fault)
            for fault in _fault_types([round_ for round_ in counted if not round_.is_interrupted])
        },
        survived=sum(round_.survived for round_ in rounds),
        vanished=sum(round_.vanished for round_ in rounds),
        unknown=sum(part.unknown for part in parts),
        model=parts[0].model if parts else "",
        history=_worst(part.verdict for part in parts),
        reads=sum(part.reads for part in parts),
        stale=sum(stale) if stale else None,
        followers_may_fail=guarantees(plan.layout, k).failures_without_blocking,
        further_losses=further_failures(plan.cluster.followers, k),
        losses_without_force=plan.engine.failures_without_force(plan.cluster.followers, k),
        lost_by_fault={
            fault: sorted(len(round_.lost) for round_ in losing if round_.fault == fault)
            for fault in _fault_types(losing)
        },
        lost_late=sum(round_.lost_late for round_ in rounds),
        refused=sum(round_.is_refused for round_ in rounds),
        forced=sum(round_.is_refused for round_ in failovers),
        forecast=forecast,
        by_fault=by_fault,
        rotation=plan.rotation,
    )


def _fault_counts(rounds: Sequence[Round], counted: Sequence[Round], fault: str) -> FaultCounts:
    losses = [bool(round_.lost) for round_ in counted if round_.fault == fault]
    injected = sum(round_.fault == fault for round_ in rounds)
    return FaultCounts(faults=len(losses), idle=injected - len(losses), losing=sum(losses))


def violations(rounds: Sequence[Round], parts: Sequence[Part]) -> list[str]:
    """Return a clause for each kind of violation in the clusters of one k."""
    clauses = []
    if losing := sum(bool(fault.lost) for fault in rounds):
        clauses.append(f"{losing:,} of {count(len(rounds), 'fault')} caused data loss")
    if unseen := sum(len(part.lost_unseen) for part in parts):
        clauses.append(
            f"the final check found {count(unseen, 'lost write')} that could not be attributed "
            "to a fault"
        )
    # Only the first violation: the report's table has those of all clusters.
    clauses += [part.reason for part in parts if part.verdict == "violated"][:1]
    if any(part.replicas == "mismatch" for part in parts):
        clauses.append("the replicas held different data at the end")
    return clauses


def _doubts(rounds: Sequence[Round], counted: Sequence[Round], parts: Sequence[Part]) -> list[str]:
    clauses = []
    if not rounds:
        clauses.append("no fault was completed")
    elif len(counted) < MIN_COUNTED_FRACTION * len(rounds):
        is_aimed = any(fault.aim_ms is not None for fault in rounds)
        how_many = f"only {len(counted):,}" if counted else "0"
        clauses.append(
            f"{how_many} of {count(len(rounds), 'fault')} occurred "
            f"{counting_condition(is_aimed=is_aimed)}"
        )
    elif _fault_types(counted) == [SILENT_FOLLOWER] != _fault_types(rounds):
        clauses.append("no fault that caused a failover was counted")
    if any(part.verdict == "unknown" for part in parts):
        clauses.append("the history of client operations could not be checked")
    if any(part.replicas == "error" for part in parts):
        clauses.append("the replicas could not be compared at the end")
    return clauses


def _fault_types(rounds: Sequence[Round]) -> list[str]:
    return list(dict.fromkeys(round_.fault for round_ in rounds))


def _outage(rounds: Sequence[Round], fault: str) -> Outage:
    of_type = [round_ for round_ in rounds if round_.fault == fault]
    timed = [round_ for round_ in of_type if not round_.is_interrupted]
    outages_ms = [round_.outage_ms for round_ in timed]
    return Outage(
        faults=len(of_type),
        median_ms=round(statistics.median(outages_ms), 1),
        longest_ms=round(max(outages_ms), 1),
        cycle_s=round(
            statistics.median((round_.whole_ns - round_.began_ns) / 1e9 for round_ in timed), 2
        ),
        blocked=sum(bool(round_.is_blocked) for round_ in timed),
    )


# --------------------------------------------------------------------------------------------------
# The results of a chaos run, in sentences.

# Templates for `in_own_words`.
FAULT_NAMES = {
    "crash": "crash",
    "isolate": "network partition",
    "pause": "process pause",
    "wipe": "disk loss",
    "full-disk": "full disk",
    "zone": "zone failure",
    "crash-server": "server crash",
    "long-isolate": "long network partition",
    "silent-follower": "unresponsive {follower}",
}


def in_own_words(template: str, engine: Engine) -> str:
    """Fill in the engine's words for {leader}, {follower} and {followers}."""
    follower = engine.follower_noun
    return template.format(leader=engine.leader_noun, follower=follower, followers=plural(follower))


def fault_name(fault: str, engine: Engine) -> str:
    """Return "network partition" for "isolate"."""
    return in_own_words(FAULT_NAMES[fault], engine) if fault in FAULT_NAMES else fault


def counting_condition(*, is_aimed: bool) -> str:
    """Return when a fault has to occur in order to be counted; see `Round.could_lose_write`."""
    if is_aimed:
        return f"within {exact(MOST_AIM_MS)} ms of an acknowledgment"
    return "while writes were in flight"


def headline(outcomes: Sequence[QuorumOutcome], plan: ChaosPlan) -> str:
    """Return a sentence for each finding with the k that have it. Violations come first."""
    findings: dict[str, list[int]] = {}
    for outcome in sorted(outcomes, key=lambda outcome: outcome.verdict != "violated"):
        findings.setdefault(_finding(outcome, plan), []).append(outcome.k)
    sentences = (f"{text} {_replication(ks, plan.engine)}." for text, ks in findings.items())
    return " ".join(sentences) or "No fault was completed."


def _finding(outcome: QuorumOutcome, plan: ChaosPlan) -> str:
    if outcome.lost:
        is_expected = not plan.keeps_writes(outcome.k)
        return "Failovers lost data, as expected," if is_expected else "Failovers lost data"
    if outcome.verdict == "violated":
        return "A consistency check failed"
    if outcome.verdict == "unknown":
        return "The result is unknown"
    if outcome.faults:
        return "No data was lost"
    downtime = outcome.outage_in_words(SILENT_FOLLOWER)
    return f"Writes stopped {downtime}" if outcome.is_blocked else f"Writes stopped for {downtime}"


def _replication(quorums: Sequence[int], engine: Engine) -> str:
    """Return "when waiting for 1 or 2 standbys (k=1-2)"."""
    modes = []
    if 0 in quorums:
        modes.append("with asynchronous replication")
    if waiting := sorted({*quorums} - {0}):
        followers = [*map(str, waiting[:-1]), count(waiting[-1], engine.follower_noun)]
        modes.append(f"when waiting for {series(followers, 'or')}")
    return f"{series(modes)} (k={format_quorums(quorums)})"


def exposure(outcomes: Sequence[QuorumOutcome], plan: ChaosPlan) -> str:
    """Return a warning on the k that lost nothing only by luck; empty if there are none."""
    lucky = format_quorums(
        outcome.k
        for outcome in outcomes
        if outcome.faults and not outcome.lost and not plan.keeps_writes(outcome.k)
    )
    if not lucky:
        return ""
    return (
        f"Data loss is still possible at k={lucky}, because these faults can take down every "
        "copy of a write."
    )


def failovers_with_loss(outcome: QuorumOutcome) -> str:
    """Return "0 of 20". Writes that were lost in an unknown fault never pass for no loss."""
    if not outcome.faults or (outcome.unattributed and not outcome.losing):
        return "unknown"
    is_lower_bound = outcome.unattributed and outcome.losing < outcome.faults
    return f"{'at least ' if is_lower_bound else ''}{outcome.losing:,} of {outcome.faults:,}"


def losses_in_words(outcome: QuorumOutcome, engine: Engine) -> str:
    """Return "0 of 20 (at most 14%)", or "2 of 57 (at most 28% per zone failure)" for a mixture."""
    bound = outcome.loss_bound
    if bound is None or outcome.losing == outcome.faults:
        return failovers_with_loss(outcome)
    worst = f" per {fault_name(bound.fault, engine)}" if len(outcome.by_fault) > 1 else ""
    return f"{failovers_with_loss(outcome)} (at most {share(bound.most)}{worst})"


def downtimes_in_words(outcome: QuorumOutcome, engine: Engine) -> str:
    """Return all downtimes for one table cell: "crash: 0.28 s; network partition: 3.11 s"."""
    downtimes = (
        f"{fault_name(fault, engine)}: {outcome.outage_in_words(fault)}"
        for fault in outcome.outages
    )
    return "; ".join(downtimes) or ABSENT


def further_failures(followers: int, k: int) -> int:
    """How many followers can fail together with the leader without data loss; 0 at k=0, too."""
    return max(guarantees(Layout([""] * followers), k).failures_without_loss - 1, 0)
