"""Reads and writes histories in Jepsen's form: an event for each start and end of an operation.

With several registers a value is a pair that begins with the key, as in `jepsen.independent`, or
there is a field `:key`. A write of nil is a delete. Porcupine's key-value histories have the same
form. Jepsen's checkers ignore our additional fields `:node`, `:position` and `:final?`.
"""

import math
from collections.abc import Iterable
from operator import itemgetter
from typing import Any, Final, NamedTuple

from orchestration.histories.edn import MAP, Keyword, dump_edn
from orchestration.histories.operation import (
    History,
    HistoryError,
    Kind,
    Operation,
    Outcome,
    Position,
    Value,
    excerpt,
)

_OUTCOMES: Final = {"ok": Outcome.OK, "fail": Outcome.FAILED, "info": Outcome.UNKNOWN}
_TYPES: Final = {outcome: name for name, outcome in _OUTCOMES.items()}
_OUTCOMES.update({f":{name}": outcome for name, outcome in _OUTCOMES.items()})
_INVOKE: Final = frozenset({"invoke", ":invoke"})
# A lock is a register that is changed by compare-and-set.
_LOCKS: Final = {"acquire": [None, "locked"], "release": ["locked", None]}
_KINDS: Final = {
    **{str(kind): kind for kind in Kind},
    **dict.fromkeys(_LOCKS, Kind.CAS),
    "get": Kind.READ,
    "put": Kind.WRITE,
}
_KNOWN: Final = ", ".join(f":{name}" for name in _KINDS)
# Porcupine's names of operations; in its histories a missing key has the value "".
_PORCUPINE: Final = frozenset({"get", "put"})
_UNDER_ACKNOWLEDGED: Final = Keyword("under-acknowledged")
_TOO_FEW: Final = f":{_UNDER_ACKNOWLEDGED}"
_SCALARS: Final = frozenset({int, str, type(None)})
_PAIR: Final = 2
# Jepsen writes an event shortly after it takes the timestamp. If timestamps go backward by at most
# this much, the order of the events is still correct.
_LATE_NS: Final = 10_000_000


class _Event(NamedTuple):
    process: Any
    type: Any
    f: Any
    value: Any
    time: Any
    index: Any
    key: Any
    error: Any
    position: Any
    node: Any
    final: Any


_FIELDS: Final = (*_Event._fields[:-1], "final?")
# Other fields of Jepsen, which do not matter for a register.
_OTHERS: Final = frozenset({"exception", "clock-time", "debug", "link", "link-index"})


def parse_events(events: Iterable[object]) -> History:
    """Return the operations of a history, in the order of their starts.

    Events of Jepsen's own processes, such as its nemesis, are left out.
    """
    reader, layouts = _Reader(), _Layouts()
    for number, event in enumerate(events, 1):
        try:
            reader.take(layouts.read(event))
        except HistoryError as error:
            raise HistoryError(f"in event {number}, {error}") from error
        except TypeError as error:
            raise HistoryError(f"event {number} has a field of the wrong type") from error
    return reader.end()._replace(ignored=sorted(layouts.names.difference(_FIELDS, _OTHERS)))


class _Layouts:
    """Reads events, and looks up field positions only once for each distinct layout."""

    def __init__(self) -> None:
        self.names = set[str]()
        self._getters: dict[tuple[Any, ...], itemgetter[Any]] = {}

    def read(self, item: Any) -> _Event:
        if type(item) is dict:
            item = [MAP, *(part for pair in item.items() for part in pair)]
        if type(item) is not list or item[:1] != [MAP]:
            raise HistoryError(f"{_edn(item)} is not a map with :type, :process and :f")
        if len(item) % _PAIR == 0:
            raise HistoryError("the map has a key without a value")
        layout = tuple(item[1::2])
        getter = self._getters.get(layout)
        if getter is None:
            names = [str(name).removeprefix(":") for name in layout]
            missing = [f":{name}" for name in _FIELDS[:3] if name not in names]
            if missing:
                raise HistoryError(f"the map has no {' and no '.join(missing)}")
            self.names.update(names)
            # A missing field is read from the last place, for which None is appended below.
            places = [2 * names.index(name) + 2 if name in names else -1 for name in _FIELDS]
            getter = self._getters[layout] = itemgetter(*places)
        item.append(None)
        return _Event._make(getter(item))


class _Clock:
    """Returns the time of each event, or derives one from its position if it has none."""

    def __init__(self) -> None:
        self._now_ns = -1
        self._index: Any = None
        self._goes_back = self._has_gaps = False

    def read(self, time_ns: Any, index: Any) -> int:
        if time_ns is None:
            self._has_gaps = True
            time_ns = self._now_ns + 1
        elif type(time_ns) is not int:
            if type(time_ns) is not float or not time_ns.is_integer():
                raise HistoryError(f"the :time {_edn(time_ns)} is not an integer (nanoseconds)")
            time_ns = int(time_ns)
        if time_ns < self._now_ns:
            is_next = None not in {index, self._index} and index > self._index
            if is_next and self._now_ns - time_ns <= _LATE_NS:
                time_ns = self._now_ns + 1
            else:
                self._goes_back = True
        self._now_ns, self._index = time_ns, index
        return int(time_ns)

    def check(self) -> None:
        """Refuse a history if neither the times nor the order of events show what came first."""
        if self._goes_back and self._has_gaps:
            raise HistoryError(
                "the order of the events is unknown, because some have no :time and the others "
                "are not sorted by it. Put the events in chronological order"
            )


class _Reader:
    def __init__(self) -> None:
        self._operations: list[Operation | None] = []
        # Each process's pending operation: its index in `_operations`, its start time and its
        # event.
        self._running: dict[int | str, tuple[int, int, _Event]] = {}
        self._clock = _Clock()
        self._has_keys = self._learns_keys = self._has_versions = self._has_skipped_client = False

    def take(self, event: _Event) -> None:
        process, outcome = event.process, event.type
        if _is_jepsens_own(process):
            self._has_skipped_client |= _name_of(event) in _KINDS
            return
        now_ns = self._clock.read(event.time, event.index)
        call = self._running.pop(process, None)
        if outcome in _INVOKE:
            if call is not None:
                raise HistoryError(
                    f"process {_edn(process)} invokes an operation before its previous one has "
                    "completed. Put the events in chronological order, and use a separate process "
                    "for each client"
                )
            self._running[process] = len(self._operations), now_ns, event
            self._operations.append(None)
        elif call is not None:
            place, start_ns, invocation = call
            self._operations[place] = self._operation(start_ns, invocation, now_ns, event)
        elif _OUTCOMES.get(outcome) is not Outcome.UNKNOWN:
            raise HistoryError(
                f"process {_edn(process)} completes an operation that it never invoked. Put the "
                "events in chronological order"
            )

    def end(self) -> History:
        """Return all operations, including those that never ended."""
        for place, start_ns, event in self._running.values():
            nothing = event._replace(type="info", value=None, error=None, position=None)
            self._operations[place] = self._operation(start_ns, event, None, nothing)
        self._clock.check()
        if self._has_keys and self._learns_keys:
            raise HistoryError(
                "some invocations include their key, while others have it only in the completion. "
                "Record the key in every invocation"
            )
        notes = []
        if self._has_versions:
            notes.append("the values contain version numbers, which were ignored")
        if self._has_skipped_client:
            notes.append("operations whose :process is a keyword were ignored, like the nemesis")
        return History([op for op in self._operations if op is not None], tuple(notes))

    def _operation(
        self, start_ns: int, invocation: _Event, end_ns: int | None, completion: _Event
    ) -> Operation:
        outcome = _OUTCOMES.get(completion.type)
        if outcome is None:
            raise HistoryError(
                f"the :type {excerpt(str(completion.type))} is not :invoke, :ok, :fail or :info"
            )
        if completion.error == _TOO_FEW:
            outcome = Outcome.UNDER_ACKNOWLEDGED
        kind, key, expected, value = self._arguments(invocation, completion)
        node = invocation.node
        return Operation(
            process=invocation.process,
            kind=kind,
            outcome=outcome,
            start_ns=start_ns,
            end_ns=end_ns,
            key=_scalar(key),
            value=None if kind is Kind.READ and outcome is not Outcome.OK else _scalar(value),
            expected=_scalar(expected),
            position=None if completion.position is None else _position(completion.position),
            node=node if node is None or type(node) is str else dump_edn(node),
            is_final=bool(invocation.final or completion.final),
        )

    def _arguments(self, invocation: _Event, completion: _Event) -> tuple[Kind, Any, Any, Any]:
        name = _name_of(invocation)
        kind, lock = _KINDS.get(name), _LOCKS.get(name)
        if kind is None:
            raise HistoryError(
                f"the operation :{excerpt(name)} is not supported. Use one of {_KNOWN}"
            )
        if _KINDS.get(_name_of(completion), kind) is not kind:
            raise HistoryError(
                f"process {_edn(invocation.process)} invokes :{name}, but completes "
                f":{_name_of(completion)}. Use a separate process for each client"
            )
        asked, value = invocation.value, completion.value
        key = invocation.key if completion.key is None else completion.key
        if key != invocation.key is not None:
            raise HistoryError(
                f"the invocation has the :key {_edn(invocation.key)}, but the completion has "
                f"{_edn(key)}"
            )
        if type(asked) is list:
            key, asked, value = self._without_key(Kind.READ if lock else kind, key, asked, value)
        if lock and asked is None:
            asked = lock
        if kind is not Kind.READ and asked is not None:
            value = asked  # some clients record another value in the completion
        expected = None
        if kind is Kind.CAS:
            if type(value) is not list or len(value) != _PAIR:
                raise HistoryError(
                    f"the value of a :{name} must be a pair [old new], not {_edn(value)}"
                )
            expected, value = value
        if value == "" and name in _PORCUPINE:
            value = None
        return Kind.DELETE if kind is Kind.WRITE and value is None else kind, key, expected, value

    def _without_key(self, kind: Kind, key: Any, asked: Any, answered: Any) -> tuple[Any, Any, Any]:
        """Return the key of an operation, and its values without keys and versions.

        The first item of a pair is the key if the invocation and the completion agree on it. If it
        is nil in the invocation and a number in the completion, as in Jepsen's etcd test, it is a
        version.
        """
        while _is_pair(kind, asked):
            first, asked = asked
            same, answered = answered if _is_pair(kind, answered) else (first, answered)
            if first is None and (same is None or isinstance(same, int)):
                self._has_versions |= same is not None
                self._learns_keys |= same is not None and key is None
            elif first == same and (key is None or key == first):
                key, self._has_keys = first, True
            else:
                raise HistoryError(
                    f"the value is a pair [key value], but its key is {_edn(first)} in the "
                    f"invocation and {_edn(same)} in the completion"
                )
        return key, asked, answered


def _name_of(event: _Event) -> str:
    return str(event.f).removeprefix(":")


def _is_jepsens_own(process: object) -> bool:
    return type(process) is str and (process[:1] == ":" or process == "nemesis")


def _is_pair(kind: Kind, value: Any) -> bool:
    return (
        type(value) is list
        and len(value) == _PAIR
        and (kind is not Kind.CAS or type(value[1]) is list)
    )


def _position(numbers: Any) -> Position:
    if not all(isinstance(number, (int, float)) for number in numbers):
        raise TypeError
    return tuple(numbers)


def _scalar(value: Any) -> Value:
    if type(value) in _SCALARS:
        return value  # type: ignore[no-any-return] # it is one of these
    is_pair = _is_pair(Kind.READ, value) and value[0] != MAP
    hint = (
        ". If it is a pair [key value], the invocation must include the key as well"
        if is_pair
        else ""
    )
    raise HistoryError(f"{_edn(value)} is not a string, an integer or nil{hint}")


def _edn(value: Any) -> str:
    return excerpt(dump_edn(value))


def format_history(operations: Iterable[Operation]) -> str:
    """Return a history in Jepsen's format, one event per line."""
    events: list[tuple[int, int, dict[str, Any]]] = []
    last: dict[int | str, tuple[float, int]] = {}
    for operation in sorted(operations, key=_times):
        if _is_jepsens_own(operation.process):
            raise HistoryError(
                f"Cannot write the history as EDN: {_edn(operation.process)} would be read as one "
                "of Jepsen's own processes, whose operations are ignored. Rename the process."
            )
        for event in _events(operation):
            time_ns = event["time"]
            turn = int(event["type"] != "invoke")
            before_ns, before = last.get(operation.process, (-math.inf, 0))
            if time_ns < before_ns:
                raise HistoryError(
                    f"Cannot write the history as EDN: process {_edn(operation.process)} starts an "
                    "operation before its previous one has ended. Use a separate process for each "
                    "client, and a new process after an operation that never ended."
                )
            # Events at the same time are concurrent, so all operations begin before any ends; the
            # events of one process keep their order.
            turn = before + 1 if time_ns == before_ns else turn
            last[operation.process] = (time_ns, turn)
            events.append((time_ns, turn, event))
        if operation.end_ns is None:
            last[operation.process] = (math.inf, 0)
    events.sort(key=lambda event: event[:2])
    return "".join(f"{dump_edn(event)}\n" for _, _, event in events)


def _times(operation: Operation) -> tuple[float, float]:
    return operation.start_ns, math.inf if operation.end_ns is None else operation.end_ns


def _events(operation: Operation) -> list[dict[str, Any]]:
    name = Kind.WRITE if operation.kind is Kind.DELETE else operation.kind
    event: dict[str, Any] = {"process": operation.process, "f": Keyword(name.value)}
    if operation.node is not None:
        event["node"] = operation.node
    if operation.is_final:
        event["final?"] = True
    asked = None if operation.kind is Kind.READ else operation.value
    start = {"time": operation.start_ns, "value": _value(operation, asked)}
    events = [{"type": Keyword("invoke"), **event, **start}]
    if operation.end_ns is not None:
        end: dict[str, Any] = {
            "time": operation.end_ns,
            "value": _value(operation, operation.value),
        }
        if operation.outcome is Outcome.UNDER_ACKNOWLEDGED:
            end["error"] = _UNDER_ACKNOWLEDGED
        events.append({"type": Keyword(_TYPES.get(operation.outcome, "info")), **event, **end})
    if operation.position is not None:
        events[-1]["position"] = operation.position
    return events


def _value(operation: Operation, value: Any) -> Any:
    """A value in Jepsen's form: with the expected value of a cas, and with the key."""
    if operation.kind is Kind.CAS:
        value = (operation.expected, value)
    return value if operation.key is None else (operation.key, value)
