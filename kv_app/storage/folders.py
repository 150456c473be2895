"""Creates the folders for a node's data: private to its user, and durable."""

import contextlib
import os
from pathlib import Path
from typing import Final

# ``/dump`` shows the same data only with the cluster's token.
PRIVATE: Final = 0o700
DEFAULT_MODE: Final = 0o777  # the process's umask removes some of these permissions


def make_private_folder(folder: Path) -> None:
    """Creates a folder that only its owner may read, durably, and missing folders above it.

    An existing folder keeps its permissions: they are its owner's choice.

    Raises:
        OSError: The folder cannot be created, or is a file.
    """
    _make(folder, PRIVATE)


def _make(folder: Path, mode: int) -> None:
    if folder.is_dir():
        return
    _make(folder.parent, DEFAULT_MODE)
    folder.mkdir(mode, exist_ok=True)  # another node may have created it meanwhile
    sync_folder(folder.parent)


def sync_folder(folder: Path) -> None:
    """Makes the names in a folder durable; does nothing on Windows, which cannot sync folders.

    Raises:
        OSError: The disk failed.
    """
    with contextlib.suppress(PermissionError):
        descriptor = os.open(folder, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
