"""Shortens the names of a chart or a table, so that different names never share a label."""

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from orchestration.report.markup import literal, plain
from orchestration.text import NAME_CHARACTERS, shortened

# A word with its space, or a segment of a path with its slash.
_PART = re.compile("/?[^/ ]+ ?|/ ?")


class _Shared(NamedTuple):
    """How many parts the middles of names with the same ends have in common."""

    at_start: int
    at_end: int


def short_names(names: Iterable[str], characters: int = NAME_CHARACTERS) -> dict[str, str]:
    """Return a label for each name, as plain text.

    A long name loses its middle. Names that begin and end alike differ only there, so they lose
    what they share instead: "PUT …/orders…/cancel" and "PUT …/invoices…/cancel". Labels that still
    read the same get a number, which does not count toward `characters`.

    Args:
        names: all that a reader could confuse, including those that are not shown.
    """
    texts = {name: " ".join(plain(literal(name)).split()) for name in sorted({*names})}
    parts = {name: _PART.findall(text) for name, text in texts.items()}
    middles: dict[tuple[str, ...], list[list[str]]] = {}
    for of_name in parts.values():
        middles.setdefault(_ends(of_name), []).append(of_name[1:-1])
    shared = {ends: _shared_by(look_alikes) for ends, look_alikes in middles.items()}
    labels = {}
    for name, text in texts.items():
        label = text
        if len(text) > characters:
            label = _without_shared_parts(parts[name], shared[_ends(parts[name])])
        labels[name] = shortened(label, characters)
    return _numbered(labels)


def _ends(parts: Sequence[str]) -> tuple[str, ...]:
    """Return the first and the last part, which are usually the method and the resource."""
    return (*parts[:1], *parts[-1:])


def _without_shared_parts(parts: list[str], shared: _Shared) -> str:
    middle = parts[1:-1]
    end = len(middle) - shared.at_end
    if shared.at_start >= end:  # there are no other names, or they only have further parts
        return "".join(parts)
    before = "…" if shared.at_start else ""
    after = "…" if shared.at_end else ""
    return "".join([parts[0], before, *middle[shared.at_start : end], after, parts[-1]])


def _shared_by(middles: Sequence[list[str]]) -> _Shared:
    backward = [middle[::-1] for middle in middles]
    return _Shared(_shared_length(middles), _shared_length(backward))


def _shared_length(middles: Sequence[list[str]]) -> int:
    """Return the number of parts with which all begin."""
    for index, at_index in enumerate(zip(*middles, strict=False)):
        if len(set(at_index)) > 1:
            return index
    return min(map(len, middles))


def _numbered(labels: Mapping[str, str]) -> dict[str, str]:
    uses = Counter(labels.values())
    taken = {*uses}  # a name can itself end in "#1"
    unique = dict(labels)
    last_numbers: dict[str, int] = {}
    for name, label in labels.items():
        if uses[label] == 1:
            continue
        number = last_numbers.get(label, 0) + 1
        while (numbered := f"{label} #{number}".lstrip()) in taken:
            number += 1
        last_numbers[label] = number
        taken.add(numbered)
        unique[name] = numbered
    return unique
