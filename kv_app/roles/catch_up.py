"""Brings one follower up to the end of the leader's log, over one open channel.

The leader sends the entries that the follower is missing, part by part. If its log has dropped one
of them, it sends a snapshot of its committed state instead. It sends no entries meanwhile, so that
neither end has to buffer the writes made during the transfer.

If more is written meanwhile than the log holds, the follower gets a second snapshot with only the
versions that are newer than the first, and so on. Each is smaller than the one before, until the
log has everything that the follower is missing.

The leader does not keep entries for a lagging follower, so such a follower never makes the log
exceed its limits. If it falls behind the log again, it gets another snapshot.
"""

import logging
from collections.abc import Awaitable, Callable
from typing import Final

from kv_app.core.log import HeldPositions
from kv_app.replica.snapshot import snapshot_frames
from kv_app.replica.state import BUCKETS
from kv_app.replication.delay_queue import Outbox
from kv_app.roles.write_path import WritePath

logger = logging.getLogger("kv_app.replication.link")

# After this many entries, which take a few milliseconds, other requests get to run.
RECORDS_PER_STEP: Final = 1024
# The same for a snapshot, after this many keys or bytes, which take a millisecond or two. One
# message per loop iteration would be too slow: a snapshot has hundreds, and in an incremental one
# most are nearly empty.
KEYS_PER_STEP: Final = 2048
BYTES_PER_STEP: Final = 1 << 16


class CatchUp:
    """Sends one follower what it is missing, until it has the entire log.

    Attributes:
        is_live: True once the entire log has been queued. From then on ``Link.offer`` sends new
            entries as they are appended.
        is_receiving_snapshot: True while a snapshot is being sent instead of entries.
        last_snapshot_seq: The position of the last completely sent snapshot; 0 if there is none.
    """

    def __init__(
        self,
        source: WritePath,
        held: HeldPositions,
        outbox: Outbox,
        yield_to_clients: Callable[[], Awaitable[None]],
        on_snapshot_sent: Callable[[], None],
    ) -> None:
        """Begins after the follower's contiguous position.

        Args:
            source: The leader's log and state.
            held: The positions that the follower holds.
            outbox: Sends to the follower.
            yield_to_clients: Lets other tasks run, and waits while the channel is congested.
            on_snapshot_sent: Called when entries resume after a snapshot.
        """
        self.is_live = False
        self._source = source
        self._held = held
        self._outbox = outbox
        self._yield_to_clients = yield_to_clients
        self._on_snapshot_sent = on_snapshot_sent
        self._next_seq = held.contiguous + 1
        self.is_receiving_snapshot = self._next_seq < source.log.first_seq
        self.last_snapshot_seq = 0
        self._needs_deletions_above: int | None = None
        self._snapshots_sent = 0

    @property
    def needs_deletions_above(self) -> int | None:
        """The leader must remember deletions above this position for the follower, if any."""
        return None if self.is_live else self._needs_deletions_above

    def send_next_part(self) -> bool:
        """Queues the next part of the log; returns True if that was the last.

        There must be no ``await`` between reading the end of the log and setting ``is_live``: an
        entry appended in between would be sent neither here nor by ``Link.offer``.
        """
        log = self._source.log
        self.is_receiving_snapshot = self._next_seq < log.first_seq
        if self.is_receiving_snapshot:
            return False
        last = min(self._next_seq + RECORDS_PER_STEP - 1, log.last_seq)
        missing = log.between(self._next_seq, last)
        self._outbox.push(record for record in missing if not self._held.holds(record.entry.seq))
        self._next_seq = last + 1
        self.is_live = last == log.last_seq
        self._outbox.flush()
        return self.is_live

    def fall_back(self) -> None:
        """Makes a snapshot the next thing to be sent."""
        self.is_live, self.is_receiving_snapshot = False, True
        self._next_seq = self._snapshots_sent = 0
        self._outbox.clear()

    async def run(self) -> None:
        """Sends what the follower is missing, no faster than it reads, until it is live."""
        while True:
            was_receiving_snapshot = self.is_receiving_snapshot
            is_live = self.send_next_part()
            if was_receiving_snapshot and not self.is_receiving_snapshot:
                self._on_snapshot_sent()
            if is_live:
                return
            if self.is_receiving_snapshot:
                await self._send_snapshot()
            await self._yield_to_clients()

    async def _send_snapshot(self) -> None:
        source = self._source
        position = source.tracker.stable_seq
        # If a deletion was forgotten, the follower gets a full snapshot instead of the changes, and
        # drops all keys that are not in it.
        since = (
            self.last_snapshot_seq if source.state.forgotten_seq <= self.last_snapshot_seq else 0
        )
        self._needs_deletions_above = since or position
        self._log_start(since, position)
        # The snapshot covers the queued entries, and no entry may be sent during the transfer.
        self._outbox.clear()
        remembered = source.idempotency.remembered(position, since)
        frames = snapshot_frames(source.state, remembered, position, since)
        frames_per_step = max(1, KEYS_PER_STEP * BUCKETS // max(len(source.state), 1))
        sent = sent_bytes = 0
        for frame in frames:
            if since and source.state.forgotten_seq > since:
                return  # these changes would miss a deletion, so a full snapshot follows
            self._outbox.send(frame)
            sent, sent_bytes = sent + 1, sent_bytes + len(frame)
            if sent >= frames_per_step or sent_bytes >= BYTES_PER_STEP:
                sent = sent_bytes = 0
                await self._yield_to_clients()
        self.last_snapshot_seq = self._needs_deletions_above = position
        self._next_seq = position + 1

    def _log_start(self, since: int, position: int) -> None:
        self._snapshots_sent += 1
        if not since:
            logger.info(
                "Follower %s is receiving a full snapshot at position %d.",
                self._outbox.node_id,
                position,
            )
        elif self._snapshots_sent == 3:  # noqa: PLR2004  even the changes took too long
            logger.warning(
                "Follower %s is not catching up. During each snapshot transfer, clients write "
                "more than %s allows the log to keep. Increase %s on the leader, or reduce the "
                "write rate.",
                self._outbox.node_id,
                self._source.log.limit,
                self._source.log.limit,
            )
        else:
            logger.log(
                logging.INFO if self._snapshots_sent <= 2 else logging.DEBUG,  # noqa: PLR2004
                "Follower %s is receiving the changes from position %d to %d, because the log no "
                "longer has all entries that were written since its last snapshot.",
                self._outbox.node_id,
                since,
                position,
            )
