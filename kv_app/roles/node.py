"""A node: its replica, its role, and the changes of its role."""

import asyncio
import logging
import secrets
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import Executor
from typing import Any

from kv_app.core.bootstrap import Condition, Readiness
from kv_app.core.delays import DelayModel
from kv_app.core.hello_checks import check_hello, check_is_another, check_outranks
from kv_app.core.membership import Position, Promise, Role
from kv_app.core.messages import Hello, Version
from kv_app.errors import NotAttemptedError, NotLeaderError, PositionNotReachedError, StorageError
from kv_app.failover.isolation import Isolation
from kv_app.failover.node_view import EpochLeader
from kv_app.failover.outcome import NewEpoch
from kv_app.failover.promoter import Promoter
from kv_app.failover.reminder import LeaderReminder
from kv_app.failover.responder import Responder
from kv_app.failover.self_promotion import SUPERSEDED_WAIT_S, SelfPromotion
from kv_app.replica.recovery import exit_process, has_led, other_members, stored_role
from kv_app.replica.replica import Replica
from kv_app.replica.state import State
from kv_app.replication.peers import HttpPeers, Peers
from kv_app.replication.session import Session
from kv_app.roles.follower import Follower
from kv_app.roles.leader import Leader
from kv_app.roles.opening import FIRST_EPOCH
from kv_app.settings import Settings

logger = logging.getLogger("kv_app")


class Node:
    """One process of the cluster.

    Its state is determined by which of ``leader``, ``pending_leader`` and ``follower`` are set:

    ========= ====== ======= ======== ======================================================
    state     leader pending follower next state
    ========= ====== ======= ======== ======================================================
    forming   yes                     leading, once its cluster is formed; following, if a
                                      cluster exists already
    leading   yes                     following, once it has promised a newer epoch
    following                yes      opening, once it has merged the base of a new epoch;
                                      forming, if it is empty and all others are too
    opening          yes     yes      leading, once a majority holds that base; following,
                                      once it has promised a newer epoch
    ========= ====== ======= ======== ======================================================

    Attributes:
        settings: The node's settings, read at startup.
        replica: The node's data.
        leader: Set while the node is the leader, or is forming a cluster.
        pending_leader: Set while the node holds the base of a new epoch that is not open yet.
        follower: Set while the node is not the leader.
        has_started: True once ``start`` has succeeded.
        is_draining: True once the node is about to stop: it begins no new epoch.
        responder: Handles the promotion requests of other nodes.
        promoter: Makes the node the leader of a new epoch.
        isolation: Partitions the node from the others (fault injection).
        outcomes: Number of writes by outcome: acknowledged, or the code of an error.
        connections: All open connections, as the server keeps them.
    """

    def __init__(
        self,
        settings: Settings,
        *,
        peers: Peers | None = None,
        on_failure: Callable[[StorageError], None] | None = None,
        executor: Executor | None = None,
        now_ns: Callable[[], int] = time.perf_counter_ns,
    ) -> None:
        """Creates a node that begins its work when ``start`` is called.

        Args:
            settings: Its settings.
            peers: Calls other nodes; over HTTP if not given.
            on_failure: Called when the disk fails; must exit, as ``exit_process`` does.
            executor: Syncs large commits; defaults to a dedicated thread.
            now_ns: A monotonic clock.
        """
        self.settings = settings
        self.replica: Replica
        self.leader: Leader | None = None
        self.pending_leader: Leader | None = None
        self.follower: Follower | None = None
        self.has_started = False
        self.is_draining = False
        self.outcomes: Counter[str] = Counter()
        self.connections: set[Any] = set()
        self._on_failure = on_failure or exit_process
        others = peers or HttpPeers(settings.cluster_token, settings.heartbeat_timeout_s)
        peers = self.isolation = Isolation(others)
        self.responder = Responder(self)
        self.promoter = Promoter(self, self.responder, peers, self._on_failure)
        self._self_promotion = SelfPromotion(self, self.promoter)
        self._reminder = LeaderReminder(self, peers)
        self._executor = executor
        self._now_ns = now_ns
        self._delays: DelayModel | None = None
        self._ending: set[asyncio.Task[None]] = set()

    # --- life ---------------------------------------------------------------------------------

    def start(self) -> None:
        """Assumes its role, in the running event loop.

        Raises:
            StorageError: The contents of ``DATA_DIR`` cannot be used; the message says what to do.
        """
        self.replica = Replica.open(self.settings, self._on_failure, self._executor)
        if self.settings.is_single_node:
            _warn_of_single_node(self.settings.write_quorum)
        self._assume_role()
        self._reminder.start()
        self.has_started = True

    def _assume_role(self) -> None:
        hard_state, settings = self.replica.hard_state, self.settings
        base = hard_state.base
        # A node with a promise belongs to a cluster, even without a base: it must not form another.
        if (
            base is None
            and hard_state.promise is None
            and stored_role(hard_state, settings) is Role.LEADER
        ):
            self._form()
            return
        self.follower = Follower(self.replica)
        if base is not None:
            if recorded := other_members(base, settings):
                self.replica.close()
                raise StorageError(
                    f"{recorded}. Start the node with those FOLLOWER_URLS, without FOLLOWER_URLS, "
                    "or with another DATA_DIR."
                )
            if has_led(hard_state, base):
                logger.warning(
                    "This node was the leader of epoch %d before it restarted. It will try to "
                    "start a new epoch.",
                    base.epoch,
                )
                self._self_promotion.begin(after_s=0)
        elif stored_role(hard_state, settings) is Role.LEADER:
            # It was once the leader, lost its data, and was a learner of its old cluster when it
            # stopped.
            self._self_promotion.begin(after_s=SUPERSEDED_WAIT_S)

    def _form(self) -> None:
        """Begins to form a new cluster, as its leader."""
        replica = self.replica
        if not replica.is_empty:
            replica.forget_all()
        replica.leave()
        replica.save(cluster_id=secrets.token_hex(8))
        promise = Promise(FIRST_EPOCH, self.settings.node_id, secrets.token_hex(8))
        self.leader = Leader(
            replica,
            promise,
            on_superseded=self._on_superseded,
            on_recovering=self._on_recovering,
            now_ns=self._now_ns,
        )
        self.leader.start()

    def bootstrap_if_empty(self) -> bool:
        """Begins to form a new cluster if the node is empty and idle; returns whether it does."""
        roles = (self.leader, self.pending_leader, self.replica.hard_state.base)
        is_idle = not (self.has_leader or self.is_draining or self.promoter.is_running)
        is_blank = is_idle and roles == (None, None, None)
        if is_blank:
            self.follower = None
            self._form()
        return is_blank

    def isolate(self) -> None:
        """Partitions this node from all others (fault injection)."""
        leaders = (self.leader, self.pending_leader)
        self.isolation.begin(
            link for leader in leaders if leader is not None for link in leader.links
        )

    def drain(self) -> None:
        """Refuses new writes and new epochs from now on; writes in the log may still commit."""
        self.is_draining = True
        for leader in (self.leader, self.pending_leader):
            if leader is not None:
                leader.drain()

    def end_waits(self) -> None:
        """Ends all waits, and any promotion in progress.

        The outcome of writes and changes of k is unknown; reads are refused.
        """
        if self.leader is not None:
            self.leader.end_waits()
        for role in (self.leader, self.follower):
            if role is not None:
                role.reads.end()
        self._await_in_stop(asyncio.create_task(self.promoter.stop()))

    def _await_in_stop(self, task: asyncio.Task[None]) -> None:
        self._ending.add(task)
        task.add_done_callback(self._ending.discard)

    async def stop(self) -> None:
        """Stops the work of its role."""
        await self._reminder.stop()
        await self._self_promotion.stop()
        await self.promoter.stop()
        for role in (self.pending_leader, self.leader, self.follower):
            if role is not None:
                await role.stop()
        await asyncio.gather(*self._ending, return_exceptions=True)
        self.replica.close()

    def session(self) -> Session:
        """Returns the session for a new channel that a leader has opened."""
        return Session(self.accept, self.settings.heartbeat_timeout_s, self._now_ns)

    # --- changing its role --------------------------------------------------------------------

    def accept(self, hello: Hello) -> Follower:
        """Returns this node's follower for the leader that says hello; steps down if necessary.

        Raises:
            ChannelError: This node will not follow that leader.
        """
        check_hello(hello)
        check_is_another(hello, self.settings.node_id, self.settings.advertise_url)
        if self.leader is not None or self.pending_leader is not None:
            is_forming = self.leader is not None and self.leader.base is None
            urls = self.settings.follower_urls
            check_outranks(hello, self.replica.hard_state, urls, is_forming=is_forming)
            self._stop_leading(hello.epoch)
        if self.follower is None:
            raise RuntimeError("the node has no role")
        return self.follower

    def step_down(self, promised: int, cluster_id: str) -> None:
        """Stops leading or following: the node has promised a newer epoch."""
        self._stop_leading(promised)
        if self.follower is not None:
            self.follower.release(promised, cluster_id)

    def promote_itself(self, urls: tuple[str, ...]) -> None:
        """Begins a new epoch, unless the node leads, is about to, or follows a leader."""
        if self.is_leaderless and not self.is_draining:
            logger.warning(
                "This node has lost its data. It was the leader of the cluster with %s.",
                ", ".join(urls),
            )
            self._self_promotion.begin(0, urls)

    def _stop_leading(self, promised: int) -> None:
        """Abandons the node's epoch, open or not, because a newer one was promised."""
        candidate, self.pending_leader = self.pending_leader, None
        leader, self.leader = self.leader, None
        for deposed in (candidate, leader):
            if deposed is None:
                continue
            self._delays = deposed.delays
            self._retire(deposed, promised)
            logger.warning(
                "This node is no longer the leader of epoch %d, because epoch %d has been "
                "promised.",
                deposed.epoch,
                promised,
            )
        if self.follower is None:
            self.follower = Follower(self.replica)
        if leader is not None:
            self._self_promotion.begin(after_s=SUPERSEDED_WAIT_S)

    def _retire(self, leader: Leader, promised: int) -> None:
        """Stops a leader; its log returns to the replica, and ``stop`` waits for its tasks."""
        for task in leader.abdicate(promised):
            self._await_in_stop(task)

    def _on_superseded(self, promised: int) -> None:
        """Stops leading: a follower has promised a newer epoch, or another attempt at this one."""
        leader = self.leader or self.pending_leader
        if leader is None or promised < leader.epoch:
            return
        is_same_epoch = promised == leader.epoch  # in another attempt, which failed
        self._stop_leading(promised)
        if is_same_epoch:
            self._self_promotion.restart()

    def _on_recovering(self) -> None:
        """Promotes this node, to recover the data that it has lost and others still hold."""
        leader, self.leader = self.leader, None
        if leader is None:
            return
        self._retire(leader, 0)
        self.replica.leave()
        self.follower = Follower(self.replica)
        self._self_promotion.begin(after_s=0)

    @property
    def has_leader(self) -> bool:
        """True while a leader has a channel to this node."""
        return self.follower is not None and self.follower.has_leader

    @property
    def is_leaderless(self) -> bool:
        """True while the node has no leader, is not the leader, and is not a candidate."""
        is_busy = self._self_promotion.is_running or self.promoter.is_running
        return not (self.has_leader or is_busy or self.leader or self.pending_leader)

    def start_leading(self, promotion: NewEpoch) -> Leader:
        """Begins to lead a new epoch, which opens once enough other nodes hold its base."""
        recorded = other_members(promotion.base, self.settings)
        if recorded:  # the node had lost its data, or it would have refused to start
            logger.warning("FOLLOWER_URLS is ignored, because %s.", recorded)
        candidate = Leader(
            self.replica,
            promotion.promise,
            base=promotion.base,
            is_blank=promotion.is_blank,
            needed=promotion.result.sealed if promotion.result.may_have_lost else None,
            delays=self._delays,
            on_open=self._on_open,
            on_superseded=self._on_superseded,
            now_ns=self._now_ns,
        )
        self.pending_leader = candidate
        candidate.start()
        return candidate

    async def withdraw(self, candidate: EpochLeader) -> None:
        """Abandons an epoch that has not opened, unless it is already abandoned."""
        leader = self.pending_leader
        if leader is not None and leader is candidate:
            self.pending_leader = None
            await asyncio.gather(*leader.abdicate(0), return_exceptions=True)

    def _on_open(self) -> None:
        self.leader, self.pending_leader = self.pending_leader, None
        follower, self.follower = self.follower, None
        if follower is not None:
            follower.reads.check_all()
            follower.reads.end()

    # --- the same for all roles ---------------------------------------------------------------

    @property
    def role(self) -> Role:
        """The node's role now."""
        return Role.LEADER if self.leader is not None else Role.FOLLOWER

    @property
    def epoch(self) -> int:
        """The epoch that the node leads, or the newest that it has promised; 0 if there is none."""
        return self.leader.epoch if self.leader is not None else self.replica.promised

    @property
    def leader_url(self) -> str | None:
        """The URL of the leader, if this node knows it."""
        if self.leader is not None:
            return self.settings.advertise_url
        return self.follower.leader_url if self.follower is not None else None

    def position(self) -> tuple[int, int, int]:
        """Returns the node's epoch, contiguous position and highest position.

        For a leader the contiguous position is the commit position, since reads see nothing beyond
        it.
        """
        if self.leader is not None:
            return self.epoch, self.leader.stable_seq, self.leader.log.last_seq
        held = self.replica.held
        return self.epoch, held.contiguous, held.max_seq

    @property
    def state(self) -> State:
        """The state visible to reads; on the leader, only committed versions."""
        return self.replica.state

    def _role(self) -> Leader | Follower:
        role = self.leader or self.follower
        if role is None:
            raise RuntimeError("the node has no role")
        return role

    def require_leader(self) -> Leader:
        """Returns this node's leader role, which accepts writes.

        Raises:
            NotLeaderError: The node is a follower; the error names the leader if it is known.
            NotAttemptedError: The node was the leader, and is promoting itself again.
        """
        if self.leader is None:
            if self._self_promotion.is_running and not self.has_leader:
                raise not_leader_yet(self._self_promotion.last_failure)
            raise not_leader(self.leader_url)
        return self.leader

    def read(self, key: str) -> Version | None:
        """Returns the visible version of a key; a deletion has the value None."""
        return self.state.read(key)

    async def wait_reached(self, key: str, position: Position) -> None:
        """Waits until the write at a position, or a newer one, is visible to a read of a key.

        Raises:
            PositionNotReachedError: It did not become visible within ``REQUEST_TIMEOUT``.
            TooManyInFlightError: Too many reads are already waiting.
        """
        if not await self._role().reads.wait(key, *position):
            epoch, contiguous, _ = self.position()
            raise not_reached(position, (epoch, contiguous), self.role)

    def readiness(self) -> Readiness:
        """Returns whether the node is ready for its role and, if not, why."""
        return self._role().readiness()


# --------------------------------------------------------------------------------------------------
# The errors of a node that cannot answer a request in its role.


def not_leader(leader_url: str | None) -> NotLeaderError:
    """Returns the error for a request that only a leader can answer."""
    where = (
        f"Send the request to the leader, {leader_url}"
        if leader_url
        else "It does not know the leader yet"
    )
    return NotLeaderError(f"This node is a follower. {where}.", leader_url=leader_url)


def not_leader_yet(last_failure: str) -> NotAttemptedError:
    """Returns the error of a former leader that is promoting itself again.

    Args:
        last_failure: Why its last attempt failed; empty if none did.
    """
    why = last_failure or "It is still asking the other nodes for their log positions."
    return NotAttemptedError(
        f"This node is not yet the leader of its new epoch. {why}",
        reason=str(Condition.RECOVERING),
    )


def not_reached(asked: Position, held: Position, role: Role) -> PositionNotReachedError:
    """Returns the error of a read that timed out waiting for a position.

    Args:
        asked: The position.
        held: The node's epoch and contiguous position.
        role: The node's role.
    """
    elsewhere = "" if role is Role.LEADER else ", or read from the leader"
    return PositionNotReachedError(
        f"This {role} has not reached position {asked[0]}.{asked[1]} yet. It has all entries up "
        f"to {held[0]}.{held[1]}. Try again later{elsewhere}.",
        epoch=asked[0],
        seq=asked[1],
        contiguous=held[1],
    )


def _warn_of_single_node(requested_quorum: int) -> None:
    ignored = f" (WRITE_QUORUM={requested_quorum} is ignored)" if requested_quorum else ""
    logger.warning(
        "This leader has no followers, so it runs as a single node with k=0%s. Writes are not "
        "replicated, and are lost when it stops. To replicate them, start nodes with "
        "ROLE=follower and list them in FOLLOWER_URLS, or start a cluster with `quorumeter up`.",
        ignored,
    )
