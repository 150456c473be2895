"""How an epoch begins: the first one with a new cluster, any later one with a merged log.

An epoch opens once a majority of the electors hold its base durably (rule 16). Before that, its
leader accepts no writes, serves no reads as a leader, and commits nothing.
"""

import logging
from collections.abc import Callable

from kv_app.core.bootstrap import Condition, Readiness, may_bootstrap
from kv_app.core.membership import BaseRecord, Config, Member, Promise
from kv_app.replica.replica import Replica
from kv_app.replication.link import Link
from kv_app.roles.leader_view import LeaderView
from kv_app.roles.quorum_changes import QuorumChanges
from kv_app.roles.voters import Voters
from kv_app.roles.write_path import WritePath

logger = logging.getLogger("kv_app.roles.leader")

FIRST_EPOCH = 1


class Opening:
    """Forms a cluster if there is none, and opens the epoch once enough nodes hold its base."""

    def __init__(
        self,
        leader: LeaderView,
        replica: Replica,
        promise: Promise,
        writes: WritePath,
        voters: Voters,
        quorum_changes: QuorumChanges,
        *,
        on_open: Callable[[], None],
        on_recovering: Callable[[], None],
    ) -> None:
        """Begins before the epoch is open.

        Args:
            leader: The leader of the epoch.
            replica: The data of the leader's node.
            promise: The node's promise for the epoch.
            writes: Commits the base when the epoch opens.
            voters: Knows which followers hold the base.
            quorum_changes: Appends the configuration to the log of a new epoch.
            on_open: Called once the leader accepts writes.
            on_recovering: Called if followers hold data that this node has lost.
        """
        self._leader = leader
        self._replica = replica
        self._promise = promise
        self._writes = writes
        self._voters = voters
        self._quorum_changes = quorum_changes
        self._on_open = on_open
        self._on_recovering = on_recovering

    def try_form(self) -> None:
        """Forms a new cluster if there is none yet and its followers allow it."""
        leader = self._leader
        is_over = leader.decision.condition in {Condition.DRAINING, Condition.SUPERSEDED}
        if leader.is_open or leader.base is not None or is_over:
            return
        reports = {link.url: link.progress.has_data for link in leader.links}
        untried = sum(not link.is_tried for link in leader.links)
        before = leader.decision
        leader.decision = may_bootstrap(reports, leader.quorums.write_quorum, untried=untried)
        if leader.decision == before:  # most calls of this function change nothing
            return
        if leader.decision.condition is Condition.RECOVERING:
            logger.error("The leader refuses writes: %s.", leader.decision.reason)
            self._on_recovering()
        elif leader.decision.condition is Condition.OPEN:
            self._form()

    def _form(self) -> None:
        """Creates the base of the first epoch, and sends it to the followers."""
        leader, replica = self._leader, self._replica
        settings, k = replica.settings, leader.quorums.write_quorum
        members = [Member(settings.node_id, settings.advertise_url)]
        members += [Member(link.progress.node_id or "", link.url) for link in leader.links]
        # Only followers that have reported that they are empty: a founder counts as a voter
        # immediately, which is safe only if it had no promise to forget.
        founders = {
            link.url: link.progress.incarnation
            for link in leader.links
            if link.progress.has_data is False
        }
        leader.base = BaseRecord(
            leader.epoch,
            settings.node_id,
            replica.hard_state.incarnation,
            Config(tuple(members), k, k, k),
            self._writes.log.last_seq,
            founders=founders,
        )
        # This must be durable before any follower learns of it. Otherwise this node could crash,
        # restart without knowing of the cluster, and form a second one.
        replica.save(promise=self._promise, base=leader.base)
        leader.decision = Readiness(
            Condition.FORMING, f"a majority of the nodes has not joined epoch {leader.epoch} yet"
        )
        for link in leader.links:
            link.offer_base()
        self.try_open()

    def try_open(self) -> None:
        """Opens the epoch if a majority of the electors hold its base."""
        leader = self._leader
        is_waiting = leader.decision.condition in {Condition.FORMING, Condition.RECOVERING}
        if leader.base is None or leader.is_open or not is_waiting:
            return
        if self._voters.may_open(leader.base):
            self._open()

    def _open(self) -> None:
        """Opens the epoch: the base is committed, and the leader serves writes and reads."""
        leader = self._leader
        # The base is committed before ``on_open``, after which the node responds as a leader: a
        # read must not miss a write that an earlier leader acknowledged.
        leader.is_open = True
        leader.decision = Readiness(Condition.OPEN)
        self._writes.tracker.commit_base()
        self._log_open()
        if leader.epoch > FIRST_EPOCH:
            self._quorum_changes.restate()
        self._on_open()
        leader.opened.set()
        # For the learners that are connected: now that the epoch is open, a few voters are enough
        # to confirm this leader (rule 22).
        for link in leader.links:
            if link.progress.is_learner and link.is_connected:
                self._voters.on_connected(link)
                link.offer_base()
        self._count_again()

    def _log_open(self) -> None:
        quorums, settings = self._leader.quorums, self._replica.settings
        opens = (
            f"The leader accepts writes with k={quorums.write_quorum} in epoch "
            f"{self._leader.epoch}."
        )
        if settings.is_write_quorum_set and settings.initial_write_quorum != quorums.wanted:
            logger.warning(
                "%s WRITE_QUORUM=%d is ignored, because it applies only to a new cluster. Change "
                "k with POST /admin/quorum.",
                opens,
                settings.write_quorum,
            )
        else:
            logger.info("%s", opens)

    def on_base_held(self, link: Link) -> None:
        """Counts a follower as a voter: now the epoch may open, or k may rise again."""
        self._voters.add(link)
        self.try_open()
        if self._leader.is_open:
            self._count_again()

    def _count_again(self) -> None:
        self._quorum_changes.raise_again()
        if self._leader.readiness().condition is Condition.OPEN:
            self._leader.counted.set()
