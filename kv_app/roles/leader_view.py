"""The state that the parts of a leader share."""

import asyncio
import contextlib
from collections.abc import Sequence
from copy import replace
from typing import Final

from kv_app.core.bootstrap import Condition, Readiness
from kv_app.core.membership import BaseRecord
from kv_app.core.reconfiguration import Quorums
from kv_app.replication.link import Link

# How many different reasons an error lists; ``GET /admin/links`` has them all.
MAX_REASONS: Final = 2


class LeaderView:
    """The state of one leader: its epoch, whether it accepts writes, and its followers.

    Attributes:
        epoch: The epoch that it leads.
        base: The base of the epoch; None before the cluster is formed.
        decision: Whether it accepts writes and, if not, why.
        is_open: True once the epoch is open, even while the node drains.
        quorums: k and f, and the change in progress.
        links: One per follower, in the order of the members.
        opened: Set once the epoch is open, or never will be.
        counted: Set once enough followers count for a write, and when the leader steps down or
            stops, so that no request waits forever.
    """

    def __init__(self, epoch: int, base: BaseRecord | None, quorums: Quorums) -> None:
        """Begins without links, and before the epoch is open.

        Args:
            epoch: The epoch that it leads.
            base: The base of the epoch; None if the cluster is still to be formed.
            quorums: k and f in effect.
        """
        self.epoch = epoch
        self.base = base
        self.decision = Readiness(Condition.FORMING, "no follower has responded yet")
        if base is not None:
            self.decision = Readiness(
                Condition.RECOVERING, f"a majority of the nodes has not joined epoch {epoch} yet"
            )
        self.is_open = False
        self.quorums = quorums
        self.links: Sequence[Link] = ()
        self.opened, self.counted = asyncio.Event(), asyncio.Event()

    async def formed(self, timeout_s: float) -> None:
        """Waits up to a timeout while a new cluster is forming.

        It does not wait if k exceeds n: such a cluster cannot form before k is lowered.
        """
        is_forming = self.decision.condition is Condition.FORMING
        if is_forming and self.quorums.write_quorum <= len(self.links):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await self.counted.wait()

    def readiness(self) -> Readiness:
        """Returns ``OPEN`` if a write would be attempted, or why not, with missing followers."""
        decision = self.decision
        if decision.condition is Condition.OPEN:
            counting, k = sum(link.counts for link in self.links), self.quorums.write_quorum
            if counting >= k:
                return decision
            decision = Readiness(
                Condition.TOO_FEW_FOLLOWERS,
                f"the write quorum is {k}, but the number of available followers is {counting} of "
                f"{len(self.links)}",
            )
        elif decision.condition is not Condition.FORMING:
            return decision
        missing = _missing_of(self.links)
        return replace(decision, reason=f"{decision.reason}. {missing}") if missing else decision


def _missing_of(links: Sequence[Link]) -> str:
    """Returns which followers are not connected and why, the most frequent reason first."""
    urls_by_reason: dict[str, list[str]] = {}
    for link in links:
        if link.detail and link.is_tried:
            urls_by_reason.setdefault(link.detail, []).append(link.url)
    if not urls_by_reason:
        return ""
    groups = sorted(urls_by_reason.items(), key=lambda group: -len(group[1]))
    parts = [f"{', '.join(urls)} ({reason})" for reason, urls in groups[:MAX_REASONS]]
    more = sum(len(urls) for _, urls in groups[MAX_REASONS:])
    return f"Not connected: {'; '.join(parts)}" + (f"; and {more} more" if more else "")
