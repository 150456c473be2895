"""Parses the user's requirements, and decides whether a write quorum meets them; pure."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from orchestration.analysis.guarantees import Layout, guarantees
from orchestration.analysis.stats import CONFIDENCE
from orchestration.analysis.wait import MS_PER_S
from orchestration.commands.advise.existing import ExistingCluster, loss_evidence, lost_writes
from orchestration.commands.advise.summary import (
    MET,
    MISSED,
    UNKNOWN,
    Conditions,
    Option,
    Sustained,
)
from orchestration.commands.chaos.results import QuorumOutcome, further_failures
from orchestration.commands.saturate.results import rate_in_words
from orchestration.config.requirements import Requirement, parse_requirements
from orchestration.config.thresholds import TIME, QuantityUnits
from orchestration.findings.wording import CHECK_WAIT, WAIT_DOUBTS
from orchestration.report.markup import code, literal
from orchestration.runs.engines import recorded_engine
from orchestration.text import count, estimated, exact, fixed, latency_decimals, ms

if TYPE_CHECKING:
    from collections.abc import Mapping

    from orchestration.commands.advise.next_command import NextRuns
    from orchestration.engines.engine import Engine
    from orchestration.findings.waiting import Doubt


LOSS_EVENTS: Final = "loss_events/yr"
OUTAGE: Final = "outage"
FURTHER_LOSSES: Final = "further_losses"
RATE: Final = "rate"
EXAMPLE: Final = f"p99<80ms and {LOSS_EVENTS}<0.1"

_QUANTITY_UNITS: Final[Mapping[str, QuantityUnits]] = {
    **dict.fromkeys(("mean", "p50", "p95", "p99", OUTAGE), QuantityUnits("ms", TIME.factors)),
    RATE: QuantityUnits("/s", {"/s": 1.0}),
    **dict.fromkeys((LOSS_EVENTS, FURTHER_LOSSES), QuantityUnits("", {"": 1.0})),
}


def parse(text: str, name: str) -> tuple[Requirement, ...]:
    return tuple(parse_requirements(text, name, _QUANTITY_UNITS, EXAMPLE))


# A k is recommended if at most this fraction of failovers lose data, with 95% confidence. Nine
# failovers without data loss show that; a run has 10 by default.
MAX_LOSS_PROBABILITY: Final = 0.3
RUN_DRILL = "run `quorumeter drill` with this k"
LOST_IN_DRILL = "a drill lost acknowledged writes"
K0_RISK = "any failover can lose data, depending on replication lag"
AT_K0 = f"at k=0 {K0_RISK}"
BELOW_MAJORITY = (
    "less than a majority, which is the engine's default; an election can roll such writes back"
)


class Circumstances(NamedTuple):
    """What the runs of an engine show about all of its write quorums.

    Attributes:
        why_test: why a k without a failover test cannot be recommended; empty if it can.
    """

    zones: Mapping[str, str]
    rate_unit: str
    doubt: Doubt | None
    cluster: ExistingCluster | None
    is_searched: bool
    why_test: str
    next_runs: NextRuns


def check_requirements(option: Option, conditions: Conditions, known: Circumstances) -> Option:
    """Return the option with an answer to each requirement, and the reasons.

    If the engine has a saturate run, the user's own write rate is also a requirement.
    """
    answers = [
        _check_requirement(requirement, option, conditions, known)
        for requirement in conditions.requirements
    ]
    if not conditions.requirements:
        answers = [_check_data_loss(option, known)]
    if (rate := conditions.writes_per_s) and known.is_searched:
        text = f"your {exact(rate)} {known.rate_unit}"
        answers.append(_check_rate(Requirement(RATE, ">=", rate, text), option, known))
    engine = recorded_engine(option.engine)
    if engine.needs_majority and option.k < _majority(option.followers):
        answers.append((MISSED, BELOW_MAJORITY))
    if known.doubt and option.k:
        answers.append((UNKNOWN, f"{WAIT_DOUBTS[known.doubt]}; {CHECK_WAIT}"))
    if option.estimated and option.estimated.hangs:
        answers.append((MISSED, "commits would block, because too few acknowledgments arrive"))
    if all(answer == MET for answer, _ in answers):
        # A recommendation needs both: what k costs, and what it protects.
        evidence = (
            (option.latency or option.estimated, known.next_runs.for_latency(None)),
            (option.is_tested, known.why_test),
        )
        answers += [(UNKNOWN, why) for is_known, why in evidence if why and not is_known]
    return replace(
        option,
        answers=[answer for answer, _ in answers],
        why=[why for answer, why in answers if answer != MET],
    )


def leaving_zone(engine: Engine, zones: Mapping[str, str], ack: str) -> int:
    """Return the least k at which a follower outside the leader's zone acknowledges each write.

    Return 0 if there is none, if the engine has no such k, or if it can name such a follower.

    Args:
        zones: of each node, by its name.
    """
    others = [zone for name, zone in zones.items() if name != "leader"]
    layout = Layout(others, zones.get("leader", ""))
    failures = ((k, guarantees(layout, k).leader_zone) for k in range(1, len(others) + 1))
    k = next((k for k, failure in failures if failure and failure.keeps_writes), 0)
    return k if k in engine.quorums(len(others), [ack]) and not engine.takes_names else 0


def _check_data_loss(option: Option, known: Circumstances) -> tuple[str, str]:
    """Check the default requirement: the failure of the leader must not lose acknowledged writes.

    The same goes for its zone, even if the test lost nothing, because other followers may lag.
    """
    k, outcome, zones = option.k, option.outcome, known.zones
    if lost_writes(option.drills):
        return MISSED, LOST_IN_DRILL
    if known.why_test and not (loss_evidence(option.drills) or (outcome and outcome.faults)):
        return UNKNOWN, known.why_test
    if 0 < k < leaving_zone(configured_engine(option.engine, known.cluster), zones, option.ack):
        return MISSED, (
            f"all copies of a write can be in zone {literal(zones['leader'])}, so a failure of "
            "that zone can lose it"
        )
    if outcome and (outcome.losing or outcome.lost):
        return MISSED, "acknowledged writes were lost"
    if k == 0:
        return (
            UNKNOWN,
            f"no write was lost in testing, but {AT_K0}" if option.is_tested else K0_RISK,
        )
    return _check_chaos(option, outcome, known) if outcome and outcome.faults else (MET, "")


def _check_chaos(option: Option, outcome: QuorumOutcome, known: Circumstances) -> tuple[str, str]:
    """Check a chaos run without data loss. Unless a drill agrees, it needs enough failovers."""
    if outcome.has_too_few_faults:
        return UNKNOWN, known.next_runs.for_failovers(option.k)
    verdict, why = (
        ("valid", []) if has_only_stale_reads(outcome) else (outcome.verdict, outcome.why)
    )
    answer = {"valid": MET, "violated": MISSED}.get(verdict, UNKNOWN)
    if (
        answer == MET
        and not loss_evidence(option.drills)
        and (missing := _faults_needed(MAX_LOSS_PROBABILITY, 1.0) - outcome.faults) > 0
    ):
        return UNKNOWN, (
            f"no write was lost, but the test had only {count(outcome.faults, 'failover')}; add "
            f"more with {resume_command(option.folder, _kills_for(missing, outcome))}"
        )
    return answer, "; ".join(why)


def has_only_stale_reads(outcome: QuorumOutcome) -> bool:
    """Whether stale reads are the only violation, where linearizability is not guaranteed."""
    return (
        outcome.history == "violated" and outcome.model != "linearizable" and len(outcome.why) == 1
    )


def _check_requirement(
    requirement: Requirement, option: Option, conditions: Conditions, known: Circumstances
) -> tuple[str, str]:
    """Whether a requirement is met, and why not; unknown if the limit is within the interval."""
    if requirement.quantity == RATE:
        return _check_rate(requirement, option, known)
    if decided := _check_without_chaos(requirement, option, known):
        return decided[0], f"{requirement.text}: {decided[1]}"
    latency, outcome, events = option.latency, option.outcome, option.loss_events
    unit = _QUANTITY_UNITS[requirement.quantity].unit
    if unit == "ms" and requirement.quantity != OUTAGE:
        estimate = (
            latency.response_ms.estimate(requirement.quantity) if latency is not None else None
        )
        if latency is None or estimate is None:
            why = known.next_runs.for_latency(latency, requirement.quantity)
            return UNKNOWN, f"{requirement.text}: {why}"
        hint = f"; {known.next_runs.for_narrower_interval(latency)}"
        if estimate.interval is None:
            return UNKNOWN, f"{requirement.text}: {ms(estimate.value)} in a single trial{hint}"
        low, high = estimate.interval
    elif outcome is None or events is None:
        return UNKNOWN, f"{requirement.text}: {known.next_runs.for_failovers(option.k)}"
    else:
        low, high = _failover_bounds(requirement, outcome, events)
        hint = _hint(requirement, outcome, conditions.failures_per_year, option.folder)
        if outcome.has_too_few_faults:
            hint = f"; {known.next_runs.for_failovers(option.k)}"
    answer = _answer(requirement, low, high)
    decimals = latency_decimals([low, high] if math.isfinite(high) else [])
    ends = (fixed(end, decimals) if unit else estimated(end) for end in (low, high))
    value = " to ".join(dict.fromkeys(ends))
    why = f"{requirement.text}: the result is {value} {unit}".rstrip()
    if requirement.quantity == OUTAGE and math.isinf(high):
        why = f"{requirement.text}: writes did not resume without an operator"
    return answer, why + hint * (answer == UNKNOWN)


def _check_without_chaos(
    requirement: Requirement, option: Option, known: Circumstances
) -> tuple[str, str] | None:
    """Return the answer to a requirement on failovers, unless a chaos run is to decide it."""
    if requirement.quantity in {LOSS_EVENTS, FURTHER_LOSSES} and lost_writes(option.drills):
        return MISSED, LOST_IN_DRILL
    if requirement.quantity == FURTHER_LOSSES and not option.outcome:
        further = further_failures(option.followers, option.k)
        return _answer(requirement, further, further), f"the guarantee is {further}"
    if requirement.quantity != OUTAGE or not known.cluster:
        return None
    if drills := [drill for drill in option.drills if drill.downtimes_s]:
        longest_s = round(max(drill.longest_downtime_s for drill in drills), 3)
        most_s = max(drill.downtime_at_most_s or math.inf for drill in drills)
        return (
            _answer(requirement, MS_PER_S * longest_s, MS_PER_S * most_s),
            f"the downtime in a drill was {'at least ' * (most_s > longest_s)}{longest_s:.1f} s",
        )
    return UNKNOWN, f"not measured on your cluster; {RUN_DRILL}"


def _check_rate(requirement: Requirement, option: Option, known: Circumstances) -> tuple[str, str]:
    sustained = option.sustained
    if sustained is None:
        answer, why = UNKNOWN, "not measured"
    elif span := _rate_bounds(sustained):
        answer, why = _answer(requirement, *span), _describe_rate(sustained)
    else:
        answer, why = UNKNOWN, f"not known, because {sustained.why}"
    if answer == UNKNOWN and (hint := known.next_runs.for_rate(option.k, requirement.limit)):
        why += f"; {hint}"
    return answer, f"{requirement.text}: {why}"


def _answer(requirement: Requirement, low: float, high: float) -> str:
    is_met = {requirement.is_met_by(low), requirement.is_met_by(high)}
    return UNKNOWN if len(is_met) > 1 else MET if True in is_met else MISSED


def _rate_bounds(sustained: Sustained) -> tuple[float, float] | None:
    """Return the bounds of the maximum throughput; None if unknown."""
    if sustained.found == "unknown":
        return None
    highest = math.inf
    if sustained.found != "at-least" and sustained.next_rate:
        # The next rate itself missed the SLO.
        highest = math.nextafter(sustained.next_rate, 0.0)
    return sustained.rate or 0.0, highest


def _describe_rate(sustained: Sustained) -> str:
    if sustained.found == "none":
        missed = rate_in_words(sustained.next_rate)
        return f"the SLO {sustained.objective} was missed even at {missed}/s"
    least = "at least " if sustained.found == "at-least" else ""
    rate = rate_in_words(sustained.rate)
    return f"the maximum throughput with {sustained.objective} is {least}{rate}/s; {sustained.why}"


def _failover_bounds(
    requirement: Requirement, outcome: QuorumOutcome, events: tuple[float, float]
) -> tuple[float, float]:
    if requirement.quantity == LOSS_EVENTS:
        return events
    if requirement.quantity == FURTHER_LOSSES:
        return outcome.further_losses, outcome.further_losses
    downtimes_ms = (
        math.inf if outage.blocked else outage.median_ms for outage in outcome.outages.values()
    )
    worst = max(downtimes_ms, default=math.inf)
    return worst, worst


def _hint(
    requirement: Requirement, outcome: QuorumOutcome, failures_per_year: float, folder: str
) -> str:
    """Return a clause on which run would decide the requirement, if any can."""
    if requirement.quantity != LOSS_EVENTS:
        return ""
    if not outcome.k:
        return f"; {AT_K0}"
    more = _faults_needed(requirement.limit, failures_per_year) - outcome.faults
    if more <= 0 or outcome.losing:
        return ""
    return (
        f"; {count(more, 'more failover')} without data loss would meet it, so run "
        f"{resume_command(folder, _kills_for(more, outcome))}"
    )


def resume_command(folder: str, failovers: int) -> str:
    """Return the command that extends a chaos run; the folder is quoted already."""
    return code(f"quorumeter chaos --resume {folder} --kills {failovers}")


def _kills_for(failovers: int, outcome: QuorumOutcome) -> int:
    """Return how many faults give so many that count, with a margin of two standard deviations."""
    share = outcome.counted_share
    return math.ceil((failovers + 2 * math.sqrt(failovers * (1 - share))) / share)


def _faults_needed(limit: float, failures_per_year: float) -> int:
    """Return how many failovers without data loss bound the yearly loss events at ``limit``."""
    share = limit / failures_per_year if failures_per_year else 1.0
    return math.ceil(math.log(1 - CONFIDENCE) / math.log(1 - share)) if 0 < share < 1 else 0


def configured_engine(name: str, cluster: ExistingCluster | None) -> Engine:
    """Return the engine whose settings apply: that of the cluster's manager, if there is one."""
    manager = recorded_engine(cluster.manager if cluster and cluster.manager else name)
    return manager if manager.agent_of == name else recorded_engine(name)


def recommended_ack(engine: Engine, measured: str, k: int, followers: int) -> str:
    """Return the ack of the runs, or the engine's own default if that is stronger."""
    if engine.needs_majority:
        return "majority" if k <= _majority(followers) else "fsync"
    weakest_first: list[str] = [*engine.acks]
    enough = weakest_first[weakest_first.index(engine.default_ack or weakest_first[0]) :]
    return measured if measured in enough else enough[0]


def _majority(followers: int) -> int:
    """Return the k at which the leader and k followers are a majority."""
    return (followers + 1) // 2
