"""Finds the IDs in the names of requests, so that sweeps and drills group them alike; pure.

Unless a locustfile passes ``name=``, Locust names a request after its URL.
"""

import re
from functools import lru_cache
from typing import Final

# A segment of a path, or a value in a query.
URL_PART: Final = re.compile(r"(?<=[/=])[^/?&=]+")
# A number, also as in "item-3", or a word with several digits. "v2" and "step1" are not IDs.
_ID: Final = re.compile(r"(^|[-_+])\d$|\d\D*\d")
_EXTENSION: Final = re.compile(r"\.[a-z]{2,4}$")
_CACHED_NAMES: Final = 5_000


@lru_cache(maxsize=_CACHED_NAMES)
def without_ids(name: str) -> str:
    """Return "GET /bills/*/lines/*.json" for "GET /bills/17/lines/3.json"."""
    return URL_PART.sub(lambda part: _without_id(part[0]), name)


def _without_id(part: str) -> str:
    stem = _EXTENSION.sub("", part)
    if not _ID.search(stem):
        return part
    return f"*{part.removeprefix(stem)}"
