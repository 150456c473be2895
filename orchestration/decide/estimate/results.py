"""Estimates the latency that each k would add, from polls of a primary's replication state; pure.

A poll returns the WAL positions of the primary and its standbys. If the primary's position has
advanced, it has flushed one or more commits. The first poll in which a standby has reached that
position shows when its acknowledgment arrived.

PostgreSQL's own lag value, such as ``flush_lag``, is more precise than polling, but misleading on
its own. After a stall, one acknowledgment covers many commits, and the value is that of the newest.

The waits exclude queues for locks and connections. ``tests/cluster/forecasts`` applies the memo
under workloads that have such queues.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from copy import replace
from typing import Any, NamedTuple

import msgspec
import numpy as np
from numpy.typing import NDArray

from orchestration.analysis.stats import FIGURES, SAMPLES_NEEDED, describe_ms
from orchestration.analysis.wait import MS_PER_S
from orchestration.decide.estimate.clients import Pool, fullest
from orchestration.engines.interface.observer import Listing, Selection
from orchestration.load.contract.histogram import LatencyCounts
from orchestration.text import count, ms, series

# Standbys have this long to acknowledge the last commit that is counted.
GRACE_S = 1.0
# PostgreSQL's lag values start when the WAL sender wakes up. The wake-up is part of the added
# latency, except below this commit rate, where it also slows commits at k=0.
BUSY_PER_S = 20
# A standby that has not acknowledged a commit for this long counts as unresponsive, not as slow.
HANGING_S = 5.0
# Waits are alike if the shorter is this fraction of the longer.
ALIKE = 0.9
# Rarer waits for row locks occur on any busy server.
CONTENDED_SHARE = 0.01
# Polling can distinguish flushes up to about this rate.
RESOLVED_FLUSHES_PER_S = 100
LEAST_WAITING_SHARE = 0.1


class Activity(NamedTuple):
    """The activity of the clients during the observation.

    Attributes:
        ids_per_s: Write transactions, including subtransactions and those rolled back.
        commits_per_s: Those that committed, without subtransactions; None if unknown.
        sessions: The largest number of client sessions; 0 if unknown.
        commits_wait, sessions_waiting: As in `Prices`.
    """

    ids_per_s: float
    commits_per_s: float | None = None
    lock_wait_share: float | None = None
    sessions: int = 0
    pools: Sequence[Pool] = ()
    commits_wait: bool | None = None
    sessions_waiting: float | None = None


class Waits(NamedTuple):
    """The observed commits, and how long each standby took to acknowledge them.

    Attributes:
        measured_s: How long commits were counted.
        at_s: When the primary flushed each commit, in ascending order.
        wait_s: Indexed by standby and commit. For an unacknowledged commit, the time until the
            observation ended.
        is_hanging: For each standby, whether it was unresponsive at the end.
    """

    measured_s: float
    at_s: NDArray[np.float64]
    wait_s: NDArray[np.float64]
    is_hanging: list[bool]


def waits(polls: NDArray[np.float64]) -> Waits:
    """Return the waits of all commits but those of the last second.

    Args:
        polls: For each standby, all polls. A poll has five numbers: the time in s; the primary's
            position; the standby's position one stage before acknowledgment (written, if it
            acknowledges on flush); its acknowledged position; PostgreSQL's lag value in s, or NaN.
    """
    at_s, primary = polls[0, :, 0], polls[0, :, 1]
    flush_polls = np.flatnonzero(np.diff(primary) > 0) + 1  # the first poll after each commit
    flush_polls = flush_polls[at_s[flush_polls] <= at_s[-1] - GRACE_S]
    standby_waits = [_wait_for(standby, flush_polls) for standby in polls]
    return Waits(
        measured_s=float(at_s[-1] - at_s[0]) - GRACE_S,
        at_s=at_s[flush_polls],
        wait_s=np.array([wait_s for wait_s, _ in standby_waits]),
        is_hanging=[is_hanging for _, is_hanging in standby_waits],
    )


def least_waits(
    polls: NDArray[np.float64], names: Sequence[str], listing: Listing, *, is_weakest: bool
) -> NDArray[np.float64]:
    """Return the wait of each commit under a setting, if its session has chosen a weaker level."""
    if not is_weakest:
        polls = polls.copy()
        polls[:, :, 3], polls[:, :, 4] = polls[:, :, 2], np.nan
    return _wait_under(listing, waits(polls), names).wait_s


def _wait_for(
    standby: NDArray[np.float64], flush_polls: NDArray[np.intp]
) -> tuple[NDArray[np.float64], bool]:
    at_s, primary, before, acknowledged, lag_s = standby.T
    position = primary[flush_polls]
    ack_polls = np.searchsorted(acknowledged, position)
    is_pending = ack_polls == len(at_s)
    ack_polls = np.clip(ack_polls, 1, len(at_s) - 1)
    # The commit and its acknowledgment each fall between two polls. A wait is never zero.
    lower_s = np.maximum(at_s[ack_polls - 1] - at_s[flush_polls], 1e-6)
    upper_s = at_s[ack_polls] - at_s[flush_polls - 1]
    middle_s = (
        at_s[ack_polls - 1] + at_s[ack_polls] - at_s[flush_polls - 1] - at_s[flush_polls]
    ) / 2
    # If more WAL is in transit, PostgreSQL's lag value refers to another position.
    is_exact = (before[ack_polls] == position) & (acknowledged[ack_polls] == position)
    is_exact &= ~np.isnan(lag_s[ack_polls]) & ~is_pending
    exact_s = lag_s[ack_polls]
    if len(flush_polls) >= BUSY_PER_S * (at_s[-1] - at_s[0]) and is_exact.any():
        exact_s = exact_s + max(float(np.median((middle_s - exact_s)[is_exact])), 0.0)
    wait_s = np.clip(np.where(is_exact, exact_s, middle_s), lower_s, upper_s)
    pending_s = at_s[-1] - at_s[flush_polls]
    # In an observation shorter than `HANGING_S`, a standby hangs if it acknowledged nothing.
    is_hanging = pending_s[is_pending].max(initial=0.0) >= HANGING_S or (
        is_pending.size and is_pending.all()
    )
    return np.where(is_pending, pending_s, wait_s), bool(is_hanging)


class Wait(msgspec.Struct, frozen=True, kw_only=True):
    """How long commits wait, for one standby or for k of them.

    Attributes:
        hangs: Whether commits would block, because too few standbys acknowledge them.
        wait_ms: The latency that is added to a commit: ``mean``, ``p50``, ``p95``, ``p99`` and
            ``max``. A value is None if commits would block, or if there were too few flushes for
            it.
        waiting_mean: The mean number of commits that were not yet acknowledged. At k=0, promoting a
            standby loses those that wait for it, and any failover loses those that wait for k=1.
        waiting_most: The largest such number that was observed. Neither number is a limit on what a
            failover can lose.
    """

    hangs: bool
    wait_ms: dict[str, float | None]
    waiting_mean: float
    waiting_most: int


class Standby(Wait, frozen=True, kw_only=True):
    name: str


class Demand(msgspec.Struct, frozen=True):
    """The client that would use the largest share of its connections.

    Attributes:
        needed: How many it would use on average, to keep its present commit rate.
    """

    pool: Pool
    needed: float

    @property
    def is_short(self) -> bool:
        return self.needed > self.pool.connections


class Consequences(msgspec.Struct, frozen=True, kw_only=True):
    """What follows from the setting for one k. The defaults mean that it is unknown.

    Attributes:
        among: The standbys whose acknowledgments count.
        is_current: Whether this setting is in force.
        added_ms: How much longer than today a commit would wait on average; at least 0.
        demand: None if no client with a fixed pool would spend a notable share of it on the wait.
        without_fastest_ms: The highest median wait after the failure of one standby; None if
            commits would then block.
        fastest: The standbys whose failure would cause at least 90% of that wait.
        demand_without_fastest: The ``demand`` after that failure.
    """

    among: tuple[str, ...] = ()
    is_current: bool = False
    added_ms: float = 0.0
    demand: Demand | None = None
    fastest: tuple[str, ...] = ()
    without_fastest_ms: float | None = None
    demand_without_fastest: Demand | None = None


class EstimatedCost(Wait, frozen=True, kw_only=True):
    """The latency that a write quorum would add.

    Attributes:
        last: The standby that most often completes the quorum.
        last_share: The fraction of flushes for which it does.
        commits_per_s_per_client: The highest commit rate of one client, or of one row. It is 0 if
            commits would block.
    """

    k: int
    last: str
    last_share: float
    commits_per_s_per_client: float
    consequences: Consequences = Consequences()


class Prices(msgspec.Struct, frozen=True, kw_only=True):
    """The latency that each write quorum would add.

    Attributes:
        sentence: The headline.
        ack: The acknowledgment level that the waits apply to: what a standby does before it
            acknowledges a commit.
        measured_s: How long commits were counted.
        commits: The write transactions in that time, including subtransactions and rollbacks.
        commits_per_s: The approximate rate of commits that wrote, without subtransactions.
        flushes: The WAL flushes whose waits were timed. Flushes between two polls count once.
        lock_wait_share: The fraction of samples in which a session waited for a row lock, or None
            without samples.
        commits_wait: True if commits were seen to wait for standbys, and False if they were seen
            not to wait although a write quorum is configured. None without evidence of either.
        sessions_waiting: The mean number of sessions that waited for standbys, or None without
            samples.
        sessions_expected: What that mean would be if every commit waited for the configured
            standbys, or None if there are none.
        warnings: Sentences on contention for rows, and on clients that commit asynchronously.
        leader_url: The server that was observed.
        state: Its settings and standbys at the end, with the fields of the primary's state.
        quorums: One for each k from 1.
    """

    schema: int = 1
    sentence: str
    ack: str
    measured_s: float
    commits: int
    commits_per_s: float | None = None
    flushes: int
    lock_wait_share: float | None
    commits_wait: bool | None = None
    sessions_waiting: float | None = None
    sessions_expected: float | None = None
    warnings: list[str]
    leader_url: str = ""
    state: dict[str, Any] | None = None
    quorums: list[EstimatedCost]
    standbys: list[Standby]


def estimate_costs(
    observed: Waits,
    names: Sequence[str],
    ack: str,
    activity: Activity,
    selection: Selection | None = None,
) -> Prices:
    """Return the added latency of every k from 1 up. Requires at least one flush.

    Without a ``selection``, no k is in force, and each k waits for the fastest standbys.
    """
    selection = selection or Selection([Listing(k + 1, (*names,)) for k in range(len(names))])
    flushes = len(observed.at_s)
    commits = round(activity.ids_per_s * observed.measured_s)
    per_flush = max(commits / flushes, 1.0)
    standbys = [
        Standby(name=name, **_wait_fields(observed, wait_s, per_flush, hangs=hangs))
        for name, wait_s, hangs in zip(names, observed.wait_s, observed.is_hanging, strict=True)
    ]
    # Commits that skip the configured wait would get all of it on top of today's latency.
    today = selection.current if activity.commits_wait is not False else None
    quorums = []
    for listing in selection.proposed:
        kth, wait_s, hangs = _wait_under(listing, observed, names)
        effects = _consequences(listing, today, observed, names, activity)
        ((last, times),) = Counter(kth.tolist()).most_common(1)
        quorums.append(
            EstimatedCost(
                k=listing.k,
                last=names[last],
                last_share=times / flushes,
                commits_per_s_per_client=0.0 if hangs else float(1 / wait_s.mean()),
                consequences=replace(effects, is_current=listing == selection.current),
                **_wait_fields(observed, wait_s, per_flush, hangs=hangs),
            )
        )
    expected = None
    if selection.current and activity.commits_per_s:
        configured_s = _wait_under(selection.current, observed, names).wait_s
        expected = activity.commits_per_s * float(configured_s.mean())
    return Prices(
        sentence=_sentence(quorums, is_skipped=activity.commits_wait is False),
        ack=ack,
        measured_s=observed.measured_s,
        commits=commits,
        commits_per_s=activity.commits_per_s,
        flushes=flushes,
        lock_wait_share=activity.lock_wait_share,
        commits_wait=_commits_wait(activity, expected),
        sessions_waiting=activity.sessions_waiting,
        sessions_expected=expected,
        warnings=[*_warnings(activity, flushes / observed.measured_s)],
        quorums=quorums,
        standbys=standbys,
    )


class _QuorumWaits(NamedTuple):
    """For each commit, the index of the standby that completes the quorum, and its wait."""

    kth: NDArray[np.intp]
    wait_s: NDArray[np.float64]
    hangs: bool


def _awaited(listing: Listing) -> tuple[str, ...]:
    return listing.names[: listing.k] if listing.is_by_priority else listing.names


def _wait_under(listing: Listing, observed: Waits, names: Sequence[str]) -> _QuorumWaits:
    awaited = np.array([names.index(name) for name in _awaited(listing)])
    # Rank per commit, because a shared link or the primary makes standbys slow at the same time.
    kth = awaited[np.argsort(observed.wait_s[awaited], axis=0, kind="stable")[listing.k - 1]]
    responding = sum(not observed.is_hanging[index] for index in awaited)
    return _QuorumWaits(kth, observed.wait_s[kth, np.arange(len(kth))], responding < listing.k)


def _commits_wait(activity: Activity, sessions_expected: float | None) -> bool | None:
    """A few waiting sessions do not show that the application's commits wait."""
    least = LEAST_WAITING_SHARE * (sessions_expected or 0.0)
    if activity.commits_wait and (activity.sessions_waiting or 0.0) < least:
        return None
    return activity.commits_wait


def _consequences(
    listing: Listing,
    current: Listing | None,
    observed: Waits,
    names: Sequence[str],
    activity: Activity,
) -> Consequences:
    _, wait_s, hangs = _wait_under(listing, observed, names)
    today_s = _wait_under(current, observed, names).wait_s.mean() if current else 0.0
    if hangs:
        return Consequences(among=_awaited(listing))

    def added_s(waits_s: NDArray[np.float64]) -> float:
        return max(float(waits_s.mean() - today_s), 0.0)

    def demand(waits_s: NDArray[np.float64]) -> Demand | None:
        pool = fullest(activity.pools, float(waits_s.mean()), added_s(waits_s))
        return Demand(pool, pool.needed(added_s(waits_s))) if pool else None

    without_s = {}
    eligible = (*listing.names, *listing.spares)
    for failed in _awaited(listing) if len(eligible) > listing.k else ():
        others = tuple(name for name in eligible if name != failed)
        # A manager may choose any spare, so the fastest one gives a lower bound.
        remaining = Listing(listing.k, others, listing.is_by_priority and not listing.spares)
        if not (degraded := _wait_under(remaining, observed, names)).hangs:
            without_s[failed] = degraded.wait_s
    without_ms = {name: MS_PER_S * float(np.median(each)) for name, each in without_s.items()}
    worst = max(without_ms, key=lambda name: without_ms[name], default="")
    return Consequences(
        among=_awaited(listing),
        added_ms=MS_PER_S * added_s(wait_s),
        demand=demand(wait_s),
        fastest=tuple(name for name in without_ms if without_ms[name] >= ALIKE * without_ms[worst]),
        without_fastest_ms=without_ms.get(worst),
        demand_without_fastest=demand(without_s[worst]) if worst else None,
    )


def _warnings(activity: Activity, flushes_per_s: float) -> Iterator[str]:
    if (activity.lock_wait_share or 0.0) >= CONTENDED_SHARE:
        yield (
            f"Sessions already wait for row locks {activity.lock_wait_share:.1%} of the time. A "
            "commit holds its locks while it waits for standbys."
        )
    # A session that waits for its flush has at most one commit in each.
    per_flush = (activity.commits_per_s or 0.0) / flushes_per_s
    if 0 < activity.sessions < per_flush and flushes_per_s < RESOLVED_FLUSHES_PER_S:
        yield (
            f"There were {per_flush:,.0f} commits per WAL flush, from at most "
            f"{count(activity.sessions, 'session')}. They probably have synchronous_commit "
            "= off, with which no value of k protects them."
        )


def _wait_fields(
    observed: Waits, wait_s: NDArray[np.float64], per_flush: float, *, hangs: bool
) -> dict[str, Any]:
    histogram = LatencyCounts()
    for wait_ns in (1e9 * wait_s).astype(int).tolist():
        histogram.add(wait_ns)
    wait_ms = describe_ms(histogram)
    for name in FIGURES:
        if hangs or len(wait_s) < SAMPLES_NEEDED.get(name, 1):
            wait_ms[name] = None
    ended = np.searchsorted(np.sort(observed.at_s + wait_s), observed.at_s, side="right")
    return {
        "hangs": hangs,
        "wait_ms": wait_ms,
        "waiting_mean": per_flush * float(wait_s.sum()) / observed.measured_s,
        "waiting_most": round(per_flush * int(np.max(np.arange(1, len(wait_s) + 1) - ended))),
    }


def main_quorum(quorums: Sequence[EstimatedCost]) -> EstimatedCost:
    """Return the k in force, or else k=1."""
    return next((quorum for quorum in quorums if quorum.consequences.is_current), quorums[0])


def _sentence(quorums: Sequence[EstimatedCost], *, is_skipped: bool) -> str:
    sentences = []
    main = main_quorum(quorums)
    if p50_ms := main.wait_ms["p50"]:
        among = main.consequences.among
        whom = "the fastest standby" if main.k == 1 else f"the {main.k} fastest standbys"
        if len(among) < len(quorums):
            whom = series(among) if len(among) == main.k else f"{main.k} of {series(among)}"
        k = f"k={main.k}"
        if main.consequences.is_current:
            k += ", as configured" if is_skipped else ", as today"
        sentences.append(f"Waiting for {whom} ({k}) costs at least {ms(p50_ms)} per commit.")
    if first := next((quorum for quorum in quorums if quorum.hangs), None):
        sentences.append(f"With k={first.k} or more, commits would block waiting for {first.last}.")
    return " ".join(sentences)
