"""Writes each request of ordinary Locust users to a file, for the timeline of a drill."""

from __future__ import annotations

from typing import TYPE_CHECKING

import gevent
import msgspec
import psutil

from orchestration.load.client import NS_PER_MS, now_ns
from orchestration.load.contract.request_log import FILE_NAME, Line, Response, Waiting, clock_ns
from orchestration.load.observer import in_flight, request_name

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

TICK_S = 0.25


class RequestLogger:
    """Needs no orderly end, because Windows gives a terminated process none.

    Args:
        on_orphaned: called if the drill was killed, since nothing else would end the load.
    """

    def __init__(self, folder: Path, origin_ns: int, on_orphaned: Callable[[], None]) -> None:
        self._file = (folder / FILE_NAME).open("ab")
        self._origin_ns = origin_ns
        gevent.spawn(self._tick, psutil.Process().parent(), on_orphaned)

    def record(self, name: str, response_ms: float, error: str | None) -> None:
        """Records a request that has just ended."""
        end_ns = clock_ns() - self._origin_ns
        self._write(Response(name, end_ns - round(response_ms * NS_PER_MS), end_ns, error or ""))

    def _tick(self, drill: psutil.Process | None, on_orphaned: Callable[[], None]) -> None:
        try:
            while drill and drill.is_running():
                end_ns = clock_ns() - self._origin_ns
                offset_ns = end_ns - now_ns()
                since_ns = {  # the oldest of each name comes last
                    request_name(method, name): start_ns + offset_ns
                    for start_ns, method, name in reversed(in_flight.values())
                }
                self._write(Waiting(end_ns, since_ns))
                self._file.flush()
                gevent.sleep(TICK_S)
        finally:  # also if the disk is full
            on_orphaned()

    def _write(self, line: Line) -> None:
        self._file.write(msgspec.json.encode(line) + b"\n")
