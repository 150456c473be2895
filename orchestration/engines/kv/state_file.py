"""The state file of a background cluster of the built-in store."""

from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from importlib import import_module

import msgspec

from orchestration.engines import spec as cluster_spec
from orchestration.engines.spec import ClusterSpec
from orchestration.engines.state import StateFile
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
        spec: None if a released version started it.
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
    cluster: ClusterRecord
    if (schema := msgspec.json.decode(text, type=_Header).schema) == SCHEMA:
        cluster = msgspec.json.decode(text, type=ClusterRecord)
    elif schema < SCHEMA:
        cluster = import_module("orchestration.compat.state_file").decode_first_schema(text)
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
