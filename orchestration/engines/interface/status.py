"""What a running cluster reports about itself, as typed values."""

from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path
from typing import NamedTuple

import msgspec
import psutil

from orchestration.analysis.guarantees import QuorumSetting
from orchestration.analysis.links import Link
from orchestration.system import processes
from orchestration.system.processes import ProcessMark


@dataclass(frozen=True, slots=True)
class Node:
    """A node into which faults can be injected.

    Attributes:
        process: None if the node runs in a container or was not started here.
        data_dir: None if the data is only in memory, or its folder is unknown.
        has_one_thread: whether the main thread of its process does all the work.
        pid_file: names the server, if ``process`` is an agent that starts one and outlives it.
        unplug_signal: partitions and freezes the node in one step; None if it has no such signal.
        log_path: None if its log is not on this machine.
        log_start: the size of the log when it was started; earlier starts wrote that part.
    """

    node_id: str
    url: str
    process: ProcessMark | None
    data_dir: Path | None = field(default=None, kw_only=True)
    has_one_thread: bool = field(default=True, kw_only=True)
    pid_file: Path | None = field(default=None, kw_only=True)
    unplug_signal: int | None = field(default=None, kw_only=True)
    log_path: Path | None = field(default=None, kw_only=True)
    log_start: int = field(default=0, kw_only=True)

    @property
    def last_lines(self) -> str:
        """The last lines that it has logged since it was started."""
        return processes.tail(self.log_path, self.log_start) if self.log_path else "(no log)"

    @property
    def process_state(self) -> NodeState | None:
        """Killed or frozen; None if its process is running, or is not on this machine."""
        if self.process is None:
            return None
        with suppress(psutil.NoSuchProcess):
            if process := processes.find_own(self.process):
                return NodeState.FROZEN if process.status() == psutil.STATUS_STOPPED else None
        return NodeState.KILLED

    @property
    def server(self) -> ProcessMark | None:
        """The process that serves clients now."""
        if self.pid_file is None:
            return self.process
        with suppress(psutil.NoSuchProcess):
            if server := processes.server_of(self.pid_file):
                return processes.mark(server.pid)
        return None


class Quorum(NamedTuple):
    """How many followers have to acknowledge a write, of how many, and whether k cannot change."""

    k: int
    followers: int
    is_fixed: bool = False


class ClusterInfo(NamedTuple):
    """What the nodes of a cluster report about it.

    Attributes:
        ack: when nodes acknowledge a write, such as memory or fsync.
        delay_ms: the range of the injected link delays; None if the links are real.
        delay_model: whether an entry may overtake another one on its link.
        version: the engine's name and version; empty for the built-in store.
        program: the path of the server's program; empty for the built-in store and existing
            clusters.
        relay_ms: what the relay that injects the delays itself adds to a round trip; None without
            a relay.
        links: one for each follower, where they differ.
        follower_names: the names of an existing cluster's followers that count, if it has names.
        left_out_names: its other followers, if they can still acknowledge writes.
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


class NodeState(StrEnum):
    UP = "up"
    JOINING = "joining"  # it is running, but its acknowledgments do not count yet
    FROZEN = "frozen"
    KILLED = "killed"
    PARTITIONED = "partitioned"
    UNREACHABLE = "unreachable"


class NodeStatus(msgspec.Struct, frozen=True, kw_only=True):
    """One node at one moment.

    Attributes:
        url: empty for a follower that only the leader knows, by name.
        position: its position in the log, in `Engine.lag_unit`; None if that is unknown.
        lag: how far a follower is behind the leader, in the same unit.
        detail: why it is not up, as a clause; empty if there is nothing to add.
        link: a follower's link to the current leader; None if its delays are unknown.
    """

    name: str
    url: str
    state: NodeState
    is_leader: bool = False
    position: int | None = None
    lag: int | None = None
    detail: str = ""
    link: Link | None = None


class ClusterStatus(msgspec.Struct, frozen=True, kw_only=True):
    """A cluster at one moment.

    Attributes:
        leader_url: empty if no leader is reachable.
        quorum: the last known one, if no leader is reachable.
        nodes: in a fixed order, which a failover does not change.
        can_start_nodes: false while a killed node would have no leader to copy its data from.
        links: the injected delays, as in `ClusterSpec.links`; empty if none are known.
        epoch: the leader's epoch; 0 if the engine does not report one.
        committed: the leader's committed position; 0 if positions do not count writes.
        quorum_setting: None if writes wait for any k of the followers.
    """

    leader_url: str
    quorum: Quorum
    nodes: tuple[NodeStatus, ...]
    can_start_nodes: bool = True
    links: tuple[Link, ...] = ()
    delay_model: str = "independent"
    epoch: int = 0
    committed: int = 0
    quorum_setting: QuorumSetting | None = None

    def node(self, name: str) -> NodeStatus:
        return next(node for node in self.nodes if node.name == name)


class Promotion(NamedTuple):
    """The result of a failover.

    Attributes:
        leader_url: the URL of the new leader.
        is_forced: whether no reachable follower was guaranteed to have every acknowledged write.
        epoch: the new leader's; 0 if it is unknown.
        kept: the last log position that survived; None if it is unknown.
        k: the write quorum now in force; None if it is unknown or has not changed.
    """

    leader_url: str
    is_forced: bool = False
    epoch: int = 0
    kept: int | None = None
    k: int | None = None


class Acknowledgments(NamedTuple):
    """How many writes a leader has counted since it started.

    Attributes:
        waits: by k and the time in ms until k followers had the write.
        ranks: by a follower's URL and its rank, which is 1 for the first to acknowledge.
    """

    waits: Counter[tuple[int, float]]
    ranks: Counter[tuple[str, int]]


class Written(NamedTuple):
    """How many writes a leader has counted since it started.

    Attributes:
        start: identifies this start of the leader.
        writes: in the engine's own unit: the built-in store counts a batch as one, and PostgreSQL
            counts rows.
    """

    start: str
    writes: int

    def since(self, earlier: Written) -> int | None:
        """The number of writes since then; None if the leader restarted or was replaced."""
        return self.writes - earlier.writes if self.start == earlier.start else None


class Snapshot(NamedTuple):
    """The keys and values of the nodes that could be read, at about the same time.

    Attributes:
        followers: by URL.
        read_at_ns: `time.perf_counter_ns` when the last of them had responded.
    """

    leader: dict[str, str]
    followers: dict[str, dict[str, str]]
    read_at_ns: int


class FollowerPosition(NamedTuple):
    """A follower's log position; None if it is not connected, or its replication has stopped."""

    name: str
    position: int | None


class Positions(NamedTuple):
    """The log positions of all replicas, in entries or in bytes."""

    leader: int
    followers: tuple[FollowerPosition, ...]


class Leftover(NamedTuple):
    """What another run has changed in an existing cluster, and whether it is known to be alive."""

    text: str
    is_live: bool = False
