"""Runs several load generators in alternating slices of time, to compare their CPU time.

The speed of a virtual machine changes from second to second by more than most optimizations gain.
In short slices, all candidates meet the same changes. The pauses distort latency and throughput,
but not the CPU time per request. If this process is killed, a suspended candidate stays behind.
"""

import itertools
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import psutil

from orchestration.workload.locust import OnPoll
from tests.bench.turns import LoadResult

SLICE_S = 0.05


class _Processes:
    """The load processes of one candidate, once they have started."""

    def __init__(self) -> None:
        self._processes: list[psutil.Process] = []

    def note(self, pids: Sequence[int]) -> None:
        with suppress(psutil.NoSuchProcess):
            self._processes = self._processes or [psutil.Process(pid) for pid in pids]

    def suspend(self) -> None:
        for process in self._processes:
            with suppress(psutil.NoSuchProcess):
                process.suspend()

    def resume(self) -> None:
        for process in self._processes:
            with suppress(psutil.NoSuchProcess):
                process.resume()


def interleave(candidates: Sequence[Callable[[OnPoll], LoadResult]]) -> list[LoadResult]:
    """Return the result of each candidate, which tells its `OnPoll` what to suspend."""
    groups = [_Processes() for _ in candidates]
    with ThreadPoolExecutor(len(candidates)) as threads:
        runs = [
            threads.submit(candidate, group.note)
            for candidate, group in zip(candidates, groups, strict=True)
        ]
        turns = itertools.cycle(groups)
        try:
            while not all(run.done() for run in runs):
                group = next(turns)
                group.resume()
                time.sleep(SLICE_S)
                group.suspend()
        finally:
            for group in groups:
                group.resume()
    return [run.result() for run in runs]
