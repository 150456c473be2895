"""Changes the write quorum of a leader without interrupting writes.

``core/reconfiguration.py`` decides when a change may take effect. This module appends the config
records, and applies the changes.
"""

import asyncio
import logging
from collections.abc import Callable

from kv_app.core import reconfiguration
from kv_app.core.bootstrap import Condition
from kv_app.core.log import LogRecord
from kv_app.core.reconfiguration import QuorumConfig, Quorums
from kv_app.errors import ChangeUnderWayError, MalformedError
from kv_app.roles.commit_waits import unknown
from kv_app.roles.leader_view import LeaderView
from kv_app.roles.write_path import WritePath

logger = logging.getLogger("kv_app.roles.quorum_changes")


class QuorumChanges:
    """Changes the write quorum of one leader."""

    def __init__(
        self,
        leader: LeaderView,
        writes: WritePath,
        try_form: Callable[[], None],
        request_timeout_s: float,
    ) -> None:
        """Begins with no change in progress.

        Args:
            leader: The leader whose write quorum is changed.
            writes: Appends the config records, and counts acknowledgments with k.
            try_form: Forms a cluster if its followers and the write quorum allow it.
            request_timeout_s: How long a request waits for a lowering to take effect.
        """
        self._leader = leader
        self._writes = writes
        self._tracker = writes.tracker
        self._try_form = try_form
        self._request_timeout_s = request_timeout_s
        self._loop = asyncio.get_running_loop()
        self._lowered: asyncio.Future[None] | None = None
        # The config record with the newest k; None if k comes from the base.
        self._newest: LogRecord | None = None

    @property
    def now(self) -> Quorums:
        """The current k and f, and the change in progress. The tracker counts with the same k."""
        return self._leader.quorums

    def _set(self, now: Quorums) -> None:
        self._leader.quorums = now
        self._writes.on_progress = self.try_complete if now.is_changing else None

    def begin(self, write_quorum: int) -> LogRecord | None:
        """Begins to change k.

        Returns:
            The config record with this k: a new one, or the existing one if k already has that
            value. None if the epoch began with this k, or no cluster is formed yet.

        Raises:
            MalformedError: The new k is not from 0 to the number of followers.
            NotAttemptedError: The epoch is not open, or the node is stopping.
            ChangeUnderWayError: k is being lowered, which cannot be undone.
        """
        leader = self._leader
        if not 0 <= write_quorum <= len(leader.links):
            raise MalformedError(
                f"write_quorum={write_quorum} is invalid. It must be between 0 and the number of "
                f"followers, {len(leader.links)}."
            )
        if leader.base is None:
            self._set(Quorums(write_quorum, write_quorum, write_quorum))
            self._tracker.set_write_quorum(write_quorum)
            self._try_form()
            return None
        if leader.decision.condition is not Condition.OPEN:
            self._writes.check_may_write()
        if write_quorum == self.now.write_quorum == self.now.wanted:
            return self._newest
        if self.now.lowering is not None:
            raise ChangeUnderWayError(
                f"The write quorum is still being lowered to {self.now.lowering.write_quorum}. "
                "More followers must acknowledge that change before another can start. Try again "
                "later."
            )
        now, record = reconfiguration.begin(self.now, write_quorum, self._writes.log.last_seq + 1)
        self._set(now)
        self._tracker.set_write_quorum(now.write_quorum)
        if now.lowering is not None:
            self._lowered = self._loop.create_future()
        appended = self._newest = self._writes.append_config(record)
        self.try_complete()
        return appended

    async def change(self, write_quorum: int) -> None:
        """Changes k, and waits until the change is in effect and committed.

        Raises:
            MalformedError: The new k is not from 0 to the number of followers.
            NotAttemptedError: The epoch is not open, or the node is stopping.
            ChangeUnderWayError: k is being lowered.
            OutcomeUnknownError: Too few followers acknowledged the change in time, or before the
                node stopped. It may still take effect later.
        """
        if self._leader.base is not None:  # else the cluster will be formed with the new k
            await self._leader.formed(self._request_timeout_s)
        record = self.begin(write_quorum)
        if record is None:
            return
        lowered = self._lowered
        if self.now.lowering is not None and lowered is not None:
            try:
                async with asyncio.timeout(self._request_timeout_s):
                    await asyncio.shield(lowered)
            except TimeoutError:
                raise unknown(record, "too few followers acknowledged it in time") from None
            if self._leader.decision.condition is Condition.SUPERSEDED:
                raise unknown(record, f"epoch {record.entry.epoch} has ended")
            if self.now.lowering is not None:
                raise unknown(record, "the leader stopped")
        await self._writes.wait_committed(record)

    def restate(self) -> None:
        """Appends the current configuration again, to the log of a new epoch."""
        now = self.now
        self._writes.append_config(QuorumConfig(now.write_quorum, now.floor, now.wanted))

    def raise_again(self) -> None:
        """Raises k toward the configured value, up to the followers that count (rule 14)."""
        counting = sum(link.counts for link in self._leader.links)
        k = min(self.now.wanted, counting)
        if k > self.now.write_quorum and self.now.lowering is None:
            now, record = reconfiguration.resume(self.now, k, self._writes.log.last_seq + 1)
            self._set(now)
            self._tracker.set_write_quorum(k)
            self._newest = self._writes.append_config(record)
            logger.info(
                "The write quorum is raised to k=%d, because more followers are available. The "
                "configured value is k=%d.",
                k,
                now.wanted,
            )

    def try_complete(self) -> None:
        """Completes the change in progress if enough followers hold its record."""
        if not self._leader.is_open:
            return
        if self.now.lowering is not None:
            self._try_lower(self.now.lowering.seq)
        elif self.now.raising is not None:
            self._try_raise_floor(self.now.raising.seq)

    def _try_lower(self, seq: int) -> None:
        # Not from the log, which may have dropped the record as soon as it was committed.
        record = self._newest
        acks = record.ack_count if record is not None and record.entry.seq == seq else 0
        # The record has to be on the leader's disk too: a promotion may rely on this node's log
        # alone (rule 11), and has to find the record there.
        is_durable = self._tracker.durable_seq >= seq
        if is_durable and reconfiguration.may_lower(self.now, acks, len(self._leader.links)):
            now, lowered = reconfiguration.lower(self.now)
            self._set(now)
            self._tracker.set_write_quorum(lowered.write_quorum)
            self._writes.append_config(lowered)
            self.end()

    def _try_raise_floor(self, seq: int) -> None:
        links = self._leader.links
        # They need all entries up to the record: a missing one may be an older write, which is on
        # fewer followers than the new f.
        holders = sum(link.counts and link.progress.held.contiguous >= seq for link in links)
        if reconfiguration.may_raise_floor(self.now, holders):
            now, raised = reconfiguration.raise_floor(self.now)
            self._set(now)
            self._writes.append_config(raised)

    def end(self) -> None:
        """Ends the wait for a lowering: it is in effect, or the leader steps down or stops."""
        if self._lowered is not None and not self._lowered.done():
            self._lowered.set_result(None)
