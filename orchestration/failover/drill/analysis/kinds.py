"""Groups request names that differ only in an ID into one kind of request; pure.

``POST /bills/17/pay`` may never be sent again, so only the kind ``POST /bills/*/pay`` can show
whether payments recovered.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final

from orchestration.load.contract.request_log import Line, Response
from orchestration.load.contract.request_names import URL_PART, without_ids

SAMPLE_LINES: Final = 5_000
# A word is an ID too if this many names differ only in it, and each was sent only once.
MIN_VARIANTS: Final = 10
# A name that was sent this often is a page of its own, such as /users/me beside /users/alice.
MIN_REPETITIONS: Final = 10
_READING_METHODS: Final = ("GET ", "HEAD ")
_WRITING_METHODS: Final = ("POST ", "PUT ", "PATCH ", "DELETE ")


class Kinds:
    """Learns from the first `SAMPLE_LINES` of a log which words are IDs."""

    def __init__(self, lines: Iterable[Line]) -> None:
        sample = islice(lines, SAMPLE_LINES)
        self._sent = Counter(
            without_ids(line.name) for line in sample if isinstance(line, Response)
        )
        unique_names = [name for name, times in self._sent.items() if times == 1]
        variants = Counter(pattern for name in unique_names for pattern in _patterns(name))
        self._patterns = {pattern for pattern, names in variants.items() if names >= MIN_VARIANTS}

    def kind_of(self, name: str) -> str:
        name = without_ids(name)
        if not self._patterns or self._sent[name] >= MIN_REPETITIONS:
            return name
        return next((pattern for pattern in _patterns(name) if pattern in self._patterns), name)


def is_read(name: str) -> bool:
    return name.upper().startswith(_READING_METHODS)


def is_write(name: str) -> bool:
    return name.upper().startswith(_WRITING_METHODS)


def _patterns(name: str) -> Iterator[str]:
    """Yield the name with ``*`` in place of each of its parts in turn."""
    for part in URL_PART.finditer(name):
        yield f"{name[: part.start()]}*{name[part.end() :]}"
