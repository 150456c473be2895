"""Reads files within the size limit of their kind. docs/reference/commands.md lists the limits."""

import errno
import os
import stat
from collections.abc import Iterable, Iterator
from functools import partial
from io import BytesIO
from pathlib import Path
from typing import Any, BinaryIO, Final, NamedTuple, override

import msgspec

KIB, MIB, GIB = 1 << 10, 1 << 20, 1 << 30
CHUNK_BYTES: Final = 64 * KIB


class FileKind(NamedTuple):
    """A kind of file, with its limits.

    Attributes:
        max_line_bytes: lets a large file that is not text be refused before it fills the memory.
        can_be_pipe: false for files that are read more than once, or found in a folder.
    """

    name: str
    max_bytes: int
    max_line_bytes: int = 256 * MIB
    can_be_pipe: bool = False
    remedy: str = "Check the path."


_RESTORE: Final = "Restore the file from a copy."

SCENARIO: Final = FileKind("a scenario file", 64 * KIB, can_be_pipe=True)
CREDENTIALS: Final = FileKind("a password or option file", MIB, can_be_pipe=True)
CERTIFICATE: Final = FileKind("a certificate, key or revocation list", 64 * MIB, can_be_pipe=True)
ROUND_TRIPS: Final = FileKind(
    "a file of round-trip times", 16 * MIB, can_be_pipe=True, remedy="Pass a part of it."
)
NOISE_FLOOR: Final = FileKind("a noise floor", 16 * MIB, can_be_pipe=True)
LOCUSTFILE: Final = FileKind(
    "a locustfile", 16 * MIB, remedy="Move its data to a file that the locustfile reads."
)
PGBENCH_SCRIPT: Final = FileKind(
    "a pgbench script",
    16 * MIB,
    remedy="Every transaction runs the whole script. To load data, use --init.",
)
INIT_SCRIPT: Final = FileKind(
    "an initialization script",
    64 * GIB,
    max_line_bytes=GIB,  # the longest statement that PostgreSQL and MySQL accept
    remedy="Load the data into a cluster yourself, and measure it with --attach.",
)
HISTORY: Final = FileKind(
    "a history",
    4 * GIB,
    can_be_pipe=True,
    remedy="Write one operation per line, and split a larger history by key.",
)
RUN_RECORDS: Final = FileKind("the records of a run", 64 * GIB, remedy=_RESTORE)
RUN_DOCUMENT: Final = FileKind("a manifest, summary or report", 256 * MIB, remedy=_RESTORE)
STATE: Final = FileKind(
    "a state file", 16 * MIB, remedy="Stop the cluster's nodes manually, then delete the file."
)


class FileLimitError(OSError):
    """A file is outside its limits. Code that can do without a file treats it as unreadable."""

    def __init__(self, path: Path, reason: str, remedy: str) -> None:
        super().__init__(errno.EFBIG, reason, str(path))
        self.remedy = remedy

    @override
    def __str__(self) -> str:
        return f"{self.filename}: {self.strerror}"


def why_unreadable(path: Path | str, error: OSError, remedy: str = "Check the path.") -> str:
    """Return the message for a file that cannot be read. An exceeded limit has its own remedy."""
    if isinstance(error, FileLimitError):
        remedy = error.remedy
    return f"Cannot read {path}: {error.strerror}. {remedy}"


def check_file(path: Path, kind: FileKind) -> None:
    """Refuse a file by its size and type, without opening it: opening a pipe can block forever."""
    status = path.stat()
    if stat.S_ISDIR(status.st_mode):
        raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR), str(path))
    if not (stat.S_ISREG(status.st_mode) or kind.can_be_pipe or path == Path(os.devnull)):
        reason = f"{kind.name} cannot be a pipe or a device"
        raise FileLimitError(path, reason, "Save the content in a regular file.")
    if status.st_size > kind.max_bytes:
        raise _too_large(path, kind)


def read_bytes(path: Path, kind: FileKind) -> bytes:
    return join_chunks(read_chunks(path, kind))


def read_chunks(path: Path, kind: FileKind) -> Iterator[bytes]:
    check_file(path, kind)
    with path.open("rb") as file:
        yield from within_limits(chunks_of(file), path, kind)


def read_lines(path: Path, kind: FileKind) -> Iterator[bytes]:
    return lines_of(read_chunks(path, kind))


def lines_of(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield each line with its line end, which the last one may lack."""
    parts: list[bytes] = []
    for chunk in chunks:
        for part in BytesIO(chunk):
            parts.append(part)
            if part.endswith(b"\n"):
                yield b"".join(parts)
                parts.clear()
    if parts:
        yield b"".join(parts)


def read_json(path: Path, kind: FileKind, value_type: Any = Any) -> Any:
    return decode_json(read_bytes(path, kind), value_type)


def decode_json(data: bytes, value_type: Any = Any) -> Any:
    """Decode JSON, and raise `msgspec.DecodeError` for every kind of damage."""
    try:
        return msgspec.json.decode(data, type=value_type)
    except RecursionError:
        raise msgspec.DecodeError("JSON is nested too deeply") from None
    except UnicodeDecodeError:
        raise msgspec.DecodeError("JSON is not valid UTF-8") from None


def chunks_of(file: BinaryIO) -> Iterator[bytes]:
    return iter(partial(file.read, CHUNK_BYTES), b"")


def join_chunks(chunks: Iterable[bytes]) -> bytes:
    """Concatenate chunks. Unlike `bytes.join`, this does not hold the content twice."""
    content = BytesIO()
    content.writelines(chunks)
    return content.getvalue()


def within_limits(chunks: Iterable[bytes], path: Path, kind: FileKind) -> Iterator[bytes]:
    """Yield chunks until they exceed a limit. No chunk may be larger than the limit of a line."""
    total_bytes = line_bytes = 0
    for chunk in chunks:
        total_bytes += len(chunk)
        if total_bytes > kind.max_bytes:
            raise _too_large(path, kind)
        line_end = chunk.find(b"\n")
        line_bytes += len(chunk) if line_end < 0 else line_end
        if line_bytes > kind.max_line_bytes:
            limit = format_size(kind.max_line_bytes)
            reason = f"it has a line longer than {limit}, the limit for {kind.name}"
            raise FileLimitError(path, reason, kind.remedy)
        if line_end >= 0:
            line_bytes = len(chunk) - chunk.rfind(b"\n") - 1
        yield chunk


def format_size(size_bytes: int) -> str:
    for unit, unit_bytes in (("GiB", GIB), ("MiB", MIB), ("KiB", KIB)):
        if size_bytes % unit_bytes == 0:
            return f"{size_bytes // unit_bytes} {unit}"
    return f"{size_bytes:,} bytes"


def _too_large(path: Path, kind: FileKind) -> FileLimitError:
    reason = f"its content is larger than {format_size(kind.max_bytes)}, the limit for {kind.name}"
    return FileLimitError(path, reason, kind.remedy)
