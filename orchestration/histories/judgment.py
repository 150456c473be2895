"""Checks a history against a consistency model: runs the checkers, and returns one verdict."""

import heapq
import json
from collections.abc import Sequence
from copy import replace
from enum import StrEnum
from functools import partial
from itertools import pairwise
from typing import NamedTuple

from orchestration import shell
from orchestration.histories.operation import (
    LONGEST_TEXT,
    START,
    Budget,
    Key,
    Kind,
    Operation,
    Outcome,
    Value,
    Verdict,
    Witness,
    shown,
)
from orchestration.histories.order import OrderFindings, check_order, search_versions
from orchestration.histories.precedence import search_order
from orchestration.histories.register import RegisterFindings, check_final_read, check_register
from orchestration.histories.sessions import (
    Endings,
    SessionFindings,
    check_sessions,
    find_endings,
    search_losses,
)
from orchestration.text import count

_MS = 1_000_000
_FIRST = (-1,)  # the position of an initial value, unless the store reports one


class Model(StrEnum):
    """The consistency model that a store guarantees."""

    LINEARIZABLE = "linearizable"
    SERIALIZABLE = "serializable"
    SESSION = "session"


class Judgment(NamedTuple):
    verdict: Verdict
    reason: str  # without a final period
    witness: Sequence[Operation]  # the few operations that show a violation, or all lost writes
    findings: RegisterFindings | SessionFindings | OrderFindings  # about the reads
    endings: Endings  # about the writes

    @property
    def contradiction(self) -> Witness | None:
        """Why the reads violate the model, if they do. Lost writes are not considered."""
        return self.findings.witness or self.endings.unwritten


def judge(
    operations: Sequence[Operation],
    model: Model = Model.LINEARIZABLE,
    steps: int | None = None,
    initial: Value = None,
) -> Judgment:
    """Check a history's reads against the model, and its acknowledged writes against final reads.

    A lost write is a violation under each model.

    Args:
        operations: In any order.
        model: The consistency model that the store guarantees.
        steps: The budget of the search in the reads, and of that for lost writes.
        initial: The value with which each register begins, if any.
    """
    # Appending an empty string changes nothing.
    operations = [op for op in operations if op.value != "" or op.kind is not Kind.APPEND]
    if initial is None or not operations:
        return _judge(operations, model, steps)
    writes = _initial_writes(operations, initial)
    judgment = _judge([*writes, *operations], model, steps)
    # The position that seems to be that of the initial value may belong to an unknown write of it.
    keys = {op.key for op in operations if op.value == initial and op.is_relevant and not op.is_ok}
    unplaced = [replace(op, position=_FIRST) if op.key in keys else op for op in writes]
    if judgment.verdict is Verdict.VIOLATED and unplaced != writes:
        return _judge([*unplaced, *operations], model, steps)
    return judgment


def _judge(operations: Sequence[Operation], model: Model, steps: int | None) -> Judgment:
    findings: RegisterFindings | SessionFindings | OrderFindings
    budget = Budget(steps, len(operations))
    match model:
        case Model.LINEARIZABLE:
            findings = check_register(operations, steps)
            check_key = partial(check_final_read, budget=budget)
        case Model.SERIALIZABLE:
            findings = check_order(operations, steps)
            check_key = partial(search_versions, budget=budget)
        case Model.SESSION:  # pragma: no branch - there is no other
            findings = check_sessions(operations, steps)
            check_key = partial(search_order, budget=budget, allow_stale=True)
    endings = find_endings(operations)
    witness = findings.witness or endings.unwritten
    are_losses_decided = True
    if findings.verdict is Verdict.VALID and witness is None:
        endings, are_losses_decided = search_losses(operations, endings, check_key)
    evidence: Sequence[Operation] = ()
    if witness is not None:
        verdict, reason, evidence = Verdict.VIOLATED, witness.sentence, witness.operations
    elif endings.lost:
        verdict = Verdict.VIOLATED
        reason = lost(endings)
        evidence = sorted(endings.lost, key=lambda op: op.start_ns)
    elif not are_losses_decided:
        verdict, reason = (
            Verdict.UNKNOWN,
            "the search for lost writes reached its step limit, or lacks positions",
        )
    elif not operations:
        verdict, reason = Verdict.UNKNOWN, "the history contains no operations"
    else:
        verdict, reason = _without_violation(findings, endings)
    return Judgment(verdict, reason, evidence, findings, endings)


def _initial_writes(operations: Sequence[Operation], initial: Value) -> list[Operation]:
    """A write of the initial value to each key, before all other operations."""
    first_ns = min(op.start_ns for op in operations)
    # A store may report a position for the initial value, which is then the lowest of its key.
    placed = [op for op in operations if op.position is not None]
    placed.sort(key=lambda op: (op.position, not op.is_write), reverse=True)
    lowest = {op.key: op for op in placed}
    positions = {
        key: op.position for key, op in lowest.items() if not op.is_write and op.value == initial
    }
    return [
        Operation(
            process=START,
            kind=Kind.WRITE,
            outcome=Outcome.OK,
            start_ns=first_ns - 2 * _MS,
            end_ns=first_ns - _MS,
            key=key,
            value=initial,
            position=positions.get(key, _FIRST),
        )
        for key in dict.fromkeys(op.key for op in operations)
    ]


def lost(endings: Endings) -> str:
    """Return "1 of 30 acknowledged writes was lost"."""
    verb = "was" if 1 in {len(endings.lost), endings.judged} else "were"
    return f"{len(endings.lost):,} of {count(endings.judged, 'acknowledged write')} {verb} lost"


def _why_undecided(findings: RegisterFindings | SessionFindings | OrderFindings) -> str:
    if isinstance(findings, RegisterFindings):
        keys = count(len(findings.undecided), "key")
        return f"the search reached its step limit with {keys} still undecided"
    if isinstance(findings, SessionFindings):
        return "the search for an order of the writes reached its step limit"
    return (
        "serializability cannot be checked, because some operations have no position in the "
        "order of writes"
    )


def _without_violation(
    findings: RegisterFindings | SessionFindings | OrderFindings, endings: Endings
) -> tuple[Verdict, str]:
    compared = findings.compared if isinstance(findings, RegisterFindings) else 0
    if findings.verdict is Verdict.UNKNOWN:
        return Verdict.UNKNOWN, _why_undecided(findings)
    if not findings.reads and not compared:
        # There are only final reads, which show that no write was lost.
        if endings.judged:
            return Verdict.VALID, lost(endings)
        return Verdict.UNKNOWN, (
            "the history contains no successful read, and writes alone cannot be checked. "
            "Record reads as well"
        )
    number, noun = (findings.reads, "read") if findings.reads else (compared, "compare-and-set")
    checked = f"{count(number, noun)} checked"
    if isinstance(findings, RegisterFindings):
        reason = f"every key is linearizable ({checked})"
    elif isinstance(findings, OrderFindings):
        reason = f"the history is strictly serializable ({checked})"
    else:
        reason = f"read-your-writes and monotonic reads hold for every client ({checked})"
        if findings.stale:
            stale = count(findings.stale, "stale read")
            reason += f". The history contains {stale}, which the session model allows"
    return Verdict.VALID, reason


MOST_OPERATIONS = 40
MOST_WITNESSES = 20  # the last operations of a witness
MOST_PROCESSES = 16  # unless the witness has more


def window(operations: Sequence[Operation], witness: Sequence[Operation]) -> list[Operation]:
    """Choose which operations to show with a violation, or the first ones if there is none.

    These are the witness, the writes of the values that it read, and other operations at that time,
    preferably on the same keys.
    """
    witness = sorted(witness, key=lambda op: op.start_ns)[-MOST_WITNESSES:]
    chosen = set(witness)
    keys = {op.key for op in witness}
    read = {(op.key, value) for op in witness for value in op.observed}
    moments_ns = {moment for op in witness for moment in (op.start_ns, _end_ns(op))} or {0}

    def distance(op: Operation) -> tuple[bool, bool, bool, int]:
        gaps = (max(op.start_ns - moment, moment - _end_ns(op), 0) for moment in moments_ns)
        has_written = op.is_write and (op.key, op.value) in read
        return op not in chosen, not has_written, op.key not in keys, min(gaps)

    # Without the final reads of other keys, which are all at about the same time.
    near = (op for op in operations if not (keys and op.is_final and op.key not in keys))
    selected: list[Operation] = []
    processes = {op.process for op in witness}
    for op in heapq.nsmallest(MOST_OPERATIONS, near, key=distance):
        if op.process in processes or len(processes) < MOST_PROCESSES:
            processes.add(op.process)
            selected.append(op)
    return sorted(selected, key=lambda op: op.start_ns)


def _end_ns(operation: Operation) -> int:
    return operation.start_ns if operation.end_ns is None else operation.end_ns


# --------------------------------------------------------------------------------------------------
# Finds mistakes in how a history was recorded, which may explain a violation.


def parse_value(text: str) -> Value:
    """Parse a command-line value: an integer, or a string with or without quotes."""
    try:
        value = json.loads(text)
    except ValueError, RecursionError:
        return text
    return value if isinstance(value, str) or type(value) is int else text


def hints(operations: Sequence[Operation], witness: Sequence[Operation]) -> list[str]:
    """Return clauses on recording mistakes that could explain the violation in `witness`."""
    if twins := _twins(operations, witness):
        return sorted(twins)
    if any(_is_overlap(earlier, later) for earlier, later in pairwise(witness)):
        return ["two operations of one process overlap. Use a separate process for each client"]
    first = witness[0]
    (value,) = first.observed or (None,)
    if len(witness) > 1 or value is None:
        return []
    writes = (op for op in operations if op.is_write and op.key == first.key)
    if any(op.done_by_ns < first.start_ns for op in writes):
        return []
    condition = f"if every key starts with the value {shown(value)}"
    is_plain = isinstance(value, str) and value.isprintable() and parse_value(value) == value
    argument = str(value) if is_plain else json.dumps(value)
    if len(argument) > LONGEST_TEXT:
        return [f"{condition}, pass that value with --initial"]
    return [f"{condition}, add --initial {shell.quote(argument)}"]


def _is_overlap(earlier: Operation, later: Operation) -> bool:
    """The writes of a batch start at the same time, and do not count."""
    is_inside = earlier.is_ok and earlier.start_ns < later.start_ns < earlier.done_by_ns
    return is_inside and earlier.process == later.process


def _twins(operations: Sequence[Operation], witness: Sequence[Operation]) -> set[str]:
    """Describe keys and values that differ only in how they are written, such as 1 and "1"."""
    keys = {_folded(op.key): op.key for op in witness}
    values = {(op.key, _folded(value)): value for op in witness for value in op.observed}
    sentences = set[str]()
    if len({op.key is None for op in operations}) > 1:
        sentences.add(
            "some operations have a key and others have none, so they use different registers"
        )
    for op in operations:
        pairs = [("key", op.key, keys.get(_folded(op.key), op.key))]
        if op.is_write:
            read = values.get((op.key, _folded(op.value)), op.value)
            pairs.append(("value", op.value, read))
        sentences.update(_alike(name, this, that) for name, this, that in pairs if this != that)
    return sentences


def _folded(value: Key | Value) -> str | None:
    return None if value is None else str(value).strip().casefold().removesuffix(".0")


def _alike(name: str, this: Value, that: Value) -> str:
    first, second = sorted((shown(this), shown(that)))
    advice = f"If they are the same {name}, record it the same way everywhere"
    if str(this) == str(that):
        return f"the {name}s {first} and {second} differ only in type (string and number). {advice}"
    return f"the {name}s {first} and {second} differ only in formatting. {advice}"
