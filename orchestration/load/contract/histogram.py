"""A histogram of latencies, with the buckets and the file format of HdrHistogram.

A bucket holds the values that agree in their 11 highest bits, which is HdrHistogram with a unit of
1 ns and 3 significant digits. Up to 2,047 each value has its own bucket, 2,048 and 2,049 share one,
4,096 to 4,099 share one, and so on.

The format (V2, compressed, as base64) lists the count of each bucket in ascending order, and -n for
n empty buckets. Like the signed integers of Protocol Buffers, each number is zigzag-encoded and
split into groups of 7 bits.

Locust's process imports this module, so it does without NumPy.
"""

import base64
import struct
import zlib
from bisect import bisect_left
from collections.abc import ItemsView, Iterable, Iterator
from itertools import accumulate
from typing import Final

SIGNIFICANT_BITS: Final = 11
# The buckets have this many different widths, and end at 73 minutes.
WIDTHS: Final = 32
END_NS: Final = 1 << (SIGNIFICANT_BITS + WIDTHS - 1)
_BUCKETS_PER_DOUBLING: Final = 1 << (SIGNIFICANT_BITS - 1)

# A magic number and a length. One precedes the compressed data, and another begins it.
_FRAME: Final = struct.Struct(">II")
_COMPRESSED: Final = 0x1C849314
_PLAIN: Final = 0x1C849313
# The index offset, the significant digits, the lowest and highest value, and the scale.
_PARAMETERS: Final = struct.pack(">IIQQd", 0, 3, 1, 3600 * 1_000_000_000, 1.0)
# More than a histogram needs in which every bucket has the largest count.
_MAX_BYTES: Final = 1 << 19
_CONTINUES: Final = 0x80
_LONGEST_NUMBER_BITS: Final = 56


class LatencyCounts:
    """Keeps only the buckets in use, so that a second's percentiles delay no request."""

    __slots__ = ("_counts",)

    def __init__(self, counts: dict[int, int] | None = None) -> None:
        self._counts = counts or {}

    def add(self, value_ns: int) -> None:
        shift = value_ns.bit_length() - SIGNIFICANT_BITS
        if shift > 0:
            value_ns = value_ns >> shift << shift
        counts = self._counts
        counts[value_ns] = counts.get(value_ns, 0) + 1

    def add_all(self, other: LatencyCounts) -> None:
        counts = self._counts
        for value_ns, count in other._counts.items():
            counts[value_ns] = counts.get(value_ns, 0) + count

    @property
    def total(self) -> int:
        return sum(self._counts.values())

    def items(self) -> ItemsView[int, int]:
        """Each bucket's lowest value, and the number of values in it."""
        return self._counts.items()

    def percentiles_ns(self, percents: Iterable[float]) -> list[int]:
        """For timelines: the lowest value in each percentile's bucket; all 0 without values."""
        total = self.total
        return self._buckets_at(round(total * percent / 100) for percent in percents)

    def upper_percentiles_ns(self, percents: Iterable[float]) -> list[int]:
        """For results: the highest value in each percentile's bucket, as in HdrHistogram."""
        total = self.total
        buckets = self._buckets_at(int(total * percent / 100 + 0.5) for percent in percents)
        return [lowest_ns + (1 << _shift_of(lowest_ns)) - 1 for lowest_ns in buckets]

    def _buckets_at(self, ranks: Iterable[int]) -> list[int]:
        ascending = sorted(self._counts)
        totals = list(accumulate(self._counts[lowest_ns] for lowest_ns in ascending))
        return [ascending[bisect_left(totals, rank)] if totals else 0 for rank in ranks]

    def encode(self) -> str:
        """Leaves out values for which the format has no bucket, as HdrHistogram does."""
        numbers = []
        next_index = 0
        for lowest_ns, count in sorted(self.items()):
            if 0 <= lowest_ns < END_NS:
                index = _index_of(lowest_ns)
                if index > next_index:
                    numbers.append(next_index - index)
                numbers.append(count)
                next_index = index + 1
        packed = _pack(numbers)
        compressed = zlib.compress(_FRAME.pack(_PLAIN, len(packed)) + _PARAMETERS + packed)
        return base64.b64encode(_FRAME.pack(_COMPRESSED, len(compressed)) + compressed).decode()


def decode_histogram(text: str) -> LatencyCounts:
    """The inverse of `LatencyCounts.encode`; ValueError for any other text."""
    try:
        return LatencyCounts(dict(_buckets_in(_decompress(base64.b64decode(text)))))
    except (ValueError, zlib.error) as error:
        raise ValueError(f"{text[:40]!r} is not an encoded HdrHistogram ({error})") from error


def _decompress(data: bytes) -> bytes:
    """Returns the packed numbers."""
    compressed = data[_FRAME.size :]
    if not data.startswith(_FRAME.pack(_COMPRESSED, len(compressed))):
        raise ValueError("it has another format, or is truncated")
    plain = zlib.decompressobj().decompress(compressed, _MAX_BYTES)
    packed = plain[_FRAME.size + len(_PARAMETERS) :]
    if not plain.startswith(_FRAME.pack(_PLAIN, len(packed)) + _PARAMETERS):
        raise ValueError("it has another range or precision, or is truncated")
    return packed


def _buckets_in(packed: bytes) -> Iterator[tuple[int, int]]:
    index, end_index = 0, _index_of(END_NS)
    for number in _unpack(packed):
        if index >= end_index:
            raise ValueError("it has too many buckets")
        if number > 0:
            yield _lowest_at(index), number
        index += -number if number < 0 else 1


def _shift_of(value_ns: int) -> int:
    """How many low bits of a value its bucket ignores."""
    return max(value_ns.bit_length() - SIGNIFICANT_BITS, 0)


def _index_of(value_ns: int) -> int:
    shift = _shift_of(value_ns)
    return shift * _BUCKETS_PER_DOUBLING + (value_ns >> shift)


def _lowest_at(index: int) -> int:
    shift = max(index // _BUCKETS_PER_DOUBLING - 1, 0)
    return (index - shift * _BUCKETS_PER_DOUBLING) << shift


def _pack(numbers: Iterable[int]) -> bytes:
    packed = bytearray()
    for number in numbers:
        zigzag = 2 * number if number >= 0 else -2 * number - 1
        while zigzag >= _CONTINUES:
            zigzag, low_bits = divmod(zigzag, _CONTINUES)
            packed.append(_CONTINUES | low_bits)
        packed.append(zigzag)
    return bytes(packed)


def _unpack(packed: bytes) -> Iterator[int]:
    zigzag = bits = 0
    for byte in packed:
        zigzag |= (byte % _CONTINUES) << bits
        bits += 7
        if byte < _CONTINUES:
            yield -(zigzag + 1) // 2 if zigzag % 2 else zigzag // 2
            zigzag = bits = 0
        elif bits == _LONGEST_NUMBER_BITS:
            break
    if bits:
        raise ValueError("a count is truncated or too large")
