"""One operation of a client, the versions that it may have seen, and its description in words."""

import json
import math
import zlib
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from enum import StrEnum
from itertools import accumulate
from operator import attrgetter
from typing import Annotated, NamedTuple

import msgspec

# The value of a register; None means that the key does not exist.
Value = str | int | None
Key = str | int | None
Position = tuple[int, ...]
START = "the start"
"""The process that wrote the initial values."""
Nanoseconds = Annotated[int, msgspec.Meta(ge=0)]


class HistoryError(ValueError):
    """A history is invalid; the message says where, what is wrong, and what is expected."""


class Verdict(StrEnum):
    VALID = "valid"
    VIOLATED = "violated"
    UNKNOWN = "unknown"


def best_verdict(alternatives: Iterable[Verdict]) -> Verdict:
    """Valid as soon as one alternative is, and violated only if all are."""
    best = Verdict.VIOLATED
    for verdict in alternatives:
        if verdict is Verdict.VALID:
            return verdict
        if verdict is Verdict.UNKNOWN:
            best = verdict
    return best


class Kind(StrEnum):
    READ = "read"
    WRITE = "write"
    DELETE = "delete"
    CAS = "cas"
    APPEND = "append"


class Outcome(StrEnum):
    """How an operation ended, as its client knows it.

    Attributes:
        OK: It happened.
        FAILED: It did not happen and never will.
        UNKNOWN: It may have happened, may still happen later, or never.
        UNDER_ACKNOWLEDGED: The leader has the write, but fewer acknowledgments than the write
            quorum. Clients may read it, and it may be lost with the leader: checkers treat it as
            unknown.
    """

    OK = "ok"
    FAILED = "failed"
    UNKNOWN = "unknown"
    UNDER_ACKNOWLEDGED = "under_acknowledged"


class Operation(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """An operation on one key. docs/guides/histories.md describes each field."""

    process: int | str
    kind: Kind
    outcome: Outcome
    start_ns: Nanoseconds
    end_ns: Nanoseconds | None = None
    key: Key = None
    value: Value = None
    expected: Value = None
    position: Position | None = None
    node: str | None = None
    is_final: bool = msgspec.field(default=False, name="final")

    def __post_init__(self) -> None:
        kind, value, end_ns = self.kind, self.value, self.end_ns
        if end_ns is None and self.outcome is not Outcome.UNKNOWN:
            problem = "end_ns is required unless the outcome is unknown"
        elif end_ns is not None and end_ns < self.start_ns:
            problem = "end_ns is before start_ns"
        elif kind is Kind.WRITE and value is None:
            problem = 'a write requires a value (use the kind "delete" to remove one)'
        elif kind is Kind.APPEND and not isinstance(value, str):
            problem = "the value of an append must be a string"
        elif kind is Kind.DELETE and value is not None:
            problem = "a delete must not have a value"
        elif kind is Kind.READ and value is not None and not self.is_ok:
            problem = "a read can have a value only if its outcome is ok"
        elif self.expected is not None and kind is not Kind.CAS:
            problem = 'only an operation of the kind "cas" can have an expected value'
        elif self.is_final and kind is not Kind.READ:
            problem = "only a read can be marked as final"
        else:
            return
        raise HistoryError(problem)

    @property
    def is_write(self) -> bool:
        """Whether the operation may change the value."""
        return self.kind is not Kind.READ

    @property
    def is_ok(self) -> bool:
        return self.outcome is Outcome.OK

    @property
    def may_have_happened(self) -> bool:
        return self.outcome is not Outcome.FAILED

    @property
    def is_relevant(self) -> bool:
        """Whether this is a successful read, or a write that may have taken effect."""
        return self.is_ok or (self.is_write and self.may_have_happened)

    @property
    def done_by_ns(self) -> float:
        """When the operation has certainly taken effect: infinity if its outcome is unknown."""
        return math.inf if self.end_ns is None or not self.is_ok else self.end_ns

    @property
    def observed(self) -> tuple[Value, ...]:
        """The value that the register must have had for this to happen; empty if it may be any."""
        if self.kind is Kind.CAS:
            return (self.expected,)
        return (self.value,) if self.kind is Kind.READ and self.is_ok else ()

    def leaves(self, value: Value) -> Value:
        """The register's value after this write, if it had ``value`` before."""
        is_after = self.kind is Kind.APPEND and value is not None
        return f"{value}{self.value}" if is_after else self.value


class History(NamedTuple):
    operations: list[Operation]  # in the file's order, or by their start
    notes: Sequence[str] = ()  # what was left out, and why
    ignored: Sequence[str] = ()  # names of fields that were not read


# --------------------------------------------------------------------------------------------------
# Which version a read saw, and which of two versions is older.
#
# Positions show it exactly. Without them a version is older than another if its write had ended
# before the other's write began. If neither had, their times do not order them.


class Version(NamedTuple):
    """What is known of the write that a value comes from."""

    begun_ns: float  # its earliest start; minus infinity for no value, with which a register begins
    done_ns: float  # its latest end
    position: Position | None  # in the order of all writes, if known
    operation: Operation  # the operation that wrote or saw this version

    def is_older(self, other: Version) -> bool:
        if self.position is not None and other.position is not None:
            return self.position < other.position
        return self.done_ns < other.begun_ns


class Newest:
    """The newest of some versions of a key, by time and by position."""

    def __init__(self) -> None:
        self._by_time: Version | None = None
        self._by_position: Version | None = None

    def add(self, version: Version) -> None:
        if self._by_time is None or version.begun_ns > self._by_time.begun_ns:
            self._by_time = version
        if version.position is not None and (
            self._by_position is None or self._by_position.is_older(version)
        ):
            self._by_position = version

    def above(self, version: Version) -> Operation | None:
        """An operation that wrote or saw a newer version than this one, or None."""
        for newest in (self._by_time, self._by_position):
            if newest is not None and version.is_older(newest):
                return newest.operation
        return None


class Writes(NamedTuple):
    """The writes that a value may come from, in the order of their starts."""

    starts: list[float]
    done: list[float]  # for each write the time by which it and all earlier ones have taken effect
    operations: Sequence[Operation]


class Versions:
    def __init__(self, operations: Iterable[Operation]) -> None:
        self._written: dict[Value, list[Operation]] = {}
        self._appended: dict[Value, list[Operation]] = {}
        for op in operations:
            if op.is_write and op.may_have_happened:
                group = self._appended if op.kind is Kind.APPEND else self._written
                group.setdefault(op.value, []).append(op)
        self._lengths = {len(str(text)) for text in self._appended}
        self._writes: dict[Value, Writes] = {}

    def writes_of(self, value: Value) -> Writes:
        """The writes that a value may come from; for an append the value ends with its text."""
        if value not in self._writes:
            sources = [*self._written.get(value, ())]
            if isinstance(value, str):
                for end in {value[-length:] for length in self._lengths}:
                    sources += self._appended.get(end, ())
            sources.sort(key=lambda op: op.start_ns)
            done = accumulate((op.done_by_ns for op in sources), max)
            self._writes[value] = Writes([op.start_ns for op in sources], [*done], sources)
        return self._writes[value]

    def is_written_once(self, value: Value) -> bool:
        return value is not None and len(self.writes_of(value).operations) == 1

    def seen_by(self, operation: Operation) -> Version | None:
        """The newest version that a read or compare-and-set may have seen.

        None if no client had begun to write this value.
        """
        (value,) = operation.observed
        writes = self.writes_of(value)
        begun = bisect_right(writes.starts, operation.done_by_ns)
        position = operation.position if operation.kind is Kind.READ else None
        if value is None:
            done_ns = writes.done[begun - 1] if begun else -math.inf
            return Version(-math.inf, done_ns, position, operation)
        if not begun:
            return None
        if position is None and len(writes.operations) == 1:
            position = writes.operations[0].position
        return Version(writes.starts[0], writes.done[begun - 1], position, operation)


def written(write: Operation) -> Version:
    return Version(write.start_ns, write.done_by_ns, write.position, write)


def by_key(operations: Iterable[Operation]) -> Iterable[list[Operation]]:
    groups: defaultdict[Key, list[Operation]] = defaultdict(list)
    for op in operations:
        groups[op.key].append(op)
    return groups.values()


def in_turn(operations: Sequence[Operation]) -> Iterator[tuple[Operation, Newest]]:
    """The operations of a key by their start, each with the newest version acknowledged before."""
    acknowledged = [op for op in operations if op.is_write and op.is_ok]
    acknowledged.sort(key=lambda op: op.done_by_ns, reverse=True)
    newest = Newest()
    for op in sorted(operations, key=attrgetter("start_ns", "done_by_ns")):
        while acknowledged and acknowledged[-1].done_by_ns < op.start_ns:
            newest.add(written(acknowledged.pop()))
        yield op, newest


# The default budget of a search takes about ten seconds; it is larger from 100,000 operations on.
LEAST_STEPS = 1_000_000
STEPS_PER_OPERATION = 10


class Budget:
    """The number of steps left for all searches together. A step examines one operation."""

    def __init__(self, steps: int | None, operations: int = 0) -> None:
        """Without `steps`, use the default for this many operations."""
        self.steps = max(LEAST_STEPS, STEPS_PER_OPERATION * operations) if steps is None else steps

    def spend(self, steps: int) -> bool:
        """Take some steps; false if there are none left."""
        self.steps -= steps
        return self.steps >= 0


class Witness(NamedTuple):
    """The evidence of a violation."""

    sentence: str  # without a final period
    operations: Sequence[Operation]  # the few operations that show it, by their start


# --------------------------------------------------------------------------------------------------
# Describes operations. Their names and values come from a user's file and can be any text.

LONGEST_TEXT = 80
_KEPT_AT_EACH_END = 16


def printable(text: str) -> str:
    """Escape control characters as JSON does: terminals act on them, and XML forbids them."""
    return "".join(char if char.isprintable() else json.dumps(char)[1:-1] for char in text)


def excerpt(text: str) -> str:
    """Return a text that is safe to print and fits in a message.

    A long text is shortened in the middle. A checksum distinguishes texts with the same ends.
    """
    if len(text) <= LONGEST_TEXT:
        return printable(text)
    ends = f"{text[:_KEPT_AT_EACH_END]}\N{HORIZONTAL ELLIPSIS}{text[-_KEPT_AT_EACH_END:]}"
    checksum = zlib.crc32(text.encode(errors="surrogatepass"))
    return f"{printable(ends)} (shortened, CRC {checksum:08x})"


def shown(value: Value) -> str:
    return "no value" if value is None else excerpt(json.dumps(value, ensure_ascii=False))


def named(key: Key) -> str:
    return "the register" if key is None else f"key {shown(key)}"


_OUTCOME_NOTES = {
    Outcome.OK: "",
    Outcome.FAILED: " (failed)",
    Outcome.UNKNOWN: " (outcome unknown)",
    Outcome.UNDER_ACKNOWLEDGED: " (under-acknowledged)",
}
# What an operation did: without its key, and with it.
_ACTIONS = {
    Kind.READ: ("read {value}", "read {value} from {key}"),
    Kind.WRITE: ("wrote {value}", "wrote {value} to {key}"),
    Kind.DELETE: ("deleted the value", "deleted {key}"),
    Kind.CAS: ("changed {expected} to {value}", "changed {key} from {expected} to {value}"),
    Kind.APPEND: ("appended {value}", "appended {value} to {key}"),
}


def _action(operation: Operation, *, has_key: bool) -> str:
    without_key, with_key = _ACTIONS[operation.kind]
    template = with_key if has_key else without_key
    action = template.format(
        value=shown(operation.value), expected=shown(operation.expected), key=named(operation.key)
    )
    return action + _OUTCOME_NOTES[operation.outcome]


def did(operation: Operation) -> str:
    """Return ``wrote 3``, or ``wrote 3 (outcome unknown)``."""
    return _action(operation, has_key=False)


def acted(operation: Operation) -> str:
    """Return ``process 4 read 3 from key "x"``."""
    return f"process {excerpt(str(operation.process))} {_action(operation, has_key=True)}"


def unwritten(read: Operation) -> str:
    """Return ``process 4 read 3 from key "x", but no client had written 3``."""
    return f"{acted(read)}, but no client had written {shown(read.observed[0])}"


def impossible(operations: Iterable[Operation]) -> Witness:
    """Describe operations for which a search has found no valid order."""
    part = sorted(operations, key=lambda op: op.start_ns)
    last = next((op for op in reversed(part) if op.observed), part[-1])
    sentence = f"{acted(last)}, but that is impossible in every valid order of the operations"
    return Witness(sentence, part)


def outdated(read: Operation, newer: Operation) -> str:
    """Describe a read that returned a value which a newer operation had already replaced."""
    if newer.kind is Kind.APPEND:
        change = f"{shown(newer.value)} had already been appended"
    elif newer.value is None:
        change = "that value had already been deleted"
    elif read.value is None:
        change = f"{shown(newer.value)} had already been written"
    else:
        change = f"that value had already been overwritten with {shown(newer.value)}"
    return f"{acted(read)}, but {change}"
