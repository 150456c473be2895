"""What each k would cost, from looks at the replication of a primary; pure.

A look shows how far the logs of the primary and of its standbys are. Where the primary's position
has moved, there was a flush of one or more commits, and the first look at which a standby has that
position shows when its answer came.

PostgreSQL's own figure, such as ``flush_lag``, is more exact than looks, but
misleads alone: one answer after a stall covers many commits, and the figure is that of the newest.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
import numpy as np

from orchestration.analysis.stats import FIGURES, SAMPLES_NEEDED, describe_ms
from orchestration.load.contract.results import new_histogram
from orchestration.text import count, fixed, latency_decimals, series

if TYPE_CHECKING:
    from collections.abc import Sequence

    from numpy.typing import NDArray

# Standbys have this long to answer the last commit that counts.
GRACE_S = 1.0
# PostgreSQL's figures begin when the process that sends the log wakes up. That is part of the price
# unless commits are rarer than this: there waking it slows them at k=0 as well.
BUSY_PER_S = 20
# A standby that has not answered a commit for this long is not slow: it does not answer.
HANGING_S = 5.0
# A transaction also holds its locks for its own work, so a queue forms well below the limit that
# the wait alone sets: 150 commits/s to one row collapsed at a limit of 164.
SAFE_SHARE_OF_ROW_LIMIT = 0.5
# Looks tell flushes apart up to about this rate.
RESOLVED_FLUSHES_PER_S = 100


class Activity(NamedTuple):
    """What the clients did meanwhile.

    Attributes:
        commits_per_s: Write transactions, including subtransactions and those rolled back.
        lock_waits: For each sample, how many sessions were waiting for a row lock.
        sessions: The largest number of client sessions; 0 if unknown.
    """

    commits_per_s: float
    lock_waits: Sequence[int] = ()
    sessions: int = 0


class Waits(NamedTuple):
    """The commits of a time, and how long each standby took to have them.

    Attributes:
        measured_s: How long commits were counted.
        at_s: When the primary had each of them on its disk, ascending.
        wait_s: By standby and commit; without an answer, the time until the end.
        is_hanging: For each standby, whether it did not answer any more at the end.
    """

    measured_s: float
    at_s: NDArray[np.float64]
    wait_s: NDArray[np.float64]
    is_hanging: list[bool]


def waits(looks: NDArray[np.float64]) -> Waits:
    """Return the waits of all commits but those of the last second.

    Args:
        looks: For each standby, all looks with five numbers each: the time in s; the primary's
            position; how far the standby was one step before its acknowledgment (written, if
            flushed counts); the position that it had acknowledged; PostgreSQL's own figure for its
            lag in s, or NaN.
    """
    at_s, primary = looks[0, :, 0], looks[0, :, 1]
    shown = np.flatnonzero(np.diff(primary) > 0) + 1  # the first look after each commit
    shown = shown[at_s[shown] <= at_s[-1] - GRACE_S]
    found = [_wait_for(standby, shown) for standby in looks]
    return Waits(
        measured_s=float(at_s[-1] - at_s[0]) - GRACE_S,
        at_s=at_s[shown],
        wait_s=np.array([wait_s for wait_s, _ in found]),
        is_hanging=[is_hanging for _, is_hanging in found],
    )


def _wait_for(
    standby: NDArray[np.float64], shown: NDArray[np.intp]
) -> tuple[NDArray[np.float64], bool]:
    at_s, primary, before, acknowledged, lag_s = standby.T
    position = primary[shown]
    answered = np.searchsorted(acknowledged, position)
    is_open = answered == len(at_s)
    answered = np.clip(answered, 1, len(at_s) - 1)
    # Commit and answer came between two looks each, and no answer takes no time.
    least_s = np.maximum(at_s[answered - 1] - at_s[shown], 1e-6)
    most_s = at_s[answered] - at_s[shown - 1]
    middle_s = (at_s[answered - 1] + at_s[answered] - at_s[shown - 1] - at_s[shown]) / 2
    # With more on its way, PostgreSQL's figure is about another position.
    is_exact = (before[answered] == position) & (acknowledged[answered] == position)
    is_exact &= ~np.isnan(lag_s[answered]) & ~is_open
    exact_s = lag_s[answered]
    if len(shown) >= BUSY_PER_S * (at_s[-1] - at_s[0]) and is_exact.any():
        exact_s = exact_s + max(float(np.median((middle_s - exact_s)[is_exact])), 0.0)
    wait_s = np.clip(np.where(is_exact, exact_s, middle_s), least_s, most_s)
    open_s = at_s[-1] - at_s[shown]
    # A short watch cannot last `HANGING_S`; then a standby hangs if it answered nothing at all.
    is_hanging = open_s[is_open].max(initial=0.0) >= HANGING_S or (is_open.size and is_open.all())
    return np.where(is_open, open_s, wait_s), bool(is_hanging)


class Wait(msgspec.Struct, frozen=True, kw_only=True):
    """How long commits wait, for one standby or for k of them.

    Attributes:
        hangs: Whether that has no end, for want of answers.
        wait_ms: Mean, p50, p95, p99 and maximum; None if it hangs, or for want of commits.
        waiting_mean: How many commits wait at the same time. Those that wait for a standby are lost
            if it takes over from the primary at k=0; those that wait for k=1 are lost anyway.
        waiting_most: The same at the worst moment of the watch; it is not a bound for other times.
    """

    hangs: bool
    wait_ms: dict[str, float | None]
    waiting_mean: float
    waiting_most: int


class Standby(Wait, frozen=True, kw_only=True):
    name: str


class Price(Wait, frozen=True, kw_only=True):
    """What a write quorum would cost.

    Attributes:
        last: The standby that is the k-th to answer in most commits.
        last_share: In how many.
        commits_per_s_per_client: The most that one client can reach, and all clients of one row.
    """

    k: int
    last: str
    last_share: float
    commits_per_s_per_client: float


class Prices(msgspec.Struct, frozen=True, kw_only=True):
    """What every write quorum would cost.

    Attributes:
        ack: What a standby does before it answers.
        commits: The write transactions that ended while the primary was watched.
        flushes: The WAL flushes whose waits were timed; those within a millisecond count once.
        lock_wait_share: The fraction of samples with a session waiting for a row lock; None without
            samples.
        warnings: Sentences on row contention, and on clients that commit asynchronously.
        leader_url: The server that was observed.
        state: Its settings and standbys at the end, with the fields of the engine's `State`.
    """

    schema: int = 1
    sentence: str
    ack: str
    measured_s: float
    commits: int
    flushes: int
    lock_wait_share: float | None
    warnings: list[str]
    leader_url: str = ""
    state: dict[str, Any] | None = None
    quorums: list[Price]
    standbys: list[Standby]


def prices(found: Waits, names: Sequence[str], ack: str, activity: Activity) -> Prices:
    """Return the price of every k from 1 on; there has to be a flush."""
    flushes = len(found.at_s)
    commits = round(activity.commits_per_s * found.measured_s)
    per_flush = max(commits / flushes, 1.0)
    standbys = [
        Standby(name=name, **_described(found, wait_s, per_flush, hangs=hangs))
        for name, wait_s, hangs in zip(names, found.wait_s, found.is_hanging, strict=True)
    ]
    quorums = []
    # Commit by commit, since standbys are slow together where they share a link or the primary.
    for k, kth in enumerate(np.argsort(found.wait_s, axis=0, kind="stable"), 1):
        ((last, times),) = Counter(kth.tolist()).most_common(1)
        wait_s, hangs = found.wait_s[kth, np.arange(flushes)], k > found.is_hanging.count(False)
        quorums.append(
            Price(
                k=k,
                last=names[last],
                last_share=times / flushes,
                commits_per_s_per_client=0.0 if hangs else float(1 / wait_s.mean()),
                **_described(found, wait_s, per_flush, hangs=hangs),
            )
        )
    samples = activity.lock_waits
    lock_wait_share = sum(map(bool, samples)) / len(samples) if samples else None
    warnings = _contention(quorums, activity.commits_per_s, lock_wait_share)
    # A session that waits for its flush has at most one commit in each.
    if 0 < activity.sessions < per_flush and flushes < RESOLVED_FLUSHES_PER_S * found.measured_s:
        warnings.append(
            f"There were {per_flush:,.0f} commits per WAL flush, from at most "
            f"{count(activity.sessions, 'session')}. Clients probably set synchronous_commit "
            "= off, and no value of k protects such commits."
        )
    return Prices(
        sentence=_sentence(quorums, found.measured_s),
        ack=ack,
        measured_s=found.measured_s,
        commits=commits,
        flushes=flushes,
        lock_wait_share=lock_wait_share,
        warnings=warnings,
        quorums=quorums,
        standbys=standbys,
    )


def _contention(
    quorums: Sequence[Price], commits_per_s: float, lock_wait_share: float | None
) -> list[str]:
    """Return a warning if the commit rate would be too high for one row at some k."""
    at_risk = (
        price
        for price in quorums
        if 0 < SAFE_SHARE_OF_ROW_LIMIT * price.commits_per_s_per_client < commits_per_s
    )
    price = next(at_risk, None)
    if price is None:
        return []
    limit = (
        f"With k={price.k}, a single row can take at most "
        f"{price.commits_per_s_per_client:,.0f} commits per second. The application currently "
        f"makes {commits_per_s:,.0f} commits per second in total."
    )
    if lock_wait_share:
        return [
            (
                "Row contention: sessions were waiting for row locks in "
                f"{lock_wait_share:.1%} of the samples. {limit} If many of these commits "
                "update the same row, they will queue, and latency will rise far more than "
                "shown here."
            )
        ]
    seen = "No lock wait was seen" if lock_wait_share == 0 else "Lock waits could not be sampled"
    return [
        (f"{limit} {seen}, so it is not known whether many of these commits update the same row.")
    ]


def _described(
    found: Waits, wait_s: NDArray[np.float64], per_flush: float, *, hangs: bool
) -> dict[str, Any]:
    """Return the fields of `Wait`."""
    histogram = new_histogram()
    for wait_ns in (1e9 * wait_s).astype(int).tolist():
        histogram.record_value(wait_ns)
    wait_ms = describe_ms(histogram)
    for name in FIGURES:
        if hangs or len(wait_s) < SAMPLES_NEEDED.get(name, 1):
            wait_ms[name] = None
    ended = np.searchsorted(np.sort(found.at_s + wait_s), found.at_s, side="right")
    return {
        "hangs": hangs,
        "wait_ms": wait_ms,
        "waiting_mean": per_flush * float(wait_s.sum()) / found.measured_s,
        "waiting_most": round(per_flush * int(np.max(np.arange(1, len(wait_s) + 1) - ended))),
    }


def _sentence(quorums: Sequence[Price], measured_s: float) -> str:
    medians = {price.k: p50 for price in quorums if (p50 := price.wait_ms["p50"])}
    decimals = latency_decimals(medians.values())
    costs = [f"{fixed(p50, decimals)} ms with k={k}" for k, p50 in medians.items()]
    sentences = [f"At the median, a commit would wait {series(costs)}."] * bool(costs)
    if hanging := [price for price in quorums if price.hangs]:
        first = hanging[0]
        sentences.append(f"With k={first.k} or more, commits would block waiting for {first.last}.")
    behind = count(quorums[0].waiting_most, "commit")
    sentences.append(
        f"During these {measured_s:.0f} s, the most advanced standby lagged by up to about "
        f"{behind}. This is not a bound on data loss at k=0, which can be far larger after a "
        "network partition."
    )
    return " ".join(sentences)
