"""Turns users' files into text.

Windows editors add a byte order mark, and PowerShell writes UTF-16. So a file has the encoding of
its mark, and is otherwise UTF-8. Nothing is guessed: a few characters cannot tell code pages apart,
and a wrong guess would turn "µs" into another unit, or alter a password.

The functions differ only in what becomes of a byte that is invalid in that encoding.
"""

import codecs
from collections.abc import Iterable, Iterator
from typing import Final, cast

import webencodings

# UTF-32, and UTF-16 without a mark, can be decoded, but have zeros among their first characters.
_FIRST_CHARACTERS: Final = 4
_AS_BYTES: Final = "quorumeter-bytes"
_AS_WESTERN: Final = "quorumeter-cp1252"


class NotTextError(ValueError):
    """Unlike `UnicodeDecodeError`, it quotes no byte, since that may be a part of a secret."""

    def __init__(self) -> None:
        super().__init__("the file is neither UTF-8 nor UTF-16 text. Save it as UTF-8")


def _decode(chunks: Iterable[bytes], errors: str = "strict") -> Iterator[str]:
    """Yield the text of a file of any size, or raise `NotTextError`."""
    start = ""
    try:
        texts, _ = webencodings.iter_decode(chunks, "utf-8", errors)
        for text in texts:
            start += text[: _FIRST_CHARACTERS - len(start)]
            if "\0" in start:
                raise NotTextError
            yield text
    except UnicodeDecodeError:
        raise NotTextError from None


def decode_text(data: bytes) -> str:
    """Return exactly the text of a file."""
    text = "".join(_decode([data]))
    if "\0" in text:  # PowerShell's >> has appended UTF-16 to UTF-8
        raise NotTextError
    return text


def decode_log(data: bytes) -> str:
    """Return a file whose numbers matter. Invalid bytes are read as Windows-1252."""
    return "".join(_decode([data], _AS_WESTERN))


def as_utf8(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield a file as UTF-8 without a mark. Invalid bytes stay, for the reader to accept or refuse.

    A SQL script can declare its encoding or have binary values, and a history can end inside a
    character.
    """
    for text in _decode(chunks, _AS_BYTES):
        yield text.encode(errors="surrogateescape")


def _as_bytes(error: UnicodeError) -> tuple[str | bytes, int]:
    invalid = cast("UnicodeDecodeError", error)
    if invalid.encoding != "utf-8":
        raise error  # bytes of UTF-16 would mean something else in UTF-8
    return codecs.lookup_error("surrogateescape")(invalid)


def _as_western(error: UnicodeError) -> tuple[str, int]:
    invalid = cast("UnicodeDecodeError", error)
    # In the code pages of a console, FF is the no-break space that French puts before a unit.
    data = invalid.object[invalid.start : invalid.end].replace(b"\xff", b" ")
    return data.decode("cp1252", errors="replace"), invalid.end


codecs.register_error(_AS_BYTES, _as_bytes)
codecs.register_error(_AS_WESTERN, _as_western)
