"""What a cluster can do beyond the core of `Cluster`, as one small protocol per capability.

A cluster has a capability if it defines the protocol's members; it need not inherit from the
protocol. Callers test for one with ``isinstance``.
"""

from collections import Counter
from collections.abc import Sequence
from typing import Protocol, runtime_checkable

from orchestration.engines.status import ClusterStatus, Positions, Promotion, Written

# --------------------------------------------------------------------------------------------------
# Changing a cluster


@runtime_checkable
class SetsQuorum(Protocol):
    """A cluster whose write quorum can be chosen."""

    def set_quorum(self, k: int) -> None:
        """Make each write wait for ``k`` followers; if clients send k, only remember it.

        Returns once k is in force. It does not wait for followers that are down.
        """


@runtime_checkable
class Promotes(Protocol):
    """A cluster whose leader can be replaced."""

    def promote(self, rule: str) -> Promotion:
        """Replace the leader, by a rule of `Engine.promotes` or by `Engine.forced_rule`.

        Raises:
            ClusterError: No node was promoted, or the outcome is unknown.
        """

    def is_whole(self) -> bool:
        """Return whether all other nodes follow the leader, and their acknowledgments count."""


@runtime_checkable
class ElectsLeader(Protocol):
    """A cluster whose leader can change without a call to `Promotes.promote`."""

    def find_leader(self) -> None:
        """Set `Cluster.leader_url` to the node that is the leader now."""


@runtime_checkable
class InjectsFaults(Protocol):
    """A cluster whose nodes can fail and recover. `faults` signals their processes itself."""

    def isolate(self, node_id: str, *, is_on: bool) -> None:
        """Partition a node from all other nodes, but not from clients; or reconnect it."""

    def restart(self, node_id: str) -> None:
        """Make a killed node or a former leader follow the current leader."""


@runtime_checkable
class WarnsOwner(Protocol):
    """An existing cluster, whose owner has to agree to a run."""

    def warning(self) -> str:
        """Return what a run changes in the cluster; empty if it only sends load."""


# --------------------------------------------------------------------------------------------------
# Observing a cluster


@runtime_checkable
class ReportsStatus(Protocol):
    def status(self) -> ClusterStatus:
        """Return the state of all nodes within a few seconds, even if some are down or frozen."""


@runtime_checkable
class ReportsPositions(Protocol):
    def positions(self) -> Positions | None:
        """Return the replicas' log positions. This must be cheap enough to poll."""


@runtime_checkable
class CountsWrites(Protocol):
    def written(self) -> Written | None:
        """Return the leader's own count of writes, against which a trial's count is checked."""


@runtime_checkable
class CountsUnconfirmed(Protocol):
    """A cluster that can fall back to asynchronous replication without telling its clients."""

    def unconfirmed(self) -> int | None:
        """Return how many writes were acknowledged although fewer than k followers had them."""


@runtime_checkable
class CountsRelayedChunks(Protocol):
    def chunks(self) -> Sequence[int] | None:
        """Return how many chunks of data the relay has delayed per link; None without a relay."""


@runtime_checkable
class ReportsWaits(Protocol):
    """A cluster whose leader records when each acknowledgment arrives, for ``sweep --quick``."""

    def waits(self) -> Counter[tuple[int, float]]:
        """Return how many writes would have waited for (k followers, so many ms).

        The writes are a sample, which is complete at k=0.
        """


def positions_of(cluster: object) -> Positions | None:
    """Return the replicas' log positions; None if the cluster does not report them."""
    return cluster.positions() if isinstance(cluster, ReportsPositions) else None
