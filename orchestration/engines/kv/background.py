"""Background clusters of the built-in store.

They need no supervisor. The servers of other engines rely on one to run the relay, and to remember
the leader and k. The store's nodes delay their own links, know their leader and k, and have an API
for their control. So commands call the nodes directly, and share only the state file. The same code
serves containers, whose processes belong to Docker, and the clusters of earlier releases.
"""

import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from copy import replace
from typing import Self

import msgspec
import psutil

from orchestration.engines.background.base import Background, already_running, why_not_visible
from orchestration.engines.base.local import START_TIMEOUT_S
from orchestration.engines.base.startup import running_cluster
from orchestration.engines.base.state import StateFile
from orchestration.engines.interface.administration import Administration
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.protocol import Cluster
from orchestration.engines.interface.spec import Attached, ClusterSpec, Compose
from orchestration.engines.interface.status import Node
from orchestration.engines.kv import KV
from orchestration.engines.kv.administration import KvAdministration
from orchestration.engines.kv.attached import AttachedKvCluster
from orchestration.engines.kv.client import Health, NodeClient, newest_leader
from orchestration.engines.kv.compose import NODE_IDS, NODE_URLS, ComposeCluster
from orchestration.engines.kv.local import HEALTH_TIMEOUT_S, LocalKvCluster, spawn_node
from orchestration.engines.kv.state_file import ClusterRecord, KvStateFile, NodeRecord
from orchestration.errors import ClusterError, UsageError
from orchestration.input_files import STATE, read_json
from orchestration.system import processes
from orchestration.system.files import replace_file
from orchestration.system.polling import holds_within
from orchestration.system.processes import ProcessMark
from orchestration.system.servers import Server
from orchestration.system.watchdog import Watchdog
from orchestration.text import count

# In the folder of the data.
PORTS_FILE = "quorumeter-ports.json"


class KvBackground(Background):
    keeps_data = True

    def __init__(self, state: StateFile, spec: ClusterSpec) -> None:
        self._file = KvStateFile(state.path.parent)
        super().__init__(self._file, spec)
        self._successor_url = ""

    @classmethod
    def start(
        cls, state: StateFile, spec: ClusterSpec, context: ClusterContext, owner: ProcessMark | None
    ) -> Self:
        background = cls(state, spec)
        start = _start_local if spec.place == "local" else _start_compose
        with NodeClient.from_environment() as control:
            start(spec, context, control, background._file, owner)
            if context.data_dir is not None:
                background._read_stored_state(context, control)
        return background

    def _read_stored_state(self, context: ClusterContext, control: NodeClient) -> None:
        """Nodes with earlier data keep their leader and their k, whatever their settings say."""
        self._successor_url = newest_leader(control.healths(self.follower_urls.values()))
        with suppress(ClusterError):  # the cluster is running, so `up` has succeeded
            k = control.status(self.leader_url).get("wanted")
            if k is not None and context.initial_quorum not in {None, k}:
                context.say(
                    f"The cluster keeps k={k}, which is stored in {context.data_dir}. To change "
                    "it, send POST /admin/quorum to the leader."
                )

    @property
    def leader_url(self) -> str:
        return self._successor_url or _read(self._file).leader_url

    @property
    def follower_urls(self) -> Mapping[str, str]:
        recorded = _read(self._file)
        if not self._successor_url:
            return recorded.follower_urls
        return {node.url: node.url for node in recorded.nodes if node.url != self._successor_url}

    @property
    def owner(self) -> ProcessMark | None:
        return _read(self._file).owner

    def is_running(self) -> bool:
        recorded = _read(self._file)
        with NodeClient.from_environment() as control:
            return recorded.engine == "compose" or any(_find_running(recorded, control))

    @contextmanager
    def connect(self, context: ClusterContext) -> Iterator[Cluster]:
        with NodeClient.from_environment() as control:
            yield RecordedCluster(self._file, self.spec, context, control)

    @contextmanager
    def borrow(self, context: ClusterContext) -> Iterator[Cluster]:
        with self.connect(context) as cluster, running_cluster(cluster, context):
            yield cluster

    @contextmanager
    def administer(self) -> Iterator[Administration]:
        recorded = _read(self._file)
        with NodeClient.from_environment() as control:
            yield KvAdministration(control, [node.url for node in recorded.nodes], recorded)

    def apply_action(self, action: str, name: str) -> str:
        # The settings that schema 1 lacks are read from the processes, one of which may end now.
        with self._file.locked():
            self._file.write(_read(self._file))
            return super().apply_action(action, name)

    def stop(self) -> str:
        with NodeClient.from_environment() as control:
            return stop_nodes(self._file, control)

    def forget_if_stopped(self) -> None:
        with NodeClient.from_environment() as control:
            forget_if_stopped(self._file, control)


def _read(state: KvStateFile) -> ClusterRecord:
    if (recorded := state.read()) is None:
        raise ClusterError("The background cluster has been stopped.")
    return recorded


class RecordedCluster(AttachedKvCluster):
    """The cluster of a state file, whose nodes other commands may restart at any time."""

    def __init__(
        self, state: KvStateFile, spec: ClusterSpec, context: ClusterContext, control: NodeClient
    ) -> None:
        recorded = _read(state)
        attached = replace(spec, location=Attached(recorded.leader_url))
        super().__init__(attached, replace(context, is_background=True), control)
        self.spec = replace(self.spec, links=())  # the nodes already have their delays
        self._state = state
        self._urls = {recorded.leader_url: recorded.leader_url, **recorded.follower_urls}
        self._log_starts: dict[str, int] = {}

    @property
    def nodes(self) -> Sequence[Node]:
        return tuple(
            Node(
                node.node_id,
                node.url,
                node.process,
                log_path=self._state.log_dir / f"{node.node_id}.log",
                log_start=self._log_starts.get(node.node_id, 0),
            )
            for node in _read(self._state).nodes
        )

    def find(self, *, timeout_s: float = 0.0) -> None:
        """Find the leader among the recorded nodes, of which the first may be down."""
        del timeout_s
        if not (leader_url := newest_leader(self._control.healths(self._urls.values()))):
            raise ClusterError("The cluster has no reachable leader. Run quorumeter failover.")
        self.lead(leader_url)

    def restart(self, node_id: str) -> None:
        """Start a killed node again. A running one finds the new leader by itself."""
        with self._state.locked():
            self._restart(node_id)

    def _restart(self, node_id: str) -> None:
        recorded = _read(self._state)
        (node,) = (node for node in recorded.nodes if node.node_id == node_id)
        if node.process is None or processes.find(node.process) is not None:
            return
        if not node.variables:
            raise ClusterError(
                "The node cannot be restarted, because an older version started this cluster. "
                "Start a new cluster."
            )
        log_path = self._state.log_dir / f"{node_id}.log"
        log_path.parent.mkdir(exist_ok=True)
        self._log_starts[node_id] = log_path.stat().st_size if log_path.exists() else 0
        with self.context.held():
            child = spawn_node(node.variables, os.environ, log_path, outlives=True)
            mark = processes.mark(child.pid)
            if recorded.owner is not None:
                Watchdog(recorded.owner).guard(Server(mark))
            started = replace(node, process=mark)
            nodes = tuple(started if other is node else other for other in recorded.nodes)
            self._state.write(replace(recorded, nodes=nodes))
        # A slow start is not an error: the node may be loading data.
        holds_within(
            START_TIMEOUT_S, lambda: child.poll() is not None or _answers(self._control, node)
        )


def _answers(control: NodeClient, node: NodeRecord) -> bool:
    health = control.health(node.url, timeout_s=HEALTH_TIMEOUT_S)
    # The node of another cluster may answer there, and have the same name.
    return (health.node_id, health.start_id) == (node.node_id, node.variables["START_ID"])


# --------------------------------------------------------------------------------------------------
# Starting


def _start_local(
    spec: ClusterSpec,
    context: ClusterContext,
    control: NodeClient,
    state: KvStateFile,
    owner: ProcessMark | None,
) -> None:
    def record() -> None:
        # Called before the nodes are ready: if this process is killed then, `down` can stop them.
        nodes = (
            NodeRecord(node.node_id, node.url, node.process, node.variables)
            for node in cluster.nodes
        )
        recorded = ClusterRecord(
            engine="local",
            nodes=tuple(nodes),
            known_urls=tuple(cluster.follower_urls),
            start_id=cluster.start_id,
            place=processes.here(),
            owner=owner,
            spec=spec,
        )
        state.write(recorded)

    cluster = LocalKvCluster(spec, context, control, note=record, outlives=owner is None)
    cluster.is_forked = False
    ports_path = context.data_dir / PORTS_FILE if context.data_dir else None
    if ports_path:
        with suppress(OSError, msgspec.MsgspecError):
            cluster.earlier_ports = read_json(ports_path, STATE, list[int])
    if (followers := len(cluster.earlier_ports) - 1) > spec.followers:
        raise UsageError(
            f"The data in {context.data_dir} is of a cluster with {count(followers, 'follower')}. "
            f"Pass --followers {followers}, or choose another --data-dir."
        )
    with _stopped_on_error(cluster, state, context):
        cluster.start()
        if ports_path:
            ports = [int(node.variables["PORT"]) for node in cluster.nodes]
            replace_file(ports_path, msgspec.json.encode(ports))


def _start_compose(
    spec: ClusterSpec,
    context: ClusterContext,
    control: NodeClient,
    state: KvStateFile,
    owner: ProcessMark | None,
) -> None:
    assert isinstance(spec.location, Compose)  # noqa: S101 - see `KvBackground.start`
    cluster = ComposeCluster(spec, context, control, outlives=owner is None)
    nodes = zip(NODE_IDS, NODE_URLS, strict=True)
    recorded = ClusterRecord(
        engine="compose",
        nodes=tuple(NodeRecord(node_id, url, None) for node_id, url in nodes),
        known_urls=NODE_URLS[1:],  # until the leader runs and reports the URLs that it uses
        project=spec.location.project,
        owner=owner,
        spec=spec,
    )
    state.write(recorded)
    with _stopped_on_error(cluster, state, context):
        cluster.start()
        if context.initial_quorum is not None:
            control.set_quorum(cluster.leader_url, context.initial_quorum)
        known = {reached: known for known, reached in cluster.follower_urls.items()}
        state.write(replace(recorded, known_urls=tuple(known[url] for url in NODE_URLS[1:])))


@contextmanager
def _stopped_on_error(
    cluster: Cluster, state: StateFile, context: ClusterContext
) -> Iterator[None]:
    try:
        yield
    except BaseException:
        with context.held():
            cluster.stop()
            state.remove()
        raise


# --------------------------------------------------------------------------------------------------
# Stopping


def stop_nodes(state: KvStateFile, control: NodeClient) -> str:
    """See `Background.stop`."""
    recorded = _read(state)
    if recorded.engine == "compose":
        spec = ClusterSpec(engine=KV.name, location=Compose(recorded.project))
        ComposeCluster(spec, ClusterContext(), control).remove()
        state.remove()
        return f"Removed the containers of {recorded.project}."
    running, doubts = _find_running(recorded, control)
    left = processes.stop(list(running.values()))
    doubts |= {
        name: f"process {mark.pid} did not exit" for name, mark in running.items() if mark in left
    }
    ended = len(running) - len(left)
    text = f"Stopped {ended} of {count(len(recorded.nodes), 'node')}"
    if doubts:
        raise ClusterError(_still_kept(text, state, doubts))
    state.remove()
    gone = len(recorded.nodes) - ended
    return f"{text}; {gone} had already exited." if gone else f"{text}."


def forget_if_stopped(state: KvStateFile, control: NodeClient) -> None:
    """See `Background.forget_if_stopped`."""
    recorded = _read(state)
    running, doubts = _find_running(recorded, control) if recorded.engine == "local" else ({}, {})
    if running or recorded.engine == "compose":
        raise already_running(recorded.leader_url)
    if doubts:
        raise ClusterError(_still_kept("A background cluster already exists", state, doubts))
    state.remove()


def _find_running(
    recorded: ClusterRecord, control: NodeClient
) -> tuple[dict[str, processes.ProcessMark], dict[str, str]]:
    """By name, the processes of running nodes, and the reasons why other nodes may still run."""
    running, doubts = _identify_nodes(recorded, control)
    if not doubts:
        return running, doubts
    # A process that is exiting has lost the variable that identifies it.
    doubtful = [node.process for node in recorded.nodes if node.process and node.node_id in doubts]
    processes.wait_for_exit(doubtful)
    return _identify_nodes(recorded, control)


def _identify_nodes(
    recorded: ClusterRecord, control: NodeClient
) -> tuple[dict[str, processes.ProcessMark], dict[str, str]]:
    running: dict[str, processes.ProcessMark] = {}
    doubts: dict[str, str] = {}
    for node in recorded.nodes:
        try:
            process = _find_process(node, recorded)
        except psutil.AccessDenied:
            doubts[node.node_id] = "its process belongs to another user"
        except ClusterError as doubt:
            doubts[node.node_id] = str(doubt)
        else:
            if process is not None and node.process is not None:
                running[node.node_id] = node.process
    ended = [node for node in recorded.nodes if node.node_id not in running | doubts]
    answers = control.healths([node.url for node in ended])
    for node in ended:
        health = answers[node.url]
        if isinstance(health, Health) and _is_of(health, node, recorded):
            doubts[node.node_id] = f"it still responds at {node.url}"
    return running, doubts


def _is_of(health: Health, node: NodeRecord, recorded: ClusterRecord) -> bool:
    if recorded.start_id:
        return health.start_id == recorded.start_id
    return health.node_id == node.node_id  # schema 1 has no START_ID, and its processes have ended


def _find_process(node: NodeRecord, recorded: ClusterRecord) -> psutil.Process | None:
    """The process of a node; None if it has certainly exited.

    If no process here has its pid, it may still run on another machine or in another container.

    Raises:
        ClusterError: It may still run; the message has the reason.
        psutil.AccessDenied: The process with its pid belongs to another user.
    """
    if node.process is None:
        return None
    process = processes.find(node.process)
    if process is not None and processes.has_variable(process, "START_ID", recorded.start_id):
        return process
    if process is not None:
        raise ClusterError(f"process {node.process.pid} is not the node that was started")
    if doubt := why_not_visible(recorded.place):
        raise ClusterError(doubt)
    return None


def _still_kept(ended: str, state: StateFile, doubts: Mapping[str, str]) -> str:
    reasons = "; ".join(f"{name}: {why}" for name, why in doubts.items())
    return (
        f"{ended}. Some nodes may still be running ({reasons}). Run quorumeter down on the "
        f"machine where they run, or delete {state.path} once they have exited."
    )
