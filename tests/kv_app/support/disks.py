"""Data folders for nodes, and their state after a crash."""

import contextlib
import os
import shutil
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from kv_app.core.membership import Role
from kv_app.core.messages import Entry
from kv_app.errors import StorageError
from kv_app.replica.recovery import open_storage
from kv_app.storage import group_commit
from kv_app.storage.database import Storage
from tests.features import require_disk

MEMORY = Path("/dev/shm")  # noqa: S108  a name of its own is made in it
NODE_ID = "n"
HOLD_LIMIT_S = 10.0
encode = msgspec.msgpack.Encoder().encode


@contextlib.contextmanager
def memory_folder() -> Iterator[Path]:
    """Creates a folder, in memory if the system supports it, so that syncs take no time."""
    require_disk()
    parent = MEMORY if os.access(MEMORY, os.W_OK) else None
    with tempfile.TemporaryDirectory(dir=parent) as folder:
        yield Path(folder)


@contextlib.contextmanager
def opened(folder: Path, role: Role = Role.FOLLOWER, node_id: str = NODE_ID) -> Iterator[Storage]:
    """Opens a node's database for as long as the block lasts."""
    storage = open_storage(folder, node_id, role)
    try:
        yield storage
    finally:
        storage.close()


def crash(storage: Storage, folder: Path, copy: Path) -> Path:
    """Closes a database, and copies it in the state that a killed process would leave."""
    # Copying is not atomic, so no files may be created or deleted meanwhile.
    storage._database.cancel_all_background(wait=True)
    # Windows lets nobody else open RocksDB's lock, which is an empty file.
    shutil.copytree(folder, copy, ignore=shutil.ignore_patterns("LOCK"))
    (copy / "store" / "LOCK").touch()
    with contextlib.suppress(StorageError):  # the engine reports that it is shutting down
        storage.close()
    return copy


def append(storage: Storage, *entries: Entry) -> None:
    """Writes entries with one write; not synced."""
    storage.append([(entry.epoch, entry.seq, encode(entry)) for entry in entries])


def flush(storage: Storage) -> None:
    """Makes the engine flush its log to a table file, as it does when the log is large."""
    storage._database.flush()


class Syncs:
    """Intercepts a database's syncs so that a test can block them or make them fail.

    Attributes:
        began: The number of syncs requested.
        ended: The number of syncs completed.
        failing: The error message for subsequent syncs, or empty if they succeed.
    """

    def __init__(self, storage: Storage, patch: pytest.MonkeyPatch) -> None:
        """Takes over the syncs of a database; all run in a thread from now on."""
        self.began = self.ended = 0
        self.failing = ""
        self._sync = storage.sync
        self._gate = threading.Event()
        self._gate.set()
        patch.setattr(storage, "sync", self._wait)
        patch.setattr(group_commit, "INLINE_SYNC_NS", -1)

    def _wait(self) -> None:
        self.began += 1
        if not self._gate.wait(HOLD_LIMIT_S):
            raise StorageError("nobody let it go on")
        if self.failing:
            raise StorageError(self.failing)
        self._sync()
        self.ended += 1

    def hold(self) -> None:
        """Blocks syncs from completing."""
        self._gate.clear()

    def release(self) -> None:
        """Unblocks syncs."""
        self._gate.set()
