"""The definitions in docs/guides/histories.md, applied by trying every order of a small history.

This shares no logic with the checkers, and reads only the stored fields of operations.
"""

from collections import defaultdict
from collections.abc import Sequence
from copy import replace
from functools import cache
from typing import Any

from orchestration.histories.operation import Kind, Operation


def has_order(history: Sequence[Operation], model: str, initial: Any = None) -> bool:
    """Whether some order of all successful operations and any unknown writes fits the model."""
    steps = _steps(history, model)
    required = {number for number, step in enumerate(steps) if step[0].outcome == "ok"}
    before = [
        {number for number in required if _precedes(steps[number][0], step[0], model)}
        for step in steps
    ]
    variants = [_variants(step, history) if model == "serializable" else [step] for step in steps]
    keys = list({op.key for op in history})
    apply = {"linearizable": _register, "serializable": _versioned, "session": _session}[model]

    @cache
    def can_finish(done: frozenset[int], registers: tuple[Any, ...]) -> bool:
        if required <= done:
            return True
        for number in range(len(steps)):
            if number in done or not before[number] <= done:
                continue
            for variant in variants[number]:
                after = list(registers)
                for op in variant:
                    after[keys.index(op.key)] = apply(op, *after[keys.index(op.key)])
                if None not in after and can_finish(done | {number}, tuple(after)):
                    return True
        return False

    return can_finish(frozenset(), tuple((initial,) for _ in keys))


def _steps(history: Sequence[Operation], model: str) -> list[list[Operation]]:
    """The groups of operations that take effect at one instant."""
    steps: defaultdict[object, list[Operation]] = defaultdict(list)
    for number, op in enumerate(history):
        if op.outcome == "failed" or (op.kind == "read" and op.outcome != "ok"):
            continue
        if model == "session" and op.kind == "cas" and op.outcome == "ok":
            read = replace(op, kind=Kind.READ, value=op.expected, expected=None, position=None)
            steps["comparison", number].append(replace(read, node=repr(op)))
        is_batch = model == "serializable" and op.kind != "read"
        steps[(op.process, op.start_ns) if is_batch else number].append(op)
    return list(steps.values())


def _variants(step: list[Operation], history: Sequence[Operation]) -> list[list[Operation]]:
    """A batch without a response has any position that was read, or one that no client knows."""
    if step[0].kind == "read" or step[0].position is not None:
        return [step]
    positions = {None, *(op.position for op in history if op.kind == "read")}
    return [[replace(op, position=position) for op in step] for position in positions]


def _precedes(first: Any, second: Any, model: str) -> bool:
    if second.is_final:
        return bool(first.kind != "read")
    if model == "session" and first.key != second.key:
        return False
    if model == "session" and second.kind == "read":
        is_earlier = (first.start_ns, first.end_ns) < (second.start_ns, second.end_ns)
        return first.process == second.process and is_earlier
    is_its_comparison = first.node is not None and first.node == repr(second)
    return bool(first.end_ns < second.start_ns or is_its_comparison)


# Each of these returns the state of a key after an operation, or None if that cannot come next.


def _register(op: Operation, value: Any) -> Any:
    if op.kind == "append":
        return (f"{value or ''}{op.value}",)
    if (op.kind == "read" and op.value != value) or (op.kind == "cas" and op.expected != value):
        return None
    return (op.value,)


def _versioned(op: Operation, value: Any, position: Any = (), highest: Any = ()) -> Any:
    """The position of an initial value is () until a read reveals it."""
    if op.kind == "read" and op.value != value:
        return None
    if op.kind == "read" and op.position in {None, position}:
        return value, position, highest
    if op.kind == "read" and (position != () or value is None):
        return None
    if op.position is not None and op.position <= highest:
        return None
    return op.value, op.position, op.position or highest


def _session(op: Operation, value: Any, kind: str = "write", highest: Any = ()) -> Any:
    if op.position is not None:
        rank = (op.position, op.kind == "read")
        if rank < highest:
            return None
        highest = rank
    if op.kind != "read":
        return op.value, op.kind, highest
    fits = str(op.value or "").endswith(value) if kind == "append" else op.value == value
    return (value, kind, highest) if fits else None


def _position(read: Operation, writes: Sequence[Operation], initial: Any) -> Any:
    """The reported position, or that of the only write that the read can have seen."""
    sources = [op for op in writes if _session(read, op.value, op.kind)]
    is_unique = len(sources) == 1 and read.value not in {None, initial}
    return read.position or (sources[0].position if is_unique else None)


def keys_with_loss(history: Sequence[Operation], model: str, initial: Any = None) -> set[Any]:
    """The keys of which no final read can follow all acknowledged writes, with their appends."""
    keys = set()
    for key in {op.key for op in history if op.is_final}:
        final = [op for op in history if op.key == key and op.is_final]
        others = [op for op in history if op.key == key and not op.is_final]
        writes = [op for op in others if op.kind != "read" and op.outcome != "failed"]
        acknowledged = [op for op in writes if op.outcome == "ok"]
        newest = max((op.position or () for op in acknowledged), default=())
        recent = [read for read in final if (_position(read, writes, initial) or newest) >= newest]
        replacing = [op for op in writes if op.kind != "append"]
        for write in acknowledged:
            must_remain = all(
                op.outcome == "ok" and _precedes(op, write, model) for op in replacing
            )
            if must_remain:
                recent = [read for read in recent if str(write.value) in str(read.value or "")]
        if acknowledged and not any(has_order([*others, read], model, initial) for read in recent):
            keys.add(key)
    return keys


def is_unwritten(final: Operation, history: Sequence[Operation], initial: Any) -> bool:
    """Whether a final read returned a value that no write can have left."""
    writes = [op for op in history if op.kind != "read" and op.outcome != "failed"]
    is_written = any(_session(final, op.value, op.kind) for op in writes if op.key == final.key)
    return not is_written and final.value not in {None, initial}
