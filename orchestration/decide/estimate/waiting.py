"""Decides whether the observed commits waited for the configured standbys; pure.

A session can set its own ``synchronous_commit``, which no other session can read. But if commits
wait, the mean number of waiting sessions is the commit rate times the wait (Little's law). At 25
commits/s and 40 ms, each sample has one waiting session on average.

Commits are said not to wait only if the samples fall far short of a lower bound on that number.
Rollbacks and writes to unlogged tables never wait, so the bound must not count them.
"""

import math
from collections.abc import Collection
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from orchestration.decide.estimate.clients import Sessions
from orchestration.engines.interface.observer import Client, Counters

# With fewer waiting sessions in all samples together, the wait has not been observed.
LEAST_SIGHTINGS: Final = 3
# With fewer commits, the settings of their roles and databases say little about the application.
LEAST_COMMITS: Final = 10
# The samples fall short below this share of the bound, less this many standard deviations.
SHORT_SHARE: Final = 0.7
DEVIATIONS: Final = 2.5
# A stray commit of another client does not show that the application's commits wait.
STRAY_SHARE: Final = 0.01
# Unless about this share of the commits waits, the samples do not show that commits wait.
USUAL_SHARE: Final = 0.4
# A polled wait can be this much too long.
POLL_S: Final = 0.001
# The WAL writer flushes every 200 ms, and after each megabyte, even if no commit asks for it.
BACKGROUND_FLUSHES_PER_S: Final = 5
BYTES_PER_BACKGROUND_FLUSH: Final = 2**20
# A commit record alone has up to 48 bytes, and a logged row adds more than 40.
LOGGED_COMMIT_BYTES: Final = 80


class Observation(NamedTuple):
    """What the primary did while the sessions were sampled.

    Attributes:
        grown: the growth of its counters.
        commits: the best estimate of how many write transactions committed; no lower bound.
        usual_wal_per_s: see `usual_wal_per_s`.
        exempt: the clients whose role or database is configured not to wait.
        at_s: when it flushed its WAL.
        least_wait_s: for each flush, how long a commit would have waited at the weakest level;
            None if that is unknown, because the setting changed, for example.
    """

    duration_s: float
    sessions: Sessions
    grown: Counters
    commits: float
    wal_bytes: float
    usual_wal_per_s: float
    exempt: Collection[Client]
    at_s: NDArray[np.float64]
    least_wait_s: NDArray[np.float64] | None


def commits_wait(seen: Observation) -> bool | None:
    """Return True or False if the samples show that, and None otherwise."""
    sessions = seen.sessions
    if not sessions.samples:
        return None
    of_exempt = sessions.commits_without_wait(seen.exempt)
    if of_exempt >= max(LEAST_COMMITS, sessions.seen_commits / 2):
        return False
    is_sighted = sessions.waiting >= LEAST_SIGHTINGS
    if seen.least_wait_s is None:
        return True if is_sighted else None
    wait_s = _usual_wait_s(seen.least_wait_s)
    of_clients = seen.grown.commits - sessions.samples
    ended = max(sessions.seen_commits, min(sessions.with_new_ids, of_clients))
    if _falls_short(seen, _least_commits(seen, ended, wait_s), wait_s):
        return False
    # If only a few transactions waited, the others may or may not have needed to.
    is_usual = sessions.waiting >= USUAL_SHARE * _sightings(seen, seen.commits * wait_s)
    return True if is_sighted and is_usual and not _falls_short(seen, ended, wait_s) else None


def usual_wal_per_s(at_s: NDArray[np.float64], positions: NDArray[np.float64]) -> float:
    """Return the median rate between flushes, to which a vacuum or a large commit adds nothing."""
    is_flush = np.diff(positions, prepend=-1) > 0
    return float(np.median(np.diff(positions[is_flush]) / np.diff(at_s[is_flush])))


def _usual_wait_s(waits_s: NDArray[np.float64]) -> float:
    """Return a lower bound. The longest waits may be those of a bulk load, without a commit."""
    mean_s = float(np.minimum(waits_s, np.median(waits_s) + POLL_S).mean())
    return max(mean_s - POLL_S, mean_s / 10)


def _sightings(seen: Observation, waited_s: float) -> float:
    return waited_s * seen.sessions.samples / seen.duration_s


def _least_commits(seen: Observation, ended: float, wait_s: float) -> float:
    """Return how many of the write transactions must wait, unless their sessions opt out."""
    grown = seen.grown
    # With synchronous_commit = off, a commit causes no flush, just like a write that is not logged.
    steady_bytes = min(seen.wal_bytes, seen.usual_wal_per_s * seen.duration_s)
    is_logged = steady_bytes >= LOGGED_COMMIT_BYTES * grown.transaction_ids
    is_committed = grown.rollbacks < grown.transaction_ids / 2
    hardly_waits = seen.sessions.waiting <= STRAY_SHARE * _sightings(seen, ended * wait_s)
    if is_logged and is_committed and hardly_waits:
        return ended
    background = BACKGROUND_FLUSHES_PER_S * seen.duration_s
    background += seen.wal_bytes / BYTES_PER_BACKGROUND_FLUSH
    return min(ended, len(seen.at_s) - background)


def _falls_short(seen: Observation, commits: float, wait_s: float) -> bool:
    expected = _sightings(seen, commits * wait_s)
    # Commits in a burst wait at the same time, and a long wait appears in several samples.
    covered_s = float(np.minimum(np.diff(seen.at_s), wait_s).sum())
    independent = min(expected, _sightings(seen, covered_s), commits)
    if independent <= 0:
        return False
    return seen.sessions.waiting < expected * (SHORT_SHARE - DEVIATIONS / math.sqrt(independent))
