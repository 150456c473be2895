"""Snapshots: a replica's state as a stream of messages, written and read.

The state is sent bucket by bucket while writes continue, so a chunk may have versions that are
newer than the snapshot's position. That is harmless, because a replica keeps the newest version of
a key whatever the order of arrival. After the snapshot, the same channel carries the entries above
its position, or another snapshot with the newer versions. Each end needs extra memory for only one
bucket's keys.

At the end of each bucket, the follower removes its keys of that bucket that a full snapshot did not
include, because they have been deleted. It keeps any keys that are newer than the snapshot.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from hashlib import blake2b
from itertools import islice
from typing import Annotated, Final, Protocol

import msgspec

from kv_app.core.log import HeldPositions
from kv_app.core.messages import (
    DECODE_ERRORS,
    Entry,
    LeaderMessage,
    RememberedWrite,
    SnapshotBegin,
    SnapshotChunk,
    SnapshotEnd,
    SnapshotKeys,
    Version,
    encode,
)
from kv_app.core.peer_checks import is_config, is_key
from kv_app.errors import ProtocolViolationError
from kv_app.replica.state import BUCKETS, CONFIG_KEY, State, bucket_of

# --------------------------------------------------------------------------------------------------
# The receiver of a leader's entries and snapshots.


class EntrySink(Protocol):
    """A replica, or the log that is staged beside it."""

    @property
    def held(self) -> HeldPositions:
        """The positions that it holds."""

    def take(self, entries: Iterable[Entry]) -> Sequence[Entry]:
        """Accepts entries in any order, even duplicates; returns those now visible to reads."""

    def make_durable(self, entries: Sequence[Entry], done: Callable[[], None]) -> bool:
        """Writes the entries that ``take`` returned; returns True if there is no disk to wait for.

        Otherwise it calls ``done`` once these and all earlier entries are durable.
        """

    def note_stable(self, stable_seq: int) -> None:
        """Notes the leader's commit position."""

    def begin_snapshot(self) -> None:
        """Prepares for a full snapshot."""

    def install(self, versions: dict[str, Version]) -> None:
        """Installs versions from a snapshot."""

    def drop_missing(self, bucket: int, present: set[str], position: int) -> None:
        """Removes the keys from a bucket that a full snapshot does not have."""

    def restore(self, writes: list[RememberedWrite]) -> None:
        """Restores idempotency keys from a snapshot."""

    def finish_snapshot(self, position: int) -> None:
        """Notes that the snapshot is complete: everything up to its position is held."""


# --------------------------------------------------------------------------------------------------
# The messages of a snapshot, written and read.

# A bucket with more keys than this is sent in several chunks.
KEYS_PER_CHUNK: Final = 512
CHARS_PER_CHUNK: Final = 1 << 18
WRITES_PER_MESSAGE: Final = 1000
DIGEST_BYTES: Final = 16

_decode_versions = msgspec.msgpack.Decoder(
    Annotated[dict[str, Version], msgspec.Meta(max_length=KEYS_PER_CHUNK)]
).decode


def snapshot_frames(
    state: State, remembered: Iterable[RememberedWrite], stable_seq: int, since: int = 0
) -> Iterator[bytes]:
    """Yields the messages of a snapshot: settled versions, and idempotency keys.

    Args:
        state: May change between two messages.
        remembered: The idempotency keys, oldest first.
        stable_seq: The snapshot's position: the state has everything at or below.
        since: Only versions above are sent. No deletion above may be forgotten meanwhile.
    """
    yield encode(SnapshotBegin(stable_seq, since))
    digest = b""
    chunks = state.settled_chunks(KEYS_PER_CHUNK, CHARS_PER_CHUNK, since)
    for bucket, versions, ends_bucket in chunks:
        raw = encode(versions)
        digest = _chain(digest, bucket, raw, ends_bucket=ends_bucket)
        yield encode(SnapshotChunk(bucket, ends_bucket, msgspec.Raw(raw), digest))
    writes = iter(remembered)
    while batch := list(islice(writes, WRITES_PER_MESSAGE)):
        yield encode(SnapshotKeys(batch))
    yield encode(SnapshotEnd(digest))


class SnapshotReader:
    """Checks the parts of one snapshot as they arrive, and passes them to a sink.

    Attributes:
        stable_seq: The snapshot's position.
        is_full: False if it has only the versions that are newer than the previous snapshot.
        has_ended: True once it is complete.
    """

    def __init__(self, begin: SnapshotBegin, epoch: int, last_snapshot_seq: int = 0) -> None:
        """Begins to read.

        Args:
            begin: The snapshot's first message.
            epoch: The epoch of the log; nothing in the snapshot may belong to a later one.
            last_snapshot_seq: The position of the snapshot before this one; 0 if there was none.

        Raises:
            ProtocolViolationError: The snapshot builds on another one that did not arrive.
        """
        stable_seq, since = begin.stable_seq, begin.since
        if since and not since == last_snapshot_seq <= stable_seq:
            raise ProtocolViolationError(
                f"a snapshot of the changes from position {since} to {stable_seq} cannot follow a "
                f"snapshot at position {last_snapshot_seq}"
            )
        self.stable_seq = stable_seq
        self.is_full = not since
        self.has_ended = False
        self._epoch = epoch
        self._digest = b""
        self._bucket = 0
        self._present: set[str] = set()

    def install(self, part: LeaderMessage, sink: EntrySink) -> Iterable[str]:
        """Checks the next part and passes it to the sink; returns the keys of its versions.

        Raises:
            ProtocolViolationError: The part is corrupt, out of order, or not part of a snapshot.
                None of it was passed on.
        """
        if self.has_ended:
            raise ProtocolViolationError("a message arrived after the end of the snapshot")
        match part:
            case SnapshotChunk():
                versions = self.read(part)
                sink.install(versions)
                if part.ends_bucket:
                    ended = self.end_bucket()
                    if self.is_full:
                        sink.drop_missing(*ended, self.stable_seq)
                return versions
            case SnapshotKeys():
                self.check_keys(part.writes)
                sink.restore(part.writes)
            case SnapshotEnd():
                self.check_end(part)
                sink.finish_snapshot(self.stable_seq)
            case _:
                raise ProtocolViolationError(
                    "a message that does not belong to a snapshot arrived during one"
                )
        return ()

    def read(self, chunk: SnapshotChunk) -> dict[str, Version]:
        """Returns a chunk's versions.

        Raises:
            ProtocolViolationError: The chunk is corrupt or out of order.
        """
        raw = bytes(chunk.versions)
        digest = _chain(self._digest, chunk.bucket, raw, ends_bucket=chunk.ends_bucket)
        is_next = chunk.bucket == self._bucket < BUCKETS
        if digest != chunk.digest or not is_next:
            raise ProtocolViolationError(
                f"the snapshot chunk for bucket {chunk.bucket} is corrupt or out of order"
            )
        try:
            versions: dict[str, Version] = _decode_versions(raw)
        except DECODE_ERRORS as error:
            raise ProtocolViolationError(f"the snapshot cannot be decoded: {error}") from error
        if not all(self._is_valid(key, version) for key, version in versions.items()):
            raise ProtocolViolationError(
                f"the snapshot chunk for bucket {chunk.bucket} contains an invalid key or version"
            )
        self._digest = digest
        self._present.update(versions)
        return versions

    def _is_valid(self, key: str, version: Version) -> bool:
        """Returns whether a version is valid, new, and belongs in the bucket being read."""
        return (
            bucket_of(key) == self._bucket
            and 1 <= version.epoch <= self._epoch
            and version.seq > 0
            and key not in self._present
            and (is_key(key) if key != CONFIG_KEY else is_config(version.value))
        )

    def end_bucket(self) -> tuple[int, set[str]]:
        """Ends the current bucket; returns its number and all keys that it had."""
        bucket, present = self._bucket, self._present
        self._bucket, self._present = bucket + 1, set()
        return bucket, present

    def check_keys(self, writes: Sequence[RememberedWrite]) -> None:
        """Checks the positions of some idempotency keys.

        Raises:
            ProtocolViolationError: A position is outside the snapshot, so none of the keys may be
                restored.
        """
        for write in writes:
            if write.epoch > self._epoch or write.seq > self.stable_seq:
                raise ProtocolViolationError(
                    f"the snapshot at position {self.stable_seq} contains an idempotency key from "
                    f"the later write {write.epoch}.{write.seq}"
                )

    def check_end(self, end: SnapshotEnd) -> None:
        """Checks that the snapshot is complete.

        Raises:
            ProtocolViolationError: A part is missing.
        """
        if end.digest != self._digest or self._bucket != BUCKETS:
            raise ProtocolViolationError(
                f"the snapshot is incomplete or corrupt (buckets received: {self._bucket})"
            )
        self.has_ended = True


def _chain(before: bytes, bucket: int, raw: bytes, *, ends_bucket: bool) -> bytes:
    digest = blake2b(before, digest_size=DIGEST_BYTES)
    digest.update(b"%d:%d:" % (bucket, ends_bucket))
    digest.update(raw)
    return digest.digest()
