"""Consoles that ignore a closed pipe, and escape control characters in text from other programs.

A closed terminal or pipe must not break a cleanup, and no user would see the error. But a full
disk behind stdout is an error, since the result is lost.
"""

import ctypes
import errno
import io
import json
import os
import re
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import IO, Any, TextIO, cast, override

from rich.cells import cell_len
from rich.console import Console, ConsoleOptions, RenderableType
from rich.segment import Segment
from rich.table import Table
from rich.text import Text

# Wider than any table.
_UNLIMITED = 100_000
# A code span counts as a part of one word.
_WORD = re.compile(r"(?:`[^`]*`|[^ ])+")

# Errors of a pipe without a reader; EINVAL only on Windows.
_CLOSED_PIPE_ERRORS = {errno.EPIPE, errno.ESHUTDOWN, *({errno.EINVAL} if os.name == "nt" else ())}


def prepare_streams() -> None:
    """Make stdout and stderr accept any text, even if the caller has closed them.

    Characters that the encoding lacks, such as ± in ASCII, become question marks. On Windows
    PowerShell reads a pipe in the console's encoding, which is not the one that Python writes.
    """
    sys.stdin = sys.stdin or _open_null("r")
    sys.stdout = sys.stdout or _open_null("w")
    sys.stderr = sys.stderr or _open_null("w")
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(encoding=_encoding_of_pipes(stream), errors="replace")


def _encoding_of_pipes(stream: TextIO) -> str | None:
    """The encoding that a pipe's reader expects, where Python's default is wrong."""
    if sys.platform == "win32":
        # Not sys.flags.utf8_mode, which Python 3.15 sets by default.
        is_configured = os.environ.get("PYTHONUTF8") == "1" or "PYTHONIOENCODING" in os.environ
        if not (is_configured or stream.isatty()):
            page = ctypes.windll.kernel32.GetConsoleOutputCP()
            return f"cp{page}" if page else None
    return None


def _open_null(mode: str) -> TextIO:
    # This gets the lowest free descriptor, which is that of the closed stream, before another file.
    return cast("TextIO", open(os.devnull, mode, encoding="utf-8"))  # noqa: PTH123


def make_console(*, stderr: bool = False) -> Console:
    """A console that ignores closed pipes."""
    stream = sys.stderr if stderr else sys.stdout
    return PlainConsole(_TolerantStream(stream, ignores_all_errors=stderr))


def silent_console() -> Console:
    return PlainConsole(io.StringIO(), quiet=True)


class PlainConsole(Console):
    """A console that does not interpret text as markup.

    URLs and names may have parts that Rich takes for markup or emoji, and text from other programs
    may contain escape sequences. For styles, pass a `Text`, or the argument ``style``.
    """

    def __init__(self, stream: io.TextIOBase, **settings: Any) -> None:
        file = cast("IO[str]", stream)
        super().__init__(file=file, highlight=False, markup=False, emoji=False, **settings)

    @override
    def render_str(self, text: str, **settings: Any) -> Text:
        return super().render_str(visible(text), **settings)

    @override
    def render(
        self, renderable: RenderableType, options: ConsoleOptions | None = None
    ) -> Iterable[Segment]:
        for segment in super().render(renderable, options):
            yield segment if segment.control else segment._replace(text=visible(segment.text))


def print_whole(console: Console, table: Table) -> None:
    """Print a table without truncating anything.

    In a file or pipe a row is one line, however long. On a terminal cells wrap if possible; the
    terminal breaks lines that still do not fit.
    """
    measurement = console.measure(table, options=console.options.update(max_width=_UNLIMITED))
    width = console.width
    console.width = max(
        width, measurement.minimum if console.file.isatty() else measurement.maximum
    )
    try:
        console.print(table)
    finally:
        console.width = width


def print_problem(sentence: str) -> None:
    """Print an error or a warning on stderr."""
    print_note(f"quorumeter: {sentence}")


def print_note(text: str) -> None:
    """Print progress on stderr, so that stdout has only the result."""
    console = make_console(stderr=True)
    console.print(wrapped(text, console), soft_wrap=True)


def print_path(label: str, path: object) -> None:
    """Print a path on stderr, on one line even if it has spaces."""
    make_console(stderr=True).print(f"{label}: {path}", soft_wrap=True)


def wrapped(text: str, console: Console) -> str:
    """Break sentences between words, where a terminal would break them inside a word or a URL.

    A line break would be pasted with a command. Commands are therefore left to the terminal: they
    are in code spans or on indented lines. So is quoted output, which is any line after the first
    that has no final punctuation.
    """
    if not console.file.isatty():
        return text  # in a log, a search finds the whole line
    lines = []
    for number, line in enumerate(text.split("\n")):
        is_quoted = number > 0 and not line.endswith((".", ":", "?"))
        if is_quoted or line.startswith(" ") or cell_len(line) <= console.width:
            lines.append(line)
            continue
        row = ""
        for word in _WORD.findall(line):
            if row and cell_len(f"{row} {word}") > console.width:
                lines.append(row)
                row = ""
            row = f"{row} {word}" if row else word
        lines.append(row)
    return "\n".join(lines)


def print_json(text: str) -> None:
    """Print JSON on stdout, in ASCII, which a pipe's reader understands in any encoding."""
    make_console().out(json.dumps(json.loads(text), indent=2), highlight=False)


def is_reader_gone(error: OSError, *, was_terminal: bool = False) -> bool:
    """Whether the reader of a pipe, or the terminal, is gone."""
    is_closed_terminal = was_terminal and error.errno == errno.EIO
    return (
        isinstance(error, BrokenPipeError)
        or error.errno in _CLOSED_PIPE_ERRORS
        or is_closed_terminal
    )


class _TolerantStream(io.TextIOBase):
    """Passes text to a stream until its reader is gone.

    With ``ignores_all_errors`` errors such as a full disk are also ignored, which suits
    messages on stderr.
    """

    def __init__(self, stream: TextIO, *, ignores_all_errors: bool) -> None:
        self._stream = stream
        self._ignores_all_errors = ignores_all_errors
        self._was_terminal = stream.isatty()

    @property
    @override
    def encoding(self) -> str:  # type: ignore[override] # a plain attribute in the typeshed
        return self._stream.encoding or "utf-8"

    @override
    def isatty(self) -> bool:
        return self._stream.isatty()

    @override
    def fileno(self) -> int:
        return self._stream.fileno()

    @override
    def write(self, text: str) -> int:
        with self._ignoring_errors():
            self._stream.write(text)
        return len(text)

    @override
    def flush(self) -> None:
        with self._ignoring_errors():
            self._stream.flush()

    @override
    def close(self) -> None:
        """Leave the stream to its owner.

        The garbage collector calls this. The inherited method would flush a stream that may be
        closed or full by then, and Python prints that error.
        """

    @contextmanager
    def _ignoring_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            is_gone = is_reader_gone(error, was_terminal=self._was_terminal)
            if not (is_gone or self._ignores_all_errors):
                raise


# --------------------------------------------------------------------------------------------------
# Makes text from other programs, such as a node's name, safe to print.
#
# A terminal executes escape sequences, and bidirectional marks reorder the text around them.
# Here both become readable text, such as \x1b.

# Control characters except tab and newline, line separators, bidirectional marks, and the byte
# order mark.
_INVISIBLE = re.compile(
    r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ufeff]"
)
_LINE_ENDS = re.compile(r"[\t\n]")


def visible(text: str) -> str:
    """The text with control characters escaped; line breaks stay."""
    return _INVISIBLE.sub(_escape, text)


def one_line(text: object) -> str:
    """Untrusted text as one line, so that it cannot imitate a line of ours."""
    return _LINE_ENDS.sub(_escape, visible(str(text)))


def _escape(match: re.Match[str]) -> str:
    return match[0].encode("unicode_escape").decode("ascii")
