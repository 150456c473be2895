"""Counts the rows of a dump that contain each of many values, in one pass; pure.

A value is recognized by its *core*: its longest run of letters and digits, without regard to case
and hyphens. That survives a ``uuid`` column, JSON and the quoting of a dump. A binary column is
dumped in hexadecimal, so that form of the value is searched too, and so is a UUID in the order of
MySQL's ``UUID_TO_BIN(value, 1)``.

A dump can have gigabytes, so NumPy reads it as words of 8 bytes. A text of `MIN_CORE` bytes covers
a whole word within its first 15, and Python looks only at the words that occur there in some value.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator
from functools import lru_cache
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from orchestration.failover.rehearsal.records import Trait

MIN_CORE: Final = 16
_WORD_BYTES: Final = 8
_HASH_BITS: Final = 22
_HASH_FACTOR: Final = np.uint64(0x9E3779B97F4A7C15)
_UUID: Final = re.compile(rb"([0-9a-f]{8})([0-9a-f]{4})([0-9a-f]{4})([0-9a-f]{16})")
# A row that is not a statement has tabs between its cells.
_INSERTED_ROW: Final = re.compile(rb"(?:insert into .+? values )?\((.*)\);")
_INSERTED_CELL: Final = re.compile(rb"'(?:[^'\\]+|\\.)*+'|[^,]+")
# A cell that can be the state of a job: NULL, a flag or a few words, but no time, ID or counter.
_STATE: Final = re.compile(rb"\\n|(0x0)?\d|[a-z_' ]{0,32}")
_STATE_IN_JSON: Final = re.compile(rb'"[a-z_]{1,32}": ?(?:"[a-z_ ]{0,32}"|null|true|false)')
_MAX_MEMBERS: Final = 50

Found = dict[str, Counter[str]]
"""By table, how many of its rows contain each value."""
Traits = dict[str, set[Trait]]


class Findings(NamedTuple):
    rows: Found
    traits: Traits


def core_of(value: str) -> bytes:
    return max(re.findall(rb"[a-z0-9]+", _plain(value.encode())), key=len, default=b"")


def search(values: Collection[str], dump: Iterable[tuple[str, bytes]]) -> Findings:
    """The cores of the values must be distinct, and at least `MIN_CORE` long."""
    by_form = {form: value for value in values for form in _forms(value)}
    finder = _Finder(by_form)
    found: Found = defaultdict(Counter)
    traits: Traits = {value: set() for value in values}
    for table, block in dump:
        rows = _plain(block) + b"\n"
        matches = {(by_form[form], rows.rfind(b"\n", 0, at) + 1) for form, at in finder.find(rows)}
        for value, start in matches:
            found[table][value] += 1
            traits[value].update(
                _traits(table, rows[start : rows.index(b"\n", start)].rstrip(b"\r"))
            )
    return Findings(dict(found), traits)


def occurrences(data: bytes, values: Collection[str]) -> Counter[str]:
    """Count those of a few values that occur in a message or a log, as text or in binary."""
    text = _plain(data) + data.hex().encode()
    counts = {value: sum(map(text.count, _forms(value))) for value in values}
    return Counter({value: count for value, count in counts.items() if count})


def _traits(table: str, row: bytes) -> Iterator[Trait]:
    yield Trait(table)
    statement = _INSERTED_ROW.fullmatch(row)
    cells = _INSERTED_CELL.findall(statement[1]) if statement else row.split(b"\t")
    for column, cell in enumerate(cells, 1):
        if _STATE.fullmatch(cell):
            yield Trait(table, column, "null" if cell == rb"\n" else cell.decode())
        for member in _STATE_IN_JSON.findall(cell.replace(b"\\", b""))[:_MAX_MEMBERS]:
            yield Trait(table, column, member.decode())


def _plain(text: bytes) -> bytes:
    return text.lower().replace(b"-", b"")


@lru_cache(maxsize=1024)
def _forms(value: str) -> frozenset[bytes]:
    core = core_of(value)
    forms = {core, value.encode().hex().encode()}
    if uuid := _UUID.fullmatch(core):
        time_low, time_middle, time_high, rest = uuid.groups()
        forms.add(time_high + time_middle + time_low + rest)
    return frozenset(forms)


class _Finder:
    def __init__(self, texts: Collection[bytes]) -> None:
        self._texts, self._lengths = texts, {len(text) for text in texts}
        words = b"".join(text[at : at + _WORD_BYTES] for text in texts for at in range(_WORD_BYTES))
        self._is_candidate = np.zeros(1 << _HASH_BITS, dtype=np.bool_)
        self._is_candidate[_hashes(words)] = True

    def find(self, block: bytes) -> Iterator[tuple[bytes, int]]:
        """Yield each occurrence of a text, with its position."""
        for index in np.flatnonzero(self._is_candidate[_hashes(block)]).tolist():
            word_at = index * _WORD_BYTES
            for at in range(max(word_at - _WORD_BYTES + 1, 0), word_at + 1):
                for length in self._lengths:
                    if (text := block[at : at + length]) in self._texts:
                        yield text, at


def _hashes(text: bytes) -> NDArray[np.uint64]:
    words = np.frombuffer(text, dtype=np.uint64, count=len(text) // _WORD_BYTES)
    return (words * _HASH_FACTOR) >> np.uint64(64 - _HASH_BITS)
