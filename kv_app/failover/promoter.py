"""Promotes a node: makes it the leader of a new epoch, with one attempt at a time."""

import asyncio
import contextlib
from collections.abc import Callable
from copy import replace
from typing import Final

from kv_app.errors import NotAttemptedError, OutbidError, StorageError
from kv_app.failover.node_view import EpochLeader, NodeView
from kv_app.failover.outcome import Outlook, PromotionRequest, PromotionResult
from kv_app.failover.promotion import OtherLeaderError, promote
from kv_app.failover.responder import Responder
from kv_app.failover.survey import preview
from kv_app.replication.peers import Peers

# A new epoch opens when a majority holds its base. The node abandons the epoch if no follower has
# received any part of the base for this long,
OPEN_TIMEOUT_S: Final = 30.0
# and after this time in any case, because a follower may repeatedly fail halfway.
OPEN_LIMIT_S: Final = 600.0
# Once the epoch is open, a promotion waits this long until k followers count and writes succeed.
COUNT_TIMEOUT_S: Final = 5.0


class Promoter:
    """Runs the promotions of one node, one at a time.

    Args:
        node: The node to promote.
        responder: Handles the promotion requests that this node receives.
        peers: Asks other nodes.
        on_failure: Called if the disk fails.
    """

    def __init__(
        self,
        node: NodeView,
        responder: Responder,
        peers: Peers,
        on_failure: Callable[[StorageError], None],
    ) -> None:
        self._node = node
        self._responder = responder
        self._peers = peers
        self._on_failure = on_failure
        self._attempt: asyncio.Task[PromotionResult] | None = None
        self._request = PromotionRequest()

    @property
    def is_running(self) -> bool:
        """True while an attempt is running."""
        return self._attempt is not None and not self._attempt.done()

    async def stop(self) -> None:
        """Cancels the attempt."""
        if self._attempt is not None:
            self._attempt.cancel()
            await asyncio.gather(self._attempt, return_exceptions=True)

    async def promote(self, request: PromotionRequest) -> PromotionResult:
        """Makes the node the leader of a new epoch.

        If a running attempt satisfies ``request``, this call joins it. Otherwise it first waits for
        that attempt to finish (rule 17).

        Raises:
            NotEnoughSurvivorsError: The reachable nodes may be missing an acknowledged write.
            OutbidError: A node has promised a newer epoch, or too few nodes received the base.
            OtherLeaderError: The node is promoting itself, and another node is the leader.
            NotAttemptedError: The node is forming a new cluster, or shutting down.
        """
        has_waited = False
        while True:
            self._check_not_draining()
            leader = self._node.leader
            if leader is not None and (has_waited or not _starts_new_epoch(leader, request)):
                return self._leads_already(leader)
            if self._attempt is None or self._attempt.done():
                self._request = request
                self._attempt = asyncio.create_task(self._promote(request))
            elif not _serves(self._request, request):
                await asyncio.gather(asyncio.shield(self._attempt), return_exceptions=True)
                has_waited = True
                continue
            try:
                # Shielded, so that the attempt continues if one of its callers disconnects.
                return await asyncio.shield(self._attempt)
            except OtherLeaderError:
                if request.is_own:
                    raise
                # This call had joined a self-promotion, which yields to any other leader. An
                # operator's request does not yield, so it makes its own attempt.

    async def preview(self, request: PromotionRequest) -> Outlook:
        """Returns what ``promote`` would do now; no node promises or changes anything.

        Raises:
            StoreError: It would fail for a reason other than too few reachable nodes.
        """
        self._check_not_draining()
        leader = self._node.leader
        if leader is None or _starts_new_epoch(leader, request):
            return await preview(self._responder, self._peers, request)
        current = self._leads_already(leader)
        outlook = await preview(self._responder, self._peers, request)
        return replace(
            outlook,
            epoch=current.epoch,
            write_quorum=current.write_quorum,
            leads_already=True,
            refusal="",
        )

    def _leads_already(self, leader: EpochLeader) -> PromotionResult:
        if not leader.is_open or leader.base is None:
            raise NotAttemptedError(
                "This node cannot be promoted, because it is forming a new cluster and has no "
                "data. Promote a node that has data.",
                reason="forming",
            )
        _, _, last_seq = self._node.position()
        return PromotionResult(leader.epoch, (), leader.write_quorum, 0, 0, last_seq, "")

    def _check_not_draining(self) -> None:
        if self._node.is_draining:
            raise NotAttemptedError(
                "This node is shutting down. Promote another node.", reason="draining"
            )

    async def _promote(self, request: PromotionRequest) -> PromotionResult:
        try:
            promotion = await promote(self._responder, self._peers, request)
        except StorageError as error:
            self._on_failure(error)
            raise
        # If the node stops now, its disk has the merged log. The node promotes itself with that
        # when it starts again.
        self._check_not_draining()
        candidate = self._node.start_leading(promotion)
        await self._wait_open(candidate)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(COUNT_TIMEOUT_S):
                await candidate.counted.wait()
        if self._node.leader is not candidate:
            raise OutbidError(
                f"A newer epoch has already replaced epoch {candidate.epoch}. Check which node is "
                "the leader."
            )
        return replace(promotion.result, write_quorum=candidate.write_quorum)

    async def _wait_open(self, candidate: EpochLeader) -> None:
        loop = asyncio.get_running_loop()
        last_progress, deadline_s = -1, loop.time() + OPEN_LIMIT_S
        # Any change counts as progress, even a decrease because a follower starts over.
        while (progress := candidate.base_progress) != last_progress and loop.time() < deadline_s:
            last_progress = progress
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(OPEN_TIMEOUT_S):
                    await candidate.opened.wait()
                return
        await self._node.withdraw(candidate)
        raise OutbidError(
            f"Epoch {candidate.epoch} could not start, because a majority of the nodes did not "
            "receive the merged log in time. Try again."
        )


def _serves(running: PromotionRequest, request: PromotionRequest) -> bool:
    """Returns whether the attempt for the ``running`` request also satisfies another request."""
    if request.is_own:
        return True
    is_forced = running.force or not request.force
    return (
        is_forced
        and request.urls in {(), running.urls}
        and request.write_quorum in {None, running.write_quorum}
    )


def _starts_new_epoch(leader: EpochLeader, request: PromotionRequest) -> bool:
    """Returns whether a request makes a leader start another epoch, as only ``force`` does."""
    return request.force and leader.base is not None
