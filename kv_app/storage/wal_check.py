"""Distinguishes a torn write at the end of RocksDB's files from corruption.

A crash may leave the last write incomplete. That write can be truncated, because it was never
acknowledged to a client or node. A corrupt record may have been acknowledged, and must not be
dropped. RocksDB cannot tell the two apart: it mistakes a corrupt length for a torn write and drops
everything after it, and it refuses to open if pages of the last write never reached the disk. The
checks only read files.

A torn write extends to the end of the file, or has a sector (512 bytes) of zeros, and no other
record begins after it. Flipped bits do not look like that.

The log and the manifest (the list of RocksDB's files) have one format, see `db/log_format.h`:
blocks of 32 KiB with pieces in them. A piece is a checksum (4 bytes, masked CRC-32C of type and
payload), a length (2 bytes), a type (1 byte) and the payload. No piece spans two blocks: if a
header does not fit at the end of a block, zeros fill it up. One or more pieces are a record. In the
log, a record is a write, which begins with a sequence number (8 bytes) and the number of its
changes (4 bytes). Each change takes one sequence number.
"""

import os
import struct
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Final, NamedTuple

import google_crc32c

BLOCK_BYTES: Final = 32 * 1024
SECTOR_BYTES: Final = 512
FULL: Final = 1
FIRST: Final = 2
LAST: Final = 4  # the highest type that RocksDB writes with our options

_HEADER: Final = struct.Struct("<IHB")
_WRITE: Final = struct.Struct("<QI")
_MAX_SEQUENCE: Final = (1 << 56) - 1
_ANY: Final = (1 << 64) - 1
_MASK: Final = 0xA282EAD8
# The first fields of a manifest's record (RocksDB's `db/version_edit.h`).
_COMPARATOR: Final = 1
_LOG_NUMBER: Final = 2
_LAST_SEQUENCE: Final = 4
_OTHER_NUMBERS: Final = frozenset({3, 9, 10})
_MORE: Final = 0x80  # set in each byte of a number except the last


class Piece(NamedTuple):
    """An intact piece of a record."""

    kind: int
    payload: bytes
    end: int


@dataclass(frozen=True, slots=True)
class TornEnd:
    """An incomplete write at the end of the log or of the manifest.

    Attributes:
        path: The file.
        at: Where the write begins.
        size_bytes: How much of it was written.
    """

    path: Path
    at: int
    size_bytes: int

    def cut(self) -> None:
        """Removes the write from the file, durably."""
        with self.path.open("r+b") as file:
            file.truncate(self.at)
            os.fsync(file.fileno())


# --- the log -----------------------------------------------------------------------------------


def find_torn_end(folder: Path) -> TornEnd | None:
    """Returns the torn write at the end of a database's manifest or log.

    Returns:
        None if both are complete, or if they are corrupt.
    """
    if (manifest := manifest_of(folder)) is not None:
        data = manifest.read_bytes()
        if (at := torn_start(data, largest=_ANY)) is not None:
            return TornEnd(manifest, at, len(data) - at)
    # RocksDB may have begun a log of which nothing reached the disk.
    paths = [path for path in _log_files(folder) if path.stat().st_size]
    if not paths:
        return None
    *older, newest = (path.read_bytes() for path in paths)
    if any(end_of_complete_records(data) != len(data) for data in older):
        return None
    at = torn_start(newest)
    return None if at is None else TornEnd(paths[-1], at, len(newest) - at)


def torn_start(data: bytes, largest: int = _MAX_SEQUENCE) -> int | None:
    """Returns where the torn write at the end of a file begins, or None if there is none.

    Args:
        data: The file's contents.
        largest: The highest number with which a record may begin.
    """
    at = end_of_complete_records(data)
    if at == len(data) or not _is_unfinished(data, at):
        return None
    return None if _has_record_after(data, _skip_padding(at) + 1, largest) else at


def complete_records(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yields the end and the payload of each record, up to the first incomplete one."""
    at, parts = 0, list[bytes]()
    while (piece := _piece_at(data, _skip_padding(at))) is not None:
        begins = piece.kind in {FULL, FIRST}
        if begins == bool(parts):
            return  # a part without a beginning, or a beginning within a record
        at = piece.end
        parts.append(piece.payload)
        if piece.kind in {FULL, LAST}:
            yield at, b"".join(parts)
            parts = []


def end_of_complete_records(data: bytes) -> int:
    """Returns the end of the last of ``complete_records``."""
    return max((end for end, _ in complete_records(data)), default=0)


def _has_record_after(data: bytes, start: int, largest: int) -> bool:
    """Returns whether an intact first piece of a record is anywhere from ``start`` on."""
    for at in range(start, len(data) - _HEADER.size + 1):
        if data[at + 6] in {FULL, FIRST} and (piece := _piece_at(data, at)) is not None:
            # A value may contain the bytes of a piece. But text, read as a number, is too large for
            # a sequence number.
            sequence = int.from_bytes(piece.payload[:8], "little")
            if sequence <= largest:
                return True
    return False


def _is_unfinished(data: bytes, at: int) -> bool:
    """Returns whether the record at ``at`` is missing its end, or pages never written to disk."""
    while (piece := _piece_at(data, _skip_padding(at))) is not None:
        at = piece.end
    at = _skip_padding(at)
    if at + _HEADER.size > len(data):
        return True
    end = at + _HEADER.size + _HEADER.unpack_from(data, at)[1]
    if len(data) < end <= _block_end(at):
        return True
    next_sector = at - at % SECTOR_BYTES + SECTOR_BYTES
    bounds = [at, *range(next_sector, len(data), SECTOR_BYTES), len(data)]
    return any(not any(data[first:last]) for first, last in pairwise(bounds))


# --- damage that RocksDB does not notice -------------------------------------------------------


def find_damage(folder: Path) -> str | None:
    """Describes corruption that RocksDB would not notice; returns None if there is none.

    If the end of the manifest is lost, RocksDB mistakes the rest for an older list of files, and
    silently deletes the files that are not on it. It does not notice writes that are missing from
    the log, and it hangs on a record of a type that this project does not use.
    """
    manifest = manifest_of(folder)
    for path in [*_log_files(folder), *([] if manifest is None else [manifest])]:
        if _has_unknown_type(path.read_bytes()):
            return f"{path} has a record of an unknown type"
    if manifest is None:
        return None
    log_number, last_sequence, is_complete = _read_manifest(manifest.read_bytes())
    # RocksDB makes a new log before it deletes the old one, so there always is one.
    logs = [path for path in _log_files(folder) if int(path.stem) >= log_number]
    if not (logs and is_complete) and _begins_after(logs, log_number, last_sequence):
        return f"the write-ahead log does not continue where {manifest} ends"
    if (log := _log_with_gap(logs)) is not None:
        return f"writes are missing in or before {log}"
    return None


def manifest_of(folder: Path) -> Path | None:
    """Returns the manifest that the file ``CURRENT`` names; None if there is no such file."""
    try:
        name = (folder / "CURRENT").read_text("ascii").removesuffix("\n")
    except OSError, ValueError:
        return None
    path = folder / name
    return path if name.startswith("MANIFEST-") and path.is_file() else None


def _headers(data: bytes) -> Iterator[tuple[int, int]]:
    """Yields the offset and the type of each header that RocksDB reads. It trusts all lengths.

    After zeros it continues with the next block: they fill up a block, or are a page that never
    reached the disk.
    """
    for block in range(0, len(data), BLOCK_BYTES):
        at, kind = block, FULL
        while kind and at + _HEADER.size <= min(block + BLOCK_BYTES, len(data)):
            _, length, kind = _HEADER.unpack_from(data, at)
            yield at, kind
            at += _HEADER.size + length


def _has_unknown_type(data: bytes) -> bool:
    """Returns whether RocksDB would read a header with a type above ``LAST``."""
    return any(kind > LAST and _is_reached(data, at) for at, kind in _headers(data))


def _is_reached(data: bytes, at: int) -> bool:
    """Returns whether a block is intact up to ``at``; if not, RocksDB skips the rest of it."""
    before = at - at % BLOCK_BYTES
    while before < at and (piece := _piece_at(data, before)) is not None:
        before = piece.end
    return before == at


def _log_with_gap(logs: list[Path]) -> Path | None:
    """Returns the first log in which a write's sequence number does not follow the last one.

    RocksDB does not notice such a gap. It treats zeros after a write as the end of a block, and
    considers a log complete even if its last write is missing entirely.
    """
    following = None
    for path in logs:
        data = path.read_bytes()
        for at, kind in _headers(data):
            if kind not in {FULL, FIRST}:
                continue
            if _block_end(at) - at < _HEADER.size + _WRITE.size:
                following = None  # the block ends before or in the numbers
            elif at + _HEADER.size + _WRITE.size <= len(data):
                sequence, count = _WRITE.unpack_from(data, at + _HEADER.size)
                if following not in {None, sequence}:
                    # A corrupt piece is either the torn end, or RocksDB will refuse it.
                    return path if _piece_at(data, at) is not None else None
                following = sequence + count
    return None


def _read_manifest(manifest: bytes) -> tuple[int, int, bool]:
    """Returns the oldest log in use, the last sequence number, and if the manifest is complete."""
    log_number = last_sequence = end = 0
    for end, record in complete_records(manifest):  # noqa: B007
        log_number, last_sequence = _read_edit(record, log_number, last_sequence)
    return log_number, last_sequence, end == len(manifest)


def _begins_after(logs: list[Path], log_number: int, last_sequence: int) -> bool:
    """Returns whether writes are missing between the end of a manifest and the start of the log.

    A crash may leave the manifest unfinished. That does no harm if the log has all later writes. If
    all logs are empty, one of them has to be the log that the manifest names.
    """
    firsts = (_first_sequence(path) for path in logs)
    first = next((sequence for sequence in firsts if sequence is not None), None)
    if first is None:
        return all(int(path.stem) != log_number for path in logs)
    return first > last_sequence + 1


def _read_edit(record: bytes, log_number: int, last_sequence: int) -> tuple[int, int]:
    """Returns the two numbers, updated by a record of a manifest."""
    at = 0
    while at < len(record):
        tag, at = _read_varint(record, at)
        if tag == _COMPARATOR:
            length, at = _read_varint(record, at)
            at += length
        elif tag == _LOG_NUMBER:
            log_number, at = _read_varint(record, at)
        elif tag == _LAST_SEQUENCE:
            last_sequence, at = _read_varint(record, at)
        elif tag in _OTHER_NUMBERS:
            _, at = _read_varint(record, at)
        else:
            break
    return log_number, last_sequence


def _read_varint(data: bytes, at: int) -> tuple[int, int]:
    number = shift = 0
    while data[at] & _MORE:
        number |= (data[at] ^ _MORE) << shift
        at, shift = at + 1, shift + 7
    return number | data[at] << shift, at + 1


def _first_sequence(path: Path) -> int | None:
    """Returns the sequence number of a log's first write, None if the log is empty."""
    with path.open("rb") as file:
        start = file.read(_HEADER.size + _WRITE.size)
    if len(start) < _HEADER.size + _WRITE.size:
        return None
    return int(_WRITE.unpack_from(start, _HEADER.size)[0])


# --- files, blocks and pieces ------------------------------------------------------------------


def _log_files(folder: Path) -> list[Path]:
    paths = [path for path in folder.glob("*.log") if path.stem.isdigit()]
    return sorted(paths, key=lambda path: int(path.stem))


def _block_end(at: int) -> int:
    return at - at % BLOCK_BYTES + BLOCK_BYTES


def _skip_padding(at: int) -> int:
    """Returns the first offset from ``at`` on where a header fits."""
    return _block_end(at) if _block_end(at) - at < _HEADER.size else at


def _piece_at(data: bytes, at: int) -> Piece | None:
    """Returns the piece at ``at``, or None if no intact one is there."""
    limit = min(_block_end(at), len(data))
    if at + _HEADER.size > limit:
        return None
    checksum, length, kind = _HEADER.unpack_from(data, at)
    end = at + _HEADER.size + length
    if not FULL <= kind <= LAST or end > limit:
        return None
    if masked(crc32c(data[at + 6 : end])) != checksum:
        return None
    return Piece(kind, data[at + _HEADER.size : end], end)


def masked(checksum: int) -> int:
    """Returns a checksum as the files store it (RocksDB's `util/crc32c.h`)."""
    return (((checksum >> 15) | (checksum << 17)) + _MASK) & 0xFFFFFFFF


def crc32c(data: bytes) -> int:
    """Returns the CRC-32C (Castagnoli, RFC 3720) of some bytes."""
    return int(google_crc32c.value(data))
