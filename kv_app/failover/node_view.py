"""The parts of ``Node`` and ``Leader`` that this folder uses; ``roles`` defines both."""

import asyncio
from typing import Protocol

from kv_app.core.membership import BaseRecord
from kv_app.failover.outcome import NewEpoch
from kv_app.replica.replica import Replica


class EpochLeader(Protocol):
    """The leader of an epoch that is open, or about to open; see ``LeaderView`` in ``roles``."""

    epoch: int
    base: BaseRecord | None
    is_open: bool
    opened: asyncio.Event
    counted: asyncio.Event

    @property
    def write_quorum(self) -> int:
        """The k of new writes."""

    @property
    def base_progress(self) -> int:
        """A number that changes while followers are receiving the base."""


class NodeView(Protocol):
    """The node; see ``Node`` in ``roles``."""

    replica: Replica
    is_draining: bool

    @property
    def leader(self) -> EpochLeader | None:
        """Set while the node is the leader, or is forming a cluster."""

    @property
    def leader_url(self) -> str | None:
        """The URL of the leader, if known."""

    @property
    def has_leader(self) -> bool:
        """True while a leader has a channel to the node."""

    @property
    def is_leaderless(self) -> bool:
        """True while the node has no leader, is not the leader, and is not a candidate."""

    def position(self) -> tuple[int, int, int]:
        """Returns the epoch, the contiguous position and the newest position of the node."""

    def start_leading(self, promotion: NewEpoch) -> EpochLeader:
        """Begins a new epoch, which opens once a majority holds its base."""

    async def withdraw(self, candidate: EpochLeader) -> None:
        """Abandons an epoch that has not opened; does nothing if it is already abandoned."""

    def step_down(self, promised: int, cluster_id: str) -> None:
        """Stops leading or following in epochs older than ``promised``."""

    def promote_itself(self, urls: tuple[str, ...]) -> None:
        """Begins to promote the node, unless it leads, is about to, or follows a leader."""

    def bootstrap_if_empty(self) -> bool:
        """Forms a new cluster if the node is empty and has no other role; returns True if so."""
