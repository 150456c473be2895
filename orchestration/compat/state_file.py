"""Reads the state files of background clusters that released versions started.

Those clusters are always of the built-in store, and their files have no `ClusterSpec`.
"""

from dataclasses import replace
from typing import Annotated, Literal

import msgspec
import psutil

from orchestration.engines import spec
from orchestration.engines.kv import KV
from orchestration.engines.kv.state_file import ClusterRecord, NodeRecord, decode_cluster
from orchestration.system import processes
from orchestration.system.processes import ProcessMark


def released_spec(text: bytes) -> spec.ClusterSpec:
    """Return as much of the spec as such a file contains."""
    cluster = decode_cluster(text)
    location = spec.Compose(cluster.project) if cluster.engine == "compose" else spec.Local()
    return spec.ClusterSpec(engine=KV.name, location=location, followers=len(cluster.known_urls))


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
    engine: spec.Place
    nodes: list[_FirstNode]
    known_urls: tuple[str, ...]
    project: str = ""


def decode_first_schema(text: bytes) -> ClusterRecord:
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
    pid, ended = node.process.pid, ProcessMark(node.process.pid, started=-1)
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
