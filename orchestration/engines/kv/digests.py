"""Compares the replicas of the built-in store, at a position that all of them have reached.

Equal replicas send only digests: a hash for each bucket of keys. If a hash differs, the replica
sends the versions of the keys in that bucket, and its values only if the versions are equal.
"""

import time
from collections.abc import Callable, Iterable, Mapping
from functools import cache, partial
from itertools import zip_longest
from typing import TypeVar

from orchestration.engines.interface.replica_check import (
    Parity,
    ReplicaParity,
    compare,
    compare_followers,
    nothing_compared,
    wait_until_settled,
)
from orchestration.engines.kv.client import Digest, NodeClient, Positions
from orchestration.errors import ClusterError
from orchestration.text import count

_Answer = TypeVar("_Answer")


class Replicas:
    """Digests and contents of a leader and its followers; the leader's responses are cached.

    The data of an unreachable follower is requested through the leader, because followers in
    containers may be reachable only from there. All calls raise `ClusterError` if they get no
    response. Writes must have stopped.
    """

    def __init__(
        self,
        control: NodeClient,
        leader_url: str,
        *,
        unreachable: Mapping[str, ClusterError] | None = None,
    ) -> None:
        self._control = control
        self.leader_digest = cache(partial(control.digest, leader_url))
        self.leader_contents = cache(partial(control.dump, leader_url))
        self._relayed_digests = cache(partial(control.relayed_digests, leader_url))
        self._relayed_contents = cache(partial(control.relayed_dumps, leader_url))
        # Cached, since each request to an unreachable node costs a timeout.
        self._unreachable = dict(unreachable or {})

    def digest(self, known_url: str, url: str, bucket: int | None = None) -> Digest:
        """A follower's digest, with the versions in a bucket if one is named."""
        return self._ask(
            known_url,
            url,
            lambda: self._control.digest(url, bucket),
            lambda: self._relayed_digests(bucket),
        )

    def contents(self, known_url: str, url: str) -> Mapping[str, str]:
        return self._ask(known_url, url, lambda: self._control.dump(url), self._relayed_contents)

    def _ask(
        self,
        known_url: str,
        url: str,
        directly: Callable[[], _Answer],
        relayed: Callable[[], Mapping[str, _Answer]],
    ) -> _Answer:
        if url not in self._unreachable:
            try:
                return directly()
            except ClusterError as problem:
                self._unreachable[url] = problem
        answers = relayed()
        if known_url not in answers:
            raise self._unreachable[url]
        return answers[known_url]


def lagging(positions: Positions) -> dict[str, str]:
    """Why followers are not at the leader's position, by their URL as the leader knows it."""
    reasons: dict[str, str] = {}
    for link in positions.links:
        if not link.is_connected:
            reasons[link.url] = "is not connected to the leader" + (
                f": {link.detail}" if link.detail else ""
            )
        elif link.is_learner:
            reasons[link.url] = "started without its data, and is still catching up"
        elif link.contiguous < positions.last_seq:
            reasons[link.url] = (
                f"is behind the leader (position {link.contiguous:,} of {positions.last_seq:,})"
            )
    return reasons


def check_parity(
    control: NodeClient,
    leader_url: str,
    follower_urls: Mapping[str, str],
    *,
    longest_delay_ms: float = 0.0,
    unreachable: Mapping[str, ClusterError] | None = None,
    say: Callable[[str], None] = lambda _: None,
    clock: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
) -> Parity:
    """Wait until the connected followers have caught up, then compare contents.

    Writes must have stopped. A follower that is unreachable or does not catch up has the status
    ``error``. If the leader is unreachable, all followers have that status.

    For ``follower_urls`` see `Cluster`. Followers that are known to be ``unreachable`` are queried
    only through the leader. For the other arguments see `wait_until_settled`.
    """

    def waiting_for() -> dict[str, int]:
        now = control.positions(leader_url)
        reasons = lagging(now)
        backlog = {
            f"{link.url} {reasons[link.url]}": now.last_seq - link.contiguous
            for link in now.links
            if link.is_connected and link.url in reasons
        }
        if uncommitted := now.last_seq - now.stable_seq:
            backlog[f"the leader has {count(uncommitted, 'uncommitted entry')}"] = uncommitted
        return backlog

    try:
        wait_until_settled(
            waiting_for, say, longest_delay_ms=longest_delay_ms, clock=clock, sleep=sleep
        )
        positions = control.positions(leader_url)
        if uncommitted := positions.last_seq - positions.stable_seq:
            return nothing_compared(
                follower_urls,
                f"the leader has {count(uncommitted, 'uncommitted entry')}, so its data is not "
                "final. Stop all writes, restore any missing followers, and compare again",
            )
        if unreachable:
            say(
                f"Cannot reach {', '.join(unreachable)} from this machine. Requesting the data "
                "through the leader."
            )
        replicas = Replicas(control, leader_url, unreachable=unreachable)
        has_digests = _has_digests(replicas)
    except ClusterError as problem:
        return nothing_compared(follower_urls, problem)
    reasons = lagging(positions)

    def compare_one(known_url: str, url: str) -> ReplicaParity:
        if known_url in reasons:
            raise ClusterError(reasons[known_url])
        if has_digests:
            return _compare_digests(replicas, known_url, url)
        return compare(url, replicas.leader_contents(), replicas.contents(known_url, url))

    key_count = replicas.leader_digest().keys if has_digests else len(replicas.leader_contents())
    return compare_followers(follower_urls, compare_one, key_count)


def _has_digests(replicas: Replicas) -> bool:
    """Whether the leader can send digests; other stores with this API may send only contents.

    Raises:
        ClusterError: It sends neither.
    """
    try:
        replicas.leader_digest()
    except ClusterError:
        replicas.leader_contents()
        return False
    return True


def _compare_digests(replicas: Replicas, known_url: str, url: str) -> ReplicaParity:
    leader = replicas.leader_digest()
    follower = replicas.digest(known_url, url)
    pairs = enumerate(zip_longest(leader.buckets, follower.buckets))
    differing = [bucket for bucket, (expected, actual) in pairs if expected != actual]
    if not differing:
        return ReplicaParity(url=url, status="match")
    if leader.max_seq != follower.max_seq:
        raise ClusterError(
            f"is at position {follower.max_seq:,}, but the leader is at {leader.max_seq:,}. Stop "
            "all writes, and compare again"
        )
    return _find_keys(replicas, known_url, url, differing)


def _find_keys(
    replicas: Replicas, known_url: str, url: str, buckets: Iterable[int]
) -> ReplicaParity:
    """Find the keys that differ in these buckets.

    A different value with an equal version is found only if no version in its bucket differs.
    """
    leader: dict[str, object] = {}
    follower: dict[str, object] = {}
    need_values = False
    for bucket in buckets:
        expected = replicas.leader_digest(bucket).versions
        actual = replicas.digest(known_url, url, bucket).versions
        need_values |= expected == actual
        leader |= expected
        follower |= actual
    if need_values:
        leader = _with_values(leader, replicas.leader_contents())
        follower = _with_values(follower, replicas.contents(known_url, url))
    return compare(url, leader, follower)


def _with_values(versions: Mapping[str, object], contents: Mapping[str, str]) -> dict[str, object]:
    return {key: (value, versions.get(key)) for key, value in contents.items()}
