"""Digests of a replica's state, to compare replicas. Pure.

A digest is the sum of one checksum per key, so changing a key costs one step. But most keys change
again before a digest is read, and two checksums per write took a third of a follower's time per
entry. A key that changes is therefore removed from its sum, and added back at the next read.
"""

from collections.abc import Sequence
from typing import Final
from zlib import crc32

from kv_app.core.messages import Version

_DIGEST_MASK: Final = (1 << 64) - 1
# How many keys may be excluded from their sums. Further keys are summed up at once.
MAX_LEFT_OUT: Final = 16_384
# Of those, one in this many takes the place of an excluded key, which is slow to look up. So keys
# that have become popular are soon excluded too.
REPLACE_EVERY: Final = 16


class Digests:
    """One digest for each bucket of keys.

    Invariant: a bucket's sum covers all its keys except those in ``_left_out``.
    """

    def __init__(self, buckets: Sequence[dict[str, Version]]) -> None:
        """Begins with empty buckets.

        Args:
            buckets: Keys and their versions; their number is a power of two. The bucket of a key is
                the CRC-32 of its UTF-8, modulo that number.
        """
        self._buckets = buckets
        # Plain sums, truncated to 64 bits when they are read.
        self._sums = [0] * len(buckets)
        self._left_out: set[str] = set()
        self._overflows = 0

    def note_change(self, key: str, before: Version | None, after: Version | None) -> None:
        """Notes that a key's bucket now has another version of it.

        Args:
            key: The key whose version has changed.
            before: The previous version; None if there was none.
            after: The new version; None if the key was removed.
        """
        left_out = self._left_out
        if key in left_out:
            return
        checksum = crc32(key.encode())
        bucket = checksum % len(self._sums)
        if before is not None:
            self._sums[bucket] -= _fingerprint(checksum, before)
        if len(left_out) >= MAX_LEFT_OUT:
            self._overflows += 1
            if self._overflows % REPLACE_EVERY:
                self._sums[bucket] += _fingerprint(checksum, after) if after is not None else 0
                return
        left_out.add(key)
        if len(left_out) > MAX_LEFT_OUT:
            self._add_one()

    def sum_up(self, keys: int) -> bool:
        """Adds up to this many keys back to their sums; returns True if none remains excluded."""
        for _ in range(min(keys, len(self._left_out))):
            self._add_one()
        return not self._left_out

    def read(self) -> list[int]:
        """Returns the digests, of 64 bits each."""
        self.sum_up(len(self._left_out))
        return [total & _DIGEST_MASK for total in self._sums]

    def _add_one(self) -> None:
        key = self._left_out.pop()
        checksum = crc32(key.encode())
        bucket = checksum % len(self._sums)
        newest = self._buckets[bucket].get(key)
        if newest is not None:
            self._sums[bucket] += _fingerprint(checksum, newest)


def _fingerprint(checksum: int, version: Version) -> int:
    """Returns a hash of 61 bits of a version and the CRC-32 of its key, or 0 for a deletion.

    It is the same in every process, because CPython salts the hashes of strings but not those of
    numbers. The hash of a number is its remainder modulo ``2**61 - 1``, and that of a tuple is
    xxHash without its last mixing step. That is why it is cubed: in a plain sum, 9% of all swaps of
    two values canceled out. Two values at one position collide once in ``2**32``, and collisions
    can be constructed. It takes a third of the time of BLAKE2b.
    """
    if version.value is None:
        return 0
    number = hash((checksum, crc32(version.value.encode()), version.epoch, version.seq))
    return hash(number * number * number)
