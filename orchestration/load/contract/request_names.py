"""Finds the IDs in the names of requests, so that sweeps and drills can group them; pure.

Unless a locustfile passes ``name=``, Locust names a request after its URL.
"""

import re
from functools import lru_cache
from typing import Final

# A segment of a path, or a value in a query.
URL_PART: Final = re.compile(r"(?<=[/=])[^/?&=]+")
# A number, or a word with several digits. "v2" and "step1" are not IDs.
_CERTAIN_ID: Final = re.compile(r"^\d$|\d\D*\d")
# "item-3" belongs with "item-37", but "step-3" is a page of its own.
_POSSIBLE_ID: Final = re.compile(rf"{_CERTAIN_ID.pattern}|[-_+]\d$")
_EXTENSION: Final = re.compile(r"\.[a-z]{2,4}$")
_CACHED_NAMES: Final = 5_000


@lru_cache(maxsize=_CACHED_NAMES)
def without_ids(name: str) -> str:
    """Return "GET /bills/*/lines/*.json" for "GET /bills/17/lines/3.json".

    A drill must see each kind of request recover, so it must not mistake a rare ID for a page.
    """
    return _without(_POSSIBLE_ID, name)


def without_certain_ids(name: str) -> str:
    """Like `without_ids`, but keep "/step-3", so that a sweep notices if it misses that step."""
    return _without(_CERTAIN_ID, name)


def _without(ids: re.Pattern[str], name: str) -> str:
    def replacement(part: re.Match[str]) -> str:
        stem = _EXTENSION.sub("", part[0])
        return f"*{part[0].removeprefix(stem)}" if ids.search(stem) else part[0]

    return URL_PART.sub(replacement, name)
