"""Runs a program on a pseudo-terminal, and tells what stays on its screen."""

import os
import re
import subprocess
import sys
from contextlib import suppress

import pytest

needs_pty = pytest.mark.skipif(sys.platform == "win32", reason="Windows has no pseudo-terminals")
# Variables that override what Rich learns from the terminal.
_OVERRIDES = {"FORCE_COLOR", "NO_COLOR", "TTY_COMPATIBLE", "TTY_INTERACTIVE"}
_CONTROL = re.compile(r"(\x1b\[[0-9;?]*[A-Za-z]|\r|\n)")


def written_by(*arguments, columns=80, lines=24, **variables):
    """Return all that Python writes with these arguments, including escape sequences."""
    environment = {name: text for name, text in os.environ.items() if name not in _OVERRIDES}
    environment |= {
        "TERM": "xterm",
        "COLUMNS": str(columns),
        "LINES": str(lines),
        "PYTHONUTF8": "1",
    }
    screen, terminal = os.openpty()
    written = b""
    with subprocess.Popen(
        [sys.executable, *map(str, arguments)],
        stdin=subprocess.DEVNULL,
        stdout=terminal,
        stderr=terminal,
        env=environment | variables,
    ):
        os.close(terminal)
        with suppress(OSError):  # Linux reports the end as an error
            while chunk := os.read(screen, 65_536):
                written += chunk
    os.close(screen)
    return written.decode()


def left_on_screen(written):
    """Return the lines after all cursor movements and erasures, without breaking long ones."""
    lines, row = [""], 0
    for part in _CONTROL.split(written):
        if part == "\n":
            row += 1
            if row == len(lines):
                lines.append("")
        elif part == "\x1b[1A":
            row -= 1
        elif part == "\x1b[2K":
            lines[row] = ""
        elif not _CONTROL.fullmatch(part):
            lines[row] += part
    return [line.rstrip() for line in lines if line.strip()]
