"""Checks whether each key of a history is linearizable, and finds a small counterexample if not.

Keys are checked separately, because a history is linearizable if each of its keys is (Herlihy and
Wing, 1990). A register initially has no value. Final reads are ignored, because any replica may
have served them.
"""

import math
from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from copy import replace
from itertools import accumulate, pairwise
from operator import itemgetter
from typing import NamedTuple

from orchestration.histories.operation import (
    STEPS_PER_OPERATION,
    Budget,
    Key,
    Kind,
    Operation,
    Outcome,
    Value,
    Verdict,
    Versions,
    Witness,
    best_verdict,
    impossible,
    in_turn,
    outdated,
    unwritten,
)
from orchestration.histories.order import check_order

_SHRINKING_STEPS = 200_000


class RegisterFindings(NamedTuple):
    """The result of `check_register`."""

    verdict: Verdict  # violated if any key is, else unknown if any is
    reads: int  # how many reads were checked
    violated: Sequence[Key]  # keys that are not linearizable
    undecided: Sequence[Key]  # keys for which the budget was too small
    witness: Witness | None  # why the first violated key is violated
    compared: int  # how many compare-and-sets succeeded: each saw a value, as a read does
    steps: int  # the budget


def check_register(operations: Iterable[Operation], steps: int | None = None) -> RegisterFindings:
    """Check each key of a history; `steps` is the budget of the searches for all keys.

    Only keys with a value that was written twice, deleted or compared need a search.
    """
    by_key: defaultdict[Key, list[Operation]] = defaultdict(list)
    reads = compared = 0
    for op in operations:
        outcome = op.outcome
        is_read = op.kind is Kind.READ
        if op.is_final or outcome is Outcome.FAILED or (is_read and outcome is not Outcome.OK):
            continue
        by_key[op.key].append(op)
        reads += is_read
        compared += op.kind is Kind.CAS and outcome is Outcome.OK
    budget = Budget(steps, sum(map(len, by_key.values())))
    steps = budget.steps
    first_witness: Witness | None = None
    keys_by_verdict: dict[Verdict, list[Key]] = {verdict: [] for verdict in Verdict}
    # Keys with few operations first, so that a long search does not use up their budget.
    for key, key_operations in sorted(by_key.items(), key=lambda item: len(item[1])):
        verdict, witness = _check_key(key_operations, budget)
        keys_by_verdict[verdict].append(key)
        first_witness = first_witness or witness
    violated, undecided = keys_by_verdict[Verdict.VIOLATED], keys_by_verdict[Verdict.UNKNOWN]
    verdict = Verdict.UNKNOWN if undecided else Verdict.VALID
    verdict = Verdict.VIOLATED if violated else verdict
    return RegisterFindings(verdict, reads, violated, undecided, first_witness, compared, steps)


def _check_key(operations: Sequence[Operation], budget: Budget) -> tuple[Verdict, Witness | None]:
    """Check one key, and explain a violation."""
    zones = _zones(operations)
    if zones is None:
        operations = _without_unseen(operations)
        zones = _zones(operations)
    if zones is not None:
        pair = _contradiction(zones)
        return (
            (Verdict.VIOLATED, _explain_contradiction(operations, *pair))
            if pair
            else (Verdict.VALID, None)
        )
    versions = Versions(operations)
    witness = find_unwritten(operations, versions) or _find_outdated(operations, versions)
    if witness:
        return Verdict.VIOLATED, witness
    verdict = _search(operations, budget)
    if verdict is not Verdict.VIOLATED:
        return verdict, None
    shrinking_budget = Budget(_SHRINKING_STEPS)
    part = _smallest_part(
        operations, lambda some: find_order(some, shrinking_budget) is Verdict.VIOLATED
    )
    return verdict, impossible(part)


def check_final_read(operations: Sequence[Operation], budget: Budget) -> Verdict:
    """Check whether the final read of a key can follow all of its acknowledged writes.

    It need not follow the other reads, which may have seen an unknown write that was then lost. So
    it is tried from each moment at which the last acknowledged write can have taken effect.
    """
    operations = _without_unseen(operations)
    writes = [op for op in operations if op.is_write and op.is_ok]
    from_ns = max(op.start_ns for op in writes)
    until_ns = max(op.done_by_ns for op in writes)
    moments_ns = {op.start_ns for op in operations if from_ns <= op.start_ns <= until_ns}
    # Without unknown writes the last value stays, so that the last moment allows every order.
    if all(op.is_ok for op in operations):
        moments_ns = {max(moments_ns)}
    return best_verdict(
        _verdict([_around(op, moment_ns) for op in operations], budget)
        for moment_ns in sorted(moments_ns, reverse=True)
    )


def _around(op: Operation, moment_ns: int) -> Operation:
    """Insert a nanosecond after a moment: acknowledged writes end before it, final reads begin."""
    start_ns = op.start_ns + 1 if op.start_ns > moment_ns else op.start_ns
    if op.is_final:
        start_ns = moment_ns + 1
    if op.end_ns is None or op.end_ns < moment_ns:
        return replace(op, start_ns=start_ns)
    end_ns = moment_ns if op.is_write and op.is_ok else op.end_ns + 1
    return replace(op, start_ns=start_ns, end_ns=end_ns, is_final=False)


def _verdict(operations: Sequence[Operation], budget: Budget) -> Verdict:
    zones = _zones(operations)
    if zones is None:
        return _search(operations, budget)
    return Verdict.VIOLATED if _contradiction(zones) else Verdict.VALID


def _search(operations: Sequence[Operation], budget: Budget) -> Verdict:
    # If the positions explain the history, it is linearizable. If not, they may be wrong.
    if check_order(operations, STEPS_PER_OPERATION * len(operations)).verdict is Verdict.VALID:
        return Verdict.VALID
    return find_order(operations, budget)


def _without_unseen(operations: Sequence[Operation]) -> list[Operation]:
    """Drop unknown writes whose value no client saw, because they may not have happened."""
    observed_values = {value for op in operations for value in op.observed}
    if any(op.kind is Kind.APPEND for op in operations):
        # A value may consist of several appended texts.
        texts = [str(value) for value in observed_values]
        return [op for op in operations if op.is_ok or _is_in(op.value, texts)]
    return [op for op in operations if op.is_ok or op.value in observed_values]


def _is_in(value: Value, texts: Iterable[str]) -> bool:
    return value is None or any(str(value) in text for text in texts)


def find_unwritten(operations: Iterable[Operation], versions: Versions) -> Witness | None:
    """Find an operation that saw a value before any client began to write it."""
    for op in operations:
        if op.is_ok and op.observed and versions.seen_by(op) is None:
            return Witness(unwritten(op), [op])
    return None


def _find_outdated(operations: Sequence[Operation], versions: Versions) -> Witness | None:
    """Find a read of a value that a later write had certainly replaced.

    Most violations in practice are of this kind, and finding them requires no search.
    """
    for read, newest in in_turn(operations):
        version = versions.seen_by(read) if read.is_ok and not read.is_write else None
        # Compare times only, because positions may be wrong.
        missed = newest.above(version._replace(position=None)) if version else None
        if missed is not None:
            sources = [op for op in operations if op.is_write and op.value == read.value]
            before = [op for op in sources if op.start_ns < missed.start_ns]
            return Witness(outdated(read, missed), [*before[-1:], missed, read])
    return None


# --------------------------------------------------------------------------------------------------
# Checks histories in which each value is written once, in O(n log n) time.
#
# Gibbons and Korach, Testing Shared Memories (1997). A write and the reads of its value are a zone.
# Let f be the first end and s the last start within a zone: A has to precede B if f(A) < s(B).
#
# Two zones contradict each other if each has to precede the other: the register would go from one
# value to the other and back, but nothing writes the first value again. If no two zones contradict
# each other, all zones can be ordered, because there is then no longer cycle either. Proof: on a
# cycle, let A have the largest f, and let B and C follow it. Then f(C) <= f(A) < s(B), so C must
# precede B. B must also precede C, so these two contradict each other.


class _Zone(NamedTuple):
    """The operations on one value that certainly happened."""

    end_ns: float  # f, the first end; minus infinity for no value, with which a register begins
    start_ns: int  # s, the last start
    value: Value


def _zones(operations: Iterable[Operation]) -> list[_Zone] | None:
    """The zones; None if a value is written twice, read before its write, deleted or compared."""
    begun: dict[Value, int] = {None: -1}
    ends: dict[Value, int] = {}
    starts: dict[Value, int] = {}
    for op in operations:
        value, start_ns, kind = op.value, op.start_ns, op.kind
        if kind is Kind.WRITE:
            if value in begun:
                return None
            begun[value] = start_ns
            if op.outcome is not Outcome.OK:
                continue
        elif kind is not Kind.READ:
            return None
        end_ns = op.end_ns or 0
        if value not in ends or end_ns < ends[value]:
            ends[value] = end_ns
        if value not in starts or start_ns > starts[value]:
            starts[value] = start_ns
    if any(begun.get(value, math.inf) > end_ns for value, end_ns in ends.items()):
        return None
    return [
        _Zone(-math.inf if value is None else end_ns, max(starts[value], begun[value]), value)
        for value, end_ns in ends.items()
    ]


def _contradiction(zones: Iterable[_Zone]) -> tuple[_Zone, _Zone] | None:
    """Two zones that contradict each other, if there are any."""
    # If f < s, the register has the value from f to s. These times must not overlap, and no other
    # zone may lie within one of them.
    lasting = sorted((zone for zone in zones if zone.end_ns < zone.start_ns), key=itemgetter(0))
    for zone, following in pairwise(lasting):
        if following.end_ns < zone.start_ns:
            return zone, following
    ends = [zone.end_ns for zone in lasting]
    for short in zones:
        if short.end_ns >= short.start_ns:
            index = bisect_left(ends, short.start_ns) - 1
            if index >= 0 and short.end_ns < lasting[index].start_ns:
                return lasting[index], short
    return None


def _explain_contradiction(
    operations: Sequence[Operation], zone_a: _Zone, zone_b: _Zone
) -> Witness:
    """Explain why one value cannot have been there both before and after the other.

    A single operation on the other value often shows it. Otherwise two per value are required. The
    last of these four is a read, because a write would have begun after reads of its own value.
    """
    by_zone = {
        zone: [op for op in operations if op.value == zone.value] for zone in (zone_a, zone_b)
    }
    first = {zone: min(ops, key=lambda op: op.done_by_ns) for zone, ops in by_zone.items()}
    last = {zone: max(ops, key=lambda op: op.start_ns) for zone, ops in by_zone.items()}
    for old, new in ((zone_a, zone_b), (zone_b, zone_a)):
        for between in by_zone[new]:
            if old.end_ns < between.start_ns and between.done_by_ns < old.start_ns:
                before = [] if old.value is None else [first[old]]
                return Witness(outdated(last[old], between), [*before, between, last[old]])
    new, old = sorted((zone_a, zone_b), key=lambda zone: zone.start_ns)
    part = [*first.values(), *last.values()]
    return Witness(outdated(last[old], last[new]), sorted(part, key=lambda op: op.start_ns))


def _smallest_part(
    operations: Iterable[Operation], is_violated: Callable[[Sequence[Operation]], bool]
) -> list[Operation]:
    """Reduce the operations of one key to a few that already contradict each other.

    An operation can be dropped if no remaining operation can have seen its value. Any valid order
    of all operations is then also valid for the remaining ones, so a violation among the remaining
    ones is a violation of the whole history.
    """
    ordered = sorted(operations, key=lambda op: op.start_ns)
    sources = _Sources(ordered)
    kept_indices = set(range(len(ordered)))
    size = len(ordered)
    while size > 1:
        size = (size + 1) // 2
        indices = sorted(kept_indices, reverse=True)
        for offset in range(0, len(indices), size):
            fewer = sources.added_to(kept_indices.difference(indices[offset : offset + size]))
            if len(fewer) < len(kept_indices) and is_violated([ordered[i] for i in sorted(fewer)]):
                kept_indices = fewer
    return [ordered[index] for index in sorted(kept_indices)]


class _Sources:
    """Finds the writes whose values an operation may have seen."""

    def __init__(self, ordered: Sequence[Operation]) -> None:
        self._ordered = ordered
        self._has_appends = any(op.kind is Kind.APPEND for op in ordered)
        self._versions = Versions(ordered)
        self._index = {id(op): index for index, op in enumerate(ordered)}
        certain = sorted((o.done_by_ns, o.start_ns) for o in ordered if o.is_write and o.is_ok)
        self._ends = [end for end, _ in certain]
        self._newest = list(accumulate((start for _, start in certain), max))

    def added_to(self, kept: Iterable[int]) -> set[int]:
        """Add the writes whose values these operations may have seen, and so on for the writes."""
        pending = list(kept)
        closure = set[int]()
        while pending:
            index = pending.pop()
            if index not in closure:
                closure.add(index)
                for value in self._ordered[index].observed:
                    pending += self._writes_seen(self._ordered[index], value)
        return closure

    def _writes_seen(self, reader: Operation, value: Value) -> list[int]:
        """The writes of a value that an operation may have seen; at least the last one before."""
        if self._has_appends:  # all that began before may have added to the value
            return [
                index
                for index, write in enumerate(self._ordered)
                if write.is_write and write.start_ns <= reader.done_by_ns
            ]
        ended = bisect_left(self._ends, reader.start_ns)
        # A write that had ended before this time was overwritten when the read began.
        newest = self._newest[ended - 1] if ended else 0
        writes = self._versions.writes_of(value)
        at = bisect_right(writes.starts, reader.done_by_ns)
        indexes: list[int] = []
        while at and (writes.done[at - 1] >= newest or not indexes):
            at -= 1
            if writes.operations[at] is not reader:
                indexes.append(self._index[id(writes.operations[at])])
        return indexes


# --------------------------------------------------------------------------------------------------
# Searches for an order of the operations on one register that explains what they saw.
#
# This is the search of Wing and Gong (1993), with Lowe's memoization of visited states (2017). It
# extends an order by one operation at a time. An operation can come next if no remaining operation
# ended before it began. If no such operation matches the register's value, the search backtracks.
# These rules prune it:
#
# - a read that fits is added at once, since it changes nothing;
# - of unknown writes with the same effect the earliest comes first, so that only a count is kept;
# - a value that was written once stays until all operations that saw it are in the order;
# - an unknown write is added only if its value is needed next: otherwise it may not have happened;
# - where texts are appended, the value has to be the beginning of what the next reads saw.
#
# The time still grows exponentially with the number of concurrent writes, so the search has a
# budget.

# How many of the next reads are compared with an appended text.
_AHEAD = 8


class _State(NamedTuple):
    """The operations in the order so far, and the register's value after them."""

    low: int  # all certain operations before this index are in the order
    above: int  # a bitmask of the later operations that are in the order
    value: Value
    used: tuple[int, ...]  # for each slot, how many unknown writes are in the order


class _Unknown(NamedTuple):
    """Unknown writes with the same effect."""

    write: Operation  # one of them
    starts: list[int]  # when each began, the earliest first
    # The index of their count in `_State.used`. None for the only write of a value that was only
    # read: it is needed once, since the value stays until all its reads are in the order.
    slot: int | None


def find_order(operations: Iterable[Operation], budget: Budget) -> Verdict:
    """Check whether this history of one key is linearizable, starting without a value.

    The verdict is unknown if the budget was too small.
    """
    search = _Search([op for op in operations if op.may_have_happened])
    visited: dict[tuple[int, int, Value], list[tuple[int, ...]]] = {}
    states = [_State(0, 0, None, (0,) * search.slots)]
    while states:
        state, candidates = search.add_reads(states.pop())
        if not candidates:
            return Verdict.VALID
        tried = visited.setdefault(state[:3], [])
        # A state that has used fewer unknown writes allows all that this one does.
        if any(all(map(int.__le__, used, state.used, strict=True)) for used in tried):
            continue
        tried.append(state.used)
        if not budget.spend(len(candidates) + len(tried)):
            return Verdict.UNKNOWN
        states += search.next_states(state, candidates)
    return Verdict.VIOLATED


class _Search:
    """The operations of one key, and the steps from one state to the next.

    Those that succeeded are `certain`.
    """

    def __init__(self, operations: Sequence[Operation]) -> None:
        self.certain = sorted((op for op in operations if op.is_ok), key=lambda op: op.start_ns)
        self.starts = [op.start_ns for op in self.certain]
        self.ends = [op.done_by_ns for op in self.certain]
        # Where texts are appended, an unknown write may be needed if a client saw a value that
        # begins with the text that it leaves.
        has_appends = any(op.kind is Kind.APPEND for op in operations)
        self.texts = (
            {str(value) for op in operations for value in op.observed} if has_appends else None
        )
        # The last operation that saw each value, for values that were written once.
        times = Counter([None, *(op.value for op in operations if op.is_write)])
        self.last_sight = {
            value: index
            for index, op in enumerate(self.certain)
            for value in op.observed
            if times[value] == 1 and not has_appends
        }
        self.unknown: dict[Value, list[_Unknown]] = {}
        self.slots = 0
        unknown = [op for op in operations if op.is_write and not op.is_ok]
        # The earliest time at which an unknown write may have replaced a text.
        self.replaced_ns = min(
            (op.start_ns for op in unknown if op.kind is not Kind.APPEND), default=math.inf
        )
        self._sort_unknown(unknown, times)

    def _sort_unknown(self, writes: Sequence[Operation], times: Mapping[Value, int]) -> None:
        alike: dict[tuple[tuple[Value, ...], Value, bool], list[Operation]] = {}
        for op in writes:
            alike.setdefault((op.observed, op.value, op.kind is Kind.APPEND), []).append(op)
        self.compared = {value for expects, *_ in alike for value in expects}
        replaced = {op.expected for op in self.certain if op.kind is Kind.CAS}
        for (_, value, _), equal_writes in alike.items():
            slot = None
            if self.texts or times[value] > 1 or value in self.compared or value in replaced:
                slot = self.slots
                self.slots += 1
            group = _Unknown(equal_writes[0], sorted(op.start_ns for op in equal_writes), slot)
            self.unknown.setdefault(value, []).append(group)

    def candidates_at(self, low: int, above: int) -> list[int]:
        """The certain operations that may come next: no remaining one ended before they began."""
        candidates: list[int] = []
        first_end = math.inf
        left = ~above
        while True:
            bit = left & -left
            index = low + bit.bit_length() - 1
            if index >= len(self.starts) or self.starts[index] > first_end:
                return candidates
            candidates.append(index)
            first_end = min(first_end, self.ends[index])
            left ^= bit

    def add_reads(self, state: _State) -> tuple[_State, list[int]]:
        """Add all matching reads. Also return the certain operations that may come next."""
        while True:
            candidates = self.candidates_at(state.low, state.above)
            fitting = [
                index
                for index in candidates
                if self.certain[index].kind is Kind.READ
                and self.certain[index].value == state.value
            ]
            if not fitting:
                return state, candidates
            for index in fitting:
                state = _added(state, index, state.value)

    def next_states(self, state: _State, candidates: Sequence[int]) -> Iterator[_State]:
        """The states that may follow; the most likely is last, since the search tries it first."""
        last = self.last_sight.get(state.value, -1)
        if last >= state.low and not state.above >> (last - state.low) & 1:
            # The value stays until this operation, which may itself change it (compare-and-set).
            candidates = [last] if last in candidates else []
        else:
            yield from self._with_unknown(state, candidates)
        # What ended first probably happened first.
        for index in sorted(candidates, key=self.ends.__getitem__, reverse=True):
            op = self.certain[index]
            if op.is_write and all(value == state.value for value in op.observed):
                following = _added(state, index, op.leaves(state.value))
                if self.texts is None or self._may_grow(following):
                    yield following

    def _may_grow(self, state: _State) -> bool:
        """Whether the next reads saw values that begin with this one, unless it may be replaced."""
        reads: list[Operation] = []
        until_ns: float = self.replaced_ns
        for index in range(state.low, len(self.certain)):
            if state.above >> (index - state.low) & 1:
                continue
            op = self.certain[index]
            if len(reads) == _AHEAD or op.kind not in {Kind.READ, Kind.APPEND}:
                until_ns = min(until_ns, op.start_ns)
                break
            if op.kind is Kind.READ:
                reads.append(op)
        return all(
            _is_prefix(state.value, [] if op.value is None else [str(op.value)])
            for op in reads
            if op.done_by_ns < until_ns
        )

    def _with_unknown(self, state: _State, candidates: Sequence[int]) -> Iterator[_State]:
        """The states after an unknown write whose value is needed next."""
        first_end = min(self.ends[index] for index in candidates)
        wanted = {value for index in candidates for value in self.certain[index].observed}
        for value in self.unknown if self.texts else wanted | self.compared:
            for equal_writes in self.unknown.get(value, ()):
                used = 0 if equal_writes.slot is None else state.used[equal_writes.slot]
                is_ready = (
                    used < len(equal_writes.starts) and equal_writes.starts[used] <= first_end
                )
                if not is_ready or any(
                    observed != state.value for observed in equal_writes.write.observed
                ):
                    continue
                left = equal_writes.write.leaves(state.value)
                if not self.texts or _is_prefix(left, self.texts):
                    yield state._replace(value=left, used=_counted(state.used, equal_writes.slot))


def _is_prefix(value: Value, texts: Iterable[str]) -> bool:
    return value is None or any(text.startswith(str(value)) for text in texts)


def _counted(used: tuple[int, ...], slot: int | None) -> tuple[int, ...]:
    """The counts after one more unknown write of a slot."""
    return used if slot is None else (*used[:slot], used[slot] + 1, *used[slot + 1 :])


def _added(state: _State, index: int, value: Value) -> _State:
    """The state after one more certain operation, which leaves this value."""
    above = state.above | 1 << (index - state.low)
    prefix_length = (~above & (above + 1)).bit_length() - 1
    return _State(state.low + prefix_length, above >> prefix_length, value, state.used)
