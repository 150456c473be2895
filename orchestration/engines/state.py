"""Files for later commands: which cluster is kept, and which settings have to be restored."""

import hashlib
import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Annotated, Any, NamedTuple

import filelock
import msgspec
import platformdirs
import psutil

from orchestration.engines import spec
from orchestration.errors import ClusterError
from orchestration.system import files, processes
from orchestration.system.processes import Place, ProcessMark

# --------------------------------------------------------------------------------------------------
# Notes the cluster that ``up`` started and ``down`` will end. That of ``web`` has its own file, so
# that both can run.

FOLDER_VARIABLE = "QUORUMETER_STATE_DIR"
_SCHEMA = 2


@dataclass(frozen=True, slots=True)
class KeptNode:
    """A node of the kept cluster.

    Attributes:
        process: None for a container.
        variables: its settings, to start it again; none are secret.
    """

    node_id: str
    url: str
    process: ProcessMark | None
    variables: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class KeptCluster:
    """The cluster that ``up`` or ``web`` started.

    Attributes:
        engine: where the nodes of kv run: local or compose.
        nodes: the leader, then the followers.
        known_urls: the followers' URLs as the leader knows them, in the order of ``nodes``.
        project: Docker Compose's project name; empty for local processes.
        start_id: the START_ID of its local nodes, which no other process has.
        place: where local nodes were started; None for containers.
        owner: the process of the ``web`` that started it; None for ``up``.
    """

    engine: spec.Place
    nodes: tuple[KeptNode, ...]
    known_urls: tuple[str, ...]
    project: str = ""
    start_id: str = ""
    place: Place | None = None
    owner: ProcessMark | None = None

    @property
    def leader_url(self) -> str:
        return self.nodes[0].url

    @property
    def follower_urls(self) -> dict[str, str]:
        """Each follower's URL as the leader knows it, mapped to the URL that works from here."""
        reached = [node.url for node in self.nodes[1:]]
        return dict(zip(self.known_urls, reached, strict=True))


def state_folder() -> Path:
    """The folder of the state file and the kept nodes' logs."""
    named = os.environ.get(FOLDER_VARIABLE)
    return Path(named) if named else platformdirs.user_state_path("quorumeter", appauthor=False)


class StateFile:
    """Reads and writes the state file in ``folder``; only the user may read it."""

    def __init__(self, folder: Path) -> None:
        self.path = folder / "cluster.json"

    @contextmanager
    def locked(self) -> Iterator[None]:
        """A lock, so that two commands do not both start the kept cluster, for example.

        Raises:
            ClusterError: Another command has the lock; this does not wait.
        """
        _make_folder(self.path.parent)
        lock = filelock.FileLock(self.path.with_suffix(".lock"), timeout=0)
        try:
            with lock:
                yield
        except filelock.Timeout:
            raise ClusterError(
                "Another quorumeter command is using this cluster. Wait for it to finish, "
                "then try again."
            ) from None

    def read(self) -> KeptCluster | None:
        """The kept cluster, or None if ``up`` keeps none.

        Raises:
            ClusterError: The file is damaged.
        """
        try:
            text = self.path.read_bytes()
        except FileNotFoundError:
            return None
        try:
            return _from_json(text)
        except (ValueError, RecursionError) as error:
            raise ClusterError(
                f"The state file {self.path} is damaged ({error}). Stop the cluster's nodes "
                "manually, then delete the file."
            ) from error

    def write(self, cluster: KeptCluster) -> None:
        """Replace the file in one step, so that no other command reads half of it."""
        body = msgspec.json.encode({"schema": _SCHEMA, **asdict(cluster)})
        replace_file(self.path, msgspec.json.format(body, indent=2) + b"\n")

    def remove(self) -> None:
        """Forget the cluster."""
        self.path.unlink(missing_ok=True)


def of_web() -> StateFile:
    """The note of the cluster that `web` started."""
    return StateFile(state_folder() / "web")


def noted() -> StateFile:
    """The note of the cluster that commands are for: that of ``up``, or else that of ``web``."""
    kept, served = StateFile(state_folder()), of_web()
    return served if served.path.exists() and not kept.path.exists() else kept


def replace_file(path: Path, content: bytes) -> None:
    """Write a file of the state folder in one step."""
    _make_folder(path.parent)
    files.replace_file(path, content, mode=0o600)


def _make_folder(folder: Path) -> None:
    # Private, since `down` ends the processes that a file in it names.
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)


def _from_json(text: bytes) -> KeptCluster:
    schema = msgspec.json.decode(text, type=_Schema).schema
    if schema not in {_FIRST_SCHEMA, _SCHEMA}:
        raise ValueError(f"schema {schema} was written by a newer version of Quorumeter")
    if schema == _FIRST_SCHEMA:
        kept = _completed(msgspec.json.decode(text, type=_FirstNote))
    else:
        kept = msgspec.json.decode(text, type=KeptCluster)
    if not kept.nodes or len(kept.known_urls) != len(kept.nodes) - 1:
        raise ValueError("the number of followers does not match the number of URLs")
    return kept


class _Schema(msgspec.Struct):
    schema: int


# --------------------------------------------------------------------------------------------------
# Notes of schema 1 lack the nodes' settings and place: these are read from the processes.

_FIRST_SCHEMA = 1
# Schema 1 has start times by the clock, which may have been corrected a little since.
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


class _FirstNote(msgspec.Struct):
    engine: spec.Place
    nodes: list[_FirstNode]
    known_urls: tuple[str, ...]
    project: str = ""


def _completed(note: _FirstNote) -> KeptCluster:
    nodes = tuple(_completed_node(node) for node in note.nodes)
    start_ids = (node.variables.get("START_ID", "") for node in nodes)
    return KeptCluster(
        engine=note.engine,
        nodes=nodes,
        known_urls=note.known_urls,
        project=note.project,
        start_id=next(filter(None, start_ids), ""),
        place=processes.here() if note.engine == "local" else None,
    )


def _completed_node(node: _FirstNode) -> KeptNode:
    """A node with a mark of its process, which fits no process if that has ended."""
    if node.process is None:
        return KeptNode(node.node_id, node.url, None)
    pid, ended = node.process.pid, ProcessMark(node.process.pid, started=-1)
    try:
        process = psutil.Process(pid)
        is_same = abs(process.create_time() - node.process.create_time) <= _SAME_PROCESS_S
        found = KeptNode(node.node_id, node.url, processes.mark(pid) if is_same else ended)
        environment = process.environ() if is_same else {}
    except psutil.NoSuchProcess:
        return KeptNode(node.node_id, node.url, ended)
    except psutil.AccessDenied:
        return found  # commands that look for its process report that it is another user's
    variables = {name: environment[name] for name in _FIRST_VARIABLES if name in environment}
    address = f"http://{variables.get('HOST')}:{variables.get('PORT')}"
    if (variables.get("NODE_ID"), address) != (node.node_id, node.url):
        return replace(found, process=ended)
    return replace(found, variables=variables)


# --------------------------------------------------------------------------------------------------
# Saves the settings of an existing cluster on disk until they are restored: if this process is
# killed, the next command restores them.


class Before(NamedTuple):
    """The settings of a cluster before they were changed.

    Attributes:
        quorum: its k.
        changed_url: the node whose link delays were changed; empty if none were.
        start_id: of that node. If it has restarted since, its delays are restored already.
        delay_ms: that node's delays.
        setting: other engines' settings by name, as JSON.
        links: single links of that node, by URL, that differ from the range.
    """

    quorum: int
    changed_url: str = ""
    start_id: str = ""
    delay_ms: tuple[float, float] = (0.0, 0.0)
    setting: str = ""
    links: dict[str, Any] | None = None


class _Entry(msgspec.Struct):
    before: Before
    writer: ProcessMark


def noted_before(cluster: str) -> Before | None:
    """The settings to restore after a process was killed; None if there are none.

    Raises:
        ClusterError: Another process still uses the cluster.
    """
    try:
        entry = msgspec.json.decode(_path_of(cluster).read_bytes(), type=_Entry)
    except (OSError, ValueError, RecursionError):
        return None
    if processes.is_another(entry.writer):
        raise ClusterError(
            f"Another quorumeter command (process {entry.writer.pid}) is using this cluster. "
            "Wait for it to finish, then try again."
        )
    return entry.before


def note_before(cluster: str, before: Before) -> None:
    """Save a cluster's settings, before any of them is changed."""
    entry = _Entry(before, processes.mark(os.getpid()))
    replace_file(_path_of(cluster), msgspec.json.encode(entry))


def forget_before(cluster: str) -> None:
    """Remove the note, once all settings are restored."""
    with suppress(OSError):
        _path_of(cluster).unlink()


def _path_of(cluster: str) -> Path:
    name = hashlib.sha256(cluster.encode(errors="replace")).hexdigest()[:16]
    return state_folder() / f"attached-{name}.json"
