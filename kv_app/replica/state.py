"""The state of a replica: the newest version of each key. Pure.

The version with the highest position ``(epoch, seq)`` wins. So entries may arrive in any order, and
more than once: replicas that hold the same entries have the same state.

An entry is *settled* on a replica once the replica holds it and all entries before it, and knows
that they are committed. The next epoch may be missing entries that are not settled, so a replica
also keeps the newest settled version of each key that such an entry has changed. When an epoch
begins, the key reverts to that version (rule 30). At no other time does a key get an older version.

Keys live in a fixed number of buckets, the same on every replica, so that replicas can be compared
and copied bucket by bucket.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Final
from zlib import crc32

from kv_app.core.messages import Entry, Operation, Version
from kv_app.replica.digests import Digests

# A power of two. With 1,000,000 keys each bucket holds about 4,000, few enough to copy in one turn.
BUCKETS: Final = 256
# The configuration is stored as the version of a key that no client can write. So it is settled,
# checkpointed, sent and compared like any other key, without code of its own.
CONFIG_KEY: Final = ""
_CHANGES_A_KEY: Final = frozenset(
    {int(Operation.PUT), int(Operation.DELETE), int(Operation.CONFIG)}
)

# Returned by ``_put`` if it rejected a version; None means that the key had none before.
_NOT_NEWER: Final = Version(None, 0, 0)


def changes_of(entry: Entry) -> Sequence[tuple[str, str | None]]:
    """Returns the keys that an entry changes, each with its value or None for a deletion."""
    if entry.operation in _CHANGES_A_KEY:
        return [(entry.key, entry.value)]
    return [(change.key, change.value) for change in entry.changes]


def bucket_of(key: str) -> int:
    """Returns the bucket of a key, the same in every process: CRC-32 of its UTF-8, modulo 256."""
    return crc32(key.encode()) % BUCKETS


class State:
    """Keys and their newest versions, deletions included.

    Attributes:
        forgotten_seq: The position of the newest deletion that was forgotten; 0 if none was.

    Invariant: within an epoch the version of a key never decreases.
    """

    def __init__(self) -> None:
        self._buckets: list[dict[str, Version]] = [{} for _ in range(BUCKETS)]
        self._digests = Digests(self._buckets)
        self._tombstones = 0
        # All deletions in order of arrival. One that a newer version has replaced is removed only
        # when it reaches the front, because removing it earlier would cost a search per write.
        self._deletions: deque[tuple[str, Version]] = deque()
        self.forgotten_seq = 0
        # For keys whose newest version is uncommitted: (newest committed version or None, newest
        # version).
        self._committed_below: dict[str, tuple[Version | None, Version]] = {}

    def __len__(self) -> int:
        return sum(map(len, self._buckets))

    @property
    def has_unsettled(self) -> bool:
        """True if some keys have versions that the next epoch may roll back."""
        return bool(self._committed_below)

    @property
    def noted_deletions(self) -> int:
        """Number of remembered deletions, including those that a newer version has replaced."""
        return len(self._deletions)

    @property
    def tombstones(self) -> int:
        """Number of deleted keys whose deletion is remembered; ``len`` counts them too."""
        return self._tombstones

    def apply(self, entry: Entry) -> None:
        """Applies a committed entry; keys that already have a newer version keep it."""
        if entry.operation in _CHANGES_A_KEY:
            self.install(entry.key, Version(entry.value, entry.epoch, entry.seq))
        else:
            for change in entry.changes:
                self.install(change.key, Version(change.value, entry.epoch, entry.seq))

    def apply_unsettled(self, entry: Entry) -> None:
        """Applies an entry that is not settled; ``settle`` or ``revert_uncommitted`` follows."""
        if entry.operation in _CHANGES_A_KEY:
            self._put_uncommitted(entry.key, Version(entry.value, entry.epoch, entry.seq))
        else:
            for change in entry.changes:
                self._put_uncommitted(change.key, Version(change.value, entry.epoch, entry.seq))

    def _put_uncommitted(self, key: str, version: Version) -> None:
        held = self._put(key, version)
        if held is _NOT_NEWER:
            return
        beneath = self._committed_below
        covered = beneath.get(key)
        beneath[key] = (held if covered is None else covered[0], version)

    def settle(self, entries: Iterable[Entry]) -> None:
        """Notes that entries are settled. They were applied before, and come in ascending order."""
        beneath = self._committed_below
        for entry in entries:
            if entry.operation not in _CHANGES_A_KEY:
                for change in entry.changes:
                    if change.key in beneath:
                        self._settle(change.key, Version(change.value, entry.epoch, entry.seq))
            elif (covered := beneath.get(entry.key)) is not None:
                if (
                    covered[1].seq == entry.seq and covered[1].epoch == entry.epoch
                ):  # the usual case
                    del beneath[entry.key]
                else:
                    self._settle(entry.key, Version(entry.value, entry.epoch, entry.seq))

    def install_settled(self, key: str, version: Version) -> None:
        """Installs a settled version of a key, from a snapshot."""
        self._put(key, version)
        if key in self._committed_below:
            self._settle(key, version)

    def _settle(self, key: str, version: Version) -> None:
        below, newest = self._committed_below[key]
        position = version.epoch, version.seq
        if (newest.epoch, newest.seq) <= position:
            del self._committed_below[key]
        elif below is None or (below.epoch, below.seq) < position:
            self._committed_below[key] = (version, newest)

    def revert_uncommitted(self) -> None:
        """Rolls back all versions that are not settled: each key gets its newest settled one."""
        for key, (below, _) in self._committed_below.items():
            self._remove(key)
            if below is not None:
                self._put(key, below)
        self._committed_below.clear()

    def install(self, key: str, version: Version) -> bool:
        """Installs a version of a key; returns False if the key already has it or a newer one."""
        return self._put(key, version) is not _NOT_NEWER

    def _put(self, key: str, version: Version) -> Version | None:
        """Stores a version; returns the previous one, or ``_NOT_NEWER`` if it was rejected."""
        versions = self._buckets[crc32(key.encode()) % BUCKETS]
        held = versions.get(key)
        if held is not None:
            if (version.epoch, version.seq) <= (held.epoch, held.seq):
                return _NOT_NEWER
            self._tombstones -= held.value is None
        versions[key] = version
        self._digests.note_change(key, held, version)
        if version.value is None:
            self._tombstones += 1
            self._deletions.append((key, version))
        return held

    def _remove(self, key: str) -> None:
        version = self._buckets[bucket_of(key)].pop(key)
        self._digests.note_change(key, version, None)
        self._tombstones -= version.value is None

    def read(self, key: str) -> Version | None:
        """Returns the newest version of a key; its value is None after a deletion."""
        return self._buckets[bucket_of(key)].get(key)

    def values(self) -> dict[str, str]:
        """Returns all keys that have a value, with their values."""
        return {
            key: version.value
            for versions in self._buckets
            for key, version in versions.items()
            if version.value is not None and key != CONFIG_KEY
        }

    def versions(self) -> Iterator[tuple[str, Version]]:
        """Yields each key with its newest version, deletions included."""
        for versions in self._buckets:
            for key, version in versions.items():
                if key != CONFIG_KEY:
                    yield key, version

    @property
    def keys(self) -> int:
        """How many keys have a value."""
        return len(self) - self._tombstones - (self.read(CONFIG_KEY) is not None)

    def digests(self) -> list[int]:
        """Returns a digest of 64 bits per bucket, over the keys with a value and their versions.

        Replicas with the same values and versions have the same digests. Deletions do not count,
        since replicas forget them at different times.
        """
        return self._digests.read()

    def prepare_digests(self, keys: int) -> bool:
        """Does the work of ``digests`` for up to this many keys; returns True if none are left."""
        return self._digests.sum_up(keys)

    def bucket(self, number: int) -> dict[str, Version]:
        """Returns a copy of one bucket, deletions included.

        Args:
            number: From 0 to ``BUCKETS - 1``.
        """
        versions = self._buckets[number].copy()
        versions.pop(CONFIG_KEY, None)
        return versions

    def settled_chunks(
        self, max_keys: int, max_chars: int, since: int = 0
    ) -> Iterator[tuple[int, dict[str, Version], bool]]:
        """Yields parts like ``bucket_chunks``, but only settled versions, and the configuration.

        Args:
            max_keys: The maximum number of keys per part.
            max_chars: Characters per part, which only a single larger key may exceed.
            since: Only versions above this position.
        """
        for bucket, part, ends_bucket in self._chunks(max_keys, max_chars, since):
            beneath = self._committed_below
            settled = {
                key: beneath[key][0] if key in beneath else version for key, version in part.items()
            }
            to_send = {
                key: version
                for key, version in settled.items()
                if version is not None and version.seq > since
            }
            yield bucket, to_send, ends_bucket

    def bucket_chunks(
        self, max_keys: int, max_chars: int
    ) -> Iterator[tuple[int, dict[str, Version], bool]]:
        """Yields the whole state in parts, deletions included.

        A part is a bucket's number, some versions, and True in the bucket's last part. The buckets
        come in ascending order; an empty bucket has one empty part. The state may change meanwhile:
        each part has the versions current when it is yielded, and may omit keys that were added
        after the bucket's first part.

        Args:
            max_keys: The maximum number of keys per part.
            max_chars: Characters per part, which only a single larger key may exceed.
        """
        for bucket, part, ends_bucket in self._chunks(max_keys, max_chars):
            part.pop(CONFIG_KEY, None)
            yield bucket, part, ends_bucket

    def _chunks(
        self, max_keys: int, max_chars: int, since: int = 0
    ) -> Iterator[tuple[int, dict[str, Version], bool]]:
        for bucket, versions in enumerate(self._buckets):
            keys = [key for key, version in versions.items() if version.seq > since]
            start = 0
            while True:
                stop = _end_of_part(keys, start, versions, max_keys, max_chars)
                # Deletions may have been forgotten since the keys were listed.
                part = {key: versions[key] for key in keys[start:stop] if key in versions}
                yield bucket, part, stop == len(keys)
                if stop == len(keys):
                    break
                start = stop

    def drop_missing(self, bucket: int, present: set[str], seq: int) -> list[str]:
        """Removes the keys from a bucket that a full snapshot does not have.

        Args:
            bucket: Its number.
            present: The keys of that bucket in the snapshot.
            seq: The snapshot's position: versions above stay.

        Returns:
            The keys of which a settled version was removed. Such a key may still have a newer
            version that is not settled.
        """
        beneath = self._committed_below
        removed: list[str] = []
        dropped: list[str] = []
        for key, version in self._buckets[bucket].items():
            if key in present:
                continue
            if version.seq <= seq:
                removed.append(key)
                continue
            below, _ = beneath.get(key, (None, version))
            if below is not None and below.seq <= seq:
                beneath[key] = (None, version)
                dropped.append(key)
        for key in removed:
            self._remove(key)
            beneath.pop(key, None)
        return removed + dropped

    def forget_deletions(self, seq: int) -> list[str]:
        """Drops the deletions at or below a position.

        Call it only if no older version of their keys can still arrive, which would resurrect the
        key. Deletions are dropped in order of arrival, up to the first one above the position. The
        rest stay for a later call.

        Returns:
            The keys that were dropped.
        """
        forgotten: list[str] = []
        deletions = self._deletions
        while deletions:
            key, deletion = deletions[0]
            versions = self._buckets[bucket_of(key)]
            if versions.get(key) is deletion:
                if deletion.seq > seq:
                    break
                del versions[key]
                self._tombstones -= 1
                self.forgotten_seq = max(self.forgotten_seq, deletion.seq)
                forgotten.append(key)
            deletions.popleft()
        return forgotten


def _end_of_part(
    keys: list[str], start: int, versions: dict[str, Version], max_keys: int, max_chars: int
) -> int:
    chars = 0
    for index, key in enumerate(islice(keys, start, start + max_keys), start):
        version = versions.get(key)
        chars += len(key) + (len(version.value or "") if version else 0)
        if chars > max_chars and index > start:
            return index
    return min(start + max_keys, len(keys))
