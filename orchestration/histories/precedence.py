"""Searches for an order of one key's operations that respects times, sessions and positions.

The search in `register.py` knows only times. Here a graph says which operation precedes which, so
that reads can be stale and positions count. The search adds one write at a time to the order, and
after it every read of its value whose predecessors are in the order.

A write that leaves no read of its value behind can be moved to the front of any valid continuation,
so no alternative to it is tried. If each value is written once, no other write can come next, and
the search never backtracks. Only real choices use up the budget.
"""

import math
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from copy import replace
from itertools import pairwise
from random import Random
from typing import Any

from orchestration.histories.operation import (
    START,
    Budget,
    Kind,
    Operation,
    Position,
    Value,
    Verdict,
    Versions,
)

_SHRINKING_STEPS = 200_000


def search_order(operations: Sequence[Operation], budget: Budget, *, allow_stale: bool) -> Verdict:
    """Check whether some order lets each read return the value of the last write before it.

    An operation follows those with a lower position, and those that ended before it began. With
    `allow_stale`, a read follows only the earlier operations of its own process. A final read
    follows only the acknowledged writes. A successful compare-and-set is a read and then a write.
    Without `allow_stale`, an unknown write that has a position is assumed to have happened.
    """
    order = _Order(_Graph(operations, allow_stale=allow_stale))
    visited = set[int]()
    untried: list[tuple[int, int]] = []  # a length of the order, and a write that can come next
    while True:
        choices = order.advance()
        if order.is_complete:
            return Verdict.VALID
        if order.fingerprint not in visited:
            visited.add(order.fingerprint)
            untried += [(len(order.nodes), write) for write in reversed(choices)]
        if not untried:
            return Verdict.VIOLATED
        if not budget.spend(1 + len(choices)):
            return Verdict.UNKNOWN
        length, write = untried.pop()
        order.truncate(length)
        order.add_write(write)


def conflicting(operations: Sequence[Operation], *, allow_stale: bool) -> list[Operation]:
    """Given operations that have no valid order, return a few that have none."""
    versions = Versions(operations)
    budget = Budget(_SHRINKING_STEPS + 10 * len(operations))
    kept = set(range(len(operations)))
    size = len(kept)
    while size > 1:
        size = (size + 1) // 2
        indexes = sorted(kept, key=lambda index: -operations[index].start_ns)
        for offset in range(0, len(indexes), size):
            if not budget.spend(len(kept)):
                break
            fewer = kept.difference(indexes[offset : offset + size])
            # Dropping the write of a value that is still read would create a new violation.
            while missing := _sources(operations, versions, fewer, among=kept - fewer):
                fewer |= missing
            part = [operations[index] for index in sorted(fewer)]
            if search_order(part, budget, allow_stale=allow_stale) is Verdict.VIOLATED:
                kept = fewer
    return [operations[index] for index in sorted(kept)]


def _sources(
    operations: Sequence[Operation], versions: Versions, readers: set[int], among: set[int]
) -> set[int]:
    values = {value for index in readers for value in operations[index].observed}
    writes = {write for value in values for write in versions.writes_of(value).operations}
    return {index for index in among if operations[index] in writes}


class _Graph:
    """Which node precedes which. The first nodes are operations, and the others only join edges."""

    def __init__(self, operations: Sequence[Operation], *, allow_stale: bool) -> None:
        self.operations = [op for op in operations if op.is_relevant]
        self.successors: list[list[int]] = [[] for _ in self.operations]
        for node, op in list(enumerate(self.operations)):
            if op.kind is Kind.CAS and op.is_ok:
                read = replace(op, kind=Kind.READ, value=op.expected, expected=None, position=None)
                self.operations.append(read)
                self.successors.append([node])

        self.versions = Versions(self.operations)
        nodes = dict(enumerate(self.operations))
        certain = {node: op for node, op in nodes.items() if op.is_ok}
        ranks = self._ranks(certain)
        placed = {
            node: (op.position, False)
            for node, op in nodes.items()
            if not (op.is_ok or allow_stale) and op.position is not None
        }
        self.required = {*certain, *placed}
        self._connect(ranks | placed, ranks | placed)
        if allow_stale:
            self._connect_sessions(certain)
            starts = self._starts_of_writes(ranks)
        else:
            starts = {node: op.start_ns for node, op in nodes.items() if not op.is_final}
        self._connect({node: op.end_ns for node, op in certain.items()}, starts)
        final = [node for node, op in certain.items() if op.is_final]
        for node, op in certain.items():
            if op.is_write:
                self.successors[node] += final
            if op.process == START:  # not even a stale read precedes the initial value
                self.successors[node] += [other for other in certain if other != node]
        self._connect_equal_unknown_writes()

    def _ranks(self, certain: dict[int, Operation]) -> dict[int, tuple[Position, bool]]:
        """Rank the operations whose position is known. A write comes before its reads."""
        ranks = {}
        for node, op in certain.items():
            version = op if op.is_write else self.versions.seen_by(op)
            if version is not None and version.position is not None:
                ranks[node] = (version.position, not op.is_write)
        return ranks

    def _starts_of_writes(self, ranks: dict[int, tuple[Position, bool]]) -> dict[int, float]:
        """Let each write begin early enough for its position.

        Sessions do not require positions to follow real time. A deposed leader can still
        acknowledge writes, and a write that was read and then lost can be retried later.
        """
        starts: dict[int, float] = {
            node: op.start_ns for node, op in enumerate(self.operations) if op.is_write
        }
        first_end_ns = math.inf
        for node in sorted(ranks, key=ranks.__getitem__, reverse=True):
            first_end_ns = min(first_end_ns, self.operations[node].done_by_ns)
            if node in starts:
                starts[node] = min(starts[node], first_end_ns)
        return starts

    def _connect_sessions(self, certain: dict[int, Operation]) -> None:
        sessions: defaultdict[int | str, dict[int, object]] = defaultdict(dict)
        for node, op in certain.items():
            if not op.is_final:
                sessions[op.process][node] = (op.start_ns, op.end_ns)
        for session in sessions.values():
            if len(session) > 1:
                reads = {node: session[node] for node in session if not certain[node].is_write}
                self._connect(session, reads)

    def _connect(self, earlier: dict[int, Any], later: dict[int, Any]) -> None:
        """Let each earlier node precede each later node of a greater rank, with O(n) edges."""
        ranks = sorted(set(earlier.values()))
        joints = {rank: node for node, rank in enumerate(ranks, len(self.successors))}
        self.successors += [[] for _ in ranks]
        for joint, following in pairwise(joints.values()):
            self.successors[joint].append(following)
        for node, rank in earlier.items():
            self.successors[node].append(joints[rank])
        for node, rank in later.items():
            if lower := bisect_left(ranks, rank):
                self.successors[joints[ranks[lower - 1]]].append(node)

    def _connect_equal_unknown_writes(self) -> None:
        """Of unknown writes with the same effect, it is enough to try the earliest unused one."""
        equal: defaultdict[tuple[bool, Value], list[int]] = defaultdict(list)
        for node, op in enumerate(self.operations):
            if node not in self.required:
                equal[op.kind is Kind.APPEND, op.value].append(node)
        for nodes in equal.values():
            nodes.sort(key=lambda node: self.operations[node].start_ns)
            for node, following in pairwise(nodes):
                self.successors[node].append(following)


class _Order:
    """The beginning of an order of a graph's nodes."""

    def __init__(self, graph: _Graph) -> None:
        self.nodes: list[int] = []
        self.fingerprint = 0  # identifies the set of operations in the order, in constant space
        random = Random(0)  # noqa: S311 - not a secret
        self._tokens = [random.getrandbits(128) for _ in graph.operations]
        self._operations = graph.operations
        self._successors = graph.successors
        self._blockers = Counter(node for nodes in graph.successors for node in nodes)
        self._required = graph.required
        self._required_left = len(graph.required)
        self._reads_left = Counter(op.value for op in graph.operations if not op.is_write)
        self._writes_left = Counter[Value]()
        shows: defaultdict[int, set[Value]] = defaultdict(set)
        for value in self._reads_left:
            for write in graph.versions.writes_of(value).operations:
                shows[id(write)].add(value)
                self._writes_left[value] += 1
        # For each write, the values of the reads that may have seen it.
        self._shows = [tuple(shows.get(id(op), ())) for op in graph.operations]

        # A node is ready if it is not in the order, but all its predecessors are.
        self._ready_joints = set[int]()
        self._ready_writes = set[int]()
        self._ready_reads: defaultdict[Value, set[int]] = defaultdict(set)
        self._queues = [self._ready_joints] * len(graph.successors)
        for node in range(len(graph.operations)):
            self._queues[node] = self._queue_of(node)
            if not self._blockers[node]:
                self._queues[node].add(node)
        self._add_reads([None])

    def _queue_of(self, node: int) -> set[int]:
        op = self._operations[node]
        if not op.is_write:
            return self._ready_reads[op.value]
        # An unknown write that no client saw is never needed.
        return self._ready_writes if node in self._required or self._shows[node] else set()

    @property
    def is_complete(self) -> bool:
        return not self._required_left

    def advance(self) -> list[int]:
        """Add writes until there is a choice. Return the possible ones, the most likely first."""
        while True:
            length = len(self.nodes)
            choices = []
            for write in self._candidates():
                values = self._shows[write]
                if any(
                    self._writes_left[value] > 1 and self._reads_left[value] for value in values
                ):
                    choices.append(write)
                    continue
                self.add_write(write)
                if not any(self._reads_left[value] for value in values):
                    break
                self.truncate(length)
            else:
                return choices

    def _candidates(self) -> list[int]:
        """The writes that can come next. What ended first probably happened first."""
        deadlines = {}
        for node in self._ready_writes:
            write = self._operations[node]
            if node in self._required or any(
                self._ready_reads[value] for value in self._shows[node]
            ):
                deadlines[node] = write.done_by_ns
        return sorted(deadlines, key=deadlines.__getitem__)

    def add_write(self, node: int) -> None:
        """Add a write, and all reads that can follow it."""
        self._ready_writes.remove(node)
        self._add(node)
        self._add_reads(self._shows[node])

    def _add_reads(self, values: Iterable[Value]) -> None:
        queues = [self._ready_joints, *(self._ready_reads[value] for value in values)]
        while any(queues):
            for queue in queues:
                while queue:
                    self._add(queue.pop())

    def _add(self, node: int) -> None:
        self.nodes.append(node)
        self._count(node, -1)
        for successor in self._successors[node]:
            self._blockers[successor] -= 1
            if not self._blockers[successor]:
                self._queues[successor].add(successor)

    def truncate(self, length: int) -> None:
        while len(self.nodes) > length:
            node = self.nodes.pop()
            self._queues[node].add(node)
            self._count(node, 1)
            for successor in self._successors[node]:
                self._blockers[successor] += 1
                self._queues[successor].discard(successor)

    def _count(self, node: int, change: int) -> None:
        """Update the counts of operations that are not in the order."""
        if node >= len(self._operations):
            return
        op = self._operations[node]
        self.fingerprint ^= self._tokens[node]
        if node in self._required:
            self._required_left += change
        if op.is_write:
            for value in self._shows[node]:
                self._writes_left[value] += change
        else:
            self._reads_left[op.value] += change
