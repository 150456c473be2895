"""Warnings before a run: statistics that it cannot measure, and limits that it cannot meet."""

import math
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from orchestration.analysis.stats import level_of, samples_for
from orchestration.analysis.wait import QuorumWait
from orchestration.config.custom_workload import ALL_REQUESTS
from orchestration.config.goal import requests_needed
from orchestration.config.limits import format_quorums
from orchestration.config.thresholds import Threshold, nouns_of, parse_thresholds
from orchestration.load.contract.plan import STORE_TIMEOUT_S
from orchestration.text import exact

if TYPE_CHECKING:
    from orchestration.config.scenario import Scenario

# Stands for all latencies: a mean needs the fewest samples, one per trial.
ANY_LATENCY: Final = Threshold("mean", "<", math.inf)


def foreseen(scenario: Scenario) -> list[str]:
    """Return warnings on what a planned run cannot determine, each with a remedy."""
    return [
        *_too_slow(scenario),
        *_too_short(scenario),
        *_unmeasured(scenario),
        *_unreadable(scenario),
    ]


def _unreadable(scenario: Scenario) -> Iterator[str]:
    has_single_member = any(not cluster.followers for cluster in scenario.clusters())
    if scenario.read_from == "followers" and has_single_member:
        yield (
            "The trials with 1 member will fail, because it has no follower to read from. Remove 1 "
            "from --size, or omit --read-from."
        )


def _unmeasured(scenario: Scenario) -> Iterator[str]:
    for threshold in parse_thresholds(scenario.thresholds, "--threshold"):
        if absent := set(threshold.quorums or ()) - set(scenario.quorums):
            yield (
                f"The threshold {threshold.text} cannot pass, because k={format_quorums(absent)} "
                "is not measured. Change the threshold or --k."
            )


def _too_short(scenario: Scenario) -> Iterator[str]:
    """Yield a warning for each statistic for which trials may have too few requests."""
    if scenario.rate_per_s is None or scenario.duration_s is None:
        return  # the number of requests is not known
    shares = scenario.shares
    thresholds = parse_thresholds(scenario.thresholds, "--threshold")
    named = {
        f"The threshold {threshold.text} may stay unknown": threshold for threshold in thresholds
    }
    for risk, threshold in {"The run may report no latency": ANY_LATENCY, **named}.items():
        if not threshold.is_response_time:
            continue
        operation = threshold.operation or scenario.headline
        needed = samples_for(threshold.quantity)
        requests = requests_needed(needed, shares.get(operation, 1.0), scenario.arrivals)
        # Trials pool their requests, but each starts its schedule again, and so needs a whole one.
        per_trial = max(requests / scenario.trials, 1)
        if (needed_s := per_trial / scenario.rate_per_s) > scenario.duration_s:
            noun = nouns_of(operation).plural if needed > 1 else nouns_of(operation).singular
            cause = (
                f"the {threshold.quantity} requires {needed:,} {noun} at each k"
                if per_trial > 1
                else "a trial can end before any request is due"
            )
            yield f"{risk}, because {cause}. Pass --duration {math.ceil(needed_s)}s or more."


def link_waits(scenario: Scenario) -> list[QuorumWait]:
    """Return how long the links alone delay a request at each k; nothing if that is unknown."""
    # The requests of a custom workload may not commit at all.
    if scenario.cluster.delay_ms is None or scenario.headline in {"read", ALL_REQUESTS}:
        return []
    # These are lower bounds: on a fifo link a write may wait longer.
    links = scenario.cluster.link_per_follower
    return [
        QuorumWait(scenario.engine.counting_links(links, k, scenario.cluster.assignments), k)
        for k in scenario.quorums
    ]


def _too_slow(scenario: Scenario) -> Iterator[str]:
    """Yield the limits that link delays alone exceed, however fast the store is."""
    waits = link_waits(scenario)
    for consequence, limit, remedy in _limits(scenario):
        late = [
            wait.write_quorum
            for wait in waits
            if wait.write_quorum in (limit.quorums or scenario.quorums) and _is_late(wait, limit)
        ]
        if late:
            yield (
                f"At k={format_quorums(late)}, {consequence}, because the link delays alone exceed "
                f"{exact(limit.limit)} ms. Use a smaller --delay{remedy}."
            )


def _limits(scenario: Scenario) -> Iterator[tuple[str, Threshold, str]]:
    """Yield (consequence of a longer response time, the limit, a further remedy)."""
    yield "writes will time out", Threshold("p99", "<=", 1_000 * STORE_TIMEOUT_S), ""
    if scenario.users and scenario.warmup_s and scenario.duration_s:
        trial_s = scenario.warmup_s + scenario.duration_s
        consequence = "trials will end before clients receive their first response"
        yield consequence, Threshold("mean", "<", 1_000 * trial_s), " or a longer --duration"
    for limit in parse_thresholds(scenario.thresholds, "--threshold"):
        if limit.is_response_time and limit.is_upper_bound and limit.operation in {"", "write"}:
            yield f"the threshold {limit.text} is unlikely to be met", limit, " or a higher limit"


def _is_late(wait: QuorumWait, limit: Threshold) -> bool:
    if limit.is_met_by(wait.max_ms) or limit.quantity == "max":
        return False
    level = level_of(limit.quantity)
    wait_ms = wait.mean_ms if level is None else wait.percentiles_ms([float(level)])[0]
    return not limit.is_met_by(wait_ms)
