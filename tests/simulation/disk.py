"""Simulated disks that lose unsynced data in a crash. They replace ``Storage``'s engine."""

import asyncio
from bisect import bisect_left
from collections.abc import Callable
from concurrent.futures import Executor, Future
from random import Random
from typing import Any

from kv_app.core.membership import HardState
from kv_app.storage.database import Storage

Change = tuple[str, bytes, bytes]


class Batch:
    """Replaces ``rocksdict.WriteBatch``."""

    def __init__(self) -> None:
        self.changes: list[Change] = []

    def put(self, key: bytes, value: bytes) -> None:
        self.changes.append(("put", key, value))

    def delete(self, key: bytes) -> None:
        self.changes.append(("delete", key, b""))

    def delete_range(self, first: bytes, end: bytes) -> None:
        """Adds the deletion of a key range, excluding its end."""
        self.changes.append(("delete_range", first, end))

    def __len__(self) -> int:
        return len(self.changes)

    def size_in_bytes(self) -> int:
        return sum(len(key) + len(value) for _, key, value in self.changes)


class Contents:
    """Sorted keys and values."""

    def __init__(self) -> None:
        self.values: dict[bytes, bytes] = {}

    def apply(self, changes: list[Change]) -> None:
        """Applies a batch."""
        for operation, key, value in changes:
            if operation == "put":
                self.values[key] = value
            elif operation == "delete":
                self.values.pop(key, None)
            else:
                for deleted_key in [
                    stored_key for stored_key in self.values if key <= stored_key < value
                ]:
                    del self.values[deleted_key]


class Disk:
    """The data that survives a node's process.

    Attributes:
        durable: The synced data.
        is_mounted: True while a process uses the disk. Writes from a dead process are ignored.
    """

    def __init__(self) -> None:
        self.durable = Contents()
        self.unsynced: list[list[Change]] = []

    def crash(self, random: Random) -> None:
        """Discards a random suffix of the unsynced writes."""
        surviving = random.randint(0, len(self.unsynced))
        for changes in self.unsynced[:surviving]:
            self.durable.apply(changes)
        self.unsynced = []


class Database:
    """One process's handle on a disk. Replaces ``rocksdict.Rdict``."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._now = Contents()
        self._now.values = dict(disk.durable.values)
        self.is_dead = False

    def write(self, batch: Batch) -> None:
        if not self.is_dead:
            self._now.apply(batch.changes)
            self._disk.unsynced.append(batch.changes)

    def flush_wal(self, *, sync: bool) -> None:
        """Makes all writes durable."""
        assert sync
        if not self.is_dead:
            for changes in self._disk.unsynced:
                self._disk.durable.apply(changes)
            self._disk.unsynced = []

    def get(self, key: bytes) -> bytes | None:
        return self._now.values.get(key)

    def iter(self) -> Cursor:
        return Cursor(self._now.values)

    def close(self) -> None:
        """Closes the handle."""


class Cursor:
    """Replaces the engine's iterator."""

    def __init__(self, values: dict[bytes, bytes]) -> None:
        self._values = values
        self._keys = sorted(values)
        self._at = 0

    def seek(self, key: bytes) -> None:
        """Moves to the first key at or after the given key."""
        self._at = bisect_left(self._keys, key)

    def valid(self) -> bool:
        """Returns whether the cursor is at an entry."""
        return self._at < len(self._keys)

    def key(self) -> bytes:
        return self._keys[self._at]

    def value(self) -> bytes:
        return self._values[self.key()]

    def next(self) -> None:
        self._at += 1

    def status(self) -> None:
        """Reports no error, since a simulated disk is never corrupt."""


def mount(disk: Disk, hard_state: HardState) -> Storage:
    """Opens a node's storage on a disk, creating it if necessary."""
    from kv_app.storage import records  # noqa: PLC0415

    engine: Any = Database(disk)
    record = engine.get(records.META)
    if record is not None:
        return Storage(engine, Batch, records.decode_meta(record))
    fresh = Storage(engine, Batch, hard_state)
    fresh.save(hard_state)
    return fresh


class SlowSyncs(Executor):
    """Runs syncs sequentially and with a delay, like a thread with a slow disk."""

    def __init__(self, loop: asyncio.AbstractEventLoop, random: Random, mean_s: float) -> None:
        self._loop = loop
        self._random = random
        self._mean_s = mean_s
        self.is_dead = False

    def submit(self, call: Callable[..., Any], /, *_: Any, **__: Any) -> Future[Any]:
        """Runs a call later."""
        future: Future[Any] = Future()

        def run() -> None:
            if not self.is_dead:
                future.set_result(call())

        self._loop.call_later(self._random.expovariate(1 / self._mean_s), run)
        return future

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:  # noqa: FBT001, FBT002
        """Shuts down. Calls that were already submitted still run."""
        del wait, cancel_futures
