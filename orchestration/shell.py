"""Builds the commands that Quorumeter suggests, so that the user's shell reads them as intended."""

import re
import shlex
import sys
from collections.abc import Iterable

_PLAIN_ON_WINDOWS = re.compile(r"[\w+=:./\\-]+")


def quote(word: object) -> str:
    """Quote one argument: for cmd.exe on Windows, and otherwise for a POSIX shell."""
    text = str(word)
    if sys.platform != "win32":
        return shlex.quote(text)
    if _PLAIN_ON_WINDOWS.fullmatch(text):
        return text
    # cmd.exe knows no single quotes, and expands %NAME% even within double quotes. A program reads
    # "" as a quote, and halves the backslashes before any quote.
    parts = (re.sub(r'(\\+)(?="|$)', r"\1\1", part).replace('"', '""') for part in text.split("%"))
    return "^%".join(f'"{part}"' for part in parts)


def join(words: Iterable[object]) -> str:
    return " ".join(map(quote, words))
