"""Responds to a promotion candidate with this node's state and log."""

from collections.abc import Iterator
from typing import Final

from kv_app.core.bounds import MAX_SEQ
from kv_app.core.calls import (
    Answer,
    CheckPromise,
    Fetch,
    Fetched,
    FetchSnapshot,
    Probe,
    Probed,
    PromiseHolds,
    Question,
    Rejected,
    RemindLeader,
    Seal,
    Sealed,
)
from kv_app.core.log import estimated_bytes
from kv_app.core.membership import allows
from kv_app.core.messages import Entry
from kv_app.core.peer_checks import check_ranges
from kv_app.failover.node_view import NodeView
from kv_app.replica.replica import Replica
from kv_app.replica.snapshot import snapshot_frames

# Approximate size of one response with entries. The other node requests the rest again.
FETCH_BYTES: Final = 4 << 20


class Responder:
    """Responds on behalf of one node. A promotion candidate also queries its own responder."""

    def __init__(self, node: NodeView) -> None:
        self._node = node

    @property
    def replica(self) -> Replica:
        return self._node.replica

    async def answer(self, question: Question) -> Answer:
        match question:
            case Probe():
                return self.probed()
            case Seal():
                return await self.seal(question)
            case CheckPromise():
                return self._denial(question) or PromiseHolds()
            case Fetch():
                return self._denial(question) or self._fetched(question)
            case RemindLeader():
                self._on_reminder(question)
                return self.probed()

    def probed(self) -> Probed:
        """Returns the node's state."""
        replica, leader = self.replica, self._node.leader
        config, (config_epoch, config_seq) = replica.config()
        _, contiguous, max_seq = self._node.position()
        held = replica.held
        return Probed(
            replica.settings.node_id,
            replica.hard_state.incarnation,
            replica.hard_state.base,
            config,
            config_epoch,
            config_seq,
            replica.hard_state.cluster_id,
            replica.promised,
            contiguous,
            max_seq,
            0 if leader is not None else held.holes,
            leader is not None and leader.is_open,
            self._node.leader_url,
        )

    async def seal(self, seal: Seal) -> Sealed | Rejected:
        """Promises an epoch, if the node may, and returns what it holds durably (rule 8).

        The order matters. The node first stops accepting entries, and only then lists those that it
        holds. So it cannot acknowledge an entry later that is not in the answer.
        """
        replica = self.replica
        hard_state = replica.hard_state
        is_member = hard_state.cluster_id == seal.cluster_id
        if not is_member and not (replica.is_empty and hard_state.base is None):
            return Rejected("it has the data of another cluster", promised=0)
        promise = hard_state.promise if is_member else None
        if not seal.promise.epoch or not allows(promise, seal.promise):
            return Rejected(f"it is in epoch {replica.promised}", replica.promised)
        if promise != seal.promise:
            # Closes the old leader's channel, or ends this node's own leadership.
            self._node.step_down(seal.promise.epoch, seal.cluster_id)
            replica.join(seal.cluster_id, seal.promise)
        # Entries from before the promise may still wait for a sync. The answer lists them, so they
        # have to be durable first.
        if replica.group_commit is not None:
            await replica.group_commit.flush()
        # Another seal, of a newer epoch, may have come during the flush.
        if replica.hard_state.promise != seal.promise:
            return Rejected(f"it is in epoch {replica.promised}", replica.promised)
        config, (config_epoch, config_seq) = replica.config()
        return Sealed(
            replica.settings.node_id,
            replica.hard_state.incarnation,
            replica.hard_state.base,
            config,
            config_epoch,
            config_seq,
            replica.settled_seq,
            replica.log.last_dropped_seq,
            replica.held.contiguous,
            replica.held.ranges_above(),
        )

    def snapshot(self, question: FetchSnapshot) -> Iterator[bytes]:
        """Yields the messages of a snapshot of the committed state.

        The snapshot ends early if the node promises a newer epoch, which may change that state.
        """
        replica = self.replica
        if self._denial(question) is not None:
            return
        position = replica.settled_seq
        remembered = replica.idempotency.remembered(position)
        for frame in snapshot_frames(replica.state, remembered, position):
            if self._denial(question) is not None:
                return
            yield frame

    def _on_reminder(self, reminder: RemindLeader) -> None:
        """Promotes this node if it was the leader and has lost its data.

        A node that has its data knows whether it was the leader.
        """
        replica = self.replica
        is_meant = reminder.leader_id == replica.settings.node_id
        has_nothing = replica.is_empty and replica.hard_state.base is None
        if is_meant and has_nothing and replica.hard_state.cluster_id in {"", reminder.cluster_id}:
            self._node.promote_itself(reminder.urls)

    def _denial(self, question: CheckPromise | Fetch | FetchSnapshot) -> Rejected | None:
        hard_state = self.replica.hard_state
        if hard_state.incarnation != question.incarnation:
            return Rejected("it has lost its data since it made the promise", self.replica.promised)
        if hard_state.promise != question.promise:
            return Rejected(f"it is in epoch {self.replica.promised}", self.replica.promised)
        return None

    def _fetched(self, question: Fetch) -> Fetched:
        check_ranges(question.ranges, above=0, upto=MAX_SEQ)
        entries: list[Entry] = []
        size = 0
        for span in question.ranges:
            for seq in range(span.first, span.last + 1):
                entry = self.replica.log.get(seq)
                if entry is None or size > FETCH_BYTES:
                    return Fetched(entries)
                entries.append(entry)
                size += estimated_bytes(entry)
        return Fetched(entries)
