"""Attributes lost and unknown writes to outages, and downtime to symptoms; pure.

Invariant: a write belongs to at most one outage, and the symptoms of an outage add up to its
downtime. Time that no attempt explains is reported as unobserved.
"""

import re
from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from orchestration.engines.interface.probe import Symptom
from orchestration.failover.drill.analysis.outages import MERGE_NS, Outage, OutageTracker
from orchestration.failover.drill.records import Attempt, Check, difference
from orchestration.failover.drill.summary import UNOBSERVED
from orchestration.failover.drill.timing import PAUSE_NS, PROBE_NS

_NAMES: Final = (UNOBSERVED, *(symptom.value for symptom in Symptom))


class Disappearance(NamedTuple):
    """The times of the last check that did not miss a write, and of the next one, which did."""

    after_ns: int
    by_ns: int


class Checks:
    """When each write went missing. Every check repeats all losses, so only changes are kept.

    In a split brain, a check can reach the old server. It is ignored, since it finds the writes
    that will be lost, and misses those that will survive.

    Attributes:
        is_misdirected: whether the final check was ignored.
    """

    def __init__(self, checks: Iterable[Check], tracker: OutageTracker) -> None:
        self.is_misdirected = False
        self.last = Check(at_ns=0, server="", lost=[], committed=[])
        # Each value applies from the number at the same index up to the next number.
        self._numbers = [0]
        self._values: list[Disappearance | None] = [None]
        for check in checks:
            is_ignored = not check.is_deferred and tracker.was_replaced(check.server, check.at_ns)
            self.is_misdirected = is_ignored and check.is_final
            if is_ignored:
                continue
            value = Disappearance(self.last.at_ns, check.at_ns)
            for first, end in difference(check.lost, self.last.lost):
                covered = slice(bisect_left(self._numbers, first), bisect_right(self._numbers, end))
                self._values[covered] = value, self._values[covered.stop - 1]
                self._numbers[covered] = first, end
            self.last = check

    def disappearance(self, number: int) -> Disappearance | None:
        """Return when a write last went missing, even if it has reappeared since."""
        return self._values[bisect_right(self._numbers, number) - 1]


class Causes:
    """Finds the index of the outage that explains a write; None if no outage does."""

    def __init__(self, outages: Sequence[Outage]) -> None:
        self._outages = outages
        self._ends_ns = [outage.end_ns for outage in outages]
        self._failovers = [index for index, outage in enumerate(outages) if outage.new_server]
        self._switches_ns = [outages[index].switched_ns for index in self._failovers]
        self._by_old_server: defaultdict[str | None, list[int]] = defaultdict(list)
        for index in self._failovers:
            self._by_old_server[outages[index].old_server].append(index)

    def of_loss(self, write: Attempt, gone: Disappearance) -> int | None:
        """Return the outage that lost a write: the first, if no check separates two failovers."""
        replacement = self._replacement(write.node, write.end_ns)
        if replacement is not None and gone.after_ns < write.end_ns:
            return replacement
        present_ns = max(write.end_ns, gone.after_ns)
        position = bisect_right(self._switches_ns, present_ns)
        following = bisect_right(self._ends_ns, present_ns)
        for index in (*self._failovers[position : position + 1], following):
            if index < len(self._outages) and self._outages[index].start_ns <= gone.by_ns:
                return index
        # With two servers that accept writes, the address can also lead back to the older one.
        if position and self._outages[self._failovers[position - 1]].split_brain_ns:
            return self._failovers[position - 1]
        return replacement

    def of_unknown(self, write: Attempt) -> int | None:
        def distance_ns(index: int) -> int:
            outage = self._outages[index]
            return max(outage.start_ns - write.start_ns, write.start_ns - outage.end_ns)

        following = bisect_left(self._ends_ns, write.start_ns)
        neighbors = range(len(self._outages))[max(following - 1, 0) : following + 1]
        nearest = min(neighbors, key=distance_ns, default=None)
        if nearest is not None and distance_ns(nearest) <= MERGE_NS:
            return nearest
        return self._replacement(write.node, write.start_ns)

    def _replacement(self, server: str | None, at_ns: int) -> int | None:
        """Return the failover that replaced a server, unless it was the leader at that time."""
        position = bisect_right(self._switches_ns, at_ns)
        if (
            not position
            or self._outages[last := self._failovers[position - 1]].new_server == server
        ):
            return None
        own = self._by_old_server[server]
        # A server whose only responses came late was never seen as the leader.
        return own[earlier - 1] if (earlier := bisect_right(own, last)) else last


class Symptoms:
    """Assigns each 0.1 s of downtime to what happened to the attempt that began in it."""

    def __init__(self, outages: Sequence[Outage], interval_ns: int) -> None:
        self._gaps = [gap for outage in outages for gap in outage.gaps]
        self._leaders = [outage.old_server for outage in outages for _ in outage.gaps]
        self._ends_ns = [end_ns for _, end_ns in self._gaps]
        # Each byte is an index of `_NAMES`.
        self._slots = {gap: bytearray((gap[1] - gap[0]) // PROBE_NS + 1) for gap in self._gaps}
        # Attempts are never further apart than this, unless the drill itself was paused.
        self._reach = (interval_ns + PAUSE_NS) // PROBE_NS

    def add(self, attempt: Attempt) -> None:
        # A write that succeeded was kept waiting, unless it is simply one of the first to work.
        if not attempt.symptom and attempt.end_ns - attempt.start_ns <= PROBE_NS:
            return
        index = bisect_left(self._ends_ns, attempt.start_ns)
        if index < len(self._gaps) and (gap := self._gaps[index])[0] <= attempt.start_ns:
            if attempt.is_stranded and attempt.node != self._leaders[index]:
                return  # an earlier outage has left this connection behind
            slot = (attempt.start_ns - gap[0]) // PROBE_NS
            self._slots[gap][slot] = _NAMES.index(attempt.symptom or Symptom.TIMED_OUT)

    def durations_ns(self, outage: Outage) -> dict[str, int]:
        """Return the parts of an outage's downtime, which add up to it."""
        total_ns: Counter[str] = Counter()
        for start_ns, end_ns in outage.gaps:
            slots = self._filled(self._slots[start_ns, end_ns])
            for index, name in enumerate(_NAMES):
                total_ns[name] += slots.count(index) * PROBE_NS
            total_ns[_NAMES[slots[-1]]] -= len(slots) * PROBE_NS - (end_ns - start_ns)
        return +total_ns

    def _filled(self, slots: bytearray) -> bytearray:
        """Give a slot without an attempt the symptom before it, or else the one after it.

        With a reach of 2 slots, ``A.....B`` becomes ``AAA.BBB``, and ``A...B`` becomes ``AAABB``.
        """
        filled = slots.copy()
        for empty in re.finditer(b"\0+", slots):
            first, end = empty.span()
            if end < len(slots):
                for slot in range(max(first, end - self._reach), end):
                    filled[slot] = slots[end]
            if first > 0:
                for slot in range(first, min(first + self._reach, end)):
                    filled[slot] = slots[first - 1]
        return filled
