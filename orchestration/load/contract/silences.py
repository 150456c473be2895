"""Measures how long requests were in flight without any response, which reveals a stall.

An overloaded database has a queue too, but it keeps responding.
"""

from collections import defaultdict
from collections.abc import Iterable
from typing import Final, NamedTuple

_NS_PER_MS: Final = 1_000_000
SHORTEST_STALL_MS: Final = 250


class Silence(NamedTuple):
    """The longest times for which a request of one operation was in flight during a silence.

    Attributes:
        own_ms: without a response to that operation.
        shared_ms: without a response to any operation.
    """

    own_ms: float = 0.0
    shared_ms: float = 0.0


def longest(silences: Iterable[Silence]) -> Silence:
    return Silence(*map(max, zip(*silences, strict=True)))


class _Responses:
    """A sequence of responses, and its latest long gap."""

    __slots__ = ("_gap_end_ns", "_gap_start_ns", "_last_end_ns")

    def __init__(self) -> None:
        self._last_end_ns = self._gap_start_ns = self._gap_end_ns = 0

    def add(self, sent_ns: int, end_ns: int) -> int:
        """Return for how much of that gap the request was in flight.

        After a stall, the request that has waited longest need not be the first to get a response.
        """
        if end_ns > self._last_end_ns:
            if end_ns - self._last_end_ns >= SHORTEST_STALL_MS * _NS_PER_MS:
                self._gap_start_ns, self._gap_end_ns = self._last_end_ns, end_ns
            self._last_end_ns = end_ns
        if sent_ns >= self._gap_end_ns:
            return 0
        return min(end_ns, self._gap_end_ns) - max(sent_ns, self._gap_start_ns)


class Silences:
    """Follows the responses of one load generator process."""

    __slots__ = ("_all", "_of_operation", "by_operation")

    def __init__(self) -> None:
        self._all = _Responses()
        self._of_operation = defaultdict[str, _Responses](_Responses)
        self.by_operation: dict[str, Silence] = {}

    def add(self, name: str, sent_ns: int, end_ns: int, *, is_measured: bool) -> None:
        """Note a response. Those of the warm-up end a silence too, which does not count."""
        own_ns = self._of_operation[name].add(sent_ns, end_ns)
        shared_ns = self._all.add(sent_ns, end_ns)
        if is_measured and (own_ns > 0 or shared_ns > 0):
            silence = Silence(own_ns / _NS_PER_MS, shared_ns / _NS_PER_MS)
            self.by_operation[name] = longest([silence, self.by_operation.get(name, Silence())])
