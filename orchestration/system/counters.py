"""Samples counters that only grow, such as a process's CPU time."""

import math
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Final

import numpy as np
import psutil

# A counter that cannot be read is unknown, and does not end the trial.
UNREADABLE: Final = (OSError, ValueError, psutil.Error)


class Counters:
    """Samples of counters, which only grow; NaN stands for one that the system does not report."""

    def __init__(self, read: Callable[[], Sequence[float]], count: int) -> None:
        self._read = read
        self._count = count
        self._at_ns: list[int] = []
        self._values: list[Sequence[float]] = []

    def sample(self) -> None:
        with suppress(*UNREADABLE):
            values = self._read()
            self._at_ns.append(time.perf_counter_ns())
            self._values.append(values)

    def speeds(self, start_ns: int, end_ns: int) -> list[float]:
        """Growth of each counter per ns between two times, interpolated between samples.

        NaN if the samples cover at most half of that time.
        """
        if self._at_ns:
            between_ns = (max(start_ns, self._at_ns[0]), min(end_ns, self._at_ns[-1]))
            covered_ns = between_ns[1] - between_ns[0]
            if covered_ns > 0 and 2 * covered_ns > end_ns - start_ns:
                columns = zip(*self._values, strict=True)
                ends = [np.interp(between_ns, self._at_ns, column) for column in columns]
                return [float(last - first) / covered_ns for first, last in ends]
        return [math.nan] * self._count


def cpu_times_s(processes: Iterable[psutil.Process]) -> dict[psutil.Process, float]:
    """Return the CPU time of each of these processes that still exists."""
    times_s = {}
    for process in processes:
        with suppress(psutil.Error):
            times = process.cpu_times()
            times_s[process] = times.user + times.system
    return times_s
