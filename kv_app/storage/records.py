"""The format of a node's database: keys, values, and the errors of RocksDB."""

import contextlib
import struct
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

import msgspec

from kv_app.core.membership import HardState
from kv_app.core.messages import Entry, RememberedWrite, Version, encode
from kv_app.errors import StorageError

if TYPE_CHECKING:
    from rocksdict import WriteBatch

META: Final = b"M"
LOG: Final = b"L"
# One prefix for each generation: a snapshot that replaces everything is first written under the
# prefix that is not in use.
REMEMBERED: Final = (b"R", b"S")
VERSION: Final = (b"V", b"W")
SEQ: Final = struct.Struct(">cQ")
POSITION: Final = struct.Struct(">cQQ")
decode_entry = msgspec.msgpack.Decoder(Entry).decode
decode_version = msgspec.msgpack.Decoder(Version).decode
decode_remembered = msgspec.msgpack.Decoder(RememberedWrite).decode
decode_meta = msgspec.msgpack.Decoder(HardState).decode


def put_version(batch: WriteBatch, key: str, version: Version, generation: int) -> None:
    """Adds a key's version to a batch; deletes the record if the key was deleted."""
    prefix = VERSION[generation]
    if version.value is None:
        batch.delete(prefix + key.encode())
    else:
        batch.put(prefix + key.encode(), encode(version))


def log_key_after(seq: int) -> bytes:
    """Returns the database key of the log entry after ``seq``."""
    return SEQ.pack(LOG, seq + 1)


def end_of(prefix: bytes) -> bytes:
    """Returns the end of the range of keys with a prefix of one byte."""
    return bytes([prefix[0] + 1])


@contextlib.contextmanager
def failing(action: str) -> Iterator[None]:
    """Turns errors of RocksDB, and of records that cannot be decoded, into ``StorageError``."""
    try:
        yield
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise damaged(f"a record cannot be read: {error}") from error
    except StorageError:
        raise
    except Exception as error:  # rocksdict raises plain Exception
        if is_damage(error):
            raise damaged(in_one_line(error)) from error
        raise StorageError(f"the disk failed to {action}: {in_one_line(error)}") from error


def is_damage(error: Exception) -> bool:
    """Returns whether RocksDB detected corruption. All of its errors have the same class."""
    return "Corruption" in str(error)


def in_one_line(error: Exception) -> str:
    """Returns the message of an error, which may have several lines, as one line."""
    return " ".join(str(error).split())


def damaged(detail: str) -> StorageError:
    return StorageError(
        f"the data on disk is corrupt ({detail}). Restore the files in DATA_DIR, or move them "
        "away. A follower that starts with an empty DATA_DIR gets its data from the leader"
    )
