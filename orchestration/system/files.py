"""Replaces files atomically, and recognizes those that quorumeter wrote."""

import os
import secrets
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from orchestration.input_files import RUN_DOCUMENT, read_bytes

OPEN_LIMIT_S = 2.0
OPEN_POLL_S = 0.02


def replace_file(path: Path, content: bytes, mode: int = 0o666) -> None:
    """Replace a file atomically; the user's umask restricts its mode."""
    path.parent.mkdir(parents=True, exist_ok=True)
    temporary = path.with_name(f".{path.name}.{secrets.token_hex(4)}")
    try:
        opener = partial(os.open, mode=mode)
        with open(temporary, "xb", opener=opener) as file:
            file.write(content)
        put_in_place(temporary, path)
    except BaseException as problem:
        with suppress(OSError):
            temporary.unlink()
        if isinstance(problem, OSError) and problem.filename:
            problem.filename = str(path)  # the temporary name would mean nothing to the user
        raise


@contextmanager
def suggesting(remedy: str) -> Iterator[None]:
    """Add a sentence to the message of any `OSError` in the block."""
    try:
        yield
    except OSError as error:
        error.add_note(remedy)
        raise


def put_in_place(source: Path, path: Path) -> None:
    """Rename a file, and replace any file that has this name.

    Windows refuses while another program has either file open, as virus scanners briefly do.
    """
    deadline_s = time.monotonic() + (OPEN_LIMIT_S if sys.platform == "win32" else 0)
    while True:
        try:
            source.replace(path)
        except PermissionError:
            if time.monotonic() >= deadline_s:
                raise
            time.sleep(OPEN_POLL_S)
        else:
            return


MADE_BY = "quorumeter"


def may_replace(path: Path) -> bool:
    """Whether nothing exists at the path, or the file there contains `MADE_BY`."""
    if not path.exists():
        return not path.is_symlink()
    return MADE_BY.encode() in read_bytes(path, RUN_DOCUMENT)
