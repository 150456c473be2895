"""The interface of all clusters, the comparison of their replicas, and groups of clusters."""

import math
import time
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass, field, replace
from importlib import import_module
from pathlib import Path
from typing import Any, Generic, Literal, NamedTuple, Protocol, Self, TypeVar, get_args

import msgspec
import psutil

from orchestration.analysis.links import Link, each_of, same_links
from orchestration.engines.registry import Ack, DelayModel, Place, find
from orchestration.errors import ClusterError
from orchestration.system import processes
from orchestration.system.processes import ProcessMark
from orchestration.text import count, exact


@dataclass(frozen=True, slots=True)
class Node:
    """A node on which faults can act.

    Attributes:
        process: None if the node runs in a container or was not started here.
        data_dir: None if the data is only in memory, or its folder is unknown.
        has_one_thread: whether the main thread of its process does all the work.
        pid_file: names the server, if ``process`` is an agent that starts one and outlives it.
        unplug_signal: cuts the node off and freezes it in one step; None if it has no such signal.
    """

    node_id: str
    url: str
    process: ProcessMark | None
    data_dir: Path | None = field(default=None, kw_only=True)
    has_one_thread: bool = field(default=True, kw_only=True)
    pid_file: Path | None = field(default=None, kw_only=True)
    unplug_signal: int | None = field(default=None, kw_only=True)

    @property
    def server(self) -> ProcessMark | None:
        """The process that serves clients now."""
        if self.pid_file is None:
            return self.process
        with suppress(psutil.NoSuchProcess):
            if found := processes.server_of(self.pid_file):
                return processes.mark(found.pid)
        return None


class Quorum(NamedTuple):
    """How many followers have to acknowledge a write, of how many, and whether k cannot change."""

    k: int
    followers: int
    is_fixed: bool = False


class Facts(NamedTuple):
    """What the nodes of a cluster say about it, for reports.

    Attributes:
        ack: when nodes acknowledge a write, such as memory or fsync.
        delay_ms: the range of the injected link delays; None if links are what they are.
        delay_model: whether an entry may overtake another one on its link.
        version: the engine's name and version; empty for the built-in store.
        program: the path of the server's program; empty for the built-in store and existing
            clusters.
        relay_ms: what the relay that injects the delays itself adds to a round trip; None without
            a relay.
        links: one for each follower, where they differ.
        follower_names: the names of an existing cluster's followers that count, if it has names.
        left_out_names: its other followers, if they can acknowledge writes all the same.
    """

    ack: str
    delay_ms: tuple[float, float] | None = (0.0, 0.0)
    delay_model: str = "independent"
    version: str = ""
    program: str = ""
    relay_ms: float | None = None
    links: tuple[Link, ...] = ()
    follower_names: tuple[str, ...] = ()
    left_out_names: tuple[str, ...] = ()


class Promotion(str):
    """The URL of a new leader, and whether its promotion had to be forced.

    A promotion is forced if no reachable follower is guaranteed to have every acknowledged write.
    This is a `str` because `Cluster.promote` is public, and has always returned the URL.
    """

    __slots__ = ("is_forced",)
    is_forced: bool

    def __new__(cls, url: str, *, is_forced: bool) -> Self:
        promotion = super().__new__(cls, url)
        promotion.is_forced = is_forced
        return promotion


class Written(NamedTuple):
    """How many writes a leader has counted since it started.

    Attributes:
        start: identifies this start of the leader.
        writes: in the engine's own unit: the built-in store counts a batch as one, and PostgreSQL
            counts rows.
    """

    start: str
    writes: int

    def since(self, earlier: "Written") -> int | None:
        """How many writes came since then; None if the leader restarted or was replaced."""
        return self.writes - earlier.writes if self.start == earlier.start else None


class FollowerPosition(NamedTuple):
    """A follower's log position; None if the follower is not connected to its leader."""

    name: str
    position: int | None


class Positions(NamedTuple):
    """The log positions of all replicas, in entries or in bytes."""

    leader: int
    followers: tuple[FollowerPosition, ...]


class Cluster(Protocol):
    """One leader and n followers.

    Call ``start`` first and ``stop`` last, also after a failed start: ``stop`` ends exactly what
    ``start`` began, and ignores nodes that have ended already. Any other call raises `ClusterError`
    if a node that it needs does not answer.
    """

    @property
    def leader_url(self) -> str:
        """Where the leader answers: a URL or DSN without secrets, for the engine's driver."""
        ...

    @property
    def follower_urls(self) -> Mapping[str, str]:
        """Each follower's URL as the leader knows it, mapped to the URL that works from here."""
        ...

    @property
    def nodes(self) -> Sequence[Node]:
        """The nodes on which faults may act; for existing clusters see `ClusterOrder.may_fail`."""
        return ()

    def start(self) -> None:
        """Start the cluster; returns once its leader is ready."""
        ...

    def stop(self) -> None:
        """End the cluster, or restore an existing one.

        Raises:
            ClusterError: Nodes still run, or settings are not restored; it says what to do.
        """
        ...

    def warning(self) -> str:
        """What using an existing cluster changes for its owner; empty if it only gets load."""
        return ""

    def set_quorum(self, k: int) -> None:
        """Have each write wait for ``k`` followers; if clients send k, only remember it.

        Returns once k is in force. It does not wait for followers that are down.
        """
        ...

    def quorum(self) -> Quorum:
        """The write quorum in force; an existing cluster reports it even before ``start``."""
        ...

    def waits(self) -> Counter[tuple[int, float]]:
        """What each k would cost: how many writes would have waited for (k followers, so many ms).

        They are a sample, which k=0 has whole; empty if the engine does not report it.
        """
        return Counter()

    def facts(self) -> Facts: ...

    def positions(self) -> Positions | None:
        """The replicas' positions, cheap enough to poll; None if the engine has none."""
        return None

    def written(self) -> Written | None:
        """The leader's own count of writes; None if the engine does not report it."""
        return None

    def unconfirmed(self) -> int | None:
        """How many writes the leader acknowledged although fewer than k followers had them.

        None if the engine never does that, or tells the client.
        """
        return None

    def chunks(self) -> Sequence[int] | None:
        """How many chunks of data the relay has delayed so far, per link; None without a relay."""
        return None

    def find_leader(self) -> None:
        """Set `leader_url` to the node that leads now, if the nodes elect their leader."""
        return

    def check(self) -> None:
        """Raise `ClusterError` with the reason unless the leader answers."""
        ...

    def contents(self, url: str) -> Mapping[str, str]:
        """All keys that the node at ``url`` holds, with their values."""
        ...

    def compare(self, say: Callable[[str], None] = lambda _: None) -> "Parity":
        """Compare each follower's data with the leader's, once writes have stopped.

        A follower that does not answer has the status ``error``, and causes no exception.

        Args:
            say: prints which followers are behind, if waiting for them takes long.
        """
        return compare_contents(self, say)

    def promote(self, rule: str) -> str:
        """Replace the leader by one of the rules in `Engine.promotes`; return the new leader's URL.

        The URL is a `Promotion` if the tool chose the leader. The built-in store also has the rule
        `FORCED`.

        Raises:
            ClusterError: No node was promoted, or the outcome is unknown.
        """
        raise ClusterError(f"This cluster does not support the promotion rule {rule}.")

    def restart(self, node_id: str) -> None:
        """Have a killed node or a former leader follow the present leader.

        `is_whole` returns true once it does.
        """
        raise ClusterError(f"Cannot restart {node_id}, because Quorumeter did not start it.")

    def isolate(self, node_id: str, *, is_on: bool) -> None:
        """Cut a node off from all other nodes, but not from clients; or reconnect it."""
        del is_on
        raise ClusterError(
            f"Cannot isolate {node_id}, because this cluster does not support network partitions."
        )

    def is_whole(self) -> bool:
        """Whether all other nodes follow the leader, and their acknowledgments count."""
        return False


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterOrder:
    """Describes the cluster that `make_cluster` returns.

    Attributes:
        engine: its name; `make_cluster` sets it, as one module may serve several engines.
        place: where its nodes run.
        followers: n; ignored for an existing cluster.
        name: Docker Compose's project name, unique on this machine.
        log_dir: receives the nodes' logs; created if missing.
        data_dir: receives the nodes' data; None if they need no disk.
        ack: when nodes acknowledge a write.
        delay_ms: range of the injected link delays; None leaves those in force.
        links: one for all followers, or one for each, if there is more to say than that range.
        delay_model: whether an entry may overtake another one on its link; None as above.
        delay_seed: seed of the delays.
        write_quorum: the built-in store's initial k; None leaves it to the leader.
        port: the built-in leader's port; followers get the next ones. None: free ports.
        settings: the engine's own, by the names in `Engine.settings`.
        secret: the servers' password; if empty, local servers get a random one.
        cores: the CPU cores that local nodes may use; empty is all.
        attach_url: the URL of a node of an existing cluster.
        reached_urls: URLs at which its followers answer from here.
        replica_names: the followers that count; if empty, all that are fit for a failover.
        may_fail: whether faults may act on the nodes of an existing cluster.
        tag: a text in all keys that we write to an existing cluster; such keys are deleted at the
            end.
        planned_bytes: about how much the load will write to it at most; 0 if unknown.
        variables: environment variables for local nodes of the built-in store.
        held: delays stop signals while a process is started and its pid noted.
        say: prints a sentence for the user.
    """

    engine: str = ""
    place: Place
    followers: int = 0
    name: str = ""
    log_dir: Path | None = None
    data_dir: Path | None = None
    ack: Ack = ""
    delay_ms: tuple[float, float] | None = None
    links: tuple[Link, ...] = ()
    delay_model: DelayModel | None = None
    delay_seed: int | None = None
    write_quorum: int | None = None
    port: int | None = None
    settings: Mapping[str, str] = field(default_factory=dict)
    secret: str = field(default="", repr=False)
    cores: tuple[int, ...] = ()
    attach_url: str = ""
    reached_urls: tuple[str, ...] = ()
    replica_names: tuple[str, ...] = ()
    may_fail: bool = False
    tag: str = ""
    planned_bytes: int = 0
    variables: Mapping[str, str] = field(default_factory=dict)
    held: Callable[[], AbstractContextManager[None]] = nullcontext
    say: Callable[[str], None] = lambda _: None

    @property
    def each_link(self) -> tuple[Link, ...]:
        """The link to each follower."""
        links = self.links or same_links(1, self.delay_ms or (0.0, 0.0))
        return each_of(links, self.followers)


class EngineModule(Protocol):
    def make_cluster(self, order: ClusterOrder) -> Cluster: ...


def make_cluster(engine: str, order: ClusterOrder) -> Cluster:
    """A cluster of this engine, not started yet."""
    module: EngineModule = import_module(find(engine).module)
    return module.make_cluster(replace(order, engine=engine))


# --------------------------------------------------------------------------------------------------
# Compares the data of all replicas of a cluster, for any engine.

# From best to worst: a cluster has the status of its worst replica.
ParityStatus = Literal["match", "none", "error", "mismatch"]
MAX_NAMED_KEYS = 20


class ReplicaParity(msgspec.Struct, frozen=True, omit_defaults=True):
    """The comparison of one follower with its leader.

    Attributes:
        url: the follower's URL, or its name if only positions were compared.
        status: ``error`` if the two could not be compared; ``detail`` has the reason.
        mismatch_keys: keys that the follower lacks, or has with another version or value.
        extra_keys: keys that only the follower has. Both lists are sorted, and have at most
            `MAX_NAMED_KEYS`.
        detail: a clause that explains the status, or empty.
    """

    url: str
    status: ParityStatus
    mismatch_keys: tuple[str, ...] | None = None
    extra_keys: tuple[str, ...] | None = None
    detail: str = ""


class Parity(msgspec.Struct, frozen=True):
    """The comparison of all followers; the status is "none" if there are none."""

    status: ParityStatus
    replicas: tuple[ReplicaParity, ...] = ()

    @classmethod
    def of(cls, replicas: Iterable[ReplicaParity]) -> Self:
        found = tuple(replicas)
        statuses = [replica.status for replica in found]
        return cls(max(statuses, key=get_args(ParityStatus).index, default="none"), found)


# How long to wait for followers that no longer catch up; the longest link delay is added.
SETTLE_TIMEOUT_S = 10.0
POLL_S = 0.02
# After this long, a command prints which followers it waits for.
PATIENCE_S = 1.0


def wait_until(condition: Callable[[], bool], problem: str, timeout_s: float = 30.0) -> None:
    """Return once a condition holds; if it raises `ClusterError`, it is tried again.

    Raises:
        ClusterError: It did not hold in time. The message contains ``problem``, a clause such as
            "node1 is not ready".
    """
    deadline_s = time.monotonic() + timeout_s
    while True:
        last_error = ""
        try:
            if condition():
                return
        except ClusterError as error:
            last_error = f" Last error: {error}"
        if time.monotonic() > deadline_s:
            raise ClusterError(f"Timed out after {exact(timeout_s)} s: {problem}.{last_error}")
        time.sleep(POLL_S)


def close_all(connections: dict[str, Any]) -> None:
    """Close and forget the connections of a client library."""
    while connections:
        with suppress(Exception):  # pymysql raises an error if one is closed already
            connections.popitem()[1].close()


def wait_until_settled(
    behind: Callable[[], Mapping[str, int]],
    say: Callable[[str], None],
    *,
    longest_delay_ms: float = 0.0,
    clock: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
) -> None:
    """Return once no follower is behind, or the followers have stopped catching up.

    After an overload they may need a minute to catch up, so there is no limit while they do. If
    other clients keep writing, they never get there, but then they also stop coming closer.

    Args:
        behind: returns the followers that are behind, each with the number of entries it lacks.
        say: prints once which followers are behind, after `PATIENCE_S`.
        longest_delay_ms: upper end of the injected link delays, added to `SETTLE_TIMEOUT_S`.
        clock: seconds, monotonic.
        sleep: waits that many seconds.
    """
    began_s = progress_s = clock()
    fewest, is_said = math.inf, False
    while found := behind():
        now_s, missing = clock(), sum(found.values())
        if missing < fewest:
            fewest, progress_s = missing, now_s
        if now_s >= progress_s + SETTLE_TIMEOUT_S + longest_delay_ms / 1_000:
            return
        if not is_said and now_s >= began_s + PATIENCE_S:
            say(f"Waiting for these followers to catch up: {', '.join(found)}.")
            is_said = True
        sleep(POLL_S)


def behind(positions: Positions | None, goal: int | None = None) -> dict[str, int]:
    """How many entries each connected follower is behind ``goal``, or else behind the leader."""
    if positions is None:
        return {}
    wanted = positions.leader if goal is None else goal
    return {
        follower.name: wanted - follower.position
        for follower in positions.followers
        if follower.position is not None and follower.position < wanted
    }


def compare_followers(
    follower_urls: Mapping[str, str], compare_one: Callable[[str, str], ReplicaParity]
) -> Parity:
    """Compare each follower: ``compare_one`` gets its key and value in ``follower_urls``."""

    def result(known_url: str, url: str) -> ReplicaParity:
        try:
            return compare_one(known_url, url)
        except ClusterError as problem:
            return ReplicaParity(url, "error", detail=str(problem))

    return Parity.of(result(known_url, url) for known_url, url in follower_urls.items())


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
    return ReplicaParity(
        url=url,
        status="mismatch",
        mismatch_keys=tuple(mismatch[:MAX_NAMED_KEYS]),
        extra_keys=tuple(extra[:MAX_NAMED_KEYS]),
        detail=(
            f"{count(len(mismatch), 'missing or different key')} and "
            f"{count(len(extra), 'extra key')}"
        ),
    )


def compare_contents(
    cluster: Cluster,
    say: Callable[[str], None] = lambda _: None,
    *,
    tag: str = "",
    clock: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
) -> Parity:
    """Wait until the followers have caught up with the leader, then compare all their keys.

    Writes must have stopped. With a ``tag``, other clients may go on: then only keys with the tag
    are compared, and followers have to reach the position that the leader has now.
    """

    def contents(url: str) -> dict[str, str]:
        return {key: value for key, value in cluster.contents(url).items() if tag in key}

    try:
        first = cluster.positions() if tag else None
        goal = None if first is None else first.leader
        wait_until_settled(lambda: behind(cluster.positions(), goal), say, clock=clock, sleep=sleep)
        leader = contents(cluster.leader_url)
    except ClusterError as problem:
        return nothing_compared(cluster.follower_urls, problem)
    return compare_followers(
        cluster.follower_urls, lambda _, url: compare(url, leader, contents(url))
    )


# --------------------------------------------------------------------------------------------------
# Several clusters at the same time, of which one is measured.

K = TypeVar("K", bound=Hashable)


class ClusterGroup(Generic[K]):
    """The clusters of a run: one for each kind of acknowledgment and each number of members.

    All run at the same time, so that their trials can take turns. Those that are not measured only
    exchange heartbeats.
    """

    def __init__(self, clusters: Mapping[K, Cluster]) -> None:
        self._clusters = dict(clusters)
        self.used = next(iter(self._clusters.values()))
        """The cluster that is measured now."""

    def __iter__(self) -> Iterator[K]:
        return iter(self._clusters)

    def use(self, kind: K) -> Cluster:
        """Make the cluster of this kind the one that is measured."""
        self.used = self._clusters[kind]
        return self.used

    def positions(self) -> Positions | None:
        return self.used.positions()

    def start(self) -> None:
        for cluster in self._clusters.values():
            cluster.start()

    def stop(self) -> None:
        """End all clusters, even if one of them fails to end.

        Raises:
            ClusterError: The message has those of all clusters that failed to end.
        """
        problems = []
        for cluster in self._clusters.values():
            try:
                cluster.stop()
            except ClusterError as problem:
                problems.append(str(problem))
        if problems:
            raise ClusterError(" ".join(problems))
