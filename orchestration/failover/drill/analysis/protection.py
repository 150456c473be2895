"""Finds the write quorum that was in effect before and after each outage; pure.

The drill reads k at the start, after each outage, before each further round, and at the end.
Without a trigger, it also reads k once per ``--settle`` after the first outage.
"""

import math
from collections.abc import Iterator, Sequence

from orchestration.failover.drill.analysis.outages import Outage
from orchestration.failover.drill.records import DrillManifest, Setting
from orchestration.failover.drill.summary import OutageResult
from orchestration.runs.engines import recorded_engine


def initial_quorum(manifest: DrillManifest) -> int | None:
    """A cluster that does not reveal its k may still show that it is asynchronous."""
    return 0 if manifest.replication == "asynchronous" else manifest.revealed.quorum


def quorums(
    manifest: DrillManifest, settings: Sequence[Setting], outages: Sequence[Outage]
) -> list[int | None]:
    """Return k at the start, and after each outage; None where it is not known.

    The last reading before the next outage counts, because a manager such as Patroni needs some
    time to make a new primary synchronous.
    """
    quorums = [initial_quorum(manifest)]
    next_starts_ns = [*(outage.start_ns for outage in outages[1:]), math.inf]
    for outage, until_ns in zip(outages, next_starts_ns, strict=False):
        leader = outage.new_server or outage.old_server
        readings = [
            setting
            for setting in settings
            if setting.server == leader and outage.end_ns <= setting.at_ns <= until_ns
        ]
        quorums.append(_quorum(readings[-1], manifest) if readings else None)
    return quorums


def lowerings(outages: Sequence[OutageResult]) -> Iterator[tuple[OutageResult, int]]:
    """Yield each outage after which k was lower, with the last k that was read before it."""
    k = None
    for outage in outages:
        # Outages can follow each other too closely for a reading between them.
        k = k if outage.k is None else outage.k
        if k is not None and outage.k_after is not None and outage.k_after < k:
            yield outage, k


def _quorum(setting: Setting, manifest: DrillManifest) -> int | None:
    if setting.replication == "asynchronous":
        return 0
    # A service that showed its synchronous follower at the start is not one that hides it.
    is_hidden = recorded_engine(manifest.plan.engine).hidden_quorum(setting.revealed)
    if manifest.service and manifest.revealed.quorum and is_hidden:
        return 0
    # The server has just acknowledged a write, so it cannot have waited for a missing follower.
    # If the client chooses k, such a write would have failed, so the count is merely out of date.
    has_lost_followers = setting.revealed.followers == 0 and bool(manifest.revealed.followers)
    if has_lost_followers and not manifest.client_setting:
        return 0
    return setting.revealed.quorum
