"""Random histories of a store that reports positions, and a brute-force checker for them."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field
from functools import cache
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from orchestration.histories.operation import Kind, Operation, Outcome

if TYPE_CHECKING:
    from random import Random

    from orchestration.histories.operation import Key, Position

KEYS = ("a", "b")


@dataclass
class Store:
    """Applies operations serially, and gives each a position."""

    position: int = 0
    state: dict[Key, tuple[Any, Any]] = field(default_factory=dict)

    def write(self, changes: dict[str, int | None]) -> Position:
        self.position += 1
        for key, value in changes.items():
            self.state[key] = (value, (self.position,))
        return (self.position,)


def random_versioned(random: Random, most: int) -> list[Operation]:
    """A history with unknown outcomes, deletes, batches and forgotten deletes.

    About half are correct. The others have one mutation, which may make them invalid.
    """
    moments = sorted(random.sample(range(10, 10 + 6 * most), random.randint(2, most)))
    store, history = Store(), []
    for process, moment in enumerate(moments):
        times: dict[str, Any] = {
            "process": process,
            "start_ns": moment - random.randint(0, 9),
            "end_ns": moment + random.randint(0, 9),
        }
        if random.random() < 0.5:
            key = random.choice(KEYS)
            value, position = store.state.get(key, (None, None))
            if value is None and random.random() < 0.5:
                position = None
            read = {"kind": Kind.READ, "outcome": Outcome.OK, "value": value}
            history.append(Operation(key=key, position=position, **read, **times))
            continue
        keys = KEYS if random.random() < 0.25 else [random.choice(KEYS)]
        changes = {key: random.choice([None, 1, 2, 3]) for key in keys}
        # Batches without a response have tests of their own.
        is_known = random.random() < 0.7 or len(keys) > 1
        happens = is_known or random.random() < 0.6
        position = store.write(changes) if happens else None
        for key, value in changes.items():
            history.append(
                Operation(
                    kind=Kind.DELETE if value is None else Kind.WRITE,
                    outcome=Outcome.OK if is_known else Outcome.UNKNOWN,
                    key=key,
                    value=value,
                    position=position if is_known else None,
                    **times,
                )
            )
    return history if random.random() < 0.4 else _mutated(random, history)


def _mutated(random: Random, history: list[Operation]) -> list[Operation]:
    """With one read that saw another version, or one operation at another time."""
    at = random.randrange(len(history))
    op = history[at]
    if op.kind is Kind.READ:
        versions = [
            (other.value, other.position)
            for other in history
            if other.key == op.key and other.position is not None
        ]
        value, position = random.choice([*versions, (None, None)])
        return [*history[:at], replace(op, value=value, position=position), *history[at + 1 :]]
    shift = random.randint(-25, 25)
    start_ns = max(op.start_ns + shift, 0)
    moved = {"start_ns": start_ns, "end_ns": start_ns + (op.end_ns or 0) - op.start_ns}
    return [replace(other, **moved) if other.process == op.process else other for other in history]


def is_serializable(history: list[Operation]) -> bool:
    """Whether some order explains all of it: every one that real time allows is tried."""
    groups: defaultdict[object, list[Operation]] = defaultdict(list)
    for op in history:
        groups[op.process].append(op)
    steps = list(groups.values())
    everything = frozenset(range(len(steps)))

    @cache
    def explains(left: frozenset[int], state: tuple[tuple[Any, ...], ...]) -> bool:
        if all(not steps[number][0].is_ok for number in left):
            return True
        soonest = min(steps[number][0].done_by_ns for number in left)
        return any(
            explains(left - {number}, after)
            for number in left
            if steps[number][0].start_ns <= soonest
            for after in _after(steps[number], state)
        )

    return explains(everything, tuple((None, (), ()) for _ in KEYS))


def _after(
    step: list[Operation], state: tuple[tuple[Any, ...], ...]
) -> list[tuple[tuple[Any, ...], ...]]:
    """The states that an operation, or a batch, may lead to; none if it cannot be next.

    For each key, a state has the value, its position (None if unknown), and the last known
    position.
    """
    new_state = list(state)
    for op in step:
        at = KEYS.index(str(op.key))
        value, position, floor = state[at]
        if op.is_write:
            if op.position is not None and op.position <= floor:
                return []
            new_state[at] = (op.value, op.position, op.position or floor)
            continue
        if op.value != value:
            return []
        if op.position is None:
            continue
        if position is None and op.position > floor:
            new_state[at] = (value, op.position, op.position)
        elif position != op.position:
            return []
    return [tuple(new_state)]
