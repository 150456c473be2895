"""Checks strict serializability across all keys, using the positions that the store reports.

Positions give the order of a key's versions. The operations therefore form a graph, and a history
is strictly serializable if and only if that graph has no cycle (Adya, Weak Consistency, 1999).
Writes of one process with the same start time form a batch, which is atomic.

The graph has an edge

- from the write of each version to the write of the next one, and to the reads that saw it;
- from each read to the write of the version after the one that it saw;
- from A to B if A had ended before B began.

A valid order respects all edges, so none exists if the graph has a cycle. An acyclic graph has an
order that respects all edges, and in it no other version of a key comes between a version and its
reads. The third kind needs only O(n) edges: one from each operation to the first start time after
its end, and one from each start time to the next.
"""

import math
from bisect import bisect_left, bisect_right
from collections import Counter, deque
from collections.abc import Iterable, Sequence
from copy import replace
from itertools import chain
from typing import NamedTuple

from orchestration.histories.operation import (
    START,
    Budget,
    Key,
    Kind,
    Operation,
    Position,
    Verdict,
    Witness,
    acted,
    by_key,
    impossible,
    unwritten,
)
from orchestration.histories.precedence import conflicting, search_order


class OrderFindings(NamedTuple):
    # Unknown if some operation has no position, and none can be found for it; or if several reads
    # may have seen deletes without a position, and not all combinations were tried.
    verdict: Verdict
    reads: int  # how many reads were checked
    # How many reads found no value, may have seen a delete with an unknown outcome, and could not
    # be checked. The verdict is then not valid.
    unjudged: int
    witness: Witness | None  # the operations that contradict each other, if any do


class _ContradictionFound(Exception):  # noqa: N818 - a result, not an error
    def __init__(self, sentence: str, *operations: Operation) -> None:
        super().__init__(sentence)
        part = sorted(dict.fromkeys(operations), key=lambda op: op.start_ns)
        self.witness = Witness(sentence, part)


class _UndecidedError(Exception):
    """Positions are missing, or the history may be valid in a way that was not tried."""


def check_order(operations: Iterable[Operation], steps: int | None = None) -> OrderFindings:
    """Check a history by its positions, ignoring final reads.

    `steps` is the budget of the search for the positions of deletes with an unknown outcome.
    """
    relevant = [op for op in operations if op.is_relevant and not op.is_final]
    considered, doubtful = _without_doubtful(relevant)
    verdict, witness = Verdict.VALID, None
    try:
        _Graph(_find_versions(considered)).check()
        if doubtful:
            _check_doubtful(relevant, {op.key for op in doubtful}, Budget(steps, len(relevant)))
    except _UndecidedError:
        verdict = Verdict.UNKNOWN
    except _ContradictionFound as contradiction:
        verdict, witness = Verdict.VIOLATED, contradiction.witness
    unjudged = 0 if verdict is Verdict.VALID else len(doubtful)
    reads = sum(not op.is_write for op in relevant) - unjudged
    return OrderFindings(verdict, reads, unjudged, witness)


def _check_doubtful(operations: Sequence[Operation], keys: set[Key], budget: Budget) -> None:
    """Check the keys whose reads may have seen an unknown delete."""
    batch_sizes = Counter(_batch_of(op) for op in operations if op.is_write and op.process != START)
    is_decided = True
    for key_operations in by_key(op for op in operations if op.key in keys):
        verdict = search_versions(key_operations, budget)
        if verdict is Verdict.VIOLATED:
            witness = impossible(conflicting(key_operations, allow_stale=False))
            raise _ContradictionFound(witness.sentence, *witness.operations)
        is_decided &= verdict is Verdict.VALID
    if not is_decided:
        raise _UndecidedError
    # An order for each key proves nothing if batches tie the keys together.
    if any(op.key in keys and op.is_write and batch_sizes[_batch_of(op)] > 1 for op in operations):
        try:  # The reads may not need these deletes at all.
            _Graph(_find_versions(operations)).check()
        except _ContradictionFound:
            raise _UndecidedError from None


def search_versions(operations: Sequence[Operation], budget: Budget) -> Verdict:
    """Check one key, whose final reads and reads of no value need not have a position."""
    loose = [op for op in operations if op.is_final and op.position is None]
    try:
        placed = _Placed([op for op in operations if op not in loose])
    except _ContradictionFound:
        return Verdict.VIOLATED
    writes = [replace(op, position=position) for position, op in placed.writes.items()]
    wanted = {None, *(read.value for read in loose)}
    spare = [op for op in placed.unknown if op.value in wanted]
    reads = [op for op in operations if not op.is_write]
    verdict = search_order([*writes, *spare, *reads], budget, allow_stale=False)
    return Verdict.UNKNOWN if verdict is Verdict.VIOLATED and placed.doubtful else verdict


def _without_doubtful(operations: Sequence[Operation]) -> tuple[list[Operation], list[Operation]]:
    """Drop reads that may have seen an unknown delete. Also return these reads."""
    deletes: dict[Key, int] = {}
    for op in operations:
        if op.kind is Kind.DELETE and op.position is None and not op.is_ok:
            deletes[op.key] = min(op.start_ns, deletes.get(op.key, op.start_ns))
    remaining, doubtful = [], []
    for op in operations:
        found_nothing = not op.is_write and op.value is None and op.position is None
        if found_nothing and deletes.get(op.key, math.inf) <= op.done_by_ns:
            doubtful.append(op)
        else:
            remaining.append(op)
    return remaining, doubtful


class _Graph:
    """The graph of an order; the first nodes are operations or batches, the others are starts."""

    def __init__(self, versions: Sequence[_KeyVersions]) -> None:
        self._versions = versions
        self._members: list[list[Operation]] = []
        self._node: dict[int, int] = {}
        # Reads that saw no value, with the version that they seem to have seen: the first one, or a
        # later delete.
        self._movable: dict[int, tuple[_KeyVersions, int]] = {}
        nodes: dict[object, int] = {}
        for key_versions in versions:
            for op in (*filter(None, key_versions.writes), *chain(*key_versions.reads)):
                batch = _batch_of(op) if op.is_write else id(op)
                node = self._node[id(op)] = nodes.setdefault(batch, len(nodes))
                if node == len(self._members):
                    self._members.append([])
                self._members[node].append(op)
            absent = (read for read in key_versions.reads[0] if read.position is None)
            self._movable.update((self._node[id(read)], (key_versions, 0)) for read in absent)

    def check(self) -> None:
        """Look for cycles; one may vanish if a read without a value saw a later delete instead."""
        had_choice = False
        while cycle := self._cycle():
            edges = zip(cycle, [*cycle[1:], cycle[0]], strict=True)
            movable = [(node, to) for node, after in edges if (to := self._later(node, after))]
            if not movable and had_choice:
                raise _UndecidedError
            if not movable:
                operations = [self._members[node][0] for node in cycle]
                read = max(operations, key=lambda op: (not op.is_write, op.start_ns))
                sentence = f"{acted(read)}, but no serial order of the operations allows that"
                raise _ContradictionFound(sentence, *operations)
            had_choice |= len(movable) > 1
            self._move(*movable[0])

    def _later(self, read: int, successor: int) -> int | None:
        """The next delete that a read may have seen.

        None unless the read comes before its successor only because it seems to have seen the
        version before that.
        """
        if read not in self._movable:
            return None
        versions, index = self._movable[read]
        following = versions.writes[index + 1 : index + 2]
        if not following or self._node[id(following[0])] != successor:
            return None
        return versions.next_without_value(index + 1, self._members[read][0].done_by_ns)

    def _move(self, read: int, version: int) -> None:
        """Assume that a read saw a later version.

        If no other read on the cycle can have done so, this one must have, so no move is undone.
        """
        versions, index = self._movable[read]
        (operation,) = self._members[read]
        versions.reads[index].remove(operation)
        versions.reads[version].append(operation)
        self._movable[read] = (versions, version)

    def _cycle(self) -> list[int]:
        """The operations on a short cycle; none if the graph has no cycle."""
        after = self._edges()
        operations = [node for node in _find_cycle(after) if node < len(self._members)]
        # The shortest through one of the first 50: a witness need not be the smallest of all.
        cycles = (_shortest_cycle(node, after) for node in operations[:_TRIED])
        return [node for node in min(cycles, key=len, default=[]) if node < len(self._members)]

    def _edges(self) -> list[list[int]]:
        """Return the successors of each node."""
        starts = sorted({members[0].start_ns for members in self._members})
        first = len(self._members)
        after: list[list[int]] = [[] for _ in range(first + len(starts))]
        for start in range(first, len(after) - 1):
            after[start].append(start + 1)
        for node, members in enumerate(self._members):
            after[first + bisect_left(starts, members[0].start_ns)].append(node)
            end_ns = min(op.done_by_ns for op in members)
            if (start := bisect_right(starts, end_ns)) < len(starts):
                after[node].append(first + start)
        for versions in self._versions:
            for index, write in enumerate(versions.writes):
                then = [self._node[id(op)] for op in versions.writes[index + 1 : index + 2]]
                reads = [self._node[id(read)] for read in versions.reads[index]]
                for read in reads:
                    after[read] += then
                if write is not None:
                    after[self._node[id(write)]] += [*reads, *then]
        return after


_TRIED = 50


def _find_cycle(after: Sequence[Sequence[int]]) -> list[int]:
    """The nodes of any cycle; none if the graph has no cycle."""
    before = Counter(chain(*after))
    free = [node for node in range(len(after)) if not before[node]]
    left = set(range(len(after)))
    while free:
        node = free.pop()
        left.discard(node)
        for other in after[node]:
            before[other] -= 1
            if not before[other]:
                free.append(other)
    # Each remaining node has a remaining one before it, so that going back ends in a cycle.
    previous = {other: node for node in left for other in after[node]}
    path: dict[int, int] = {}
    node = min(left, default=-1)
    while left and node not in path:
        path[node] = len(path)
        node = previous[node]
    return [*path][path.get(node, 0) :]


def _shortest_cycle(start: int, after: Sequence[Sequence[int]]) -> list[int]:
    came_from: dict[int, int] = {}
    waiting = deque([start])
    while start not in came_from:
        node = waiting.popleft()
        for other in after[node]:
            if other not in came_from:
                came_from[other] = node
                waiting.append(other)
    path = [came_from[start]]
    while path[-1] != start:
        path.append(came_from[path[-1]])
    return path[::-1]


# --------------------------------------------------------------------------------------------------
# Which version of a key each write made, and each read saw, by the positions.

_START: Position = ()
"""The position of the first version, without a value; it is less than that of any write."""


class _Placed:
    """The operations on one key by their positions."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        self.writes: dict[Position, Operation] = {}
        self.unknown: list[Operation] = []  # unknown writes without a position, or never read
        seen = {(op.value, op.position) for op in operations if not op.is_write}
        for op in operations:
            if not op.is_write:
                continue
            if op.kind in {Kind.CAS, Kind.APPEND} or (op.is_ok and op.position is None):
                raise _UndecidedError
            was_seen = (op.value, op.position) in seen or (op.value, None) in seen
            if op.position is None or not (op.is_ok or was_seen):
                self.unknown.append(op)
                continue
            other = self.writes.get(op.position)
            if other is not None and _batch_of(other) != _batch_of(op):
                sentence = f"{acted(op)}, but another write has the same position"
                raise _ContradictionFound(sentence, op, other)
            self.writes[op.position] = op  # if a batch writes a key twice, the later write counts

        self.reads = self._place_reads(operations)
        # Unknown writes with the same value, of which one was given a position.
        self.doubtful = self._place_unknown()

    def _place_reads(self, operations: Sequence[Operation]) -> list[tuple[Position, Operation]]:
        by_value = {op.value: position for position, op in self.writes.items()}
        sources = Counter(op.value for op in operations if op.is_write)
        reads: list[tuple[Position, Operation]] = []
        for read in operations:
            if read.is_write:
                continue
            position = read.position
            if position is None and read.value is not None:
                if not sources[read.value]:
                    raise _ContradictionFound(unwritten(read), read)
                position = by_value.get(read.value)
                if position is None or sources[read.value] > 1:
                    raise _UndecidedError
            reads.append((_START if position is None else position, read))
        return reads

    def _place_unknown(self) -> list[Operation]:
        """Give unknown writes the positions at which their values were read.

        If several writes have the value, the first that began gets the position that was read
        first: if any choice explains the history of this key, this one does. Returns such writes.
        """
        first: dict[Position, Operation] = {}
        for position, read in self.reads:
            if position is _START:
                continue
            earliest = first.setdefault(position, read)
            if earliest.value != read.value:
                raise _ContradictionFound(_same_position(read, earliest), read, earliest)
            if read.done_by_ns < earliest.done_by_ns:
                first[position] = read
        self.unknown.sort(key=lambda op: op.start_ns)
        doubtful = []
        for position, read in sorted(first.items(), key=lambda item: item[1].done_by_ns):
            if position not in self.writes:
                matching_writes = [
                    op for op in self.unknown if op.value == read.value and op.position is None
                ]
                if not matching_writes:
                    raise _ContradictionFound(unwritten(read), read)
                doubtful += matching_writes if len(matching_writes) > 1 else []
                self.unknown.remove(matching_writes[0])
                self.writes[position] = matching_writes[0]
            write = self.writes[position]
            if write.value != read.value:
                raise _ContradictionFound(_same_position(read, write), write, read)
        return doubtful


def _same_position(first: Operation, second: Operation) -> str:
    return f"{acted(first)}, but {acted(second)} at the same position"


def _batch_of(write: Operation) -> tuple[int | str, int]:
    """Return the identity of a write's batch: its process and its start time."""
    return write.process, write.start_ns


class _KeyVersions:
    """The versions of a key in their order; the first one has no value.

    Attributes:
        writes: The write of each version; None for the first.
        reads: The reads that saw each version. A read without a value and a position counts for the
            first version, unless `_Graph.check` finds that it saw a delete.
    """

    def __init__(self, placed: _Placed) -> None:
        positions = [_START, *sorted(placed.writes)]
        self.writes = [None, *(placed.writes[position] for position in positions[1:])]
        self.reads: list[list[Operation]] = [[] for _ in positions]
        for position, read in placed.reads:
            self.reads[bisect_left(positions, position)].append(read)

    def next_without_value(self, version: int, before_ns: float) -> int | None:
        """Return the first delete at or after this version that had begun by `before_ns`."""
        for index, write in enumerate(self.writes[version:], version):
            if write and write.kind is Kind.DELETE and write.start_ns <= before_ns:
                return index
        return None


def _find_versions(operations: Iterable[Operation]) -> list[_KeyVersions]:
    placed = [_Placed(key_operations) for key_operations in by_key(operations)]
    _complete_batches(placed)
    return [_KeyVersions(key) for key in placed]


def _complete_batches(keys: Sequence[_Placed]) -> None:
    """If a position was found for one write of a batch, give it to all others.

    If there was a choice, it may be wrong for the other keys.
    """
    doubtful = {_batch_of(write) for key in keys for write in key.doubtful}
    batch_positions: dict[tuple[int | str, int], Position] = {}
    for key in keys:
        for position, write in key.writes.items():
            if (
                not write.is_ok
                and batch_positions.setdefault(_batch_of(write), position) != position
            ):
                raise _UndecidedError
    for key in keys:
        for write in key.unknown:
            common = batch_positions.get(_batch_of(write))
            if common is None:
                continue
            if _batch_of(write) in doubtful:
                raise _UndecidedError
            other = key.writes.setdefault(common, write)
            if _batch_of(other) != _batch_of(write):
                raise _ContradictionFound(_same_position(write, other), write, other)
