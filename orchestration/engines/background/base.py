"""`Background`: a cluster that other commands find through its state file."""

from abc import ABC, abstractmethod
from collections.abc import Mapping
from contextlib import AbstractContextManager
from typing import ClassVar, Self

from orchestration.engines.base.faults import node_actions
from orchestration.engines.base.state import StateFile
from orchestration.engines.interface.administration import Administration
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.protocol import Cluster
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.errors import ClusterError
from orchestration.input_files import STATE, read_bytes
from orchestration.system import processes
from orchestration.system.processes import Place, ProcessMark


class Background(ABC):
    """A recorded cluster, which may have stopped since. `Engine.background` names the subclass.

    The caller of `start`, `stop` and `forget_if_stopped` holds the state file's lock.
    """

    keeps_data: ClassVar[bool] = False
    """Whether the nodes' data can be used again after `stop`, so that the user may own it."""

    def __init__(self, state: StateFile, spec: ClusterSpec) -> None:
        self.state, self.spec = state, spec

    @classmethod
    @abstractmethod
    def start(
        cls, state: StateFile, spec: ClusterSpec, context: ClusterContext, owner: ProcessMark | None
    ) -> Self:
        """Start a cluster and record it. If that fails or is interrupted, leave nothing behind.

        Args:
            owner: this process, if the cluster is to end with it.
        """

    @property
    @abstractmethod
    def leader_url(self) -> str:
        """The last recorded leader."""

    @property
    @abstractmethod
    def follower_urls(self) -> Mapping[str, str]: ...

    @property
    def urls(self) -> list[str]:
        """The addresses of all nodes."""
        return [self.leader_url, *self.follower_urls.values()]

    @property
    @abstractmethod
    def owner(self) -> ProcessMark | None: ...

    @property
    def secret(self) -> str:
        """The servers' password; empty if they have none."""
        try:
            return read_bytes(self.state.password_path, STATE).decode().strip()
        except FileNotFoundError:
            return ""

    @abstractmethod
    def is_running(self) -> bool: ...

    def attach(self, url: str) -> Cluster | None:
        """Return the cluster for ``--attach`` with this URL; None if the engine can attach itself.

        Its ``start`` and ``stop`` begin and end a `borrow`.
        """
        del url
        return None

    @abstractmethod
    def connect(self, context: ClusterContext) -> AbstractContextManager[Cluster]:
        """Use the cluster, including its nodes. Changes remain afterward."""

    @abstractmethod
    def borrow(self, context: ClusterContext) -> AbstractContextManager[Cluster]:
        """Like `connect`, but for one command at a time; k and test data are restored afterward."""

    @abstractmethod
    def administer(self) -> AbstractContextManager[Administration]: ...

    def apply_action(self, action: str, name: str) -> str:
        """Apply one of `node_actions.ACTIONS` to a node, and return a sentence on the outcome."""
        with self.state.locked(), self.connect(ClusterContext()) as cluster:
            node_actions.apply_action(action, cluster, name)
            return node_actions.describe_outcome(action, cluster, name)

    @abstractmethod
    def stop(self) -> str:
        """Stop all nodes, remove the state file, and return a sentence on the outcome.

        Raises:
            ClusterError: Some nodes may still be running, so the state file remains.
        """

    @abstractmethod
    def forget_if_stopped(self) -> None:
        """Clean up after a cluster that has stopped; raise `ClusterError` if it may be running."""


def already_running(leader_url: str) -> ClusterError:
    leader = f" (leader {leader_url})" if leader_url else ""
    return ClusterError(
        f"A background cluster is already running{leader}. Use it, or stop it with quorumeter down."
    )


def why_not_visible(started_at: Place | None) -> str:
    """Return why a process may be running although no process here has its pid; "" if it is not.

    Several machines or containers can share one state folder.
    """
    this_machine = processes.here()
    is_same_boot = (
        bool(this_machine.boot) and started_at is not None and this_machine.boot == started_at.boot
    )
    if started_at is None or (not is_same_boot and this_machine.host != started_at.host):
        return f"it was started on {started_at.host if started_at else 'an unknown machine'}"
    if is_same_boot and this_machine.pids != started_at.pids:
        return f"it was started in another container, {started_at.host}"
    return ""
