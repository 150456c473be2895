"""The state folder, in which a command leaves files for later commands."""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TypeVar

import filelock
import msgspec
import platformdirs

from orchestration.errors import ClusterError
from orchestration.system import files

FOLDER_VARIABLE = "QUORUMETER_STATE_DIR"

T = TypeVar("T")


def state_folder() -> Path:
    named = os.environ.get(FOLDER_VARIABLE)
    if named:
        return Path(named).absolute()
    return platformdirs.user_state_path("quorumeter", appauthor=False)


class StateFile:
    """The file that records a background cluster, and the paths beside it.

    Attributes:
        data_dir: has the nodes' data, unless the user chose a folder. It ends with the cluster.
    """

    def __init__(self, folder: Path) -> None:
        self.path = folder / "cluster.json"
        self.password_path = folder / "cluster-password"
        self.data_dir = folder / "cluster-data"
        self.log_dir = folder / "nodes"
        self._lock = filelock.FileLock(self.path.with_suffix(".lock"), timeout=0)

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Keep other commands from starting, changing or stopping the cluster. It is reentrant.

        Raises:
            ClusterError: Another command has the lock; this does not wait.
        """
        _make_folder(self.path.parent)
        try:
            with self._lock:
                yield
        except filelock.Timeout:
            raise ClusterError(
                "Another quorumeter command is using this cluster. Wait for it to finish, "
                "then try again."
            ) from None

    def parse(self, decode: Callable[[bytes], T]) -> T | None:
        """Return the decoded file; None if there is none.

        Raises:
            ClusterError: The file is damaged, which ``decode`` reports as a `ValueError`.
        """
        try:
            text = self.path.read_bytes()
        except FileNotFoundError:
            return None
        try:
            return decode(text)
        except (ValueError, RecursionError) as error:
            raise ClusterError(
                f"The state file {self.path} is damaged ({error}). Stop the cluster's nodes "
                "manually, then delete the file."
            ) from error

    def write_json(self, value: object) -> None:
        body = msgspec.json.encode(value, enc_hook=os.fspath)
        replace_file(self.path, msgspec.json.format(body, indent=2) + b"\n")

    def remove(self) -> None:
        self.path.unlink(missing_ok=True)


def replace_file(path: Path, content: bytes) -> None:
    """Write a file of the state folder atomically. Only the user can read it."""
    _make_folder(path.parent)
    files.replace_file(path, content, mode=0o600)


def _make_folder(folder: Path) -> None:
    # Private, since `down` stops the processes that a file in it names.
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
