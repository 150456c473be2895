"""The results of a run with faults: its records, ``summary.json``, and its sentences.

docs/reports.md explains each field of the files.
"""

from __future__ import annotations

import statistics
from pathlib import Path  # noqa: TC003 - msgspec reads the annotations
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace

from orchestration.analysis.links import zones_of_nodes
from orchestration.analysis.stats import greatest_share
from orchestration.engines.faults import SILENT_FOLLOWER
from orchestration.engines.registry import OWN_RULE, find
from orchestration.errors import UsageError
from orchestration.experiments.chaos.plan import ChaosPlan, further_losses
from orchestration.histories.operation import Operation
from orchestration.load.contract.clients import WATCHED_SHARE
from orchestration.runs.folder import RunStatus
from orchestration.spec.limits import format_quorums
from orchestration.text import ABSENT, count, fixed

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from orchestration.engines.registry import Engine


# --------------------------------------------------------------------------------------------------
# The records of a run with faults: a line for each lost leader, one for each cluster.

ROUNDS_FILE = "rounds.jsonl"
PARTS_FILE = "parts.jsonl"
HISTORIES = "histories"
# An aimed fault counts if it came within this time after the acknowledgment of a write.
MOST_AIM_MS = 5.0
# Writes are shown from 1 s before a fault to 5 s after it, in steps of 0.1 s. After a slow
# failover they are shown for 3 s from when another node led.
SHOWN_S = (-1.0, 5.0)
SHOWN_AFTER_S = 3.0
STEP_S = 0.1


class Round(msgspec.Struct, kw_only=True):
    """One lost leader, and what that did. Times are in ns on the clock of the history."""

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
    is_blocked: bool | None = None
    """Whether writes did not resume until the failed nodes were restored; None in older runs."""
    writes_per_s: float | None = None
    lost_late: int = 0
    """Of the lost writes, those that the old leader acknowledged when another one led already."""

    @property
    def counts(self) -> bool:
        """Whether the fault could cost a write: some were in flight, and some just acknowledged.

        An aimed fault has to come within `MOST_AIM_MS` after an acknowledgment.
        """
        if self.aim_ms is not None:
            return self.aim_ms <= MOST_AIM_MS
        return bool(self.in_flight and self.recent)


class Contradiction(msgspec.Struct, kw_only=True):
    """A lost write or another contradiction, in words and as operations.

    ``witness`` has the operations that contradict each other, ``operations`` also those near them.
    """

    sentence: str
    witness: list[Operation]
    operations: list[Operation]


class Part(msgspec.Struct, kw_only=True):
    """One cluster, from its start to its last check."""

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


class ChaosManifest(msgspec.Struct, kw_only=True):
    """The parts of ``manifest.json`` that the report uses."""

    run: str
    plan: ChaosPlan
    ack: str = ""
    engine_version: str = ""
    command: list[str] = []
    versions: dict[str, str] = {}
    machine: dict[str, Any] = {}
    started_at: str = ""
    finished_at: str | None = None
    status: RunStatus = "running"
    message: str = ""
    forecast_ms: dict[int, float] = {}
    label: str = ""


class ChaosRun(msgspec.Struct, kw_only=True):
    manifest: ChaosManifest
    rounds: list[Round]
    parts: list[Part]


def read(run_dir: Path) -> ChaosRun:
    try:
        manifest = msgspec.json.decode((run_dir / "manifest.json").read_bytes(), type=ChaosManifest)
    except (OSError, msgspec.MsgspecError) as problem:
        raise UsageError(f"{run_dir} holds no run of `quorumeter chaos`: {problem}.") from problem
    return ChaosRun(
        manifest=manifest,
        rounds=[_completed(one, manifest.plan) for one in _lines(run_dir / ROUNDS_FILE, Round)],
        parts=_lines(run_dir / PARTS_FILE, Part),
    )


def _completed(one: Round, plan: ChaosPlan) -> Round:
    """Return a round with what versions up to 0.2.0 did not record, as it follows from the plan.

    They counted no promotion at k=0 as forced, although each is. And they restored failed nodes at
    once, which ended a downtime that would have lasted.
    """
    if one.is_blocked is not None:
        return one
    is_short = plan.followers_left(one.fault) < one.k
    return replace(
        one,
        is_refused=one.is_refused or (one.k == 0 and plan.rule != OWN_RULE),
        is_blocked=is_short and find(plan.engine).fallback_s is None,
    )


def append(path: Path, record: Round | Part) -> None:
    with path.open("ab") as file:
        file.write(msgspec.json.encode(record) + b"\n")


def _lines(path: Path, kind: Any) -> list[Any]:
    """The records of a file; a last line that was cut off is left out."""
    try:
        lines = path.read_bytes().split(b"\n")[:-1]
    except OSError:
        return []
    return [msgspec.json.decode(line, type=kind) for line in lines]


# --------------------------------------------------------------------------------------------------
# The results of a run with faults, as records: ``summary.json``.

SCHEMA = 1


MS_PER_S = 1_000.0
# After these faults the old leader goes on acknowledging at k=0, until clients find the new one.
LEADS_ON = ("isolate", "long-isolate")


class Outage(msgspec.Struct, frozen=True, kw_only=True):
    """For how long no write was acknowledged after one kind of fault.

    ``blocked`` counts the faults after which writes did not resume until the run restored the
    failed nodes. If there are any, the times show only how soon it did that.
    """

    faults: int
    median_ms: float
    longest_ms: float
    cycle_s: float
    blocked: int = 0


class QuorumOutcome(msgspec.Struct, frozen=True, kw_only=True):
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

    def is_split_brain(self, fault: str) -> bool:
        """Whether the old leader kept acknowledging writes, so that clients saw no downtime."""
        return self.k == 0 and fault in LEADS_ON

    def outage_in_words(self, fault: str) -> str:
        """Return the median time without an acknowledged write: "0.52 s"."""
        if fault not in self.outages:
            return ABSENT
        if self.is_split_brain(fault):
            return "writes are lost"
        if self.outages[fault].blocked:
            return "needs an operator"
        return f"{fixed(self.outages[fault].median_ms / MS_PER_S, 2)} s"


class ChaosSummary(msgspec.Struct, frozen=True, kw_only=True):
    """The results of a run; written as ``summary.json``."""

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
    settings: tuple[str, ...] = ()
    zones: dict[str, str] = {}
    goods: list[QuorumOutcome]
    command: list[str] = []


# --------------------------------------------------------------------------------------------------
# The results of a run with faults, computed for each write quorum.

# The share of faults that have to hit writes; else the result is unknown.
LEAST_SHARE = 0.5


def summarise(run: ChaosRun) -> ChaosSummary:
    manifest, plan = run.manifest, run.manifest.plan
    engine = find(plan.engine)
    goods = []
    for k in plan.quorums:
        rounds = [one for one in run.rounds if one.k == k]
        parts = [one for one in run.parts if one.k == k]
        if parts:
            exposed_ms = manifest.forecast_ms.get(k)
            goods.append(_outcome_at(k, engine, plan.followers, rounds, parts, exposed_ms))
    verdict = _worst(one.verdict for one in goods)
    if len(goods) < len(plan.quorums) and verdict == "valid":
        verdict = "unknown"
    return ChaosSummary(
        run=manifest.run,
        sentence=sentence(goods, plan.lost_nodes),
        verdict=verdict,
        status=manifest.status,
        engine=plan.engine,
        version=manifest.engine_version or engine.name,
        ack=plan.ack,
        rule=plan.rule,
        is_aimed=plan.is_aimed,
        followers=plan.followers,
        delay_ms=plan.delay_ms,
        seed=plan.seed,
        most_taken=plan.most_taken,
        settings=plan.settings,
        zones=zones_of_nodes(plan.links or ()),
        goods=goods,
        command=manifest.command,
    )


def _worst(verdicts: Iterable[str]) -> str:
    found = set(verdicts)
    return next((bad for bad in ("violated", "unknown") if bad in found), "valid")


def _outcome_at(
    k: int,
    engine: Engine,
    followers: int,
    rounds: Sequence[Round],
    parts: Sequence[Part],
    exposed_ms: float | None,
) -> QuorumOutcome:
    counted = [one for one in rounds if one.counts or one.lost]
    failovers = [one for one in counted if one.fault != SILENT_FOLLOWER or one.lost]
    losing = [one for one in counted if one.lost]
    unseen = sum(len(part.lost_unseen) for part in parts)
    why = violations(counted, parts)
    verdict = "violated" if why else "valid"
    if not why and (doubts := _doubts(rounds, counted, parts)):
        why, verdict = doubts, "unknown"
    stale = [part.stale for part in parts if part.stale is not None]
    writes_per_s = statistics.median([one.writes_per_s or one.recent for one in rounds] or [0.0])
    return QuorumOutcome(
        k=k,
        verdict=verdict,
        why=why,
        faults=len(failovers),
        idle=len(rounds) - len(counted),
        losing=len(losing),
        losing_share_at_most=greatest_share(len(losing), len(failovers)) if failovers else None,
        acknowledged=sum(part.acknowledged for part in parts),
        writes_per_s=writes_per_s,
        lost=unseen + sum(len(one.lost) for one in losing),
        lost_in_a_fault=sorted(len(one.lost) for one in losing),
        outages={fault: _outage(counted, fault) for fault in _kinds(counted)},
        survived=sum(one.survived for one in rounds),
        vanished=sum(one.vanished for one in rounds),
        unknown=sum(part.unknown for part in parts),
        model=parts[0].model,
        history=_worst(part.verdict for part in parts),
        reads=sum(part.reads for part in parts),
        stale=sum(stale) if stale else None,
        followers_may_fail=engine.tolerated_failures(followers, k),
        further_losses=max(k - 1, 0),
        losses_without_force=further_losses(engine, followers, k),
        lost_by_fault={
            fault: sorted(len(one.lost) for one in losing if one.fault == fault)
            for fault in _kinds(losing)
        },
        lost_late=sum(one.lost_late for one in rounds),
        refused=sum(one.is_refused for one in rounds),
        forced=sum(one.is_refused for one in failovers),
        forecast=exposed_ms and exposed_ms / MS_PER_S * writes_per_s * WATCHED_SHARE,
    )


def violations(rounds: Sequence[Round], parts: Sequence[Part]) -> list[str]:
    """Return how clusters of one k broke their promise, as clauses."""
    found = []
    if losing := sum(bool(one.lost) for one in rounds):
        found.append(f"{losing} of {len(rounds)} faults cost acknowledged writes")
    if unseen := sum(len(part.lost_unseen) for part in parts):
        found.append(f"{unseen} acknowledged writes are gone at the end")
    # Only the first contradiction: the table of operations has those of all clusters.
    found += [part.reason for part in parts if part.verdict == "violated"][:1]
    if any(part.replicas == "mismatch" for part in parts):
        found.append("the replicas differ at the end")
    return found


def _doubts(rounds: Sequence[Round], counted: Sequence[Round], parts: Sequence[Part]) -> list[str]:
    found = []
    if not counted or len(counted) < LEAST_SHARE * len(rounds):
        is_aimed = any(one.aim_ms is not None for one in rounds)
        met = f"came within {MOST_AIM_MS:g} ms of an acknowledgment"
        what = met if is_aimed else "hit writes under way"
        found.append(f"only {len(counted)} of {len(rounds)} faults {what}")
    if any(part.verdict == "unknown" for part in parts):
        found.append("the history could not be judged")
    if any(part.replicas == "error" for part in parts):
        found.append("the replicas could not be compared at the end")
    return found


def _kinds(rounds: Sequence[Round]) -> list[str]:
    return list(dict.fromkeys(one.fault for one in rounds))


def _outage(rounds: Sequence[Round], fault: str) -> Outage:
    found = [one for one in rounds if one.fault == fault]
    outages = [one.outage_ms for one in found]
    return Outage(
        faults=len(found),
        median_ms=round(statistics.median(outages), 1),
        longest_ms=round(max(outages), 1),
        cycle_s=round(statistics.median((one.whole_ns - one.began_ns) / 1e9 for one in found), 2),
        blocked=sum(bool(one.is_blocked) for one in found),
    )


# --------------------------------------------------------------------------------------------------
# The results of a run with faults, in sentences.

TWO_DIGITS = 10
SCOPE = (
    "Leaders were lost one at a time, by faults of their process, its links or its disk. This "
    "does not cover power cuts, or several nodes that fail for one reason."
)


def sentence(goods: Sequence[QuorumOutcome], lost_nodes: str) -> str:
    """Return which k lost acknowledged writes with these nodes, and which did not."""
    losing = [one for one in goods if one.lost]
    safe = [one for one in goods if not one.lost and one.faults]
    clauses = []
    if losing:
        ks = ", ".join(
            f"k={one.k} (in {one.losing} of {one.faults} faults)"
            if one.losing
            else f"k={one.k} (they were missing at the end)"
            for one in losing
        )
        clauses.append(f"losing {lost_nodes} cost acknowledged writes at {ks}")
    if safe:
        numbers = {one.faults for one in safe}
        most = max(one.losing_share_at_most or 0.0 for one in safe)
        faults = "at least " if len(numbers) > 1 else ""
        faults += count(min(numbers), "fault") + (" each" if len(safe) > 1 else "")
        lead = "it cost none" if losing else f"losing {lost_nodes} cost no acknowledged write"
        clauses.append(
            f"{lead} at k={format_quorums(one.k for one in safe)} in {faults}, so that the true "
            f"share of such faults is at most {share(most)} (95% confidence)"
        )
    if not clauses and any(SILENT_FOLLOWER in one.outages for one in goods):
        downtimes = (f"{one.outage_in_words(SILENT_FOLLOWER)} at k={one.k}" for one in goods)
        return f"Write downtime with a silent follower: {', '.join(downtimes)}."
    if not clauses:
        return "No fault hit writes under way, so that nothing is known."
    text = "; ".join(clauses)
    return f"{text[0].upper()}{text[1:]}."


def verdict_in_words(summary: ChaosSummary) -> str:
    """Return the verdict, or a clause if writes were lost only with all nodes that had them."""
    losing = [one.k for one in summary.goods if one.verdict != "valid"]
    others = [one.k for one in summary.goods if one.k not in losing]
    if summary.verdict != "violated" or max(losing) > summary.most_taken or not others:
        return summary.verdict
    loses = "loses" if len(losing) == 1 else "lose"
    return (
        f"k={format_quorums(losing)} {loses} writes, as expected; k={format_quorums(others)} kept "
        "all"
    )


def share(value: float | None) -> str:
    """Return a share in two digits: 0.95%, 1.0% or 26%."""
    if value is None:
        return "unknown"
    percent = 100 * value
    return f"{percent:.{2 if percent < 1 else 1 if percent < TWO_DIGITS else 0}f}%"


def losses_in_words(one: QuorumOutcome) -> str:
    """Return how many faults cost a write: "0 of 20 (at most 14%)"."""
    if one.losing_share_at_most is None:
        return "not known"
    if one.losing == one.faults:
        return f"{one.losing} of {one.faults}"
    return f"{one.losing} of {one.faults} (at most {share(one.losing_share_at_most)})"


def forecast_in_words(one: QuorumOutcome) -> str:
    """Return how many writes a lost zone cost, and was expected to: "14.0 (13.1)"."""
    zones = one.outages.get("zone")
    found = sum(one.lost_by_fault.get("zone", ())) / zones.faults if zones else None
    return f"{fixed(found, 1)} ({fixed(one.forecast, 1)})"


def reads_in_words(one: QuorumOutcome) -> str:
    if one.model == "linearizable":
        texts = {"valid": "linearizable", "violated": "not linearizable", "unknown": "not judged"}
        return f"{texts[one.history]} ({one.reads:,})"
    return f"{one.stale or 0:,} of {one.reads:,} stale"
