"""Builders and strategies for histories."""

from collections.abc import Sequence
from copy import replace
from random import Random
from typing import Any

from hypothesis import strategies as st

from orchestration.histories.operation import Kind, Operation, Outcome, Value

OUTCOMES = {"ok": 6, "unknown": 2, "failed": 1, "under_acknowledged": 1}


def did(kind: str, value: Value, start: int, end: int | None, **more: Any) -> Operation:
    """Build an operation concisely: ``did("read", 1, 3, 4)``."""
    outcome = Outcome(more.pop("outcome", "ok"))
    process = more.pop("process", 0)
    return Operation(
        process=process,
        kind=Kind(kind),
        outcome=outcome,
        start_ns=start,
        end_ns=end,
        value=value,
        **more,
    )


@st.composite
def operations(draw: st.DrawFn, /, kinds: Sequence[str], **more: Any) -> Operation:
    """An operation on few values within a short time, so that many contradict each other."""
    kind = draw(st.sampled_from(kinds))
    outcome = draw(
        st.sampled_from([name for name, weight in OUTCOMES.items() for _ in range(weight)])
    )
    start = draw(st.integers(0, 12))
    end: int | None = start + draw(st.integers(0, 5))
    if outcome == "unknown" and draw(st.booleans()):
        end = None
    value = draw(st.integers(1, 3))
    if kind == "delete" or (kind == "read" and (outcome != "ok" or draw(st.integers(0, 3)) == 0)):
        return did(kind, None, start, end, outcome=outcome, **more)
    if kind == "append":
        return did(kind, "ab"[value % 2], start, end, outcome=outcome, **more)
    if kind == "cas":
        more["expected"] = draw(st.sampled_from([None, 1, 2, 3]))
    return did(kind, value, start, end, outcome=outcome, **more)


def registers(*kinds: str, most: int = 6) -> st.SearchStrategy[list[Operation]]:
    return st.lists(operations(kinds), max_size=most)


@st.composite
def texts(draw: st.DrawFn, most: int = 6) -> list[Operation]:
    drawn = draw(registers("read", "read", "write", "append", "append", "delete", "cas", most=most))
    seen = st.sampled_from([None, "a", "b", "ab", "ba", "aab", "aba"])
    values = {"read": seen, "write": st.sampled_from("ab"), "cas": st.sampled_from("ab")}
    history = []
    for process, op in enumerate(drawn):
        has_value = op.kind in values and (op.is_write or op.is_ok)
        value = draw(values[op.kind]) if has_value else op.value
        expected = draw(seen) if op.kind is Kind.CAS else None
        changes = {"value": value, "expected": expected, "process": process}
        history.append(replace(op, **changes))
    return history


@st.composite
def written_once(draw: st.DrawFn, most: int = 6) -> list[Operation]:
    """Histories of one register in which no value is written twice."""
    drawn = draw(registers("read", "write", "write", most=most))
    numbers = iter(range(1, most + 1))
    return [
        did("write", next(numbers), op.start_ns, op.end_ns, outcome=op.outcome)
        if op.is_write
        else op
        for op in drawn
    ]


def random_history(
    number: int, *, keys: int, clients: int, values: int, deletes: float = 0.1, seed: int = 1
) -> list[Operation]:
    """Return a history of correct registers in which a tenth of the writes get no response.

    Each operation happens at a moment between its start and its end.
    """
    random = Random(seed)
    free_at = [0] * clients
    planned = []
    for index in range(number):
        client = index % clients
        start = free_at[client] + random.randrange(1, 100)
        moment = start + random.randrange(100)
        free_at[client] = moment + random.randrange(100)
        planned.append((moment, start, free_at[client], client))
    held: dict[int, Value] = {}
    history = []
    for index, (_, start, end, client) in enumerate(sorted(planned)):
        key, chance = random.randrange(keys), random.random()
        more: dict[str, Any] = {"key": key, "process": client}
        if chance < 0.5:
            history.append(did("read", held.get(key), start, end, **more))
        elif chance < 0.5 + deletes:
            held[key] = None
            history.append(did("delete", None, start, end, **more))
        else:
            held[key] = index % values
            is_unknown = chance > 0.95
            more["outcome"] = "unknown" if is_unknown else "ok"
            history.append(did("write", held[key], start, None if is_unknown else end, **more))
    return history


@st.composite
def sessions(draw: st.DrawFn) -> list[Operation]:
    """Histories of one register with three sequential clients and a final read.

    No value is written twice.
    """
    history: list[Operation] = []
    free_at = [0, 0, 0]
    for number in range(draw(st.integers(0, 8))):
        process = draw(st.integers(0, 2))
        start = free_at[process] + draw(st.integers(1, 4))
        free_at[process] = end = start + draw(st.integers(0, 4))
        if draw(st.booleans()):
            seen = draw(st.sampled_from([None, *range(number + 1)]))
            history.append(did("read", seen, start, end, process=process))
        else:
            outcome = draw(st.sampled_from(["ok", "ok", "unknown"]))
            history.append(did("write", number, start, end, process=process, outcome=outcome))
    left = draw(st.sampled_from([None, *range(len(history) + 1)]))
    return [*history, did("read", left, 90, 91, process=9, is_final=True)]


def is_older(value: Value, write: Operation, history: Sequence[Operation]) -> bool:
    """Whether the write of a value had ended before another began; no value is the oldest."""
    return all(
        op.done_by_ns < write.start_ns for op in history if op.is_write and op.value == value
    )
