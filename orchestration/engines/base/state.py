"""The state folder, in which a command leaves files for later commands."""

import errno
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import filelock
import msgspec
import platformdirs

from orchestration.errors import ClusterError
from orchestration.input_files import STATE, read_bytes
from orchestration.system import files

FOLDER_VARIABLE = "QUORUMETER_STATE_DIR"
_REMEDY = f"Set {FOLDER_VARIABLE} to a folder that you can write to."
# The state folder of a user without a home. No file can exist in it, so commands that only look
# for state find none, and still work.
_NO_FOLDER = Path(os.devnull, "quorumeter")


def state_folder() -> Path:
    named = os.environ.get(FOLDER_VARIABLE)
    if named:
        return Path(named).absolute()
    try:
        folder = platformdirs.user_state_path("quorumeter", appauthor=False)
        folder = folder.expanduser()  # older versions of platformdirs leave ~ if there is no home
        with suppress(FileNotFoundError):
            folder.stat()  # the home may be another user's
    except RuntimeError, PermissionError, NotADirectoryError:
        return _NO_FOLDER
    return folder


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
        make_folder(self.path.parent)
        try:
            with self._lock:
                yield
        except filelock.Timeout:
            raise ClusterError(
                "Another quorumeter command is using this cluster. Wait for it to finish, "
                "then try again."
            ) from None

    def parse[T](self, decode: Callable[[bytes], T]) -> T | None:
        """Return the decoded file; None if there is none.

        Raises:
            ClusterError: The file is damaged, which ``decode`` reports as a `ValueError`.
        """
        try:
            text = read_bytes(self.path, STATE)
        except FileNotFoundError, NotADirectoryError:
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
    make_folder(path.parent)
    files.replace_file(path, content, mode=0o600)


@files.suggesting(_REMEDY)
def make_folder(folder: Path) -> None:
    """Create the state folder or a folder in it, and check that it is writable."""
    if folder.is_relative_to(_NO_FOLDER):
        raise FileNotFoundError(errno.ENOENT, "Your home folder is missing or inaccessible")
    # Private, since `down` stops the processes that a file in it names.
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    if not os.access(folder, os.W_OK):
        raise PermissionError(errno.EACCES, "The folder is not writable", str(folder))
