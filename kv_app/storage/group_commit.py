"""Group commit: one sync makes many entries durable.

Entries that are added in one iteration of the event loop, or during a sync, share the next sync. A
small commit is synced in the event loop itself, because switching to a thread and back takes half
as long as the sync. A large commit, or any commit after a slow sync, is synced in a thread so that
the loop can serve requests meanwhile.

A group of entries is not written until the previous group has been synced. A power failure can
therefore damage only the last group, which lets a starting node distinguish an interrupted write
from a corrupt disk (``wal_check``).
"""

import asyncio
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from typing import Final

from kv_app.core.log import estimated_bytes
from kv_app.core.messages import Entry
from kv_app.errors import StorageError
from kv_app.histogram import SIZE_BOUNDS, TIME_BOUNDS_NS, Histogram
from kv_app.storage.checkpoints import Checkpoints
from kv_app.storage.database import Storage

# A commit of at most this many entries is synced in the loop, if the last sync was this fast.
INLINE_ENTRIES: Final = 8
INLINE_SYNC_NS: Final = 1_000_000

EncodedEntry = tuple[int, int, bytes]
Done = Callable[[], None]


class GroupCommit:
    """Writes entries to disk and syncs many at once.

    Attributes:
        checkpoints: Shortens the log on disk after each commit.
        unsynced_bytes: Size of the entries that are not durable yet.
        sync_times_ns: How long syncs took.
        sync_entries: How many entries each sync made durable.

    Args:
        storage: The database to which entries go.
        checkpoints: As above.
        on_failure: Called if the disk fails; must exit the process.
        executor: Where large commits are synced; defaults to a dedicated thread.
    """

    def __init__(
        self,
        storage: Storage,
        checkpoints: Checkpoints,
        on_failure: Callable[[StorageError], None],
        executor: Executor | None = None,
    ) -> None:
        self.storage = storage
        self.checkpoints = checkpoints
        self.unsynced_bytes = 0
        self.sync_times_ns = Histogram(TIME_BOUNDS_NS)
        self.sync_entries = Histogram(SIZE_BOUNDS)
        self._on_failure = on_failure
        self._loop = asyncio.get_running_loop()
        self._thread = executor or ThreadPoolExecutor(1, thread_name_prefix="sync")
        self._syncing: Future[int] | None = None
        self._sync_ns = 0
        self._delay_s = 0.0
        self._changed = threading.Event()
        self._entries: list[EncodedEntry] = []
        self._waiting: list[Done] = []
        self._is_due = False
        self._added_bytes = 0

    def slow_down(self, delay_s: float) -> None:
        """Delays each subsequent sync, as a slow disk would (fault injection).

        A sync that is currently being delayed continues immediately.
        """
        self._delay_s = delay_s
        self._changed.set()
        self._changed = threading.Event()

    def add(self, entries: Sequence[Entry], encoded: Sequence[bytes], done: Done) -> None:
        """Queues entries, and calls ``done`` when they and all earlier ones are durable."""
        pairs = zip(entries, encoded, strict=True)
        self._entries += [(entry.epoch, entry.seq, data) for entry, data in pairs]
        self.unsynced_bytes += sum(map(len, encoded))
        self._added_bytes += sum(map(estimated_bytes, entries))
        self._waiting.append(done)
        if not self._is_due and self._syncing is None:
            self._is_due = True
            self._loop.call_soon(self.commit)

    def commit(self) -> None:
        """Writes and syncs the added entries; if a sync is running, does so when that ends."""
        self._is_due = False
        if not self._waiting or self._syncing is not None:
            return
        entries, self._entries = self._entries, []
        waiting, self._waiting = self._waiting, []
        try:
            self.storage.note_stable(self.checkpoints.settled)
            self.storage.append(entries)
            is_quick = self._sync_ns <= INLINE_SYNC_NS and not self._delay_s
            if is_quick and len(entries) <= INLINE_ENTRIES:
                self._finish(self._sync(), waiting, entries)
            else:
                self._sync_in_thread(waiting, entries)
        except StorageError as error:
            self._on_failure(error)

    async def flush(self) -> None:
        """Commits everything that was added so far."""
        while self._waiting or self._syncing is not None:
            self.commit()
            if self._syncing is not None:
                await asyncio.wait([asyncio.wrap_future(self._syncing)])
                await asyncio.sleep(0)  # lets ``finish`` run, which is queued in the loop

    @property
    def has_unwritten(self) -> bool:
        """True if ``drop`` would forget entries."""
        return bool(self._entries)

    def drop(self, above: int = 0) -> None:
        """Forgets the unwritten entries: the log above a position is about to be replaced.

        Their ``done`` is never called.
        """
        self._entries, self._waiting = [], []
        self.unsynced_bytes = self._added_bytes = 0
        self.checkpoints.drop(above)

    async def close(self) -> None:
        """Commits all added entries, and shuts down."""
        self.slow_down(0)
        await self.flush()
        self.checkpoints.stop()
        self._thread.shutdown()

    def _sync(self) -> int:
        """Syncs; returns how many ns that took."""
        began_ns = time.perf_counter_ns()
        if self._delay_s:
            self._changed.wait(self._delay_s)
        self.storage.sync()
        return time.perf_counter_ns() - began_ns

    def _sync_in_thread(self, waiting: list[Done], entries: list[EncodedEntry]) -> None:
        def finish() -> None:
            self._syncing = None
            try:
                self._finish(syncing.result(), waiting, entries)
            except StorageError as error:
                self._on_failure(error)
            self.commit()

        syncing = self._syncing = self._thread.submit(self._sync)
        syncing.add_done_callback(lambda _: self._loop.call_soon_threadsafe(finish))

    def _finish(self, sync_ns: int, waiting: list[Done], entries: list[EncodedEntry]) -> None:
        self._sync_ns = sync_ns
        self.sync_times_ns.observe(sync_ns)
        self.sync_entries.observe(len(entries))
        self.unsynced_bytes = max(0, self.unsynced_bytes - _size_bytes(entries))
        # Only after the sync: these callbacks send acknowledgments and commit writes.
        for done in waiting:
            done()
        added_bytes, self._added_bytes = self._added_bytes, 0
        self.checkpoints.on_commit(added_bytes)


def _size_bytes(entries: Sequence[EncodedEntry]) -> int:
    return sum(len(encoded) for _, _, encoded in entries)
