"""A node that was the leader promotes itself, after a restart or if no newer leader comes (rule 5).

Other nodes never promote themselves.

A restarted leader never continues its old epoch, because it may have lost its last entries while a
follower still has them. New entries at those positions would conflict with the follower's.
"""

import asyncio
import logging
import random
from typing import Final

from kv_app.core.membership import Role
from kv_app.errors import StorageError, StoreError
from kv_app.failover.node_view import NodeView
from kv_app.failover.outcome import PromotionRequest
from kv_app.failover.promoter import Promoter
from kv_app.failover.promotion import OtherLeaderError
from kv_app.failover.survey import NobodyHoldsDataError

logger = logging.getLogger("kv_app")

# A superseded leader waits this long for the new leader, or up to twice as long, before it promotes
# itself.
SUPERSEDED_WAIT_S: Final = 3.0
# Pauses between attempts grow and are randomized, because two nodes that retry at the same moment
# would keep interfering with each other.
FIRST_PAUSE_S: Final = 0.2
MAX_PAUSE_S: Final = 2.0


class SelfPromotion:
    """Repeatedly tries to promote its own node after a restart or a step-down.

    The attempts end when the node leads, or has followed a newer leader whose epoch was open.

    Attributes:
        last_failure: Why the last attempt failed; empty if none has.
    """

    def __init__(self, node: NodeView, promoter: Promoter) -> None:
        self.last_failure = ""
        self._node = node
        self._promoter = promoter
        self._urls: tuple[str, ...] = ()
        self._pause_s = FIRST_PAUSE_S
        self._task: asyncio.Task[None] | None = None

    @property
    def is_running(self) -> bool:
        """True from ``begin`` until the attempts end."""
        return self._task is not None and not self._task.done()

    def begin(self, after_s: float, urls: tuple[str, ...] = ()) -> None:
        """Starts the attempts, unless they are already running.

        Args:
            after_s: How long to wait for another leader first; up to twice as long.
            urls: The nodes to ask, if this node does not know the members.
        """
        if not self.is_running:
            self._urls = urls
            self._task = asyncio.create_task(self._lead_again(after_s))

    def restart(self) -> None:
        """Restarts the attempts immediately, if they had begun: the expected leader is down."""
        if self._task is not None:
            self._task.cancel()
            self._task = None
            self.begin(0, self._urls)

    async def stop(self) -> None:
        """Stops the attempts."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)

    async def _lead_again(self, after_s: float) -> None:
        if after_s:
            await asyncio.sleep(after_s * random.uniform(1.0, 2.0))  # noqa: S311  not a secret
        self.last_failure = ""
        node = self._node
        while not node.is_draining and node.leader is None and not self._has_followed():
            # While another leader has a channel to this node, the node only waits. If that leader
            # fails before it has sent its base, the attempts continue.
            if not node.has_leader and await self._try_to_lead():
                return
            await self._pause()
        self._pause_s = FIRST_PAUSE_S

    def _has_followed(self) -> bool:
        """Returns whether this node has followed another leader whose epoch was open.

        If so, it has entries above that leader's base, which are sent only in an open epoch. From
        then on it is an ordinary follower, even if that leader fails too.
        """
        replica = self._node.replica
        base = replica.hard_state.base
        # The attempts began with a base of this node's own, or with none. So another leader's base
        # is newer.
        if base is None or base.leader_id == replica.settings.node_id:
            return False
        return replica.held.max_seq > base.position

    async def _try_to_lead(self) -> bool:
        """Tries once; returns True if no further attempt is needed."""
        try:
            await self._promoter.promote(PromotionRequest(self._urls, is_own=True))
        except NobodyHoldsDataError as error:
            self.last_failure = str(error)
            if self._node.replica.settings.role is Role.LEADER:
                # No node holds the data of a cluster, so this node may form a new one. A learner
                # with entries of a lost cluster can prevent that: then the node tries again, after
                # longer and longer pauses.
                await self._pause()
                return self._node.bootstrap_if_empty()
        except (StoreError, OtherLeaderError) as error:
            if str(error) != self.last_failure:
                logger.warning("This node cannot become the leader yet. %s", error)
                self.last_failure = str(error)
        except StorageError:
            return True  # the process exits
        except Exception:
            # This may be the only node that can lead, so a bug must not stop the attempts.
            logger.exception(
                "This node cannot become the leader yet because of an internal error. It will try "
                "again."
            )
            self.last_failure = "An internal error occurred. See the node's log."
        return False

    async def _pause(self) -> None:
        """Waits before the next attempt, longer each time, for a random time."""
        await asyncio.sleep(self._pause_s * random.uniform(0.5, 1.5))  # noqa: S311  not a secret
        self._pause_s = min(2 * self._pause_s, MAX_PAUSE_S)
