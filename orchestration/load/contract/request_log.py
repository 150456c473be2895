"""The log of an application's requests, which Locust writes during a drill."""

import sys
import time
from typing import Annotated, Final

import msgspec

# With this variable, Locust logs each request. It has the time of `clock_ns` that counts as zero.
ORIGIN_VARIABLE: Final = "QUORUMETER_LOG_ORIGIN_NS"
FILE_NAME: Final = "requests.jsonl"

Time = Annotated[int, msgspec.Meta(ge=0)]


class Response(msgspec.Struct, frozen=True, omit_defaults=True, gc=False, tag="response"):
    """A request that has ended. ``error`` is a short code, and empty if it succeeded."""

    name: str
    start_ns: int
    end_ns: Time
    error: str = ""


class Waiting(msgspec.Struct, frozen=True, tag="waiting"):
    """By name, when the oldest HTTP request began that had no response at ``end_ns``."""

    end_ns: Time
    since_ns: dict[str, int]


Line = Response | Waiting


def clock_ns() -> int:
    """A clock that all processes share, and that keeps running while the machine sleeps."""
    if sys.platform == "linux":
        now_ns = time.clock_gettime_ns(time.CLOCK_BOOTTIME)
    elif sys.platform == "darwin":
        now_ns = time.clock_gettime_ns(time.CLOCK_MONOTONIC)
    else:
        now_ns = time.perf_counter_ns()
    return now_ns
