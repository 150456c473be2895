"""The state file of a background cluster of the built-in store."""

from collections.abc import Mapping
from copy import replace
from dataclasses import asdict, dataclass, field
from typing import Annotated, Literal

import msgspec
import psutil

from orchestration.engines.base.state import StateFile
from orchestration.engines.interface import spec as cluster_spec
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.system import processes
from orchestration.system.processes import Place, ProcessMark

SCHEMA = 2


@dataclass(frozen=True, slots=True)
class NodeRecord:
    """A node of a background cluster.

    Attributes:
        process: None for a container.
        variables: its settings, to start it again; none are secret.
    """

    node_id: str
    url: str
    process: ProcessMark | None
    variables: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class ClusterRecord:
    """The cluster that ``up`` or ``web`` started.

    Attributes:
        engine: where the nodes of kv run: local or compose.
        nodes: the leader, then the followers.
        known_urls: the followers' URLs as the leader knows them, in the order of ``nodes``.
        project: Docker Compose's project name; empty for local processes.
        start_id: the START_ID of its local nodes, which no other process has.
        place: where local nodes were started; None for containers.
        owner: the process of the ``web`` that started it; None for ``up``.
        spec: None if a version up to 0.2.0 started it.
    """

    engine: cluster_spec.Place
    nodes: tuple[NodeRecord, ...]
    known_urls: tuple[str, ...]
    project: str = ""
    start_id: str = ""
    place: Place | None = None
    owner: ProcessMark | None = None
    spec: ClusterSpec | None = None

    @property
    def leader_url(self) -> str:
        return self.nodes[0].url

    @property
    def follower_urls(self) -> dict[str, str]:
        """Each follower's URL as the leader knows it, mapped to the URL that works from here."""
        reached = [node.url for node in self.nodes[1:]]
        return dict(zip(self.known_urls, reached, strict=True))


class _Header(msgspec.Struct):
    schema: int


def decode_cluster(text: bytes) -> ClusterRecord:
    """Raises `ValueError` if the text is not a valid state file."""
    if (schema := msgspec.json.decode(text, type=_Header).schema) == SCHEMA:
        cluster = msgspec.json.decode(text, type=ClusterRecord)
    elif schema < SCHEMA:
        cluster = _decode_first_schema(text)
    else:
        raise ValueError(f"schema {schema} was written by a newer version of Quorumeter")
    if not cluster.nodes or len(cluster.known_urls) != len(cluster.nodes) - 1:
        raise ValueError("the number of followers does not match the number of URLs")
    return cluster


class KvStateFile(StateFile):
    def read(self) -> ClusterRecord | None:
        return self.parse(decode_cluster)

    def write(self, cluster: ClusterRecord) -> None:
        self.write_json({"schema": SCHEMA, **asdict(cluster)})


# Schema 1 has wall-clock start times, and the clock may have been adjusted slightly since.
_SAME_PROCESS_S = 1.0
# The settings of these nodes; the rest of their environment is the user's.
_FIRST_VARIABLES = (
    *("ROLE", "NODE_ID", "HOST", "PORT", "START_ID", "FOLLOWER_URLS", "WRITE_QUORUM", "DATA_DIR"),
    *("MIN_DELAY_MS", "MAX_DELAY_MS", "DELAY_SEED"),
)


class _FirstMark(msgspec.Struct):
    pid: Annotated[int, msgspec.Meta(ge=1)]
    create_time: float


class _FirstNode(msgspec.Struct):
    node_id: str
    url: str
    process: _FirstMark | None


class _FirstFile(msgspec.Struct):
    schema: Literal[1]
    engine: cluster_spec.Place
    nodes: list[_FirstNode]
    known_urls: tuple[str, ...]
    project: str = ""


def _decode_first_schema(text: bytes) -> ClusterRecord:
    """Decode schema 1, which lacks the nodes' settings. They are read from the processes."""
    stored = msgspec.json.decode(text, type=_FirstFile)
    nodes = tuple(_completed_node(node) for node in stored.nodes)
    start_ids = (node.variables.get("START_ID", "") for node in nodes)
    return ClusterRecord(
        engine=stored.engine,
        nodes=nodes,
        known_urls=stored.known_urls,
        project=stored.project,
        start_id=next(filter(None, start_ids), ""),
        place=processes.here() if stored.engine == "local" else None,
    )


def _completed_node(node: _FirstNode) -> NodeRecord:
    """Return the node with its process identity, which matches nothing if the process exited."""
    if node.process is None:
        return NodeRecord(node.node_id, node.url, None)
    pid = node.process.pid
    ended = ProcessMark(node.process.pid, started=-1)
    try:
        process = psutil.Process(pid)
        is_same = abs(process.create_time() - node.process.create_time) <= _SAME_PROCESS_S
        completed = NodeRecord(node.node_id, node.url, processes.mark(pid) if is_same else ended)
        environment = process.environ() if is_same else {}
    except psutil.NoSuchProcess:
        return NodeRecord(node.node_id, node.url, ended)
    except psutil.AccessDenied:
        return completed  # commands that look for its process report that it is another user's
    variables = {name: environment[name] for name in _FIRST_VARIABLES if name in environment}
    address = f"http://{variables.get('HOST')}:{variables.get('PORT')}"
    if (variables.get("NODE_ID"), address) != (node.node_id, node.url):
        return replace(completed, process=ended)
    return replace(completed, variables=variables)
