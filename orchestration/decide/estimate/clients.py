"""How often a primary's clients commit, and how many connections a longer wait would occupy; pure.

No counter of the server has the commits that would wait. Transaction IDs also count savepoints, and
its statistics also count transactions that only read. Flushes and samples miss commits instead.

The samples divide the commits among the clients only approximately:

- The rate of a single connection beside a busy pool can be a third too low.
- A write is recognized by the statement's first keyword after any comments. The commits of
  ``WITH``, ``CALL`` or a function outside a transaction block can be credited to another client.
- If many transactions only read, savepoints can count as commits. This happens above about 200
  commits/s (fewer on a busy server), or when several commits share each WAL flush.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final

import msgspec

from orchestration.engines.interface.observer import Client, Counters, SessionGroup

# With fewer IDs per commit that was seen, the IDs are the better count.
IDS_WITH_SAVEPOINTS: Final = 1.3
# With fewer commits per poll of the WAL position, few of them fall between the same two polls.
COUNTABLE_PER_POLL: Final = 0.2
# A client that connects more often than this has no fixed pool.
ON_DEMAND_PER_S: Final = 1.0
# Connections that are busy for other reasons are no cost of the wait.
LEAST_WAITING_SHARE: Final = 0.05


class Pool(msgspec.Struct, frozen=True, kw_only=True):
    """The connections of one client.

    Attributes:
        role, database, application: what its sessions have in common, besides their host.
        connections: the largest number that was open at once.
        busy: the mean number that was in use.
        commits_per_s: its share of the server's commits, from samples of its sessions.
    """

    role: str
    database: str
    application: str
    connections: int
    busy: float
    commits_per_s: float

    def needed(self, added_s: float) -> float:
        """Return how many connections are in use if each commit takes longer (Little's law)."""
        return self.busy + self.commits_per_s * added_s


def fullest(pools: Iterable[Pool], wait_s: float, added_s: float) -> Pool | None:
    affected = [
        pool
        for pool in pools
        if pool.commits_per_s * wait_s >= LEAST_WAITING_SHARE * pool.connections
    ]
    return max(affected, key=lambda pool: pool.needed(added_s) / pool.connections, default=None)


@dataclass
class _Tally:
    """One client over all samples. ``further_ids`` are savepoints, or commits that were missed."""

    connections: int = 0
    busy: int = 0
    opened: int = 0
    writing: int = 0
    commits: int = 0
    commits_without_id: int = 0
    further_ids: float = 0.0
    waiting: int = 0
    has_written: bool = False

    @property
    def reading_share(self) -> float:
        return self.commits_without_id / max(self.writing, 1)


@dataclass
class Sessions:
    """The totals of all samples of the client sessions.

    Attributes:
        with_new_ids: the samples since whose predecessor a write transaction has ended.
    """

    samples: int = 0
    most: int = 0
    with_new_ids: int = 0
    _with_lock_wait: int = 0
    _ids: int = 0
    _clients: defaultdict[Client, _Tally] = field(default_factory=lambda: defaultdict(_Tally))
    _most_by_role: defaultdict[Client, int] = field(default_factory=lambda: defaultdict(int))

    def add(self, new_ids: int, groups: Sequence[SessionGroup]) -> None:
        """Add a sample, with the number of transaction IDs since the previous one."""
        self.samples += 1
        self._with_lock_wait += any(group.locked for group in groups)
        self.most = max(self.most, sum(group.connections for group in groups))
        self._ids += new_ids
        self.with_new_ids += new_ids > 0
        by_role: defaultdict[Client, int] = defaultdict(int)
        for group in groups:
            tally = self._clients[group.client]
            tally.connections = max(tally.connections, group.connections)
            tally.busy += group.busy
            tally.waiting += group.waiting
            tally.writing += group.writing
            tally.commits_without_id += max(group.committed - new_ids, 0)
            tally.opened += group.opened
            tally.has_written |= group.has_write
            by_role[group.client._replace(application="")] += group.connections
        for role, connections in by_role.items():
            self._most_by_role[role] = max(self._most_by_role[role], connections)
        self._attribute(new_ids, [group for group in groups if group.active])

    def _attribute(self, new_ids: int, active: list[SessionGroup]) -> None:
        writers = [(group, self._clients[group.client]) for group in active]
        writers = [(group, tally) for group, tally in writers if tally.has_written]
        # A transaction that only reads can end with COMMIT too, so clients that do that come last.
        for group, tally in sorted(writers, key=lambda pair: pair[1].reading_share):
            commits = min(group.committed, new_ids)
            tally.commits += commits
            new_ids -= commits
        # The more often a session writes, the more likely it does so twice between samples.
        weights = [group.writing * tally.writing / group.connections for group, tally in writers]
        if not any(weights):
            weights = [group.active for group, _ in writers]
        for (_, tally), weight in zip(writers, weights, strict=True):
            tally.further_ids += new_ids * weight / sum(weights)

    @property
    def lock_wait_share(self) -> float | None:
        return self._with_lock_wait / self.samples if self.samples else None

    @property
    def seen_commits(self) -> int:
        return sum(tally.commits for tally in self._clients.values())

    @property
    def clients(self) -> list[Client]:
        return [*self._clients]

    @property
    def waiting(self) -> int:
        """How often a session was seen to wait for followers."""
        return sum(tally.waiting for tally in self._clients.values())

    def commits_without_wait(self, clients: Iterable[Client]) -> int:
        """Return the commits of those of these clients that were never seen to wait."""
        tallies = [self._clients[client] for client in clients]
        return sum(tally.commits for tally in tallies if not tally.waiting)

    def commits(self, grown: Counters, flushes: float, polls: int) -> float:
        """Return about how many transactions wrote and committed."""
        seen = max(flushes, self.seen_commits)
        if grown.transaction_ids < IDS_WITH_SAVEPOINTS * seen:
            return grown.transaction_ids
        share_flushes = self.seen_commits > 2 * flushes
        if seen < COUNTABLE_PER_POLL * polls and not share_flushes:
            return seen
        of_clients = grown.commits - self.samples
        return max(seen, min(grown.transaction_ids, of_clients))

    def pools(self, commits: float, duration_s: float) -> list[Pool]:
        """Return one pool per application, and one for all of a role's, which a pooler shares."""
        missed_per_id = (commits - self.seen_commits) / max(self._ids - self.seen_commits, 1.0)
        candidates = [
            (client, tally.connections, [tally]) for client, tally in self._clients.items()
        ]
        for role, connections in self._most_by_role.items():
            tallies = [
                tally
                for client, tally in self._clients.items()
                if client._replace(application="") == role
            ]
            if len(tallies) > 1:
                candidates.append((role, connections, tallies))
        pools = []
        for client, connections, tallies in candidates:
            own = sum(tally.commits + missed_per_id * tally.further_ids for tally in tallies)
            reopened = sum(tally.opened for tally in tallies) - connections
            if own > 0 and reopened < ON_DEMAND_PER_S * duration_s:
                pools.append(
                    Pool(
                        role=client.role,
                        database=client.database,
                        application=client.application,
                        connections=connections,
                        busy=sum(tally.busy for tally in tallies) / self.samples,
                        commits_per_s=own / duration_s,
                    )
                )
        return pools
