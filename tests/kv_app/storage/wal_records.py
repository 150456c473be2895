"""Builds records of a write-ahead log."""

import struct

from kv_app.storage import wal_check


def piece(kind, payload):
    """Returns a piece as the engine writes it."""
    checksum = wal_check.masked(wal_check.crc32c(bytes([kind]) + payload))
    return struct.pack("<IHB", checksum, len(payload), kind) + payload
