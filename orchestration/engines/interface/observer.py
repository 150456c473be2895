"""What ``quorumeter estimate`` needs from an engine, to observe a cluster without changing it.

The module that `Engine.observer` names has ``create_observer(engine, spec, context)``.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Iterator
    from contextlib import AbstractContextManager

    import numpy as np
    from numpy.typing import NDArray

    from orchestration.engines.interface.revealed import Revealed
    from orchestration.engines.interface.status import Leftover


@dataclass(slots=True)
class Sessions:
    """Samples of the client sessions.

    Attributes:
        lock_waits: for each sample, how many sessions were waiting for a row lock.
        most: the largest number of sessions.
    """

    lock_waits: list[int] = field(default_factory=list)
    most: int = 0


class ReplicationState(Protocol):
    """The leader's settings and followers at one moment. The JSON output has all its fields."""

    @property
    def ack(self) -> str:
        """The acknowledgment level in force, a key of `Engine.acks`."""

    @property
    def quorum_in_force(self) -> int:
        """The write quorum if commits wait for the fastest k followers, and otherwise 0."""

    @property
    def revealed(self) -> Revealed: ...

    def describe(self) -> list[str]:
        """Return lines on the settings, the followers, and the failures that commits survive."""

    def warnings(self) -> list[str]: ...

    def notes(self) -> list[str]:
        """Return sentences on how to read an estimate with these settings."""

    def obstacle(self, leader_url: str) -> str:
        """Return why nothing can be estimated, and what to do; empty if an estimate is possible."""

    def settings_for(self, ack: str) -> str:
        """Return the settings with which commits wait for any k followers at this level."""


class Observer(Protocol):
    """The leader of an existing cluster, which is only read."""

    @property
    def leader_url(self) -> str: ...

    def leftover(self) -> Leftover | None: ...

    def state(self) -> ReplicationState: ...

    def standbys(self) -> dict[int, str]:
        """Return the followers' names, by a number that changes if a follower reconnects."""

    def next_transaction(self) -> int:
        """Return a number that grows by one with each transaction that writes."""

    def watch(self, ack: str, duration_s: float) -> Iterator[NDArray[np.float64]]:
        """Yield samples for this long, about one per millisecond and follower.

        A row has the follower's number, and the five values that `estimate.results.waits` takes.
        """

    def sampling_sessions(self) -> AbstractContextManager[Sessions]: ...

    def stop(self) -> None: ...
