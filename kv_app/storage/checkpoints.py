"""Decides when the log's entries on disk become versions, and does that in small steps.

A restarted node reads every entry above its checkpoint, so there must be few of them. But the
newest entries are worth keeping: after all nodes restart, the leader sends them to followers that
are slightly behind, which would otherwise need a snapshot of every key.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final

from kv_app.core.membership import NO_POSITION, Position
from kv_app.errors import StorageError
from kv_app.storage.database import Storage

# The size of the newest entries that stay in the log, as ``estimated_bytes`` counts it. That limits
# operations too, to about 30,000, because it counts ``ENTRY_BYTES`` for each.
MARGIN_BYTES: Final = 8 << 20


class Margin:
    """The part of the log on disk that is too new to be checkpointed.

    Attributes:
        due_seq: The position that was settled ``MARGIN_BYTES`` of entries ago.
    """

    def __init__(self) -> None:
        self.due_seq = 0
        self._size_bytes = 0
        self._writes: deque[tuple[int, int]] = deque()

    def note(self, settled_seq: int, size_bytes: int) -> None:
        """Notes that entries of some size were written while a position was settled."""
        self._writes.append((settled_seq, size_bytes))
        self._size_bytes += size_bytes
        while self._size_bytes >= MARGIN_BYTES:
            self.due_seq, oldest_bytes = self._writes.popleft()
            self._size_bytes -= oldest_bytes

    def lower_to(self, seq: int) -> None:
        """Notes that the entries above a position are replaced."""
        self.due_seq = min(self.due_seq, seq)
        self._writes = deque((min(settled, seq), size) for settled, size in self._writes)


class Checkpoints:
    """Checkpoints the entries that leave the margin, between which requests are served.

    Attributes:
        settled: The node holds all entries up to here, and they are committed. The leader or
            follower sets it. No checkpoint goes beyond it (rule 21).

    Args:
        storage: The node's database.
        margin: Covers the entries that are already on the disk.
        oldest_remembered: Returns the position below which idempotency keys are forgotten, and may
            be deleted on the disk; None if all are remembered.
        on_failure: Called if the disk fails; must exit the process.
    """

    def __init__(
        self,
        storage: Storage,
        margin: Margin,
        oldest_remembered: Callable[[], Position | None],
        on_failure: Callable[[StorageError], None],
    ) -> None:
        self.settled: Position = NO_POSITION
        self._storage = storage
        self._margin = margin
        self._oldest_remembered = oldest_remembered
        self._on_failure = on_failure
        self._loop = asyncio.get_running_loop()
        self._next_step: asyncio.Handle | None = None

    def on_commit(self, size_bytes: int) -> None:
        """Notes that entries of some size have become durable."""
        self._margin.note(self.settled[1], size_bytes)
        if self._next_step is None:
            self._continue_soon()
            return
        # One step per iteration of the event loop has not kept up, so this commit pays for itself.
        # The log therefore stays short, however fast writes arrive.
        goal_bytes = self._storage.collected_bytes + size_bytes
        while self._storage.collected_bytes < goal_bytes:
            if not self._step():
                return

    def drop(self, above: int) -> None:
        """Stops until the next commit: the entries above a position are about to be replaced."""
        self.stop()
        self.settled = NO_POSITION
        self._margin.lower_to(above)

    def stop(self) -> None:
        """Cancels the next step."""
        if self._next_step is not None:
            self._next_step.cancel()
            self._next_step = None

    @property
    def _due(self) -> int:
        """How many entries have left the margin, and are not in a checkpoint yet."""
        return max(0, self._margin.due_seq - self._storage.collected_seq)

    def _continue_soon(self) -> None:
        self._next_step = self._loop.call_soon(self._continue) if self._due else None

    def _continue(self) -> None:
        self._next_step = None
        if self._step():
            self._continue_soon()

    def _step(self) -> int:
        """Adds some entries to the next checkpoint; returns how many."""
        if not (due := self._due):
            return 0
        storage = self._storage
        before = storage.hard_state.checkpointed
        try:
            collected = storage.checkpoint(self.settled, self.settled, due)
            # Old idempotency keys are deleted only after a checkpoint, which alone adds new ones.
            # Each deletion is one more range that RocksDB has to check whenever it reads.
            is_moved = storage.hard_state.checkpointed != before
            if is_moved and (oldest := self._oldest_remembered()) is not None:
                storage.forget_remembered(oldest)
        except StorageError as error:
            self._on_failure(error)
            return 0
        return collected
