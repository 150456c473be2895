"""Followers remind a node that lost all its data that it was the leader (rule 5)."""

import asyncio
import logging
import random
from typing import Final

from kv_app.core.calls import RemindLeader
from kv_app.failover.node_view import NodeView
from kv_app.replication.peers import PeerError, Peers

logger = logging.getLogger("kv_app.failover.reminder")

REMINDER_PERIOD_S: Final = 2.0
REMINDER_TIMEOUT_S: Final = 1.0


class LeaderReminder:
    """While a follower has no leader, it reminds the last leader of its role.

    A node that lost its data cannot know that it was the leader. The first leader of a cluster has
    the other nodes' URLs in its settings, and asks them. A node that was promoted later has no
    URLs: without the reminder it would wait for a leader forever, as all other nodes do.
    """

    def __init__(self, node: NodeView, peers: Peers) -> None:
        self._node = node
        self._peers = peers
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Starts checking periodically whether the leader is missing."""
        self._task = asyncio.create_task(self._run())

    async def stop(self) -> None:
        """Stops the checks."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)

    async def _run(self) -> None:
        while True:
            await asyncio.sleep(REMINDER_PERIOD_S * random.uniform(0.5, 1.5))  # noqa: S311  not a secret
            try:
                await self._remind()
            except Exception:
                # The reminders must continue, because this may be the only node that sends them.
                logger.exception(
                    "An internal error occurred while contacting the missing leader. The node "
                    "will try again."
                )

    async def _remind(self) -> None:
        """Reminds the last leader, if this node has none now."""
        base = self._node.replica.hard_state.base
        if base is None or not self._node.is_leaderless:
            return
        urls = tuple(member.url for member in base.config.members)
        reminder = RemindLeader(self._node.replica.hard_state.cluster_id, base.leader_id, urls)
        for member in base.config.members:
            # A member that was not connected when the cluster was formed has no name here, and may
            # be the leader. Any other node ignores the reminder.
            if member.node_id in {"", base.leader_id}:
                await self._send(member.url, reminder)

    async def _send(self, url: str, reminder: RemindLeader) -> None:
        try:
            await self._peers.call(url, reminder, REMINDER_TIMEOUT_S)
        except PeerError as error:
            logger.debug("%s", error)
