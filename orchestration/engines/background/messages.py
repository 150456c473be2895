"""What a supervisor and the commands exchange: the state file, and calls over a loopback socket."""

import sys
from pathlib import Path
from typing import Any, Literal

import msgspec

from orchestration.engines.base.state import StateFile
from orchestration.engines.interface import capabilities
from orchestration.engines.interface.protocol import Cluster
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.interface.status import Node
from orchestration.errors import ClusterError, QuorumeterError
from orchestration.system.processes import Place, ProcessMark

# The largest reply has all keys and values of a node.
MAX_REPLY_BYTES = 1024**3


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """The state file of a supervised cluster. Only the supervisor updates it.

    Attributes:
        token: authenticates calls to the supervisor.
        port: where the supervisor listens; 0 until the cluster is ready.
        methods: the methods of `METHODS` that the cluster has.
        processes: the supervisor's descendants, which must be stopped if it is killed.
    """

    schema: Literal[3] = 3
    spec: ClusterSpec
    place: Place
    owner: ProcessMark | None
    supervisor: ProcessMark
    token: str
    port: int = 0
    methods: tuple[str, ...] = ()
    leader_url: str = ""
    follower_urls: dict[str, str] = {}
    nodes: tuple[Node, ...] = ()
    processes: tuple[ProcessMark, ...] = ()


def read_record(state: StateFile) -> Record:
    record = state.parse(
        lambda text: msgspec.json.decode(text, type=Record, dec_hook=lambda _, path: Path(path))
    )
    if record is None:
        raise ClusterError("The background cluster has been stopped.")
    return record


class Launch(msgspec.Struct, frozen=True, kw_only=True):
    """The first message to a supervisor, on its stdin: the parts of its `ClusterContext`."""

    state_folder: str
    data_dir: str | None
    secret: str
    cores: tuple[int, ...]
    delay_seed: int | None
    initial_quorum: int | None
    node_variables: dict[str, str]
    may_fail: bool


class Call(msgspec.Struct, frozen=True):
    """A call of a cluster's method, or of ``start`` or ``stop`` to borrow or return the cluster.

    Attributes:
        expires_at: the Unix time at which the caller gives up. A call does not begin after that.
    """

    token: str
    method: str
    arguments: dict[str, Any]
    expires_at: float


class Success(msgspec.Struct, frozen=True, tag=True):
    value: Any = None


class Failure(msgspec.Struct, frozen=True, tag=True):
    """An error, with the names of its class and of its base classes."""

    classes: list[tuple[str, str]]
    message: str
    attributes: dict[str, Any] = {}

    @classmethod
    def of(cls, error: QuorumeterError) -> Failure:
        return cls(
            [(base.__module__, base.__name__) for base in type(error).__mro__],
            str(error),
            {name: value for name, value in vars(error).items() if isinstance(value, str | int)},
        )

    def to_error(self) -> QuorumeterError:
        """Return the most specific class that is imported here; no other class can be caught."""
        for module, name in self.classes:
            error_class = getattr(sys.modules.get(module), name, None)
            if isinstance(error_class, type) and issubclass(error_class, QuorumeterError):
                error = error_class.__new__(error_class, self.message)
                vars(error).update(self.attributes)
                return error
        return ClusterError(self.message)


Reply = Success | Failure

METHODS: dict[str, Any] = {
    name: method
    for protocol in vars(capabilities).values()
    if isinstance(protocol, type) and protocol.__module__ == capabilities.__name__
    for name, method in vars(protocol).items()
    if callable(method) and not name.startswith("_")
} | {name: getattr(Cluster, name) for name in ("quorum", "info", "check", "contents", "compare")}
"""The declarations of the methods that can be called. Their annotations decode the values."""
