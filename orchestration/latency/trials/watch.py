"""Monitors a trial from outside: the machine, the store's write counts, and its replicas."""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from copy import replace
from typing import NamedTuple

from orchestration.engines.interface.capabilities import (
    CountsRelayedChunks,
    CountsUnconfirmed,
    CountsWrites,
)
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.protocol import Cluster
from orchestration.engines.interface.replica_check import Parity
from orchestration.engines.interface.status import Written
from orchestration.errors import ClusterError
from orchestration.latency.records.run import MachineUse
from orchestration.latency.trials.machine import MachineWatch, measure_other_programs
from orchestration.load.contract.results import TrialResult
from orchestration.workload.replicas import result_or_none


class Observations(NamedTuple):
    """What the store and the machine report of a trial, to check the load generator's result.

    Attributes:
        parity: whether all replicas hold the same data.
        machine: how the trial's processes shared the machine.
        stored: how many writes the leader counted during the trial; None if it does not report it.
        is_alone: whether no other client can have written.
        late: how many writes of the last trial the leader had not counted by its end. An overloaded
            leader reads them from its sockets later, when their clients have exited.
        unconfirmed: how many writes succeeded with fewer acknowledgments than the write quorum.
        chunks: how many messages a relay held back on each link; None without a relay.
    """

    parity: Parity
    machine: MachineUse = MachineUse()
    stored: int | None = None
    is_alone: bool = False
    late: int = 0
    chunks: tuple[int, ...] | None = None
    unconfirmed: int = 0


class TrialWatch:
    """Watches the trials on a cluster, one after the other; call `begin` before each.

    Args:
        attached: the engine of an existing cluster, whose servers may run on this machine.
        compare: the replica check, if it is not the cluster's own.
    """

    def __init__(
        self,
        cluster: Cluster,
        attached: Engine | None = None,
        *,
        compare: Callable[[], Parity] | None = None,
    ) -> None:
        self._compare = compare or cluster.compare
        self._cluster = cluster
        self._attached = attached
        self._machine: MachineWatch
        self._before: Written | None = None
        self._chunks: Sequence[int] | None = None
        self._unconfirmed = 0
        self._late = 0
        self._others_before: float | None = None

    def begin(self, *, is_custom: bool = False) -> None:
        """During a user's workload, other programs cannot be told from the user's application."""
        self._others_before = measure_other_programs() if is_custom else None
        if self._attached is None:
            self._machine = MachineWatch.of(self._cluster)
        else:
            self._machine = MachineWatch.of_attached(self._cluster, self._attached)
        self._before = _written(self._cluster)
        self._chunks = _chunks(self._cluster)
        self._unconfirmed = _unconfirmed(self._cluster)

    def sample(self, pids: Iterable[int]) -> None:
        """Sample the machine, several times a second; `pids` are those of the load processes."""
        self._machine.sample(pids)

    def observations(self, result: TrialResult) -> Observations:
        """Compares the replicas, so writes must have stopped."""
        chunks = _chunks(self._cluster)  # first, since a comparison sends messages, too
        parity = self._compare()
        after = _written(self._cluster)
        stored = after.since(self._before) if after and self._before else None
        late = self._late
        self._late = max(result.sent - stored, 0) if stored is not None else 0
        return Observations(
            parity=parity,
            machine=replace(self._machine.use(result), others_before=self._others_before),
            stored=stored,
            # A cluster that was not started here may have other clients.
            is_alone=bool(self._cluster.nodes),
            late=late,
            chunks=_increases(self._chunks, chunks),
            # Never negative, even if a new leader has restarted the count.
            unconfirmed=max(_unconfirmed(self._cluster) - self._unconfirmed, 0),
        )


def _written(cluster: Cluster) -> Written | None:
    return result_or_none(cluster.written) if isinstance(cluster, CountsWrites) else None


def _chunks(cluster: Cluster) -> Sequence[int] | None:
    return result_or_none(cluster.chunks) if isinstance(cluster, CountsRelayedChunks) else None


def _unconfirmed(cluster: Cluster) -> int:
    if not isinstance(cluster, CountsUnconfirmed):
        return 0
    with suppress(ClusterError):
        if cluster.quorum().k:  # with k=0 writes do not wait for followers, and all would count
            return cluster.unconfirmed() or 0
    return 0


def _increases(before: Sequence[int] | None, after: Sequence[int] | None) -> tuple[int, ...] | None:
    if before is None or after is None:
        return None
    return tuple(now - then for then, now in zip(before, after, strict=True))
