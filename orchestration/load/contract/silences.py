"""Measures how long requests were in flight without any response, which reveals a stall.

An overloaded database has a queue too, but it keeps responding.
"""

from typing import Final

# No request has this name.
ANY_REQUEST: Final = ""
_NS_PER_MS: Final = 1_000_000


class Silences:
    """The longest silence of each operation, and that of all together."""

    __slots__ = ("_last_end_ns", "_longest_ns")

    def __init__(self) -> None:
        self._last_end_ns: dict[str, int] = {}
        self._longest_ns: dict[str, int] = {}

    def add(self, operation: str, sent_ns: int, end_ns: int, *, is_measured: bool) -> None:
        """Note a response. Those of the warm-up end a silence too, which does not count."""
        for name in (operation, ANY_REQUEST):
            last_end_ns = self._last_end_ns.get(name, sent_ns)
            if end_ns > last_end_ns:
                self._last_end_ns[name] = end_ns
                silence_ns = end_ns - max(last_end_ns, sent_ns)
                if is_measured and silence_ns > self._longest_ns.get(name, 0):
                    self._longest_ns[name] = silence_ns

    @property
    def longest_ms(self) -> dict[str, float]:
        return {name: longest_ns / _NS_PER_MS for name, longest_ns in self._longest_ns.items()}
