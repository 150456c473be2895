"""Recognizes the response to a commit of an application's write, so that it can be dropped.

No statement is parsed. Locust announces each stored value before it sends the request. The
connection that then carries the value has committed it once the value is in the leader's log, and
the transaction has ended. That holds for autocommit, prepared statements and procedures alike.
"""

import re
from collections import deque
from collections.abc import Callable, Collection, Hashable, Iterable
from typing import Final

from orchestration.commands.rehearsal.search import values_in
from orchestration.errors import ClusterError

# A commit is missed if more than this was logged after its value.
LOG_BYTES: Final = 1024 * 1024
MAX_VALUES: Final = 200


class Commits:
    """Finds one commit per kind of request. Its methods run in the thread of the address.

    Args:
        new_values: returns the kind and the value of each request since the last call.
        end_of_log: as in `ShowsApplication`.
        transaction_end: as in `Engine`.

    Attributes:
        wanted: the kinds to look for.
        found: by kind, the value whose commit was recognized.
    """

    def __init__(
        self,
        new_values: Callable[[], Iterable[tuple[str, str]]],
        end_of_log: Callable[[int], bytes],
        transaction_end: bytes,
    ) -> None:
        self.wanted: Collection[str] = ()
        self.found: dict[str, str] = {}
        self._new_values, self._end_of_log = new_values, end_of_log
        self._transaction_end = re.compile(transaction_end) if transaction_end else None
        self._sent = deque[tuple[str, str]](maxlen=MAX_VALUES)
        # The last connection that carried a value. An earlier one may only have looked for it.
        self._carriers: dict[str, Hashable] = {}

    def note_request(self, connection: Hashable, data: bytes) -> None:
        self._sent.extend(sent for sent in self._new_values() if sent[0] in self.wanted)
        carried = values_in(data, self._awaited())
        new = {value for value in carried if self._carriers.get(value) != connection}
        # A value that is already in the log is only being read again.
        for value in new - self._logged(new):
            self._carriers[value] = connection

    def is_commit(self, connection: Hashable, response: bytes) -> bool:
        awaited = self._awaited()
        carried = {value for value in awaited if self._carriers.get(value) == connection}
        if carried and self._transaction_end:
            if not (end := self._transaction_end.search(response)):
                return False
            for value in carried:
                del self._carriers[value]
            if end[1]:
                return False
        committed = self._logged(carried)
        self.found |= {awaited[value]: value for value in committed}
        return bool(committed)

    def _awaited(self) -> dict[str, str]:
        """Return the kind of each value whose commit would be a new find."""
        return {value: kind for kind, value in self._sent if kind not in self.found}

    def _logged(self, values: Collection[str]) -> set[str]:
        if not values:
            return set()
        try:
            return values_in(self._end_of_log(LOG_BYTES), values)
        except (ClusterError, OSError):
            self._sent.clear()  # their commits could otherwise be noticed too late
            return set()
