"""The benchmark's requests. Every store receives the same keys and values."""

import base64
import json
import random
import string
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

KEYS = 1000
KEY_BYTES = 16
VALUE_BYTES = 100
BATCH_OPERATIONS = 16
FILL_OPERATIONS = 1000
# Limits on the number and the total size of the distinct requests that wrk keeps in memory.
MAX_SPREAD = 20_000
MAX_SPREAD_BYTES = 32 << 20


class Request(NamedTuple):
    """One HTTP request; an empty body means none."""

    method: str
    path: str
    body: str


def keys() -> list[str]:
    """All keys, in the order in which they are written."""
    return [f"key{number:0{KEY_BYTES - 3}}" for number in range(KEYS)]


def value() -> str:
    """The value that is written: text that looks random, and is the same every time."""
    return "".join(random.Random(VALUE_BYTES).choices(string.ascii_letters, k=VALUE_BYTES))


def puts() -> list[Request]:
    """A ``PUT`` of each key."""
    body = json.dumps({"value": value()})
    return [Request("PUT", f"/kv/{key}", body) for key in keys()]


def batches() -> list[Request]:
    """Return ``POST /kv`` requests that together write each key equally often."""
    operations = [{"op": "put", "key": key, "value": value()} for key in keys()] * BATCH_OPERATIONS
    starts = range(0, len(operations), BATCH_OPERATIONS)
    bodies = ({"operations": operations[start : start + BATCH_OPERATIONS]} for start in starts)
    return [Request("POST", "/kv", json.dumps(body)) for body in bodies]


def etcd_puts() -> list[Request]:
    """The same puts for etcd's JSON gateway, which wants keys and values in base64."""
    encoded = _base64(value())
    return [
        Request("POST", "/v3/kv/put", json.dumps({"key": _base64(key), "value": encoded}))
        for key in keys()
    ]


def fill(count: int) -> Iterator[dict[str, Any]]:
    """Yields the bodies of ``POST /kv`` that write so many keys."""
    for first in range(0, count, FILL_OPERATIONS):
        numbers = range(first, min(first + FILL_OPERATIONS, count))
        yield {"operations": [{"op": "put", "key": f"{n}", "value": "-"} for n in numbers]}


def spread_puts(count: int, value_bytes: int) -> list[Request]:
    """Puts of values of one size to keys of ``fill``, evenly spread over all of them."""
    chosen = min(count, MAX_SPREAD_BYTES // value_bytes, MAX_SPREAD)
    body = json.dumps({"value": "x" * value_bytes})
    return [Request("PUT", f"/kv/{n * count // chosen}", body) for n in range(chosen)]


def get_one() -> list[Request]:
    """A ``GET`` of one key."""
    return [Request("GET", f"/kv/{keys()[0]}", "")]


def write_requests(path: Path, requests: list[Request]) -> Path:
    """Writes requests as ``requests.lua`` reads them: one a line, tabs between the parts."""
    lines = ["\t".join(request) for request in requests]
    path.write_text("\n".join(lines) + "\n", encoding="utf-8")
    return path


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
