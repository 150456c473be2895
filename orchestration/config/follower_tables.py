"""Reads the ``[[followers]]`` tables of a scenario file."""

import difflib
from collections.abc import Mapping
from copy import replace
from itertools import pairwise
from pathlib import Path
from typing import Any, Final

import msgspec

from orchestration.analysis.links import Link
from orchestration.config import limits
from orchestration.config.links import check_link_count, parse_links, parse_zone
from orchestration.errors import UsageError, bad_value
from orchestration.text import series

_ACK_MS: Final = limits.real(0.0, limits.DELAY_MS.high, "ms")
_COUNT: Final = limits.whole(1, limits.FOLLOWERS.high)
_KEYS: Final = ("delay_ms", "ack_ms", "zone", "count")
_QUANTILES: Final = "ascending pairs of a quantile and a delay in ms, from quantile 0 to 1"


class TableError(UsageError):
    """An error in one table, with what the reader of the file needs to find its line."""

    def __init__(self, message: str, index: int, key: str) -> None:
        super().__init__(message)
        self.index = index
        self.key = key


def read_followers(value: object, name: str, beside: Path | None = None) -> tuple[Link, ...]:
    """Return a link for each follower; a table describes ``count`` equal followers.

    ``delay_ms`` is one link as in ``--delay``, or quantiles: with
    ``[[0, 0.2], [0.99, 25], [1, 190]]``, 99% of the writes take at most 25 ms.
    """
    if not (isinstance(value, list) and value and all(isinstance(item, dict) for item in value)):
        raise UsageError(
            f"{name} must be written as [[{name}]] tables, one per follower. To set only their "
            f"number, put {name} in [cluster]."
        )
    check_link_count(len(value), f"[[{name}]]")
    links = [link for index, table in enumerate(value) for link in _links(table, index, beside)]
    check_link_count(len(links), f"[[{name}]]")
    return tuple(links)


def _links(table: Mapping[str, Any], index: int, beside: Path | None) -> list[Link]:
    for key in table.keys() - _KEYS:
        similar = difflib.get_close_matches(key.lower(), _KEYS, 1)
        hint = f"Did you mean {similar[0]}?" if similar else f"The keys are {series(_KEYS)}."
        raise TableError(f"[[followers]] has no key {key}. {hint}", index, key)
    if "delay_ms" not in table:
        raise TableError("This [[followers]] table needs delay_ms.", index, "")
    key = "delay_ms"
    try:
        link = _link(table[key], beside)
        if (key := "ack_ms") in table:
            link = _with_ack(link, _ACK_MS.parse(str(table[key]), key))
        if table.get(key := "zone", "") != "":
            link = _with_zone(link, table[key])
        key = "count"
        return [link] * _COUNT.parse(str(table.get(key, 1)), key)
    except UsageError as problem:
        raise TableError(str(problem), index, key) from None


def _link(value: object, beside: Path | None) -> Link:
    parts = value if isinstance(value, list) else [value]
    if parts and all(isinstance(point, list) for point in parts):
        return Link(_quantiles(parts))
    if not {*map(type, parts)} <= {str, int, float}:
        raise bad_value("delay_ms", value, f"{limits.DELAY_MS.range}, a file, or {_QUANTILES}")
    link, *others = parse_links(":".join(map(str, parts)), "delay_ms", beside)
    if others:
        raise bad_value(
            "delay_ms", value, "one delay. Use a decimal point, and a separate table per follower"
        )
    return link


def _quantiles(value: object) -> tuple[tuple[float, float], ...]:
    try:
        points = msgspec.convert(value, tuple[tuple[float, float], ...])
    except msgspec.ValidationError:
        raise bad_value("delay_ms", value, _QUANTILES) from None
    shares, times_ms = zip(*points, strict=True)
    has_ends = (shares[0], shares[-1]) == (0, 1) and times_ms[0] >= 0
    ascends = all(a < b and x <= y for (a, x), (b, y) in pairwise(points))
    if has_ends and ascends and times_ms[-1] <= limits.DELAY_MS.high:
        return points
    raise bad_value("delay_ms", value, _QUANTILES)


def _with_ack(link: Link, ack_ms: float) -> Link:
    if link.ack_ms and ack_ms:
        raise UsageError(
            "ack_ms conflicts with a file of round-trip times, which already include the "
            "acknowledgment. Remove ack_ms."
        )
    return replace(link, ack_ms=link.ack_ms or ack_ms)


def _with_zone(link: Link, value: object) -> Link:
    if not isinstance(value, str):
        raise bad_value("zone", value, "a name in quotes")
    zone = parse_zone(value, "zone")
    if link.zone not in {"", zone}:
        raise UsageError(f"zone is {zone!r}, but delay_ms names zone {link.zone!r}. Remove one.")
    return replace(link, zone=zone)
