"""Renames that wait for other programs on Windows."""

import sys
import time
from pathlib import Path

OPEN_LIMIT_S = 2.0
OPEN_POLL_S = 0.02
CLOSE_REMEDY = "Close any program that is using it, such as a spreadsheet, a viewer or a terminal."


def put_in_place(source: Path, path: Path) -> None:
    """Rename a file or a folder, and replace any file that has this name.

    Windows refuses while another program has either file open, or a file in the folder, as virus
    scanners briefly do. If that lasts, the error has a note with the remedy.
    """
    may_be_open = sys.platform == "win32"
    deadline_s = time.monotonic() + OPEN_LIMIT_S
    while True:
        try:
            source.replace(path)
        except PermissionError as error:
            if not may_be_open:
                raise
            if time.monotonic() >= deadline_s:
                error.add_note(CLOSE_REMEDY)
                raise
            time.sleep(OPEN_POLL_S)
        else:
            return
