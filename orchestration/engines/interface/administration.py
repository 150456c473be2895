"""What ``status``, ``parity``, ``failover`` and ``watch`` need from a running cluster.

Each result has the text for people, in the engine's vocabulary, and the document for ``--json``.
The commands decide what to print, what to ask, and the exit code.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from pkgutil import resolve_name
from typing import Any, Protocol

from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.registry import find
from orchestration.engines.interface.replica_check import Parity
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.interface.status import Leftover


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeTable:
    """One row per node, beginning with its name.

    Attributes:
        candidate: the name of the node that would be promoted, if any.
    """

    headings: Sequence[str]
    rows: Sequence[Sequence[str]]
    title: str = ""
    legend: str = ""
    candidate: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class StatusReport:
    """The state of all nodes. The cluster is healthy if there are no ``problems``."""

    nodes: NodeTable
    document: Mapping[str, Any]
    notes: Sequence[str] = ()
    problems: Sequence[str] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class FailoverRequest:
    """The options of ``failover``.

    Attributes:
        target: the name or URL of the node to promote; None means the node with the most data.
        quorum: k under the new leader; None leaves it unchanged.
        is_forced: whether to promote even if that can lose acknowledged writes.
    """

    target: str | None = None
    quorum: int | None = None
    is_forced: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class FailoverResult:
    """A completed promotion.

    Attributes:
        accepts_writes: whether the new leader acknowledged a test write.
        write_problem: why it did not, or that the test key could not be deleted.
        data_loss: which writes may be lost; empty if none are.
        restart_problem: why the old leader was not restarted after a switchover.
    """

    leader: str
    headline: str
    details: Sequence[str]
    document: Mapping[str, Any]
    accepts_writes: bool
    write_problem: str = ""
    data_loss: str = ""
    restart_problem: str = ""


@dataclass(frozen=True, slots=True)
class NothingToDo:
    """The requested node is already the leader."""

    reason: str


@dataclass(frozen=True, slots=True)
class Refusal:
    """No node can be promoted; the reason includes what to do instead."""

    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Proposal:
    """A promotion that is possible now.

    Attributes:
        target: the name of the node, or a phrase if it is chosen during the promotion.
        question: asks the user to confirm it.
        risk: why a forced promotion may lose data, as a clause; empty if it is safe.
        execute: raises `OutcomeUnknownError` if the node may still become the leader, and
            `ClusterError` if it was not promoted.
    """

    target: str
    question: str
    execute: Callable[[], FailoverResult]
    risk: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class FailoverPlan:
    nodes: NodeTable
    decision: NothingToDo | Refusal | Proposal
    explanation: Sequence[str] = ()
    document: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class LeaderPresent:
    """The cluster has a leader. Its name is empty if it cannot be reached from this machine."""

    name: str
    description: str


@dataclass(frozen=True, slots=True)
class LeaderMissing:
    """The cluster needs a new leader. ``propose`` never returns a forced promotion."""

    description: str
    propose: Callable[[], Refusal | Proposal]


class Administration(Protocol):
    """Every method raises `ClusterError` if too few nodes are reachable for an answer."""

    def report_status(self) -> StatusReport: ...

    def leftover(self) -> Leftover | None:
        """Return what a run has changed in the cluster and not undone."""
        return None

    def reachable_nodes(self) -> NodeTable | None:
        """Return what can still be shown after `report_status` has failed."""
        return None

    def compare(self, say: Callable[[str], None]) -> Parity:
        """Run the replica check; see `Cluster.compare`."""
        ...

    def plan_failover(self, request: FailoverRequest) -> FailoverPlan:
        """Inspect the nodes, and change nothing."""
        ...

    def check_leader(self) -> LeaderPresent | LeaderMissing: ...


def administer(
    spec: ClusterSpec, context: ClusterContext
) -> AbstractContextManager[Administration]:
    """Connect to the existing cluster that a spec describes."""
    name = find(spec.engine).administration
    connect: Callable[..., AbstractContextManager[Administration]] = resolve_name(name)
    return connect(spec, context)
