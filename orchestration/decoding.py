"""Turns users' files into text.

Windows editors add a byte order mark, and PowerShell writes UTF-16. So a file is UTF-16 if it
begins with that encoding's mark, and otherwise UTF-8. Only `guess_text` considers other encodings.
"""

import codecs
import math
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Final

_MARK_BYTES: Final = len(codecs.BOM_UTF16)


class NotTextError(ValueError):
    """Unlike `UnicodeDecodeError`, it quotes no byte, since that may be a part of a secret."""

    def __init__(self) -> None:
        super().__init__("the file is neither UTF-8 nor UTF-16 text. Save it as UTF-8")


def _encoding_of(sample: bytes, code_pages: Sequence[str] = ()) -> str:
    from charset_normalizer import from_bytes  # noqa: PLC0415 - too slow for --help

    # Without a threshold, the matches are all candidates that can decode the sample, best first.
    matches = from_bytes(
        sample,
        cp_isolation=["utf_8", "utf_16", *code_pages],
        threshold=math.inf,
        preemptive_behaviour=False,  # which would obey a word such as "charset" in the text
    )
    names = [match.encoding for match in matches]
    return names[0] if names and "utf_8" not in names else "utf-8-sig"


def decode_text(data: bytes) -> str:
    """Return exactly the text of a file, or raise `NotTextError`."""
    try:
        text = data.decode(_encoding_of(data[:_MARK_BYTES]))
    except UnicodeDecodeError:
        raise NotTextError from None
    if "\0" in text:  # valid in UTF-8, but no editor writes it
        raise NotTextError
    return text


def guess_text(data: bytes, code_pages: Sequence[str]) -> str:
    """Return the likely text of a file whose numbers matter, and whose words may be garbled."""
    return data.decode(_encoding_of(data, code_pages), errors="replace")


def as_utf8(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield a file of any size as UTF-8 without a byte order mark.

    Bytes that are invalid in UTF-8 stay as they are, for the reader to accept or refuse. A SQL
    script can declare its encoding or have binary values, and a history can end inside a character.

    Raises:
        NotTextError: The file begins as UTF-16, but is damaged.
    """
    rest = iter(chunks)
    first = next(rest, b"")
    encoding = _encoding_of(first[:_MARK_BYTES])
    errors = "strict" if encoding == "utf_16" else "surrogateescape"
    try:
        for text in codecs.iterdecode(chain([first], rest), encoding, errors):
            yield text.encode(errors="surrogateescape")
    except UnicodeDecodeError:
        raise NotTextError from None
