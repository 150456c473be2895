"""Compares the replicas of the built-in store, once the followers have had time to catch up.

Equal replicas send only digests: a hash for each bucket of keys. If a hash differs, the replica
sends its data, and the versions of the keys in that bucket only if all values are equal.
"""

import time
from collections.abc import Callable, Collection, Iterable, Mapping
from copy import replace
from functools import cache, partial
from itertools import zip_longest

from orchestration.engines.interface.replica_check import (
    Parity,
    ReplicaParity,
    as_behind,
    compare,
    compare_followers,
    nothing_compared,
    wait_until_settled,
)
from orchestration.engines.kv.client import Digest, NodeClient, Positions
from orchestration.errors import ClusterError
from orchestration.text import count


class Replicas:
    """Digests and contents of a leader and its followers; the leader's responses are cached.

    The data of an unreachable follower is requested through the leader, because followers in
    containers may be reachable only from there. All calls raise `ClusterError` if they get no
    response. Writes must have stopped.

    Args:
        disconnected: the followers that the leader cannot reach either, by its URLs for them.
        own_keys: keys of the tool itself, which the contents leave out.
    """

    def __init__(
        self,
        control: NodeClient,
        leader_url: str,
        *,
        unreachable: Mapping[str, ClusterError] | None = None,
        disconnected: Collection[str] = (),
        own_keys: Collection[str] = (),
    ) -> None:
        self._control, self._disconnected, self._own_keys = control, disconnected, own_keys
        self.leader_digest = cache(partial(control.digest, leader_url))
        self.leader_contents = cache(lambda: without(own_keys, control.dump(leader_url)))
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
        dump = self._ask(known_url, url, lambda: self._control.dump(url), self._relayed_contents)
        return without(self._own_keys, dump)

    def _ask[Answer](
        self,
        known_url: str,
        url: str,
        directly: Callable[[], Answer],
        relayed: Callable[[], Mapping[str, Answer]],
    ) -> Answer:
        if url not in self._unreachable:
            try:
                return directly()
            except ClusterError as problem:
                self._unreachable[url] = problem
        answers = {} if known_url in self._disconnected else relayed()
        if known_url not in answers:
            raise self._unreachable[url]
        return answers[known_url]


def without(keys: Collection[str], contents: Mapping[str, str]) -> dict[str, str]:
    return {key: value for key, value in contents.items() if key not in keys}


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
    own_keys: Collection[str] = (),
    say: Callable[[str], None] = lambda _: None,
    clock: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
) -> Parity:
    """Wait until the connected followers have caught up, then compare contents.

    Writes must have stopped. A follower that is unreachable or does not catch up has the status
    ``error``, the latter with its keys. If the leader is unreachable, all followers have it.

    For ``follower_urls`` see `Cluster`. Followers that are known to be ``unreachable`` are queried
    only through the leader. For the other arguments see `Replicas` and `wait_until_settled`.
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
        disconnected = {link.url for link in positions.links if not link.is_connected}
        connected = [url for known, url in follower_urls.items() if known not in disconnected]
        if relayed := [url for url in unreachable or () if url in connected]:
            say(
                f"Cannot reach {', '.join(relayed)} from this machine. Requesting the data "
                "through the leader."
            )
        replicas = Replicas(
            control,
            leader_url,
            unreachable=unreachable,
            disconnected=disconnected,
            own_keys=own_keys,
        )
        has_digests = _has_digests(replicas)
    except ClusterError as problem:
        return nothing_compared(follower_urls, problem)
    late = lagging(positions)
    uncommitted = positions.last_seq - positions.stable_seq

    def compare_one(known_url: str, url: str) -> ReplicaParity:
        if uncommitted and known_url not in late:
            detail = (
                f"the leader has {count(uncommitted, 'uncommitted entry')}, so its data is not "
                "final. Stop all writes, restore any missing followers, and compare again"
            )
            return ReplicaParity(url, "error", detail=detail)
        if has_digests:
            check = _compare_digests(replicas, known_url, url, is_late=known_url in late)
        else:
            check = _compare_values(replicas, known_url, url)
        if known_url not in late:
            return check
        # The leader's position for a follower is outdated once their connection has ended.
        is_behind = known_url not in disconnected or (
            has_digests and replicas.digest(known_url, url).max_seq < positions.last_seq
        )
        return _of_late_follower(check, late[known_url], is_behind=is_behind)

    if has_digests:
        keys = replicas.leader_digest().keys
        key_count = keys - len(own_keys) if keys else keys
    else:
        key_count = len(replicas.leader_contents())
    node_ids = {follower_urls.get(link.url): link.node_id for link in positions.links}
    checks = (
        check if check.status == "match" else replace(check, node_id=node_ids.get(check.url))
        for check in compare_followers(follower_urls, compare_one, key_count).replicas
    )
    return Parity.of(checks, key_count)


def _of_late_follower(check: ReplicaParity, reason: str, *, is_behind: bool) -> ReplicaParity:
    """Equal data is no match either, while a follower lacks entries or cannot receive any."""
    if check.status != "match":
        return as_behind(check)
    return replace(
        check,
        status="error",
        cause="behind" if is_behind else "unreachable",
        detail=f"no key differs, but it {reason}",
        differing_keys=0,
    )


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


def _compare_digests(
    replicas: Replicas, known_url: str, url: str, *, is_late: bool
) -> ReplicaParity:
    leader = replicas.leader_digest()
    follower = replicas.digest(known_url, url)
    pairs = enumerate(zip_longest(leader.buckets, follower.buckets))
    differing = [bucket for bucket, (expected, actual) in pairs if expected != actual]
    if not differing:
        return ReplicaParity(url=url, status="match")
    if leader.max_seq != follower.max_seq and not is_late:
        detail = (
            f"it is at position {follower.max_seq:,}, but the leader is at {leader.max_seq:,}. "
            "Stop all writes, and compare again"
        )
        return ReplicaParity(url, "error", detail=detail)
    try:
        check = _compare_values(replicas, known_url, url)
        if check.status == "mismatch" or is_late:
            return check
        return _compare_versions(replicas, known_url, url, differing)
    except ClusterError as problem:  # the digests have already shown a difference
        return ReplicaParity(url, "mismatch", detail=f"its keys could not be listed: {problem}")


def _compare_values(replicas: Replicas, known_url: str, url: str) -> ReplicaParity:
    return compare(url, replicas.leader_contents(), replicas.contents(known_url, url))


def _compare_versions(
    replicas: Replicas, known_url: str, url: str, buckets: Iterable[int]
) -> ReplicaParity:
    """Find the keys in these buckets whose last write was lost, although it changed no value."""
    leader: dict[str, object] = {}
    follower: dict[str, object] = {}
    for bucket in buckets:
        leader |= replicas.leader_digest(bucket).versions
        follower |= replicas.digest(known_url, url, bucket).versions
    return compare(url, leader, follower)
