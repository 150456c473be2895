"""Injected link delays: quantiles, seeded draws, and the schedule of one link. Pure.

A delay is a pure function of (seed, follower, epoch, seq). So a test can compute how long a write
has to take, and compare.
"""

import heapq
import math
import zlib
from bisect import bisect_right
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from itertools import pairwise

MAX_DELAY_LIMIT_MS = 3_600_000.0
MAX_POINTS = 1_000
NS_PER_MS = 1_000_000

_MASK64 = (1 << 64) - 1
_GOLDEN_GAMMA = 0x9E3779B97F4A7C15


class DelayKind(StrEnum):
    """On an independent link an entry may overtake others, on a FIFO link it may not."""

    INDEPENDENT = "independent"
    FIFO = "fifo"


@dataclass(frozen=True, slots=True)
class LinkDelay:
    """The delay of one link.

    Attributes:
        points: Quantiles of an entry's delay, as pairs of a fraction and milliseconds. Both ascend,
            and the fractions run from 0 to 1. The delay is interpolated between the points: with
            ``(0, 2)`` and ``(1, 5)`` it is uniform from 2 to 5 ms.
        ack_ms: The delay of each acknowledgment.
    """

    points: tuple[tuple[float, float], ...] = ((0.0, 0.0), (1.0, 0.0))
    ack_ms: float = 0.0

    @classmethod
    def of(cls, delay_ms: Sequence[float | Sequence[float]], ack_ms: float = 0.0) -> LinkDelay:
        """Reads ``[2]``, a constant, ``[2, 5]``, a range, or ``[[0, 2], [0.5, 3], [1, 9]]``.

        Raises:
            ValueError: The delay is invalid; the message says why.
        """
        points = [point for point in delay_ms if isinstance(point, Sequence)]
        numbers = [number for number in delay_ms if not isinstance(number, Sequence)]
        if numbers and not points and len(numbers) <= 2:  # noqa: PLR2004  the ends of a range
            points = [(0.0, numbers[0]), (1.0, numbers[-1])]
        elif (
            numbers
            or not 2 <= len(points) <= MAX_POINTS  # noqa: PLR2004
            or any(len(point) != 2 for point in points)  # noqa: PLR2004
        ):
            raise ValueError(
                f"a delay must be [ms], [minimum, maximum], or a list of 2 to {MAX_POINTS} "
                "quantiles of the form [fraction, ms]"
            )
        fractions, times = [point[0] for point in points], [point[1] for point in points]
        if not (
            fractions[0] == 0 and fractions[-1] == 1 and all(a < b for a, b in pairwise(fractions))
        ):
            raise ValueError("the fractions of a delay's quantiles must increase from 0 to 1")
        ends = 0.0, *times, MAX_DELAY_LIMIT_MS
        if not all(a <= b for a, b in pairwise(ends)):  # false for a NaN too
            raise ValueError(
                f"delays must be in ascending order, and between 0 and {MAX_DELAY_LIMIT_MS:.0f} ms"
            )
        if not 0 <= ack_ms <= MAX_DELAY_LIMIT_MS:
            raise ValueError(
                f"the acknowledgment delay must be between 0 and {MAX_DELAY_LIMIT_MS:.0f} ms"
            )
        return cls(tuple((float(fraction), float(ms)) for fraction, ms in points), float(ack_ms))

    @property
    def min_ms(self) -> float:
        """The shortest delay of an entry."""
        return self.points[0][1]

    @property
    def max_ms(self) -> float:
        """The longest delay of an entry."""
        return self.points[-1][1]

    def at(self, fraction: float) -> float:
        """Returns a quantile of the delay in milliseconds: 0.5 gives the median."""
        upper = min(bisect_right(self.points, (fraction, math.inf)), len(self.points) - 1)
        (low, from_ms), (high, to_ms) = self.points[upper - 1 : upper + 1]
        return from_ms + (fraction - low) / (high - low) * (to_ms - from_ms)


NO_DELAY = LinkDelay()


class DelayModel:
    """The delays of all links of a leader, drawn per follower and entry.

    Attributes:
        links: The delays of individual links, by follower URL.
        link: The delay of all other links.
        seed: Any 64-bit number.
        kind: On a FIFO link an entry also waits for all entries before it.
        is_zero: True if no entry waits at all.
    """

    __slots__ = ("is_zero", "kind", "link", "links", "seed")

    def __init__(
        self,
        link: LinkDelay = NO_DELAY,
        seed: int = 0,
        kind: DelayKind = DelayKind.INDEPENDENT,
        links: Mapping[str, LinkDelay] | None = None,
    ) -> None:
        self.link, self.seed, self.kind, self.links = link, seed, kind, links or {}
        self.is_zero = not any(delay.max_ms for delay in (link, *self.links.values()))

    def of(self, url: str) -> LinkDelay:
        """Returns the delay of the link to a follower."""
        return self.links.get(url, self.link)

    def draw_ns(self, follower: str, epoch: int, seq: int, url: str = "") -> int:
        """Returns the delay of one entry on the link to one follower, in nanoseconds.

        Args:
            follower: The follower's name, which makes the draws of two links independent.
            epoch: The entry's epoch.
            seq: The entry's seq.
            url: The follower's URL, if links differ.
        """
        link = self.of(url)
        if link.min_ms == link.max_ms:
            return int(link.min_ms * NS_PER_MS)
        stream = self.seed ^ (zlib.crc32(follower.encode()) << 32) ^ (epoch << 20)
        fraction = _splitmix64(stream + seq * _GOLDEN_GAMMA) / (_MASK64 + 1)
        return int(link.at(fraction) * NS_PER_MS)


def _splitmix64(state: int) -> int:
    """Mixes 64 bits (Steele, Lea, Flood: Fast splittable pseudorandom number generators, 2014).

    It does so twice, because the streams of two followers differ in few bits of the state.
    """
    for _ in range(2):
        state = (state + _GOLDEN_GAMMA) & _MASK64
        state = ((state ^ (state >> 30)) * 0xBF58476D1CE4E5B9) & _MASK64
        state = ((state ^ (state >> 27)) * 0x94D049BB133111EB) & _MASK64
        state ^= state >> 31
    return state


class LinkSchedule[Item]:
    """The items on one link, each with its due time.

    Invariant: no item leaves before its due time, and items with equal due times leave in the order
    in which they were pushed.
    """

    def __init__(self) -> None:
        self._heap: list[tuple[int, int, Item]] = []
        self._pushed = 0
        self._last_due_ns = 0

    def __len__(self) -> int:
        return len(self._heap)

    def push(self, item: Item, due_ns: int, *, after_all_before: bool = False) -> None:
        """Adds an item.

        Args:
            item: What `pop_due` returns once it is due.
            due_ns: Its due time, on the same clock as ``pop_due``.
            after_all_before: True if it may not overtake items that were pushed earlier (FIFO).
        """
        if after_all_before:
            due_ns = max(due_ns, self._last_due_ns)
        self._last_due_ns = max(due_ns, self._last_due_ns)
        self._pushed += 1
        heapq.heappush(self._heap, (due_ns, self._pushed, item))

    def next_due_ns(self) -> int | None:
        """Returns when the next item is due, or None if there is none."""
        return self._heap[0][0] if self._heap else None

    def pop_due(self, now_ns: int, limit: int) -> list[Item]:
        """Removes and returns the items that are due by now, earliest first, at most ``limit``."""
        due: list[Item] = []
        while self._heap and self._heap[0][0] <= now_ns and len(due) < limit:
            due.append(heapq.heappop(self._heap)[2])
        return due

    def clear(self) -> None:
        """Drops all items."""
        self._heap.clear()
        self._last_due_ns = 0
