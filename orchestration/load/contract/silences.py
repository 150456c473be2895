"""Measures how long requests were in flight without any response, which reveals a stall.

An overloaded database has a queue too, but it keeps responding.
"""

from collections.abc import Iterable
from typing import Final, NamedTuple

_NS_PER_MS: Final = 1_000_000


class Silence(NamedTuple):
    """The longest times without a response that ended with one to a certain operation.

    Attributes:
        own_ms: without a response to that operation.
        shared_ms: without a response to any operation.
    """

    own_ms: float = 0.0
    shared_ms: float = 0.0


def longest(silences: Iterable[Silence]) -> Silence:
    return Silence(*map(max, zip(*silences, strict=True)))


class _Operation:
    __slots__ = ("last_end_ns", "own_ns", "shared_ns")

    def __init__(self) -> None:
        self.last_end_ns = self.own_ns = self.shared_ns = 0


class Silences:
    """Follows the responses of one load generator process."""

    __slots__ = ("_last_end_ns", "_operations")

    def __init__(self) -> None:
        self._last_end_ns = 0
        self._operations: dict[str, _Operation] = {}

    def add(self, name: str, sent_ns: int, end_ns: int, *, is_measured: bool) -> None:
        """Note a response. Those of the warm-up end a silence too, which does not count."""
        operation = self._operations.get(name) or self._operations.setdefault(name, _Operation())
        # Most requests are faster than the longest silence so far, and this runs for each of them.
        if is_measured and end_ns - sent_ns > operation.shared_ns:
            own_ns = end_ns - max(operation.last_end_ns, sent_ns)
            shared_ns = end_ns - max(self._last_end_ns, sent_ns)
            operation.own_ns = max(operation.own_ns, own_ns)
            operation.shared_ns = max(operation.shared_ns, shared_ns)
        if end_ns > operation.last_end_ns:
            operation.last_end_ns = end_ns
            self._last_end_ns = max(self._last_end_ns, end_ns)

    @property
    def by_operation(self) -> dict[str, Silence]:
        return {
            name: Silence(operation.own_ns / _NS_PER_MS, operation.shared_ns / _NS_PER_MS)
            for name, operation in self._operations.items()
        }
