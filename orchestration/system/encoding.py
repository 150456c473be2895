"""Reads users' text files. Windows editors add a byte order mark, and PowerShell writes UTF-16."""

import shutil
from json import detect_encoding  # tells Unicode's encodings apart by the first four bytes
from pathlib import Path

from orchestration.input_files import CHUNK_BYTES


def to_utf8(data: bytes) -> bytes:
    """Convert any Unicode text to UTF-8 without a byte order mark.

    Other data is unchanged, because a SQL script can declare its encoding or have binary values.
    """
    encoding = detect_encoding(data)
    return data if encoding == "utf-8" else data.decode(encoding, errors="replace").encode()


def utf8_file(path: Path, copy: Path) -> Path:
    """Return the path if `to_utf8` would not change the file, or else write and return the copy."""
    encoding = _encoding_of(path)
    if encoding == "utf-8":
        return path
    with (
        path.open(encoding=encoding, errors="replace", newline="") as source,
        copy.open("w", encoding="utf-8", newline="") as target,
    ):
        shutil.copyfileobj(source, target)
    return copy


def _encoding_of(path: Path) -> str:
    with path.open("rb") as file:
        return detect_encoding(file.read(4))


def encoding_advice(path: Path) -> str:
    """Return a line to append to an error about a file that is not Unicode text, or else ""."""
    if _encoding_of(path) != "utf-8":
        return ""
    try:
        with path.open(encoding="utf-8") as file:
            while file.read(CHUNK_BYTES):  # a database dump may not fit in memory
                pass
    except UnicodeDecodeError:
        return f"\nThe encoding of {path} is neither UTF-8 nor UTF-16. Save it as UTF-8 text."
    return ""
