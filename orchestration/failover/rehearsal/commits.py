"""Recognizes the response to a commit of an application's write, so that it can be dropped.

No statement is parsed. Locust announces each stored value before it sends the request. A connection
that carries the value has committed it once the leader's log has it more often than before, and the
transaction has ended. That holds for autocommit, prepared statements and functions alike.

The log does not show a value in a compressed row. Where rows can be compressed, the transaction
also counts if it reported new rows, or sent the value in a long message, as to a function. Counting
every transaction would be simpler, but each lookup would then occupy a user and a connection too.
"""

import re
from collections import Counter, deque
from collections.abc import Callable, Collection, Hashable, Iterable
from dataclasses import dataclass
from typing import Final, NamedTuple

from orchestration.engines.interface.engine import Engine
from orchestration.errors import ClusterError
from orchestration.failover.rehearsal.search import occurrences

# A commit is missed if more than this was logged after its value.
LOG_BYTES: Final = 256 * 1024
# Rows are compressed from about 2 kB, which includes the columns that the server fills in.
LONG_MESSAGE_BYTES: Final = 1500
MAX_VALUES: Final = 200
# Reading the log delays the application, so only so many values of a kind are merely counted.
SAMPLES: Final = 3


class Step(NamedTuple):
    """The first, second or a later commit of the value of one kind of request."""

    kind: str
    number: int


@dataclass(slots=True)
class _Carrier:
    connection: Hashable
    logged_before: int
    may_be_compressed: bool = False

    def has_written(self, logged: int) -> bool:
        return self.may_be_compressed or logged > self.logged_before


def _pattern(expression: bytes) -> re.Pattern[bytes] | None:
    return re.compile(expression) if expression else None


class Commits:
    """Counts commits, and picks one for each step. Its methods run in the thread of the address.

    Args:
        new_values: returns the kind and the value of each request since the last call.
        end_of_log: as in `ShowsApplication`.

    Attributes:
        counts: how often each value that was followed has been committed.
        wanted: the steps to look for.
        found: the value that was picked for each step.
    """

    def __init__(
        self,
        new_values: Callable[[], Iterable[tuple[str, str]]],
        end_of_log: Callable[[int], bytes],
        engine: Engine,
    ) -> None:
        self.counts = Counter[str]()
        self.wanted: Collection[Step] = ()
        self.found: dict[Step, str] = {}
        self._new_values, self._end_of_log = new_values, end_of_log
        self._transaction_end = _pattern(engine.transaction_end)
        self._inserted_rows = _pattern(engine.inserted_rows)
        self._sent = Counter[str]()
        self._followed = deque[tuple[str, str]](maxlen=MAX_VALUES)
        # The last connection that carried a value. An earlier one may only have looked for it.
        self._carriers: dict[str, _Carrier] = {}

    def note_request(self, connection: Hashable, data: bytes) -> None:
        missing = {step.kind for step in self.wanted if step not in self.found}
        for kind, value in self._new_values():
            self._sent[kind] += 1
            if kind in missing or self._sent[kind] <= SAMPLES:
                self._followed.append((kind, value))
        carried = occurrences(data, [value for _, value in self._followed])
        new = carried.keys() - self._carried_by(connection)
        logged = self._logged(new)
        self._carriers |= {value: _Carrier(connection, logged[value]) for value in new}
        if self._inserted_rows and len(data) >= LONG_MESSAGE_BYTES:
            for value in carried:
                self._carriers[value].may_be_compressed = True

    def is_picked(self, connection: Hashable, response: bytes) -> bool:
        committed = self._committed(connection, response)
        self.counts.update(committed)
        steps = {
            Step(kind, self.counts[value]): value
            for kind, value in self._followed
            if value in committed
        }
        picked = {step: steps[step] for step in (steps.keys() & self.wanted) - self.found.keys()}
        self.found |= picked
        return bool(picked)

    def _committed(self, connection: Hashable, response: bytes) -> set[str]:
        if not (carried := self._carried_by(connection)):
            return set()
        if self._inserted_rows and self._inserted_rows.search(response):
            for value in carried:
                self._carriers[value].may_be_compressed = True
        end = self._transaction_end and self._transaction_end.search(response)
        if self._transaction_end and not end:
            return set()
        logged = self._logged(carried)
        written = {value for value in carried if self._carriers[value].has_written(logged[value])}
        for value in carried if end else written:
            del self._carriers[value]
        return set() if end and end[1] else written

    def _carried_by(self, connection: Hashable) -> set[str]:
        return {value for value, last in self._carriers.items() if last.connection is connection}

    def _logged(self, values: Collection[str]) -> Counter[str]:
        try:
            return occurrences(self._end_of_log(LOG_BYTES) if values else b"", values)
        except ClusterError, OSError:
            self._followed.clear()  # their commits could otherwise be noticed too late
            return Counter()
