"""The replica check: compares the data of each follower with the leader's, for any engine.

A follower has one of four results:

- ``match``.
- ``error`` with the cause ``behind``: it stopped catching up, or its replication has stopped. Its
  keys are named if any differ.
- ``error`` with the cause ``unreachable``. That includes a follower of the built-in store that has
  every write, but no connection to its leader.
- ``mismatch``: it differs although it has caught up. Its keys are named, and their count is exact.

Of these, only a mismatch invalidates the trial's latency. An ``error`` without a cause means that
the leader's data could not be compared, for example because it has uncommitted writes.

If the leader knows a follower by another name than its ``--follower`` URL, the log positions decide
only whether differing keys count as behind.
"""

import math
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractContextManager, suppress
from contextvars import ContextVar
from copy import replace
from typing import Literal, Protocol, Self, get_args

import msgspec

from orchestration.engines.interface.capabilities import positions_of
from orchestration.engines.interface.spec import NO_DELAY_MS, ClusterSpec
from orchestration.engines.interface.status import FollowerPosition, Node, Positions
from orchestration.errors import ClusterError
from orchestration.system.polling import POLL_S
from orchestration.text import count

# From best to worst: a cluster has the status of its worst replica.
ParityStatus = Literal["match", "none", "error", "mismatch"]
MAX_NAMED_KEYS = 20
MAX_COMPARISONS = 20
COMPARE_AGAIN_AFTER_S = 1.0


class ReplicaParity(msgspec.Struct, frozen=True, omit_defaults=True):
    """The comparison of one follower with its leader. `MAX_NAMED_KEYS` limits its lists.

    Attributes:
        url: the follower's URL, or its name if only positions were compared.
        status: ``mismatch`` if it differs although it has caught up, and ``error`` if it did not
            catch up or could not be compared.
        mismatch_keys, extra_keys: keys that the follower lacks or has with another version or
            value, and keys that only the follower has. Both lists are sorted, and have at most 20.
        detail: a clause that explains the status, or empty.
        cause: why the status is ``error``, if that is due to this follower.
        differing_keys: how many keys are missing, different or extra. It is absent for a match, if
            no keys were read, or if the run did not record it.
        node_id: the name of a follower of the built-in store. A run stores it only if that follower
            did not match.
    """

    url: str
    status: ParityStatus
    mismatch_keys: tuple[str, ...] | None = None
    extra_keys: tuple[str, ...] | None = None
    detail: str = ""
    cause: Literal["behind", "unreachable"] | None = None
    differing_keys: int | None = None
    node_id: str | None = None

    @property
    def state(self) -> str:
        """The status, or the cause in place of ``error``."""
        return self.cause or self.status

    @property
    def was_read(self) -> bool:
        return self.status == "match" or self.differing_keys is not None

    @property
    def named_keys(self) -> tuple[str, ...]:
        return (*(self.mismatch_keys or ()), *(self.extra_keys or ()))


def worst_check(checks: Iterable[ReplicaParity]) -> ReplicaParity:
    """Return the check with the worst status, and of those the one with the most differing keys."""
    statuses = get_args(ParityStatus)
    return max(checks, key=lambda check: (statuses.index(check.status), check.differing_keys or 0))


def as_behind(check: ReplicaParity) -> ReplicaParity:
    """Turn a mismatch into an error: a follower that is behind may still receive the writes."""
    return replace(check, status="error", cause="behind") if check.status == "mismatch" else check


class Parity(msgspec.Struct, frozen=True):
    """The comparison of all followers.

    Attributes:
        status: ``none`` if no replica was checked.
        key_count: how many of the leader's keys were compared; None if no data was read.
        connected: after a trial on an existing cluster, how many followers were connected. It
            includes those that do not count toward k, and so were not compared.
    """

    status: ParityStatus
    replicas: tuple[ReplicaParity, ...] = ()
    key_count: int | None = None
    connected: int | None = None

    @classmethod
    def of(cls, replicas: Iterable[ReplicaParity], key_count: int | None = None) -> Self:
        comparisons = tuple(replicas)
        statuses = [replica.status for replica in comparisons]
        worst: ParityStatus = max(statuses, key=get_args(ParityStatus).index, default="none")
        return cls(worst, comparisons, key_count)

    @property
    def absent(self) -> list[ReplicaParity]:
        """The followers that were behind or unreachable."""
        return [replica for replica in self.replicas if replica.cause]


# How long to wait for followers that no longer catch up; the longest link delay is added.
SETTLE_TIMEOUT_S = 10.0
# After this long, a command prints which followers it waits for.
PATIENCE_S = 1.0


class Replicas(Protocol):
    """The part of a cluster that the check reads."""

    @property
    def leader_url(self) -> str: ...

    @property
    def follower_urls(self) -> Mapping[str, str]: ...

    def contents(self, url: str) -> Mapping[str, str]: ...


class CheckAbandonedError(Exception):
    """Nobody needs the result of the replica check any longer; see `abandoned_if`."""


_is_unwanted: ContextVar[Callable[[], bool]] = ContextVar("is_unwanted", default=lambda: False)


def abandoned_if(is_unwanted: Callable[[], bool]) -> AbstractContextManager[object]:
    """Within this context, a check that waits for followers raises `CheckAbandonedError` then."""
    return _is_unwanted.set(is_unwanted)


def abandon_if_unwanted() -> None:
    if _is_unwanted.get()():
        raise CheckAbandonedError


def wait_until_settled(
    behind: Callable[[], Mapping[str, int]],
    say: Callable[[str], None],
    *,
    longest_delay_ms: float = 0.0,
    clock: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
) -> None:
    """Return once no follower is behind, or the followers have stopped catching up.

    After an overload they may need a minute, so there is no time limit while they make progress.
    If other clients keep writing, the followers never catch up, but their lag also stops shrinking.

    Args:
        behind: returns the followers that are behind, each with the number of entries it lacks.
        say: prints once which followers are behind, after `PATIENCE_S`.
        longest_delay_ms: upper end of the injected link delays, added to `SETTLE_TIMEOUT_S`.
        clock: seconds, monotonic.
        sleep: waits that many seconds.
    """
    began_s = progress_s = clock()
    fewest, is_reported = math.inf, False
    while lags := behind():
        abandon_if_unwanted()
        now_s = clock()
        missing = sum(lags.values())
        if missing < fewest:
            fewest, progress_s = missing, now_s
        if now_s >= progress_s + SETTLE_TIMEOUT_S + longest_delay_ms / 1_000:
            return
        if not is_reported and now_s >= began_s + PATIENCE_S:
            say(f"Waiting for these followers to catch up: {', '.join(lags)}.")
            is_reported = True
        sleep(POLL_S)


def _longest_delay_ms(cluster: Replicas) -> float:
    """Return the longest injected delay. The base classes have a spec; other clusters need none."""
    spec = getattr(cluster, "spec", None)
    return max(spec.delay_ms or NO_DELAY_MS) if isinstance(spec, ClusterSpec) else 0.0


def behind(positions: Positions | None, goal: int) -> dict[str, int]:
    """How many entries each connected follower is behind ``goal``."""
    return {
        follower.name: goal - follower.position
        for follower in late_followers(positions, goal)
        if follower.position is not None
    }


def late_followers(positions: Positions | None, goal: int) -> list[FollowerPosition]:
    """The followers that have not reached ``goal``, or are not replicating."""
    followers = positions.followers if positions else ()
    return [
        follower for follower in followers if follower.position is None or follower.position < goal
    ]


def _lags(cluster: Replicas, goal: int) -> dict[str, int]:
    """How far each follower that may still reach ``goal`` is behind the leader.

    The lag is not measured from ``goal``, or a follower that stays an hour behind a busy leader
    would make progress for that hour.
    """
    positions = positions_of(cluster)
    if positions is None:
        return {}
    lags = {}
    for name, position in late_followers(positions, goal):
        if position is not None:
            lags[name] = positions.leader - position
        elif _is_running_here(_node_named(cluster, name)):
            lags[name] = positions.leader  # it may be reconnecting, as after a failover
    return lags


def _node_named(cluster: Replicas, name: str) -> Node | None:
    """Positions name a follower by its node or by its URL. An existing cluster has no nodes."""
    nodes: Iterable[Node] = getattr(cluster, "nodes", ())
    return next((node for node in nodes if name in {node.node_id, node.url}), None)


def _is_running_here(node: Node | None) -> bool:
    return node is not None and node.process is not None and node.process_state is None


def wait_for_position(cluster: Replicas) -> None:
    """Wait until the connected followers have what the leader has now, or make no progress."""
    if now := positions_of(cluster):
        wait_until_settled(
            lambda: behind(positions_of(cluster), now.leader),
            lambda _: None,
            longest_delay_ms=_longest_delay_ms(cluster),
        )


def compare_followers(
    follower_urls: Mapping[str, str],
    compare_one: Callable[[str, str], ReplicaParity],
    key_count: int | None,
) -> Parity:
    """Compare each follower: ``compare_one`` gets its key and value in ``follower_urls``."""

    def result(known_url: str, url: str) -> ReplicaParity:
        try:
            return compare_one(known_url, url)
        except ClusterError as problem:
            return ReplicaParity(url, "error", detail=str(problem), cause="unreachable")

    return Parity.of(map(result, follower_urls, follower_urls.values(), strict=True), key_count)


def nothing_compared(follower_urls: Mapping[str, str], reason: object) -> Parity:
    """Return an ``error`` for each follower: the leader's data cannot be compared."""
    detail = f"the leader's data could not be read: {reason}"
    return Parity.of(ReplicaParity(url, "error", detail=detail) for url in follower_urls.values())


def compare(
    url: str, leader: Mapping[str, object], follower: Mapping[str, object]
) -> ReplicaParity:
    """Compare a leader's keys and their values with those of the follower at ``url``."""
    mismatch = sorted(key for key, value in leader.items() if follower.get(key) != value)
    extra = sorted(follower.keys() - leader.keys())
    if not mismatch and not extra:
        return ReplicaParity(url=url, status="match")
    counts = {"missing or different key": len(mismatch), "extra key": len(extra)}
    return ReplicaParity(
        url=url,
        status="mismatch",
        mismatch_keys=tuple(mismatch[:MAX_NAMED_KEYS]),
        extra_keys=tuple(extra[:MAX_NAMED_KEYS]),
        detail=" and ".join(count(keys, noun) for noun, keys in counts.items() if keys),
        differing_keys=len(mismatch) + len(extra),
    )


def compare_contents(
    cluster: Replicas,
    say: Callable[[str], None] = lambda _: None,
    *,
    tag: str = "",
    clock: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
) -> Parity:
    """Wait until the followers have caught up with the leader, then compare all their keys.

    A follower matches only if it has reached the position that the leader had at the start. Other
    clients may keep writing, except to the compared keys. A ``tag`` selects the keys that have it.
    """

    def contents(url: str) -> dict[str, str]:
        return {key: value for key, value in cluster.contents(url).items() if tag in key}

    def compare_once() -> Parity | None:
        """Return None if a change of the leader's data may explain a mismatch."""
        # In this order, a follower that reaches the goal has every write that was read here.
        leader = contents(cluster.leader_url)
        first = positions_of(cluster)
        goal = first.leader if first else 0
        wait_until_settled(
            lambda: _lags(cluster, goal),
            say,
            longest_delay_ms=_longest_delay_ms(cluster),
            clock=clock,
            sleep=sleep,
        )
        late = late_followers(positions_of(cluster), goal)
        parity = compare_followers(
            cluster.follower_urls, lambda _, url: compare(url, leader, contents(url)), len(leader)
        )
        if parity.status == "mismatch" and contents(cluster.leader_url) != leader:
            return None
        return _with_late_followers(parity, late, cluster)

    # An overloaded leader keeps applying writes that their clients have abandoned.
    try:
        for _ in range(MAX_COMPARISONS):
            if parity := compare_once():
                return parity
            abandon_if_unwanted()
            sleep(COMPARE_AGAIN_AFTER_S)
    except ClusterError as problem:
        return nothing_compared(cluster.follower_urls, problem)
    return nothing_compared(cluster.follower_urls, "it was still changing")


def _with_late_followers(
    parity: Parity, late: Iterable[FollowerPosition], cluster: Replicas
) -> Parity:
    """Report each late follower as behind, whatever the comparison of its keys has found."""
    late_by_url = {}
    for follower in late:
        node = _node_named(cluster, follower.name)
        late_by_url[node.url if node else follower.name] = follower
    checks = []
    other_problems = 0
    for check in parity.replicas:
        if check.url in late_by_url:
            checks.append(_of_late_follower(check, late_by_url.pop(check.url)))
            continue
        checks.append(check)
        if check.status != "match":
            other_problems += 1
    # An existing cluster may know its followers by other names than their URLs. Those are counted.
    if other_problems <= len(late_by_url):
        return Parity.of(map(as_behind, checks), parity.key_count)
    return Parity.of(checks, parity.key_count)


def _of_late_follower(check: ReplicaParity, follower: FollowerPosition) -> ReplicaParity:
    """Equal keys are no match either, because the missing writes may be in the user's own data."""
    if check.status != "match":
        return as_behind(check)
    reason = "is not replicating from" if follower.position is None else "did not catch up with"
    detail = f"no compared key differs, but it {reason} the leader"
    return replace(check, status="error", cause="behind", detail=detail, differing_keys=0)


def compare_positions(cluster: Replicas, *, timeout_s: float = math.inf, hint: str = "") -> Parity:
    """Check that every follower reaches the leader's current log position; no data is read.

    Other clients may keep writing.

    Args:
        timeout_s: the longest wait for followers that are still catching up.
        hint: a clause on how to compare more, for the detail of a follower that matches.
    """
    deadline_s = time.monotonic() + timeout_s

    def positions() -> Positions:
        return positions_of(cluster) or Positions(0, ())

    try:
        first = positions()
        goal = first.leader
        with suppress(ClusterError):
            wait_until_settled(
                lambda: behind(positions(), goal) if time.monotonic() < deadline_s else {},
                lambda _: None,
                longest_delay_ms=_longest_delay_ms(cluster),
            )
        followers = list(positions().followers)
    except ClusterError as problem:
        return nothing_compared({"": cluster.leader_url}, problem)
    # A leader may stop listing a follower during the wait, for example because it lags.
    listed = {follower.name for follower in followers}
    followers += [late for late in late_followers(first, goal) if late.name not in listed]
    return Parity.of(_by_position(follower, goal, hint) for follower in followers)


def _by_position(follower: FollowerPosition, leader: int, hint: str) -> ReplicaParity:
    if follower.position is None:
        detail = "it is not replicating from the leader"
        return ReplicaParity(follower.name, "error", detail=detail, cause="unreachable")
    if follower.position < leader:
        return ReplicaParity(
            follower.name, "error", detail="it did not catch up with the leader", cause="behind"
        )
    detail = "only log positions were compared" + (f"; {hint}" if hint else "")
    return ReplicaParity(follower.name, "match", detail=detail)
