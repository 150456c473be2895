"""Runs ``stub.c``, a store that records its response times, and competing CPU hogs."""

import contextlib
import math
import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from orchestration.errors import ClusterError
from orchestration.load.contract.plan import LoadPlan, Share
from orchestration.load.contract.workload import arrival_offsets_ns
from orchestration.system import processes
from orchestration.system.network import HOST, free_ports
from orchestration.system.polling import wait_until
from tests.truth.conditions import Condition

SOURCE = Path(__file__).with_name("stub.c")
HOG = Path(__file__).with_name("hog.py")
COMPILERS = ("cc", "gcc", "clang")
NS_PER_MS = 1e6


class Times(NamedTuple):
    """How long the same requests took, in ms: since they were due, and since they arrived."""

    response: NDArray[np.float64]
    service: NDArray[np.float64]


NO_TIMES = Times(np.empty(0), np.empty(0))


class Notes(NamedTuple):
    """The store's record of each write. Times are in ns on `time.perf_counter_ns`'s clock."""

    stream: NDArray[np.int64]
    number: NDArray[np.int64]
    arrived_ns: NDArray[np.int64]
    answered_ns: NDArray[np.int64]

    def times_ms(self, plan: LoadPlan, window_start_ns: int) -> Times:
        """The true times of the requests that were due in the measured window.

        In an open loop they count from the schedule, whose n-th arrival is the n-th value's. In a
        closed loop a request is due when it is sent, of which the store knows when it arrived.

        Args:
            plan: of the load, which a single process has sent.
            window_start_ns: when the warm-up ended.
        """
        due_ns = self.arrived_ns
        if plan.is_open_loop:
            offsets_ns = np.fromiter(arrival_offsets_ns(plan, Share()), np.int64)
            due_ns = window_start_ns - plan.warmup_ns + offsets_ns[self.number]
        counts = (due_ns >= window_start_ns) & (self.answered_ns > 0)
        return Times(
            response=(self.answered_ns - due_ns)[counts] / NS_PER_MS,
            service=(self.answered_ns - self.arrived_ns)[counts] / NS_PER_MS,
        )


class Store(NamedTuple):
    """A running store.

    Attributes:
        url: Its address.
        pid: Its process ID.
        notes_path: The file that holds its records after it exits.
    """

    url: str
    pid: int
    notes_path: Path

    def notes(self) -> Notes:
        """Returns the store's records, in order of arrival."""
        return Notes(*np.fromfile(self.notes_path, np.int64).reshape(-1, len(Notes._fields)).T)


def build(folder: Path) -> Path:
    """Compiles the store and returns the executable.

    Raises:
        SystemExit: There is no compiler.
    """
    compiler = next(filter(None, map(shutil.which, COMPILERS)), None)
    if compiler is None:
        raise SystemExit("A C compiler is needed: apt-get install gcc libc6-dev")
    program = folder / "stub"
    command = [compiler, "-std=gnu11", "-O2", "-Wall", "-Wextra", "-Werror"]
    subprocess.run([*command, "-o", program, SOURCE], check=True)
    return program


@contextlib.contextmanager
def run_store(program: Path, folder: Path, condition: Condition) -> Iterator[Store]:
    """Runs a store that behaves as the condition specifies, for the duration of the block."""
    (port,) = free_ports(1)
    notes_path, times_path = folder / "notes", folder / "answer-times"
    condition.answer_times_ns().tofile(times_path)
    stall_ns = (round(part_ms * NS_PER_MS) for part_ms in condition.stall)
    command = [str(part) for part in (program, port, notes_path, times_path, *stall_ns)]
    log_path = folder / "stub.log"
    child = processes.spawn(command, os.environ, log_path)
    started = processes.mark(child.pid)
    try:
        wait_until(
            lambda: child.poll() is not None or _is_listening(port),
            f"the store does not listen on port {port}",
        )
        if child.poll() is not None:
            raise ClusterError(f"The store ended:\n{processes.tail(log_path)}")
        yield Store(f"http://{HOST}:{port}", child.pid, notes_path)
    finally:
        processes.stop([started])
        child.poll()  # collects the exit status


def _is_listening(port: int) -> bool:
    with contextlib.suppress(OSError), socket.create_connection((HOST, port), timeout=1):
        return True
    return False


@contextlib.contextmanager
def run_hogs(cores: float, log_path: Path) -> Iterator[None]:
    """Runs processes that use this many cores, as far as the scheduler allows."""
    whole, rest = int(cores), math.modf(cores)[0]
    shares = [1.0] * whole
    if rest > 0:
        shares.append(rest)
    marks = []
    try:
        for share in shares:
            hog = processes.spawn([sys.executable, str(HOG), str(share)], os.environ, log_path)
            marks.append(processes.mark(hog.pid))
        yield
    finally:
        processes.stop(marks)
