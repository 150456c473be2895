"""The interface that every cluster has. `capabilities` lists the optional parts."""

from collections.abc import Callable, Mapping, Sequence
from typing import Protocol, cast, runtime_checkable

from orchestration.engines.interface.capabilities import InjectsFaults, Promotes, SetsQuorum
from orchestration.engines.interface.replica_check import Parity, compare_contents
from orchestration.engines.interface.status import ClusterInfo, Node, Quorum
from orchestration.errors import ClusterError


class Cluster(Protocol):
    """One leader and n followers. `lifecycle.open_cluster` starts and stops it.

    ``stop`` is called even after a failed ``start``. It undoes exactly what ``start`` did, and
    ignores nodes that have already exited. Every other method raises `ClusterError` if a node that
    it needs is unreachable.
    """

    @property
    def leader_url(self) -> str:
        """The leader's address for the engine's driver. It contains no secret."""
        ...

    @property
    def follower_urls(self) -> Mapping[str, str]:
        """Each follower's URL as the leader knows it, mapped to the URL that works from here."""
        ...

    @property
    def nodes(self) -> Sequence[Node]:
        """The nodes that Quorumeter started, or that `ClusterContext.may_fail` hands over to it."""
        return ()

    def start(self) -> None:
        """Start the cluster, and return once its leader is ready."""
        ...

    def stop(self) -> None:
        """Stop the cluster, or restore an existing one.

        Raises:
            ClusterError: Nodes still run, or settings are not restored; it says what to do.
        """
        ...

    def quorum(self) -> Quorum:
        """Return the write quorum in force. An existing cluster reports it before ``start`` too."""
        ...

    def info(self) -> ClusterInfo:
        """Return the cluster's actual settings, for reports."""
        ...

    def check(self) -> None:
        """Raise `ClusterError` with the reason unless the leader is reachable."""
        ...

    def contents(self, url: str) -> Mapping[str, str]:
        """Return all keys of the node at ``url``, with their values."""
        ...

    def compare(self, say: Callable[[str], None] = lambda _: None) -> Parity:
        """Run the replica check, once writes have stopped.

        An unreachable follower gets the status ``error``, and causes no exception.

        Args:
            say: prints which followers are lagging, if waiting for them takes long.
        """
        return compare_contents(self, say)


@runtime_checkable
class FailoverCluster(Cluster, SetsQuorum, Promotes, InjectsFaults, Protocol):
    """A cluster with all the capabilities that a failover test needs."""


def for_failovers(cluster: Cluster) -> FailoverCluster:
    """Return the cluster, if it has the capabilities that a failover test needs."""
    if not all(isinstance(cluster, needed) for needed in (SetsQuorum, Promotes, InjectsFaults)):
        raise ClusterError(
            "This engine's cluster cannot fail over. It must implement SetsQuorum, Promotes and "
            "InjectsFaults."
        )
    return cast("FailoverCluster", cluster)
